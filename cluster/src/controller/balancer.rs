//! Runs the planner without an operator, on the quorum's leader.
//!
//! Invariants:
//! - No move begins while its partition is offline, or after its partition or any node has changed since the plan.
//! - A partition that cannot move holds up no other.
//! - Within [`MEMORY`], balancing returns no replica or leadership to a node from which this balancer has taken it,
//!   unless that node has been replaced or drained since.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use millrace_engine::PartitionKey;

use super::{
    fixed_placement,
    reassign::{self, Reassignment},
};
use crate::{
    metadata::{Image, MetadataRecord, NodeId, NodeState, PartitionImage, TopicImage},
    planner::{
        Move, Obstacle, Plan, PlannedPartition, RefusedMove, Usage, Window,
        placement::{self, Place},
    },
};

/// Sizes and traffic often follow the time of day.
const MEMORY: Duration = Duration::from_hours(24);
const SLOW: Duration = Duration::from_hours(1);

/// The nodes that each partition has left for the sake of balance, and when.
type Departures = BTreeMap<PartitionKey, BTreeMap<NodeId, Duration>>;

/// Since when each fenced broker has been down. Every node keeps this, so that a new leader of the quorum knows it.
#[derive(Default, Debug)]
pub struct Absences(BTreeMap<NodeId, Duration>);

impl Absences {
    /// Returns the nodes that are *gone*: down for at least `timeout`.
    pub fn observe(&mut self, image: &Image, now: Duration, timeout: Duration) -> BTreeSet<NodeId> {
        let fenced = image
            .brokers()
            .filter(|broker| broker.fenced)
            .map(|broker| broker.registration.node);
        self.0 = fenced
            .map(|node| (node, self.0.get(&node).copied().unwrap_or(now)))
            .collect();
        self.0
            .iter()
            .filter(|(_, since)| now - **since >= timeout)
            .map(|(node, _)| *node)
            .collect()
    }
}

/// Why the balancer does less than it should.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Hindrance {
    #[error("{partition} is offline, so its replicas stay where they are")]
    Offline { partition: String },
    #[error("node {node} is down, so balancing waits for its return or its replacement")]
    Down { node: NodeId },
    #[error("the disk of node {node} has filled up, so the moves to it are cancelled")]
    Full { node: NodeId },
    #[error("a replica of node {} cannot be replaced: {}", .0.node, .0)]
    Refused(RefusedMove),
    #[error("the move of {partition} has run for over an hour, and balancing waits for it")]
    Slow { partition: String },
    #[error(
        "node {node} has too few replicas, but gets none back that it has given up within a day. `millrace cluster \
         rebalance` moves them now"
    )]
    Avoided { node: NodeId },
}

/// Call order: [`plan`](Self::plan) at intervals. While it [is busy](Self::is_busy), [`admit`](Self::admit), commit the
/// [`records`](Self::records), and [`note_begun`](Self::note_begun).
#[derive(Default)]
pub struct Balancer {
    /// What the waiting moves were planned on.
    image: Image,
    usage: Usage,
    /// The nodes that are neither gone nor being drained.
    staying: BTreeSet<NodeId>,
    waiting: Vec<Move>,
    /// When each running move was first seen, by the name of its partition.
    running_since: BTreeMap<String, Duration>,
    left: Departures,
}

impl Balancer {
    /// Replaces the moves that have not begun. There may be some in spite of a hindrance.
    pub fn plan(
        &mut self,
        image: &Image,
        mut usage: Usage,
        gone: &BTreeSet<NodeId>,
        now: Duration,
    ) -> Option<Hindrance> {
        let has_rates = !self.usage.free_bytes.is_empty();
        usage.compare_with(&self.usage);
        self.usage = usage;
        self.image = image.clone();
        self.waiting.clear();
        let mut places = places(image);
        places.retain(|place| place.active || !gone.contains(&place.node));
        self.staying = places.iter().map(|place| place.node).collect();
        self.left.retain(|_, nodes| {
            nodes.retain(|node, at| now - *at < MEMORY && self.staying.contains(node));
            !nodes.is_empty()
        });
        let since = |one: &Move| (one.name(), self.running_since.get(&one.name()).copied().unwrap_or(now));
        self.running_since = running(image).iter().map(since).collect();
        if let Some(hindrance) = self.cancel_moves_to_full_disks() {
            return Some(hindrance);
        }
        let mut plan = self.empty_plan(&places, &self.left);
        let refusals = plan.replace(|_, node| !self.staying.contains(&node));
        let down = self.staying.iter().copied().find(|node| !image.is_active(*node));
        // Replacements have the window to themselves. A running move would distort the capacities.
        let may_balance = down.is_none() && has_rates && plan.moves().is_empty() && self.running_since.is_empty();
        if may_balance {
            plan.balance();
        }
        self.waiting = plan.moves();
        let slow = self.running_since.iter().find(|(_, since)| now - **since > SLOW);
        // `cluster status` lists offline partitions, but none of the other obstacles.
        let refusal = refusals.into_iter().min_by_key(|one| one.obstacle == Obstacle::Offline);
        refusal
            .map(Hindrance::Refused)
            .or(down.map(|node| Hindrance::Down { node }))
            .or(slow.map(|(name, _)| Hindrance::Slow {
                partition: name.clone(),
            }))
            .or_else(|| offline(image))
            .or_else(|| may_balance.then(|| self.avoided(&places))?)
    }

