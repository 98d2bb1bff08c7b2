//! Idempotent producers (KIP-98) that behave as librdkafka and Kafka's own client do: several
//! batches in flight over one connection, answered in order, sent again in order until they are
//! acknowledged. After a sequence gap they wait for the batches in flight and give all
//! unacknowledged ones new sequence numbers under a new producer epoch.

use std::collections::{BTreeMap, VecDeque};

use millrace_engine::{
    AppendError, LeaderEpoch, Offset, PartitionKey, ProducerEpoch, ProducerId,
    format::batch::{BatchHeader, PayloadFormat, RecordKind},
    kafka_batch::BatchInfo,
    log::{IN_FLIGHT, ProducerStates, SequenceCheck},
};

use super::{Bug, MIN_INSYNC, TOPIC, World};
use millrace_cluster::replica::ReplicaError;

/// Time without an answer after which a producer closes the connection.
const PATIENCE_MS: i64 = 120;

/// A message and its sequence number. Its record's value in the logs is the key in
/// [`Producers::sent`].
#[derive(Clone, Copy)]
struct Numbered {
    producer: usize,
    message: u64,
    epoch: ProducerEpoch,
    sequence: i32,
}

#[derive(Clone, Copy)]
enum Reply {
    Acknowledged(Offset),
    Again,
    Elsewhere,
    Gap,
    Fenced,
}

#[derive(Clone, Copy)]
enum BatchState {
    /// On its way; reaches the broker at this time.
    Sent(i64),
    Appended(Offset, LeaderEpoch),
    /// The answer is on its way; it reaches the producer at this time, after those to earlier
    /// batches.
    Answered(i64, Reply),
}

/// An unacknowledged batch.
struct Unanswered {
    value: u64,
    message: u64,
    /// It was sent and has no answer.
    asked: bool,
}

#[derive(Default)]
struct Producer {
    epoch: ProducerEpoch,
    sequence: i32,
    messages: u64,
    /// Oldest first.
    unanswered: VecDeque<Unanswered>,
    /// After a sequence gap: it sends nothing until all calls are answered, then takes a new epoch.
    drains: bool,
    /// It has no new messages until the brokers have forgotten it.
    idles: bool,
    broker: usize,
    calls: VecDeque<(u64, BatchState)>,
    /// Time of the broker's last answer.
    heard: i64,
    waits_until: i64,
    acknowledged: usize,
    /// Its latest message that consumers saw.
    seen: u64,
}

pub(super) struct Producers {
    all: Vec<Producer>,
    sent: BTreeMap<u64, Numbered>,
    /// Batches in connections that the producer has closed: time of arrival, broker, value.
    strays: Vec<(i64, usize, u64)>,
}

impl Producers {
    pub(super) fn new(count: usize) -> Self {
        Self {
            all: (0..count).map(|_| Producer::default()).collect(),
            sent: BTreeMap::new(),
            strays: Vec::new(),
        }
    }
}

impl Numbered {
    fn id(&self) -> ProducerId {
        self.producer as ProducerId
    }

    fn info(&self) -> BatchInfo {
        BatchInfo {
            attributes: 0,
            last_offset_delta: 0,
            base_timestamp: 0,
            min_timestamp: 0,
            max_timestamp: 0,
            producer_id: self.id(),
            producer_epoch: self.epoch,
            base_sequence: self.sequence,
            record_count: 1,
        }
    }

    fn header(&self, offset: Offset) -> BatchHeader {
        BatchHeader {
            kind: RecordKind::Batch,
            format: PayloadFormat::KafkaV2,
            key: PartitionKey {
                topic: TOPIC,
                partition: 0,
            },
            base_offset: offset,
            last_offset: offset,
            leader_epoch: LeaderEpoch(0),
            record_count: 1,
            attributes: 0,
            base_timestamp: 0,
            max_timestamp: 0,
            producer_id: self.id(),
            producer_epoch: self.epoch,
            base_sequence: self.sequence,
            payload_len: 0,
            payload_crc: 0,
            segment_base: Offset(0),
            segment_position: 0,
            written_below: Offset(0),
            appended_ms: 0,
            is_acked_alone: false,
        }
    }
}

