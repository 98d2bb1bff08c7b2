//! Calls between a partition's leader and a transaction's coordinator. Both calls are safe to
//! repeat.

use millrace_engine::{
    PartitionKey,
    kafka_batch::{Marker, Outcome},
};
use rkyv::{Archive, Deserialize, Serialize};
use uuid::Uuid;

use super::{Partitions, Producer, TransactionError, TransactionRequest};

/// A leader asks the coordinator whether it may append a producer's batches.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Enlist {
    /// The transactional id of the Produce or TxnOffsetCommit request.
    pub transactional_id: String,
    /// The producer of the batch.
    pub producer: Producer,
    /// Name of the topic.
    pub topic: String,
    /// Id of the topic.
    pub topic_id: [u8; 16],
    /// Index of the partition.
    pub partition: u32,
    /// The coordinator adds the partition (version 2), or else checks that the client has.
    pub adds: bool,
}

/// The response to [`Enlist`].
pub type Enlisted = Result<(), TransactionError>;

impl Enlist {
    /// The request that the coordinator handles for this call.
    #[must_use]
    pub fn request(&self) -> TransactionRequest {
        let (producer, mut partitions) = (self.producer, Partitions::default());
        let (topic, partition) = (Uuid::from_bytes(self.topic_id), self.partition);
        partitions.insert(&self.topic, PartitionKey { topic, partition });
        match self.adds {
            true => TransactionRequest::Enlist {
                producer,
                partitions,
                bumps_epoch: true,
            },
            false => TransactionRequest::Verify { producer, partitions },
        }
    }
}

/// The coordinator's request that a leader append a [`Marker`].
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct Mark {
    producer: Producer,
    coordinator_epoch: i32,
    commits: bool,
    bumps_epoch: bool,
}

/// The response to [`Mark`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum Marked {
    /// The marker is committed.
    Written,
    /// The partition knows a later epoch of the producer, so the transaction is not open there.
    Superseded,
    /// The marker has to be sent again. The text says why, for the coordinator's log.
    Failed(String),
}

impl From<Marker> for Mark {
    fn from(marker: Marker) -> Self {
        Self {
            producer: Producer {
                id: marker.producer_id,
                epoch: marker.producer_epoch,
            },
            coordinator_epoch: marker.coordinator_epoch,
            commits: marker.outcome == Outcome::Commit,
            bumps_epoch: marker.bumps_epoch,
        }
    }
}

impl From<Mark> for Marker {
    fn from(mark: Mark) -> Self {
        Self {
            producer_id: mark.producer.id,
            producer_epoch: mark.producer.epoch,
            coordinator_epoch: mark.coordinator_epoch,
            outcome: if mark.commits { Outcome::Commit } else { Outcome::Abort },
            bumps_epoch: mark.bumps_epoch,
        }
    }
}
