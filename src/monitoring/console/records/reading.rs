//! Reads of this node's partitions for one question: small, paced, one at a time on the node, and
//! within the question's time and bytes.

use std::{
    ops::Range,
    rc::Rc,
    time::{Duration, Instant},
};

use millrace_broker::error::BrokerError;
use millrace_engine::{ReadError, sync::Permit};
use thiserror::Error;

use crate::console::{
    browse::{
        Start,
        batches::{Batches, DECOMPRESSED_MAX, DECOMPRESSED_USUAL, Sink, Stop, Walked},
        messages::{Bounds, Question, Task},
        outcomes::Run,
        partitions::{self, Led},
        sinks::Before,
    },
    context::Console,
    http::reply::RequestFailure,
    readers::{Pace, Worker},
};

/// Time after which no further read begins for a page.
pub(super) const PAGE_TIME: Duration = Duration::from_secs(3);
/// The same for a step of a search.
const STEP_TIME: Duration = Duration::from_secs(1);
/// No read begins later than this after a question has arrived: a call may take 5 s.
const QUESTION_TIME: Duration = Duration::from_secs(4);
/// Timeout for one read on a shard.
pub(super) const READ_PATIENCE: Duration = Duration::from_secs(4);
/// Bytes of a scan's first read: of most partitions a page needs only one batch.
const READ_BYTES_MIN: usize = 8 << 10;
/// Bytes of later reads. A shard checks and copies them without yielding.
const READ_BYTES_MAX: usize = 128 << 10;
/// Runs of uncommitted offsets after which no further read begins: 1 MiB of them.
const RUNS_MAX: usize = 32 << 10;

/// Why a partition was not read as far as wanted. Each text follows "partition 2 cannot be read: ".
#[derive(Debug, Error)]
pub(super) enum Halt {
    /// For a search this is the normal end of a step.
    #[error("the time for one page, {} s, has run out; try again, or choose fewer partitions", PAGE_TIME.as_secs())]
    Spent,
    #[error("the leader is changing; try again in a moment")]
    Moving,
    /// The next request names the offsets.
    #[error("the records have just been deleted; try again")]
    Deleted,
    #[error("{0}")]
    Failed(String),
}

impl From<BrokerError> for Halt {
    fn from(error: BrokerError) -> Self {
        match error {
            BrokerError::Read(ReadError::OffsetOutOfRange { offset, log_start, .. }) if offset < log_start => {
                Self::Deleted
            }
            BrokerError::Read(ReadError::OffsetOutOfRange { .. })
            | BrokerError::EndUnknown
            | BrokerError::UnknownPartition => Self::Moving,
            error if error.is_elsewhere() => Self::Moving,
            error => Self::Failed(error.to_string()),
        }
    }
}

impl From<RequestFailure> for Halt {
    fn from(failure: RequestFailure) -> Self {
        Self::Failed(failure.message)
    }
}

/// How far a scan has come.
pub(super) struct Scan {
    /// The first offset that it has covered.
    pub(super) first: i64,
    /// The first later offset that the scan has not covered.
    pub(super) next: i64,
}

/// The reads for one question.
pub(super) struct Reading<'a> {
    console: &'a Rc<Console>,
    worker: &'a Worker,
    pace: &'a Pace,
    is_committed: bool,
    /// No read begins later.
    pub(super) deadline: Instant,
    bytes_max: u64,
    /// The first read is made however late it is, so that every request makes progress.
    has_begun: bool,
    /// Bytes that scans have covered.
    pub(super) bytes: u64,
    /// The offsets that scans have covered and that are not committed.
    pub(super) uncommitted: Vec<Run>,
}

impl<'a> Reading<'a> {
    /// The time for reads begins now.
    pub(super) fn new(console: &'a Rc<Console>, question: &Question, arrived: Instant) -> Result<Self, RequestFailure> {
        let readers = &console.readers;
        let failed = |error| RequestFailure::unavailable(format!("no thread to read records can be started: {error}"));
        let worker = readers.worker().map_err(failed)?;
        let (pace, time, bytes_max) = match question.task {
            Task::Search { bytes_max, .. } | Task::FindKey { bytes_max, .. } => {
                (&readers.searches, STEP_TIME, bytes_max)
            }
            Task::Forward | Task::Backward | Task::Tail | Task::CountKeys { .. } => {
                (&readers.pages, PAGE_TIME, u64::MAX)
            }
        };
        Ok(Self {
            console,
            worker,
            pace,
            is_committed: question.is_committed,
            deadline: (Instant::now() + time).min(arrived + QUESTION_TIME),
            bytes_max,
            has_begun: false,
            bytes: 0,
            uncommitted: Vec::new(),
        })
    }

    /// Lets no further read begin.
    pub(super) fn end(&mut self) {
        self.bytes_max = 0;
    }

    fn begin_read(&mut self) -> Result<(), Halt> {
        let is_spent =
            self.bytes >= self.bytes_max || self.uncommitted.len() >= RUNS_MAX || Instant::now() >= self.deadline;
        match std::mem::replace(&mut self.has_begun, true) && is_spent {
            true => Err(Halt::Spent),
            false => Ok(()),
        }
    }

