//! Changes of the metadata. Each is decided on the latest image, committed by the quorum, and
//! installed on every shard before the caller gets its result.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeSet, HashMap, HashSet},
    ops::ControlFlow,
    rc::Rc,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use millrace_cluster::{
    controller::{
        safe_defaults::REPLICATION_FACTOR,
        size::{self, Room},
        topics::{self, Defaults, NewTopic},
    },
    cores::Homes,
    metadata::{Delta, Image, MetadataRecord, NodeId, NodeState, TopicImage},
    planner::placement::{self, Place},
    promises::{self, Given},
    raft::quorum::Urgency,
};
use millrace_engine::{
    PartitionKey, ShardId,
    host::Host,
    sync::{Budget, Permit, WaitList},
};
use millrace_settings::Alterable;
use uuid::Uuid;

use super::{
    handovers, held_names, migration,
    quorum::{Decide, QuorumDriver},
    rules,
    services::{NodePlatform, Surroundings},
    state::Node,
};
use crate::{
    error::{BrokerError, MetadataError},
    replication::cuts,
    router::Stopping,
    shard::{
        context::{Context, Shared},
        topics::OFFSETS_TOPIC,
        view::View,
    },
};

/// Broker setting that keeps new replicas away.
pub const DRAINING: &str = NodeState::Draining.setting();

/// Shortest time between two questions for the commit index.
const LOOK_PAUSE: Duration = Duration::from_millis(10);

/// Attempts to catch up for a client's change. Each waits half a second or more, and together they outlast an election.
const CATCH_UPS_MAX: usize = 6;

/// Whether a node has all metadata that was committed before it was asked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CaughtUp {
    /// It has, on every shard.
    Yes,
    /// The quorum did not answer in time.
    NotInTime,
    /// There is no quorum, and there will not be one soon.
    NoQuorum,
}

/// Whether this broker has fenced itself because it got no lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Standing {
    Usual,
    /// Its proposal may be committed at any time, so it takes no lease.
    Resigning,
    /// It registers again only with a lease.
    Resigned,
}

/// Access of this node to the controller.
pub struct ControllerDriver {
    /// This node's member of the metadata quorum.
    pub quorum: Rc<QuorumDriver>,
    /// One of the cluster's own changes at a time: the next one is decided on its result.
    turn: Rc<Budget>,
    /// The same for clients' changes, which the quorum's leader may hold back for the cluster's own.
    clients_turn: Rc<Budget>,
    /// One question for the commit index at a time; callers that come meanwhile share the next one.
    looking: Rc<Budget>,
    /// Number of queries for the commit index that have begun.
    looks: Cell<u64>,
    /// The last query that has ended: its number, the uptime at its start, and its result.
    looked: Cell<Option<(u64, Duration, CaughtUp)>>,
    /// The version of the metadata once this start had registered.
    registered: Cell<Option<u64>>,
    installed: Cell<u64>,
    /// Wakes when all shards have installed an image.
    installs: WaitList,
    /// Held while the placement of partitions changes.
    placing: Rc<Budget>,
    homes: RefCell<Homes>,
    pub(super) standing: Cell<Standing>,
    pub(super) promises: RefCell<Given>,
}

impl ControllerDriver {
    /// For a member of the quorum, on a node with this number of shards.
    #[must_use]
    pub fn new(quorum: Rc<QuorumDriver>, shards: usize) -> Self {
        // The offsets topic stays with the coordinator, on the first shard.
        let homes = Homes::new(quorum.node_id(), shards, OFFSETS_TOPIC);
        Self {
            quorum,
            turn: Budget::new(1),
            clients_turn: Budget::new(1),
            looking: Budget::new(1),
            looks: Cell::new(0),
            looked: Cell::new(None),
            registered: Cell::new(None),
            installed: Cell::new(0),
            installs: WaitList::default(),
            placing: Budget::new(1),
            homes: RefCell::new(homes),
            standing: Cell::new(Standing::Usual),
            promises: RefCell::default(),
        }
    }

    /// Notes on which shard partitions were before this start.
    pub(crate) fn remember(&self, homes: impl IntoIterator<Item = (PartitionKey, ShardId)>) {
        let mut known = self.homes.borrow_mut();
        homes.into_iter().for_each(|(key, shard)| known.note(key, shard));
    }

    /// Notes that the metadata has the registration of this start.
    pub(super) fn note_registration(&self) {
        self.registered.set(Some(self.quorum.with(|q| q.image().version)));
    }

