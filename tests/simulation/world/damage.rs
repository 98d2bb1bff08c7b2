//! What a bad disk does to flushed data. Every acknowledged record keeps a sound copy: either only one node
//! has such a disk, or each batch has a node on which it is never damaged.

use std::path::{Path, PathBuf};

use millrace_engine::{
    Offset,
    disk::sim::{Fault, SimHost},
    format::layout,
    host::Host,
};

use super::World;
use crate::{
    clients::{FILLING, VALUES_PER_BATCH, plain},
    cluster::{Life, NODES},
    node::PARTITIONS,
    plan::DATA,
    startup::Folder,
};

const BLOCK: usize = layout::BLOCK as usize;

impl World {
    /// Damages the bad disk, if the plan has one.
    pub(super) fn damage(&mut self) {
        let Some(node) = self.cluster.plan.bad_disk else { return };
        match self.rng.below(12) {
            0 | 1 => self.take_snapshot(node),
            // All nodes die at once, and the bad disk returns as it was, or with damage in its journal.
            2 => {
                self.cluster
                    .nodes()
                    .filter(|other| *other != node)
                    .for_each(|other| self.crash(other));
                if !self.restore_snapshot(node) {
                    self.crash(node);
                    self.damage_file(node, &layout::journal_dir(Path::new(DATA)));
                }
            }
            3 => self.damage_file(node, Path::new(DATA)),
            _ => self.damage_file(node, &layout::logs_dir(Path::new(DATA))),
        }
    }

    /// Flips a bit of a batch on one or both of the nodes that may lose it. The third may get a write error,
    /// after which its replica must not be emptied.
    pub(super) fn rot_one_batch(&mut self) -> Option<()> {
        let key = plain(self.rng.below(u64::from(PARTITIONS)) as u32);
        // A replica that has failed may already have been found to be spare.
        let committed = |node| {
            let log = self.cluster.replica(node, key)?.context.engine.partition(&key)?;
            log.check_healthy().is_ok().then(|| log.status().high_watermark)
        };
        let nodes = Vec::from_iter(
            self.cluster
                .plan
                .replicas(key.partition)
                .iter()
                .map(|node| node.0 as usize),
        );
        let everywhere = nodes
            .iter()
            .copied()
            .map(committed)
            .min()?
            .filter(|_| self.cluster.is_healthy())?;
        let offset = Offset(self.rng.below(everywhere.0 as u64) as i64);
        let value = *self.clients.partitions[key.partition as usize]
            .borrow()
            .values
            .get(&offset)?;
        let (sound, bytes) = (
            nodes[(value / VALUES_PER_BATCH) as usize % NODES],
            [value.to_le_bytes(), [FILLING; 8]].concat(),
        );
        let folder = layout::logs_dir(Path::new(DATA)).join(key.topic.simple().to_string());
        let spared = self.rng.below(3 * NODES as u64) as usize;
        for node in nodes.into_iter().filter(|node| ![sound, spared].contains(node)) {
            let host = self.host(node);
            let is_segment = |path: &PathBuf| {
                path.starts_with(&folder) && path.extension().is_some_and(|extension| extension == "segment")
            };
            for path in host.files().into_iter().filter(is_segment) {
                if let Some(at) = memchr::memmem::find(&host.contents(&path), &bytes) {
                    host.flip_bit(&path, at as u64);
                    tracing::info!(node, at = self.now, partition = %key, %offset, "a batch rots");
                    self.cluster.count("batches rotten");
                }
            }
        }
        if self.rng.below(8) == 0 {
            self.machines[sound].host.inject(Fault::WriteError(self.rng.below(30)));
        }
        Some(())
    }

    /// Damages any file below `folder`, in a part that was written.
    fn damage_file(&mut self, node: usize, folder: &Path) {
        let (machine, rng) = (&mut self.machines[node], &mut self.rng);
        let written = |path: &Path| machine.host.contents(path).iter().rposition(|byte| *byte != 0);
        let files = machine.host.files().into_iter().filter(|path| path.starts_with(folder));
        let files: Vec<_> = files.filter_map(|path| Some((written(&path)?, path))).collect();
        let Some((last, path)) = files.get(rng.below(files.len() as u64) as usize) else {
            return;
        };
        // The end of a file has its newest records.
        let at = match rng.below(3) {
            0 => last - rng.below(*last.min(&BLOCK) as u64) as usize,
            _ => rng.below(*last as u64 + 1) as usize,
        };
        let event = match rng.below(8) {
            0..=3 => {
                machine.host.flip_bit(path, at as u64);
                "bits flipped"
            }
            4 | 5 => {
                machine
                    .host
                    .zero_bytes(path, at / BLOCK * BLOCK..(at / BLOCK + 1) * BLOCK);
                "blocks zeroed"
            }
            6 => {
                machine.host.zero_bytes(path, 0..usize::MAX);
                "files zeroed"
            }
            _ => {
                machine.host.lose_file(path);
                "files lost"
            }
        };
        machine.is_damaged = true;
        tracing::info!(node, at = self.now, file = %path.display(), byte = at, event);
        self.cluster.count(event);
    }

    /// Notes that a test has damaged a data folder. The operator empties it if the broker refuses it.
    pub(crate) fn expect_refusal(&mut self, node: usize) {
        self.machines[node].is_damaged = true;
    }

    /// Copies the disk of a running broker.
    pub(crate) fn take_snapshot(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        machine.snapshot = self.cluster.serving(node).map(|_| machine.host.after_kill());
    }

    /// Ends a broker, and replaces its disk by the copy. False if this process has no copy: one from an
    /// earlier process would be refused by a handshake that is not simulated.
    pub(crate) fn restore_snapshot(&mut self, node: usize) -> bool {
        let Some(snapshot) = self.machines[node].snapshot.take() else {
            return false;
        };
        self.restore_disk(node, snapshot);
        self.crashes += 1;
        tracing::info!(node, at = self.now, "restored a snapshot");
        self.cluster.count("snapshots restored");
        true
    }

    /// Ends a broker, and gives its machine this disk.
    pub(crate) fn restore_disk(&mut self, node: usize, disk: SimHost) {
        self.end_process(node, Life::NoProcess, |host, _| with_time_of(host, disk));
    }

    /// Gives a node that is down an empty data folder.
    pub(crate) fn replace_folder(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        machine.host = with_time_of(&machine.host, SimHost::new());
        machine.folder.set(Folder::new(u128::from(self.rng.next_u64()) << 64));
        machine.is_damaged = false;
        tracing::info!(node, at = self.now, "emptied the data folder");
        self.cluster.count("folders replaced");
    }

    /// Adds the repairs of a process that ends to the tally.
    pub(super) fn count_repairs(&self, node: usize) {
        let mut tally = self.cluster.plan.tally.borrow_mut();
        for stats in self
            .cluster
            .shards(node)
            .iter()
            .map(|shard| shard.context.scrubber_stats.get())
        {
            tally.add("segments repaired", stats.repaired_segments as usize);
            tally.add("indexes rebuilt", stats.rebuilt_indexes as usize);
        }
    }
}

/// Sets the clock of `disk` to that of `machine`.
fn with_time_of(machine: &SimHost, disk: SimHost) -> SimHost {
    disk.advance(machine.uptime().saturating_sub(disk.uptime()));
    disk
}
