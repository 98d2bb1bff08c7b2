//! What operators decide about cores: the topics that have cores to themselves, and the replicas that stay where they
//! were moved.
//!
//! A pin names *slots*, which count a node's cores from the last one. So it fits nodes of any size, and a topic keeps
//! its cores when other pins come and go.
//!
//! # Invariants
//!
//! - The first core is never reserved, so every topic has a core that it may use.
//! - A core is reserved for one topic at most.

use std::collections::{BTreeMap, BTreeSet};

use millrace_engine::PartitionKey;
use thiserror::Error;
use uuid::Uuid;

use crate::metadata::{Image, MetadataRecord, NodeId, TopicImage, rows};

/// A pinned topic's cores on one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Grant {
    /// The number that the pin asks for, but no more than the node has replicas of the topic.
    pub wanted: usize,
    /// Fewer than wanted if the node is too small. With none, the topic shares the free cores.
    pub cores: Vec<usize>,
}

/// The cores that a node reserves for pinned topics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reserved {
    /// The topic of each core.
    owners: Vec<Option<Uuid>>,
    grants: BTreeMap<Uuid, Grant>,
}

/// The pins of the topics that have replicas on a node: slots, topic and wanted cores, by their slots.
fn demands(image: &Image, node: NodeId) -> Vec<(&[u32], &TopicImage, usize)> {
    let demands = image.pins().iter().filter_map(|(id, slots)| {
        let topic = image.topic_by_id(id)?;
        let here = topic.partitions.iter().filter(|p| p.replicas.contains(&node));
        let wanted = here.take(slots.len()).count();
        (wanted > 0).then_some((&slots[..], &**topic, wanted))
    });
    let mut demands = Vec::from_iter(demands);
    demands.sort_by_key(|(slots, ..)| *slots);
    demands
}

impl Reserved {
    /// No core of so many is reserved.
    #[must_use]
    pub fn none(shards: usize) -> Self {
        Self {
            owners: vec![None; shards],
            grants: BTreeMap::new(),
        }
    }

    /// What a node with so many shards reserves.
    #[must_use]
    pub fn of(image: &Image, node: NodeId, shards: usize) -> Self {
        let (demands, reservable) = (demands(image, node), shards.saturating_sub(1));
        // On a node that is too small, each topic gets one core before any gets a second.
        let mut counts = vec![0; demands.len()];
        let turns = |round| (demands.iter().enumerate()).filter_map(move |(at, d)| (d.2 > round).then_some(at));
        let rounds = demands.iter().map(|d| d.2).max().unwrap_or(0);
        (0..rounds)
            .flat_map(turns)
            .take(reservable)
            .for_each(|at| counts[at] += 1);

        let mut owners = vec![None; shards];
        let mut take = |topic: Uuid, missing: &mut usize, slot: usize| {
            if *missing > 0 && slot < reservable && owners[reservable - slot].is_none() {
                owners[reservable - slot] = Some(topic);
                *missing -= 1;
            }
        };
        for ((slots, topic, _), missing) in demands.iter().zip(&mut counts) {
            slots.iter().for_each(|slot| take(topic.id, missing, *slot as usize));
        }
        // The node lacks a slot, or a reassignment has brought two topics with the same slot together.
        for ((_, topic, _), missing) in demands.iter().zip(&mut counts) {
            (0..reservable).for_each(|slot| take(topic.id, missing, slot));
        }
        let grants = demands.iter().map(|&(_, topic, wanted)| {
            let cores = (0..shards).filter(|core| owners[*core] == Some(topic.id)).collect();
            (topic.id, Grant { wanted, cores })
        });
        let grants = grants.collect();
        Self { owners, grants }
    }

    /// What the node reserves after these partitions have changed, if that differs. `None` stands for all partitions.
    #[must_use]
    pub fn after(&self, image: &Image, node: NodeId, changed: Option<&BTreeSet<PartitionKey>>) -> Option<Self> {
        let is_pinned = |key: &PartitionKey| image.is_pinned(&key.topic) || self.grant(&key.topic).is_some();
        let may_differ = changed.is_none_or(|changed| changed.iter().any(is_pinned));
        let next = may_differ.then(|| Self::of(image, node, self.shards()));
        next.filter(|next| next != self)
    }

    /// The number of all cores.
    #[must_use]
    pub fn shards(&self) -> usize {
        self.owners.len()
    }

    /// The topic that a core is reserved for.
    #[must_use]
    pub fn owner(&self, core: usize) -> Option<Uuid> {
        self.owners.get(core).copied().flatten()
    }

    /// `None` unless the topic is pinned and has replicas on the node.
    #[must_use]
    pub fn grant(&self, topic: &Uuid) -> Option<&Grant> {
        self.grants.get(topic)
    }