    /// The latest metadata with the placement of its partitions, and the delta since the last call.
    /// New partitions go to shards that are not offline.
    pub(crate) fn next_view(&self, shared: &Shared) -> (Arc<View>, Delta) {
        let (image, changed) = self.quorum.take_image();
        assert!(
            self.registered.get().is_some_and(|version| version <= image.version),
            "version {} of the metadata is from before this broker's registration",
            image.version
        );
        let placement = self
            .homes
            .borrow_mut()
            .place(&image, &changed, |core| shared.is_offline[core].load(Ordering::Relaxed));
        let view = View {
            me: self.quorum.node_id(),
            image,
            placement,
        };
        (Arc::new(view), changed)
    }

    /// Waits until the `next` metadata breaks no promise to a leader.
    pub(crate) async fn keep_promises<P: NodePlatform>(&self, node: &Node<P>, next: &Image) {
        let context = &node.context;
        let inherited_until = match node.peers.members().is_cluster() && !context.shared.folder_is_new {
            true => promises::length(context.failover_timeout()),
            false => Duration::ZERO,
        };
        let me = context.shared.node_id;
        let delay = self
            .promises
            .borrow_mut()
            .delay(me, &context.view().image, next, inherited_until, context.age());
        if !delay.is_zero() {
            context.host.sleep(delay).await;
        }
    }

    /// Whether every shard has the latest metadata of this member.
    pub(super) fn has_installed_all(&self) -> bool {
        self.installed.get() == self.quorum.with(|q| q.image().version)
    }

    /// Keeps placement and image from changing while the permit is held.
    pub(crate) async fn placing(&self) -> Permit {
        self.placing.acquire(1).await
    }

    /// Tells all shards that a partition is on another shard now. The caller holds the permit of
    /// [`placing`](Self::placing).
    pub async fn moved<P: NodePlatform>(&self, node: &Rc<Node<P>>, key: PartitionKey, to: ShardId) {
        self.homes.borrow_mut().note(key, to);
        let mut view = View::clone(&node.context.view());
        let from = view.placement.insert(key, to);
        assert!(
            from.is_some_and(|from| from != to),
            "{key} has moved from {from:?} to {to}"
        );
        let nothing = Delta::nothing_since(view.image.version);
        // It fails only when the broker stops.
        let _ = hand_out(node, Arc::new(view), nothing).await;
    }

    /// Decides a change on the latest image and commits it. `decide` returns records and a result;
    /// it is called again if the change must wait for its turn. When this returns, every shard of
    /// this node has installed the change.
    ///
    /// # Errors
    /// [`MetadataError`], at once without a quorum. The change may still be committed later.
    pub async fn change<P: NodePlatform, T>(
        &self,
        node: &Rc<Node<P>>,
        decide: impl Fn(&Image) -> (Vec<MetadataRecord>, T),
    ) -> Result<T, MetadataError> {
        self.change_as(node, Urgency::Cluster, &decide).await
    }

    /// A client's change. The quorum confirms a decision by committing its records. One without records, such as "there
    /// is no such topic", counts only once this node is known to have had the latest metadata.
    async fn change_on_latest<P: NodePlatform, T>(
        &self,
        node: &Rc<Node<P>>,
        decide: Decide<'_, T>,
    ) -> Result<T, MetadataError> {
        let unconfirmed_version = Cell::new(None);
        let noting = |image: &Image| {
            let (records, answer) = decide(image);
            unconfirmed_version.set(records.is_empty().then_some(image.version));
            (records, answer)
        };
        let answer = self.change_as(node, Urgency::Client, &noting).await?;
        let Some(version) = unconfirmed_version.get() else {
            return Ok(answer);
        };
        for _ in 0..CATCH_UPS_MAX {
            match self.catch_up(node).await {
                CaughtUp::Yes if self.quorum.with(|q| q.image().version) == version => return Ok(answer),
                CaughtUp::Yes => return self.change_as(node, Urgency::Client, decide).await,
                CaughtUp::NotInTime => {}
                CaughtUp::NoQuorum => break,
            }
        }
        Err(MetadataError::NoQuorum)
    }

