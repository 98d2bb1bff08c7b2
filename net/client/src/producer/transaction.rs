//! The transactions of one transactional id (KIP-98), in both versions of the protocol.
//!
//! ```text
//! Init ──▶ Idle ──▶ Open ──▶ Commit ──▶ Idle
//!                     └─────────┴─────▶ Abort ──▶ Idle, or Init for a new epoch
//! ```
//! In version 1 the producer adds partitions and groups to a transaction before it writes to them.
//! In version 2 (KIP-890) brokers do that, and each transaction ends with a new epoch.
//!
//! A transaction in which anything fails is aborted at once, which frees consumers early and shows
//! whether the producer was fenced. The failure stays until the application calls `abort`. One request
//! is in flight at a time.
//!
//! Invariant: a commit that may have reached the coordinator is never reported as an abort.

use std::{
    collections::{BTreeSet, VecDeque},
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_wire::kafka::{
    errors::ResponseError,
    messages::{
        AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, ApiRequest, EndTxnRequest, InitProducerIdRequest,
        TxnOffsetCommitRequest,
        add_partitions_to_txn::AddPartitionsToTxnTopic,
        txn_offset_commit::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic},
    },
};

use super::{
    batch::Identity,
    config::ProducerConfig,
    idempotence::{INIT_VERSION, checked_identity, read_identity},
    partition::PartitionQueue,
    retry::Retry,
};
use crate::{
    consumer::{GroupMetadata, Offsets},
    error::{Error, ProduceError},
    network::{CoordinatorKind, Lane, Network, RequestId, Response, Route},
};

/// Calls of `send_offsets` that wait for the coordinator. Those for the same member are merged.
const OFFSET_CALLS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// It needs a producer id or a new epoch.
    Init,
    Idle,
    Open,
    /// Everything is flushed, and then the coordinator is told.
    Commit,
    /// What is in flight ends, and then the coordinator is told.
    Abort,
}

/// A request to a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CoordinatorRequest {
    Init,
    /// Adds so many of the unlisted partitions.
    AddPartitions(usize),
    AddGroup,
    CommitOffsets,
    End,
}

#[derive(Debug)]
struct GroupOffsets {
    member: GroupMetadata,
    offsets: Offsets,
    /// The transaction has the group, or version 2 will add it.
    is_enlisted: bool,
}

#[derive(Debug)]
pub(super) struct Transactions {
    id: ByteString,
    timeout: Duration,
    version_max: i16,
    /// Chosen with each InitProducerId.
    pub(super) is_version_2: bool,
    pub(super) identity: Identity,
    pub(super) stage: Stage,
    /// Why the transaction was aborted, until the application has called `abort`.
    failure: Option<Error>,
    /// The last transaction was committed, and no other has begun.
    has_committed: bool,
    /// An EndTxn that commits has ended without a clear outcome.
    may_have_committed: bool,
    /// It has records or offsets, so the coordinator may know of it.
    pub(super) is_used: bool,
    /// Slots of its partitions, and of those that the coordinator has yet to add. Version 1 only.
    partitions: BTreeSet<usize>,
    unlisted: Vec<usize>,
    offsets: VecDeque<GroupOffsets>,
    request: Option<(RequestId, CoordinatorRequest)>,
    pub(super) retry: Retry,
    failing_since: Option<Instant>,
}

impl Transactions {
    pub(super) fn new(id: &str, config: &ProducerConfig) -> Self {
        Self {
            id: id.into(),
            timeout: config.transaction_timeout,
            version_max: config.transaction_version_max,
            is_version_2: false,
            identity: Identity::NONE,
            stage: Stage::Init,
            failure: None,
            has_committed: false,
            may_have_committed: false,
            is_used: false,
            partitions: BTreeSet::new(),
            unlisted: Vec::new(),
            offsets: VecDeque::new(),
            request: None,
            retry: Retry::default(),
            failing_since: None,
        }
    }

    /// Fails unless the transaction takes records and offsets.
    #[inline]
    pub(super) fn check_open(&self, call: &'static str) -> Result<(), Error> {
        match self.stage {
            Stage::Open => Ok(()),
            _ => Err(self.must_abort().unwrap_or_else(|| wrong_state(call, NOT_OPEN))),
        }
    }

