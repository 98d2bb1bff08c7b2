//! The share consumer's machine against a scripted cluster.

use std::time::Duration;

use millrace_client::{
    Error, ShareConfig, Value,
    consumer::ConsumeError,
    machines::ShareMachine,
    network::Machine,
    share::{Lease, ShareBatch},
    typed::{FINGERPRINT_HEADER, Fingerprint, Readable},
};
use millrace_wire::kafka::{apis::Api, errors::ResponseError};

use super::script::{Fault, SECOND, Script, TOPIC};

type Worker = Script<ShareMachine>;

const MOMENT: Duration = Duration::from_millis(10);

/// A member that is assigned all partitions, each with `count` records.
fn worker(partitions: i32, count: i64, config: ShareConfig) -> Worker {
    let mut script = Script::around(partitions as usize, |network| ShareMachine::new(network, config));
    script.logs.iter_mut().for_each(|log| log.write(count));
    script.beats.assign(&(0..partitions).collect::<Vec<_>>());
    script.consumer.subscribe([TOPIC]).expect("a topic");
    script
}

/// A worker that has accepted offset 0, and has a batch of the offsets 1 to 9.
fn working() -> (Worker, ShareBatch) {
    let mut script = worker(1, 10, ShareConfig::new("g"));
    lease(&mut script.batch()).accept();
    let batch = script.batch();
    assert_eq!(script.verdicts(), ["accept 0:0-0"]);
    (script, batch)
}

fn lease(batch: &mut ShareBatch) -> Lease {
    let (record, lease) = batch.next_record().expect("a record").expect("a sound one");
    assert_eq!(record.value(), Some(&lease.offset().to_be_bytes()[..]));
    lease
}

impl Worker {
    fn poll(&mut self, time: Duration) -> Option<Result<ShareBatch, Error>> {
        let end = self.now + time;
        loop {
            let polled = self.consumer.poll();
            if polled.is_some() || self.now >= end {
                return polled;
            }
            self.run(MOMENT);
        }
    }

    fn batch(&mut self) -> ShareBatch {
        self.poll(60 * SECOND).expect("something").expect("a batch")
    }

    fn flush(&mut self) -> Result<(), Error> {
        let id = self.consumer.start_flush();
        for _ in 0..10_000 {
            if let Some(result) = self.consumer.flush_result(id) {
                return result;
            }
            self.run(MOMENT);
        }
        panic!("a flush has no end");
    }

    /// The requests with verdicts since the last call, once those that were given are sent.
    fn verdicts(&mut self) -> Vec<String> {
        self.run(MOMENT);
        std::mem::take(&mut self.queue.verdicts)
    }
}

