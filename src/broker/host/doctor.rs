//! Checks whether a host has what a broker needs, and says what to do where it has not. What only
//! makes a broker slower is the subject of `millrace tune`.

use std::{
    fmt,
    fs::{self, OpenOptions},
    io::{self, ErrorKind, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use millrace_cluster::metadata::NodeId;
use millrace_runtime::{
    IoDriver,
    memory::{PageKind, probe},
};
use millrace_settings::{MEMORY_MIN, StaticSettings};
use serde::Serialize;

use crate::host::{
    cgroup::{self, Limit},
    cpu_plan::CpuPlan,
    cpus::format_list,
    huge_pages,
    io_driver::{self, RAISE_MEMLOCK},
    sizing::Sizing,
    topology::Topology,
};

/// Open files that are enough for many partitions and clients.
pub const OPEN_FILES_WANTED: u64 = 16_384;

/// Bypasses the page cache. Its value differs between architectures.
pub const O_DIRECT: i32 = rustix::fs::OFlags::DIRECT.bits() as i32;
const ECRYPTFS_SUPER_MAGIC: u64 = 0xf15f;

/// The subject of the findings about a folder.
pub(crate) const DIRECT_IO: &str = "direct I/O";

/// The file with which direct I/O is tried. A kill can leave it behind.
pub(crate) const PROBE: &str = ".doctor";

/// Memory that is aligned as direct I/O needs it.
#[repr(align(4096))]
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

pub fn finding(what: &'static str, level: Level, text: impl Into<String>) -> Finding {
    Finding {
        what,
        level,
        text: text.into(),
    }
}

/// The checks before a start. The start itself checks the settings of cores and memory.
pub(crate) fn examine_for_start(dir: &Path, settings: &StaticSettings) -> Vec<Finding> {
    let mut with_driver = StaticSettings::default();
    with_driver.set_host_default("runtime", settings.get("runtime"));
    run_checks(dir, &with_driver, NodeId::default(), |_| 1)
}

/// Runs all checks, the most important ones first. `dir` is the data folder; if it does not exist,
/// the nearest parent that does is checked. It tries an io_uring for each shard.
#[must_use]
pub fn examine(dir: &Path, settings: &StaticSettings, node_id: NodeId) -> Vec<Finding> {
    let mut findings = run_checks(dir, settings, node_id, |shards| shards);
    findings.push(pages(huge_pages::allowed(settings)));
    findings
}

/// `rings_for` gives the io_urings to try for a number of shards. The kernel releases the locked
/// memory of closed ones late.
fn run_checks(dir: &Path, settings: &StaticSettings, node_id: NodeId, rings_for: fn(usize) -> usize) -> Vec<Finding> {
    let limit = cgroup::memory(Path::new("/"));
    let topology = Topology::read(Path::new("/"));
    let sizing = Sizing::on(&topology, settings, limit.as_ref());
    vec![
        kernel(),
        io_uring(settings),
        memlock(io_driver::chosen(settings), rings_for(sizing.shards)),
        open_files(),
        direct_io(dir),
        pinning(),
        cores(&topology, settings, &sizing, node_id),
        memory(&sizing, limit.as_ref()),
    ]
}

/// Maps a page as a shard would, because a container or a fragmented host may refuse what the host's settings allow.
fn pages(allowed: PageKind) -> Finding {
    const WHAT: &str = "huge pages";
    match probe(allowed) {
        Some(PageKind::Reserved) => finding(
            WHAT,
            Level::Good,
            "records are kept in reserved huge pages while any are free",
        ),
        Some(PageKind::Transparent) => finding(WHAT, Level::Good, "records are kept in transparent huge pages"),
        _ if allowed == PageKind::Small => finding(
            WHAT,
            Level::Good,
            "records are kept in small pages, by memory.huge.pages",
        ),
        _ => finding(
            WHAT,
            Level::Warning,
            "the kernel gives this process none, so records are kept in small pages, which takes more CPU time: see \
             `millrace tune check`",
        ),
    }
}

/// The release of the kernel, and its first two numbers.
pub(crate) fn kernel_version() -> (String, [u32; 2]) {
    let release = rustix::system::uname().release().to_string_lossy().into_owned();
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    let version = [(); 2].map(|()| numbers.next().and_then(|n| n.parse().ok()).unwrap_or(0));
    (release, version)
}

fn kernel() -> Finding {
    let (release, version) = kernel_version();
    if version < [4, 17] {
        // Sandboxes such as gVisor claim an old version, so the start is not refused.
        let text = format!("Linux {release} may not report a failed write to the next flush: use 6.1 or newer");
        finding("kernel", Level::Warning, text)
    } else if version < [6, 1] {
        finding(
            "kernel",
            Level::Warning,
            format!("Linux {release} works; with 6.1 or newer a broker needs less CPU (setting `runtime`)"),
        )
    } else {
        finding("kernel", Level::Good, format!("Linux {release}"))
    }
}

fn io_uring(settings: &StaticSettings) -> Finding {
    let driver = io_driver::chosen(settings);
    if let Some(refusal) = driver.refusal() {
        let remedy = io_driver::remedy(refusal);
        let text = format!(
            "{remedy}. With runtime=auto instead of {}, a broker starts on a slower driver",
            driver.name()
        );
        return finding("io_uring", Level::Fatal, text);
    }
    match io_driver::advice(settings) {
        Some(advice) => finding("io_uring", Level::Warning, advice),
        None => finding("io_uring", Level::Good, "available; shards run on the driver `ring`"),
    }
}

/// Whether a kernel charges io_urings to RLIMIT_MEMLOCK depends on its backports, so the rings are
/// tried (kernel-notes.md#locked-memory).
fn memlock(driver: IoDriver, rings: usize) -> Finding {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Memlock).current;
    match driver.reactor() {
        Some(reactor) => judge_memlock(limit, rings, reactor.try_rings(rings)),
        None => finding("memlock", Level::Good, "not needed without io_uring"),
    }
}

fn judge_memlock(limit: Option<u64>, rings: usize, tried: Result<(), (usize, io::Error)>) -> Finding {
    let shown = limit.map_or("unlimited".into(), |bytes| format!("limit {} KiB", bytes >> 10));
    let (level, text) = match (limit, tried) {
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

/// Whether the file system of a folder opens files with O_DIRECT. Nothing is written, so the disk may be full.
pub(crate) fn has_direct_io(dir: &Path) -> io::Result<bool> {
    with_probe_file(dir, |_| Ok(()))
}

/// Opens a file in a folder, or in its nearest parent that exists, and removes it after `check`. Returns whether
/// the file had O_DIRECT.
fn with_probe_file(dir: &Path, check: fn(fs::File) -> io::Result<()>) -> io::Result<bool> {
    let name = nearest_folder(dir).join(PROBE);
    let open = |flags| {
        OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .custom_flags(flags)
            .open(&name)
    };
    // The engine falls back in the same case.
    let direct = open(O_DIRECT);
    let is_refused = matches!(&direct, Err(e) if e.kind() == ErrorKind::InvalidInput);
    let opened = if is_refused { open(0) } else { direct };
    let checked = opened.and_then(check);
    let _ = fs::remove_file(&name);
    checked.map(|()| !is_refused)
}

/// The folder, or its nearest parent that exists.
fn nearest_folder(dir: &Path) -> &Path {
    dir.ancestors().find(|folder| folder.exists()).unwrap_or(Path::new("."))
}

fn write_and_flush(mut file: fs::File) -> io::Result<()> {
    file.write_all(&Block([0; 4096]).0)?;
    file.sync_data()
}

/// Whether direct I/O works in the folder that `option` names.
pub(crate) fn direct_io_in(dir: &Path, option: &str) -> Finding {
    let file_system = rustix::fs::statfs(nearest_folder(dir)).map(|stat| stat.f_type as u64);
    direct_io_on(file_system.ok(), dir, option)
}

/// `file_system` is the type of the folder's file system, as in statfs(2).
fn direct_io_on(file_system: Option<u64>, dir: &Path, option: &str) -> Finding {
    // The cache of the file system below cannot be bypassed (kernel-notes.md#without-direct-io).
    if file_system == Some(ECRYPTFS_SUPER_MAGIC) {
        let text = format!(
            "{} is on eCryptfs, where recovery cannot tell which records have reached the disk: choose a folder on \
             ext4 or xfs with {option}, and encrypt it with dm-crypt or fscrypt",
            dir.display()
        );
        return finding(DIRECT_IO, Level::Fatal, text);
    }
    match with_probe_file(dir, write_and_flush) {
        Ok(true) => finding(DIRECT_IO, Level::Good, format!("works in {}", dir.display())),
        Ok(false) => finding(
            DIRECT_IO,
            Level::Warning,
            format!(
                "the file system of {} does not support O_DIRECT, so files go through the page cache, which is slower: \
                 choose a folder on ext4 or xfs with {option}",
                dir.display()
            ),
        ),
        // The file was opened. A broker starts on a full disk, so that topics can be deleted.
        Err(e) if matches!(e.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => finding(
            DIRECT_IO,
            Level::Warning,
            format!("the disk of {} is full: free space, or delete topics", dir.display()),
        ),
        Err(e) if e.raw_os_error() == Some(22) => finding(
            DIRECT_IO,
            Level::Fatal,
            format!(
                "the file system of {} refuses to write and flush a block of 4 KiB: choose a folder on ext4 or xfs \
                 with {option}",
                dir.display()
            ),
        ),
        Err(e)
            if e.kind() == ErrorKind::PermissionDenied
                && let Ok(found) = rustix::fs::stat(nearest_folder(dir)) =>
        {
            let uid = rustix::process::geteuid().as_raw();
            // The nearest folder may be `/`, whose owner must not change.
            let remedy = match dir.exists() {
                true => format!("run as its owner, `chown -R {uid}` it"),
                false => format!(
                    "create it with `install -d -o {uid} {}`, mount a volume there",
                    dir.display()
                ),
            };
            let text = format!(
                "{} cannot be written: {e}. This process has uid {uid}, and {} has owner {} and mode {:o}: {remedy}, \
                 or choose another folder with {option}",
                dir.display(),
                nearest_folder(dir).display(),
                found.st_uid,
                found.st_mode & 0o7777
            );
            finding(DIRECT_IO, Level::Fatal, text)
        }
        Err(e) => finding(
            DIRECT_IO,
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
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn a_folder_that_cannot_be_written_is_fatal_and_says_what_to_do() {
        let found = direct_io(Path::new("/proc/no-such-folder"));
        assert_eq!(found.level, Level::Fatal);
        assert!(found.text.contains("--data-dir"), "{}", found.text);
    }

    #[test]
    fn ecryptfs_is_refused_although_its_files_can_be_written() {
        let dir = std::env::temp_dir();
        assert_ne!(direct_io(&dir).level, Level::Fatal);
        let found = direct_io_on(Some(ECRYPTFS_SUPER_MAGIC), &dir, "journal.dir");
        assert_eq!(found.level, Level::Fatal);
        assert!(found.text.contains("eCryptfs") && found.text.contains("journal.dir"));
    }

    #[test]
    fn locked_memory_is_judged_by_the_rings_that_the_kernel_grants() {
        let judge = |limit, tried| judge_memlock(limit, 63, tried);
        let short = judge(Some(1 << 20), Err((30, Errno::NOMEM.into())));
        assert_eq!(short.level, Level::Fatal);
        assert!(
            short.text.contains("30 of 63") && short.text.contains("ulimit -l"),
            "{short}"
        );
        let unknown = judge(None, Err((30, Errno::MFILE.into())));
        assert_eq!(unknown.level, Level::Warning);
        assert_eq!(judge(Some(0), Ok(())).level, Level::Good);
    }

    #[test]
    fn this_host_is_fit_for_the_tests() {
        let dir = tempfile::tempdir().expect("temporary folder");
        for found in run_checks(dir.path(), &StaticSettings::default(), NodeId::default(), |_| 1) {
            assert_ne!(found.level, Level::Fatal, "{found}");
        }
        assert_eq!(
            fs::read_dir(dir.path()).expect("there").count(),
            0,
            "nothing is left behind"
        );
    }
}
