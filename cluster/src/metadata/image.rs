//! What the committed records add up to. Nobody edits an image: records make the next one.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use imbl::{GenericHashMap, OrdMap, OrdSet, shared_ptr::DefaultSharedPtr};
use millrace_engine::{LeaderEpoch, PartitionKey, collections::cow_vec::CowVec};
use rustc_hash::FxBuildHasher;
use uuid::Uuid;

pub use super::configs::{Entries, entry_bytes};
use super::{
    Delta, HELD_NAMES_LEVEL, NodeId, PRESUMPTION_LEVEL, PROOF_LEVEL, RECOVERY_LEVEL,
    configs::Configs,
    facts::{self, Facts},
    held_name::{self, HeldName},
    mirror::Mirrored,
    record::{ClientListener, ConfigResource, Member, MetadataRecord, PartitionImage, Registration},
    rows::{self, Codec, Row, RowKind},
    rules::{Rules, SizeSettings, Usage},
    skip::{self, Skip},
    tier::Catalogs,
    unclean,
};
use crate::access::{
    acl::Acls,
    quota::Quotas,
    scram::{ScramCredential, ScramMechanism},
};

/// A topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicImage {
    /// Topic id.
    pub id: Uuid,
    /// Topic name.
    pub name: String,
    /// Its partitions, by index.
    pub partitions: CowVec<PartitionImage>,
}

/// A partition of an image: its topic, its index, and its state.
pub type PartitionOf<'a> = (&'a TopicImage, u32, &'a PartitionImage);

impl TopicImage {
    /// The key of one of its partitions.
    #[must_use]
    pub fn key(&self, partition: u32) -> PartitionKey {
        PartitionKey {
            topic: self.id,
            partition,
        }
    }

    /// The number of its partitions, of which a cluster has at most `PARTITIONS_MAX`.
    #[must_use]
    pub fn partition_count(&self) -> u32 {
        self.partitions.len() as u32
    }

    /// Its partitions, by index.
    pub fn enumerate(&self) -> impl Iterator<Item = PartitionOf<'_>> {
        self.partitions.iter().zip(0..).map(move |(p, index)| (self, index, p))
    }
}

/// A broker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Broker {
    /// Its latest registration.
    pub registration: Registration,
    /// Whether it is fenced: it leads no partition and joins no ISR.
    pub fenced: bool,
    /// Its listeners for clients. Brokers of feature level 1 name none.
    pub listeners: Vec<ClientListener>,
}

/// A topic's name as metric names show it: two topics that are the same there collide.
#[must_use]
pub(crate) fn folded(name: &str) -> String {
    name.replace('.', "_")
}

/// A persistent map: copies share what has not changed. Its hash is fast, and only safe for keys
/// that clients do not choose.
pub type SharedMap<K, V> = GenericHashMap<K, V, FxBuildHasher, DefaultSharedPtr>;

/// The cluster as of some entry of the quorum's log. Images share what has not changed: a clone
/// costs the same with any number of topics, and a change costs by its size.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Image {
    /// Number of the last change: the index of its entry in the quorum's log.
    pub version: u64,
    /// Kafka's cluster id; empty until the first leader of the quorum has drawn one.
    pub cluster_id: String,
    /// Brokers may send and write whatever exists since this level.
    pub feature_level: u16,
    members: Arc<BTreeMap<NodeId, Member>>,
    brokers: Arc<BTreeMap<NodeId, Broker>>,
    pub(super) names: OrdMap<Arc<str>, Uuid>,
    /// Topic by its name with '.' and '_' folded into one ([`folded`]).
    folded: OrdMap<Arc<str>, Uuid>,
    /// Number of partitions of all topics.
    partition_count: usize,
    pub(super) by_id: SharedMap<Uuid, Arc<TopicImage>>,
    pub(super) configs: Configs,
    /// Producer ids below it are reserved.
    pub next_producer_id: i64,
    acls: Arc<Acls>,
    /// Credentials by user.
    credentials: OrdMap<String, BTreeMap<ScramMechanism, ScramCredential>>,
    /// Number of credentials of all users.
    credential_count: usize,
    decoy_secret: Option<[u8; 32]>,
    quotas: Arc<Quotas>,
    mirrored: Mirrored,
    catalogs: Catalogs,
    facts: facts::Table,
    pins: OrdMap<Uuid, Vec<u32>>,
    closed: OrdSet<Uuid>,
    pub(super) rules: Rules,
}

