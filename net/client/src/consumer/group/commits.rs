//! Commits offsets, one request at a time, so that a retry cannot overtake a later commit.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Instant,
};

use millrace_wire::kafka::{
    errors::ResponseError,
    messages::{
        OffsetCommitRequest,
        offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    },
};
use uuid::Uuid;

use super::{
    coordinator::Coordinator,
    identity::{GroupMetadata, NO_GENERATION},
    membership::Retries,
};
use crate::{
    consumer::{
        position::{Offsets, by_topic},
        reads::Reads,
    },
    error::{ConsumeError, Error},
    network::{Expect, Lane, Network, RequestId, Response},
};

/// The first version that names topics by id.
const WITH_TOPIC_IDS: i16 = 10;
/// Commits that may be pending, and results that are kept until they are asked for.
const COMMITS_MAX: usize = 1024;

/// Names a commit that was started.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct CommitId(u64);

struct Commit {
    id: CommitId,
    offsets: Offsets,
    /// Set by the first step after it was started.
    deadline: Option<Instant>,
    /// Set if some offsets were left out; the commit fails with it once the others are stored.
    partial: Option<Error>,
}

impl Commit {
    fn leave_out_deleted(&mut self, network: &mut Network, reads: &Reads) {
        self.offsets.retain(|key, position| {
            let is_deleted = match network.topic(&key.topic) {
                Some(Ok(topic)) => ![Uuid::nil(), topic.id, reads.topic_id(&key.topic)].contains(&position.topic_id),
                Some(Err(error)) => matches!(error, Error::UnknownTopic { .. }),
                None => false,
            };
            if is_deleted {
                let topic = key.topic.to_string();
                self.partial = Some(Error::Consume(ConsumeError::TopicDeleted { topic }));
            }
            !is_deleted
        });
    }
}

pub(super) struct Commits {
    coordinator: Coordinator,
    pending: VecDeque<Commit>,
    /// The request, the commit that it is for, and the generation that it states.
    in_flight: Option<(RequestId, CommitId, i32)>,
    results: BTreeMap<CommitId, Result<(), Error>>,
    last_id: CommitId,
    retries: Retries,
}

impl Commits {
    pub(super) fn new(coordinator: Coordinator) -> Self {
        Self {
            coordinator,
            pending: VecDeque::new(),
            in_flight: None,
            results: BTreeMap::new(),
            last_id: CommitId::default(),
            retries: Retries::default(),
        }
    }

    pub(super) fn start(&mut self, offsets: Offsets) -> Result<CommitId, Error> {
        if self.pending.len() >= COMMITS_MAX {
            return Err(Error::Consume(ConsumeError::TooManyCommits { limit: COMMITS_MAX }));
        }
        self.last_id.0 += 1;
        self.pending.push_back(Commit {
            id: self.last_id,
            offsets,
            deadline: None,
            partial: None,
        });
        Ok(self.last_id)
    }

    pub(super) fn take_result(&mut self, id: CommitId) -> Option<Result<(), Error>> {
        self.results.remove(&id)
    }

    pub(super) fn last_id(&self) -> CommitId {
        self.last_id
    }

    /// Whether this commit and all before it have finished.
    pub(super) fn has_finished(&self, id: CommitId) -> bool {
        self.pending.front().is_none_or(|first| first.id > id)
    }

