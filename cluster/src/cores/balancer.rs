//! Plans the transfers of a node's replicas between its cores: for pins, by load, and by number.
//!
//! Load goes before number. A core that was relieved of load takes no replicas for their number's sake for a week, so
//! the two rules do not undo each other's work, even if the load comes only by day.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use millrace_engine::PartitionKey;
use uuid::Uuid;

use super::{
    load::{PartitionLoad, relief, totals},
    pins::{Reserved, kept_on},
    spread::{Rank, Spread, Tally},
};
use crate::metadata::{Image, NodeId};

/// The most transfers after one check, unless the node has more shards than that.
const MOVES_MAX: usize = 16;
/// The time for which a relieved core takes replicas only by load.
const RELIEF_LASTS: Duration = Duration::from_secs(7 * 24 * 3600);

/// A partition, and the core that it is to go to.
pub type Move = (PartitionKey, usize);

#[derive(Debug)]
struct Replica {
    key: PartitionKey,
    rank: Rank,
    core: usize,
    /// No operator has put it there, and it is in sync.
    is_movable: bool,
    /// All replicas of the partition are in sync, so no node of it is being restarted or added.
    is_settled: bool,
}

/// Where the replicas of a node are.
#[derive(Debug)]
pub struct Layout {
    /// By key.
    replicas: Vec<Replica>,
    reserved: Reserved,
    offline: BTreeSet<usize>,
}

impl Layout {
    /// `placed` has the core of each replica, without those that must stay on the first core.
    pub fn new(
        image: &Image,
        node: NodeId,
        reserved: Reserved,
        offline: BTreeSet<usize>,
        placed: impl Iterator<Item = (PartitionKey, usize)>,
    ) -> Self {
        let replicas = placed.filter_map(|(key, core)| {
            let partition = image.partition(&key.topic, key.partition)?;
            Some(Replica {
                key,
                rank: Rank::of(partition, node)?,
                core,
                is_movable: partition.isr.contains(&node) && kept_on(image, key, node) != Some(core),
                is_settled: partition.isr.len() == partition.replicas.len() && partition.removing.is_empty(),
            })
        });
        let mut replicas = Vec::from_iter(replicas);
        replicas.sort_unstable_by_key(|replica| replica.key);
        Self {
            replicas,
            reserved,
            offline,
        }
    }

