//! Histories of share groups, under the faults of `world.rs` and `coordinator_faults.rs`.
//!
//! Workers accept, release, reject and renew, outlast their locks, hang up and die. Some records
//! are released by all. One partition has transactions, one loses its oldest records, and one is
//! compacted.
//!
//! Checked all the time (`ledger.rs`):
//!
//! 1. No record is delivered after a confirmed acknowledgement, or more often than the limit.
//! 2. No record is delivered while a worker has its lock, and that worker's acknowledgement is not
//!    refused. A new leader drops the locks.
//! 3. No marker is delivered, and no aborted record to the group with the default settings.
//! 4. With waits, no record is delivered before its delay, nor by the same leader within its backoff.
//!
//! And in the end: the start offsets reach the log ends, and stay there through a crash of all
//! brokers. Every record was accepted, rejected or delivered as often as allowed. The last two
//! kinds have a dead letter, and no others do. After AlterShareGroupOffsets records come from the
//! new offset.
//!
//! `scripted.rs` has faults that need an exact order of events.

mod ledger;
mod producers;
mod scripted;
pub(crate) mod session;
mod worker;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use millrace_broker::coordinator::groups::partition_of;
use millrace_cluster::{
    access::letter_topics::own_topic,
    metadata::{ConfigResource, MetadataRecord, SAFE_DEFAULTS_LEVEL},
    share::partition::Holder,
};
use millrace_engine::PartitionKey;
use millrace_net::kafka::messages::alter_share_group_offsets::*;
use uuid::Uuid;

use self::{ledger::Ledger, session::Session};
use crate::{
    cluster::Member,
    coordinator_faults::{CoordinatorFaults, OFFSETS, SHARE_STATE, internal_topics, strike},
    logs,
    node::{self, PARTITIONS, TABLE, TABLE_NAME, TOPIC_NAME, key},
    plan::Plan,
    stage::Stage,
    tally::Tally,
    wire::{PATIENCE_MS, To, Wire},
    workload::Workload,
};

/// The first group names a dead-letter topic, and gets aborted records too. The second has no settings.
const GROUPS: [&str; 2] = ["lettered", "defaults"];
const LETTERED: usize = 0;
const DEFAULTS: usize = 1;
/// Workers of each group, each a series of processes.
const WORKERS: [usize; 2] = [5, 3];
const DELIVERY_LIMITS: [i16; 2] = [4, 5];
const LETTERS: PartitionKey = PartitionKey {
    topic: Uuid::from_u128(12),
    partition: 0,
};
const LETTERS_NAME: &str = "dlq.letters";
/// Partitions of the state topic.
const STATE_PARTITIONS: u32 = 2;
/// The delay and the first backoff of [`run_with_waits`].
const WAIT_MS: i64 = 150;
/// Time with faults, ms.
const FAULTS_MS: i64 = 6_000;

/// The partitions that the groups consume.
fn consumed() -> impl Iterator<Item = PartitionKey> {
    (0..PARTITIONS).map(key).chain([TABLE])
}

/// The group coordinator of one of [`GROUPS`].
fn coordinator(wire: &Wire, group: usize) -> To {
    let image = wire.cluster.image();
    let offsets = image.topic_by_id(&OFFSETS).expect("a history begins with it");
    To::Leader(offsets.key(partition_of(GROUPS[group], offsets.partitions.len())))
}

/// The topic for dead letters, and the settings of the groups.
pub(crate) fn letters_and_settings() -> Vec<MetadataRecord> {
    let of_group = |name, value: &str| node::setting(ConfigResource::Group(GROUPS[LETTERED].into()), name, value);
    [
        node::topic(
            LETTERS.topic,
            LETTERS_NAME,
            1,
            &[("errors.deadletterqueue.group.enable", "true")],
        ),
        vec![
            of_group("share.delivery.count.limit", &DELIVERY_LIMITS[LETTERED].to_string()),
            of_group("errors.deadletterqueue.topic.name", LETTERS_NAME),
            of_group("errors.deadletterqueue.copy.record.enable", "true"),
            of_group("share.isolation.level", "read_uncommitted"),
        ],
    ]
    .concat()
}

/// What all clients share.
struct ClientsShared {
    wire: Rc<Wire>,
    ledger: RefCell<Ledger>,
    /// The producers begin no append from this time on, ms.
    produces_until: Cell<i64>,
}

