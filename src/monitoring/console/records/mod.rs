//! Records of any partition: pages, the live tail, search and hot keys.
//!
//! The node that serves a route ([`pages`], [`search`], [`one_partition`], [`hot_keys`](mod@hot_keys)) asks each
//! leader's node ([`selection`]) and merges the responses. The leader's node does the work ([`leader`],
//! [`reading`]), so only records that may be shown cross the network, however large their batches
//! are. There a shard copies batches, and a thread of low priority decompresses and searches them
//! ([`readers`](super::readers)). It decodes keys and values with the types that [`lookups`] has
//! loaded.

mod hot_keys;
mod key_steps;
mod leader;
mod lookups;
mod one_partition;
mod pages;
mod reading;
mod search;
mod selection;
mod shown;

pub(super) use self::{hot_keys::hot_keys, leader::respond, one_partition::read, pages::browse, search::search};
