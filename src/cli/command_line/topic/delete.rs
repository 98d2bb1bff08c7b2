//! `millrace topic delete`, with its confirmation for internal topics.

use bytestring::ByteString;
use millrace_broker::commands::{Operation, denial};
use millrace_broker::shard::topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, Target};
use millrace_cluster::access::letter_topics;
use millrace_net::kafka::messages::DeleteTopicsRequest;

use super::TIMEOUT_MS;
use crate::command_line::question;

pub(crate) fn delete(target: &Target, name: &str, is_confirmed: bool) -> Result<(), ClientError> {
    let topic = ByteString::from(name);
    let mut cluster = Cluster::connect(target)?;
    let is_internal = cluster.topic(&topic)?.is_internal;
    if is_internal && !is_confirmed && question::can_ask() {
        confirm(target, name)?;
        // The broker may have closed the idle connection meanwhile, which this replaces.
        cluster.topic(&topic)?;
    }
    let request = DeleteTopicsRequest {
        topic_names: vec![topic],
        timeout_ms: TIMEOUT_MS,
        ..Default::default()
    };
    for topic in cluster.any().call(5, &request)?.responses {
        let message = topic
            .error_message
            .or_else(|| denial(topic.error_code, Operation::Delete));
        ClientError::check_about(&format!("topic {name}"), topic.error_code, message.as_ref())?;
    }
    Ok(())
}

fn confirm(target: &Target, name: &str) -> Result<(), ClientError> {
    let lost = match name {
        OFFSETS_TOPIC => "all groups and their committed offsets",
        TRANSACTIONS_TOPIC => "the state of all transactions, so open ones will hang",
        SHARE_STATE_TOPIC => "the progress of all share groups",
        _ if letter_topics::is_own_topic(name) => "the failed jobs that were not sent again",
        _ => "state that the brokers need",
    };
    let loss = format!("{name} is an internal topic. Deleting it loses {lost}.\n");
    match question::agrees(target, &loss, "Delete it")? {
        true => Ok(()),
        false => Err(ClientError::Refused(format!("topic {name} is not deleted"))),
    }
}