    fn tally<'a>(&self, replicas: impl IntoIterator<Item = &'a Replica>) -> Tally {
        Tally::of(self.reserved.shards(), replicas.into_iter().map(|r| (r.rank, r.core)))
    }

    /// The replicas of each topic, with the cores that it can use. A topic without any is left out.
    fn topics(&self) -> impl Iterator<Item = (&[Replica], Vec<usize>)> {
        let topics = self.replicas.chunk_by(|a, b| a.key.topic == b.key.topic);
        let usable = |topic: &Uuid| self.reserved.usable(topic, |core| self.offline.contains(&core));
        let topics = topics.map(move |replicas| (replicas, usable(&replicas[0].key.topic)));
        topics.filter(|(_, cores)| !cores.is_empty())
    }

    fn apply(&mut self, moves: &[Move]) {
        for (key, to) in moves {
            let at = self.replicas.binary_search_by_key(key, |replica| replica.key);
            self.replicas[at.expect("only its replicas are moved")].core = *to;
        }
    }

    /// The transfers after which pinned topics are on their cores, and no other topic is. With `spreads`, each pinned
    /// topic is also evened out over its cores.
    #[must_use]
    pub fn enforce_pins(mut self, spreads: bool) -> Vec<Move> {
        let (mut node, mut moves) = (self.tally(&self.replicas), Vec::new());
        for (replicas, cores) in self.topics() {
            let is_stray = |r: &&Replica| !cores.contains(&r.core) && !self.offline.contains(&r.core);
            let (strays, others): (Vec<_>, Vec<_>) = replicas.iter().partition(is_stray);
            strays.iter().for_each(|stray| node.remove(stray.rank, stray.core));
            let spread = Spread::new(self.tally(others), &mut node, &cores, strays.len());
            let placed = spread.place(strays.iter().map(|stray| (stray.key, stray.rank)).collect());
            moves.extend(placed.into_iter().map(|(key, _, core)| (key, core)));
        }
        if spreads {
            self.apply(&moves);
            let is_pinned = |r: &Replica| r.is_movable && self.reserved.owner(r.core).is_some();
            moves.extend(self.even_out(is_pinned, |_| true, usize::MAX));
        }
        moves
    }

    /// At most `moves_max` transfers that spread the replicas by number. Followers wait until no leader moves.
    fn even_out(
        &self,
        is_eligible: impl Fn(&Replica) -> bool,
        is_open: impl Fn(usize) -> bool,
        moves_max: usize,
    ) -> Vec<Move> {
        let (mut node, mut moves) = (self.tally(&self.replicas), Vec::new());
        for leads in [true, false] {
            for (replicas, cores) in self.topics() {
                let mut spread = Spread::new(self.tally(replicas), &mut node, &cores, 0);
                let is_next = |r: &&Replica| (r.rank == Rank::Leader) == leads && cores.contains(&r.core);
                let eligible = replicas.iter().filter(is_next).filter(|r| is_eligible(r));
                let improved = eligible.filter_map(|r| Some((r.key, spread.improve(r.rank, r.core, &is_open)?)));
                moves.extend(improved.take(moves_max - moves.len()));
            }
            if !moves.is_empty() {
                break;
            }
        }
        moves
    }

    /// The sets of cores within which replicas move: the free ones, and those of each pinned topic.
    fn pools(&self) -> Vec<Vec<usize>> {
        let pinned = self.reserved.grants().map(|(_, grant)| grant.cores.clone());
        let mut pools = Vec::from_iter(pinned.chain([self.reserved.free()]));
        for pool in &mut pools {
            pool.retain(|core| !self.offline.contains(core));
        }
        pools
    }

    /// At most `moves_max` transfers that even out the load, each with the core that it relieves.
    fn relieve(&self, loads: &[PartitionLoad], enough: u64, moves_max: usize) -> Vec<(usize, Move)> {
        let is_movable = |load: &PartitionLoad| {
            let at = self.replicas.binary_search_by_key(&load.key, |replica| replica.key);
            at.is_ok_and(|at| self.replicas[at].is_movable) && self.reserved.permits(&load.key.topic, load.core)
        };
        let working = loads.iter().filter(|load| load.work > 0).map(|load| PartitionLoad {
            movable: load.movable && is_movable(load),
            ..*load
        });
        let (mut loads, mut moves) = (Vec::from_iter(working), Vec::new());
        for mut pool in self.pools() {
            while moves.len() < moves_max {
                if let Some((key, to)) = relief(&loads, &pool, enough) {
                    let load = loads.iter_mut().find(|load| load.key == key).expect("it has a load");
                    moves.push((load.core, (key, to)));
                    (load.core, load.movable) = (to, false);
                    continue;
                }
                // One partition may be all the load of the busiest core, and the next core may still need relief.
                match totals(&loads, &pool).into_iter().max_by_key(|(_, work)| *work) {
                    Some((busiest, work)) if work >= enough.max(1) => pool.retain(|core| *core != busiest),
                    _ => break,
                }
            }
        }
        moves
    }
}

/// What a node remembers between its checks of the cores.
#[derive(Default, Debug)]
pub struct Balancer {
    /// The cores that needed relief at the last check.
    overloaded: BTreeSet<usize>,
    /// When each core was last relieved.
    relieved: BTreeMap<usize, Duration>,
}

impl Balancer {
    /// The transfers to begin now. `loads` has the work of each replica since the last check, and a core with less
    /// than `enough` needs no relief. `now` is the time since any fixed moment.
    pub fn check(&mut self, layout: &Layout, loads: &[PartitionLoad], enough: u64, now: Duration) -> Vec<Move> {
        let moves_max = MOVES_MAX.max(layout.reserved.shards());
        let mut wanted = layout.relieve(loads, enough, moves_max);
        let before = std::mem::replace(&mut self.overloaded, wanted.iter().map(|(from, _)| *from).collect());
        // Only if two checks in a row agree: a short peak does not justify the pause for clients.
        wanted.retain(|(from, _)| before.contains(from));
        if !wanted.is_empty() {
            self.overloaded.clear();
            self.relieved.extend(wanted.iter().map(|(from, _)| (*from, now)));
            return wanted.into_iter().map(|(_, planned)| planned).collect();
        }

        self.relieved.retain(|_, at| now.saturating_sub(*at) < RELIEF_LASTS);
        let mut closed = BTreeSet::from_iter(self.relieved.keys().copied());
        for pool in layout.pools() {
            let totals = totals(loads, &pool);
            let mean = totals.values().sum::<u64>() / pool.len().max(1) as u64;
            let is_busy = |work: u64| work >= enough && work > mean + mean / 4;
            closed.extend(
                totals
                    .into_iter()
                    .filter_map(|(core, work)| is_busy(work).then_some(core)),
            );
        }
        let movable = BTreeSet::from_iter(loads.iter().filter(|load| load.movable).map(|load| load.key));
        let is_eligible = |r: &Replica| r.is_movable && r.is_settled && movable.contains(&r.key);
        layout.even_out(is_eligible, |core| !closed.contains(&core), moves_max)
    }
}
