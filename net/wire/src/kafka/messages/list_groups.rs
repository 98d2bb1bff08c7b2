// @generated
//! ListGroups, versions 0–5. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for ListGroupsRequest {
    const KEY: Api = Api::ListGroups;
    type Response = ListGroupsResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct ListGroupsRequest {
    /// From version 4.
    pub states_filter: Vec<ByteString>,
    /// From version 5.
    pub types_filter: Vec<ByteString>,
}

impl Wire for ListGroupsRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            states_filter: if version >= 4 { r.read()? } else { Default::default() },
            types_filter: if version >= 5 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version >= 4 {
            self.states_filter.write(w)?;
        } else {
            absent("states_filter", self.states_filter.is_empty())?;
        }
        if version >= 5 {
            self.types_filter.write(w)?;
        } else {
            absent("types_filter", self.types_filter.is_empty())?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct ListGroupsResponse {
    /// From version 1.
    pub throttle_time_ms: i32,
    pub error_code: i16,
    pub groups: Vec<ListedGroup>,
}

impl Wire for ListGroupsResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            throttle_time_ms: if version >= 1 { r.read()? } else { Default::default() },
            error_code: r.read()?,
            groups: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version >= 1 {
            self.throttle_time_ms.write(w)?;
        }
        w.error_code(self.error_code)?;
        self.groups.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct ListedGroup {
    pub group_id: ByteString,
    pub protocol_type: ByteString,
    /// From version 4.
    pub group_state: ByteString,
    /// From version 5.
    pub group_type: ByteString,
}

impl Wire for ListedGroup {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            group_id: r.read()?,
            protocol_type: r.read()?,
            group_state: if version >= 4 { r.read()? } else { Default::default() },
            group_type: if version >= 5 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.group_id.write(w)?;
        self.protocol_type.write(w)?;
        if version >= 4 {
            self.group_state.write(w)?;
        }
        if version >= 5 {
            self.group_type.write(w)?;
        }
        w.tags(&[])
    }
}
