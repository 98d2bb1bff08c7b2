//! `millrace topic delete`, and the question before an internal topic goes.

use std::io::{self, IsTerminal};

use bytestring::ByteString;
use millrace_net::kafka::messages::DeleteTopicsRequest;

use super::TIMEOUT_MS;
use crate::{
    cli::command_line::chosen_cluster,
    client::{ClientError, Cluster, Target, terminal},
    shard::topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC},
};

pub(super) fn delete(target: &Target, name: &str, is_confirmed: bool) -> Result<(), ClientError> {
    let topic = ByteString::from(name);
    let mut cluster = Cluster::connect(target)?;
    let is_internal = cluster.topic(&topic)?.is_internal;
    // Nobody could see the question, or answer it, without both.
    let has_terminal = io::stdin().is_terminal() && io::stderr().is_terminal();
    if is_internal && has_terminal && !is_confirmed {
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
        ClientError::check_about(&format!("topic {name}"), topic.error_code, topic.error_message.as_ref())?;
    }
    Ok(())
}

fn confirm(target: &Target, name: &str) -> Result<(), ClientError> {
    let lost = match name {
        OFFSETS_TOPIC => "all groups and their committed offsets",
        TRANSACTIONS_TOPIC => "the state of all transactions, so open ones will hang",
        SHARE_STATE_TOPIC => "the progress of all share groups",
        _ => "state that the brokers need",
    };
    let cluster = chosen_cluster().map_or_else(|| format!("cluster {}", target.bootstrap), str::to_owned);
    let question = format!("{name} is an internal topic. Deleting it loses {lost}.\nDelete it on {cluster}? [y/N] ");
    let failed = |stream| move |source| ClientError::Stream { stream, source };
    terminal::write(io::stderr(), &question).map_err(failed("standard error"))?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).map_err(failed("standard input"))?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(ClientError::Refused(format!("topic {name} is not deleted"))),
    }
}
