//! Seeded histories and scripted scenarios of whole brokers, on simulated disks, clocks and
//! network. ARCHITECTURE.md says what runs here and what does not.
//!
//! `world/` has the machines and their faults, `startup.rs` a broker's process, and `plan.rs` the
//! settings of a history. Clients send Kafka frames over a `wire.rs`. When the faults end, everything
//! has to make progress.
//!
//! The plain clients (`clients.rs`, `groups.rs`) and `cluster.rs` check all the time:
//!
//! 1. A record that was acknowledged with acks=all, or read, is at its offset for every later
//!    consumer, unless it was deleted, and no node says that the log ends before it. No leader says
//!    that the log starts before a confirmed deletion.
//! 2. Reads of committed offsets are linearizable.
//! 3. A client that ACLs deny a topic neither reads nor writes it.
//! 4. Leader epochs never go back, and none has two leaders.
//!
//! And in the end (`world/checks.rs`): all damage is repaired, and all replicas are in sync and hold
//! the same records, every known one that was not deleted among them. Each record that was
//! acknowledged with acks=1 is there too, or is set aside. No offset of a deleted topic is left, and
//! no healthy broker is fenced.
//!
//! `exactly_once` has histories with transactions and compaction, `real_clients` with the state
//! machines of `millrace-client`, and `consumer_groups` and `share_groups` with those groups. A mixed
//! history runs one of these beside the plain clients. `scenarios` has scripts of single faults, and
//! `snapshots` cuts the coordinators' snapshots short. In `mirrors` a second cluster copies the first.
//! In `tiering` the nodes have an object store, and in `registry` a schema registry. In `teams` clients race for the
//! room that rules leave. `scenarios/days` mixes all of these features, each as a `workload.rs`.
//!
//! `cluster/sim` has the same histories of the state machines alone: hundreds of times as many in
//! the same time, with consumer groups, idempotent producers and planted bugs.
//!
//! `MILLRACE_SEED=7 scripts/test.sh rust simulation --nocapture` repeats one history of each kind,
//! with the brokers' logs. `MILLRACE_SEEDS=60` runs so many of each kind, as `scripts/soak.sh` does.

mod admin;
mod call_faults;
mod calls;
mod clients;
mod cluster;
mod connection;
mod consumer_groups;
mod coordinator_faults;
mod dead_letters;
mod exactly_once;
mod groups;
mod heartbeats;
mod log_prefix;
mod logs;
mod mirrors;
mod network;
mod node;
mod peers;
mod plan;
mod real_clients;
mod registry;
mod requests;
mod scenarios;
mod share_groups;
mod snapshots;
mod stage;
mod startup;
mod tally;
mod teams;
mod tiering;
mod wire;
mod workload;
mod world;

use std::{fmt::Debug, panic, rc::Rc, thread};

use self::{
    plan::Plan,
    tally::{Histories, Tally, assert_happened},
    world::histories::{self, HistoryCounts, Mistake},
};

/// The broker's allocator. An unoptimized build of it is slower than the system's.
#[cfg(not(debug_assertions))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Seeds within which a planted bug must be found. The search ends at the first finding.
const PLANTED_BUG_SEEDS: u64 = 36;
/// Seeds of a run without `MILLRACE_SEED` or `MILLRACE_SEEDS`.
const SEEDS: u64 = 12;
/// The same for histories with transactions.
const EXACTLY_ONCE_SEEDS: u64 = 6;
/// The same for histories with the real client.
const REAL_CLIENT_SEEDS: u64 = 8;
/// The same for histories with `durability=memory`.
const MEMORY_SEEDS: u64 = 4;
/// The same for histories with a disk that loses flushed records.
const BAD_DISK_SEEDS: u64 = 6;
/// The same for histories of consumer groups.
const GROUP_SEEDS: u64 = 12;
/// The same for histories of share groups, in few of which a lock expires.
const SHARE_SEEDS: u64 = 16;
/// The same for histories that mix everything: enough for each kind of fault to happen.
const MIXED_SEEDS: u64 = 30;
/// The same for histories of one node, of five, of pinned cores, and of an upgrade.
const SHAPE_SEEDS: u64 = 4;
/// The same for histories of two clusters and a mirror: one for each ending.
const MIRROR_SEEDS: u64 = 3;
/// The same for histories of a move in stages: one for each kind of source.
const TEAM_SEEDS: u64 = 2;
/// The same for each kind of history with an object store.
const TIERING_SEEDS: u64 = 2;
/// The same for histories of a lost cluster, which is restored by default or to a time.
const RESTORE_SEEDS: u64 = 3;

