//! Whether a placement that is made by hand will last.

use millrace_broker::kafka::common::configs::TOPIC;
use millrace_client::requests::{ClientError, Connection, Target, tell};
use millrace_cluster::controller::fixed_placement;

use super::snapshot::{self, with_setting};

const AUTOMATIC: &str = "auto.replica.rebalance.enable";

/// Those of these topics that have a fixed placement.
pub(super) fn fixed<'a>(client: &mut Connection, topics: Vec<&'a str>) -> Result<Vec<&'a str>, ClientError> {
    if topics.is_empty() {
        return Ok(topics);
    }
    with_setting(client, TOPIC, topics, fixed_placement::SETTING)
}

/// Warns if automatic balancing may move a topic's replicas off these nodes.
pub(crate) fn warn_if_temporary(target: &Target, topic: &str, replicas: &[i32]) {
    match Connection::to_any(target).and_then(|mut client| warning(&mut client, topic, replicas)) {
        Ok(warning) => warning.into_iter().for_each(tell),
        Err(error) => tell(format_args!(
            "cannot tell whether automatic balancing will undo this placement: {error}"
        )),
    }
}

fn warning(client: &mut Connection, topic: &str, replicas: &[i32]) -> Result<Option<String>, ClientError> {
    let quorum = snapshot::quorum(client)?;
    if quorum.marked(client, AUTOMATIC)?.is_empty() {
        return Ok(None);
    }
    if let Some(node) = quorum.draining(client)?.iter().find(|node| replicas.contains(node)) {
        return Ok(Some(format!(
            "node {node} is being drained, so automatic balancing will move its replica again. To keep it, run: \
             millrace cluster drain {node} --undo"
        )));
    }
    Ok(fixed(client, vec![topic])?.is_empty().then(|| {
        format!(
            "automatic balancing may undo this placement. To keep it, run: millrace config set topic {topic} {}=true",
            fixed_placement::SETTING
        )
    }))
}
