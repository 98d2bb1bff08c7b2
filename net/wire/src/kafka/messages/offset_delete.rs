// @generated
//! OffsetDelete, versions 0. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer},
};

impl ApiRequest for OffsetDeleteRequest {
    const KEY: Api = Api::OffsetDelete;
    type Response = OffsetDeleteResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct OffsetDeleteRequest {
    pub group_id: ByteString,
    pub topics: Vec<OffsetDeleteRequestTopic>,
}

impl Wire for OffsetDeleteRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            group_id: r.read()?,
            topics: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.group_id.write(w)?;
        self.topics.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct OffsetDeleteRequestTopic {
    pub name: ByteString,
    pub partitions: Vec<OffsetDeleteRequestPartition>,
}

impl Wire for OffsetDeleteRequestTopic {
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

#[derive(Clone, Debug, PartialEq, Default)]
pub struct OffsetDeleteRequestPartition {
    pub partition_index: i32,
}

impl Wire for OffsetDeleteRequestPartition {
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

#[derive(Clone, Debug, PartialEq, Default)]
pub struct OffsetDeleteResponse {
    pub error_code: i16,
    pub throttle_time_ms: i32,
    pub topics: Vec<OffsetDeleteResponseTopic>,
}

impl Wire for OffsetDeleteResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            error_code: r.read()?,
            throttle_time_ms: r.read()?,
            topics: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        w.error_code(self.error_code)?;
        self.throttle_time_ms.write(w)?;
        self.topics.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct OffsetDeleteResponseTopic {
    pub name: ByteString,
    pub partitions: Vec<OffsetDeleteResponsePartition>,
}

impl Wire for OffsetDeleteResponseTopic {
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

#[derive(Clone, Debug, PartialEq, Default)]
pub struct OffsetDeleteResponsePartition {
    pub partition_index: i32,
    pub error_code: i16,
}

impl Wire for OffsetDeleteResponsePartition {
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
