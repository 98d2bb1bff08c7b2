//! The payloads of [`Channel::Registry`](crate::replication::calls::Channel::Registry).

use millrace_engine::{LeaderEpoch, Offset};
use rkyv::{Archive, Deserialize, Serialize};

use crate::replication::calls::PAYLOAD_MAX;

/// Bytes of batches in one payload.
pub const BATCH_BYTES_MAX: usize = PAYLOAD_MAX - 1024;

/// The end of what a reader has.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct End {
    pub(super) offset: Offset,
    /// That of the record before `offset`. A log that was cut may have other records at the same offsets.
    pub(super) epoch: LeaderEpoch,
}

impl Default for End {
    fn default() -> Self {
        Self {
            offset: Offset(0),
            epoch: LeaderEpoch::NONE,
        }
    }
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(super) enum LogRequest {
    /// Committed batches, without the first `skipped_bytes`, which earlier pieces have brought.
    Read { after: End, skipped_bytes: u32 },
    /// Appends the batch only if the log ends at `after`.
    Append { after: End, batch: Vec<u8> },
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(super) enum Response {
    Read(Piece),
    /// The batch is committed.
    Appended(End),
    /// The log lacks records that the reader has.
    Diverged,
    /// Nothing was read or appended.
    Failed {
        reason: String,
        /// Another attempt within seconds is unlikely to succeed.
        is_lasting: bool,
    },
    /// The batch is in the log, and may be committed later.
    Unconfirmed {
        reason: String,
    },
}

/// Whole batches, or a part of one that exceeds [`BATCH_BYTES_MAX`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(super) struct Piece {
    pub(super) bytes: Vec<u8>,
    /// Bytes of all pieces together.
    pub(super) total_bytes: u32,
    /// The end of the last batch.
    pub(super) end: End,
    /// No committed record follows.
    pub(super) is_last: bool,
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;

    use millrace_cluster::metadata::record::encode;

    use super::*;

    #[test]
    fn payloads_keep_the_bytes_of_level_21() {
        let after = End {
            offset: Offset(7),
            epoch: LeaderEpoch(3),
        };
        let requests = [
            LogRequest::Read {
                after,
                skipped_bytes: 5,
            },
            LogRequest::Append {
                after,
                batch: vec![1, 2],
            },
        ];
        let responses = [
            Response::Read(Piece {
                bytes: vec![1, 2],
                total_bytes: 9,
                end: after,
                is_last: true,
            }),
            Response::Appended(after),
            Response::Diverged,
            Response::Failed {
                reason: "why".into(),
                is_lasting: true,
            },
            Response::Unconfirmed { reason: "why".into() },
        ];
        let mut lines = String::new();
        for payload in requests.iter().map(encode).chain(responses.iter().map(encode)) {
            payload.iter().for_each(|byte| _ = write!(lines, "{byte:02x}"));
            lines.push('\n');
        }
        assert_eq!(lines, include_str!("golden/level_21.txt"));
    }
}
