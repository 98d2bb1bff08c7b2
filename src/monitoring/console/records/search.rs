//! `/console/search`: one step of a search for a text. Its cursor carries the totals.

use std::{
    collections::HashSet,
    rc::Rc,
    time::{Duration, Instant},
};

use indicatif::{HumanBytes, HumanCount};
use serde::Serialize;

use super::{
    selection::{Answers, Asked, Origin, Selection, one_of},
    shown::{Problem, Shown},
};
use crate::console::{
    browse::{Start, cursor::SearchProgress, decoding::Undecoded, messages::Task},
    context::Console,
    http::{
        query::Query,
        reply::{Reply, RequestFailure, json},
    },
    viewer::Viewer,
};

/// Bytes of the text.
const TEXT_BYTES_MAX: usize = 1_000;
/// Bytes that one node searches in a step: half a second at its pace.
const STEP_BYTES: u64 = 32 << 20;
/// Bytes after which a search stops until the viewer continues it.
const SEARCH_BYTES: u64 = 2 << 30;
/// The same for the time of its steps.
const SEARCH_TIME: Duration = Duration::from_secs(60);

#[derive(Serialize)]
struct SearchPage {
    #[serde(flatten)]
    shown: Shown,
    problems: Vec<Problem>,
    /// In this step.
    #[serde(skip_serializing_if = "Option::is_none")]
    undecoded: Option<Undecoded>,
    progress: Totals,
    state: SearchState,
    message: Option<String>,
    cursor: String,
}

#[derive(Serialize)]
struct Totals {
    bytes: u64,
    records: u64,
    matches: u64,
    unreadable_batches: u64,
    deleted_offsets: u64,
    offsets_done: u64,
    /// In the partitions whose leaders have responded.
    offsets_left: u64,
}

#[derive(Serialize, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum SearchState {
    Running,
    Done,
    /// The search has reached its limit of bytes or time.
    Bounded,
    /// Only partitions with a problem are left.
    Incomplete,
}

fn origin(query: &mut Query) -> Result<Origin, RequestFailure> {
    let oldest = || Origin::Start(Start::Offset(0));
    let from = match query.text("from").as_deref() {
        None => None,
        Some("oldest") => Some(oldest()),
        Some(_) => {
            return Err(RequestFailure::bad_request(
                "a search runs forward: from must be oldest, or give last=N",
            ));
        }
    };
    let given = [
        from,
        query.parsed("offset")?.map(Start::Offset).map(Origin::Start),
        query.parsed("time")?.map(Start::Time).map(Origin::Start),
        (query.parsed::<u32>("last")?).map(|count| Origin::Start(Start::Last(count.into()))),
        query.text("cursor").map(Origin::Cursor),
    ];
    Ok(one_of("from, offset, time, last and cursor", given)?.unwrap_or_else(oldest))
}

