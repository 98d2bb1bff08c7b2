//! What this member has acquired, from the response until each offset has a verdict with an
//! outcome.

use std::{
    collections::{BTreeMap, VecDeque},
    num::NonZeroUsize,
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use bytes::Bytes;
use uuid::Uuid;

use super::{
    batch::{Run, ShareBatch, count},
    lease::{Claim, Mailbox, Note, Verdict},
};
use crate::{
    consumer::{
        batch::{Batch, Contents},
        config::ConsumerConfig,
        frames,
        position::{Position, TopicPartition},
        shared::ConsumerShared,
    },
    error::{ConsumeError, Error},
    isolation::Aborted,
    typed::Checks,
};

/// How long verdicts are gathered while the application has more records to work on.
const LINGER: Duration = Duration::from_millis(5);
/// Failed verdicts that wait for a poll. Further ones show in the counters and in the next flush.
const FAILURES_MAX: usize = 1024;
/// Time between two reports of a refusal, so that a loop that goes on after errors does not spin.
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);

/// Counters of a share consumer, since it was created.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct ShareStats {
    /// Responses with or without records.
    pub fetches: u64,
    /// Offsets that they have acquired.
    pub acquired: u64,
    /// Records whose acceptance is confirmed.
    pub accepted: u64,
    /// Records whose release is confirmed, also after a drop.
    pub released: u64,
    /// Records whose rejection is confirmed.
    pub rejected: u64,
    /// Verdicts and renewals of the application that have failed.
    pub failed: u64,
    /// Records whose locks ended before they were handed out, or whose lease was dropped after
    /// that.
    pub lapsed: u64,
    /// Typed values that were copied because their address did not fit their alignment.
    pub copied_values: u64,
}

/// Names the verdicts that were given before a flush was started.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct FlushId(u64);

/// A verdict on its way to the broker.
pub(super) struct Acknowledgement {
    pub(super) claim: Arc<Claim>,
    pub(super) offsets: Range<i64>,
    pub(super) verdict: Verdict,
    /// The first flush that waits for it.
    pub(super) flush: FlushId,
    /// Whether its lock may have ended. A broker refuses a partition's verdicts together, so it is
    /// not sent with those that are in time.
    pub(super) is_late: bool,
    pub(super) attempts: u32,
}

/// One partition of a response.
pub(super) struct Acquired {
    pub(super) partition: TopicPartition,
    pub(super) topic_id: Uuid,
    pub(super) broker: i32,
    pub(super) lock_duration: Duration,
    pub(super) bytes: Bytes,
    /// In order, and not empty.
    pub(super) runs: Vec<Run>,
}

struct Holding {
    claim: Arc<Claim>,
    /// The offsets that its batch was made with.
    runs: Vec<Range<i64>>,
    /// Offsets whose final verdict has not been collected.
    unsettled: u64,
    /// A little before the locks end unless they are renewed.
    late_at: Instant,
    /// When to renew the locks of the records without a lease, and when they end.
    renew_at: Option<Instant>,
    lapse_at: Option<Instant>,
}

impl Holding {
    fn lock_from(&mut self, now: Instant) {
        let duration = self.claim.lock_duration;
        (self.renew_at, self.lapse_at) = (Some(now + duration / 2), Some(now + duration));
    }

    fn deadline(&self) -> Option<Instant> {
        self.renew_at.or(self.lapse_at)
    }
}

/// The first record of another type.
struct ForeignRecord {
    error: Error,
    repeat_at: Instant,
}

pub(super) struct ShareLedger {
    config: ConsumerConfig,
    shared: Arc<ConsumerShared>,
    pub(super) mailbox: Arc<Mailbox>,
    holdings: BTreeMap<u64, Holding>,
    last_claim: u64,
    /// The batches that the application has not been given.
    pub(super) queue: VecDeque<ShareBatch>,
    /// The verdicts that no session has taken yet.
    pub(super) outgoing: Vec<Acknowledgement>,
    next_flush: FlushId,
    collect_at: Option<Instant>,
    /// No holding's timer is due before this.
    next_timer: Option<Instant>,
    /// When the application last polled or used a lease.
    pub(super) active_at: Instant,
    pub(super) failures: VecDeque<Error>,
    /// The first failure since the last flush.
    unflushed_failure: Option<Error>,
    /// Set once records have come that this build cannot decompress. More fetches would only use up
    /// their deliveries.
    missing_feature: Option<Error>,
    /// The same for records of another type, until the application subscribes again.
    refusal: Option<ForeignRecord>,
    pub(super) stats: ShareStats,
}

impl ShareLedger {
    pub(super) fn new(config: ConsumerConfig, now: Instant) -> Self {
        Self {
            config,
            shared: Arc::default(),
            mailbox: Arc::default(),
            holdings: BTreeMap::new(),
            last_claim: 0,
            queue: VecDeque::new(),
            outgoing: Vec::new(),
            next_flush: FlushId::default(),
            collect_at: None,
            next_timer: None,
            active_at: now,
            failures: VecDeque::new(),
            unflushed_failure: None,
            missing_feature: None,
            refusal: None,
            stats: ShareStats::default(),
        }
    }

