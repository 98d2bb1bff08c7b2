//! The partitions in the requests and responses of fetches and subscriptions.

use bytestring::ByteString;
use millrace_wire::kafka::messages::fetch::{FetchPartition, FetchTopic, FetchableTopicResponse};

use super::{
    config::{ConsumerConfig, as_size},
    position::NO_EPOCH,
    reads::{Reads, Wanted},
};
use crate::{error::Error, network::Network};

/// The first version with the consumer's rack (KIP-392).
const WITH_RACK: i16 = 11;
/// The first version with the last fetched epoch, by which the broker detects truncation.
pub(super) const WITH_LAST_EPOCH: i16 = 12;

/// The partitions of a request, in the given order.
pub(super) fn topics<'a>(
    wanted: impl Iterator<Item = &'a Wanted>,
    version: i16,
    config: &ConsumerConfig,
) -> Vec<FetchTopic> {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for wanted in wanted {
        let partition = FetchPartition {
            partition: wanted.partition.partition,
            current_leader_epoch: wanted.leader_epoch,
            fetch_offset: wanted.offset,
            last_fetched_epoch: if version >= WITH_LAST_EPOCH {
                wanted.last_epoch
            } else {
                NO_EPOCH
            },
            partition_max_bytes: as_size(config.partition_max_bytes),
            ..FetchPartition::default()
        };
        match topics.last_mut() {
            Some(topic) if topic.topic == wanted.partition.topic => topic.partitions.push(partition),
            _ => topics.push(FetchTopic {
                topic: wanted.partition.topic.clone(),
                topic_id: wanted.topic_id,
                partitions: vec![partition],
            }),
        }
    }
    topics
}

/// The position of a response's partition among those asked for, which are ordered by topic and partition.
pub(super) fn find(wanted: &[Wanted], topic: &FetchableTopicResponse, partition: i32) -> Option<usize> {
    let first = wanted.iter().find(|wanted| match topic.topic.is_empty() {
        true => wanted.topic_id == topic.topic_id,
        false => wanted.partition.topic == topic.topic,
    })?;
    let key = (&first.partition.topic, partition);
    (wanted.binary_search_by(|w| (&w.partition.topic, w.partition.partition).cmp(&key))).ok()
}

/// The rack to name in a request, or an empty one. It holds for all partitions, so it is left out
/// while one of them must be read from its leader.
pub(super) fn rack(wanted: &[Wanted], version: i16, config: &ConsumerConfig) -> ByteString {
    let rack = config.rack.as_ref();
    let rack = rack.filter(|_| version >= WITH_RACK && wanted.iter().all(|wanted| wanted.may_redirect));
    rack.cloned().unwrap_or_default()
}

pub(super) fn fail_all(network: &mut Network, reads: &mut Reads, wanted: &[Wanted], error: &Error) {
    for wanted in wanted {
        reads.fail(network, &wanted.partition, wanted.token, error);
    }
}
