//! The decoders that were loaded from one source, and the reasons why others were not.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{decoder::Decoder, frame::TypeId, subject::Subject};

/// Estimated bytes of all entries. The oldest make room for new ones. It holds the largest schemas
/// of a key and a value together.
const BYTES_MAX: usize = 2 * (crate::limits::SCHEMA_MEMORY_MAX + ENTRY_BYTES);
/// What an entry takes beside its decoder.
const ENTRY_BYTES: usize = 1 << 10;
/// How long a failure is remembered.
const RETRY: Duration = Duration::from_secs(10);
/// Time in failed lookups, within one [`PAUSE`], after which a subject has no lookup for a [`PAUSE`].
/// A single lookup that wastes as much pauses all subjects, because its source hangs.
const WASTED_MAX: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_secs(30);
/// A failed lookup counts at least so much. Binary data that only looks like ids then causes 200
/// requests between two pauses.
const WASTED_MIN: Duration = Duration::from_millis(20);

/// A decoder, or why there is none.
pub type Loaded = Result<Arc<Decoder>, Arc<str>>;

/// A type, with the subject that it is looked up in.
type Key = (Option<Subject>, TypeId);
/// When a pause ends, and the reason that is given until then.
type Pause = (Instant, Arc<str>);

/// Decides which types are looked up. A type never changes, so a decoder does not expire.
#[derive(Default, Debug)]
pub struct Cache {
    entries: HashMap<Key, (Loaded, Instant)>,
    /// The keys of `entries`, the oldest first.
    order: VecDeque<Key>,
    bytes: usize,
    /// Only subjects whose lookups have failed lately.
    failures: HashMap<Option<Subject>, Failures>,
    /// The pause of all subjects.
    pause: Option<Pause>,
}

/// The failed lookups of one subject. Numeric keys look like ids, and must not pause the lookups of
/// their values or of other topics.
#[derive(Debug)]
struct Failures {
    /// When the count or the pause ends.
    until: Instant,
    wasted: Duration,
    /// The reason, during a pause.
    pause: Option<Arc<str>>,
}

impl Cache {
    /// `None` if the caller should look the type up, and [`insert`](Self::insert) the result. `now` is
    /// not called for a type that has a decoder. Each subject has its own types.
    pub fn get(&self, subject: Option<&Subject>, id: TypeId, now: impl FnOnce() -> Instant) -> Option<Loaded> {
        let key = (subject.cloned(), id);
        let entry = self.entries.get(&key);
        if let Some((Ok(decoder), _)) = entry {
            return Some(Ok(Arc::clone(decoder)));
        }
        let now = now();
        if let Some((failure, _)) = entry.filter(|(_, at)| now < *at + RETRY) {
            return Some(failure.clone());
        }
        let own = (self.failures.get(&key.0)).and_then(|failures| Some((failures.until, failures.pause.clone()?)));
        let mut pauses = own.into_iter().chain(self.pause.clone());
        pauses.find(|(end, _)| now < *end).map(|(_, reason)| Err(reason))
    }

    /// Notes the result of a lookup that took from `began` until `now`.
    pub fn insert(
        &mut self,
        subject: Option<&Subject>,
        id: TypeId,
        result: Result<Decoder, String>,
        began: Instant,
        now: Instant,
    ) -> Loaded {
        let key = (subject.cloned(), id);
        if let Err(reason) = &result {
            self.note_failure(&key, reason, now - began, now);
        }
        let loaded = result.map(Arc::new).map_err(Arc::from);
        self.bytes += weight(&loaded);
        match self.entries.insert(key.clone(), (loaded.clone(), now)) {
            Some((replaced, _)) => self.bytes -= weight(&replaced),
            None => self.order.push_back(key.clone()),
        }
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            match oldest == key && !self.order.is_empty() {
                true => self.order.push_back(oldest),
                false => self.bytes -= self.entries.remove(&oldest).map_or(0, |(loaded, _)| weight(&loaded)),
            }
        }
        loaded
    }

    fn note_failure(&mut self, (subject, id): &Key, reason: &str, took: Duration, now: Instant) {
        self.failures.retain(|_, failures| now < failures.until);
        let failures = self.failures.entry(subject.clone()).or_insert(Failures {
            until: now + PAUSE,
            wasted: Duration::ZERO,
            pause: None,
        });
        failures.wasted += took.max(WASTED_MIN);
        if failures.wasted >= WASTED_MAX {
            let seconds = PAUSE.as_secs();
            let reason: Arc<str> =
                format!("lookups pause for {seconds} s after failures, the last for {id}: {reason}").into();
            if took >= WASTED_MAX {
                self.pause = Some((now + PAUSE, Arc::clone(&reason)));
            }
            (failures.until, failures.pause) = (now + PAUSE, Some(reason));
        }
    }
}

fn weight(loaded: &Loaded) -> usize {
    ENTRY_BYTES + loaded.as_ref().map_or(0, |decoder| decoder.weight)
}
