//! `millrace mirror verify`: has the brokers compare each partition with its source, step by step.

use std::{
    collections::VecDeque,
    fmt, thread,
    time::{Duration, Instant},
};

use millrace_broker::mirror::api::{Action, Compared, Cursor, Status, TopicStatus, Uncopied};
use millrace_client::requests::{ClientError, terminal::escaped};
use serde::Serialize;

use super::{
    Named,
    session::{MirrorSession, unless},
    text::{count, labelled},
};
use crate::output::show;

/// Partitions in one request.
const CURSORS_MAX: usize = 16;
/// Rounds without a failure, after which a round compares one more partition.
const WIDENING_ROUNDS: usize = 8;
/// Time between two looks at copies that lag.
const PAUSE: Duration = Duration::from_millis(250);

#[derive(Default, Serialize)]
struct Verified {
    topics: usize,
    partitions: usize,
    equal_batches: u64,
    compacted_batches: u64,
    /// The first one of each partition.
    differences: Vec<Difference>,
    /// What the mirror's topics never got. The source may no longer have it, so it is no difference.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing: Vec<String>,
    /// The topics that are not compared, because they have moved in a stage.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    moved: Vec<String>,
}

#[derive(Serialize, PartialEq, Eq, PartialOrd, Ord)]
struct Difference {
    topic: String,
    partition: u32,
    difference: String,
    /// What the copy has is equal, but the source has more.
    #[serde(skip)]
    is_short: bool,
}

/// Compares the `wanted` topics, or all if there are none. Waits for missing copies, and later for short ones.
pub(super) fn run(mirror: &Named, wanted: &[String], wait: Duration) -> Result<String, ClientError> {
    let (name, mut session) = (&mirror.name, mirror.open("asking the nodes")?);
    let differences = uncopied(&mut session, wanted, wait)?;
    let topics = select(name, status(&mut session)?.topics, wanted)?;
    let cursors: VecDeque<Cursor> = topics.iter().flat_map(beginnings).collect();
    let mut verified = Verified {
        topics: topics.len(),
        partitions: cursors.len(),
        differences,
        ..Verified::default()
    };
    let mut rests = verified.compare(&mut session, cursors)?;
    let began = Instant::now();
    while !rests.is_empty() {
        let is_late = began.elapsed() >= wait;
        let cursors = rests.into_iter().map(|(rest, _)| rest).collect();
        rests = verified.compare(&mut session, cursors)?;
        let short = rests.extract_if(.., |(_, is_copying)| is_late || !*is_copying);
        verified
            .differences
            .extend(short.map(|(rest, _)| Difference::short(rest)));
        if !rests.is_empty() {
            thread::sleep(PAUSE);
        }
    }
    let last = status(&mut session)?;
    drop(session);
    verified.missing = last.missing.unwrap_or_default();
    verified.moved = last.moved.into_iter().filter(|_| wanted.is_empty()).collect();
    verified.differences.sort();
    let failure = verified.differences.first().map(|first| {
        let next = match first.is_short || last.state == "promoted" {
            true => format!("`millrace mirror status {name}` shows its state, lag and problems"),
            false => format!(
                "`millrace mirror resync {name} --topic {}` copies the topic again",
                first.topic
            ),
        };
        let partitions = count(verified.differences.len(), "partition");
        format!("mirror {name} differs from its source in {partitions}, first in {first}. {next}")
    });
    unless(show(mirror.output, &verified, Verified::to_text), failure)
}

fn status(session: &mut MirrorSession) -> Result<Status, ClientError> {
    let mut all: Vec<Status> = session.ask(Action::Status)?;
    all.pop()
        .ok_or_else(|| ClientError::Response("it has no mirror".to_owned()))
}