    /// Those of all pinned topics with replicas on the node.
    pub fn grants(&self) -> impl Iterator<Item = (&Uuid, &Grant)> {
        self.grants.iter()
    }

    /// Whether a replica of a topic may be on a core.
    #[must_use]
    pub fn permits(&self, topic: &Uuid, core: usize) -> bool {
        let has_cores = self.grant(topic).is_some_and(|grant| !grant.cores.is_empty());
        self.owner(core) == has_cores.then_some(*topic)
    }

    /// The cores that no topic has to itself.
    #[must_use]
    pub fn free(&self) -> Vec<usize> {
        (0..self.shards()).filter(|core| self.owners[*core].is_none()).collect()
    }

    /// The cores that a topic may use, without those that are offline.
    pub(super) fn usable(&self, topic: &Uuid, is_offline: impl Fn(usize) -> bool) -> Vec<usize> {
        let is_usable = |core: &usize| self.permits(topic, *core) && !is_offline(*core);
        (0..self.shards()).filter(is_usable).collect()
    }
}

/// Why a topic cannot be pinned.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum PinError {
    /// A reserved core would be idle.
    #[error("a partition uses one core, and the topic has {partitions}: ask for 1 to {partitions} cores")]
    Count { partitions: usize },
    /// The other topics need a core.
    #[error(
        "node {node} would have no free core: it has {shards}, of which the first cannot be reserved{}. Ask for \
         fewer cores, unpin a topic, or raise `cores` on that node",
        others.iter().map(|(topic, cores)| format!(", and topic {topic} has {cores}")).collect::<String>()
    )]
    NoFreeCore {
        node: NodeId,
        shards: usize,
        /// The other pinned topics of the node, with their numbers of cores.
        others: Vec<(String, usize)>,
    },
}

/// The nodes that have replicas of a topic.
#[must_use]
pub fn nodes_of(topic: &TopicImage) -> BTreeSet<NodeId> {
    topic.partitions.iter().flat_map(|p| &p.replicas).copied().collect()
}

/// The records that reserve so many cores for a topic. A topic that is pinned already keeps the cores that it can.
///
/// # Errors
/// [`PinError`].
pub fn pin(
    image: &Image,
    topic: &TopicImage,
    cores: usize,
    shards_of: impl Fn(NodeId) -> usize,
) -> Result<Vec<MetadataRecord>, PinError> {
    let partitions = topic.partitions.len();
    if !(1..=partitions).contains(&cores) {
        return Err(PinError::Count { partitions });
    }
    let mut taken = BTreeSet::<u32>::new();
    for node in nodes_of(topic) {
        let (mut others, shards) = (demands(image, node), shards_of(node));
        others.retain(|(_, other, _)| other.id != topic.id);
        if cores + others.iter().map(|(.., wanted)| wanted).sum::<usize>() >= shards {
            let others = others.iter().map(|(_, other, wanted)| (other.name.clone(), *wanted));
            let others = others.collect();
            return Err(PinError::NoFreeCore { node, shards, others });
        }
        taken.extend(others.iter().flat_map(|(slots, ..)| *slots));
    }
    let own = image.pins().get(&topic.id).cloned().unwrap_or_default();
    let further = (0..).filter(|slot| !taken.contains(slot) && !own.contains(slot));
    let slots = Vec::from_iter(own.iter().copied().chain(further).take(cores));
    Ok(Vec::from_iter(
        (slots != own).then(|| rows::PIN.of(topic.id).set(slots)),
    ))
}

/// The records that free the cores of a topic.
#[must_use]
pub fn unpin(image: &Image, topic: Uuid) -> Vec<MetadataRecord> {
    Vec::from_iter(image.is_pinned(&topic).then(|| rows::PIN.of(topic).remove()))
}

/// The core to which an operator has moved a node's replica.
#[must_use]
pub fn kept_on(image: &Image, key: PartitionKey, node: NodeId) -> Option<usize> {
    image.row(&rows::KEPT.of(key).at(node))
}

/// The records that keep a node's replica on a core, or with `None` hand it back to the balancer.
#[must_use]
pub fn keep(image: &Image, key: PartitionKey, node: NodeId, core: Option<usize>) -> Vec<MetadataRecord> {
    let can_store = image.partition(&key.topic, key.partition).is_some();
    let is_new = can_store && kept_on(image, key, node) != core;
    Vec::from_iter(is_new.then(|| rows::KEPT.of(key).at(node).set_or_remove(core)))
}

/// The records that hand all replicas of a partition back to the balancer.
#[must_use]
pub fn release(image: &Image, key: PartitionKey) -> Vec<MetadataRecord> {
    image.removals(&rows::KEPT.of(key))
}
