//! The checks of memory, limits and system calls.

use millrace_broker::host::doctor::OPEN_FILES_WANTED;
use millrace_net::quic::SOCKET_BUFFER;

use crate::tune::{
    facts::Facts,
    finding::{Check, Finding},
    tree::Value,
};

pub(super) fn examine(facts: &Facts) -> Vec<Finding> {
    let found = [
        huge_pages(facts),
        swappiness(facts),
        socket_buffers(facts),
        open_files(facts),
        io_uring(facts),
        seccomp(facts),
    ];
    found.into_iter().flatten().collect()
}

fn huge_pages(facts: &Facts) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "transparent huge pages",
        why: "a broker asks for huge pages for its records; with `always`, programs on its cores clear 2 MiB at a first touch",
        notes: "kernel-notes.md#page-faults",
    };
    let value = facts.huge_pages.as_ref()?;
    let present = match facts.reserved_huge_pages {
        0 => value.chosen().to_owned(),
        count => format!("{}; a broker first takes the {count} reserved ones", value.chosen()),
    };
    let is_wanted = value.chosen() == "madvise" || value.chosen() == "never" && facts.reserved_huge_pages > 0;
    let finding = CHECK.found(&value.path, present, "madvise, or never with reserved ones");
    Some(finding.change((!is_wanted).then_some(value), "madvise"))
}

fn swappiness(facts: &Facts) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "swappiness",
        why: "the kernel swaps out idle memory of a broker to cache files, and a request that needs it waits",
        notes: "docs/guides/host-settings.md#swapping",
    };
    let value = facts.swappiness.as_ref()?;
    let is_high = facts.has_swap && value.text.parse::<u32>().is_ok_and(|percent| percent > 1);
    let present = match facts.has_swap {
        true => value.text.clone(),
        false => format!("{}, no swap", value.text),
    };
    let finding = CHECK.found(&value.path, present, "at most 1, or no swap");
    Some(finding.change(is_high.then_some(value), "1"))
}

fn socket_buffers(facts: &Facts) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "socket buffers",
        why: "the kernel drops packets from other nodes that do not fit, and they are sent again",
        notes: "docs/guides/host-settings.md#socket-buffers",
    };
    let size = |value: &Value| value.text.parse::<usize>().unwrap_or(usize::MAX);
    let smallest = facts.socket_buffers.iter().min_by_key(|value| size(value))?;
    let small = facts.socket_buffers.iter().filter(|value| size(value) < SOCKET_BUFFER);
    let finding = CHECK.found(&smallest.path, &smallest.text, format!("at least {SOCKET_BUFFER}"));
    Some(finding.change(small, &SOCKET_BUFFER.to_string()))
}

fn open_files(facts: &Facts) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "open files",
        why: "half of the limit is for segments: beyond it a read opens its file anew; the other half for connections",
        notes: "docs/guides/host-settings.md#limits-of-a-process",
    };
    let present = facts.open_files.map_or("unlimited".into(), |limit| limit.to_string());
    let finding = CHECK.found("/proc/self/limits", present, format!("at least {OPEN_FILES_WANTED}"));
    Some(match facts.open_files.is_some_and(|limit| limit < OPEN_FILES_WANTED) {
        true => finding.by_hand("`ulimit -Hn 65536`, or LimitNOFILE=65536 in the unit"),
        false => finding,
    })
}

fn io_uring(facts: &Facts) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "io_uring",
        why: "without it shards run on epoll, which is slower; `apply` leaves this to you, as a matter of security",
        notes: "kernel-notes.md#io_uring",
    };
    let value = facts.io_uring_disabled.as_ref()?;
    let finding = CHECK.found(&value.path, &value.text, "0");
    Some(match &*value.text {
        "0" => finding,
        _ => finding.by_hand("`sysctl -w kernel.io_uring_disabled=0`"),
    })
}

fn seccomp(facts: &Facts) -> Option<Finding> {
    const CHECK: Check = Check {
        check: "seccomp",
        why: "a filter looks at each system call, and may refuse those of io_uring",
        notes: "docs/guides/host-settings.md#seccomp-filters",
    };
    let present = if facts.has_seccomp_filter {
        "a filter"
    } else {
        "no filter"
    };
    let finding = CHECK.found("/proc/self/status", present, "no filter, or one that allows io_uring");
    Some(match facts.has_seccomp_filter {
        true => finding.hardware("`millrace doctor` tries whether io_uring is allowed"),
        false => finding,
    })
}
