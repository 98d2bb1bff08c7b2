//! Measures disk and network without a broker: single direct writes to a prewritten
//! file, the same writes while another file is read, and an echo over loopback.

use std::{
    alloc::{Layout, alloc_zeroed, dealloc},
    fs::{File, OpenOptions, remove_file},
    io,
    net::{TcpListener, TcpStream},
    os::{
        fd::AsRawFd,
        unix::fs::{FileExt, OpenOptionsExt},
    },
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

use crate::{
    Outcome,
    floor_calls::{self, Calls, Flush},
};

use hdrhistogram::Histogram;
use io_uring::{IoUring, opcode, types};

pub(crate) const BLOCK: usize = 4096;
pub(crate) const O_DIRECT: i32 = libc::O_DIRECT;
pub(crate) const RWF_DSYNC: i32 = 2;
/// Bytes written before measuring, and over and over while measuring.
pub(crate) const FILE_BYTES: usize = 16 << 20;
/// What readers do: for people, bytes of one read, reads in flight.
const READS: [(&str, usize, usize); 2] = [
    ("1 MiB, 4 in flight", 1 << 20, 4),
    ("128 KiB, 1 in flight", 128 << 10, 1),
];

/// How much is measured.
#[derive(Clone, Copy)]
pub(crate) struct Extent {
    /// Writes of each kind, and messages.
    count: usize,
    /// Bytes that are read around and around, a multiple of [`FILE_BYTES`].
    read_file_bytes: u64,
    /// How long a reader reads alone, and at most beside writes.
    read_time: Duration,
}

impl Extent {
    /// Enough to show that every measurement works. Reads may come from the disk's own cache.
    pub(crate) const BRIEF: Self = Self {
        count: 100,
        read_file_bytes: FILE_BYTES as u64,
        read_time: Duration::from_millis(100),
    };

    /// With more to read than a disk's own cache holds.
    pub(crate) fn full(count: usize) -> Self {
        Self {
            count,
            read_file_bytes: 1 << 30,
            read_time: Duration::from_secs(4),
        }
    }
}

/// Memory for direct I/O.
pub(crate) struct Aligned {
    start: *mut u8,
    layout: Layout,
}

impl Aligned {
    pub(crate) fn new(len: usize) -> Outcome<Self> {
        let layout = Layout::from_size_align(len, BLOCK)?;
        // SAFETY: the layout has a size above zero; a null pointer is refused below.
        let start = unsafe { alloc_zeroed(layout) };
        if start.is_null() {
            return Err("out of memory".into());
        }
        Ok(Self { start, layout })
    }

    /// All its bytes, which no operation may use now.
    fn bytes(&mut self) -> &mut [u8] {
        // SAFETY: the allocation has so many initialised bytes, and belongs to `self` alone.
        unsafe { std::slice::from_raw_parts_mut(self.start, self.layout.size()) }
    }

    /// Copies bytes to its start, which no operation may use now.
    ///
    /// # Panics
    /// They are more than it has.
    pub(crate) fn fill(&mut self, bytes: &[u8]) -> *const u8 {
        self.bytes()[..bytes.len()].copy_from_slice(bytes);
        self.start
    }
}

impl Drop for Aligned {
    fn drop(&mut self) {
        // SAFETY: allocated in `new` with this layout, and not freed before.
        unsafe { dealloc(self.start, self.layout) }
    }
}

/// Latencies in nanoseconds, and the rates of a sequential reader in bytes a second.
pub(crate) struct Floor {
    parts: Vec<(String, Histogram<u64>)>,
    reads: Vec<(String, f64)>,
    has_ring: bool,
}

impl Floor {
    /// A line for each operation.
    pub(crate) fn lines(&self) -> Vec<String> {
        let us = |h: &Histogram<u64>, q: f64| h.value_at_quantile(q) as f64 / 1000.0;
        let latencies = self.parts.iter().map(|(name, h)| {
            format!(
                "{name}: n {} p50 {:.0} p99 {:.0} p99.9 {:.0} max {:.0} us",
                h.len(),
                us(h, 0.5),
                us(h, 0.99),
                us(h, 0.999),
                h.max() as f64 / 1000.0
            )
        });
        let rates = self
            .reads
            .iter()
            .map(|(name, rate)| format!("{name}: {:.0} MB/s", rate / 1e6));
        let remark = (!self.has_ring).then(|| "io_uring is refused, so these are plain system calls".to_owned());
        latencies.chain(rates).chain(remark).collect()
    }
}

/// Measures.
pub(crate) fn run(dir: &Path, size: usize, extent: Extent) -> Outcome<Floor> {
    let len = size.div_ceil(BLOCK) * BLOCK;
    let written = Scratch::new(dir, ".millrace-bench-floor")?;
    let mut parts: Vec<_> = (measure(&written.0, len, extent.count)?.into_iter())
        .map(|(name, h)| (name.to_owned(), h))
        .collect();
    let read = Scratch::new(dir, ".millrace-bench-floor-read")?;
    prewrite(&read.0, extent.read_file_bytes)?;
    let mut reads = Vec::new();
    for (name, bytes, in_flight) in READS {
        let mut reader = FileReader::new(&read.0, extent.read_file_bytes, bytes, in_flight)?;
        let alone = reader.read(|began| began.elapsed() >= extent.read_time)?;
        let done = AtomicBool::new(false);
        let (beside, latencies) = thread::scope(|scope| -> Outcome<_> {
            let reading = scope.spawn(|| reader.read(|_| done.load(Ordering::Acquire)).map_err(|e| e.to_string()));
            let measured = durable_writes(&written.0, len, extent);
            done.store(true, Ordering::Release);
            let rate = reading.join().map_err(|_| "the reader's thread panicked")??;
            Ok((rate, measured?))
        })?;
        parts.push((format!("direct write, RWF_DSYNC, beside reads of {name}"), latencies));
        reads.push((format!("direct reads of {name}"), alone));
        reads.push((format!("direct reads of {name}, beside those writes"), beside));
    }
    parts.push(("echo over loopback".to_owned(), echo(size, extent.count)?));
    Ok(Floor {
        parts,
        reads,
        has_ring: floor_calls::ring(1).is_some(),
    })
}

/// Writes the file that is read.
fn prewrite(file: &File, file_bytes: u64) -> Outcome<()> {
    let mut buffer = Aligned::new(FILE_BYTES)?;
    for at in (0..file_bytes).step_by(FILE_BYTES) {
        file.write_all_at(buffer.bytes(), at)?;
    }
    Ok(file.sync_all()?)
}

/// A file for direct I/O that is removed in the end.
struct Scratch(File, PathBuf);

impl Scratch {
    fn new(dir: &Path, name: &str) -> Outcome<Self> {
        let path = dir.join(name);
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .custom_flags(O_DIRECT)
            .open(&path)
            .map_err(|e| format!("{}: {e}", path.display()))?;
        Ok(Self(file, path))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = remove_file(&self.1);
    }
}

/// Reads a file from front to back and around.
struct FileReader<'a> {
    file: &'a File,
    file_bytes: u64,
    ring: Option<IoUring>,
    buffers: Aligned,
    /// Of one read.
    bytes: usize,
    in_flight: usize,
    at: u64,
}

