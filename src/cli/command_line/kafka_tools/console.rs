//! What the console producer and the console consumer share: their properties, and the wait for a topic.

use std::{path::Path, time::Duration};

use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, tell};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{MetadataRequest, metadata::MetadataRequestTopic},
};

use super::{
    connect::{Properties, ToolClient, WAIT_PROPERTY, read_properties},
    tool::refused,
};

/// Client properties without which other records would be written or printed.
const NEEDING_JAVA: [&str; 2] = ["interceptor.classes", "partitioner.class"];

/// Reads the client properties. The `tool` itself follows those in `followed`. A file is often shared
/// with applications, so only others from the command line get a warning.
pub(super) fn client(
    tool: &str,
    brokers: &str,
    file: Option<&Path>,
    overrides: &[(String, String)],
    followed: &[&str],
) -> Result<ToolClient, ClientError> {
    let client = ToolClient::new(brokers, file, overrides)?;
    if let Some(name) = NEEDING_JAVA.into_iter().find(|name| client.get(name).is_some()) {
        return Err(refused(format!(
            "{name} is not supported, because it names Java classes: leave it out"
        )));
    }
    for (name, _) in overrides {
        let is_for_connection = ["ssl.", "sasl.", "security.protocol", "client.id", WAIT_PROPERTY]
            .iter()
            .any(|prefix| name.starts_with(prefix));
        if !is_for_connection && !followed.contains(&name.as_str()) {
            tell(format_args!("{tool}: the property {name:?} has no effect"));
        }
    }
    Ok(client)
}

/// Connects once `topic` exists. With `may_create` the broker creates it, if its settings allow that.
pub(super) fn connect_to_topic(
    client: &ToolClient,
    topic: &str,
    may_create: bool,
    wait: Duration,
) -> Result<Cluster, ClientError> {
    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            name: Some(topic.into()),
            ..Default::default()
        }]),
        allow_auto_topic_creation: may_create,
        ..Default::default()
    };
    client.connect_when(wait, |cluster| {
        for found in cluster.any().call(12, &request)?.topics {
            if let Some(ResponseError::UnknownTopicOrPartition | ResponseError::LeaderNotAvailable) =
                ResponseError::from_code(found.error_code)
            {
                return Ok(Some(ClientError::UnknownTopic(topic.into())));
            }
            ClientError::check_about(&format!("topic {topic}"), found.error_code, None)?;
        }
        Ok(None)
    })
}

/// The properties that say how a line stands for a record. Each is taken once.
pub(super) struct LineProperties(Properties);

impl LineProperties {
    pub(super) fn read(file: Option<&Path>, overrides: &[(String, String)]) -> Result<Self, ClientError> {
        read_properties(file, overrides).map(Self)
    }

    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        self.0.remove(name)
    }

    pub(super) fn take_or(&mut self, name: &str, default: &str) -> String {
        self.take(name).unwrap_or_else(|| default.to_owned())
    }

    pub(super) fn take_bool(&mut self, name: &str, default: bool) -> Result<bool, ClientError> {
        self.take(name).map_or(Ok(default), |value| boolean(name, &value))
    }

    /// Warns of the properties that were not taken.
    pub(super) fn finish(self, tool: &str) {
        for name in self.0.keys() {
            tell(format_args!(
                "{tool}: the property {name:?} has no effect: `{tool} --help` lists those for lines"
            ));
        }
    }
}

pub(super) fn boolean(name: &str, value: &str) -> Result<bool, ClientError> {
    (value.trim().to_ascii_lowercase().parse()).map_err(|_| refused(format!("{name}={value}: write true or false")))
}
