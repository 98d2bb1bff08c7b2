//! Decides when a broker loses its partitions: [`Fencing`] on the quorum's leader, and [`Resignation`] on the broker
//! itself. Both judge by a [`Watch`](millrace_load::Watch), and add what [leases](crate::lease) require.
//!
//! [`PartitionHealth`] is what operators are told.

mod fencing;
mod partitions;
mod resignation;

pub use fencing::{Contact, Fencing};
pub use partitions::{PartitionCounts, PartitionHealth};
pub use resignation::{Resignation, Situation, can_resign};
