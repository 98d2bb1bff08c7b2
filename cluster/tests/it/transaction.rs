//! The transaction coordinator, driven as a broker would, with a log that can be loaded again.

mod eviction;

use bytes::Bytes;
use millrace_cluster::transaction::{
    Coordinator, Filter, IdPattern, PARTITIONS_MAX, Partitions, Producer, TransactionConfig,
    TransactionError::{self, Fenced, InvalidState, NoRoom, NotEnlisted, UnknownProducer},
    TransactionRequest,
    TransactionState::{self, Complete, Empty, Ongoing, Prepare},
    TransactionStep, records,
};
use millrace_engine::{
    PartitionKey,
    kafka_batch::{
        Marker,
        Outcome::{self, Abort, Commit},
    },
};
use uuid::Uuid;

const ID: &str = "orders";
const TIMEOUT_MS: i32 = 10_000;
const CONFIG: TransactionConfig = TransactionConfig {
    timeout_max_ms: 900_000,
    expiration_ms: 1_000_000,
    memory_max_bytes: 8 << 20,
};

type Response = Result<Producer, TransactionError>;

struct Broker {
    state: Coordinator,
    log: Vec<(Bytes, Option<Bytes>)>,
    markers: Vec<(Marker, Vec<u32>)>,
    next_id: i64,
    now: i64,
}

impl Broker {
    fn new() -> Self {
        Self {
            state: Coordinator::new(CONFIG),
            log: Vec::new(),
            markers: Vec::new(),
            next_id: 100,
            now: 1_000,
        }
    }

    /// A broker with a producer.
    fn initialized() -> (Self, Producer) {
        let mut broker = Self::new();
        let producer = broker.send(&init(None)).expect("it succeeds");
        (broker, producer)
    }

    fn send(&mut self, request: &TransactionRequest) -> Response {
        self.send_as(ID, request)
    }

    /// Writes markers only when a request waits for them.
    fn send_as(&mut self, id: &str, request: &TransactionRequest) -> Response {
        let mut unused = None;
        loop {
            match self.state.handle(id, request, unused.take(), self.now)? {
                TransactionStep::Respond(producer) => return Ok(producer),
                TransactionStep::Wait => self.mark(),
                TransactionStep::NeedsProducerId => {
                    self.next_id += 1;
                    unused = Some(self.next_id);
                }
                TransactionStep::Write { value, then } => {
                    self.write(id, value);
                    if let Some(producer) = then {
                        return Ok(producer);
                    }
                }
            }
        }
    }

    fn write(&mut self, id: &str, value: Option<Bytes>) {
        self.log.push((records::key(id), value));
        self.state.written(id);
    }

    fn mark(&mut self) {
        let transaction = self.state.get(ID).expect("the id exists");
        let partitions = transaction.partitions.keys().map(|key| key.partition).collect();
        self.markers
            .push((transaction.marker(7).expect("it is decided"), partitions));
        self.state.marked(ID, self.now);
    }

    fn pass(&mut self, ms: i64) {
        self.now += ms;
        let due: Vec<String> = self.state.due(self.now).map(str::to_owned).collect();
        for id in due {
            match self.state.handle_due(&id, None, self.now) {
                Some(TransactionStep::Write { value, .. }) => self.write(&id, value),
                other => panic!("{other:?}"),
            }
        }
    }

    fn fail_over(&mut self) {
        self.state.unload();
        self.state = self.state.sibling();
        for (key, value) in &self.log {
            let (id, transaction) = records::decode(key, value.as_deref()).expect("it succeeds");
            self.state.load(id, transaction, self.now);
        }
    }

    fn current(&self) -> TransactionState {
        self.state.get(ID).expect("the id exists").state
    }

    /// Epoch, outcome and partitions of the markers so far.
    fn marked(&self) -> Vec<(i16, Outcome, Vec<u32>)> {
        let markers = self.markers.iter();
        markers
            .map(|(m, keys)| (m.producer_epoch, m.outcome, keys.clone()))
            .collect()
    }
}

fn partitions(indexes: impl IntoIterator<Item = u32>) -> Partitions {
    let (mut all, topic) = (Partitions::default(), Uuid::from_u128(9));
    for partition in indexes {
        all.insert("t", PartitionKey { topic, partition });
    }
    all
}

