//! Counts what a broker does between two moments, from `/proc`, its metrics, its block device and
//! `perf stat` (bench/README.md#more-cores).

use std::{
    collections::BTreeMap,
    fs,
    io::{Read, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Instant,
};

use crate::{
    Outcome,
    metrics::{self, Page},
    process::{number_after, thread_cpu_seconds},
};

/// The tracepoint that every system call passes.
const SYSTEM_CALL: &str = "raw_syscalls:sys_enter";
/// Bytes of a write to an eventfd.
const WAKE_UP_BYTES: u64 = 8;
/// Scrapes before a silent shard is an error. A scrape waits a second for the shards.
const SCRAPES_MAX: usize = 10;

/// What a broker did in a [`Window`].
pub(super) struct Counts {
    pub seconds: f64,
    /// Write calls of the shards' threads. A shard wakes another by writing to an eventfd; sockets
    /// and files take other calls, or io_uring.
    pub wake_ups: f64,
    /// Whether not all of these calls had the length of a wake-up, as a line of the log has not.
    pub has_other_writes: bool,
    /// System calls of all threads, or why they were not counted.
    pub system_calls: Result<f64, String>,
    /// CPU seconds of all threads, including io_uring's workers.
    pub cpu_s: f64,
    /// CPU seconds of each shard's own thread.
    pub shard_cpu_s: Vec<f64>,
    /// Bytes that the kernel read from block devices for the process.
    pub read_bytes: f64,
    /// Bytes that the kernel wrote to block devices for the process.
    pub written_bytes: f64,
    /// Reads and writes of the data folder's block device, by all programs. NaN without such a device.
    pub device_requests: f64,
    /// The broker's metrics at the start and at the end.
    pages: [Page; 2],
}

impl Counts {
    /// The growth of a metric, over all its samples.
    pub(super) fn grown(&self, name: &str) -> f64 {
        self.pages[1].sum(name) - self.pages[0].sum(name)
    }

    /// The growth of those samples of a metric whose label has this value.
    pub(super) fn grown_with(&self, name: &str, label: &str, value: &str) -> f64 {
        let sum = |page: &Page| -> f64 {
            let samples = page.samples(name).filter(|sample| sample.label(label) == value);
            samples.map(|sample| sample.value).sum()
        };
        sum(&self.pages[1]) - sum(&self.pages[0])
    }
}

/// Where the counters of one running broker are.
pub(super) struct Meter {
    pid: u32,
    admin_address: String,
    /// The block device's `stat` file, which a tmpfs or an overlay does not have.
    device_stat: PathBuf,
    counts_system_calls: bool,
}

impl Meter {
    /// For the broker that was started in `folder`. Counting system calls makes each of them slower.
    pub(super) fn new(pid: u32, folder: &Path, counts_system_calls: bool) -> Outcome<Self> {
        let device = fs::metadata(folder)?.dev();
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        Ok(Self {
            pid,
            admin_address: metrics::address_of_first_node(folder)?,
            device_stat: format!("/sys/dev/block/{major}:{minor}/stat").into(),
            counts_system_calls,
        })
    }

    /// Starts counting. A scrape wakes every shard, so it stays outside the other counters' time.
    pub(super) fn open(&self) -> Outcome<Window<'_>> {
        let page = self.scrape()?;
        let perf = match self.counts_system_calls {
            true => Perf::start(self.pid),
            false => Err("this case does not count them".into()),
        };
        Ok(Window {
            meter: self,
            page,
            perf,
            before: self.read()?,
        })
    }

    /// A page without the report of every shard has no totals.
    fn scrape(&self) -> Outcome<Page> {
        for _ in 0..SCRAPES_MAX {
            let page = Page::fetch(&self.admin_address, "/metrics")?;
            if page.samples("millrace_shard_up").all(|up| up.value > 0.0) {
                return Ok(page);
            }
        }
        Err(format!("a shard has not reported its metrics in {SCRAPES_MAX} scrapes").into())
    }

    fn read(&self) -> Outcome<Reading> {
        let process = PathBuf::from(format!("/proc/{}", self.pid));
        let read = |name: &str| {
            let path = process.join(name);
            fs::read_to_string(&path).map_err(|e| format!("{}: {e}", path.display()))
        };
        // Both files depend on the kernel's configuration, and a thread without them would count as ended.
        let (io, _) = (read("io")?, read("schedstat")?);
        let tasks = fs::read_dir(process.join("task"))?.flatten().map(|task| task.path());
        Ok(Reading {
            threads: tasks
                .filter_map(|task| Some((task.clone(), Thread::read(&task)?)))
                .collect(),
            at: Instant::now(),
            read_bytes: number_after(&io, "read_bytes:"),
            written_bytes: number_after(&io, "write_bytes:"),
            device_requests: device_requests(&self.device_stat).unwrap_or(f64::NAN),
        })
    }
}

