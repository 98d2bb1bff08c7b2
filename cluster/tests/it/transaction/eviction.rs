//! Finished ids make room, and admitted ids go on when memory is short.

use std::sync::Arc;

use super::*;

const SECOND_MS: i64 = 1_000;
const DAY_MS: i64 = 86_400 * SECOND_MS;
/// An id of four bytes takes this much.
const ID_BYTES: usize = 516;

impl Broker {
    /// A broker whose ids expire after a week, and in which one user has room for 75 of them.
    fn small() -> Self {
        let state = Coordinator::new(TransactionConfig {
            expiration_ms: 7 * DAY_MS,
            memory_max_bytes: 100 * ID_BYTES,
            ..CONFIG
        });
        Self { state, ..Self::new() }
    }

    fn evict(&mut self, id: &str) {
        assert!(self.state.evict(id, self.now), "{id}");
        let value = self.state.evicted_ms().map(records::evictions_value);
        self.log.push((records::key(records::EVICTIONS_ID), value));
        self.write(id, None);
    }

    fn spare(&self, user: &str) -> Vec<String> {
        self.state.spare_ids(&user.into(), self.now, usize::MAX, |_| true)
    }

    /// Initializes an id, and makes room for it as the driver does.
    fn start(&mut self, id: &str, user: &str) -> Response {
        let user: Arc<str> = user.into();
        while !self.state.has_room_for_id(id, &user) {
            let oldest = self.state.spare_ids(&user, self.now, 0, |_| true).pop();
            self.evict(&oldest.ok_or(NoRoom)?);
        }
        let (timeout_ms, expected) = (CONFIG.timeout_max_ms, None);
        self.send_as(
            id,
            &TransactionRequest::Init {
                timeout_ms,
                expected,
                user,
            },
        )
    }

    /// Runs a transaction, and lets a second pass.
    fn transact(&mut self, id: &str, producer: Producer, outcome: Outcome, version: u8) -> Producer {
        self.send_as(id, &enlist(producer, [0])).expect("it is admitted");
        let next = self.send_as(id, &end(producer, outcome, version)).expect("it is open");
        self.state.marked(id, self.now);
        self.pass(SECOND_MS);
        next
    }

    /// Commits once with each of these ids, as Flink does.
    fn churn(&mut self, numbers: std::ops::Range<u32>, user: &str) {
        for number in numbers {
            let id = format!("{number:04}");
            let producer = self.start(&id, user).expect("a finished id makes room");
            self.transact(&id, producer, Commit, 1 + u8::from(number % 2 == 0));
        }
    }
}

#[test]
fn the_oldest_ids_of_one_commit_make_room_and_those_in_use_stay() {
    let mut broker = Broker::small();
    let [unused, open, steady, zombie] = ["unused", "open", "steady", "fenced"].map(|id| broker.start(id, "a"));
    let [unused, open, steady, zombie] = [unused, open, steady, zombie].map(|p| p.expect("there is room"));
    broker.send_as("open", &enlist(open, [0])).expect("it is admitted");
    broker.transact("steady", steady, Commit, 1);
    broker.transact("steady", steady, Commit, 1);
    let successor = broker.start("fenced", "a").expect("the id exists");
    broker.transact("fenced", successor, Commit, 1);
    broker.churn(0..300, "a");
    broker.fail_over();
    broker.churn(300..600, "a");

    assert!(broker.state.totals().bytes <= 100 * ID_BYTES);
    let kept: Vec<u32> = (broker.state.starting_at("").filter_map(|(id, _)| id.parse().ok())).collect();
    assert!(kept.len() > 60 && kept.iter().copied().eq(kept[0]..600), "{kept:?}");
    let last = broker.state.get("0599").expect("it is the newest").producer;
    assert_eq!(
        broker.send_as("0599", &end(last, Commit, 1)),
        Ok(last),
        "a repeated commit"
    );
    assert_eq!(broker.send_as("open", &end(open, Commit, 1)), Ok(open));
    assert_eq!(broker.send_as("fenced", &init(Some(zombie))), Err(Fenced));
    for (id, producer) in [("unused", unused), ("steady", steady), ("fenced", successor)] {
        assert_eq!(broker.send_as(id, &enlist(producer, [0])), Ok(producer), "{id}");
    }
}

