//! The registry's decisions, through its routes.

mod access;
mod changes;
mod compatibility;
mod limits;
mod printing;
mod records;
mod registry;
mod replicas;
mod routes;
