//! The age and the cause of a group's lag, and its recent members, which only a Millrace coordinator knows.

use std::{collections::BTreeMap, time::Duration};

use millrace_broker::{
    commands::CommandFailure,
    kafka::common::lag::{GroupSummary, LagQuery, LagReport},
};
use millrace_cli_common::requests::{Cluster, attempts::Attempts, cluster::PATIENCE};
use millrace_client::requests::{ClientError, terminal::escaped};
use millrace_cluster::{
    group::history::ShownEvent,
    lag::{Cause, span},
};
use serde::Serialize;

use super::{Described, GroupPartition, modern::SHARE};
use crate::{
    admin_command,
    output::{or_dash, table},
};

#[derive(Serialize, Default)]
pub(super) struct Lateness {
    /// Of the oldest unread record.
    age_ms: Option<i64>,
    /// `None` if the group is healthy.
    cause: Option<Cause>,
    history: Vec<ShownEvent>,
}

/// Completes a description. Apache Kafka and older versions add nothing.
pub(super) fn add(cluster: &mut Cluster, described: &mut Described, late: Duration) -> Result<(), ClientError> {
    let query = LagQuery {
        group: Some(described.group.clone()),
        late_ms: Some(late.as_millis().try_into().unwrap_or(u64::MAX)),
    };
    match ask(cluster, &described.group, &query)? {
        Ok(mut report) => described.lateness = report.groups.pop().map(|summary| merge(summary, described)),
        Err(failure) if failure.is_unknown() => {}
        Err(failure) => {
            let lags = described.partitions.iter().any(|partition| partition.lag != Some(0));
            described.lateness = lags.then(|| Lateness {
                cause: Some(Cause::unknown(failure)),
                ..Lateness::default()
            });
        }
    }
    Ok(())
}

/// Asks again while the coordinator changes.
fn ask(cluster: &mut Cluster, group: &str, query: &LagQuery) -> Result<Result<LagReport, CommandFailure>, ClientError> {
    let mut attempts = Attempts::new(PATIENCE);
    loop {
        let outcome = cluster.find_coordinator(&group.into()).and_then(|broker| {
            let outcome = cluster.broker(broker).and_then(|to| admin_command::send(to, query));
            outcome.inspect_err(|_| cluster.disconnect(broker))
        });
        let is_passing = match &outcome {
            Ok(result) => result.as_ref().is_err_and(|failure| failure.is_passing),
            Err(error) => error.passes(),
        };
        if !is_passing || !attempts.wait_next() {
            return outcome;
        }
    }
}

fn merge(summary: GroupSummary, described: &mut Described) -> Lateness {
    let mut verdicts = BTreeMap::new();
    for (topic, partitions) in &summary.partitions {
        let key = |index: u32| (topic.clone(), index.cast_signed());
        verdicts.extend(partitions.iter().map(|verdict| (key(verdict.partition), *verdict)));
    }
    for partition in &mut described.partitions {
        if let Some(verdict) = verdicts.remove(&(partition.topic.clone(), partition.partition)) {
            partition.age_ms = verdict.age_ms;
            // Kafka's API has no lag for a partition that a share group has not begun.
            partition.lag = partition.lag.or(verdict.lag);
        }
    }
    // Kafka's API shows no assignments while a classic group rebalances, or between two members of any group.
    if described.group_type != Some(SHARE) {
        let unassigned = verdicts
            .into_iter()
            .map(|((topic, partition), verdict)| GroupPartition {
                topic,
                partition,
                lag: verdict.lag,
                age_ms: verdict.age_ms,
                ..GroupPartition::default()
            });
        described.partitions.extend(unassigned);
        (described.partitions).sort_by(|a, b| a.topic.cmp(&b.topic).then(a.partition.cmp(&b.partition)));
    }
    Lateness {
        age_ms: summary.age_ms,
        cause: summary.cause,
        history: summary.history,
    }
}

impl Lateness {
    /// No line for a group that has read everything.
    pub(super) fn to_text(&self) -> String {
        let age = (self.age_ms).map(|age_ms| format!("age of the oldest unread record: {}\n", span(age_ms)));
        let cause = (self.cause.as_ref()).map(|cause| format!("cause: {}\n", escaped(&cause.sentence)));
        age.into_iter().chain(cause).collect()
    }

    pub(super) fn history_text(&self) -> String {
        if self.history.is_empty() {
            return "no member has joined or left under this coordinator, or it no longer remembers\n".to_owned();
        }
        let row = |event: &ShownEvent| {
            let client = event.client.as_ref();
            [
                span(event.ago_ms),
                or_dash(client.map(|client| &client.member)),
                or_dash(client.map(|client| &client.client_id)),
                or_dash(client.map(|client| &client.host)),
                if event.begins_rebalance { "yes" } else { "no" }.to_owned(),
                event.text.clone(),
            ]
        };
        let head = ["ago", "member", "client id", "host", "rebalance", "event"];
        table(head, &Vec::from_iter(self.history.iter().map(row)))
    }
}
