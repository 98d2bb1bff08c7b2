//! Compares images, which share what has not changed, with a model that shares nothing, and what
//! follows from deltas with what follows from whole images.

use std::collections::BTreeMap;

use millrace_cluster::{
    cores::{Homes, Placement},
    metadata::{ConfigResource, Delta, Image, Member, MetadataRecord, NodeId, PartitionImage},
};
use millrace_engine::PartitionKey;
use proptest::{collection::vec, prelude::*};
use uuid::Uuid;

use crate::fixtures::registration;

const ME: NodeId = NodeId(1);
const CORES: usize = 3;
const PINNED: &str = "pinned";
/// Two of them collide in metric names.
const NAMES: [&str; 5] = [PINNED, "a.b", "a_b", "c", "d"];
const TOPICS: u8 = 5;

fn resources() -> impl Strategy<Value = ConfigResource> {
    prop_oneof![
        3 => (0..NAMES.len()).prop_map(|n| ConfigResource::Topic(NAMES[n].into())),
        1 => (0..3).prop_map(|node| ConfigResource::Broker((node > 0).then_some(NodeId(node)))),
    ]
}

fn records() -> impl Strategy<Value = MetadataRecord> {
    let id = || (0..TOPICS).prop_map(|n| [n; 16]);
    let node = || (1..4).prop_map(NodeId);
    prop_oneof![
        20 => (0..TOPICS).prop_map(|n| MetadataRecord::Topic { id: [n; 16], name: NAMES[n as usize].into() }),
        60 => (id(), 0..200_u32, vec(node(), 1..3)).prop_map(|(topic, partition, replicas)| MetadataRecord::Partition {
            topic,
            // Most follow those that are there.
            partition: partition % 8,
            state: PartitionImage::new(replicas),
        }),
        6 => id().prop_map(|id| MetadataRecord::RemoveTopic { id }),
        10 => (resources(), 0..3_i32, any::<Option<bool>>()).prop_map(|(resource, name, value)| MetadataRecord::Config {
            resource,
            name: name.to_string(),
            value: value.map(|v| v.to_string()),
        }),
        4 => node().prop_map(|node| MetadataRecord::Broker(registration(node))),
        2 => node().prop_map(|node| MetadataRecord::RemoveBroker { node }),
        2 => node().prop_map(|node| MetadataRecord::Fence { node }),
        1 => node().prop_map(|node| MetadataRecord::RemoveMember { node }),
        1 => node().prop_map(|node| MetadataRecord::Member(Member {
            node,
            directory: [1; 16],
            generation: 0,
            address: String::new(),
            voter: true,
        })),
        1 => (0..9_i64).prop_map(|next| MetadataRecord::ProducerIds { next }),
        1 => Just(MetadataRecord::Snapshot),
    ]
}

/// Topics and configurations without sharing.
#[derive(Default)]
struct Model {
    topics: BTreeMap<[u8; 16], (String, Vec<PartitionImage>)>,
    configs: BTreeMap<ConfigResource, BTreeMap<String, String>>,
}

impl Model {
    fn apply(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::Topic { id, name } => {
                let folded = |name: &str| name.replace('.', "_");
                let is_taken = self.topics.values().any(|(n, _)| folded(n) == folded(name));
                if !is_taken {
                    self.topics.entry(*id).or_insert_with(|| (name.clone(), Vec::new()));
                }
            }
            MetadataRecord::Partition {
                topic,
                partition,
                state,
            } => {
                let Some((_, partitions)) = self.topics.get_mut(topic) else {
                    return;
                };
                let index = *partition as usize;
                if index < partitions.len() {
                    partitions[index] = state.clone();
                } else if index == partitions.len() {
                    partitions.push(state.clone());
                }
            }
            MetadataRecord::RemoveTopic { id } => {
                if let Some((name, _)) = self.topics.remove(id) {
                    self.configs.remove(&ConfigResource::Topic(name));
                }
            }
            MetadataRecord::Config { resource, name, value } => {
                let entries = self.configs.entry(resource.clone()).or_default();
                match value {
                    Some(value) => entries.insert(name.clone(), value.clone()),
                    None => entries.remove(name),
                };
            }
            MetadataRecord::Broker(registration) => {
                let partitions = self.topics.values_mut().flat_map(|(_, partitions)| partitions);
                for partition in partitions.filter(|p| p.leader == Some(registration.node)) {
                    partition.leader_epoch = partition.leader_epoch.next();
                    partition.partition_epoch += 1;
                }
            }
            MetadataRecord::RemoveBroker { node } => {
                self.configs.remove(&ConfigResource::Broker(Some(*node)));
            }
            MetadataRecord::Snapshot => *self = Self::default(),
            _ => {}
        }
    }

    fn check(&self, image: &Image) {
        for n in 0..TOPICS {
            let found = image.topic_by_id(&Uuid::from_bytes([n; 16]));
            let found = found.map(|t| (t.name.clone(), t.partitions.iter().cloned().collect()));
            assert_eq!(found, self.topics.get(&[n; 16]).cloned());
        }
        let names: Vec<&str> = image.topics().map(|t| t.name.as_str()).collect();
        let mut model: Vec<&str> = self.topics.values().map(|(name, _)| name.as_str()).collect();
        model.sort_unstable();
        assert_eq!(names, model);
        assert_eq!(image.topic_count(), model.len());
        assert_eq!(
            image.partition_count(),
            self.topics.values().map(|(_, p)| p.len()).sum::<usize>()
        );
        assert!(
            names
                .iter()
                .all(|name| image.topic(name).is_some_and(|t| t.name == *name))
        );
        let brokers = [None, Some(NodeId(1)), Some(NodeId(2))].map(ConfigResource::Broker);
        for resource in NAMES
            .map(|name| ConfigResource::Topic(name.into()))
            .iter()
            .chain(&brokers)
        {
            let entries = self.configs.get(resource).into_iter().flatten();
            assert!(
                image
                    .configs(resource)
                    .eq(entries.map(|(name, value)| (name.as_str(), value.as_str())))
            );
        }
    }
}

