// @generated
//! StreamsGroupDescribe, versions 0–1. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for StreamsGroupDescribeRequest {
    const KEY: Api = Api::StreamsGroupDescribe;
    type Response = StreamsGroupDescribeResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct StreamsGroupDescribeRequest {
    pub group_ids: Vec<ByteString>,
    pub include_authorized_operations: bool,
    /// From version 1.
    pub include_topology_description: bool,
}

impl Wire for StreamsGroupDescribeRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            group_ids: r.read()?,
            include_authorized_operations: r.read()?,
            include_topology_description: if version >= 1 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.group_ids.write(w)?;
        self.include_authorized_operations.write(w)?;
        if version >= 1 {
            self.include_topology_description.write(w)?;
        } else {
            absent("include_topology_description", !self.include_topology_description)?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct StreamsGroupDescribeResponse {
    pub throttle_time_ms: i32,
    pub groups: Vec<DescribedGroup>,
}

impl Wire for StreamsGroupDescribeResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            throttle_time_ms: r.read()?,
            groups: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.throttle_time_ms.write(w)?;
        self.groups.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribedGroup {
    pub error_code: i16,
    pub error_message: Option<ByteString>,
    pub group_id: ByteString,
    pub group_state: ByteString,
    pub group_epoch: i32,
    pub assignment_epoch: i32,
    pub topology: Option<Topology>,
    pub members: Vec<Member>,
    pub authorized_operations: i32,
    /// From version 1.
    pub topology_description: Option<TopologyDescription>,
    /// From version 1.
    pub topology_description_status: i8,
    /// From version 1.
    pub assignor_name: Option<ByteString>,
}

impl Default for DescribedGroup {
    fn default() -> Self {
        Self {
            error_code: Default::default(),
            error_message: Default::default(),
            group_id: Default::default(),
            group_state: Default::default(),
            group_epoch: Default::default(),
            assignment_epoch: Default::default(),
            topology: Default::default(),
            members: Default::default(),
            authorized_operations: i32::MIN,
            topology_description: Default::default(),
            topology_description_status: Default::default(),
            assignor_name: Default::default(),
        }
    }
}

impl Wire for DescribedGroup {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            error_code: r.read()?,
            error_message: r.read()?,
            group_id: r.read()?,
            group_state: r.read()?,
            group_epoch: r.read()?,
            assignment_epoch: r.read()?,
            topology: r.read()?,
            members: r.read()?,
            authorized_operations: r.read()?,
            topology_description: if version >= 1 { r.read()? } else { Default::default() },
            topology_description_status: if version >= 1 { r.read()? } else { Default::default() },
            assignor_name: if version >= 1 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        w.error_code(self.error_code)?;
        self.error_message.write(w)?;
        self.group_id.write(w)?;
        self.group_state.write(w)?;
        self.group_epoch.write(w)?;
        self.assignment_epoch.write(w)?;
        self.topology.write(w)?;
        self.members.write(w)?;
        self.authorized_operations.write(w)?;
        if version >= 1 {
            self.topology_description.write(w)?;
        } else {
            absent("topology_description", self.topology_description.is_none())?;
        }
        if version >= 1 {
            self.topology_description_status.write(w)?;
        } else {
            absent("topology_description_status", self.topology_description_status == 0)?;
        }
        if version >= 1 {
            self.assignor_name.write(w)?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct Topology {
    pub epoch: i32,
    pub subtopologies: Option<Vec<Subtopology>>,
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
    pub repartition_sink_topics: Vec<ByteString>,
    pub state_changelog_topics: Vec<TopicInfo>,
    pub repartition_source_topics: Vec<TopicInfo>,
}

impl Wire for Subtopology {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            subtopology_id: r.read()?,
            source_topics: r.read()?,
            repartition_sink_topics: r.read()?,
            state_changelog_topics: r.read()?,
            repartition_source_topics: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.subtopology_id.write(w)?;
        self.source_topics.write(w)?;
        self.repartition_sink_topics.write(w)?;
        self.state_changelog_topics.write(w)?;
        self.repartition_source_topics.write(w)?;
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
pub struct Member {
    pub member_id: ByteString,
    pub member_epoch: i32,
    pub instance_id: Option<ByteString>,
    pub rack_id: Option<ByteString>,
    pub client_id: ByteString,
    pub client_host: ByteString,
    pub topology_epoch: i32,
    pub process_id: ByteString,
    pub user_endpoint: Option<Endpoint>,
    pub client_tags: Vec<KeyValue>,
    pub task_offsets: Vec<TaskOffset>,
    pub task_end_offsets: Vec<TaskOffset>,
    pub assignment: Assignment,
    pub target_assignment: Assignment,
    pub is_classic: bool,
}

impl Wire for Member {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            member_id: r.read()?,
            member_epoch: r.read()?,
            instance_id: r.read()?,
            rack_id: r.read()?,
            client_id: r.read()?,
            client_host: r.read()?,
            topology_epoch: r.read()?,
            process_id: r.read()?,
            user_endpoint: r.read()?,
            client_tags: r.read()?,
            task_offsets: r.read()?,
            task_end_offsets: r.read()?,
            assignment: r.read()?,
            target_assignment: r.read()?,
            is_classic: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.member_id.write(w)?;
        self.member_epoch.write(w)?;
        self.instance_id.write(w)?;
        self.rack_id.write(w)?;
        self.client_id.write(w)?;
        self.client_host.write(w)?;
        self.topology_epoch.write(w)?;
        self.process_id.write(w)?;
        self.user_endpoint.write(w)?;
        self.client_tags.write(w)?;
        self.task_offsets.write(w)?;
        self.task_end_offsets.write(w)?;
        self.assignment.write(w)?;
        self.target_assignment.write(w)?;
        self.is_classic.write(w)?;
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

#[derive(Clone, Debug, PartialEq, Default)]
pub struct Assignment {
    pub active_tasks: Vec<TaskIds>,
    pub standby_tasks: Vec<TaskIds>,
    pub warmup_tasks: Vec<TaskIds>,
}

impl Wire for Assignment {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            active_tasks: r.read()?,
            standby_tasks: r.read()?,
            warmup_tasks: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.active_tasks.write(w)?;
        self.standby_tasks.write(w)?;
        self.warmup_tasks.write(w)?;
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
pub struct TopologyDescription {
    pub subtopologies: Vec<TopologyDescriptionSubtopology>,
    pub global_stores: Vec<TopologyDescriptionGlobalStore>,
}

impl Wire for TopologyDescription {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            subtopologies: r.read()?,
            global_stores: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.subtopologies.write(w)?;
        self.global_stores.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TopologyDescriptionSubtopology {
    pub subtopology_id: ByteString,
    pub nodes: Vec<TopologyDescriptionNode>,
}

impl Wire for TopologyDescriptionSubtopology {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            subtopology_id: r.read()?,
            nodes: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.subtopology_id.write(w)?;
        self.nodes.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TopologyDescriptionNode {
    pub name: ByteString,
    pub node_type: i8,
    pub source_topics: Vec<ByteString>,
    pub sink_topic: Option<ByteString>,
    pub stores: Vec<ByteString>,
    pub successors: Vec<ByteString>,
}

impl Wire for TopologyDescriptionNode {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            name: r.read()?,
            node_type: r.read()?,
            source_topics: r.read()?,
            sink_topic: r.read()?,
            stores: r.read()?,
            successors: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.name.write(w)?;
        self.node_type.write(w)?;
        self.source_topics.write(w)?;
        self.sink_topic.write(w)?;
        self.stores.write(w)?;
        self.successors.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TopologyDescriptionGlobalStore {
    pub source: TopologyDescriptionNode,
    pub processor: TopologyDescriptionNode,
}

impl Wire for TopologyDescriptionGlobalStore {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            source: r.read()?,
            processor: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.source.write(w)?;
        self.processor.write(w)?;
        w.tags(&[])
    }
}
