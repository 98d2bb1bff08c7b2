// @generated
//! LeaveGroup, versions 0–5. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for LeaveGroupRequest {
    const KEY: Api = Api::LeaveGroup;
    type Response = LeaveGroupResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct LeaveGroupRequest {
    pub group_id: ByteString,
    /// Up to version 2.
    pub member_id: ByteString,
    /// From version 3.
    pub members: Vec<MemberIdentity>,
}

impl Wire for LeaveGroupRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            group_id: r.read()?,
            member_id: if version <= 2 { r.read()? } else { Default::default() },
            members: if version >= 3 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.group_id.write(w)?;
        if version <= 2 {
            self.member_id.write(w)?;
        } else {
            absent("member_id", self.member_id.is_empty())?;
        }
        if version >= 3 {
            self.members.write(w)?;
        } else {
            absent("members", self.members.is_empty())?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct MemberIdentity {
    pub member_id: ByteString,
    pub group_instance_id: Option<ByteString>,
    /// From version 5.
    pub reason: Option<ByteString>,
}

impl Wire for MemberIdentity {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            member_id: r.read()?,
            group_instance_id: r.read()?,
            reason: if version >= 5 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.member_id.write(w)?;
        self.group_instance_id.write(w)?;
        if version >= 5 {
            self.reason.write(w)?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct LeaveGroupResponse {
    /// From version 1.
    pub throttle_time_ms: i32,
    pub error_code: i16,
    /// From version 3.
    pub members: Vec<MemberResponse>,
}

impl Wire for LeaveGroupResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            throttle_time_ms: if version >= 1 { r.read()? } else { Default::default() },
            error_code: r.read()?,
            members: if version >= 3 { r.read()? } else { Default::default() },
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
        if version >= 3 {
            self.members.write(w)?;
        } else {
            absent("members", self.members.is_empty())?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct MemberResponse {
    pub member_id: ByteString,
    pub group_instance_id: Option<ByteString>,
    pub error_code: i16,
}

impl Default for MemberResponse {
    fn default() -> Self {
        Self {
            member_id: Default::default(),
            group_instance_id: Some(ByteString::new()),
            error_code: Default::default(),
        }
    }
}

impl Wire for MemberResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            member_id: r.read()?,
            group_instance_id: r.read()?,
            error_code: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.member_id.write(w)?;
        self.group_instance_id.write(w)?;
        w.error_code(self.error_code)?;
        w.tags(&[])
    }
}
