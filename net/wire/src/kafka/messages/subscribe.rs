// @generated
//! Subscribe, versions 18. Made from `net/wire/generator/extensions.txt`.

use bytestring::ByteString;

use super::{ApiRequest, fetch::FetchTopic};
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer},
};

impl ApiRequest for SubscribeRequest {
    const KEY: Api = Api::Subscribe;
    type Response = SubscribeResponse;
}

pub type SubscribeResponse = super::FetchResponse;

#[derive(Clone, Debug, PartialEq)]
pub struct SubscribeRequest {
    pub isolation_level: i8,
    pub max_bytes: i32,
    pub credit_bytes: i32,
    pub topics: Vec<FetchTopic>,
    pub rack_id: ByteString,
}

impl Default for SubscribeRequest {
    fn default() -> Self {
        Self {
            isolation_level: Default::default(),
            max_bytes: i32::MAX,
            credit_bytes: Default::default(),
            topics: Default::default(),
            rack_id: Default::default(),
        }
    }
}

impl Wire for SubscribeRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            isolation_level: r.read()?,
            max_bytes: r.read()?,
            credit_bytes: r.read()?,
            topics: r.read()?,
            rack_id: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.isolation_level.write(w)?;
        self.max_bytes.write(w)?;
        self.credit_bytes.write(w)?;
        self.topics.write(w)?;
        self.rack_id.write(w)?;
        w.tags(&[])
    }
}
