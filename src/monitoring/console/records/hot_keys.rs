//! `/console/hot-keys`: the keys with the most records or bytes among a topic's newest records.
//!
//! The sample is the same share of each partition, so a full partition counts for more than one that is nearly
//! empty. It does not depend on timestamps, which producers choose.

use std::rc::Rc;

use serde::Serialize;

use super::{
    selection::{Asked, Origin, Selection},
    shown::Problem,
};
use crate::console::{
    browse::{
        Start,
        key_counts::{KeyCounts, SAMPLE_OFFSETS},
        messages::{Span, Task},
    },
    context::Console,
    http::{
        query::Query,
        reply::{Reply, json},
    },
    viewer::Viewer,
};

/// Bytes of records that one node counts.
const NODE_BYTES: u64 = 64 << 20;

#[derive(Serialize)]
struct HotKeys {
    #[serde(flatten)]
    counts: KeyCounts,
    /// In the partitions whose leaders have responded.
    offsets: u64,
    /// The newest of those, which are the sample.
    sample_offsets: u64,
    problems: Vec<Problem>,
}

pub(in crate::console) async fn hot_keys(console: &Rc<Console>, viewer: &Viewer, mut query: Query) -> Reply {
    let asked = Asked {
        decodes: false,
        ..Asked::read_partitions(&mut query)?
    };
    query.finish()?;
    let selection = Selection::new(console, viewer, &asked).await?;
    selection.require_keys_level()?;

    // A page that starts at the ends has their offsets, and reads nothing.
    let ends = selection.cursor(&Origin::Start(Start::Last(0)))?;
    let outlined = selection.ask(ends.starts(), |_| (Task::Forward, 1)).await;
    let spans = Vec::from_iter(outlined.answers.into_iter().flat_map(|answer| answer.spans));
    let mut problems = outlined.problems;
    drop(outlined.memory);
    let length = |span: &Span| span.bounds.end(selection.is_committed).abs_diff(span.bounds.log_start);
    let offsets = spans.iter().map(length).fold(0, u64::saturating_add);
    let share = |span: &Span| {
        let scaled = u128::from(length(span)) * u128::from(SAMPLE_OFFSETS);
        scaled.div_ceil(offsets.max(SAMPLE_OFFSETS).into()) as i64
    };

    let starts = (spans.iter().filter(|span| share(span) > 0)).map(|span| (span.partition, Start::Last(share(span))));
    let task = Task::CountKeys { bytes_max: NODE_BYTES };
    let counted = selection.ask(starts, |_| (task, 1)).await;
    problems.add(counted.problems);
    json(&HotKeys {
        counts: counted.key_counts,
        offsets,
        sample_offsets: spans.iter().map(|span| share(span).cast_unsigned()).sum(),
        problems: problems.into_sentences(),
    })
}
