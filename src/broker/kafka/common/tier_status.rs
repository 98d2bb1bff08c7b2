//! What a node tells commands of its object store, and of the tiered partitions that it leads.
//!
//! As with mirrors, the question is a DescribeConfigs request for a resource type that Kafka does not
//! have, and the response's values are pieces of JSON. The resource's name is a topic, or empty.

use millrace_net::kafka::messages::{
    DescribeConfigsRequest, DescribeConfigsResponse, describe_configs::DescribeConfigsResource,
};
use serde::{Deserialize, Serialize};

pub(crate) const RESOURCE_TYPE: i8 = 102;

/// Commands of other versions read it, so fields are only added.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct TierStatus {
    /// Why the node cannot use the store.
    pub store_problem: Option<String>,
    pub partitions: Vec<TieredPartition>,
}

/// `millrace topic describe --output json` prints it, so its keys are frozen.
#[derive(Debug, Serialize, Deserialize)]
pub struct TieredPartition {
    pub partition: u32,
    pub local_start_offset: i64,
    pub uploaded_end_offset: i64,
    pub local_bytes: u64,
    pub remote_bytes: u64,
    pub objects: u64,
    pub pending_bytes: u64,
    /// Age of the oldest record that is not uploaded.
    pub upload_lag_ms: u64,
    pub problem: Option<String>,
}

impl TierStatus {
    /// Asks about the store, and about a topic unless the name is empty.
    pub fn request(topic: &str) -> DescribeConfigsRequest {
        let resource = DescribeConfigsResource {
            resource_type: RESOURCE_TYPE,
            resource_name: topic.into(),
            configuration_keys: None,
        };
        DescribeConfigsRequest {
            resources: vec![resource],
            ..Default::default()
        }
    }

    /// Reads a response without an error code.
    pub fn from_response(response: &DescribeConfigsResponse) -> serde_json::Result<Self> {
        let configs = response.results.iter().flat_map(|result| &result.configs);
        let json: String = configs.filter_map(|config| config.value.as_deref()).collect();
        serde_json::from_str(&json)
    }
}
