//! The registry's decisions, through its routes.

mod access;
mod avro;
mod avro_properties;
mod changes;
mod compatibility;
mod decoding;
mod identity;
mod json_properties;
mod json_schema;
mod limits;
mod parameters;
mod printing;
mod protobuf;
mod random_json;
mod records;
mod registry;
mod replicas;
mod routes;
mod seeds;
