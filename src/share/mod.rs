//! Share partitions on the shards that lead them.