    /// Resolves a start to an offset, within the records that the reader may see.
    pub(super) async fn resolve(&mut self, led: Led, bounds: Bounds, start: Start) -> Result<i64, Halt> {
        let visible = bounds.log_start..bounds.end(self.is_committed);
        let offset = match start {
            Start::Offset(offset) => offset,
            Start::Last(count) => visible.end.saturating_sub(count),
            Start::Time(_) if visible.is_empty() => visible.end,
            Start::Time(time) => {
                self.begin_read()?;
                let look_up = move |service| partitions::batch_at(service, led, time.max(0));
                let found = self.console.on_shard_within(led.shard, READ_PATIENCE, look_up).await;
                match found??.filter(|offset| *offset < visible.end) {
                    None => visible.end,
                    Some(offset) => {
                        let (_, walked) = self.step(led, (offset, 0), visible.clone(), Before(time.max(0))).await;
                        walked?.next
                    }
                }
            }
        };
        Ok(offset.clamp(visible.start, visible.end))
    }

    /// Gives `sink` the records of `offsets`, until it refuses one. Of those before `from` it gets
    /// only the ones in the same batch, which is decompressed anyway.
    pub(super) async fn scan<S: Sink + Send + 'static>(
        &mut self,
        led: Led,
        from: i64,
        mut offsets: Range<i64>,
        mut sink: S,
    ) -> (S, Scan, Result<(), Halt>) {
        let mut scan = Scan {
            first: from,
            next: from,
        };
        let mut max_bytes = READ_BYTES_MIN;
        while scan.next < offsets.end {
            if let Err(halt) = self.begin_read() {
                return (sink, scan, Err(halt));
            }
            let walked;
            (sink, walked) = self.step(led, (scan.next, max_bytes), offsets.clone(), sink).await;
            match walked {
                Ok(walked) => {
                    self.bytes += walked.bytes;
                    scan.first = scan.first.min(walked.base_offset.unwrap_or(from).max(offsets.start));
                    scan.next = walked.next;
                    if walked.stop == Some(Stop::Refused) {
                        break;
                    }
                }
                Err(halt) => return (sink, scan, Err(halt)),
            }
            offsets.start = scan.next;
            max_bytes = READ_BYTES_MAX.min(max_bytes * 4);
        }
        (sink, scan, Ok(()))
    }

    /// One read of up to `max_bytes` at an offset, and the walk through its batches.
    async fn step<S: Sink + Send + 'static>(
        &mut self,
        led: Led,
        (offset, max_bytes): (i64, usize),
        offsets: Range<i64>,
        sink: S,
    ) -> (S, Result<Walked, Halt>) {
        self.pace.wait().await;
        let _turn = self.console.readers.turn.acquire(1).await;
        let began = Instant::now();
        let (batches, runs, memory) = match self.read(led, offset, max_bytes).await {
            Ok(read) => read,
            Err(halt) => return (sink, Err(halt)),
        };
        let stored_bytes = batches.bytes.len() as u64;
        let (sink, walked) = self.walk(batches, memory, offsets, sink).await;
        if let Ok(walked) = &walked {
            (self.uncommitted).extend(runs.into_iter().take_while(|run| run.offsets.start < walked.next));
        }
        let bytes = walked.as_ref().map_or(0, |walked| walked.bytes);
        self.pace.spend(began, bytes.max(stored_bytes));
        (sink, walked)
    }

    /// The batches, their offsets that are not committed, and the memory for a usual walk through them.
    async fn read(&self, led: Led, offset: i64, max_bytes: usize) -> Result<(Batches, Vec<Run>, Permit), Halt> {
        let mut memory = self.console.reserve(2 * DECOMPRESSED_USUAL as u64).await?;
        let is_committed = self.is_committed;
        let read = move |service| async move {
            if is_committed {
                let read = partitions::read(service, led, offset, max_bytes, true).await;
                return read.map(|batches| (batches, None));
            }
            let read = partitions::read_uncommitted(service, led, offset, max_bytes).await;
            read.map(|(batches, uncommitted)| (batches, Some(uncommitted)))
        };
        let (batches, uncommitted) = self.console.on_shard_within(led.shard, READ_PATIENCE, read).await??;
        memory.resize(memory.bytes() + batches.bytes.len() as u64);
        let runs = match uncommitted.filter(|uncommitted| !uncommitted.is_empty()) {
            Some(uncommitted) => {
                let bytes = batches.bytes.clone();
                self.worker
                    .run(move || uncommitted.runs(led.key.partition, bytes))
                    .await
            }
            None => Vec::new(),
        };
        Ok((batches, runs, memory))
    }

    async fn walk<S: Sink + Send + 'static>(
        &self,
        batches: Batches,
        memory: Permit,
        offsets: Range<i64>,
        sink: S,
    ) -> (S, Result<Walked, Halt>) {
        let on_worker = |offsets, limit, mut sink: S| {
            let batches = batches.clone();
            self.worker.run(move || {
                let walked = batches.walk(offsets, limit, &mut sink);
                (sink, walked.map_err(|error| Halt::Failed(error.to_string())))
            })
        };
        let (sink, walked) = on_worker(offsets.clone(), DECOMPRESSED_USUAL, sink).await;
        let (before, codec_memory) = match walked {
            // The leader's log has become shorter since its offsets were read.
            Ok(walked) if walked.base_offset.is_none() => return (sink, Err(Halt::Moving)),
            Ok(
                walked @ Walked {
                    stop: Some(Stop::Large { codec_memory }),
                    ..
                },
            ) if walked.next == offsets.start => (walked, codec_memory),
            // After other batches, a large one is left to the next read.
            other => return (sink, other),
        };
        drop(memory);
        let mut memory = match self.console.reserve(DECOMPRESSED_MAX as u64).await {
            Ok(memory) => memory,
            Err(failure) => return (sink, Err(failure.into())),
        };
        // Waiting for all of that memory could deadlock on memory that this question already holds.
        memory.resize(memory.bytes() + codec_memory + batches.bytes.len() as u64);
        on_worker(before.next..offsets.end, DECOMPRESSED_MAX, sink).await
    }
}
