// @generated
//! CreateDelegationToken, versions 1–3. Made from `net/wire/generator/messages.txt`.

use bytes::Bytes;
use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for CreateDelegationTokenRequest {
    const KEY: Api = Api::CreateDelegationToken;
    type Response = CreateDelegationTokenResponse;
}

#[derive(Clone, Debug, PartialEq)]
pub struct CreateDelegationTokenRequest {
    /// From version 3.
    pub owner_principal_type: Option<ByteString>,
    /// From version 3.
    pub owner_principal_name: Option<ByteString>,
    pub renewers: Vec<CreatableRenewers>,
    pub max_lifetime_ms: i64,
}

impl Default for CreateDelegationTokenRequest {
    fn default() -> Self {
        Self {
            owner_principal_type: Some(ByteString::new()),
            owner_principal_name: Some(ByteString::new()),
            renewers: Default::default(),
            max_lifetime_ms: Default::default(),
        }
    }
}

impl Wire for CreateDelegationTokenRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            owner_principal_type: if version >= 3 {
                r.read()?
            } else {
                Some(ByteString::new())
            },
            owner_principal_name: if version >= 3 {
                r.read()?
            } else {
                Some(ByteString::new())
            },
            renewers: r.read()?,
            max_lifetime_ms: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version >= 3 {
            self.owner_principal_type.write(w)?;
        } else {
            absent(
                "owner_principal_type",
                self.owner_principal_type.as_ref().is_some_and(ByteString::is_empty),
            )?;
        }
        if version >= 3 {
            self.owner_principal_name.write(w)?;
        } else {
            absent(
                "owner_principal_name",
                self.owner_principal_name.as_ref().is_some_and(ByteString::is_empty),
            )?;
        }
        self.renewers.write(w)?;
        self.max_lifetime_ms.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct CreatableRenewers {
    pub principal_type: ByteString,
    pub principal_name: ByteString,
}

impl Wire for CreatableRenewers {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            principal_type: r.read()?,
            principal_name: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.principal_type.write(w)?;
        self.principal_name.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct CreateDelegationTokenResponse {
    pub error_code: i16,
    pub principal_type: ByteString,
    pub principal_name: ByteString,
    /// From version 3.
    pub token_requester_principal_type: ByteString,
    /// From version 3.
    pub token_requester_principal_name: ByteString,
    pub issue_timestamp_ms: i64,
    pub expiry_timestamp_ms: i64,
    pub max_timestamp_ms: i64,
    pub token_id: ByteString,
    pub hmac: Bytes,
    pub throttle_time_ms: i32,
}

impl Wire for CreateDelegationTokenResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            error_code: r.read()?,
            principal_type: r.read()?,
            principal_name: r.read()?,
            token_requester_principal_type: if version >= 3 { r.read()? } else { Default::default() },
            token_requester_principal_name: if version >= 3 { r.read()? } else { Default::default() },
            issue_timestamp_ms: r.read()?,
            expiry_timestamp_ms: r.read()?,
            max_timestamp_ms: r.read()?,
            token_id: r.read()?,
            hmac: r.read()?,
            throttle_time_ms: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        w.error_code(self.error_code)?;
        self.principal_type.write(w)?;
        self.principal_name.write(w)?;
        if version >= 3 {
            self.token_requester_principal_type.write(w)?;
        } else {
            absent(
                "token_requester_principal_type",
                self.token_requester_principal_type.is_empty(),
            )?;
        }
        if version >= 3 {
            self.token_requester_principal_name.write(w)?;
        } else {
            absent(
                "token_requester_principal_name",
                self.token_requester_principal_name.is_empty(),
            )?;
        }
        self.issue_timestamp_ms.write(w)?;
        self.expiry_timestamp_ms.write(w)?;
        self.max_timestamp_ms.write(w)?;
        self.token_id.write(w)?;
        self.hmac.write(w)?;
        self.throttle_time_ms.write(w)?;
        w.tags(&[])
    }
}
