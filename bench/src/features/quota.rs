//! Limits the CPU time or the writes of a broker by a cgroup, as a container's limit does.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::Outcome;

/// The kernel's default period is 100 ms.
const PERCENT_US: u32 = 1_000;
const ROOT: &str = "/sys/fs/cgroup";

/// Dropping it lifts the limit.
pub(super) struct Quota {
    group: PathBuf,
    pid: u32,
}

impl Quota {
    pub(super) fn of_cpu(pid: u32, percent: u32) -> Outcome<Self> {
        let time = (percent * PERCENT_US).to_string();
        if Path::new(ROOT).join("cpu/cpu.cfs_quota_us").exists() {
            Self::new(pid, "cpu", &[("cpu.cfs_quota_us", time)])
        } else {
            Self::new(pid, "", &[("cpu.max", time)])
        }
    }

    /// `device` is MAJOR:MINOR.
    pub(super) fn of_writes(pid: u32, device: &str, bytes_per_s: u64, iops: u32) -> Outcome<Self> {
        if Path::new(ROOT).join("blkio/blkio.throttle.write_bps_device").exists() {
            let bytes = ("blkio.throttle.write_bps_device", format!("{device} {bytes_per_s}"));
            let requests = ("blkio.throttle.write_iops_device", format!("{device} {iops}"));
            Self::new(pid, "blkio", &[bytes, requests])
        } else {
            Self::new(
                pid,
                "",
                &[("io.max", format!("{device} wbps={bytes_per_s} wiops={iops}"))],
            )
        }
    }

    /// `hierarchy` is empty for cgroup v2.
    fn new(pid: u32, hierarchy: &str, limits: &[(&str, String)]) -> Outcome<Self> {
        let group = Path::new(ROOT).join(hierarchy).join(format!("millrace-bench-{pid}"));
        let quota = Self { group, pid };
        let group = &quota.group;
        fs::create_dir(group)
            .and_then(|()| {
                limits
                    .iter()
                    .try_for_each(|(file, value)| fs::write(group.join(file), value))
            })
            .and_then(|()| fs::write(group.join("cgroup.procs"), pid.to_string()))
            .map_err(|e| {
                format!(
                    "{}: {e}; this limit needs root and the cgroup controller of {}",
                    group.display(),
                    limits[0].0
                )
            })?;
        Ok(quota)
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        // Only an empty group can be removed. The process may have ended, or the group may never have been made.
        let _ = fs::write(self.group.with_file_name("cgroup.procs"), self.pid.to_string());
        let _ = fs::remove_dir(&self.group);
    }
}
