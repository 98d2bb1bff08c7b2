//! Checks whether a host has what a broker needs, and says what to do where it has not. What only
//! makes a broker slower is the subject of `millrace tune`.

use std::{
    fmt,
    fs::{self, OpenOptions},
    io::{self, ErrorKind, Write},
    os::{fd::AsRawFd, unix::fs::OpenOptionsExt},
    path::Path,
};

use millrace_cluster::metadata::NodeId;
use millrace_runtime::Reactor;
use rustix::io::Errno;
use serde::Serialize;

use crate::{
    config::{MEMORY_MIN, StaticSettings},
    host::{
        container::{self, Limit},
        cpu_plan::CpuPlan,
        cpus::format_list,
        sizing::Sizing,
        topology::Topology,
    },
};

/// Locked memory that glommio needs at least, bytes.
const MEMLOCK_MIN: u64 = 512 << 10;
/// What to do about too little locked memory.
const RAISE_MEMLOCK: &str = "raise it with `ulimit -l 65536`, or LimitMEMLOCK=64M in the unit file";
/// Open files that are enough for many partitions and clients.
#[doc(hidden)]
pub const OPEN_FILES_WANTED: u64 = 16_384;

/// Bypasses the page cache. Its value differs between architectures.
#[doc(hidden)]
pub const O_DIRECT: i32 = rustix::fs::OFlags::DIRECT.bits() as i32;

/// The file with which direct I/O is tried. A kill can leave it behind.
pub(crate) const PROBE: &str = ".doctor";

/// Memory that is aligned as direct I/O needs it.
#[repr(align(4096))]
#[doc(hidden)]
pub struct Block(pub [u8; 4096]);

/// Severity of a finding.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Nothing to do.
    Good,
    /// A broker runs, but slower or with lower limits than it could.
    Warning,
    /// A broker does not start.
    Fatal,
}

/// Result of one check.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// What was checked.
    pub what: &'static str,
    /// Severity.
    pub level: Level,
    /// What was found and, unless it is good, what to do.
    pub text: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mark = match self.level {
            Level::Good => "ok  ",
            Level::Warning => "warn",
            Level::Fatal => "FAIL",
        };
        write!(f, "{mark}  {:<12} {}", self.what, self.text)
    }
}

#[doc(hidden)]
pub fn finding(what: &'static str, level: Level, text: impl Into<String>) -> Finding {
    Finding {
        what,
        level,
        text: text.into(),
    }
}

/// Runs all checks, the most important ones first. `dir` is the data folder; if it does not exist,
/// the nearest parent that does is checked.
///
/// It tries only one io_uring, so a broker may start right after it: the kernel releases the locked
/// memory of closed ones late.
#[must_use]
pub fn examine(dir: &Path) -> Vec<Finding> {
    run_checks(dir, &StaticSettings::default(), NodeId::default(), |_| 1)
}

/// As [`examine`], for a broker with these settings. It tries an io_uring for each shard.
#[must_use]
pub fn examine_for(dir: &Path, settings: &StaticSettings) -> Vec<Finding> {
    examine_node(dir, settings, NodeId(settings.broker(|_| None).node_id))
}

/// As [`examine_for`], for a node whose id may come from its data folder.
#[doc(hidden)]
#[must_use]
pub fn examine_node(dir: &Path, settings: &StaticSettings, node_id: NodeId) -> Vec<Finding> {
    run_checks(dir, settings, node_id, |shards| shards)
}

fn run_checks(dir: &Path, settings: &StaticSettings, node_id: NodeId, rings_for: fn(usize) -> usize) -> Vec<Finding> {
    let limit = container::memory(Path::new("/"));
    let topology = Topology::read(Path::new("/"));
    let sizing = Sizing::on(&topology, settings, limit.as_ref());
    vec![
        kernel(),
        io_uring(),
        memlock(rings_for(sizing.shards)),
        open_files(),
        direct_io(dir),
        pinning(),
        cores(&topology, settings, &sizing, node_id),
        memory(&sizing, limit.as_ref()),
    ]
}