fn init(expected: Option<Producer>) -> TransactionRequest {
    TransactionRequest::Init {
        timeout_ms: TIMEOUT_MS,
        expected,
        user: "User:a".into(),
    }
}

fn enlist(producer: Producer, indexes: impl IntoIterator<Item = u32>) -> TransactionRequest {
    TransactionRequest::Enlist {
        producer,
        partitions: partitions(indexes),
        bumps_epoch: false,
    }
}

fn verify(producer: Producer, index: u32) -> TransactionRequest {
    let partitions = partitions([index]);
    TransactionRequest::Verify { producer, partitions }
}

fn end(producer: Producer, outcome: Outcome, version: u8) -> TransactionRequest {
    TransactionRequest::End {
        producer,
        outcome,
        bumps_epoch: version == 2,
    }
}

fn bumped(producer: Producer, by: i16) -> Producer {
    Producer {
        epoch: producer.epoch + by,
        ..producer
    }
}

#[test]
fn version_1_keeps_its_epoch_and_verifies_partitions() {
    let (mut broker, p) = Broker::initialized();
    assert_eq!(broker.send(&verify(p, 0)), Err(NotEnlisted));
    assert_eq!(broker.send(&end(p, Abort, 1)), Err(InvalidState));
    broker.send(&enlist(p, [0, 2])).expect("it succeeds");
    assert_eq!(broker.send(&verify(p, 2)), Ok(p));
    assert_eq!(broker.send(&verify(p, 1)), Err(NotEnlisted));
    assert_eq!(broker.send(&end(p, Commit, 1)), Ok(p));
    assert_eq!(
        broker.state.handle(ID, &verify(p, 2), None, broker.now),
        Ok(TransactionStep::Wait)
    );
    assert_eq!(broker.send(&verify(p, 2)), Err(NotEnlisted));
    assert_eq!(broker.send(&end(p, Commit, 1)), Ok(p));
    assert_eq!(broker.send(&end(p, Abort, 1)), Err(InvalidState));
    assert_eq!(broker.marked(), [(0, Commit, vec![0, 2])]);
}

/// The table of KIP-890: how the last transaction ended, the request's outcome, and the responses to
/// a retry and to the current epoch, as the number of epochs after the current one.
#[test]
fn version_2_tells_a_retry_from_the_next_end() {
    for (ended, asked, to_retry, to_current) in [
        (None, Abort, Err(Fenced), Ok(1)),
        (None, Commit, Err(Fenced), Err(InvalidState)),
        (Some(Abort), Abort, Ok(0), Ok(1)),
        (Some(Abort), Commit, Err(InvalidState), Err(InvalidState)),
        (Some(Commit), Abort, Err(InvalidState), Ok(1)),
        (Some(Commit), Commit, Ok(0), Err(InvalidState)),
    ] {
        for fails_over in [false, true] {
            let (mut broker, old) = Broker::initialized();
            let current = match ended {
                None => broker.send(&init(Some(old))),
                Some(outcome) => (broker.send(&enlist(old, [0]))).and_then(|_| broker.send(&end(old, outcome, 2))),
            };
            assert_eq!(current, Ok(bumped(old, 1)));
            if fails_over {
                broker.fail_over();
            }
            let responses = [0, 1].map(|by| broker.send(&end(bumped(old, by), asked, 2)));
            let expected = [to_retry, to_current].map(|r| r.map(|by| bumped(old, 1 + by)));
            assert_eq!(responses, expected, "{ended:?}, {asked:?}");
        }
    }
}

#[test]
fn a_new_producer_aborts_and_fences_its_predecessor() {
    let (mut broker, zombie) = Broker::initialized();
    broker.send(&enlist(zombie, [3])).expect("it succeeds");
    let new = broker.send(&init(None)).expect("it succeeds");
    assert_eq!((new, broker.marked()), (bumped(zombie, 2), vec![(1, Abort, vec![3])]));
    broker.send(&enlist(new, [4])).expect("it succeeds");
    let ends = [end(zombie, Commit, 1), end(zombie, Abort, 2)];
    for request in [init(Some(zombie)), enlist(zombie, [4]), verify(zombie, 4)]
        .iter()
        .chain(&ends)
    {
        assert_eq!(broker.send(request), Err(Fenced), "{request:?}");
    }
    assert_eq!(broker.current(), Ongoing);
    let stranger = Producer { id: 5, ..new };
    assert_eq!(broker.send(&end(stranger, Commit, 1)), Err(UnknownProducer));
    assert_eq!(broker.send_as("other", &end(new, Commit, 1)), Err(UnknownProducer));
}

