//! Timestamps of records in compressed batches, for lookups by time.

use std::rc::Rc;

use bytes::Bytes;
use millrace_engine::{BatchError, host::Host, kafka_batch::BatchInfo, record_walk::RecordWalk, shard::RecordTimes};
use millrace_net::kafka::compression::{CompressionError, Unpacker};

use crate::{
    kafka::{common::check::TURN, service::Service},
    node::services::NodePlatform,
    replication::services::LinuxQuic,
};

/// Decompresses with the shard's decompressors, in pieces that are not kept, up to
/// `decompress.max.bytes`.
pub struct Unpacked<'a, P: NodePlatform = LinuxQuic>(pub &'a Rc<Service<P>>);

impl<P: NodePlatform> RecordTimes for Unpacked<'_, P> {
    async fn each(
        &self,
        info: &BatchInfo,
        packed: Bytes,
        visit: &mut dyn FnMut(i32, i64) -> bool,
    ) -> Result<(), BatchError> {
        let limit = self.0.context.settings().decompress_max_bytes.as_usize();
        let mut unpacker = self.0.unpacking.take(info.compression(), &packed, limit).await;
        self.walk(&mut unpacker, info, &packed, visit).await
    }
}

impl<P: NodePlatform> Unpacked<'_, P> {
    async fn walk(
        &self,
        unpacker: &mut Unpacker,
        info: &BatchInfo,
        packed: &[u8],
        visit: &mut dyn FnMut(i32, i64) -> bool,
    ) -> Result<(), BatchError> {
        let failed = |e: CompressionError| BatchError::Decompress { reason: e.to_string() };
        let limit = self.0.context.settings().decompress_max_bytes.as_usize();
        let mut pieces = unpacker.begin(info.compression(), packed, limit).map_err(failed)?;
        let mut walk = RecordWalk::stored(info);
        let (mut goes_on, mut turn) = (true, 0);
        while goes_on && let Some(piece) = pieces.next_piece().map_err(failed)? {
            turn += piece.len();
            walk.push(piece, &mut |delta, timestamp| {
                goes_on = goes_on && visit(delta, timestamp)
            })?;
            if turn >= TURN {
                turn = 0;
                self.0.context.host.yield_now().await;
            }
        }
        Ok(())
    }
}
