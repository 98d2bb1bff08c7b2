//! Fetching, seeking and prefetching, without a group.

use millrace_client::{
    Error,
    consumer::{ConsumeError, ConsumerConfig, Event, Isolation, Reset, Seek},
    machines::ConsumerMachine,
    network::Network,
};
use millrace_records::{Marker, Outcome};
use millrace_wire::kafka::{apis::Api, errors::ResponseError};
use uuid::Uuid;

use super::script::{Fault, Log, SECOND, Script, TOPIC, key, offsets};

/// A consumer of one partition that has a batch for each of `counts`.
fn assigned(counts: &[i64], from: Seek, config: ConsumerConfig) -> Script {
    let mut script = Script::new(1, config);
    counts.iter().for_each(|count| script.logs[0].write(*count));
    script.consumer.assign([(key(0), from)]).expect("a partition");
    script
}

#[test]
fn each_seek_finds_its_offset() {
    let mut script = assigned(&[3, 3, 2], Seek::End, ConsumerConfig::new());
    script.logs[0].start = 2;
    assert_eq!(script.story(), ["t-0 at 8: Seek"]);
    for (to, first) in [
        (Seek::Start, 2),
        (Seek::Time(41), 5),
        (Seek::Time(-2), 2),
        (Seek::Time(999), 8),
        (Seek::Nearest(0), 2),
        (Seek::Nearest(4), 4),
        (Seek::Nearest(99), 8),
    ] {
        script.consumer.seek(&key(0), to).expect("assigned");
        let mut expected = vec![format!("t-0 at {first}: Seek")];
        expected.extend((first < 8).then(|| format!("t-0 {:?}", (first..8).collect::<Vec<_>>())));
        assert_eq!(script.story(), expected, "{to:?}");
    }
}

#[test]
fn nothing_from_before_a_seek_comes_after_it() {
    let mut script = assigned(&[3, 3], Seek::Offset(0), ConsumerConfig::new());
    // The first records wait in the queue, and a fetch for more is under way.
    script.run(SECOND / 4);
    script.consumer.seek(&key(0), Seek::Offset(4)).expect("assigned");
    script.logs[0].write(1);
    assert_eq!(script.story(), ["t-0 [4, 5, 6]"]);
}

#[test]
fn the_reset_policy_decides_about_an_offset_that_is_gone() {
    for (reset, from, expected) in [
        (
            Reset::Nearest,
            1,
            &["t-0 at 3: OutOfRange { from: 1 }", "t-0 [3, 4]"][..],
        ),
        (Reset::Nearest, 9, &["t-0 at 5: OutOfRange { from: 9 }"]),
        (Reset::Start, 9, &["t-0 at 3: OutOfRange { from: 9 }", "t-0 [3, 4]"]),
        (Reset::End, 1, &["t-0 at 5: OutOfRange { from: 1 }"]),
        (Reset::Fail, 1, &["t-0 does not have offset 1: seek to another one"]),
    ] {
        let mut script = assigned(&[3, 2], Seek::Offset(from), ConsumerConfig::new().reset(reset));
        script.logs[0].start = 3;
        assert_eq!(script.story(), expected, "{reset:?}");
    }
}

#[test]
fn a_truncation_is_noticed_even_if_the_log_has_grown_again() {
    for (reset, expected) in [
        (
            Reset::End,
            &["t-0 at 2: Truncated { from: 5 }", "t-0 [2, 3, 4, 5, 6]"][..],
        ),
        (
            Reset::Fail,
            &["t-0 has lost the records from offset 2 to before 5: seek to 2 to go on"],
        ),
    ] {
        let mut script = assigned(&[2, 3], Seek::Offset(0), ConsumerConfig::new().reset(reset));
        assert_eq!(script.story(), ["t-0 [0, 1, 2, 3, 4]"]);
        script.logs[0].truncate(2);
        script.logs[0].leader = 2;
        script.logs[0].write(5);
        assert_eq!(script.story(), expected);
    }
}

#[test]
fn a_truncation_goes_back_to_the_start_of_an_epoch_that_the_new_leader_lacks() {
    let mut script = assigned(&[2], Seek::Offset(0), ConsumerConfig::new());
    script.logs[0].epoch = 1;
    script.logs[0].write(2);
    assert_eq!(script.story(), ["t-0 [0, 1, 2, 3]"]);
    // The new leader has more of epoch 0, and nothing of epoch 1.
    script.logs[0] = Log::new();
    script.logs[0].write(5);
    script.logs[0].epoch = 2;
    assert_eq!(script.story(), ["t-0 at 2: Truncated { from: 4 }", "t-0 [2, 3, 4]"]);
}