impl ClientsShared {
    fn check(&self, check: impl FnOnce(&mut Ledger, i64) -> Result<(), String>) {
        let cluster = &self.wire.cluster;
        let mut members = cluster.nodes().filter_map(|node| cluster.serving(node));
        self.ledger.borrow_mut().predates_default_copies = cluster.feature_level() < SAFE_DEFAULTS_LEVEL
            || members.any(|member| member.context.view().image.feature_level < SAFE_DEFAULTS_LEVEL);
        if let Err(violation) = check(&mut self.ledger.borrow_mut(), self.wire.now()) {
            self.wire.cluster.violate(violation);
        }
    }

    fn count(&self, event: &'static str) {
        self.ledger.borrow_mut().tally.add(event, 1);
    }

    fn new_holder(&self) -> Holder {
        Holder(self.ledger.borrow_mut().event())
    }
}

/// Runs the history of a seed.
///
/// # Errors
/// The check that failed.
pub(crate) fn run(plan: Plan) -> Result<Tally, String> {
    run_with(plan, Ledger::default())
}

/// As [`run`], with a delay and a backoff in both groups.
pub(crate) fn run_with_waits(plan: Plan) -> Result<Tally, String> {
    let settings = GROUPS.into_iter().flat_map(|group| {
        ["share.delivery.delay.ms", "share.retry.backoff.ms"]
            .map(|name| node::setting(ConfigResource::Group(group.into()), name, WAIT_MS))
    });
    let mut ledger = Ledger::default();
    ledger.wait_ms = WAIT_MS;
    run_with(plan.with(settings.collect()), ledger)
}

fn run_with(plan: Plan, ledger: Ledger) -> Result<Tally, String> {
    let founding = [
        node::table(),
        internal_topics(1, STATE_PARTITIONS),
        letters_and_settings(),
    ];
    let stage = &mut Stage::new(plan.with(founding.concat()));
    stage.heal()?;
    let mut groups = ShareGroups::start_with(&stage.wire, ledger);
    groups.shared.produces_until.set(stage.wire.now() + FAULTS_MS);
    strike(stage, FAULTS_MS, &mut groups)?;
    groups.check_progress(stage)?;
    stage.close()?;
    groups.check_end(stage)?;
    stage.world.check_plain_clients()?;
    let mut tally = groups.shared.ledger.take().tally;
    tally.add("ambushes", groups.faults.ambushes);
    tally.add("elections", stage.wire.cluster.elections());
    Ok(tally)
}

/// The producers and workers, in a cluster that has the table, the internal topics and [`letters_and_settings`].
pub(crate) struct ShareGroups {
    shared: Rc<ClientsShared>,
    /// The channel closes when the producers have ended.
    producers: flume::Receiver<()>,
    faults: CoordinatorFaults,
}

impl ShareGroups {
    pub(crate) fn start(wire: &Rc<Wire>) -> Self {
        Self::start_with(wire, Ledger::default())
    }

    fn start_with(wire: &Rc<Wire>, ledger: Ledger) -> Self {
        let shared = Rc::new(ClientsShared {
            wire: Rc::clone(wire),
            ledger: RefCell::new(ledger),
            produces_until: Cell::new(i64::MAX),
        });
        let producers = producers::start(&shared);
        for (group, workers) in WORKERS.into_iter().enumerate() {
            (0..workers).for_each(|_| wire.spawn(worker::run(Rc::clone(&shared), group)));
        }
        let state = (0..STATE_PARTITIONS).map(|partition| PartitionKey {
            topic: SHARE_STATE,
            partition,
        });
        Self {
            shared,
            producers,
            faults: CoordinatorFaults::new(state.chain([LETTERS]).collect()),
        }
    }
}

impl Workload for ShareGroups {
    fn inject_fault(&mut self, stage: &mut Stage) {
        self.faults.inject(stage);
    }

    fn check_progress(&mut self, stage: &mut Stage) -> Result<(), String> {
        stage.wire.cluster.count("histories with share groups");
        self.shared.produces_until.set(0);
        stage.step_until("the producers end", |_| self.producers.is_disconnected())?;
        // The last append may have had no response.
        stage.step_for(50)?;
        stage.finish("the start offsets reach the log ends", drain(Rc::clone(&self.shared)))?;
        check_nothing_returns(stage, &self.shared)
    }

