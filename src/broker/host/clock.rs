//! The wall clock, for code that runs outside the shards. They ask their `Host`.

use std::time::{SystemTime, UNIX_EPOCH};

/// The time of this machine, ms since 1970.
pub fn now_ms() -> i64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since_1970.as_millis() as i64
}
