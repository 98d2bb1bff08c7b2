//! Tells light flows from those that write in bulk.
//!
//! A [fair queue](crate::FairQueue) puts a light flow first, but the flow still waits until the resource has room, and a
//! resource that is full of large batches seldom has. So each resource keeps a small reserve for light flows.
//!
//! A flow is *light* while little of its work is *outstanding*: accepted by the resource, and not completed. That is
//! how FQ-CoDel finds sparse flows (RFC 8290). A limit on a flow's rate was rejected, because on a slow resource
//! every flow has a low rate. A limit on the size of a request was rejected, because bulk can come in small batches.

/// One batch of Kafka's Java producer, 16 KiB by default, and some small ones.
pub const LIGHT_BYTES: u64 = 24 << 10;

/// Whether a flow may use a resource's reserve. `outstanding_bytes` includes the work that asks.
#[must_use]
pub const fn is_light(outstanding_bytes: u64) -> bool {
    outstanding_bytes <= LIGHT_BYTES
}
