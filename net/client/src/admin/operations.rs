//! The requests behind each method of the admin client.

use std::collections::BTreeMap;

use bytestring::ByteString;
use millrace_wire::kafka::{
    errors::ResponseError,
    messages::{
        CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeConfigsRequest,
        IncrementalAlterConfigsRequest, ListOffsetsRequest, MetadataRequest,
        create_partitions::CreatePartitionsTopic,
        create_topics::{CreatableTopic, CreatableTopicConfig},
        describe_configs::DescribeConfigsResource,
        incremental_alter_configs::{AlterConfigsResource, AlterableConfig},
        list_offsets::{ListOffsetsPartition, ListOffsetsTopic},
    },
};

use crate::{
    calls::{Operation, ask_metadata, send},
    error::Error,
    network::{KnownTopic, Lane, Network, RequestId, Response, Route, metadata_request},
};

/// Kafka's numbers for the operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// A resource that has settings, with Kafka's number for its type.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Resource {
    Topic = 2,
    Group = 32,
}

impl Resource {
    /// Kafka's number for the source of a setting that was made on the resource itself.
    fn source(self) -> i8 {
        match self {
            Self::Topic => 1,
            Self::Group => 8,
        }
    }

    fn check(self, name: &str, code: i16, message: Option<&str>) -> Result<(), Error> {
        match (self, ResponseError::from_code(code)) {
            _ if code == 0 => Ok(()),
            (Self::Topic, Some(ResponseError::UnknownTopicOrPartition)) => {
                Err(Error::UnknownTopic { topic: name.into() })
            }
            (Self::Topic, _) => Err(Error::broker(code, format!("topic {name}"), message)),
            (Self::Group, _) => Err(Error::broker(code, format!("group {name}"), message)),
        }
    }
}

/// A topic to create.
#[derive(Clone, Debug)]
#[must_use]
pub struct NewTopic(CreatableTopic);

impl NewTopic {
    /// A topic with the broker's default number of replicas. -1 partitions means the broker's default.
    pub fn new(name: &str, partitions: i32) -> Self {
        Self(CreatableTopic {
            name: name.into(),
            num_partitions: partitions,
            replication_factor: -1,
            ..Default::default()
        })
    }

    /// The number of replicas of each partition.
    pub fn replicas(mut self, count: i16) -> Self {
        self.0.replication_factor = count;
        self
    }

    /// Adds a topic setting, such as `retention.ms`.
    pub fn setting(mut self, name: &str, value: &str) -> Self {
        let (name, value) = (name.into(), Some(value.into()));
        self.0.configs.push(CreatableTopicConfig { name, value });
        self
    }
}

/// The value of a topic's or a group's setting.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Setting {
    /// `None` if it has no value, or a secret one.
    pub value: Option<String>,
    /// False if it was set on this topic or group.
    pub is_default: bool,
}

/// Which offset of a partition to look up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The high watermark: the offset after the last record that consumers can read.
    Latest,
    /// The last stable offset: where `read_committed` consumers stop.
    LastStable,
    /// The first record with at least this timestamp, in milliseconds since 1970. The offset is -1 if
    /// there is none.
    Timestamp(u64),
}

/// Any broker forwards changes to the controller. Changes may take long, so they stay off the
/// metadata lane.
fn route_for_changes(network: &mut Network) -> Option<Route> {
    let brokers = network
        .controller()
        .into_iter()
        .chain(network.brokers().map(|broker| broker.id));
    let routes: Vec<Route> = brokers.map(|broker| Route::new(broker, Lane::Main)).collect();
    if routes.is_empty() {
        network.refresh_metadata();
    }
    // The next broker is tried only once those before it have failed.
    (routes.into_iter()).find(|route| network.ready(*route) || network.failure(*route).is_none())
}

/// The one result of a response.
fn only<T>(response: &Response, mut results: Vec<T>) -> Result<T, Error> {
    let count = results.len();
    let only = results.pop().filter(|_| count == 1);
    only.ok_or_else(|| response.invalid(format_args!("it has {count} results for one topic")))
}

