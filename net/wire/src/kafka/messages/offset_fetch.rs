// @generated
//! OffsetFetch, versions 1–10. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;
use uuid::Uuid;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent, not_null},
};

impl ApiRequest for OffsetFetchRequest {
    const KEY: Api = Api::OffsetFetch;
    type Response = OffsetFetchResponse;
}

#[derive(Clone, Debug, PartialEq)]
pub struct OffsetFetchRequest {
    /// Up to version 7.
    pub group_id: ByteString,
    /// Up to version 7.
    pub topics: Option<Vec<OffsetFetchRequestTopic>>,
    /// From version 8.
    pub groups: Vec<OffsetFetchRequestGroup>,
    /// From version 7.
    pub require_stable: bool,
}

impl Default for OffsetFetchRequest {
    fn default() -> Self {
        Self {
            group_id: Default::default(),
            topics: Some(Vec::new()),
            groups: Default::default(),
            require_stable: Default::default(),
        }
    }
}

impl Wire for OffsetFetchRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            group_id: if version <= 7 { r.read()? } else { Default::default() },
            topics: if version <= 7 {
                if version >= 2 { r.read()? } else { Some(r.read()?) }
            } else {
                Some(Vec::new())
            },
            groups: if version >= 8 { r.read()? } else { Default::default() },
            require_stable: if version >= 7 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version <= 7 {
            self.group_id.write(w)?;
        } else {
            absent("group_id", self.group_id.is_empty())?;
        }
        if version <= 7 {
            not_null("topics", version >= 2 || self.topics.is_some())?;
            self.topics.write(w)?;
        } else {
            absent("topics", self.topics.as_ref().is_some_and(Vec::is_empty))?;
        }
        if version >= 8 {
            self.groups.write(w)?;
        } else {
            absent("groups", self.groups.is_empty())?;
        }
        if version >= 7 {
            self.require_stable.write(w)?;
        } else {
            absent("require_stable", !self.require_stable)?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct OffsetFetchRequestTopic {
    pub name: ByteString,
    pub partition_indexes: Vec<i32>,
}

impl Wire for OffsetFetchRequestTopic {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            name: r.read()?,
            partition_indexes: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.name.write(w)?;
        self.partition_indexes.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct OffsetFetchRequestGroup {
    pub group_id: ByteString,
    /// From version 9.
    pub member_id: Option<ByteString>,
    /// From version 9.
    pub member_epoch: i32,
    pub topics: Option<Vec<OffsetFetchRequestTopics>>,
}

impl Default for OffsetFetchRequestGroup {
    fn default() -> Self {
        Self {
            group_id: Default::default(),
            member_id: Default::default(),
            member_epoch: -1,
            topics: Some(Vec::new()),
        }
    }
}

impl Wire for OffsetFetchRequestGroup {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            group_id: r.read()?,
            member_id: if version >= 9 { r.read()? } else { Default::default() },
            member_epoch: if version >= 9 { r.read()? } else { -1 },
            topics: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.group_id.write(w)?;
        if version >= 9 {
            self.member_id.write(w)?;
        }
        if version >= 9 {
            self.member_epoch.write(w)?;
        }
        self.topics.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct OffsetFetchRequestTopics {
    /// Up to version 9.
    pub name: ByteString,
    /// From version 10.
    pub topic_id: Uuid,
    pub partition_indexes: Vec<i32>,
}

impl Wire for OffsetFetchRequestTopics {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            name: if version <= 9 { r.read()? } else { Default::default() },
            topic_id: if version >= 10 { r.read()? } else { Default::default() },
            partition_indexes: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version <= 9 {
            self.name.write(w)?;
        }
        if version >= 10 {
            self.topic_id.write(w)?;
        }
        self.partition_indexes.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct OffsetFetchResponse {
    /// From version 3.
    pub throttle_time_ms: i32,
    /// Up to version 7.
    pub topics: Vec<OffsetFetchResponseTopic>,
    /// Versions 2–7.
    pub error_code: i16,
    /// From version 8.
    pub groups: Vec<OffsetFetchResponseGroup>,
}

impl Wire for OffsetFetchResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            throttle_time_ms: if version >= 3 { r.read()? } else { Default::default() },
            topics: if version <= 7 { r.read()? } else { Default::default() },
            error_code: if (2..=7).contains(&version) {
                r.read()?
            } else {
                Default::default()
            },
            groups: if version >= 8 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version >= 3 {
            self.throttle_time_ms.write(w)?;
        }
        if version <= 7 {
            self.topics.write(w)?;
        } else {
            absent("topics", self.topics.is_empty())?;
        }
        if (2..=7).contains(&version) {
            w.error_code(self.error_code)?;
        }
        if version >= 8 {
            self.groups.write(w)?;
        } else {
            absent("groups", self.groups.is_empty())?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct OffsetFetchResponseTopic {
    pub name: ByteString,
    pub partitions: Vec<OffsetFetchResponsePartition>,
}

impl Wire for OffsetFetchResponseTopic {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            name: r.read()?,
            partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.name.write(w)?;
        self.partitions.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct OffsetFetchResponsePartition {
    pub partition_index: i32,
    pub committed_offset: i64,
    /// From version 5.
    pub committed_leader_epoch: i32,
    pub metadata: Option<ByteString>,
    pub error_code: i16,
}

impl Default for OffsetFetchResponsePartition {
    fn default() -> Self {
        Self {
            partition_index: Default::default(),
            committed_offset: Default::default(),
            committed_leader_epoch: -1,
            metadata: Some(ByteString::new()),
            error_code: Default::default(),
        }
    }
}

impl Wire for OffsetFetchResponsePartition {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            partition_index: r.read()?,
            committed_offset: r.read()?,
            committed_leader_epoch: if version >= 5 { r.read()? } else { -1 },
            metadata: r.read()?,
            error_code: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.partition_index.write(w)?;
        self.committed_offset.write(w)?;
        if version >= 5 {
            self.committed_leader_epoch.write(w)?;
        }
        self.metadata.write(w)?;
        w.error_code(self.error_code)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct OffsetFetchResponseGroup {
    pub group_id: ByteString,
    pub topics: Vec<OffsetFetchResponseTopics>,
    pub error_code: i16,
}

impl Wire for OffsetFetchResponseGroup {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            group_id: r.read()?,
            topics: r.read()?,
            error_code: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.group_id.write(w)?;
        self.topics.write(w)?;
        w.error_code(self.error_code)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct OffsetFetchResponseTopics {
    /// Up to version 9.
    pub name: ByteString,
    /// From version 10.
    pub topic_id: Uuid,
    pub partitions: Vec<OffsetFetchResponsePartitions>,
}

impl Wire for OffsetFetchResponseTopics {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            name: if version <= 9 { r.read()? } else { Default::default() },
            topic_id: if version >= 10 { r.read()? } else { Default::default() },
            partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version <= 9 {
            self.name.write(w)?;
        }
        if version >= 10 {
            self.topic_id.write(w)?;
        }
        self.partitions.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct OffsetFetchResponsePartitions {
    pub partition_index: i32,
    pub committed_offset: i64,
    pub committed_leader_epoch: i32,
    pub metadata: Option<ByteString>,
    pub error_code: i16,
}

impl Default for OffsetFetchResponsePartitions {
    fn default() -> Self {
        Self {
            partition_index: Default::default(),
            committed_offset: Default::default(),
            committed_leader_epoch: -1,
            metadata: Some(ByteString::new()),
            error_code: Default::default(),
        }
    }
}

impl Wire for OffsetFetchResponsePartitions {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            partition_index: r.read()?,
            committed_offset: r.read()?,
            committed_leader_epoch: r.read()?,
            metadata: r.read()?,
            error_code: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.partition_index.write(w)?;
        self.committed_offset.write(w)?;
        self.committed_leader_epoch.write(w)?;
        self.metadata.write(w)?;
        w.error_code(self.error_code)?;
        w.tags(&[])
    }
}
