//! The handshake between nodes: the first frames of every stream, and how a node with an empty data
//! folder joins or founds a cluster.
//!
//! Every value is an rkyv archive, validated when it is received.

// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

use millrace_engine::ShardId;
use rkyv::{Archive, Deserialize, Serialize};

use crate::metadata::NodeId;

/// Smallest and largest version of the protocol between nodes that this build speaks: those of the previous release and
/// of this one.
pub const VERSIONS: (u16, u16) = (6, 6);
/// The first release that speaks the smallest of [`VERSIONS`]. Older nodes are upgraded to it first.
pub const OLDEST_RELEASE: &str = "0.5";

/// What a stream is for.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum StreamKind {
    /// Messages of the metadata quorum, one way.
    Quorum,
    /// Requests of a leader and answers of a follower.
    Replica,
    /// One [`Introduction`], sent to a node with a new data folder. A node that names its cluster in
    /// [`Hello`] has lost only its metadata log. The node that asks first sends a frame of one byte: 1 if all its
    /// listeners require a login, and otherwise 0.
    Introduce,
    /// [Calls](crate::replica::call) to the leaders of partitions, and their replies.
    Calls,
}

/// The first frame of a stream: the sender, and the receiver that it means.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Hello {
    /// Smallest and largest protocol version that the sender speaks.
    pub versions: (u16, u16),
    /// The stream's purpose.
    pub kind: StreamKind,
    /// Cluster id; empty while the sender belongs to no cluster.
    pub cluster_id: String,
    /// Node id of the sender.
    pub node: NodeId,
    /// Id of its data folder.
    pub directory: [u8; 16],
    /// How often a broker was started on that folder.
    pub start: u64,
    /// Address at which other nodes reach the sender.
    pub address: String,
    /// Node id of the receiver.
    pub to_node: NodeId,
    /// Shard of the receiver.
    pub to_shard: ShardId,
}

/// The first frame in the other direction.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum HelloAnswer {
    /// The stream is accepted.
    Welcome {
        /// Protocol version of the stream.
        version: u16,
    },
    /// The stream is closed.
    Refused {
        /// For the sender's log.
        reason: String,
    },
    /// The stream is closed: the node was removed from the cluster.
    Removed,
    /// The stream is closed: the node has since joined the cluster with another data folder.
    Replaced,
    /// The stream is closed: the node has since registered with what its data folder lacks now.
    OldCopy,
}

/// What a node answers to one with a new data folder.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum Introduction {
    /// Its data folder is new, too.
    New {
        /// Id of its data folder.
        directory: [u8; 16],
        /// Address at which other nodes reach it.
        address: String,
        /// The nodes that it was told to found a cluster with, itself among them, in ascending
        /// order.
        founders: Vec<NodeId>,
    },
    /// It belongs to a cluster, and the new node is a member of that cluster now.
    Member {
        /// Cluster id.
        cluster_id: String,
        /// Generation of the new node's data folder.
        generation: u32,
        /// Nodes of the cluster and their addresses.
        members: Vec<(NodeId, String)>,
    },
    /// It belongs to a cluster that the new node cannot join now.
    NotNow {
        /// For the new node's log.
        reason: String,
    },
}

/// The largest version that is in both ranges.
#[must_use]
pub fn common_version(a: (u16, u16), b: (u16, u16)) -> Option<u16> {
    let version = a.1.min(b.1);
    (version >= a.0 && version >= b.0).then_some(version)
}

/// The answer of a node of `--peers` to one with a new data folder.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Heard {
    /// The node that answered.
    pub node: NodeId,
    /// Its answer.
    pub said: Introduction,
}

/// What a node with a new data folder does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Arrival {
    /// It is a member of a cluster now.
    Join {
        /// Cluster id.
        cluster_id: String,
        /// Generation of its data folder.
        generation: u32,
        /// Nodes of the cluster and their addresses.
        members: Vec<(NodeId, String)>,
    },
    /// It founds a cluster with these nodes: node id, id of the data folder, address.
    Found(Vec<(NodeId, [u8; 16], String)>),
    /// It asks again later, for the reason given.
    Wait(String),
}

