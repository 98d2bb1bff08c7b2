//! The codecs of `millrace-net`, for the engine's cleaner.

use bytes::Bytes;
use millrace_engine::{
    BatchError,
    compaction::{Codecs, Packer, Reserving, TakePiece},
};
use millrace_net::kafka::compression::{self, CompressionError, LZ4, Level, Unpacker};
use millrace_settings::TopicSettings;

use crate::shard::decompression::{BatchLimits, DecompressionMemory, Holds};

/// Compresses at a topic's levels.
pub(super) struct TopicCodecs {
    pub(super) topic: TopicSettings,
    pub(super) limits: BatchLimits,
    pub(super) memory: DecompressionMemory,
}

fn failed(error: CompressionError) -> BatchError {
    BatchError::Decompress {
        reason: error.to_string(),
    }
}

impl TopicCodecs {
    fn level(&self, codec: i16) -> Level {
        match codec {
            1 => Level(self.topic.compression_gzip_level),
            LZ4 => Level(self.topic.compression_lz4_level),
            4 => Level(self.topic.compression_zstd_level),
            _ => Level::DEFAULT,
        }
    }
}

impl Codecs for TopicCodecs {
    fn reserve(&self, batches: &[(i16, &[u8])]) -> Reserving {
        // That also covers a small batch, which the cleaner holds whole, and once more as it rewrites it.
        let needs = batches
            .iter()
            .map(|(codec, packed)| self.limits.need(*codec, packed, Holds::Record));
        let bytes = needs.max().unwrap_or(0);
        let memory = self.memory.clone();
        Box::pin(async move { Box::new(memory.reserve(bytes).await) as Box<dyn Send> })
    }

    fn decompress(&self, codec: i16, packed: &[u8], take: &mut TakePiece<'_>) -> Result<(), BatchError> {
        let mut unpacker = Unpacker::default();
        let mut pieces = self.limits.begin(&mut unpacker, codec, packed, Holds::Record)?;
        while let Some(piece) = pieces.next_piece()? {
            take(piece)?;
        }
        Ok(())
    }

    fn compress(&self, codec: i16, plain: &[u8]) -> Result<Bytes, BatchError> {
        compression::compress(codec, self.level(codec), plain).map_err(failed)
    }

    fn packer(&self, codec: i16, plain_bytes: usize) -> Result<Box<dyn Packer>, BatchError> {
        let packer = compression::Packer::new(codec, self.level(codec), plain_bytes).map_err(failed)?;
        Ok(Box::new(TopicPacker(packer)))
    }
}

struct TopicPacker(compression::Packer);

impl Packer for TopicPacker {
    fn push(&mut self, plain: &[u8]) -> Result<usize, BatchError> {
        self.0.push(plain).map_err(failed)
    }

    fn finish(self: Box<Self>) -> Result<Bytes, BatchError> {
        self.0.finish().map_err(failed)
    }
}
