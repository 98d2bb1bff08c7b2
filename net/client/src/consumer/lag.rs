//! The call that compares offsets with the ends of their partitions. It asks the leaders, since the
//! consumer's own fetches say nothing of paused partitions, and may come from followers.

use std::collections::{BTreeMap, BTreeSet};

use millrace_wire::kafka::{
    errors::ResponseError,
    messages::{
        ListOffsetsRequest, MetadataRequest,
        list_offsets::{ListOffsetsPartition, ListOffsetsTopic},
    },
};

use super::{
    group::ReadOffsets,
    position::{Offsets, TopicPartition, by_topic},
};
use crate::{
    calls::{Operation, ask_metadata, send},
    error::Error,
    isolation::Isolation,
    network::{KnownTopic, Lane, Network, RequestId, Response, Route, metadata_request},
};

/// What ListOffsets takes for the end of a log.
const LATEST: i64 = -1;

/// How far a reader is behind the end of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Lag {
    /// The next offset that the reader will read.
    pub offset: i64,
    /// The high watermark, or with `read_committed` the last stable offset.
    pub end: i64,
}

impl Lag {
    /// The number of offsets left to read. It is at least the number of records: transaction markers
    /// and records that were aborted, compacted or deleted count until the reader has passed them.
    #[must_use]
    pub fn offsets(self) -> u64 {
        u64::try_from(self.end.saturating_sub(self.offset)).unwrap_or(0)
    }
}

/// Partitions with their leader epochs, in order, by leader.
type ByLeader = BTreeMap<Route, Vec<(TopicPartition, i32)>>;

/// Reads the group's offsets if it has none, then asks for the leaders, and then each of them in turn.
pub(crate) struct ReadLag {
    group: Option<ReadOffsets>,
    isolation: Isolation,
    /// The offsets whose ends are not known yet.
    open: Offsets,
    /// The leaders that have not been asked. After a failure it is empty, so that they are looked up
    /// again.
    unasked: ByLeader,
    /// The partitions of the ListOffsets request in flight, and the leaders after it.
    asked: Option<(Vec<(TopicPartition, i32)>, ByLeader)>,
    lags: BTreeMap<TopicPartition, Lag>,
}

impl ReadLag {
    pub(crate) fn of_offsets(offsets: Offsets, isolation: Isolation) -> Self {
        Self {
            group: None,
            isolation,
            open: offsets,
            unasked: ByLeader::new(),
            asked: None,
            lags: BTreeMap::new(),
        }
    }

    pub(crate) fn of_group(group: &str, isolation: Isolation) -> Self {
        Self {
            group: Some(ReadOffsets::all(group)),
            ..Self::of_offsets(Offsets::new(), isolation)
        }
    }

    /// Finds the leaders, and drops the partitions that do not exist.
    fn take_metadata(&mut self, network: &mut Network, response: &Response) -> Result<(), Error> {
        let metadata = response.decode::<MetadataRequest>()?;
        network.throttle(response.route(), metadata.throttle_time_ms);
        let mut topics = BTreeMap::new();
        for topic in metadata.topics {
            match KnownTopic::read(topic) {
                Ok(topic) => _ = topics.insert(topic.name, topic.partitions),
                Err(Error::UnknownTopic { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let find = |key: &TopicPartition| topics.get(&key.topic)?.get(usize::try_from(key.partition).ok()?);
        self.open.retain(|key, _| find(key).is_some());
        let mut unasked = ByLeader::new();
        for (key, partition) in self.open.keys().filter_map(|key| Some((key, find(key)?))) {
            let route = partition.route(Lane::Main);
            let route = route.ok_or_else(|| refusal(key, ResponseError::LeaderNotAvailable.code()))?;
            unasked
                .entry(route)
                .or_default()
                .push((key.clone(), partition.leader_epoch));
        }
        self.unasked = unasked;
        Ok(())
    }

    fn take_ends(
        &mut self,
        network: &mut Network,
        response: &Response,
        asked: Vec<(TopicPartition, i32)>,
    ) -> Result<(), Error> {
        let listed = response.decode::<ListOffsetsRequest>()?;
        network.throttle(response.route(), listed.throttle_time_ms);
        let mut found = BTreeMap::new();
        for topic in listed.topics {
            let partitions = topic.partitions.into_iter();
            found.extend(partitions.map(|it| (TopicPartition::new(topic.name.clone(), it.partition_index), it)));
        }
        for (key, _) in asked {
            let end = match found.get(&key) {
                None => return Err(response.invalid(format_args!("it lacks {key}"))),
                Some(found) if found.error_code != 0 => return Err(refusal(&key, found.error_code)),
                Some(found) if found.offset < 0 => return Err(refusal(&key, ResponseError::OffsetNotAvailable.code())),
                Some(found) => found.offset,
            };
            let offset = self
                .open
                .remove(&key)
                .expect("only open partitions are asked for")
                .offset;
            self.lags.insert(key, Lag { offset, end });
        }
        Ok(())
    }
}

impl Operation for ReadLag {
    type Output = BTreeMap<TopicPartition, Lag>;

    fn name(&self) -> &'static str {
        "reading the lag"
    }

    fn send(&mut self, network: &mut Network) -> Result<Option<RequestId>, Error> {
        self.asked = None;
        if let Some(group) = &mut self.group {
            return group.send(network);
        }
        let Some(&route) = self.unasked.keys().next() else {
            let topics: BTreeSet<&str> = self.open.keys().map(|key| &*key.topic).collect();
            return ask_metadata(network, &metadata_request(topics));
        };
        if !network.ready(route) {
            // An unreachable leader may have been replaced.
            let failure = network.failure(route).cloned();
            return failure.inspect(|_| self.unasked.clear()).map_or(Ok(None), Err);
        }
        let asked = self.unasked.remove(&route).expect("it is the first");
        let topics = by_topic(asked.iter().map(|(key, leader_epoch)| {
            let partition = ListOffsetsPartition {
                partition_index: key.partition,
                current_leader_epoch: *leader_epoch,
                timestamp: LATEST,
            };
            (&key.topic, partition)
        }));
        let topics = topics
            .into_iter()
            .map(|(name, partitions)| ListOffsetsTopic { name, partitions });
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: self.isolation.level(),
            topics: topics.collect(),
            ..ListOffsetsRequest::default()
        };
        self.asked = Some((asked, std::mem::take(&mut self.unasked)));
        send(network, Some(route), 7, &request)
    }

    fn take(&mut self, network: &mut Network, response: &Response) -> Result<Option<Self::Output>, Error> {
        if let Some(group) = &mut self.group {
            let Some(offsets) = group.take(network, response)? else {
                return Ok(None);
            };
            (self.group, self.open) = (None, offsets);
        } else if let Some((asked, unasked)) = self.asked.take() {
            self.take_ends(network, response, asked)?;
            self.unasked = unasked;
        } else {
            self.take_metadata(network, response)?;
        }
        Ok(self.open.is_empty().then(|| std::mem::take(&mut self.lags)))
    }
}

fn refusal(key: &TopicPartition, code: i16) -> Error {
    Error::broker(
        code,
        format!("partition {} of topic {}", key.partition, key.topic),
        None,
    )
}
