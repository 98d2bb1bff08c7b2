//! The controller: `(image, request) → (records, response)`. It changes nothing: records are
//! committed to the metadata log, and make the next image.
//!
//! [`topics`] and [`configs`] are created and altered, [`access`] has users and ACLs, and
//! [`reassign`] exchanges replicas. [`brokers`] are registered
//! and fenced, upon which [`leadership`] chooses leaders and the ISR; [`failed_replicas`] are led by
//! others and filled again. [`cluster_defaults`] apply to all topics at once. [`members`] says who
//! is in the metadata quorum, and [`size`] limits one change. Brokers with [`slow_disks`] hand over.
//! [`deletions`] of records and [`unproven`] elections are decided here too. [`rules`] bound the topics of a prefix.

pub mod access;
pub mod added_partitions;
pub mod balancer;
pub mod brokers;
pub mod cluster_defaults;
pub mod configs;
pub mod delegation;
pub mod deletions;
pub mod failed_replicas;
pub mod fixed_placement;
pub mod held_names;
pub mod history;
pub mod leadership;
pub mod load;
pub mod members;
pub mod reassign;
pub mod registry_topic;
pub mod rules;
pub mod safe_defaults;
pub mod size;
pub mod slow_disks;
pub mod topics;
pub mod unproven;
pub mod voters;
pub mod yielding;

use thiserror::Error;

use crate::metadata::NodeId;

/// Why a request changes nothing. One table maps these to Kafka's codes.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum ControllerError {
    /// A name that no topic may have.
    #[error("topic name {name:?} is invalid: {reason}")]
    InvalidTopic {
        /// As given.
        name: String,
        /// Which rule it breaks.
        reason: String,
    },
    /// The name is taken.
    #[error("topic '{name}' already exists")]
    TopicExists {
        /// The name.
        name: String,
    },
    /// No such topic.
    #[error("this server does not host this topic-partition")]
    UnknownTopic,
    /// No such topic id.
    #[error("this server does not host this topic id")]
    UnknownTopicId,
    /// A partition count that cannot be.
    #[error("{reason}")]
    InvalidPartitions {
        /// Why.
        reason: String,
    },
    /// More replicas than brokers, or none.
    #[error("{reason}")]
    InvalidReplicationFactor {
        /// Why.
        reason: String,
    },
    /// A manual assignment that cannot be.
    #[error("{reason}")]
    InvalidReplicaAssignment {
        /// Why.
        reason: String,
    },
    /// A configuration that is unknown, malformed, or not acted on in a way that would matter.
    #[error("{reason}")]
    InvalidConfig {
        /// Why, and what to do.
        reason: String,
    },
    /// The request contradicts itself.
    #[error("{reason}")]
    InvalidRequest {
        /// Why.
        reason: String,
    },
    /// The id is taken by a broker that answers.
    #[error("{reason}")]
    DuplicateBroker {
        /// By which.
        reason: String,
    },
    /// No such broker.
    #[error("broker {node} is not known here")]
    UnknownBroker {
        /// Its id.
        node: NodeId,
    },
    /// No such voter.
    #[error("{reason}")]
    UnknownVoter {
        /// What there is.
        reason: String,
    },
    /// Nothing is being exchanged.
    #[error("no reassignment of this partition is in progress")]
    NoReassignment,
    /// A feature level that cannot be.
    #[error("{reason}")]
    InvalidFeature {
        /// Why.
        reason: String,
    },
    /// A credential that is not safe, or of nobody.
    #[error("{reason}")]
    UnacceptableCredential {
        /// What is wrong with it.
        reason: String,
    },
    /// The user has no such credential.
    #[error("Attempt to delete a user credential that does not exist")]
    UnknownCredential,
    /// A build that does not know what it would have to.
    #[error("{reason}")]
    UnsupportedVersion {
        /// Which.
        reason: String,
    },
    /// A limit of the broker.
    #[error("{reason}")]
    PolicyViolation {
        /// Which.
        reason: String,
    },
}

/// Partitions of all topics together that one cluster takes.
pub const PARTITIONS_MAX: usize = 200_000;
