// @generated
//! TxnOffsetCommit, versions 0–6. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;
use uuid::Uuid;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for TxnOffsetCommitRequest {
    const KEY: Api = Api::TxnOffsetCommit;
    type Response = TxnOffsetCommitResponse;
}

#[derive(Clone, Debug, PartialEq)]
pub struct TxnOffsetCommitRequest {
    pub transactional_id: ByteString,
    pub group_id: ByteString,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// From version 3.
    pub generation_id_or_member_epoch: i32,
    /// From version 3.
    pub member_id: ByteString,
    /// From version 3.
    pub group_instance_id: Option<ByteString>,
    pub topics: Vec<TxnOffsetCommitRequestTopic>,
}

impl Default for TxnOffsetCommitRequest {
    fn default() -> Self {
        Self {
            transactional_id: Default::default(),
            group_id: Default::default(),
            producer_id: Default::default(),
            producer_epoch: Default::default(),
            generation_id_or_member_epoch: -1,
            member_id: Default::default(),
            group_instance_id: Default::default(),
            topics: Default::default(),
        }
    }
}

impl Wire for TxnOffsetCommitRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            transactional_id: r.read()?,
            group_id: r.read()?,
            producer_id: r.read()?,
            producer_epoch: r.read()?,
            generation_id_or_member_epoch: if version >= 3 { r.read()? } else { -1 },
            member_id: if version >= 3 { r.read()? } else { Default::default() },
            group_instance_id: if version >= 3 { r.read()? } else { Default::default() },
            topics: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.transactional_id.write(w)?;
        self.group_id.write(w)?;
        self.producer_id.write(w)?;
        self.producer_epoch.write(w)?;
        if version >= 3 {
            self.generation_id_or_member_epoch.write(w)?;
        } else {
            absent(
                "generation_id_or_member_epoch",
                self.generation_id_or_member_epoch == -1,
            )?;
        }
        if version >= 3 {
            self.member_id.write(w)?;
        } else {
            absent("member_id", self.member_id.is_empty())?;
        }
        if version >= 3 {
            self.group_instance_id.write(w)?;
        } else {
            absent("group_instance_id", self.group_instance_id.is_none())?;
        }
        self.topics.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TxnOffsetCommitRequestTopic {
    /// Up to version 5.
    pub name: ByteString,
    /// From version 6.
    pub topic_id: Uuid,
    pub partitions: Vec<TxnOffsetCommitRequestPartition>,
}

impl Wire for TxnOffsetCommitRequestTopic {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            name: if version <= 5 { r.read()? } else { Default::default() },
            topic_id: if version >= 6 { r.read()? } else { Default::default() },
            partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version <= 5 {
            self.name.write(w)?;
        }
        if version >= 6 {
            self.topic_id.write(w)?;
        }
        self.partitions.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct TxnOffsetCommitRequestPartition {
    pub partition_index: i32,
    pub committed_offset: i64,
    /// From version 2.
    pub committed_leader_epoch: i32,
    pub committed_metadata: Option<ByteString>,
}

impl Default for TxnOffsetCommitRequestPartition {
    fn default() -> Self {
        Self {
            partition_index: Default::default(),
            committed_offset: Default::default(),
            committed_leader_epoch: -1,
            committed_metadata: Some(ByteString::new()),
        }
    }
}

impl Wire for TxnOffsetCommitRequestPartition {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            partition_index: r.read()?,
            committed_offset: r.read()?,
            committed_leader_epoch: if version >= 2 { r.read()? } else { -1 },
            committed_metadata: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.partition_index.write(w)?;
        self.committed_offset.write(w)?;
        if version >= 2 {
            self.committed_leader_epoch.write(w)?;
        }
        self.committed_metadata.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TxnOffsetCommitResponse {
    pub throttle_time_ms: i32,
    pub topics: Vec<TxnOffsetCommitResponseTopic>,
}

impl Wire for TxnOffsetCommitResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            throttle_time_ms: r.read()?,
            topics: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.throttle_time_ms.write(w)?;
        self.topics.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TxnOffsetCommitResponseTopic {
    /// Up to version 5.
    pub name: ByteString,
    /// From version 6.
    pub topic_id: Uuid,
    pub partitions: Vec<TxnOffsetCommitResponsePartition>,
}

impl Wire for TxnOffsetCommitResponseTopic {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            name: if version <= 5 { r.read()? } else { Default::default() },
            topic_id: if version >= 6 { r.read()? } else { Default::default() },
            partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version <= 5 {
            self.name.write(w)?;
        }
        if version >= 6 {
            self.topic_id.write(w)?;
        }
        self.partitions.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TxnOffsetCommitResponsePartition {
    pub partition_index: i32,
    pub error_code: i16,
}

impl Wire for TxnOffsetCommitResponsePartition {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            partition_index: r.read()?,
            error_code: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.partition_index.write(w)?;
        w.error_code(self.error_code)?;
        w.tags(&[])
    }
}
