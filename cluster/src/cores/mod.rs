//! Which core of a node has which of its partitions. The node decides that alone.
//!
//! [`Homes`] places new replicas by the rule of `spread.rs`, on the cores that [`pins`] permits. [`balancer`] plans
//! the transfers of replicas that are placed already.

pub mod balancer;
mod homes;
mod load;
pub mod pins;
mod spread;

pub use homes::{Homes, Placement};
pub use load::{PartitionLoad, relief};
