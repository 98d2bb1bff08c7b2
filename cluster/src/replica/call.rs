//! Frames of calls: requests with a response, from any shard to the shard that leads a partition,
//! or to a node. Each [`CallKind`] defines its own payloads.
//!
//! ```text
//! ┌─────────────┬────────────────────────┬─────────┐
//! │ length, 4 B │ Call or Reply, archive │ payload │
//! └─────────────┴────────────────────────┴─────────┘
//! ```

// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

use bytes::Bytes;
use millrace_engine::{LeaderEpoch, ShardId};
use rkyv::{Archive, Deserialize, Serialize};

use super::message::Key;
use crate::metadata::record::{self, DecodeError};

/// Largest request or response, bytes.
pub const PAYLOAD_MAX: usize = 1 << 20;
/// Largest frame, bytes: a payload, and ample room for its header.
pub const FRAME_MAX: usize = PAYLOAD_MAX + 1024;

/// Which handler a call is for.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CallKind {
    /// To a transaction's coordinator: add a partition to the transaction, or verify that it has it.
    Enlist,
    /// To a partition of a transaction: append the marker that ends it.
    Marker,
    /// From a replica to its leader: how far it has compacted its log.
    Cleaned,
    /// To a share coordinator: read or change the state of share partitions.
    ShareState,
    /// To a partition that share groups consume: drop cached state, or tell the end offset.
    ShareLeader,
    /// To a partition of a dead-letter topic: append a batch.
    DeadLetters,
    /// To a node, for the console: its cores and replicas.
    ConsoleState,
    /// To a node, for the console: the groups and transactions that it coordinates.
    ConsoleGroups,
    /// To a node, for the console: records of partitions that it leads.
    ConsoleRecords,
    /// To a node, for the scrubber: sound batches for a damaged segment.
    Scrub,
}

impl CallKind {
    /// Whether the call is for a node as a whole. Its partition's index then numbers a channel of this kind.
    #[must_use]
    pub const fn is_for_nodes(self) -> bool {
        matches!(
            self,
            Self::ConsoleState | Self::ConsoleGroups | Self::ConsoleRecords | Self::Scrub
        )
    }
}

/// The header of a request.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct Call {
    /// Unique in its stream. The reply repeats it, because replies come in any order.
    pub id: u64,
    /// The handler.
    pub kind: CallKind,
    /// The partition whose leader is called.
    pub key: Key,
    /// Its leader epoch, as the caller knows it.
    pub epoch: LeaderEpoch,
}

/// The header of a response.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reply {
    /// The id of the call.
    pub id: u64,
    /// `None` if the payload is the handler's response.
    pub refusal: Option<CallRefusal>,
}

/// Why a call has no response.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum CallRefusal {
    /// The node does not lead the partition.
    NotLeader,
    /// Another shard of the node has the partition.
    Elsewhere {
        /// That shard.
        shard: ShardId,
    },
    /// The shard has no handler for this kind.
    NotServed,
    /// The shard is handling as many calls of this kind as it may.
    Busy,
    /// The handler's response is larger than [`PAYLOAD_MAX`].
    TooLarge {
        /// Size of the response.
        bytes: u64,
    },
}

fn join(head: &[u8], payload: Bytes) -> Vec<Bytes> {
    let len = u32::try_from(head.len()).expect("an archive of fixed size");
    vec![[&len.to_le_bytes(), head].concat().into(), payload]
}

fn split(frame: &Bytes) -> Result<(&[u8], Bytes), DecodeError> {
    let short = || DecodeError::new("a call's frame that ends too early");
    let (len, rest) = frame.split_first_chunk::<4>().ok_or_else(short)?;
    let (head, payload) = (rest.split_at_checked(u32::from_le_bytes(*len) as usize)).ok_or_else(short)?;
    if payload.len() > PAYLOAD_MAX {
        return Err(DecodeError::new("a call's payload above the limit"));
    }
    // A copy: a slice would keep the stream's whole buffer alive while its handler waits.
    Ok((head, Bytes::copy_from_slice(payload)))
}

impl Call {
    /// The frame, in parts.
    #[must_use]
    pub fn encode(&self, request: Bytes) -> Vec<Bytes> {
        join(&record::encode(self), request)
    }

    /// Reads a frame: the call and its request.
    ///
    /// # Errors
    /// The frame is too short, its header is malformed, or its payload exceeds [`PAYLOAD_MAX`].
    pub fn decode(frame: &Bytes) -> Result<(Self, Bytes), DecodeError> {
        let (head, request) = split(frame)?;
        Ok((record::decode(head)?, request))
    }
}

impl Reply {
    /// The frame, in parts.
    #[must_use]
    pub fn encode(&self, response: Bytes) -> Vec<Bytes> {
        join(&record::encode(self), response)
    }

    /// Reads a frame: the reply and its response.
    ///
    /// # Errors
    /// The frame is too short, its header is malformed, or its payload exceeds [`PAYLOAD_MAX`].
    pub fn decode(frame: &Bytes) -> Result<(Self, Bytes), DecodeError> {
        let (head, response) = split(frame)?;
        Ok((record::decode(head)?, response))
    }
}
