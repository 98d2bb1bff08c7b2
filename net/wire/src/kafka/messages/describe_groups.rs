// @generated
//! DescribeGroups, versions 0–6. Made from `net/wire/generator/messages.txt`.

use bytes::Bytes;
use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for DescribeGroupsRequest {
    const KEY: Api = Api::DescribeGroups;
    type Response = DescribeGroupsResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DescribeGroupsRequest {
    pub groups: Vec<ByteString>,
    /// From version 3.
    pub include_authorized_operations: bool,
}

impl Wire for DescribeGroupsRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            groups: r.read()?,
            include_authorized_operations: if version >= 3 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.groups.write(w)?;
        if version >= 3 {
            self.include_authorized_operations.write(w)?;
        } else {
            absent("include_authorized_operations", !self.include_authorized_operations)?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DescribeGroupsResponse {
    /// From version 1.
    pub throttle_time_ms: i32,
    pub groups: Vec<DescribedGroup>,
}

impl Wire for DescribeGroupsResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            throttle_time_ms: if version >= 1 { r.read()? } else { Default::default() },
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
        self.groups.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribedGroup {
    pub error_code: i16,
    /// From version 6.
    pub error_message: Option<ByteString>,
    pub group_id: ByteString,
    pub group_state: ByteString,
    pub protocol_type: ByteString,
    pub protocol_data: ByteString,
    pub members: Vec<DescribedGroupMember>,
    /// From version 3.
    pub authorized_operations: i32,
}

impl Default for DescribedGroup {
    fn default() -> Self {
        Self {
            error_code: Default::default(),
            error_message: Default::default(),
            group_id: Default::default(),
            group_state: Default::default(),
            protocol_type: Default::default(),
            protocol_data: Default::default(),
            members: Default::default(),
            authorized_operations: i32::MIN,
        }
    }
}

impl Wire for DescribedGroup {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            error_code: r.read()?,
            error_message: if version >= 6 { r.read()? } else { Default::default() },
            group_id: r.read()?,
            group_state: r.read()?,
            protocol_type: r.read()?,
            protocol_data: r.read()?,
            members: r.read()?,
            authorized_operations: if version >= 3 { r.read()? } else { i32::MIN },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        w.error_code(self.error_code)?;
        if version >= 6 {
            self.error_message.write(w)?;
        } else {
            absent("error_message", self.error_message.is_none())?;
        }
        self.group_id.write(w)?;
        self.group_state.write(w)?;
        self.protocol_type.write(w)?;
        self.protocol_data.write(w)?;
        self.members.write(w)?;
        if version >= 3 {
            self.authorized_operations.write(w)?;
        } else {
            absent("authorized_operations", self.authorized_operations == i32::MIN)?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DescribedGroupMember {
    pub member_id: ByteString,
    /// From version 4.
    pub group_instance_id: Option<ByteString>,
    pub client_id: ByteString,
    pub client_host: ByteString,
    pub member_metadata: Bytes,
    pub member_assignment: Bytes,
}

impl Wire for DescribedGroupMember {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            member_id: r.read()?,
            group_instance_id: if version >= 4 { r.read()? } else { Default::default() },
            client_id: r.read()?,
            client_host: r.read()?,
            member_metadata: r.read()?,
            member_assignment: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.member_id.write(w)?;
        if version >= 4 {
            self.group_instance_id.write(w)?;
        }
        self.client_id.write(w)?;
        self.client_host.write(w)?;
        self.member_metadata.write(w)?;
        self.member_assignment.write(w)?;
        w.tags(&[])
    }
}