    fn check_end(&mut self, stage: &mut Stage) -> Result<(), String> {
        stage.finish("the logs are read", check_logs(Rc::clone(&self.shared)))?;
        stage.finish("a start offset is altered", check_alter(Rc::clone(&self.shared)))
    }
}

/// Waits until the stored start offsets of both groups are the ends of the partitions.
async fn drain(shared: Rc<ClientsShared>) {
    let wire = &shared.wire;
    for key in consumed() {
        let mut end = logs::read(wire, key).await.end;
        for group in GROUPS {
            let summary = move |member: Member| async move { member.share_store.summaries(group, &[key]).await };
            loop {
                let start = match wire.inside(To::Leader(key), PATIENCE_MS, summary).await.as_deref() {
                    Some([Ok(Some(summary))]) => summary.start_offset,
                    _ => None,
                };
                // A marker may still have been on its way when the log was read.
                if start > Some(end.0) {
                    end = logs::read(wire, key).await.end;
                }
                if start == Some(end.0) {
                    break;
                }
                wire.sleep(20).await;
            }
        }
    }
}

/// All brokers crash, and the workers go on fetching.
fn check_nothing_returns(stage: &mut Stage, shared: &Rc<ClientsShared>) -> Result<(), String> {
    shared.ledger.borrow_mut().is_drained = true;
    stage.wire.cluster.nodes().for_each(|node| stage.world.crash(node));
    stage.heal()?;
    let fetches = || shared.ledger.borrow().tally.get("empty fetches");
    let before = fetches();
    stage.step_until("the workers fetch again", |_| fetches() > before + 40)?;
    stage.finish("the start offsets are still the log ends", drain(Rc::clone(shared)))
}

async fn check_logs(shared: Rc<ClientsShared>) {
    let image = shared.wire.cluster.image();
    let own = [own_topic(TOPIC_NAME), own_topic(TABLE_NAME)];
    let own = own
        .iter()
        .filter_map(|name| Some((DEFAULTS, image.topic(name)?.key(0))));
    for (group, key) in own.chain([(LETTERED, LETTERS)]) {
        let letters = logs::read(&shared.wire, key).await.records;
        shared.check(|ledger, _| {
            letters
                .iter()
                .try_for_each(|(_, letter)| ledger.dead_letter(group, letter))
        });
    }
    for key in consumed() {
        let log = logs::read(&shared.wire, key).await;
        shared.check(|ledger, _| ledger.check_end(key, &log));
    }
}

/// Moves a start offset back, while the partition's leader has the state in memory.
async fn check_alter(shared: Rc<ClientsShared>) {
    let (wire, key) = (&shared.wire, key(1));
    let end = logs::read(wire, key).await.end.0;
    if end == 0 {
        // The partition had no leader for as long as the producers ran.
        return;
    }
    let start = wire.below(end as u64) as i64;
    let fetch = async || {
        wire.sleep(1).await;
        let mut session = Session::open(
            wire,
            wire.cluster.leader_of(key)?,
            GROUPS[LETTERED],
            shared.new_holder(),
        )?;
        let response = session.fetch(&[key].into(), 1, 10 * PATIENCE_MS as i32).await?;
        session::partitions(response)
            .map(|(_, data)| data)
            .find(|data| data.error_code == 0)
    };
    wire.timeout(PATIENCE_MS, fetch()).await;
    let partitions = vec![AlterShareGroupOffsetsRequestPartition {
        partition_index: key.partition as i32,
        start_offset: start,
    }];
    let alter = AlterShareGroupOffsetsRequest {
        group_id: GROUPS[LETTERED].into(),
        topics: vec![AlterShareGroupOffsetsRequestTopic {
            topic_name: TOPIC_NAME.into(),
            partitions,
        }],
    };
    let is_altered = |response: AlterShareGroupOffsetsResponse| {
        response.error_code == 0 && response.responses[0].partitions[0].error_code == 0
    };
    // The group has members until the sessions of dead workers end.
    while !wire
        .request(coordinator(wire, LETTERED).within(10 * PATIENCE_MS), 0, &alter)
        .await
        .is_some_and(is_altered)
    {
        wire.sleep(50).await;
    }
    let first = loop {
        if let Some(data) = fetch().await {
            break data
                .acquired_records
                .first()
                .map(|run| (run.first_offset, run.delivery_count));
        }
    };
    if first != Some((start, 1)) {
        wire.cluster.violate(format!(
            "{key} delivers {first:?} after its start offset was set to {start}"
        ));
    }
}
