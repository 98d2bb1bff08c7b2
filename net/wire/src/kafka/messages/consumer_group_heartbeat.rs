// @generated
//! ConsumerGroupHeartbeat, versions 0–1. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;
use uuid::Uuid;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for ConsumerGroupHeartbeatRequest {
    const KEY: Api = Api::ConsumerGroupHeartbeat;
    type Response = ConsumerGroupHeartbeatResponse;
}

#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerGroupHeartbeatRequest {
    pub group_id: ByteString,
    pub member_id: ByteString,
    pub member_epoch: i32,
    pub instance_id: Option<ByteString>,
    pub rack_id: Option<ByteString>,
    pub rebalance_timeout_ms: i32,
    pub subscribed_topic_names: Option<Vec<ByteString>>,
    /// From version 1.
    pub subscribed_topic_regex: Option<ByteString>,
    pub server_assignor: Option<ByteString>,
    pub topic_partitions: Option<Vec<OwnedPartitions>>,
}

impl Default for ConsumerGroupHeartbeatRequest {
    fn default() -> Self {
        Self {
            group_id: Default::default(),
            member_id: Default::default(),
            member_epoch: Default::default(),
            instance_id: Default::default(),
            rack_id: Default::default(),
            rebalance_timeout_ms: -1,
            subscribed_topic_names: Default::default(),
            subscribed_topic_regex: Default::default(),
            server_assignor: Default::default(),
            topic_partitions: Default::default(),
        }
    }
}

impl Wire for ConsumerGroupHeartbeatRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            group_id: r.read()?,
            member_id: r.read()?,
            member_epoch: r.read()?,
            instance_id: r.read()?,
            rack_id: r.read()?,
            rebalance_timeout_ms: r.read()?,
            subscribed_topic_names: r.read()?,
            subscribed_topic_regex: if version >= 1 { r.read()? } else { Default::default() },
            server_assignor: r.read()?,
            topic_partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.group_id.write(w)?;
        self.member_id.write(w)?;
        self.member_epoch.write(w)?;
        self.instance_id.write(w)?;
        self.rack_id.write(w)?;
        self.rebalance_timeout_ms.write(w)?;
        self.subscribed_topic_names.write(w)?;
        if version >= 1 {
            self.subscribed_topic_regex.write(w)?;
        } else {
            absent("subscribed_topic_regex", self.subscribed_topic_regex.is_none())?;
        }
        self.server_assignor.write(w)?;
        self.topic_partitions.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct OwnedPartitions {
    pub topic_id: Uuid,
    pub partitions: Vec<i32>,
}

impl Wire for OwnedPartitions {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            topic_id: r.read()?,
            partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.topic_id.write(w)?;
        self.partitions.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct ConsumerGroupHeartbeatResponse {
    pub throttle_time_ms: i32,
    pub error_code: i16,
    pub error_message: Option<ByteString>,
    pub member_id: Option<ByteString>,
    pub member_epoch: i32,
    pub heartbeat_interval_ms: i32,
    pub assignment: Option<Assignment>,
}

impl Wire for ConsumerGroupHeartbeatResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            throttle_time_ms: r.read()?,
            error_code: r.read()?,
            error_message: r.read()?,
            member_id: r.read()?,
            member_epoch: r.read()?,
            heartbeat_interval_ms: r.read()?,
            assignment: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.throttle_time_ms.write(w)?;
        w.error_code(self.error_code)?;
        self.error_message.write(w)?;
        self.member_id.write(w)?;
        self.member_epoch.write(w)?;
        self.heartbeat_interval_ms.write(w)?;
        self.assignment.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct Assignment {
    pub topic_partitions: Vec<AssignedPartitions>,
}

impl Wire for Assignment {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            topic_partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.topic_partitions.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct AssignedPartitions {
    pub topic_id: Uuid,
    pub partitions: Vec<i32>,
}

impl Wire for AssignedPartitions {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            topic_id: r.read()?,
            partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.topic_id.write(w)?;
        self.partitions.write(w)?;
        w.tags(&[])
    }
}
