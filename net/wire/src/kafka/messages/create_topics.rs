// @generated
//! CreateTopics, versions 2–7. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;
use uuid::Uuid;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer},
};

impl ApiRequest for CreateTopicsRequest {
    const KEY: Api = Api::CreateTopics;
    type Response = CreateTopicsResponse;
}

#[derive(Clone, Debug, PartialEq)]
pub struct CreateTopicsRequest {
    pub topics: Vec<CreatableTopic>,
    pub timeout_ms: i32,
    pub validate_only: bool,
}

impl Default for CreateTopicsRequest {
    fn default() -> Self {
        Self {
            topics: Default::default(),
            timeout_ms: 60000,
            validate_only: Default::default(),
        }
    }
}

impl Wire for CreateTopicsRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            topics: r.read()?,
            timeout_ms: r.read()?,
            validate_only: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.topics.write(w)?;
        self.timeout_ms.write(w)?;
        self.validate_only.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct CreatableTopic {
    pub name: ByteString,
    pub num_partitions: i32,
    pub replication_factor: i16,
    pub assignments: Vec<CreatableReplicaAssignment>,
    pub configs: Vec<CreatableTopicConfig>,
}

impl Wire for CreatableTopic {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            name: r.read()?,
            num_partitions: r.read()?,
            replication_factor: r.read()?,
            assignments: r.read()?,
            configs: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.name.write(w)?;
        self.num_partitions.write(w)?;
        self.replication_factor.write(w)?;
        self.assignments.write(w)?;
        self.configs.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct CreatableReplicaAssignment {
    pub partition_index: i32,
    pub broker_ids: Vec<i32>,
}

impl Wire for CreatableReplicaAssignment {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            partition_index: r.read()?,
            broker_ids: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.partition_index.write(w)?;
        self.broker_ids.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct CreatableTopicConfig {
    pub name: ByteString,
    pub value: Option<ByteString>,
}

impl Default for CreatableTopicConfig {
    fn default() -> Self {
        Self {
            name: Default::default(),
            value: Some(ByteString::new()),
        }
    }
}

impl Wire for CreatableTopicConfig {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            name: r.read()?,
            value: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.name.write(w)?;
        self.value.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct CreateTopicsResponse {
    pub throttle_time_ms: i32,
    pub topics: Vec<CreatableTopicResult>,
}

impl Wire for CreateTopicsResponse {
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

#[derive(Clone, Debug, PartialEq)]
pub struct CreatableTopicResult {
    pub name: ByteString,
    /// From version 7.
    pub topic_id: Uuid,
    pub error_code: i16,
    pub error_message: Option<ByteString>,
    /// From version 5.
    pub topic_config_error_code: i16,
    /// From version 5.
    pub num_partitions: i32,
    /// From version 5.
    pub replication_factor: i16,
    /// From version 5.
    pub configs: Option<Vec<CreatableTopicConfigs>>,
}

impl Default for CreatableTopicResult {
    fn default() -> Self {
        Self {
            name: Default::default(),
            topic_id: Default::default(),
            error_code: Default::default(),
            error_message: Some(ByteString::new()),
            topic_config_error_code: Default::default(),
            num_partitions: -1,
            replication_factor: -1,
            configs: Some(Vec::new()),
        }
    }
}

impl Wire for CreatableTopicResult {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let mut it = Self {
            name: r.read()?,
            topic_id: if version >= 7 { r.read()? } else { Default::default() },
            error_code: r.read()?,
            error_message: r.read()?,
            topic_config_error_code: Default::default(),
            num_partitions: if version >= 5 { r.read()? } else { -1 },
            replication_factor: if version >= 5 { r.read()? } else { -1 },
            configs: if version >= 5 { r.read()? } else { Some(Vec::new()) },
        };
        r.tags(|r, tag| {
            match tag {
                0 if version >= 5 => it.topic_config_error_code = r.read()?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.name.write(w)?;
        if version >= 7 {
            self.topic_id.write(w)?;
        }
        w.error_code(self.error_code)?;
        self.error_message.write(w)?;
        if version >= 5 {
            self.num_partitions.write(w)?;
        }
        if version >= 5 {
            self.replication_factor.write(w)?;
        }
        if version >= 5 {
            self.configs.write(w)?;
        }
        w.tags(&[(
            0,
            version >= 5 && self.topic_config_error_code != 0,
            &self.topic_config_error_code,
        )])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct CreatableTopicConfigs {
    pub name: ByteString,
    pub value: Option<ByteString>,
    pub read_only: bool,
    pub config_source: i8,
    pub is_sensitive: bool,
}

impl Default for CreatableTopicConfigs {
    fn default() -> Self {
        Self {
            name: Default::default(),
            value: Some(ByteString::new()),
            read_only: Default::default(),
            config_source: -1,
            is_sensitive: Default::default(),
        }
    }
}

impl Wire for CreatableTopicConfigs {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            name: r.read()?,
            value: r.read()?,
            read_only: r.read()?,
            config_source: r.read()?,
            is_sensitive: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.name.write(w)?;
        self.value.write(w)?;
        self.read_only.write(w)?;
        self.config_source.write(w)?;
        self.is_sensitive.write(w)?;
        w.tags(&[])
    }
}