fn number_in(variable: &str) -> Option<u64> {
    let number = std::env::var(variable).ok()?.parse();
    Some(number.unwrap_or_else(|error| panic!("{variable} is not a number: {error}")))
}

/// The outcome of a history, or what it has found: a violation or a failed assertion.
fn try_history<T>(seed: u64, run: fn(u64) -> Result<T, String>) -> Result<T, String> {
    let outcome = panic::catch_unwind(|| run(seed)).unwrap_or_else(|_| Err("a panic, which is printed above".into()));
    outcome.map_err(|found| {
        format!("seed {seed}: {found}\nrepeat it: MILLRACE_SEED={seed} scripts/test.sh rust simulation --nocapture")
    })
}

fn history<T>(seed: u64, run: fn(u64) -> Result<T, String>) -> T {
    try_history(seed, run).unwrap_or_else(|found| panic!("{found}"))
}

/// Runs the histories of so many seeds on all cores. `None` if `MILLRACE_SEED` has chosen one.
fn histories<T: Debug + Send>(seeds: u64, run: fn(u64) -> Result<T, String>) -> Option<Histories<T>> {
    if let Some(seed) = number_in("MILLRACE_SEED") {
        let logging = tracing_subscriber::fmt()
            .with_ansi(false)
            .with_max_level(log_prefix::level());
        let _logs = tracing::subscriber::set_default(logging.with_timer(log_prefix::LogPrefix).finish());
        println!("{:?}", history(seed, run));
        return None;
    }
    let from = number_in("MILLRACE_SEEDS_FROM").unwrap_or(1);
    let seeds = number_in("MILLRACE_SEEDS").unwrap_or(seeds);
    Some(Histories::new(from, seeds, run))
}

fn run_seeds<T: Send>(from: u64, seeds: u64, run: fn(u64) -> Result<T, String>) -> Vec<T> {
    let threads = thread::available_parallelism().map_or(1, |cores| cores.get()) as u64;
    let results: Vec<_> = thread::scope(|scope| {
        let run_from = |first: u64| {
            (first..from + seeds)
                .step_by(threads as usize)
                .map(|seed| try_history(seed, run).inspect_err(|found| println!("{found}")))
                .collect::<Vec<_>>()
        };
        let running: Vec<_> = (from..from + threads)
            .map(|first| scope.spawn(move || run_from(first)))
            .collect();
        running
            .into_iter()
            .flat_map(|thread| thread.join().expect("panics are caught"))
            .collect()
    });
    let failed = results.iter().filter(|result| result.is_err()).count();
    assert_eq!(failed, 0, "{failed} of {seeds} histories have failed");
    results.into_iter().flatten().collect()
}

fn plain(seed: u64) -> Result<HistoryCounts, String> {
    histories::run(histories::busy(seed).with_acks_one(), Mistake::None)
}

/// One of the workloads beside the plain clients, with all faults, and the settings that the seed chooses.
fn mixed(seed: u64) -> Result<Tally, String> {
    run_workload(Plan::mixed(seed), seed % 5)
}

/// The same with tiered topics. Consumer groups read no records, and are left out.
fn mixed_and_tiered(seed: u64) -> Result<Tally, String> {
    run_workload(Plan::mixed(seed).tiered(), [0, 1, 4, 2][seed as usize % 4])
}

fn run_workload(plan: Plan, workload: u64) -> Result<Tally, String> {
    let plan = plan.with_acks_one();
    let tally = Rc::clone(&plan.tally);
    match workload {
        0 => histories::run(plan, Mistake::None).map(drop),
        1 => exactly_once::run(plan.with_lazy_flushes()).map(drop),
        2 => real_clients::run(plan, real_clients::Mistake::None).map(drop),
        3 => consumer_groups::run(plan).map(drop),
        _ => share_groups::run(plan).map(drop),
    }?;
    Ok(tally.take())
}

#[test]
fn nothing_is_lost_under_any_mix_of_features_and_faults() {
    let Some(tallies) = histories(MIXED_SEEDS, mixed) else {
        return;
    };
    let in_ten_histories = [
        ("records acknowledged", 3_000),
        ("bits flipped", 15),
        ("blocks zeroed", 5),
        ("files lost", 2),
        ("batches rotten", 2),
        ("segments repaired", 10),
        ("folders replaced", 0),
        ("core moves", 5),
        ("hanging disks", 2),
        ("one-way stalls", 2),
        ("overloads", 5),
        ("slow links", 2),
        ("wrong clocks", 1),
        ("long absences", 1),
        ("orderly stops", 3),
        ("replicas removed", 3),
        ("intruders denied", 5),
    ];
    assert_happened(&tallies, &in_ten_histories);
    let stalls = tallies.iter().filter(|tally| tally.get(world::STALLS) > 0).count();
    assert!(
        stalls <= 1 + tallies.len() / 50,
        "{stalls} histories have needed an unclean election"
    );
}

