//! `millrace mirror verify`: has the brokers compare each partition with its source, step by step.

use std::{collections::VecDeque, fmt};

use millrace_broker::mirror::api::{Action, Compared, Cursor, Status, TopicStatus};
use millrace_client::requests::{ClientError, terminal::escaped};
use serde::Serialize;

use super::{
    Named,
    session::unless,
    text::{count, labelled},
};
use crate::output::show;

/// Partitions in one request.
const CURSORS_MAX: usize = 16;

#[derive(Default, Serialize)]
struct Verified {
    topics: usize,
    partitions: usize,
    equal_batches: u64,
    compacted_batches: u64,
    /// The first one of each partition.
    differences: Vec<Difference>,
}

#[derive(Serialize, PartialEq, Eq, PartialOrd, Ord)]
struct Difference {
    topic: String,
    partition: u32,
    difference: String,
}

/// Compares the `wanted` topics, or all if there are none.
pub(super) fn run(mirror: &Named, wanted: &[String]) -> Result<String, ClientError> {
    let mut session = mirror.open("asking the nodes")?;
    let topics = select(&mirror.name, session.ask(Action::Status)?, wanted)?;
    let mut waiting: VecDeque<Cursor> = topics.iter().flat_map(beginnings).collect();
    let mut verified = Verified {
        topics: topics.len(),
        partitions: waiting.len(),
        ..Verified::default()
    };
    while !waiting.is_empty() {
        let (all, batches) = (verified.partitions, verified.equal_batches);
        let line = format!(
            "{} of {all} partitions compared, {batches} batches equal",
            all - waiting.len()
        );
        session.progress.describe(&line);
        let asked: Vec<Cursor> = waiting.drain(..waiting.len().min(CURSORS_MAX)).collect();
        let steps: Vec<Compared> = session.ask(Action::Verify { cursors: asked.clone() })?;
        if steps.len() != asked.len() {
            return Err(ClientError::Response("it does not have each partition".to_owned()));
        }
        for (cursor, step) in asked.into_iter().zip(steps) {
            verified.equal_batches += step.equal_batches;
            verified.compacted_batches += step.compacted_batches;
            verified
                .differences
                .extend(step.difference.map(|difference| Difference {
                    topic: cursor.topic,
                    partition: cursor.partition,
                    difference,
                }));
            // Partitions that have begun go first, so that the count of those that are done grows evenly.
            if let Some(next) = step.next {
                waiting.push_front(next);
            }
        }
    }
    drop(session);
    verified.differences.sort();
    let failure = verified.differences.first().map(|first| {
        format!(
            "mirror {0} differs from its source in {1}, first in {first}. `millrace mirror resync {0} --topic {2}` \
             copies the topic anew",
            mirror.name,
            count(verified.differences.len(), "partition"),
            first.topic
        )
    });
    unless(show(mirror.output, &verified, Verified::to_text), failure)
}

fn select(name: &str, statuses: Vec<Status>, wanted: &[String]) -> Result<Vec<TopicStatus>, ClientError> {
    let mut topics: Vec<TopicStatus> = statuses.into_iter().flat_map(|status| status.topics).collect();
    if let Some(unknown) = wanted.iter().find(|one| topics.iter().all(|topic| topic.name != **one)) {
        return Err(ClientError::Refused(format!(
            "mirror {name} has no topic {}: `millrace mirror status {name}` lists its topics",
            escaped(unknown)
        )));
    }
    topics.retain(|topic| wanted.is_empty() || wanted.contains(&topic.name));
    Ok(topics)
}

fn beginnings(topic: &TopicStatus) -> impl Iterator<Item = Cursor> {
    (0..).take(topic.partitions).map(|partition| Cursor {
        topic: topic.name.clone(),
        partition,
        offset: 0,
        until: None,
    })
}

impl Verified {
    fn to_text(&self) -> String {
        let differences: Vec<String> = self.differences.iter().map(Difference::to_string).collect();
        format!(
            "compared {} of {}: {}\nequal batches: {}\nbatches that compaction has changed or removed: {}\n{}",
            count(self.partitions, "partition"),
            count(self.topics, "topic"),
            count(self.differences.len(), "difference"),
            self.equal_batches,
            self.compacted_batches,
            labelled("difference", &differences)
        )
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}: {}", self.topic, self.partition, self.difference)
    }
}
