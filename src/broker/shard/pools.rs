//! The limits and rates that the shards of a node share. The size of each is given where it is
//! used.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64},
};

use millrace_engine::{log::SharedClockSteps, pacer::SharedRate, pool::Pool};

use super::decompression::DecompressionMemory;

/// One pool or rate for each limit of the node.
#[derive(Debug)]
pub struct Pools {
    /// Memory of requests, for each class of sizes.
    pub(crate) requests: [Pool; 4],
    pub(crate) fetch_responses: Pool,
    pub(crate) other_responses: Pool,
    /// Memory that waiting share fetches may need for their responses.
    pub(crate) share_promises: Pool,
    pub(crate) subscriptions: Pool,
    /// Settings in the responses that are being built.
    pub(crate) settings: Pool,
    pub(crate) fetch_session_slots: Pool,
    pub(crate) fetch_session_bytes: Pool,
    /// Memory of what connections keep between their fetches.
    pub(crate) watches: Pool,
    pub(crate) rings: Pool,
    pub(crate) producers: Pool,
    pub(crate) open_transactions: Pool,
    pub(crate) replication_rate: SharedRate,
    pub(crate) cleaner_rate: SharedRate,
    /// Memory of the cleaner's key maps.
    pub(crate) key_maps: Pool,
    pub(crate) decompression: DecompressionMemory,
    pub(crate) share_partitions: Pool,
    /// Memory of the records that wait in share partitions for a retry.
    pub(crate) share_waiting: Pool,
    pub(crate) scrubber_rate: SharedRate,
    /// Bytes to and from the object store.
    pub(crate) upload_rate: SharedRate,
    pub(crate) download_rate: SharedRate,
    /// A shard is setting records aside. One at a time can know how much room is left.
    pub(crate) is_setting_aside: Arc<AtomicBool>,
    /// When a shard or a follower was last busy, as `Context::monotonic_ms`.
    pub(crate) busy_ms: Arc<AtomicI64>,
    /// The times that add nothing to an age. Only a single broker has any.
    pub(crate) clock_steps: Arc<SharedClockSteps>,
}

impl Pools {
    pub fn new(shards: usize, memory: u64) -> Self {
        let pool = || Pool::new(shards);
        Self {
            requests: std::array::from_fn(|_| pool()),
            fetch_responses: pool(),
            other_responses: pool(),
            share_promises: pool(),
            subscriptions: pool(),
            settings: pool(),
            fetch_session_slots: pool(),
            fetch_session_bytes: pool(),
            watches: pool(),
            rings: pool(),
            producers: pool(),
            open_transactions: pool(),
            replication_rate: SharedRate::default(),
            cleaner_rate: SharedRate::default(),
            key_maps: pool(),
            decompression: DecompressionMemory::new(memory),
            share_partitions: pool(),
            share_waiting: pool(),
            scrubber_rate: SharedRate::default(),
            upload_rate: SharedRate::default(),
            download_rate: SharedRate::default(),
            busy_ms: Arc::default(),
            clock_steps: Arc::default(),
            is_setting_aside: Arc::default(),
        }
    }
}