/// The offsets of a failed verdict, and the broker's code.
fn failure<T: std::fmt::Debug>(result: Result<T, Error>) -> (i64, i64, Option<ResponseError>) {
    match result {
        Err(Error::Consume(ConsumeError::NotAcknowledged {
            offset,
            last_offset,
            cause,
            ..
        })) => (offset, last_offset, cause.code()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn verdicts_are_gathered_and_what_is_dropped_is_released() {
    let (mut script, mut batch) = working();
    let [first, second, third, fourth, fifth] = [(); 5].map(|()| lease(&mut batch));
    fourth.reject();
    first.accept();
    second.accept();
    third.renew();
    drop((fifth, batch));
    assert_eq!(
        script.verdicts(),
        ["renew 0:3-3", "accept 0:1-2, reject 0:4-4, release 0:5-9"]
    );
    third.release();
    script.flush().expect("confirmed");
    let stats = script.consumer.stats();
    assert_eq!(
        (stats.acquired, stats.accepted, stats.released, stats.rejected),
        (10, 3, 6, 1)
    );
}

#[test]
fn only_acquired_records_are_lent_and_offsets_without_one_are_gaps() {
    let mut script = worker(1, 4, ShareConfig::new("g"));
    // Compaction has removed the offsets 4 and 5, and the response ends before offset 10.
    script.logs[0].end = 6;
    script.logs[0].write(4);
    script.queue.forced = vec![(8, 11), (1, 1), (3, 6)];
    let mut batch = script.batch();
    let offsets = [(); 5]
        .map(|()| lease(&mut batch))
        .map(|lease| (lease.offset(), lease.accept()).0);
    assert_eq!((offsets, batch.has_next()), ([1, 3, 6, 8, 9], false));
    let expected = [
        "release 0:10-11",
        "accept 0:1-1, accept 0:3-3, gap 0:4-5, accept 0:6-6, accept 0:8-9",
    ];
    assert_eq!(script.verdicts(), expected);
}

#[test]
fn records_that_cannot_be_read_are_released_and_never_gaps() {
    for checks_crcs in [true, false] {
        let mut script = worker(1, 3, ShareConfig::new("g").check_crcs(checks_crcs));
        script.logs[0].write(1);
        // The length of the first record.
        let mut damaged = script.logs[0].batches[0].2.to_vec();
        damaged[61] = 0x7f;
        script.logs[0].batches[0].2 = damaged.into();
        script.queue.forced = vec![(0, 0), (2, 3)];
        let polled = script.poll(60 * SECOND).expect("something");
        let error = polled.and_then(|mut batch| batch.next_record().expect("an error").map(drop));
        assert!(
            matches!(
                error,
                Err(Error::Consume(
                    ConsumeError::Damaged { .. } | ConsumeError::Malformed { .. }
                ))
            ),
            "{error:?}"
        );
        assert_eq!(script.verdicts(), ["release 0:0-0, release 0:2-3"]);
    }
}

#[derive(rkyv::Archive, Value)]
struct Derived(u64);

#[derive(rkyv::Archive)]
struct ByHand<const VERSION: u32>([u8; 8]);

impl<const VERSION: u32> Value for ByHand<VERSION> {
    const NAME: &str = "test.ByHand";
    const VERSION: u32 = VERSION;
}

/// A worker whose only record states the second version of `ByHand`.
fn behind_its_producer() -> Worker {
    let mut script = worker(1, 1, ShareConfig::new("g"));
    script.logs[0].batches.clear();
    script.logs[0].end = 0;
    let fingerprint = Fingerprint::of::<ByHand<2>>();
    let mut batch = script.logs[0].numbered(0);
    let headers = [(FINGERPRINT_HEADER.into(), Some(fingerprint.as_bytes().to_vec().into()))];
    batch.push(0, None, Some([&[0; 8][..]]), &headers);
    script.logs[0].append(&batch.finish((-1, -1, -1)));
    script
}

fn check_stop_at_another_type<T: Readable>() {
    let mut script = behind_its_producer();
    let mut batch = script.batch().typed::<T>();
    let refusal = batch
        .next_record()
        .expect("an error")
        .map(drop)
        .expect_err("another type");
    script.logs[0].write(1);
    let (start, mut reports) = (script.now, 0);
    // Longer than `stall_timeout`, after which a member without partitions would say so.
    while script.now < start + 60 * SECOND {
        let repeated = script.poll(2 * SECOND).expect("something").expect_err("no batch");
        assert_eq!(repeated.to_string(), refusal.to_string());
        reports += 1;
    }
    assert!(reports <= 60, "{reports}");
    assert_eq!(script.verdicts(), ["release 0:0-0", "close"]);
    assert_eq!((script.queue.asked.len(), script.beats.epoch), (1, 0));
    assert!(!script.consumer.is_drained());

    script.consumer.subscribe([TOPIC]).expect("a topic");
    assert_eq!(lease(&mut script.batch()).offset(), 1);
}

#[test]
fn a_record_of_another_type_stops_the_worker_until_it_subscribes_again() {
    check_stop_at_another_type::<Derived>();
    check_stop_at_another_type::<ByHand<1>>();
}

#[test]
fn a_worker_that_stops_hands_out_what_it_has_acquired() {
    let mut script = behind_its_producer();
    script.logs[0].write(1);
    script.queue.forced = vec![(0, 1)];
    let mut batch = script.batch().typed::<ByHand<1>>();
    assert!(matches!(batch.next_record(), Some(Err(_))));
    script.run(2 * SECOND);
    let (_, lease) = batch.next_record().expect("a record").expect("it is readable");
    lease.accept();
    script.flush().expect("confirmed");
    assert_eq!(script.verdicts(), ["release 0:0-0", "accept 0:1-1", "close"]);
}

#[test]
fn a_record_that_states_no_type_does_not_stop_the_worker() {
    let mut script = worker(1, 2, ShareConfig::new("g"));
    let refusal = script
        .batch()
        .typed::<Derived>()
        .next_record()
        .map(|next| next.map(drop));
    assert!(
        matches!(refusal, Some(Err(Error::Consume(ConsumeError::OtherLayout(_))))),
        "{refusal:?}"
    );
    assert_eq!(lease(&mut script.batch()).offset(), 1);
}

#[test]
fn impossible_offsets_end_the_session() {
    for forced in [vec![(0, 2), (2, 3)], vec![(-1, 0)], vec![(3, 2)], vec![(0, i64::MAX)]] {
        let mut script = worker(1, 4, ShareConfig::new("g"));
        script.queue.forced = forced;
        assert!(script.poll(SECOND).is_none());
        assert_eq!(script.consumer.stats().acquired, 0);
        script.logs[0].write(1);
        assert_eq!(lease(&mut script.batch()).offset(), 4);
    }
}

#[test]
fn nothing_is_fetched_ahead_and_a_fetch_follows_the_pace() {
    let mut script = worker(1, 1000, ShareConfig::new("g").max_records(300));
    script.run(10 * SECOND);
    assert_eq!(script.queue.asked, [0; 0]);
    for time_each in [5 * SECOND, SECOND / 4, MOMENT / 10, Duration::ZERO] {
        let mut batch = script.batch();
        while batch.has_next() {
            script.run(time_each);
            lease(&mut batch).accept();
        }
    }
    script.run(10 * SECOND);
    assert_eq!(script.queue.asked, [1, 1, 8, 300]);
}

#[test]
fn max_records_holds_for_all_leaders_together_and_none_is_left_out() {
    let mut script = worker(2, 3, ShareConfig::new("g").max_records(1));
    script.logs[1].leader = 2;
    let mut partitions = Vec::new();
    for taken in 1..=6 {
        let lease = lease(&mut script.batch());
        script.run(SECOND);
        assert_eq!(script.consumer.stats().acquired, taken);
        partitions.push(lease.partition().partition);
        lease.accept();
    }
    assert_eq!(partitions, [0, 1, 0, 1, 0, 1]);
    assert!(!script.consumer.is_drained() && script.poll(SECOND).is_none() && script.consumer.is_drained());
}

#[test]
fn a_fetch_that_a_quota_defers_does_not_show_that_the_queue_is_empty() {
    let mut script = worker(1, 1, ShareConfig::new("g"));
    script.queue.deferral = Some(3_000);
    assert!(script.poll(2 * SECOND).is_none() && script.queue.deferral.is_none());
    assert!(!script.consumer.is_drained());
    assert!(matches!(script.poll(2 * SECOND), Some(Ok(_))));
}

#[test]
fn a_verdict_does_not_wait_for_a_long_fetch() {
    let (mut script, mut batch) = working();
    let held = lease(&mut batch);
    drop(batch);
    assert!(script.poll(SECOND + 10 * MOMENT).is_none());
    held.accept();
    let start = script.now;
    script.flush().expect("confirmed");
    assert!(script.now - start <= 7 * MOMENT, "{:?}", script.now - start);
}

#[test]
fn waiting_records_stay_locked_while_the_application_works_and_lapse_when_it_hangs() {
    let (mut script, mut batch) = working();
    for _ in 0..4 {
        let lease = lease(&mut batch);
        script.run(10 * SECOND);
        lease.accept();
    }
    let renewals: Vec<_> = script
        .verdicts()
        .into_iter()
        .filter(|words| words.starts_with("renew"))
        .collect();
    assert_eq!(renewals, ["renew 0:3-9", "renew 0:4-9"]);
    script.run(60 * SECOND);
    assert!(batch.next_record().is_none());
    drop(batch);
    assert_eq!(script.verdicts(), ["renew 0:5-9"; 2]);
    assert_eq!(script.consumer.stats().lapsed, 5);
}

#[test]
fn a_late_verdict_fails_alone_and_is_reported_by_a_poll_and_by_the_flush() {
    let (mut script, mut batch) = working();
    let late = lease(&mut batch);
    drop(batch);
    script.run(40 * SECOND);
    script.logs[0].write(1);
    lease(&mut script.batch()).accept();
    late.accept();
    script.queue.verdicts.clear();
    script.faults = [ResponseError::UnknownServerError, ResponseError::InvalidRecordState]
        .map(|code| (Api::ShareAcknowledge, Fault::Code(code)))
        .into();
    assert_eq!(script.verdicts(), ["accept 0:10-10", "accept 0:1-1"]);
    assert_eq!(
        failure(script.poll(SECOND).expect("an error")),
        (10, 10, Some(ResponseError::UnknownServerError))
    );
    assert_eq!(
        failure(script.poll(SECOND).expect("an error")),
        (1, 1, Some(ResponseError::InvalidRecordState))
    );
    assert_eq!(failure(script.flush()).0, 10);
    script.flush().expect("nothing has failed since");
}

#[test]
fn a_verdict_that_could_not_be_stored_is_repeated_a_few_times() {
    let (mut script, mut batch) = working();
    for (failures, is_confirmed) in [(4, true), (5, false)] {
        script.faults = vec![
            (
                Api::ShareAcknowledge,
                Fault::Code(ResponseError::CoordinatorNotAvailable)
            );
            failures
        ];
        lease(&mut batch).accept();
        assert_eq!((script.flush().is_ok(), script.verdicts().len()), (is_confirmed, 5));
    }
}

#[test]
fn locks_are_lost_with_their_connection_and_a_new_session_follows() {
    for fault in [None, Some(Fault::Close), Some(Fault::Silence)] {
        let (mut script, mut batch) = working();
        let [accepted, held] = [(); 2].map(|()| lease(&mut batch));
        match fault {
            Some(fault) => script.faults.push((Api::ShareAcknowledge, fault)),
            None => script.close_all(),
        }
        accepted.accept();
        assert_eq!(failure(script.flush()), (1, 1, None));
        assert!(held.is_lost() && batch.next_record().is_none());
        script.queue.verdicts.clear();
        script.logs[0].write(1);
        lease(&mut script.batch()).accept();
        held.accept();
        drop(batch);
        assert_eq!(failure(script.flush()), (2, 2, None));
        assert_eq!(script.verdicts(), ["accept 0:10-10"]);
    }
}

#[test]
fn a_new_leader_is_followed_and_the_old_session_is_closed() {
    let (mut script, mut batch) = working();
    (script.logs[0].leader, script.logs[0].epoch) = (2, 1);
    script.logs[0].write(1);
    lease(&mut batch).accept();
    assert_eq!(
        failure(script.flush()),
        (1, 1, Some(ResponseError::NotLeaderOrFollower))
    );
    assert!(batch.next_record().is_none());
    lease(&mut script.batch()).accept();
    assert_eq!(script.verdicts(), ["accept 0:1-1", "close", "accept 0:10-10"]);
}

#[test]
fn records_of_a_partition_that_is_taken_away_can_still_be_accepted() {
    let (mut script, mut batch) = working();
    script.beats.assign(&[]);
    script.logs[0].write(1);
    script.run(2 * SECOND);
    assert!(script.poll(2 * SECOND).is_none());
    lease(&mut batch).accept();
    drop(batch);
    assert_eq!(script.verdicts(), ["accept 0:1-1, release 0:2-9", "close"]);
}

#[test]
fn a_close_sends_the_verdicts_before_the_member_leaves() {
    let (mut script, mut batch) = working();
    let [accepted, held] = [(); 2].map(|()| lease(&mut batch));
    accepted.accept();
    drop(batch);
    script
        .faults
        .push((Api::ShareAcknowledge, Fault::Code(ResponseError::RequestTimedOut)));
    script.consumer.close();
    script.run(MOMENT);
    assert!(script.consumer.close_result().is_none() && script.beats.epoch > 0);
    script.run(SECOND);
    assert!(matches!(script.consumer.close_result(), Some(Ok(()))) && held.is_lost());
    assert_eq!(script.verdicts()[1..], ["accept 0:1-1, release 0:3-9", "close"]);
    assert_eq!(script.beats.epoch, 0);
}

#[test]
fn a_worker_that_hangs_leaves_its_partitions_and_one_that_is_fenced_joins_again() {
    let mut script = worker(1, 1, ShareConfig::new("g").max_poll_interval(60 * SECOND));
    let held = lease(&mut script.batch());
    for _ in 0..10 {
        script.run(10 * SECOND);
        held.renew();
    }
    assert_eq!(script.beats.epoch, 100);
    script.run(61 * SECOND);
    assert_eq!(script.beats.epoch, 0);
    assert!(script.poll(SECOND).is_none());
    script
        .faults
        .push((Api::ShareGroupHeartbeat, Fault::Code(ResponseError::FencedMemberEpoch)));
    assert!(script.poll(3 * SECOND).is_none());
    assert_eq!((script.beats.epoch, script.consumer.assignment().len()), (300, 1));
}

#[test]
fn refusals_are_reported_at_once_and_outages_after_the_stall_timeout() {
    let mut script = worker(1, 1, ShareConfig::new("g"));
    script
        .faults
        .push((Api::ShareFetch, Fault::Code(ResponseError::GroupAuthorizationFailed)));
    let refusal = script.poll(SECOND).expect("an error").expect_err("a refusal");
    assert_eq!(refusal.code(), Some(ResponseError::GroupAuthorizationFailed));
    script.faults = vec![(Api::ShareFetch, Fault::Code(ResponseError::ShareSessionLimitReached)); 100];
    assert!(script.poll(29 * SECOND).is_none());
    let stall = script.poll(3 * SECOND).expect("an error").expect_err("a stall");
    assert!(
        stall.is_retriable() && stall.to_string().contains("could not be read for 30 s: the session"),
        "{stall}"
    );
    assert!(script.faults.len() > 50, "it backs off");

    let mut script = worker(1, 1, ShareConfig::new("g"));
    script.faults = vec![(Api::ShareGroupHeartbeat, Fault::Silence); 100];
    let stall = script.poll(32 * SECOND);
    assert!(
        matches!(stall, Some(Err(Error::Consume(ConsumeError::NoCoordinator { .. })))),
        "{stall:?}"
    );
}

#[test]
fn a_member_that_gets_no_partition_says_so() {
    let mut script = worker(1, 1, ShareConfig::new("g"));
    script.beats.assign(&[]);
    let stall = script.poll(120 * SECOND).map(|polled| polled.map(drop));
    assert!(
        matches!(stall, Some(Err(Error::Consume(ConsumeError::Unassigned { .. })))),
        "{stall:?}"
    );
    script.beats.assign(&[0]);
    lease(&mut script.batch()).accept();
}

#[test]
fn a_flush_without_verdicts_needs_no_broker() {
    let mut script = worker(1, 1, ShareConfig::new("g"));
    script.is_down = true;
    script.flush().expect("nothing to confirm");
    script.consumer.abandon(script.now);
    script.run(6 * SECOND);
    assert!(script.consumer.is_finished());
}