    async fn change_as<P: NodePlatform, T>(
        &self,
        node: &Rc<Node<P>>,
        urgency: Urgency,
        decide: Decide<'_, T>,
    ) -> Result<T, MetadataError> {
        if self.quorum.is_lost() {
            return Err(MetadataError::NoQuorum);
        }
        let _turn = match urgency {
            Urgency::Client => self.clients_turn.acquire(1).await,
            _ => self.turn.acquire(1).await,
        };
        if self.quorum.is_lost() {
            return Err(MetadataError::NoQuorum);
        }
        let (answer, version) = self.quorum.change_as(&node.context.host, urgency, decide).await?;
        self.wait_installed(&node.context, version).await?;
        Ok(answer)
    }

    /// Like [`change`](Self::change), for a client: refuses changes that are too large
    /// ([`size::check`]). Leaders that the change replaces prepare for it first.
    ///
    /// # Errors
    /// [`BrokerError`]; unless it was refused, the change may still be committed later.
    pub(crate) async fn change_for_client<P: NodePlatform, T>(
        &self,
        node: &Rc<Node<P>>,
        decide: impl Fn(&Image) -> (Vec<MetadataRecord>, T),
    ) -> Result<T, BrokerError> {
        let mut ready = BTreeSet::new();
        loop {
            let checked = |image: &Image| {
                let (records, answer) = decide(image);
                if let Err(refused) = size::check(&records) {
                    return (Vec::new(), ControlFlow::Break(Err(refused)));
                }
                let ending = Vec::from_iter(handovers::ended_by(image, &records).filter(|one| !ready.contains(one)));
                match ending.is_empty() {
                    true => (records, ControlFlow::Break(Ok(answer))),
                    false => (Vec::new(), ControlFlow::Continue(ending)),
                }
            };
            let ending = match self.change_on_latest(node, &checked).await? {
                ControlFlow::Break(result) => return Ok(result?),
                ControlFlow::Continue(ending) => ending,
            };
            // In a box, so that the tasks of all other changes stay small.
            ready.append(&mut Box::pin(handovers::prepare(node, &ending)).await);
            if !ending.iter().all(|one| ready.contains(one)) {
                return Err(BrokerError::AcknowledgementTimeout);
            }
        }
    }

    /// Makes a change for the cluster itself in as many parts as needed; waits a while for a
    /// quorum.
    ///
    /// # Errors
    /// [`MetadataError`]; some parts may be committed.
    pub async fn change_in_parts<P: NodePlatform>(
        &self,
        node: &Rc<Node<P>>,
        decide: impl Fn(&Image) -> Vec<MetadataRecord>,
    ) -> Result<(), MetadataError> {
        let _turn = self.turn.acquire(1).await;
        let version = self.quorum.change_in_parts(&node.context.host, decide).await?;
        self.wait_installed(&node.context, version).await?;
        Ok(())
    }

    /// As [`change_in_parts`](Self::change_in_parts), but before all other changes of any node.
    pub(super) async fn fence<P: NodePlatform>(
        &self,
        node: &Rc<Node<P>>,
        decide: impl Fn(&Image) -> Vec<MetadataRecord>,
    ) -> Result<(), MetadataError> {
        let fenced = (self.quorum).change_in_parts_as(&node.context.host, Urgency::Fencing, decide);
        Ok(self.wait_installed(&node.context, fenced.await?).await?)
    }

    /// Waits until every shard has installed the image of this version, or a later one.
    ///
    /// # Errors
    /// [`Stopping`]: the broker stops without it.
    pub(super) async fn wait_installed(&self, context: &Context<impl Host>, version: u64) -> Result<(), Stopping> {
        let ended = || match self.installed.get() >= version {
            true => Some(Ok(())),
            false => context.is_stopping().then_some(Err(Stopping)),
        };
        self.installs.wait(ended).await?;
        assert!(
            context.view().image.version >= version,
            "version {version} of the metadata counts as installed, and this shard lacks it"
        );
        Ok(())
    }

