// @generated
//! FindCoordinator, versions 0–6. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for FindCoordinatorRequest {
    const KEY: Api = Api::FindCoordinator;
    type Response = FindCoordinatorResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct FindCoordinatorRequest {
    /// Up to version 3.
    pub key: ByteString,
    /// From version 1.
    pub key_type: i8,
    /// From version 4.
    pub coordinator_keys: Vec<ByteString>,
}

impl Wire for FindCoordinatorRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            key: if version <= 3 { r.read()? } else { Default::default() },
            key_type: if version >= 1 { r.read()? } else { Default::default() },
            coordinator_keys: if version >= 4 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version <= 3 {
            self.key.write(w)?;
        } else {
            absent("key", self.key.is_empty())?;
        }
        if version >= 1 {
            self.key_type.write(w)?;
        } else {
            absent("key_type", self.key_type == 0)?;
        }
        if version >= 4 {
            self.coordinator_keys.write(w)?;
        } else {
            absent("coordinator_keys", self.coordinator_keys.is_empty())?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct FindCoordinatorResponse {
    /// From version 1.
    pub throttle_time_ms: i32,
    /// Up to version 3.
    pub error_code: i16,
    /// Versions 1–3.
    pub error_message: Option<ByteString>,
    /// Up to version 3.
    pub node_id: i32,
    /// Up to version 3.
    pub host: ByteString,
    /// Up to version 3.
    pub port: i32,
    /// From version 4.
    pub coordinators: Vec<Coordinator>,
}

impl Default for FindCoordinatorResponse {
    fn default() -> Self {
        Self {
            throttle_time_ms: Default::default(),
            error_code: Default::default(),
            error_message: Some(ByteString::new()),
            node_id: Default::default(),
            host: Default::default(),
            port: Default::default(),
            coordinators: Default::default(),
        }
    }
}

impl Wire for FindCoordinatorResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            throttle_time_ms: if version >= 1 { r.read()? } else { Default::default() },
            error_code: if version <= 3 { r.read()? } else { Default::default() },
            error_message: if (1..=3).contains(&version) {
                r.read()?
            } else {
                Some(ByteString::new())
            },
            node_id: if version <= 3 { r.read()? } else { Default::default() },
            host: if version <= 3 { r.read()? } else { Default::default() },
            port: if version <= 3 { r.read()? } else { Default::default() },
            coordinators: if version >= 4 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version >= 1 {
            self.throttle_time_ms.write(w)?;
        }
        if version <= 3 {
            w.error_code(self.error_code)?;
        } else {
            absent("error_code", self.error_code == 0)?;
        }
        if (1..=3).contains(&version) {
            self.error_message.write(w)?;
        }
        if version <= 3 {
            self.node_id.write(w)?;
        } else {
            absent("node_id", self.node_id == 0)?;
        }
        if version <= 3 {
            self.host.write(w)?;
        } else {
            absent("host", self.host.is_empty())?;
        }
        if version <= 3 {
            self.port.write(w)?;
        } else {
            absent("port", self.port == 0)?;
        }
        if version >= 4 {
            self.coordinators.write(w)?;
        } else {
            absent("coordinators", self.coordinators.is_empty())?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Coordinator {
    pub key: ByteString,
    pub node_id: i32,
    pub host: ByteString,
    pub port: i32,
    pub error_code: i16,
    pub error_message: Option<ByteString>,
}

impl Default for Coordinator {
    fn default() -> Self {
        Self {
            key: Default::default(),
            node_id: Default::default(),
            host: Default::default(),
            port: Default::default(),
            error_code: Default::default(),
            error_message: Some(ByteString::new()),
        }
    }
}

impl Wire for Coordinator {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            key: r.read()?,
            node_id: r.read()?,
            host: r.read()?,
            port: r.read()?,
            error_code: r.read()?,
            error_message: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.key.write(w)?;
        self.node_id.write(w)?;
        self.host.write(w)?;
        self.port.write(w)?;
        w.error_code(self.error_code)?;
        self.error_message.write(w)?;
        w.tags(&[])
    }
}
