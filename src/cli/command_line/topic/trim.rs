//! `millrace topic trim`: deletes the oldest records of some or all partitions.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        DeleteRecordsRequest,
        delete_records::{DeleteRecordsPartition, DeleteRecordsTopic},
    },
};
use serde::Serialize;

use super::TIMEOUT_MS;
use crate::{
    cli::{admin::replicas::ids, command_line::partitions::select, progress::Progress},
    client::{
        ClientError, Cluster,
        attempts::Attempts,
        cluster::PATIENCE,
        error::{explain, is_passing},
        offsets::{self, Place},
    },
};

/// What was deleted, or would be.
#[derive(Serialize)]
pub(super) struct Trimmed {
    topic: String,
    dry_run: bool,
    partitions: Vec<Partition>,
}

#[derive(Serialize)]
struct Partition {
    partition: i32,
    start_offset: i64,
    old_start_offset: i64,
}

impl Trimmed {
    pub(super) fn to_text(&self) -> String {
        let line = |p: &Partition| {
            let subject = format!("partition {} of topic {}", p.partition, self.topic);
            let (start, old) = (p.start_offset, p.old_start_offset);
            match self.dry_run {
                true => format!("{subject} would begin at offset {start}, and now begins at {old}\n"),
                false => format!("{subject} begins at offset {start}\n"),
            }
        };
        self.partitions.iter().map(line).collect()
    }
}

/// Deletes the records before a place in the `named` partitions, or in all if none is named. Nothing
/// is deleted unless the place is found in each of them.
pub(super) fn trim(
    cluster: &mut Cluster,
    topic: &ByteString,
    named: &[i32],
    before: Place,
    dry_run: bool,
) -> Result<Trimmed, ClientError> {
    let numbers = select(cluster, topic, named)?;
    offsets::refuse_time_as_offset(cluster, topic, &numbers, before)?;
    let old = offsets::resolve(cluster, topic, &numbers, Place::Beginning)?;
    let mut starts = offsets::resolve(cluster, topic, &numbers, before)?;
    // The nearest offset would be the end, and a typing error would empty the partition.
    if let Place::Offset(wanted) = before
        && let Some((partition, end)) = starts.iter().find(|(_, start)| **start < wanted)
    {
        let reason = explain(ResponseError::OffsetOutOfRange.code(), None);
        return Err(ClientError::Refused(format!(
            "partition {partition} of topic {topic} ends at offset {end}, so nothing is deleted: {reason}"
        )));
    }
    if !dry_run {
        let mut done = BTreeMap::new();
        delete_records(cluster, topic, &starts, &mut done).map_err(|error| match done.is_empty() {
            true => error,
            false => {
                let done = ids(&done.keys().copied().collect::<Vec<_>>());
                ClientError::Refused(format!("{error}. These partitions are trimmed: {done}"))
            }
        })?;
        starts = done;
    }
    let partitions = old.into_iter().map(|(partition, old_start_offset)| Partition {
        partition,
        start_offset: starts[&partition],
        old_start_offset,
    });
    Ok(Trimmed {
        topic: topic.to_string(),
        dry_run,
        partitions: partitions.collect(),
    })
}

/// Notes the new start offsets in `done`, which has all `wanted` partitions after success.
fn delete_records(
    cluster: &mut Cluster,
    topic: &ByteString,
    wanted: &BTreeMap<i32, i64>,
    done: &mut BTreeMap<i32, i64>,
) -> Result<(), ClientError> {
    let progress = Progress::counting(wanted.len(), "partitions trimmed");
    let mut attempts = Attempts::new(PATIENCE);
    let mut failure = None;
    loop {
        let mut by_leader: BTreeMap<i32, BTreeSet<i32>> = BTreeMap::new();
        for partition in cluster.topic(topic)?.partitions {
            let index = partition.partition_index;
            if partition.leader_id >= 0 && wanted.contains_key(&index) && !done.contains_key(&index) {
                by_leader.entry(partition.leader_id).or_default().insert(index);
            }
        }
        for (leader, partitions) in by_leader {
            let request = request(topic, partitions.iter().map(|p| (*p, wanted[p])));
            let response = match cluster.broker(leader).and_then(|c| c.call(2, &request)) {
                Err(error) if error.passes() => {
                    cluster.disconnect(leader);
                    failure = Some(error);
                    continue;
                }
                response => response?,
            };
            let results = || response.topics.iter().flat_map(|t| &t.partitions);
            let trimmed = results().filter(|p| p.error_code == 0);
            done.extend(trimmed.map(|p| (p.partition_index, p.low_watermark)));
            progress.reach(done.len());
            for result in results() {
                let about = format!("partition {} of topic {topic}", result.partition_index);
                match ClientError::check_about(&about, result.error_code, None) {
                    Err(error) if is_passing(result.error_code) => failure = Some(error),
                    checked => checked?,
                }
            }
        }
        let Some(partition) = wanted.keys().copied().find(|p| !done.contains_key(p)) else {
            return Ok(());
        };
        let topic = topic.clone();
        let error = failure.take().unwrap_or(ClientError::NoLeader { topic, partition });
        if !attempts.wait_next() {
            return Err(error);
        }
    }
}

fn request(topic: &ByteString, offsets: impl Iterator<Item = (i32, i64)>) -> DeleteRecordsRequest {
    let partitions = offsets.map(|(partition_index, offset)| DeleteRecordsPartition {
        partition_index,
        offset,
    });
    DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: topic.clone(),
            partitions: partitions.collect(),
        }],
        timeout_ms: TIMEOUT_MS,
    }
}