    /// Waits until every shard of this node has all changes that were committed before the call, on
    /// any node.
    pub async fn catch_up<P: NodePlatform>(&self, node: &Rc<Node<P>>) -> CaughtUp {
        if self.quorum.with(|q| q.is_alone()) {
            // A single node installs every change before it answers.
            return CaughtUp::Yes;
        }
        if self.quorum.is_lost() {
            return CaughtUp::NoQuorum;
        }
        let (host, begun_before) = (&node.context.host, self.looks.get());
        let _turn = self.looking.acquire(1).await;
        if let Some((number, began, answered)) = self.looked.get() {
            if number > begun_before {
                return answered;
            }
            // Bounds the load by clients that ask for topics that do not exist.
            host.sleep((began + LOOK_PAUSE).saturating_sub(host.uptime())).await;
        }
        let (number, began) = (self.looks.get() + 1, host.uptime());
        self.looks.set(number);
        let has_all = match self.quorum.catch_up(&node.context.host).await {
            Some(version) => self.wait_installed(&node.context, version).await.is_ok(),
            None => false,
        };
        let caught_up = match has_all {
            true => CaughtUp::Yes,
            false if self.quorum.is_lost() => CaughtUp::NoQuorum,
            false => CaughtUp::NotInTime,
        };
        self.looked.set(Some((number, began, caught_up)));
        caught_up
    }

    /// Installs every new image on all shards while the broker runs.
    pub(crate) async fn run_installs<P: NodePlatform>(&self, node: &Rc<Node<P>>) {
        self.installed.set(node.context.view().image.version);
        self.installs.wake_all();
        loop {
            self.quorum
                .changes()
                .wait(|| {
                    let version = self.quorum.with(|q| q.image().version);
                    (version != self.installed.get() || node.context.is_stopping()).then_some(())
                })
                .await;
            let _placing = self.placing().await;
            if node.context.is_stopping() {
                self.installs.wake_all();
                return;
            }
            let before = node.context.view();
            let (view, changed) = self.next_view(&node.context.shared);
            self.keep_promises(node, &view.image).await;
            let removed = view.image.topics_removed_since(&before.image, &changed);
            if let Some(reason) = refusal(node, (&before, &view), &changed, &removed).await {
                self.quorum.end(reason);
                let context = &node.context;
                context.stop.wait(|| context.is_stopping().then_some(())).await;
                return self.installs.wake_all();
            }
            if hand_out(node, Arc::clone(&view), changed).await.is_err() {
                self.installs.wake_all();
                return;
            }
            self.installed.set(view.image.version);
            self.installs.wake_all();
            (node.coordinator().groups).metadata_changed(&node.replication, &view.image, removed);
        }
    }
}

/// Why the next view must not be installed, and what the operator can do.
async fn refusal<P: NodePlatform>(
    node: &Rc<Node<P>>,
    (before, next): (&View, &Arc<View>),
    changed: &Delta,
    removed: &HashSet<(String, Uuid)>,
) -> Option<String> {
    // Only a snapshot of a quorum that has lost committed entries lowers the level.
    if migration::is_due(&next.image) {
        let level = next.image.feature_level;
        return Some(format!(
            "the metadata has gone back to feature level {level}. Start this node again: it then raises the level"
        ));
    }
    let reason = last_copy(node, (before, next), changed, removed).await?;
    Some(format!(
        "{reason}. Start this node again: it then sets those records aside"
    ))
}

/// How the next view would delete records of which this node may have the last copy, if it would. A
/// leaving replica first sets aside its uncommitted records with `acks=1`.
async fn last_copy<P: NodePlatform>(
    node: &Rc<Node<P>>,
    (before, next): (&View, &Arc<View>),
    changed: &Delta,
    removed: &HashSet<(String, Uuid)>,
) -> Option<String> {
    if let Some((name, _)) = removed.iter().find(|(_, id)| is_lost(before, &next.image, id)) {
        return Some(format!(
            "the metadata lacks the topic {name:?}, and has no record of its deletion"
        ));
    }
    let is_leaving = |key: &PartitionKey| {
        !next.placement.contains_key(key) && next.image.partition(&key.topic, key.partition).is_some()
    };
    let leaving: Vec<PartitionKey> = match changed.since(before.image.version) {
        Some(keys) => keys.iter().copied().filter(is_leaving).collect(),
        None => before.placement.keys().copied().filter(is_leaving).collect(),
    };
    for (key, shard) in leaving
        .into_iter()
        .filter_map(|key| Some((key, before.placement.get(&key)?.index())))
    {
        let next = Arc::clone(next);
        let prepare = move |n: Rc<Node<P>>| async move {
            if cuts::may_be_last_copy(&n.replication, key, &next.image) {
                return Some("this replica was not compared with a leader that has no proof".to_owned());
            }
            let prepared = Box::pin(cuts::before_removal(&n.replication, key, &next.image)).await;
            prepared.err().map(|kept| kept.to_string())
        };
        if let Ok(Some(reason)) = node.router.call(node, shard, prepare).await {
            return Some(format!("partition {key} has moved away, and {reason}"));
        }
    }
    None
}

