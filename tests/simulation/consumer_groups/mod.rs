//! Histories of consumer groups (KIP-848) and of a streams group (KIP-1071), under the faults of
//! `world.rs` and `coordinator_faults.rs`. An active task counts as the partition that it reads.
//!
//! Members join, leave, die, stand still and go on as zombies, are slow to revoke, and change their
//! subscriptions, some of which are patterns. One member of each group is static. A topic grows, is
//! deleted and is created again. One group changes between the classic and the consumer protocol by
//! rolling restarts. Owners commit all the time, and some commits arrive when the partition has
//! moved.
//!
//! A member trusts a response until the coordinator may have removed it: for the session timeout
//! from its request, or the rebalance timeout if it has to revoke. Checked all the time
//! (`ledger.rs`):
//!
//! 1. No two members that trust their last response own one partition.
//! 2. The coordinator has each such member, at the epoch that it was told or a later one.
//! 3. No commit is accepted below an acknowledged one, and no read gives an earlier offset.
//!
//! And in the end: every group is stable in time, each partition has one owner that subscribes to
//! it, and heartbeats write nothing.

mod classic;
mod consumer;
mod holdings;
mod ledger;
mod streams;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::Rc,
};

use millrace_broker::coordinator::groups::partition_of;
use millrace_client::assignors::Assignor;
use millrace_cluster::{
    group::{classic::Group, modern::GroupType},
    metadata::MetadataRecord,
};
use millrace_engine::{Offset, PartitionKey};
use uuid::Uuid;

use self::{holdings::Holdings, ledger::Ledger};
use crate::{
    admin::SCRATCH,
    cluster::Member,
    coordinator_faults::{CoordinatorFaults, OFFSETS, internal_topics, strike},
    node::{self, GROUP_SESSION_MS, TOPIC, TOPIC_NAME},
    plan::Plan,
    stage::Stage,
    tally::Tally,
    wire::{PATIENCE_MS, To, Wire},
    workload::Workload,
};

/// Two groups of the consumer protocol, one that migrates, and a streams group.
const GROUPS: [&str; 4] = ["uniform", "range", "migrating", "streams"];
const MIGRATING: usize = 2;
const STREAMS: usize = 3;
/// Members of each group, each a series of processes. The first is static.
const SEATS: usize = 4;
const WIDE: Uuid = Uuid::from_u128(13);
const WIDE_NAME: &str = "wide";
/// The topics that are never deleted. Offsets are committed for these.
const LASTING: [(Uuid, &str); 2] = [(TOPIC, TOPIC_NAME), (WIDE, WIDE_NAME)];
const INTERNAL_PARTITIONS: u32 = 2;
const REBALANCE_MS: i64 = GROUP_SESSION_MS + 200;
/// Time with faults, ms.
const FAULTS_MS: i64 = 8_000;
/// Time between two changes of the protocol that new members of [`MIGRATING`] speak, ms.
const PHASE_MS: i64 = 1_600;
/// Longest time from the end of the faults until all groups are stable, ms: a member stands still,
/// its session ends, its static successor joins, and others revoke.
const STABLE_MS: i64 = 3 * GROUP_SESSION_MS + 2 * REBALANCE_MS;

