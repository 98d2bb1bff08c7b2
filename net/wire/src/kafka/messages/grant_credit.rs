// @generated
//! GrantCredit, versions 0. Made from `net/wire/generator/extensions.txt`.

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer},
};

impl ApiRequest for GrantCreditRequest {
    const KEY: Api = Api::GrantCredit;
    type Response = GrantCreditResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct GrantCreditRequest {
    pub credit_bytes: i32,
}

impl Wire for GrantCreditRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            credit_bytes: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.credit_bytes.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct GrantCreditResponse {
    pub error_code: i16,
    pub credit_bytes: i32,
}

impl Wire for GrantCreditResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            error_code: r.read()?,
            credit_bytes: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        w.error_code(self.error_code)?;
        self.credit_bytes.write(w)?;
        w.tags(&[])
    }
}
