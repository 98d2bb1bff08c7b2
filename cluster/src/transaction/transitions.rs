//! What each request does to the state of one transactional id.
//!
//! ```text
//! Empty ──▶ Ongoing ──▶ Prepare(outcome) ──markers──▶ Complete(outcome) ──▶ Ongoing, Empty
//! ```
//! Under version 2 of the protocol an abort also leads from `Empty` and `Complete` to `Prepare`,
//! since the client cannot know whether one of its batches has opened a transaction.

use std::sync::Arc;

use millrace_engine::{ProducerId, kafka_batch::Outcome};

use super::{
    Partitions, Producer, Transaction, TransactionError,
    TransactionState::{Complete, Empty, Ongoing, Prepare},
};

/// Most partitions of one transaction. Its record is written whole whenever some are added.
pub const PARTITIONS_MAX: usize = 100_000;

/// The last epoch that a client is given. One more is left for the markers that fence it.
const EPOCH_MAX: i16 = i16::MAX - 1;

/// Settings of the coordinator.
#[derive(Clone, Copy, Debug)]
pub struct TransactionConfig {
    /// `transaction.max.timeout.ms`.
    pub timeout_max_ms: i32,
    /// `transactional.id.expiration.ms`.
    pub expiration_ms: i64,
    /// Memory of the ids of a coordinator and its siblings.
    pub memory_max_bytes: usize,
}

/// A request about one transactional id.
#[derive(Clone, Debug)]
pub enum TransactionRequest {
    /// InitProducerId: fences earlier producers, and aborts their transaction.
    Init {
        /// `transaction.timeout.ms`.
        timeout_ms: i32,
        /// The client's current producer, if it only wants a new epoch (KIP-360).
        expected: Option<Producer>,
        /// The user whose memory a new id counts towards.
        user: Arc<str>,
    },
    /// Adds partitions to the transaction, and opens it if need be.
    Enlist {
        /// The producer that sends the request.
        producer: Producer,
        /// The partitions that the producer writes to.
        partitions: Partitions,
        /// Whether the client uses version 2 of the protocol.
        bumps_epoch: bool,
    },
    /// Checks that the open transaction has these partitions (KIP-890).
    Verify {
        /// The producer of the batch.
        producer: Producer,
        /// The partitions that the producer writes to.
        partitions: Partitions,
    },
    /// EndTxn.
    End {
        /// The producer that sends the request.
        producer: Producer,
        /// Commit or abort.
        outcome: Outcome,
        /// Whether the client uses version 2 of the protocol.
        bumps_epoch: bool,
    },
}

/// The result of deciding a request.
#[derive(Debug)]
pub(super) enum Transition {
    /// The request has already taken effect, and the client continues as this producer.
    None(Producer),
    /// The request succeeds once this state is committed.
    To(Transaction),
    /// This state aborts the open transaction, and the request is then decided again.
    Fence(Transaction),
    /// The markers of the previous transaction have to be written first.
    Wait,
    /// The request needs an unused producer id.
    NeedsProducerId,
}

/// What a transition depends on, beside the state and the request.
#[derive(Clone, Copy)]
pub(super) struct Inputs {
    pub(super) now: i64,
    /// A producer id that nobody has used.
    pub(super) unused_id: Option<ProducerId>,
}

/// Decides a request. `current` is `None` for an unknown transactional id.
pub(super) fn decide(
    current: Option<&Transaction>,
    request: &TransactionRequest,
    inputs: Inputs,
) -> Result<Transition, TransactionError> {
    let Some(current) = current else {
        return match request {
            TransactionRequest::Init {
                timeout_ms, expected, ..
            } => Ok(initialized(inputs.first_producer(), *expected, *timeout_ms, inputs)),
            _ => Err(TransactionError::UnknownProducer),
        };
    };
    if let Prepare(_) = current.state {
        return Ok(Transition::Wait);
    }
    if let Some(abort) = timed_out(current, inputs) {
        return Ok(abort);
    }
    match request {
        TransactionRequest::Init {
            timeout_ms, expected, ..
        } => init(current, *timeout_ms, *expected, inputs),
        TransactionRequest::Enlist {
            producer,
            partitions,
            bumps_epoch,
        } => enlist(current, *producer, partitions, *bumps_epoch, inputs.now),
        TransactionRequest::Verify { producer, partitions } => {
            check_producer(current, *producer)?;
            match current.partitions.contains_all(partitions) {
                true => Ok(Transition::None(*producer)),
                false => Err(TransactionError::NotEnlisted),
            }
        }
        TransactionRequest::End {
            producer,
            outcome,
            bumps_epoch,
        } => end(current, *producer, *outcome, *bumps_epoch, inputs),
    }
}

