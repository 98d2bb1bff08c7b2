// @generated
//! DescribeQuorum, versions 0–2. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;
use uuid::Uuid;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for DescribeQuorumRequest {
    const KEY: Api = Api::DescribeQuorum;
    type Response = DescribeQuorumResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DescribeQuorumRequest {
    pub topics: Vec<QuorumTopic>,
}

impl Wire for DescribeQuorumRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self { topics: r.read()? };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.topics.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct QuorumTopic {
    pub topic_name: ByteString,
    pub partitions: Vec<QuorumPartition>,
}

impl Wire for QuorumTopic {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            topic_name: r.read()?,
            partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.topic_name.write(w)?;
        self.partitions.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct QuorumPartition {
    pub partition_index: i32,
}

impl Wire for QuorumPartition {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            partition_index: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.partition_index.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribeQuorumResponse {
    pub error_code: i16,
    /// From version 2.
    pub error_message: Option<ByteString>,
    pub topics: Vec<TopicData>,
    /// From version 2.
    pub nodes: Vec<Node>,
}

impl Default for DescribeQuorumResponse {
    fn default() -> Self {
        Self {
            error_code: Default::default(),
            error_message: Some(ByteString::new()),
            topics: Default::default(),
            nodes: Default::default(),
        }
    }
}

impl Wire for DescribeQuorumResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            error_code: r.read()?,
            error_message: if version >= 2 {
                r.read()?
            } else {
                Some(ByteString::new())
            },
            topics: r.read()?,
            nodes: if version >= 2 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        w.error_code(self.error_code)?;
        if version >= 2 {
            self.error_message.write(w)?;
        }
        self.topics.write(w)?;
        if version >= 2 {
            self.nodes.write(w)?;
        } else {
            absent("nodes", self.nodes.is_empty())?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TopicData {
    pub topic_name: ByteString,
    pub partitions: Vec<PartitionData>,
}

impl Wire for TopicData {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            topic_name: r.read()?,
            partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.topic_name.write(w)?;
        self.partitions.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct PartitionData {
    pub partition_index: i32,
    pub error_code: i16,
    /// From version 2.
    pub error_message: Option<ByteString>,
    pub leader_id: i32,
    pub leader_epoch: i32,
    pub high_watermark: i64,
    pub current_voters: Vec<ReplicaState>,
    pub observers: Vec<ReplicaState>,
}

impl Default for PartitionData {
    fn default() -> Self {
        Self {
            partition_index: Default::default(),
            error_code: Default::default(),
            error_message: Some(ByteString::new()),
            leader_id: Default::default(),
            leader_epoch: Default::default(),
            high_watermark: Default::default(),
            current_voters: Default::default(),
            observers: Default::default(),
        }
    }
}

impl Wire for PartitionData {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            partition_index: r.read()?,
            error_code: r.read()?,
            error_message: if version >= 2 {
                r.read()?
            } else {
                Some(ByteString::new())
            },
            leader_id: r.read()?,
            leader_epoch: r.read()?,
            high_watermark: r.read()?,
            current_voters: r.read()?,
            observers: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.partition_index.write(w)?;
        w.error_code(self.error_code)?;
        if version >= 2 {
            self.error_message.write(w)?;
        }
        self.leader_id.write(w)?;
        self.leader_epoch.write(w)?;
        self.high_watermark.write(w)?;
        self.current_voters.write(w)?;
        self.observers.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct ReplicaState {
    pub replica_id: i32,
    /// From version 2.
    pub replica_directory_id: Uuid,
    pub log_end_offset: i64,
    /// From version 1.
    pub last_fetch_timestamp: i64,
    /// From version 1.
    pub last_caught_up_timestamp: i64,
}

impl Default for ReplicaState {
    fn default() -> Self {
        Self {
            replica_id: Default::default(),
            replica_directory_id: Default::default(),
            log_end_offset: Default::default(),
            last_fetch_timestamp: -1,
            last_caught_up_timestamp: -1,
        }
    }
}

impl Wire for ReplicaState {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            replica_id: r.read()?,
            replica_directory_id: if version >= 2 { r.read()? } else { Default::default() },
            log_end_offset: r.read()?,
            last_fetch_timestamp: if version >= 1 { r.read()? } else { -1 },
            last_caught_up_timestamp: if version >= 1 { r.read()? } else { -1 },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.replica_id.write(w)?;
        if version >= 2 {
            self.replica_directory_id.write(w)?;
        } else {
            absent("replica_directory_id", self.replica_directory_id.is_nil())?;
        }
        self.log_end_offset.write(w)?;
        if version >= 1 {
            self.last_fetch_timestamp.write(w)?;
        }
        if version >= 1 {
            self.last_caught_up_timestamp.write(w)?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct Node {
    pub node_id: i32,
    pub listeners: Vec<Listener>,
}

impl Wire for Node {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            node_id: r.read()?,
            listeners: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.node_id.write(w)?;
        self.listeners.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct Listener {
    pub name: ByteString,
    pub host: ByteString,
    pub port: u16,
}

impl Wire for Listener {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            name: r.read()?,
            host: r.read()?,
            port: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.name.write(w)?;
        self.host.write(w)?;
        self.port.write(w)?;
        w.tags(&[])
    }
}