fn kernel() -> Finding {
    let release = rustix::system::uname().release().to_string_lossy().into_owned();
    let mut numbers = release
        .split(|c: char| !c.is_ascii_digit())
        .map(|n| n.parse::<u32>().unwrap_or(0));
    let version = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    if version < (5, 8) {
        finding(
            "kernel",
            Level::Fatal,
            format!("Linux {release} is too old: Millrace needs 5.8 or newer for io_uring"),
        )
    } else if version < (6, 1) {
        finding(
            "kernel",
            Level::Warning,
            format!("Linux {release} works; with 6.1 or newer a broker needs less CPU (setting `runtime`)"),
        )
    } else {
        finding("kernel", Level::Good, format!("Linux {release}"))
    }
}

/// Uses io_uring as a shard does. Returns the system call that fails.
fn try_io_uring() -> Result<(), (&'static str, io::Error)> {
    let mut ring = io_uring::IoUring::new(8).map_err(|e| ("io_uring_setup", e))?;
    let signal = rustix::event::eventfd(0, rustix::event::EventfdFlags::CLOEXEC).map_err(|e| ("eventfd2", e.into()))?;
    let submitter = ring.submitter();
    let registered = (submitter.register_probe(&mut io_uring::Probe::new()))
        .and_then(|()| submitter.register_eventfd(signal.as_raw_fd()));
    registered.map_err(|e| ("io_uring_register", e))?;
    // SAFETY: an operation that does nothing refers to no memory.
    let pushed = unsafe { ring.submission().push(&io_uring::opcode::Nop::new().build()) };
    pushed.expect("the ring is empty");
    ring.submit_and_wait(1).map_err(|e| ("io_uring_enter", e))?;
    Ok(())
}

fn io_uring() -> Finding {
    let Err((call, error)) = try_io_uring() else {
        return finding("io_uring", Level::Good, "available");
    };
    let disabled = fs::read_to_string("/proc/sys/kernel/io_uring_disabled").ok();
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let has_filter = status.lines().any(|line| line.split_whitespace().eq(["Seccomp:", "2"]));
    let text = why_no_io_uring(call, &error, disabled.as_deref().map(str::trim), has_filter);
    finding("io_uring", Level::Fatal, text)
}

/// What to do about a failed system call. `disabled` is `kernel.io_uring_disabled`, which kernels
/// with io_uring have since 6.6; `has_filter` says whether a seccomp filter applies to this process.
fn why_no_io_uring(call: &str, error: &io::Error, disabled: Option<&str>, has_filter: bool) -> String {
    let refused = format!(
        "{call} is refused ({error}), which is the default of container runtimes: run the container with a seccomp \
         profile that allows io_uring_setup, io_uring_enter and io_uring_register (docker or podman run --security-opt \
         seccomp=PROFILE.json)"
    );
    match (Errno::from_io_error(error), disabled) {
        (_, Some(value @ ("1" | "2"))) => {
            format!("disabled by kernel.io_uring_disabled={value}: run `sysctl -w kernel.io_uring_disabled=0` as root")
        }
        // Podman's default profile answers as if the kernel did not have the call.
        (Some(Errno::PERM | Errno::ACCESS), _) | (Some(Errno::NOSYS), Some(_)) => refused,
        (Some(Errno::NOSYS), None) if has_filter => {
            format!("{refused}; if the profile allows them already, use a kernel built with CONFIG_IO_URING")
        }
        (Some(Errno::NOSYS), None) if call == "io_uring_setup" => {
            "this kernel has no io_uring (ENOSYS): use a kernel built with CONFIG_IO_URING".into()
        }
        (Some(Errno::NOMEM), _) => {
            "not enough locked memory (ENOMEM): raise the limit with `ulimit -l` or LimitMEMLOCK=".into()
        }
        _ => format!("{call} failed: {error}; a seccomp profile or a sandbox may deny it"),
    }
}

/// Whether a kernel charges io_urings to RLIMIT_MEMLOCK depends on its backports, so the rings are
/// tried (kernel-notes.md#locked-memory).
fn memlock(rings: usize) -> Finding {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Memlock).current;
    let reactor = Reactor::best();
    judge_memlock(reactor, limit, rings, reactor.try_rings(rings))
}

