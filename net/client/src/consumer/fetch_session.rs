//! A fetch session (KIP-227): the broker remembers the partitions, so that requests and responses
//! name only those that have changed.
//!
//! Each request is compared with the one before it, and never with a response. So the broker reads
//! from the offsets that a full request would name, whatever seeks and pauses came between. Whenever
//! the broker's state is in doubt, the next request is a full one.

use millrace_wire::kafka::{
    errors::ResponseError,
    messages::{FetchRequest, fetch::ForgottenTopic},
};

use super::{config::ConsumerConfig, partition_lists::topics, reads::Wanted};

/// The first version of Fetch with sessions.
const WITH_SESSIONS: i16 = 7;
/// The id of no session.
const NO_ID: i32 = 0;
/// The epoch of a full request that replaces the named session by a new one.
const INITIAL_EPOCH: i32 = 0;
/// The epoch of a full request that closes the named session.
const FINAL_EPOCH: i32 = -1;

#[derive(Default)]
pub(super) struct FetchSession {
    id: i32,
    /// The epoch of the request in flight, or else of the next one.
    epoch: i32,
    version: i16,
    /// The partitions of the last request, also the unchanged ones, ordered by topic and partition.
    pub(super) wanted: Vec<Wanted>,
    /// For each of `wanted`, the high watermark that the session last reported. It holds for as
    /// long as responses leave the partition out.
    pub(super) high_watermarks: Vec<Option<i64>>,
    /// The partition that came first in the last full request. It rotates, since a response that is
    /// full leaves out the last ones. Within a session the broker rotates them.
    turn: usize,
}

impl FetchSession {
    /// The partitions and session fields of a request for `wanted`, which is ordered and not empty.
    pub(super) fn request(&mut self, wanted: Vec<Wanted>, version: i16, config: &ConsumerConfig) -> FetchRequest {
        let is_recreated = |new: &Wanted| {
            self.find(new)
                .is_some_and(|at| self.wanted[at].topic_id != new.topic_id)
        };
        if version != self.version || wanted.iter().any(is_recreated) {
            self.restart();
        }
        let mut request = FetchRequest::default();
        if version >= WITH_SESSIONS {
            (request.session_id, request.session_epoch) = (self.id, self.epoch);
        }
        if self.epoch == INITIAL_EPOCH {
            self.turn = (self.turn + 1) % wanted.len();
            let (last, first) = wanted.split_at(self.turn);
            request.topics = topics(first.iter().chain(last), version, config);
            self.high_watermarks = vec![None; wanted.len()];
        } else {
            let has_changed = |new: &&Wanted| self.find(new).is_none_or(|at| self.wanted[at] != **new);
            request.topics = topics(wanted.iter().filter(has_changed), version, config);
            request.forgotten_topics_data = self.forgotten(&wanted);
            if wanted.len() != self.wanted.len() || !request.forgotten_topics_data.is_empty() {
                self.high_watermarks = wanted.iter().map(|new| self.high_watermarks[self.find(new)?]).collect();
            }
        }
        (self.wanted, self.version) = (wanted, version);
        request
    }

    fn find(&self, new: &Wanted) -> Option<usize> {
        self.wanted
            .binary_search_by(|old| old.partition.cmp(&new.partition))
            .ok()
    }

    fn forgotten(&self, wanted: &[Wanted]) -> Vec<ForgottenTopic> {
        let is_gone = |old: &&Wanted| {
            wanted
                .binary_search_by(|new| new.partition.cmp(&old.partition))
                .is_err()
        };
        let mut topics: Vec<ForgottenTopic> = Vec::new();
        for old in self.wanted.iter().filter(is_gone) {
            match topics.last_mut() {
                Some(last) if last.topic == old.partition.topic => last.partitions.push(old.partition.partition),
                _ => topics.push(ForgottenTopic {
                    topic: old.partition.topic.clone(),
                    topic_id: old.topic_id,
                    partitions: vec![old.partition.partition],
                }),
            }
        }
        topics
    }

    /// Takes the session id of a response without an error. A broker may grant no session, or end one.
    pub(super) fn advance(&mut self, id: i32) {
        let goes_on = id != NO_ID && (self.epoch == INITIAL_EPOCH || id == self.id);
        self.id = id;
        self.epoch = match goes_on {
            true => self.epoch.checked_add(1).unwrap_or(1),
            false => INITIAL_EPOCH,
        };
    }

    /// Makes the next request a full one.
    pub(super) fn restart(&mut self) {
        self.epoch = INITIAL_EPOCH;
    }

    /// Takes the error code of a response. Returns true if only the session is at fault, so that a
    /// full request can follow at once.
    pub(super) fn refuse(&mut self, code: i16) -> bool {
        use ResponseError::{FetchSessionIdNotFound, FetchSessionTopicIdError, InvalidFetchSessionEpoch};
        let (error, was_incremental) = (ResponseError::from_code(code), self.epoch != INITIAL_EPOCH);
        self.restart();
        if error == Some(FetchSessionIdNotFound) {
            self.id = NO_ID;
        }
        was_incremental
            && matches!(
                error,
                Some(FetchSessionIdNotFound | InvalidFetchSessionEpoch | FetchSessionTopicIdError)
            )
    }

    /// Whether the broker may have a session.
    pub(super) fn is_open(&self) -> bool {
        self.id != NO_ID
    }

    /// The request that closes the session, with its version.
    pub(super) fn closing_request(&self) -> (i16, FetchRequest) {
        let request = FetchRequest {
            session_id: self.id,
            session_epoch: FINAL_EPOCH,
            ..FetchRequest::default()
        };
        (self.version, request)
    }
}
