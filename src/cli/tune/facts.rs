//! What `millrace tune` knows of a host: all of it is read here, and nothing is decided.

use std::path::{self, Path, PathBuf};

use millrace_broker::host::{cgroup, cpu_plan::CpuPlan, cpus, sizing::Sizing, topology::Topology};
use millrace_cluster::metadata::NodeId;
use millrace_settings::{ConfigError, StaticSettings};

use super::tree::{Tree, Value};
use crate::settings::node_id_of;

/// Devices below each other (a volume on an array of partitions) that are followed.
const DEVICE_LEVELS_MAX: usize = 8;

/// The broker that the host is for.
#[derive(Debug)]
pub(super) struct Broker {
    /// Its data folder, absolute.
    pub(super) data_dir: PathBuf,
    pub(super) settings: StaticSettings,
}

impl Broker {
    pub(super) fn node_id(&self, tree: &Tree) -> Option<NodeId> {
        node_id_of(&self.settings, &tree.place(&self.data_dir))
    }

    pub(super) fn has_listed_cpus(&self) -> bool {
        !self.settings.broker(|_| None).shard_cpus.0.is_empty()
    }
}

/// All that the checks need.
#[derive(Clone, Default, Debug)]
pub(super) struct Facts {
    pub(super) cores: Cores,
    /// CPU time that cgroups allow, in cores.
    pub(super) quota: Option<f64>,
    pub(super) disks: Vec<Disk>,
    pub(super) network_cards: Vec<NetworkCard>,
    pub(super) folder: Folder,
    /// That of `journal.dir`, if it is another file system.
    pub(super) journal_folder: Option<Folder>,
    /// Frequency governor of each core.
    pub(super) governors: Vec<Value>,
    pub(super) idle_states: Vec<IdleState>,
    /// `comm` of a running irqbalance that was told of no core to leave alone.
    pub(super) irqbalance: Option<Value>,
    pub(super) clock: Option<Value>,
    /// Clock sources that can be chosen.
    pub(super) clocks: String,
    pub(super) huge_pages: Option<Value>,
    /// The number of pages of 2 MiB that the host has set aside.
    pub(super) reserved_huge_pages: u64,
    pub(super) swappiness: Option<Value>,
    pub(super) has_swap: bool,
    /// Largest buffers that a socket may ask for, bytes: to receive and to send.
    pub(super) socket_buffers: Vec<Value>,
    /// Part of the CPU time since the host's start that its hypervisor gave to others, percent.
    pub(super) steal_percent: Option<f64>,
    /// Part of the last five minutes in which some thread waited for a core, percent.
    pub(super) waiting_percent: Option<f64>,
    pub(super) io_uring_disabled: Option<Value>,
    pub(super) has_seccomp_filter: bool,
    /// Limit of this process; `None` is unlimited.
    pub(super) open_files: Option<u64>,
}

/// Numbers of cores.
#[derive(Clone, Default, Debug)]
pub(super) struct Cores {
    /// Those that this process may use.
    pub(super) allowed: Vec<usize>,
    /// How many of them it may use at a time: fewer under a quota.
    pub(super) usable: usize,
    /// Those that the kernel gives to no process by itself (`isolcpus`).
    pub(super) isolated: Vec<usize>,
    /// Those that shards are pinned to.
    pub(super) shards: Vec<usize>,
    /// Those that are left to the kernel.
    pub(super) kernel: Vec<usize>,
    /// Whether `shard.cpus` gives the shards' cores.
    pub(super) are_listed: bool,
    /// The broker's id, on which the default cores depend; `None` if it is unknown, and taken as 0.
    pub(super) node_id: Option<NodeId>,
}

/// An interrupt of a device.
#[derive(Clone, Debug)]
pub(super) struct Interrupt {
    /// Cores that it may go to.
    pub(super) affinity: Value,
    /// Cores that it does go to.
    pub(super) effective: Vec<usize>,
    /// Whether the kernel lets it be moved: it does not for most queues of disks.
    pub(super) is_movable: bool,
}

