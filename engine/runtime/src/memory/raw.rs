//! Mappings, and the ownership of their parts.
//!
//! Invariants:
//!
//! - A byte belongs to at most one [`ByteSpan`] or [`VacantPage`]. Neither can be cloned, and both are only split or joined.
//! - A span keeps its owner alive, and nothing else reads or writes the owner's bytes.
//! - All bytes of a span are initialised. A vacant page gives no access to its bytes.

use std::{
    io,
    ops::{Deref, DerefMut},
    panic::RefUnwindSafe,
    ptr::{self, NonNull},
    sync::Arc,
};

use rustix::{
    io::Errno,
    mm::{self, Advice, MapFlags, ProtFlags},
};

use super::{PAGE_BYTES, node::PageKind};

/// Bytes that belong to this value alone.
pub(super) struct ByteSpan {
    bytes: NonNull<[u8]>,
    owner: Arc<dyn Send + Sync + RefUnwindSafe>,
}

// SAFETY: a span has the only access to its bytes, as a `Box<[u8]>` has.
unsafe impl Send for ByteSpan {}
// SAFETY: a shared reference only reads them.
unsafe impl Sync for ByteSpan {}

impl ByteSpan {
    /// All bytes of `owner`, which is dropped with the last part of the span.
    pub(super) fn of(owner: impl DerefMut<Target = [u8]> + Send + Sync + RefUnwindSafe + 'static) -> Self {
        let mut owner = Arc::new(owner);
        let bytes = NonNull::from(&mut **Arc::get_mut(&mut owner).expect("the owner has no clone yet"));
        Self { bytes, owner }
    }

    pub(super) fn address(&self) -> usize {
        self.bytes.addr().get()
    }

    /// Takes the first `len` bytes away.
    pub(super) fn split_to(&mut self, len: usize) -> Self {
        assert!(len <= self.bytes.len(), "a span is split within its bytes");
        let start = self.bytes.cast::<u8>();
        // SAFETY: the address is within the span, or at its end.
        let rest = unsafe { start.add(len) };
        self.bytes = NonNull::slice_from_raw_parts(rest, self.bytes.len() - len);
        Self {
            bytes: NonNull::slice_from_raw_parts(start, len),
            owner: Arc::clone(&self.owner),
        }
    }

    /// Whether `next` continues this span in the same owner.
    pub(super) fn precedes(&self, next: &Self) -> bool {
        self.address() + self.bytes.len() == next.address() && Arc::ptr_eq(&self.owner, &next.owner)
    }

    pub(super) fn join(mut self, next: Self) -> Self {
        assert!(self.precedes(&next), "only neighbours are joined");
        self.bytes = NonNull::slice_from_raw_parts(self.bytes.cast(), self.bytes.len() + next.bytes.len());
        self
    }

    /// Returns the memory of a whole page to the kernel. If the kernel refuses, the span is the error.
    pub(super) fn vacate(mut self) -> Result<VacantPage, Self> {
        match self.advise(Advice::LinuxDontNeed) {
            Ok(()) => Ok(VacantPage(self)),
            Err(_) => Err(self),
        }
    }

    fn advise(&mut self, advice: Advice) -> Result<(), Errno> {
        let is_page = self.address().is_multiple_of(PAGE_BYTES) && self.bytes.len() == PAGE_BYTES;
        assert!(is_page, "advice for a part of a page would reach other spans");
        // SAFETY: nothing else refers to this page, and the advice of this module at most zeroes it.
        unsafe { mm::madvise(self.bytes.as_ptr().cast(), PAGE_BYTES, advice) }
    }
}

impl Deref for ByteSpan {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the bytes are initialised, and `owner` keeps them alive.
        unsafe { self.bytes.as_ref() }
    }
}

impl DerefMut for ByteSpan {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `deref`, and no other span has these bytes.
        unsafe { self.bytes.as_mut() }
    }
}

impl AsRef<[u8]> for ByteSpan {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

/// An anonymous mapping.
struct Mapping {
    start: *mut libc::c_void,
    len: usize,
}

// SAFETY: the pointer is used only to unmap, which any thread may do.
unsafe impl Send for Mapping {}
// SAFETY: a shared reference allows nothing.
unsafe impl Sync for Mapping {}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: the last span of the mapping is gone.
        let _ = unsafe { mm::munmap(self.start, self.len) };
    }
}

/// The addresses of one page, without memory.
pub(super) struct VacantPage(ByteSpan);

impl VacantPage {
    /// Reserves the addresses of `count` adjacent pages. Their memory will come from `numa_node` while that has any.
    pub(super) fn reserve(kind: PageKind, count: usize, numa_node: Option<u32>) -> io::Result<Vec<Self>> {
        let mut flags = MapFlags::PRIVATE | MapFlags::NORESERVE;
        if kind == PageKind::Reserved {
            flags |= MapFlags::HUGETLB | MapFlags::HUGE_2MB;
        }
        // One page more leaves room to align the first.
        let len = (count + 1) * PAGE_BYTES;
        // SAFETY: the kernel chooses addresses that are not in use.
        let start = unsafe { mm::mmap_anonymous(ptr::null_mut(), len, ProtFlags::READ | ProtFlags::WRITE, flags) }?;
        let size = match kind {
            PageKind::Transparent => Advice::LinuxHugepage,
            PageKind::Reserved | PageKind::Small => Advice::LinuxNoHugepage,
        };
        // After a fork, the next write to each page would copy it.
        for advice in [size, Advice::LinuxDontFork] {
            // SAFETY: the advice changes no byte of the new mapping. Without the advice, pages are only slower.
            let _ = unsafe { mm::madvise(start, len, advice) };
        }
        if let Some(nodes) = numa_node.and_then(|node| 1_u64.checked_shl(node)) {
            // SAFETY: the call reads one bit fewer than it is told, so 64 bits of `nodes`, and changes no byte.
            unsafe {
                libc::syscall(
                    libc::SYS_mbind,
                    start,
                    len,
                    libc::MPOL_PREFERRED,
                    &raw const nodes,
                    65_usize,
                    0,
                )
            };
        }
        let mut all = ByteSpan {
            bytes: NonNull::slice_from_raw_parts(NonNull::new(start.cast()).expect("no mapping is at 0"), len),
            owner: Arc::new(Mapping { start, len }),
        };
        all.split_to(all.address().next_multiple_of(PAGE_BYTES) - all.address());
        Ok((0..count).map(|_| Self(all.split_to(PAGE_BYTES))).collect())
    }

