//! Rights to topics.

use bytestring::ByteString;
use millrace_cluster::access::acl::{CLUSTER, Operation, ResourceType};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
        DeleteRecordsRequest, DeleteRecordsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
        DescribeProducersRequest, DescribeProducersResponse, DescribeTopicPartitionsRequest,
        DescribeTopicPartitionsResponse, FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse,
        MetadataRequest, MetadataResponse, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, ProduceRequest,
        ProduceResponse, SubscribeRequest,
        create_partitions::CreatePartitionsTopicResult,
        create_topics::CreatableTopicResult,
        delete_records::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult},
        delete_topics::DeletableTopicResult,
        describe_producers::{PartitionResponse, TopicResponse},
        describe_topic_partitions::{DescribeTopicPartitionsResponseTopic, TopicRequest},
        fetch::{FetchTopic, FetchableTopicResponse, PartitionData},
        list_offsets::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse},
        metadata::MetadataResponseTopic,
        offset_for_leader_epoch::{EpochEndOffset, OffsetForLeaderTopicResult},
        produce::{PartitionProduceResponse, TopicProduceResponse},
    },
};
use uuid::Uuid;

use super::{Ask, Guard, Restricted, TOPIC_DENIED, TRANSACTION_DENIED, message, take_denied, take_refused};
use crate::kafka::common::operations::{OF_CLUSTERS, OF_TOPICS};

impl Restricted for ProduceRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn topic_ids(&self) -> impl Iterator<Item = Uuid> {
        self.topic_data.iter().map(|t| t.topic_id)
    }

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<ProduceResponse> {
        let topics = &mut self.topic_data;
        let refused = match &self.transactional_id {
            Some(id) if !ask.transaction(Operation::Write, id) => {
                topics.drain(..).map(|topic| (topic, TRANSACTION_DENIED)).collect()
            }
            _ => take_refused(ask, Operation::Write, topics, |t| (t.name.as_str(), t.topic_id)),
        };
        Guard::without(refused, |response: &mut ProduceResponse, (topic, error)| {
            let partitions = topic.partition_data.iter().map(|p| PartitionProduceResponse {
                index: p.index,
                error_code: error.code(),
                error_message: message(error, Operation::Write),
                base_offset: -1,
                ..Default::default()
            });
            response.responses.push(TopicProduceResponse {
                partition_responses: partitions.collect(),
                name: topic.name,
                topic_id: topic.topic_id,
            });
        })
    }
}

impl Restricted for FetchRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn topic_ids(&self) -> impl Iterator<Item = Uuid> {
        self.topics.iter().map(|t| t.topic_id)
    }

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<FetchResponse> {
        guard_reads(&mut self.topics, ask)
    }
}

impl Restricted for SubscribeRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn topic_ids(&self) -> impl Iterator<Item = Uuid> {
        self.topics.iter().map(|t| t.topic_id)
    }

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<FetchResponse> {
        guard_reads(&mut self.topics, ask)
    }
}

fn guard_reads(topics: &mut Vec<FetchTopic>, ask: &Ask) -> Guard<FetchResponse> {
    let refused = take_refused(ask, Operation::Read, topics, |t| (t.topic.as_str(), t.topic_id));
    Guard::without(refused, |response: &mut FetchResponse, (topic, error)| {
        let partitions = topic.partitions.iter().map(|p| PartitionData {
            partition_index: p.partition,
            error_code: error.code(),
            high_watermark: -1,
            records: Some(bytes::Bytes::new()),
            ..Default::default()
        });
        response.responses.push(FetchableTopicResponse {
            partitions: partitions.collect(),
            topic: topic.topic,
            topic_id: topic.topic_id,
        });
    })
}

impl Restricted for ListOffsetsRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<ListOffsetsResponse> {
        let denied = take_denied(&mut self.topics, |t| ask.topic(Operation::Describe, &t.name));
        Guard::without(denied, |response: &mut ListOffsetsResponse, topic| {
            let partitions = topic.partitions.iter().map(|p| ListOffsetsPartitionResponse {
                partition_index: p.partition_index,
                error_code: TOPIC_DENIED.code(),
                ..Default::default()
            });
            response.topics.push(ListOffsetsTopicResponse {
                partitions: partitions.collect(),
                name: topic.name,
            });
        })
    }
}

