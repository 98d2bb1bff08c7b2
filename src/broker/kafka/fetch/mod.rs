//! Reading partitions for clients: the [`reads`] of a fetch, the `watch` and `table` that a connection
//! keeps between its fetches, the `feed`s of a subscription, a partition's part of a [`response`] to
//! either, and the [`times`] of compressed records.

mod appetite;
pub(crate) mod feed;
mod read_order;
pub mod reads;
pub mod response;
pub(crate) mod table;
pub(crate) mod times;
pub(crate) mod watch;
