//! What nodes ask each other in calls of the kind `ConsoleState`. Questions and responses are JSON.
//! Later versions may add questions and optional fields, and change nothing else.

use millrace_broker::kafka::common::clients::ClientsQuery;
use serde::{Deserialize, Serialize};

use super::viewer::Visitor;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Question {
    /// The high watermarks of the partitions that the node leads.
    HighWatermarks,
    /// The node's load, and the size of the topics that the visitor may see.
    Summary { visitor: Visitor },
    /// Its load in the last minutes.
    History,
    /// Its cores, with so many of the busiest replicas that the visitor may see.
    /// `node` serves the visitor.
    Cores {
        visitor: Visitor,
        node: i32,
        replicas: usize,
    },
    /// Its clients, as far as the visitor may see them. `node` serves the visitor.
    Clients {
        visitor: Visitor,
        node: i32,
        query: ClientsQuery,
    },
    /// For each topic, the sums of the partitions that it leads.
    Topics,
    /// Those sums for one topic, and its replicas of these partitions in ascending order, or of all.
    Topic { id: u128, partitions: Option<Vec<u32>> },
}
