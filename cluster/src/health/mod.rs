//! Decides when a broker loses its partitions: [`Fencing`] on the quorum's leader, and [`Resignation`] on the broker
//! itself. Both judge by a [`Watch`](millrace_load::Watch), and add what [leases](crate::lease) require.
//!
//! [`PartitionHealth`] and [`ClusterProblem`] are what operators are told.

mod fencing;
mod partitions;
mod problems;
mod resignation;

pub use fencing::{Contact, Fencing};
pub use partitions::PartitionHealth;
pub use problems::ClusterProblem;
pub use resignation::{Resignation, Situation, can_resign};
