// @generated
//! DescribeDelegationToken, versions 1–3. Made from `net/wire/generator/messages.txt`.

use bytes::Bytes;
use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for DescribeDelegationTokenRequest {
    const KEY: Api = Api::DescribeDelegationToken;
    type Response = DescribeDelegationTokenResponse;
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribeDelegationTokenRequest {
    pub owners: Option<Vec<DescribeDelegationTokenOwner>>,
}

impl Default for DescribeDelegationTokenRequest {
    fn default() -> Self {
        Self {
            owners: Some(Vec::new()),
        }
    }
}

impl Wire for DescribeDelegationTokenRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self { owners: r.read()? };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.owners.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DescribeDelegationTokenOwner {
    pub principal_type: ByteString,
    pub principal_name: ByteString,
}

impl Wire for DescribeDelegationTokenOwner {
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
pub struct DescribeDelegationTokenResponse {
    pub error_code: i16,
    pub tokens: Vec<DescribedDelegationToken>,
    pub throttle_time_ms: i32,
}

impl Wire for DescribeDelegationTokenResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            error_code: r.read()?,
            tokens: r.read()?,
            throttle_time_ms: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        w.error_code(self.error_code)?;
        self.tokens.write(w)?;
        self.throttle_time_ms.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DescribedDelegationToken {
    pub principal_type: ByteString,
    pub principal_name: ByteString,
    /// From version 3.
    pub token_requester_principal_type: ByteString,
    /// From version 3.
    pub token_requester_principal_name: ByteString,
    pub issue_timestamp: i64,
    pub expiry_timestamp: i64,
    pub max_timestamp: i64,
    pub token_id: ByteString,
    pub hmac: Bytes,
    pub renewers: Vec<DescribedDelegationTokenRenewer>,
}

impl Wire for DescribedDelegationToken {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            principal_type: r.read()?,
            principal_name: r.read()?,
            token_requester_principal_type: if version >= 3 { r.read()? } else { Default::default() },
            token_requester_principal_name: if version >= 3 { r.read()? } else { Default::default() },
            issue_timestamp: r.read()?,
            expiry_timestamp: r.read()?,
            max_timestamp: r.read()?,
            token_id: r.read()?,
            hmac: r.read()?,
            renewers: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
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
        self.issue_timestamp.write(w)?;
        self.expiry_timestamp.write(w)?;
        self.max_timestamp.write(w)?;
        self.token_id.write(w)?;
        self.hmac.write(w)?;
        self.renewers.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DescribedDelegationTokenRenewer {
    pub principal_type: ByteString,
    pub principal_name: ByteString,
}

impl Wire for DescribedDelegationTokenRenewer {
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
