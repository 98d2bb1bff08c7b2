//! The registry's decisions, through its routes.

mod access;
mod avro;
mod changes;
mod compatibility;
mod decoding;
mod identity;
mod limits;
mod parameters;
mod printing;
mod protobuf;
mod records;
mod registry;
mod replicas;
mod routes;