/// What a member may subscribe to: names, a pattern, and the topics that this comes to.
type Interest = (&'static [&'static str], &'static str, &'static [&'static str]);

/// The first is that of all members of [`MIGRATING`] and [`STREAMS`].
const INTERESTS: [Interest; 4] = [
    (&[TOPIC_NAME, WIDE_NAME], "", &[TOPIC_NAME, WIDE_NAME]),
    (&[WIDE_NAME, SCRATCH], "", &[WIDE_NAME, SCRATCH]),
    (&[], "w.de|scr.*", &[WIDE_NAME, SCRATCH]),
    (&[TOPIC_NAME], "scratch", &[TOPIC_NAME, SCRATCH]),
];

/// What all members share.
struct MembersShared {
    wire: Rc<Wire>,
    ledger: RefCell<Ledger>,
    tally: RefCell<Tally>,
    /// The assignor of all classic members.
    assignor: Assignor,
    /// Whether new members of [`MIGRATING`] speak the classic protocol.
    wants_classic: Cell<bool>,
    /// Members stop committing.
    is_idle: Cell<bool>,
    /// When the last member that stands still goes on. Its group looks stable until its session ends.
    stalls_end: Cell<i64>,
}

impl MembersShared {
    fn check(&self, check: impl FnOnce(&mut Ledger, i64) -> Result<(), String>) {
        if let Err(violation) = check(&mut self.ledger.borrow_mut(), self.wire.now()) {
            self.wire.cluster.violate(violation);
        }
    }

    fn count(&self, event: &'static str) {
        self.tally.borrow_mut().add(event, 1);
    }

    /// Whether a member should restart with the other protocol.
    fn is_outdated(&self, group: usize, is_classic: bool) -> bool {
        group == MIGRATING && is_classic != self.wants_classic.get() && self.wire.strikes(3)
    }

    /// Reads a group inside its coordinator.
    async fn look<T: 'static>(&self, group: usize, look: impl Fn(Option<&Group>) -> T + 'static) -> Option<T> {
        let read = async move |member: Member| {
            member
                .coordinator()
                .groups
                .read(&member.replication, GROUPS[group], look)
                .await
        };
        self.wire.inside(coordinator(group), PATIENCE_MS, read).await?.ok()
    }
}

fn offsets_partition(partition: u32) -> PartitionKey {
    PartitionKey {
        topic: OFFSETS,
        partition,
    }
}

fn coordinator(group: usize) -> To {
    To::Leader(offsets_partition(partition_of(
        GROUPS[group],
        INTERNAL_PARTITIONS as usize,
    )))
}

/// Runs one process after another.
async fn occupy(shared: Rc<MembersShared>, group: usize, seat: usize) {
    while !shared.wire.is_closing.get() {
        let holdings = Holdings::new(&shared, group, seat);
        match group == MIGRATING && shared.wants_classic.get() {
            true => classic::run(holdings).await,
            false => consumer::run(holdings).await,
        }
        shared.wire.sleep(shared.wire.below(60)).await;
    }
}

/// Compares a group at its coordinator with what its members were told.
async fn observe(shared: Rc<MembersShared>, group: usize) {
    let mut last_type = None;
    while !shared.wire.is_closing.get() {
        let (told, checker) = (shared.ledger.borrow().epochs(group), Rc::clone(&shared));
        let look = move |found: Option<&Group>| {
            let epoch_of = |id: &str| match found?.streams() {
                Some(streams) => Some(streams.members().find(|member| member.id == id)?.epoch),
                None => Some(found?.modern()?.member(id)?.epoch),
            };
            checker.check(|ledger, now| ledger.check_epochs(&told, epoch_of, now));
            found.filter(|found| found.member_count() > 0).map(Group::group_type)
        };
        if let Some(found) = shared.look(group, look).await {
            match (std::mem::replace(&mut last_type, found), found) {
                (Some(GroupType::Classic), Some(GroupType::Consumer)) => shared.count("upgrades"),
                (Some(GroupType::Consumer), Some(GroupType::Classic)) => shared.count("downgrades"),
                _ => {}
            }
        }
        shared.wire.sleep(shared.wire.below(40)).await;
    }
}

/// The topic that only these groups have.
pub(crate) fn wide_topic() -> Vec<MetadataRecord> {
    node::topic(WIDE, WIDE_NAME, 4, &[])
}

/// The members, in a cluster that has [`wide_topic`] and two partitions of the offsets topic.
pub(crate) struct ConsumerGroups {
    shared: Rc<MembersShared>,
    faults: CoordinatorFaults,
}

impl ConsumerGroups {
    pub(crate) fn start(wire: &Rc<Wire>) -> Self {
        let seed = wire.cluster.plan.seed;
        let shared = Rc::new(MembersShared {
            wire: Rc::clone(wire),
            ledger: RefCell::default(),
            tally: RefCell::default(),
            assignor: Assignor::ALL[(seed / 2 % 2) as usize],
            wants_classic: Cell::new(seed.is_multiple_of(2)),
            is_idle: Cell::new(false),
            stalls_end: Cell::new(0),
        });
        for group in 0..GROUPS.len() {
            (0..SEATS).for_each(|seat| wire.spawn(occupy(Rc::clone(&shared), group, seat)));
            wire.spawn(observe(Rc::clone(&shared), group));
        }
        Self {
            shared,
            faults: CoordinatorFaults::new((0..INTERNAL_PARTITIONS).map(offsets_partition).collect()),
        }
    }
}