// SAFETY: the buffers belong to it alone; whoever has it may use them.
unsafe impl Send for FileReader<'_> {}

impl<'a> FileReader<'a> {
    fn new(file: &'a File, file_bytes: u64, bytes: usize, in_flight: usize) -> Outcome<Self> {
        Ok(Self {
            file,
            file_bytes,
            ring: floor_calls::ring(in_flight as u32),
            buffers: Aligned::new(in_flight * bytes)?,
            bytes,
            in_flight,
            at: 0,
        })
    }

    /// As [`read`](Self::read), with a thread for each read in flight.
    fn read_on_threads(&mut self, done: impl Fn(Instant) -> bool + Sync) -> Outcome<f64> {
        let began = Instant::now();
        let next = AtomicU64::new(self.at);
        let read_into = |buffer: &mut [u8]| {
            while !done(began) {
                let at = next.fetch_add(buffer.len() as u64, Ordering::Relaxed);
                self.file.read_exact_at(buffer, at % self.file_bytes)?;
            }
            io::Result::Ok(())
        };
        thread::scope(|scope| {
            let buffers = self.buffers.bytes().chunks_mut(self.bytes);
            let threads = Vec::from_iter(buffers.map(|buffer| scope.spawn(move || read_into(buffer))));
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().expect("a reader does not panic"))
        })?;
        let read = next.into_inner() - self.at;
        self.at = (self.at + read) % self.file_bytes;
        Ok(read as f64 / began.elapsed().as_secs_f64())
    }

    /// Reads until `done` says so of the time it began; bytes a second.
    fn read(&mut self, done: impl Fn(Instant) -> bool + Sync) -> Outcome<f64> {
        let Some(ring) = &mut self.ring else {
            return self.read_on_threads(done);
        };
        let fd = types::Fd(self.file.as_raw_fd());
        let began = Instant::now();
        let (mut read, mut in_flight, mut failed) = (0, 0, None);
        let mut idle: Vec<usize> = (0..self.in_flight).collect();
        loop {
            if failed.is_none() && !done(began) {
                for buffer in idle.drain(..) {
                    // SAFETY: within the allocation, which has so many pieces of `bytes`.
                    let start = unsafe { self.buffers.start.add(buffer * self.bytes) };
                    let entry = opcode::Read::new(fd, start, self.bytes as u32).offset(self.at);
                    // SAFETY: nothing else uses this piece, and all reads are waited for before
                    // this returns.
                    unsafe { ring.submission().push(&entry.build().user_data(buffer as u64)) }?;
                    self.at = (self.at + self.bytes as u64) % self.file_bytes;
                    in_flight += 1;
                }
            }
            if in_flight == 0 {
                break;
            }
            ring.submit_and_wait(1)?;
            for entry in ring.completion() {
                in_flight -= 1;
                idle.push(entry.user_data() as usize);
                match usize::try_from(entry.result()) {
                    Ok(bytes) if bytes == self.bytes => read += bytes,
                    _ => failed = Some(format!("a read gave {}", entry.result())),
                }
            }
        }
        match failed {
            Some(failed) => Err(failed.into()),
            None => Ok(read as f64 / began.elapsed().as_secs_f64()),
        }
    }
}

