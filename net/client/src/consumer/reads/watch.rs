//! Follows the metadata of the topics, and notices what makes no progress.
//!
//! Such problems are not queued. A poll checks whether they still hold, so an application that was
//! busy during an outage gets no error for it.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use uuid::Uuid;

use super::{
    Ownership, Reads,
    partition::{Cursor, Replica},
};
use crate::{
    consumer::{
        event::Event,
        position::{NO_EPOCH, Seek, TopicPartition},
    },
    error::{ConsumeError, Error},
    network::{Lane, Network},
};

/// Interval between checks of the progress.
pub(crate) const CHECK: Duration = Duration::from_millis(500);
/// Time after which a missing topic or partition is reported. Before, a broker may not know it yet.
pub(crate) const MISSING: Duration = Duration::from_secs(2);
/// How much longer than `fetch_wait` a leader may be silent before the metadata is refreshed. A broker
/// that is paused or cut off keeps its connections.
pub(crate) const SILENCE: Duration = Duration::from_secs(2);

/// A topic that is subscribed to, or has assigned partitions.
#[derive(Default)]
pub(super) struct Watched {
    id: Uuid,
    /// The topic's previous id, and until when it is attributed to a broker with stale metadata.
    replaced: Option<(Uuid, Instant)>,
    /// Its number of partitions in the latest metadata that had it.
    count: usize,
    /// The partitions from this index on appeared while the consumer ran.
    first_new: Option<usize>,
    /// Why it cannot be read, and when to report that.
    problem: Option<(Error, Instant)>,
}

impl Watched {
    /// Whether the first metadata for it is still due.
    pub(super) fn is_unknown(&self) -> bool {
        self.first_new.is_none()
    }

    /// Whether the metadata has shown that the partition does not exist.
    pub(super) fn lacks(&self, partition: i32) -> bool {
        let is_deleted = matches!(self.problem, Some((Error::UnknownTopic { .. }, _)));
        is_deleted || !self.is_unknown() && usize::try_from(partition).is_ok_and(|index| index >= self.count)
    }

    pub(super) fn is_new(&self, partition: i32) -> bool {
        (self.first_new).is_some_and(|first| usize::try_from(partition).is_ok_and(|index| index >= first))
    }
}

impl Reads {
    /// Follows these topics from now on. With `reads_all` their partitions are added as they appear.
    pub(crate) fn watch(&mut self, network: &mut Network, topics: &BTreeSet<ByteString>, reads_all: bool) {
        for (name, _) in self.topics.extract_if(.., |name, _| !topics.contains(name)) {
            network.forget_topic(&name);
        }
        for name in topics {
            network.want_topic(name);
            self.topics.entry(name.clone()).or_default();
        }
        (self.reads_all, self.has_pattern, self.metadata_version) = (reads_all, false, None);
    }

    /// Follows the topics of whichever partitions the group assigns from now on.
    pub(crate) fn watch_pattern(&mut self, network: &mut Network) {
        let topics = self.partitions.keys().map(|key| key.topic.clone()).collect();
        self.watch(network, &topics, false);
        self.has_pattern = true;
    }

    /// Brings the metadata in line with the partitions that the group has assigned.
    pub(crate) fn watch_assigned(&mut self, network: &mut Network) {
        if self.has_pattern {
            self.watch_pattern(network);
        }
        let is_beyond = |key: &TopicPartition| {
            let count = self.topics.get(&key.topic).map(|topic| topic.count);
            count.is_some_and(|count| usize::try_from(key.partition).is_ok_and(|index| index >= count))
        };
        if self.partitions.keys().any(is_beyond) {
            network.refresh_metadata();
        }
    }

    /// Notes that a watched topic has appeared while the consumer ran.
    pub(crate) fn note_new(&mut self, topic: &str) {
        self.topics.get_mut(topic).expect("it is watched").first_new = Some(0);
    }

    pub(crate) fn watched(&self) -> impl Iterator<Item = &ByteString> {
        self.topics.keys()
    }