fn read_topic(network: &mut Network, response: &Response) -> Result<KnownTopic, Error> {
    let metadata = response.decode::<MetadataRequest>()?;
    network.throttle(response.route(), metadata.throttle_time_ms);
    KnownTopic::read(only(response, metadata.topics)?)
}

pub(super) struct DescribeTopic(pub(super) String);

impl Operation for DescribeTopic {
    type Output = KnownTopic;

    fn name(&self) -> &'static str {
        "describe_topic"
    }

    fn send(&mut self, network: &mut Network) -> Result<Option<RequestId>, Error> {
        ask_metadata(network, &metadata_request([&*self.0]))
    }

    fn take(&mut self, network: &mut Network, response: &Response) -> Result<Option<KnownTopic>, Error> {
        read_topic(network, response).map(Some)
    }
}

pub(super) struct Settings(pub(super) Resource, pub(super) String);

impl Operation for Settings {
    type Output = BTreeMap<String, Setting>;

    fn name(&self) -> &'static str {
        match self.0 {
            Resource::Topic => "topic_settings",
            Resource::Group => "group_settings",
        }
    }

    fn send(&mut self, network: &mut Network) -> Result<Option<RequestId>, Error> {
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: self.0 as i8,
                resource_name: self.1.as_str().into(),
                configuration_keys: None,
            }],
            ..Default::default()
        };
        let route = network.any_ready();
        send(network, route, 4, &request)
    }

    fn take(&mut self, network: &mut Network, response: &Response) -> Result<Option<Self::Output>, Error> {
        let described = response.decode::<DescribeConfigsRequest>()?;
        network.throttle(response.route(), described.throttle_time_ms);
        let result = only(response, described.results)?;
        self.0
            .check(&self.1, result.error_code, result.error_message.as_deref())?;
        let settings = result.configs.iter().map(|config| {
            let value = config.value.as_deref().map(str::to_owned);
            let is_default = config.config_source != self.0.source();
            (config.name.to_string(), Setting { value, is_default })
        });
        Ok(Some(settings.collect()))
    }
}

enum ChangeKind {
    Create(CreatableTopic),
    Delete,
    AddPartitions(i32),
    Settings(Resource, Vec<AlterableConfig>),
}

/// A change of a topic, or of a group's settings. Once it is made, the call waits until the
/// metadata shows it, so that the caller's next call sees it too.
pub(super) struct AdminChange {
    name: ByteString,
    kind: ChangeKind,
    is_made: bool,
}

impl AdminChange {
    fn new(name: &str, kind: ChangeKind) -> Self {
        let (name, is_made) = (name.into(), false);
        Self { name, kind, is_made }
    }

    pub(super) fn create(topic: &NewTopic) -> Self {
        Self::new(&topic.0.name, ChangeKind::Create(topic.0.clone()))
    }

    pub(super) fn delete(topic: &str) -> Self {
        Self::new(topic, ChangeKind::Delete)
    }

    pub(super) fn add_partitions(topic: &str, total: i32) -> Self {
        Self::new(topic, ChangeKind::AddPartitions(total))
    }

    pub(super) fn settings(resource: Resource, name: &str, settings: &[(&str, Option<&str>)]) -> Self {
        let config = |&(name, value): &(&str, Option<&str>)| AlterableConfig {
            name: name.into(),
            config_operation: if value.is_some() { SET } else { DELETE },
            value: value.map(Into::into),
        };
        Self::new(
            name,
            ChangeKind::Settings(resource, settings.iter().map(config).collect()),
        )
    }

