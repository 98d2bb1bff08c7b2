//! `/console/records`: records of one partition, with an offset in place of a cursor.

use std::{num::NonZeroUsize, rc::Rc};

use hyper::StatusCode;
use millrace_client::consumer::Isolation;
use serde::Serialize;
use thiserror::Error;

use super::selection::{Answers, Asked, Origin, Selection};
use crate::console::{
    browse::{
        Start,
        messages::{Bounds, RECORDS_MAX, Task},
        outcomes::CommitState,
    },
    context::Console,
    http::reply::{Reply, RequestFailure, json},
    viewer::Viewer,
};

/// A request for records that cannot be understood.
#[derive(Debug, Error, PartialEq, Eq)]
#[error(
    "ask with topic=NAME&partition=N and one of offset=N, time=MS or last=N; add \
     isolation=read_committed to leave out what is not committed"
)]
struct NotUnderstood;

/// Reads the query of a URL.
fn wanted(query: &str) -> Result<(Asked, Start), NotUnderstood> {
    let (mut topic, mut partition, mut start) = (None, None, None);
    let mut isolation = Isolation::default();
    for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
        let number = || value.parse::<i64>().map_err(|_| NotUnderstood);
        match name {
            // The names of topics need no escapes.
            "topic" => topic = Some(value.to_owned()),
            "partition" => partition = Some(i32::try_from(number()?).map_err(|_| NotUnderstood)?),
            "offset" => start = Some(Start::Offset(number()?)),
            "time" => start = Some(Start::Time(number()?)),
            "last" => start = Some(Start::Last(number()?.clamp(0, RECORDS_MAX as i64))),
            "isolation" => isolation = value.parse().map_err(|_| NotUnderstood)?,
            _ => return Err(NotUnderstood),
        }
    }
    let partition = i64::from(partition.ok_or(NotUnderstood)?);
    let asked = Asked {
        topic: topic.ok_or(NotUnderstood)?,
        partitions: Some(partition..partition + 1),
        isolation,
        limit: RECORDS_MAX,
        decodes: false,
    };
    Ok((asked, start.ok_or(NotUnderstood)?))
}

#[derive(Serialize)]
struct Shown {
    #[serde(flatten)]
    bounds: Bounds,
    records: Vec<ShownRecord>,
    /// Where the next records begin.
    next: i64,
    /// Why there are no more, if a batch cannot be read.
    damage: Option<String>,
}

#[derive(Serialize)]
struct ShownRecord {
    offset: i64,
    timestamp: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    transaction: Option<CommitState>,
    key: Option<String>,
    value: Option<String>,
    headers: Vec<(String, Option<String>)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers_left_out: Option<NonZeroUsize>,
}

/// Scripts rely on this route's status for any unreadable partition, and on Kafka's error name for
/// an unknown one.
fn conflict(failure: RequestFailure) -> RequestFailure {
    match failure.status {
        StatusCode::NOT_FOUND => {
            let message = format!("{} (UnknownTopicOrPartition)", failure.message);
            RequestFailure::new(StatusCode::CONFLICT, message)
        }
        StatusCode::FORBIDDEN => RequestFailure::new(StatusCode::CONFLICT, failure.message),
        _ => failure,
    }
}

pub(in crate::console) async fn read(console: &Rc<Console>, viewer: &Viewer, query: &str) -> Reply {
    viewer.require_login()?;
    let (asked, start) = wanted(query).map_err(RequestFailure::bad_request)?;
    let selection = Selection::new(console, viewer, &asked).await.map_err(conflict)?;
    let cursor = selection.cursor(&Origin::Start(start))?;
    let Answers {
        mut answers,
        outcomes,
        problems,
        memory: _memory,
        ..
    } = selection.ask(cursor.starts(), |_| (Task::Forward, RECORDS_MAX)).await;
    let answer = answers.pop().unwrap_or_default();
    let problem = problems.into_sentences().pop().map(|problem| problem.message);
    let walked = answer.spans.first().and_then(|span| Some((span.bounds, span.walk?)));
    // After a problem further on, the request that begins there reports it.
    let Some((bounds, walk)) = walked.filter(|(_, walk)| problem.is_none() || walk.reached > walk.start) else {
        let message = problem.unwrap_or_else(|| "the leader's answer lacks the partition".to_owned());
        return Err(RequestFailure::new(StatusCode::CONFLICT, message));
    };
    let mut shown = Shown {
        bounds,
        records: Vec::new(),
        next: walk.reached,
        damage: None,
    };
    for entry in answer.entries {
        match entry.content {
            Ok(record) => shown.records.push(ShownRecord {
                offset: entry.place.first_offset,
                timestamp: entry.place.timestamp,
                transaction: outcomes
                    .get(&(entry.place.partition, entry.place.first_offset))
                    .copied(),
                key: record.key,
                value: record.value,
                headers: record.headers,
                headers_left_out: NonZeroUsize::new(record.headers_left_out),
            }),
            Err(reason) => {
                (shown.next, shown.damage) = (entry.place.first_offset, Some(reason));
                break;
            }
        }
    }
    json(&shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_read() {
        let read = |query| wanted(query).map(|(asked, start)| (asked.topic, asked.partitions, start));
        assert_eq!(
            read("topic=a.b-c&partition=3&offset=17"),
            Ok(("a.b-c".into(), Some(3..4), Start::Offset(17)))
        );
        assert_eq!(
            read("last=9999&partition=0&topic=t"),
            Ok(("t".into(), Some(0..1), Start::Last(200)))
        );
        for wrong in [
            "",
            "topic=t",
            "topic=t&partition=x&last=1",
            "topic=t&partition=0",
            "other=1",
            "topic=t&partition=0&last=1&isolation=other",
        ] {
            assert_eq!(read(wrong), Err(NotUnderstood), "{wrong}");
        }
    }
}
