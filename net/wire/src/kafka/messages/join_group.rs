// @generated
//! JoinGroup, versions 0–9. Made from `net/wire/generator/messages.txt`.

use bytes::Bytes;
use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent, not_null},
};

impl ApiRequest for JoinGroupRequest {
    const KEY: Api = Api::JoinGroup;
    type Response = JoinGroupResponse;
}

#[derive(Clone, Debug, PartialEq)]
pub struct JoinGroupRequest {
    pub group_id: ByteString,
    pub session_timeout_ms: i32,
    /// From version 1.
    pub rebalance_timeout_ms: i32,
    pub member_id: ByteString,
    /// From version 5.
    pub group_instance_id: Option<ByteString>,
    pub protocol_type: ByteString,
    pub protocols: Vec<JoinGroupRequestProtocol>,
    /// From version 8.
    pub reason: Option<ByteString>,
}

impl Default for JoinGroupRequest {
    fn default() -> Self {
        Self {
            group_id: Default::default(),
            session_timeout_ms: Default::default(),
            rebalance_timeout_ms: -1,
            member_id: Default::default(),
            group_instance_id: Default::default(),
            protocol_type: Default::default(),
            protocols: Default::default(),
            reason: Default::default(),
        }
    }
}

impl Wire for JoinGroupRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            group_id: r.read()?,
            session_timeout_ms: r.read()?,
            rebalance_timeout_ms: if version >= 1 { r.read()? } else { -1 },
            member_id: r.read()?,
            group_instance_id: if version >= 5 { r.read()? } else { Default::default() },
            protocol_type: r.read()?,
            protocols: r.read()?,
            reason: if version >= 8 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.group_id.write(w)?;
        self.session_timeout_ms.write(w)?;
        if version >= 1 {
            self.rebalance_timeout_ms.write(w)?;
        }
        self.member_id.write(w)?;
        if version >= 5 {
            self.group_instance_id.write(w)?;
        } else {
            absent("group_instance_id", self.group_instance_id.is_none())?;
        }
        self.protocol_type.write(w)?;
        self.protocols.write(w)?;
        if version >= 8 {
            self.reason.write(w)?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct JoinGroupRequestProtocol {
    pub name: ByteString,
    pub metadata: Bytes,
}

impl Wire for JoinGroupRequestProtocol {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            name: r.read()?,
            metadata: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.name.write(w)?;
        self.metadata.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct JoinGroupResponse {
    /// From version 2.
    pub throttle_time_ms: i32,
    pub error_code: i16,
    pub generation_id: i32,
    /// From version 7.
    pub protocol_type: Option<ByteString>,
    pub protocol_name: Option<ByteString>,
    pub leader: ByteString,
    /// From version 9.
    pub skip_assignment: bool,
    pub member_id: ByteString,
    pub members: Vec<JoinGroupResponseMember>,
}

impl Default for JoinGroupResponse {
    fn default() -> Self {
        Self {
            throttle_time_ms: Default::default(),
            error_code: Default::default(),
            generation_id: -1,
            protocol_type: Default::default(),
            protocol_name: Some(ByteString::new()),
            leader: Default::default(),
            skip_assignment: Default::default(),
            member_id: Default::default(),
            members: Default::default(),
        }
    }
}

impl Wire for JoinGroupResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            throttle_time_ms: if version >= 2 { r.read()? } else { Default::default() },
            error_code: r.read()?,
            generation_id: r.read()?,
            protocol_type: if version >= 7 { r.read()? } else { Default::default() },
            protocol_name: if version >= 7 { r.read()? } else { Some(r.read()?) },
            leader: r.read()?,
            skip_assignment: if version >= 9 { r.read()? } else { Default::default() },
            member_id: r.read()?,
            members: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version >= 2 {
            self.throttle_time_ms.write(w)?;
        }
        w.error_code(self.error_code)?;
        self.generation_id.write(w)?;
        if version >= 7 {
            self.protocol_type.write(w)?;
        }
        not_null("protocol_name", version >= 7 || self.protocol_name.is_some())?;
        self.protocol_name.write(w)?;
        self.leader.write(w)?;
        if version >= 9 {
            self.skip_assignment.write(w)?;
        } else {
            absent("skip_assignment", !self.skip_assignment)?;
        }
        self.member_id.write(w)?;
        self.members.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct JoinGroupResponseMember {
    pub member_id: ByteString,
    /// From version 5.
    pub group_instance_id: Option<ByteString>,
    pub metadata: Bytes,
}

impl Wire for JoinGroupResponseMember {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            member_id: r.read()?,
            group_instance_id: if version >= 5 { r.read()? } else { Default::default() },
            metadata: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.member_id.write(w)?;
        if version >= 5 {
            self.group_instance_id.write(w)?;
        }
        self.metadata.write(w)?;
        w.tags(&[])
    }
}
