//! The transactional ids of one partition of `__transaction_state`.
//!
//! # Invariants
//!
//! - An id has at most one record in flight, and none while its markers are being written.
//! - An id takes a new state only once the record is committed. So no client or partition sees a
//!   decision that the next coordinator could lack. Only `Complete` is written later: without it,
//!   the next coordinator sends the markers again.
//! - A decided outcome never changes, an open transaction never loses a partition, and the epoch of
//!   a producer id never goes back (`transitions.rs`).

mod eviction;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Included, Unbounded},
    rc::Rc,
    sync::Arc,
};

use bytes::Bytes;
use millrace_engine::{ProducerId, kafka_batch::Outcome, sync::Usage};

use super::{
    PARTITIONS_MAX, Partitions, Producer, Totals, Transaction, TransactionConfig, TransactionError, TransactionRequest,
    TransactionState::{Complete, Empty, Ongoing, Prepare},
    records,
    totals::{Accounts, Charge, User},
    transitions::{self, Inputs, Transition},
};

/// Memory of an id without its text and partitions, including its deadline, bytes.
const ENTRY_BYTES: usize = 512;
/// Memory for partitions that every transaction gets even when memory is full, bytes. It is enough
/// for two topics with 25 partitions in all.
const ADMITTED_PARTITION_BYTES: usize = 1024;
/// Time after which `Complete` is written, ms. The record of a next transaction replaces it, and a
/// coordinator that loads `Prepare` only writes the markers again, so nothing waits for this one.
const COMPLETE_DELAY_MS: i64 = 100;

/// What the driver does next for a request.
#[derive(Debug, PartialEq, Eq)]
pub enum TransactionStep {
    /// Responds with the producer id and epoch that the client uses next.
    Respond(Producer),
    /// Appends a record for the id, and calls [`Coordinator::written`] once it is committed, or
    /// else [`Coordinator::not_written`].
    Write {
        /// The record's value; `None` removes the id.
        value: Option<Bytes>,
        /// The response once the record is committed. With `None`, the request is handled again.
        then: Option<Producer>,
    },
    /// Handles the request again once the id has changed.
    Wait,
    /// Handles the request again, with an unused producer id.
    NeedsProducerId,
}

#[derive(Default)]
struct TransactionSlot {
    /// `None` until the id's first record is committed.
    current: Option<Transaction>,
    /// The state in the record that is in flight; `Some(None)` for a removal.
    writing: Option<Option<Box<Transaction>>>,
    /// Partitions that requests wait to add. They share the next record, and so one flush.
    wanted: Partitions,
    /// `current` is `Complete`, and the log has only `Prepare`.
    has_unwritten_complete: bool,
    /// This coordinator has seen a second transaction of the id.
    is_reused: bool,
    user: User,
}

impl TransactionSlot {
    fn is_idle(&self) -> bool {
        self.writing.is_none() && !self.current.as_ref().is_some_and(|t| matches!(t.state, Prepare(_)))
    }

    fn deadline(&self, config: &TransactionConfig) -> Option<i64> {
        let current = self.current.as_ref().filter(|_| self.writing.is_none())?;
        match current.state {
            Prepare(_) => None,
            Ongoing => Some(current.times_out_ms()),
            Complete(_) if self.has_unwritten_complete => Some(current.updated_ms.saturating_add(COMPLETE_DELAY_MS)),
            Empty | Complete(_) => Some(current.updated_ms.saturating_add(config.expiration_ms)),
        }
    }

    fn charge(&self, id: &Rc<str>, config: &TransactionConfig) -> Charge {
        let partitions = self
            .current
            .iter()
            .chain(self.writing.iter().flatten().map(AsRef::as_ref));
        let partitions = partitions.map(|t| t.partitions.memory_bytes()).max().unwrap_or(0);
        let partition_bytes = partitions + self.wanted.memory_bytes();
        Charge {
            user: self.user.clone(),
            state: self.current.as_ref().map(|t| t.state),
            bytes: ENTRY_BYTES + id.len() + partition_bytes,
            partition_bytes,
            eviction_key: self.spare_from_ms(config).map(|from_ms| (from_ms, Rc::clone(id))),
        }
    }
}

