//! Finds the batches of a set-aside entry that their producers have sent again.
//!
//! Invariant: a batch counts as retried only if the leader returns a committed batch with the same producer, sequence
//! number and bytes, of a later leader epoch. The original batch does not count, because the leader may have it only in
//! a cache of a damaged object.

use std::collections::HashMap;

use bytes::{Buf, Bytes};
use bytestring::ByteString;
use millrace_cli_common::requests::rights::{Operation, check_right};
use millrace_cli_common::requests::{Cluster, attempts::Attempts, cluster::PATIENCE};
use millrace_client::requests::{
    ClientError,
    terminal::{self, escaped},
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        FetchRequest,
        fetch::{FetchPartition, FetchTopic},
    },
};
use millrace_records::{fetched, kafka_batch::BatchInfo};

/// Bytes of the log that are searched. Producers send their retries before any newer batch.
pub const SEARCH_BYTES_MAX: u64 = 256 << 20;
const FETCH_BYTES: i32 = 4 << 20;
/// The position of the leader epoch in a batch.
const LEADER_EPOCH_AT: usize = 12;
/// The last version of Fetch that names its topics.
const FETCH_VERSION: i16 = 12;

/// What a batch and its retry have in common.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Identity {
    producer_id: i64,
    producer_epoch: i16,
    base_sequence: i32,
    records: Bytes,
}

impl Identity {
    /// Without a producer id, equal batches may be separate events. A transaction may end differently in the log.
    fn of(info: &BatchInfo, records: Bytes) -> Option<Self> {
        (info.producer_id >= 0 && !info.is_transactional() && !info.is_control()).then_some(Self {
            producer_id: info.producer_id,
            producer_epoch: info.producer_epoch,
            base_sequence: info.base_sequence,
            records,
        })
    }
}

struct Batch {
    identity: Option<Identity>,
    leader_epoch: i32,
    end_offset: i64,
    bytes: Bytes,
}

impl Batch {
    /// Takes the first batch, unless that is incomplete or damaged.
    fn take(unread: &mut Bytes) -> Option<Self> {
        let mut rest = unread.clone();
        let (base_offset, info, records) = fetched::take_batch(&mut rest).ok()??;
        let bytes = unread.split_to(unread.len() - rest.len());
        Some(Self {
            identity: Identity::of(&info, records),
            leader_epoch: (&bytes[LEADER_EPOCH_AT..]).get_i32(),
            end_offset: base_offset.saturating_add(i64::from(info.last_offset_delta) + 1),
            bytes,
        })
    }
}

/// Returns `entry` without the batches that the partition has again from `offset` on. All bytes from the first damage
/// on stay. A search that does not cover the partition says so on standard error.
///
/// # Errors
/// The partition cannot be read.
pub fn without_retried(
    cluster: &mut Cluster,
    topic: &ByteString,
    partition: i32,
    mut offset: i64,
    mut entry: Bytes,
) -> Result<Bytes, ClientError> {
    let mut batches = Vec::from_iter(std::iter::from_fn(|| Batch::take(&mut entry)));
    let with_epoch = |batch: &Batch| Some((batch.identity.clone()?, batch.leader_epoch));
    let mut missing: HashMap<Identity, i32> = batches.iter().filter_map(with_epoch).collect();
    let mut searched = 0;
    while !missing.is_empty() {
        let from = offset;
        let mut unread = fetch(cluster, topic, partition, from)?;
        if unread.is_empty() {
            break;
        }
        searched += unread.len() as u64;
        while let Some(batch) = Batch::take(&mut unread) {
            offset = batch.end_offset;
            if let Some(identity) = &batch.identity
                && missing.get(identity).is_some_and(|epoch| *epoch < batch.leader_epoch)
            {
                missing.remove(identity);
            }
        }
        if offset <= from || searched >= SEARCH_BYTES_MAX {
            terminal::tell(format_args!(
                "{}-{partition} is searched for retries only below offset {offset}",
                escaped(topic)
            ));
            break;
        }
    }
    batches.retain(|batch| {
        batch
            .identity
            .as_ref()
            .is_none_or(|identity| missing.contains_key(identity))
    });
    let pieces = batches.into_iter().map(|batch| batch.bytes).chain([entry]);
    Ok(Vec::from_iter(pieces).concat().into())
}

/// Committed batches from `offset` on. There are none at the end of the partition.
fn fetch(cluster: &mut Cluster, topic: &ByteString, partition: i32, offset: i64) -> Result<Bytes, ClientError> {
    let name = format!("{topic}-{partition}");
    let state = cluster.partition(topic, partition)?;
    ClientError::check_about(&name, state.error_code, None)?;
    let wanted = FetchPartition {
        partition,
        fetch_offset: offset,
        partition_max_bytes: FETCH_BYTES,
        ..Default::default()
    };
    let request = FetchRequest {
        topics: vec![FetchTopic {
            topic: topic.clone(),
            partitions: vec![wanted],
            ..Default::default()
        }],
        ..Default::default()
    };
    let mut attempts = Attempts::new(PATIENCE);
    loop {
        let response = cluster.broker(state.leader_id)?.call(FETCH_VERSION, &request)?;
        ClientError::check_about(&name, response.error_code, None)?;
        if let Some(found) = response.responses.into_iter().flat_map(|topic| topic.partitions).next() {
            if found.error_code == ResponseError::OffsetOutOfRange.code() {
                return Err(ClientError::Refused(format!(
                    "{name} has no offset {offset}, so its retries are unknown"
                )));
            }
            check_right(&name, found.error_code, Operation::Read)?;
            let records = found.records.unwrap_or_default();
            if !records.is_empty() || offset >= found.high_watermark {
                return Ok(records);
            }
        }
        // A response is empty while a quota holds the client back, or while the leader reads the object store.
        if !attempts.wait_next() {
            return Err(ClientError::Refused(format!(
                "the leader of {name} returns no records at offset {offset}: try again later"
            )));
        }
    }
}