impl Image {
    /// A member of the metadata quorum.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        self.members.get(&node)
    }

    /// Members of the metadata quorum, by node.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// A broker that has registered.
    #[must_use]
    pub fn broker(&self, node: NodeId) -> Option<&Broker> {
        self.brokers.get(&node)
    }

    /// Brokers that have registered, by id.
    pub fn brokers(&self) -> impl Iterator<Item = &Broker> {
        self.brokers.values()
    }

    /// Whether a broker is registered and not fenced.
    #[must_use]
    pub fn is_active(&self, node: NodeId) -> bool {
        self.broker(node).is_some_and(|b| !b.fenced)
    }

    /// Node ids of the brokers that are not fenced.
    pub fn active(&self) -> impl Iterator<Item = NodeId> {
        self.brokers.iter().filter(|(_, b)| !b.fenced).map(|(id, _)| *id)
    }

    /// A topic by name.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.by_id.get(self.names.get(name)?)
    }

    /// A topic by id.
    #[must_use]
    pub fn topic_by_id(&self, id: &Uuid) -> Option<&Arc<TopicImage>> {
        self.by_id.get(id)
    }

    /// All topics by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.names.values().map(|id| &self.by_id[id])
    }

    /// The names of all topics, sorted. It is much cheaper than [`topics`](Self::topics).
    pub(crate) fn topic_names(&self) -> impl Iterator<Item = &str> {
        self.names.keys().map(|name| &**name)
    }

    /// The topic whose name is the same as this one in metric names, if there is one.
    #[must_use]
    pub fn topic_folded(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.by_id.get(self.folded.get(folded(name).as_str())?)
    }

    /// All partitions, topic by topic.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionOf<'_>> {
        self.topics().flat_map(|topic| topic.enumerate())
    }

    /// Number of partitions of all topics.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// Whether two images are known to have the same topics, by name and id. It takes constant time.
    pub(crate) fn shares_topic_names(&self, other: &Self) -> bool {
        self.names.ptr_eq(&other.names)
    }

    /// Number of topics.
    #[must_use]
    pub fn topic_count(&self) -> usize {
        self.names.len()
    }

    /// A partition and its topic, by topic id and index.
    #[must_use]
    pub fn find(&self, topic: &Uuid, partition: u32) -> Option<(&Arc<TopicImage>, &PartitionImage)> {
        let topic = self.by_id.get(topic)?;
        Some((topic, topic.partitions.get(partition as usize)?))
    }

    /// A partition by topic id and index.
    #[must_use]
    pub fn partition(&self, topic: &Uuid, partition: u32) -> Option<&PartitionImage> {
        self.by_id.get(topic)?.partitions.get(partition as usize)
    }

    /// A configuration entry as it was set, without defaults.
    #[must_use]
    pub fn config(&self, resource: &ConfigResource, name: &str) -> Option<&str> {
        self.configs.entries(resource)?.get(name).map(String::as_str)
    }

    /// The configuration of a group, if it has any. As long as it does not change this is the same
    /// `Arc`.
    #[must_use]
    pub fn group_configs(&self, id: &str) -> Option<&Arc<Entries>> {
        self.configs.of_groups.get(id)
    }

    /// Ids of the groups that have a configuration, in order.
    pub fn configured_groups(&self) -> impl Iterator<Item = &str> {
        self.configs.of_groups.keys().map(|id| &**id)
    }

    /// Whether two images are known to have the same configuration of groups. It takes constant time.
    #[must_use]
    pub fn shares_group_configs(&self, other: &Self) -> bool {
        self.configs.of_groups.ptr_eq(&other.configs.of_groups)
    }

    /// Bytes of all settings, about.
    #[must_use]
    pub fn config_bytes(&self) -> usize {
        self.configs.setting_bytes
    }

    /// Bytes of all [`rows`] but the facts, about. Those have bounds of their own.
    #[must_use]
    pub fn row_bytes(&self) -> usize {
        self.configs.row_bytes
    }

    /// The number of rows of a kind that has its resource to itself.
    pub(crate) fn row_count<K: Codec, V: Codec>(&self, kind: &RowKind<(), K, V>) -> usize {
        self.configs
            .entries(&kind.resource())
            .map_or(0, |entries| entries.len())
    }

    /// All configuration entries of a resource.
    pub fn configs(&self, resource: &ConfigResource) -> impl Iterator<Item = (&str, &str)> {
        self.configs
            .entries(resource)
            .into_iter()
            .flat_map(|entries| entries.iter().map(|(k, v)| (k.as_str(), v.as_str())))
    }

    /// Access control entries. As long as they do not change this is the same `Arc`.
    #[must_use]
    pub fn acls(&self) -> &Arc<Acls> {
        &self.acls
    }

    /// What is kept of a user's password for a mechanism.
    #[must_use]
    pub fn credential(&self, user: &str, mechanism: ScramMechanism) -> Option<&ScramCredential> {
        self.credentials.get(user)?.get(&mechanism)
    }

    /// Number of credentials of all users.
    #[must_use]
    pub fn credential_count(&self) -> usize {
        self.credential_count
    }

    /// All credentials, by user.
    pub fn credentials(&self) -> impl Iterator<Item = (&str, ScramMechanism, &ScramCredential)> {
        (self.credentials.iter()).flat_map(|(user, all)| all.iter().map(|(m, c)| (user.as_str(), *m, c)))
    }

    /// The secret that decoys for unknown users are made of. There is one since the first user.
    #[must_use]
    pub fn decoy_secret(&self) -> Option<&[u8; 32]> {
        self.decoy_secret.as_ref()
    }

    /// Quotas of clients. As long as they do not change this is the same `Arc`.
    #[must_use]
    pub fn quotas(&self) -> &Arc<Quotas> {
        &self.quotas
    }

    /// The topics that belong to mirrors.
    #[must_use]
    pub fn mirrored(&self) -> &Mirrored {
        &self.mirrored
    }

    /// What partitions have in the object store.
    #[must_use]
    pub fn catalogs(&self) -> &Catalogs {
        &self.catalogs
    }

    /// Whether a topic has cores to itself.
    #[must_use]
    pub fn is_pinned(&self, topic: &Uuid) -> bool {
        self.pins.contains_key(topic)
    }

    /// The slots of each topic that has cores to itself.
    pub(crate) fn pins(&self) -> &OrdMap<Uuid, Vec<u32>> {
        &self.pins
    }

    /// What the quorum has decided about a partition; nothing below [`PROOF_LEVEL`].
    #[must_use]
    pub fn facts(&self, key: &PartitionKey) -> Facts {
        self.facts.get(key)
    }

    /// The leader that clients and operators are told: none while it waits for other replicas.
    #[must_use]
    pub fn serving_leader(&self, (topic, index, partition): PartitionOf<'_>) -> Option<NodeId> {
        let waits = || self.facts(&topic.key(index)).waiting == Some(partition.leader_epoch);
        partition.leader.filter(|_| !waits())
    }

    /// Whether a topic is known to be deleted. The metadata remembers the last 10,000 such topics, from
    /// [`PROOF_LEVEL`] on.
    #[must_use]
    pub fn is_deleted(&self, topic: &Uuid) -> bool {
        self.facts.is_deleted(topic)
    }

    /// Whether a broker takes long leases, and so is fenced only after its session timeout.
    #[must_use]
    pub fn is_distant(&self, node: NodeId) -> bool {
        self.facts.distant.contains(&node)
    }

    /// Names and ids of the topics that `before` has and this image has not. `delta` is the one between the two.
    #[must_use]
    pub fn topics_removed_since(&self, before: &Self, delta: &Delta) -> HashSet<(String, Uuid)> {
        let mut touched: Vec<Uuid> = match delta.since(before.version) {
            None => before.by_id.keys().copied().collect(),
            Some(partitions) => partitions.iter().map(|key| key.topic).collect(),
        };
        touched.dedup();
        let gone = touched.into_iter().filter(|id| self.topic_by_id(id).is_none());
        (gone.filter_map(|id| Some((before.topic_by_id(&id)?.name.clone(), id)))).collect()
    }

    /// The image that results from more records.
    #[must_use]
    pub fn apply(&self, records: &[MetadataRecord]) -> Self {
        let mut next = self.clone();
        next.extend(records);
        next
    }

    /// Applies records to this image.
    pub fn extend(&mut self, records: &[MetadataRecord]) {
        self.extend_noting(records, &mut Delta::everything());
    }

    /// Applies records to this image, and notes in `delta` what they touch.
    pub fn extend_noting(&mut self, records: &[MetadataRecord], delta: &mut Delta) {
        for record in records {
            match Row::of(record) {
                None => self.apply_one(record, delta),
                Some(Ok(row)) => {
                    if row.is_kept_as_text() {
                        self.apply_one(record, delta);
                    }
                    self.index(row, delta);
                }
                // The quorum applies no such record (`rows::check`), and the readers of damaged logs go on.
                Some(Err(error)) => tracing::error!(%error, "a row of the metadata is left out"),
            }
        }
    }

    fn index(&mut self, row: Row, delta: &mut Delta) {
        match row {
            Row::Partition(key, facts) if self.partition(&key.topic, key.partition).is_some() => {
                self.facts.set(key, facts);
                delta.note(key);
            }
            Row::Partition(..) | Row::Unindexed => {}
            Row::DeletedTopic(id) => self.facts.note_deleted(id),
            Row::Distant(node, true) => _ = self.facts.distant.insert(node),
            Row::Distant(node, false) => _ = self.facts.distant.remove(&node),
            Row::Skip(skip) => self.facts.note_skip(skip),
            Row::Closed(id, true) => _ = self.closed.insert(id),
            Row::Closed(id, false) => _ = self.closed.remove(&id),
            Row::Rule(prefix, Some(rule)) => self.set_rule(&prefix, rule),
            Row::Rule(prefix, None) => self.rules.remove(&prefix),
            Row::Catalog(key, catalog) => {
                self.catalogs.set(key, catalog);
                delta.note(key);
            }
            Row::Guard(mirror, guard) => {
                self.mirrored.set_guard(&mirror, guard);
                let guarded = self.mirrored.topics_of(&mirror).filter_map(|id| self.topic_by_id(&id));
                guarded.for_each(|topic| note_all(topic, delta));
            }
            Row::Mirror(id, mirror) => {
                self.mirrored.set_mirror(id, mirror);
                if let Some(topic) = self.topic_by_id(&id) {
                    note_all(topic, delta);
                }
            }
            Row::Pin(id, slots) => {
                match slots {
                    Some(slots) => self.pins.insert(id, slots),
                    None => self.pins.remove(&id),
                };
                if let Some(topic) = self.topic_by_id(&id) {
                    note_all(topic, delta);
                }
            }
        }
    }

    /// The deleted topics that wait for their restore point, and take no more records.
    #[must_use]
    pub fn closed_topics(&self) -> &OrdSet<Uuid> {
        &self.closed
    }

    /// The leader epochs that every partition has skipped, at most.
    pub(crate) fn skipped_epochs(&self) -> u64 {
        self.facts.skips.len() as u64 * u64::from(skip::EPOCHS.unsigned_abs())
    }

    /// Applies the entry after a skip, as a change of its own.
    pub(crate) fn skip(&mut self, skip: Skip, delta: &mut Delta) {
        if self.feature_level < PRESUMPTION_LEVEL {
            return;
        }
        for key in Vec::from_iter(self.partitions().map(|(topic, index, _)| topic.key(index))) {
            let presumed = self.raise_epochs(key, skip::EPOCHS, delta);
            self.facts.set(
                key,
                Facts {
                    presumed,
                    ..self.facts.get(&key)
                },
            );
        }
        self.facts.note_skip(skip);
        // The first block begins at random.
        if self.next_producer_id > 0 {
            self.next_producer_id += skip::PRODUCER_IDS;
        }
        self.version = skip.before.1 + 1;
    }

    fn apply_one(&mut self, record: &MetadataRecord, delta: &mut Delta) {
        match record {
            MetadataRecord::Topic { id, name } => self.add_topic(Uuid::from_bytes(*id), name),
            MetadataRecord::Partition {
                topic,
                partition,
                state,
            } => self.set_partition(Uuid::from_bytes(*topic), *partition, state, delta),
            MetadataRecord::RemoveTopic { id } => self.remove_topic(&Uuid::from_bytes(*id), delta),
            MetadataRecord::Config { resource, name, value } => self.set_config(resource, name, value.as_ref(), delta),
            MetadataRecord::Cluster { id } => self.cluster_id.clone_from(id),
            MetadataRecord::Broker(registration) => {
                let node = registration.node;
                let broker = Broker {
                    registration: registration.clone(),
                    fenced: false,
                    listeners: Vec::new(),
                };
                Arc::make_mut(&mut self.brokers).insert(node, broker);
                self.renew_leaderships(node, delta);
            }
            MetadataRecord::RemoveBroker { node } => {
                Arc::make_mut(&mut self.brokers).remove(node);
                self.configs.remove(&ConfigResource::Broker(Some(*node)));
            }
            MetadataRecord::Member(member) => {
                Arc::make_mut(&mut self.members).insert(member.node, member.clone());
            }
            MetadataRecord::RemoveMember { node } => {
                Arc::make_mut(&mut self.members).remove(node);
            }
            MetadataRecord::FeatureLevel { level } => self.feature_level = self.feature_level.max(*level),
            MetadataRecord::Fence { node } => {
                if let Some(broker) = Arc::make_mut(&mut self.brokers).get_mut(node) {
                    broker.fenced = true;
                }
            }
            MetadataRecord::ProducerIds { next } => self.next_producer_id = self.next_producer_id.max(*next),
            MetadataRecord::Snapshot => {
                *self = Self {
                    version: self.version,
                    ..Self::default()
                };
                delta.note_everything();
            }
            MetadataRecord::Acl(acl) => Arc::make_mut(&mut self.acls).insert(acl.clone()),
            MetadataRecord::RemoveAcl(acl) => Arc::make_mut(&mut self.acls).remove(acl),
            MetadataRecord::Credential {
                user,
                mechanism,
                credential,
            } => self.set_credential(user, *mechanism, credential.as_ref()),
            MetadataRecord::Quota { entity, key, limit } => Arc::make_mut(&mut self.quotas).set(entity, *key, *limit),
            MetadataRecord::Listeners { node, listeners } => {
                if let Some(broker) = Arc::make_mut(&mut self.brokers).get_mut(node) {
                    broker.listeners.clone_from(listeners);
                }
            }
            MetadataRecord::DecoySecret { secret } => self.decoy_secret = Some(*secret),
        }
    }

    fn set_config(&mut self, resource: &ConfigResource, name: &str, value: Option<&String>, delta: &mut Delta) {
        let topic = match resource {
            ConfigResource::Topic(topic) => self.topic(topic).cloned(),
            ConfigResource::Broker(_) | ConfigResource::Group(_) => None,
        };
        let resized = topic.as_ref().filter(|_| SizeSettings::has(name));
        if let Some(topic) = resized {
            self.count_for_rules(&topic.id, topic.partitions.len(), Usage::subtract);
        }
        self.configs.set(resource, name, value);
        if let Some(topic) = resized {
            self.count_for_rules(&topic.id, topic.partitions.len(), Usage::add);
        }
        if let Some(topic) = &topic {
            note_all(topic, delta);
        }
    }

    fn add_topic(&mut self, id: Uuid, name: &str) {
        let folded = folded(name);
        // The controller creates no topic whose id or name is taken. A record that does changes
        // nothing, on any member.
        if self.by_id.contains_key(&id) || self.folded.contains_key(folded.as_str()) {
            return;
        }
        let topic = TopicImage {
            id,
            name: name.to_owned(),
            partitions: CowVec::default(),
        };
        let shared: Arc<str> = name.into();
        let folded = if folded == name {
            Arc::clone(&shared)
        } else {
            folded.into()
        };
        self.names.insert(shared, id);
        self.folded.insert(folded, id);
        self.by_id.insert(id, Arc::new(topic));
    }

    fn set_partition(&mut self, topic: Uuid, partition: u32, state: &PartitionImage, delta: &mut Delta) {
        let index = partition as usize;
        let Some(count) = self.by_id.get(&topic).map(|t| t.partitions.len()) else {
            return;
        };
        if index > count {
            // One that leaves a gap changes nothing, on any member: to end them here would end them
            // again at every replay.
            return;
        }
        delta.note(PartitionKey { topic, partition });
        let before = self.partition(&topic, partition);
        if self.feature_level >= RECOVERY_LEVEL && before.is_some_and(|before| unclean::is_election(before, state)) {
            self.apply_one(&rows::UNCLEAN.of(topic).at(partition).set(state.leader_epoch), delta);
            // Below this level the end of a reassignment can look like an unclean election.
            if self.feature_level >= PROOF_LEVEL {
                let (key, unproven) = (PartitionKey { topic, partition }, Some(state.leader_epoch));
                self.facts.set(
                    key,
                    Facts {
                        unproven,
                        ..self.facts.get(&key)
                    },
                );
            }
        }
        let Some(topic) = self.by_id.get_mut(&topic).map(Arc::make_mut) else {
            return;
        };
        match topic.partitions.get_mut(index) {
            Some(known) => known.clone_from(state),
            None => {
                topic.partitions.push(state.clone());
                self.partition_count += 1;
                let id = topic.id;
                self.count_for_rules(&id, 1, Usage::add);
            }
        }
    }

    fn remove_topic(&mut self, id: &Uuid, delta: &mut Delta) {
        let partitions = self.by_id.get(id).map_or(0, |topic| topic.partitions.len());
        self.count_for_rules(id, partitions, Usage::subtract);
        if let Some(topic) = self.by_id.remove(id) {
            note_all(&topic, delta);
            self.names.remove(topic.name.as_str());
            self.folded.remove(folded(&topic.name).as_str());
            self.partition_count -= topic.partitions.len();
            self.configs.remove(&ConfigResource::Topic(topic.name.clone()));
            self.configs.remove_rows_of(id);
            self.mirrored.set_mirror(*id, None);
            self.catalogs.remove_topic(*id);
            self.pins.remove(id);
            self.closed.remove(id);
            for (_, index, _) in topic.enumerate() {
                self.facts.set(topic.key(index), Facts::default());
            }
            if self.feature_level >= PROOF_LEVEL {
                self.facts.note_deleted(*id);
            }
            if self.feature_level >= HELD_NAMES_LEVEL
                && self.brokers.len() > 1
                && self.row_count(&rows::HELD_NAME) < held_name::NAMES_MAX
            {
                self.apply_one(&rows::HELD_NAME.at(&topic.name).set(HeldName::of(&topic)), delta);
            }
        }
    }

    fn set_credential(&mut self, user: &str, mechanism: ScramMechanism, credential: Option<&ScramCredential>) {
        let of_user = self.credentials.entry(user.to_owned()).or_default();
        let before = match credential {
            Some(credential) => of_user.insert(mechanism, credential.clone()),
            None => of_user.remove(&mechanism),
        };
        self.credential_count += usize::from(credential.is_some());
        self.credential_count -= usize::from(before.is_some());
        if of_user.is_empty() {
            self.credentials.remove(user);
        }
    }

    /// Gives the partitions that a broker leads new leader epochs.
    fn renew_leaderships(&mut self, node: NodeId, delta: &mut Delta) {
        let led = self.partitions().filter(|(_, _, p)| p.leader == Some(node));
        let led = led.map(|(topic, index, _)| topic.key(index));
        for key in led.collect::<Vec<_>>() {
            self.raise_epochs(key, 1, delta);
        }
    }

    /// Adds to both epochs of a partition, and returns its leader epoch.
    fn raise_epochs(&mut self, key: PartitionKey, by: i32, delta: &mut Delta) -> Option<LeaderEpoch> {
        delta.note(key);
        let topic = Arc::make_mut(self.by_id.get_mut(&key.topic)?);
        let partition = topic.partitions.get_mut(key.partition as usize)?;
        partition.leader_epoch = LeaderEpoch(partition.leader_epoch.0 + by);
        partition.partition_epoch += by;
        Some(partition.leader_epoch)
    }

    /// Records that lead from an empty image to this one.
    #[must_use]
    pub fn snapshot(&self) -> Vec<MetadataRecord> {
        let mut records = vec![
            MetadataRecord::Snapshot,
            MetadataRecord::Cluster {
                id: self.cluster_id.clone(),
            },
            MetadataRecord::ProducerIds {
                next: self.next_producer_id,
            },
            MetadataRecord::FeatureLevel {
                level: self.feature_level,
            },
        ];
        records.extend(self.members.values().cloned().map(MetadataRecord::Member));
        // Before the partitions: a registration changes the epochs of those that its broker leads.
        for (node, broker) in self.brokers.iter() {
            records.push(MetadataRecord::Broker(broker.registration.clone()));
            if !broker.listeners.is_empty() {
                records.push(MetadataRecord::Listeners {
                    node: *node,
                    listeners: broker.listeners.clone(),
                });
            }
            if broker.fenced {
                records.push(MetadataRecord::Fence { node: *node });
            }
        }
        for topic in self.topics() {
            let id = topic.id.into_bytes();
            records.push(MetadataRecord::Topic {
                id,
                name: topic.name.clone(),
            });
            for (index, p) in topic.partitions.iter().enumerate() {
                records.push(MetadataRecord::Partition {
                    topic: id,
                    partition: index as u32,
                    state: p.clone(),
                });
            }
        }
        records.extend(self.configs.snapshot());
        records.extend(self.facts.snapshot());
        records.extend(self.acls.iter().cloned().map(MetadataRecord::Acl));
        for (entity, limits) in self.quotas.iter() {
            records.extend(limits.iter().map(|(key, limit)| MetadataRecord::Quota {
                entity: entity.clone(),
                key: *key,
                limit: Some(*limit),
            }));
        }
        records.extend(self.decoy_secret.map(|secret| MetadataRecord::DecoySecret { secret }));
        records.extend(
            self.credentials()
                .map(|(user, mechanism, credential)| MetadataRecord::Credential {
                    user: user.to_owned(),
                    mechanism,
                    credential: Some(credential.clone()),
                }),
        );
        records
    }
}

