//! One batch, from its first record until it is acknowledged or given up.

use std::{mem, sync::Arc, time::Instant};

use bytes::{Bytes, BytesMut};
use millrace_records::{
    kafka_batch::{ATTR_TRANSACTIONAL, BATCH_HEADER_LEN, BatchInfo},
    writer::{self, Envelope},
};
use millrace_wire::kafka::compression;

use super::{
    config::ProducerConfig,
    delivery::{BatchOutcome, Delivery, Receipt},
    record::Record,
};
use crate::{
    error::{Error, ProduceError},
    network::RequestId,
    typed::{Encode, TypeHeaders, ValueWriter},
};

/// Memory of a batch beside its buffers: itself, its outcome, and the allocator's share.
const OVERHEAD_BYTES: usize = 512;

/// A producer id with one of its epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) id: i64,
    pub(super) epoch: i16,
}

impl Identity {
    /// The identity of a producer without idempotence.
    pub(super) const NONE: Self = Self { id: -1, epoch: -1 };
}

/// The producer id, epoch and sequence number by which brokers recognize a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) identity: Identity,
    pub(super) sequence: i32,
}

impl Stamp {
    /// The stamp `count` records later. Sequence numbers begin again at 0 after the largest.
    pub(super) fn after(self, count: i32) -> Self {
        match self.identity {
            Identity::NONE => self,
            identity => Self {
                identity,
                sequence: self.sequence.wrapping_add(count) & i32::MAX,
            },
        }
    }
}

/// The state of a batch's latest attempt.
#[derive(Debug)]
pub(super) enum Attempt {
    Waiting,
    InFlight(RequestId),
    /// It is acknowledged, and waits for the batches before it.
    Written(Receipt),
    /// It has failed, and nothing is decided while other batches of the partition are in flight.
    Failed(Error),
}

/// Whether the log may have a batch that was not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Doubt {
    /// No attempt has written it.
    None,
    /// An attempt may have written it. The response to a retry with the same stamp decides.
    UntilRetry,
    /// An attempt may have written it, and OUT_OF_ORDER_SEQUENCE_NUMBER does not prove the
    /// opposite: it was split since, or the batch before it was given up in doubt.
    Lasting,
}

#[derive(Debug)]
pub(super) struct Batch {
    /// Counts the producer's batches. Halves keep it.
    pub(super) number: u64,
    /// Set by the first `advance` after its creation, so that appending needs no clock.
    pub(super) created: Option<Instant>,
    /// It takes more records.
    pub(super) is_open: bool,
    pub(super) stamp: Option<Stamp>,
    pub(super) attempt: Attempt,
    pub(super) doubt: Doubt,
    pub(super) outcome: Arc<BatchOutcome>,
    pub(super) count: i32,
    /// A bit for the slot of each handle that has records in it.
    pub(super) senders: u64,
    /// Memory that the ledger has counted for it, bytes.
    pub(super) charged_bytes: usize,
    /// Room for the header, then the uncompressed records. Empty while `sealed` has this buffer.
    plain: BytesMut,
    plain_len: usize,
    /// The batch as it is sent, and the memory that it holds in bytes.
    sealed: Option<(Bytes, usize)>,
    base_timestamp: i64,
    max_timestamp: i64,
}

impl Batch {
    pub(super) fn new(number: u64, mut buffer: BytesMut, outcome: Arc<BatchOutcome>, base_timestamp: i64) -> Self {
        buffer.resize(BATCH_HEADER_LEN, 0);
        Self {
            number,
            created: None,
            is_open: true,
            stamp: None,
            attempt: Attempt::Waiting,
            doubt: Doubt::None,
            outcome,
            count: 0,
            senders: 0,
            charged_bytes: 0,
            plain: buffer,
            plain_len: BATCH_HEADER_LEN,
            sealed: None,
            base_timestamp,
            max_timestamp: base_timestamp,
        }
    }

