//! Limits the CPU time of a broker by a cgroup, as a container's limit does.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::Outcome;

/// The kernel's default period is 100 ms.
const PERCENT_US: u32 = 1_000;
const ROOT_V1: &str = "/sys/fs/cgroup/cpu";
const ROOT_V2: &str = "/sys/fs/cgroup";

/// Dropping it lifts the limit.
pub(super) struct Quota {
    group: PathBuf,
    pid: u32,
}

impl Quota {
    pub(super) fn new(pid: u32, percent: u32) -> Outcome<Self> {
        let is_v1 = Path::new(ROOT_V1).join("cpu.cfs_quota_us").exists();
        let group = Path::new(if is_v1 { ROOT_V1 } else { ROOT_V2 }).join(format!("millrace-bench-{pid}"));
        let limit = group.join(if is_v1 { "cpu.cfs_quota_us" } else { "cpu.max" });
        let quota = Self { group, pid };
        fs::create_dir(&quota.group)
            .and_then(|()| fs::write(&limit, (percent * PERCENT_US).to_string()))
            .and_then(|()| fs::write(quota.group.join("cgroup.procs"), pid.to_string()))
            .map_err(|e| {
                format!(
                    "{}: {e}; --cpu-percent needs root and the cgroup controller `cpu`",
                    limit.display()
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