    pub(super) fn must_abort(&self) -> Option<Error> {
        let cause = Box::new(self.failure.clone()?);
        Some(ProduceError::MustAbort { cause }.into())
    }

    pub(super) fn poll_begin(&mut self) -> Option<Result<(), Error>> {
        match self.stage {
            Stage::Open => Some(Err(wrong_state("begin", "a transaction is open"))),
            Stage::Init | Stage::Commit | Stage::Abort => None,
            Stage::Idle if self.failure.is_some() => self.must_abort().map(Err),
            Stage::Idle => {
                (self.stage, self.has_committed) = (Stage::Open, false);
                Some(Ok(()))
            }
        }
    }

    pub(super) fn poll_commit(&mut self) -> Option<Result<(), Error>> {
        match self.stage {
            Stage::Open | Stage::Commit => self.stage = Stage::Commit,
            // The abort shows whether the producer is fenced.
            Stage::Abort | Stage::Init if self.failure.is_some() => {}
            Stage::Idle if self.has_committed => return Some(Ok(())),
            _ => {
                return Some(Err(self
                    .must_abort()
                    .unwrap_or_else(|| wrong_state("commit", NOT_OPEN))));
            }
        }
        None
    }

    pub(super) fn poll_abort(&mut self) -> Option<Result<(), Error>> {
        match self.stage {
            Stage::Idle if self.has_committed => {
                return Some(Err(wrong_state("abort", "the transaction was committed")));
            }
            Stage::Idle => {
                self.failure = None;
                return Some(Ok(()));
            }
            Stage::Commit if self.may_have_committed || matches!(self.request, Some((_, CoordinatorRequest::End))) => {}
            Stage::Open | Stage::Commit => self.stage = Stage::Abort,
            Stage::Abort | Stage::Init => {}
        }
        None
    }

    /// Notes that a partition has a batch of the open transaction.
    pub(super) fn add_partition(&mut self, slot: usize, partition: &mut PartitionQueue) {
        self.is_used = true;
        if !self.is_version_2 && self.partitions.insert(slot) {
            partition.awaits_enlisting = true;
            self.unlisted.push(slot);
        }
    }

    pub(super) fn add_offsets(&mut self, member: &GroupMetadata, offsets: &Offsets) -> Result<(), Error> {
        self.check_open("send_offsets")?;
        if offsets.is_empty() {
            return Ok(());
        }
        let (count, is_first_sent) = (
            self.offsets.len(),
            matches!(self.request, Some((_, CoordinatorRequest::CommitOffsets))),
        );
        match self.offsets.back_mut() {
            Some(last) if last.member == *member && !(is_first_sent && count == 1) => {
                last.offsets.extend(offsets.clone());
            }
            _ if count == OFFSET_CALLS_MAX => return Err(ProduceError::Full.into()),
            _ => self.offsets.push_back(GroupOffsets {
                member: member.clone(),
                offsets: offsets.clone(),
                is_enlisted: self.is_version_2,
            }),
        }
        self.is_used = true;
        Ok(())
    }

    /// Aborts the transaction because something in it has failed.
    pub(super) fn fail(&mut self, cause: Error) {
        if matches!(self.stage, Stage::Open | Stage::Commit) {
            (self.stage, self.failure) = (Stage::Abort, Some(cause));
            (self.retry, self.failing_since) = (Retry::default(), None);
        }
    }

    /// Sends the next request. `is_drained` says that no batch is left. An error is fatal.
    pub(super) fn advance(
        &mut self,
        network: &mut Network,
        partitions: &mut [PartitionQueue],
        is_drained: bool,
    ) -> Result<(), Error> {
        if !self.retry.is_due(network.now()) || self.request.is_some() {
            return Ok(());
        }
        let step = match (self.stage, self.offsets.front()) {
            (Stage::Init, _) => CoordinatorRequest::Init,
            (Stage::Open | Stage::Commit, _) if !self.unlisted.is_empty() => {
                CoordinatorRequest::AddPartitions(self.unlisted.len())
            }
            (Stage::Open | Stage::Commit, Some(first)) if first.is_enlisted => CoordinatorRequest::CommitOffsets,
            (Stage::Open | Stage::Commit, Some(_)) => CoordinatorRequest::AddGroup,
            (Stage::Commit | Stage::Abort, _) if !self.is_used => {
                self.end(Stage::Idle, partitions);
                return Ok(());
            }
            (Stage::Commit | Stage::Abort, _) if is_drained => CoordinatorRequest::End,
            _ => return Ok(()),
        };
        match self.send(step, network, partitions) {
            Ok(sent) => self.request = sent.map(|id| (id, step)),
            Err(error) => return self.failed(step, error, network, partitions),
        }
        Ok(())
    }