impl Workload for ConsumerGroups {
    fn inject_fault(&mut self, stage: &mut Stage) {
        self.faults.inject(stage);
        let Stage { world, wire, .. } = stage;
        if world.now % PHASE_MS == 0 {
            self.shared.wants_classic.update(|wants| !wants);
        }
        if wire.one_in(500)
            && let Some(member) = wire.cluster.serving(wire.any_node())
        {
            world.admin.grow_topic(&member);
        }
    }

    fn check_progress(&mut self, stage: &mut Stage) -> Result<(), String> {
        stage.wire.cluster.count("histories with consumer groups");
        wait_until_stable(stage, &self.shared)
    }

    /// The members write no records.
    fn check_end(&mut self, _: &mut Stage) -> Result<(), String> {
        Ok(())
    }
}

/// Runs the history of a seed.
///
/// # Errors
/// The check that failed.
pub(crate) fn run(plan: Plan) -> Result<Tally, String> {
    let stage = &mut Stage::new(plan.with(wide_topic()).with(internal_topics(INTERNAL_PARTITIONS, 1)));
    let mut groups = ConsumerGroups::start(&stage.wire);
    strike(stage, FAULTS_MS, &mut groups)?;
    groups.check_progress(stage)?;
    check_quiet(stage, &groups.shared)?;
    stage.world.check_plain_clients()?;
    let mut tally = groups.shared.tally.take();
    tally.add("ambushes", groups.faults.ambushes);
    tally.add("elections", stage.wire.cluster.elections());
    Ok(tally)
}

/// Why a group is not stable, if it is not.
async fn unrest(shared: Rc<MembersShared>, group: usize) -> Option<String> {
    let state = |found: Option<&Group>| found.map(|found| (found.state_name(), found.member_count()));
    let state = shared.look(group, state).await.flatten();
    let image = shared.wire.cluster.image();
    let partitions_of = |name: &str| -> BTreeSet<PartitionKey> {
        let topic = image.topic(name).into_iter();
        (topic.flat_map(|topic| (0..topic.partitions.len() as u32).map(|index| topic.key(index)))).collect()
    };
    let checked = (shared.ledger.borrow()).check_stable(group, partitions_of, shared.wire.now());
    match state {
        Some(("Stable", SEATS)) => checked.err(),
        _ => Some(format!("{} is {state:?} at its coordinator", GROUPS[group])),
    }
}

fn wait_until_stable(stage: &mut Stage, shared: &Rc<MembersShared>) -> Result<(), String> {
    // A leader with damage takes seconds to hand over.
    stage.world.wait_for_repairs()?;
    let began = stage.world.now;
    stage.step_for(shared.stalls_end.get() - shared.wire.now())?;
    for group in 0..GROUPS.len() {
        while let Some(why) = stage.finish("a group is read", unrest(Rc::clone(shared), group))? {
            if stage.world.now > began + STABLE_MS {
                return Err(format!(
                    "not stable {STABLE_MS} ms after the faults: {why}; {}",
                    stage.world.state()
                ));
            }
            stage.step_for(20)?;
        }
    }
    Ok(())
}

/// Stable groups stay so for longer than a session, and write nothing.
fn check_quiet(stage: &mut Stage, shared: &Rc<MembersShared>) -> Result<(), String> {
    shared.is_idle.set(true);
    stage.world.runs_plain_clients = false;
    stage.step_for(GROUP_SESSION_MS)?;
    let cluster = Rc::clone(&stage.wire.cluster);
    let ends = || -> Vec<Option<Offset>> {
        let end = |key| Some(cluster.leader(key)?.replication.slot(&key)?.partition.status().log_end);
        (0..INTERNAL_PARTITIONS).map(offsets_partition).map(end).collect()
    };
    let (before, elections) = (ends(), cluster.elections());
    stage.step_for(GROUP_SESSION_MS)?;
    // A disk may still fail for a fault that was arranged earlier.
    if cluster.elections() > elections {
        return Ok(());
    }
    if ends() != before {
        return Err(format!(
            "stable groups write: their logs go from {before:?} to {:?}",
            ends()
        ));
    }
    shared.count("quiet ends");
    Ok(())
}
