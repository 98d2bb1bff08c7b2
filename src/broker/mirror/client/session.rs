//! A lane's fetch session (KIP-227): the source remembers the partitions, so requests and responses name only
//! those that have changed. Does no I/O.
//!
//! Invariant: each request is compared with the one before it, never with a response. So the source reads from the
//! offsets that a full request would name, also after records were dropped. If the source's state is in doubt, the
//! next request is a full one.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use millrace_client::ResponseError;
use millrace_net::kafka::messages::{
    FetchRequest, FetchResponse,
    fetch::{FetchPartition, FetchTopic, ForgottenTopic, PartitionData},
};
use uuid::Uuid;

use crate::mirror::model::error::MirrorError;

/// The id of no session.
const NO_ID: i32 = 0;
/// The epoch of a full request that replaces the named session by a new one.
const INITIAL_EPOCH: i32 = 0;
/// Longest pause that a source's throttle time can impose.
const THROTTLE_MAX: Duration = Duration::from_secs(300);

/// A partition in a fetch.
#[derive(Clone, PartialEq)]
pub(in crate::mirror) struct FetchedPartition {
    pub topic: Arc<str>,
    /// Nil if the source has no topic ids.
    pub topic_id: Uuid,
    pub partition: FetchPartition,
}

/// A topic's name at the source, and the index of a partition.
pub(in crate::mirror) type SourceKey = (Arc<str>, i32);

impl FetchedPartition {
    pub(in crate::mirror) fn key(&self) -> SourceKey {
        (Arc::clone(&self.topic), self.partition.partition)
    }
}

pub(in crate::mirror) fn have_ids(entries: &[FetchedPartition]) -> bool {
    entries.iter().all(|entry| !entry.topic_id.is_nil())
}

/// A request for these partitions, in this order, without a session.
pub(in crate::mirror) fn request_for<'a>(entries: impl IntoIterator<Item = &'a FetchedPartition>) -> FetchRequest {
    let mut request = FetchRequest::default();
    for entry in entries {
        match request.topics.last_mut() {
            Some(last) if *last.topic == *entry.topic => last.partitions.push(entry.partition.clone()),
            _ => request.topics.push(FetchTopic {
                topic: (*entry.topic).into(),
                topic_id: entry.topic_id,
                partitions: vec![entry.partition.clone()],
            }),
        }
    }
    request
}

/// The part of a response for each of `entries`, if it has one.
pub(in crate::mirror) fn parts_of(entries: &[FetchedPartition], response: FetchResponse) -> Vec<Option<PartitionData>> {
    let mut found = BTreeMap::new();
    for topic in response.responses {
        // A response has either names or ids.
        let parts: &mut BTreeMap<i32, PartitionData> = found.entry((topic.topic_id, topic.topic)).or_default();
        parts.extend(topic.partitions.into_iter().map(|data| (data.partition_index, data)));
    }
    let mut found: BTreeMap<(Uuid, &str), _> =
        (found.iter_mut().map(|((id, name), parts)| ((*id, &**name), parts))).collect();
    let mut parts = Vec::with_capacity(entries.len());
    for entry in entries {
        let mut take = |key| found.get_mut(&key)?.remove(&entry.partition.partition);
        parts.push(take((entry.topic_id, "")).or_else(|| take((Uuid::nil(), &*entry.topic))));
    }
    parts
}

/// The time for which the source wants no further fetch (KIP-219).
pub(in crate::mirror) fn throttle_of(response: &FetchResponse) -> Duration {
    Duration::from_millis(response.throttle_time_ms.max(0).unsigned_abs().into()).min(THROTTLE_MAX)
}

struct Known {
    entry: FetchedPartition,
    /// The high watermark and the log start that the session told last. They hold while responses leave the
    /// partition out.
    told: Option<(i64, i64)>,
}

/// Call [`request`](Self::request), and then [`take`](Self::take) or [`restart`](Self::restart).
#[derive(Default)]
pub(in crate::mirror) struct SourceSession {
    id: i32,
    /// The epoch of the request in flight, or else of the next one.
    epoch: i32,
    /// A session names all its topics by their ids, or none.
    has_ids: bool,
    /// The partitions of the last request, also the unchanged ones.
    known: BTreeMap<SourceKey, Known>,
    /// Further ones, which stay in the session unchanged until they [wake](Self::wake).
    resting: BTreeMap<SourceKey, Known>,
    /// The names of their topics, for responses that have only ids.
    resting_names: BTreeMap<Uuid, Arc<str>>,
}

