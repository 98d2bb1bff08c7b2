//! Records of any partition: pages, the live tail and search.
//!
//! The node that serves a route ([`pages`], [`search`], [`one_partition`]) asks each leader's node
//! once ([`selection`]) and merges the responses. The leader's node does the work ([`leader`],
//! [`reading`]), so only records that may be shown cross the network, however large their batches
//! are. There a shard copies batches, and a thread of low priority decompresses and searches them
//! ([`readers`](super::readers)). It decodes keys and values with the types that [`lookups`] has
//! loaded.

mod leader;
mod lookups;
mod one_partition;
mod pages;
mod reading;
mod search;
mod selection;
mod shown;

pub(super) use self::{leader::respond, one_partition::read, pages::browse, search::search};