/// Whether a topic with replicas on this node is missing from the next image without having been deleted. Only a
/// snapshot of a quorum that has lost committed entries does that, or one after very many deletions.
fn is_lost(before: &View, image: &Image, topic: &Uuid) -> bool {
    let is_here = |topic: &Arc<TopicImage>| topic.partitions.iter().any(|p| p.replicas.contains(&before.me));
    !image.is_deleted(topic) && before.image.topic_by_id(topic).is_some_and(is_here)
}

/// Installs a view on every shard.
async fn hand_out<P: NodePlatform>(node: &Rc<Node<P>>, view: Arc<View>, changed: Delta) -> Result<(), Stopping> {
    let changed = Arc::new(changed);
    let install = move |n: Rc<Node<P>>| {
        let (view, changed) = (Arc::clone(&view), Arc::clone(&changed));
        async move { n.context.install(view, &changed, HashMap::new(), &n.replication).await }
    };
    node.router.broadcast(node, install).await
}

/// Proposes a change from any shard, unless it breaks a [rule](rules). With `validate_only` it is decided and not
/// committed.
///
/// # Errors
/// What `decide` says, or why the metadata cannot be changed.
pub(crate) async fn propose<P: NodePlatform, E: From<BrokerError> + Send + 'static>(
    node: &Rc<Node<P>>,
    validate_only: bool,
    decide: impl Fn(&Node<P>, &Image) -> Result<Vec<MetadataRecord>, E> + Send + 'static,
) -> Result<(), E> {
    let decided = node.router.call(node, 0, move |n| async move {
        let within_rules = |image: &Image| {
            let records = decide(&n, image)?;
            rules::check(&n.context.shared, image, &records).map_err(BrokerError::from)?;
            Ok::<_, E>(records)
        };
        let change = |image: &Image| match within_rules(image) {
            Ok(_) if validate_only => (Vec::new(), Ok(())),
            Ok(records) => (records, Ok(())),
            Err(refused) => (Vec::new(), Err(refused)),
        };
        n.coordinator().controller.change_for_client(&n, change).await
    });
    let decided = decided.await.map_err(MetadataError::from).map_err(BrokerError::from)?;
    decided.map_err(E::from)?
}

/// The founders of a new cluster that have yet to register as brokers. Without them, the number of brokers is no cap
/// for a replication factor.
pub(crate) fn awaited_founders(image: &Image) -> impl Iterator<Item = NodeId> {
    let voters = image.members().filter(|member| member.voter).map(|member| member.node);
    voters.filter(|node| image.broker(*node).is_none())
}

/// Creates an internal topic unless it exists, from any shard. The replication factor is capped at
/// the number of brokers, once a majority of the founders has registered.
///
/// # Errors
/// The controller refuses the topic, or the metadata cannot be changed.
pub(crate) async fn create_internal<P: NodePlatform>(node: &Rc<Node<P>>, topic: NewTopic) -> Result<(), BrokerError> {
    let created = node.router.call(node, 0, move |n| async move {
        held_names::release_for(&n, [&topic.name]).await;
        let create = |image: &Image| {
            if image.topic(&topic.name).is_some() {
                return (Vec::new(), Ok(()));
            }
            let defaults = defaults(&n, image);
            // Only a majority is sure to run. The other founders get their replicas when they register.
            let may_be_absent = image.members().filter(|member| member.voter).count().saturating_sub(1) / 2;
            let awaited = awaited_founders(image).skip(may_be_absent).count();
            let brokers = i16::try_from(defaults.brokers.len() + awaited).unwrap_or(i16::MAX);
            let topic = NewTopic {
                replication_factor: topic.replication_factor.min(brokers),
                ..topic.clone()
            };
            let created = topics::create(image, &defaults, &Alterable, &topic, n.context.host.random_id());
            // A dead-letter topic that a group names may have a rule.
            match created.and_then(|records| rules::check(&n.context.shared, image, &records).map(|()| records)) {
                Ok(records) => (records, Ok(())),
                Err(error) => (Vec::new(), Err(BrokerError::from(error))),
            }
        };
        n.coordinator().controller.change(&n, create).await
    });
    created.await.map_err(MetadataError::from)??
}

