//! Share partitions: which records of a partition a share group has locked, acknowledged or
//! archived.

pub mod dead_letters;
pub mod kept_jobs;
mod pages;
pub mod partition;
pub mod state;