#[test]
fn an_id_is_kept_for_as_long_as_its_producer_may_need_it() {
    let timeout_ms = i64::from(CONFIG.timeout_max_ms);
    for (outcomes, kept_ms) in [
        (&[Commit][..], 10 * SECOND_MS),
        (&[], timeout_ms),
        (&[Abort], timeout_ms),
        (&[Commit, Commit], DAY_MS),
    ] {
        for version in [1, 2] {
            let mut broker = Broker::small();
            let mut producer = broker.start("idle", "a").expect("there is room");
            for outcome in outcomes {
                producer = broker.transact("idle", producer, *outcome, version);
            }
            broker.now = broker.state.get("idle").expect("it exists").updated_ms + kept_ms - 1;
            assert!(!broker.state.evict("idle", broker.now), "{outcomes:?}");
            assert!(broker.spare("a").is_empty() && broker.state.has_spare_id_soon(&"a".into(), broker.now));
            assert_eq!(broker.state.id_usage(broker.now).used, ID_BYTES as u64);
            broker.now += 1;
            assert_eq!(broker.spare("a"), ["idle"], "{outcomes:?}");
            assert_eq!(broker.state.id_usage(broker.now).used, 0);

            broker.send_as("idle", &enlist(producer, [0])).expect("it is admitted");
            assert!(!broker.state.evict("idle", broker.now), "it is in use again");
            assert!(broker.state.id_usage(broker.now).used > ID_BYTES as u64);
        }
    }
}

#[test]
fn a_fenced_producer_stays_fenced_after_its_id_is_evicted() {
    let mut broker = Broker::small();
    let zombie = broker.start(ID, "a").expect("there is room");
    broker.start(ID, "a").expect("the id exists");
    broker.pass(DAY_MS);
    broker.evict(ID);
    for _ in 0..2 {
        assert_eq!(broker.send(&enlist(zombie, [0])), Err(UnknownProducer));
        assert_eq!(broker.send(&init(Some(zombie))), Err(Fenced));
        broker.fail_over();
    }
    assert_eq!(
        (broker.state.starting_at("").count(), broker.state.totals().bytes),
        (0, 0)
    );
    broker.pass(7 * DAY_MS);
    let new = broker.send(&init(Some(zombie))).expect("as after the id has expired");
    assert_ne!(new.id, zombie.id);
}

#[test]
fn a_user_cannot_evict_the_ids_of_one_who_has_fewer() {
    let mut broker = Broker::small();
    broker.churn(0..5, "quiet");
    broker.churn(100..300, "busy");
    assert!((0..5).all(|number| broker.state.get(&format!("{number:04}")).is_some()));
    assert!(broker.spare("newcomer").len() > 60);
    let usage = broker.state.id_usage(broker.now);
    assert_eq!(
        (usage.used, usage.limit),
        (9 * ID_BYTES as u64, 95 * ID_BYTES as u64 * 3 / 4)
    );
}

#[test]
fn admitted_ids_go_on_when_a_failover_has_overfilled_the_memory() {
    let mut broker = Broker::small();
    let producers: Vec<_> = (0..75).map(|n| broker.start(&format!("{n:04}"), "a")).collect();
    assert_eq!(broker.start("more", "a"), Err(NoRoom));
    broker.state.set_memory_max(50 * ID_BYTES);
    broker.fail_over();
    for (number, producer) in producers.into_iter().enumerate() {
        let producer = producer.expect("there was room");
        let partitions = if number == 0 { 0..100 } else { 0..10 };
        let enlisted = broker.send_as(&format!("{number:04}"), &enlist(producer, partitions));
        assert_eq!(enlisted, Ok(producer));
    }
    let last = broker.state.get("0074").expect("it exists").producer;
    assert_eq!(broker.send_as("0074", &enlist(last, 0..1_000)), Err(NoRoom));
}
