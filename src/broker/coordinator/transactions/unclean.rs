//! Keeps a transaction from committing if one of its partitions has had an unclean or unproven
//! election since it was added. Transactional batches are flushed, so no other election loses them.
//!
//! The transaction's record and the metadata both store the last such election, and a commit
//! compares them. So it does not matter which coordinator was running at the time. Its metadata must
//! be recent, which the promises of its own followers do not show.

use millrace_cluster::{
    metadata::Image,
    transaction::{Transaction, TransactionError, TransactionRequest, TransactionState},
};
use millrace_engine::{PartitionKey, host::Host, kafka_batch::Outcome};

use crate::shard::context::Context;

/// Adds each partition's last unclean election to a request that enlists partitions. `None` if the
/// request needs no change.
pub(super) fn with_elections(request: &TransactionRequest, image: &Image) -> Option<TransactionRequest> {
    let TransactionRequest::Enlist {
        producer,
        partitions,
        bumps_epoch,
    } = request
    else {
        return None;
    };
    Some(TransactionRequest::Enlist {
        producer: *producer,
        partitions: partitions.with_unclean_elections(image)?,
        bumps_epoch: *bumps_epoch,
    })
}

/// An abort that runs before a requested commit. The commit then fails as it does after a timeout.
pub(super) struct Abort {
    pub(super) request: TransactionRequest,
    partition: PartitionKey,
}

/// The abort that is due if `request` would commit a transaction that may have lost records.
///
/// # Errors
/// [`TransactionError::Loading`] while this node could have missed an election.
pub(super) fn abort(
    current: &Transaction,
    request: &TransactionRequest,
    context: &Context<impl Host>,
) -> Result<Option<Abort>, TransactionError> {
    let TransactionRequest::End { producer, outcome, .. } = *request else {
        return Ok(None);
    };
    if outcome != Outcome::Commit || current.state != TransactionState::Ongoing || current.producer != producer {
        return Ok(None);
    }
    let image = &context.view().image;
    if let Some(partition) = current.partitions.find_unclean(image) {
        // The producer needs a new epoch, because its sequence numbers may be ahead of the log.
        let request = TransactionRequest::End {
            producer,
            outcome: Outcome::Abort,
            bumps_epoch: true,
        };
        return Ok(Some(Abort { request, partition }));
    }
    // A replica with this node's metadata has not been elected by a later one.
    let is_known = |key: PartitionKey| {
        (image.partition(&key.topic, key.partition))
            .is_none_or(|partition| context.is_confirmed_by(&partition.replicas))
    };
    if context.has_lease() || current.partitions.keys().all(is_known) {
        Ok(None)
    } else {
        Err(TransactionError::Loading)
    }
}

impl Abort {
    pub(super) fn log(&self, id: &str) {
        tracing::warn!(
            transactional_id = ?id, partition = %self.partition,
            "aborted a transaction instead of committing it: this partition may have lost its records in an unclean \
             election, or in one without proof"
        );
    }
}
