//! Chooses the defaults of `cores` and `memory` together, so that each shard has enough memory.

use std::path::Path;

use millrace_engine::format::layout;
use millrace_settings::{MEMORY_MIN, StaticSettings};

use super::{
    cgroup::{Limit, MEMORY_DEFAULT},
    cpu_plan,
    topology::Topology,
};

/// Default memory for each shard. It gives a shard a journal of 64 MiB and a read cache of 48 MiB.
const SHARD_MEMORY: u64 = 256 << 20;
/// With less memory than this, a shard's journal is below 8 MiB and its read cache below 6 MiB.
const SHARD_MEMORY_TIGHT: u64 = MEMORY_MIN / 2;
/// A container without limits is usually one of many on its host, as in a test.
const UNLIMITED_CONTAINER_SHARDS: usize = 2;

/// The shards that have a checkpoint in a data folder, as `START-SHARD.checkpoint`.
fn earlier_shards(data_dir: &Path) -> usize {
    let shard = |name: &str| name.strip_suffix(".checkpoint")?.split_once('-')?.1.parse::<u16>().ok();
    let files = layout::checkpoint_dir(data_dir)
        .read_dir()
        .into_iter()
        .flatten()
        .flatten();
    let shards = files.filter_map(|file| shard(file.file_name().to_str()?));
    shards.max().map_or(0, |last| usize::from(last) + 1)
}

/// The number of shards and the memory of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sizing {
    pub shards: usize,
    /// Bytes; a whole number of MiB unless it was given.
    pub(crate) memory: u64,
    /// The default number of shards if there were enough memory; `shards` if the settings give it.
    shards_for_cores: usize,
}

impl Sizing {
    /// The sizing on this host, whose memory has this `limit`.
    pub fn of(given: &StaticSettings, limit: Option<&Limit>) -> Self {
        Self::on(&Topology::read(Path::new("/")), given, limit)
    }

    /// The sizing on a host with these CPUs.
    pub fn on(topology: &Topology, given: &StaticSettings, limit: Option<&Limit>) -> Self {
        let settings = given.broker(|_| None);
        let memory = given.is_set("memory").then_some(settings.memory.0);
        let cores = match given.broker(|_| None).shard_cpus.0.len() {
            0 => settings.cores,
            listed => listed,
        };
        let mut default_shards = cpu_plan::default_shards(topology);
        let has_cpu_limit = topology.quota.is_some() || topology.allowed.len() < topology.online.len();
        if given.image.is_some() && !has_cpu_limit && memory.is_none() {
            default_shards = default_shards.min(UNLIMITED_CONTAINER_SHARDS.max(earlier_shards(&settings.data_dir)));
        }
        Self::choose(default_shards, cores, memory, limit)
    }

    /// `cores` and `memory` are the settings: 0 and `None` if they were not given.
    fn choose(default_shards: usize, cores: usize, memory: Option<u64>, limit: Option<&Limit>) -> Self {
        let available = memory.unwrap_or(limit.map_or(MEMORY_DEFAULT, Limit::safe_memory));
        let shards_for_cores = if cores == 0 { default_shards } else { cores };
        let shards = match cores {
            0 => shards_for_cores.min((available / MEMORY_MIN).max(1) as usize),
            given => given,
        };
        Self {
            shards,
            memory: memory.unwrap_or((shards as u64 * SHARD_MEMORY).max(MEMORY_DEFAULT).min(available)),
            shards_for_cores,
        }
    }

    /// What the operator should know if the memory is too small for the cores.
    pub(crate) fn warning(&self) -> Option<String> {
        let (shards, mib, least_mib) = (self.shards, self.memory >> 20, MEMORY_MIN >> 20);
        let wanted_mib = self.shards_for_cores as u64 * least_mib;
        if shards < self.shards_for_cores {
            Some(format!(
                "`memory` is {mib} MiB and a shard needs {least_mib}, so only {shards} of {} possible shards run: \
                 raise `memory` to at least {wanted_mib}MiB, or set `cores`",
                self.shards_for_cores
            ))
        } else if self.memory / (shards as u64) < SHARD_MEMORY_TIGHT {
            Some(format!(
                "`memory` is {mib} MiB for {shards} shards, which leaves each a small journal and small caches: raise \
                 `memory` to at least {wanted_mib}MiB, or run fewer shards (`cores`, shard.cpus)"
            ))
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_without_limits_has_two_shards_unless_its_folder_has_had_more() {
        let dir = tempfile::tempdir().expect("temporary folder");
        let mut host = Topology::read(dir.path());
        host.online = Vec::from_iter(0..64);
        host.allowed = host.online.clone();
        let limit = Limit {
            bytes: 64 << 30,
            by: String::new(),
        };
        let mut given = StaticSettings::default();
        given.set_host_default("data.dir", &dir.path().to_string_lossy());
        assert_eq!(Sizing::on(&host, &given, Some(&limit)).shards, 63);
        given.image = Some(millrace_settings::ImageUse::Own);
        let shards = |host: &Topology| Sizing::on(host, &given, Some(&limit)).shards;
        assert_eq!(shards(&host), 2);
        host.quota = Some(8.0);
        assert_eq!(shards(&host), 7);
        host.quota = None;
        let checkpoints = layout::checkpoint_dir(dir.path());
        std::fs::create_dir(&checkpoints).expect("created");
        std::fs::write(checkpoints.join("0000000003-0062.checkpoint"), "").expect("written");
        assert_eq!(shards(&host), 63);
    }

    #[test]
    fn memory_follows_the_shards_and_the_shards_follow_the_memory() {
        // Usable cores and MiB of the host; the settings; then shards, MiB, and whether there is a warning.
        for (usable, host_mib, cores, given_mib, expected) in [
            (2, Some(65_536), 0, None, (1, 1_024, false)),
            (5, Some(65_536), 0, None, (4, 1_024, false)),
            (64, Some(65_536), 0, None, (63, 16_128, false)),
            (64, Some(16_384), 0, None, (63, 8_192, false)),
            (64, Some(2_048), 0, None, (16, 1_024, true)),
            (64, Some(100), 0, None, (1, 64, true)),
            (64, None, 0, None, (16, 1_024, true)),
            (64, Some(65_536), 0, Some(512), (8, 512, true)),
            (64, Some(65_536), 2, None, (2, 1_024, false)),
            (2, Some(65_536), 71, None, (71, 18_176, false)),
            (2, Some(65_536), 63, Some(1_024), (63, 1_024, true)),
            (2, Some(65_536), 2, Some(64), (2, 64, false)),
        ] {
            let limit = host_mib.map(|mib: u64| Limit {
                bytes: mib << 20,
                by: String::new(),
            });
            let sizing = Sizing::choose(usable - 1, cores, given_mib.map(|mib: u64| mib << 20), limit.as_ref());
            let found = (sizing.shards, sizing.memory >> 20, sizing.warning().is_some());
            assert_eq!(found, expected, "{usable} {host_mib:?} {cores} {given_mib:?}");
        }
    }
}
