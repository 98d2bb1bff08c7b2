//! The commands of mirrors and their responses, as JSON. `millrace mirror --output json` prints the
//! responses, so their keys are frozen.
//!
//! The enums of Kafka's APIs are released and exhaustive, so a command travels in a DescribeConfigs
//! request for a resource type that Kafka does not have. The JSON is cut into the request's keys and
//! the response's values, because a protocol string has at most 32,767 bytes.

use bytestring::ByteString;
use millrace_net::kafka::{
    messages::{
        DescribeConfigsRequest, DescribeConfigsResponse,
        describe_configs::{DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResult},
    },
    wire::STRING_MAX,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub use super::{error::Refusal, stored::Spec};

const RESOURCE_TYPE: i8 = 100;
/// Bytes of a command's JSON. 10,000 names of topics fit.
const COMMAND_BYTES_MAX: usize = 3 << 20;

/// A command for the mirror `name`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Command {
    pub name: String,
    #[serde(flatten)]
    pub action: Action,
}

/// Each names its response, unless that is `null`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case")]
pub enum Action {
    /// [`Plan`].
    Create {
        spec: Spec,
        is_dry_run: bool,
    },
    /// A list of [`Status`]: of all mirrors if the name is empty.
    Status,
    Pause,
    Resume,
    /// [`Switch`]. A source that cannot be frozen must not have grown for `quiet_ms`.
    Promote {
        quiet_ms: u64,
    },
    /// [`Switch`].
    Failover,
    /// A [`Compared`] for each cursor.
    Verify {
        cursors: Vec<Cursor>,
    },
    Resync {
        topic: String,
    },
    Delete {
        with_topics: bool,
    },
    /// [`Switch`], with a note for each topic that needs a resync.
    Reverse {
        brokers: String,
        client_file: Option<String>,
    },
    /// From the cluster `cluster_id` to its source: the final log ends, as a list of [`TopicEnds`].
    Freeze {
        cluster_id: String,
        topics: Vec<String>,
    },
    /// From the cluster `cluster_id` to its source.
    Thaw {
        cluster_id: String,
    },
    /// From an old source to the promoted mirror: [`History`].
    History,
}

/// What a mirror would copy.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Plan {
    pub cluster_id: String,
    pub topics: Vec<String>,
    pub partitions: usize,
    pub groups: usize,
    pub acls: usize,
    /// What keeps the mirror from being created.
    pub problems: Vec<String>,
    /// What is not copied, or works differently here.
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Status {
    pub name: String,
    pub state: String,
    pub source: String,
    pub cluster_id: String,
    pub problems: Vec<String>,
    pub topics: Vec<TopicStatus>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TopicStatus {
    pub name: String,
    pub partitions: usize,
    /// Offsets that the source was last seen to have, and this cluster has not committed.
    pub lag_records: Option<i64>,
    /// Time since the copy last had all of the source.
    pub lag_ms: Option<u64>,
}

/// The outcome of a promotion, a failover or a reversal.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Switch {
    pub topics: Vec<TopicEnds>,
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicEnds {
    pub name: String,
    /// For each partition, the offset after the last record that both clusters have.
    pub end_offsets: Vec<i64>,
}

/// What a promoted mirror knows of its source.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct History {
    pub spec: Spec,
    pub source_cluster_id: String,
    /// Each with its id at the source, and its id in the responding cluster.
    pub topics: Vec<(TopicEnds, String, String)>,
}

/// Where the comparison of a partition goes on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Cursor {
    pub topic: String,
    pub partition: u32,
    pub offset: i64,
    /// Where the comparison ends; `None` for the end of the copy.
    pub until: Option<i64>,
}

/// One step of a partition's comparison.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Compared {
    /// `None` at the end, or at a difference.
    pub next: Option<Cursor>,
    pub equal_batches: u64,
    /// Batches that compaction has changed or removed on one side.
    pub compacted_batches: u64,
    pub difference: Option<String>,
}

/// The JSON of a value, cut into protocol strings.
pub(crate) fn pieces(value: &impl Serialize) -> Vec<ByteString> {
    let json = serde_json::to_string(value).expect("commands and responses are JSON");
    let (mut rest, mut pieces) = (json.as_str(), Vec::new());
    while !rest.is_empty() {
        let (piece, later) = rest.split_at(rest.floor_char_boundary(STRING_MAX));
        pieces.push(piece.into());
        rest = later;
    }
    pieces
}

impl Command {
    pub fn to_request(&self) -> DescribeConfigsRequest {
        let resource = DescribeConfigsResource {
            resource_type: RESOURCE_TYPE,
            configuration_keys: Some(pieces(self)),
            ..Default::default()
        };
        DescribeConfigsRequest {
            resources: vec![resource],
            ..Default::default()
        }
    }

    /// Whether a request carries a command.
    pub(crate) fn is_in(request: &DescribeConfigsRequest) -> bool {
        matches!(&request.resources[..], [resource] if resource.resource_type == RESOURCE_TYPE)
    }

    pub(crate) fn from_request(request: &DescribeConfigsRequest) -> Result<Self, Refusal> {
        let keys = (request.resources.iter()).flat_map(|resource| resource.configuration_keys.iter().flatten());
        if keys.clone().map(|key| key.len()).sum::<usize>() > COMMAND_BYTES_MAX {
            return Err(Refusal::lasting(format!(
                "the command has more than {COMMAND_BYTES_MAX} bytes: choose topics by patterns"
            )));
        }
        let json: String = keys.map(|key| &**key).collect();
        serde_json::from_str(&json).map_err(|e| Refusal::lasting(format!("this broker cannot read the command: {e}")))
    }
}

pub(crate) fn to_response(outcome: &Result<serde_json::Value, Refusal>) -> DescribeConfigsResponse {
    let config = |piece| DescribeConfigsResourceResult {
        value: Some(piece),
        ..Default::default()
    };
    let result = DescribeConfigsResult {
        resource_type: RESOURCE_TYPE,
        configs: pieces(outcome).into_iter().map(config).collect(),
        ..Default::default()
    };
    DescribeConfigsResponse {
        results: vec![result],
        ..Default::default()
    }
}

pub fn from_response<T: DeserializeOwned>(response: &DescribeConfigsResponse) -> Result<T, Refusal> {
    let configs = response.results.iter().flat_map(|result| &result.configs);
    let json: String = configs.filter_map(|config| config.value.as_deref()).collect();
    let unknown = "that broker has no mirrors: it is not Millrace, or an older version";
    serde_json::from_str(&json).map_err(|_| Refusal::lasting(unknown))?
}
