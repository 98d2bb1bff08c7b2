//! The share partitions of one partition of `__share_group_state`.
//!
//! # Invariants
//!
//! - Writes commute: the start offset only grows, and each offset keeps its furthest state. So a
//!   late or repeated call cannot bring back an acknowledged record.
//! - A state epoch is the end offset of the coordinator's log when the state was created or reset,
//!   modulo 2³¹. So a deletion does not bring an earlier epoch back.
//! - A reset or deletion names the state epoch that it replaces, so a late call cannot replace a
//!   newer state.
//! - One record holds a share partition's whole state, so a snapshot may end at any batch.

use std::{cell::Cell, collections::BTreeMap, rc::Rc};

use millrace_engine::{Offset, PartitionKey, sync::Usage};
use uuid::Uuid;

use super::{
    BATCHES_MAX, LARGE_BATCHES_MAX, ShareKey, StateBatch, StateError, StoredState, Summary, Update,
    batches::{self, Merged, StateBatches},
    calls::{Answer, Operation},
    large_calls::used_percent,
    records::{Fields, GROUP_BYTES_MAX, StateChange},
};

/// Memory of a state without its group's id and its batches: its entry in a half-full tree.
const STATE_BYTES: usize = 192;

struct PartitionState {
    state_epoch: i32,
    leader_epoch: i32,
    start_offset: Option<i64>,
    batches: StateBatches,
    created_ms: i64,
}

/// What the driver does next for an operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum OperationStep {
    /// Sends this response. No record is needed.
    Respond(Answer),
    /// Commits a record with this change.
    Write(StateChange),
}

/// The committed states of one partition of `__share_group_state`.
///
/// Call order for an operation: [`decide`](Self::decide); once its record is committed,
/// [`apply`](Self::apply) in the order of the log, and then [`answer`](Self::answer). Any number of
/// operations may be between these steps, but [exclusive](Operation::is_exclusive) ones only if
/// they were decided together. Loading is `apply` for each record.
pub struct Coordinator {
    states: BTreeMap<ShareKey, PartitionState>,
    /// Memory of the states of this coordinator and its siblings.
    bytes: Rc<Cell<usize>>,
    /// The part of `bytes` that batches take.
    batch_bytes: Rc<Cell<usize>>,
    bytes_max: Rc<Cell<usize>>,
}

fn bytes_of(key: &ShareKey, batch_count: usize) -> usize {
    STATE_BYTES + key.group.len() + batch_count * size_of::<StateBatch>()
}

/// The count as a record holds it.
fn recorded_count(complete_count: i64) -> i32 {
    i32::try_from(complete_count).unwrap_or(i32::MAX)
}

impl PartitionState {
    /// The batches after an update.
    fn merged(&self, start_offset: Option<i64>, batches: &[StateBatch]) -> Merged {
        self.batches
            .merged(batches, self.start_offset.max(start_offset).unwrap_or(0))
    }

    fn summary(&self) -> Summary {
        Summary {
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: self.start_offset,
            delivery_complete_count: self.batches.complete_count(),
        }
    }
}

