//! What `millrace cluster` does with the nodes of a running cluster.

mod damage;
mod limits;
mod moves;
pub mod nodes;
pub mod replicas;
mod snapshot;
pub mod status;
pub mod upgrade;
