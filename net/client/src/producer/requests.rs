//! Produce requests: puts batches into them, and gives each batch its part of the response.

use std::collections::VecDeque;

use millrace_wire::kafka::{
    errors::ResponseError,
    messages::{
        ProduceRequest,
        produce::{PartitionProduceData, PartitionProduceResponse, TopicProduceData},
    },
};
use uuid::Uuid;

use super::{
    config::{Acks, ProducerConfig},
    delivery::Receipt,
    ledger::MemoryLedger,
    partition::PartitionQueue,
    response::{TOPIC_IDS_FROM, TopicKey, read_acknowledgements},
    topics::Topics,
};
use crate::{
    error::Error,
    network::{Expect, Network, RequestId, Response, Route},
};

/// Size from which a request takes no further batch; Java's `max.request.size`.
pub(super) const REQUEST_BYTES: usize = 1 << 20;

/// A batch that may be sent. The order is by connection, then oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Candidate {
    pub(super) route: Route,
    pub(super) number: u64,
    /// Its partition's place in [`Topics::partitions`], and its own in the partition's queue.
    pub(super) slot: usize,
    pub(super) place: usize,
}

/// What a request holds.
#[derive(Debug, Default)]
struct Contents {
    /// Indexes of its topics, with the ids that they had.
    topics: Vec<(usize, Uuid)>,
    slots: Vec<usize>,
}

/// All lists are reused, so that a request allocates nothing.
#[derive(Debug)]
pub(super) struct Requests {
    in_flight: VecDeque<(RequestId, Route, Contents)>,
    spare_contents: Vec<Contents>,
    request: ProduceRequest,
    spare_partitions: Vec<Vec<PartitionProduceData>>,
}

impl Requests {
    pub(super) fn new(config: &ProducerConfig, network: &Network) -> Self {
        // A broker that waits for replicas gives up first, and says so.
        let timeout = network.config().request_timeout / 3 * 2;
        let request = ProduceRequest {
            transactional_id: config.transactional_id.as_deref().map(Into::into),
            acks: match config.acks {
                Acks::All => -1,
                Acks::Leader => 1,
                Acks::None => 0,
            },
            timeout_ms: timeout.as_millis().try_into().unwrap_or(i32::MAX),
            topic_data: Vec::new(),
        };
        Self {
            in_flight: VecDeque::new(),
            spare_contents: Vec::new(),
            request,
            spare_partitions: Vec::new(),
        }
    }

    pub(super) fn has_room(&self, route: Route, config: &ProducerConfig) -> bool {
        self.in_flight.iter().filter(|(_, to, _)| *to == route).count() < config.in_flight_max
    }

    /// Sends batches that have their stamps and the same route, in a version up to `highest`. False
    /// if the attempt of any has failed already.
    pub(super) fn send(
        &mut self,
        (route, mut highest): (Route, i16),
        batches: &mut [Candidate],
        (network, config): (&mut Network, &ProducerConfig),
        topics: &mut Topics,
        ledger: &mut MemoryLedger,
    ) -> bool {
        batches.sort_unstable_by_key(|batch| topics.partitions[batch.slot].topic);
        let mut contents = self.spare_contents.pop().unwrap_or_default();
        let mut places = 0;
        for next in 0..batches.len() {
            let Candidate { slot, place, .. } = batches[next];
            let partition = &mut topics.partitions[slot];
            let Some(records) = partition.seal(place, config, ledger) else {
                continue;
            };
            batches.swap(places, next);
            places += 1;
            if contents.topics.last().is_none_or(|(last, _)| *last != partition.topic) {
                let topic = &topics.list[partition.topic];
                if topic.id.is_nil() {
                    highest = highest.min(TOPIC_IDS_FROM - 1);
                }
                contents.topics.push((partition.topic, topic.id));
                self.request.topic_data.push(TopicProduceData {
                    name: topic.name.clone(),
                    topic_id: topic.id,
                    partition_data: self.spare_partitions.pop().unwrap_or_default(),
                });
            }
            contents.slots.push(slot);
            let topic = self.request.topic_data.last_mut().expect("it was pushed");
            topic.partition_data.push(PartitionProduceData {
                index: partition.index,
                records: Some(records),
            });
        }
        if places == 0 {
            return false;
        }
        let expect = if config.acks == Acks::None {
            Expect::Written
        } else {
            Expect::Response
        };
        let sent = (network.version::<ProduceRequest>(route, highest))
            .and_then(|version| network.send_as(route, version, &self.request, expect));
        for mut topic in self.request.topic_data.drain(..) {
            topic.partition_data.clear();
            self.spare_partitions.push(topic.partition_data);
        }
        for batch in &batches[..places] {
            topics.partitions[batch.slot].sent(batch.place, sent.clone());
        }
        let Ok(id) = sent else { return false };
        ledger.requests += 1;
        self.in_flight.push_back((id, route, contents));
        places == batches.len()
    }

