//! The part of `topic describe` that only a tiered or backed-up topic has.

use std::collections::{BTreeMap, BTreeSet};

use millrace_broker::kafka::common::tier_status::{TierQuery, TierStatus, TieredPartition};
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, terminal::escaped};
use serde::Serialize;

use crate::{admin_command, output::table};

/// Problems that the text names.
const NAMED_MAX: usize = 20;

#[derive(Default, Serialize)]
pub(super) struct Tiering {
    /// Those whose leaders have responded.
    partitions: Vec<TieredPartition>,
    /// Each says which node or partition it is about.
    problems: Vec<String>,
}

fn ask(cluster: &mut Cluster, node: i32, topic: &str) -> Result<TierStatus, ClientError> {
    let query = TierQuery { topic: topic.into() };
    admin_command::send(cluster.broker(node)?, &query)?.map_err(admin_command::refused)
}

impl Tiering {
    /// Asks the topic's leaders.
    pub(super) fn of(cluster: &mut Cluster, topic: &str, leaders: BTreeSet<i32>) -> Self {
        let (mut all, mut of_stores) = (Self::default(), BTreeSet::new());
        for node in leaders {
            match ask(cluster, node, topic) {
                Ok(status) => {
                    all.partitions.extend(status.partitions);
                    if let Some(problem) = status.store_problem {
                        all.problems.push(format!("node {node}: {problem}"));
                        of_stores.insert(problem);
                    }
                }
                Err(error) => all
                    .problems
                    .push(format!("node {node} has not told its uploads: {error}")),
            }
        }
        all.partitions.sort_by_key(|p| p.partition);
        // During an election two nodes may respond for one partition.
        all.partitions.dedup_by_key(|p| p.partition);
        // Each problem once, with its first partition and their number.
        let mut of_partitions = BTreeMap::<&String, (u32, usize)>::new();
        for p in &all.partitions {
            if let Some(problem) = p.problem.as_ref().filter(|problem| !of_stores.contains(*problem)) {
                of_partitions.entry(problem).or_insert((p.partition, 0)).1 += 1;
            }
        }
        (all.problems).extend(of_partitions.iter().map(|(problem, (first, count))| match count - 1 {
            0 => format!("partition {first}: {problem}"),
            others => format!("partition {first} and {others} more: {problem}"),
        }));
        all
    }

    pub(super) fn has_uploads(&self) -> bool {
        !self.partitions.is_empty()
    }

    pub(super) fn to_text(&self) -> String {
        let row = |p: &TieredPartition| {
            [
                p.partition.to_string(),
                p.local_start_offset.to_string(),
                p.local_bytes.to_string(),
                p.remote_bytes.to_string(),
                p.pending_bytes.to_string(),
                (p.upload_lag_ms / 1000).to_string(),
            ]
        };
        let head = [
            "partition",
            "local start",
            "local bytes",
            "remote bytes",
            "pending bytes",
            "upload lag (s)",
        ];
        let mut text = table(head, &self.partitions.iter().map(row).collect::<Vec<_>>());
        for problem in self.problems.iter().take(NAMED_MAX) {
            text += &format!("problem: {}\n", escaped(problem));
        }
        if self.problems.len() > NAMED_MAX {
            text += &format!(
                "and {} more: --output json lists all\n",
                self.problems.len() - NAMED_MAX
            );
        }
        text
    }
}
