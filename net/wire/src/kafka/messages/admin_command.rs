// @generated
//! AdminCommand, versions 0. Made from `net/wire/generator/extensions.txt`.

use bytes::Bytes;
use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer},
};

impl ApiRequest for AdminCommandRequest {
    const KEY: Api = Api::AdminCommand;
    type Response = AdminCommandResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct AdminCommandRequest {
    pub name: ByteString,
    pub arguments: Bytes,
}

impl Wire for AdminCommandRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            name: r.read()?,
            arguments: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.name.write(w)?;
        self.arguments.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct AdminCommandResponse {
    pub error_code: i16,
    pub error_message: Option<ByteString>,
    pub is_passing: bool,
    pub result: Bytes,
}

impl Wire for AdminCommandResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            error_code: r.read()?,
            error_message: r.read()?,
            is_passing: r.read()?,
            result: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        w.error_code(self.error_code)?;
        self.error_message.write(w)?;
        self.is_passing.write(w)?;
        self.result.write(w)?;
        w.tags(&[])
    }
}