impl SourceSession {
    /// The partitions and session fields of a request for `entries`, and for those that rest.
    pub(in crate::mirror) fn request(&mut self, entries: &[FetchedPartition]) -> FetchRequest {
        let is_replaced =
            |new: &FetchedPartition| (self.known.get(&new.key())).is_some_and(|old| old.entry.topic_id != new.topic_id);
        let has_ids = have_ids(entries) && (self.has_ids || self.resting.is_empty());
        if self.has_ids != has_ids || entries.iter().any(is_replaced) {
            self.restart();
        }
        self.has_ids = has_ids;
        let (mut before, mut changed) = (std::mem::take(&mut self.known), Vec::new());
        if self.epoch == INITIAL_EPOCH {
            before.clear();
            for resting in self.resting.values_mut() {
                resting.told = None;
                changed.push(&resting.entry);
            }
        }
        for entry in entries {
            let old = before.remove(&entry.key());
            if old.as_ref().is_none_or(|old| old.entry != *entry) {
                changed.push(entry);
            }
            let (entry, told) = (entry.clone(), old.and_then(|old| old.told));
            self.known.insert(entry.key(), Known { entry, told });
        }
        let forget = |topic: FetchTopic| ForgottenTopic {
            topic: topic.topic,
            topic_id: topic.topic_id,
            partitions: topic.partitions.iter().map(|gone| gone.partition).collect(),
        };
        let gone = request_for(before.values().map(|old| &old.entry)).topics;
        FetchRequest {
            session_id: self.id,
            session_epoch: self.epoch,
            forgotten_topics_data: gone.into_iter().map(forget).collect(),
            ..request_for(changed)
        }
    }

    /// Whether the last request names its topics by their ids.
    pub(in crate::mirror) fn has_ids(&self) -> bool {
        self.has_ids
    }

    /// Keeps a partition of the last response in the session, though further requests do not list it. False if that
    /// response has told more than its offsets.
    pub(in crate::mirror) fn rest(&mut self, entry: &FetchedPartition) -> bool {
        match self.known.entry(entry.key()) {
            Entry::Occupied(known) if known.get().told.is_some() => {
                self.resting.extend([known.remove_entry()]);
                self.resting_names.insert(entry.topic_id, Arc::clone(&entry.topic));
                true
            }
            _ => false,
        }
    }

    /// Ends the rest of the partitions that a response names. They count as entries of its request.
    pub(in crate::mirror) fn wake(&mut self, response: &FetchResponse) -> Vec<FetchedPartition> {
        let mut woken = Vec::new();
        for topic in &response.responses {
            let name = match topic.topic_id.is_nil() {
                true => Some(Arc::from(&*topic.topic)),
                false => self.resting_names.get(&topic.topic_id).cloned(),
            };
            let Some(name) = name else { continue };
            let keys = (topic.partitions.iter()).map(|data| (Arc::clone(&name), data.partition_index));
            woken.extend(keys.filter_map(|key| self.resting.remove_entry(&key)));
        }
        self.list_again(woken)
    }

    /// As [`wake`](Self::wake), for all that rest.
    pub(in crate::mirror) fn wake_all(&mut self) -> Vec<FetchedPartition> {
        self.resting_names.clear();
        let woken = Vec::from_iter(std::mem::take(&mut self.resting));
        self.list_again(woken)
    }

    fn list_again(&mut self, woken: Vec<(SourceKey, Known)>) -> Vec<FetchedPartition> {
        let entries = woken.iter().map(|(_, known)| known.entry.clone()).collect();
        self.known.extend(woken);
        entries
    }

    /// What a response says of each of the request's `entries`. `None` if it says nothing, which is no error.
    pub(in crate::mirror) fn take(
        &mut self,
        entries: &[FetchedPartition],
        response: FetchResponse,
    ) -> Vec<Option<Result<PartitionData, MirrorError>>> {
        use ResponseError::{FetchSessionIdNotFound, FetchSessionTopicIdError, InvalidFetchSessionEpoch};
        let is_incremental = self.epoch != INITIAL_EPOCH;
        if let Err(error) = MirrorError::check(response.error_code, || "a fetch".into()) {
            self.restart();
            let is_lost = matches!(
                ResponseError::from_code(response.error_code),
                Some(FetchSessionIdNotFound | InvalidFetchSessionEpoch | FetchSessionTopicIdError)
            );
            return vec![(!(is_incremental && is_lost)).then_some(Err(error)); entries.len()];
        }
        // A broker may grant no session, or end one.
        let goes_on = response.session_id != NO_ID && (!is_incremental || response.session_id == self.id);
        self.id = response.session_id;
        self.epoch = match goes_on {
            true => self.epoch.checked_add(1).unwrap_or(1),
            false => INITIAL_EPOCH,
        };
        // A broker that throttles a client responds without any partition, changed or not.
        if response.throttle_time_ms > 0 && response.responses.is_empty() {
            return vec![None; entries.len()];
        }
        let mut outcomes = Vec::with_capacity(entries.len());
        for (entry, part) in entries.iter().zip(parts_of(entries, response)) {
            let known = self.known.get_mut(&entry.key()).expect("the request had it");
            outcomes.push(match (part, known.told) {
                (Some(data), _) => {
                    let is_plain = data.error_code == 0 && data.diverging_epoch.end_offset < 0;
                    known.told = is_plain.then_some((data.high_watermark, data.log_start_offset));
                    Some(Ok(data))
                }
                (None, Some((high_watermark, log_start_offset))) => Some(Ok(PartitionData {
                    partition_index: entry.partition.partition,
                    high_watermark,
                    log_start_offset,
                    ..Default::default()
                })),
                (None, None) if is_incremental => {
                    self.restart();
                    None
                }
                (None, None) => Some(Err(MirrorError::not_yet("the source leaves it out of its responses"))),
            });
        }
        outcomes
    }

