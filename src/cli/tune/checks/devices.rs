//! The checks of disks and network cards.

use millrace_broker::host::{
    cpu_plan::kernel_cpus,
    cpus::{format_list, parse_list},
};

use crate::tune::{
    facts::{Cores, Disk, Facts, Interrupt, NetworkCard},
    finding::{Check, Finding},
    tree::Value,
};

/// Requests that the queue of a disk should hold: the reads that a shard has in flight at most.
const REQUESTS_MIN: u32 = 64;

pub(super) fn examine(facts: &Facts) -> Vec<Finding> {
    let mut found = Vec::new();
    for disk in &facts.disks {
        found.extend(interrupts(
            "disk interrupts",
            &disk.name,
            &disk.interrupts,
            &facts.cores,
        ));
        found.extend(scheduler(disk));
        found.extend(queue_length(disk));
        found.extend(write_cache(disk));
    }
    for card in &facts.network_cards {
        found.extend(interrupts(
            "network interrupts",
            &card.name,
            &card.interrupts,
            &facts.cores,
        ));
        found.extend(receive_steering(card));
        found.extend(send_steering(card, &facts.cores));
    }
    found.extend(
        facts
            .irqbalance
            .as_ref()
            .map(|process| irqbalance(process, &facts.cores)),
    );
    found
}

fn interrupts(check: &'static str, device: &str, all: &[Interrupt], cores: &Cores) -> Vec<Finding> {
    let check = Check {
        check,
        why: "an interrupt on a shard's core delays all requests of that shard",
        notes: "kernel-notes.md#a-core-for-the-kernel",
    };
    let is_beside_shards = |list: &[usize]| !list.is_empty() && list.iter().all(|core| cores.kernel.contains(core));
    let is_good = |interrupt: &Interrupt| {
        // The kernel may move an interrupt when it comes for the first time only.
        is_beside_shards(&parse_list(&interrupt.affinity.text)) || is_beside_shards(&interrupt.effective)
    };
    let finding = |interrupts: &[&Interrupt]| {
        let numbers: Vec<&str> = interrupts
            .iter()
            .filter_map(|i| i.affinity.path.split('/').nth(3))
            .collect();
        let path = match &*numbers {
            [one] => format!("/proc/irq/{one}/effective_affinity_list"),
            several => format!("/proc/irq/{{{}}}/effective_affinity_list", several.join(",")),
        };
        let on = cores_of(interrupts);
        let wanted = match &*cores.kernel {
            [] => "any, as each core has a shard".into(),
            kernel => format!("{}, without a shard", format_list(kernel)),
        };
        check
            .found(path, format!("on core {}", format_list(&on)), wanted)
            .of(device)
    };
    let (movable, fixed): (Vec<_>, Vec<_>) = all.iter().partition(|i| i.is_movable);
    let mut found = Vec::new();
    if !movable.is_empty() {
        let wrong: Vec<&Value> = movable.iter().filter(|i| !is_good(i)).map(|i| &i.affinity).collect();
        let finding = finding(&movable);
        let needed = kernel_cpus(cores.shards.len());
        found.push(match cores.kernel.len() {
            0 => finding,
            // Too many interrupts for one core would be worse than some on each.
            kernel if kernel < needed && !wrong.is_empty() => finding.by_hand(format!(
                "leave {needed} cores to the kernel: `--cores {}`, or that many in shard.cpus",
                (cores.shards.len() + kernel).saturating_sub(needed)
            )),
            _ => finding.change(wrong, &format_list(&cores.kernel)),
        });
    }
    if !fixed.is_empty() {
        let finding = finding(&fixed);
        // A queue for each core: what a shard asks for arrives at its own core.
        let is_spread = cores_of(&fixed).len() >= cores.shards.len().max(2);
        let is_fine = is_spread || cores.kernel.is_empty() || fixed.iter().all(|i| is_good(i));
        found.push(match is_fine {
            true => finding,
            false => finding.by_hand("the kernel does not let them be moved: list other cores in shard.cpus"),
        });
    }
    found
}

/// Cores that interrupts go to, sorted.
fn cores_of(interrupts: &[&Interrupt]) -> Vec<usize> {
    let mut cores: Vec<usize> = interrupts.iter().flat_map(|i| i.effective.iter().copied()).collect();
    cores.sort_unstable();
    cores.dedup();
    cores
}

fn scheduler(disk: &Disk) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "I/O scheduler",
        why: "mq-deadline serves reads before the journal's writes; the broker limits its reads itself",
        notes: "docs/guides/host-settings.md#disk-queue",
    };
    let value = disk.scheduler.as_ref()?;
    let is_wrong = value.chosen() != "none" && value.offers("none");
    let mut finding = CHECK
        .found(&value.path, value.chosen(), "none")
        .of(&disk.name)
        .change(is_wrong.then_some(value), "none");
    for change in &mut finding.changes {
        change.replaces = disk.nr_requests.clone();
    }
    Some(finding)
}

