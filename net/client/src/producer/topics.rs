//! The topics that a producer writes to: their partitions and leaders, and where a record goes.

use std::{collections::BTreeMap, time::Instant};

use bytestring::ByteString;
use millrace_wire::kafka::errors::ResponseError;
use uuid::Uuid;

use super::{config::ProducerConfig, partition::PartitionQueue, retry::earliest};
use crate::{
    error::{Error, ProduceError},
    network::{self, Lane, Network},
    partitioner::Partitioner,
};

/// Topics of one producer. It keeps their sequence numbers for its whole life.
const TOPICS_MAX: usize = 10_000;
/// Kafka's limit for the name of a topic, in bytes.
const NAME_BYTES_MAX: usize = 249;
/// Bytes after which records without a key move on even though their batch is still open. Otherwise
/// a slow broker, whose batches stay open longest, would get the most (KIP-794).
const STICKY_BYTES: usize = 64 << 10;

#[derive(Debug, Default)]
pub(super) struct ProducedTopic {
    pub(super) name: ByteString,
    pub(super) id: Uuid,
    /// Number of partitions; 0 until they are known.
    pub(super) count: usize,
    /// The place of each partition in [`Topics::partitions`]. A topic that was created again may
    /// have fewer partitions than places.
    pub(super) slots: Vec<usize>,
    /// Length of its last value, which the next one is expected to have.
    pub(super) value_len: usize,
    /// The partition for records without a key, and the bytes that it has got in this turn.
    sticky: usize,
    pub(super) sticky_bytes: usize,
    /// Since when brokers say that it does not exist, if it was never seen.
    unknown_since: Option<Instant>,
    /// Why the lookup has failed, until a caller is told.
    refusal: Option<Error>,
}

#[derive(Debug, Default)]
pub(super) struct Topics {
    pub(super) list: Vec<ProducedTopic>,
    pub(super) partitions: Vec<PartitionQueue>,
    by_name: BTreeMap<ByteString, usize>,
    /// The topic of the last record, which spares most records the search.
    last: usize,
    /// Topics whose partitions are being looked up.
    pending: Vec<usize>,
    /// Places in `list` that failed lookups have left.
    unused: Vec<usize>,
    metadata_version: u64,
    pub(super) deadline: Option<Instant>,
}

impl Topics {
    /// The index of a topic whose partitions are known.
    #[inline]
    pub(super) fn find(&mut self, name: &str, network: &mut Network) -> Result<usize, Error> {
        if !self
            .list
            .get(self.last)
            .is_some_and(|last| last.count > 0 && *last.name == *name)
        {
            self.last = self.search(name, network)?;
        }
        Ok(self.last)
    }

    fn search(&mut self, name: &str, network: &mut Network) -> Result<usize, Error> {
        match self.by_name.get(name).copied() {
            Some(index) if self.list[index].count > 0 => return Ok(index),
            Some(index) => {
                if let Some(refusal) = self.list[index].refusal.take() {
                    network.forget_topic(name);
                    self.by_name.remove(name);
                    self.pending.retain(|pending| *pending != index);
                    self.unused.push(index);
                    return Err(refusal);
                }
            }
            None => self.look_up(name, network)?,
        }
        Err(ProduceError::TopicPending.into())
    }