    pub(super) fn stats(&self) -> ShareStats {
        ShareStats {
            copied_values: self.shared.copied_values.load(Relaxed),
            ..self.stats
        }
    }

    /// Queues the records of a response.
    ///
    /// # Errors
    /// Why some of them cannot be read. Those are released.
    pub(super) fn acquire(&mut self, now: Instant, acquired: Acquired) -> Result<(), Error> {
        let Acquired { mut bytes, runs, .. } = acquired;
        let start = runs[0].offsets.start;
        let sound = frames::scan(&acquired.partition, &bytes, start, self.config.check_crcs, |_, _| {});
        bytes.truncate(sound.len);
        self.last_claim += 1;
        let claim = Arc::new(Claim {
            id: self.last_claim,
            partition: acquired.partition,
            topic_id: acquired.topic_id,
            broker: acquired.broker,
            lock_duration: acquired.lock_duration,
            mailbox: Arc::clone(&self.mailbox),
            waiting_from: start.into(),
            is_lapsed: false.into(),
            loss: Default::default(),
            refusal: Default::default(),
        });
        let unsettled = runs.iter().map(|run| count(&run.offsets)).sum();
        let mut readable = VecDeque::with_capacity(runs.len());
        for mut run in runs {
            // These offsets are not gaps, which would be archived: their records may only be
            // missing from this response.
            if run.offsets.end > sound.end {
                claim.post(run.offsets.start.max(sound.end)..run.offsets.end, Verdict::Return);
                run.offsets.end = sound.end;
            }
            readable.extend((!run.offsets.is_empty()).then_some(run));
        }
        let mut holding = Holding {
            claim: Arc::clone(&claim),
            runs: readable.iter().map(|run| run.offsets.clone()).collect(),
            unsettled,
            late_at: now + claim.lock_duration * 9 / 10,
            renew_at: None,
            lapse_at: None,
        };
        holding.lock_from(now);
        self.next_timer = self.next_timer.into_iter().chain(holding.deadline()).min();
        self.holdings.insert(claim.id, holding);
        self.stats.acquired = self.stats.acquired.saturating_add(unsettled);
        if !readable.is_empty() {
            let contents = Contents {
                partition: claim.partition.clone(),
                bytes,
                aborted: Aborted::default(),
                start,
                end: Position {
                    topic_id: claim.topic_id,
                    ..Position::new(sound.end)
                },
                high_watermark: sound.end,
                decompressed_max_bytes: self.config.decompressed_max_bytes,
            };
            let checks = Checks::new(NonZeroUsize::new(self.config.max_depth).expect("the settings were checked"));
            let records = Batch::new(contents, checks, Arc::clone(&self.shared));
            self.queue.push_back(ShareBatch::new(records, claim, readable));
        }
        if let Some(Error::MissingFeature { .. }) = sound.error {
            self.missing_feature.clone_from(&sound.error);
        }
        sound.error.map_or(Ok(()), Err)
    }

    /// Whether records have come that only other members can read.
    pub(super) fn is_stopped(&self) -> bool {
        self.missing_feature.is_some() || self.refusal.is_some()
    }

    /// Why it is stopped, if it is time to say so.
    pub(super) fn report_stop(&mut self, now: Instant) -> Option<Error> {
        if let Some(refusal) = self.refusal.as_mut().filter(|refusal| refusal.repeat_at <= now) {
            refusal.repeat_at = now + REFUSAL_PAUSE;
            return Some(refusal.error.clone());
        }
        self.missing_feature.clone()
    }

    /// Ends a stop for records of another type.
    pub(super) fn forget_refusals(&mut self, now: Instant) {
        self.collect(now);
        self.refusal = None;
    }

    /// Whether verdicts for this broker are still to be given.
    pub(super) fn expects_verdicts(&self, broker: i32) -> bool {
        let mut claims = self.holdings.values().map(|holding| &holding.claim);
        claims.any(|claim| claim.broker == broker && claim.loss.get().is_none())
    }

