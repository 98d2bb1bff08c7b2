// @generated
//! ExpireDelegationToken, versions 1–2. Made from `net/wire/generator/messages.txt`.

use bytes::Bytes;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer},
};

impl ApiRequest for ExpireDelegationTokenRequest {
    const KEY: Api = Api::ExpireDelegationToken;
    type Response = ExpireDelegationTokenResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct ExpireDelegationTokenRequest {
    pub hmac: Bytes,
    pub expiry_time_period_ms: i64,
}

impl Wire for ExpireDelegationTokenRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            hmac: r.read()?,
            expiry_time_period_ms: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.hmac.write(w)?;
        self.expiry_time_period_ms.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct ExpireDelegationTokenResponse {
    pub error_code: i16,
    pub expiry_timestamp_ms: i64,
    pub throttle_time_ms: i32,
}

impl Wire for ExpireDelegationTokenResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            error_code: r.read()?,
            expiry_timestamp_ms: r.read()?,
            throttle_time_ms: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        w.error_code(self.error_code)?;
        self.expiry_timestamp_ms.write(w)?;
        self.throttle_time_ms.write(w)?;
        w.tags(&[])
    }
}