#[test]
fn nothing_is_lost_by_one_node() {
    let run = |seed| run_workload(Plan::mixed(seed).with_nodes(1), 0);
    if let Some(tallies) = histories(SHAPE_SEEDS, run) {
        assert_happened(&tallies, &[("records acknowledged", 1_000)]);
    }
}

#[test]
fn nothing_is_lost_by_five_nodes() {
    let run = |seed| run_workload(Plan::mixed(seed).with_nodes(5), 0);
    if let Some(tallies) = histories(SHAPE_SEEDS, run) {
        assert_happened(&tallies, &[("records acknowledged", 1_000), ("core moves", 2)]);
    }
}

#[test]
fn nothing_is_lost_while_cores_are_pinned_and_balanced() {
    let run = |seed| run_workload(Plan::mixed(seed).with_pins(), 0);
    if let Some(tallies) = histories(SHAPE_SEEDS, run) {
        assert_happened(&tallies, &[("records acknowledged", 1_000), ("changes of pins", 5)]);
    }
}

#[test]
fn nothing_is_lost_while_the_feature_level_is_raised() {
    let run = |seed| {
        // The first start raises it to 24, and the operator once more. Only the highest level promises to survive a
        // bad disk.
        let (level, bad_disk) = ([24, 8, 12, 19, 17][(seed % 5) as usize], None);
        run_workload(
            Plan {
                level,
                bad_disk,
                ..Plan::mixed(seed)
            },
            // Few seeds reach most workloads, and 25 reach each at every level.
            (seed + seed / 5) % 5,
        )
    };
    if let Some(tallies) = histories(SHAPE_SEEDS, run) {
        assert_happened(&tallies, &[("attempts to raise the level", 4)]);
    }
}

#[test]
fn nothing_acknowledged_is_lost_by_brokers() {
    let Some(outcomes) = histories(SEEDS, plain) else {
        return;
    };
    let sum = |part: fn(&HistoryCounts) -> usize| outcomes.iter().map(part).sum::<usize>();
    let (acknowledged, elections, crashes) = (sum(|o| o.acknowledged), sum(|o| o.elections), sum(|o| o.crashes));
    let (commits, reads) = (sum(|o| o.commits), sum(|o| o.reads));
    println!("{acknowledged} records, {commits} commits, {reads} reads, {elections} elections, {crashes} crashes");
    // The histories are worth something only if things happen in them.
    let seeds = outcomes.len();
    assert!(commits > 34 * seeds && reads > 84 * seeds);
    assert!(acknowledged > 170 * seeds && 2 * elections > 17 * seeds && 3 * crashes > 5 * seeds);
}

#[test]
fn transactions_are_atomic_and_compaction_keeps_last_values() {
    let Some(outcomes) = histories(EXACTLY_ONCE_SEEDS, |seed| exactly_once::run(Plan::new(seed))) else {
        return;
    };
    let sum = |part: fn(&exactly_once::HistoryCounts) -> usize| outcomes.iter().map(part).sum::<usize>();
    let (committed, aborted, excused) = (sum(|o| o.committed), sum(|o| o.aborted), sum(|o| o.excused));
    let (repeated, ambushes, purged) = (sum(|o| o.repeated), sum(|o| o.ambushes), sum(|o| o.purged));
    println!(
        "{committed} committed, {aborted} aborted, {excused} excused, {repeated} messages repeated, {ambushes} \
         crashes at a marker, {purged} keys purged"
    );
    let seeds = outcomes.len();
    assert!(committed > 25 * seeds && aborted > 17 * seeds && excused < committed / 4);
    assert!(repeated > 42 * seeds && 4 * ambushes > seeds && 6 * purged > 25 * seeds);
}

#[test]
fn a_topic_in_memory_survives_all_kills_and_one_loss_at_a_time() {
    let Some(staged) = histories(MEMORY_SEEDS, histories::in_memory) else {
        return;
    };
    assert!(staged.iter().all(|batches| *batches > 0), "{staged:?}");
}

#[test]
fn records_survive_a_crash_of_all_brokers_with_one_bad_disk() {
    let Some(endangered) = histories(BAD_DISK_SEEDS, histories::with_snapshots) else {
        return;
    };
    assert!(endangered.iter().all(|records| *records > 0), "{endangered:?}");
}

