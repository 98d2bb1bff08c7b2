//! Limits on clients: memory for requests ([`request_memory`]), responses ([`response_memory`],
//! [`long_responses`]) and decompression ([`unpacking_memory`]), connections
//! ([`connection_counts`]), rates ([`buckets`]) and a shard's time (`rounds`, `append_window`).

pub(crate) mod append_window;
pub mod buckets;
pub mod connection_counts;
pub(crate) mod long_responses;
pub(crate) mod request_memory;
pub(crate) mod response_memory;
pub(crate) mod rounds;
pub(crate) mod unpacking_memory;
pub(crate) mod waiting;
