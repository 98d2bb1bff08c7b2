//! Writes the keys and values of records as JSON, for `millrace consume` and the console, and encodes
//! that JSON again for `millrace produce`. It does no I/O.
//!
//! [`Framed`] finds the id of a value's type: a schema in a Confluent-compatible registry, or an rkyv
//! layout. [`load`] turns the registry's responses into a [`Decoder`], which a [`Cache`] keeps.
//! [`load_encoder`] turns them into an [`Encoder`].
//!
//! Schemas and records are untrusted, and a panic or stack overflow ends the broker. A schema is
//! therefore measured against [`limits`] before it is parsed. No address in a schema or record is
//! followed.
//!
//! The schema registry reads schemas with [`avro`], [`json_schema`] and [`ordered_json`], too.

pub mod avro;
mod cache;
mod decoder;
mod encoder;
mod error;
mod frame;
mod json;
pub mod json_schema;
pub mod limits;
mod misfit;
pub mod ordered_json;
mod protobuf;
mod registry;
mod subject;

pub use self::protobuf::{Tokens as ProtobufTokens, built_in_file, load_protobuf_text, measure_descriptor};
pub use self::{
    cache::{Cache, Loaded},
    decoder::{Decoder, ValueType},
    encoder::{EncodeError, Encoded, Encoder},
    error::{ParseError, SchemaError, ValueError},
    frame::{Framed, KeyOrValue, SchemaId, TypeId},
    misfit::{Misfit, Problem},
    registry::{load, load_encoder},
    subject::Subject,
};
