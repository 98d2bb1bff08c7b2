// @generated
//! Metadata, versions 0–13. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;
use uuid::Uuid;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent, not_null},
};

impl ApiRequest for MetadataRequest {
    const KEY: Api = Api::Metadata;
    type Response = MetadataResponse;
}

#[derive(Clone, Debug, PartialEq)]
pub struct MetadataRequest {
    pub topics: Option<Vec<MetadataRequestTopic>>,
    /// From version 4.
    pub allow_auto_topic_creation: bool,
    /// Versions 8–10.
    pub include_cluster_authorized_operations: bool,
    /// From version 8.
    pub include_topic_authorized_operations: bool,
}

impl Default for MetadataRequest {
    fn default() -> Self {
        Self {
            topics: Some(Vec::new()),
            allow_auto_topic_creation: true,
            include_cluster_authorized_operations: Default::default(),
            include_topic_authorized_operations: Default::default(),
        }
    }
}

impl Wire for MetadataRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            topics: if version >= 1 { r.read()? } else { Some(r.read()?) },
            allow_auto_topic_creation: if version >= 4 { r.read()? } else { true },
            include_cluster_authorized_operations: if (8..=10).contains(&version) {
                r.read()?
            } else {
                Default::default()
            },
            include_topic_authorized_operations: if version >= 8 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        not_null("topics", version >= 1 || self.topics.is_some())?;
        self.topics.write(w)?;
        if version >= 4 {
            self.allow_auto_topic_creation.write(w)?;
        } else {
            absent("allow_auto_topic_creation", self.allow_auto_topic_creation)?;
        }
        if (8..=10).contains(&version) {
            self.include_cluster_authorized_operations.write(w)?;
        } else {
            absent(
                "include_cluster_authorized_operations",
                !self.include_cluster_authorized_operations,
            )?;
        }
        if version >= 8 {
            self.include_topic_authorized_operations.write(w)?;
        } else {
            absent(
                "include_topic_authorized_operations",
                !self.include_topic_authorized_operations,
            )?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct MetadataRequestTopic {
    /// From version 10.
    pub topic_id: Uuid,
    pub name: Option<ByteString>,
}

impl Default for MetadataRequestTopic {
    fn default() -> Self {
        Self {
            topic_id: Default::default(),
            name: Some(ByteString::new()),
        }
    }
}

impl Wire for MetadataRequestTopic {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            topic_id: if version >= 10 { r.read()? } else { Default::default() },
            name: if version >= 10 { r.read()? } else { Some(r.read()?) },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version >= 10 {
            self.topic_id.write(w)?;
        }
        not_null("name", version >= 10 || self.name.is_some())?;
        self.name.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct MetadataResponse {
    /// From version 3.
    pub throttle_time_ms: i32,
    pub brokers: Vec<MetadataResponseBroker>,
    /// From version 2.
    pub cluster_id: Option<ByteString>,
    /// From version 1.
    pub controller_id: i32,
    pub topics: Vec<MetadataResponseTopic>,
    /// Versions 8–10.
    pub cluster_authorized_operations: i32,
    /// From version 13.
    pub error_code: i16,
}

impl Default for MetadataResponse {
    fn default() -> Self {
        Self {
            throttle_time_ms: Default::default(),
            brokers: Default::default(),
            cluster_id: Default::default(),
            controller_id: -1,
            topics: Default::default(),
            cluster_authorized_operations: i32::MIN,
            error_code: Default::default(),
        }
    }
}

impl Wire for MetadataResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            throttle_time_ms: if version >= 3 { r.read()? } else { Default::default() },
            brokers: r.read()?,
            cluster_id: if version >= 2 { r.read()? } else { Default::default() },
            controller_id: if version >= 1 { r.read()? } else { -1 },
            topics: r.read()?,
            cluster_authorized_operations: if (8..=10).contains(&version) {
                r.read()?
            } else {
                i32::MIN
            },
            error_code: if version >= 13 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version >= 3 {
            self.throttle_time_ms.write(w)?;
        }
        self.brokers.write(w)?;
        if version >= 2 {
            self.cluster_id.write(w)?;
        }
        if version >= 1 {
            self.controller_id.write(w)?;
        }
        self.topics.write(w)?;
        if (8..=10).contains(&version) {
            self.cluster_authorized_operations.write(w)?;
        } else {
            absent(
                "cluster_authorized_operations",
                self.cluster_authorized_operations == i32::MIN,
            )?;
        }
        if version >= 13 {
            w.error_code(self.error_code)?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct MetadataResponseBroker {
    pub node_id: i32,
    pub host: ByteString,
    pub port: i32,
    /// From version 1.
    pub rack: Option<ByteString>,
}

impl Wire for MetadataResponseBroker {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            node_id: r.read()?,
            host: r.read()?,
            port: r.read()?,
            rack: if version >= 1 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.node_id.write(w)?;
        self.host.write(w)?;
        self.port.write(w)?;
        if version >= 1 {
            self.rack.write(w)?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct MetadataResponseTopic {
    pub error_code: i16,
    pub name: Option<ByteString>,
    /// From version 10.
    pub topic_id: Uuid,
    /// From version 1.
    pub is_internal: bool,
    pub partitions: Vec<MetadataResponsePartition>,
    /// From version 8.
    pub topic_authorized_operations: i32,
}

impl Default for MetadataResponseTopic {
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

impl Wire for MetadataResponseTopic {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            error_code: r.read()?,
            name: if version >= 12 { r.read()? } else { Some(r.read()?) },
            topic_id: if version >= 10 { r.read()? } else { Default::default() },
            is_internal: if version >= 1 { r.read()? } else { Default::default() },
            partitions: r.read()?,
            topic_authorized_operations: if version >= 8 { r.read()? } else { i32::MIN },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        w.error_code(self.error_code)?;
        not_null("name", version >= 12 || self.name.is_some())?;
        self.name.write(w)?;
        if version >= 10 {
            self.topic_id.write(w)?;
        }
        if version >= 1 {
            self.is_internal.write(w)?;
        }
        self.partitions.write(w)?;
        if version >= 8 {
            self.topic_authorized_operations.write(w)?;
        } else {
            absent(
                "topic_authorized_operations",
                self.topic_authorized_operations == i32::MIN,
            )?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct MetadataResponsePartition {
    pub error_code: i16,
    pub partition_index: i32,
    pub leader_id: i32,
    /// From version 7.
    pub leader_epoch: i32,
    pub replica_nodes: Vec<i32>,
    pub isr_nodes: Vec<i32>,
    /// From version 5.
    pub offline_replicas: Vec<i32>,
    /// From version 9.
    pub leader_core: i32,
}

impl Default for MetadataResponsePartition {
    fn default() -> Self {
        Self {
            error_code: Default::default(),
            partition_index: Default::default(),
            leader_id: Default::default(),
            leader_epoch: -1,
            replica_nodes: Default::default(),
            isr_nodes: Default::default(),
            offline_replicas: Default::default(),
            leader_core: -1,
        }
    }
}

impl Wire for MetadataResponsePartition {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let mut it = Self {
            error_code: r.read()?,
            partition_index: r.read()?,
            leader_id: r.read()?,
            leader_epoch: if version >= 7 { r.read()? } else { -1 },
            replica_nodes: r.read()?,
            isr_nodes: r.read()?,
            offline_replicas: if version >= 5 { r.read()? } else { Default::default() },
            leader_core: -1,
        };
        r.tags(|r, tag| {
            match tag {
                10100 if version >= 9 => it.leader_core = r.read()?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        w.error_code(self.error_code)?;
        self.partition_index.write(w)?;
        self.leader_id.write(w)?;
        if version >= 7 {
            self.leader_epoch.write(w)?;
        }
        self.replica_nodes.write(w)?;
        self.isr_nodes.write(w)?;
        if version >= 5 {
            self.offline_replicas.write(w)?;
        }
        w.tags(&[(10100, version >= 9 && self.leader_core != -1, &self.leader_core)])
    }
}
