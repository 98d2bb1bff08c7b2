//! The share coordinator on a log of its encoded records, and batches of dead letters.

use bytes::Bytes;
use millrace_cluster::access::letter_topics::{is_own_topic, origin, own_topic};
use millrace_cluster::share::{
    dead_letters::{Cause, DeadLetterError, Letters, Undelivered, check_name},
    state::{
        BATCHES_MAX, Coordinator,
        DeliveryState::{self, Acknowledged, Archived, Archiving, Available},
        OperationStep, ShareKey, StateBatch, StateError, StoredState, Summary, Update,
        calls::{Answer, Operation},
        records::{self, StateChange},
    },
};
use millrace_engine::{
    Offset, PartitionKey,
    kafka_batch::{self, BATCH_HEADER_LEN, stored},
};
use proptest::prelude::*;
use uuid::Uuid;

const MEMORY: usize = 16 << 20;

type Record = (Bytes, Option<Bytes>);

fn key(group: &str, topic: u128, partition: u32) -> ShareKey {
    let topic = Uuid::from_u128(topic);
    ShareKey::new(group, PartitionKey { topic, partition })
}

fn jobs() -> ShareKey {
    key("workers", 7, 0)
}

fn batch(first_offset: i64, last_offset: i64, state: DeliveryState, delivery_count: i16) -> StateBatch {
    StateBatch {
        first_offset,
        last_offset,
        state,
        delivery_count,
    }
}

fn write(state_epoch: i32, leader_epoch: i32, start_offset: i64, batches: &[StateBatch]) -> Operation {
    Operation::Write(Update {
        state_epoch,
        leader_epoch,
        start_offset,
        batches: batches.to_vec(),
    })
}

fn load<'a>(log: impl IntoIterator<Item = &'a Record>) -> Coordinator {
    let mut state = Coordinator::new(MEMORY);
    for (key, value) in log {
        let (key, change) = records::decode(key, value.as_deref()).expect("a record");
        state.apply(&key, change);
    }
    state
}

fn snapshot(state: &Coordinator) -> Vec<Record> {
    let record = |(key, _)| records::encode(key, &state.snapshot(key, 0).expect("a state"));
    state.summaries().map(record).collect()
}

struct Logged {
    state: Coordinator,
    log: Vec<Record>,
}

impl Logged {
    fn new(bytes_max: usize) -> Self {
        let (state, log) = (Coordinator::new(bytes_max), Vec::new());
        Self { state, log }
    }

    /// Has [`jobs`], which the leader of epoch 1 has read. Returns its state epoch, too.
    fn in_use(bytes_max: usize) -> (Self, i32) {
        let mut logged = Self::new(bytes_max);
        logged.initialize(&jobs(), None).expect("room");
        let epoch = logged.read(1).expect("a state").state_epoch;
        (logged, epoch)
    }

    fn decide(&self, key: &ShareKey, operation: &Operation) -> Result<OperationStep, StateError> {
        self.state.decide(key, operation, Offset(self.log.len() as i64), 1_000)
    }

    fn finish(&mut self, key: &ShareKey, operation: &Operation, step: OperationStep) -> Result<Answer, StateError> {
        let change: StateChange = match step {
            OperationStep::Respond(answer) => return Ok(answer),
            OperationStep::Write(change) => change,
        };
        self.log.push(records::encode(key, &change));
        self.state.apply(key, change);
        self.state.answer(key, operation)
    }

    fn run_for(&mut self, key: &ShareKey, operation: &Operation) -> Result<Answer, StateError> {
        self.finish(key, operation, self.decide(key, operation)?)
    }

    fn run(&mut self, operation: &Operation) -> Result<(), StateError> {
        self.run_for(&jobs(), operation).map(drop)
    }

    fn initialize(&mut self, key: &ShareKey, start_offset: Option<i64>) -> Result<(), StateError> {
        self.run_for(key, &Operation::Initialize { start_offset }).map(drop)
    }

    fn read(&mut self, leader_epoch: i32) -> Result<StoredState, StateError> {
        match self.run_for(&jobs(), &Operation::Read { leader_epoch })? {
            Answer::Stored(stored) => Ok(stored),
            other => panic!("{other:?}"),
        }
    }