    pub(crate) fn is_watched(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    /// The id that a topic last had; nil if unknown.
    pub(crate) fn topic_id(&self, topic: &str) -> Uuid {
        self.topics.get(topic).map_or(Uuid::nil(), |topic| topic.id)
    }

    pub(super) fn follow_metadata(&mut self, network: &Network) {
        for name in self.topics.keys().cloned().collect::<Vec<_>>() {
            let watched = self.topics.get_mut(&name).expect("it is watched");
            let topic = match network.topic(&name) {
                Some(Ok(topic)) => topic,
                Some(Err(Error::UnknownTopic { .. })) => {
                    watched.first_new.get_or_insert(0);
                    continue;
                }
                _ => continue,
            };
            if (watched.replaced).is_some_and(|(id, until)| id == topic.id && self.now < until) {
                continue;
            }
            let count = topic.partitions.len();
            let is_another = !watched.id.is_nil() && !topic.id.is_nil() && watched.id != topic.id;
            if is_another {
                watched.replaced = Some((watched.id, self.now + self.config.stall_timeout));
            }
            (watched.id, watched.count) = (topic.id, count);
            watched.first_new = if is_another {
                Some(0)
            } else {
                watched.first_new.or(Some(count))
            };
            if is_another {
                self.start_over(&name, count);
            }
            for index in (0..).take(if self.reads_all { count } else { 0 }) {
                let key = TopicPartition::new(name.clone(), index);
                if !self.partitions.contains_key(&key) {
                    self.add(key, Seek::Committed);
                }
            }
        }
        for (key, partition) in &mut self.partitions {
            let topic = network.topic(&key.topic).and_then(Result::ok);
            let known = topic.and_then(|topic| topic.partitions.get(usize::try_from(key.partition).ok()?));
            let route = known.and_then(|known| known.route(Lane::Fetch));
            let leader_epoch = known.map_or(NO_EPOCH, |known| known.leader_epoch);
            let topic_id = self.topics.get(&key.topic).map_or(partition.topic_id, |topic| topic.id);
            if topic.is_some_and(|topic| topic.id != topic_id) {
                continue;
            }
            if (route, leader_epoch, topic_id) != (partition.route, partition.leader_epoch, partition.topic_id) {
                (partition.route, partition.leader_epoch, partition.topic_id) = (route, leader_epoch, topic_id);
                partition.replica = Replica::Leader;
                self.revision += 1;
                // The coordinator's response does not depend on the leader.
                if partition.cursor != Cursor::Committed {
                    (partition.token, partition.is_asked, partition.retry_at) = (self.revision, false, None);
                }
            }
        }
        self.metadata_version = Some(network.metadata_version());
    }

    /// Reads a topic that was created again from its start, or from what the group has committed for it.
    fn start_over(&mut self, name: &ByteString, count: usize) {
        if self.reads_all {
            self.remove(|key| key.topic == *name && usize::try_from(key.partition).is_ok_and(|index| index >= count));
        }
        let keys: Vec<_> = self
            .partitions
            .keys()
            .filter(|key| key.topic == *name)
            .cloned()
            .collect();
        for key in keys {
            let partition = self.renew(&key);
            // A partition that was never read under the old id may come from a member that has read the
            // new topic already. Without a commit it starts at the start, too.
            let from = if partition.high_watermark.is_none() {
                Seek::Committed
            } else {
                Seek::Start
            };
            (partition.started_at, partition.committed, partition.high_watermark) = (None, None, None);
            self.seek(&key, from);
        }
        if !(self.notices.iter()).any(|event| matches!(event, Event::TopicRecreated(other) if other == name)) {
            self.announce(Event::TopicRecreated(name.clone()));
        }
    }

    pub(super) fn check_progress(&mut self, network: &mut Network) {
        let now = self.now;
        // The news makes a waiting call poll again, which keeps the member in its group.
        self.next_check = now + CHECK.min(self.config.max_poll_interval / 4);
        self.has_news = true;
        self.check_topics(network);
        let has_room = self.room() > 0;
        for (key, partition) in &mut self.partitions {
            let waits = match partition.cursor {
                Cursor::At(_) => has_room && !partition.is_paused,
                Cursor::Committed | Cursor::Lookup { .. } => true,
                Cursor::Stopped => false,
            };
            let is_explained = partition.has_queued_error
                || (partition.route.is_none() && self.topics.get(&key.topic).is_some_and(|t| t.problem.is_some()));
            if !waits || is_explained || partition.ownership != Ownership::Owned {
                partition.healthy_at = now;
            }
            let silent = (now - partition.healthy_at).saturating_sub(self.config.fetch_wait);
            if silent > SILENCE {
                network.refresh_metadata();
            }
            self.has_overdue |= silent >= self.config.stall_timeout;
        }
    }

    fn check_topics(&mut self, network: &mut Network) {
        for (name, watched) in &mut self.topics {
            let all = TopicPartition::new(name.clone(), 0)..=TopicPartition::new(name.clone(), i32::MAX);
            let last = self.partitions.range(all).next_back().map(|(key, _)| key.partition);
            let beyond = last.filter(|last| usize::try_from(*last).is_ok_and(|index| index >= watched.count));
            let problem = match (network.topic(name), beyond) {
                (Some(Ok(_)), None) => None,
                (Some(Ok(_)), Some(partition)) => {
                    network.refresh_metadata();
                    let (topic, count) = (name.to_string(), watched.count);
                    let error = ConsumeError::UnknownPartition {
                        topic,
                        partition,
                        count,
                    };
                    Some((Error::Consume(error), MISSING))
                }
                // It no longer matches, and the group will revoke its partitions.
                (Some(Err(Error::UnknownTopic { .. })), _) if self.has_pattern => None,
                (Some(Err(error @ Error::UnknownTopic { .. })), _) => Some((error.clone(), MISSING)),
                (Some(Err(error)), _) if error.is_retriable() => Some((error.clone(), self.config.stall_timeout)),
                (Some(Err(error)), _) => Some((error.clone(), Duration::ZERO)),
                (None, _) => {
                    let operation = "looking up the consumer's topics";
                    let cause = network.last_failure().cloned().map(Box::new);
                    Some((Error::TimedOut { operation, cause }, self.config.stall_timeout))
                }
            };
            let known = watched.problem.take();
            watched.problem = problem.map(|(error, patience)| {
                let same = known.filter(|(known, _)| is_same_kind(known, &error));
                (error, same.map_or(self.now + patience, |(_, report_at)| report_at))
            });
            self.has_overdue |= watched.problem.as_ref().is_some_and(|(_, at)| *at <= self.now);
        }
    }

    /// An error for something that has made no progress for too long. It is repeated each `stall_timeout`.
    pub(crate) fn next_overdue(&mut self, network: &mut Network) -> Option<Error> {
        if !self.has_overdue {
            return None;
        }
        self.check_topics(network);
        let (now, after) = (self.now, self.config.stall_timeout);
        let mut problems = self.topics.values_mut().filter_map(|topic| topic.problem.as_mut());
        if let Some((error, report_at)) = problems.find(|(_, report_at)| *report_at <= now) {
            *report_at = now + after;
            return Some(error.clone());
        }
        self.has_overdue = false;
        // One error stands for all partitions, since an outage usually stops many.
        let mut error = None;
        for (key, partition) in &mut self.partitions {
            if now - partition.healthy_at < after + self.config.fetch_wait {
                continue;
            }
            partition.healthy_at = now;
            error.get_or_insert_with(|| {
                let failure = |route| {
                    network
                        .failure(route)
                        .or(partition.failure.as_ref())
                        .or(network.last_failure())
                };
                Error::Consume(ConsumeError::Stalled {
                    topic: key.topic.to_string(),
                    partition: key.partition,
                    leader: partition.route.map(|route| route.broker),
                    after,
                    cause: partition.route.and_then(failure).cloned().map(Box::new),
                })
            });
        }
        error
    }
}

fn is_same_kind(one: &Error, other: &Error) -> bool {
    std::mem::discriminant(one) == std::mem::discriminant(other)
}
