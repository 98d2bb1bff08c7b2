//! What a replica does before each kind of cut.

use millrace_cluster::{
    metadata::Facts,
    replica::cuts::{Action, Cut, Evidence, decide},
};
use millrace_engine::{LeaderEpoch, Offset, log::EpochCache};

/// The log has the offsets 10 to 99, of epoch 2 from offset 50 on. It knows that those below 60 are committed.
fn check(cut: Cut<'_>, circumstances: &str, expected: &Action) {
    let mut epochs = EpochCache::default();
    epochs.note(LeaderEpoch(1), Offset(10));
    epochs.note(LeaderEpoch(2), Offset(50));
    let has = |word: &str| circumstances.split(' ').any(|other| other == word);
    let ends = |prefix: &str| {
        let pairs = circumstances
            .split(' ')
            .filter_map(|word| word.strip_prefix(prefix)?.split_once(':'));
        pairs
            .map(|(epoch, end)| (epoch.parse().expect("an epoch"), end.parse().expect("an offset")))
            .collect()
    };
    let facts = Facts {
        presumed: has("doubted").then_some(LeaderEpoch(3)),
        log_start: Offset(if has("purged") { 150 } else { 0 }),
        ..Facts::default()
    };
    let evidence = Evidence {
        offsets: Offset(10)..Offset(100),
        epochs: &epochs,
        committed_end: Offset(60),
        checked_in: LeaderEpoch(if has("checked") { 3 } else { -1 }),
        leader_epoch: LeaderEpoch(3),
        facts,
        purged: ends("deleted="),
        confirmed: ends("confirmed="),
        unproven: None,
        catalog: None,
        is_in_sync: has("isr"),
        has_only_retention: !has("compacted"),
        may_lose: has("lossy"),
    };
    assert_eq!(decide(cut, &evidence), *expected, "{cut:?} if {circumstances}");
}

#[test]
fn records_are_dropped_only_with_proof() {
    let truncate = |to| Cut::Truncate(Offset(to));
    let restart = |at| Cut::Restart {
        at: Offset(at),
        leader_start: Offset(at),
    };
    let aside = |from, is_committed| Action::SetAside {
        offsets: Offset(from)..Offset(100),
        is_committed,
    };
    let if_acked = |from| Action::SetAsideIfAcked(Offset(from)..Offset(100));
    for (cut, circumstances, expected) in [
        (truncate(60), "", if_acked(60)),
        (truncate(70), "checked", if_acked(70)),
        (truncate(60), "lossy", Action::Drop),
        (truncate(60), "deleted=2:80", if_acked(80)),
        (truncate(59), "isr", aside(59, true)),
        (truncate(59), "lossy", Action::Lose(Offset(59)..Offset(100))),
        (truncate(60), "doubted", aside(60, false)),
        (truncate(60), "doubted lossy", Action::Drop),
        (truncate(100), "doubted", Action::Drop),
        (restart(0), "isr", Action::Refuse),
        (restart(0), "", aside(10, true)),
        (restart(150), "", Action::Drop),
        (restart(150), "purged", if_acked(60)),
        (restart(150), "purged deleted=2:100", Action::Drop),
        (restart(150), "compacted", if_acked(60)),
        (restart(150), "compacted checked", Action::Drop),
        (restart(150), "doubted", Action::Drop),
        (restart(150), "doubted purged", aside(10, false)),
        (restart(150), "doubted compacted", aside(10, false)),
        (restart(150), "doubted purged checked", Action::Drop),
        (restart(150), "doubted purged deleted=2:120", Action::Drop),
        (
            restart(150),
            "doubted purged deleted=2:70 deleted=3:150",
            aside(70, false),
        ),
        (restart(150), "doubted purged deleted=1:150", aside(50, false)),
        (restart(150), "doubted purged deleted=3:150", aside(10, false)),
        (restart(150), "doubted compacted confirmed=2:100", Action::Drop),
        (restart(150), "doubted compacted confirmed=2:80", aside(80, false)),
        (restart(20), "doubted confirmed=2:100", aside(20, false)),
        (truncate(70), "doubted confirmed=2:100", aside(70, false)),
        (truncate(20), "deleted=1:40", aside(40, true)),
        (Cut::Rebuild, "doubted confirmed=2:100", Action::Drop),
        (Cut::Rebuild, "", if_acked(60)),
        (Cut::Rebuild, "checked", Action::Drop),
        (Cut::Remove, "", if_acked(60)),
        (Cut::Rebuild, "doubted", aside(10, false)),
        (Cut::Release(Offset(70)), "", aside(70, true)),
    ] {
        check(cut, circumstances, &expected);
    }
}
