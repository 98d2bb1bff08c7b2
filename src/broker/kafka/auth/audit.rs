//! Who did what from where, or was refused: lines of the log's module `audit`, which
//! `audit.log.path` writes to a file of their own.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use crate::logging::AUDIT;

/// Refusals that one shard writes a second. The next line counts those that are left out.
const REFUSALS_MAX: u32 = 1_000;

/// Longest name or reason in a line, bytes. Clients choose names.
const TEXT_MAX: usize = 300;

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_MAX)]
}

/// What a client did or wanted to do.
#[derive(Clone, Copy, Debug)]
pub struct Deed<'a> {
    /// `User:NAME`
    pub principal: &'a str,
    /// Address of the client.
    pub host: &'a str,
    /// As the client calls itself; empty if it has not.
    pub client_id: &'a str,
    /// Kafka's name of the operation, or `LOGIN`.
    pub operation: &'static str,
    /// Type and name of what it is done to; `None` for a log-in.
    pub resource: Option<(&'static str, &'a str)>,
    /// Whether it changes more than data.
    pub is_change: bool,
    /// Why it is refused, if it is.
    pub refused: Option<&'a str>,
}

#[derive(Clone, Copy)]
struct Refusals {
    since: Instant,
    written: u32,
    left_out: u64,
}

thread_local! {
    static REFUSALS: Cell<Option<Refusals>> = const { Cell::new(None) };
}

/// Counts a refusal. Returns how many were left out before it, or `None` if it is left out, too.
fn admit_refusal() -> Option<u64> {
    let fresh = |left_out| Refusals {
        since: Instant::now(),
        written: 0,
        left_out,
    };
    let mut now = REFUSALS.get().unwrap_or_else(|| fresh(0));
    if now.since.elapsed() > Duration::from_secs(1) {
        now = fresh(now.left_out);
    }
    let is_written = now.written < REFUSALS_MAX;
    let before = now.left_out;
    if is_written {
        (now.written, now.left_out) = (now.written + 1, 0);
    } else {
        now.left_out += 1;
    }
    REFUSALS.set(Some(now));
    is_written.then_some(before)
}

/// Writes a line. Every change and refusal has the level `info`, data access `debug`.
pub fn note(deed: Deed<'_>) {
    let Deed {
        principal,
        host,
        operation,
        is_change,
        refused,
        ..
    } = deed;
    let (resource, name) = deed.resource.unzip();
    let (name, refused) = (name.map(cut), refused.map(cut));
    let allowed = refused.is_none();
    let client_id = Some(deed.client_id).filter(|id| !id.is_empty());
    if allowed && !is_change {
        tracing::debug!(target: AUDIT, %principal, host, operation, resource, name, allowed, client_id);
        return;
    }
    let left_out = if allowed {
        None
    } else {
        match admit_refusal() {
            None => return,
            Some(count) => Some(count).filter(|count| *count > 0),
        }
    };
    tracing::info!(target: AUDIT, %principal, host, operation, resource, name, allowed, refused, client_id, left_out);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_refusals_is_counted_and_not_written() {
        let written = (0..5_000).filter_map(|_| admit_refusal()).count();
        assert!((1_000..=2_000).contains(&written), "{written}");
        REFUSALS.set(REFUSALS.get().map(|r| Refusals {
            since: Instant::now() - Duration::from_secs(2),
            ..r
        }));
        assert!(admit_refusal().is_some_and(|left_out| left_out >= 3_000));
    }
}