#[test]
fn a_fence_that_was_not_written_bumps_the_epoch_once() {
    let (mut broker, p) = Broker::initialized();
    broker.send(&enlist(p, [0])).expect("it succeeds");
    for _ in 0..3 {
        let step = broker.state.handle(ID, &init(None), None, broker.now);
        assert!(
            matches!(step, Ok(TransactionStep::Write { then: None, .. })),
            "{step:?}"
        );
        broker.state.not_written(ID);
    }
    assert_eq!(broker.send(&init(None)), Ok(bumped(p, 2)));
}

#[test]
fn a_producer_that_timed_out_cannot_commit_and_may_go_on() {
    for clock_runs in [true, false] {
        let (mut broker, p) = Broker::initialized();
        broker.send(&enlist(p, [0])).expect("it succeeds");
        broker.pass(i64::from(TIMEOUT_MS) - 1);
        broker.send(&enlist(p, [1])).expect("it succeeds");
        broker.fail_over();
        assert_eq!(broker.current(), Ongoing);
        if clock_runs {
            broker.pass(1);
            assert_eq!(broker.current(), Prepare(Abort));
        } else {
            broker.now += 1;
        }
        assert_eq!(broker.send(&end(p, Commit, 1)), Err(Fenced));
        assert_eq!(broker.send(&end(p, Commit, 2)), Err(InvalidState));
        assert_eq!(broker.marked(), [(1, Abort, vec![0, 1])]);
        assert_eq!(broker.send(&init(Some(p))), Ok(bumped(p, 1)));
        let totals = broker.state.totals();
        assert_eq!((totals.commits, totals.aborts, totals.timeouts), (0, 1, 1));
    }
}

#[test]
fn the_producer_id_changes_when_its_epochs_are_used_up() {
    for way in ["commit", "init", "fence"] {
        let (mut broker, first) = Broker::initialized();
        let last = bumped(first, i16::MAX - 1);
        let mut state = broker.state.get(ID).expect("the id exists").clone();
        state.producer = last;
        broker.state.load(ID, Some(state), broker.now);
        if way != "init" {
            broker.send(&enlist(last, [0])).expect("it succeeds");
        }
        let request = if way == "commit" {
            end(last, Commit, 2)
        } else {
            init(Some(last))
        };
        let next = Producer {
            id: first.id + 1,
            epoch: 0,
        };
        assert_eq!(broker.send(&request), Ok(next), "{way}");
        broker.fail_over();
        assert_eq!(broker.send(&request), Ok(next), "a retry of {way}");
        assert_eq!(broker.send(&enlist(next, [0])), Ok(next));
        let marked: Vec<_> = broker
            .markers
            .iter()
            .map(|(m, _)| (m.producer_id, m.producer_epoch))
            .collect();
        assert_eq!(marked, vec![(first.id, i16::MAX); usize::from(way != "init")]);
    }
}

#[test]
fn partitions_that_wait_share_one_record() {
    let (mut broker, p) = Broker::initialized();
    let Ok(TransactionStep::Write { value, .. }) = broker.state.handle(ID, &enlist(p, [0]), None, broker.now) else {
        panic!("the first partition is written");
    };
    let (zombie, bytes) = (bumped(p, 5), broker.state.totals().bytes);
    for request in [enlist(p, [1]), enlist(p, [2]), enlist(zombie, [3]), verify(p, 0)] {
        assert_eq!(
            broker.state.handle(ID, &request, None, broker.now),
            Ok(TransactionStep::Wait)
        );
    }
    assert!(broker.state.totals().bytes > bytes, "they take memory while they wait");
    broker.write(ID, value);
    let before = broker.log.len();
    broker.send(&enlist(p, [1])).expect("it succeeds");
    broker.send(&enlist(p, [2])).expect("it succeeds");
    assert_eq!(broker.log.len(), before + 1);
    assert_eq!(
        broker.state.get(ID).expect("the id exists").partitions,
        partitions(0..3)
    );
}