    pub(super) fn address(&self) -> usize {
        self.0.address()
    }

    /// Touches both ends, and returns whether one fault has mapped them, and so a transparent huge page. Not for reserved
    /// pages, whose touch raises SIGBUS if the host has none left. mincore(2) could tell too, but systemd's
    /// `SystemCallFilter=@system-service` kills a process for it.
    pub(super) fn touch(&mut self) -> bool {
        let start = self.0.bytes.cast::<u8>();
        let has_faulted = |offset: usize| {
            let before = page_faults();
            // SAFETY: both offsets are within this page.
            unsafe { start.add(offset).write_volatile(0) };
            page_faults() > before
        };
        has_faulted(0) && !has_faulted(PAGE_BYTES - 1)
    }

    /// Makes a page of this `kind` resident. If the kernel has no such memory, the page is the error.
    pub(super) fn populate(mut self, kind: PageKind) -> Result<ByteSpan, Self> {
        match self.0.advise(Advice::LinuxPopulateWrite) {
            Ok(()) => Ok(self.0),
            // Linux before 5.14.
            Err(Errno::INVAL) if kind != PageKind::Reserved => {
                self.0.fill(0);
                Ok(self.0)
            }
            Err(_) => Err(self),
        }
    }
}

/// The minor page faults of the calling thread.
fn page_faults() -> libc::c_long {
    // SAFETY: the structure has only numbers.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: the call writes only to `usage`.
    unsafe { libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage) };
    usage.ru_minflt
}

/// The NUMA node of the calling thread's core.
pub(super) fn current_numa_node() -> Option<u32> {
    let mut node = 0_u32;
    // SAFETY: the call writes one number to `node`, and skips the null pointers.
    let result = unsafe { libc::syscall(libc::SYS_getcpu, 0_usize, &raw mut node, 0_usize) };
    (result == 0).then_some(node)
}

/// Limits transparent huge pages to the mappings that ask for them. Returns false before Linux 6.18.
pub(super) fn disable_huge_pages_except_advised() -> bool {
    const PR_THP_DISABLE_EXCEPT_ADVISED: usize = 1 << 1;
    // SAFETY: the call takes only numbers.
    unsafe {
        libc::prctl(
            libc::PR_SET_THP_DISABLE,
            1_usize,
            PR_THP_DISABLE_EXCEPT_ADVISED,
            0_usize,
            0_usize,
        ) == 0
    }
}

/// Adjacent pages for tests.
#[cfg(test)]
pub(super) fn resident_pages(count: usize) -> impl Iterator<Item = ByteSpan> {
    let pages = VacantPage::reserve(PageKind::Small, count, None).expect("addresses");
    (pages.into_iter()).map(|page| page.populate(PageKind::Small).ok().expect("memory"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::BLOCK_BYTES;

    #[test]
    fn the_owner_lives_until_its_last_span_is_dropped() {
        let mut rest = ByteSpan::of(vec![1, 2, 3]);
        let owner = Arc::downgrade(&rest.owner);
        let first = rest.split_to(1);
        rest.fill(9);
        drop(rest);
        assert_eq!(*first, [1]);
        assert_eq!(owner.strong_count(), 1);
        drop(first);
        assert_eq!(owner.strong_count(), 0);
    }

    #[test]
    #[should_panic(expected = "within its bytes")]
    fn a_span_is_not_split_beyond_its_end() {
        ByteSpan::of(vec![0; 4]).split_to(5);
    }

    #[test]
    #[should_panic(expected = "only neighbours")]
    fn spans_are_not_joined_across_another() {
        let mut last = ByteSpan::of(vec![0; 3]);
        let first = last.split_to(1);
        let _middle = last.split_to(1);
        first.join(last);
    }

    #[test]
    #[should_panic(expected = "only neighbours")]
    fn adjacent_spans_of_two_owners_are_not_joined() {
        let mut last = ByteSpan::of(vec![0; 2]);
        ByteSpan::of(last.split_to(1)).join(last);
    }

    #[test]
    #[should_panic(expected = "a part of a page")]
    fn a_part_of_a_page_is_not_vacated() {
        let mut page = resident_pages(1).next().expect("a page");
        let _ = page.split_to(BLOCK_BYTES).vacate();
    }

    #[test]
    fn a_vacated_page_loses_its_memory_and_its_neighbours_keep_theirs() {
        let mut pages: Vec<ByteSpan> = resident_pages(3).collect();
        pages.iter_mut().for_each(|page| page.fill(7));
        let mut vacant = pages.remove(1).vacate().ok().expect("the kernel takes the page");
        assert!(!vacant.touch(), "most of the page is not resident");
        let again = vacant.populate(PageKind::Small).ok().expect("memory");
        assert!(again.iter().all(|byte| *byte == 0));
        assert!(pages.iter().all(|page| page.iter().all(|byte| *byte == 7)));
    }
}