/// Aborts a transaction that is open for too long. Its producer may take the new epoch (KIP-588).
pub(super) fn timed_out(current: &Transaction, inputs: Inputs) -> Option<Transition> {
    let is_due = current.state == Ongoing && inputs.now >= current.times_out_ms();
    is_due.then(|| fence(current, Some(current.producer), inputs))
}

/// The state after the markers of a transaction in `Prepare` are written.
pub(super) fn completed(current: &Transaction, outcome: Outcome, now: i64) -> Transaction {
    Transaction {
        producer: current.next_producer(),
        next_producer_id: None,
        state: Complete(outcome),
        partitions: Partitions::default(),
        updated_ms: now,
        ..*current
    }
}

/// Checks a change of an id's state against the diagram above. `None` is an unknown or removed id.
pub(super) fn assert_allowed(id: &str, before: Option<&Transaction>, after: Option<&Transaction>) {
    let is_in_diagram = match (before.map(|t| t.state), after.map(|t| t.state)) {
        (None, Some(Empty))
        | (Some(Empty | Complete(_)), None | Some(Empty | Ongoing | Prepare(Outcome::Abort)))
        | (Some(Ongoing), Some(Ongoing | Prepare(_))) => true,
        (Some(Prepare(decided) | Complete(decided)), Some(Complete(outcome))) => outcome == decided,
        _ => false,
    };
    assert!(is_in_diagram, "{id:?} goes from {before:?} to {after:?}");
    // A malformed state can only come from the log, and what follows from it is no bug of ours.
    let Some(after) = after.filter(|_| before.is_none_or(is_well_formed)) else {
        return;
    };
    assert!(
        is_well_formed(after),
        "{id:?} goes from {before:?} to the malformed {after:?}"
    );
    let Some(before) = before else { return };
    let (old, new) = (before.producer, after.producer);
    assert!(
        old.epoch >= EPOCH_MAX || new.id == old.id && new.epoch >= old.epoch,
        "{id:?} goes back from {old:?} to {new:?}"
    );
    debug_assert!(
        before.state != Ongoing || after.partitions.contains_all(&before.partitions),
        "{id:?} loses a partition between {before:?} and {after:?}"
    );
}

/// Whether the invariants of [`Transaction`] hold.
fn is_well_formed(transaction: &Transaction) -> bool {
    let is_exhausted = transaction.producer.epoch > EPOCH_MAX;
    transaction.next_producer_id.is_some() == is_exhausted
        && match transaction.state {
            Prepare(_) => true,
            Ongoing => !is_exhausted,
            Empty | Complete(_) => !is_exhausted && transaction.partitions.topics().len() == 0,
        }
}

impl Inputs {
    fn first_producer(self) -> Option<Producer> {
        self.unused_id.map(|id| Producer { id, epoch: 0 })
    }
}

fn check_producer(current: &Transaction, producer: Producer) -> Result<(), TransactionError> {
    if producer == current.producer {
        Ok(())
    } else if producer.id == current.producer.id || current.previous.is_some_and(|p| p.id == producer.id) {
        Err(TransactionError::Fenced)
    } else {
        Err(TransactionError::UnknownProducer)
    }
}

