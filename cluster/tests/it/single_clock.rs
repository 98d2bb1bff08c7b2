//! The ages that a single broker counts, whatever its clock shows.

use millrace_cluster::clocks::TrustedTime;

const SKEW_MAX_MS: i64 = 10;

fn names(trusted: &TrustedTime) -> Vec<String> {
    trusted.step_names().chain([trusted.time_name()]).collect()
}

/// Takes steps of running time and wall time from the time 1,000 on, with a restart before each.
fn after(steps: &[(i64, i64)]) -> TrustedTime {
    let mut trusted = TrustedTime::new(1_000);
    for (elapsed_ms, wall_ms) in steps {
        trusted = TrustedTime::parse(&names(&trusted)).expect("it is read as it was written");
        trusted.handle_time(*elapsed_ms, *wall_ms, SKEW_MAX_MS);
    }
    trusted
}

/// The shortest retention that keeps a record of the time `written_ms`.
fn age(trusted: &TrustedTime, written_ms: i64) -> i64 {
    let keeps =
        |retention_ms: &i64| trusted.steps.expiry_ms(trusted.time_ms, *retention_ms) - written_ms <= *retention_ms;
    (0..).find(keeps).expect("some retention keeps it")
}

#[test]
fn an_age_is_the_running_time_since_the_record() {
    for (steps, written_ms, expected) in [
        (&[(5, 1_015)][..], 1_000, 15),
        (&[(0, 9_000), (60, 9_060)], 990, 70),
        (&[(0, 9_000), (500, 9_500)], 1_000, 500),
        // An earlier stop lengthens no retention.
        (&[(0, 9_000), (60, 9_060)], 9_020, 40),
        (&[(0, 2_000), (30, 2_030), (0, 5_000), (7, 5_007)], 990, 47),
        (&[(0, 2_000), (30, 2_030), (0, 5_000), (7, 5_007)], 2_010, 27),
        // A clock that was ahead is set right, at once or after a real stop of 100 ms.
        (&[(0, 9_000), (20, 1_020)], 990, 30),
        (&[(0, 9_000), (20, 1_120)], 990, 30),
        // A clock that was behind is set right.
        (&[(0, 100), (20, 120), (0, 1_020)], 100, 20),
        (&[(0, 9_000), (0, 8_995), (20, 9_015)], 1_000, 20),
    ] {
        assert_eq!(age(&after(steps), written_ms), expected, "{steps:?}");
    }
}

#[test]
fn a_time_is_carried_over_the_steps_after_it() {
    let mut steps = after(&[(0, 2_000), (30, 2_030), (0, 5_000)]).steps;
    for (time_ms, now_ms, expected) in [
        (990, 5_000, 4_960),
        (2_010, 5_000, 4_980),
        (5_000, 5_007, 5_000),
        // A producer's clock has not made the steps.
        (1_035, 5_007, 5_005),
        (990, 2_030, 1_990),
        (i64::MAX - 1, 5_000, i64::MAX - 1),
    ] {
        assert_eq!(steps.carry_forward(time_ms, now_ms), expected, "{time_ms} at {now_ms}");
    }
    steps.add(0..6_000);
    assert_eq!(steps.carry_forward(990, 6_007), 6_000);
}

#[test]
fn a_crash_between_two_files_makes_nothing_older() {
    let ahead = after(&[(0, 9_000)]);
    let step_alone = [names(&after(&[])), ahead.step_names().collect()].concat();
    assert_eq!(TrustedTime::parse(&step_alone).as_ref(), Some(&ahead));
    let old_and_new = [names(&ahead), names(&after(&[(0, 9_000), (0, 2_000)]))].concat();
    let mut trusted = TrustedTime::parse(&old_and_new).expect("it has a time");
    trusted.handle_time(0, 2_000, SKEW_MAX_MS);
    assert_eq!(age(&trusted, 990), 10);
}

#[test]
fn other_names_are_no_times() {
    for other in ["", "1_2", "1_2_3_4", "9223372036854775807_0_0", "step_1", "step_2_1"] {
        assert_eq!(TrustedTime::parse(&[other.into()]), None, "{other}");
    }
}

#[test]
fn only_the_latest_steps_are_remembered() {
    let mut trusted = TrustedTime::new(0);
    for stop in 1..=1_025 {
        trusted.handle_time(1, stop * 100, SKEW_MAX_MS);
    }
    assert_eq!(trusted.steps.all().len(), 1_024);
    assert_eq!(age(&trusted, 100), 1_024);
}