fn queue_length(disk: &Disk) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "requests in the queue",
        why: "a shard has up to 64 reads in flight; what the queue does not take waits in a kernel thread",
        notes: "docs/guides/host-settings.md#disk-queue",
    };
    let value = disk.nr_requests.as_ref()?;
    let is_short = value.text.parse::<u32>().is_ok_and(|requests| requests < REQUESTS_MIN);
    let finding = CHECK
        .found(&value.path, &value.text, format!("at least {REQUESTS_MIN}"))
        .of(&disk.name);
    Some(match is_short {
        true => finding.hardware(
            "with the scheduler `none` the kernel allows as many as the disk itself takes: write a higher number only \
             if somebody has lowered it",
        ),
        false => finding,
    })
}

fn write_cache(disk: &Disk) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "write cache",
        why: "a durable write to a disk with a volatile cache and without FUA takes two commands, write and flush",
        notes: "docs/guides/host-settings.md#cost-of-a-flush",
    };
    let value = disk.write_cache.as_ref()?;
    let is_volatile = value.text == "write back";
    let present = match (is_volatile, disk.has_fua) {
        (true, true) => "write back, with FUA",
        (true, false) => "write back, without FUA",
        (false, _) => &value.text,
    };
    let finding = CHECK
        .found(&value.path, present, "write through, or FUA")
        .of(&disk.name);
    Some(match is_volatile && !disk.has_fua {
        true => finding.hardware(
            "a disk with power-loss protection needs no flush. Do not write `write through` to this file: the \
             kernel would leave out flushes, and a power cut would take acknowledged records",
        ),
        false => finding,
    })
}

fn is_empty_mask(mask: &Value) -> bool {
    mask.text.chars().all(|c| c == '0' || c == ',')
}

fn receive_steering(card: &NetworkCard) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "receive steering (RPS)",
        why: "it hands packets to further cores, which interrupts the shards there",
        notes: "docs/guides/host-settings.md#packet-steering",
    };
    let steered: Vec<&Value> = card.rps.iter().filter(|mask| !is_empty_mask(mask)).collect();
    let first = steered.first().copied().or(card.rps.first())?;
    let path = format!("/sys/class/net/{}/queues/rx-*/rps_cpus", card.name);
    Some(CHECK.found(path, &first.text, "0").of(&card.name).change(steered, "0"))
}

fn send_steering(card: &NetworkCard, cores: &Cores) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "send steering (XPS)",
        why: "without it shards share the card's send queues, and wait for each other's locks",
        notes: "docs/guides/host-settings.md#packet-steering",
    };
    // A single queue has nothing to be steered.
    let queues = card.xps.len();
    if queues < 2 {
        return None;
    }
    let is_steered = card.xps.iter().any(|mask| !is_empty_mask(mask));
    let path = format!("/sys/class/net/{}/queues/tx-*/xps_cpus", card.name);
    let present = if is_steered { "cores have queues" } else { "off" };
    let mut finding = CHECK.found(path, present, "cores have queues").of(&card.name);
    if !is_steered {
        let mut all = [&*cores.shards, &*cores.kernel].concat();
        all.sort_unstable();
        for (queue, value) in card.xps.iter().enumerate() {
            let own: Vec<usize> = all.iter().copied().skip(queue).step_by(queues).collect();
            if !own.is_empty() {
                finding = finding.change([value], &mask(&own));
            }
        }
    }
    Some(finding)
}

/// A mask of cores as the kernel takes it: groups of 32 bits, the highest first.
fn mask(cores: &[usize]) -> String {
    let mut words = vec![0_u32; cores.iter().max().map_or(1, |last| last / 32 + 1)];
    for core in cores {
        words[core / 32] |= 1 << (core % 32);
    }
    let words: Vec<String> = words.iter().rev().map(|word| format!("{word:08x}")).collect();
    words.join(",")
}

fn irqbalance(process: &Value, cores: &Cores) -> Finding {
    const CHECK: Check = Check {
        check: "irqbalance",
        why: "it moves interrupts back to the shards' cores",
        notes: "kernel-notes.md#a-core-for-the-kernel",
    };
    let finding = CHECK.found(
        &process.path,
        "running",
        "not running, or told to leave the shards' cores alone",
    );
    finding.by_hand(format!(
        "`systemctl disable --now irqbalance`, or IRQBALANCE_BANNED_CPULIST={} in /etc/default/irqbalance",
        format_list(&cores.shards)
    ))
}
