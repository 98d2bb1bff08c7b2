// @generated
//! InitProducerId, versions 0–5. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for InitProducerIdRequest {
    const KEY: Api = Api::InitProducerId;
    type Response = InitProducerIdResponse;
}

#[derive(Clone, Debug, PartialEq)]
pub struct InitProducerIdRequest {
    pub transactional_id: Option<ByteString>,
    pub transaction_timeout_ms: i32,
    /// From version 3.
    pub producer_id: i64,
    /// From version 3.
    pub producer_epoch: i16,
}

impl Default for InitProducerIdRequest {
    fn default() -> Self {
        Self {
            transactional_id: Some(ByteString::new()),
            transaction_timeout_ms: Default::default(),
            producer_id: -1,
            producer_epoch: -1,
        }
    }
}

impl Wire for InitProducerIdRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            transactional_id: r.read()?,
            transaction_timeout_ms: r.read()?,
            producer_id: if version >= 3 { r.read()? } else { -1 },
            producer_epoch: if version >= 3 { r.read()? } else { -1 },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.transactional_id.write(w)?;
        self.transaction_timeout_ms.write(w)?;
        if version >= 3 {
            self.producer_id.write(w)?;
        } else {
            absent("producer_id", self.producer_id == -1)?;
        }
        if version >= 3 {
            self.producer_epoch.write(w)?;
        } else {
            absent("producer_epoch", self.producer_epoch == -1)?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct InitProducerIdResponse {
    pub throttle_time_ms: i32,
    pub error_code: i16,
    pub producer_id: i64,
    pub producer_epoch: i16,
}

impl Default for InitProducerIdResponse {
    fn default() -> Self {
        Self {
            throttle_time_ms: Default::default(),
            error_code: Default::default(),
            producer_id: -1,
            producer_epoch: Default::default(),
        }
    }
}

impl Wire for InitProducerIdResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            throttle_time_ms: r.read()?,
            error_code: r.read()?,
            producer_id: r.read()?,
            producer_epoch: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.throttle_time_ms.write(w)?;
        w.error_code(self.error_code)?;
        self.producer_id.write(w)?;
        self.producer_epoch.write(w)?;
        w.tags(&[])
    }
}
