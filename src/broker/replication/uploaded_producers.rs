//! Finds the producers of uploaded records for a new leader that lacks those records, so that it knows their retries.

use std::collections::HashMap;

use bytes::Bytes;
use millrace_cluster::metadata::tier::Catalog;
use millrace_engine::{
    PartitionKey, ProducerId,
    format::batch::{Batch, BatchHeader, RecordKind},
    log::IN_FLIGHT,
};

use super::{Replication, services::Platform};
use crate::{
    error::BrokerError,
    tiering::reads::{RemoteError, format, names},
};

/// The bytes that are read, from the catalog's end backwards. A producer retries only its latest batches.
const BYTES_MAX: u64 = 32 << 20;
/// The batches that are remembered, as many as a leader hands to a follower.
const BATCHES_MAX: usize = 8_192;

/// The last uploaded batches that their producers may still retry, in order and without payloads. The search ends at a
/// damaged object.
///
/// # Errors
/// The store fails.
pub(super) async fn retriable<P: Platform>(
    replication: &Replication<P>,
    key: PartitionKey,
    catalog: &Catalog,
) -> Result<Vec<Batch>, BrokerError> {
    let remote = &replication.remote;
    let context = &replication.context;
    let mut latest = Vec::new();
    if remote.store().is_err() || !names::shares_store(&context.view().image, context.shared.node_id) {
        return Ok(latest);
    }
    let _turn = replication.read_back_turn.acquire(1).await;
    let mut wanted: HashMap<ProducerId, usize> = HashMap::new();
    let mut end = catalog.end;
    let mut read_bytes = 0;
    while end > catalog.start && read_bytes < BYTES_MAX && latest.len() < BATCHES_MAX {
        let download = async {
            match remote.chunk_at(key, catalog, end - 1).await? {
                Some((object, chunk)) if chunk.base < end => {
                    Ok(Some((remote.batches(key, &object, &chunk).await?, chunk)))
                }
                _ => Ok::<_, RemoteError>(None),
            }
        };
        let (bytes, chunk) = match download.await {
            Ok(Some(found)) => found,
            Ok(None) => break,
            Err(error) if error.is_damage() => {
                tracing::warn!(partition = %key, %error, below = %end, "the producers of earlier records stay unknown, so their retries are stored again");
                break;
            }
            Err(error) => return Err(error.with_reason()),
        };
        let batches: Vec<format::Served> = format::batches(&bytes).collect::<Result<_, _>>()?;
        for batch in batches.iter().rev().filter(|batch| batch.info.producer_id >= 0) {
            let wanted = wanted.entry(batch.info.producer_id).or_insert(IN_FLIGHT);
            if batch.info.is_control() {
                // A producer may reuse the sequence numbers of a transaction that has ended.
                *wanted = 0;
            } else if *wanted > 0 && latest.len() < BATCHES_MAX {
                *wanted -= 1;
                latest.push(without_payload(key, batch));
            }
        }
        end = chunk.base;
        read_bytes += chunk.bytes;
    }
    latest.reverse();
    Ok(latest)
}

fn without_payload(key: PartitionKey, batch: &format::Served) -> Batch {
    let header = BatchHeader {
        last_offset: batch.end - 1,
        producer_id: batch.info.producer_id,
        producer_epoch: batch.info.producer_epoch,
        base_sequence: batch.info.base_sequence,
        ..BatchHeader::marker(RecordKind::Batch, key, batch.base)
    };
    Batch {
        header,
        payload: Bytes::new(),
    }
}
