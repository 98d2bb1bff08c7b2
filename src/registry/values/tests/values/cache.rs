use std::time::{Duration, Instant};

use millrace_values::{Cache, KeyOrValue, SchemaId, Subject, TypeId};
use serde_json::json;

use crate::decoder;

const SECOND: Duration = Duration::from_secs(1);

fn id(number: u32) -> TypeId {
    TypeId::Schema(SchemaId::Number(number))
}

fn failure(cache: &Cache, number: u32, now: Instant) -> Option<String> {
    Some(cache.get(None, id(number), || now)?.expect_err("a failure").to_string())
}

#[test]
fn a_failure_expires_and_a_decoder_does_not() {
    let (mut cache, start) = (Cache::default(), Instant::now());
    _ = cache.insert(None, id(1), Err("down".into()), start, start);
    assert_eq!(failure(&cache, 1, start + 9 * SECOND).as_deref(), Some("down"));
    assert_eq!(failure(&cache, 2, start), None);
    assert_eq!(failure(&cache, 1, start + 10 * SECOND), None);
    _ = cache.insert(
        None,
        id(1),
        Ok(decoder("JSON", "{}", &[]).expect("valid")),
        start,
        start,
    );
    assert!(matches!(cache.get(None, id(1), || unreachable!()), Some(Ok(_))));
}

#[test]
fn one_slow_failure_or_many_quick_ones_pause_lookups() {
    let start = Instant::now();
    for (count, each) in [(1, 5 * SECOND), (200, Duration::ZERO)] {
        let (mut cache, end) = (Cache::default(), start + each);
        for number in 0..count {
            assert_eq!(failure(&cache, number, start), None);
            _ = cache.insert(None, id(number), Err("down".into()), start, end);
        }
        let paused = failure(&cache, 999, end + 29 * SECOND).expect("a pause");
        assert!(
            paused.starts_with("lookups pause") && paused.ends_with("down"),
            "{paused}"
        );
        assert_eq!(failure(&cache, 999, end + 30 * SECOND), None);
    }
}

#[test]
fn subjects_share_no_schema_and_only_the_pause_after_a_hang() {
    let (mut cache, now) = (Cache::default(), Instant::now());
    let subjects = [("a", KeyOrValue::Key), ("a", KeyOrValue::Value), ("b", KeyOrValue::Key)]
        .map(|(topic, part)| Subject::of(topic, part));
    let [keys, values, _] = subjects.each_ref().map(Some);
    let is_settled =
        |cache: &Cache, number| (subjects.each_ref()).map(|it| cache.get(Some(it), id(number), || now).is_some());
    _ = cache.insert(
        values,
        id(500),
        Ok(decoder("JSON", "{}", &[]).expect("valid")),
        now,
        now,
    );
    assert_eq!(is_settled(&cache, 500), [false, true, false]);
    for number in 0..200 {
        _ = cache.insert(keys, id(number), Err("unknown".into()), now, now);
    }
    assert_eq!(is_settled(&cache, 999), [true, false, false]);
    _ = cache.insert(values, id(1), Err("no response".into()), now, now + 5 * SECOND);
    assert_eq!(is_settled(&cache, 999), [true; 3]);
}

#[test]
fn the_oldest_schemas_make_room() {
    let (mut cache, now) = (Cache::default(), Instant::now());
    // It counts as 34 MiB.
    let schema =
        json!({ "type": "enum", "name": "E", "symbols": (0..125_000).map(|n| format!("{n:x}")).collect::<Vec<_>>() });
    for number in 0..4 {
        _ = cache.insert(
            None,
            id(number),
            Ok(decoder("AVRO", &schema.to_string(), &[]).expect("valid")),
            now,
            now,
        );
    }
    assert_eq!(
        [0, 1, 2, 3].map(|number| cache.get(None, id(number), || now).is_some()),
        [false, true, true, true]
    );
}
