//! The checks of the cores that shards run on.

use millrace_broker::host::cpus::format_list;
use millrace_cluster::metadata::NodeId;

use crate::tune::{
    facts::{Cores, Facts},
    finding::{Check, Finding},
};

/// Longest time to leave an idle state, µs: as much as the kernel needs to wake a thread.
const IDLE_LATENCY_US_MAX: u64 = 20;
/// Part of the time in which threads wait for a core, percent, that a broker alone stays below.
const WAITING_PERCENT_MAX: f64 = 5.0;
/// CPU time taken by other guests of the hypervisor, percent, above which it shows in the p99.
const STEAL_PERCENT_MAX: f64 = 1.0;

pub(super) fn examine(facts: &Facts) -> Vec<Finding> {
    let found = [
        Some(shard_cores(&facts.cores)),
        governor(facts),
        idle_states(facts),
        isolated_cores(&facts.cores),
        other_programs(facts),
        cpu_quota(facts),
        steal(facts),
        clock(facts),
    ];
    found.into_iter().flatten().collect()
}

/// Shows what the other checks assume.
fn shard_cores(cores: &Cores) -> Finding {
    const CHECK: Check = Check {
        check: "cores of shards",
        why: "the other checks assume these, so give `tune` the broker's --config",
        notes: "docs/guides/host-settings.md#which-cpus-shards-get",
    };
    let source = match (cores.are_listed, cores.node_id) {
        (true, _) => "from shard.cpus".to_owned(),
        (false, Some(NodeId(id))) => format!("the default of node {id}"),
        (false, None) => "the default of node 0, as there is no node.id and no readable data folder".to_owned(),
    };
    let present = format!("{}, {source}", format_list(&cores.shards));
    CHECK.found(
        "/sys/devices/system/cpu",
        present,
        "those that the broker logs at its start",
    )
}

fn governor(facts: &Facts) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "CPU governor",
        why: "a shard sleeps between requests, and a core that slowed down meanwhile needs time to speed up",
        notes: "docs/guides/host-settings.md#idle-cores",
    };
    let first = facts.governors.first()?;
    let slow = || facts.governors.iter().filter(|g| g.text != "performance");
    let present = slow().next().unwrap_or(first);
    let path = "/sys/devices/system/cpu/cpu*/cpufreq/scaling_governor";
    Some(
        CHECK
            .found(path, &present.text, "performance")
            .change(slow(), "performance"),
    )
}

fn idle_states(facts: &Facts) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "idle states",
        why: "each request wakes a shard, and a core that sleeps deeply adds the time to leave that state",
        notes: "docs/guides/host-settings.md#idle-cores",
    };
    let enabled = || facts.idle_states.iter().filter(|state| state.disable.text == "0");
    let slowest = enabled().map(|state| state.latency_us).max()?;
    let deep = enabled().filter(|state| state.latency_us > IDLE_LATENCY_US_MAX);
    let finding = CHECK.found(
        "/sys/devices/system/cpu/cpu*/cpuidle/state*/{latency,disable}",
        format!("up to {slowest} µs to wake up"),
        format!("at most {IDLE_LATENCY_US_MAX} µs"),
    );
    Some(finding.change(deep.map(|state| &state.disable), "1"))
}

fn isolated_cores(cores: &Cores) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "isolated cores",
        why: "other programs stay off isolated cores, and so does a broker that is not told to use them",
        notes: "docs/guides/host-settings.md#cores-of-its-own",
    };
    let finding = CHECK.found(
        "/sys/devices/system/cpu/isolated",
        match &*cores.isolated {
            [] => "none".into(),
            isolated => format!("{}, shards on {}", format_list(isolated), format_list(&cores.shards)),
        },
        "none, or those of the shards",
    );
    let used = cores.shards.iter().filter(|core| cores.isolated.contains(core)).count();
    // A list without any of them leaves them to another program on purpose.
    if used == cores.isolated.len().min(cores.shards.len()) || (used == 0 && cores.are_listed) {
        return Some(finding);
    }
    let remedy = format!(
        "set shard.cpus={} in the broker's configuration, instead of `cores`. If they are for another program, list \
         other cores",
        format_list(&cores.isolated)
    );
    Some(finding.by_hand(remedy))
}

fn other_programs(facts: &Facts) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "other programs",
        why: "while one runs on a shard's core, a durable write takes up to 4 ms instead of 0.1",
        notes: "docs/guides/host-settings.md#cores-of-its-own",
    };
    let percent = facts.waiting_percent?;
    let finding = CHECK.found(
        "/proc/pressure/cpu",
        format!("threads waited for a core in {percent:.0} % of the last 5 minutes"),
        format!("at most {WAITING_PERCENT_MAX} %"),
    );
    if percent <= WAITING_PERCENT_MAX {
        return Some(finding);
    }
    Some(finding.by_hand(match &*facts.cores.kernel {
        [] => "run them on another host, or give the broker fewer cores than there are".into(),
        kernel => format!(
            "keep them off the shards' cores: AllowedCPUs={} in their units, or `taskset -c`",
            format_list(kernel)
        ),
    }))
}

fn cpu_quota(facts: &Facts) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "CPU quota",
        why: "a broker that has used up its quota stands still until the next period, up to 100 ms",
        notes: "docs/guides/host-settings.md#cpu-quota",
    };
    let allowed = facts.cores.allowed.len();
    let present = match facts.quota {
        Some(cores) => format!("{cores:.1} cores, {allowed} by affinity"),
        None => format!("none, {allowed} cores by affinity"),
    };
    let finding = CHECK.found("/proc/self/cgroup", present, "none, or all cores of the affinity");
    if facts.quota.is_none_or(|cores| cores >= allowed as f64) {
        return Some(finding);
    }
    Some(finding.by_hand(
        "give the container cores instead of a quota: `docker run --cpuset-cpus`, or the static CPU manager of \
         Kubernetes",
    ))
}

fn steal(facts: &Facts) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "steal time",
        why: "while the hypervisor runs another guest on a shard's core, all requests of that shard wait",
        notes: "docs/guides/host-settings.md#steal-time",
    };
    let percent = facts.steal_percent?;
    let finding = CHECK.found(
        "/proc/stat",
        format!("{percent:.1} % since the host started"),
        format!("at most {STEAL_PERCENT_MAX} %"),
    );
    if percent <= STEAL_PERCENT_MAX {
        return Some(finding);
    }
    Some(finding.by_hand("ask for a machine with dedicated cores; no setting of the guest helps"))
}

fn clock(facts: &Facts) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "clock source",
        why: "with any other source each reading of the clock is a system call, or worse",
        notes: "docs/guides/host-settings.md#clock-source",
    };
    const FAST: [&str; 4] = ["tsc", "kvm-clock", "arch_sys_counter", "hyperv_clocksource_tsc_page"];
    let value = facts.clock.as_ref()?;
    let finding = CHECK.found(&value.path, &value.text, FAST.join(" or "));
    let is_fast = FAST.contains(&&*value.text);
    Some(match facts.clocks.split(' ').find(|clock| FAST.contains(clock)) {
        _ if is_fast => finding,
        Some(fast) => finding.change([value], fast),
        None => finding.by_hand("boot with clocksource=tsc, unless `dmesg` says that the TSC is unstable"),
    })
}
