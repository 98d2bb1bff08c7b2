//! Reads the host's CPUs: which of them this process may use, and which share a physical core or a
//! NUMA node. [`super::cpu_plan`] decides with it.

use std::{collections::BTreeMap, path::Path, thread};

use millrace_runtime::set_of;
use rustix::thread::{CpuSet, sched_setaffinity};

use super::{cgroup, cpus};

/// The CPUs of a host, as this process sees them. A CPU is a hardware thread. All lists are sorted.
#[derive(Clone, Debug)]
pub struct Topology {
    /// CPUs that exist, online or not.
    pub(super) present: Vec<usize>,
    pub online: Vec<usize>,
    /// The online CPUs that the cgroup lets a thread be pinned to.
    pub cpuset: Vec<usize>,
    /// The affinity that this process was started with: a part of `cpuset`, and never empty.
    pub allowed: Vec<usize>,
    /// CPUs that the scheduler moves no thread to or from (`isolcpus`).
    pub isolated: Vec<usize>,
    /// CPU time that cgroups allow, in CPUs.
    pub quota: Option<f64>,
    /// For each CPU, the lowest CPU of its physical core.
    core_of: BTreeMap<usize, usize>,
    numa_node_of: BTreeMap<usize, usize>,
}

impl Topology {
    /// Reads `/sys` and `/proc` below `root`, which is `/` except in tests. Without those files each
    /// CPU counts as a physical core, on one NUMA node.
    pub fn read(root: &Path) -> Self {
        let text = |path: &str| cgroup::read(root, Path::new(path));
        let list = |name: &str| cpus::parse_list(&text(&format!("sys/devices/system/{name}")));
        let (allowed, cpuset) = if root == Path::new("/") {
            (cpus::allowed(), cpuset())
        } else {
            let status = text("proc/self/status");
            let allowed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
            let allowed = allowed.map(cpus::parse_list).filter(|cpus| !cpus.is_empty());
            (allowed.unwrap_or(vec![0]), None)
        };
        // A container may have no /sys, or one in which LXCFS has renumbered the CPUs.
        let online = cpus::union(&list("cpu/online"), cpuset.as_ref().unwrap_or(&allowed));
        let core = |cpu: &usize| {
            Some((
                *cpu,
                *list(&format!("cpu/cpu{cpu}/topology/thread_siblings_list")).first()?,
            ))
        };
        let numa_node = |node| (list(&format!("node/node{node}/cpulist")).into_iter()).map(move |cpu| (cpu, node));
        Self {
            present: list("cpu/present"),
            cpuset: cpuset.unwrap_or_else(|| online.clone()),
            allowed,
            isolated: list("cpu/isolated"),
            quota: cgroup::cpu_quota(root),
            core_of: online.iter().filter_map(core).collect(),
            numa_node_of: list("node/online").into_iter().flat_map(numa_node).collect(),
            online,
        }
    }

    /// Number of CPUs whose time this process gets: fewer than are allowed under a quota.
    pub fn usable(&self) -> usize {
        self.within_quota(self.allowed.len())
    }

    /// How many of `count` CPUs the quota can keep busy; at least one.
    pub(super) fn within_quota(&self, count: usize) -> usize {
        self.quota.map_or(count, |quota| count.min(quota as usize)).max(1)
    }

    /// Splits CPUs into the isolated ones and the others.
    pub fn split_isolated(&self, cpus: &[usize]) -> (Vec<usize>, Vec<usize>) {
        cpus.iter().partition(|cpu| self.isolated.contains(cpu))
    }

    /// The lowest CPU of this CPU's physical core.
    pub(super) fn core(&self, cpu: usize) -> usize {
        self.core_of.get(&cpu).copied().unwrap_or(cpu)
    }

    /// `None` if the kernel knows no NUMA nodes.
    pub fn numa_node(&self, cpu: usize) -> Option<usize> {
        self.numa_node_of.get(&cpu).copied()
    }

    /// Groups CPUs by physical core. The cores of a NUMA node are adjacent.
    pub(super) fn cores(&self, cpus: &[usize]) -> Vec<Vec<usize>> {
        let mut cores = BTreeMap::<_, Vec<usize>>::new();
        for &cpu in cpus {
            cores
                .entry((self.numa_node(cpu), self.core(cpu)))
                .or_default()
                .push(cpu);
        }
        cores.into_values().collect()
    }
}

/// The cgroup's cpuset; `None` if threads cannot be pinned. The kernel reduces a thread's affinity
/// to it (sched_setaffinity(2)), which also shows it where no cgroup file system is mounted.
fn cpuset() -> Option<Vec<usize>> {
    let probe = || {
        let all: Vec<usize> = (0..CpuSet::MAX_CPU).collect();
        sched_setaffinity(None, &set_of(&all)).ok().map(|()| cpus::allowed())
    };
    thread::Builder::new().spawn(probe).ok()?.join().ok()?
}