#[test]
fn holes_markers_and_aborted_records_are_passed() {
    let uncommitted = ConsumerConfig::new().isolation(Isolation::ReadUncommitted);
    for (config, expected) in [
        (ConsumerConfig::new(), "t-0 [2, 10, 11]"),
        (uncommitted, "t-0 [0, 1, 2, 10, 11]"),
    ] {
        let mut script = assigned(&[], Seek::Offset(0), config);
        let log = &mut script.logs[0];
        let marker = |outcome| Marker {
            producer_id: 7,
            producer_epoch: 0,
            coordinator_epoch: 0,
            outcome,
            bumps_epoch: false,
        };
        log.aborted.push((7, 0));
        log.append(&log.numbered(2).transactional().finish((7, 0, 0)));
        log.write(1);
        log.append(&marker(Outcome::Abort).to_batch(0));
        log.end = 10;
        log.append(&log.numbered(2).transactional().finish((7, 0, 2)));
        log.append(&marker(Outcome::Commit).to_batch(0));
        assert_eq!(script.story(), [expected]);
        assert_eq!(script.consumer.positions()[&key(0)].offset, 13);
    }
}

#[test]
fn a_damaged_batch_is_reported_and_never_skipped() {
    let mut script = assigned(&[2, 2, 2], Seek::Offset(0), ConsumerConfig::new());
    let sound = script.logs[0].batches[1].2.clone();
    let mut damaged = sound.to_vec();
    *damaged.last_mut().expect("bytes") ^= 1;
    script.logs[0].batches[1].2 = damaged.into();
    assert_eq!(script.next(), "t-0 [0, 1]");
    for _ in 0..2 {
        let told = script.next();
        assert!(
            told.starts_with("t-0 is damaged at offset 2: record batch CRC"),
            "{told}"
        );
    }
    script.logs[0].batches[1].2 = sound;
    assert_eq!(script.story(), ["t-0 [2, 3, 4, 5]"]);
}

#[test]
fn no_change_of_one_byte_makes_a_consumer_without_checksums_panic() {
    let len = Log::new().numbered(3).finish((-1, -1, -1)).len();
    let mut script = assigned(
        &[3],
        Seek::End,
        ConsumerConfig::new().check_crcs(false).fetch_wait(SECOND / 20),
    );
    let sound = script.logs[0].batches[0].2.clone();
    let (mut malformed, mut damaged) = (0, 0);
    for (at, byte) in (0..len).flat_map(|at| [0, 1, 0x7f, 0xff].map(|byte| (at, byte))) {
        let mut changed = sound.to_vec();
        changed[at] = byte;
        script.logs[0].batches[0].2 = changed.into();
        script.consumer.seek(&key(0), Seek::Offset(1)).expect("assigned");
        match script.poll(SECOND / 5) {
            Some(Ok(Event::Data(mut batch))) => {
                while let Some(record) = batch.next_record() {
                    malformed += usize::from(record.map(|record| record.headers().count()).is_err());
                }
            }
            Some(Err(Error::Consume(ConsumeError::Damaged { .. }))) => damaged += 1,
            _ => {}
        }
    }
    assert!(
        malformed > 0 && damaged > 0,
        "the changes must reach both the records and the header"
    );
}

#[test]
#[cfg(all(feature = "gzip", feature = "snappy", feature = "lz4", feature = "zstd"))]
fn compressed_batches_are_read_up_to_a_limit() {
    use millrace_wire::kafka::compression::{Level, compress};
    let mut script = assigned(&[], Seek::Offset(1), ConsumerConfig::new().decompressed_max_bytes(100));
    let log = &mut script.logs[0];
    for (codec, count) in [(1, 2), (2, 2), (3, 2), (4, 20), (4, 2)] {
        let batch = log.numbered(count);
        let compressed = compress(codec, Level::DEFAULT, batch.records()).expect("a codec");
        log.append(&batch.finish_compressed((-1, -1, -1), codec, &compressed));
    }
    let Some(Ok(Event::Data(mut batch))) = script.poll(SECOND) else {
        panic!("no batch");
    };
    let mut read = Vec::new();
    while let Some(record) = batch.next_record() {
        read.push(record.map_or_else(
            |error| error.to_string(),
            |record| record.value().expect("a value")[7].to_string(),
        ));
    }
    let too_large = "offsets 6 to 25 of t-0 cannot be read: records unpack to more than 100 bytes";
    assert_eq!(read, ["1", "2", "3", "4", "5", too_large, "26", "27"]);
}

#[test]
fn prefetching_stops_at_its_limit_and_cut_batches_are_fetched_again() {
    let config = ConsumerConfig::new().partition_max_bytes(400).prefetch_bytes(3000);
    let mut script = assigned(&[10; 100], Seek::Offset(0), config);
    script.run(60 * SECOND);
    assert!((1..3400).contains(&script.consumer.stats().fetched_bytes));
    assert_eq!(script.story(), [format!("t-0 {:?}", (0..1000).collect::<Vec<_>>())]);
}

#[test]
fn a_paused_partition_gives_its_memory_to_the_others_and_goes_on_where_it_was() {
    let mut script = Script::new(2, ConsumerConfig::new().prefetch_bytes(1));
    script.logs[0].write(2);
    script
        .consumer
        .assign([0, 1].map(|index| (key(index), Seek::Offset(0))))
        .expect("partitions");
    script.run(SECOND);
    script.consumer.pause(&key(0)).expect("assigned");
    script.logs[1].write(1);
    assert_eq!(script.story(), ["t-1 [0]"]);
    assert!(script.poll(100 * SECOND).is_none(), "a pause is no stall");
    script.consumer.resume(&key(0)).expect("assigned");
    assert_eq!(script.story(), ["t-0 [0, 1]"]);
}