    /// Its size before compression, bytes.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.plain_len
    }

    #[inline]
    pub(super) fn memory_bytes(&self) -> usize {
        OVERHEAD_BYTES + self.plain.capacity() + self.sealed.as_ref().map_or(0, |(_, memory)| *memory)
    }

    /// Adds a record whose value is expected to have `value_len` bytes, and corrects that number.
    #[inline]
    pub(super) fn append<T, V: Encode<T> + ?Sized>(
        &mut self,
        record: &Record<'_, V>,
        timestamp: i64,
        value_len: &mut usize,
        bytes_max: usize,
    ) -> Result<Delivery, ProduceError> {
        // A record that failed or panicked has left bytes behind.
        self.plain.truncate(self.plain_len);
        let layout = V::DESCRIPTION.map(|description| description().id());
        let type_headers = record.value.and(V::FINGERPRINT).map(|it| TypeHeaders::new(it, layout));
        let envelope = Envelope {
            timestamp_delta: timestamp - self.base_timestamp,
            offset_delta: self.count,
            key: record.key,
            headers: record.all_headers(),
        };
        let write_value = |out: &mut BytesMut| record.value.map_or(Ok(()), |it| it.encode(ValueWriter::new(out)));
        let written = writer::append_in_place(
            &mut self.plain,
            &envelope,
            type_headers.as_ref().map_or((0, &[]), TypeHeaders::encoded),
            record.value.map(|_| *value_len),
            write_value,
        )
        .map_err(|error| ProduceError::Serialize {
            reason: error.to_string(),
        })?;
        let bytes = self.plain.len() - self.plain_len;
        if bytes > bytes_max {
            return Err(ProduceError::RecordTooLarge { bytes, max: bytes_max });
        }
        (*value_len, self.plain_len) = (written, self.plain.len());
        self.max_timestamp = self.max_timestamp.max(timestamp);
        self.count += 1;
        Ok(Delivery::new(&self.outcome, self.count - 1))
    }

    /// The batch as it is sent. It must have a stamp.
    pub(super) fn seal(&mut self, config: &ProducerConfig) -> Result<Bytes, ProduceError> {
        if let Some((sealed, _)) = &self.sealed {
            return Ok(sealed.clone());
        }
        self.plain.truncate(self.plain_len);
        let mut info = self.info();
        if config.transactional_id.is_some() {
            info.attributes |= ATTR_TRANSACTIONAL;
        }
        let mut out = match self.compressed(config)? {
            Some((codec, out)) => {
                info.attributes |= codec;
                out
            }
            None => mem::take(&mut self.plain),
        };
        writer::put_header(&mut out, &info);
        let memory = out.capacity();
        Ok(self.sealed.insert((out.freeze(), memory)).0.clone())
    }

    /// The codec and a compressed copy with room for the header, if that is smaller.
    fn compressed(&self, config: &ProducerConfig) -> Result<Option<(i16, BytesMut)>, ProduceError> {
        let Some((codec, level)) = config.compression.codec() else {
            return Ok(None);
        };
        let (header, records) = self.plain.split_at(BATCH_HEADER_LEN);
        let packed = compression::compress(codec, level, records).map_err(|error| ProduceError::Compress {
            reason: error.to_string(),
        })?;
        let is_smaller = packed.len() < records.len();
        Ok(is_smaller.then(|| (codec, Bytes::from([header, &packed].concat()).into())))
    }

    fn info(&self) -> BatchInfo {
        let Stamp { identity, sequence } = self.stamp.expect("a batch gets its stamp before it is sent");
        BatchInfo {
            attributes: 0,
            last_offset_delta: self.count - 1,
            base_timestamp: self.base_timestamp,
            min_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
            producer_id: identity.id,
            producer_epoch: identity.epoch,
            base_sequence: sequence,
            record_count: self.count,
        }
    }

    /// Gets the buffer back. That copies it only if a connection still holds it.
    fn unseal(&mut self) {
        if let Some((sealed, _)) = self.sealed.take()
            && self.plain.is_empty()
        {
            self.plain = sealed.into();
        }
    }

    /// Makes it a batch that was never sent. The log must not have it.
    pub(super) fn remove_stamp(&mut self) {
        self.unseal();
        (self.stamp, self.doubt) = (None, Doubt::None);
    }

    /// Two batches with its records and sequence numbers. It must have a stamp and several records.
    pub(super) fn halves(&mut self, partition: i32) -> [Self; 2] {
        self.unseal();
        let (info, at) = (self.info(), self.count / 2);
        [0..at, at..self.count].map(|range| {
            let outcome = Arc::new(BatchOutcome::new(partition));
            let mut half = Self::new(self.number, BytesMut::new(), outcome, self.base_timestamp);
            (half.created, half.is_open, half.count) = (self.created, false, range.end - range.start);
            half.senders = self.senders;
            half.stamp = self.stamp.map(|stamp| stamp.after(range.start));
            if self.doubt != Doubt::None {
                half.doubt = Doubt::Lasting;
            }
            let copied = writer::copy_records(&mut half.plain, &self.plain[BATCH_HEADER_LEN..], &info, range);
            half.max_timestamp = copied.expect("the producer has encoded these records");
            half.plain_len = half.plain.len();
            half
        })
    }

    /// Its outcome, and its buffer unless a connection still holds that.
    pub(super) fn into_parts(self) -> (Arc<BatchOutcome>, Option<BytesMut>) {
        let buffer = match self.sealed {
            Some((sealed, _)) if self.plain.is_empty() => sealed.try_into_mut().ok(),
            _ => Some(self.plain),
        };
        (self.outcome, buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_numbers_begin_again_after_the_largest() {
        let identity = Identity { id: 1, epoch: 0 };
        let after = |sequence, count| Stamp { identity, sequence }.after(count).sequence;
        assert_eq!([after(5, 3), after(i32::MAX, 1), after(i32::MAX - 1, 4)], [8, 0, 2]);
    }
}
