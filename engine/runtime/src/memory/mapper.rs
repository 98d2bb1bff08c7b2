//! The thread that maps the pages of a pool, and returns them to the kernel.

use std::{
    collections::BTreeMap,
    io,
    marker::PhantomData,
    path::Path,
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use super::{
    BLOCK_BYTES,
    node::{NodeMemory, PageKind},
    pool::ShardPool,
    raw::{self, ByteSpan, VacantPage},
    transparent,
};
use crate::cores::set_affinity;

/// A pool shrinks at the end of each period. One that could not grow tries again then.
const PERIOD: Duration = Duration::from_secs(1);
/// Pages of one mapping. At 64 MiB each, the default of `vm.max_map_count` allows terabytes.
const MAPPING_PAGES: usize = 32;

/// Addresses for one kind of page.
struct Addresses {
    kind: PageKind,
    numa_node: Option<u32>,
    vacant: BTreeMap<usize, VacantPage>,
}

struct ResidentPage {
    span: ByteSpan,
    kind: PageKind,
}

impl Addresses {
    /// Maps the lowest vacant page, so that resident pages are adjacent.
    fn map_page(&mut self) -> Option<ResidentPage> {
        if self.vacant.is_empty() {
            let pages = VacantPage::reserve(self.kind, MAPPING_PAGES, self.numa_node).ok()?;
            pages.into_iter().for_each(|page| self.put(page));
        }
        let (_, mut page) = self.vacant.pop_first()?;
        let kind = match self.kind {
            PageKind::Transparent if !transparent::allowing_huge_pages(|| page.touch()) => PageKind::Small,
            kind => kind,
        };
        let span = page.populate(kind).map_err(|page| self.put(page)).ok()?;
        Some(ResidentPage { span, kind })
    }

    fn put(&mut self, page: VacantPage) {
        self.vacant.insert(page.address(), page);
    }
}

/// Gets the best pages that the host has at the moment.
struct PageSource {
    reserved: Option<Addresses>,
    ordinary: Addresses,
}

impl PageSource {
    fn new(best_kind: PageKind, numa_node: Option<u32>) -> Self {
        let addresses = |kind| Addresses {
            kind,
            numa_node,
            vacant: BTreeMap::new(),
        };
        // With larger base pages, a transparent huge page has 32 MiB or more.
        let best_ordinary = match rustix::param::page_size() {
            BLOCK_BYTES => PageKind::Transparent,
            _ => PageKind::Small,
        };
        Self {
            reserved: (best_kind == PageKind::Reserved).then(|| addresses(PageKind::Reserved)),
            ordinary: addresses(best_kind.max(best_ordinary)),
        }
    }

    fn map_page(&mut self) -> Option<ResidentPage> {
        let reserved = self.reserved.as_mut().and_then(Addresses::map_page);
        reserved.or_else(|| self.ordinary.map_page())
    }

    fn put(&mut self, page: VacantPage, kind: PageKind) {
        match &mut self.reserved {
            Some(reserved) if kind == PageKind::Reserved => reserved.put(page),
            _ => self.ordinary.put(page),
        }
    }
}

/// Maps one page as a pool would, and returns its kind; `None` if the kernel refuses all memory.
#[must_use]
pub fn probe(best_kind: PageKind) -> Option<PageKind> {
    PageSource::new(best_kind, None).map_page().map(|page| page.kind)
}

struct Mapper {
    pool: Arc<ShardPool>,
    node: NodeMemory,
    source: PageSource,
    /// The kinds of the resident pages, by their addresses.
    kinds: BTreeMap<usize, PageKind>,
}

impl Mapper {
    fn run(mut self) {
        let mut period_end = Instant::now() + PERIOD;
        while !self.pool.lock().is_closed {
            let wants_page = self.pool.lock().stock.wants_page();
            let can_grow = !wants_page || self.grow();
            match period_end.checked_duration_since(Instant::now()) {
                Some(left) => self.pool.wait(left, can_grow),
                None => {
                    self.shrink();
                    period_end = Instant::now() + PERIOD;
                }
            }
        }
    }

    /// Adds a page. Returns false at the node's limit, or if the kernel refuses.
    fn grow(&mut self) -> bool {
        if !self.node.claim_page() {
            return false;
        }
        let Some(page) = self.source.map_page() else {
            self.node.release_page();
            return false;
        };
        self.kinds.insert(page.span.address(), page.kind);
        let mut state = self.pool.lock();
        state.pages[page.kind as usize] += 1;
        state.stock.add_page(page.span);
        true
    }

    fn shrink(&mut self) {
        // Before Linux 5.18, a reserved page can be returned only with its whole mapping.
        let mut refused = Vec::new();
        loop {
            let Some(span) = self.pool.lock().stock.take_surplus_page() else {
                break;
            };
            match span.vacate() {
                Ok(page) => {
                    let kind = self.kinds.remove(&page.address()).expect("this thread mapped the page");
                    self.source.put(page, kind);
                    self.pool.lock().pages[kind as usize] -= 1;
                    self.node.release_page();
                }
                Err(span) => refused.push(span),
            }
        }
        for span in refused {
            self.pool.lock().stock.add_page(span);
        }
        self.pool.lock().stock.begin_period();
    }
}

/// The calling thread has a pool for as long as this value lives.
pub struct PoolThread {
    pool: Arc<ShardPool>,
    mapper: Option<JoinHandle<()>>,
    /// The drop must run on the thread that has the pool.
    not_send: PhantomData<*const ()>,
}

impl PoolThread {
    /// Gives the calling thread a pool on its NUMA node. The mapper has this `name`, and runs on `cores`, or on those of
    /// the caller if the list is empty.
    ///
    /// # Errors
    /// The host allows no further thread.
    ///
    /// # Panics
    /// The calling thread has a pool already.
    pub fn start(node: &NodeMemory, name: String, cores: Vec<usize>) -> io::Result<Self> {
        let pool = ShardPool::new(node.headroom);
        let has_numa = Path::new("/sys/devices/system/node/node1").exists();
        let mapper = Mapper {
            pool: Arc::clone(&pool),
            node: node.clone(),
            source: PageSource::new(node.best_kind, has_numa.then(raw::current_numa_node).flatten()),
            kinds: BTreeMap::new(),
        };
        let mapper = thread::Builder::new().name(name).spawn(move || {
            // Without its cores the mapper is only slower.
            let _ = set_affinity(&cores);
            mapper.run();
        })?;
        Arc::clone(&pool).install();
        Ok(Self {
            pool,
            mapper: Some(mapper),
            not_send: PhantomData,
        })
    }
}

impl Drop for PoolThread {
    fn drop(&mut self) {
        self.pool.close();
        // A panic was reported by its thread.
        let _ = self.mapper.take().map(JoinHandle::join);
    }
}
