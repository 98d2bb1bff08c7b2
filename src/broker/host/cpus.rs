//! The cores that shards and helper threads run on.

use std::{collections::BTreeSet, fs};

use millrace_cluster::metadata::NodeId;
use rustix::thread::{CpuSet, Pid, sched_getaffinity, sched_setaffinity};

/// Cores that this process may use, at least one.
pub fn allowed() -> Vec<usize> {
    let of_process = sched_getaffinity(None).map(|set| (0..CpuSet::MAX_CPU).filter(|c| set.is_set(*c)).collect());
    match of_process {
        Ok(cpus) if !Vec::is_empty(&cpus) => cpus,
        _ => vec![0],
    }
}

/// Number of shards: `wanted`, or for 0 one less than the `usable` cores.
#[must_use]
pub fn shards(usable: usize, wanted: usize) -> usize {
    match wanted {
        // One core is left to the kernel's work for disk and network, and to other processes
        // (kernel-notes.md#a-core-for-the-kernel).
        0 => usable.saturating_sub(1).max(1),
        wanted => wanted,
    }
}

/// A core for each of `count` shards. More shards than cores share them.
///
/// The first core depends on the node's id, so that several nodes on one machine do not all use the
/// same cores.
pub(crate) fn of_shards(allowed: &[usize], count: usize, node_id: NodeId) -> Vec<usize> {
    let before = i64::from(node_id.0).saturating_sub(1).max(0) as usize;
    let first = before.saturating_mul(count) % allowed.len().max(1);
    allowed.iter().copied().cycle().skip(first).take(count).collect()
}

/// Most shards whose helper threads one free core serves. Helper threads compact, recompress and
/// check passwords, so those of many shards would wait for each other while shards' cores are idle.
const SHARDS_PER_FREE_CORE: usize = 4;

/// Cores for helper threads and the kernel's workers: those `allowed` without a shard if there are
/// enough of them, or else all.
pub(crate) fn of_helpers(allowed: &[usize], shards: &[usize]) -> Vec<usize> {
    let free: Vec<usize> = allowed.iter().copied().filter(|c| !shards.contains(c)).collect();
    let are_enough = free.len() * SHARDS_PER_FREE_CORE >= allowed.len() - free.len();
    if are_enough { free } else { allowed.to_vec() }
}

/// Those of the `helpers`' cores that the helper threads of the shard on core `own` use. They avoid
/// that core, since their shard is busy when they are (kernel-notes.md#worker-threads), unless only
/// one other would be left.
pub(crate) fn of_own_helpers(helpers: &[usize], own: usize) -> Vec<usize> {
    let others: Vec<usize> = helpers.iter().copied().filter(|core| *core != own).collect();
    if others.len() > 1 { others } else { helpers.to_vec() }
}

/// Gives the calling thread the CPUs of the main thread. A thread that a shard starts must call it,
/// or it keeps the shard's single CPU.
pub(crate) fn leave_shard() {
    // After a failure the thread only delays the shard.
    _ = sched_getaffinity(Some(rustix::process::getpid())).and_then(|cpus| sched_setaffinity(None, &cpus));
}

/// Puts all threads of this process on these CPUs. Threads that start later inherit them.
pub(crate) fn confine_threads(cpus: &[usize]) {
    let cpus = millrace_runtime::set_of(cpus);
    let entries = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    for thread in entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)) {
        // The thread may have ended.
        _ = sched_setaffinity(Some(thread), &cpus);
    }
}

/// The CPUs of both lists, sorted and distinct.
#[must_use]
pub fn union(a: &[usize], b: &[usize]) -> Vec<usize> {
    let all: BTreeSet<usize> = a.iter().chain(b).copied().collect();
    all.into_iter().collect()
}

/// Cores above this number do not exist: the kernel's own limit (`NR_CPUS`).
const CORES_MAX: usize = 8192;

/// Reads a list of cores as the kernel writes it: `0-3,8`. What is no number is left out.
#[must_use]
pub fn parse_list(text: &str) -> Vec<usize> {
    let ranges = text.trim().split(',').filter_map(|part| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(first.trim().parse().ok()?..=last.trim().parse::<usize>().ok()?.min(CORES_MAX - 1))
    });
    ranges.flatten().collect()
}

/// Writes a sorted list of cores as the kernel does.
#[must_use]
pub fn format_list(cores: &[usize]) -> String {
    let ranges = cores.chunk_by(|a, b| a + 1 == *b).map(|range| match range {
        [first, .., last] => format!("{first}-{last}"),
        _ => range[0].to_string(),
    });
    ranges.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::{NodeId, format_list, of_helpers, of_own_helpers, of_shards, parse_list, shards};

    #[test]
    fn lists_of_cores_are_those_of_the_kernel() {
        for text in ["", "0", "0-1", "0-3,8,10-11"] {
            assert_eq!(format_list(&parse_list(text)), text);
        }
        assert_eq!(parse_list("1,x,3-2,5\n"), [1, 5]);
        assert_eq!(parse_list("8191-99999999999"), [8191]);
    }

    #[test]
    fn what_takes_long_is_beside_the_shards_where_it_can_be() {
        assert_eq!(of_helpers(&[0, 1, 4], &[0, 4]), [1]);
        assert_eq!(of_helpers(&[0, 1], &[1, 0, 1]), [0, 1]);
    }

    #[test]
    fn the_helper_threads_of_many_shards_do_not_share_one_core() {
        let of_first_shard = |cores: usize, shards: usize| {
            let all: Vec<usize> = (0..cores).collect();
            format_list(&of_own_helpers(&of_helpers(&all, &all[..shards]), 0))
        };
        assert_eq!(of_first_shard(64, 63), "1-63");
        assert_eq!(of_first_shard(6, 5), "1-5");
        assert_eq!(of_first_shard(64, 48), "48-63");
        assert_eq!(of_first_shard(4, 3), "3");
        assert_eq!(of_first_shard(2, 2), "0-1");
    }

    #[test]
    fn one_core_is_left_by_default() {
        assert_eq!([1, 2, 4].map(|usable| shards(usable, 0)), [1, 1, 3]);
        assert_eq!(shards(2, 3), 3);
        assert_eq!(of_shards(&[2, 3, 6, 7], 3, NodeId(1)), [2, 3, 6]);
        assert_eq!(of_shards(&[0, 1], 3, NodeId(1)), [0, 1, 0]);
    }

    #[test]
    fn nodes_of_one_machine_begin_behind_each_other() {
        let of = |cores: usize, wanted| {
            let all: Vec<usize> = (0..cores).collect();
            (1..=3)
                .map(|n| of_shards(&all, shards(cores, wanted), NodeId(n)))
                .collect::<Vec<_>>()
        };
        assert_eq!(of(2, 0), [[0], [1], [0]]);
        assert_eq!(of(6, 2), [[0, 1], [2, 3], [4, 5]]);
        assert_eq!(of(4, 0), [[0, 1, 2], [3, 0, 1], [2, 3, 0]]);
        assert_eq!(of_shards(&[0, 1], 1, NodeId(i32::MAX)), [0]);
        assert_eq!(of_shards(&[0, 1], 1, NodeId(-5)), [0]);
    }
}
