// @generated
//! DescribeTransactions, versions 0. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer},
};

impl ApiRequest for DescribeTransactionsRequest {
    const KEY: Api = Api::DescribeTransactions;
    type Response = DescribeTransactionsResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DescribeTransactionsRequest {
    pub transactional_ids: Vec<ByteString>,
}

impl Wire for DescribeTransactionsRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            transactional_ids: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.transactional_ids.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DescribeTransactionsResponse {
    pub throttle_time_ms: i32,
    pub transaction_states: Vec<TransactionState>,
}

impl Wire for DescribeTransactionsResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            throttle_time_ms: r.read()?,
            transaction_states: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.throttle_time_ms.write(w)?;
        self.transaction_states.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TransactionState {
    pub error_code: i16,
    pub transactional_id: ByteString,
    pub transaction_state: ByteString,
    pub transaction_timeout_ms: i32,
    pub transaction_start_time_ms: i64,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub topics: Vec<TopicData>,
}

impl Wire for TransactionState {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            error_code: r.read()?,
            transactional_id: r.read()?,
            transaction_state: r.read()?,
            transaction_timeout_ms: r.read()?,
            transaction_start_time_ms: r.read()?,
            producer_id: r.read()?,
            producer_epoch: r.read()?,
            topics: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        w.error_code(self.error_code)?;
        self.transactional_id.write(w)?;
        self.transaction_state.write(w)?;
        self.transaction_timeout_ms.write(w)?;
        self.transaction_start_time_ms.write(w)?;
        self.producer_id.write(w)?;
        self.producer_epoch.write(w)?;
        self.topics.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TopicData {
    pub topic: ByteString,
    pub partitions: Vec<i32>,
}

impl Wire for TopicData {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            topic: r.read()?,
            partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.topic.write(w)?;
        self.partitions.write(w)?;
        w.tags(&[])
    }
}
