//! Compares two batches by their records, because compaction has rewritten one of them and their CRCs prove nothing.

use millrace_engine::host::Host;

use super::position::Batch;
use crate::{
    mirror::model::error::MirrorError,
    shard::{
        batch_pair::{self, Pair, PairVerdict, Timestamps},
        context::Context,
    },
};

/// A batch of the copy and one of the source, which are [alike](super::position::Likeness::Compacted) in their headers.
pub(in crate::mirror) fn pair(ours: &Batch, theirs: &Batch) -> Pair {
    Pair {
        base_offset: ours.fingerprint.base_offset,
        ours: ours.payload.clone(),
        theirs: theirs.payload.clone(),
        timestamps: Timestamps::Compared,
    }
}

/// Returns the verdict on each pair. If the copy lacks an offset, either the logs differ, or the source's cleaner has
/// yet to get there.
pub(in crate::mirror) async fn compare(
    context: &Context<impl Host>,
    pairs: Vec<Pair>,
) -> Result<Vec<PairVerdict>, MirrorError> {
    batch_pair::compare(context, pairs).await.map_err(|(at, error)| {
        MirrorError::refused(format!(
            "the compacted batch at offset {at} cannot be compared with the source's: {error}. If the batch is too \
             large, raise decompress.max.bytes or memory. Otherwise run `millrace mirror resync` for the topic"
        ))
    })
}
