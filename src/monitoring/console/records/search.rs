//! `/console/search`: one step of a search for a text or a whole key. Its cursor carries the totals.

use std::{
    collections::{BTreeSet, HashSet},
    rc::Rc,
    time::{Duration, Instant},
};

use indicatif::{HumanBytes, HumanCount};
use millrace_client::requests::key_search::KeyHash;
use serde::Serialize;

use super::{
    key_steps::KeySteps,
    selection::{Answers, Asked, Origin, Selection, one_of},
    shown::{Problem, Shown},
};
use crate::console::{
    browse::{
        Start,
        cursor::SearchProgress,
        decoding::Undecoded,
        messages::{TEXT_BYTES_MAX, Task},
    },
    context::Console,
    http::{
        query::Query,
        reply::{Reply, RequestFailure, json},
    },
    viewer::Viewer,
};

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
    /// The partitions to which a partitioner has narrowed a search for a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    only_partitions: Option<BTreeSet<u32>>,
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

/// What a query looks for.
enum Wanted {
    Text { text: String, as_shown: bool },
    Key { key: String, partitioner: Option<KeyHash> },
}

fn wanted(query: &mut Query, asked: &Asked) -> Result<Wanted, RequestFailure> {
    let text = query.text("text");
    let as_shown = query.parsed("as_shown")?;
    let key = query.text("key");
    let partitioner = query.text("partitioner").map(|name| name.parse()).transpose();
    let partitioner = partitioner.map_err(|error| RequestFailure::bad_request(format!("for partitioner, {error}")))?;
    let refusal = match (text, key) {
        (Some(_), Some(_)) => "give only one of text and key".to_owned(),
        (_, None) if partitioner.is_some() => "partitioner needs key".to_owned(),
        (Some(text), None) if (1..=TEXT_BYTES_MAX).contains(&text.len()) => {
            let as_shown = as_shown.unwrap_or(false);
            return Ok(Wanted::Text { text, as_shown });
        }
        (_, None) => format!("text must have 1 to {TEXT_BYTES_MAX} bytes, or give key"),
        (None, Some(_)) if as_shown.is_some() => "as_shown needs text".to_owned(),
        (None, Some(_)) if partitioner.is_some() && asked.partitions.is_some() => {
            "choose either partitions or a partitioner".to_owned()
        }
        (None, Some(key)) if key.len() <= TEXT_BYTES_MAX => return Ok(Wanted::Key { key, partitioner }),
        (None, Some(_)) => format!("key must have at most {TEXT_BYTES_MAX} bytes: use millrace consume --key"),
    };
    Err(RequestFailure::bad_request(refusal))
}

pub(in crate::console) async fn search(console: &Rc<Console>, viewer: &Viewer, mut query: Query) -> Reply {
    let asked = Asked::read(&mut query)?;
    let mut origin = origin(&mut query)?;
    let wanted = wanted(&mut query, &asked)?;
    let bound = query.parsed("max_bytes")?.unwrap_or(SEARCH_BYTES);
    if !(1..=SEARCH_BYTES).contains(&bound) {
        return Err(RequestFailure::bad_request(format!(
            "max_bytes must be from 1 to {SEARCH_BYTES}"
        )));
    }
    query.finish()?;
    let selection = Selection::new(console, viewer, &asked).await?;
    let mut steps = match &wanted {
        Wanted::Key { key, partitioner } => Some(KeySteps::resume(key, *partitioner, &selection, &mut origin)?),
        Wanted::Text { .. } => None,
    };
    let mut cursor = selection.cursor(&origin)?;
    let only_before = steps.as_ref().and_then(|steps| steps.search.only());
    // A partition that the search leaves out gets a position when its first records have been read.
    let starts = (cursor.starts())
        .filter(|(partition, _)| covers(only_before.as_ref(), *partition) || !cursor.is_set(*partition));

    let (began, bytes_left) = (Instant::now(), bound.saturating_sub(cursor.progress.spent_bytes));
    let share = |nodes: usize| {
        let bytes_max = STEP_BYTES.min(bytes_left.div_ceil(nodes as u64));
        let task = match wanted {
            Wanted::Text { text, as_shown } => Task::Search {
                text,
                bytes_max,
                as_shown: as_shown && selection.has_keys_level(),
            },
            Wanted::Key { key, .. } => Task::FindKey {
                key,
                partition_count: selection.partition_count(),
                only: only_before.clone(),
                bytes_max,
            },
        };
        // Rounded up: a node that may return no match could not search at all.
        (task, selection.limit.div_ceil(nodes))
    };
    let Answers {
        answers,
        outcomes,
        decoded,
        undecoded,
        problems,
        evidence,
        memory: _memory,
        ..
    } = selection.ask(starts, share).await;
    if let Some(steps) = &mut steps {
        evidence.into_iter().for_each(|seen| steps.search.add_evidence(seen));
    }
    let only = steps.as_ref().and_then(|steps| steps.search.only());
    let problems = problems.into_sentences();
    let stuck: HashSet<u32> = problems
        .iter()
        .flat_map(|problem| &problem.partitions)
        .copied()
        .collect();

    let (mut entries, mut offsets_left) = (Vec::new(), 0_u64);
    // If this step has refuted the partitioner, the next one asks for all partitions.
    let mut can_go_on = only != only_before;
    let mut deleted = Vec::new();
    for answer in answers {
        let mut offsets = 0_u64;
        for span in &answer.spans {
            let reached = span.walk.map_or(span.bounds.log_start, |walk| walk.reached);
            let left = span.bounds.end(selection.is_committed).abs_diff(reached);
            let is_covered = covers(only.as_ref(), span.partition);
            let walk = (span.walk).filter(|walk| is_covered || left == 0 || walk.reached > walk.start);
            if let Some(walk) = walk {
                deleted.extend((cursor.deleted(span.partition, walk.start)).map(|offsets| (span.partition, offsets)));
                cursor.set(span.partition, reached);
                offsets = offsets.saturating_add(reached.abs_diff(walk.start));
            }
            if is_covered {
                offsets_left = offsets_left.saturating_add(left);
            }
            can_go_on |= left > 0 && (is_covered || walk.is_none()) && !stuck.contains(&span.partition);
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
    let mut message = message(state, &totals, stuck.len() as u64);
    if let Some((message, steps)) = message.as_mut().zip(steps.as_ref()) {
        let is_whole = state == SearchState::Done && totals.unreadable_batches == 0;
        *message = format!("{message} {}", steps.coverage(asked.partitions.is_some(), is_whole));
    }
    json(&SearchPage {
        shown,
        problems,
        undecoded,
        message,
        only_partitions: only,
        progress: totals,
        state,
        cursor: cursor.encode() + &steps.map(|steps| steps.cursor_suffix()).unwrap_or_default(),
    })
}

/// Whether a partition is searched to its end.
fn covers(only: Option<&BTreeSet<u32>>, partition: u32) -> bool {
    only.is_none_or(|only| only.contains(&partition))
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
