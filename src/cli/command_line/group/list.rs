//! `millrace group list`. Each broker knows the groups that it coordinates.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use millrace_broker::shard::topics::OFFSETS_TOPIC;
use millrace_cli_common::requests::{
    Cluster,
    attempts::Attempts,
    cluster::{PATIENCE, is_coordinator_elsewhere},
    offsets::ELECTION,
};
use millrace_client::requests::{ClientError, Connection};
use millrace_net::kafka::messages::{ListGroupsRequest, ListGroupsResponse};
use serde::Serialize;

use super::modern::CONSUMER;
use crate::{admin::replicas::ids, command_line::brokers::ask_all, output::table};

/// A line of `group list`.
#[derive(Serialize)]
pub(super) struct Listed {
    pub(super) group: String,
    state: String,
    protocol_type: String,
    /// `None` for a classic group.
    #[serde(skip_serializing_if = "Option::is_none")]
    group_type: Option<String>,
}

/// The groups that were found, and why there may be others.
pub(super) struct Listing {
    pub(super) groups: Vec<Listed>,
    pub(super) missing: Vec<String>,
    /// All brokers respond, but some are not ready, as after a start.
    is_loading: bool,
}

pub(super) fn to_text(groups: &[Listed]) -> String {
    let row = |listed: &Listed| {
        let shown_type = match listed.group_type.as_deref() {
            Some(CONSUMER) => "consumer (KIP-848)".to_owned(),
            Some(other) => other.to_owned(),
            None if ["", CONSUMER].contains(&listed.protocol_type.as_str()) => "classic".to_owned(),
            None => format!("classic ({})", listed.protocol_type),
        };
        [listed.group.clone(), listed.state.clone(), shown_type]
    };
    table(["group", "state", "type"], &groups.iter().map(row).collect::<Vec<_>>())
}

/// Asks again while brokers load their groups, and for as long as an election takes: others take
/// over the groups of a broker that fails.
pub(super) fn list(cluster: &mut Cluster) -> Result<Listing, ClientError> {
    let (mut for_load, mut for_election) = (Attempts::new(PATIENCE), Attempts::new(ELECTION));
    loop {
        let listing = list_once(cluster)?;
        let attempts = if listing.is_loading {
            &mut for_load
        } else {
            &mut for_election
        };
        if listing.missing.is_empty() || !attempts.wait_next() {
            return Ok(listing);
        }
    }
}

pub(super) fn list_once(cluster: &mut Cluster) -> Result<Listing, ClientError> {
    // A user who may not describe the topic gets no partitions.
    let topics = cluster
        .metadata(Some(&[ByteString::from_static(OFFSETS_TOPIC)]))?
        .topics;
    let brokers = cluster.brokers();
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let offline = partitions.filter(|p| !brokers.contains(&p.leader_id));
    let down: BTreeSet<i32> = offline.flat_map(|p| p.replica_nodes.iter().copied()).collect();
    let answers = ask_all(cluster, ask)?;
    let is_loading = answers.silent.is_empty() && answers.by_broker.values().any(|r| r.error_code != 0);
    let mut missing = answers.silent;
    if !down.is_empty() {
        missing.push(format!(
            "partitions of {OFFSETS_TOPIC} on nodes {} have no leader: `millrace cluster status` shows which nodes are \
             down",
            ids(&Vec::from_iter(down))
        ));
    }
    let mut groups = BTreeMap::new();
    for (broker, response) in answers.by_broker {
        if response.error_code != 0 {
            missing.push(format!(
                "broker {broker} is loading its groups, or has lost the metadata quorum"
            ));
        }
        for group in response.groups {
            let listed = Listed {
                group: group.group_id.to_string(),
                state: group.group_state.to_string(),
                protocol_type: group.protocol_type.to_string(),
                group_type: Some(group.group_type.to_ascii_lowercase()).filter(|t| !t.is_empty() && t != "classic"),
            };
            groups.insert(group.group_id, listed);
        }
    }
    let groups = groups.into_values().collect();
    Ok(Listing {
        groups,
        missing,
        is_loading,
    })
}

/// The response has an error code only if the broker is not ready.
fn ask(broker: i32, connection: &mut Connection) -> Result<ListGroupsResponse, ClientError> {
    let response = connection.call(5, &ListGroupsRequest::default())?;
    if !is_coordinator_elsewhere(response.error_code) {
        ClientError::check_about(&format!("broker {broker}"), response.error_code, None)?;
    }
    Ok(response)
}
