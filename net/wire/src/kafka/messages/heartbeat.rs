// @generated
//! Heartbeat, versions 0–4. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for HeartbeatRequest {
    const KEY: Api = Api::Heartbeat;
    type Response = HeartbeatResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct HeartbeatRequest {
    pub group_id: ByteString,
    pub generation_id: i32,
    pub member_id: ByteString,
    /// From version 3.
    pub group_instance_id: Option<ByteString>,
}

impl Wire for HeartbeatRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            group_id: r.read()?,
            generation_id: r.read()?,
            member_id: r.read()?,
            group_instance_id: if version >= 3 { r.read()? } else { Default::default() },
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
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct HeartbeatResponse {
    /// From version 1.
    pub throttle_time_ms: i32,
    pub error_code: i16,
}

impl Wire for HeartbeatResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            throttle_time_ms: if version >= 1 { r.read()? } else { Default::default() },
            error_code: r.read()?,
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
        w.tags(&[])
    }
}
