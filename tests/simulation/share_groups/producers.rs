//! What share groups consume: plain records, transactions, and partitions that lose records.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use futures_lite::future;
use millrace_broker::partitions;
use millrace_engine::{
    PartitionKey,
    host::Host,
    kafka_batch::{self, Marker, NewRecord, Outcome},
};
use millrace_records::Record;

use super::ClientsShared;
use crate::{
    cluster::Member,
    logs::{self, leader_epoch},
    node::{MIN_INSYNC, PARTITIONS, TABLE, TOPIC_NAME, key},
    requests::{self, PRODUCE},
    wire::{PATIENCE_MS, To},
};

/// The partition that has transactions, and the one whose oldest records are deleted.
const TRANSACTIONAL: u32 = 0;
const EXPIRING: u32 = 2;
const ABORTED: &str = "aborted";

/// Whether a record is of a transaction that its producer aborts.
pub(super) fn is_aborted(record: &Record) -> bool {
    record
        .value
        .as_ref()
        .is_some_and(|value| value.starts_with(ABORTED.as_bytes()))
}

fn new_records(shared: &ClientsShared, prefix: &str) -> Vec<NewRecord> {
    let wire = &shared.wire;
    let record = |_| NewRecord {
        key: Some(wire.below(8).to_string().into()),
        value: Some(format!("{prefix}{:.<160}", shared.ledger.borrow_mut().event()).into()),
        timestamp: wire.now(),
    };
    (0..=wire.below(6)).map(record).collect()
}

async fn send(shared: &ClientsShared, key: PartitionKey, batch: Bytes) -> bool {
    let produce = requests::produce([(key, batch)], PATIENCE_MS as i32);
    let response = shared.wire.request(To::Leader(key), PRODUCE, &produce).await;
    response.is_some_and(|response| requests::produced(&response, key).is_ok())
}

/// Starts the producers. The channel closes when their last appends have ended.
pub(super) fn start(shared: &Rc<ClientsShared>) -> flume::Receiver<()> {
    let (running, ended) = flume::bounded(0);
    let both = future::zip(write_plainly(Rc::clone(shared)), write_transactions(Rc::clone(shared)));
    shared.wire.spawn(async move {
        both.await;
        drop(running);
    });
    ended
}

async fn write_plainly(shared: Rc<ClientsShared>) {
    let wire = &shared.wire;
    while wire.now() < shared.produces_until.get() {
        let key = match wire.below(u64::from(PARTITIONS) + 1) as u32 {
            PARTITIONS => TABLE,
            partition => key(partition),
        };
        // Whether it was written shows in the end.
        send(
            &shared,
            key,
            kafka_batch::build(&new_records(&shared, ""), (-1, -1, -1)),
        )
        .await;
        if key.partition == EXPIRING {
            delete_oldest(&shared, key);
        }
        wire.sleep(wire.below(10)).await;
    }
}

/// Deletes about as many records as were written, so the log start offset now and then overtakes
/// the workers.
fn delete_oldest(shared: &Rc<ClientsShared>, key: PartitionKey) {
    let Some(start) = shared.wire.cluster.log_start(key) else {
        return;
    };
    let start = start + 1 + shared.wire.below(5) as i64;
    let mut ledger = shared.ledger.borrow_mut();
    let below = ledger.deleted_below.entry(key).or_default();
    *below = start.max(*below);
    let wire = Rc::clone(&shared.wire);
    shared.wire.host.spawn(async move {
        requests::delete_records(&wire, To::Leader(key), (TOPIC_NAME, key.partition), start).await;
    });
}

/// Writes its batches and markers inside the leader, since the transaction coordinator has histories of its own.
async fn write_transactions(shared: Rc<ClientsShared>) {
    let (wire, key, mut epoch) = (&shared.wire, key(TRANSACTIONAL), 0);
    while wire.now() < shared.produces_until.get() {
        let (outcome, prefix) = [(Outcome::Commit, ""), (Outcome::Abort, ABORTED)][wire.below(2) as usize];
        let batch = kafka_batch::build_transactional(&new_records(&shared, prefix), (1, epoch, 0));
        let append = |member| logs::append(member, key, batch.clone());
        while !matches!(wire.inside(To::Leader(key), PATIENCE_MS, append).await, Some(Ok(_))) {
            wire.sleep(15).await;
        }
        wire.sleep(wire.below(60)).await;
        epoch += 1;
        let marker = Marker {
            producer_id: 1,
            producer_epoch: epoch,
            coordinator_epoch: 0,
            outcome,
            bumps_epoch: true,
        };
        let mark = move |member: Member| async move {
            let (epoch, patience) = (leader_epoch(&member, key), Duration::from_millis(PATIENCE_MS));
            let request = partitions::AppendRequest::marker(key, epoch, marker, MIN_INSYNC);
            let appended = request.submit(&member.replication);
            appended.await?.committed_within(&member.context.host, patience).await
        };
        while !matches!(wire.inside(To::Leader(key), PATIENCE_MS, mark).await, Some(Ok(()))) {
            wire.sleep(15).await;
        }
        wire.sleep(wire.below(60)).await;
    }
}
