//! The rule that spreads replicas over cores by their number.
//!
//! It looks at the order of a partition's replicas, and not at its present leader. So a failover or a rolling restart
//! changes nothing for it. These counts are kept even, the first ones first:
//!
//! | for a replica that is | within its topic | then over all topics |
//! |---|---|---|
//! | the preferred leader | leaders | leaders |
//! | a follower | replicas beyond the [`limit`]; leaders after its preferred leader has failed | the same |
//!
//! A move lowers one of these sums of convex costs and raises no earlier one, so the moves come to an end.

use std::collections::BTreeMap;

use crate::metadata::{NodeId, PartitionImage};

/// Replicas that the first core gets as any other does. With a smaller part, the other cores would exceed the
/// [`limit`].
const FULL_SHARE: usize = 5;
/// From so many shards on, the first core gets half as many of the further replicas as the others, and below it four
/// fifths. The work of the coordinators grows with the node.
const MANY_SHARDS: usize = 8;
/// No replica moves for a difference of less than this fraction.
const TOLERANCE: usize = 16;

/// When a node leads a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Rank {
    /// It is the preferred leader.
    Leader,
    /// When that node fails.
    Successor(NodeId),
    /// Only after several failures.
    Later,
}

impl Rank {
    /// `None` if the node has no replica.
    pub(super) fn of(partition: &PartitionImage, node: NodeId) -> Option<Self> {
        Some(match partition.replicas.iter().position(|replica| *replica == node)? {
            0 => Self::Leader,
            1 => Self::Successor(partition.replicas[0]),
            _ => Self::Later,
        })
    }
}

/// The replicas on each core, of one topic or of all.
#[derive(Debug)]
pub(super) struct Tally {
    all: Vec<usize>,
    leaders: Vec<usize>,
    successors: BTreeMap<NodeId, Vec<usize>>,
}

impl Tally {
    pub(super) fn of(shards: usize, replicas: impl IntoIterator<Item = (Rank, usize)>) -> Self {
        let mut tally = Self {
            all: vec![0; shards],
            leaders: vec![0; shards],
            successors: BTreeMap::new(),
        };
        replicas.into_iter().for_each(|(rank, core)| tally.add(rank, core));
        tally
    }

    pub(super) fn add(&mut self, rank: Rank, core: usize) {
        self.update(rank, core, |count| *count += 1);
    }

    pub(super) fn remove(&mut self, rank: Rank, core: usize) {
        self.update(rank, core, |count| *count -= 1);
    }

    fn update(&mut self, rank: Rank, core: usize, change: fn(&mut usize)) {
        change(&mut self.all[core]);
        let shards = self.all.len();
        match rank {
            Rank::Leader => change(&mut self.leaders[core]),
            Rank::Successor(of) => change(&mut self.successors.entry(of).or_insert_with(|| vec![0; shards])[core]),
            Rank::Later => {}
        }
    }

    /// A count as it compares with those of other cores.
    fn weighed(&self, core: usize, count: usize) -> usize {
        match core {
            0 if self.all.len() >= MANY_SHARDS => count + count.saturating_sub(FULL_SHARE),
            0 => count + count.saturating_sub(FULL_SHARE) / 4,
            _ => count,
        }
    }

    /// The cost of one more replica on a core: beyond the limit, and in leaders.
    fn costs(&self, rank: Rank, limit: usize) -> impl Fn(usize) -> [usize; 2] {
        let successors = match rank {
            Rank::Successor(of) => self.successors.get(&of),
            Rank::Leader | Rank::Later => None,
        };
        move |core| {
            let leaders = self.weighed(core, self.leaders[core] + successors.map_or(0, |counts| counts[core]));
            let excess = (self.all[core] + 1).saturating_sub(limit);
            match rank {
                Rank::Leader => [0, leaders],
                Rank::Successor(_) => [excess, leaders],
                Rank::Later => [excess, 0],
            }
        }
    }
}

/// The most replicas that one of so many cores should have: 1.2 times the mean, or else the mean rounded up.
fn limit(replicas: usize, cores: usize) -> usize {
    replicas.div_ceil(cores).max(replicas * 6 / (cores * 5))
}

/// Spreads the replicas of one topic over the cores that it may use.
pub(super) struct Spread<'a> {
    topic: Tally,
    node: &'a mut Tally,
    cores: &'a [usize],
    /// Of the topic, and of the node.
    limits: [usize; 2],
}

impl<'a> Spread<'a> {
    /// `cores` is not empty. `coming` counts the replicas that are yet to be placed, which the tallies lack.
    pub(super) fn new(topic: Tally, node: &'a mut Tally, cores: &'a [usize], coming: usize) -> Self {
        let of = |tally: &Tally| limit(coming + cores.iter().map(|c| tally.all[*c]).sum::<usize>(), cores.len());
        let limits = [of(&topic), of(node)];
        Self {
            topic,
            node,
            cores,
            limits,
        }
    }

    fn costs(&self, rank: Rank) -> impl Fn(usize) -> [usize; 4] {
        let topic = self.topic.costs(rank, self.limits[0]);
        let node = self.node.costs(rank, self.limits[1]);
        move |core| {
            let (topic, node) = (topic(core), node(core));
            [topic[0], topic[1], node[0], node[1]]
        }
    }

    /// Of those with the least cost, the core with the fewest replicas.
    fn best(&self, rank: Rank, is_eligible: impl Fn(usize, [usize; 4]) -> bool) -> Option<usize> {
        let costs = self.costs(rank);
        let eligible = (self.cores.iter().map(|core| (*core, costs(*core)))).filter(|(c, cost)| is_eligible(*c, *cost));
        let best = eligible.min_by_key(|&(core, cost)| {
            let replicas = [&self.topic, &*self.node].map(|tally| tally.weighed(core, tally.all[core]));
            // The first core comes last, unless there is only one other: that is the core that a pin would take.
            (cost, replicas, core == 0 && self.node.all.len() > 2)
        });
        best.map(|(core, _)| core)
    }

    fn add(&mut self, rank: Rank, core: usize) {
        self.topic.add(rank, core);
        self.node.add(rank, core);
    }

    /// The cores of new replicas. Leaders go first, because the costs of followers depend on them.
    pub(super) fn place<K>(mut self, mut replicas: Vec<(K, Rank)>) -> Vec<(K, Rank, usize)> {
        // The successors of different nodes stay mixed, or those of the last node would get the cores that are left.
        replicas.sort_by_key(|(_, rank)| (*rank != Rank::Leader, *rank == Rank::Later));
        let place = |(key, rank)| {
            let core = self.best(rank, |_, _| true).expect("there are cores");
            self.add(rank, core);
            (key, rank, core)
        };
        replicas.into_iter().map(place).collect()
    }

    /// Moves a replica to a core that `is_open`, if that is worth a pause of its partition.
    pub(super) fn improve(&mut self, rank: Rank, from: usize, is_open: impl Fn(usize) -> bool) -> Option<usize> {
        self.topic.remove(rank, from);
        self.node.remove(rank, from);
        let now = self.costs(rank)(from);
        let is_better = |core, cost: [usize; 4]| {
            let mut no_worse = cost.into_iter().zip(now).take_while(|(then, now)| then <= now);
            is_open(core) && no_worse.any(|(then, now)| then + then / TOLERANCE < now)
        };
        let to = self.best(rank, is_better);
        self.add(rank, to.unwrap_or(from));
        to
    }
}