    /// Names a node that would get a replica if the balancer had no memory, once nothing else is left to move.
    fn avoided(&self, places: &[Place]) -> Option<Hindrance> {
        if self.is_busy() || self.left.is_empty() {
            return None;
        }
        let mut plan = self.empty_plan(places, &Departures::new());
        plan.balance();
        let node = plan.moves().iter().flat_map(Move::receivers).next()?;
        Some(Hindrance::Avoided { node })
    }

    fn cancel_moves_to_full_disks(&mut self) -> Option<Hindrance> {
        let mut hindrance = None;
        for mut one in running(&self.image) {
            let full = one.receivers().find(|node| self.usage.free(*node) == Some(0));
            if let Some(node) = full {
                hindrance = Some(Hindrance::Full { node });
                one.to.clone_from(&one.from);
                self.waiting.push(one);
            }
        }
        hindrance
    }

    fn empty_plan(&self, places: &[Place], left: &Departures) -> Plan {
        let topics = self.image.topics();
        let topics = topics.map(|topic| (topic.name.clone(), self.partitions(topic, left)));
        Plan::new(places.to_vec(), topics.collect(), &self.usage)
    }

    fn partitions(&self, topic: &TopicImage, left: &Departures) -> Vec<PlannedPartition> {
        let partitions = topic.enumerate().map(|(_, index, state)| {
            let left = left.get(&topic.key(index));
            let mut partition = PlannedPartition::on(reassign::settled(state));
            partition.target = reassign::target(state);
            partition.is_offline = self.image.serving_leader((topic, index, state)).is_none();
            partition.avoided = left.into_iter().flat_map(BTreeMap::keys).copied().collect();
            partition
        });
        partitions.collect()
    }

    #[must_use]
    pub fn is_busy(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Takes the moves that may begin now. It looks at all partitions.
    pub fn admit(&mut self, image: &Image) -> Vec<Move> {
        if places(image) != places(&self.image) {
            self.waiting.clear();
        }
        self.waiting.retain(|one| is_current(image, &self.image, one));
        let planned = BTreeSet::from_iter(self.waiting.iter().map(|one| (&one.topic, one.partition)));
        let mut others = running(image);
        others.retain(|one| !planned.contains(&(&one.topic, one.partition)));
        let mut window = Window::new(&self.usage, &others);
        self.waiting.extract_if(.., |one| window.admit(one)).collect()
    }

    /// The records that begin admitted moves.
    #[must_use]
    pub fn records(&self, image: &Image, moves: &[Move]) -> Vec<MetadataRecord> {
        if places(image) != places(&self.image) {
            return Vec::new();
        }
        let record = |one: &Move| {
            let topic = self.image.topic(&one.topic)?.id;
            let then = self.image.partition(&topic, one.partition)?;
            let is_same = |now: &&PartitionImage| {
                is_current(image, &self.image, one)
                    && now.replicas == then.replicas
                    && now.adding == then.adding
                    && now.removing == then.removing
            };
            image.partition(&topic, one.partition).filter(is_same)?;
            let reassignment = Reassignment {
                topic,
                partition: one.partition,
                replicas: Some(one.to.clone()),
            };
            reassign::alter(image, &reassignment).ok()?
        };
        moves.iter().filter_map(record).collect()
    }

    /// Remembers the nodes that these moves leave, other than those that are being emptied.
    pub fn note_begun(&mut self, moves: &[Move], now: Duration) {
        for one in moves {
            let Some(topic) = self.image.topic(&one.topic) else {
                continue;
            };
            let leaves = |node: &&NodeId| !one.to.contains(node) || one.from[0] == **node && one.to[0] != **node;
            let staying = one.from.iter().filter(|node| self.staying.contains(node));
            let left = self.left.entry(topic.key(one.partition)).or_default();
            left.extend(staying.filter(leaves).map(|node| (*node, now)));
        }
    }
}

/// The brokers that are not being drained. One with a slow disk takes no replicas, as if it were down.
fn places(image: &Image) -> Vec<Place> {
    let mut places = placement::places(image);
    places.retain(|place| !NodeState::Draining.holds(image, place.node));
    for place in &mut places {
        place.active &= !NodeState::SlowDisk.holds(image, place.node);
    }
    places
}

fn offline(image: &Image) -> Option<Hindrance> {
    let (topic, index, _) = image.partitions().find(|of| image.serving_leader(*of).is_none())?;
    Some(Hindrance::Offline {
        partition: format!("{}-{index}", topic.name),
    })
}

/// Whether a move's partition has a leader, and its placement has been neither fixed nor freed since the plan.
fn is_current(image: &Image, planned_on: &Image, one: &Move) -> bool {
    let leader = || {
        let topic = image.topic(&one.topic)?;
        let state = image.partition(&topic.id, one.partition)?;
        image.serving_leader((topic, one.partition, state))
    };
    leader().is_some() && fixed_placement::holds(image, &one.topic) == fixed_placement::holds(planned_on, &one.topic)
}

/// The move of an offline partition copies nothing, so it does not count as running.
fn running(image: &Image) -> Vec<Move> {
    let moving = image
        .partitions()
        .filter(|(.., state)| !state.adding.is_empty() || !state.removing.is_empty())
        .filter(|of| image.serving_leader(*of).is_some());
    moving
        .map(|(topic, index, state)| Move::new(&topic.name, index, reassign::settled(state), reassign::target(state)))
        .collect()
}
