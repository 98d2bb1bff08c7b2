//! Sequence numbers on a replica that has copied a cleaned log.

use millrace_engine::{
    AppendError, LeaderEpoch, Offset,
    disk::sim::SimHost,
    kafka_batch::{self, NewRecord},
    log::LogState,
    shard::Sender,
};

use super::{Log, Writer, pass, replicas};
use crate::common::key;

const EXPIRED: i64 = 1;
/// This producer writes after the pass.
const ACTIVE: i64 = 2;

async fn write(log: &Log, producer: i64, sequence: i32, key: u64) {
    let by = Writer {
        producer: Some((producer, sequence)),
        ..Writer::default()
    };
    log.write(&[replicas::entry(key, Some("value".into()))], by).await;
}

/// Whether the log takes a new batch with this producer id, epoch and sequence number.
async fn takes(log: &Log, producer: (i64, i16, i32)) -> bool {
    let batches = kafka_batch::split(kafka_batch::build(&[NewRecord::default()], producer)).expect("built");
    let permit = log.shard.admit(0).await;
    match log
        .shard
        .append(Sender::default(), log.partition.key, LeaderEpoch(2), batches, permit)
    {
        Ok(appended) => !appended.duplicate,
        Err(AppendError::OutOfOrderSequence { .. }) => false,
        Err(other) => panic!("{other}"),
    }
}

/// Returns a copy of a log whose cleaner has kept the first of an expired producer's three batches.
async fn copy_of_cleaned_log(host: &SimHost) -> Log {
    let leader = Log::open(host).await;
    for (sequence, key) in [(0, 0), (1, 1), (2, 1)] {
        write(&leader, EXPIRED, sequence, key).await;
    }
    (leader.write(&[replicas::entry(1, Some("newer".into()))], Writer::default())).await;
    leader.shard.flush_all().await.expect("written");
    let mut state = leader.partition.with_state(LogState::clone);
    leader.shard.release(&state.key).await.expect("released");
    state.producers.expire(|_| i64::MAX);
    let leader = Log::add(&leader.shard, state);
    assert_eq!(leader.clean(pass()).await.expect("cleans").removed_records, 2);
    write(&leader, ACTIVE, 0, 2).await;
    let copy = Log::add(&leader.shard, LogState::new(key(1)));
    leader.replicate_to(&copy, Offset(5)).await;
    copy
}

#[test]
fn an_expired_producer_goes_on_after_batches_that_the_copy_never_saw() {
    for (epoch, restart) in [
        (0, "never"),
        (1, "never"),
        (0, "from the journal"),
        (0, "from a checkpoint"),
    ] {
        let check = async |copy: &Log| {
            assert!(!takes(copy, (EXPIRED, 0, 0)).await, "the copy has this batch");
            assert!(!takes(copy, (EXPIRED, 0, i32::MAX)).await, "this one is older");
            assert!(takes(copy, (EXPIRED, epoch, 3)).await, "restart: {restart}");
            assert!(!takes(copy, (EXPIRED, epoch, 5)).await, "its last batch is known now");
            assert!(
                !takes(copy, (ACTIVE, 0, 2)).await,
                "no batch was removed after its last one"
            );
        };
        let host = SimHost::new();
        let before = host.run(async {
            let copy = copy_of_cleaned_log(&host).await;
            match restart {
                "never" => check(&copy).await,
                "from a checkpoint" => copy.shard.close().await.expect("closes"),
                _ => {}
            }
        });
        before.expect("ends");
        if restart != "never" {
            let host = host.after_kill();
            let after = host.run(async { check(&replicas::open(&host, 2).await[1]).await });
            after.expect("ends");
        }
    }
}

#[test]
fn a_replica_that_cleans_its_own_log_still_refuses_a_gap() {
    let host = SimHost::new();
    let run = host.run(async {
        let log = Log::open(&host).await;
        for sequence in 0..3 {
            write(&log, ACTIVE, sequence, 0).await;
        }
        assert_eq!(log.clean(pass()).await.expect("cleans").removed_records, 2);
        assert!(!takes(&log, (ACTIVE, 0, 4)).await);
        assert!(takes(&log, (ACTIVE, 0, 3)).await);
    });
    run.expect("ends");
}
