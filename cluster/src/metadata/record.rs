//! The metadata log's records.

// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

use millrace_engine::LeaderEpoch;
use rkyv::{
    Archive, Deserialize, Serialize,
    api::high::{HighDeserializer, HighSerializer, HighValidator},
    bytecheck::CheckBytes,
    rancor,
    ser::allocator::ArenaHandle,
    util::AlignedVec,
};
use thiserror::Error;

use super::node_id::{MinusOne, NodeId};
use crate::access::{
    acl::Acl,
    quota::{QuotaEntity, QuotaKey},
    scram::{ScramCredential, ScramMechanism},
};

/// The resource that a configuration entry belongs to.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ConfigResource {
    /// A topic, by name.
    Topic(String),
    /// A broker, by node id; `None` is the default of all.
    Broker(Option<NodeId>),
    /// A group, by id. It need not exist.
    Group(String),
}

/// How to reach one socket.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Address {
    /// Host name or IP address.
    pub host: String,
    /// TCP port, or UDP port for connections between nodes.
    pub port: u16,
}

/// Addresses of one listener of a broker.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ClientListener {
    /// Its name. Clients of a listener are told the addresses of that name.
    pub name: String,
    /// One for the broker, or one for each core.
    pub addresses: Vec<Address>,
}

/// A broker as it registers at every start.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Registration {
    /// Node id.
    pub node: NodeId,
    /// Random id of this start of the broker.
    pub incarnation: [u8; 16],
    /// Id of the data folder.
    pub directory: [u8; 16],
    /// Addresses for clients of the first listener: one for the broker, or one for each core.
    pub clients: Vec<Address>,
    /// Addresses for other nodes, one for each shard, in order.
    pub peers: Vec<Address>,
    /// `broker.rack`: where the broker is, for the placement of replicas and for KIP-392.
    pub rack: Option<String>,
    /// Its `min.insync.replicas`, for topics without a value of their own. The controller counts
    /// with it as the broker does when it leads. It is 0 if none is set, which older builds read as 1.
    pub min_insync: u32,
    /// Number of this start on the data folder. If the cluster knows a higher one, the folder is an
    /// old copy.
    pub start: u64,
    /// Lowest and highest feature level that the build supports.
    pub levels: (u16, u16),
}

#[cfg(test)]
impl Registration {
    /// The first start of a broker without listeners or a rack.
    pub(crate) fn for_test(node: NodeId) -> Self {
        Self {
            node,
            incarnation: [0; 16],
            directory: [0; 16],
            clients: Vec::new(),
            peers: Vec::new(),
            rack: None,
            min_insync: 1,
            start: 1,
            levels: (1, 1),
        }
    }
}

/// A partition's placement and leadership.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct PartitionImage {
    /// Node ids of the replicas, preferred leader first. During a reassignment the target replicas
    /// come first.
    pub replicas: Vec<NodeId>,
    /// Node ids of the in-sync replicas.
    pub isr: Vec<NodeId>,
    /// Eligible leader replicas (KIP-966). They left an ISR that was too small for the high
    /// watermark to move since, so they hold everything that was acknowledged.
    pub elr: Vec<NodeId>,
    /// Replicas that a reassignment adds (KIP-455).
    pub adding: Vec<NodeId>,
    /// Replicas that a reassignment removes once the added ones are in sync.
    pub removing: Vec<NodeId>,
    /// Node id of the leader, if there is one.
    #[rkyv(with = MinusOne)]
    pub leader: Option<NodeId>,
    /// Grows with every election.
    pub leader_epoch: LeaderEpoch,
    /// Grows with every change of the partition; guards proposals of ISRs (KIP-497).
    pub partition_epoch: i32,
}

impl PartitionImage {
    /// A new partition: all in sync, the first leads.
    #[must_use]
    pub fn new(replicas: Vec<NodeId>) -> Self {
        Self::new_among(replicas, |_| true)
    }

