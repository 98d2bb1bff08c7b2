// @generated
//! StreamsGroupHeartbeat, versions 0–1. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for StreamsGroupHeartbeatRequest {
    const KEY: Api = Api::StreamsGroupHeartbeat;
    type Response = StreamsGroupHeartbeatResponse;
}

#[derive(Clone, Debug, PartialEq)]
pub struct StreamsGroupHeartbeatRequest {
    pub group_id: ByteString,
    pub member_id: ByteString,
    pub member_epoch: i32,
    pub endpoint_information_epoch: i32,
    pub instance_id: Option<ByteString>,
    pub rack_id: Option<ByteString>,
    pub rebalance_timeout_ms: i32,
    pub topology: Option<Topology>,
    pub active_tasks: Option<Vec<TaskIds>>,
    pub standby_tasks: Option<Vec<TaskIds>>,
    pub warmup_tasks: Option<Vec<TaskIds>>,
    pub process_id: Option<ByteString>,
    pub user_endpoint: Option<Endpoint>,
    pub client_tags: Option<Vec<KeyValue>>,
    pub task_offsets: Option<Vec<TaskOffset>>,
    pub task_end_offsets: Option<Vec<TaskOffset>>,
    pub shutdown_application: bool,
}

impl Default for StreamsGroupHeartbeatRequest {
    fn default() -> Self {
        Self {
            group_id: Default::default(),
            member_id: Default::default(),
            member_epoch: Default::default(),
            endpoint_information_epoch: Default::default(),
            instance_id: Default::default(),
            rack_id: Default::default(),
            rebalance_timeout_ms: -1,
            topology: Default::default(),
            active_tasks: Default::default(),
            standby_tasks: Default::default(),
            warmup_tasks: Default::default(),
            process_id: Default::default(),
            user_endpoint: Default::default(),
            client_tags: Default::default(),
            task_offsets: Default::default(),
            task_end_offsets: Default::default(),
            shutdown_application: Default::default(),
        }
    }
}

impl Wire for StreamsGroupHeartbeatRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            group_id: r.read()?,
            member_id: r.read()?,
            member_epoch: r.read()?,
            endpoint_information_epoch: r.read()?,
            instance_id: r.read()?,
            rack_id: r.read()?,
            rebalance_timeout_ms: r.read()?,
            topology: r.read()?,
            active_tasks: r.read()?,
            standby_tasks: r.read()?,
            warmup_tasks: r.read()?,
            process_id: r.read()?,
            user_endpoint: r.read()?,
            client_tags: r.read()?,
            task_offsets: r.read()?,
            task_end_offsets: r.read()?,
            shutdown_application: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.group_id.write(w)?;
        self.member_id.write(w)?;
        self.member_epoch.write(w)?;
        self.endpoint_information_epoch.write(w)?;
        self.instance_id.write(w)?;
        self.rack_id.write(w)?;
        self.rebalance_timeout_ms.write(w)?;
        self.topology.write(w)?;
        self.active_tasks.write(w)?;
        self.standby_tasks.write(w)?;
        self.warmup_tasks.write(w)?;
        self.process_id.write(w)?;
        self.user_endpoint.write(w)?;
        self.client_tags.write(w)?;
        self.task_offsets.write(w)?;
        self.task_end_offsets.write(w)?;
        self.shutdown_application.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct Topology {
    pub epoch: i32,
    pub subtopologies: Vec<Subtopology>,
}

