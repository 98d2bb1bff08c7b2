//! Writes the keys and values of records as JSON, for `millrace consume` and the console. It does no
//! I/O.
//!
//! [`Framed`] finds the id of a value's type: a schema in a Confluent-compatible registry, or an rkyv
//! layout. [`load`] turns the registry's responses into a [`Decoder`], which a [`Cache`] keeps.
//!
//! Schemas and records are untrusted, and a panic or stack overflow ends the broker. A schema is
//! therefore measured against [`limits`] before it is parsed. No address in a schema or record is
//! followed.
//!
//! The schema registry reads schemas with [`avro`] and [`ordered_json`], too.

pub mod avro;
mod cache;
mod decoder;
mod error;
mod frame;
mod json;
mod json_schema;
pub mod limits;
pub mod ordered_json;
mod protobuf;
mod registry;
mod subject;

pub use self::protobuf::{Tokens as ProtobufTokens, built_in_file, measure_descriptor};
pub use self::{
    cache::{Cache, Loaded},
    decoder::{Decoder, ValueType},
    error::{ParseError, SchemaError, ValueError},
    frame::{Framed, KeyOrValue, SchemaId, TypeId},
    registry::load,
    subject::Subject,
};
