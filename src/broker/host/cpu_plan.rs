//! Divides a host's CPUs among the shards, the helper threads and the kernel, without I/O. The
//! broker, `millrace doctor` and `millrace tune` all use it, so they agree.

use std::collections::BTreeSet;

use millrace_cluster::metadata::NodeId;
use millrace_settings::{ConfigError, SHARD_CPUS, ShardPlacement, StaticSettings};

use super::{
    cpus::{self, format_list},
    topology::Topology,
};

/// Shards for each CPU that serves interrupts. Seastar uses the same ratio.
const SHARDS_PER_KERNEL_CPU: usize = 16;
/// With more physical cores than this, the default leaves a whole one to the kernel. With fewer,
/// that would cost a quarter of the host or more.
const FEW_CORES: usize = 4;

/// Number of CPUs that the kernel needs beside this many shards.
pub fn kernel_cpus(shards: usize) -> usize {
    shards.div_ceil(SHARDS_PER_KERNEL_CPU)
}

/// The default number of shards, if there is enough memory.
pub fn default_shards(topology: &Topology) -> usize {
    let allowed = &topology.allowed;
    let (isolated, others) = topology.split_isolated(allowed);
    let cores = topology.cores(allowed);
    // In a container the affinity is the whole cpuset, which may have a few CPUs that were isolated
    // for other programs. Those must not limit the broker.
    let wanted = if isolated.len() >= others.len() && !others.is_empty() {
        isolated.len()
    } else if cores.len() > FEW_CORES {
        allowed.len() - cores.iter().map(Vec::len).max().unwrap_or(1)
    } else {
        allowed.len()
    };
    wanted.min(cpus::shards(topology.usable(), 0))
}

/// What runs on which CPUs.
#[derive(Clone, Debug)]
pub struct CpuPlan {
    /// The CPU of each shard. More shards than allowed CPUs share them.
    pub shards: Vec<usize>,
    /// CPUs for interrupts and other programs, sorted. None of them has a shard or is isolated, so
    /// the list may be empty.
    pub kernel: Vec<usize>,
    /// CPUs for helper threads and io_uring's workers; never empty.
    pub(crate) helpers: Vec<usize>,
    /// Whether the operator has set the shards' CPUs aside, with `shard.cpus` or `isolcpus`. The
    /// shards then never leave them.
    pub(crate) is_reserved: bool,
}

impl CpuPlan {
    /// The plan of a node with these settings. `count` is the number of shards from
    /// [`Sizing`](super::sizing::Sizing).
    ///
    /// # Errors
    /// `shard.cpus` contradicts another setting, or has a CPU that this process cannot use.
    pub fn of(topology: &Topology, given: &StaticSettings, count: usize, node_id: NodeId) -> Result<Self, ConfigError> {
        let settings = given.broker(|_| None);
        let is_floating = settings.shard_placement == ShardPlacement::Floating;
        let listed = given.broker(|_| None).shard_cpus.0;
        if listed.is_empty() {
            let mut plan = Self::choose(topology, count, node_id);
            plan.is_reserved &= !is_floating;
            return Ok(plan);
        }
        let reason = if ![0, listed.len()].contains(&settings.cores) {
            format!(
                "it gives {} shards, one for each CPU, but `cores` is {}: leave `cores` out",
                listed.len(),
                settings.cores
            )
        } else if is_floating {
            "it pins each shard, but shard.placement is floating: leave one of them out".to_owned()
        } else if let Some(reason) = why_unusable(topology, &listed) {
            reason
        } else {
            return Ok(Self::around(topology, listed, true));
        };
        Err(ConfigError::Host {
            setting: SHARD_CPUS,
            reason,
        })
    }

    /// The plan for `count` shards without `shard.cpus`. They take isolated CPUs first, but only
    /// from the process's affinity: the others may have been isolated for another program.
    pub fn choose(topology: &Topology, count: usize, node_id: NodeId) -> Self {
        if count > topology.allowed.len() {
            return Self::around(topology, cpus::of_shards(&topology.allowed, count, node_id), false);
        }
        let (isolated, others) = topology.split_isolated(&topology.allowed);
        let on_others = count.saturating_sub(isolated.len());
        let mut shards = spread(topology, &isolated, count - on_others, node_id);
        shards.extend(spread(topology, &others, on_others, node_id));
        Self::around(topology, shards, on_others == 0)
    }

