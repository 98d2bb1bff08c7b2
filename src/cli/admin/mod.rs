//! What `millrace cluster` does with the nodes of a running cluster.

mod damage;
mod draining;
mod moves;
mod narrow;
mod node_health;
pub mod nodes;
pub(crate) mod placement;
mod reassignments;
pub mod replicas;
pub(crate) mod snapshot;
pub mod status;
mod survey;
pub mod upgrade;
