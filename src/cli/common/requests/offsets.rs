//! Where partitions begin and end, and which offsets a place or a time means.

use std::{
    collections::{BTreeMap, BTreeSet},
    str::FromStr,
    time::Duration,
};

use bytestring::ByteString;
use millrace_client::{
    consumer::Isolation,
    requests::{ClientError, error::is_passing},
};
use millrace_net::kafka::messages::{
    ListOffsetsRequest,
    list_offsets::{ListOffsetsPartition, ListOffsetsTopic},
};
use thiserror::Error;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::rights::{Operation, check_right};
use super::{attempts::Attempts, cluster::Cluster};

/// How long partitions without a leader are waited for: several times the election after a
/// process died.
pub const ELECTION: Duration = Duration::from_secs(2);
/// What ListOffsets takes for the log start offset.
pub const EARLIEST: i64 = -2;
/// What ListOffsets takes for the high watermark.
pub const LATEST: i64 = -1;

/// A place in each partition of a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Place {
    /// The log start offset.
    Beginning,
    /// The high watermark.
    End,
    /// An offset, or the nearest that a partition has.
    Offset(i64),
    /// The first record from a time on, ms since 1970; else the end.
    Time(i64),
}

/// A text that names no place.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("write beginning, end, an offset such as 42, or a time such as 2026-01-31T12:00:00Z")]
pub struct PlaceError;

impl FromStr for Place {
    type Err = PlaceError;

    fn from_str(text: &str) -> Result<Self, PlaceError> {
        match text {
            "beginning" => return Ok(Self::Beginning),
            "end" => return Ok(Self::End),
            _ => {}
        }
        if let Ok(offset) = text.parse::<u64>() {
            return i64::try_from(offset).map(Self::Offset).map_err(|_| PlaceError);
        }
        let time = OffsetDateTime::parse(text, &Rfc3339).map_err(|_| PlaceError)?;
        let ms = time.unix_timestamp_nanos() / 1_000_000;
        // Negative numbers mean other things in ListOffsets.
        i64::try_from(ms)
            .map(|ms| Self::Time(ms.max(0)))
            .map_err(|_| PlaceError)
    }
}

/// The offset of a time, [`EARLIEST`] or [`LATEST`] in each partition; −1 if no record is as late.
/// Partitions without a leader are left out. Several topics or times may share their `attempts`:
/// once those are used up, leaders that did not respond are not asked again.
///
/// # Errors
/// [`ClientError`].
pub fn list(
    cluster: &mut Cluster,
    topic: &ByteString,
    partitions: &BTreeSet<i32>,
    time: i64,
    attempts: &mut Attempts,
) -> Result<BTreeMap<i32, i64>, ClientError> {
    list_isolated(cluster, topic, partitions, (time, Isolation::default()), attempts)
}

fn list_isolated(
    cluster: &mut Cluster,
    topic: &ByteString,
    partitions: &BTreeSet<i32>,
    (time, isolation): (i64, Isolation),
    attempts: &mut Attempts,
) -> Result<BTreeMap<i32, i64>, ClientError> {
    let mut found = BTreeMap::new();
    let is_late = attempts.are_over();
    loop {
        let mut wanted: BTreeMap<i32, Vec<ListOffsetsPartition>> = BTreeMap::new();
        for partition in cluster.topic(topic)?.partitions {
            let index = partition.partition_index;
            if partition.leader_id >= 0 && partitions.contains(&index) && !found.contains_key(&index) {
                wanted
                    .entry(partition.leader_id)
                    .or_default()
                    .push(ListOffsetsPartition {
                        partition_index: index,
                        timestamp: time,
                        ..Default::default()
                    });
            }
        }
        wanted.retain(|leader, _| !(is_late && cluster.has_failed(*leader)));
        let request = |(leader, partitions)| {
            let request = ListOffsetsRequest {
                replica_id: -1,
                isolation_level: isolation.level(),
                topics: vec![ListOffsetsTopic {
                    name: topic.clone(),
                    partitions,
                }],
                ..Default::default()
            };
            (leader, request)
        };
        for response in cluster.call_each(7, wanted.into_iter().map(request)) {
            let response = match response {
                Err(error) if error.passes() => continue,
                answered => answered?,
            };
            for partition in response.topics.iter().flat_map(|t| &t.partitions) {
                if partition.error_code == 0 {
                    found.insert(partition.partition_index, partition.offset);
                } else if !is_passing(partition.error_code) {
                    let what = format!("partition {} of topic {topic}", partition.partition_index);
                    check_right(&what, partition.error_code, Operation::Describe)?;
                }
            }
        }
        if found.len() >= partitions.len() || !attempts.wait_next() {
            return Ok(found);
        }
    }
}

/// The offset of a place in each partition.
///
/// # Errors
/// [`ClientError::NoLeader`], and other [`ClientError`]s.
pub fn resolve(
    cluster: &mut Cluster,
    topic: &ByteString,
    partitions: &BTreeSet<i32>,
    place: Place,
) -> Result<BTreeMap<i32, i64>, ClientError> {
    resolve_isolated(cluster, topic, partitions, place, Isolation::default())
}

