// @generated
//! AddPartitionsToTxn, versions 0–3. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer},
};

impl ApiRequest for AddPartitionsToTxnRequest {
    const KEY: Api = Api::AddPartitionsToTxn;
    type Response = AddPartitionsToTxnResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct AddPartitionsToTxnRequest {
    pub transactional_id: ByteString,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub topics: Vec<AddPartitionsToTxnTopic>,
}

impl Wire for AddPartitionsToTxnRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            transactional_id: r.read()?,
            producer_id: r.read()?,
            producer_epoch: r.read()?,
            topics: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.transactional_id.write(w)?;
        self.producer_id.write(w)?;
        self.producer_epoch.write(w)?;
        self.topics.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct AddPartitionsToTxnTopic {
    pub name: ByteString,
    pub partitions: Vec<i32>,
}

impl Wire for AddPartitionsToTxnTopic {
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
pub struct AddPartitionsToTxnResponse {
    pub throttle_time_ms: i32,
    pub results: Vec<AddPartitionsToTxnTopicResult>,
}

impl Wire for AddPartitionsToTxnResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            throttle_time_ms: r.read()?,
            results: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.throttle_time_ms.write(w)?;
        self.results.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct AddPartitionsToTxnTopicResult {
    pub name: ByteString,
    pub results_by_partition: Vec<AddPartitionsToTxnPartitionResult>,
}

impl Wire for AddPartitionsToTxnTopicResult {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            name: r.read()?,
            results_by_partition: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.name.write(w)?;
        self.results_by_partition.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct AddPartitionsToTxnPartitionResult {
    pub partition_index: i32,
    pub partition_error_code: i16,
}

impl Wire for AddPartitionsToTxnPartitionResult {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            partition_index: r.read()?,
            partition_error_code: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.partition_index.write(w)?;
        self.partition_error_code.write(w)?;
        w.tags(&[])
    }
}
