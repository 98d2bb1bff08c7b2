// @generated
//! DescribeTopicPartitions, versions 0. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;
use uuid::Uuid;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer},
};

impl ApiRequest for DescribeTopicPartitionsRequest {
    const KEY: Api = Api::DescribeTopicPartitions;
    type Response = DescribeTopicPartitionsResponse;
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribeTopicPartitionsRequest {
    pub topics: Vec<TopicRequest>,
    pub response_partition_limit: i32,
    pub cursor: Option<Cursor>,
}

impl Default for DescribeTopicPartitionsRequest {
    fn default() -> Self {
        Self {
            topics: Default::default(),
            response_partition_limit: 2000,
            cursor: Default::default(),
        }
    }
}

impl Wire for DescribeTopicPartitionsRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            topics: r.read()?,
            response_partition_limit: r.read()?,
            cursor: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.topics.write(w)?;
        self.response_partition_limit.write(w)?;
        self.cursor.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TopicRequest {
    pub name: ByteString,
}

impl Wire for TopicRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self { name: r.read()? };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.name.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct Cursor {
    pub topic_name: ByteString,
    pub partition_index: i32,
}

impl Wire for Cursor {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            topic_name: r.read()?,
            partition_index: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.topic_name.write(w)?;
        self.partition_index.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DescribeTopicPartitionsResponse {
    pub throttle_time_ms: i32,
    pub topics: Vec<DescribeTopicPartitionsResponseTopic>,
    pub next_cursor: Option<Cursor>,
}

impl Wire for DescribeTopicPartitionsResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            throttle_time_ms: r.read()?,
            topics: r.read()?,
            next_cursor: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.throttle_time_ms.write(w)?;
        self.topics.write(w)?;
        self.next_cursor.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribeTopicPartitionsResponseTopic {
    pub error_code: i16,
    pub name: Option<ByteString>,
    pub topic_id: Uuid,
    pub is_internal: bool,
    pub partitions: Vec<DescribeTopicPartitionsResponsePartition>,
    pub topic_authorized_operations: i32,
}

impl Default for DescribeTopicPartitionsResponseTopic {
    fn default() -> Self {
        Self {
            error_code: Default::default(),
            name: Some(ByteString::new()),
            topic_id: Default::default(),
            is_internal: Default::default(),
            partitions: Default::default(),
            topic_authorized_operations: i32::MIN,
        }
    }
}

impl Wire for DescribeTopicPartitionsResponseTopic {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            error_code: r.read()?,
            name: r.read()?,
            topic_id: r.read()?,
            is_internal: r.read()?,
            partitions: r.read()?,
            topic_authorized_operations: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        w.error_code(self.error_code)?;
        self.name.write(w)?;
        self.topic_id.write(w)?;
        self.is_internal.write(w)?;
        self.partitions.write(w)?;
        self.topic_authorized_operations.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribeTopicPartitionsResponsePartition {
    pub error_code: i16,
    pub partition_index: i32,
    pub leader_id: i32,
    pub leader_epoch: i32,
    pub replica_nodes: Vec<i32>,
    pub isr_nodes: Vec<i32>,
    pub eligible_leader_replicas: Option<Vec<i32>>,
    pub last_known_elr: Option<Vec<i32>>,
    pub offline_replicas: Vec<i32>,
}

impl Default for DescribeTopicPartitionsResponsePartition {
    fn default() -> Self {
        Self {
            error_code: Default::default(),
            partition_index: Default::default(),
            leader_id: Default::default(),
            leader_epoch: -1,
            replica_nodes: Default::default(),
            isr_nodes: Default::default(),
            eligible_leader_replicas: Default::default(),
            last_known_elr: Default::default(),
            offline_replicas: Default::default(),
        }
    }
}

impl Wire for DescribeTopicPartitionsResponsePartition {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            error_code: r.read()?,
            partition_index: r.read()?,
            leader_id: r.read()?,
            leader_epoch: r.read()?,
            replica_nodes: r.read()?,
            isr_nodes: r.read()?,
            eligible_leader_replicas: r.read()?,
            last_known_elr: r.read()?,
            offline_replicas: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        w.error_code(self.error_code)?;
        self.partition_index.write(w)?;
        self.leader_id.write(w)?;
        self.leader_epoch.write(w)?;
        self.replica_nodes.write(w)?;
        self.isr_nodes.write(w)?;
        self.eligible_leader_replicas.write(w)?;
        self.last_known_elr.write(w)?;
        self.offline_replicas.write(w)?;
        w.tags(&[])
    }
}
