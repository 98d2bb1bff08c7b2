//! What a process and the machine use, as the kernel says.

use std::{fs, mem, path::Path, process::Child, time::Duration};

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::machine::host;

/// Clock ticks of `/proc` per second; the same on every Linux that Rust runs on.
const TICKS: f64 = 100.0;

/// A process that is killed when this is dropped.
pub(crate) struct KillOnDrop(pub Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        host::warn(self.0.kill().and_then(|()| self.0.wait()).map(drop).map_err(Into::into));
    }
}

/// A reading, or the difference of two.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Usage {
    /// CPU seconds of all its threads.
    pub cpu_s: f64,
    /// CPU seconds that the whole machine was busy with, the kernel's own threads among them.
    pub machine_cpu_s: f64,
    /// CPU seconds that the machine wanted and the host gave to others.
    #[serde(default)]
    pub stolen_cpu_s: f64,
    /// Resident bytes now.
    pub resident: u64,
    /// Most resident bytes so far.
    pub resident_max: u64,
    /// Bytes it caused to be written to disks.
    pub written: u64,
    /// Times its threads were switched.
    pub switches: u64,
}

impl Usage {
    /// What came between `before` and this; sizes stay as they are now.
    pub(crate) fn since(&self, before: &Self) -> Self {
        Self {
            cpu_s: self.cpu_s - before.cpu_s,
            machine_cpu_s: self.machine_cpu_s - before.machine_cpu_s,
            stolen_cpu_s: self.stolen_cpu_s - before.stolen_cpu_s,
            resident: self.resident,
            resident_max: self.resident_max,
            written: self.written.saturating_sub(before.written),
            switches: self.switches.saturating_sub(before.switches),
        }
    }
}

/// The number after a name at the start of a line, or 0.
pub(crate) fn number_after(text: &str, name: &str) -> u64 {
    text.lines()
        .find_map(|l| l.strip_prefix(name))
        .and_then(|rest| rest.split_whitespace().next()?.parse().ok())
        .unwrap_or(0)
}

/// A field of `/proc/PID/stat`, by its number in proc(5), or 0.
fn stat_field(stat: &str, number: usize) -> u64 {
    // The second field is the name in parentheses, which may hold spaces.
    let mut fields = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace();
    fields.nth(number - 3).and_then(|field| field.parse().ok()).unwrap_or(0)
}

/// CPU seconds of all threads of a process, also of those that have ended. 0 if there is no such process.
pub(crate) fn cpu_seconds(pid: u32) -> f64 {
    let mut clock = 0;
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: Each call only writes to the local variable that it is given.
    let is_read = unsafe {
        libc::clock_getcpuclockid(pid.cast_signed(), &raw mut clock) == 0
            && libc::clock_gettime(clock, &raw mut time) == 0
    };
    // To the kernel, 0 is this process.
    if is_read && pid != 0 {
        time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
    } else {
        0.0
    }
}

/// CPU seconds of the thread that has this folder in `/proc`, unless it has ended.
pub(crate) fn thread_cpu_seconds(task: &Path) -> Option<f64> {
    let schedstat = fs::read_to_string(task.join("schedstat")).ok()?;
    Some(schedstat.split_whitespace().next()?.parse::<f64>().ok()? / 1e9)
}

/// CPU seconds of the children that this process has waited for, with theirs.
pub(crate) fn children_cpu_seconds() -> f64 {
    // SAFETY: `rusage` has only integers, and the call only writes to it.
    let usage = unsafe {
        let mut usage: libc::rusage = mem::zeroed();
        libc::getrusage(libc::RUSAGE_CHILDREN, &raw mut usage);
        usage
    };
    let seconds = |time: libc::timeval| time.tv_sec as f64 + time.tv_usec as f64 / 1e6;
    seconds(usage.ru_utime) + seconds(usage.ru_stime)
}

/// Minor and major page faults.
pub(crate) fn page_faults(stat: &str) -> u64 {
    stat_field(stat, 10) + stat_field(stat, 12)
}

/// Reads a process; all zero but the machine's part if there is none of that number.
pub(crate) fn usage(pid: u32) -> Usage {
    let read = |name: &str| fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap_or_default();
    let status = read("status");
    let switches = fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|task| fs::read_to_string(task.path().join("status")).ok())
        .map(|s| number_after(&s, "voluntary_ctxt_switches:") + number_after(&s, "nonvoluntary_ctxt_switches:"))
        .sum();
    let machine = fs::read_to_string("/proc/stat").unwrap_or_default();
    let first: Vec<f64> = machine
        .lines()
        .next()
        .unwrap_or("")
        .split_whitespace()
        .skip(1)
        .filter_map(|f| f.parse().ok())
        .collect();
    // user nice system (idle iowait) irq softirq steal
    let busy: f64 = first
        .iter()
        .enumerate()
        .filter(|(n, _)| [0, 1, 2, 5, 6].contains(n))
        .map(|(_, v)| v)
        .sum();
    Usage {
        cpu_s: cpu_seconds(pid),
        machine_cpu_s: busy / TICKS,
        stolen_cpu_s: first.get(7).unwrap_or(&0.0) / TICKS,
        resident: number_after(&status, "VmRSS:") << 10,
        resident_max: number_after(&status, "VmHWM:") << 10,
        written: number_after(&read("io"), "write_bytes:"),
        switches,
    }
}

/// CPU time of all threads of this process.
pub(crate) fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).expect("CPU time is not negative")
}

/// Several processes together, the nodes of a cluster for example.
pub(crate) fn usage_of_all(pids: &[u32]) -> Usage {
    pids.iter().map(|pid| usage(*pid)).fold(usage(0), |sum, one| Usage {
        cpu_s: sum.cpu_s + one.cpu_s,
        machine_cpu_s: one.machine_cpu_s,
        stolen_cpu_s: one.stolen_cpu_s,
        resident: sum.resident + one.resident,
        resident_max: sum.resident_max + one.resident_max,
        written: sum.written + one.written,
        switches: sum.switches + one.switches,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_uses_something() {
        let before = usage(std::process::id());
        let mut sum = 0_u64;
        let began = cpu_time();
        while (cpu_time() - began).as_millis() < 60 {
            sum = sum.wrapping_add(std::hint::black_box(1));
        }
        let used = usage(std::process::id()).since(&before);
        assert!(used.cpu_s > 0.0 && used.machine_cpu_s > 0.0, "{used:?} {sum}");
        assert!(used.resident > 100_000);
    }
}