    /// A new partition: those in sync that take part, the first of them leads. The others join the
    /// ISR when they are back.
    #[must_use]
    pub fn new_among(replicas: Vec<NodeId>, is_active: impl Fn(NodeId) -> bool) -> Self {
        let isr: Vec<NodeId> = replicas.iter().copied().filter(|n| is_active(*n)).collect();
        Self {
            leader: isr.first().copied(),
            isr,
            replicas,
            ..Self::default()
        }
    }

    /// Whether a reassignment is in progress and its remaining replicas are in sync: all that are new,
    /// and `min_insync` of them if so many remain.
    pub(crate) fn is_reassignment_caught_up(&self, min_insync: usize) -> bool {
        if self.adding.is_empty() && self.removing.is_empty() {
            return false;
        }
        let stays = |n: &&NodeId| !self.removing.contains(n);
        let enough = min_insync.min(self.replicas.iter().filter(stays).count());
        self.isr.iter().filter(stays).count() >= enough
            && self.adding.iter().filter(stays).all(|n| self.isr.contains(n))
    }
}

/// A member of the metadata quorum: a voter, or a learner that only follows.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// Node id.
    pub node: NodeId,
    /// Id of its data folder. With another folder the node has forgotten its votes, and is another
    /// member.
    pub directory: [u8; 16],
    /// Number of data folders that the node had before this one.
    pub generation: u32,
    /// `HOST:PORT` at which other nodes reach its first shard; empty for a node that is alone.
    pub address: String,
    /// Whether it is to vote. A new member votes once it has caught up.
    pub voter: bool,
}

/// A change of the metadata. The records of one batch are applied together.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum MetadataRecord {
    /// Creates a topic.
    Topic {
        /// Topic id.
        id: [u8; 16],
        /// Topic name.
        name: String,
    },
    /// Creates a partition, or replaces its state.
    Partition {
        /// Topic id.
        topic: [u8; 16],
        /// Partition index.
        partition: u32,
        /// The new state.
        state: PartitionImage,
    },
    /// Deletes a topic with its partitions and configuration.
    RemoveTopic {
        /// Topic id.
        id: [u8; 16],
    },
    /// Sets a configuration entry, or removes it.
    Config {
        /// The topic, broker or group that the entry belongs to.
        resource: ConfigResource,
        /// Name of the setting.
        name: String,
        /// The new value; `None` removes the entry.
        value: Option<String>,
    },
    /// Sets the cluster id.
    Cluster {
        /// The cluster id that clients are told.
        id: String,
    },
    /// Registers a broker (KIP-631). The partitions that it leads get new leader epochs, because it
    /// may have lost batches that it appended under the old ones.
    Broker(Registration),
    /// Unregisters a broker and removes its configuration.
    RemoveBroker {
        /// Node id.
        node: NodeId,
    },
    /// Adds a member to the metadata quorum, or replaces its folder or address.
    Member(Member),
    /// Removes a member from the metadata quorum.
    RemoveMember {
        /// Node id.
        node: NodeId,
    },
    /// Sets the feature level, which only grows.
    FeatureLevel {
        /// Brokers may send and write whatever exists since this level.
        level: u16,
    },
    /// Fences a broker that does not answer or is stopping, until it registers again.
    Fence {
        /// Node id.
        node: NodeId,
    },
    /// Reserves producer ids.
    ProducerIds {
        /// All ids below it are reserved.
        next: i64,
    },
    /// Removes everything. The rest of the batch is a whole image.
    Snapshot,
    /// Adds an access control entry.
    Acl(Acl),
    /// Removes an access control entry.
    RemoveAcl(Acl),
    /// Sets what is kept of a user's password, or removes it.
    Credential {
        /// Name of the user.
        user: String,
        /// The mechanism that it is for.
        mechanism: ScramMechanism,
        /// The new one; `None` removes it.
        credential: Option<ScramCredential>,
    },
    /// Sets a quota, or removes it.
    Quota {
        /// Whom it is for.
        entity: QuotaEntity,
        /// What it limits.
        key: QuotaKey,
        /// In the unit of the key.
        limit: Option<u64>,
    },
    /// Sets the listeners of a broker, after its registration.
    Listeners {
        /// Node id.
        node: NodeId,
        /// All of them.
        listeners: Vec<ClientListener>,
    },
    /// Sets the secret that decoys for unknown users are made of.
    DecoySecret {
        /// Random bytes.
        secret: [u8; 32],
    },
}

