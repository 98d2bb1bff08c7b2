//! The marker that ends a transaction on one partition, and Kafka's control batch for it.
//!
//! ```text
//! key: version i16 │ type i16 (0 abort, 1 commit)      value: version i16 │ coordinatorEpoch i32
//! ```
//! Source: Kafka protocol guide, "Control Batches".

use bytes::Bytes;

use crate::{
    error::{BatchError, invalid},
    kafka_batch::{self, ATTR_CONTROL, ATTR_TRANSACTIONAL, BATCH_HEADER_LEN},
    stored,
    writer::BatchWriter,
};

/// How a transaction ends.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Outcome {
    /// Its records are hidden from `read_committed` consumers.
    Abort,
    /// Its records become visible to them.
    Commit,
}

/// Ends a producer's open transaction on one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Marker {
    /// The producer.
    pub producer_id: i64,
    /// Its epoch from this marker on.
    pub producer_epoch: i16,
    /// Leader epoch of the coordinator that decided, which fences earlier coordinators.
    pub coordinator_epoch: i32,
    /// The decision.
    pub outcome: Outcome,
    /// Whether the transaction used protocol version 2 (KIP-890), so that `producer_epoch` is above
    /// the epoch of its records. This is not stored.
    pub bumps_epoch: bool,
}

impl Marker {
    /// The control batch, with this timestamp in ms.
    #[must_use]
    pub fn to_batch(&self, timestamp: i64) -> Bytes {
        let key = [0, 0, 0, u8::from(self.outcome == Outcome::Commit)];
        let value = [&[0, 0][..], &self.coordinator_epoch.to_be_bytes()];
        let mut batch = BatchWriter::new(timestamp, 17).with_attributes(ATTR_TRANSACTIONAL | ATTR_CONTROL);
        batch.push(timestamp, Some(&key), Some(value), &[]);
        batch.finish((self.producer_id, self.producer_epoch, -1))
    }

    /// The marker in a stored batch, with `bumps_epoch` false. `None` for a batch of data, and for a
    /// control batch that compaction has emptied.
    ///
    /// # Errors
    /// [`BatchError`] if the control batch is malformed, or is not a transaction's marker.
    pub fn from_batch(batch: &[u8]) -> Result<Option<Self>, BatchError> {
        let info = kafka_batch::header(batch)?;
        if !info.is_control() {
            return Ok(None);
        }
        let records = batch.get(BATCH_HEADER_LEN..).unwrap_or_default();
        let Some(record) = stored::records(records, &info).next().transpose()? else {
            return Ok(None);
        };
        // As in Kafka, later versions may only add fields.
        let outcome = match record.key {
            Some([_, _, 0, 0, ..]) => Outcome::Abort,
            Some([_, _, 0, 1, ..]) => Outcome::Commit,
            _ => return Err(invalid("a control record is neither a commit nor an abort")),
        };
        let Some(&[_, _, a, b, c, d, ..]) = record.value else {
            return Err(invalid("a marker has no coordinator epoch"));
        };
        Ok(Some(Self {
            producer_id: info.producer_id,
            producer_epoch: info.producer_epoch,
            coordinator_epoch: i32::from_be_bytes([a, b, c, d]),
            outcome,
            bumps_epoch: false,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::writer::{NewRecord, build_transactional};

    #[test]
    fn a_marker_has_the_bytes_of_the_protocol() {
        for (outcome, kind) in [(Outcome::Abort, 0), (Outcome::Commit, 1)] {
            let marker = Marker {
                producer_id: 7,
                producer_epoch: 3,
                coordinator_epoch: 0x0102_0304,
                outcome,
                bumps_epoch: false,
            };
            let batch = marker.to_batch(1000);
            let record = [32, 0, 0, 0, 8, 0, 0, 0, kind, 12, 0, 0, 1, 2, 3, 4, 0];
            assert_eq!(batch[BATCH_HEADER_LEN..], record);
            let (info, len) = stored::parse(&batch).expect("sound");
            assert_eq!((len, info.attributes, info.base_sequence), (78, 0x30, -1));
            assert_eq!(Marker::from_batch(&batch), Ok(Some(marker)));
            assert!(kafka_batch::parse(&batch).is_err(), "no client may send it");
        }
    }

    #[test]
    fn a_transactional_batch_is_no_marker() {
        let batch = build_transactional(&[NewRecord::default()], (7, 3, 0));
        let (info, _) = kafka_batch::parse(&batch).expect("sound");
        assert_eq!((info.attributes, info.producer_id, info.producer_epoch), (0x10, 7, 3));
        assert_eq!(Marker::from_batch(&batch), Ok(None));
    }
}