fn init(
    current: &Transaction,
    timeout_ms: i32,
    expected: Option<Producer>,
    inputs: Inputs,
) -> Result<Transition, TransactionError> {
    let is_retry = expected.is_some() && expected == current.previous;
    if !is_retry && expected.is_some_and(|expected| expected != current.producer) {
        return Err(TransactionError::Fenced);
    }
    if current.state == Ongoing {
        return Ok(fence(current, expected, inputs));
    }
    let Producer { id, epoch } = current.producer;
    let producer = match epoch {
        _ if is_retry => Some(current.producer),
        EPOCH_MAX.. => inputs.first_producer(),
        _ => Some(Producer { id, epoch: epoch + 1 }),
    };
    Ok(initialized(producer, expected, timeout_ms, inputs))
}

fn initialized(producer: Option<Producer>, previous: Option<Producer>, timeout_ms: i32, inputs: Inputs) -> Transition {
    producer.map_or(Transition::NeedsProducerId, |producer| {
        Transition::To(Transaction {
            producer,
            previous,
            next_producer_id: None,
            timeout_ms,
            state: Empty,
            partitions: Partitions::default(),
            started_ms: -1,
            updated_ms: inputs.now,
            bumps_epoch: false,
        })
    })
}

fn enlist(
    current: &Transaction,
    producer: Producer,
    added: &Partitions,
    bumps_epoch: bool,
    now: i64,
) -> Result<Transition, TransactionError> {
    check_producer(current, producer)?;
    let is_open = current.state == Ongoing;
    if is_open && current.partitions.contains_all(added) {
        return Ok(Transition::None(producer));
    }
    let mut partitions = current.partitions.clone();
    partitions.extend(added);
    if partitions.count() > PARTITIONS_MAX {
        return Err(TransactionError::TooManyPartitions);
    }
    Ok(Transition::To(Transaction {
        // The client has its new epoch, so whoever still uses the old one is a zombie.
        previous: None,
        state: Ongoing,
        partitions,
        started_ms: if is_open { current.started_ms } else { now },
        updated_ms: now,
        bumps_epoch,
        ..*current
    }))
}

fn end(
    current: &Transaction,
    producer: Producer,
    outcome: Outcome,
    bumps_epoch: bool,
    inputs: Inputs,
) -> Result<Transition, TransactionError> {
    // Under version 2 a retry has the previous epoch, and the current one ends the next
    // transaction.
    let may_be_retry = match bumps_epoch {
        true => current.previous == Some(producer),
        false => current.producer == producer,
    };
    if may_be_retry && let Complete(ended) = current.state {
        return match ended == outcome {
            true => Ok(Transition::None(current.producer)),
            false => Err(TransactionError::InvalidState),
        };
    }
    check_producer(current, producer)?;
    if current.state != Ongoing && !(bumps_epoch && outcome == Outcome::Abort) {
        return Err(TransactionError::InvalidState);
    }
    Ok(match bumps_epoch {
        true => prepared_with_new_epoch(current, outcome, Some(producer), inputs)
            .map_or(Transition::NeedsProducerId, Transition::To),
        false => Transition::To(prepared(current, outcome, inputs.now)),
    })
}

/// Aborts the open transaction under a new epoch. Only the producer `previous` may learn that
/// epoch.
fn fence(current: &Transaction, previous: Option<Producer>, inputs: Inputs) -> Transition {
    prepared_with_new_epoch(current, Outcome::Abort, previous, inputs)
        .map_or(Transition::NeedsProducerId, Transition::Fence)
}

fn prepared(current: &Transaction, outcome: Outcome, now: i64) -> Transaction {
    Transaction {
        state: Prepare(outcome),
        started_ms: if current.state == Ongoing {
            current.started_ms
        } else {
            now
        },
        updated_ms: now,
        bumps_epoch: false,
        ..current.clone()
    }
}

/// `None` if the epochs are used up and no producer id is given.
fn prepared_with_new_epoch(
    current: &Transaction,
    outcome: Outcome,
    previous: Option<Producer>,
    inputs: Inputs,
) -> Option<Transaction> {
    let Producer { id, epoch } = current.producer;
    let next_producer_id = match epoch {
        EPOCH_MAX.. => Some(inputs.unused_id?),
        _ => None,
    };
    let epoch = epoch.saturating_add(1);
    Some(Transaction {
        producer: Producer { id, epoch },
        previous,
        next_producer_id,
        bumps_epoch: true,
        ..prepared(current, outcome, inputs.now)
    })
}
