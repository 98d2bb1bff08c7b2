//! The names of a single broker's files in `clock/`.

use millrace_cluster::clocks::TrustedTime;

const TIME_MS: i64 = 1_800_000_005_000;

fn names(samples: super::Samples) -> Vec<String> {
    let text = |(_, bytes)| String::from_utf8(bytes).expect("text");
    samples.into_iter().map(text).collect()
}

#[test]
fn the_trusted_time_of_level_20_is_read_also_during_its_hold() {
    let names = names(super::stored("trusted-time-20", Vec::new));
    assert_eq!(names[0], TrustedTime::new(TIME_MS).time_name());
    for name in names {
        assert_eq!(TrustedTime::parse(&[name]), Some(TrustedTime::new(TIME_MS)));
    }
}

#[test]
fn steps_are_stored_as_level_25_stores_them() {
    let mut trusted = TrustedTime::new(TIME_MS);
    trusted.handle_time(0, TIME_MS + 7_200_000, 900_000);
    let written = Vec::from_iter(trusted.step_names().chain([trusted.time_name()]));
    let sample = |name: &String| ("file".to_owned(), name.clone().into_bytes());
    let stored = names(super::stored("trusted-time-25", || {
        written.iter().map(sample).collect()
    }));
    assert_eq!(stored, written);
    assert_eq!(TrustedTime::parse(&stored), Some(trusted));
}