/// Proposes what a request asks for item by item, from any shard, in as few changes as possible.
/// Each item is decided on the image that those before it make, with the [`defaults`] of the first,
/// and has its own result. One that breaks a [rule](rules) is refused. With `validate_only` everything
/// is decided and nothing is committed.
pub(crate) async fn propose_each<I, T, E, F>(
    node: &Rc<Node<impl NodePlatform>>,
    items: Vec<I>,
    validate_only: bool,
    decide: F,
) -> Vec<Result<T, E>>
where
    I: Send + 'static,
    T: Send + 'static,
    E: From<BrokerError> + Clone + Send + 'static,
    F: Fn(&Defaults, &Image, &I) -> Result<(Vec<MetadataRecord>, T), E> + Send + 'static,
{
    let shared = Arc::clone(&node.context.shared);
    let within_rules = move |defaults: &Defaults, image: &Image, item: &I| {
        let (records, answer) = decide(defaults, image, item)?;
        rules::check(&shared, image, &records).map_err(BrokerError::from)?;
        Ok((records, answer))
    };
    propose_each_despite_rules(node, items, validate_only, within_rules).await
}

/// As [`propose_each`], for the restore of a cluster. That brings back the topics which were older than their rules.
pub(crate) async fn propose_each_despite_rules<I, T, E, F>(
    node: &Rc<Node<impl NodePlatform>>,
    items: Vec<I>,
    validate_only: bool,
    decide: F,
) -> Vec<Result<T, E>>
where
    I: Send + 'static,
    T: Send + 'static,
    E: From<BrokerError> + Clone + Send + 'static,
    F: Fn(&Defaults, &Image, &I) -> Result<(Vec<MetadataRecord>, T), E> + Send + 'static,
{
    let count = items.len();
    let decided = node.router.call(node, 0, move |n| async move {
        let mut results = Vec::with_capacity(items.len());
        while results.len() < items.len() {
            let left = &items[results.len()..];
            let part = |image: &Image| {
                let defaults = defaults(&n, image);
                let (mut records, part) = decide_part(image, left, |image, item| decide(&defaults, image, item));
                if validate_only {
                    records.clear();
                }
                (records, part)
            };
            match n.coordinator().controller.change_on_latest(&n, &part).await {
                Ok(part) => results.extend(part),
                Err(error) => {
                    let error = E::from(error.into());
                    results.extend(left.iter().map(|_| Err(error.clone())));
                }
            }
        }
        results
    });
    decided.await.unwrap_or_else(|stopping| {
        let error = E::from(MetadataError::from(stopping).into());
        vec![error; count].into_iter().map(Err).collect()
    })
}

/// Records and results of the first of these items: as many as one change takes, at least one.
fn decide_part<I, T, E: From<BrokerError>>(
    image: &Image,
    items: &[I],
    decide: impl Fn(&Image, &I) -> Result<(Vec<MetadataRecord>, T), E>,
) -> (Vec<MetadataRecord>, Vec<Result<T, E>>) {
    let mut image = image.clone();
    let mut room = Room::default();
    let (mut records, mut results) = (Vec::new(), Vec::new());
    for item in items {
        let decided = decide(&image, item).and_then(|(made, answer)| match size::check(&made) {
            Ok(()) => Ok((made, answer)),
            Err(refused) => Err(E::from(refused.into())),
        });
        match decided {
            Ok((made, _)) if !room.take(&made) => break,
            Ok((made, answer)) => {
                image.extend(&made);
                records.extend(made);
                results.push(Ok(answer));
            }
            Err(refused) => results.push(Err(refused)),
        }
    }
    (records, results)
}

/// Defaults for new topics, and the brokers that can take replicas.
#[must_use]
pub fn defaults<P: NodePlatform>(node: &Node<P>, image: &Image) -> Defaults {
    let settings = node.context.settings();
    let places = placement::places(image).into_iter();
    let (drained, brokers): (Vec<Place>, _) = places.partition(|p| NodeState::Draining.holds(image, p.node));
    let safe_factor = node
        .context
        .shared
        .static_settings
        .safe_default(image, REPLICATION_FACTOR);
    let safe_factor = safe_factor.and_then(|text| text.parse().ok());
    Defaults {
        brokers,
        draining: drained.iter().map(|p| p.node).collect(),
        partitions: settings.num_partitions,
        replication_factor: safe_factor.unwrap_or(settings.default_replication_factor),
    }
}