impl World {
    /// One step of all idempotent producers and of the brokers that serve them.
    pub(super) fn produce_in_sequence(&mut self) -> Result<(), String> {
        self.take_strays();
        for producer in 0..self.producers.all.len() {
            self.serve_calls(producer);
            self.take_answers(producer)?;
            self.idle(producer);
            self.produce_more(producer);
        }
        Ok(())
    }

    /// Updates the producer states of a node that has appended records from offset `from` on.
    pub(super) fn note_producers(&mut self, node: usize, from: Offset) {
        let now = self.now;
        let n = &mut self.nodes[node];
        for (at, (_, value)) in n.log.iter().enumerate().skip(from.0 as usize) {
            if let Some(numbered) = self.producers.sent.get(value) {
                n.producers.note(&numbered.header(Offset(at as i64)), now);
            }
        }
    }

    /// A node has crashed with the batches that it had received.
    pub(super) fn producers_lose(&mut self, node: usize) {
        self.producers.strays.retain(|(_, to, _)| *to != node);
        for producer in 0..self.producers.all.len() {
            if self.producers.all[producer].broker == node {
                self.producers.all[producer].calls.clear();
                self.leave(producer);
            }
        }
    }

    /// Fails unless consumers see the messages of a producer in order, each once.
    pub(super) fn seen_in_sequence(&mut self, offset: Offset, value: u64) -> Result<(), String> {
        let Some(sent) = self.producers.sent.get(&value).copied() else {
            return Ok(());
        };
        let last = std::mem::replace(&mut self.producers.all[sent.producer].seen, sent.message);
        if last < sent.message {
            return Ok(());
        }
        Err(self.fail(format!(
            "message {} of producer {} is seen at {offset}, after {last}",
            sent.message, sent.producer
        )))
    }

    /// Once the faults have ended: a producer that makes no progress.
    pub(super) fn producers_stuck(&self) -> Option<String> {
        let stuck = |p: &Producer| p.unanswered.len() > IN_FLIGHT || p.acknowledged == 0;
        let at = self.producers.all.iter().position(stuck)?;
        Some(format!("producer {at} makes no progress"))
    }

    fn take_strays(&mut self) {
        let (now, mut at) = (self.now, 0);
        while let Some((when, node, value)) = self.producers.strays.get(at).copied() {
            if when > now || !self.active(node) {
                at += 1;
                continue;
            }
            self.producers.strays.remove(at);
            self.serve(node, value);
        }
    }

    fn serve_calls(&mut self, producer: usize) {
        let now = self.now;
        let node = self.producers.all[producer].broker;
        if !self.active(node) {
            return;
        }
        for call in 0..self.producers.all[producer].calls.len() {
            let (value, mut state) = self.producers.all[producer].calls[call];
            if let BatchState::Sent(at) = state {
                if at > now {
                    break;
                }
                state = self.serve(node, value);
            }
            if let BatchState::Appended(offset, epoch) = state
                && let Some(reply) = self.reply(node, offset, epoch)
            {
                state = self.answer_at(reply);
            }
            self.producers.all[producer].calls[call].1 = state;
        }
    }

    fn answer_at(&mut self, reply: Reply) -> BatchState {
        BatchState::Answered(self.now + 1 + self.rng.below(5) as i64, reply)
    }