impl Restricted for MetadataRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn topic_ids(&self) -> impl Iterator<Item = Uuid> {
        self.topics.iter().flatten().map(|t| t.topic_id)
    }

    fn restrict(&mut self, version: i16, ask: &Ask) -> Guard<MetadataResponse> {
        let creates = (version < 4 || self.allow_auto_topic_creation) && ask.shard.settings().auto_create_topics_enable;
        let (mut denied, mut nothing_is_left) = (Vec::new(), false);
        if let Some(topics) = &mut self.topics {
            let exists = |name: &str| ask.shard.view().image.topic(name).is_some();
            denied = take_denied(topics, |t| {
                let name = t.name.as_ref().map_or("", |n| n.as_str());
                let may = ask.topic_or_id(Operation::Describe, name, t.topic_id);
                may && (!t.topic_id.is_nil()
                    || !creates
                    || exists(name)
                    || ask.topic_or_cluster(Operation::Create, name))
            });
            nothing_is_left = topics.is_empty() && !denied.is_empty();
        }
        let ask = ask.clone();
        Guard::Partly(Box::new(move |response| {
            // An empty list means all topics in version 0.
            if nothing_is_left {
                response.topics.clear();
            }
            let name = |t: &MetadataResponseTopic| t.name.as_ref().map_or_else(String::new, ToString::to_string);
            response
                .topics
                .retain(|t| t.partitions.is_empty() || ask.topic(Operation::Describe, &name(t)));
            for topic in &mut response.topics {
                let name = name(topic);
                narrow(
                    &ask,
                    &mut topic.topic_authorized_operations,
                    ResourceType::Topic,
                    &name,
                    OF_TOPICS,
                );
            }
            let cluster = &mut response.cluster_authorized_operations;
            narrow(&ask, cluster, ResourceType::Cluster, CLUSTER, OF_CLUSTERS);
            response.topics.extend(denied.into_iter().map(|topic| {
                // A topic that is hidden looks like one that does not exist.
                let (error, name) = match topic.topic_id.is_nil() {
                    true => (TOPIC_DENIED, topic.name),
                    false => (ResponseError::UnknownTopicId, (version < 12).then(ByteString::default)),
                };
                MetadataResponseTopic {
                    error_code: error.code(),
                    name,
                    topic_id: topic.topic_id,
                    ..Default::default()
                }
            }));
        }))
    }
}

/// Leaves in a field of authorized operations, if it was asked for, those that the client may do.
pub(super) fn narrow(ask: &Ask, field: &mut i32, resource: ResourceType, name: &str, all: i32) {
    if *field != i32::MIN {
        *field = ask.operations(resource, name, all);
    }
}

impl Restricted for DescribeTopicPartitionsRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<DescribeTopicPartitionsResponse> {
        let denied = take_denied(&mut self.topics, |t| ask.topic(Operation::Describe, &t.name));
        let denied: Vec<_> = (denied.into_iter())
            .map(|topic| DescribeTopicPartitionsResponseTopic {
                error_code: TOPIC_DENIED.code(),
                name: Some(topic.name),
                ..Default::default()
            })
            .collect();
        // An empty list means all topics. The cursor names the next one, so that others must not be
        // in the list.
        if self.topics.is_empty() && denied.is_empty() {
            let view = ask.shard.view();
            let mut names: Vec<&String> = view.image.topics().map(|t| &t.name).collect();
            names.retain(|name| ask.topic(Operation::Describe, name));
            let named = |name: &String| TopicRequest {
                name: name.as_str().into(),
            };
            self.topics = names.into_iter().map(named).collect();
        }
        if self.topics.is_empty() {
            return Guard::Closed(DescribeTopicPartitionsResponse {
                topics: denied,
                ..Default::default()
            });
        }
        let ask = ask.clone();
        Guard::Partly(Box::new(move |response| {
            for topic in &mut response.topics {
                narrow(
                    &ask,
                    &mut topic.topic_authorized_operations,
                    ResourceType::Topic,
                    topic.name.as_deref().unwrap_or_default(),
                    OF_TOPICS,
                );
            }
            response.topics.extend(denied);
        }))
    }
}

impl Restricted for OffsetForLeaderEpochRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<OffsetForLeaderEpochResponse> {
        let denied = take_denied(&mut self.topics, |t| ask.topic(Operation::Describe, &t.topic));
        Guard::without(denied, |response: &mut OffsetForLeaderEpochResponse, topic| {
            let partitions = topic.partitions.iter().map(|p| EpochEndOffset {
                partition: p.partition,
                error_code: TOPIC_DENIED.code(),
                ..Default::default()
            });
            response.topics.push(OffsetForLeaderTopicResult {
                partitions: partitions.collect(),
                topic: topic.topic,
            });
        })
    }
}