impl Wire for Topology {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            epoch: r.read()?,
            subtopologies: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.epoch.write(w)?;
        self.subtopologies.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct Subtopology {
    pub subtopology_id: ByteString,
    pub source_topics: Vec<ByteString>,
    pub source_topic_regex: Vec<ByteString>,
    pub state_changelog_topics: Vec<TopicInfo>,
    pub repartition_sink_topics: Vec<ByteString>,
    pub repartition_source_topics: Vec<TopicInfo>,
    pub copartition_groups: Vec<CopartitionGroup>,
}

impl Wire for Subtopology {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            subtopology_id: r.read()?,
            source_topics: r.read()?,
            source_topic_regex: r.read()?,
            state_changelog_topics: r.read()?,
            repartition_sink_topics: r.read()?,
            repartition_source_topics: r.read()?,
            copartition_groups: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.subtopology_id.write(w)?;
        self.source_topics.write(w)?;
        self.source_topic_regex.write(w)?;
        self.state_changelog_topics.write(w)?;
        self.repartition_sink_topics.write(w)?;
        self.repartition_source_topics.write(w)?;
        self.copartition_groups.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TopicInfo {
    pub name: ByteString,
    pub partitions: i32,
    pub replication_factor: i16,
    pub topic_configs: Vec<KeyValue>,
}

impl Wire for TopicInfo {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            name: r.read()?,
            partitions: r.read()?,
            replication_factor: r.read()?,
            topic_configs: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.name.write(w)?;
        self.partitions.write(w)?;
        self.replication_factor.write(w)?;
        self.topic_configs.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct KeyValue {
    pub key: ByteString,
    pub value: ByteString,
}

impl Wire for KeyValue {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            key: r.read()?,
            value: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.key.write(w)?;
        self.value.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct CopartitionGroup {
    pub source_topics: Vec<i16>,
    pub source_topic_regex: Vec<i16>,
    pub repartition_source_topics: Vec<i16>,
}

impl Wire for CopartitionGroup {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            source_topics: r.read()?,
            source_topic_regex: r.read()?,
            repartition_source_topics: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.source_topics.write(w)?;
        self.source_topic_regex.write(w)?;
        self.repartition_source_topics.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TaskIds {
    pub subtopology_id: ByteString,
    pub partitions: Vec<i32>,
}

impl Wire for TaskIds {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            subtopology_id: r.read()?,
            partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.subtopology_id.write(w)?;
        self.partitions.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct Endpoint {
    pub host: ByteString,
    pub port: u16,
}

impl Wire for Endpoint {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            host: r.read()?,
            port: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.host.write(w)?;
        self.port.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TaskOffset {
    pub subtopology_id: ByteString,
    pub partition: i32,
    pub offset: i64,
}

impl Wire for TaskOffset {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            subtopology_id: r.read()?,
            partition: r.read()?,
            offset: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.subtopology_id.write(w)?;
        self.partition.write(w)?;
        self.offset.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct StreamsGroupHeartbeatResponse {
    pub throttle_time_ms: i32,
    pub error_code: i16,
    pub error_message: Option<ByteString>,
    pub member_id: ByteString,
    pub member_epoch: i32,
    pub heartbeat_interval_ms: i32,
    /// Up to version 0.
    pub acceptable_recovery_lag_legacy: i32,
    pub task_offset_interval_ms: i32,
    /// From version 1.
    pub acceptable_recovery_lag: i64,
    pub status: Option<Vec<Status>>,
    pub active_tasks: Option<Vec<TaskIds>>,
    pub standby_tasks: Option<Vec<TaskIds>>,
    pub warmup_tasks: Option<Vec<TaskIds>>,
    /// From version 1.
    pub topology_description_required: bool,
    pub endpoint_information_epoch: i32,
    pub partitions_by_user_endpoint: Option<Vec<EndpointToPartitions>>,
}

impl Default for StreamsGroupHeartbeatResponse {
    fn default() -> Self {
        Self {
            throttle_time_ms: Default::default(),
            error_code: Default::default(),
            error_message: Default::default(),
            member_id: Default::default(),
            member_epoch: Default::default(),
            heartbeat_interval_ms: Default::default(),
            acceptable_recovery_lag_legacy: Default::default(),
            task_offset_interval_ms: Default::default(),
            acceptable_recovery_lag: -1,
            status: Some(Vec::new()),
            active_tasks: Default::default(),
            standby_tasks: Default::default(),
            warmup_tasks: Default::default(),
            topology_description_required: Default::default(),
            endpoint_information_epoch: Default::default(),
            partitions_by_user_endpoint: Default::default(),
        }
    }
}

impl Wire for StreamsGroupHeartbeatResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            throttle_time_ms: r.read()?,
            error_code: r.read()?,
            error_message: r.read()?,
            member_id: r.read()?,
            member_epoch: r.read()?,
            heartbeat_interval_ms: r.read()?,
            acceptable_recovery_lag_legacy: if version <= 0 { r.read()? } else { Default::default() },
            task_offset_interval_ms: r.read()?,
            acceptable_recovery_lag: if version >= 1 { r.read()? } else { -1 },
            status: r.read()?,
            active_tasks: r.read()?,
            standby_tasks: r.read()?,
            warmup_tasks: r.read()?,
            topology_description_required: if version >= 1 { r.read()? } else { Default::default() },
            endpoint_information_epoch: r.read()?,
            partitions_by_user_endpoint: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.throttle_time_ms.write(w)?;
        w.error_code(self.error_code)?;
        self.error_message.write(w)?;
        self.member_id.write(w)?;
        self.member_epoch.write(w)?;
        self.heartbeat_interval_ms.write(w)?;
        if version <= 0 {
            self.acceptable_recovery_lag_legacy.write(w)?;
        } else {
            absent(
                "acceptable_recovery_lag_legacy",
                self.acceptable_recovery_lag_legacy == 0,
            )?;
        }
        self.task_offset_interval_ms.write(w)?;
        if version >= 1 {
            self.acceptable_recovery_lag.write(w)?;
        }
        self.status.write(w)?;
        self.active_tasks.write(w)?;
        self.standby_tasks.write(w)?;
        self.warmup_tasks.write(w)?;
        if version >= 1 {
            self.topology_description_required.write(w)?;
        } else {
            absent("topology_description_required", !self.topology_description_required)?;
        }
        self.endpoint_information_epoch.write(w)?;
        self.partitions_by_user_endpoint.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct Status {
    pub status_code: i8,
    pub status_detail: ByteString,
}

impl Wire for Status {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            status_code: r.read()?,
            status_detail: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.status_code.write(w)?;
        self.status_detail.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct EndpointToPartitions {
    pub user_endpoint: Endpoint,
    pub active_partitions: Vec<TopicPartition>,
    pub standby_partitions: Vec<TopicPartition>,
}

impl Wire for EndpointToPartitions {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            user_endpoint: r.read()?,
            active_partitions: r.read()?,
            standby_partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.user_endpoint.write(w)?;
        self.active_partitions.write(w)?;
        self.standby_partitions.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TopicPartition {
    pub topic: ByteString,
    pub partitions: Vec<i32>,
}

impl Wire for TopicPartition {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            topic: r.read()?,
            partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.topic.write(w)?;
        self.partitions.write(w)?;
        w.tags(&[])
    }
}
