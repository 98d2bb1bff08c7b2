//! What share groups consume: plain records, transactions, and partitions that lose records.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use futures_lite::future;
use millrace::replication::partition_operations;
use millrace_engine::{
    PartitionKey,
    disk::sim::SimRng,
    kafka_batch::{self, Marker, NewRecord, Outcome},
};
use millrace_records::Record;

use super::Shared;
use crate::{
    clients,
    cluster::Member,
    logs::{self, leader_epoch},
    node::{MIN_INSYNC, PARTITIONS, TABLE, key},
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

fn new_records(shared: &Shared, prefix: &str) -> Vec<NewRecord> {
    let wire = &shared.wire;
    let record = |_| NewRecord {
        key: Some(wire.below(8).to_string().into()),
        value: Some(format!("{prefix}{:.<160}", shared.ledger.borrow_mut().event()).into()),
        timestamp: wire.now(),
    };
    (0..=wire.below(6)).map(record).collect()
}

async fn send(shared: &Shared, key: PartitionKey, batch: Bytes) -> bool {
    let append = move |member| logs::append(member, key, batch.clone());
    matches!(
        shared.wire.ask_once(To::Leader(key), PATIENCE_MS, append).await,
        Some(Ok(_))
    )
}

/// Starts producers that write for so long. The result waits until their last appends have ended.
pub(super) fn start(shared: &Rc<Shared>, ms: i64) -> impl Future<Output = ()> + use<> {
    let (until, (running, ended)) = (shared.wire.now() + ms, flume::bounded::<()>(0));
    let both = future::zip(
        write_plainly(Rc::clone(shared), until),
        write_transactions(Rc::clone(shared), until),
    );
    shared.wire.spawn(async move {
        both.await;
        drop(running);
    });
    let shared = Rc::clone(shared);
    async move {
        _ = ended.recv_async().await;
        // The last append may have had no response.
        shared.wire.sleep(50).await;
    }
}

async fn write_plainly(shared: Rc<Shared>, until: i64) {
    let wire = &shared.wire;
    while wire.now() < until {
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
fn delete_oldest(shared: &Shared, key: PartitionKey) {
    let mut rng = SimRng::new(shared.wire.below(u64::MAX));
    if let Some(leader) = shared.wire.cluster.leader(key)
        && let Some(start) = clients::delete_records(&leader.replication, key.partition, &mut rng)
    {
        let mut ledger = shared.ledger.borrow_mut();
        let below = ledger.deleted_below.entry(key).or_default();
        *below = start.max(*below);
    }
}

/// Writes its markers itself, since the transaction coordinator has histories of its own.
async fn write_transactions(shared: Rc<Shared>, until: i64) {
    let (wire, key, mut epoch) = (&shared.wire, key(TRANSACTIONAL), 0);
    while wire.now() < until {
        let (outcome, prefix) = [(Outcome::Commit, ""), (Outcome::Abort, ABORTED)][wire.below(2) as usize];
        let batch = kafka_batch::build_transactional(&new_records(&shared, prefix), (1, epoch, 0));
        while !send(&shared, key, batch.clone()).await {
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
            let appended = partition_operations::append_marker(&member.replication, key, epoch, marker, MIN_INSYNC);
            appended.await?.committed_within(&member.context.host, patience).await
        };
        while !matches!(wire.ask_once(To::Leader(key), PATIENCE_MS, mark).await, Some(Ok(()))) {
            wire.sleep(15).await;
        }
        wire.sleep(wire.below(60)).await;
    }
}
