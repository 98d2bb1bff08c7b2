//! The share session with one broker: ShareFetch, ShareAcknowledge, and the epoch that orders them.
//!
//! A session lives as long as its connection, and the broker releases its records when that closes.
//! So after any failure of a whole request the connection is closed, and all its locks count as
//! lost.
//!
//! Verdicts are never sent with a fetch, whose response may wait for records. The fetch is sent
//! right behind them instead.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use millrace_wire::kafka::{
    apis::Api,
    errors::ResponseError,
    messages::{
        ShareAcknowledgeRequest, ShareFetchRequest,
        share_acknowledge::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch},
        share_fetch::{AcquiredRecords, FetchPartition, FetchTopic, ForgottenTopic},
    },
};

use super::{
    batch::Run,
    ledger::{Acknowledgement, Acquired, FlushId, ShareLedger},
    sources::{Key, Sources},
};
use crate::{
    consumer::{
        config::{as_ms, as_size},
        group::{GroupMetadata, membership::Retries},
        position::{TopicPartition, by_topic},
    },
    error::Error,
    network::{Expect, Network, RequestId, Response, Route},
};

/// The first version of both requests with renewals (KIP-1222) and an exact limit of records
/// (KIP-1206).
const VERSION: i16 = 2;
const RECORD_LIMIT_MODE: i8 = 1;
/// The epochs that open and close a session.
const OPEN: i32 = 0;
const CLOSE: i32 = -1;
const IN_FLIGHT_MAX: usize = 4;
/// How often a verdict is sent while the broker cannot store it.
const ATTEMPTS_MAX: u32 = 5;

/// What a fetch asks for.
pub(super) struct Order {
    pub(super) records: usize,
    pub(super) bytes: usize,
    pub(super) wait: Duration,
}

enum Sent {
    /// With the number of records.
    Fetch(usize),
    Acknowledge(Vec<Acknowledgement>),
    Close,
}

/// The parts of the machine that a session works with.
pub(super) struct Context<'a> {
    pub(super) network: &'a mut Network,
    pub(super) ledger: &'a mut ShareLedger,
    pub(super) sources: &'a mut Sources,
    pub(super) member: &'a GroupMetadata,
}

pub(super) struct ShareSession {
    route: Route,
    /// The epoch of the next request.
    epoch: i32,
    /// The partitions that the broker fetches from, as of the last request.
    partitions: BTreeMap<Key, TopicPartition>,
    pending: Vec<Acknowledgement>,
    in_flight: VecDeque<(RequestId, Sent)>,
    pub(super) retries: Retries,
    /// The application's number of empty polls when the last fetch ended.
    pub(super) answered_after: u64,
}

impl ShareSession {
    pub(super) fn new(route: Route) -> Self {
        Self {
            route,
            epoch: OPEN,
            partitions: BTreeMap::new(),
            pending: Vec::new(),
            in_flight: VecDeque::new(),
            retries: Retries::default(),
            answered_after: 0,
        }
    }

    /// Whether the broker has no session, and no verdict waits.
    pub(super) fn is_closed(&self) -> bool {
        self.epoch == OPEN && self.in_flight.is_empty() && self.pending.is_empty()
    }

    /// The records that the fetch in flight asks for.
    pub(super) fn asked(&self) -> usize {
        let asked = |(_, sent): &(_, Sent)| if let Sent::Fetch(records) = sent { *records } else { 0 };
        self.in_flight.iter().map(asked).sum()
    }

    /// Whether a flush still waits for a verdict of this session.
    pub(super) fn holds_up(&self, flush: FlushId) -> bool {
        let sent = self.in_flight.iter().flat_map(|(_, sent)| match sent {
            Sent::Acknowledge(all) => &all[..],
            Sent::Fetch(_) | Sent::Close => &[],
        });
        sent.chain(&self.pending).any(|one| one.flush <= flush)
    }

    pub(super) fn push(&mut self, acknowledgement: Acknowledgement) {
        let is_same = |other: &Acknowledgement| {
            other.verdict.is_renewal()
                && other.claim.id == acknowledgement.claim.id
                && other.offsets == acknowledgement.offsets
        };
        if !acknowledgement.verdict.is_renewal() || !self.pending.iter().any(is_same) {
            self.pending.push(acknowledgement);
        }
    }

    fn can_send(&self, network: &mut Network) -> bool {
        let is_closing = matches!(self.in_flight.back(), Some((_, Sent::Close)));
        !is_closing && self.in_flight.len() < IN_FLIGHT_MAX && !self.retries.is_paused() && network.ready(self.route)
    }

    fn note_sent(&mut self, id: RequestId, sent: Sent) {
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        self.in_flight.push_back((id, sent));
    }

