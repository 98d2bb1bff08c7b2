//! What a node publishes about its disk and its traffic.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeLoad {
    /// The free part of the data folder's volume.
    pub free_percent: u64,
    /// Bytes per second that are produced to the partitions that the node leads, and read from them.
    pub rate: u64,
}

impl NodeLoad {
    /// The load of a node that has published none.
    pub(crate) const NONE: Self = Self::new(100, 0);

    #[must_use]
    pub const fn new(free_percent: u64, rate: u64) -> Self {
        Self { free_percent, rate }
    }
}
