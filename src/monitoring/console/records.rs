//! Records of a partition, as the console shows them.

use std::{num::NonZeroUsize, rc::Rc};

use bytes::Bytes;
use hyper::StatusCode;
use serde::Serialize;
use thiserror::Error;

use super::{
    context::Console,
    reply::{Failure, Reply, json},
    viewer::Viewer,
};
use crate::{
    client::{
        isolation::{self, Aborted},
        records::{self, Fetched, Record},
    },
    kafka::browse::{self, Found, Start},
    replication::partition_operations::Isolation,
};

/// Records that are shown at once.
const RECORDS_MAX: usize = 200;
/// Bytes of records that are unpacked for one answer.
const UNPACKED_MAX: usize = 16 << 20;
/// Headers of a record that are shown.
const HEADERS_MAX: usize = 100;
/// Characters of a key or value that are shown.
const TEXT_MAX: usize = 10_000;

/// `/console/records`.
pub(super) async fn read(console: &Rc<Console>, viewer: &Viewer, query: &str) -> Reply {
    viewer.require_login()?;
    let _turn = console.browsing.acquire(1).await;
    let Wanted {
        topic,
        partition,
        start,
        isolation,
    } = wanted(query).map_err(Failure::bad_request)?;
    let (user, host) = (viewer.user.clone(), viewer.host);
    let read = move |service| async move {
        browse::read_isolated(&service, (user.as_deref(), host), (&topic, partition), start, isolation).await
    };
    let read = console.monitor.ask(read).await?;
    let (found, decided) = read.map_err(|failure| Failure::new(StatusCode::CONFLICT, failure.message))?;
    let aborted = decided.aborted.iter().map(|t| (t.producer_id, t.first_offset.0));
    records(found, decided.last_stable_offset, Aborted::new(aborted))
}

/// What records the page asks for.
#[derive(Debug, PartialEq, Eq)]
struct Wanted {
    topic: String,
    partition: i32,
    start: Start,
    isolation: Isolation,
}

/// A request for records that cannot be understood.
#[derive(Debug, Error, PartialEq, Eq)]
#[error(
    "ask with topic=NAME&partition=N and one of offset=N, time=MS or last=N; add \
     isolation=read_committed to leave out what is not committed"
)]
struct NotUnderstood;

/// Reads the query of a URL.
///
/// # Errors
/// [`NotUnderstood`].
fn wanted(query: &str) -> Result<Wanted, NotUnderstood> {
    let (mut topic, mut partition, mut start) = (None, None, None);
    let mut level = isolation::Isolation::default();
    for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
        let number = || value.parse::<i64>().map_err(|_| NotUnderstood);
        match name {
            // The names of topics need no escapes.
            "topic" => topic = Some(value.to_owned()),
            "partition" => partition = Some(i32::try_from(number()?).map_err(|_| NotUnderstood)?),
            "offset" => start = Some(Start::Offset(number()?)),
            "time" => start = Some(Start::Time(number()?)),
            "last" => start = Some(Start::Last(number()?.clamp(0, RECORDS_MAX as i64))),
            "isolation" => level = value.parse().map_err(|_| NotUnderstood)?,
            _ => return Err(NotUnderstood),
        }
    }
    Ok(Wanted {
        topic: topic.ok_or(NotUnderstood)?,
        partition: partition.ok_or(NotUnderstood)?,
        start: start.ok_or(NotUnderstood)?,
        isolation: Isolation::of_level(level.level()),
    })
}

#[derive(Serialize)]
struct Shown {
    log_start: i64,
    high_watermark: i64,
    last_stable_offset: i64,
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
    key: Option<String>,
    value: Option<String>,
    headers: Vec<(String, Option<String>)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers_left_out: Option<NonZeroUsize>,
}

