//! Timestamps of records in compressed batches, for lookups by time.

use std::rc::Rc;

use bytes::Bytes;
use millrace_engine::{BatchError, kafka_batch::BatchInfo, shard::RecordTimes};

use crate::{
    kafka::service::Service, node::services::NodePlatform, replication::services::LinuxQuic, shard::decompression,
};

/// Decompresses with the shard's decompressors, in pieces that are not kept, up to
/// `decompress.max.bytes`.
pub(crate) struct Unpacked<'a, P: NodePlatform = LinuxQuic>(pub &'a Rc<Service<P>>);

impl<P: NodePlatform> RecordTimes for Unpacked<'_, P> {
    async fn each(
        &self,
        info: &BatchInfo,
        packed: Bytes,
        visit: &mut dyn FnMut(i32, i64) -> bool,
    ) -> Result<(), BatchError> {
        let limit = self.0.context.settings().decompress_max_bytes.as_usize();
        let mut unpacker = self.0.unpacking.take(info.compression(), &packed, limit).await;
        decompression::record_times(&self.0.context, &mut unpacker, info, &packed, visit).await
    }
}
