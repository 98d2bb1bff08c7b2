//! What the pools of a node share: their limit, and the kinds of pages that they may use.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use super::{PAGE_BYTES, stock::Headroom};

/// The most that the idle pools of a node keep together, for the start of a burst.
const IDLE_BYTES_MAX: usize = 8 << 20;
/// The most that a busy pool keeps spare. At 1 GB/s, that covers 30 ms in which its mapper gets no core.
const HEADROOM_BYTES_MAX: usize = 32 << 20;
/// All pools together keep at most the limit divided by this as headroom.
const HEADROOM_SHARE: usize = 24;

/// The memory behind a page of a pool, from the best to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum PageKind {
    /// A huge page that the host has set aside (`vm.nr_hugepages`).
    Reserved,
    /// A transparent huge page.
    Transparent,
    /// Ordinary pages.
    Small,
}

impl PageKind {
    pub(super) const ALL: [Self; 3] = [Self::Reserved, Self::Transparent, Self::Small];

    /// The name in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Reserved => "reserved",
            Self::Transparent => "transparent",
            Self::Small => "small",
        }
    }
}

/// The memory that the pools of a node may map. One pool may take all of it. Clones share the limit.
#[derive(Clone, Debug)]
pub struct NodeMemory {
    pub(super) best_kind: PageKind,
    pub(super) headroom: Headroom,
    pages_max: usize,
    unclaimed_pages: Arc<AtomicUsize>,
}

impl NodeMemory {
    /// At most `limit_bytes` for a number of `pools`, in pages of `best_kind` or else of a worse one.
    #[must_use]
    pub fn new(limit_bytes: usize, pools: usize, best_kind: PageKind) -> Self {
        let pools = pools.max(1);
        let pages_max = limit_bytes / PAGE_BYTES;
        let share = limit_bytes / HEADROOM_SHARE / pools;
        Self {
            best_kind,
            headroom: Headroom {
                idle_bytes: share.min(IDLE_BYTES_MAX / pools) / PAGE_BYTES * PAGE_BYTES,
                bytes_max: share.min(HEADROOM_BYTES_MAX),
            },
            pages_max,
            unclaimed_pages: Arc::new(AtomicUsize::new(pages_max)),
        }
    }

    /// Returns false at the limit.
    pub(super) fn claim_page(&self) -> bool {
        let claimed = self
            .unclaimed_pages
            .try_update(Relaxed, Relaxed, |pages| pages.checked_sub(1));
        claimed.is_ok()
    }

    pub(super) fn release_page(&self) {
        let unclaimed = self.unclaimed_pages.fetch_add(1, Relaxed);
        assert!(unclaimed < self.pages_max, "only a claimed page is released");
    }
}
