//! `millrace topic trim`: deletes the oldest records of some or all partitions.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use millrace_broker::commands::{Operation, denial};
use millrace_broker::host::clock::now_ms;
use millrace_cli_common::requests::{
    Cluster,
    attempts::Attempts,
    cluster::PATIENCE,
    offsets::{self, Place},
};
use millrace_client::requests::{
    ClientError, Target,
    error::{explain, is_passing},
    tell,
};
use millrace_cluster::access::letter_topics;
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
    admin::replicas::ids,
    command_line::{
        config::{self, ResourceKind},
        partitions::select,
        question,
    },
    output::table,
    progress::ProgressLine,
};

/// Whether records are deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    DryRun,
    /// Only if the user agrees.
    Ask,
    Delete,
}

/// What was deleted, or would be.
#[derive(Serialize)]
pub(super) struct Trimmed {
    topic: String,
    dry_run: bool,
    partitions: Vec<TrimmedPartition>,
}

#[derive(Serialize)]
struct TrimmedPartition {
    partition: i32,
    start_offset: i64,
    old_start_offset: i64,
}

impl Trimmed {
    pub(super) fn to_text(&self) -> String {
        let line = |p: &TrimmedPartition| {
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
    target: &Target,
    topic: &ByteString,
    named: &[i32],
    before: Place,
    mode: Mode,
) -> Result<Trimmed, ClientError> {
    // A typing error in the year would empty every partition.
    if matches!(before, Place::Time(time) if time > now_ms()) {
        return Err(ClientError::Refused(
            "the time of --before is in the future by this machine's clock, so nothing is deleted: to delete all \
             records, write --before end"
                .to_owned(),
        ));
    }
    let cluster = &mut Cluster::connect(target)?;
    let numbers = select(cluster, topic, named)?;
    if mode != Mode::Delete {
        foresee_refusal(cluster, topic)?;
    }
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
    if mode == Mode::Ask {
        confirm(target, topic, &old, &starts)?;
    }
    let dry_run = mode == Mode::DryRun;
    if !dry_run {
        let mut deletions = Deletions::default();
        delete_records(cluster, topic, &starts, &mut deletions).map_err(|error| deletions.add_to(error))?;
        starts = deletions.done;
    }
    let partitions = old.into_iter().map(|(partition, old_start_offset)| TrimmedPartition {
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

/// Fails for a topic that brokers do not trim, before a plan for it is shown.
fn foresee_refusal(cluster: &mut Cluster, topic: &ByteString) -> Result<(), ClientError> {
    let refuse = |reason| {
        Err(ClientError::Refused(format!(
            "topic {topic} cannot be trimmed: {reason}"
        )))
    };
    if cluster.topic(topic)?.is_internal && !letter_topics::is_own_topic(topic) {
        return refuse("it is internal");
    }
    let settings = match config::describe(cluster, ResourceKind::Topic, topic) {
        // A user may be allowed to delete records, but not to read settings.
        Err(ClientError::Refused(reason)) => {
            tell(format_args!(
                "millrace: cannot check whether cleanup.policy allows trimming: {reason}"
            ));
            return Ok(());
        }
        settings => settings?,
    };
    let policy = settings.into_iter().find(|s| s.name == "cleanup.policy");
    match policy.and_then(|policy| policy.value) {
        Some(policy) if policy.trim() == "compact" => refuse("its cleanup.policy is compact, without delete"),
        _ => Ok(()),
    }
}

/// Shows the offsets between the `old` and the `new` starts, if there are any, and asks.
fn confirm(
    target: &Target,
    topic: &str,
    old: &BTreeMap<i32, i64>,
    new: &BTreeMap<i32, i64>,
) -> Result<(), ClientError> {
    let rows: Vec<_> = (old.iter().filter(|(partition, old)| new[*partition] > **old))
        .map(|(partition, old)| [partition.to_string(), old.to_string(), (new[partition] - 1).to_string()])
        .collect();
    let loss = format!(
        "This deletes records in {} of {} partitions of topic {topic}:\n{}",
        rows.len(),
        old.len(),
        table(["partition", "first offset", "last offset"], &rows)
    );
    match rows.is_empty() || question::agrees(target, &loss, "Delete them")? {
        true => Ok(()),
        false => Err(ClientError::Refused(format!("topic {topic} is not trimmed"))),
    }
}

/// What the leaders have done so far.
#[derive(Default)]
struct Deletions {
    /// The new start offsets.
    done: BTreeMap<i32, i64>,
    /// Partitions with a request that may have been carried out.
    unconfirmed: BTreeSet<i32>,
}

impl Deletions {
    /// Makes an error say which partitions have lost records, or may have.
    fn add_to(&self, error: ClientError) -> ClientError {
        let done: Vec<i32> = self.done.keys().copied().collect();
        let unsure: Vec<i32> = (self.unconfirmed.iter().copied().filter(|p| !self.done.contains_key(p))).collect();
        let lists = [("are", done), ("may be", unsure)]
            .into_iter()
            .filter(|(_, some)| !some.is_empty());
        let sentences: Vec<String> =
            (lists.map(|(verb, some)| format!("These partitions {verb} trimmed: {}", ids(&some)))).collect();
        match sentences.is_empty() {
            true => error,
            false => ClientError::Refused(format!("{error}. {}", sentences.join(". "))),
        }
    }
}

/// What a code of DeleteRecords means, whose response has no messages.
fn cause(code: i16, topic: &str) -> Option<ByteString> {
    let cause = match ResponseError::from_code(code)? {
        ResponseError::PolicyViolation => {
            "the topic is a read-only copy of a mirror: trim its source, or run `millrace mirror promote`"
        }
        ResponseError::NotEnoughReplicas => "a mirror has frozen the topic: see `millrace mirror status`",
        ResponseError::TopicAuthorizationFailed
            if let Some(source) = letter_topics::origin(topic).filter(|source| *source != topic) =>
        {
            let remedy = "see `millrace acl add --help`";
            return Some(
                format!("an ACL must allow Delete on {source}, whose dead letters these are: {remedy}").into(),
            );
        }
        _ => return denial(code, Operation::Delete),
    };
    Some(cause.into())
}

/// After success all `wanted` partitions are done.
fn delete_records(
    cluster: &mut Cluster,
    topic: &ByteString,
    wanted: &BTreeMap<i32, i64>,
    Deletions { done, unconfirmed }: &mut Deletions,
) -> Result<(), ClientError> {
    let progress = ProgressLine::counting(wanted.len(), "partitions trimmed");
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
            let called = (cluster.broker(leader))
                .and_then(|c| c.call(2, &request).inspect_err(|_| unconfirmed.extend(&partitions)));
            let response = match called {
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
            // A leader deletes first, and then waits for its followers.
            let interrupted = results().filter(|p| is_passing(p.error_code));
            unconfirmed.extend(interrupted.map(|p| p.partition_index));
            progress.reach(done.len());
            for result in results() {
                let about = format!("partition {} of topic {topic}", result.partition_index);
                match ClientError::check_about(&about, result.error_code, cause(result.error_code, topic).as_ref()) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_the_partitions_that_are_or_may_be_trimmed() {
        let said = |deletions: Deletions| deletions.add_to(ClientError::Refused("no".into())).to_string();
        assert_eq!(said(Deletions::default()), "no");
        let some = Deletions {
            done: BTreeMap::from([(0, 7)]),
            unconfirmed: BTreeSet::from([0, 2]),
        };
        assert_eq!(
            said(some),
            "no. These partitions are trimmed: 0. These partitions may be trimmed: 2"
        );
    }
}
