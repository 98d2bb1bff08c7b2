//! The broker's assignors: pure functions from members, subscriptions, topics and the previous
//! target assignment to the next one.
//!
//! `layout.rs` numbers the input. `uniform.rs`, `range.rs` and `simple.rs` decide how much each
//! member gets, and `dealing.rs` which partitions, by racks and previous owners. `flow.rs` computes
//! the maximum flow that both balancing and rack placement use.

mod dealing;
mod flow;
mod layout;
mod range;
mod simple;
mod uniform;

use std::{collections::BTreeMap, sync::Arc};

use uuid::Uuid;

use self::layout::Layout;
use crate::metadata::{Image, NodeId, TopicImage};

/// Partitions by topic id. Each list is ascending and not empty.
pub type Assignment = BTreeMap<Uuid, Vec<i32>>;

/// Name of the share groups' assignor, [`assign_shared`].
pub(crate) const SIMPLE: &str = "simple";

/// The input of an assignor.
#[derive(Clone, Debug, Default)]
pub struct Input {
    /// The subscribed topics, in any order.
    pub topics: Vec<SubscribedTopic>,
    /// The members of the group.
    pub members: Vec<Subscriber>,
}

/// A subscribed topic.
#[derive(Clone, Debug)]
pub struct SubscribedTopic {
    /// Topic id.
    pub id: Uuid,
    /// Number of partitions.
    pub partitions: i32,
    /// For each partition, the racks of its replicas. Empty if they are not known.
    pub racks: Vec<Arc<[String]>>,
}

impl SubscribedTopic {
    /// A topic without racks.
    #[must_use]
    pub fn new(id: Uuid, partitions: i32) -> Self {
        Self {
            id,
            partitions,
            racks: Vec::new(),
        }
    }

    /// A topic with the racks of its replicas. They matter only if a member has a rack.
    #[must_use]
    pub(crate) fn with_racks(image: &Image, topic: &TopicImage) -> Self {
        let rack_of = |node: &NodeId| image.broker(*node)?.registration.rack.clone();
        let mut known: BTreeMap<&[NodeId], Arc<[String]>> = BTreeMap::new();
        let racks = topic.partitions.iter().map(|partition| {
            let racks = known.entry(&partition.replicas);
            Arc::clone(racks.or_insert_with(|| partition.replicas.iter().filter_map(rack_of).collect()))
        });
        Self {
            id: topic.id,
            partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
            racks: racks.collect(),
        }
    }

    fn partition_count(&self) -> usize {
        usize::try_from(self.partitions).unwrap_or(0)
    }
}

/// A member of the group.
#[derive(Clone, Debug, Default)]
pub struct Subscriber {
    /// Member id.
    pub id: String,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// `client.rack` of the member.
    pub rack: Option<String>,
    /// Ids of its topics, in any order. Those that the input lacks are ignored.
    pub topics: Arc<[Uuid]>,
    /// The member's previous target. It may name deleted partitions, and partitions that other
    /// members have too.
    pub assigned: Assignment,
}

/// An assignor of consumer groups. Each partition of a subscribed topic goes to one subscriber.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Assignor {
    /// Balances the members' numbers of partitions as far as subscriptions allow. Within that it
    /// prefers a member's rack, and then the previous owner.
    Uniform,
    /// Gives each subscriber one range of each topic. Topics with the same subscribers and number
    /// of partitions are assigned alike. A range goes to a member in its rack, else to its previous
    /// owner.
    Range,
}

impl Assignor {
    /// Its name in settings and heartbeats.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// The assignor of this name.
    #[must_use]
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        [Self::Uniform, Self::Range].into_iter().find(|a| a.name() == name)
    }

    /// The target of each member, in the order of the input.
    #[must_use]
    pub fn assign(self, input: &Input) -> Vec<Assignment> {
        let layout = Layout::new(input);
        let owners = match self {
            Self::Uniform => uniform::assign(&layout),
            Self::Range => range::assign(&layout),
        };
        let owned = owners.into_iter().enumerate();
        layout.assignments(owned.filter_map(|(partition, owner)| Some((partition, owner?))))
    }
}

/// The target of each member of a share group, in the order of the input. Only `assignable`
/// partitions are given out. Members share partitions where they outnumber them, so none is idle.
#[must_use]
pub fn assign_shared(input: &Input, assignable: &Assignment) -> Vec<Assignment> {
    let layout = Layout::new(input);
    layout.assignments(simple::assign(&layout, assignable).into_iter())
}
