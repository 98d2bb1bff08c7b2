//! Keeps the console's record reads from delaying clients: one read at a time, rate limits and a
//! thread of low priority.

use std::{
    cell::{Cell, OnceCell},
    io,
    rc::Rc,
    thread,
    time::{Duration, Instant},
};

use millrace_engine::sync::Budget;

/// Added to the nice value of the monitoring thread, so that the worker gets a tenth of a core that
/// another thread wants, too. With less, pages would time out on a busy host.
const NICE: i32 = 7;
/// Bytes per second, after decompression, that all searches on a node read together.
const SEARCH_RATE: u32 = 64 << 20;
/// The same for pages, which are short and have a user waiting.
const PAGE_RATE: u32 = 256 << 20;
/// Questions that a node works on at once; others wait.
const QUESTIONS_MAX: u64 = 4;
/// How much Tokio's timers may be late.
const TIMER_SLACK: Duration = Duration::from_millis(2);

/// What all readers of records on a node share.
pub(super) struct Readers {
    pub(super) questions: Rc<Budget>,
    /// Held from a read until its batches are dropped.
    pub(super) turn: Rc<Budget>,
    worker: OnceCell<Worker>,
    pub(super) searches: Pace,
    pub(super) pages: Pace,
}

impl Default for Readers {
    fn default() -> Self {
        Self {
            questions: Budget::new(QUESTIONS_MAX),
            turn: Budget::new(1),
            worker: OnceCell::new(),
            searches: Pace::new(SEARCH_RATE),
            pages: Pace::new(PAGE_RATE),
        }
    }
}

impl Readers {
    /// The first reader starts it.
    pub(super) fn worker(&self) -> io::Result<&Worker> {
        if let Some(worker) = self.worker.get() {
            return Ok(worker);
        }
        let worker = Worker::start("console-records")?;
        Ok(self.worker.get_or_init(|| worker))
    }
}

/// A rate limiter for reads.
pub(super) struct Pace {
    bytes_per_second: u32,
    next_read: Cell<Instant>,
}

impl Pace {
    fn new(bytes_per_second: u32) -> Self {
        Self {
            bytes_per_second,
            next_read: Cell::new(Instant::now()),
        }
    }

    pub(super) async fn wait(&self) {
        if self.next_read.get() > Instant::now() + TIMER_SLACK / 2 {
            tokio::time::sleep_until(self.next_read.get().into()).await;
        }
    }

    /// Notes a read that began at `began`.
    pub(super) fn spend(&self, began: Instant, bytes: u64) {
        let due = self.next_read.get();
        let from = if began > due + TIMER_SLACK { began } else { due };
        (self.next_read).set(from + Duration::from_secs(bytes) / self.bytes_per_second);
    }
}

type Work = Box<dyn FnOnce() + Send>;

/// A thread for work such as decompressing and searching batches, for which neither shards nor health
/// checks may wait. It ends when this is dropped.
pub(super) struct Worker(flume::Sender<Work>);

impl Worker {
    /// Starts the thread, on the cores of the calling one.
    pub(super) fn start(name: &str) -> io::Result<Self> {
        let (sender, receiver) = flume::unbounded::<Work>();
        thread::Builder::new().name(name.into()).spawn(move || {
            // On Linux it applies to this thread alone, and lowering a priority needs no privilege.
            let _ = rustix::process::nice(NICE);
            receiver.iter().for_each(|work| work());
        })?;
        Ok(Self(sender))
    }

    pub(super) async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (sender, receiver) = flume::bounded(1);
        // The viewer may have hung up.
        let work = Box::new(move || _ = sender.send(work()));
        self.0.send(work).expect("the thread runs while there is a sender");
        receiver.into_recv_async().await.expect("a panic ends the process")
    }
}
