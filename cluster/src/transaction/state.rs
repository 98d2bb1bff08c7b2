//! The state of one transactional id.

use std::collections::{BTreeMap, BTreeSet};

use millrace_engine::{
    LeaderEpoch, PartitionKey, ProducerEpoch, ProducerId,
    kafka_batch::{Marker, Outcome},
};
use rkyv::{Archive, Deserialize, Serialize};
use uuid::Uuid;

use crate::metadata::Image;

/// Memory of a topic in a transaction, without its name and partitions, bytes.
const TOPIC_BYTES: usize = 256;
/// Memory of a partition in a transaction, bytes.
const PARTITION_BYTES: usize = 16;
/// Memory of a partition's last unclean election, bytes. The nodes of a map may be half empty.
const ELECTION_BYTES: usize = 2 * size_of::<(PartitionKey, LeaderEpoch)>();

/// One instance of a producer.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct Producer {
    /// Producer id.
    pub id: ProducerId,
    /// Producer epoch. A higher epoch fences this instance.
    pub epoch: ProducerEpoch,
}

/// The state of an id's latest transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransactionState {
    /// The producer has not begun a transaction.
    Empty,
    /// The transaction is open.
    Ongoing,
    /// The outcome is decided, and the markers are being written.
    Prepare(Outcome),
    /// Every partition of the transaction has its marker.
    Complete(Outcome),
}

impl TransactionState {
    /// All states, in the order of their [codes](Self::code).
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::Prepare(Outcome::Commit),
        Self::Prepare(Outcome::Abort),
        Self::Complete(Outcome::Commit),
        Self::Complete(Outcome::Abort),
    ];

    /// Kafka's number of the state in the log.
    #[must_use]
    pub fn code(self) -> u8 {
        match self {
            Self::Empty => 0,
            Self::Ongoing => 1,
            Self::Prepare(Outcome::Commit) => 2,
            Self::Prepare(Outcome::Abort) => 3,
            Self::Complete(Outcome::Commit) => 4,
            Self::Complete(Outcome::Abort) => 5,
        }
    }

    /// Kafka's name of the state.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::Prepare(Outcome::Commit) => "PrepareCommit",
            Self::Prepare(Outcome::Abort) => "PrepareAbort",
            Self::Complete(Outcome::Commit) => "CompleteCommit",
            Self::Complete(Outcome::Abort) => "CompleteAbort",
        }
    }
}

/// The partitions of a transaction. Topics are told apart by id, so that one that is deleted and
/// created again is another topic.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Partitions {
    topics: BTreeMap<Uuid, (String, BTreeSet<u32>)>,
    /// Each partition's last unclean election before it was added, for the few that have had one.
    pub(super) unclean_elections: BTreeMap<PartitionKey, LeaderEpoch>,
}

impl Partitions {
    /// Adds a partition of the topic with this name.
    pub fn insert(&mut self, topic: &str, key: PartitionKey) {
        let new = || (topic.to_owned(), BTreeSet::new());
        self.topics.entry(key.topic).or_insert_with(new).1.insert(key.partition);
    }

    /// Id, name and partitions of each topic.
    pub fn topics(&self) -> impl ExactSizeIterator<Item = (Uuid, &str, &BTreeSet<u32>)> {
        self.topics
            .iter()
            .map(|(id, (name, indexes))| (*id, name.as_str(), indexes))
    }

    /// All partitions.
    pub fn keys(&self) -> impl Iterator<Item = PartitionKey> {
        self.topics()
            .flat_map(|(topic, _, indexes)| indexes.iter().map(move |&partition| PartitionKey { topic, partition }))
    }

    /// These partitions with their last unclean or unproven elections, to be added to a transaction.
    /// `None` if they have had none.
    #[must_use]
    pub fn with_unclean_elections(&self, image: &Image) -> Option<Self> {
        let last = |key: PartitionKey| Some((key, image.last_unproven_election(&key)?));
        let unclean_elections: BTreeMap<_, _> = self.keys().filter_map(last).collect();
        (!unclean_elections.is_empty()).then(|| Self {
            topics: self.topics.clone(),
            unclean_elections,
        })
    }

    /// A partition that has had such an election since it was added, and so may have lost
    /// records of the transaction.
    #[must_use]
    pub fn find_unclean(&self, image: &Image) -> Option<PartitionKey> {
        self.keys()
            .find(|key| image.last_unproven_election(key) > self.unclean_elections.get(key).copied())
    }

    pub(super) fn contains(&self, key: PartitionKey) -> bool {
        (self.topics.get(&key.topic)).is_some_and(|(_, indexes)| indexes.contains(&key.partition))
    }

    pub(super) fn contains_all(&self, others: &Self) -> bool {
        others.keys().all(|key| self.contains(key))
    }

    pub(super) fn extend(&mut self, others: &Self) {
        for (key, epoch) in &others.unclean_elections {
            // A partition that is added again may have lost records since the first time.
            if !self.contains(*key) {
                self.unclean_elections.insert(*key, *epoch);
            }
        }
        for (topic, name, indexes) in others.topics() {
            for &partition in indexes {
                self.insert(name, PartitionKey { topic, partition });
            }
        }
    }

    pub(super) fn count(&self) -> usize {
        self.topics().map(|(_, _, indexes)| indexes.len()).sum()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let names: usize = self.topics().map(|(_, name, _)| TOPIC_BYTES + name.len()).sum();
        names + self.count() * PARTITION_BYTES + self.unclean_elections.len() * ELECTION_BYTES
    }
}

/// The state of a transactional id, all of which is in each of its records.
///
/// Invariants: only `Ongoing` and `Prepare` have partitions. Only `Prepare` has a
/// `next_producer_id`, and it has one exactly if the epoch is `i16::MAX`, which no client is given.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transaction {
    /// The producer that may write. In `Prepare` it is the one that the markers name.
    pub producer: Producer,
    /// The producer before the last epoch bump, while the client may not know of the bump. Its
    /// EndTxn or InitProducerId is then a retry, and not the request of a zombie (KIP-360,
    /// KIP-588).
    pub previous: Option<Producer>,
    /// The id that replaces one whose epochs are used up, once the markers are written.
    pub next_producer_id: Option<ProducerId>,
    /// Time after which an open transaction is aborted.
    pub timeout_ms: i32,
    /// The state of the latest transaction.
    pub state: TransactionState,
    /// Partitions that get a marker.
    pub partitions: Partitions,
    /// When the latest transaction began, ms since 1970; -1 in `Empty`.
    pub started_ms: i64,
    /// When the state last changed, ms since 1970.
    pub updated_ms: i64,
    /// The transaction ends with a new epoch, as in version 2 of the protocol.
    pub bumps_epoch: bool,
}

impl Transaction {
    /// The marker that its partitions get, if it is in `Prepare`.
    #[must_use]
    pub fn marker(&self, coordinator_epoch: i32) -> Option<Marker> {
        let TransactionState::Prepare(outcome) = self.state else {
            return None;
        };
        Some(Marker {
            producer_id: self.producer.id,
            producer_epoch: self.producer.epoch,
            coordinator_epoch,
            outcome,
            bumps_epoch: self.bumps_epoch,
        })
    }

    /// The producer of the next transaction.
    pub(super) fn next_producer(&self) -> Producer {
        self.next_producer_id
            .map_or(self.producer, |id| Producer { id, epoch: 0 })
    }

    /// When an open transaction is aborted, ms since 1970.
    pub(super) fn times_out_ms(&self) -> i64 {
        self.started_ms.saturating_add(self.timeout_ms.into())
    }
}