    fn coordinator_of(&self, step: CoordinatorRequest) -> (CoordinatorKind, &str) {
        match self.offsets.front() {
            Some(first) if step == CoordinatorRequest::CommitOffsets => {
                (CoordinatorKind::Group, &first.member.group_id)
            }
            _ => (CoordinatorKind::Transaction, &self.id),
        }
    }

    /// `None` if the coordinator is not found or connected yet.
    fn send(
        &mut self,
        step: CoordinatorRequest,
        network: &mut Network,
        all: &[PartitionQueue],
    ) -> Result<Option<RequestId>, Error> {
        let (kind, key) = self.coordinator_of(step);
        let Some(broker) = network.coordinator(kind, key).transpose()? else {
            return network.fatal_error().cloned().map_or(Ok(None), Err);
        };
        let route = Route::new(broker, Lane::Coordinator);
        if !network.ready(route) {
            return network.failure(route).cloned().map_or(Ok(None), Err);
        }
        let (transactional_id, Identity { id, epoch }) = (self.id.clone(), self.identity);
        // From version 5 on, EndTxn and TxnOffsetCommit belong to version 2 of the protocol.
        let highest = if self.is_version_2 { 5 } else { 4 };
        let sent = match (step, self.offsets.front()) {
            (CoordinatorRequest::Init, _) => {
                self.is_version_2 = self
                    .version_max
                    .min(network.feature_level(route, "transaction.version"))
                    >= 2;
                let request = InitProducerIdRequest {
                    transactional_id: Some(transactional_id),
                    transaction_timeout_ms: self.timeout.as_millis() as i32,
                    producer_id: id,
                    producer_epoch: epoch,
                };
                send(network, route, INIT_VERSION, &request)
            }
            (CoordinatorRequest::AddPartitions(_), _) => {
                self.unlisted.sort_unstable_by_key(|slot| all[*slot].topic);
                let by_topic = self.unlisted.chunk_by(|a, b| all[*a].topic == all[*b].topic);
                let topics = by_topic.map(|slots| AddPartitionsToTxnTopic {
                    name: all[slots[0]].topic_name.clone(),
                    partitions: slots.iter().map(|slot| all[*slot].index).collect(),
                });
                let request = AddPartitionsToTxnRequest {
                    transactional_id,
                    producer_id: id,
                    producer_epoch: epoch,
                    topics: topics.collect(),
                };
                send(network, route, 3, &request)
            }
            (CoordinatorRequest::AddGroup, Some(first)) => {
                let request = AddOffsetsToTxnRequest {
                    transactional_id,
                    producer_id: id,
                    producer_epoch: epoch,
                    group_id: first.member.group_id.clone(),
                };
                send(network, route, 4, &request)
            }
            (CoordinatorRequest::CommitOffsets, Some(first)) => {
                // Version 6 names topics by id, so offsets cannot reach a topic that was created again.
                let has_ids = self.is_version_2 && first.offsets.values().all(|it| !it.topic_id.is_nil());
                let request = first.request(transactional_id, self.identity);
                send(network, route, if has_ids { 6 } else { highest }, &request)
            }
            (CoordinatorRequest::End, _) => {
                let request = EndTxnRequest {
                    transactional_id,
                    producer_id: id,
                    producer_epoch: epoch,
                    committed: self.stage == Stage::Commit,
                };
                send(network, route, highest, &request)
            }
            (CoordinatorRequest::AddGroup | CoordinatorRequest::CommitOffsets, None) => {
                unreachable!("these steps are chosen for offsets")
            }
        };
        sent.map(Some)
    }