/// A disk that holds the data folder or the journals, or a part of them.
#[derive(Clone, Default, Debug)]
pub(super) struct Disk {
    pub(super) name: String,
    pub(super) scheduler: Option<Value>,
    pub(super) nr_requests: Option<Value>,
    pub(super) write_cache: Option<Value>,
    /// Whether it takes writes that bypass its cache (force unit access).
    pub(super) has_fua: bool,
    pub(super) interrupts: Vec<Interrupt>,
}

/// A network card that is up.
#[derive(Clone, Default, Debug)]
pub(super) struct NetworkCard {
    pub(super) name: String,
    pub(super) interrupts: Vec<Interrupt>,
    /// For each receive queue the cores that packets are handed to (RPS).
    pub(super) rps: Vec<Value>,
    /// For each send queue the cores that use it (XPS).
    pub(super) xps: Vec<Value>,
}

/// The file system of the data folder, or of the journals.
#[derive(Clone, Default, Debug)]
pub(super) struct Folder {
    /// The folder, or the nearest folder above it that exists.
    pub(super) there: PathBuf,
    /// Where it is mounted.
    pub(super) mount: String,
    pub(super) kind: String,
    pub(super) options: Vec<String>,
    pub(super) free_bytes: Option<u64>,
}

/// A state in which a core without work saves power.
#[derive(Clone, Debug)]
pub(super) struct IdleState {
    /// Time that it takes to leave the state, µs.
    pub(super) latency_us: u64,
    /// `1` keeps the core from entering it.
    pub(super) disable: Value,
}

impl Facts {
    /// The facts for a broker with its settings. Fails where the broker would refuse `shard.cpus`.
    pub(super) fn read(tree: &Tree, broker: &Broker) -> Result<Self, ConfigError> {
        let mut topology = Topology::read(tree.root());
        // The broker's cgroup may have CPUs that this process's lacks.
        topology.cpuset = topology.online.clone();
        let sizing = Sizing::on(&topology, &broker.settings, cgroup::memory(tree.root()).as_ref());
        let node_id = broker.node_id(tree).unwrap_or_default();
        let plan = CpuPlan::of(&topology, &broker.settings, sizing.shards, node_id)?;
        Ok(Self::with_plan(tree, broker, &topology, &plan))
    }

    /// The facts for a broker that follows this plan.
    pub(super) fn with_plan(tree: &Tree, broker: &Broker, topology: &Topology, plan: &CpuPlan) -> Self {
        let journal_dir = broker.settings.broker(|_| None).journal_dir;
        let journal = journal_dir.map(|dir| folder(tree, &path::absolute(&dir).unwrap_or(dir)));
        let (folder, device) = folder(tree, &broker.data_dir);
        let (journal_folder, journal_device) = journal.filter(|(other, _)| other.mount != folder.mount).unzip();
        let cores = Cores {
            allowed: topology.allowed.clone(),
            usable: topology.usable(),
            isolated: topology.isolated.clone(),
            shards: plan.shard_cpus(),
            kernel: plan.kernel.clone(),
            are_listed: broker.has_listed_cpus(),
            node_id: broker.node_id(tree),
        };
        let used = cpus::union(&cores.allowed, &cores.shards);
        let of_process = |name: &str| {
            let status = tree.text("/proc/self/status");
            let line = status.lines().find_map(|l| l.strip_prefix(name)?.strip_prefix(':'));
            line.unwrap_or_default().trim().to_owned()
        };
        let cpu = |core: &usize| format!("/sys/devices/system/cpu/cpu{core}");
        Self {
            disks: disks(tree, device.into_iter().chain(journal_device.flatten()).collect()),
            network_cards: network_cards(tree),
            folder,
            journal_folder,
            governors: (used.iter())
                .filter_map(|core| tree.read(cpu(core) + "/cpufreq/scaling_governor"))
                .collect(),
            idle_states: (used.iter())
                .flat_map(|core| idle_states(tree, &(cpu(core) + "/cpuidle")))
                .collect(),
            irqbalance: irqbalance(tree),
            clock: tree.read("/sys/devices/system/clocksource/clocksource0/current_clocksource"),
            clocks: tree.text("/sys/devices/system/clocksource/clocksource0/available_clocksource"),
            huge_pages: tree.read("/sys/kernel/mm/transparent_hugepage/enabled"),
            reserved_huge_pages: tree
                .read("/sys/kernel/mm/hugepages/hugepages-2048kB/nr_hugepages")
                .and_then(|count| count.text.parse().ok())
                .unwrap_or(0),
            swappiness: tree.read("/proc/sys/vm/swappiness"),
            socket_buffers: (["rmem_max", "wmem_max"].iter())
                .filter_map(|name| tree.read(format!("/proc/sys/net/core/{name}")))
                .collect(),
            // The first line is the head of the table.
            has_swap: tree.text("/proc/swaps").lines().count() > 1,
            steal_percent: steal_percent(&tree.text("/proc/stat")),
            waiting_percent: waiting_percent(&tree.text("/proc/pressure/cpu")),
            io_uring_disabled: tree.read("/proc/sys/kernel/io_uring_disabled"),
            has_seccomp_filter: of_process("Seccomp") == "2",
            // A broker raises its soft limit to the hard one.
            open_files: limit(tree, "Max open files", 1),
            quota: topology.quota,
            cores,
        }
    }
}