/// Text as it is, other bytes as hexadecimal digits; cut after [`TEXT_MAX`].
fn text(bytes: &Bytes) -> String {
    let cut = |text: &str| match text.char_indices().nth(TEXT_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    };
    match std::str::from_utf8(bytes) {
        Ok(text) => cut(text),
        Err(_) => {
            let digits: String = bytes.iter().take(TEXT_MAX / 2).map(|b| format!("{b:02x}")).collect();
            format!("0x{digits}{}", if bytes.len() > TEXT_MAX / 2 { "…" } else { "" })
        }
    }
}

fn shown(offset: i64, record: &Record, header_count: usize) -> ShownRecord {
    let headers = record.headers.iter();
    ShownRecord {
        offset,
        timestamp: record.timestamp,
        key: record.key.as_ref().map(text),
        value: record.value.as_ref().map(text),
        headers: headers
            .map(|(name, value)| (text(name), value.as_ref().map(text)))
            .collect(),
        headers_left_out: NonZeroUsize::new(header_count - record.headers.len()),
    }
}

/// The records of some batches as JSON, without those of `aborted` transactions.
fn records(found: Found, last_stable_offset: i64, aborted: Aborted) -> Reply {
    let mut answer = Shown {
        log_start: found.log_start,
        high_watermark: found.high_watermark,
        last_stable_offset,
        records: Vec::new(),
        next: found.from,
        damage: None,
    };
    let mut batches = Fetched::new(found.batches, aborted);
    let mut limits = records::Limits {
        unpacked: UNPACKED_MAX,
        headers: HEADERS_MAX,
    };
    while answer.records.len() < RECORDS_MAX {
        let (batch, header_counts) = match batches.next_batch_with_header_counts(limits) {
            Ok(Some(batch)) => batch,
            Ok(None) => break,
            Err(error) => {
                answer.damage = Some(error.to_string());
                break;
            }
        };
        limits.unpacked -= batch.unpacked.min(limits.unpacked);
        let room = RECORDS_MAX - answer.records.len();
        let all = batch.records.iter().zip(header_counts);
        let all = all.filter(|((offset, _), _)| *offset >= found.from);
        let before = answer.records.len();
        answer.records.extend(
            all.clone()
                .take(room)
                .map(|((offset, record), count)| shown(*offset, record, count)),
        );
        let is_whole = answer.records.len() - before == all.count();
        answer.next = match answer.records.last() {
            Some(last) if !is_whole => last.offset + 1,
            _ => batch.next_offset,
        };
    }
    json(&answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_read() {
        let read = |query| wanted(query).map(|w| (w.topic, w.partition, w.start));
        assert_eq!(
            read("topic=a.b-c&partition=3&offset=17"),
            Ok(("a.b-c".into(), 3, Start::Offset(17)))
        );
        assert_eq!(
            read("last=9999&partition=0&topic=t"),
            Ok(("t".into(), 0, Start::Last(200)))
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

    #[test]
    fn long_and_binary_values_are_cut() {
        assert_eq!(text(&Bytes::from("é".repeat(TEXT_MAX))), "é".repeat(TEXT_MAX));
        assert_eq!(text(&Bytes::from("é".repeat(TEXT_MAX + 1))), "é".repeat(TEXT_MAX) + "…");
        assert_eq!(text(&Bytes::from_static(&[0xff, 1])), "0xff01");
    }

    #[test]
    fn records_before_the_wanted_offset_are_left_out() {
        let record = |value: String| Record {
            timestamp: 5,
            key: None,
            value: Some(value.into()),
            headers: Vec::new(),
        };
        let all: Vec<Record> = (0..300).map(|n| record(n.to_string())).collect();
        let found = Found {
            batches: records::encode(&all, (-1, -1), -1),
            from: 40,
            log_start: 0,
            high_watermark: 300,
        };
        let answer: serde_json::Value =
            serde_json::from_slice(&records(found, 300, Aborted::default()).expect("written")).expect("JSON");
        let of = |n: usize| (&answer["records"][n]["offset"], &answer["records"][n]["value"]);
        assert_eq!(of(0), (&40.into(), &"40".into()));
        assert_eq!(of(RECORDS_MAX - 1), (&239.into(), &"239".into()));
        assert_eq!(answer["next"], 240);
    }
}