    /// Notes that the broker has dropped the locks of the claims for which `is_lost` holds.
    pub(super) fn lose(&mut self, cause: &Error, is_lost: impl Fn(&Claim) -> bool) {
        let held = self.holdings.values().map(|holding| &holding.claim);
        for claim in held
            .chain(self.outgoing.iter().map(|one| &one.claim))
            .filter(|claim| is_lost(claim))
        {
            claim.loss.get_or_init(|| cause.clone());
            claim.is_lapsed.store(true, Relaxed);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.collect_at.into_iter().chain(self.next_timer).min()
    }

    pub(super) fn advance(&mut self, now: Instant) {
        if self.mailbox.has_notes() && *self.collect_at.get_or_insert(now + LINGER) <= now {
            self.collect(now);
        }
        if self.next_timer.is_some_and(|at| at <= now) {
            self.tend_locks(now);
        }
    }

    /// Renews the locks of waiting records, which would otherwise use up their deliveries unseen.
    /// An application that hangs loses them.
    fn tend_locks(&mut self, now: Instant) {
        for holding in self.holdings.values_mut() {
            let claim = &holding.claim;
            if claim.is_lapsed() || holding.lapse_at.is_some_and(|at| at <= now) {
                claim.is_lapsed.store(true, Relaxed);
                (holding.renew_at, holding.lapse_at) = (None, None);
            }
            if holding.renew_at.take_if(|at| *at <= now).is_none() || self.active_at + claim.lock_duration <= now {
                continue;
            }
            let from = claim.waiting_from.load(Relaxed);
            let waiting = holding.runs.iter().filter(|run| run.end > from);
            self.outgoing.extend(waiting.map(|run| Acknowledgement {
                claim: Arc::clone(claim),
                offsets: run.start.max(from)..run.end,
                verdict: Verdict::Prolong,
                flush: self.next_flush,
                is_late: false,
                attempts: 0,
            }));
        }
        self.next_timer = self.holdings.values().filter_map(Holding::deadline).min();
    }

    /// Takes the verdicts that have been given.
    pub(super) fn collect(&mut self, now: Instant) {
        self.collect_at = None;
        if !self.mailbox.has_notes() {
            return;
        }
        for Note {
            claim,
            offsets,
            verdict,
        } in self.mailbox.take()
        {
            let holding = self
                .holdings
                .get_mut(&claim)
                .expect("it stays until all its offsets are settled");
            let (claim, is_late) = (Arc::clone(&holding.claim), holding.late_at <= now);
            if !verdict.is_renewal() {
                holding.unsettled -= count(&offsets);
            }
            if holding.unsettled == 0 {
                self.holdings.remove(&claim.id);
            }
            // The stop comes before the release is sent, so no fetch can acquire the record again.
            if verdict == Verdict::Refuse {
                self.refusal.get_or_insert_with(|| ForeignRecord {
                    error: claim.refusal.get().expect("it is set before the verdict").clone(),
                    repeat_at: now + REFUSAL_PAUSE,
                });
            }
            if verdict.is_explicit() {
                self.active_at = now;
            } else if claim.is_lapsed() {
                // The offsets may have been delivered to this member again, which this would undo.
                self.stats.lapsed = self.stats.lapsed.saturating_add(count(&offsets));
                continue;
            }
            self.outgoing.push(Acknowledgement {
                claim,
                offsets,
                verdict,
                flush: self.next_flush,
                is_late,
                attempts: 0,
            });
        }
    }

    pub(super) fn start_flush(&mut self, now: Instant) -> FlushId {
        self.collect(now);
        let next = FlushId(self.next_flush.0 + 1);
        std::mem::replace(&mut self.next_flush, next)
    }

    /// The outcome of a flush whose verdicts all have an outcome.
    pub(super) fn end_flush(&mut self) -> Result<(), Error> {
        self.failures.clear();
        self.unflushed_failure.take().map_or(Ok(()), Err)
    }

    /// The outcome of all verdicts since the last flush.
    pub(super) fn outcome(&self) -> Result<(), Error> {
        self.unflushed_failure.clone().map_or(Ok(()), Err)
    }

    pub(super) fn confirm(&mut self, now: Instant, acknowledgement: &Acknowledgement) {
        let counter = match acknowledgement.verdict {
            Verdict::Accept => &mut self.stats.accepted,
            Verdict::Release | Verdict::Return | Verdict::Refuse => &mut self.stats.released,
            Verdict::Reject => &mut self.stats.rejected,
            Verdict::Renew | Verdict::Gap => return,
            Verdict::Prolong => {
                let holding = self.holdings.get_mut(&acknowledgement.claim.id);
                if let Some(holding) = holding.filter(|holding| !holding.claim.is_lapsed()) {
                    holding.lock_from(now);
                    self.next_timer = self.next_timer.into_iter().chain(holding.deadline()).min();
                }
                return;
            }
        };
        *counter = counter.saturating_add(count(&acknowledgement.offsets));
    }

    /// Handles a failure. If the application did not give the verdict, the failure only lets a lock
    /// expire.
    pub(super) fn fail(&mut self, acknowledgement: &Acknowledgement, cause: &Error) {
        let Acknowledgement { claim, offsets, .. } = acknowledgement;
        if !acknowledgement.verdict.is_explicit() {
            return;
        }
        self.stats.failed += count(offsets);
        let error = Error::Consume(ConsumeError::NotAcknowledged {
            topic: claim.partition.topic.to_string(),
            partition: claim.partition.partition,
            offset: offsets.start,
            last_offset: offsets.end - 1,
            cause: Box::new(cause.clone()),
        });
        self.unflushed_failure.get_or_insert_with(|| error.clone());
        if self.failures.len() < FAILURES_MAX {
            self.failures.push_back(error);
        }
    }
}
