//! Whether shards stay on their cores. A shard that is pinned to its core keeps its caches warm, and
//! waits when another program runs there (kernel-notes.md#pinned-shards). With
//! `shard.placement=auto` the kernel says how long shards wait, and they may leave their cores while
//! that is long and other cores are idle.

use std::{
    fs, io,
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use millrace_net::backoff::Backoff;
use millrace_runtime::set_of;
use millrace_settings::ShardPlacement;
use rustix::thread::{Pid, gettid, sched_setaffinity};

/// Time between two looks.
const LOOK: Duration = Duration::from_secs(5);
/// Part of the time in which a shard wants to run that it may wait for its core.
const WAITING_MAX: f64 = 0.2;
/// Part of the time that the cores must be idle: without that it is no better anywhere.
const IDLE_MIN: f64 = 0.1;
/// Part of a core that a shard must want for its wait to count.
const WANTED_MIN: f64 = 0.005;
/// Looks in a row that must say the same before shards may leave their cores.
const LOOKS: u32 = 2;
/// Time until shards that left their cores return to see whether these are free again. It doubles
/// each time that they are not.
const AWAY: Backoff = Backoff::new(Duration::from_secs(300), Duration::from_secs(3_600));

/// What the kernel says about the time since the last look.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Seen {
    /// Of the shard that waited longest: time that it waited for its core, as a part of the time in
    /// which it wanted to run.
    waiting: f64,
    /// Idle part of the time of all cores that this process may use.
    idle: f64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CoreChange {
    /// Shards may run on any core.
    Leave,
    /// Each shard goes back to its core.
    Return,
}

/// Decides for `auto`. Time is any monotonic clock's.
#[derive(Debug, Default)]
struct Decision {
    /// When pinned shards left their cores, if they have.
    left: Option<Duration>,
    /// Looks in a row that found them waiting.
    looks: u32,
    /// How often they have returned.
    returns: u32,
}

impl Decision {
    fn look(&mut self, now: Duration, seen: Seen) -> Option<CoreChange> {
        if let Some(left) = self.left {
            if now.saturating_sub(left) < AWAY.pause(self.returns) {
                return None;
            }
            self.left = None;
            self.returns += 1;
            return Some(CoreChange::Return);
        }
        let is_better_elsewhere = seen.waiting > WAITING_MAX && seen.idle > IDLE_MIN;
        self.looks = if is_better_elsewhere { self.looks + 1 } else { 0 };
        if self.looks < LOOKS {
            return None;
        }
        self.looks = 0;
        self.left = Some(now);
        Some(CoreChange::Leave)
    }
}

/// A shard's thread.
#[derive(Clone, Copy)]
struct Shard {
    thread: Pid,
    core: usize,
    /// Time that it ran and that it waited, as of the last look.
    before: (Duration, Duration),
}

/// The threads of all shards, and where they may run.
pub struct ShardThreads {
    wanted: ShardPlacement,
    /// Cores that this process may use.
    allowed: Vec<usize>,
    shards: Mutex<Vec<Shard>>,
}

/// Time that a thread ran and that it waited for a core (`Documentation/scheduler/sched-stats.rst`
/// in the kernel's sources).
fn times(thread: Pid) -> Option<(Duration, Duration)> {
    let text = fs::read_to_string(format!("/proc/self/task/{thread}/schedstat")).ok()?;
    let mut fields = text.split_whitespace().map(|n| n.parse().map(Duration::from_nanos));
    Some((fields.next()?.ok()?, fields.next()?.ok()?))
}

/// Ticks of these cores since the start of the host: idle ones, and all (`man 5 proc_stat`).
fn ticks(stat: &str, cores: &[usize]) -> (u64, u64) {
    let of_core = |line: &str| {
        let (core, times) = line.strip_prefix("cpu")?.split_once(' ')?;
        cores.contains(&core.parse().ok()?).then_some(())?;
        let times: Vec<u64> = times
            .split_whitespace()
            .take(8)
            .filter_map(|n| n.parse().ok())
            .collect();
        Some((times.get(3)? + times.get(4)?, times.iter().sum::<u64>()))
    };
    let found = stat.lines().filter_map(of_core);
    found.fold((0, 0), |(idle, all), (i, a)| (idle + i, all + a))
}

impl ShardThreads {
    /// Starts the thread that watches shards, if `wanted` is `auto` and there is another core.
    ///
    /// # Errors
    /// The thread does not start.
    pub fn start(wanted: ShardPlacement, allowed: Vec<usize>) -> io::Result<Arc<Self>> {
        let threads = Arc::new(Self {
            wanted,
            allowed,
            shards: Mutex::default(),
        });
        if wanted == ShardPlacement::Auto && threads.allowed.len() > 1 {
            let watched = Arc::clone(&threads);
            thread::Builder::new()
                .name("placement".into())
                .spawn(move || watched.watch())?;
        }
        Ok(threads)
    }

    /// Takes in the calling thread, a shard that is pinned to `core`.
    pub(crate) fn add_shard(&self, core: usize) {
        let shard = Shard {
            thread: gettid(),
            core,
            before: Default::default(),
        };
        self.shards.lock().unwrap_or_else(PoisonError::into_inner).push(shard);
        if self.wanted == ShardPlacement::Floating {
            self.apply(CoreChange::Leave);
        }
    }

    fn apply(&self, change: CoreChange) {
        for shard in self.shards.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            let cores = match change {
                CoreChange::Leave => set_of(&self.allowed),
                CoreChange::Return => set_of(&[shard.core]),
            };
            if let Err(error) = sched_setaffinity(Some(shard.thread), &cores) {
                tracing::warn!(core = shard.core, %error, "cannot set the cores of a shard: it runs where it did");
            }
        }
    }

    fn watch(&self) {
        let started = Instant::now();
        let mut decision = Decision::default();
        let mut ticks_before = self.ticks();
        loop {
            thread::sleep(LOOK);
            let ticks_now = self.ticks();
            let idle = ticks_now.0.saturating_sub(ticks_before.0) as f64;
            let all = ticks_now.1.saturating_sub(ticks_before.1).max(1) as f64;
            ticks_before = ticks_now;
            let seen = Seen {
                waiting: self.waiting(),
                idle: idle / all,
            };
            let Some(change) = decision.look(started.elapsed(), seen) else {
                continue;
            };
            self.apply(change);
            match change {
                CoreChange::Leave => tracing::info!(
                    waiting_percent = (100.0 * seen.waiting).round(),
                    idle_percent = (100.0 * seen.idle).round(),
                    "other programs use the shards' cores while others are idle: shards may leave their cores"
                ),
                CoreChange::Return => {
                    tracing::info!("shards are on their own cores again, to see whether these are free")
                }
            }
        }
    }

    fn ticks(&self) -> (u64, u64) {
        let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
        ticks(&stat, &self.allowed)
    }

    /// [`Seen::waiting`] since the last call.
    fn waiting(&self) -> f64 {
        let mut longest = 0.0_f64;
        for shard in self.shards.lock().unwrap_or_else(PoisonError::into_inner).iter_mut() {
            let Some(now) = times(shard.thread) else { continue };
            let ran = now.0.saturating_sub(shard.before.0).as_secs_f64();
            let waited = now.1.saturating_sub(shard.before.1).as_secs_f64();
            shard.before = now;
            if ran + waited > WANTED_MIN * LOOK.as_secs_f64() {
                longest = longest.max(waited / (ran + waited));
            }
        }
        longest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUSY: Seen = Seen {
        waiting: 0.5,
        idle: 0.4,
    };
    const FREE: Seen = Seen {
        waiting: 0.01,
        idle: 0.4,
    };

    #[test]
    fn shards_leave_cores_that_others_use_and_return_now_and_then() {
        let mut decision = Decision::default();
        let mut changes = Vec::new();
        for second in (0..3_000).step_by(5) {
            let now = Duration::from_secs(second);
            // Others use the cores for the first half hour.
            let seen = if second < 1_800 { BUSY } else { FREE };
            changes.extend(decision.look(now, seen).map(|change| (second, change)));
        }
        let expected = [
            (5, CoreChange::Leave),
            (305, CoreChange::Return),
            (315, CoreChange::Leave),
            (915, CoreChange::Return),
            (925, CoreChange::Leave),
            (2_125, CoreChange::Return),
        ];
        assert_eq!(changes, expected);
    }

    #[test]
    fn a_short_wait_or_a_host_without_idle_cores_changes_nothing() {
        let mut decision = Decision::default();
        let full = Seen { idle: 0.02, ..BUSY };
        for (second, seen) in [BUSY, FREE, BUSY, full, full, full, BUSY, FREE].into_iter().enumerate() {
            assert_eq!(decision.look(Duration::from_secs(5 * second as u64), seen), None);
        }
    }

    #[test]
    fn ticks_are_those_of_the_cores_of_this_process() {
        let stat = "cpu  9 9 9 9 9 9 9 9 0 0\ncpu0 1 2 3 40 5 6 7 8 0 0\ncpu1 1 1 1 1 1 1 1 1 0 0\nintr 5\n";
        assert_eq!(ticks(stat, &[0]), (45, 72));
        assert_eq!(ticks(stat, &[0, 1]), (47, 80));
        assert_eq!(ticks("", &[0]), (0, 0));
    }
}