fn note_all(topic: &TopicImage, delta: &mut Delta) {
    for partition in 0..topic.partition_count() {
        delta.note(topic.key(partition));
    }
}

#[cfg(test)]
mod tests {
    use millrace_engine::LeaderEpoch;

    use super::*;
    use crate::metadata::record::{decode, encode};

    fn topic(n: u8, partitions: u32) -> Vec<MetadataRecord> {
        let mut records = vec![MetadataRecord::Topic {
            id: [n; 16],
            name: format!("t{n}"),
        }];
        records.extend((0..partitions).map(|partition| MetadataRecord::Partition {
            topic: [n; 16],
            partition,
            state: PartitionImage::new(vec![NodeId(1)]),
        }));
        records
    }

    fn registration(node: i32) -> Registration {
        Registration {
            incarnation: [1; 16],
            directory: [2; 16],
            ..Registration::for_test(NodeId(node))
        }
    }

    #[test]
    fn a_snapshot_makes_the_same_image() {
        let mut records = topic(1, 3);
        records.push(MetadataRecord::Broker(registration(1)));
        records.push(MetadataRecord::Broker(registration(2)));
        records.push(MetadataRecord::Fence { node: NodeId(2) });
        records.push(MetadataRecord::Cluster { id: "c".into() });
        records.push(MetadataRecord::Member(Member {
            node: NodeId(2),
            directory: [3; 16],
            generation: 1,
            address: "h:1".into(),
            voter: true,
        }));
        records.push(MetadataRecord::FeatureLevel { level: 1 });
        records.extend(topic(2, 1));
        records.push(MetadataRecord::Config {
            resource: ConfigResource::Topic("t1".into()),
            name: "retention.ms".into(),
            value: Some("5".into()),
        });
        records.push(MetadataRecord::Config {
            resource: ConfigResource::Group("t2".into()),
            name: "share.auto.offset.reset".into(),
            value: Some("earliest".into()),
        });
        records.push(MetadataRecord::RemoveTopic { id: [2; 16] });
        records.push(MetadataRecord::ProducerIds { next: 2000 });
        let image = Image::default().apply(&records);
        let bytes = encode(&image.snapshot());
        let again = Image::default()
            .apply(&topic(9, 1))
            .apply(&decode::<Vec<MetadataRecord>>(&bytes).expect("decodes"));
        assert_eq!(again.snapshot(), image.snapshot());
        assert_eq!(again.configured_groups().collect::<Vec<_>>(), ["t2"]);
        assert_eq!(again.topic("t1").expect("kept").partitions.len(), 3);
        assert!(again.topic("t9").is_none() && again.topic("t2").is_none());
    }

    #[test]
    fn a_partition_that_leaves_a_gap_changes_nothing() {
        let image = Image::default().apply(&topic(1, 2));
        let mut gap = topic(1, 9);
        let after = image.apply(&gap.split_off(5));
        assert_eq!(after.topic("t1").expect("there").partitions.len(), 2);
    }

    #[test]
    fn a_started_broker_leads_under_a_new_epoch() {
        let image = Image::default().apply(&topic(1, 2));
        let image = image.apply(&[
            MetadataRecord::Broker(registration(1)),
            MetadataRecord::Broker(registration(2)),
        ]);
        let topic = image.topic("t1").expect("there");
        assert!(topic.partitions.iter().all(|p| p.leader_epoch == LeaderEpoch(1)));
    }

    #[test]
    fn garbage_is_refused() {
        for len in 0..200 {
            assert!(decode::<Vec<MetadataRecord>>(&vec![0xa5; len]).is_err());
        }
    }
}