    /// Takes the response to its request. An error is fatal.
    pub(super) fn answered(
        &mut self,
        response: Result<Response, Error>,
        network: &mut Network,
        partitions: &mut [PartitionQueue],
    ) -> Result<(), Error> {
        let (_, step) = self.request.take().expect("all other requests are Produce");
        match response.and_then(|response| self.read(step, &response, partitions)) {
            Ok(()) => (self.retry, self.failing_since) = (Retry::default(), None),
            Err(error) => {
                let is_refused = match error.code() {
                    Some(ResponseError::ConcurrentTransactions | ResponseError::CoordinatorLoadInProgress) => true,
                    code => code.is_some() && !error.is_retriable(),
                };
                self.may_have_committed |=
                    step == CoordinatorRequest::End && self.stage == Stage::Commit && !is_refused;
                return self.failed(step, error, network, partitions);
            }
        }
        Ok(())
    }

    fn read(
        &mut self,
        step: CoordinatorRequest,
        response: &Response,
        partitions: &mut [PartitionQueue],
    ) -> Result<(), Error> {
        let about = |what: &str, name: &str| format!("{what} {name}");
        let check = |code| match code {
            0 => Ok(()),
            _ => Err(Error::broker(code, about("transactional id", &self.id), None)),
        };
        match step {
            CoordinatorRequest::Init => {
                self.identity = read_identity(response, &about("transactional id", &self.id))?;
                partitions.iter_mut().for_each(PartitionQueue::forget_sequence);
                self.stage = Stage::Idle;
            }
            CoordinatorRequest::AddPartitions(count) => {
                let topics = response.decode::<AddPartitionsToTxnRequest>()?.results;
                check_all(topics.iter().flat_map(|topic| {
                    let codes = topic.results_by_partition.iter().map(|it| it.partition_error_code);
                    codes.map(|code| (code, "the transaction's topic", &topic.name))
                }))?;
                for slot in self.unlisted.drain(..count) {
                    partitions[slot].awaits_enlisting = false;
                }
            }
            CoordinatorRequest::AddGroup => {
                check(response.decode::<AddOffsetsToTxnRequest>()?.error_code)?;
                self.offsets[0].is_enlisted = true;
            }
            CoordinatorRequest::CommitOffsets => {
                let topics = response.decode::<TxnOffsetCommitRequest>()?.topics;
                let group = &self.offsets[0].member.group_id;
                let codes = topics.iter().flat_map(|topic| {
                    let codes = topic.partitions.iter().map(|it| it.error_code);
                    codes.map(|code| (code, "the transaction's offsets for group", group))
                });
                check_all(codes.clone())?;
                if codes.count() != self.offsets[0].offsets.len() {
                    return Err(response.invalid("it does not have the partitions of the request"));
                }
                self.offsets.pop_front();
            }
            CoordinatorRequest::End => {
                let answer = response.decode::<EndTxnRequest>()?;
                check(answer.error_code)?;
                if response.version() >= 5 {
                    self.identity = checked_identity(answer.producer_id, answer.producer_epoch, response)?;
                    partitions.iter_mut().for_each(PartitionQueue::forget_sequence);
                }
                // An abort leaves gaps in the sequence numbers, and attempts that are still on their way.
                let needs_epoch = response.version() < 5 && self.stage == Stage::Abort;
                self.end(if needs_epoch { Stage::Init } else { Stage::Idle }, partitions);
            }
        }
        Ok(())
    }

    fn end(&mut self, next: Stage, partitions: &mut [PartitionQueue]) {
        self.has_committed = self.stage == Stage::Commit;
        (self.stage, self.is_used, self.may_have_committed) = (next, false, false);
        (self.retry, self.failing_since) = (Retry::default(), None);
        for slot in self.unlisted.drain(..) {
            partitions[slot].awaits_enlisting = false;
        }
        self.partitions.clear();
        self.offsets.clear();
    }

