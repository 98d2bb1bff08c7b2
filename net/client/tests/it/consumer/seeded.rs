//! A member under random faults, rebalances and calls. `MILLRACE_SEED=N` repeats one run.

use std::{collections::BTreeMap, time::Duration};

use millrace_client::consumer::{Assignor, Cause, ConsumerConfig, Event, Seek};
use millrace_wire::kafka::{apis::Api, errors::ResponseError};

use super::script::{Fault, Follower, SECOND, Script, key, offsets};

const PARTITIONS: i32 = 3;

/// What the application knows.
#[derive(Default)]
struct Application {
    /// The next offset of each partition that it has; `None` until it is told.
    next: BTreeMap<i32, Option<i64>>,
    paused: Vec<i32>,
    /// The highest offset of each partition before which it has finished with everything.
    processed: BTreeMap<i32, i64>,
    /// The end of the batch that it is working on.
    working: Option<(i32, i64)>,
}

impl Application {
    fn poll(&mut self, script: &mut Script, seed: u64) {
        if let Some((partition, end)) = self.working.take() {
            let processed = self.processed.entry(partition).or_default();
            *processed = end.max(*processed);
        }
        match script.poll(Duration::from_millis(100)) {
            Some(Ok(Event::Data(mut batch))) => {
                let (partition, end) = (batch.partition().partition, batch.end().offset);
                let next = self.next.insert(partition, Some(end)).flatten();
                let next = next.unwrap_or_else(|| panic!("seed {seed}: {batch:?} is not expected"));
                assert!(!self.paused.contains(&partition), "seed {seed}: {batch:?} is paused");
                assert_eq!(offsets(&mut batch), (next..end).collect::<Vec<_>>(), "seed {seed}");
                self.working = Some((partition, end));
            }
            Some(Ok(Event::Assigned(partitions))) => {
                for key in partitions {
                    assert_eq!(self.next.insert(key.partition, None), None, "seed {seed}: {key} twice");
                }
            }
            Some(Ok(Event::Revoked(partitions) | Event::Lost(partitions))) => {
                for key in partitions {
                    self.next.remove(&key.partition);
                    self.paused.retain(|paused| *paused != key.partition);
                }
            }
            Some(Ok(Event::Moved {
                partition,
                offset,
                cause: Cause::Seek | Cause::Committed,
            })) => {
                let processed = self.processed.get(&partition.partition).copied().unwrap_or(0);
                assert!(
                    offset <= processed,
                    "seed {seed}: {partition} skips from {processed} to {offset}"
                );
                assert_eq!(
                    self.next.insert(partition.partition, Some(offset)),
                    Some(None),
                    "seed {seed}"
                );
            }
            Some(Err(error)) => assert!(error.is_retriable(), "seed {seed}: {error}"),
            Some(Ok(other)) => panic!("seed {seed}: {other:?}"),
            None => {}
        }
    }
}

