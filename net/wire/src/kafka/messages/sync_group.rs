// @generated
//! SyncGroup, versions 0–5. Made from `net/wire/generator/messages.txt`.

use bytes::Bytes;
use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for SyncGroupRequest {
    const KEY: Api = Api::SyncGroup;
    type Response = SyncGroupResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct SyncGroupRequest {
    pub group_id: ByteString,
    pub generation_id: i32,
    pub member_id: ByteString,
    /// From version 3.
    pub group_instance_id: Option<ByteString>,
    /// From version 5.
    pub protocol_type: Option<ByteString>,
    /// From version 5.
    pub protocol_name: Option<ByteString>,
    pub assignments: Vec<SyncGroupRequestAssignment>,
}

impl Wire for SyncGroupRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            group_id: r.read()?,
            generation_id: r.read()?,
            member_id: r.read()?,
            group_instance_id: if version >= 3 { r.read()? } else { Default::default() },
            protocol_type: if version >= 5 { r.read()? } else { Default::default() },
            protocol_name: if version >= 5 { r.read()? } else { Default::default() },
            assignments: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.group_id.write(w)?;
        self.generation_id.write(w)?;
        self.member_id.write(w)?;
        if version >= 3 {
            self.group_instance_id.write(w)?;
        } else {
            absent("group_instance_id", self.group_instance_id.is_none())?;
        }
        if version >= 5 {
            self.protocol_type.write(w)?;
        }
        if version >= 5 {
            self.protocol_name.write(w)?;
        }
        self.assignments.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct SyncGroupRequestAssignment {
    pub member_id: ByteString,
    pub assignment: Bytes,
}

impl Wire for SyncGroupRequestAssignment {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            member_id: r.read()?,
            assignment: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.member_id.write(w)?;
        self.assignment.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct SyncGroupResponse {
    /// From version 1.
    pub throttle_time_ms: i32,
    pub error_code: i16,
    /// From version 5.
    pub protocol_type: Option<ByteString>,
    /// From version 5.
    pub protocol_name: Option<ByteString>,
    pub assignment: Bytes,
}

impl Wire for SyncGroupResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            throttle_time_ms: if version >= 1 { r.read()? } else { Default::default() },
            error_code: r.read()?,
            protocol_type: if version >= 5 { r.read()? } else { Default::default() },
            protocol_name: if version >= 5 { r.read()? } else { Default::default() },
            assignment: r.read()?,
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
        if version >= 5 {
            self.protocol_type.write(w)?;
        }
        if version >= 5 {
            self.protocol_name.write(w)?;
        }
        self.assignment.write(w)?;
        w.tags(&[])
    }
}