    /// The throttle time, error code and message of the response to the change.
    fn verdict(&self, response: &Response) -> Result<(i32, i16, Option<ByteString>), Error> {
        macro_rules! read {
            ($request:ty, $results:ident) => {{
                let decoded = response.decode::<$request>()?;
                let result = only(response, decoded.$results)?;
                Ok((decoded.throttle_time_ms, result.error_code, result.error_message))
            }};
        }
        match self.kind {
            ChangeKind::Create(_) => read!(CreateTopicsRequest, topics),
            ChangeKind::Delete => read!(DeleteTopicsRequest, responses),
            ChangeKind::AddPartitions(_) => read!(CreatePartitionsRequest, results),
            ChangeKind::Settings(..) => read!(IncrementalAlterConfigsRequest, responses),
        }
    }

    fn is_shown_by(&self, topic: Result<KnownTopic, Error>) -> bool {
        match (&self.kind, topic) {
            (ChangeKind::Delete, topic) => topic.is_err(),
            (_, Err(error)) => !error.is_retriable(),
            (ChangeKind::AddPartitions(total), Ok(topic)) => {
                topic.has_leaders() && i32::try_from(topic.partitions.len()).is_ok_and(|count| count >= *total)
            }
            (_, Ok(topic)) => topic.has_leaders(),
        }
    }
}

impl Operation for AdminChange {
    type Output = ();

    fn name(&self) -> &'static str {
        match self.kind {
            ChangeKind::Create(_) => "create_topic",
            ChangeKind::Delete => "delete_topic",
            ChangeKind::AddPartitions(_) => "add_partitions",
            ChangeKind::Settings(Resource::Topic, _) => "set_topic_settings",
            ChangeKind::Settings(Resource::Group, _) => "set_group_settings",
        }
    }

    fn send(&mut self, network: &mut Network) -> Result<Option<RequestId>, Error> {
        if self.is_made {
            return ask_metadata(network, &metadata_request([&*self.name]));
        }
        let (route, name, validate_only) = (route_for_changes(network), self.name.clone(), false);
        let timeout_ms = i32::try_from(network.config().request_timeout.as_millis()).unwrap_or(i32::MAX);
        match &self.kind {
            ChangeKind::Create(topic) => {
                let request = CreateTopicsRequest {
                    topics: vec![topic.clone()],
                    timeout_ms,
                    validate_only,
                };
                send(network, route, 7, &request)
            }
            ChangeKind::Delete => {
                let request = DeleteTopicsRequest {
                    topic_names: vec![name],
                    timeout_ms,
                    ..Default::default()
                };
                send(network, route, 5, &request)
            }
            &ChangeKind::AddPartitions(count) => {
                let assignments = None;
                let request = CreatePartitionsRequest {
                    topics: vec![CreatePartitionsTopic {
                        name,
                        count,
                        assignments,
                    }],
                    timeout_ms,
                    validate_only,
                };
                send(network, route, 3, &request)
            }
            ChangeKind::Settings(resource, configs) => {
                let resources = vec![AlterConfigsResource {
                    resource_type: *resource as i8,
                    resource_name: name,
                    configs: configs.clone(),
                }];
                send(
                    network,
                    route,
                    1,
                    &IncrementalAlterConfigsRequest {
                        resources,
                        validate_only,
                    },
                )
            }
        }
    }

    fn take(&mut self, network: &mut Network, response: &Response) -> Result<Option<()>, Error> {
        if self.is_made {
            let pending = || Error::broker(ResponseError::LeaderNotAvailable.code(), &*self.name, None);
            return self
                .is_shown_by(read_topic(network, response))
                .then_some(Some(()))
                .ok_or_else(pending);
        }
        let (throttle_time_ms, code, message) = self.verdict(response)?;
        network.throttle(response.route(), throttle_time_ms);
        let resource = match self.kind {
            ChangeKind::Settings(resource, _) => resource,
            _ => Resource::Topic,
        };
        resource.check(&self.name, code, message.as_deref())?;
        self.is_made = true;
        // Metadata does not show settings.
        Ok(matches!(self.kind, ChangeKind::Settings(..)).then_some(()))
    }

    fn give_up(&mut self, error: Error) -> Result<(), Error> {
        if self.is_made { Ok(()) } else { Err(error) }
    }
}

type ByLeader = BTreeMap<Route, Vec<ListOffsetsPartition>>;