    /// A broker handles a batch.
    fn serve(&mut self, node: usize, value: u64) -> BatchState {
        let (now, bug) = (self.now, self.bug);
        let sent = self.producers.sent[&value];
        let n = &mut self.nodes[node];
        let (end, epoch) = (n.log_end(), n.epoch());
        if !n.leads() {
            return self.answer_at(Reply::Elsewhere);
        }
        let in_sync = match bug {
            Bug::NoGraceAfterRefusal => n.replica.clone().check_in_sync(MIN_INSYNC, now),
            _ => n.replica.check_in_sync(MIN_INSYNC, now),
        };
        if in_sync.is_err() {
            return self.answer_at(Reply::Again);
        }
        let in_sequence = match bug {
            Bug::AnyFirstBatch if !n.producers.knows(sent.id()) => Ok(()),
            _ => n.replica.check_sequence(&n.producers, [&sent.info()], now),
        };
        if bug != Bug::NoGraceAfterElection && in_sequence.is_err() {
            return self.answer_at(Reply::Elsewhere);
        }
        let state = match n.producers.check(&sent.header(end)) {
            Ok(SequenceCheck::New) => {
                n.append((epoch, value));
                self.note_producers(node, end);
                BatchState::Appended(end, epoch)
            }
            Ok(SequenceCheck::Duplicate { base_offset, .. }) => {
                self.outcome.duplicates += 1;
                BatchState::Appended(base_offset, epoch)
            }
            Err(AppendError::ProducerFenced { .. }) => self.answer_at(Reply::Fenced),
            Err(_) => self.answer_at(Reply::Gap),
        };
        self.log(|_| {
            let is = match state {
                BatchState::Appended(offset, _) if offset < end => format!("is there at {offset}"),
                BatchState::Appended(offset, _) => format!("is appended at {offset}"),
                _ => "is refused".into(),
            };
            let Numbered {
                producer,
                message,
                epoch,
                sequence,
            } = sent;
            format!("message {message} of producer {producer}, epoch {epoch} sequence {sequence}, {is} by node {node}")
        });
        state
    }

    /// The answer to an appended batch, once it can be given.
    fn reply(&self, node: usize, offset: Offset, epoch: LeaderEpoch) -> Option<Reply> {
        let n = &self.nodes[node];
        let acknowledged = n
            .replica
            .acknowledged(epoch, offset + 1, MIN_INSYNC, n.high_watermark)?;
        Some(match acknowledged {
            Ok(()) => Reply::Acknowledged(offset),
            Err(ReplicaError::NotLeader) => Reply::Elsewhere,
            Err(_) => Reply::Again,
        })
    }

    fn take_answers(&mut self, producer: usize) -> Result<(), String> {
        let now = self.now;
        while let Some((value, BatchState::Answered(at, reply))) = self.producers.all[producer].calls.front().copied() {
            if at > now {
                break;
            }
            let p = &mut self.producers.all[producer];
            p.calls.pop_front();
            p.heard = now;
            let message = self.producers.sent[&value].message;
            let place = p.unanswered.iter().position(|u| u.message == message);
            let first = p.unanswered.front().is_some_and(|u| u.message == message);
            // A later one was acknowledged, and this one with it.
            let Some(place) = place else { continue };
            p.unanswered[place].asked = false;
            match reply {
                Reply::Acknowledged(offset) => {
                    // This acknowledges older ones, too, whose answers were lost or inconclusive.
                    p.acknowledged += place + 1;
                    let older: Vec<u64> = p.unanswered.drain(..=place).map(|u| u.value).take(place).collect();
                    self.acknowledged_with(&older, offset)?;
                    self.acknowledged_at(offset, value)?;
                }
                Reply::Again => p.waits_until = now + 5,
                Reply::Elsewhere => {
                    p.waits_until = now + 5;
                    if self.rng.chance(2) {
                        self.leave(producer);
                    }
                }
                Reply::Gap if !first => p.drains = true,
                Reply::Gap | Reply::Fenced => {
                    let what = match reply {
                        Reply::Gap => "is refused for a gap, and nothing before it waits",
                        _ => "is fenced",
                    };
                    return Err(self.fail(format!("message {message} of producer {producer} {what}")));
                }
            }
        }
        Ok(())
    }