#[test]
fn consumer_groups_have_one_owner_for_each_partition_and_migrate() {
    // Members are fenced while their coordinator's log stalls. Mixed histories have stragglers.
    let Some(tallies) = histories(GROUP_SEEDS, |seed| consumer_groups::run(Plan::new(seed).patient())) else {
        return;
    };
    let in_ten_histories = [
        ("commits", 1_200),
        ("late commits refused", 10),
        ("partitions assigned", 500),
        ("revocations", 80),
        ("leaves", 15),
        ("static leaves", 3),
        ("members fenced", 12),
        ("changes of standbys", 40),
        ("classic syncs", 120),
        ("upgrades", 4),
        ("downgrades", 3),
        ("heartbeats put off", 200),
        ("ambushes", 12),
        ("elections", 300),
        ("quiet ends", 6),
    ];
    assert_happened(&tallies, &in_ten_histories);
}

#[test]
fn share_groups_finish_each_record_and_deliver_none_after_its_acknowledgement() {
    let Some(tallies) = histories(SHARE_SEEDS, |seed| share_groups::run(Plan::new(seed))) else {
        return;
    };
    let in_ten_histories = [
        ("confirmed acknowledgements", 3_500),
        ("unconfirmed acknowledgements", 40),
        ("refused acknowledgements", 10),
        ("renewals", 5),
        ("expired locks", 4),
        ("locks dropped by new leaders", 100),
        ("records released by hang-ups", 120),
        ("dead letters of rejections", 100),
        ("dead letters at the limit", 50),
        ("aborted records skipped", 180),
        ("records compacted", 400),
        ("records deleted", 400),
        ("ambushes", 7),
        ("elections", 200),
    ];
    assert_happened(&tallies, &in_ten_histories);
}

#[test]
fn share_groups_that_wait_deliver_no_record_early_and_finish_all() {
    let Some(tallies) = histories(3, |seed| share_groups::run_with_waits(Plan::new(seed))) else {
        return;
    };
    assert_happened(
        &tallies,
        &[
            ("confirmed acknowledgements", 2_000),
            ("dead letters at the limit", 20),
            ("elections", 100),
        ],
    );
}

fn with_real_clients(seed: u64) -> Result<real_clients::HistoryCounts, String> {
    real_clients::run(Plan::new(seed), real_clients::Mistake::None)
}

#[test]
fn the_real_client_reads_and_copies_each_record_once() {
    let Some(outcomes) = histories(REAL_CLIENT_SEEDS, with_real_clients) else {
        return;
    };
    let sum = |part: fn(&real_clients::HistoryCounts) -> usize| outcomes.iter().map(part).sum::<usize>();
    let (committed, aborted, copied) = (sum(|o| o.committed), sum(|o| o.aborted), sum(|o| o.copied));
    let (acknowledged, cuts, elections) = (sum(|o| o.acknowledged), sum(|o| o.cuts), sum(|o| o.elections));
    println!(
        "{acknowledged} records, {committed} committed, {aborted} aborted, {copied} copied, {cuts} connections cut, \
         {elections} elections"
    );
    assert!(committed > 50 && aborted > 30 && copied > 3_000 && cuts > 300 && elections > 80);
}

#[test]
fn mistakes_with_the_real_client_are_found() {
    use real_clients::Mistake::{NoIdempotence, NoRewind, ReadUncommitted};
    for (mistake, finding) in [
        // A duplicate or a record out of order, whichever comes first.
        (NoIdempotence, "of Input-"),
        (ReadUncommitted, "its transaction is not committed"),
        (NoRewind, "is not a copy of the next input"),
    ] {
        // This seed has no faults of brokers, so that the first finding is of the mistake itself.
        let found = real_clients::run(Plan::new(4), mistake).expect_err("it is found");
        assert!(found.contains(finding), "{mistake:?}: {found}");
    }
}

#[test]
fn a_mirror_copies_every_batch_to_its_offset_and_a_switch_loses_none() {
    let Some(tallies) = histories(MIRROR_SEEDS, mirrors::run) else {
        return;
    };
    let in_ten_histories = [
        ("records compared", 5_000),
        ("writes to copies refused", 1_000),
        ("copied offsets read", 10),
        ("reversals", 3),
        ("core moves", 10),
    ];
    assert_happened(&tallies, &in_ten_histories);
    let stalls = tallies.iter().filter(|tally| tally.get(world::STALLS) > 0).count();
    assert!(
        stalls <= 1 + tallies.len() / 25,
        "{stalls} histories have needed an unclean election"
    );
}