/// A limit of this process from the table `/proc/self/limits`: `column` 0 is the soft one, 1 the
/// hard one.
fn limit(tree: &Tree, name: &str, column: usize) -> Option<u64> {
    let limits = tree.text("/proc/self/limits");
    let line = limits.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().nth(column)?.parse().ok()
}

/// The file system of a folder, and the device that it is on.
fn folder(tree: &Tree, folder: &Path) -> (Folder, Option<PathBuf>) {
    // A broker creates the folder.
    let mut there = folder.ancestors().filter_map(|f| tree.resolve(f));
    let there = there.next().unwrap_or_else(|| folder.to_owned());
    let space = rustix::fs::statvfs(tree.place(&there)).ok();
    let mut found = Folder {
        free_bytes: space.map(|s| s.f_bavail.saturating_mul(s.f_frsize)),
        there,
        ..Folder::default()
    };
    let mut device = None;
    // proc_pid_mountinfo(5). Of two mounts at one place the last is seen.
    for line in tree.text("/proc/self/mountinfo").lines() {
        let Some((place, system)) = line.split_once(" - ") else {
            continue;
        };
        let (place, system): (Vec<_>, Vec<_>) = (place.split(' ').collect(), system.split(' ').collect());
        let ([_, _, number, _, point, options, ..], [kind, source, more, ..]) = (&*place, &*system) else {
            continue;
        };
        let point = cgroup::unescape(point);
        if !found.there.starts_with(&point) || point.len() < found.mount.len() {
            continue;
        }
        // btrfs gives its file systems numbers that no device has.
        let paths = [
            Some(format!("/sys/dev/block/{number}")),
            source
                .strip_prefix("/dev/")
                .map(|name| format!("/sys/class/block/{name}")),
        ];
        device = paths.iter().flatten().find_map(|path| tree.resolve(path));
        found.mount = point;
        found.kind = (*kind).to_owned();
        found.options = options.split(',').chain(more.split(',')).map(str::to_owned).collect();
    }
    (found, device)
}

/// The disks that block devices consist of, each once.
fn disks(tree: &Tree, mut devices: Vec<PathBuf>) -> Vec<Disk> {
    let mut found = Vec::<PathBuf>::new();
    for _ in 0..DEVICE_LEVELS_MAX {
        for device in std::mem::take(&mut devices) {
            let whole = match tree.read(device.join("partition")) {
                Some(_) => device.parent().map_or(device.clone(), Path::to_owned),
                None => device,
            };
            let lower = tree.names(whole.join("slaves"));
            if lower.is_empty() && !found.contains(&whole) {
                found.push(whole);
            } else {
                devices.extend(
                    lower
                        .iter()
                        .filter_map(|name| tree.resolve(whole.join("slaves").join(name))),
                );
            }
        }
    }
    let disk = |device: PathBuf| {
        let name = device.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let queue = Path::new("/sys/block").join(&name).join("queue");
        Disk {
            scheduler: tree.read(queue.join("scheduler")),
            nr_requests: tree.read(queue.join("nr_requests")),
            write_cache: tree.read(queue.join("write_cache")),
            has_fua: tree.text(queue.join("fua")) == "1",
            interrupts: interrupts(tree, &device),
            name,
        }
    };
    found.into_iter().map(disk).collect()
}

