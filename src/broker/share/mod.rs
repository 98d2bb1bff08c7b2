//! Share partitions on the shards that lead them.

pub mod dead_letters;
pub mod partitions;
pub mod store;
