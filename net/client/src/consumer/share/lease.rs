//! A record's lease, and how its verdict reaches the machine without the machine's lock.

use std::{
    fmt,
    ops::Range,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicI64, Ordering::Relaxed},
    },
    task::Waker,
    time::Duration,
};

use uuid::Uuid;

use crate::{consumer::position::TopicPartition, error::Error};

/// What a broker is told about acquired offsets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Accept,
    Release,
    Reject,
    Renew,
    /// There is no record at these offsets.
    Gap,
    /// A release of what the application has dropped.
    Return,
    /// A release of a record of another type, which stops the consumer.
    Refuse,
    /// A renewal of records that wait for the application.
    Prolong,
}

impl Verdict {
    /// Its number in the protocol.
    pub(super) fn code(self) -> i8 {
        match self {
            Self::Gap => 0,
            Self::Accept => 1,
            Self::Release | Self::Return | Self::Refuse => 2,
            Self::Reject => 3,
            Self::Renew | Self::Prolong => 4,
        }
    }

    pub(super) fn is_renewal(self) -> bool {
        matches!(self, Self::Renew | Self::Prolong)
    }

    /// Whether the application has given this verdict, and so must be told if it fails.
    pub(super) fn is_explicit(self) -> bool {
        matches!(self, Self::Accept | Self::Release | Self::Reject | Self::Renew)
    }
}

/// A verdict on offsets of the claim with this id.
pub(super) struct Note {
    pub(super) claim: u64,
    pub(super) offsets: Range<i64>,
    pub(super) verdict: Verdict,
}

/// The verdicts that the machine has not collected. Each acquired offset gets one that is final.
#[derive(Default)]
pub(super) struct Mailbox {
    notes: Mutex<Vec<Note>>,
    /// Changes under the lock, and spares the machine that lock at each step.
    has_notes: AtomicBool,
    /// Makes the driver take a step.
    pub(super) waker: OnceLock<Waker>,
}

impl Mailbox {
    fn post(&self, note: Note) {
        let mut notes = self.notes.lock().unwrap_or_else(PoisonError::into_inner);
        match (notes.last_mut()).filter(|last| (last.claim, last.verdict) == (note.claim, note.verdict)) {
            Some(last) if last.offsets.end == note.offsets.start => last.offsets.end = note.offsets.end,
            Some(last) if last.offsets == note.offsets => {}
            _ => notes.push(note),
        }
        let is_first = !self.has_notes.swap(true, Relaxed);
        drop(notes);
        if let Some(waker) = self.waker.get().filter(|_| is_first) {
            waker.wake_by_ref();
        }
    }

    pub(super) fn has_notes(&self) -> bool {
        self.has_notes.load(Relaxed)
    }

    pub(super) fn take(&self) -> Vec<Note> {
        let mut notes = self.notes.lock().unwrap_or_else(PoisonError::into_inner);
        self.has_notes.store(false, Relaxed);
        std::mem::take(&mut notes)
    }
}

/// The locks that one response has acquired in one partition.
pub(super) struct Claim {
    pub(super) id: u64,
    pub(super) partition: TopicPartition,
    pub(super) topic_id: Uuid,
    pub(super) broker: i32,
    pub(super) lock_duration: Duration,
    pub(super) mailbox: Arc<Mailbox>,
    /// The records from this offset on have no lease yet. It moves past an offset before that
    /// offset gets a verdict.
    pub(super) waiting_from: AtomicI64,
    /// Whether the locks of those records have ended, so that they are not handed out.
    pub(super) is_lapsed: AtomicBool,
    /// Why the broker has dropped all these locks.
    pub(super) loss: OnceLock<Error>,
    /// The error of the first record that got [`Verdict::Refuse`].
    pub(super) refusal: OnceLock<Error>,
}

impl Claim {
    pub(super) fn post(&self, offsets: Range<i64>, verdict: Verdict) {
        let claim = self.id;
        self.mailbox.post(Note {
            claim,
            offsets,
            verdict,
        });
    }

    pub(super) fn is_lapsed(&self) -> bool {
        self.is_lapsed.load(Relaxed)
    }
}

/// A record's lock. It can move to another thread, and does not keep the record's bytes.
///
/// Only [`accept`](Self::accept) marks a record as done. A lease that is dropped, as by an early
/// return or a panic, releases it. Verdicts are sent in the background within milliseconds, and
/// [`flush`](super::ShareConsumer::flush) waits until they are confirmed.
#[must_use = "a lease that is dropped releases its record, which is then delivered again"]
pub struct Lease {
    claim: Arc<Claim>,
    offset: i64,
    delivery_count: u16,
    /// What the drop posts.
    verdict: Verdict,
}

impl Lease {
    pub(super) fn new(claim: Arc<Claim>, offset: i64, delivery_count: u16) -> Self {
        Self {
            claim,
            offset,
            delivery_count,
            verdict: Verdict::Return,
        }
    }

    /// The record is done. Once that is confirmed, it is never delivered again.
    pub fn accept(mut self) {
        self.verdict = Verdict::Accept;
    }

    /// The record is to be tried again, by any member. After its last delivery it counts as
    /// rejected.
    pub fn release(mut self) {
        self.verdict = Verdict::Release;
    }

    /// The record cannot be processed. It goes to the group's dead-letter topic, if there is one.
    pub fn reject(mut self) {
        self.verdict = Verdict::Reject;
    }

    /// Restarts the lock's timeout, for work that takes long. It needs Millrace, or Kafka 4.2 or
    /// later.
    pub fn renew(&self) {
        self.claim.post(self.offset..self.offset + 1, Verdict::Renew);
    }

    /// How often the record has been delivered: 1 the first time.
    #[must_use]
    pub fn delivery_count(&self) -> u16 {
        self.delivery_count
    }

    /// The record's topic and partition.
    #[must_use]
    pub fn partition(&self) -> &TopicPartition {
        &self.claim.partition
    }

    /// The record's offset.
    #[must_use]
    pub fn offset(&self) -> i64 {
        self.offset
    }

    /// How long the group's locks last. Up to half of it may have passed when a record is handed
    /// out, or all of it if the group allows no renewals. Renew at a third of it.
    #[must_use]
    pub fn lock_duration(&self) -> Duration {
        self.claim.lock_duration
    }

    /// Whether the lock is known to be gone with its leader, connection or consumer. The record is
    /// then delivered again whatever its verdict. A lock that has only run out does not show here.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.claim.loss.get().is_some()
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.claim.post(self.offset..self.offset + 1, self.verdict);
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Lease({} at {})", self.claim.partition, self.offset)
    }
}