    /// Ends the attempts in a request. Gives the response back if it is not to a Produce.
    pub(super) fn answered(
        &mut self,
        id: RequestId,
        response: Result<Response, Error>,
        network: &mut Network,
        topics: &mut Topics,
    ) -> Option<Result<Response, Error>> {
        let Some(place) = self.in_flight.iter().position(|(sent, ..)| *sent == id) else {
            return Some(response);
        };
        let (_, route, mut contents) = self.in_flight.remove(place).expect("it was found");
        let read = response.and_then(|response| match self.request.acks {
            0 => Ok(0),
            _ => contents.read(id, &response, topics),
        });
        for slot in contents.slots.drain(..) {
            topics.partitions[slot].answered(id, |partition| match &read {
                Err(error) => Err(error.clone()),
                Ok(_) if self.request.acks == 0 => Ok(receipt(partition, -1, -1)),
                Ok(_) => Err(Error::Protocol {
                    address: format!("broker {}", route.broker),
                    reason: "its Produce response lacks a partition".to_owned(),
                }),
            });
        }
        network.throttle(route, read.unwrap_or(0));
        contents.topics.clear();
        self.spare_contents.push(contents);
        None
    }
}

impl Contents {
    /// Ends the attempts that the response has, and returns its throttle time in ms.
    fn read(&self, id: RequestId, response: &Response, topics: &mut Topics) -> Result<i32, Error> {
        let broker = response.route().broker;
        let mut visit = |place: usize, key: TopicKey<'_>, answer: &PartitionProduceResponse| {
            let is_meant = |(topic, topic_id): &&(usize, Uuid)| match key {
                TopicKey::Name(name) => topics.list[*topic].name.as_bytes()[..] == *name,
                TopicKey::Id(named) => named == *topic_id,
            };
            let found = (self.topics.get(place).filter(is_meant)).or_else(|| self.topics.iter().find(is_meant));
            let slot = found.and_then(|(topic, _)| topics.list[*topic].slots.get(usize::try_from(answer.index).ok()?));
            if let Some(slot) = slot {
                topics.partitions[*slot].answered(id, |partition| result(partition, answer, broker));
            }
        };
        if let Some(throttle_ms) = read_acknowledgements(response.body(), response.version(), &mut visit) {
            return Ok(throttle_ms);
        }
        let decoded = response.decode::<ProduceRequest>()?;
        for (place, topic) in decoded.responses.iter().enumerate() {
            let key = match response.version() {
                TOPIC_IDS_FROM.. => TopicKey::Id(topic.topic_id),
                _ => TopicKey::Name(topic.name.as_bytes()),
            };
            topic
                .partition_responses
                .iter()
                .for_each(|answer| visit(place, key, answer));
        }
        Ok(decoded.throttle_time_ms)
    }
}

fn result(partition: &PartitionQueue, answer: &PartitionProduceResponse, broker: i32) -> Result<Receipt, Error> {
    match answer.error_code {
        0 => Ok(receipt(partition, answer.base_offset, answer.log_append_time_ms)),
        // An earlier attempt has written it.
        code if code == ResponseError::DuplicateSequenceNumber.code() => Ok(receipt(partition, -1, -1)),
        code => Err(Error::broker(
            code,
            format!("broker {broker}"),
            answer.error_message.as_deref(),
        )),
    }
}

fn receipt(partition: &PartitionQueue, offset: i64, append_time_ms: i64) -> Receipt {
    Receipt {
        partition: partition.index,
        offset: (offset >= 0).then_some(offset),
        append_time_ms: (append_time_ms >= 0).then_some(append_time_ms),
    }
}