/// What a shard acts on: its partitions with their topics' configurations.
type Held = BTreeMap<PartitionKey, (PartitionImage, Vec<(String, String)>)>;

fn hold(held: &mut Held, image: &Image, key: PartitionKey) {
    let partition = image.partition(&key.topic, key.partition);
    let topic = image.topic_by_id(&key.topic);
    let Some((topic, partition)) = topic.zip(partition).filter(|(_, p)| p.replicas.contains(&ME)) else {
        held.remove(&key);
        return;
    };
    let resource = ConfigResource::Topic(topic.name.clone());
    let configs = image
        .configs(&resource)
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    held.insert(key, (partition.clone(), configs.collect()));
}

fn hold_all(image: &Image) -> Held {
    let mut held = Held::new();
    image
        .partitions()
        .for_each(|(topic, index, _)| hold(&mut held, image, topic.key(index)));
    held
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]
    /// Several changes may be installed at once, as when one is committed during an installation.
    #[test]
    fn differences_lead_to_the_same_as_looking_at_all(changes in vec((vec(records(), 1..40), any::<bool>()), 1..30)) {
        let mut image = Image::default();
        let mut model = Model::default();
        let mut delta = Delta::nothing_since(0);
        let mut earlier = Vec::new();
        let (mut seen, mut held) = (image.clone(), Held::new());
        let (mut homes, mut placement) = (Homes::new(ME, CORES, PINNED), Placement::default());
        for (n, (records, is_handed_on)) in changes.iter().enumerate() {
            earlier.push((image.clone(), image.snapshot()));
            image.extend_noting(records, &mut delta);
            image.version = n as u64 + 1;
            records.iter().for_each(|record| model.apply(record));
            model.check(&image);
            let mut again = Image::default().apply(&image.snapshot());
            again.version = image.version;
            prop_assert_eq!(&again, &image);
            if !is_handed_on {
                continue;
            }

            match delta.since(seen.version) {
                Some(changed) => changed.iter().for_each(|key| hold(&mut held, &image, *key)),
                None => held = hold_all(&image),
            }
            prop_assert_eq!(&held, &hold_all(&image));
            let removed = image.topics_removed_since(&seen, &Delta::everything());
            let found = image.topics_removed_since(&seen, &delta);
            // One that never had a partition leaves nothing behind.
            let was_empty = |name: &str| seen.topic(name).is_some_and(|t| t.partitions.is_empty());
            prop_assert!(removed.iter().all(|topic| found.contains(topic) || was_empty(&topic.0)));
            prop_assert!(found.iter().all(|topic| removed.contains(topic)));

            let before = placement;
            placement = homes.place(&image, &delta, |_| false);
            prop_assert!(held.keys().all(|key| placement.contains_key(key)) && placement.len() == held.len());
            prop_assert!(placement.iter().all(|(key, core)| before.get(key).is_none_or(|c| c == core)));
            let mut others = Homes::new(ME, CORES, PINNED);
            placement.iter().for_each(|(key, core)| others.note(*key, *core));
            prop_assert_eq!(&others.place(&image, &Delta::everything(), |_| false), &placement);

            seen = image.clone();
            delta = Delta::nothing_since(image.version);
        }
        for (image, snapshot) in earlier {
            prop_assert_eq!(image.snapshot(), snapshot, "an earlier image has changed");
        }
        // The cores have been counted right: new partitions go where they go after a count of all.
        image.version += 1;
        let mut others = Homes::new(ME, CORES, PINNED);
        homes.place(&image, &delta, |_| false).iter().for_each(|(key, core)| others.note(*key, *core));
        others.place(&image, &Delta::everything(), |_| false);
        for n in 100..130 {
            let (id, mut delta) = ([n; 16], Delta::nothing_since(image.version));
            let replicas = [[2, 1], [1, 3], [3, 1]][usize::from(n % 3)];
            let state = PartitionImage::new(replicas.map(NodeId).to_vec());
            let partition = MetadataRecord::Partition { topic: id, partition: 0, state };
            image.extend_noting(&[MetadataRecord::Topic { id, name: n.to_string() }, partition], &mut delta);
            image.version += 1;
            prop_assert_eq!(homes.place(&image, &delta, |_| false), others.place(&image, &delta, |_| false));
        }
    }
}

#[test]
fn who_has_missed_a_change_looks_at_all() {
    let mut image = Image::default();
    let mut delta = Delta::nothing_since(7);
    let id = [1; 16];
    let state = PartitionImage::new(vec![ME]);
    image.extend_noting(
        &[
            MetadataRecord::Topic { id, name: "t".into() },
            MetadataRecord::Partition {
                topic: id,
                partition: 0,
                state,
            },
        ],
        &mut delta,
    );
    assert_eq!(delta.since(7).map(|changed| changed.len()), Some(1));
    assert_eq!(delta.since(6), None);
    assert_eq!(delta.since(8), None);
    assert_eq!(Delta::everything().since(0), None);
}
