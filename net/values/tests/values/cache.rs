use std::time::{Duration, Instant};

use millrace_values::{Cache, SchemaId, TypeId};
use serde_json::json;

use crate::decoder;

const SECOND: Duration = Duration::from_secs(1);

fn id(number: u32) -> TypeId {
    TypeId::Schema(SchemaId::Number(number))
}

fn failure(cache: &Cache, number: u32, now: Instant) -> Option<String> {
    Some(cache.get(id(number), || now)?.expect_err("a failure").to_string())
}

#[test]
fn a_failure_expires_and_a_decoder_does_not() {
    let (mut cache, start) = (Cache::default(), Instant::now());
    _ = cache.insert(id(1), Err("down".into()), start, start);
    assert_eq!(failure(&cache, 1, start + 9 * SECOND).as_deref(), Some("down"));
    assert_eq!(failure(&cache, 2, start), None);
    assert_eq!(failure(&cache, 1, start + 10 * SECOND), None);
    _ = cache.insert(id(1), Ok(decoder("JSON", "{}", &[]).expect("valid")), start, start);
    assert!(matches!(cache.get(id(1), || unreachable!()), Some(Ok(_))));
}

#[test]
fn one_slow_failure_or_many_quick_ones_pause_lookups() {
    let start = Instant::now();
    for (count, each) in [(1, 5 * SECOND), (200, Duration::ZERO)] {
        let (mut cache, end) = (Cache::default(), start + each);
        for number in 0..count {
            assert_eq!(failure(&cache, number, start), None);
            _ = cache.insert(id(number), Err("down".into()), start, end);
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
fn the_oldest_schemas_make_room() {
    let (mut cache, now) = (Cache::default(), Instant::now());
    // It counts as 12 MiB.
    let schema =
        json!({ "type": "enum", "name": "E", "symbols": (0..25_000).map(|n| format!("s{n}")).collect::<Vec<_>>() });
    for number in 0..3 {
        _ = cache.insert(
            id(number),
            Ok(decoder("AVRO", &schema.to_string(), &[]).expect("valid")),
            now,
            now,
        );
    }
    assert_eq!(
        [0, 1, 2].map(|number| cache.get(id(number), || now).is_some()),
        [false, true, true]
    );
}