    /// Sends the verdicts that wait.
    pub(super) fn advance(&mut self, context: &mut Context<'_>) {
        self.retries.advance(context.network.now());
        // No request fails when an idle connection closes.
        if self.epoch != OPEN && self.in_flight.is_empty() && context.network.transport(self.route).is_none() {
            let broker = self.route.broker;
            self.end(context, &Error::NotConnected { broker });
        }
        for lost in self.pending.extract_if(.., |one| one.claim.loss.get().is_some()) {
            context
                .ledger
                .fail(&lost, lost.claim.loss.get().expect("it was just seen"));
        }
        while !self.pending.is_empty() && self.can_send(context.network) {
            let taken = self.take_request();
            match self.acknowledge(context, self.epoch, &taken) {
                Ok(id) => self.note_sent(id, Sent::Acknowledge(taken)),
                Err(error) => taken.iter().for_each(|one| context.ledger.fail(one, &error)),
            }
        }
    }

    /// Takes verdicts that fit into one request, ordered by partition and offset. Renewals go first
    /// and alone: a group may refuse them, and none may follow the final verdict on its record.
    fn take_request(&mut self) -> Vec<Acknowledgement> {
        let class = |one: &Acknowledgement| (!one.verdict.is_renewal(), one.is_late);
        self.pending
            .sort_by_key(|one| (class(one), key_of(one), one.offsets.start));
        let (first, mut last) = (class(&self.pending[0]), None);
        let fits = |one: &mut Acknowledgement| {
            // An offset that was delivered twice may have two verdicts.
            let fits = class(one) == first && last.is_none_or(|last| last <= (key_of(one), one.offsets.start));
            if fits {
                last = Some((key_of(one), one.offsets.end));
            }
            fits
        };
        self.pending.extract_if(.., fits).collect()
    }

    fn acknowledge(&self, context: &mut Context<'_>, epoch: i32, all: &[Acknowledgement]) -> Result<RequestId, Error> {
        let version = context
            .network
            .version::<ShareAcknowledgeRequest>(self.route, VERSION)?;
        let is_renew_ack = all.iter().any(|one| one.verdict.is_renewal());
        if is_renew_ack && version < VERSION {
            let api = Api::ShareAcknowledge;
            return Err(Error::UnsupportedVersion { api });
        }
        let batch = |one: &Acknowledgement| AcknowledgementBatch {
            first_offset: one.offsets.start,
            last_offset: one.offsets.end - 1,
            acknowledge_types: vec![one.verdict.code()],
        };
        let partitions = all.chunk_by(|one, next| key_of(one) == key_of(next)).map(|same| {
            let partition = AcknowledgePartition {
                partition_index: same[0].claim.partition.partition,
                acknowledgement_batches: same.iter().map(batch).collect(),
            };
            (&same[0].claim.topic_id, partition)
        });
        let topics = by_topic(partitions).into_iter();
        let request = ShareAcknowledgeRequest {
            group_id: Some(context.member.group_id.clone()),
            member_id: Some(context.member.member_id.clone()),
            share_session_epoch: epoch,
            is_renew_ack,
            topics: (topics.map(|(topic_id, partitions)| AcknowledgeTopic { topic_id, partitions })).collect(),
        };
        context.network.send(self.route, version, &request)
    }

    /// Whether a fetch would go now. It never goes ahead of a verdict, which would have to wait for
    /// it.
    pub(super) fn can_fetch(&self, network: &mut Network) -> bool {
        self.asked() == 0 && self.pending.is_empty() && self.can_send(network)
    }

