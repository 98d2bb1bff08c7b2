//! Histories whose random steps are those of an operator, each awaited before the next.
//!
//! They reach states that take many steps in the right order, which faults at random milliseconds almost
//! never do. Each has a model of what may be lost, so its faults can go beyond those of `world/`.

mod compacted;
mod copies;
mod crashes;
mod deposed;
mod diverged;
mod outcomes;
mod unclean;

use crate::{histories, tally::assert_happened};

/// Seeds of each kind in a run without `MILLRACE_SEED` or `MILLRACE_SEEDS`.
const SEEDS: u64 = 4;

#[test]
fn no_replica_of_a_compacted_topic_returns_with_outdated_keys_or_producers() {
    let Some(tallies) = histories(SEEDS, compacted::run) else {
        return;
    };
    assert_happened(&tallies, &[("replicas added", 20), ("absences", 10)]);
}

#[test]
fn the_last_sound_copy_of_a_record_is_never_emptied() {
    let Some(tallies) = histories(SEEDS, copies::run) else {
        return;
    };
    assert_happened(
        &tallies,
        &[
            ("records damaged", 20),
            ("followers emptied", 10),
            ("repairs after a restart", 2),
        ],
    );
}

#[test]
fn a_sound_copy_survives_a_crash_of_all_nodes_whichever_return_first() {
    let Some(tallies) = histories(3 * SEEDS, crashes::run) else {
        return;
    };
    assert_happened(&tallies, &[("recoveries", 4), ("tails set aside", 0)]);
}

#[test]
fn transactions_and_share_groups_notice_what_unclean_elections_lose() {
    let Some(tallies) = histories(SEEDS, unclean::run) else {
        return;
    };
    let in_ten_histories = [
        ("unclean elections", 10),
        ("commits", 5),
        ("commits refused", 2),
        ("groups moved back", 2),
    ];
    assert_happened(&tallies, &in_ten_histories);
}

#[test]
fn a_leader_that_has_missed_its_replacement_reports_no_outdated_end() {
    let Some(tallies) = histories(SEEDS, deposed::run) else {
        return;
    };
    assert_happened(&tallies, &[("responses of deposed leaders", 10)]);
}

#[test]
fn power_cuts_and_repairs_change_the_outcome_of_no_transaction() {
    let Some(tallies) = histories(SEEDS, outcomes::run) else {
        return;
    };
    assert_happened(&tallies, &[("power cuts", 5), ("markers damaged", 5)]);
}

#[test]
fn a_repair_takes_no_compacted_batch_of_a_diverged_replica() {
    let Some(tallies) = histories(SEEDS, diverged::run) else {
        return;
    };
    assert_happened(&tallies, &[("repairs", 9)]);
}
