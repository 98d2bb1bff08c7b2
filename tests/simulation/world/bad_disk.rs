//! A history in which all brokers die at once, and one disk returns to an earlier state.

use std::time::Duration;

use super::{Mistake, NODES, RECOVERY_MS, SESSION_MS, World};

impl World {
    /// Each broker in turn restarts from a snapshot of its disk, and one of the others starts only
    /// after it is fenced. Returns the number of records acknowledged between snapshots and crashes.
    ///
    /// # Errors
    /// The check that failed.
    pub(crate) fn run_with_a_bad_disk(seed: u64) -> Result<usize, String> {
        let mut world = Self::new(seed, Mistake::None, Vec::new());
        let mut endangered = 0;
        for bad in 0..NODES {
            world.recover()?;
            let (taken, acknowledged) = (world.now, world.clients.acknowledged());
            let snapshot = world.machines[bad].host.after_kill();
            let ms = 20 + world.rng.below(200) as i64;
            world.step_for(ms)?;
            world.recover()?;
            endangered += world.clients.acknowledged() - acknowledged;
            (0..NODES).for_each(|node| world.crash(node));
            snapshot.advance(Duration::from_millis((world.now - taken).unsigned_abs()));
            world.machines[bad].host = snapshot;
            let early = (bad + 1 + world.rng.below(2) as usize) % NODES;
            world.start(bad);
            world.start(early);
            let ms = world.rng.below(3 * SESSION_MS as u64) as i64;
            world.step_for(ms)?;
            world.heal();
        }
        world.recover()?;
        world.has_clients = false;
        world.step_until("all replicas are equal", RECOVERY_MS, Self::are_equal)?;
        world.compare_logs()?;
        Ok(endangered)
    }
}