    fn look_up(&mut self, name: &str, network: &mut Network) -> Result<(), Error> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            let code = ResponseError::InvalidTopicException.code();
            return Err(Error::broker(
                code,
                "a topic",
                Some("its name must have 1 to 249 bytes"),
            ));
        }
        if self.by_name.len() == TOPICS_MAX {
            return Err(ProduceError::TooManyTopics { max: TOPICS_MAX }.into());
        }
        let index = self.unused.pop().unwrap_or_else(|| {
            self.list.push(ProducedTopic::default());
            self.list.len() - 1
        });
        self.list[index] = ProducedTopic {
            name: name.into(),
            ..ProducedTopic::default()
        };
        self.by_name.insert(name.into(), index);
        self.pending.push(index);
        network.want_topic(name);
        Ok(())
    }

    /// The place in `partitions` for a record, and whether the sticky partitioner has chosen it.
    #[inline]
    pub(super) fn choose(
        &mut self,
        topic: usize,
        partition: Option<i32>,
        key: Option<&[u8]>,
        partitioner: &Partitioner,
    ) -> Result<(usize, bool), Error> {
        let topic = &mut self.list[topic];
        let count = topic.count;
        if let Some(partition) = partition {
            return match usize::try_from(partition) {
                Ok(index) if index < count => Ok((topic.slots[index], false)),
                _ => Err(Error::from(ProduceError::UnknownPartition {
                    topic: topic.name.to_string(),
                    partition,
                    count,
                })),
            };
        }
        match partitioner.choose(&topic.name, key, count) {
            None => Ok((topic.stick(&self.partitions), true)),
            Some(index) if index < count => Ok((topic.slots[index], false)),
            Some(index) => Err(Error::Config {
                setting: "partitioner",
                reason: format!(
                    "it chose partition {index} of topic {}, which has {count}, from 0",
                    topic.name
                ),
            }),
        }
    }

    /// Takes in new metadata. True if anything may have changed.
    pub(super) fn advance(&mut self, network: &mut Network, config: &ProducerConfig) -> bool {
        let mut has_changed = self.metadata_version != network.metadata_version();
        if has_changed {
            self.metadata_version = network.metadata_version();
            for index in self.by_name.values() {
                self.list[*index].update(*index, &mut self.partitions, network, config);
            }
        }
        self.deadline = None;
        self.pending.retain(|index| {
            let topic = &mut self.list[*index];
            if topic.count == 0 && topic.refusal.is_none() {
                self.deadline = earliest(self.deadline, topic.wait(network, config));
                has_changed |= topic.refusal.is_some();
            }
            topic.count == 0
        });
        has_changed
    }
}

impl ProducedTopic {
    /// The sticky partition. It moves on once its batch has left, to one that is getting through.
    #[inline]
    fn stick(&mut self, partitions: &[PartitionQueue]) -> usize {
        let has_open_batch = || {
            partitions[self.slots[self.sticky]]
                .queue
                .back()
                .is_some_and(|it| it.is_open)
        };
        if self.sticky_bytes >= STICKY_BYTES || !has_open_batch() {
            let next = (1..=self.count).map(|step| (self.sticky + step) % self.count);
            let rank = |index: &usize| {
                let partition = &partitions[self.slots[*index]];
                (
                    partition.route.is_none() || partition.is_stopped,
                    partition.retry.error.is_some(),
                )
            };
            let healthy = next.clone().find(|index| rank(index) == (false, false));
            self.sticky = healthy.or_else(|| next.min_by_key(rank)).unwrap_or(0);
            self.sticky_bytes = 0;
        }
        self.slots[self.sticky]
    }

    fn update(&mut self, index: usize, all: &mut Vec<PartitionQueue>, network: &mut Network, config: &ProducerConfig) {
        let random = network.random() as usize;
        let found: &[network::PartitionPlace] = match network.topic(&self.name) {
            None => return,
            // It may be created again, so its records wait.
            Some(Err(_)) => &[],
            Some(Ok(found)) => {
                let is_new = found.id != self.id && !found.id.is_nil() && !self.id.is_nil();
                if (is_new || self.count == 0) && !found.partitions.is_empty() {
                    (self.count, self.sticky) = (0, random % found.partitions.len());
                    for slot in &self.slots {
                        (all[*slot].has_new_log, all[*slot].batch_bytes) = (true, config.batch_bytes);
                    }
                }
                // A broker that lags may not know of added partitions, and keys must not move back.
                (self.id, self.count) = (found.id, self.count.max(found.partitions.len()));
                &found.partitions
            }
        };
        for partition in self.slots.len()..self.count {
            self.slots.push(all.len());
            all.push(PartitionQueue::new(
                self.name.clone(),
                index,
                partition as i32,
                config.batch_bytes,
            ));
        }
        for (number, slot) in self.slots.iter().enumerate() {
            let (partition, route) = (&mut all[*slot], found.get(number).and_then(|it| it.route(Lane::Main)));
            if partition.route != route {
                (partition.route, partition.retry.at) = (route, None);
            }
        }
    }

    /// Ends the lookup if it has failed. Otherwise returns when it will.
    fn wait(&mut self, network: &Network, config: &ProducerConfig) -> Option<Instant> {
        let now = network.now();
        match network.topic(&self.name) {
            Some(Err(error @ Error::UnknownTopic { .. })) => {
                let end = *self.unknown_since.get_or_insert(now) + config.unknown_topic_timeout;
                if now < end {
                    return Some(end);
                }
                self.refusal = Some(error.clone());
            }
            Some(Err(error)) if !error.is_retriable() => self.refusal = Some(error.clone()),
            _ => self.refusal = network.fatal_error().cloned(),
        }
        None
    }
}