    fn summary(&mut self) -> Summary {
        match self.run_for(&jobs(), &Operation::Summarize) {
            Ok(Answer::Summary(Some(summary))) => summary,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn lag_leaves_out_the_finished_records_above_the_start_offset() {
    let (mut logged, epoch) = Logged::in_use(MEMORY);
    assert_eq!(logged.summary().lag(100), None);
    let first = [batch(10, 14, Acknowledged, 1), batch(16, 17, Available, 1)];
    logged.run(&write(epoch, 1, 5, &first)).expect("written");
    let second = [
        batch(15, 15, Acknowledged, 1),
        batch(17, 18, Archiving, 2),
        batch(20, 21, Archived, 5),
    ];
    logged.run(&write(epoch, 1, 12, &second)).expect("written");
    let merged = [
        batch(12, 15, Acknowledged, 1),
        batch(16, 16, Available, 1),
        second[1],
        second[2],
    ];
    assert_eq!(logged.read(1).expect("a state").batches, merged);
    assert_eq!(logged.summary().lag(100), Some(100 - 12 - 4 - 2));
    assert_eq!(logged.summary().lag(3), Some(0));
}

#[test]
fn a_new_leader_fences_the_old_one_and_its_writes_in_flight() {
    let (mut logged, epoch) = Logged::in_use(MEMORY);
    let late = write(epoch, 1, 0, &[batch(3, 3, Acknowledged, 1)]);
    let in_flight = logged.decide(&jobs(), &late).expect("not fenced yet");
    assert_eq!(logged.read(2).expect("a state").batches, []);
    assert_eq!(
        logged.finish(&jobs(), &late, in_flight),
        Err(StateError::FencedLeaderEpoch)
    );

    let records = logged.log.len();
    logged.state = load(&logged.log);
    assert_eq!(logged.run(&late), Err(StateError::FencedLeaderEpoch));
    assert_eq!(logged.read(1), Err(StateError::FencedLeaderEpoch));
    logged.read(2).expect("the same leader");
    assert_eq!(logged.log.len(), records);
}

#[test]
fn a_write_in_flight_does_not_reach_the_state_after_a_reset() {
    let (mut logged, epoch) = Logged::in_use(MEMORY);
    let late = write(epoch, 1, 50, &[batch(60, 70, Acknowledged, 1)]);
    let in_flight = logged.decide(&jobs(), &late).expect("not fenced yet");
    let (state_epoch, start_offset) = (Some(epoch), 4);
    logged
        .run(&Operation::Reset {
            state_epoch,
            start_offset,
        })
        .expect("reset");
    assert_eq!(
        logged.finish(&jobs(), &late, in_flight),
        Err(StateError::FencedStateEpoch)
    );
    logged.state = load(&logged.log);
    let stored = logged.read(1).expect("a state");
    assert_eq!((stored.start_offset, stored.batches), (Some(4), vec![]));
}

#[test]
fn repeated_calls_undo_nothing() {
    let (mut logged, first) = Logged::in_use(MEMORY);
    let (state_epoch, start_offset) = (Some(first), 0);
    let (reset, delete) = (
        Operation::Reset {
            state_epoch,
            start_offset,
        },
        Operation::Delete { state_epoch },
    );
    logged.run(&delete).expect("deleted");
    logged.run(&delete).expect("absent");
    assert_eq!(logged.read(1), Err(StateError::NotInitialized));
    assert_eq!(logged.run(&reset), Err(StateError::FencedStateEpoch));

    logged.initialize(&jobs(), Some(0)).expect("room");
    let second = logged.read(1).expect("a state").state_epoch;
    logged.run(&write(second, 1, 40, &[])).expect("written");
    for stale in [reset, delete, write(first, 1, 90, &[])] {
        assert_eq!(logged.run(&stale), Err(StateError::FencedStateEpoch), "{stale:?}");
    }
    logged.initialize(&jobs(), Some(0)).expect("it exists");
    assert_eq!(logged.summary().start_offset, Some(40));
}

#[test]
fn malformed_operations_write_nothing() {
    let (mut logged, epoch) = Logged::in_use(MEMORY);
    let records = logged.log.len();
    let one = |first, last, count| [batch(first, last, Available, count)];
    let too_many: Vec<_> = (0..=BATCHES_MAX as i64).map(|n| batch(n, n, Archived, 1)).collect();
    for operation in [
        write(epoch, 1, -1, &[]),
        write(epoch, 1, 0, &one(-1, 3, 1)),
        write(epoch, 1, 0, &one(4, 3, 1)),
        write(epoch, 1, 0, &one(0, i64::MAX, 1)),
        write(epoch, 1, 0, &one(0, 3, -1)),
        write(epoch, 1, 0, &[one(0, 3, 1), one(3, 4, 2)].concat()),
        write(epoch, 1, 0, &too_many),
        Operation::Reset {
            state_epoch: Some(epoch),
            start_offset: -2,
        },
    ] {
        assert!(matches!(logged.run(&operation), Err(StateError::Invalid { .. })));
    }
    for group in [String::new(), "g".repeat(32_768)] {
        let refused = logged.initialize(&key(&group, 7, 0), None);
        assert!(matches!(refused, Err(StateError::Invalid { .. })));
    }
    assert_eq!(logged.log.len(), records);
}

#[test]
fn states_in_use_go_on_when_new_ones_have_no_room() {
    let (mut logged, epoch) = Logged::in_use(10_000);
    let refused = (1..100).find_map(|partition| logged.initialize(&key("other", 8, partition), None).err());
    assert_eq!(refused, Some(StateError::NoRoom));
    let released = |count| {
        (0..count)
            .map(|n| batch(2 * n, 2 * n, Available, 1))
            .collect::<Vec<_>>()
    };
    logged.run(&write(epoch, 1, 0, &released(200))).expect("the other half");
    assert_eq!(logged.run(&write(epoch, 1, 0, &released(300))), Err(StateError::NoRoom));
    assert!(logged.state.bytes() <= 10_000);
    logged.run(&write(epoch, 1, 400, &released(300))).expect("it shrinks");

    let sibling = logged.state.sibling();
    assert_eq!(sibling.bytes(), load(&logged.log).bytes());
    logged.state.clear();
    assert_eq!(sibling.bytes(), 0);
}

#[test]
fn waiting_records_beyond_half_of_the_memory_keep_no_new_state_out() {
    let (mut logged, epoch) = Logged::in_use(10_000);
    let released = Vec::from_iter((0..300).map(|n| batch(2 * n, 2 * n, Available, 1)));
    logged.run(&write(epoch, 1, 0, &released)).expect("it fits");
    assert!(logged.state.memory_percent() > 100);
    assert_eq!(logged.initialize(&key("other", 8, 0), None), Ok(()));
}

#[test]
fn finished_records_behind_a_stuck_one_take_bounded_room() {
    let (mut logged, epoch) = Logged::in_use(MEMORY);
    logged
        .run(&write(epoch, 1, 0, &[batch(0, 0, Available, 1)]))
        .expect("written");
    for first in (1..40_000).step_by(1_000) {
        let mixed = (first..first + 1_000).map(|n| batch(n, n, [Acknowledged, Archived][n as usize % 2], 1));
        logged
            .run(&write(epoch, 1, 0, &mixed.collect::<Vec<_>>()))
            .expect("written");
    }
    let batches = logged.read(1).expect("a state").batches;
    assert!(batches.len() <= 1_024 && batches[0] == batch(0, 0, Available, 1));
    assert_eq!(logged.summary().lag(40_001), Some(1));
}

#[test]
fn a_state_that_exceeds_a_call_is_written_and_read_in_parts() {
    let (mut logged, state_epoch) = Logged::in_use(MEMORY);
    let alternating = |n: i64| batch(n, n, [Available, Acknowledged][n as usize % 2], 1);
    let whole = Update {
        state_epoch,
        leader_epoch: 1,
        start_offset: 0,
        batches: (0..80_000).map(alternating).collect(),
    };
    let parts = Vec::from_iter(whole.clone().into_parts().into_iter().map(Operation::Write));
    logged.run(&parts[2]).expect("it fits a call");
    logged.run(&parts[0]).expect("written");
    logged.run(&parts[1]).expect("written");
    logged.state = load(&snapshot(&logged.state));

    let mut stored = logged.read(1).expect("a state");
    let mut next = stored.continued_at();
    assert_eq!(next, Some(BATCHES_MAX as i64));
    // The start offset passes the end of the first part, and a batch reaches across that end.
    logged
        .run(&write(
            state_epoch,
            1,
            32_000,
            &[batch(32_000, 40_000, Acknowledged, 1)],
        ))
        .expect("it shrinks");
    while let Some(offset) = next {
        let part = logged.state.read_from(&jobs(), 1, offset).expect("a part");
        next = part.continued_at();
        stored.extend(offset, part).expect("the same state");
    }
    assert_eq!(stored.start_offset, Some(32_000));
    assert_eq!(stored.batches[BATCHES_MAX], batch(32_768, 40_001, Acknowledged, 1));
    assert_eq!(stored.batches[BATCHES_MAX + 1..], whole.batches[40_002..]);

    let reset = Operation::Reset {
        state_epoch: Some(state_epoch),
        start_offset: 0,
    };
    logged.run(&reset).expect("reset");
    let part = logged.state.read_from(&jobs(), 1, 0).expect("a part");
    assert_eq!(stored.extend(0, part), Err(StateError::FencedStateEpoch));
}

#[test]
fn a_snapshot_may_end_after_any_record() {
    let (mut logged, epoch) = Logged::in_use(MEMORY);
    for (topic, partition) in [(3, 0), (3, 1), (u128::MAX, 0), (9, 0)] {
        logged.initialize(&key("a:b", topic, partition), Some(5)).expect("room");
    }
    let state_epoch = logged.state.of_topic(Uuid::from_u128(9)).map(|(_, epoch)| epoch).next();
    logged
        .run_for(&key("a:b", 9, 0), &Operation::Delete { state_epoch })
        .expect("deleted");
    logged
        .run(&write(epoch, 1, 2, &[batch(4, 6, Archiving, 3)]))
        .expect("written");
    assert!(logged.state.topics().eq([3, 7, u128::MAX].map(Uuid::from_u128)));
    let whole = snapshot(&logged.state);
    assert_eq!(whole.len(), 4);
    for written in 0..=whole.len() {
        assert_eq!(snapshot(&load(logged.log.iter().chain(&whole[..written]))), whole);
    }
    assert_eq!(snapshot(&load(&whole)), whole);
}

#[test]
fn keys_have_the_text_and_the_place_of_kafka() {
    // From SharePartitionKey.asCoordinatorKey and Utils.abs of Kafka 4.4.0. One hash is negative.
    for (key, text, place) in [
        (key("workers", 7, 0), "workers:AAAAAAAAAAAAAAAAAAAABw:0", 38),
        (key("a:bü", u128::MAX - 1, 12), "a:bü:_____________________g:12", 18),
    ] {
        assert_eq!((key.to_string(), key.place(50)), (text.to_owned(), place));
        assert_eq!(text.parse(), Ok(key));
    }
    for text in [
        "",
        "workers",
        "workers:0",
        "workers:short:0",
        ":AAAAAAAAAAAAAAAAAAAABw:0",
        "w:AAAAAAAAAAAAAAAAAAAABw:-1",
    ] {
        assert!(text.parse::<ShareKey>().is_err(), "{text}");
    }
}

/// A start offset, and disjoint batches below offset 64.
fn any_write() -> impl Strategy<Value = (i64, Vec<StateBatch>)> {
    let state = prop::sample::select(vec![Available, Archiving, Archived, Acknowledged]);
    let runs = prop::collection::vec((0..4_i64, 1..6_i64, state, 0..4_i16), 0..8);
    (0..20_i64, runs).prop_map(|(start, runs)| {
        let mut end = 0;
        let place = |(gap, len, state, count)| {
            end += gap + len;
            batch(end - len, end - 1, state, count)
        };
        (start, runs.into_iter().map(place).collect())
    })
}

proptest! {
    #[test]
    fn each_offset_has_its_furthest_state_in_any_order(writes in prop::collection::vec(any_write(), 1..6)) {
        let progress = |batches: &[StateBatch], offset| {
            let found = batches.iter().find(|b| (b.first_offset..=b.last_offset).contains(&offset));
            found.map_or((Available, 0), |b| (b.state, b.delivery_count))
        };
        let stored_after = |writes: &mut dyn Iterator<Item = &(i64, Vec<StateBatch>)>| {
            let (mut logged, epoch) = Logged::in_use(MEMORY);
            writes.for_each(|(start, batches)| logged.run(&write(epoch, 1, *start, batches)).expect("written"));
            logged.state = load(&logged.log);
            logged.read(1).expect("a state")
        };
        let stored = stored_after(&mut writes.iter());
        prop_assert_eq!(&stored, &stored_after(&mut writes.iter().rev().chain(&writes)));
        prop_assert_eq!(stored.start_offset, writes.iter().map(|(start, _)| *start).max());
        for offset in 0..64 {
            let written = writes.iter().map(|(_, batches)| progress(batches, offset)).max();
            let expected = written.filter(|_| Some(offset) >= stored.start_offset).unwrap_or((Available, 0));
            prop_assert_eq!(progress(&stored.batches, offset), expected, "offset {}", offset);
        }
    }
}

#[test]
fn dead_letters_go_only_to_topics_with_the_prefix() {
    assert_eq!(check_name("dlq.jobs", "dlq.", "jobs"), Ok(()));
    assert_eq!(check_name("failed", "", "jobs"), Ok(()));
    for (topic, prefix) in [("payments", "dlq."), ("__consumer_offsets", "")] {
        assert!(matches!(
            check_name(topic, prefix, "jobs"),
            Err(DeadLetterError::Name { .. })
        ));
    }
    assert!(matches!(
        check_name("dlq.a", "dlq.", "dlq.a"),
        Err(DeadLetterError::Source { .. })
    ));
}

#[test]
fn the_name_of_own_letters_tells_their_source_or_no_other_topic() {
    for source in ["jobs", "__dead_letters.jobs", &"x".repeat(234)] {
        let own = own_topic(source);
        assert!(is_own_topic(&own) && origin(&own) == origin(source), "{own}");
    }
    let hashed = own_topic(&"x".repeat(235));
    assert_eq!(hashed, "__dead_letters-ewPuG9YvJlB0siVkJPxYewhhW_iBYqwJ2NkjatAKjIo");
    assert!(is_own_topic(&hashed) && origin(&hashed).is_none() && origin(&own_topic(&hashed)).is_none());
    assert!(!is_own_topic("dlq.jobs") && origin("dlq.jobs") == Some("dlq.jobs"));
}

#[test]
fn a_batch_of_dead_letters_stays_within_its_limit() {
    let run = Undelivered {
        first_offset: 0,
        last_offset: 9,
        delivery_count: 2,
        cause: Cause::Rejected,
    };
    let mut letters = Letters::new("workers", ("jobs", 3), 1_000, 1_000);
    let content = |len| (Some(&b"key"[..]), Some(&[7; 1_000][..len]));
    assert!(letters.copies(0, &run, content(300)) && !letters.copies(1, &run, content(900)));
    assert!(letters.push(0, &run, content(300)) && letters.push(1, &run, content(900)));
    assert!(!letters.push(2, &run, content(300)));
    let batch = letters.finish();
    let (info, len) = kafka_batch::parse(&batch).expect("a producer's batch");
    assert!(len <= 1_000);
    let records = stored::records(&batch[BATCH_HEADER_LEN..], &info).map(|record| record.expect("a record"));
    assert!(
        records
            .map(|record| (record.key, record.value))
            .eq([content(300), (None, None)])
    );
}

#[test]
fn a_truncated_state_says_nothing_of_the_offsets_from_the_end_on() {
    let stored = |start_offset, runs: &[(i64, i64)]| {
        let accepted = |&(first, last): &(i64, i64)| batch(first, last, Acknowledged, 1);
        StoredState {
            state_epoch: 7,
            start_offset,
            batches: runs.iter().map(accepted).collect(),
        }
    };
    let before = stored(Some(10), &[(12, 15), (20, 20)]);
    for (end, kept) in [
        (21, None),
        (20, Some(stored(Some(10), &[(12, 15)]))),
        (14, Some(stored(Some(10), &[(12, 13)]))),
        (12, Some(stored(Some(10), &[]))),
        (3, Some(stored(Some(3), &[]))),
    ] {
        assert_eq!(before.truncated(end), kept, "at {end}");
    }
    assert_eq!(stored(Some(10), &[]).truncated(10), None);
    assert_eq!(stored(Some(10), &[]).truncated(9), Some(stored(Some(9), &[])));
    assert_eq!(stored(None, &[]).truncated(0), None);
}