/// Call order: [`load`](Self::load) for each record of the log, then [`handle`](Self::handle) for
/// requests and [`handle_due`](Self::handle_due) for the ids that are [`due`](Self::due). An id in
/// `Prepare` waits until the driver has written its markers and called [`marked`](Self::marked).
/// Times are ms since 1970 by a clock that does not jump.
pub struct Coordinator {
    config: TransactionConfig,
    entries: BTreeMap<Rc<str>, TransactionSlot>,
    deadlines: BTreeSet<(i64, Rc<str>)>,
    /// When an id of this partition was last evicted.
    evicted_ms: Option<i64>,
    /// Shared with the siblings.
    accounts: Rc<RefCell<Accounts>>,
}

impl Coordinator {
    /// A coordinator without ids.
    #[must_use]
    pub fn new(config: TransactionConfig) -> Self {
        Self {
            config,
            entries: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            evicted_ms: None,
            accounts: Rc::new(RefCell::new(Accounts::new(config.memory_max_bytes))),
        }
    }

    /// A coordinator without ids that shares the memory and totals of this one.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self {
            accounts: Rc::clone(&self.accounts),
            ..Self::new(self.config)
        }
    }

    /// Loads a decoded record of the log.
    pub fn load(&mut self, id: &str, mut transaction: Option<Transaction>, now: i64) {
        // The previous coordinator's clock may be ahead, which would delay the deadlines.
        if let Some(transaction) = &mut transaction {
            transaction.started_ms = transaction.started_ms.min(now);
            transaction.updated_ms = transaction.updated_ms.min(now);
        }
        match id {
            records::EVICTIONS_ID => self.evicted_ms = transaction.map(|t| t.updated_ms),
            _ => self.update(id, |entry| entry.current = transaction),
        }
    }

    /// Drops all ids, since another coordinator has them now.
    pub fn unload(&mut self) {
        self.deadlines.clear();
        for (id, entry) in std::mem::take(&mut self.entries) {
            self.accounts
                .borrow_mut()
                .replace(&entry.charge(&id, &self.config), &Charge::default());
        }
    }

    /// The state of an id.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&Transaction> {
        self.entries.get(id)?.current.as_ref()
    }

    /// The ids from `first` on, in order, with their states.
    pub fn starting_at(&self, first: &str) -> impl Iterator<Item = (&str, &Transaction)> {
        let entries = self.entries.range::<str, _>((Included(first), Unbounded));
        entries.filter_map(|(id, entry)| Some((&**id, entry.current.as_ref()?)))
    }

    /// The counts and memory of this coordinator and its siblings.
    #[must_use]
    pub fn totals(&self) -> Totals {
        self.accounts.borrow().totals
    }

    /// Replaces [`TransactionConfig::memory_max_bytes`], also for the siblings.
    pub fn set_memory_max(&self, bytes: usize) {
        self.accounts.borrow_mut().bytes_max = bytes;
    }

    /// The memory of the partitions in the transactions of all siblings, and the amount of it from
    /// which further partitions may be refused.
    #[must_use]
    pub fn partition_usage(&self) -> Usage {
        self.accounts.borrow().partition_usage()
    }

    /// Whether a request about the id has nothing to [wait](TransactionStep::Wait) for.
    #[must_use]
    pub fn is_idle(&self, id: &str) -> bool {
        self.entries.get(id).is_none_or(TransactionSlot::is_idle)
    }

    /// Decides a request. `unused_id` is the id that [`TransactionStep::NeedsProducerId`] asked for, and is
    /// valid for one step.
    ///
    /// # Errors
    /// The id or timeout is invalid, the producer is unknown or fenced, the request does not fit
    /// the transaction's state, or a limit is reached. Nothing has changed.
    pub fn handle(
        &mut self,
        id: &str,
        request: &TransactionRequest,
        unused_id: Option<ProducerId>,
        now: i64,
    ) -> Result<TransactionStep, TransactionError> {
        self.check(id, request)?;
        self.check_not_evicted(id, request, now)?;
        let transition = transitions::decide(self.get(id), request, Inputs { now, unused_id });
        // A marker that follows from a record in flight reaches the partition, too, which then
        // knows that this response is stale.
        let is_enlisted = matches!(
            request,
            TransactionRequest::Enlist { .. } | TransactionRequest::Verify { .. }
        ) && matches!(transition, Ok(Transition::None(_)));
        if !is_enlisted && !self.is_idle(id) {
            self.note_wanted(id, request);
            return Ok(TransactionStep::Wait);
        }
        let transition = transition?;
        if let Transition::To(next) = &transition {
            self.check_room(id, request, next)?;
        }
        let step = self.begin(id, transition);
        if let (TransactionRequest::Init { user, .. }, TransactionStep::Write { .. }) = (request, &step) {
            self.update(id, |entry| entry.user = Some(Arc::clone(user)));
        }
        Ok(step)
    }

    /// When the first id is [`due`](Self::due).
    #[must_use]
    pub fn next_deadline(&self) -> Option<i64> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// The ids whose transaction has timed out, that expire, or whose `Complete` is to be written.
    pub fn due(&self, now: i64) -> impl Iterator<Item = &str> {
        let due = self.deadlines.iter().take_while(move |(deadline, _)| *deadline <= now);
        due.map(|(_, id)| &**id)
    }

    /// Handles the deadline of an id. `None` if the deadline is no longer due.
    pub fn handle_due(&mut self, id: &str, unused_id: Option<ProducerId>, now: i64) -> Option<TransactionStep> {
        let entry = self.entries.get(id)?;
        let current = entry.current.as_ref()?;
        entry.deadline(&self.config).filter(|deadline| *deadline <= now)?;
        Some(match transitions::timed_out(current, Inputs { now, unused_id }) {
            Some(abort) => self.begin(id, abort),
            None => {
                let next = entry.has_unwritten_complete.then(|| current.clone());
                self.write(id, next, None)
            }
        })
    }

    /// The record of a [`TransactionStep::Write`] is committed.
    pub fn written(&mut self, id: &str) {
        let mut ended = None;
        self.update(id, |entry| {
            let Some(next) = entry.writing.take() else { return };
            if let (Some(before), Some(next)) = (&entry.current, &next)
                && let (Ongoing, Prepare(outcome)) = (before.state, next.state)
            {
                ended = Some((outcome, next.updated_ms >= before.times_out_ms()));
            }
            (entry.current, entry.has_unwritten_complete) = (next.map(|next| *next), false);
        });
        let totals = &mut self.accounts.borrow_mut().totals;
        match ended {
            Some((Outcome::Commit, _)) => totals.commits += 1,
            Some((Outcome::Abort, has_timed_out)) => {
                totals.aborts += 1;
                totals.timeouts += u64::from(has_timed_out);
            }
            None => (),
        }
    }

    /// The record of a [`TransactionStep::Write`] was not committed in time. It may still be committed, which
    /// is safe: no response or marker depends on it, and the id's next record replaces it.
    pub fn not_written(&mut self, id: &str) {
        self.update(id, |entry| entry.writing = None);
    }

    /// All markers of the id's transaction are committed.
    pub fn marked(&mut self, id: &str, now: i64) {
        self.update(id, |entry| {
            if let Some(current) = &mut entry.current
                && let Prepare(outcome) = current.state
            {
                let completed = transitions::completed(current, outcome, now);
                transitions::assert_allowed(id, Some(current), Some(&completed));
                *current = completed;
                entry.has_unwritten_complete = true;
            }
        });
    }

    fn check(&self, id: &str, request: &TransactionRequest) -> Result<(), TransactionError> {
        let max_ms = self.config.timeout_max_ms;
        match request {
            _ if id.is_empty() => Err(TransactionError::EmptyId),
            TransactionRequest::Init { timeout_ms, .. } if !(1..=max_ms).contains(timeout_ms) => {
                Err(TransactionError::InvalidTimeout { max_ms })
            }
            _ => Ok(()),
        }
    }

    fn check_room(&self, id: &str, request: &TransactionRequest, next: &Transaction) -> Result<(), TransactionError> {
        let has_room = match (request, self.entries.get(id)) {
            (TransactionRequest::Init { user, .. }, None) => self.has_room_for_id(id, user),
            (TransactionRequest::Enlist { .. }, Some(entry)) => {
                let before = entry.current.as_ref().map_or(0, |t| t.partitions.memory_bytes());
                let after = next.partitions.memory_bytes();
                after <= ADMITTED_PARTITION_BYTES
                    || self
                        .accounts
                        .borrow()
                        .has_room_for_partitions(&entry.user, after - before)
            }
            _ => true,
        };
        has_room.then_some(()).ok_or(TransactionError::NoRoom)
    }

    /// Whether there is memory for a new id of `user`.
    #[must_use]
    pub fn has_room_for_id(&self, id: &str, user: &Arc<str>) -> bool {
        self.accounts
            .borrow()
            .has_room_for_id(&Some(Arc::clone(user)), ENTRY_BYTES + id.len())
    }

    fn note_wanted(&mut self, id: &str, request: &TransactionRequest) {
        if let TransactionRequest::Enlist {
            producer, partitions, ..
        } = request
            && let Some(entry) = self.entries.get(id)
            && entry.current.as_ref().map(Transaction::next_producer) == Some(*producer)
            && entry.wanted.count() < PARTITIONS_MAX
            && self
                .accounts
                .borrow()
                .has_room_for_partitions(&entry.user, partitions.memory_bytes())
        {
            self.update(id, |entry| entry.wanted.extend(partitions));
        }
    }

    fn begin(&mut self, id: &str, transition: Transition) -> TransactionStep {
        match transition {
            Transition::None(producer) => TransactionStep::Respond(producer),
            Transition::Wait => TransactionStep::Wait,
            Transition::NeedsProducerId => TransactionStep::NeedsProducerId,
            Transition::Fence(next) => self.write(id, Some(next), None),
            Transition::To(next) => {
                let then = Some(next.next_producer());
                self.write(id, Some(next), then)
            }
        }
    }

    fn write(&mut self, id: &str, mut next: Option<Transaction>, then: Option<Producer>) -> TransactionStep {
        let mut wanted = Partitions::default();
        self.update(id, |entry| wanted = std::mem::take(&mut entry.wanted));
        // A partition that is left out here is added, or refused, when its request is handled
        // again.
        if let Some(next) = next.as_mut().filter(|next| next.state == Ongoing)
            && next.partitions.count() + wanted.count() <= PARTITIONS_MAX
        {
            next.partitions.extend(&wanted);
        }
        let value = next.as_ref().map(records::value);
        self.set_in_flight(id, next);
        TransactionStep::Write { value, then }
    }

    /// Notes the state in the record that the driver appends next; `None` removes the id.
    fn set_in_flight(&mut self, id: &str, next: Option<Transaction>) {
        self.update(id, |entry| {
            assert!(
                entry.is_idle(),
                "{id:?} gets a record while it waits: it is {:?}, with {:?} in flight",
                entry.current,
                entry.writing
            );
            transitions::assert_allowed(id, entry.current.as_ref(), next.as_ref());
            entry.writing = Some(next.map(Box::new));
        });
    }

    /// Changes an entry, and keeps its deadline and charge in step. One without a state is removed.
    fn update(&mut self, id: &str, change: impl FnOnce(&mut TransactionSlot)) {
        let (id, mut entry, before) = match self.entries.remove_entry(id) {
            Some((id, entry)) => {
                let charge = entry.charge(&id, &self.config);
                (id, entry, charge)
            }
            None => (id.into(), TransactionSlot::default(), Charge::default()),
        };
        if let Some(deadline) = entry.deadline(&self.config) {
            let was_listed = self.deadlines.remove(&(deadline, Rc::clone(&id)));
            assert!(was_listed, "the deadline {deadline} of {id:?} is not listed");
        }
        let state = |entry: &TransactionSlot| entry.current.as_ref().map(|t| t.state);
        let had_ended = matches!(state(&entry), Some(Prepare(_) | Complete(_)));
        change(&mut entry);
        entry.is_reused |= had_ended && state(&entry) == Some(Ongoing);
        if entry.current.is_none() && entry.writing.is_none() {
            return self.accounts.borrow_mut().replace(&before, &Charge::default());
        }
        self.accounts
            .borrow_mut()
            .replace(&before, &entry.charge(&id, &self.config));
        if let Some(deadline) = entry.deadline(&self.config) {
            self.deadlines.insert((deadline, Rc::clone(&id)));
        }
        self.entries.insert(id, entry);
    }
}