#[test]
fn a_topic_that_is_created_again_is_read_from_its_start_in_all_partitions() {
    let mut script = Script::subscribed(1, 3, ConsumerConfig::new().start_at(Seek::End));
    assert_eq!(script.story(), ["t-0 at 3: Seek"]);
    script.logs.clear();
    let told = script.poll(5 * SECOND);
    assert!(matches!(told, Some(Err(Error::UnknownTopic { .. }))), "{told:?}");
    (script.logs, script.topic_id) = (vec![Log::new(), Log::new()], Uuid::from_u128(2));
    script.logs.iter_mut().for_each(|log| log.write(1));
    let expected = [
        "TopicRecreated(\"t\")",
        "t-0 [0]",
        "t-0 at 0: Seek",
        "t-1 [0]",
        "t-1 at 0: Seek",
    ];
    let mut story = script.story();
    story.sort();
    assert_eq!(story, expected);
}

#[test]
fn a_silent_leader_is_left_for_the_next_one() {
    let mut script = assigned(&[1], Seek::Offset(0), ConsumerConfig::new());
    script.faults.push((Api::Fetch, Fault::Silence));
    script.run(SECOND);
    (script.logs[0].leader, script.logs[0].epoch) = (2, 1);
    let Some(Ok(Event::Data(mut batch))) = script.poll(4 * SECOND) else {
        panic!("the request's timeout was waited for");
    };
    assert_eq!(offsets(&mut batch), [0]);
}

#[test]
fn an_outage_is_reported_only_while_it_lasts() {
    let mut script = assigned(&[1], Seek::Offset(0), ConsumerConfig::new());
    assert_eq!(script.story(), ["t-0 [0]"]);
    script.is_down = true;
    script.close_all();
    assert!(script.poll(29 * SECOND).is_none());
    let error = script.poll(3 * SECOND).expect("an error").expect_err("an error");
    assert!(
        matches!(error, Error::Consume(ConsumeError::Stalled { cause: Some(_), .. })),
        "{error:?}"
    );
    assert!(error.is_retriable());
    script.run(100 * SECOND);
    script.is_down = false;
    script.logs[0].write(1);
    script.run(5 * SECOND);
    assert_eq!(script.story(), ["t-0 [1]"]);
}

#[test]
fn refusals_do_not_pile_up_while_nobody_polls() {
    let mut script = assigned(&[1], Seek::Offset(0), ConsumerConfig::new());
    script.faults = vec![(Api::Fetch, Fault::Code(ResponseError::TopicAuthorizationFailed)); 2];
    script.run(60 * SECOND);
    assert_eq!(script.count(Api::Fetch), 1);
    for _ in 0..2 {
        let error = script.poll(3 * SECOND).expect("an error").expect_err("an error");
        assert_eq!(error.code(), Some(ResponseError::TopicAuthorizationFailed));
    }
    assert_eq!(script.story(), ["t-0 [0]"]);
}

#[test]
fn wrong_settings_and_calls_are_named() {
    let setting = |result: Result<(), Error>| match result {
        Err(Error::Config { setting, .. }) => setting,
        other => panic!("{other:?}"),
    };
    let config = ConsumerConfig::new;
    for (config, expected) in [
        (config().group(""), "group"),
        (config().auto_commit(SECOND), "auto_commit"),
        (config().heartbeat_interval(45 * SECOND), "heartbeat_interval"),
        (
            config().max_poll_interval(std::time::Duration::MAX),
            "max_poll_interval",
        ),
        (config().max_depth(0), "max_depth"),
        (config().assignors([]), "assignors"),
    ] {
        let network = Network::new(&millrace_client::Config::new("node:1"), std::time::Instant::now(), 1);
        let created = ConsumerMachine::new(network.expect("an address"), config);
        assert_eq!(setting(created.map(|_| ())), expected);
    }
    let mut script = assigned(&[], Seek::End, config());
    let consumer = &mut script.consumer;
    assert_eq!(setting(consumer.subscribe([TOPIC])), "partitions");
    assert_eq!(setting(consumer.seek(&key(0), Seek::Offset(-1))), "offset");
    assert_eq!(setting(consumer.start_commit([].into()).map(|_| ())), "group");
    assert!(matches!(
        consumer.pause(&key(1)),
        Err(Error::Consume(ConsumeError::NotAssigned { .. }))
    ));
    consumer.assign([(key(1), Seek::Start)]).expect("it may be added later");
    assert_eq!(script.next(), "topic t has no partition 1: it has 1, from 0");
}

#[test]
fn a_broker_that_closes_the_first_connection_is_not_taken_for_one_that_requires_a_login() {
    let mut script = assigned(&[1], Seek::Offset(0), ConsumerConfig::new());
    script.faults.push((Api::Metadata, Fault::Close));
    assert_eq!(script.story(), ["t-0 [0]"]);
    assert_eq!(script.count(Api::SaslHandshake), 1);
}
