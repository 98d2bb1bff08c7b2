// @generated
//! EndTxn, versions 0–5. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer},
};

impl ApiRequest for EndTxnRequest {
    const KEY: Api = Api::EndTxn;
    type Response = EndTxnResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct EndTxnRequest {
    pub transactional_id: ByteString,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub committed: bool,
}

impl Wire for EndTxnRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            transactional_id: r.read()?,
            producer_id: r.read()?,
            producer_epoch: r.read()?,
            committed: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.transactional_id.write(w)?;
        self.producer_id.write(w)?;
        self.producer_epoch.write(w)?;
        self.committed.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct EndTxnResponse {
    pub throttle_time_ms: i32,
    pub error_code: i16,
    /// From version 5.
    pub producer_id: i64,
    /// From version 5.
    pub producer_epoch: i16,
}

impl Default for EndTxnResponse {
    fn default() -> Self {
        Self {
            throttle_time_ms: Default::default(),
            error_code: Default::default(),
            producer_id: -1,
            producer_epoch: -1,
        }
    }
}

impl Wire for EndTxnResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            throttle_time_ms: r.read()?,
            error_code: r.read()?,
            producer_id: if version >= 5 { r.read()? } else { -1 },
            producer_epoch: if version >= 5 { r.read()? } else { -1 },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.throttle_time_ms.write(w)?;
        w.error_code(self.error_code)?;
        if version >= 5 {
            self.producer_id.write(w)?;
        }
        if version >= 5 {
            self.producer_epoch.write(w)?;
        }
        w.tags(&[])
    }
}
