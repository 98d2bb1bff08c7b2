//! The registry's decisions, through its routes.

mod access;
mod avro;
mod changes;
mod compatibility;
mod identity;
mod limits;
mod parameters;
mod printing;
mod records;
mod registry;
mod replicas;
mod routes;
