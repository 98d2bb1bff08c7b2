//! The records of a batch that the cleaner reads and rewrites.
//!
//! A batch of a few kilobytes may decompress to `decompress.max.bytes`. So only a small one is kept decompressed. A
//! large one is decompressed again for each look at it, one record at a time, and is compressed again in pieces.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    compaction::{Codecs, Packer},
    error::BatchError,
    format::batch::Batch,
    kafka_batch::{
        self, BATCH_HEADER_LEN, BatchInfo,
        rewrite::Rewriter,
        stored::{self, RecordsInPieces, StoredRecord},
    },
};

/// The most decompressed bytes of a batch that are kept. A batch of the default `max.message.bytes` seldom has more.
const KEPT_BYTES_MAX: usize = 4 << 20;
/// Bytes that are compressed at once.
const PIECE_BYTES: usize = 256 << 10;
/// Bytes by which a batch may grow when it is rewritten: the producer may have compressed it much
/// better than we do, and each consumer must hold it whole.
const GROWTH_MAX: usize = 8 << 20;
const GROWS_TOO_MUCH: BatchError = BatchError::Invalid {
    reason: "a batch grows too much when it is compressed again",
};

pub(super) struct OpenBatch {
    /// The batch's own header.
    pub(super) info: BatchInfo,
    codecs: Arc<dyn Codecs>,
    packed: Bytes,
    /// `None` if there are too many bytes to keep.
    plain: Option<Bytes>,
}

impl OpenBatch {
    pub(super) fn new(batch: &Batch, codecs: &Arc<dyn Codecs>) -> Result<Self, BatchError> {
        let info = kafka_batch::header(&batch.payload)?;
        let packed = batch.payload.slice(BATCH_HEADER_LEN..);
        let plain = match info.compression() {
            0 => Some(packed.clone()),
            codec => decompress_if_small(&**codecs, codec, &packed)?,
        };
        Ok(Self {
            info,
            codecs: Arc::clone(codecs),
            packed,
            plain,
        })
    }

    /// Shows the records in their order, up to the first error.
    pub(super) fn for_each(
        &self,
        mut visit: impl FnMut(StoredRecord<'_>) -> Result<(), BatchError>,
    ) -> Result<(), BatchError> {
        if let Some(plain) = &self.plain {
            return stored::records(plain, &self.info).try_for_each(|record| visit(record?));
        }
        let mut records = RecordsInPieces::new(&self.info);
        let mut take = |piece: &[u8]| records.push(piece, &mut visit);
        (self.codecs).decompress(self.info.compression(), &self.packed, &mut take)?;
        records.finish()
    }

    /// The header and the compressed records of a batch with the header `info`, and with the records that stay.
    pub(super) fn rewrite(
        &self,
        info: &BatchInfo,
        stays: &[bool],
        horizon: Option<i64>,
    ) -> Result<(BatchInfo, Bytes), BatchError> {
        let codec = info.compression();
        let packed_bytes_max = BATCH_HEADER_LEN + self.packed.len() + GROWTH_MAX;
        let mut rewriter = Rewriter::new(info, horizon, self.plain.as_ref().map_or(0, Bytes::len));
        if self.plain.is_some() {
            self.for_each_staying(stays, |record| {
                rewriter.push(record);
                Ok(())
            })?;
            let (info, records) = rewriter.finish();
            if codec == 0 {
                return Ok((info, records.into()));
            }
            return Ok((info, within(self.codecs.compress(codec, &records)?, packed_bytes_max)?));
        }
        let mut packer = self.codecs.packer(codec, self.rewritten_bytes(info, stays, horizon)?)?;
        self.for_each_staying(stays, |record| {
            if rewriter.pending_bytes() + record.fields.len() <= PIECE_BYTES {
                rewriter.push(record);
                return Ok(());
            }
            rewriter.push_head(record);
            pack(&mut *packer, &rewriter.take_pending(), packed_bytes_max)?;
            pack(&mut *packer, record.fields, packed_bytes_max)
        })?;
        let (info, pending) = rewriter.finish();
        pack(&mut *packer, &pending, packed_bytes_max)?;
        Ok((info, within(packer.finish()?, packed_bytes_max)?))
    }

    /// The length of the records of [`rewrite`](Self::rewrite) before they are compressed.
    fn rewritten_bytes(&self, info: &BatchInfo, stays: &[bool], horizon: Option<i64>) -> Result<usize, BatchError> {
        let mut rewriter = Rewriter::new(info, horizon, 0);
        let mut bytes = 0;
        self.for_each_staying(stays, |record| {
            rewriter.push_head(record);
            bytes += rewriter.take_pending().len() + record.fields.len();
            Ok(())
        })?;
        Ok(bytes)
    }

    fn for_each_staying(
        &self,
        stays: &[bool],
        mut visit: impl FnMut(&StoredRecord<'_>) -> Result<(), BatchError>,
    ) -> Result<(), BatchError> {
        let mut stays = stays.iter();
        self.for_each(|record| {
            if stays.next() == Some(&true) {
                visit(&record)
            } else {
                Ok(())
            }
        })
    }
}

fn within(packed: Bytes, bytes_max: usize) -> Result<Bytes, BatchError> {
    (packed.len() <= bytes_max).then_some(packed).ok_or(GROWS_TOO_MUCH)
}

/// `None` if the records have more than [`KEPT_BYTES_MAX`].
fn decompress_if_small(codecs: &dyn Codecs, codec: i16, packed: &[u8]) -> Result<Option<Bytes>, BatchError> {
    let mut plain = Vec::new();
    let mut is_large = false;
    let decompressed = codecs.decompress(codec, packed, &mut |piece| {
        is_large = plain.len() + piece.len() > KEPT_BYTES_MAX;
        if is_large {
            let reason = "the records are too many to keep";
            return Err(BatchError::Invalid { reason });
        }
        plain.extend_from_slice(piece);
        Ok(())
    });
    if is_large {
        return Ok(None);
    }
    decompressed.map(|()| Some(plain.into()))
}

fn pack(packer: &mut dyn Packer, plain: &[u8], packed_bytes_max: usize) -> Result<(), BatchError> {
    for piece in plain.chunks(PIECE_BYTES) {
        if packer.push(piece)? > packed_bytes_max {
            return Err(GROWS_TOO_MUCH);
        }
    }
    Ok(())
}
