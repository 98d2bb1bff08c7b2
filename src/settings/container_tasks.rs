//! What the variables of Kafka's images ask of a broker's start, beyond its settings. `container/` fills it in, and the
//! server acts on it.

use std::time::Duration;

use millrace_cluster::controller::topics::NewTopic;
use millrace_net::{certificates::KeyStore, text::Secret};

use super::users::ScramUsers;

/// A file in the data folder of a broker that has found its cluster in a [`Directory`]. It has the address at which the
/// cluster knows the broker, and is empty while that address changes.
pub const DISCOVERED: &str = "discovered";

#[derive(Clone, Default, Debug)]
pub struct ContainerTasks {
    pub users: ScramUsers,
    /// At most one, whom a new cluster stores if nothing else names a user.
    pub first_user: ScramUsers,
    /// Each start creates those that are missing.
    pub topics: Vec<NewTopic>,
    /// How a broker finds the others, if its settings do not name them.
    pub discovery: Option<Discovery>,
    /// The nodes make their certificates from it.
    pub shared_secret: Option<SharedSecret>,
    /// HOST:PORT on which a node that is only a controller introduces the brokers to each other.
    pub controller_listen: Option<String>,
}

#[derive(Clone, Debug)]
pub struct Discovery {
    pub directory: Directory,
    /// The value of `cluster.listen`.
    pub listen: String,
    /// HOST:PORT at which other nodes reach this one.
    pub address: String,
    pub standing: Standing,
    /// How long the directory may fail to answer.
    pub patience: Duration,
}

/// The place that all brokers of a file for Kafka know.
#[derive(Clone, Debug)]
pub enum Directory {
    /// The value of `zookeeper.connect`.
    ZooKeeper(String),
    /// The value of `controller.quorum.voters`, and HOST:PORT of the voter with the lowest id. That is `None` if
    /// the controllers' listener has TLS or logins: a list has neither, so the voters must be brokers. The only
    /// voter needs no list either.
    Controllers { voters: String, first: Option<String> },
}

/// What a broker's id and replication factors say about other brokers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Standing {
    /// It may be the only broker, and others cannot reach it or prove who they are. It uses the list only to find a
    /// second cluster.
    Alone,
    /// It may be the only broker, and its folder may have run alone.
    MayBeAlone,
    /// Another broker may run alone, so this one founds no cluster.
    Joins,
    /// Every broker asks the directory, so any of them may found the cluster.
    OneOfSeveral,
}

/// What all of Kafka's brokers have, and their clients lack.
#[derive(Clone, Debug)]
pub enum SharedSecret {
    /// The brokers log in to each other with it.
    Password {
        password: Secret,
        /// What all nodes of this cluster know, and what sets it apart from others.
        cluster: String,
    },
    /// The brokers show its key to each other.
    KeyStore(KeyStore),
}