    pub(super) fn fetch(&mut self, context: &mut Context<'_>, order: &Order) {
        let wanted = &context.sources.leaders[&self.route.broker].partitions;
        let added = (wanted.keys().filter(|key| !self.partitions.contains_key(key))).map(|(topic_id, index)| {
            let partition = FetchPartition {
                partition_index: *index,
                acknowledgement_batches: Vec::new(),
            };
            (topic_id, partition)
        });
        let removed = self.partitions.keys().filter(|key| !wanted.contains_key(key));
        let (added, removed) = (
            by_topic(added),
            by_topic(removed.map(|(topic_id, index)| (topic_id, *index))),
        );
        if !added.is_empty() || !removed.is_empty() {
            self.partitions.clone_from(wanted);
        }
        let mut request = ShareFetchRequest {
            group_id: Some(context.member.group_id.clone()),
            member_id: Some(context.member.member_id.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: as_ms(order.wait),
            min_bytes: 1,
            max_bytes: as_size(order.bytes),
            max_records: as_size(order.records),
            batch_size: as_size(order.records),
            topics: (added
                .into_iter()
                .map(|(topic_id, partitions)| FetchTopic { topic_id, partitions }))
            .collect(),
            forgotten_topics_data: (removed.into_iter())
                .map(|(topic_id, partitions)| ForgottenTopic { topic_id, partitions })
                .collect(),
            ..Default::default()
        };
        let sent = (context.network.version::<ShareFetchRequest>(self.route, VERSION)).and_then(|version| {
            if version >= VERSION {
                request.share_acquire_mode = RECORD_LIMIT_MODE;
            }
            (context.network).send_as(self.route, version, &request, Expect::ResponseAfter(order.wait))
        });
        match sent {
            Ok(id) => self.note_sent(id, Sent::Fetch(order.records)),
            Err(error) => self.fail(context, &error),
        }
    }

    /// Closes the session once all its requests have their outcome. The broker releases what is
    /// left.
    pub(super) fn close(&mut self, context: &mut Context<'_>) {
        if self.epoch != OPEN && self.in_flight.is_empty() && self.pending.is_empty() && self.can_send(context.network)
        {
            match self.acknowledge(context, CLOSE, &[]) {
                Ok(id) => self.note_sent(id, Sent::Close),
                Err(_) => self.end(context, &Error::Closed),
            }
        }
    }

    /// Whether the next response is to this request.
    pub(super) fn awaits(&self, id: RequestId) -> bool {
        self.in_flight.front().is_some_and(|(sent, _)| *sent == id)
    }

    /// Takes the response that it [awaits](Self::awaits), after this many empty polls.
    pub(super) fn handle(&mut self, context: &mut Context<'_>, response: Result<Response, Error>, empty_polls: u64) {
        let (_, sent) = self.in_flight.pop_front().expect("a response is awaited");
        let handled = match sent {
            Sent::Fetch(_) => {
                self.answered_after = empty_polls;
                response.and_then(|response| self.take_records(context, &response))
            }
            Sent::Acknowledge(all) => match response.and_then(|response| self.refusals(context, &response, &all)) {
                Ok(refusals) => return self.take_outcomes(context, all, &refusals),
                Err(error) => {
                    all.iter().for_each(|one| context.ledger.fail(one, &error));
                    Err(error)
                }
            },
            Sent::Close => return self.end(context, &Error::Closed),
        };
        if let Err(error) = handled {
            self.fail(context, &error);
        }
    }

    fn check(
        &self,
        context: &mut Context<'_>,
        throttle_ms: i32,
        code: i16,
        message: Option<&str>,
    ) -> Result<(), Error> {
        context.network.throttle(self.route, throttle_ms);
        let about = || {
            format!(
                "the session of group {} with broker {}",
                context.member.group_id, self.route.broker
            )
        };
        (code == 0)
            .then_some(())
            .ok_or_else(|| Error::broker(code, about(), message))
    }

    fn take_records(&mut self, context: &mut Context<'_>, response: &Response) -> Result<(), Error> {
        let fetched = response.decode::<ShareFetchRequest>()?;
        self.check(
            context,
            fetched.throttle_time_ms,
            fetched.error_code,
            fetched.error_message.as_deref(),
        )?;
        let (now, acquired_before) = (context.network.now(), context.ledger.stats.acquired);
        let lock_ms = u64::try_from(fetched.acquisition_lock_timeout_ms).unwrap_or(0);
        for topic in fetched.responses {
            for data in topic.partitions {
                let key = (topic.topic_id, data.partition_index);
                let Some(partition) = self.partitions.get(&key) else {
                    continue;
                };
                let taken = if data.error_code != 0 {
                    Err(refusal(partition, data.error_code, data.error_message.as_deref()))
                } else if data.acquired_records.is_empty() {
                    Ok(())
                } else {
                    let runs = runs(data.acquired_records).filter(|_| lock_ms > 0);
                    let acquired = Acquired {
                        partition: partition.clone(),
                        topic_id: topic.topic_id,
                        broker: self.route.broker,
                        lock_duration: Duration::from_millis(lock_ms),
                        bytes: data.records,
                        runs: runs
                            .ok_or_else(|| response.invalid("its acquired offsets or their locks are impossible"))?,
                    };
                    context.ledger.acquire(now, acquired)
                };
                if let Err(error) = taken {
                    self.note_refusal(context, &key, &error);
                    context.sources.fail(context.network, &key, &error);
                }
            }
        }
        // A broker does not look for records while a quota is exceeded.
        let is_empty = context.ledger.stats.acquired == acquired_before && fetched.throttle_time_ms <= 0;
        self.partitions
            .keys()
            .for_each(|key| context.sources.note_answer(now, key, is_empty));
        context.ledger.stats.fetches += 1;
        self.retries.succeed();
        Ok(())
    }

    /// The errors of the partitions whose verdicts were not stored.
    fn refusals(
        &self,
        context: &mut Context<'_>,
        response: &Response,
        all: &[Acknowledgement],
    ) -> Result<BTreeMap<Key, Error>, Error> {
        let answer = response.decode::<ShareAcknowledgeRequest>()?;
        self.check(
            context,
            answer.throttle_time_ms,
            answer.error_code,
            answer.error_message.as_deref(),
        )?;
        let mut unanswered: BTreeMap<_, _> = all.iter().map(|one| (key_of(one), &one.claim.partition)).collect();
        let mut refusals = BTreeMap::new();
        for topic in &answer.responses {
            for data in &topic.partitions {
                let key = (topic.topic_id, data.partition_index);
                if let Some(partition) = unanswered.remove(&key).filter(|_| data.error_code != 0) {
                    refusals.insert(key, refusal(partition, data.error_code, data.error_message.as_deref()));
                }
            }
        }
        match unanswered.values().next() {
            Some(partition) => Err(response.invalid(format_args!("it does not answer the verdicts on {partition}"))),
            None => Ok(refusals),
        }
    }

    fn take_outcomes(&mut self, context: &mut Context<'_>, all: Vec<Acknowledgement>, refusals: &BTreeMap<Key, Error>) {
        for (key, error) in refusals {
            self.note_refusal(context, key, error);
        }
        let mut retried = None;
        for mut one in all {
            one.attempts += 1;
            match refusals.get(&key_of(&one)) {
                None => context.ledger.confirm(context.network.now(), &one),
                // The broker could not store it, and has kept the lock.
                Some(error)
                    if error.is_retriable()
                        && !has_moved(error)
                        && !one.verdict.is_renewal()
                        && one.attempts < ATTEMPTS_MAX =>
                {
                    retried = Some(error);
                    self.pending.push(one);
                }
                Some(error) => context.ledger.fail(&one, error),
            }
        }
        if let Some(error) = retried {
            self.retries.back_off(context.network, error.clone());
        }
    }

    fn note_refusal(&self, context: &mut Context<'_>, key: &Key, error: &Error) {
        if has_moved(error) {
            context.network.refresh_metadata();
            (context.ledger).lose(error, |claim| {
                claim.broker == self.route.broker && (claim.topic_id, claim.partition.partition) == *key
            });
        }
    }

    fn fail(&mut self, context: &mut Context<'_>, error: &Error) {
        for key in self.partitions.keys() {
            context.sources.fail(context.network, key, error);
        }
        self.end(context, error);
        self.retries.fail(context.network, error.clone());
    }

    fn end(&mut self, context: &mut Context<'_>, cause: &Error) {
        context.network.disconnect(self.route);
        context.ledger.lose(cause, |claim| claim.broker == self.route.broker);
        for (_, sent) in self.in_flight.drain(..) {
            if let Sent::Acknowledge(all) = sent {
                self.pending.extend(all);
            }
        }
        self.pending.drain(..).for_each(|one| context.ledger.fail(&one, cause));
        self.partitions.clear();
        self.epoch = OPEN;
    }
}

/// Whether the partition has a new leader, or the old one in a new epoch, which knows none of the
/// locks.
fn has_moved(error: &Error) -> bool {
    use ResponseError::{FencedLeaderEpoch, NotLeaderOrFollower, UnknownTopicId, UnknownTopicOrPartition};
    matches!(
        error.code(),
        Some(NotLeaderOrFollower | FencedLeaderEpoch | UnknownTopicOrPartition | UnknownTopicId)
    )
}

fn key_of(acknowledgement: &Acknowledgement) -> Key {
    (
        acknowledgement.claim.topic_id,
        acknowledgement.claim.partition.partition,
    )
}

fn refusal(key: &TopicPartition, code: i16, message: Option<&str>) -> Error {
    Error::broker(
        code,
        format!("partition {} of topic {}", key.partition, key.topic),
        message,
    )
}

/// The acquired offsets in order; `None` if they overlap or are invalid.
fn runs(mut acquired: Vec<AcquiredRecords>) -> Option<Vec<Run>> {
    acquired.sort_unstable_by_key(|records| records.first_offset);
    let mut end = 0;
    let run = |records: AcquiredRecords| {
        let offsets = records.first_offset..records.last_offset.checked_add(1)?;
        let is_sound = std::mem::replace(&mut end, offsets.end) <= offsets.start && !offsets.is_empty();
        let delivery_count = u16::try_from(records.delivery_count).ok().filter(|_| is_sound)?;
        Some(Run {
            offsets,
            delivery_count,
        })
    };
    acquired.into_iter().map(run).collect()
}
