// @generated
//! DeleteGroups, versions 0–3. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer},
};

impl ApiRequest for DeleteGroupsRequest {
    const KEY: Api = Api::DeleteGroups;
    type Response = DeleteGroupsResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DeleteGroupsRequest {
    pub groups_names: Vec<ByteString>,
}

impl Wire for DeleteGroupsRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            groups_names: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.groups_names.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DeleteGroupsResponse {
    pub throttle_time_ms: i32,
    pub results: Vec<DeletableGroupResult>,
}

impl Wire for DeleteGroupsResponse {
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
pub struct DeletableGroupResult {
    pub group_id: ByteString,
    pub error_code: i16,
    /// From version 3.
    pub error_message: Option<ByteString>,
}

impl Wire for DeletableGroupResult {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            group_id: r.read()?,
            error_code: r.read()?,
            error_message: if version >= 3 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.group_id.write(w)?;
        w.error_code(self.error_code)?;
        if version >= 3 {
            self.error_message.write(w)?;
        }
        w.tags(&[])
    }
}