/// One side sends, the other sends back.
fn echo(size: usize, count: usize) -> Outcome<Histogram<u64>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut client = Side::new(TcpStream::connect(listener.local_addr()?)?, size)?;
    let (stream, _) = listener.accept()?;
    let server = thread::spawn(move || -> io::Result<()> {
        let mut side = Side::new(stream, size)?;
        for _ in 0..count {
            side.receive()?;
            side.send()?;
        }
        Ok(())
    });
    let mut histogram = Histogram::<u64>::new(3)?;
    for _ in 0..count {
        let began = Instant::now();
        client.send()?;
        client.receive()?;
        histogram.record(began.elapsed().as_nanos() as u64)?;
    }
    server.join().map_err(|_| "the echo's thread panicked")??;
    Ok(histogram)
}

struct Side {
    stream: TcpStream,
    calls: Calls,
    buffer: Vec<u8>,
}

impl Side {
    fn new(stream: TcpStream, size: usize) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        Ok(Self {
            stream,
            calls: Calls::new(),
            buffer: vec![0; size],
        })
    }

    fn send(&mut self) -> io::Result<()> {
        let mut done = 0;
        while done < self.buffer.len() {
            done += self.calls.send(&self.stream, &self.buffer[done..])?;
        }
        Ok(())
    }

    fn receive(&mut self) -> io::Result<()> {
        let mut done = 0;
        while done < self.buffer.len() {
            match self.calls.receive(&self.stream, &mut self.buffer[done..])? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                read => done += read,
            }
        }
        Ok(())
    }
}