impl Coordinator {
    /// A coordinator without states, which may take `bytes_max` together with its siblings. New
    /// states get only half of that, so that those in use can still grow.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self {
            states: BTreeMap::new(),
            bytes: Rc::default(),
            batch_bytes: Rc::default(),
            bytes_max: Rc::new(Cell::new(bytes_max)),
        }
    }

    /// A coordinator without states that shares this one's memory.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self {
            states: BTreeMap::new(),
            bytes: Rc::clone(&self.bytes),
            batch_bytes: Rc::clone(&self.batch_bytes),
            bytes_max: Rc::clone(&self.bytes_max),
        }
    }

    /// Memory of the states of all siblings.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Replaces the memory that all siblings may take.
    pub fn set_bytes_max(&self, bytes_max: usize) {
        self.bytes_max.set(bytes_max);
    }

    /// Memory of the states of all siblings, and the amount of it from which new states are refused. Batches may take
    /// 3/8 of the memory before they count, so that the waiting records of some groups keep no other group out.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let uncounted = self.batch_bytes.get().min(self.bytes_max.get() / 8 * 3);
        Usage {
            used: (self.bytes() - uncounted) as u64,
            limit: self.bytes_max.get() as u64 / 2,
        }
    }

    /// For [`LargeAnswer::Written`](super::large_calls::LargeAnswer::Written).
    #[must_use]
    pub fn memory_percent(&self) -> u8 {
        let used = self.bytes() as u64;
        used_percent(Usage { used, ..self.usage() })
    }

    /// Drops all states.
    pub fn clear(&mut self) {
        let states = std::mem::take(&mut self.states);
        let freed: usize = states
            .iter()
            .map(|(key, state)| bytes_of(key, state.batches.len()))
            .sum();
        self.bytes.set(self.bytes.get() - freed);
        let batch_count: usize = states.values().map(|state| state.batches.len()).sum();
        self.batch_bytes
            .update(|bytes| bytes - batch_count * size_of::<StateBatch>());
    }

    /// Decides on an operation. `log_end` is that of the coordinator's own log, and `now_ms` the
    /// wall clock.
    ///
    /// # Errors
    /// The operation is malformed or fenced, its state is not initialized, or the coordinator has
    /// no memory for the change.
    pub fn decide(
        &self,
        key: &ShareKey,
        operation: &Operation,
        log_end: Offset,
        now_ms: i64,
    ) -> Result<OperationStep, StateError> {
        if !(1..=GROUP_BYTES_MAX).contains(&key.group.len()) {
            return Err(StateError::invalid("a group's id has 1 to 32,767 bytes"));
        }
        let current = self.states.get(key).map(|state| state.state_epoch);
        let change = match *operation {
            Operation::Read { leader_epoch } => self.fence(key, leader_epoch)?,
            Operation::Write(ref update) => Some(self.update(key, update)?),
            Operation::Summarize => None,
            Operation::Initialize { .. } if current.is_some() => None,
            Operation::Initialize { start_offset } => Some(self.replacement(key, start_offset, log_end, now_ms)?),
            Operation::Delete { .. } if current.is_none() => None,
            Operation::Reset { state_epoch, .. } | Operation::Delete { state_epoch } if state_epoch != current => {
                return Err(StateError::FencedStateEpoch);
            }
            Operation::Reset { start_offset, .. } => {
                Some(self.replacement(key, Some(start_offset), log_end, now_ms)?)
            }
            Operation::Delete { .. } => Some(StateChange::Removal),
        };
        match change {
            Some(change) => Ok(OperationStep::Write(change)),
            None => self.answer(key, operation).map(OperationStep::Respond),
        }
    }

    /// The response to an operation whose record has been applied. A read or write is checked
    /// again: a reset or a new leader's read may have been committed just before it.
    ///
    /// # Errors
    /// The state was reset or deleted, or a later leader has read it.
    pub fn answer(&self, key: &ShareKey, operation: &Operation) -> Result<Answer, StateError> {
        match operation {
            Operation::Read { leader_epoch } => self.read_from(key, *leader_epoch, 0).map(Answer::Stored),
            Operation::Write(update) => self.state_of(key, update).map(|_| Answer::Done),
            Operation::Summarize => Ok(Answer::Summary(self.states.get(key).map(PartitionState::summary))),
            Operation::Initialize { .. } | Operation::Reset { .. } | Operation::Delete { .. } => Ok(Answer::Done),
        }
    }

    /// The state with up to [`BATCHES_MAX`] batches that have offsets from `offset` on, for a leader whose read has
    /// fenced the earlier ones.
    ///
    /// # Errors
    /// The state was reset or deleted, or a later leader has read it.
    pub fn read_from(&self, key: &ShareKey, leader_epoch: i32, offset: i64) -> Result<StoredState, StateError> {
        let state = self.state_for(key, leader_epoch)?;
        if state.leader_epoch != leader_epoch {
            return Err(StateError::unavailable("the state was reset while it was read"));
        }
        Ok(StoredState {
            state_epoch: state.state_epoch,
            start_offset: state.start_offset,
            batches: state.batches.from(offset).take(BATCHES_MAX).collect(),
        })
    }

    /// The state, unless the leader of this epoch is fenced.
    fn state_for(&self, key: &ShareKey, leader_epoch: i32) -> Result<&PartitionState, StateError> {
        match self.states.get(key) {
            None => Err(StateError::NotInitialized),
            Some(state) if state.leader_epoch > leader_epoch => Err(StateError::FencedLeaderEpoch),
            Some(state) => Ok(state),
        }
    }

    /// The state that an update is meant for.
    fn state_of(&self, key: &ShareKey, update: &Update) -> Result<&PartitionState, StateError> {
        let state = self.state_for(key, update.leader_epoch)?;
        (state.state_epoch == update.state_epoch)
            .then_some(state)
            .ok_or(StateError::FencedStateEpoch)
    }

    /// The record that fences earlier leaders, unless they are fenced already.
    fn fence(&self, key: &ShareKey, leader_epoch: i32) -> Result<Option<StateChange>, StateError> {
        let state = self.state_for(key, leader_epoch)?;
        Ok((state.leader_epoch < leader_epoch).then(|| {
            StateChange::Update(Fields {
                state_epoch: state.state_epoch,
                leader_epoch,
                start_offset: None,
                delivery_complete_count: recorded_count(state.batches.complete_count()),
                batches: Vec::new(),
            })
        }))
    }

    fn update(&self, key: &ShareKey, update: &Update) -> Result<StateChange, StateError> {
        if update.start_offset < 0 || update.batches.len() > BATCHES_MAX || !batches::are_valid(&update.batches) {
            let reason = format_args!("a write has at most {BATCHES_MAX} sorted batches, and no negative number");
            return Err(StateError::invalid(reason));
        }
        let state = self.state_of(key, update)?;
        let merged = state.merged(Some(update.start_offset), &update.batches);
        let growth = merged.len.saturating_sub(state.batches.len()) * size_of::<StateBatch>();
        if growth > 0 && (merged.len > LARGE_BATCHES_MAX || self.bytes() + growth > self.bytes_max.get()) {
            return Err(StateError::NoRoom);
        }
        Ok(StateChange::Update(Fields {
            state_epoch: update.state_epoch,
            leader_epoch: update.leader_epoch,
            start_offset: Some(update.start_offset),
            delivery_complete_count: recorded_count(merged.complete_count),
            batches: update.batches.clone(),
        }))
    }

    fn replacement(
        &self,
        key: &ShareKey,
        start_offset: Option<i64>,
        log_end: Offset,
        now_ms: i64,
    ) -> Result<StateChange, StateError> {
        if start_offset.is_some_and(|offset| offset < 0) {
            return Err(StateError::invalid("a start offset cannot be negative"));
        }
        let usage = self.usage();
        let leader_epoch = match self.states.get(key) {
            Some(state) => state.leader_epoch,
            None if usage.used + bytes_of(key, 0) as u64 > usage.limit => return Err(StateError::NoRoom),
            None => -1,
        };
        let fields = Fields {
            // Unlike a counter in the state, the log's end goes on after a deletion. So a leader
            // that has cached a deleted state cannot write to its successor.
            state_epoch: log_end.0 as i32 & i32::MAX,
            leader_epoch,
            start_offset,
            delivery_complete_count: if start_offset.is_some() { 0 } else { -1 },
            batches: Vec::new(),
        };
        Ok(StateChange::Snapshot {
            fields,
            created_ms: now_ms,
            written_ms: now_ms,
        })
    }

    /// Applies a committed record.
    pub fn apply(&mut self, key: &ShareKey, change: StateChange) {
        let charge = |state: Option<&PartitionState>| state.map_or(0, |state| bytes_of(key, state.batches.len()));
        let before = charge(self.states.get(key));
        let batch_charge =
            |state: Option<&PartitionState>| state.map_or(0, |state| state.batches.len() * size_of::<StateBatch>());
        let batches_before = batch_charge(self.states.get(key));
        match change {
            StateChange::Snapshot { fields, created_ms, .. } => {
                let state = PartitionState {
                    state_epoch: fields.state_epoch,
                    leader_epoch: fields.leader_epoch,
                    start_offset: fields.start_offset,
                    batches: StateBatches::new(fields.batches),
                    created_ms,
                };
                self.states.insert(key.clone(), state);
            }
            // An earlier leader's update counts, too. The record that fences that leader may have
            // failed and still be in the log, and the update was then confirmed.
            StateChange::Update(fields) => {
                if let Some(state) = (self.states.get_mut(key)).filter(|state| state.state_epoch == fields.state_epoch)
                {
                    let merged = state.merged(fields.start_offset, &fields.batches);
                    state.batches.apply(merged);
                    state.start_offset = state.start_offset.max(fields.start_offset);
                    state.leader_epoch = state.leader_epoch.max(fields.leader_epoch);
                }
            }
            StateChange::Removal => drop(self.states.remove(key)),
        }
        self.bytes.set(self.bytes.get() + charge(self.states.get(key)) - before);
        let batches_after = batch_charge(self.states.get(key));
        self.batch_bytes.update(|bytes| bytes + batches_after - batches_before);
    }

    /// The one record that restores a state, whatever the log has before it.
    #[must_use]
    pub fn snapshot(&self, key: &ShareKey, now_ms: i64) -> Option<StateChange> {
        let state = self.states.get(key)?;
        let fields = Fields {
            state_epoch: state.state_epoch,
            leader_epoch: state.leader_epoch,
            start_offset: state.start_offset,
            delivery_complete_count: state
                .start_offset
                .map_or(-1, |_| recorded_count(state.batches.complete_count())),
            batches: state.batches.from(0).collect(),
        };
        Some(StateChange::Snapshot {
            fields,
            created_ms: state.created_ms,
            written_ms: now_ms,
        })
    }

    /// All states.
    pub fn summaries(&self) -> impl Iterator<Item = (&ShareKey, Summary)> {
        self.states.iter().map(|(key, state)| (key, state.summary()))
    }

    /// The summary of one state, if it exists.
    #[must_use]
    pub fn summary_of(&self, key: &ShareKey) -> Option<Summary> {
        self.states.get(key).map(|state| state.summary())
    }

    /// The topics that have states, each once.
    pub fn topics(&self) -> impl Iterator<Item = Uuid> {
        let first_from = |topic| self.starting_at(topic).next().map(|(key, _)| key.partition.topic);
        let next = move |topic: &Uuid| first_from(Uuid::from_u128(topic.as_u128().checked_add(1)?));
        std::iter::successors(first_from(Uuid::nil()), next)
    }

    /// The states of a topic, with their state epochs.
    pub fn of_topic(&self, topic: Uuid) -> impl Iterator<Item = (&ShareKey, i32)> {
        let states = self.starting_at(topic).map(|(key, state)| (key, state.state_epoch));
        states.take_while(move |(key, _)| key.partition.topic == topic)
    }

    fn starting_at(&self, topic: Uuid) -> impl Iterator<Item = (&ShareKey, &PartitionState)> {
        self.states
            .range(ShareKey::new("", PartitionKey { topic, partition: 0 })..)
    }
}