#[test]
fn a_completed_id_is_written_later_and_then_expires() {
    let (mut broker, p) = Broker::initialized();
    broker.send(&enlist(p, [0])).expect("it succeeds");
    broker.send(&end(p, Commit, 1)).expect("it succeeds");
    broker.mark();
    broker.fail_over();
    assert_eq!(broker.current(), Prepare(Commit));
    broker.pass(CONFIG.expiration_ms * 2);
    broker.mark();
    broker.pass(1_000);
    broker.fail_over();
    assert_eq!(broker.current(), Complete(Commit));
    assert_eq!(broker.state.totals().by_state, [0, 0, 0, 0, 1, 0]);
    broker.pass(CONFIG.expiration_ms);
    broker.fail_over();
    assert_eq!(broker.send(&enlist(p, [0])), Err(UnknownProducer));
    assert_eq!((broker.state.totals().bytes, broker.state.next_deadline()), (0, None));
}

#[test]
fn limits_refuse_and_leave_room_for_others() {
    let (mut broker, p) = Broker::initialized();
    let most = u32::try_from(PARTITIONS_MAX).expect("it succeeds");
    assert_eq!(
        broker.send(&enlist(p, 0..=most)),
        Err(TransactionError::TooManyPartitions)
    );
    assert_eq!(broker.current(), Empty);
    let with_timeout = |timeout_ms, user: &str| TransactionRequest::Init {
        timeout_ms,
        expected: None,
        user: user.into(),
    };
    let max_ms = CONFIG.timeout_max_ms;
    for timeout_ms in [0, -1, max_ms + 1] {
        let refused = broker.send(&with_timeout(timeout_ms, "User:a"));
        assert_eq!(refused, Err(TransactionError::InvalidTimeout { max_ms }));
    }
    assert_eq!(broker.send_as("", &init(None)), Err(TransactionError::EmptyId));
    let refused = (0..100_000).find_map(|n| broker.send_as(&n.to_string(), &init(None)).err());
    assert_eq!(refused, Some(NoRoom));
    assert_eq!(broker.state.totals().bytes * 100 / CONFIG.memory_max_bytes, 74);
    assert_eq!(broker.send(&enlist(p, 0..100)), Ok(p));
    assert!(broker.send_as("another's", &with_timeout(max_ms, "User:b")).is_ok());
}

#[test]
fn a_record_that_is_cut_short_is_refused() {
    let (mut broker, p) = Broker::initialized();
    broker.send(&enlist(p, [0, 7])).expect("it succeeds");
    broker.send(&end(p, Abort, 2)).expect("it succeeds");
    let (key, Some(value)) = broker.log.pop().expect("a record") else {
        panic!("a state was written");
    };
    let decoded = records::decode(&key, Some(&value));
    assert_eq!(decoded, Some((ID, broker.state.get(ID).cloned())));
    assert!((0..value.len()).all(|len| records::decode(&key, Some(&value[..len])).is_none()));
    assert!((0..key.len()).all(|len| records::decode(&key[..len], None).is_none()));
}

#[test]
fn lists_are_filtered() {
    let (mut broker, p) = Broker::initialized();
    broker.send(&enlist(p, [0])).expect("it succeeds");
    let matches = |state: &str, id, started_before_ms| {
        let filter = Filter {
            states: [state.to_owned()].into(),
            producer_ids: [id].into(),
            started_before_ms: Some(started_before_ms),
        };
        filter.matches(broker.state.get(ID).expect("the id exists"))
    };
    assert!(matches("Ongoing", p.id, 1_001));
    assert!(!matches("Empty", p.id, 1_001) && !matches("Ongoing", 0, 1_001) && !matches("Ongoing", p.id, 1_000));
    let pattern = IdPattern::new("a|ord.*s").expect("it succeeds");
    assert_eq!(
        ["orders", "a", "orders-1", "ab"].map(|id| pattern.matches(id)),
        [true, true, false, false]
    );
    assert!(IdPattern::new("a)(b").is_err() && IdPattern::new("(a{1000}){1000}").is_err());
}