    /// Divides the CPUs that the shards leave.
    fn around(topology: &Topology, shards: Vec<usize>, is_reserved: bool) -> Self {
        let (_, mut free) = topology.split_isolated(&topology.online);
        free.retain(|cpu| !shards.contains(cpu));
        // An interrupt on a shard's sibling takes time from the shard.
        let busy_cores: BTreeSet<usize> = shards.iter().map(|cpu| topology.core(*cpu)).collect();
        let mut apart = free.clone();
        apart.retain(|cpu| !busy_cores.contains(&topology.core(*cpu)));
        // The scheduler would not move a helper thread away from an isolated CPU.
        let (_, balanced) = topology.split_isolated(&topology.allowed);
        let for_helpers = if balanced.is_empty() {
            &topology.allowed
        } else {
            &balanced
        };
        Self {
            kernel: if apart.len() >= kernel_cpus(shards.len()) {
                apart
            } else {
                free
            },
            helpers: cpus::of_helpers(for_helpers, &shards),
            shards,
            is_reserved,
        }
    }

    /// The shards' CPUs, sorted and distinct.
    pub fn shard_cpus(&self) -> Vec<usize> {
        cpus::union(&self.shards, &[])
    }

    /// What the operator should know if a CPU quota is too small for the shards.
    pub(crate) fn warning(&self, topology: &Topology) -> Option<String> {
        let (shards, busy) = (self.shards.len(), self.shard_cpus().len());
        let usable = topology.within_quota(busy);
        (usable < busy).then(|| {
            format!(
                "a CPU quota gives this process less time than its {shards} shards need: the kernel will pause them. \
                 Raise the quota, or run at most {usable} (`cores`, {SHARD_CPUS})"
            )
        })
    }
}

/// Why a shard cannot be pinned to one of these CPUs.
fn why_unusable(topology: &Topology, listed: &[usize]) -> Option<String> {
    let cpu = listed.iter().find(|cpu| !topology.cpuset.contains(cpu))?;
    let online = format_list(&topology.online);
    Some(if topology.online.contains(cpu) {
        format!(
            "CPU {cpu} is outside the cpuset of this process's cgroup, which is {}: choose from those, or widen it \
             (AllowedCPUs= of the unit, --cpuset-cpus of the container)",
            format_list(&topology.cpuset)
        )
    } else if topology.present.contains(cpu) {
        format!("CPU {cpu} is offline: choose from {online}, or run `chcpu --enable {cpu}`")
    } else {
        format!("CPU {cpu} does not exist on this host: choose from {online}")
    })
}

/// Chooses `count` of `cpus`: a physical core for each shard if there are enough, on as few NUMA
/// nodes as possible.
///
/// Each node id begins behind the one before it, so that nodes on one host take different CPUs.
fn spread(topology: &Topology, cpus: &[usize], count: usize, node_id: NodeId) -> Vec<usize> {
    if count == 0 {
        return Vec::new();
    }
    let mut cores = topology.cores(cpus);
    let numa_nodes: Vec<_> = cores.iter().map(|core| topology.numa_node(core[0])).collect();
    let nodes_before = node_id.0.saturating_sub(1).max(0) as usize % cpus.len();
    let position = start(&numa_nodes, count, nodes_before);
    let (lap, first) = (position / cores.len(), position % cores.len());
    cores.rotate_left(first);
    if count <= cores.len() {
        return cores[..count].iter().map(|core| core[lap % core.len()]).collect();
    }
    // Shards must share cores. The kernel gets whole ones, if the others have enough CPUs.
    let mut spared = 0;
    while let Some(core) = cores.pop_if(|core| spared < kernel_cpus(count) && spared + core.len() + count <= cpus.len())
    {
        spared += core.len();
    }
    let threads = cores.iter().map(Vec::len).max().unwrap_or(1);
    let rounds = (0..threads).flat_map(|thread| cores.iter().filter_map(move |core| core.get(thread)));
    rounds.copied().take(count).collect()
}

