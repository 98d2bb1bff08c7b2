//! Containers for a shard's thread. They know nothing of logs or files.

pub mod cow_vec;
pub(crate) mod lru;
pub(crate) mod paged;
pub(crate) mod slab;