    fn acknowledged_with(&mut self, older: &[u64], newer: Offset) -> Result<(), String> {
        for value in older {
            let at = self.visible.range(..newer).rev().find(|(_, v)| *v == value);
            match at.map(|(at, _)| *at) {
                Some(at) => self.acknowledged_at(at, *value)?,
                None => {
                    let Numbered { producer, message, .. } = self.producers.sent[value];
                    return Err(self.fail(format!(
                        "message {message} of producer {producer} is missing before {newer}, where a later one was \
                         acknowledged"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Now and then a producer is idle for so long that the brokers forget it. It goes on with its
    /// next sequence number.
    fn idle(&mut self, producer: usize) {
        let begins = self.faults && self.rng.chance(4_000);
        let Producers { all, sent, strays } = &mut self.producers;
        let p = &mut all[producer];
        p.idles |= begins;
        let is_its_own = |value: &u64| sent.get(value).is_some_and(|s| s.producer == producer);
        let has_ended = p.unanswered.is_empty() && p.calls.is_empty();
        if !p.idles || !has_ended || strays.iter().any(|(_, _, value)| is_its_own(value)) {
            return;
        }
        p.idles = false;
        for node in &mut self.nodes {
            let others = node.producers.iter().filter(|(id, _)| *id != producer as ProducerId);
            let others: ProducerStates = others.map(|(id, entry)| (id, entry.clone())).collect();
            node.producers = others;
        }
        self.log(|_| format!("the brokers forget producer {producer}"));
    }

    fn produce_more(&mut self, producer: usize) {
        let (now, faults) = (self.now, self.faults);
        let p = &self.producers.all[producer];
        let silent = !p.calls.is_empty() && now - p.heard > PATIENCE_MS;
        if silent || faults && self.rng.chance(400) {
            self.leave(producer);
        }
        // After errors it asks other nodes for the leader now and then.
        let p = &self.producers.all[producer];
        if p.calls.is_empty() && p.waits_until > now - 20 && self.rng.chance(5) {
            let guess = match self.leader() {
                Some(leader) if !self.rng.chance(4) => leader,
                _ => self.rng.below(self.nodes.len() as u64) as usize,
            };
            self.producers.all[producer].broker = guess;
        }
        if !self.active(self.producers.all[producer].broker) && self.producers.all[producer].calls.is_empty() {
            self.producers.all[producer].waits_until = now + 5;
            return;
        }
        let p = &mut self.producers.all[producer];
        if p.drains && p.calls.is_empty() {
            p.drains = false;
            p.epoch += 1;
            p.sequence = 0;
            for u in &mut p.unanswered {
                u.value = self.next_value;
                self.next_value += 1;
                let numbered = Numbered {
                    producer,
                    message: u.message,
                    epoch: p.epoch,
                    sequence: p.sequence,
                };
                p.sequence += 1;
                self.producers.sent.insert(u.value, numbered);
            }
            self.outcome.renumberings += 1;
            self.log(|_| format!("producer {producer} takes a new epoch"));
        }
        let p = &mut self.producers.all[producer];
        if p.drains || p.calls.len() >= IN_FLIGHT || p.waits_until > now {
            return;
        }
        if p.unanswered.len() < IN_FLIGHT && !p.idles && self.rng.chance(if faults { 3 } else { 8 }) {
            p.messages += 1;
            let value = self.next_value;
            self.next_value += 1;
            let numbered = Numbered {
                producer,
                message: p.messages,
                epoch: p.epoch,
                sequence: p.sequence,
            };
            p.sequence += 1;
            p.unanswered.push_back(Unanswered {
                value,
                message: p.messages,
                asked: false,
            });
            self.producers.sent.insert(value, numbered);
        }
        if let Some(u) = p.unanswered.iter_mut().find(|u| !u.asked) {
            u.asked = true;
            let value = u.value;
            if p.calls.is_empty() {
                p.heard = now;
            }
            let last = p.calls.iter().rev().find_map(|(_, s)| match s {
                BatchState::Sent(at) => Some(*at),
                _ => None,
            });
            let at = (now + 1 + self.rng.below(if faults { 10 } else { 2 }) as i64).max(last.unwrap_or(0));
            p.calls.push_back((value, BatchState::Sent(at)));
        }
    }

    /// A producer closes its connection: batches in it still arrive, and are not answered.
    fn leave(&mut self, producer: usize) {
        let p = &mut self.producers.all[producer];
        for (value, state) in std::mem::take(&mut p.calls) {
            if let BatchState::Sent(at) = state {
                self.producers.strays.push((at, p.broker, value));
            }
        }
        for u in &mut p.unanswered {
            u.asked = false;
        }
        p.waits_until = self.now + 5;
        self.log(|_| format!("the connection of producer {producer} ends"));
    }
}