    fn failed(
        &mut self,
        step: CoordinatorRequest,
        error: Error,
        network: &mut Network,
        all: &mut [PartitionQueue],
    ) -> Result<(), Error> {
        use ResponseError as E;
        let code = error.code();
        // The consumer has read from a topic with that id, so the topic is gone.
        if error.is_retriable() && code != Some(E::UnknownTopicId) {
            if !matches!(code, Some(E::ConcurrentTransactions | E::CoordinatorLoadInProgress)) {
                let (kind, key) = self.coordinator_of(step);
                network.forget_coordinator(kind, key);
            }
            // By then the coordinator has aborted the transaction.
            let is_overdue = network.now() >= *self.failing_since.get_or_insert(network.now()) + self.timeout;
            match is_overdue && !matches!(step, CoordinatorRequest::Init | CoordinatorRequest::End) {
                true => self.fail(error),
                false => self.retry.back_off(network, error),
            }
            return Ok(());
        }
        let is_old_epoch = matches!(code, Some(E::ProducerFenced | E::InvalidProducerEpoch));
        // The coordinator knows the epoch, and has no open transaction: it may have timed out.
        let may_be_over = matches!(code, Some(E::InvalidTxnState | E::TransactionAbortable));
        // An id that has expired may have had a successor, which this producer must not fence.
        let is_final = matches!(
            code,
            Some(E::InvalidProducerIdMapping | E::TransactionalIdAuthorizationFailed)
        );
        match (step, self.stage) {
            (CoordinatorRequest::End, Stage::Abort) if may_be_over => self.end(Stage::Init, all),
            (CoordinatorRequest::End, _) if may_be_over && !self.may_have_committed => self.fail(error),
            // It must not ask for a new epoch: Kafka would abort the successor's transaction for that.
            (CoordinatorRequest::Init | CoordinatorRequest::End, _) if is_old_epoch => {
                let transactional_id = self.id.to_string();
                return Err(ProduceError::Fenced { transactional_id }.into());
            }
            (
                CoordinatorRequest::AddPartitions(_) | CoordinatorRequest::AddGroup | CoordinatorRequest::CommitOffsets,
                _,
            ) if !is_final => self.fail(error),
            _ => return Err(ProduceError::Fatal { cause: Box::new(error) }.into()),
        }
        Ok(())
    }
}

impl GroupOffsets {
    fn request(&self, transactional_id: ByteString, identity: Identity) -> TxnOffsetCommitRequest {
        let mut topics: Vec<TxnOffsetCommitRequestTopic> = Vec::new();
        for (at, position) in &self.offsets {
            let partition = TxnOffsetCommitRequestPartition {
                partition_index: at.partition,
                committed_offset: position.offset,
                committed_leader_epoch: position.leader_epoch,
                committed_metadata: Some(ByteString::new()),
            };
            match topics.last_mut() {
                Some(last) if last.name == at.topic => last.partitions.push(partition),
                _ => topics.push(TxnOffsetCommitRequestTopic {
                    name: at.topic.clone(),
                    topic_id: position.topic_id,
                    partitions: vec![partition],
                }),
            }
        }
        TxnOffsetCommitRequest {
            transactional_id,
            group_id: self.member.group_id.clone(),
            producer_id: identity.id,
            producer_epoch: identity.epoch,
            generation_id_or_member_epoch: self.member.generation,
            member_id: self.member.member_id.clone(),
            group_instance_id: self.member.instance_id.clone(),
            topics,
        }
    }
}

const NOT_OPEN: &str = "no transaction is open; call `begin` first";

pub(super) fn wrong_state(call: &'static str, reason: &'static str) -> Error {
    ProduceError::WrongState { call, reason }.into()
}

fn send<Q: ApiRequest>(network: &mut Network, route: Route, highest: i16, request: &Q) -> Result<RequestId, Error> {
    let version = network.version::<Q>(route, highest)?;
    network.send(route, version, request)
}

/// Fails with the most severe of the error codes. Each code comes with the kind and name of its
/// resource.
fn check_all<'a>(codes: impl Iterator<Item = (i16, &'static str, &'a ByteString)>) -> Result<(), Error> {
    let errors = codes.filter(|(code, ..)| *code != 0);
    let errors = errors.map(|(code, about, topic)| Error::broker(code, format!("{about} {topic}"), None));
    let gravest = errors.max_by_key(|error| match error.code() {
        // Another partition has the reason.
        Some(ResponseError::OperationNotAttempted) => 0,
        _ if error.is_retriable() => 1,
        _ => 2,
    });
    gravest.map_or(Ok(()), Err)
}