fn measure(file: &File, len: usize, count: usize) -> Outcome<Vec<(&'static str, Histogram<u64>)>> {
    let mut buffer = Aligned::new(FILE_BYTES)?;
    let mut calls = Calls::new();
    calls.write(file, buffer.bytes(), 0, Flush::AfterWrite)?;
    let mut written = Histogram::<u64>::new(3)?;
    let mut linked = Histogram::<u64>::new(3)?;
    let mut dsync = Histogram::<u64>::new(3)?;
    // The three take turns, so that a noisy neighbour meets all of them.
    for n in 0..count {
        let at = (n * len % (FILE_BYTES - len) / BLOCK * BLOCK) as u64;
        let mut timed = |histogram: &mut Histogram<u64>, flush| -> Outcome<()> {
            let began = Instant::now();
            calls.write(file, &buffer.bytes()[..len], at, flush)?;
            histogram.record(began.elapsed().as_nanos() as u64)?;
            Ok(())
        };
        timed(&mut written, Flush::No)?;
        timed(&mut linked, Flush::AfterWrite)?;
        timed(&mut dsync, Flush::WithWrite)?;
    }
    Ok(vec![
        ("direct write", written),
        ("direct write, linked fdatasync", linked),
        ("direct write, RWF_DSYNC", dsync),
    ])
}

/// One durable write after the other, the extent's count or what fits into its time.
fn durable_writes(file: &File, len: usize, extent: Extent) -> Outcome<Histogram<u64>> {
    let mut file = Prewritten::new(file.try_clone()?)?;
    let record = vec![0; len];
    let mut histogram = Histogram::<u64>::new(3)?;
    let all = Instant::now();
    while histogram.len() < extent.count as u64 && all.elapsed() < extent.read_time {
        let began = Instant::now();
        file.append(&record, true)?;
        histogram.record(began.elapsed().as_nanos() as u64)?;
    }
    Ok(histogram)
}

/// A file whose blocks were all written once, written again from front to back and around.
pub(crate) struct Prewritten {
    file: File,
    calls: Calls,
    buffer: Aligned,
    at: usize,
}

impl Prewritten {
    /// Prewrites a file that was opened for direct I/O.
    ///
    /// # Errors
    /// The system's.
    pub(crate) fn new(file: File) -> Outcome<Self> {
        let mut this = Self {
            file,
            calls: Calls::new(),
            buffer: Aligned::new(FILE_BYTES)?,
            at: 0,
        };
        this.write(FILE_BYTES, true)?;
        this.at = 0;
        Ok(this)
    }

    /// Writes `bytes` in whole blocks and waits until they are written, and durable if it
    /// `flushes`.
    ///
    /// # Errors
    /// The system's, or more bytes than the file has.
    pub(crate) fn append(&mut self, bytes: &[u8], flushes: bool) -> Outcome<()> {
        let len = bytes.len().div_ceil(BLOCK) * BLOCK;
        if len > FILE_BYTES {
            return Err(format!("{} bytes at once", bytes.len()).into());
        }
        if self.at + len > FILE_BYTES {
            self.at = 0;
        }
        self.buffer.fill(bytes);
        self.write(len, flushes)
    }

    fn write(&mut self, len: usize, flushes: bool) -> Outcome<()> {
        let flush = if flushes { Flush::WithWrite } else { Flush::No };
        self.calls
            .write(&self.file, &self.buffer.bytes()[..len], self.at as u64, flush)?;
        self.at += len;
        Ok(())
    }
}
