//! Decides whether a topic without an id is still its copy's original, when a partition's last batch cannot show it.
//!
//! One batch that is equal in both clusters, in any partition, proves that the topic was not created again before
//! that comparison. The comparison follows the response, so its result holds for the response too.

use std::{collections::BTreeSet, rc::Rc};

use super::verify::{self, CURSORS_MAX};
use crate::{
    mirror::{
        model::{api::Cursor, error::MirrorError},
        shared::{reports, state::Mirrors},
    },
    node::services::NodePlatform,
};

/// What the partitions of a copy have in common with the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Overlap {
    EqualBatch,
    /// Both have some offsets, but no equal batch was found there. Compaction could explain that.
    OnlyOffsets,
    /// The copy is empty, or all its records lie below the source's log starts.
    Nothing,
}

/// Compares the last batch of each partition, which compaction seldom has changed, and then the first batches. It ends
/// when one is equal.
pub(super) async fn find<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    mirror: &str,
    topic: &str,
) -> Result<Overlap, MirrorError> {
    let reports = reports::complete(mirrors, (mirror, Some(&BTreeSet::from([topic.into()])))).await?;
    // This is no lasting failure, since a source's high watermark may be too low after a restart.
    let unlike = |reason: String| {
        MirrorError::not_yet(format!(
            "the topic's other records cannot be matched with the source: {reason}. If the topic was created again \
             there, run `millrace mirror resync {mirror} --topic {topic}`"
        ))
    };
    let mut overlap = Overlap::Nothing;
    for is_last in [true, false] {
        let all = (0..).zip(reports.iter().flat_map(|(_, reports)| reports));
        let cursors = Vec::from_iter(
            all.filter(|(_, report)| report.end > 0)
                .map(|(partition, report)| Cursor {
                    topic: topic.into(),
                    partition,
                    offset: if is_last { report.end - 1 } else { 0 },
                    until: None,
                    source_end: None,
                }),
        );
        // The first partition usually decides.
        let (first, others) = cursors.split_at(cursors.len().min(1));
        for cursors in first.chunks(1).chain(others.chunks(CURSORS_MAX)) {
            let steps = verify::verify(mirrors, mirror, cursors.into()).await;
            for (cursor, step) in cursors.iter().zip(steps.map_err(|error| unlike(error.to_string()))?) {
                if step.equal_batches > 0 {
                    return Ok(Overlap::EqualBatch);
                }
                if let Some(difference) = step.difference {
                    return Err(unlike(format!("{difference} in partition {}", cursor.partition)));
                }
                if step.compacted_batches > 0 {
                    overlap = Overlap::OnlyOffsets;
                }
            }
        }
    }
    Ok(overlap)
}