/// As [`resolve`]. For `read_committed` the end is the last stable offset. An offset or a time behind
/// that keeps its meaning, or the records before it would be read, too.
///
/// # Errors
/// As [`resolve`].
pub fn resolve_isolated(
    cluster: &mut Cluster,
    topic: &ByteString,
    partitions: &BTreeSet<i32>,
    place: Place,
    isolation: Isolation,
) -> Result<BTreeMap<i32, i64>, ClientError> {
    let isolation = if place == Place::End {
        isolation
    } else {
        Isolation::default()
    };
    locate(place, |time| {
        let found = list_isolated(
            cluster,
            topic,
            partitions,
            (time, isolation),
            &mut Attempts::new(ELECTION),
        )?;
        match partitions.iter().find(|p| !found.contains_key(p)) {
            None => Ok(found),
            Some(missing) => Err(ClientError::NoLeader {
                topic: topic.clone(),
                partition: *missing,
            }),
        }
    })
}

/// Refuses an offset that no partition has reached and that reads as a time since 1970. It would
/// mean the end, and all records would be skipped.
///
/// # Errors
/// [`ClientError::Refused`] with the time to write instead; as [`resolve`].
pub fn refuse_time_as_offset(
    cluster: &mut Cluster,
    topic: &ByteString,
    partitions: &BTreeSet<i32>,
    place: Place,
) -> Result<(), ClientError> {
    let Place::Offset(offset) = place else { return Ok(()) };
    let Some(time) = as_time(offset, OffsetDateTime::now_utc()) else {
        return Ok(());
    };
    if resolve(cluster, topic, partitions, Place::End)?
        .values()
        .any(|end| *end >= offset)
    {
        return Ok(());
    }
    let (hour, minute, second, ms) = time.to_hms_milli();
    Err(ClientError::Refused(format!(
        "{offset} is beyond the last offset of topic {topic} and looks like a time: write \
         {}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z for that time, or end for the end",
        time.date()
    )))
}

/// The time that a number stands for in s, ms, µs or ns since 1970, if records can have it: from
/// 2010, before Kafka, until next year.
fn as_time(number: i64, now: OffsetDateTime) -> Option<OffsetDateTime> {
    let units_ns = [1_000_000_000, 1_000_000, 1_000, 1].into_iter();
    units_ns
        .filter_map(|unit| OffsetDateTime::from_unix_timestamp_nanos(i128::from(number) * unit).ok())
        .find(|time| (2010..=now.year() + 1).contains(&time.year()))
}

/// As [`resolve`]; `all` returns what [`list`] does, for all partitions.
fn locate(
    place: Place,
    mut all: impl FnMut(i64) -> Result<BTreeMap<i32, i64>, ClientError>,
) -> Result<BTreeMap<i32, i64>, ClientError> {
    match place {
        Place::Beginning => all(EARLIEST),
        Place::End => all(LATEST),
        Place::Offset(offset) => {
            let (mut found, ends) = (all(EARLIEST)?, all(LATEST)?);
            for (partition, at) in &mut found {
                *at = offset.min(ends[partition]).max(*at);
            }
            Ok(found)
        }
        Place::Time(time) => {
            // The ends come first: what is written later is found by its time, or lies behind them.
            let (ends, mut found) = (all(LATEST)?, all(time)?);
            for (partition, at) in found.iter_mut().filter(|(_, at)| **at < 0) {
                *at = ends[partition];
            }
            Ok(found)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_is_written_during_the_look_up_is_not_skipped() {
        // It is written between the two questions.
        let mut is_written = false;
        let found = locate(Place::Time(5), |time| {
            let offset = match (time, std::mem::replace(&mut is_written, true)) {
                (LATEST, was_written) => i64::from(was_written),
                (_, false) => -1,
                (_, true) => 0,
            };
            Ok(BTreeMap::from([(0, offset)]))
        });
        assert_eq!(found.expect("answered"), BTreeMap::from([(0, 0)]));
    }

    #[test]
    fn times_are_known_in_any_unit_and_other_large_numbers_are_none() {
        let now = OffsetDateTime::from_unix_timestamp(1_700_000_000).expect("in 2023");
        for unit in [1, 1_000, 1_000_000, 1_000_000_000] {
            assert_eq!(as_time(1_700_000_000 * unit, now), Some(now));
        }
        for number in [0, 42, 1_000_000_000, i32::MAX.into(), 999_999_999_999, i64::MAX] {
            assert_eq!(as_time(number, now), None, "{number}");
        }
    }

    #[test]
    fn places_are_words_offsets_and_times() {
        for (text, place) in [
            ("beginning", Ok(Place::Beginning)),
            ("end", Ok(Place::End)),
            ("0", Ok(Place::Offset(0))),
            ("42", Ok(Place::Offset(42))),
            ("1970-01-01T00:00:01.5Z", Ok(Place::Time(1500))),
            ("1970-01-01T01:00:00+01:00", Ok(Place::Time(0))),
            ("1960-01-01T00:00:00Z", Ok(Place::Time(0))),
            ("-1", Err(PlaceError)),
            ("99999999999999999999", Err(PlaceError)),
            ("latest", Err(PlaceError)),
            ("2026-01-31", Err(PlaceError)),
            ("", Err(PlaceError)),
        ] {
            assert_eq!(text.parse(), place, "{text:?}");
        }
    }
}