/// Interrupts of the nearest device above `device` that can have any, mostly one on the PCI bus.
fn interrupts(tree: &Tree, device: &Path) -> Vec<Interrupt> {
    let Some((folder, single)) = device.ancestors().find_map(|d| Some((d, tree.read(d.join("irq"))?))) else {
        return Vec::new();
    };
    let mut numbers = tree.names(folder.join("msi_irqs"));
    if numbers.is_empty() && single.text != "0" {
        numbers.push(single.text);
    }
    let interrupt = |number: String| {
        let affinity = tree.read(format!("/proc/irq/{number}/smp_affinity_list"))?;
        Some(Interrupt {
            effective: cpus::parse_list(&tree.text(format!("/proc/irq/{number}/effective_affinity_list"))),
            is_movable: tree.is_writable(&affinity.path),
            affinity,
        })
    };
    numbers.into_iter().filter_map(interrupt).collect()
}

fn network_cards(tree: &Tree) -> Vec<NetworkCard> {
    let card = |name: String| {
        let folder = Path::new("/sys/class/net").join(&name);
        // Virtual interfaces have no device.
        let device = tree.resolve(folder.join("device"))?;
        if tree.text(folder.join("operstate")) == "down" {
            return None;
        }
        let queues = tree.names(folder.join("queues"));
        let of_queues = |kind: &str, file: &str| {
            let queues = queues.iter().filter(|queue| queue.starts_with(kind));
            queues
                .filter_map(|queue| tree.read(folder.join("queues").join(queue).join(file)))
                .collect()
        };
        Some(NetworkCard {
            interrupts: interrupts(tree, &device),
            rps: of_queues("rx-", "rps_cpus"),
            xps: of_queues("tx-", "xps_cpus"),
            name,
        })
    };
    tree.names("/sys/class/net").into_iter().filter_map(card).collect()
}

fn idle_states(tree: &Tree, folder: &str) -> Vec<IdleState> {
    let state = |name: String| {
        Some(IdleState {
            latency_us: tree.text(format!("{folder}/{name}/latency")).parse().ok()?,
            disable: tree.read(format!("{folder}/{name}/disable"))?,
        })
    };
    tree.names(folder).into_iter().filter_map(state).collect()
}

fn irqbalance(tree: &Tree) -> Option<Value> {
    let processes = tree
        .names("/proc")
        .into_iter()
        .filter(|name| name.parse::<u32>().is_ok());
    let mut names = processes.filter_map(|process| tree.read(format!("/proc/{process}/comm")));
    let found = names.find(|name| name.text == "irqbalance")?;
    let environment = tree.text(found.path.replace("/comm", "/environ"));
    // irqbalance(1): IRQBALANCE_BANNED_CPUS and IRQBALANCE_BANNED_CPULIST.
    (!environment.contains("IRQBALANCE_BANNED_CPU")).then_some(found)
}

/// From the first line of `/proc/stat` (proc_stat(5)).
fn steal_percent(stat: &str) -> Option<f64> {
    let times = stat.lines().next()?.strip_prefix("cpu ")?;
    // Guests' time, behind these eight, is part of the first.
    let times: Vec<f64> = times.split_whitespace().take(8).map_while(|t| t.parse().ok()).collect();
    let all: f64 = times.iter().sum();
    (all > 0.0).then(|| times.get(7).map(|steal| 100.0 * steal / all))?
}

/// From `/proc/pressure/cpu` (the kernel's accounting/psi.rst).
fn waiting_percent(pressure: &str) -> Option<f64> {
    let some = pressure.lines().find_map(|line| line.strip_prefix("some "))?;
    some.split(' ')
        .find_map(|part| part.strip_prefix("avg300="))?
        .parse()
        .ok()
}