pub(in crate::console) async fn search(console: &Rc<Console>, viewer: &Viewer, mut query: Query) -> Reply {
    let asked = Asked::read(&mut query)?;
    let origin = origin(&mut query)?;
    let text = (query.text("text")).filter(|text| (1..=TEXT_BYTES_MAX).contains(&text.len()));
    let text =
        text.ok_or_else(|| RequestFailure::bad_request(format!("text must have 1 to {TEXT_BYTES_MAX} bytes")))?;
    let bound = query.parsed("max_bytes")?.unwrap_or(SEARCH_BYTES);
    if !(1..=SEARCH_BYTES).contains(&bound) {
        return Err(RequestFailure::bad_request(format!(
            "max_bytes must be from 1 to {SEARCH_BYTES}"
        )));
    }
    query.finish()?;
    let selection = Selection::new(console, viewer, &asked).await?;
    let mut cursor = selection.cursor(&origin)?;

    let (began, bytes_left) = (Instant::now(), bound.saturating_sub(cursor.progress.spent_bytes));
    let share = |nodes: usize| {
        let bytes_max = STEP_BYTES.min(bytes_left.div_ceil(nodes as u64));
        // Rounded up: a node that may return no match could not search at all.
        (Task::Search { text, bytes_max }, selection.limit.div_ceil(nodes))
    };
    let Answers {
        answers,
        outcomes,
        decoded,
        undecoded,
        problems,
        memory: _memory,
    } = selection.ask(&cursor, share).await;
    let problems = problems.into_sentences();
    let stuck: HashSet<u32> = problems
        .iter()
        .flat_map(|problem| &problem.partitions)
        .copied()
        .collect();

    let (mut entries, mut offsets_left, mut can_go_on) = (Vec::new(), 0_u64, false);
    let mut deleted = Vec::new();
    for answer in answers {
        let mut offsets = 0_u64;
        for span in &answer.spans {
            let reached = span.walk.map_or(span.bounds.log_start, |walk| walk.reached);
            if let Some(walk) = span.walk {
                deleted.extend((cursor.deleted(span.partition, walk.start)).map(|offsets| (span.partition, offsets)));
                cursor.set(span.partition, reached);
                offsets = offsets.saturating_add(reached.abs_diff(walk.start));
            }
            let left = span.bounds.end(selection.is_committed).abs_diff(reached);
            offsets_left = offsets_left.saturating_add(left);
            can_go_on |= left > 0 && !stuck.contains(&span.partition);
        }
        cursor.progress.add(SearchProgress {
            bytes: answer.bytes,
            spent_bytes: answer.bytes,
            records: answer.records,
            offsets,
            ..SearchProgress::default()
        });
        entries.extend(answer.entries);
    }
    entries.sort_by_key(|entry| (entry.place.timestamp, entry.place.partition));
    let mut shown = Shown::new(entries, &outcomes, decoded);
    let progress = &mut cursor.progress;
    progress.add(SearchProgress {
        matches: shown.records.len() as u64,
        unreadable_batches: shown.unreadable.len() as u64,
        spent_ms: began.elapsed().as_millis() as u64,
        ..SearchProgress::default()
    });
    for (partition, offsets) in deleted {
        let count = offsets.end.abs_diff(offsets.start);
        progress.add(SearchProgress {
            offsets: count,
            deleted_offsets: count,
            ..SearchProgress::default()
        });
        shown.note_deleted(partition, offsets);
    }

    let is_spent = progress.spent_bytes >= bound || Duration::from_millis(progress.spent_ms) >= SEARCH_TIME;
    let state = match can_go_on {
        true if is_spent => SearchState::Bounded,
        true => SearchState::Running,
        false if stuck.is_empty() => SearchState::Done,
        false => SearchState::Incomplete,
    };
    if state != SearchState::Running {
        (progress.spent_bytes, progress.spent_ms) = (0, 0);
    }
    let totals = Totals {
        bytes: progress.bytes,
        records: progress.records,
        matches: progress.matches,
        unreadable_batches: progress.unreadable_batches,
        deleted_offsets: progress.deleted_offsets,
        offsets_done: progress.offsets,
        offsets_left,
    };
    json(&SearchPage {
        shown,
        problems,
        undecoded,
        message: message(state, &totals, stuck.len() as u64),
        progress: totals,
        state,
        cursor: cursor.encode(),
    })
}

/// What a search that has stopped says.
fn message(state: SearchState, totals: &Totals, partitions_stuck: u64) -> Option<String> {
    let counted = |count, one: &str, several: &str| match count {
        0 => format!("no {one}"),
        1 => format!("1 {one}"),
        _ => format!("{} {several}", HumanCount(count)),
    };
    let ending = match state {
        SearchState::Running => return None,
        SearchState::Done => "The search has reached the end.".to_owned(),
        SearchState::Bounded => format!(
            "The search stopped at its bound, with {} left: continue it, or start from a later time.",
            counted(totals.offsets_left, "offset", "offsets")
        ),
        SearchState::Incomplete => format!(
            "{} could not be searched to the end: continue the search when that is fixed.",
            counted(partitions_stuck, "partition", "partitions")
        ),
    };
    let unreadable = match totals.unreadable_batches {
        0 => String::new(),
        count => format!(" {} could not be searched.", counted(count, "batch", "batches")),
    };
    let deleted = match totals.deleted_offsets {
        0 => String::new(),
        count => format!(
            " It missed {} deleted meanwhile.",
            counted(count, "offset that was", "offsets that were")
        ),
    };
    Some(format!(
        "Found {} in {} ({}).{unreadable}{deleted} {ending}",
        counted(totals.matches, "match", "matches"),
        HumanBytes(totals.bytes),
        counted(totals.records, "record", "records"),
    ))
}