    pub(super) fn fail_all(&mut self, reads: &mut Reads, error: &Error) {
        while !self.pending.is_empty() {
            self.finish(reads, Err(error.clone()));
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.pending
            .front()?
            .deadline
            .into_iter()
            .chain(self.retries.until)
            .min()
    }

    pub(super) fn advance(&mut self, now: Instant, network: &mut Network, reads: &mut Reads, member: &GroupMetadata) {
        self.retries.advance(now);
        for commit in self
            .pending
            .iter_mut()
            .rev()
            .take_while(|commit| commit.deadline.is_none())
        {
            commit.deadline = Some(now + network.config().request_timeout);
        }
        while let Some(commit) = self.pending.front_mut() {
            let waits = self.in_flight.is_some() || self.retries.is_paused();
            // It visits every offset, and each batch that is handed out takes a step.
            if !waits {
                commit.leave_out_deleted(network, reads);
            }
            let result = if commit.offsets.is_empty() {
                Ok(())
            } else if commit.deadline.is_some_and(|deadline| deadline <= now) {
                let cause = self.retries.failure.take().or_else(|| network.last_failure().cloned());
                Err(Error::TimedOut {
                    operation: "committing offsets",
                    cause: cause.map(Box::new),
                })
            } else if waits {
                return;
            } else {
                match self.send(network, member) {
                    Ok(()) => return,
                    Err(error) => Err(error),
                }
            };
            self.finish(reads, result);
        }
    }

    /// Sends the first commit if the coordinator is ready.
    fn send(&mut self, network: &mut Network, member: &GroupMetadata) -> Result<(), Error> {
        let Some(route) = self.coordinator.route(network, Lane::Coordinator)? else {
            return Ok(());
        };
        let commit = self.pending.front().expect("a commit is pending");
        let has_ids = commit.offsets.values().all(|position| !position.topic_id.is_nil());
        let highest = if has_ids { WITH_TOPIC_IDS } else { WITH_TOPIC_IDS - 1 };
        let sent = Coordinator::send(network, route, (highest, Expect::Response), |_| {
            request(&commit.offsets, member)
        })?;
        self.in_flight = Some((sent.id, commit.id, member.generation));
        Ok(())
    }

    /// Takes a response. Returns the generation that the coordinator has refused and its error code, if
    /// it has.
    pub(super) fn handle(
        &mut self,
        network: &mut Network,
        reads: &mut Reads,
        id: RequestId,
        response: &Result<Response, Error>,
    ) -> Option<(i32, i16)> {
        use ResponseError::{
            FencedInstanceId, FencedMemberEpoch, GroupIdNotFound, IllegalGeneration, RebalanceInProgress,
            StaleMemberEpoch, UnknownMemberId,
        };
        let (_, commit, generation) = self.in_flight.take_if(|(sent, ..)| *sent == id)?;
        let decoded = self.coordinator.decode::<OffsetCommitRequest>(network, response);
        let result = decoded.and_then(|response| {
            let mut codes = response
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .map(|p| p.error_code);
            (codes.find(|code| *code != 0)).map_or(Ok(()), |code| Err(self.coordinator.refusal(network, code)))
        });
        // The commit may have timed out.
        self.pending.front().filter(|first| first.id == commit)?;
        let Err(error) = result else {
            self.finish(reads, Ok(()));
            return None;
        };
        // The membership decides whether the partitions are lost. If not, the commit is repeated with the
        // next generation.
        let outdated = error.code().filter(|code| {
            generation != NO_GENERATION
                && matches!(
                    code,
                    RebalanceInProgress
                        | IllegalGeneration
                        | UnknownMemberId
                        | GroupIdNotFound
                        | FencedInstanceId
                        | StaleMemberEpoch
                        | FencedMemberEpoch
                )
        });
        if outdated.is_none() && !error.is_retriable() {
            self.finish(reads, Err(error));
            return None;
        }
        // The topic may be gone.
        network.refresh_metadata();
        self.retries.back_off(network, error);
        outdated.map(|code| (generation, code.code()))
    }

    fn finish(&mut self, reads: &mut Reads, result: Result<(), Error>) {
        let commit = self.pending.pop_front().expect("a commit is pending");
        if result.is_ok() {
            reads.note_committed(&commit.offsets);
        }
        if self.results.len() == COMMITS_MAX {
            self.results.pop_first();
        }
        self.results
            .insert(commit.id, result.and(commit.partial.map_or(Ok(()), Err)));
        self.retries.succeed();
        reads.has_news = true;
    }
}

fn request(offsets: &Offsets, member: &GroupMetadata) -> OffsetCommitRequest {
    let topics = by_topic(
        offsets
            .iter()
            .map(|(key, position)| (&key.topic, (key.partition, position))),
    );
    let topics = topics.into_iter().map(|(name, positions)| OffsetCommitRequestTopic {
        name,
        topic_id: positions[0].1.topic_id,
        partitions: (positions.iter())
            .map(|(partition, position)| OffsetCommitRequestPartition {
                partition_index: *partition,
                committed_offset: position.offset,
                committed_leader_epoch: position.leader_epoch,
                committed_metadata: Some(Default::default()),
            })
            .collect(),
    });
    OffsetCommitRequest {
        group_id: member.group_id.clone(),
        generation_id_or_member_epoch: member.generation,
        member_id: member.member_id.clone(),
        group_instance_id: member.instance_id.clone(),
        topics: topics.collect(),
        ..OffsetCommitRequest::default()
    }
}