fn judge_memlock(reactor: Reactor, limit: Option<u64>, rings: usize, tried: Result<(), (usize, io::Error)>) -> Finding {
    let shown = limit.map_or("unlimited".into(), |bytes| format!("limit {} KiB", bytes >> 10));
    let (level, text) = match (limit, tried) {
        (Some(limit), _) if reactor == Reactor::Glommio && limit < MEMLOCK_MIN => (
            Level::Fatal,
            format!("the limit of locked memory is {limit} bytes, and {MEMLOCK_MIN} are needed: {RAISE_MEMLOCK}"),
        ),
        (Some(_), Err((made, error))) if error.kind() == ErrorKind::OutOfMemory => (
            Level::Fatal,
            format!(
                "{shown}, which all processes of this user share, has room for {made} of {rings} io_urings (one for \
                 each shard): {RAISE_MEMLOCK}"
            ),
        ),
        (_, Err((made, error))) => (
            Level::Warning,
            format!("{shown}; only {made} of {rings} io_urings (one for each shard) could be tried: {error}"),
        ),
        (_, Ok(())) => (Level::Good, format!("{shown}; io_urings that were tried: {rings}")),
    };
    finding("memlock", level, text)
}

/// Why a shard's executor did not start, and what to do if locked memory may be the cause.
pub(crate) fn why_no_executor(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::OutOfMemory => format!("{error}; the limit of locked memory may be too low: {RAISE_MEMLOCK}"),
        _ => error.to_string(),
    }
}

fn open_files() -> Finding {
    // A broker raises its soft limit to the hard one.
    match rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum {
        Some(limit) if limit < 1024 => finding(
            "open files",
            Level::Fatal,
            format!(
                "the limit is {limit}, and at least 1024 are needed: raise it with `ulimit -Hn 65536`, or \
                 LimitNOFILE=65536 in the unit file"
            ),
        ),
        Some(limit) if limit < OPEN_FILES_WANTED => finding(
            "open files",
            Level::Warning,
            format!(
                "the limit is {limit}; for many partitions or clients raise it with `ulimit -Hn 65536`, or \
                 LimitNOFILE=65536 in the unit file"
            ),
        ),
        Some(limit) => finding("open files", Level::Good, format!("limit {limit}")),
        None => finding("open files", Level::Good, "unlimited"),
    }
}

fn direct_io(dir: &Path) -> Finding {
    direct_io_in(dir, "--data-dir")
}

