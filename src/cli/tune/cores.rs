//! Proposes how many shards a broker should have on this machine, with what its cores cost.

use std::{fmt, io, path::Path};

use millrace_broker::host::{
    cpu_plan::{self, CpuPlan},
    cpus,
    topology::Topology,
};
use serde::Serialize;

use super::{
    TuneError,
    facts::{Broker, Facts, Interrupt},
    measure::{self, Cost},
    spinning::{self, Candidate, Spinning},
    tree::Tree,
};
use crate::output::{or_dash, table};

/// What was found of one core.
#[derive(Debug, Serialize)]
struct Core {
    core: usize,
    has_shard: bool,
    takes_disk_interrupts: bool,
    takes_network_interrupts: bool,
    /// Hardware threads of the same physical core, with this one.
    siblings: String,
    numa_node: Option<usize>,
    /// Until a thread that slept on it runs.
    wake_up: Option<Cost>,
    /// Until it sees what another core wrote.
    crossing: Option<Cost>,
    /// A write of 4 KiB that is durable.
    durable_write: Option<Cost>,
}

/// Settings for this machine, and the reasons.
#[derive(Debug, Serialize)]
pub(super) struct Proposal {
    /// Arguments of `--set`.
    set: Vec<String>,
    /// Threads that wanted to run in the minute before, from `/proc/loadavg`.
    load_average: Option<f64>,
    cores: Vec<Core>,
    /// Another setup, for clients on this host; none if spinning would not help here.
    spinning: Option<Spinning>,
}

/// Number of shards for this many cores: as many as leave enough to the kernel.
fn propose(usable: usize) -> usize {
    let mut shards = (1..usable).rev();
    let fitting = shards.find(|shards| shards + cpu_plan::kernel_cpus(*shards) <= usable);
    fitting.unwrap_or(1)
}

/// Measures the cores that this process was started on and the isolated ones, one after the other.
pub(super) fn measure(tree: &Tree, broker: &Broker) -> Result<Proposal, TuneError> {
    let mut topology = Topology::read(tree.root());
    let (isolated, _) = topology.split_isolated(&topology.cpuset);
    topology.allowed = cpus::union(&topology.allowed, &isolated);
    let most = match isolated.len() {
        0 => propose(topology.usable()),
        isolated => isolated,
    };
    let most = most.min(cpu_plan::default_shards(&topology));
    let node_id = broker.node_id(tree).unwrap_or_default();
    let plan = |shards: usize| CpuPlan::choose(&topology, shards.min(most), node_id);
    let facts = Facts::with_plan(tree, broker, &topology, &plan(most));
    let usable = facts.cores.usable;
    let beside_clients = plan(propose(usable - spinning::cores_for_clients(usable)));
    let mut set = vec![format!("cores={most}")];
    // `cores` alone would neither reach isolated cores nor replace a configured list.
    if !isolated.is_empty() || broker.has_listed_cpus() {
        set.push(format!("shard.cpus={}", cpus::format_list(&facts.cores.shards)));
    }
    let folder = tree.place(&facts.journal_folder.as_ref().unwrap_or(&facts.folder).there);
    let load = tree.text("/proc/loadavg");
    let cores = (facts.cores.allowed.iter()).map(|core| measure_core(tree, &topology, &facts, *core, &folder));
    let cores = cores
        .collect::<io::Result<Vec<_>>>()
        .map_err(|source| TuneError::Measure {
            folder: folder.clone(),
            source,
        })?;
    let candidates: Vec<Candidate> = cores.iter().map(Core::candidate).collect();
    Ok(Proposal {
        set,
        load_average: load.split(' ').next().and_then(|load| load.parse().ok()),
        cores,
        spinning: Spinning::propose(&candidates, usable, &beside_clients.shard_cpus()),
    })
}

fn measure_core(tree: &Tree, topology: &Topology, facts: &Facts, core: usize, folder: &Path) -> io::Result<Core> {
    let takes = |interrupts: &[Interrupt]| interrupts.iter().any(|i| i.effective.contains(&core));
    let other = facts.cores.allowed.iter().copied().find(|other| *other != core);
    Ok(Core {
        core,
        has_shard: facts.cores.shards.contains(&core),
        takes_disk_interrupts: facts.disks.iter().any(|disk| takes(&disk.interrupts)),
        takes_network_interrupts: facts.network_cards.iter().any(|card| takes(&card.interrupts)),
        siblings: tree.text(format!(
            "/sys/devices/system/cpu/cpu{core}/topology/thread_siblings_list"
        )),
        numa_node: topology.numa_node(core),
        wake_up: measure::wake_up(core, other.unwrap_or(core))?,
        crossing: match other {
            Some(other) => measure::crossing(core, other)?,
            None => None,
        },
        durable_write: measure::durable_write(core, folder)?,
    })
}

const HEAD: [&str; 11] = [
    "core",
    "for",
    "interrupts",
    "threads",
    "node",
    "wake-up µs",
    "p99",
    "crossing µs",
    "p99",
    "durable 4 KiB µs",
    "p99",
];

impl Core {
    fn candidate(&self) -> Candidate {
        Candidate {
            core: self.core,
            siblings: cpus::parse_list(&self.siblings),
            takes_interrupts: self.takes_disk_interrupts || self.takes_network_interrupts,
        }
    }

    fn row(&self) -> [String; 11] {
        let interrupts = match (self.takes_disk_interrupts, self.takes_network_interrupts) {
            (true, true) => "disk, network",
            (true, false) => "disk",
            (false, true) => "network",
            (false, false) => "-",
        };
        let micros = |cost: Option<Cost>, digits: usize| {
            let text = |us: f64| format!("{us:.digits$}");
            [
                or_dash(cost.map(|cost| text(cost.p50_us))),
                or_dash(cost.map(|cost| text(cost.p99_us))),
            ]
        };
        let [wake_up, wake_up_p99] = micros(self.wake_up, 1);
        let [crossing, crossing_p99] = micros(self.crossing, 2);
        let [write, write_p99] = micros(self.durable_write, 0);
        [
            self.core.to_string(),
            if self.has_shard { "a shard" } else { "the kernel" }.to_owned(),
            interrupts.to_owned(),
            self.siblings.clone(),
            or_dash(self.numa_node),
            wake_up,
            wake_up_p99,
            crossing,
            crossing_p99,
            write,
            write_p99,
        ]
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rows: Vec<_> = self.cores.iter().map(Core::row).collect();
        f.write_str(&table(HEAD, &rows))?;
        let set: Vec<String> = self.set.iter().map(|setting| format!("--set {setting}")).collect();
        writeln!(f, "\nmillrace serve {}", set.join(" "))?;
        writeln!(
            f,
            "The kernel's cores are for disk and network work (kernel-notes.md#a-core-for-the-kernel).\n\
             `millrace-bench tune` tries other settings with a load like yours."
        )?;
        match &self.spinning {
            Some(spinning) => write!(f, "\n{spinning}")?,
            None => writeln!(
                f,
                "\nLeave spin.us at 0: spinning needs two whole cores, without a CPU quota."
            )?,
        }
        match self.load_average {
            Some(load) if load >= 0.5 => writeln!(
                f,
                "Other programs were running (load average {load}): measure again when the host is idle."
            ),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::propose;

    #[test]
    fn one_core_in_seventeen_is_left_to_the_kernel() {
        let proposed = [1, 2, 4, 17, 18, 19, 64].map(propose);
        assert_eq!(proposed, [1, 1, 3, 16, 16, 17, 60]);
    }
}
