//! Finds limits that are nearly reached. Most limits are per node, so every node is asked.

use std::{fmt, thread};

use bytestring::ByteString;
use millrace_net::kafka::messages::{
    DescribeConfigsRequest, describe_configs::DescribeConfigsResource, metadata::MetadataResponseBroker,
};
use serde::Serialize;

use super::damage::UncheckedNode;
use crate::{
    address,
    client::{ClientError, Connection, Target},
    kafka::common::{
        configs::BROKER,
        usage::{CONFIG_KEY, LimitUsage, NearLimit},
    },
};

/// The limits that the nodes report.
#[derive(Serialize)]
pub(super) struct Limits {
    near_limits: Vec<NearLimit>,
    /// Nodes that are up, and did not say how full their limits are.
    unchecked_limits: Vec<UncheckedNode>,
}

/// Asks these brokers, all at the same time.
pub(super) fn find(target: &Target, brokers: &[MetadataResponseBroker]) -> Limits {
    let (mut tables, mut unchecked_limits) = (Vec::new(), Vec::new());
    thread::scope(|scope| {
        let asked: Vec<_> = (brokers.iter())
            .map(|broker| (broker.node_id, scope.spawn(move || ask(target, broker))))
            .collect();
        for (node, asked) in asked {
            match asked.join().expect("asking does not panic") {
                Ok(table) => tables.push((node, table)),
                Err(error) => unchecked_limits.push(UncheckedNode {
                    node,
                    reason: error.to_string(),
                }),
            }
        }
    });
    Limits {
        near_limits: NearLimit::among(tables.iter().map(|(node, table)| (*node, &table[..]))),
        unchecked_limits,
    }
}

/// Apache Kafka and older versions report no table of limits.
fn ask(target: &Target, broker: &MetadataResponseBroker) -> Result<Vec<LimitUsage>, ClientError> {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: BROKER,
            resource_name: broker.node_id.to_string().into(),
            configuration_keys: Some(vec![ByteString::from_static(CONFIG_KEY)]),
        }],
        ..Default::default()
    };
    let address = address::join(&broker.host, u16::try_from(broker.port).unwrap_or_default());
    let response = Connection::open(&address, &target.security)?.call(4, &request)?;
    for result in &response.results {
        ClientError::check(result.error_code, result.error_message.as_ref())?;
    }
    let mut entries = response.results.iter().flat_map(|result| &result.configs);
    match entries.find_map(|entry| entry.value.as_ref().filter(|_| entry.name == CONFIG_KEY)) {
        Some(table) => serde_json::from_str(table).map_err(|error| ClientError::Response(error.to_string())),
        None => Ok(Vec::new()),
    }
}

impl fmt::Display for Limits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for near in &self.near_limits {
            writeln!(f, "{near}")?;
        }
        for UncheckedNode { node, reason } in &self.unchecked_limits {
            writeln!(f, "the limits of node {node} were not checked: {reason}")?;
        }
        Ok(())
    }
}