fn run(seed: u64) {
    use ResponseError::{CoordinatorLoadInProgress, NotCoordinator, NotLeaderOrFollower, RebalanceInProgress};
    let mut random = fastrand::Rng::with_seed(seed);
    let config = ConsumerConfig::new()
        .group("g")
        .assignors([if random.bool() {
            Assignor::Range
        } else {
            Assignor::CooperativeSticky
        }])
        .auto_commit(SECOND)
        .session_timeout(10 * SECOND)
        .max_poll_interval(15 * SECOND)
        .partition_max_bytes(random.usize(1..600))
        .prefetch_bytes(random.usize(1..5000));
    let config = if seed.is_multiple_of(2) {
        config.rack("a")
    } else {
        config
    };
    let mut script = Script::subscribed(PARTITIONS as usize, 1, config);
    script.sessions.is_full = random.u8(..4) == 0;
    let mut application = Application::default();
    for _ in 0..300 {
        let partition = random.i32(0..PARTITIONS);
        let log = &mut script.logs[partition as usize];
        let position = application.next.get(&partition).copied().flatten();
        match random.u32(0..100) {
            0..20 => log.write(random.i64(1..6)),
            20..22 => (log.leader, log.epoch) = (3 - log.leader, log.epoch + 1),
            22..30 => {
                let (api, code) = [
                    (Api::Fetch, NotLeaderOrFollower),
                    (Api::ListOffsets, NotLeaderOrFollower),
                    (Api::OffsetFetch, CoordinatorLoadInProgress),
                    (Api::OffsetCommit, NotCoordinator),
                    (Api::Heartbeat, NotCoordinator),
                    (Api::JoinGroup, NotCoordinator),
                    (Api::SyncGroup, RebalanceInProgress),
                ][random.usize(..7)];
                let is_held = matches!(api, Api::JoinGroup | Api::SyncGroup);
                let fault = [Fault::Code(code), Fault::Close, Fault::Silence][random.usize(..3 - usize::from(is_held))];
                script.faults.push((api, fault));
            }
            30..33 => {
                script.group.share = random
                    .bool()
                    .then(|| (0..PARTITIONS).filter(|_| random.bool()).collect());
                script.group.is_rebalancing = true;
            }
            33 => script.group.member = None,
            34 => script.close_all(),
            35..38 => script.run(Duration::from_millis(random.u64(..20_000))),
            38..42 if position.is_some() && script.consumer.pause(&key(partition)).is_ok() => {
                application.paused.push(partition)
            }
            42..48 if script.consumer.resume(&key(partition)).is_ok() => {
                application.paused.retain(|paused| *paused != partition)
            }
            48..50 => {
                let to = position.map(|position| (position - 3).max(0));
                if to.is_some_and(|to| script.consumer.seek(&key(partition), Seek::Offset(to)).is_ok()) {
                    application.next.insert(partition, to);
                    // A seek says that the application is done with the batch in hand.
                    if let Some((_, end)) = application.working.take_if(|(working, _)| *working == partition) {
                        application
                            .processed
                            .entry(partition)
                            .and_modify(|at| *at = end.max(*at))
                            .or_insert(end);
                    }
                }
            }
            50 => script.sessions.open.clear(),
            51 => script
                .faults
                .push((Api::Fetch, Fault::Code(ResponseError::InvalidFetchSessionEpoch))),
            52..58 => {
                let end = log.batches[random.usize(..log.batches.len())].0;
                log.follower = [
                    None,
                    Some(Follower::InSync),
                    Some(Follower::InSync),
                    Some(Follower::Lags(end, ResponseError::OffsetOutOfRange)),
                    Some(Follower::Lags(end, ResponseError::OffsetNotAvailable)),
                    Some(Follower::Diverges(end - 1)),
                    Some(Follower::OutOfSync),
                ][random.usize(..7)];
            }
            _ => application.poll(&mut script, seed),
        }
        for (partition, (offset, _)) in &script.group.committed {
            let processed = application.processed.get(partition).copied().unwrap_or(0);
            assert!(
                *offset <= processed,
                "seed {seed}: {offset} of {partition} is committed, {processed} processed"
            );
        }
    }
    // Once the faults end, everything is read and committed.
    script.faults.clear();
    (script.group.share, script.group.is_rebalancing) = (None, true);
    for _ in 0..2000 {
        for partition in std::mem::take(&mut application.paused) {
            _ = script.consumer.resume(&key(partition));
        }
        application.poll(&mut script, seed);
        if (0..)
            .zip(&script.logs)
            .all(|(partition, log)| script.group.offset(partition) == Some(log.end))
        {
            return;
        }
    }
    panic!("seed {seed}: it is stuck at {:?}", application.next);
}

#[test]
fn records_come_in_order_and_no_commit_is_ahead_of_the_application() {
    let number = |name| {
        std::env::var(name)
            .ok()
            .map(|text| text.parse::<u64>().expect("a number"))
    };
    match number("MILLRACE_SEED") {
        Some(seed) => run(seed),
        None => (0..number("MILLRACE_SEEDS").unwrap_or(40)).for_each(run),
    }
}
