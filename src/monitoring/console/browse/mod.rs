//! Reads records for the console. `../records/` drives these parts, of which only [`partitions`]
//! runs on a shard.
//!
//! [`partitions`] reads batches, and [`batches`] walks their records. [`sinks`] and [`merge`] keep
//! some, each as a [`record`] of text. [`messages`] carry them between nodes, and a [`cursor`] says
//! where the next request resumes. [`outcomes`] tells which records are not committed, and
//! [`decoding`] adds the JSON of keys and values that name their type.
//!
//! [`read`] and [`read_isolated`] are for other crates: they return the batches of a local
//! partition.

pub mod batches;
pub mod cursor;
pub(crate) mod decoding;
pub mod merge;
pub mod messages;
pub(crate) mod outcomes;
pub mod partitions;
pub mod record;
pub mod sinks;

use std::{net::IpAddr, rc::Rc};

use bytes::Bytes;
use bytestring::ByteString;
use millrace_broker::{
    kafka::{
        access,
        errors::Failure,
        fetch::reads::{Asked, Reads},
        handlers::list_offsets,
        service::{
            Service,
            sessions::{SessionPartition, Wanted},
        },
    },
    replication::partition_operations::Isolation,
};
use millrace_cluster::access::acl::{Operation, ResourceType};
use millrace_engine::{LeaderEpoch, Offset, log::Aborted};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        ListOffsetsRequest,
        list_offsets::{ListOffsetsPartition, ListOffsetsTopic},
    },
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Bytes of batches that are read at most, beyond the first batch.
const BYTES_MAX: usize = 1 << 20;

/// What ListOffsets takes for the first and the next offset.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

/// Where to begin.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// At this offset, or the next one that there is.
    Offset(i64),
    /// At the first record with this time or a later one, ms since 1970.
    Time(i64),
    /// So many records before the end.
    Last(i64),
}

/// Batches as they are stored.
#[derive(Debug)]
pub struct Found {
    /// Whole batches. The first one may begin before `from`.
    pub batches: Bytes,
    /// The first offset to show.
    pub from: i64,
    /// The first offset of the partition.
    pub log_start: i64,
    /// The offset after the last record that consumers see.
    pub high_watermark: i64,
}

/// What a `read_committed` reader has to know besides the batches.
#[derive(Debug)]
pub struct Decided {
    /// The last stable offset.
    pub last_stable_offset: i64,
    /// The aborted transactions among the batches; none under [`Isolation::Uncommitted`].
    pub aborted: Vec<Aborted>,
}

async fn offset_at(
    service: &Rc<Service>,
    (topic, partition): (&str, i32),
    timestamp: i64,
    isolation: Isolation,
) -> Result<i64, Failure> {
    let asked = ListOffsetsPartition {
        partition_index: partition,
        current_leader_epoch: -1,
        timestamp,
    };
    let request = ListOffsetsRequest {
        replica_id: -1,
        isolation_level: i8::from(isolation == Isolation::Committed),
        topics: vec![ListOffsetsTopic {
            name: ByteString::from(topic),
            partitions: vec![asked],
        }],
        ..Default::default()
    };
    let response = list_offsets::handle(service, 4, request).await;
    let answer = response.topics.first().and_then(|t| t.partitions.first());
    let answer = answer.ok_or_else(Failure::unknown_partition)?;
    match ResponseError::from_code(answer.error_code) {
        None => Ok(answer.offset),
        Some(error) => Err(Failure::new(error, format!("{error:?}"))),
    }
}

/// Reads some records of a partition that this node leads, if the user may read the topic.
///
/// # Errors
/// The user may not, or Kafka's errors of ListOffsets and Fetch.
pub async fn read(
    service: &Rc<Service>,
    reader: (Option<&str>, IpAddr),
    topic: &str,
    partition: i32,
    start: Start,
) -> Result<Found, Failure> {
    let read = read_isolated(service, reader, (topic, partition), start, Isolation::Uncommitted).await;
    read.map(|(found, _)| found)
}

/// As [`read`], at an isolation level.
///
/// # Errors
/// As [`read`].
pub async fn read_isolated(
    service: &Rc<Service>,
    reader: (Option<&str>, IpAddr),
    (topic, partition): (&str, i32),
    start: Start,
    isolation: Isolation,
) -> Result<(Found, Decided), Failure> {
    if !access::may(service, reader, Operation::Read, ResourceType::Topic, topic) {
        let reason = "an ACL must allow you to read this topic";
        return Err(Failure::new(ResponseError::TopicAuthorizationFailed, reason));
    }
    let offset_at = |timestamp| offset_at(service, (topic, partition), timestamp, isolation);
    let log_start = offset_at(EARLIEST).await?;
    let end = offset_at(LATEST).await?;
    let from = match start {
        Start::Offset(offset) => offset,
        Start::Last(count) => end.saturating_sub(count),
        Start::Time(time) => match offset_at(time.max(0)).await? {
            -1 => end,
            offset => offset,
        },
    };
    let from = from.clamp(log_start, end);
    let wanted = Wanted {
        offset: Offset(from),
        max_bytes: BYTES_MAX as i32,
        current_leader_epoch: LeaderEpoch::NONE,
        last_fetched_epoch: LeaderEpoch::NONE,
        told_high_watermark: Offset(-1),
        told_log_start: Offset(-1),
    };
    let partition = SessionPartition {
        topic: Rc::from(topic),
        topic_id: Uuid::nil(),
        partition,
    };
    let asked = Asked {
        by_id: false,
        followers: false,
        rack: None,
    };
    let mut reads = Reads::new(service, Rc::new(vec![(partition, wanted)]), asked).at(isolation);
    let (outcomes, _permit) = reads.read_within(BYTES_MAX).await;
    let given = outcomes.into_iter().next().ok_or_else(Failure::unknown_partition)??;
    let decided = Decided {
        last_stable_offset: given.last_stable.0,
        aborted: given.aborted,
    };
    let found = Found {
        batches: given.bytes,
        from,
        log_start,
        high_watermark: given.high_watermark.0,
    };
    Ok((found, decided))
}