/// Whether direct I/O works in the folder that `option` names.
pub(crate) fn direct_io_in(dir: &Path, option: &str) -> Finding {
    let is_folder = |d: &&Path| d.as_os_str().is_empty() || d.exists();
    let there = dir.ancestors().find(is_folder).unwrap_or(dir);
    let name = there.join(PROBE);
    let tried = rustix::fs::statfs(if there.as_os_str().is_empty() {
        Path::new(".")
    } else {
        there
    });
    let tried = tried.map_err(io::Error::from).and_then(|_| {
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .custom_flags(O_DIRECT)
            .open(&name)?;
        file.write_all(&Block([0; 4096]).0)?;
        file.sync_data()
    });
    let _ = fs::remove_file(&name);
    match tried {
        Ok(()) => finding("direct I/O", Level::Good, format!("works in {}", dir.display())),
        // The file was opened. A broker starts on a full disk, so that topics can be deleted.
        Err(e) if matches!(e.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => finding(
            "direct I/O",
            Level::Warning,
            format!("the disk of {} is full: free space, or delete topics", dir.display()),
        ),
        Err(e) if e.raw_os_error() == Some(22) => finding(
            "direct I/O",
            Level::Fatal,
            format!(
                "the file system of {} does not support O_DIRECT: choose a folder on ext4 or xfs with {option}",
                dir.display()
            ),
        ),
        Err(e) => finding(
            "direct I/O",
            Level::Fatal,
            format!(
                "{} cannot be written: {e}; choose another folder with {option}",
                dir.display()
            ),
        ),
    }
}

/// Whether threads can be pinned to cores, as those of shards are.
fn pinning() -> Finding {
    use rustix::thread::{sched_getaffinity, sched_setaffinity};
    // Sets the affinity that the thread has.
    match sched_getaffinity(None).and_then(|cores| sched_setaffinity(None, &cores)) {
        Ok(()) => finding("pinning", Level::Good, "threads can be pinned to cores"),
        Err(error) => finding(
            "pinning",
            Level::Fatal,
            format!(
                "sched_setaffinity is refused ({error}): run the container with a seccomp profile that allows it \
                 (docker run --security-opt seccomp=PROFILE.json), or allow @resources in SystemCallFilter= of the \
                 unit"
            ),
        ),
    }
}

fn cores(topology: &Topology, settings: &StaticSettings, sizing: &Sizing, node_id: NodeId) -> Finding {
    let plan = match CpuPlan::of(topology, settings, sizing.shards, node_id) {
        Ok(plan) => plan,
        Err(error) => return finding("cores", Level::Fatal, error.to_string()),
    };
    let (allowed, usable) = (topology.allowed.len(), topology.usable());
    let of = match usable < allowed {
        true => format!("{usable} available by CPU quota, {allowed} by affinity"),
        false => format!("{usable} available"),
    };
    let cpus = format_list(&plan.shard_cpus());
    let text = match sizing.shards {
        1 => format!("{of}; a broker runs one shard, on CPU {cpus}"),
        shards => format!("{of}; a broker runs {shards} shards, on CPUs {cpus}"),
    };
    let warnings: Vec<String> = sizing.warning().into_iter().chain(plan.warning(topology)).collect();
    match warnings.is_empty() {
        true => finding("cores", Level::Good, format!("{text} (--cores, shard.cpus)")),
        false => finding("cores", Level::Warning, format!("{text}; {}", warnings.join("; "))),
    }
}

fn memory(sizing: &Sizing, limit: Option<&Limit>) -> Finding {
    let Some(limit) = limit else {
        return finding("memory", Level::Good, "unknown");
    };
    if limit.is_exceeded_by(MEMORY_MIN) {
        let text = format!(
            "the limit is {limit}, and at least {} MiB are needed: raise it to twice that",
            MEMORY_MIN >> 20
        );
        return finding("memory", Level::Fatal, text);
    }
    let taken = sizing.memory;
    let text = format!(
        "the limit is {limit}; a broker uses {} MiB for batches, caches and requests (--memory)",
        taken >> 20
    );
    if limit.is_exceeded_by(taken) {
        return finding(
            "memory",
            Level::Fatal,
            format!("{text}: lower `memory`, or raise the limit"),
        );
    }
    match limit.is_tight_for(taken) {
        true => finding(
            "memory",
            Level::Warning,
            format!("{text}, which leaves little for everything else: raise the limit to twice that"),
        ),
        false => finding("memory", Level::Good, text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_cannot_be_written_is_fatal_and_says_what_to_do() {
        let found = direct_io(Path::new("/proc/no-such-folder"));
        assert_eq!(found.level, Level::Fatal);
        assert!(found.text.contains("--data-dir"), "{}", found.text);
    }

    #[test]
    fn a_missing_system_call_is_blamed_on_the_kernel_only_where_it_may_lack_io_uring() {
        for (disabled, has_filter, names_profile, names_kernel) in [
            (Some("0"), true, true, false),
            (Some("0"), false, true, false),
            (None, true, true, true),
            (None, false, false, true),
        ] {
            let text = why_no_io_uring("io_uring_setup", &Errno::NOSYS.into(), disabled, has_filter);
            let named = (text.contains("seccomp profile"), text.contains("kernel"));
            assert_eq!(named, (names_profile, names_kernel), "{text}");
        }
    }

    #[test]
    fn locked_memory_is_judged_by_the_rings_that_the_kernel_grants() {
        let judge = |reactor, limit, tried| judge_memlock(reactor, limit, 63, tried);
        let short = judge(Reactor::Ring, Some(1 << 20), Err((30, Errno::NOMEM.into())));
        assert_eq!(short.level, Level::Fatal);
        assert!(
            short.text.contains("30 of 63") && short.text.contains("ulimit -l"),
            "{short}"
        );
        let unknown = judge(Reactor::Ring, None, Err((30, Errno::MFILE.into())));
        assert_eq!(unknown.level, Level::Warning);
        assert_eq!(judge(Reactor::Ring, Some(0), Ok(())).level, Level::Good);
        assert_eq!(judge(Reactor::Glommio, Some(0), Ok(())).level, Level::Fatal);
    }

    #[test]
    fn this_host_is_fit_for_the_tests() {
        let dir = tempfile::tempdir().expect("temporary folder");
        for found in examine(dir.path()) {
            assert_ne!(found.level, Level::Fatal, "{found}");
        }
        assert_eq!(
            fs::read_dir(dir.path()).expect("there").count(),
            0,
            "nothing is left behind"
        );
    }
}
