//! The codecs of `millrace-net`, for the engine's cleaner.

use bytes::Bytes;
use millrace_engine::{BatchError, compaction::Codecs};
use millrace_net::kafka::compression::{self, CompressionError, LZ4, Level};

use crate::config::TopicSettings;

/// Compresses at a topic's levels.
pub(super) struct TopicCodecs {
    pub(super) topic: TopicSettings,
    /// `decompress.max.bytes`. The topic's own limit is for producers, and may have been lowered
    /// since a batch was stored.
    pub(super) decompressed_bytes_max: usize,
}

fn failed(error: CompressionError) -> BatchError {
    BatchError::Decompress {
        reason: error.to_string(),
    }
}

impl Codecs for TopicCodecs {
    fn decompress(&self, codec: i16, packed: &[u8]) -> Result<Bytes, BatchError> {
        compression::decompress(codec, packed, self.decompressed_bytes_max).map_err(failed)
    }

    fn compress(&self, codec: i16, plain: &[u8]) -> Result<Bytes, BatchError> {
        let level = match codec {
            1 => Level(self.topic.compression_gzip_level),
            LZ4 => Level(self.topic.compression_lz4_level),
            4 => Level(self.topic.compression_zstd_level),
            _ => Level::DEFAULT,
        };
        compression::compress(codec, level, plain).map_err(failed)
    }
}
