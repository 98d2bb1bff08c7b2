//! Share partitions: which records of a partition a share group has locked, acknowledged or
//! archived.

pub mod dead_letters;
mod pages;
pub mod partition;
pub mod state;
