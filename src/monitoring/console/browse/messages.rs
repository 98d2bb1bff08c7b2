//! The request from the node that serves a page to a leader's node, and its response. Both travel
//! as JSON, so a later build may add fields that have a default.

use std::{collections::BTreeSet, net::IpAddr};

use millrace_client::requests::key_search::Evidence;
use serde::{Deserialize, Serialize};

use super::{Start, merge::Rank, record::Record};

/// Most partitions in one request. Their cursor has up to 60,000 characters, and a URL 65,534.
pub const PARTITIONS_MAX: usize = 5_000;
/// Most records in one response.
pub(crate) const RECORDS_MAX: usize = 200;
/// Most bytes of the text or the key of a search.
pub(crate) const TEXT_BYTES_MAX: usize = 1_000;
/// The feature level from which all nodes know [`Task::FindKey`], [`Task::CountKeys`] and `as_shown`.
pub(crate) const KEYS_LEVEL: u16 = 25;

/// A request for records of the partitions that one node leads.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Question {
    /// The user who requests the records.
    pub reader: ReadingUser,
    /// The topic's id.
    pub topic: [u8; 16],
    /// Whether records of open and aborted transactions are left out.
    pub is_committed: bool,
    /// What to do.
    pub task: Task,
    /// Most entries, up to [`RECORDS_MAX`].
    pub limit: usize,
    /// The partitions, and where to start in each.
    pub partitions: Vec<(u32, Start)>,
}

/// A user of the console.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ReadingUser {
    /// `None` if they have not logged in.
    pub user: Option<String>,
    /// Their address.
    pub host: IpAddr,
    /// The node that serves them the page.
    pub node: i32,
}

/// Which records are wanted.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum Task {
    /// The oldest from the start on.
    Forward,
    /// The newest before the start.
    Backward,
    /// The newest from the start on.
    Tail,
    /// Those from the start on that contain a text.
    Search {
        /// The text.
        text: String,
        /// Searched bytes after which the step ends.
        bytes_max: u64,
        /// Whether records also match if they only look like the text on the page.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        as_shown: bool,
    },
    /// Those from the start on that have a key.
    FindKey {
        /// The key, as its user has written it.
        key: String,
        /// The topic's partitions, as the asking node knows them.
        partition_count: u32,
        /// The partitions to search. Of others, only the first records are read. `None` for all.
        only: Option<BTreeSet<u32>>,
        /// Searched bytes after which the step ends.
        bytes_max: u64,
    },
    /// None, but the counts of the keys from the start on.
    CountKeys {
        /// Bytes of records that the partitions share.
        bytes_max: u64,
    },
}

/// An [`Evidence`] as it travels.
#[derive(Serialize, Deserialize, Clone, Copy, Debug)]
pub(crate) struct KeyEvidence {
    misplaced: [Option<(u32, i64)>; 3],
    has_decoded_keys: bool,
}

impl From<Evidence> for KeyEvidence {
    fn from(evidence: Evidence) -> Self {
        Self {
            misplaced: evidence.misplaced,
            has_decoded_keys: evidence.has_decoded_keys,
        }
    }
}

impl From<KeyEvidence> for Evidence {
    fn from(evidence: KeyEvidence) -> Self {
        Self {
            misplaced: evidence.misplaced,
            has_decoded_keys: evidence.has_decoded_keys,
        }
    }
}

/// What a node has read.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct Answer {
    /// Those of one partition are in the order in which they were read.
    pub entries: Vec<RecordOrGap>,
    /// The first rank for which there was no room.
    pub cutoff: Option<Rank>,
    /// The partitions whose offsets are known.
    pub spans: Vec<Span>,
    /// The partitions that were not read as far as wanted, and why.
    pub problems: Vec<(u32, String)>,
    /// Bytes that were read, counted after decompression.
    pub bytes: u64,
    /// Records that were searched.
    pub records: u64,
}

/// The offsets of a partition.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bounds {
    /// Log start offset.
    pub log_start: i64,
    /// High watermark.
    pub high_watermark: i64,
    /// Last stable offset.
    pub last_stable_offset: i64,
}

impl Bounds {
    /// The offset after the last record that a reader may see.
    #[must_use]
    pub fn end(&self, is_committed: bool) -> i64 {
        let end = match is_committed {
            true => self.last_stable_offset,
            false => self.high_watermark,
        };
        end.max(self.log_start)
    }
}

/// How far a partition was read.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span {
    /// The partition.
    pub partition: u32,
    /// Its offsets before the first read.
    pub bounds: Bounds,
    /// `None` if the next request has to start as this one did.
    pub walk: Option<Walk>,
}

/// Two positions in a partition, each of them just before the record with that offset.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct Walk {
    /// The offset that the request's [`Start`] resolved to.
    pub start: i64,
    /// Where reading resumes. [`Task::Tail`] moves it from the end towards `start`.
    pub reached: i64,
}

/// A record, or offsets whose records cannot be read.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct RecordOrGap {
    /// Where it is.
    pub place: Place,
    /// The record, or why there is none.
    pub content: Result<Record, String>,
}

impl RecordOrGap {
    /// About the bytes that it takes in memory.
    #[must_use]
    pub(crate) fn weight(&self) -> usize {
        size_of::<Self>() + self.content.as_ref().map_or_else(String::len, Record::text_bytes)
    }
}

/// The place of an [`RecordOrGap`].
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct Place {
    /// Its partition.
    pub partition: u32,
    /// Its first offset.
    pub first_offset: i64,
    /// Its last offset, which for a record is the first.
    pub last_offset: i64,
    /// Its timestamp, ms.
    pub timestamp: i64,
}