impl Restricted for DescribeProducersRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<DescribeProducersResponse> {
        let denied = take_denied(&mut self.topics, |t| ask.topic(Operation::Read, &t.name));
        Guard::without(denied, |response: &mut DescribeProducersResponse, topic| {
            let partitions = topic.partition_indexes.iter().map(|index| PartitionResponse {
                partition_index: *index,
                error_code: TOPIC_DENIED.code(),
                ..Default::default()
            });
            response.topics.push(TopicResponse {
                partitions: partitions.collect(),
                name: topic.name,
            });
        })
    }
}

impl Restricted for CreateTopicsRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn restrict(&mut self, version: i16, ask: &Ask) -> Guard<CreateTopicsResponse> {
        let denied = take_denied(&mut self.topics, |t| ask.topic_or_cluster(Operation::Create, &t.name));
        let ask = ask.clone();
        Guard::Partly(Box::new(move |response| {
            for topic in response.topics.iter_mut().filter(|t| t.error_code == 0 && version >= 5) {
                if !ask.topic(Operation::DescribeConfigs, &topic.name) {
                    topic.topic_config_error_code = TOPIC_DENIED.code();
                    (topic.num_partitions, topic.replication_factor, topic.configs) = (-1, -1, None);
                }
            }
            response
                .topics
                .extend(denied.into_iter().map(|topic| CreatableTopicResult {
                    name: topic.name,
                    error_code: TOPIC_DENIED.code(),
                    error_message: message(TOPIC_DENIED, Operation::Create),
                    configs: None,
                    ..Default::default()
                }));
        }))
    }
}

impl Restricted for DeleteTopicsRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn topic_ids(&self) -> impl Iterator<Item = Uuid> {
        self.topics.iter().map(|t| t.topic_id)
    }

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<DeleteTopicsResponse> {
        let unknown = take_denied(&mut self.topics, |t| t.name.is_some() || ask.can_judge(t.topic_id));
        let mut denied: Vec<DeletableTopicResult> = take_denied(&mut self.topics, |t| {
            let named = t
                .name
                .as_ref()
                .map(ToString::to_string)
                .or_else(|| ask.name_of(t.topic_id));
            // Without an authorizer unknown ids are left to the handler.
            named.is_none_or(|name| ask.topic_or_cluster(Operation::Delete, &name))
        })
        .into_iter()
        .map(|topic| {
            let name = ask.name_of(topic.topic_id);
            let is_hidden = name.is_some_and(|n| !ask.topic(Operation::Describe, &n));
            DeletableTopicResult {
                name: topic.name,
                topic_id: topic.topic_id,
                error_code: if is_hidden {
                    ResponseError::UnknownTopicId
                } else {
                    TOPIC_DENIED
                }
                .code(),
                ..Default::default()
            }
        })
        .collect();
        let by_name = take_denied(&mut self.topic_names, |name| {
            ask.topic_or_cluster(Operation::Delete, name)
        });
        denied.extend(by_name.into_iter().map(|name| DeletableTopicResult {
            name: Some(name),
            error_code: TOPIC_DENIED.code(),
            ..Default::default()
        }));
        denied.extend(unknown.into_iter().map(|topic| DeletableTopicResult {
            topic_id: topic.topic_id,
            error_code: ResponseError::UnknownTopicId.code(),
            ..Default::default()
        }));
        Guard::without(denied, |response: &mut DeleteTopicsResponse, topic| {
            response.responses.push(topic)
        })
    }
}

impl Restricted for DeleteRecordsRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<DeleteRecordsResponse> {
        let denied = take_denied(&mut self.topics, |t| ask.topic(Operation::Delete, &t.name));
        Guard::without(denied, |response: &mut DeleteRecordsResponse, topic| {
            let partitions = topic.partitions.iter().map(|p| DeleteRecordsPartitionResult {
                partition_index: p.partition_index,
                low_watermark: -1,
                error_code: TOPIC_DENIED.code(),
            });
            response.topics.push(DeleteRecordsTopicResult {
                partitions: partitions.collect(),
                name: topic.name,
            });
        })
    }
}

impl Restricted for CreatePartitionsRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<CreatePartitionsResponse> {
        let denied = take_denied(&mut self.topics, |t| ask.topic(Operation::Alter, &t.name));
        Guard::without(denied, |response: &mut CreatePartitionsResponse, topic| {
            response.results.push(CreatePartitionsTopicResult {
                name: topic.name,
                error_code: TOPIC_DENIED.code(),
                error_message: message(TOPIC_DENIED, Operation::Alter),
            });
        })
    }
}
