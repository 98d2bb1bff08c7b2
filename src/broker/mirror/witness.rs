//! Decides whether a topic without an id is still its copy's original, when a partition's last batch cannot show it.
//!
//! One batch that is equal in both clusters, in any partition, proves that the topic was not created again before
//! that comparison. The comparison follows the response, so its result holds for the response too.

use std::{collections::BTreeSet, rc::Rc};

use super::{
    api::Cursor,
    error::MirrorError,
    reports,
    state::Mirrors,
    verify::{self, CURSORS_MAX},
};
use crate::node::services::NodePlatform;

/// What the partitions of a copy have in common with the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Overlap {
    EqualBatch,
    /// Both have some offsets, but no equal batch was found there. Compaction could explain that.
    OnlyOffsets,
    /// The copy is empty, or all its records lie below the source's log starts.
    Nothing,
}

/// Compares the first batches of each partition, until one is equal.
pub(super) async fn find<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    mirror: &str,
    topic: &str,
) -> Result<Overlap, MirrorError> {
    let reports = reports::complete(mirrors, (mirror, Some(&BTreeSet::from([topic.into()])))).await?;
    let begun = (0..).zip(reports.iter().flat_map(|(_, reports)| reports));
    let cursors = Vec::from_iter(begun.filter(|(_, report)| report.end > 0).map(|(partition, _)| Cursor {
        topic: topic.into(),
        partition,
        offset: 0,
        until: None,
        source_end: None,
    }));
    // The first partition usually decides.
    let ((first, others), mut overlap) = (cursors.split_at(cursors.len().min(1)), Overlap::Nothing);
    for cursors in first.chunks(1).chain(others.chunks(CURSORS_MAX)) {
        for (cursor, step) in cursors
            .iter()
            .zip(verify::verify(mirrors, mirror, cursors.into()).await?)
        {
            if step.equal_batches > 0 {
                return Ok(Overlap::EqualBatch);
            }
            // This is no lasting failure, since a source's high watermark may be too low after a restart.
            if let Some(difference) = step.difference {
                return Err(MirrorError::not_yet(format!(
                    "{topic}-{} is not like its source: {difference}. If the topic was created again there, run \
                     `millrace mirror resync {mirror} --topic {topic}`",
                    cursor.partition
                )));
            }
            if step.compacted_batches > 0 {
                overlap = Overlap::OnlyOffsets;
            }
        }
    }
    Ok(overlap)
}