    /// Makes the next request a full one.
    pub(in crate::mirror) fn restart(&mut self) {
        self.epoch = INITIAL_EPOCH;
    }

    /// The request that frees the session's place at the source, if it may have one.
    pub(in crate::mirror) fn close(self) -> Option<FetchRequest> {
        (self.id != NO_ID).then(|| FetchRequest {
            session_id: self.id,
            ..Default::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use millrace_net::kafka::messages::fetch::FetchableTopicResponse;

    use super::*;

    /// Partitions of one topic, with their fetch offsets.
    fn entries(offsets: &[(i32, i64)]) -> Vec<FetchedPartition> {
        let entry = |&(partition, fetch_offset): &(i32, i64)| FetchedPartition {
            topic: "t".into(),
            topic_id: Uuid::nil(),
            partition: FetchPartition {
                partition,
                fetch_offset,
                ..Default::default()
            },
        };
        offsets.iter().map(entry).collect()
    }

    /// A response of session 7 with these high watermarks.
    fn response(ends: &[(i32, i64)]) -> FetchResponse {
        let topic = |&(partition_index, high_watermark): &(i32, i64)| FetchableTopicResponse {
            topic: "t".into(),
            topic_id: Uuid::nil(),
            partitions: vec![PartitionData {
                partition_index,
                high_watermark,
                ..Default::default()
            }],
        };
        FetchResponse {
            session_id: 7,
            responses: ends.iter().map(topic).collect(),
            ..Default::default()
        }
    }

    /// The numbers of partitions that the request names and forgets, and the high watermarks that result.
    fn exchange(
        session: &mut SourceSession,
        offsets: &[(i32, i64)],
        response: FetchResponse,
    ) -> (usize, usize, Vec<i64>) {
        let entries = entries(offsets);
        let request = session.request(&entries);
        let ends = session.take(&entries, response).into_iter().flatten();
        (
            request.topics.iter().map(|t| t.partitions.len()).sum(),
            request.forgotten_topics_data.iter().map(|t| t.partitions.len()).sum(),
            ends.map(|data| data.expect("no error").high_watermark).collect(),
        )
    }

    fn open() -> SourceSession {
        let mut session = SourceSession::default();
        let first = exchange(&mut session, &[(0, 0), (1, 5)], response(&[(0, 3), (1, 5)]));
        assert_eq!(first, (2, 0, vec![3, 5]));
        session
    }

    #[test]
    fn only_changes_travel() {
        let session = &mut open();
        assert_eq!(
            exchange(session, &[(0, 3), (1, 5)], response(&[(0, 4)])),
            (1, 0, vec![4, 5])
        );
        assert_eq!(exchange(session, &[(0, 3)], response(&[])), (0, 1, vec![4]));
    }

    #[test]
    fn a_resting_partition_stays_in_the_session_until_a_response_names_it() {
        let (session, quiet) = (&mut open(), entries(&[(1, 5)]));
        assert!(session.rest(&quiet[0]));
        assert!(session.wake(&response(&[(0, 4)])).is_empty());
        assert_eq!(exchange(session, &[(0, 3)], response(&[(0, 4)])), (1, 0, vec![4]));
        assert!(session.wake(&response(&[(0, 4), (1, 6)])) == quiet);
        assert_eq!(exchange(session, &[(0, 3)], response(&[])), (0, 1, vec![4]));
    }

    #[test]
    fn a_new_session_has_the_resting_partitions_and_none_of_their_old_offsets() {
        let (session, quiet) = (&mut open(), entries(&[(1, 5)]));
        assert!(session.rest(&quiet[0]));
        session.restart();
        assert_eq!(exchange(session, &[(0, 3)], response(&[(0, 4)])), (2, 0, vec![4]));
        assert!(session.wake_all() == quiet);
        assert_eq!(exchange(session, &[(0, 3), (1, 5)], response(&[])), (0, 0, vec![4]));
    }

    #[test]
    fn a_throttled_response_says_nothing_and_keeps_the_session() {
        let (session, mut throttled) = (&mut open(), response(&[]));
        throttled.throttle_time_ms = 100;
        assert_eq!(exchange(session, &[(0, 3), (1, 5)], throttled), (1, 0, vec![]));
        assert_eq!(exchange(session, &[(0, 3), (1, 5)], response(&[])), (0, 0, vec![3, 5]));
    }

    #[test]
    fn a_lost_session_is_no_error_and_begins_again() {
        let (session, mut lost) = (&mut open(), response(&[]));
        lost.error_code = ResponseError::FetchSessionIdNotFound.code();
        assert_eq!(exchange(session, &[(0, 3), (1, 5)], lost), (1, 0, vec![]));
        let again = exchange(session, &[(0, 3), (1, 5)], response(&[(0, 8), (1, 9)]));
        assert_eq!(again, (2, 0, vec![8, 9]));
    }
}
