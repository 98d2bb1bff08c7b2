//! Decides who waits under load, and who counts as busy or stopped. Nothing here does I/O or reads a clock.
//!
//! | question | type |
//! |---|---|
//! | Is this shard busy? | [`Pressure`] |
//! | Is a follower, disk, broker, shard or link healthy, busy or stopped? | [`Watch`], with a row of [`WatchLimits`] |
//! | Whose work goes next? | [`FairQueue`], or [`FairLock`] for tasks that take turns |
//! | Whose work need not queue at all? | [`is_light`] |
//!
//! Leases and promises do not use this crate: they must end in real time, even if their holder is paused.
//!
//! Times are milliseconds of a monotonic clock.

mod fair_lock;
mod fair_queue;
mod light;
mod pressure;
mod watch;

pub use fair_lock::{FairLock, FairLockGuard};
pub use fair_queue::{FairQueue, QueueKey, ServedItem};
pub use light::{LIGHT_BYTES, is_light};
pub use pressure::{BUSY_MS, Pressure};
pub use watch::{Excuse, Health, Watch, WatchLimits};
