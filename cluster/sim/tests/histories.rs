//! Many simulated histories of a replicated partition, and mistakes planted to show that they would
//! be found.

use std::thread;

use millrace_sim::{Bug, HistoryCounts, MAJORITY_SEEDS, run};

/// Runs these seeds, on all cores.
fn histories(seeds: impl Iterator<Item = u64> + Clone + Sync) -> Vec<HistoryCounts> {
    let threads = thread::available_parallelism().map_or(1, |cores| cores.get());
    let run_from = |first: usize| {
        let run_seed = |seed| {
            run(seed, Bug::None).unwrap_or_else(|violation| {
                panic!("seed {seed}: {violation}\nrepeat it: cargo run -p millrace-sim -- --seed {seed}")
            })
        };
        (seeds.clone().skip(first))
            .step_by(threads)
            .map(run_seed)
            .collect::<Vec<_>>()
    };
    thread::scope(|scope| {
        let running: Vec<_> = (0..threads).map(|first| scope.spawn(move || run_from(first))).collect();
        running
            .into_iter()
            .flat_map(|thread| thread.join().expect("no violation"))
            .collect()
    })
}

#[test]
fn nothing_acknowledged_is_lost_in_any_history() {
    let (mut acknowledged, mut elections, mut truncations, mut commits) = (0, 0, 0, 0);
    let (mut duplicates, mut renumberings, mut deletions, mut stragglers) = (0, 0, 0, 0);
    for outcome in histories(1..=1_500) {
        acknowledged += outcome.acknowledged;
        elections += outcome.elections;
        truncations += outcome.truncations;
        commits += outcome.commits;
        deletions += outcome.deletions;
        stragglers += outcome.stragglers;
        duplicates += outcome.duplicates;
        renumberings += outcome.renumberings;
    }
    // The histories are worth something only if things happen in them.
    assert!(
        acknowledged > 400_000 && elections > 4_000 && truncations > 1_000 && commits > 40_000,
        "{acknowledged} {elections} {truncations} {commits}"
    );
    assert!(duplicates > 4_000 && deletions > 40_000, "{duplicates} {deletions}");
    assert!(stragglers > 150, "{stragglers}");
    assert_eq!(renumberings, 0, "nobody is told of a gap that closes by itself");
}

#[test]
fn nothing_acknowledged_at_a_majority_is_lost_in_any_history() {
    let outcomes = histories((MAJORITY_SEEDS..).step_by(2).take(1_000));
    let sum = |count: fn(&HistoryCounts) -> usize| outcomes.iter().map(count).sum::<usize>();
    assert!(sum(|one| one.acknowledged) > 250_000 && sum(|one| one.elections) > 4_000);
}

#[test]
fn planted_mistakes_are_found() {
    for bug in [
        Bug::HighWatermarkEarly,
        Bug::TruncateToHighWatermark,
        Bug::AckBeforeFlush,
        Bug::IgnoreMinInsync,
        Bug::AckCommitEarly,
        Bug::AcceptZombieCommits,
        Bug::NoGraceAfterElection,
        Bug::NoGraceAfterRefusal,
        Bug::AnyFirstBatch,
        Bug::ObeyLateOrders,
        Bug::CheckpointDurableEnd,
        Bug::AckDeletionEarly,
    ] {
        let found = (1..=2_000).find_map(|seed| run(seed, bug).err().map(|violation| (seed, violation)));
        let (seed, violation) = found.unwrap_or_else(|| panic!("{bug:?} was not found"));
        println!("{bug:?} found with seed {seed}: {violation}");
    }
}
