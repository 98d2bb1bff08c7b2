//! Reading partitions for clients: the [`reads`] of a fetch, and the [`times`] of compressed records.

pub mod reads;
pub mod times;
