// @generated
//! ListTransactions, versions 0–2. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for ListTransactionsRequest {
    const KEY: Api = Api::ListTransactions;
    type Response = ListTransactionsResponse;
}

#[derive(Clone, Debug, PartialEq)]
pub struct ListTransactionsRequest {
    pub state_filters: Vec<ByteString>,
    pub producer_id_filters: Vec<i64>,
    /// From version 1.
    pub duration_filter: i64,
    /// From version 2.
    pub transactional_id_pattern: Option<ByteString>,
}

impl Default for ListTransactionsRequest {
    fn default() -> Self {
        Self {
            state_filters: Default::default(),
            producer_id_filters: Default::default(),
            duration_filter: -1,
            transactional_id_pattern: Default::default(),
        }
    }
}

impl Wire for ListTransactionsRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            state_filters: r.read()?,
            producer_id_filters: r.read()?,
            duration_filter: if version >= 1 { r.read()? } else { -1 },
            transactional_id_pattern: if version >= 2 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.state_filters.write(w)?;
        self.producer_id_filters.write(w)?;
        if version >= 1 {
            self.duration_filter.write(w)?;
        } else {
            absent("duration_filter", self.duration_filter == -1)?;
        }
        if version >= 2 {
            self.transactional_id_pattern.write(w)?;
        } else {
            absent("transactional_id_pattern", self.transactional_id_pattern.is_none())?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct ListTransactionsResponse {
    pub throttle_time_ms: i32,
    pub error_code: i16,
    pub unknown_state_filters: Vec<ByteString>,
    pub transaction_states: Vec<TransactionState>,
}

impl Wire for ListTransactionsResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            throttle_time_ms: r.read()?,
            error_code: r.read()?,
            unknown_state_filters: r.read()?,
            transaction_states: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.throttle_time_ms.write(w)?;
        w.error_code(self.error_code)?;
        self.unknown_state_filters.write(w)?;
        self.transaction_states.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TransactionState {
    pub transactional_id: ByteString,
    pub producer_id: i64,
    pub transaction_state: ByteString,
}

impl Wire for TransactionState {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            transactional_id: r.read()?,
            producer_id: r.read()?,
            transaction_state: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.transactional_id.write(w)?;
        self.producer_id.write(w)?;
        self.transaction_state.write(w)?;
        w.tags(&[])
    }
}
