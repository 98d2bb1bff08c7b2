//! `/console/browse`: a page of a topic's records, merged by time, and the live tail.

use std::rc::Rc;

use serde::Serialize;

use super::{
    selection::{Answers, Asked, Origin, Selection, one_of},
    shown::{Problem, Shown},
};
use crate::console::{
    browse::{
        Start,
        merge::{Direction, Merge},
        messages::{Bounds, Task},
    },
    context::Console,
    http::{
        query::Query,
        reply::{Reply, RequestFailure, json},
    },
    viewer::Viewer,
};

#[derive(Serialize)]
struct Page {
    #[serde(flatten)]
    shown: Shown,
    problems: Vec<Problem>,
    partitions: Vec<PartitionBounds>,
    /// The cursor just before the records.
    older: String,
    has_older: bool,
    /// The cursor just after them.
    newer: String,
    has_newer: bool,
    /// Offsets between the cursor of a tail and its records.
    skipped: i64,
}

#[derive(Serialize)]
struct PartitionBounds {
    partition: u32,
    #[serde(flatten)]
    bounds: Bounds,
}

fn origin(query: &mut Query) -> Result<(Task, Origin), RequestFailure> {
    let newest = || (Task::Backward, Origin::Start(Start::Last(0)));
    let forward = |start| (Task::Forward, Origin::Start(start));
    let from = match query.text("from").as_deref() {
        None => None,
        Some("newest") => Some(newest()),
        Some("oldest") => Some(forward(Start::Offset(0))),
        Some(_) => return Err(RequestFailure::bad_request("from must be newest or oldest")),
    };
    let given = [
        from,
        query.parsed("offset")?.map(Start::Offset).map(forward),
        query.parsed("time")?.map(Start::Time).map(forward),
        query.text("before").map(|text| (Task::Backward, Origin::Cursor(text))),
        query.text("after").map(|text| (Task::Forward, Origin::Cursor(text))),
        query.text("tail").map(|text| (Task::Tail, Origin::Cursor(text))),
    ];
    Ok(one_of("from, offset, time, before, after and tail", given)?.unwrap_or_else(newest))
}

pub(in crate::console) async fn browse(console: &Rc<Console>, viewer: &Viewer, mut query: Query) -> Reply {
    let asked = Asked::read(&mut query)?;
    let (task, origin) = origin(&mut query)?;
    query.finish()?;
    let selection = Selection::new(console, viewer, &asked).await?;
    let cursor = selection.cursor(&origin)?;
    let Answers {
        answers,
        outcomes,
        decoded,
        problems,
        memory: _memory,
        ..
    } = selection
        .ask(cursor.starts(), |_| (task.clone(), selection.limit))
        .await;

    let direction = match task {
        Task::Backward | Task::Tail => Direction::Backward,
        Task::Forward | Task::Search { .. } | Task::FindKey { .. } | Task::CountKeys { .. } => Direction::Forward,
    };
    let (mut merge, mut spans) = (Merge::new(direction, selection.limit), Vec::new());
    for answer in answers {
        if let Some(cutoff) = answer.cutoff {
            merge.cut_at(cutoff);
        }
        for entry in answer.entries {
            merge.offer(entry.place, || entry);
        }
        spans.extend(answer.spans);
    }
    merge.rewind(&mut spans);
    spans.sort_unstable_by_key(|span| span.partition);
    let mut entries = merge.into_entries();
    if direction == Direction::Backward {
        entries.reverse();
    }

    let mut shown = Shown::new(entries, &outcomes, decoded);
    let (mut older, mut newer) = (cursor.clone(), cursor.clone());
    let (mut has_older, mut has_newer, mut skipped) = (false, false, 0_i64);
    for (span, walk) in spans.iter().filter_map(|span| Some((span, span.walk?))) {
        let end = span.bounds.end(selection.is_committed);
        let offsets = match task {
            Task::Forward | Task::Search { .. } | Task::FindKey { .. } | Task::CountKeys { .. } => {
                walk.start..walk.reached
            }
            Task::Backward => walk.reached..walk.start,
            Task::Tail => {
                skipped = skipped.saturating_add(walk.reached.saturating_sub(walk.start));
                walk.reached..end
            }
        };
        if task != Task::Backward
            && let Some(deleted) = cursor.deleted(span.partition, walk.start)
        {
            shown.note_deleted(span.partition, deleted);
        }
        older.set(span.partition, offsets.start);
        newer.set(span.partition, offsets.end);
        has_older |= offsets.start > span.bounds.log_start;
        has_newer |= offsets.end < end;
    }
    let partitions = spans.iter().map(|span| PartitionBounds {
        partition: span.partition,
        bounds: span.bounds,
    });
    json(&Page {
        shown,
        problems: problems.into_sentences(),
        partitions: partitions.collect(),
        older: older.encode(),
        has_older,
        newer: newer.encode(),
        has_newer,
        skipped,
    })
}