#[test]
fn teams_move_in_stages_and_switch_back_and_forth_without_a_loss() {
    let Some(tallies) = histories(TEAM_SEEDS, mirrors::teams::run) else {
        return;
    };
    let in_ten_histories = [
        ("records compared", 1_000),
        ("offsets checked", 1_000),
        ("offsets left behind", 100),
        ("stages", 29),
        ("rights checked", 100),
        ("settings checked", 100),
    ];
    assert_happened(&tallies, &in_ten_histories);
}

#[test]
fn a_seed_gives_one_history_of_a_mirror() {
    assert_eq!(history(2, mirrors::run), history(2, mirrors::run));
}

/// Runs histories with a store. Only a long run is sure to have the `rare` events, so scripts have them too.
fn check_tiering(run: fn(u64) -> Result<Tally, String>, usual: &[(&str, usize)], rare: &[(&str, usize)]) {
    let Some(tallies) = histories(TIERING_SEEDS, run) else {
        return;
    };
    let rare = if tallies.len() >= 20 { rare } else { &[] };
    assert_happened(&tallies, &[usual, rare].concat());
    let stalls = tallies.iter().filter(|tally| tally.get(world::STALLS) > 0).count();
    assert!(
        stalls <= 1 + tallies.len() / 25,
        "{stalls} histories have needed an unclean election"
    );
}

#[test]
fn every_workload_reads_the_same_log_from_both_tiers() {
    let usual = [("objects", 50), ("remote reads", 10)];
    let rare = [
        ("pages", 20),
        ("remote reads", 150),
        ("crashes before a PUT", 1),
        ("crashes after a PUT", 1),
        ("crashes before a commit", 1),
        ("crashes after a commit", 0),
        ("objects uploaded again", 5),
        ("orphans deleted", 10),
        ("late changes of the store", 2),
    ];
    check_tiering(mixed_and_tiered, &usual, &rare);
}

#[test]
fn uploaded_records_survive_all_faults_and_no_object_leaks() {
    let usual = [
        ("objects deleted", 100),
        ("objects of deleted topics", 50),
        ("remote reads", 300),
        ("searches by time", 100),
        ("keys backed up", 10),
    ];
    let rare = [
        ("objects uploaded again", 10),
        ("damaged pages replaced", 2),
        ("orphans deleted", 30),
        ("pages", 20),
        ("retries of remote batches", 15),
        ("deletions of records", 20),
        ("crashes before a PUT", 2),
        ("crashes after a PUT", 2),
        ("crashes before a commit", 2),
        ("crashes after a commit", 2),
        ("unclean elections over uploaded offsets", 2),
        ("folders replaced", 2),
        ("core moves", 3),
        ("catalogs turned off", 3),
        ("backups copied again", 10),
        ("outages of the store", 1),
        ("late changes of the store", 10),
    ];
    check_tiering(tiering::history::run, &usual, &rare);
}

#[test]
fn a_restored_cluster_has_whole_transactions_and_offsets_that_agree_with_its_results() {
    let Some(tallies) = histories(RESTORE_SEEDS, tiering::restores::history::run) else {
        return;
    };
    let usual = [
        ("points with open transactions", 5),
        ("transactions restored", 50),
        ("points verified", 10),
    ];
    let rare = [
        ("points with open transactions", 25),
        ("open transactions aborted", 10),
        ("aborted records hidden", 100),
        ("copies restored", 300),
        ("points on request", 4),
        ("deletions audited", 50),
        ("deletions of records", 10),
        ("crashes during a restore", 4),
        ("take-overs", 1),
    ];
    assert_happened(
        &tallies,
        &[&usual[..], if tallies.len() >= 20 { &rare } else { &[] }].concat(),
    );
}

#[test]
fn a_mistake_of_the_controller_is_found() {
    let run = |seed| {
        Some((
            seed,
            histories::run(histories::busy(seed), Mistake::UncleanElections).err()?,
        ))
    };
    let (seed, found) = (1..=PLANTED_BUG_SEEDS)
        .find_map(run)
        .expect("a replica that lacks records has led");
    println!("seed {seed}: {found}");
}

#[test]
fn brokers_without_disk_space_do_not_hand_leaderships_round() {
    for seed in 1..=6 {
        let done = histories::out_of_space(seed);
        assert!(done.is_ok(), "seed {seed}: {done:?}");
    }
}

#[test]
fn a_seed_gives_one_history() {
    assert_eq!(history(1, plain), history(1, plain));
    for seed in 1..=5 {
        assert_eq!(history(seed, mixed), history(seed, mixed), "seed {seed}");
    }
}