/// The topics and partitions that the source has now, and that get no copy within `wait`.
fn uncopied(session: &mut MirrorSession, wanted: &[String], wait: Duration) -> Result<Vec<Difference>, ClientError> {
    let (began, status) = (Instant::now(), status(session)?);
    // Release 0.2 has neither that key nor this command.
    let mut left: Vec<Uncopied> = match status.missing {
        Some(_) => session.ask(Action::Uncopied)?,
        None => Vec::new(),
    };
    left.retain(|uncopied| wanted.is_empty() || wanted.contains(&uncopied.topic));
    while !left.is_empty() && status.state == "copying" && began.elapsed() < wait {
        session.progress.describe("waiting for new topics and partitions");
        thread::sleep(PAUSE);
        let now: Vec<Uncopied> = session.ask(Action::Uncopied)?;
        left.retain(|uncopied| now.contains(uncopied));
    }
    let difference = |Uncopied { topic, partition }| Difference {
        topic,
        partition,
        difference: "there is no copy of it, nor of any later partition".to_owned(),
        is_short: true,
    };
    Ok(left.into_iter().map(difference).collect())
}

fn select(name: &str, mut topics: Vec<TopicStatus>, wanted: &[String]) -> Result<Vec<TopicStatus>, ClientError> {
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
        source_end: None,
    })
}

impl Verified {
    /// Compares partitions to the ends of their copies. Returns the rests, each with whether it is being copied.
    fn compare(
        &mut self,
        session: &mut MirrorSession,
        mut waiting: VecDeque<Cursor>,
    ) -> Result<Vec<(Cursor, bool)>, ClientError> {
        let mut rests = Vec::new();
        let mut width = CURSORS_MAX;
        let mut quick_rounds = 0;
        while !waiting.is_empty() {
            let (all, batches) = (self.partitions, self.equal_batches);
            let done = all - waiting.len() - rests.len();
            (session.progress).describe(&format!("{done} of {all} partitions compared, {batches} batches equal"));
            let asked: Vec<Cursor> = waiting.drain(..waiting.len().min(width)).collect();
            let action = || Action::Verify { cursors: asked.clone() };
            let steps: Vec<Compared> = if let Ok(steps) = session.ask_for(action(), Duration::ZERO)? {
                quick_rounds += 1;
                width = CURSORS_MAX.min(width + usize::from(quick_rounds % WIDENING_ROUNDS == 0));
                steps
            } else {
                // Under a quota the source holds back one of many fetches, and with it the whole round.
                width = 1;
                quick_rounds = 0;
                if asked.len() > 1 {
                    asked.into_iter().rev().for_each(|cursor| waiting.push_front(cursor));
                    continue;
                }
                session.ask(action())?
            };
            if steps.len() != asked.len() {
                return Err(ClientError::Response("it does not have each partition".to_owned()));
            }
            for (cursor, step) in asked.into_iter().zip(steps) {
                self.equal_batches += step.equal_batches;
                self.compacted_batches += step.compacted_batches;
                self.differences.extend(step.difference.map(|difference| Difference {
                    topic: cursor.topic,
                    partition: cursor.partition,
                    difference,
                    is_short: false,
                }));
                // Partitions that have begun go first, so that the count of those that are done grows evenly.
                match step.next {
                    Some(next) => waiting.push_front(next),
                    None => rests.extend(step.rest.map(|rest| (rest, step.is_copying))),
                }
            }
        }
        Ok(rests)
    }

    fn to_text(&self) -> String {
        let differences: Vec<String> = self.differences.iter().map(Difference::to_string).collect();
        format!(
            "compared {} of {}: {}\nequal batches: {}\nbatches that compaction has changed or removed: {}\n{}{}{}",
            count(self.partitions, "partition"),
            count(self.topics, "topic"),
            count(self.differences.len(), "difference"),
            self.equal_batches,
            self.compacted_batches,
            labelled("not compared, as it has moved", &self.moved),
            labelled("missing", &self.missing),
            labelled("difference", &differences)
        )
    }
}

impl Difference {
    fn short(rest: Cursor) -> Self {
        let (from, offsets) = (rest.offset, rest.until.map_or(0, |until| until - rest.offset));
        Self {
            topic: rest.topic,
            partition: rest.partition,
            difference: format!("the copy lacks the source's {offsets} offsets from {from} on"),
            is_short: true,
        }
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}: {}", self.topic, self.partition, self.difference)
    }
}
