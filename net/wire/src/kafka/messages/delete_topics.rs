// @generated
//! DeleteTopics, versions 1–6. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;
use uuid::Uuid;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent, not_null},
};

impl ApiRequest for DeleteTopicsRequest {
    const KEY: Api = Api::DeleteTopics;
    type Response = DeleteTopicsResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DeleteTopicsRequest {
    /// From version 6.
    pub topics: Vec<DeleteTopicState>,
    /// Up to version 5.
    pub topic_names: Vec<ByteString>,
    pub timeout_ms: i32,
}

impl Wire for DeleteTopicsRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            topics: if version >= 6 { r.read()? } else { Default::default() },
            topic_names: if version <= 5 { r.read()? } else { Default::default() },
            timeout_ms: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version >= 6 {
            self.topics.write(w)?;
        } else {
            absent("topics", self.topics.is_empty())?;
        }
        if version <= 5 {
            self.topic_names.write(w)?;
        }
        self.timeout_ms.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DeleteTopicState {
    pub name: Option<ByteString>,
    pub topic_id: Uuid,
}

impl Wire for DeleteTopicState {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            name: r.read()?,
            topic_id: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.name.write(w)?;
        self.topic_id.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DeleteTopicsResponse {
    pub throttle_time_ms: i32,
    pub responses: Vec<DeletableTopicResult>,
}

impl Wire for DeleteTopicsResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            throttle_time_ms: r.read()?,
            responses: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.throttle_time_ms.write(w)?;
        self.responses.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct DeletableTopicResult {
    pub name: Option<ByteString>,
    /// From version 6.
    pub topic_id: Uuid,
    pub error_code: i16,
    /// From version 5.
    pub error_message: Option<ByteString>,
}

impl Default for DeletableTopicResult {
    fn default() -> Self {
        Self {
            name: Some(ByteString::new()),
            topic_id: Default::default(),
            error_code: Default::default(),
            error_message: Default::default(),
        }
    }
}

impl Wire for DeletableTopicResult {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            name: if version >= 6 { r.read()? } else { Some(r.read()?) },
            topic_id: if version >= 6 { r.read()? } else { Default::default() },
            error_code: r.read()?,
            error_message: if version >= 5 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        not_null("name", version >= 6 || self.name.is_some())?;
        self.name.write(w)?;
        if version >= 6 {
            self.topic_id.write(w)?;
        }
        w.error_code(self.error_code)?;
        if version >= 5 {
            self.error_message.write(w)?;
        }
        w.tags(&[])
    }
}