/// Completed reads and writes: fields 1 and 5 in the kernel's `Documentation/block/stat.rst`.
fn device_requests(stat: &Path) -> Option<f64> {
    let text = fs::read_to_string(stat).ok()?;
    let field = |index: usize| text.split_whitespace().nth(index)?.parse::<f64>().ok();
    Some(field(0)? + field(4)?)
}

/// The kernel's counters at one time.
struct Reading {
    at: Instant,
    /// By their folders in `/proc`.
    threads: BTreeMap<PathBuf, Thread>,
    read_bytes: u64,
    written_bytes: u64,
    device_requests: f64,
}

#[derive(Clone, Copy, Default)]
struct Thread {
    /// The number of the shard, if the thread is one.
    shard: Option<usize>,
    cpu_s: f64,
    write_calls: u64,
    write_call_bytes: u64,
}

impl Thread {
    /// `None` if the thread has ended.
    fn read(task: &Path) -> Option<Self> {
        let read = |name: &str| fs::read_to_string(task.join(name)).ok();
        let (name, io) = (read("comm")?, read("io")?);
        Some(Self {
            shard: name.trim_end().strip_prefix("shard-").and_then(|n| n.parse().ok()),
            cpu_s: thread_cpu_seconds(task)?,
            write_calls: number_after(&io, "syscw:"),
            write_call_bytes: number_after(&io, "wchar:"),
        })
    }
}

/// The time in which a broker's work is counted.
pub(super) struct Window<'a> {
    meter: &'a Meter,
    page: Page,
    perf: Result<Perf, String>,
    before: Reading,
}

impl Window<'_> {
    /// Stops counting, and returns the counts since the window was opened.
    pub(super) fn close(self) -> Outcome<Counts> {
        let (before, now) = (self.before, self.meter.read()?);
        let mut counts = Counts {
            seconds: (now.at - before.at).as_secs_f64(),
            wake_ups: 0.0,
            has_other_writes: false,
            system_calls: self.perf.and_then(Perf::finish),
            cpu_s: 0.0,
            shard_cpu_s: Vec::new(),
            read_bytes: (now.read_bytes - before.read_bytes) as f64,
            written_bytes: (now.written_bytes - before.written_bytes) as f64,
            device_requests: now.device_requests - before.device_requests,
            pages: [self.page, self.meter.scrape()?],
        };
        for (task, thread) in &now.threads {
            let earlier = before.threads.get(task).copied().unwrap_or_default();
            let cpu_s = (thread.cpu_s - earlier.cpu_s).max(0.0);
            counts.cpu_s += cpu_s;
            let Some(shard) = thread.shard else { continue };
            (counts.shard_cpu_s).resize(counts.shard_cpu_s.len().max(shard + 1), 0.0);
            counts.shard_cpu_s[shard] += cpu_s;
            let calls = thread.write_calls - earlier.write_calls;
            counts.wake_ups += calls as f64;
            // The kernel adds a call's bytes before it counts the call, so each reading may be off by one.
            let bytes = thread.write_call_bytes - earlier.write_call_bytes;
            counts.has_other_writes |= bytes.abs_diff(calls * WAKE_UP_BYTES) > WAKE_UP_BYTES;
        }
        match counts.shard_cpu_s.is_empty() {
            true => Err("the broker has no thread that is named as a shard".into()),
            false => Ok(counts),
        }
    }
}

/// `perf stat`, which counts a process's system calls for as long as its own command, `cat`, runs.
struct Perf(Child);

impl Perf {
    /// Returns once `cat` has echoed a byte, because perf enables its counters before it starts `cat`.
    fn start(pid: u32) -> Result<Self, String> {
        let mut perf = Command::new("perf")
            .args(["stat", "-x,", "-e", SYSTEM_CALL, "-p", &pid.to_string(), "--", "cat"])
            .env("LC_ALL", "C")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|e| format!("perf: {e}; install it (linux-perf on Debian)"))?;
        // If perf has refused, both calls fail, and `finish` returns its reason.
        let _ = perf.stdin.as_mut().expect("it is piped").write_all(b"\n");
        let _ = perf.stdout.as_mut().expect("it is piped").read_exact(&mut [0]);
        Ok(Self(perf))
    }

    /// Ends `cat` by closing its input, and returns the count.
    fn finish(self) -> Result<f64, String> {
        let output = self.0.wait_with_output().map_err(|e| format!("perf: {e}"))?;
        let text = String::from_utf8_lossy(&output.stderr);
        let mut lines = text.lines().filter(|line| line.contains(SYSTEM_CALL));
        let count = lines.find_map(|line| line.split(',').next()?.parse().ok());
        count.ok_or_else(|| {
            let words: Vec<&str> = text.split_whitespace().take(40).collect();
            format!(
                "perf needs root or access to the tracepoint {SYSTEM_CALL}, and says: {}",
                words.join(" ")
            )
        })
    }
}