/// An entry of the quorum's log: records, and the version of the image that they were decided on.
/// It takes effect only if the image still has that version when it is applied.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Proposal {
    /// [`Image::version`](super::Image::version) that it was decided on.
    pub base: u64,
    /// Node id of the proposer.
    pub by: NodeId,
    /// Random number by which the proposer recognises it.
    pub id: u64,
    /// The records, applied in order.
    pub records: Vec<MetadataRecord>,
}

/// A whole image as it is stored and sent.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Snapshot {
    /// [`Image::version`](super::Image::version) of the image.
    pub version: u64,
    /// Records that lead from an empty image to this one.
    pub records: Vec<MetadataRecord>,
}

/// Bytes of the quorum's log or of a message between nodes that do not decode.
#[derive(Debug, Error)]
#[error("it does not decode: {reason}")]
pub struct DecodeError {
    reason: String,
}

impl DecodeError {
    /// With a reason of one's own.
    #[must_use]
    pub fn new(reason: &str) -> Self {
        Self { reason: reason.into() }
    }
}

/// Bytes of a value.
#[must_use]
pub fn encode<T>(value: &T) -> Vec<u8>
where
    T: for<'a> Serialize<HighSerializer<AlignedVec, ArenaHandle<'a>, rancor::Error>>,
{
    rkyv::to_bytes::<rancor::Error>(value)
        .expect("serialising into memory does not fail")
        .to_vec()
}

/// Reads a value back.
///
/// # Errors
/// [`DecodeError`] for anything that is not its archive.
pub fn decode<T>(bytes: &[u8]) -> Result<T, DecodeError>
where
    T: Archive,
    T::Archived: for<'a> CheckBytes<HighValidator<'a, rancor::Error>> + Deserialize<T, HighDeserializer<rancor::Error>>,
{
    let mut aligned = AlignedVec::<16>::new();
    aligned.extend_from_slice(bytes);
    rkyv::from_bytes::<T, rancor::Error>(&aligned).map_err(|e| DecodeError { reason: e.to_string() })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [`PartitionImage`] with plain numbers.
    #[derive(Archive, Serialize, Deserialize)]
    struct Plain {
        replicas: Vec<i32>,
        isr: Vec<i32>,
        elr: Vec<i32>,
        adding: Vec<i32>,
        removing: Vec<i32>,
        leader: i32,
        leader_epoch: i32,
        partition_epoch: i32,
    }

    #[test]
    fn new_records_leave_the_layout_of_the_others_as_it_is() {
        // A record takes as much as the largest. For brokers of feature level 1 that is this one.
        let largest = size_of::<ArchivedRegistration>() + align_of::<ArchivedRegistration>();
        assert_eq!(size_of::<ArchivedMetadataRecord>(), largest);
    }

    #[test]
    fn ids_are_stored_as_plain_numbers_and_no_leader_as_minus_one() {
        for leader in [None, Some(NodeId(0)), Some(NodeId(2))] {
            let plain = Plain {
                replicas: vec![1, 2, 3],
                isr: vec![2],
                elr: vec![3, 1],
                adding: vec![1],
                removing: Vec::new(),
                leader: leader.map_or(-1, |node| node.0),
                leader_epoch: 5,
                partition_epoch: 8,
            };
            let image = PartitionImage {
                replicas: [1, 2, 3].map(NodeId).to_vec(),
                isr: vec![NodeId(2)],
                elr: [3, 1].map(NodeId).to_vec(),
                adding: vec![NodeId(1)],
                removing: Vec::new(),
                leader,
                leader_epoch: LeaderEpoch(5),
                partition_epoch: 8,
            };
            assert_eq!(encode(&image), encode(&plain));
            assert_eq!(
                decode::<PartitionImage>(&encode(&plain)).expect("the same layout"),
                image
            );
        }
    }
}
