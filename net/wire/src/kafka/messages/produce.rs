// @generated
//! Produce, versions 3–13. Made from `net/wire/generator/messages.txt`.

use bytes::Bytes;
use bytestring::ByteString;
use uuid::Uuid;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for ProduceRequest {
    const KEY: Api = Api::Produce;
    type Response = ProduceResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct ProduceRequest {
    pub transactional_id: Option<ByteString>,
    pub acks: i16,
    pub timeout_ms: i32,
    pub topic_data: Vec<TopicProduceData>,
}

impl Wire for ProduceRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            transactional_id: r.read()?,
            acks: r.read()?,
            timeout_ms: r.read()?,
            topic_data: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.transactional_id.write(w)?;
        self.acks.write(w)?;
        self.timeout_ms.write(w)?;
        self.topic_data.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TopicProduceData {
    /// Up to version 12.
    pub name: ByteString,
    /// From version 13.
    pub topic_id: Uuid,
    pub partition_data: Vec<PartitionProduceData>,
}

impl Wire for TopicProduceData {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            name: if version <= 12 { r.read()? } else { Default::default() },
            topic_id: if version >= 13 { r.read()? } else { Default::default() },
            partition_data: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version <= 12 {
            self.name.write(w)?;
        }
        if version >= 13 {
            self.topic_id.write(w)?;
        }
        self.partition_data.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct PartitionProduceData {
    pub index: i32,
    pub records: Option<Bytes>,
}

impl Default for PartitionProduceData {
    fn default() -> Self {
        Self {
            index: Default::default(),
            records: Some(Bytes::new()),
        }
    }
}

impl Wire for PartitionProduceData {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            index: r.read()?,
            records: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.index.write(w)?;
        self.records.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct ProduceResponse {
    pub responses: Vec<TopicProduceResponse>,
    pub throttle_time_ms: i32,
    /// From version 10.
    pub node_endpoints: Vec<NodeEndpoint>,
}

impl Wire for ProduceResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let mut it = Self {
            responses: r.read()?,
            throttle_time_ms: r.read()?,
            node_endpoints: Default::default(),
        };
        r.tags(|r, tag| {
            match tag {
                0 if version >= 10 => it.node_endpoints = r.read()?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.responses.write(w)?;
        self.throttle_time_ms.write(w)?;
        if version < 10 {
            absent("node_endpoints", self.node_endpoints.is_empty())?;
        }
        w.tags(&[(
            0,
            version >= 10 && !self.node_endpoints.is_empty(),
            &self.node_endpoints,
        )])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TopicProduceResponse {
    /// Up to version 12.
    pub name: ByteString,
    /// From version 13.
    pub topic_id: Uuid,
    pub partition_responses: Vec<PartitionProduceResponse>,
}

impl Wire for TopicProduceResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            name: if version <= 12 { r.read()? } else { Default::default() },
            topic_id: if version >= 13 { r.read()? } else { Default::default() },
            partition_responses: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version <= 12 {
            self.name.write(w)?;
        }
        if version >= 13 {
            self.topic_id.write(w)?;
        }
        self.partition_responses.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct PartitionProduceResponse {
    pub index: i32,
    pub error_code: i16,
    pub base_offset: i64,
    pub log_append_time_ms: i64,
    /// From version 5.
    pub log_start_offset: i64,
    /// From version 8.
    pub record_errors: Vec<BatchIndexAndErrorMessage>,
    /// From version 8.
    pub error_message: Option<ByteString>,
    /// From version 10.
    pub current_leader: LeaderIdAndEpoch,
}

impl Default for PartitionProduceResponse {
    fn default() -> Self {
        Self {
            index: Default::default(),
            error_code: Default::default(),
            base_offset: Default::default(),
            log_append_time_ms: -1,
            log_start_offset: -1,
            record_errors: Default::default(),
            error_message: Default::default(),
            current_leader: Default::default(),
        }
    }
}

impl Wire for PartitionProduceResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let mut it = Self {
            index: r.read()?,
            error_code: r.read()?,
            base_offset: r.read()?,
            log_append_time_ms: r.read()?,
            log_start_offset: if version >= 5 { r.read()? } else { -1 },
            record_errors: if version >= 8 { r.read()? } else { Default::default() },
            error_message: if version >= 8 { r.read()? } else { Default::default() },
            current_leader: Default::default(),
        };
        r.tags(|r, tag| {
            match tag {
                0 if version >= 10 => it.current_leader = r.read()?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.index.write(w)?;
        w.error_code(self.error_code)?;
        self.base_offset.write(w)?;
        self.log_append_time_ms.write(w)?;
        if version >= 5 {
            self.log_start_offset.write(w)?;
        }
        if version >= 8 {
            self.record_errors.write(w)?;
        }
        if version >= 8 {
            self.error_message.write(w)?;
        }
        if version < 10 {
            absent("current_leader", self.current_leader == LeaderIdAndEpoch::default())?;
        }
        w.tags(&[(
            0,
            version >= 10 && self.current_leader != LeaderIdAndEpoch::default(),
            &self.current_leader,
        )])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct BatchIndexAndErrorMessage {
    pub batch_index: i32,
    pub batch_index_error_message: Option<ByteString>,
}

impl Wire for BatchIndexAndErrorMessage {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            batch_index: r.read()?,
            batch_index_error_message: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.batch_index.write(w)?;
        self.batch_index_error_message.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct LeaderIdAndEpoch {
    pub leader_id: i32,
    pub leader_epoch: i32,
}

impl Default for LeaderIdAndEpoch {
    fn default() -> Self {
        Self {
            leader_id: -1,
            leader_epoch: -1,
        }
    }
}

impl Wire for LeaderIdAndEpoch {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            leader_id: r.read()?,
            leader_epoch: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.leader_id.write(w)?;
        self.leader_epoch.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct NodeEndpoint {
    pub node_id: i32,
    pub host: ByteString,
    pub port: i32,
    pub rack: Option<ByteString>,
}

impl Wire for NodeEndpoint {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            node_id: r.read()?,
            host: r.read()?,
            port: r.read()?,
            rack: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.node_id.write(w)?;
        self.host.write(w)?;
        self.port.write(w)?;
        self.rack.write(w)?;
        w.tags(&[])
    }
}