/// Where a node's `count` cores begin, behind those of `nodes_before` others. `numa_nodes` has an
/// entry for each core, and is a ring: the position counts on beyond its end.
fn start(numa_nodes: &[Option<usize>], count: usize, nodes_before: usize) -> usize {
    let span = |first| {
        let taken = numa_nodes.iter().cycle().skip(first).take(count);
        taken.collect::<BTreeSet<_>>().len()
    };
    let spans: Vec<usize> = (0..numa_nodes.len()).map(span).collect();
    let least = spans.iter().min();
    let fit = |from: usize| {
        let found = (from..from + spans.len()).find(|position| spans.get(position % spans.len()) == least);
        found.expect("one lap has the minimum")
    };
    (0..nodes_before).fold(fit(0), |position, _| fit(position + count))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use millrace_settings::Sources;

    use super::{super::sizing::Sizing, *};
    use crate::host::cgroup::Limit;

    /// A host that numbers its CPUs as x86 servers do: first one thread of each core, then the next.
    fn host(cpus: usize, threads: usize, numa_nodes: usize) -> Topology {
        let cores = cpus / threads;
        host_with(cpus, |cpu| cpu % cores, |cpu| cpu % cores / (cores / numa_nodes))
    }

    fn host_with(cpus: usize, core: impl Fn(usize) -> usize, numa_node: impl Fn(usize) -> usize) -> Topology {
        let root = tempfile::tempdir().expect("temporary folder");
        let write = |path: &str, text: String| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().expect("below the root")).expect("made");
            fs::write(path, text + "\n").expect("written");
        };
        let list = |name: &str, has: &dyn Fn(usize) -> bool| {
            let found: Vec<usize> = (0..cpus).filter(|cpu| has(*cpu)).collect();
            write(&format!("sys/devices/system/{name}"), format_list(&found));
        };
        write("proc/self/status", format!("Cpus_allowed_list:\t0-{}", cpus - 1));
        list("cpu/present", &|_| true);
        list("cpu/online", &|_| true);
        list("node/online", &|node| node <= numa_node(cpus - 1));
        for cpu in 0..cpus {
            let node = numa_node(cpu);
            list(&format!("node/node{node}/cpulist"), &|other| numa_node(other) == node);
            let siblings = format!("cpu/cpu{cpu}/topology/thread_siblings_list");
            list(&siblings, &|other| core(other) == core(cpu));
        }
        Topology::read(root.path())
    }

    fn isolating(mut host: Topology, isolated: &str, allowed: &str) -> Topology {
        (host.isolated, host.allowed) = (cpus::parse_list(isolated), cpus::parse_list(allowed));
        host
    }

    fn plan(host: &Topology, settings: &str, node_id: i32) -> Result<CpuPlan, ConfigError> {
        let mut sources = Sources::default();
        for (name, value) in settings.split(' ').filter_map(|setting| setting.split_once('=')) {
            sources.set("--set", name, value)?;
        }
        let given = sources.finish()?;
        let memory = Limit {
            bytes: 1 << 40,
            by: String::new(),
        };
        CpuPlan::of(
            host,
            &given,
            Sizing::on(host, &given, Some(&memory)).shards,
            NodeId(node_id),
        )
    }

    /// Checks the CPUs of the shards and of the kernel.
    #[track_caller]
    fn check(host: &Topology, settings: &str, node_id: i32, expected: [&str; 2]) -> CpuPlan {
        let plan = plan(host, settings, node_id).expect("a plan");
        assert_eq!([format_list(&plan.shard_cpus()), format_list(&plan.kernel)], expected);
        plan
    }

    #[test]
    fn the_default_leaves_a_physical_core_to_the_kernel_unless_there_are_few() {
        check(&host(1, 1, 1), "", 1, ["0", ""]);
        check(&host(4, 1, 1), "", 1, ["0-2", "3"]);
        check(&host(4, 2, 1), "", 1, ["0-2", "3"]);
        check(&host(16, 2, 1), "", 1, ["0-6,8-14", "7,15"]);
        check(&host(64, 1, 1), "", 1, ["0-62", "63"]);
        check(&host(128, 2, 2), "", 1, ["0-62,64-126", "63,127"]);
        check(&host(128, 2, 2), "cores=120", 1, ["0-59,64-123", "60-63,124-127"]);
    }

    #[test]
    fn shards_take_physical_cores_before_siblings() {
        let adjacent_siblings = host_with(16, |cpu| cpu / 2, |_| 0);
        check(&adjacent_siblings, "cores=4", 1, ["0,2,4,6", "8-15"]);
        check(
            &adjacent_siblings,
            "cores=8",
            1,
            ["0,2,4,6,8,10,12,14", "1,3,5,7,9,11,13,15"],
        );
        check(&adjacent_siblings, "cores=9", 1, ["0-4,6,8,10,12", "14-15"]);
    }

    #[test]
    fn shards_stay_on_few_numa_nodes() {
        let alternating = host_with(16, |cpu| cpu, |cpu| cpu % 2);
        let shards =
            |host, settings, node_id| format_list(&plan(host, settings, node_id).expect("a plan").shard_cpus());
        assert_eq!(shards(&alternating, "cores=4", 1), "0,2,4,6");
        let two_sockets = host(64, 2, 2);
        let of_nodes = [1, 2, 3, 4].map(|node_id| shards(&two_sockets, "cores=12", node_id));
        assert_eq!(of_nodes, ["0-11", "16-27", "32-43", "48-59"]);
    }

    #[test]
    fn on_a_host_without_siblings_or_numa_each_node_begins_behind_the_one_before() {
        for host in [2, 4, 6].map(|cpus| host(cpus, 1, 1)) {
            for count in 1..=16 {
                for node_id in [0, 1, 2, 3, 1001, i32::MAX].map(NodeId) {
                    let expected = cpus::of_shards(&host.allowed, count, node_id);
                    assert_eq!(CpuPlan::choose(&host, count, node_id).shards, expected);
                }
            }
        }
    }

    #[test]
    fn isolated_cpus_come_first_if_the_process_was_started_on_them() {
        let started_on = |allowed| isolating(host(8, 1, 1), "4-7", allowed);
        assert!(!check(&started_on("0-3"), "", 1, ["0-2", "3"]).is_reserved);
        for (allowed, helpers) in [("3-7", "3"), ("0-7", "0-3")] {
            let plan = check(&started_on(allowed), "", 2, ["4-7", "0-3"]);
            assert_eq!((plan.is_reserved, &*format_list(&plan.helpers)), (true, helpers));
        }
        assert_eq!(check(&started_on("4-7"), "", 1, ["4-6", "0-3"]).helpers, [7]);
        assert!(!check(&started_on("0-7"), "shard.placement=floating", 1, ["4-7", "0-3"]).is_reserved);
        check(&started_on("0-7"), "cores=5", 1, ["0,4-7", "1-3"]);
        check(&isolating(host(16, 1, 1), "15", "0-15"), "", 1, ["0-13,15", "14"]);
    }

    #[test]
    fn listed_cpus_need_not_be_in_the_affinity_and_keep_their_order() {
        let host = isolating(host(8, 1, 1), "4-7", "0-3");
        let plan = check(&host, "shard.cpus=7,4-6 cores=4", 3, ["4-7", "0-3"]);
        assert_eq!((plan.shards, plan.helpers), (vec![7, 4, 5, 6], vec![0, 1, 2, 3]));
    }

    #[test]
    fn a_list_that_cannot_be_used_is_refused_with_the_cause() {
        let mut host = host(8, 1, 1);
        (host.online, host.cpuset) = ((0..7).collect(), (0..4).collect());
        for (settings, expected) in [
            ("shard.cpus=1,8", "CPU 8 does not exist on this host: choose from 0-6"),
            ("shard.cpus=7", "CPU 7 is offline"),
            (
                "shard.cpus=3-4",
                "CPU 4 is outside the cpuset of this process's cgroup, which is 0-3",
            ),
            ("shard.cpus=0-2 cores=2", "3 shards, one for each CPU, but `cores` is 2"),
            ("shard.cpus=0 shard.placement=floating", "shard.placement is floating"),
            ("cores=0-1", "set shard.cpus=0-1"),
        ] {
            let error = plan(&host, settings, 1).expect_err(settings).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_quota_limits_the_default_and_warns_of_more_shards() {
        let mut host = host(16, 2, 1);
        host.quota = Some(4.5);
        assert_eq!(check(&host, "", 1, ["0-2", "3-7,11-15"]).warning(&host), None);
        let warning = plan(&host, "shard.cpus=0-4", 1).expect("a plan").warning(&host);
        assert!(warning.is_some_and(|text| text.contains("at most 4")));
    }

    #[test]
    fn every_shard_has_an_allowed_cpu_of_its_own_that_the_kernel_does_not_get() {
        let hybrid = host_with(20, |cpu| if cpu < 12 { cpu / 2 } else { cpu }, |_| 0);
        let uneven = isolating(host(64, 2, 4), "5-20,40-44", "1-50,60");
        for host in [host(4, 2, 1), host(16, 4, 2), host(128, 2, 8), hybrid, uneven] {
            for count in 1..=host.allowed.len() {
                for node_id in [1, 2, 7].map(NodeId) {
                    let plan = CpuPlan::choose(&host, count, node_id);
                    let is_fine = |cpu| host.allowed.contains(cpu) && !plan.kernel.contains(cpu);
                    assert!(plan.shards.iter().all(is_fine) && !plan.helpers.is_empty(), "{plan:?}");
                    assert_eq!((plan.shards.len(), plan.shard_cpus().len()), (count, count), "{plan:?}");
                }
            }
        }
    }
}