/// Decides what node `me` with a new data folder does, by the answers of the nodes of `--peers`.
///
/// The node with the lowest id founds a cluster, and only once every founder has answered that its
/// folder is new: otherwise nodes whose disks were emptied could found a second cluster beside the
/// one that holds the data.
#[must_use]
pub fn arrive(me: NodeId, directory: [u8; 16], address: &str, founders: &[NodeId], heard: &[Heard]) -> Arrival {
    let mut not_now = None;
    let mut new = vec![(me, directory, address.to_owned())];
    for Heard { node, said } in heard {
        match said {
            Introduction::Member {
                cluster_id,
                generation,
                members,
            } => {
                return Arrival::Join {
                    cluster_id: cluster_id.clone(),
                    generation: *generation,
                    members: members.clone(),
                };
            }
            Introduction::NotNow { reason } => not_now = Some(format!("node {node}: {reason}")),
            Introduction::New { founders: theirs, .. } if theirs != founders => {
                not_now = Some(format!(
                    "node {node} is to found a cluster of nodes {theirs:?}, this one of {founders:?}: give all of them \
                     the same --peers"
                ));
            }
            Introduction::New { directory, address, .. } => new.push((*node, *directory, address.clone())),
        }
    }
    if let Some(reason) = not_now {
        return Arrival::Wait(reason);
    }
    let missing: Vec<String> = (founders.iter())
        .filter(|n| !new.iter().any(|(have, _, _)| have == *n))
        .map(NodeId::to_string)
        .collect();
    if !missing.is_empty() {
        return Arrival::Wait(format!(
            "a new cluster is founded once all nodes of --peers answer; not reached: {}",
            missing.join(", ")
        ));
    }
    if founders.iter().min() != Some(&me) {
        return Arrival::Wait("the node with the lowest id founds the cluster".into());
    }
    new.sort_unstable_by_key(|(node, _, _)| *node);
    Arrival::Found(new)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new(node: i32, founders: &[i32]) -> Heard {
        Heard {
            node: NodeId(node),
            said: Introduction::New {
                directory: [node as u8; 16],
                address: format!("h{node}:1"),
                founders: founders.iter().copied().map(NodeId).collect(),
            },
        }
    }

    #[test]
    fn versions_meet_or_do_not() {
        assert_eq!(common_version((1, 3), (2, 5)), Some(3));
        assert_eq!(common_version((1, 1), (2, 5)), None);
    }

    #[test]
    fn the_lowest_begins_a_cluster_once_all_are_there() {
        let all = [1, 2, 3];
        let founders = all.map(NodeId);
        let arrive = |me: i32, heard: &[Heard]| arrive(NodeId(me), [me as u8; 16], "h:1", &founders, heard);
        let Arrival::Wait(reason) = arrive(1, &[new(2, &all)]) else {
            panic!("node 3 was not heard of");
        };
        assert!(reason.ends_with("not reached: 3"), "{reason}");
        let Arrival::Found(members) = arrive(1, &[new(3, &all), new(2, &all)]) else {
            panic!("all are there");
        };
        assert_eq!(members.iter().map(|m| m.0).collect::<Vec<_>>(), founders);
        assert!(matches!(arrive(2, &[new(1, &all), new(3, &all)]), Arrival::Wait(_)));
        assert!(
            matches!(arrive(1, &[new(2, &[1, 2]), new(3, &all)]), Arrival::Wait(_)),
            "they disagree"
        );
    }

    #[test]
    fn where_there_is_a_cluster_none_is_begun() {
        let member = Heard {
            node: NodeId(3),
            said: Introduction::Member {
                cluster_id: "c".into(),
                generation: 7,
                members: Vec::new(),
            },
        };
        let joined = arrive(
            NodeId(1),
            [1; 16],
            "h:1",
            &[NodeId(1), NodeId(2), NodeId(3)],
            &[new(2, &[1, 2, 3]), member],
        );
        assert!(matches!(joined, Arrival::Join { generation: 7, .. }));
        let not_now = Heard {
            node: NodeId(3),
            said: Introduction::NotNow { reason: "x".into() },
        };
        let waits = arrive(
            NodeId(1),
            [1; 16],
            "h:1",
            &[NodeId(1), NodeId(2), NodeId(3)],
            &[new(2, &[1, 2, 3]), not_now],
        );
        assert!(matches!(waits, Arrival::Wait(_)));
    }
}
