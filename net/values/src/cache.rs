//! The decoders that were loaded from one source, and the reasons why others were not.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{decoder::Decoder, frame::TypeId};

/// Estimated bytes of all entries. The oldest make room for new ones. It holds the largest schemas
/// of a key and a value together.
const BYTES_MAX: usize = 2 * (crate::limits::SCHEMA_MEMORY_MAX + ENTRY_BYTES);
/// What an entry takes beside its decoder.
const ENTRY_BYTES: usize = 1 << 10;
/// How long a failure is remembered.
const RETRY: Duration = Duration::from_secs(10);
/// Time in failed lookups, within one [`PAUSE`], after which no lookup is made for a [`PAUSE`].
const WASTED_MAX: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_secs(30);
/// A failed lookup counts at least so much. Binary data that only looks like ids then causes 200
/// requests between two pauses.
const WASTED_MIN: Duration = Duration::from_millis(20);

/// A decoder, or why there is none.
pub type Loaded = Result<Arc<Decoder>, Arc<str>>;

/// Decides which types are looked up. A type never changes, so a decoder does not expire.
#[derive(Default, Debug)]
pub struct Cache {
    entries: HashMap<TypeId, (Loaded, Instant)>,
    /// The keys of `entries`, the oldest first.
    order: VecDeque<TypeId>,
    bytes: usize,
    /// Since when failed lookups are counted, and their time.
    wasted: Option<(Instant, Duration)>,
    /// When the pause ends, and the reason that is given until then.
    pause: Option<(Instant, Arc<str>)>,
}

impl Cache {
    /// `None` if the caller should look the type up, and [`insert`](Self::insert) the result. `now` is
    /// not called for a type that has a decoder.
    pub fn get(&self, id: TypeId, now: impl FnOnce() -> Instant) -> Option<Loaded> {
        let entry = self.entries.get(&id);
        if let Some((Ok(decoder), _)) = entry {
            return Some(Ok(Arc::clone(decoder)));
        }
        let now = now();
        match (entry, &self.pause) {
            (Some((failure, at)), _) if now < *at + RETRY => Some(failure.clone()),
            (_, Some((end, reason))) if now < *end => Some(Err(Arc::clone(reason))),
            _ => None,
        }
    }

    /// Notes the result of a lookup that took from `began` until `now`.
    pub fn insert(&mut self, id: TypeId, result: Result<Decoder, String>, began: Instant, now: Instant) -> Loaded {
        if let Err(reason) = &result {
            let counted = self.wasted.take().filter(|(since, _)| now < *since + PAUSE);
            let (since, before) = counted.unwrap_or((now, Duration::ZERO));
            let wasted = before + (now - began).max(WASTED_MIN);
            if wasted < WASTED_MAX {
                self.wasted = Some((since, wasted));
            } else {
                let seconds = PAUSE.as_secs();
                let reason = format!("lookups pause for {seconds} s after failures, the last for {id}: {reason}");
                self.pause = Some((now + PAUSE, reason.into()));
            }
        }
        let loaded = result.map(Arc::new).map_err(Arc::from);
        self.bytes += weight(&loaded);
        match self.entries.insert(id, (loaded.clone(), now)) {
            Some((replaced, _)) => self.bytes -= weight(&replaced),
            None => self.order.push_back(id),
        }
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            match oldest == id && !self.order.is_empty() {
                true => self.order.push_back(id),
                false => self.bytes -= self.entries.remove(&oldest).map_or(0, |(loaded, _)| weight(&loaded)),
            }
        }
        loaded
    }
}

fn weight(loaded: &Loaded) -> usize {
    ENTRY_BYTES + loaded.as_ref().map_or(0, |decoder| decoder.weight)
}