/// Asks for the topic's leaders, and then each of them in turn.
pub(super) struct ListOffsets {
    topic: String,
    spec: OffsetSpec,
    /// The partitions of the leaders that have not been asked. After a failure it is empty, so that
    /// the call starts over.
    unasked: ByLeader,
    /// The partitions in the request in progress, and the leaders after it.
    asked: Option<(Vec<i32>, ByLeader)>,
    offsets: Vec<i64>,
}

impl ListOffsets {
    pub(super) fn new(topic: &str, spec: OffsetSpec) -> Self {
        Self {
            topic: topic.to_owned(),
            spec,
            unasked: BTreeMap::new(),
            asked: None,
            offsets: Vec::new(),
        }
    }

    fn failed(&self, error: ResponseError) -> Error {
        Error::broker(error.code(), format!("topic {}", self.topic), None)
    }

    fn plan(&mut self, topic: &KnownTopic) -> Result<(), Error> {
        let timestamp = match self.spec {
            OffsetSpec::Earliest => -2,
            OffsetSpec::Latest | OffsetSpec::LastStable => -1,
            OffsetSpec::Timestamp(ms) => i64::try_from(ms).unwrap_or(i64::MAX),
        };
        let mut unasked = BTreeMap::<_, Vec<_>>::new();
        for (partition_index, partition) in (0..).zip(&topic.partitions) {
            let route = partition.route(Lane::Main);
            let route = route.ok_or_else(|| self.failed(ResponseError::LeaderNotAvailable))?;
            unasked.entry(route).or_default().push(ListOffsetsPartition {
                partition_index,
                current_leader_epoch: partition.leader_epoch,
                timestamp,
            });
        }
        (self.unasked, self.offsets) = (unasked, vec![-1; topic.partitions.len()]);
        Ok(())
    }
}

impl Operation for ListOffsets {
    type Output = Vec<i64>;

    fn name(&self) -> &'static str {
        "list_offsets"
    }

    fn send(&mut self, network: &mut Network) -> Result<Option<RequestId>, Error> {
        self.asked = None;
        let Some(&route) = self.unasked.keys().next() else {
            return ask_metadata(network, &metadata_request([&*self.topic]));
        };
        if !network.ready(route) {
            // An unreachable leader may have been replaced.
            let failure = network.failure(route).cloned();
            return failure.inspect(|_| self.unasked.clear()).map_or(Ok(None), Err);
        }
        let partitions = self.unasked.remove(&route).expect("it is the first");
        let indexes = partitions.iter().map(|partition| partition.partition_index).collect();
        self.asked = Some((indexes, std::mem::take(&mut self.unasked)));
        let name = self.topic.as_str().into();
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: i8::from(self.spec == OffsetSpec::LastStable),
            topics: vec![ListOffsetsTopic { name, partitions }],
            ..Default::default()
        };
        send(network, Some(route), 7, &request)
    }

    fn take(&mut self, network: &mut Network, response: &Response) -> Result<Option<Vec<i64>>, Error> {
        let Some((indexes, unasked)) = self.asked.take() else {
            return self.plan(&read_topic(network, response)?).map(|()| None);
        };
        let listed = response.decode::<ListOffsetsRequest>()?;
        network.throttle(response.route(), listed.throttle_time_ms);
        let mut partitions = only(response, listed.topics)?.partitions;
        partitions.sort_by_key(|partition| partition.partition_index);
        if !partitions.iter().map(|partition| partition.partition_index).eq(indexes) {
            return Err(response.invalid("it has other partitions than the request"));
        }
        for partition in partitions {
            let index = partition.partition_index;
            if partition.error_code != 0 {
                let about = format!("partition {index} of topic {}", self.topic);
                return Err(Error::broker(partition.error_code, about, None));
            }
            self.offsets[index as usize] = partition.offset;
        }
        self.unasked = unasked;
        Ok(self.unasked.is_empty().then(|| std::mem::take(&mut self.offsets)))
    }
}
