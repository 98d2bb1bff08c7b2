//! Metrics of the process, with the names that Prometheus' client libraries use.

use std::{
    fs,
    sync::OnceLock,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use prometheus_client::registry::Unit;
use rustix::{
    process::{Resource, getrlimit},
    time::{ClockId, clock_gettime},
};

use super::page::{Labels, Page};

/// When the process started, seconds since the epoch.
static STARTED: OnceLock<f64> = OnceLock::new();

/// Remembers that the process starts now.
pub(super) fn starts() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    STARTED.get_or_init(|| now.map_or(0.0, |since| since.as_secs_f64()));
}

/// Time since the process started.
pub(super) fn uptime() -> Duration {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let started = STARTED.get().copied().unwrap_or_default();
    now.saturating_sub(Duration::from_secs_f64(started))
}

fn resident_bytes() -> Option<f64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: f64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1024.0)
}

/// Adds the metrics. What the system does not tell is left out.
pub(super) fn add(page: &mut Page) {
    let one = |value: Option<f64>| value.map(|value| (Labels::new(), value));
    let used = clock_gettime(ClockId::ProcessCPUTime);
    let cpu = used.tv_sec as f64 + used.tv_nsec as f64 / 1e9;
    page.counters("process_cpu", "CPU time.", Some(Unit::Seconds), one(Some(cpu)));
    page.gauges(
        "process_resident_memory",
        "Memory in RAM.",
        Some(Unit::Bytes),
        one(resident_bytes()),
    );
    let open = fs::read_dir("/proc/self/fd").ok().map(|entries| entries.count() as f64);
    page.gauges("process_open_fds", "Open file descriptors.", None, one(open));
    let most = getrlimit(Resource::Nofile).current.map(|most| most as f64);
    page.gauges("process_max_fds", "Limit of open file descriptors.", None, one(most));
    let started = STARTED.get().copied();
    page.gauges(
        "process_start_time",
        "Start of the process since the epoch.",
        Some(Unit::Seconds),
        one(started),
    );
}
