//! The limits that fill up over time and then refuse something, and how full each is. Metrics, the
//! console and `millrace cluster status` all show this one table.

use std::{fmt, rc::Rc};

use millrace_client::requests::terminal;
use millrace_cluster::{
    controller::{
        PARTITIONS_MAX, access,
        delegation::TOKENS_MAX,
        size::{CONFIGS_BYTES_MAX, ROWS_BYTES_MAX},
    },
    metadata::Image,
};
use millrace_engine::{host::Host, sync::Usage};
use serde::{Deserialize, Serialize};

use crate::{
    commands::Arguments, kafka::service::Service, node::services::NodePlatform, router::Stopping, shard::set_aside,
};

/// Usage at which a limit warns, in percent.
const WARNING_PERCENT: u64 = 80;
/// The warning threshold of a limit whose usage a failover can double.
const FAILOVER_WARNING_PERCENT: u64 = 50;
/// A disk warns when a tenth of its space is left, but not while more than this many bytes are
/// free.
const DISK_MARGIN_BYTES_MAX: u64 = 8 << 30;

const MORE_MEMORY: &str = "raise `memory`, or add nodes";

/// How full one limit is. Nodes and commands of other versions read it, so fields are only added.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LimitUsage {
    /// As in docs/reference/limits.md. It ends with the unit, unless the limit is a count.
    pub name: String,
    /// The limit is the cluster's, so every node reports the same.
    pub(crate) is_cluster_wide: bool,
    pub used: u64,
    /// The usage at which requests may be refused.
    pub limit: u64,
    /// The usage at which operators are warned.
    pub warning: u64,
    /// What an operator can do.
    pub(crate) advice: String,
}

fn usage(used: usize, limit: usize) -> Usage {
    Usage {
        used: used as u64,
        limit: limit as u64,
    }
}

impl LimitUsage {
    fn new(name: &str, Usage { used, limit }: Usage, advice: &str) -> Self {
        let row = Self {
            name: name.to_owned(),
            is_cluster_wide: false,
            used,
            limit,
            warning: limit,
            advice: advice.to_owned(),
        };
        row.warning_at(WARNING_PERCENT)
    }

    fn warning_at(self, percent: u64) -> Self {
        // A limit of zero turns its feature off, and never warns.
        let warning = (self.limit.saturating_mul(percent) / 100).max(1);
        Self { warning, ..self }
    }

    /// Warns earlier in a cluster. Use it for a limit that does not grow when this node takes over
    /// another node's partitions.
    fn allowing_for_failover(self, image: &Image) -> Self {
        match image.brokers().count() {
            0 | 1 => self,
            _ => self.warning_at(FAILOVER_WARNING_PERCENT),
        }
    }

    pub fn is_near(&self) -> bool {
        self.used >= self.warning
    }

    fn is_fuller_than(&self, other: &Self) -> bool {
        u128::from(self.used) * u128::from(other.warning) > u128::from(other.used) * u128::from(self.warning)
    }
}

/// A limit that is nearly reached.
#[derive(Debug, Serialize)]
pub struct NearLimit {
    /// `None` for a limit of the cluster.
    node: Option<i32>,
    #[serde(flatten)]
    usage: LimitUsage,
}

impl NearLimit {
    /// The limits in these nodes' tables that are nearly reached. A limit of the cluster is named
    /// once.
    pub fn among<'a>(tables: impl IntoIterator<Item = (i32, &'a [LimitUsage])>) -> Vec<Self> {
        let mut near: Vec<Self> = Vec::new();
        for (node, table) in tables {
            for usage in table.iter().filter(|usage| usage.is_near()) {
                let node = (!usage.is_cluster_wide).then_some(node);
                if !near
                    .iter()
                    .any(|known| known.node == node && known.usage.name == usage.name)
                {
                    let usage = usage.clone();
                    near.push(Self { node, usage });
                }
            }
        }
        near
    }
}

impl fmt::Display for NearLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LimitUsage { used, limit, .. } = self.usage;
        let (name, advice) = (
            terminal::escaped(&self.usage.name),
            terminal::escaped(&self.usage.advice),
        );
        let who = (self.node).map_or_else(|| "the cluster".to_owned(), |node| format!("node {node}"));
        let percent = u128::from(used) * 100 / u128::from(limit.max(1));
        write!(
            f,
            "{who} is at {percent} % of its limit {name} ({used} of {limit}): {advice}"
        )
    }
}

/// The table of a node: for a limit that each shard has, the row of the fullest shard.
pub fn fullest(rows: impl IntoIterator<Item = LimitUsage>) -> Vec<LimitUsage> {
    let mut table: Vec<LimitUsage> = Vec::new();
    for row in rows {
        match table.iter_mut().find(|known| known.name == row.name) {
            Some(known) if row.is_fuller_than(known) => *known = row,
            Some(_) => (),
            None => table.push(row),
        }
    }
    table
}

/// Asks a node for its table, a list of [`LimitUsage`].
#[derive(Debug, Serialize, Deserialize)]
pub struct LimitsQuery {}

impl Arguments for LimitsQuery {
    const NAME: &'static str = "limits";
}

/// Asks all shards of this node.
pub(crate) async fn of_node(service: &Rc<Service<impl NodePlatform>>) -> Result<Vec<LimitUsage>, Stopping> {
    let mut rows = Vec::new();
    for shard in 0..service.router.shards() {
        let ask = |service: Rc<Service<_>>| async move { of_shard(&service) };
        rows.extend(service.router.call(service, shard, ask).await?);
    }
    Ok(fullest(rows))
}

/// The rows of this shard. The first shard also has those of the node and of the cluster.
pub fn of_shard(service: &Service<impl NodePlatform>) -> Vec<LimitUsage> {
    let (node, view) = (&service.node, service.context.view());
    let [ids, enlisted] = node.transactions.usage();
    let [open_on_shard, open_in_partition] = service.context.engine.open_transactions();
    let shares = node.shares.totals();
    let shares = Usage {
        used: shares.memory_bytes,
        limit: shares.memory_limit_bytes,
    };
    let mut rows = vec![
        LimitUsage::new(
            "transactional_id_bytes",
            ids,
            "reuse ids, lower transactional.id.expiration.ms, or raise `memory`",
        ),
        LimitUsage::new("transaction_partition_bytes", enlisted, MORE_MEMORY),
        LimitUsage::new("open_transactions", open_on_shard, MORE_MEMORY),
        LimitUsage::new(
            "open_transactions_per_partition",
            open_in_partition,
            "spread the producers over more partitions",
        ),
        LimitUsage::new(
            "share_state_bytes",
            node.share_coordinator.usage(),
            "delete unused share groups, or raise `memory`",
        ),
        LimitUsage::new("share_partition_bytes", shares, MORE_MEMORY).allowing_for_failover(&view.image),
    ];
    rows.extend(node.shares.overdue_letter_usage().map(|usage| {
        let advice = "a share group cannot store its dead letters. That node's log, the console and `millrace group \
                      describe` name the cause";
        LimitUsage::new("overdue_dead_letters", usage, advice).warning_at(0)
    }));
    if node.is_coordinator() {
        rows.extend(of_first_shard(service, &view.image));
        rows.extend(of_disk(service));
        rows.extend(of_set_aside(service));
        rows.extend(of_cluster(&view.image));
    }
    rows
}

fn of_first_shard(service: &Service<impl NodePlatform>, image: &Image) -> [LimitUsage; 6] {
    let (taken, max) = service.node.coordinator().groups.memory();
    let [connections, of_address] = service.clients.connections.usage();
    let sessions = &service.clients.share_sessions;
    let sessions_max = service.context.settings().group_share_max_share_sessions;
    [
        LimitUsage::new("group_member_bytes", usage(taken.members, max.members), MORE_MEMORY),
        LimitUsage::new(
            "committed_offset_bytes",
            usage(taken.offsets, max.offsets),
            "delete unused groups, set or lower offsets.retention.minutes, or raise `memory`",
        ),
        LimitUsage::new(
            "connections",
            connections,
            "raise max.connections, `memory` and `ulimit -Hn`",
        )
        .allowing_for_failover(image),
        LimitUsage::new("connections_per_address", of_address, "raise max.connections.per.ip")
            .allowing_for_failover(image),
        LimitUsage::new(
            "share_sessions",
            usage(sessions.count(), sessions_max),
            "raise group.share.max.share.sessions",
        )
        .allowing_for_failover(image),
        LimitUsage::new("share_session_bytes", sessions.usage(), MORE_MEMORY).allowing_for_failover(image),
    ]
}

/// `None` if the file system does not tell its size.
fn of_disk(service: &Service<impl NodePlatform>) -> Option<LimitUsage> {
    let (host, folder) = (&service.context.host, &service.context.shared.data_dir);
    let (size, free) = (host.total_space(folder).ok()?, host.free_space(folder).ok()?);
    let used = size.saturating_sub(free);
    let limit = size.saturating_sub(service.context.settings().disk_free_bytes_min.0);
    let advice = "lower the retention of topics, move partitions, or enlarge the disk";
    (size > 0).then(|| LimitUsage {
        warning: limit - (limit / 10).min(DISK_MARGIN_BYTES_MAX),
        ..LimitUsage::new("disk_bytes", Usage { used, limit }, advice)
    })
}

/// `None` if the folder cannot be listed.
fn of_set_aside(service: &Service<impl NodePlatform>) -> Option<LimitUsage> {
    let shared = &service.context.shared;
    let used = set_aside::bytes(&set_aside::list(&service.context.host, &shared.data_dir).ok()?);
    let limit = service.context.settings().set_aside_max_bytes.0;
    let advice = "save and delete entries of the folder set-aside, or raise set.aside.max.bytes";
    Some(LimitUsage::new("set_aside_bytes", Usage { used, limit }, advice))
}

fn of_cluster(image: &Image) -> [LimitUsage; 7] {
    let rows = [
        (
            "partitions",
            image.partition_count(),
            PARTITIONS_MAX,
            "delete unused topics",
        ),
        (
            "setting_bytes",
            image.config_bytes(),
            CONFIGS_BYTES_MAX,
            "remove unused or long settings",
        ),
        (
            "topic_state_bytes",
            image.row_bytes(),
            ROWS_BYTES_MAX,
            "delete unused mirrors, or tiered or compacted topics",
        ),
        (
            "acls",
            image.acls().len(),
            access::ACLS_MAX,
            "use prefixes, or delete unused ACLs",
        ),
        (
            "credentials",
            image.credential_count(),
            access::CREDENTIALS_MAX,
            "delete unused users",
        ),
        (
            "quotas",
            image.quotas().len(),
            access::QUOTAS_MAX,
            "use default quotas, or delete unused ones",
        ),
        (
            "delegation_tokens",
            image.token_count(),
            TOKENS_MAX,
            "expire unused tokens, or lower delegation.token.expiry.time.ms",
        ),
    ];
    rows.map(|(name, used, limit, advice)| LimitUsage {
        is_cluster_wide: true,
        ..LimitUsage::new(name, usage(used, limit), advice)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(name: &str, used: usize, limit: usize) -> LimitUsage {
        LimitUsage::new(name, usage(used, limit), "do this")
    }

    #[test]
    fn a_node_is_as_full_as_its_fullest_shard() {
        let rows = [row("a", 50, 1_000), row("b", 1, 10), row("a", 9, 10), row("a", 80, 100)];
        assert_eq!(fullest(rows), [row("a", 9, 10), row("b", 1, 10)]);
    }

    #[test]
    fn near_limits_are_named_for_each_node_and_once_for_the_cluster() {
        let shared = LimitUsage {
            is_cluster_wide: true,
            ..row("acls", 90, 100)
        };
        let table = |used| [row("a", used, 100), row("off", 0, 0), shared.clone()];
        let (first, second) = (table(79), table(80));
        let near = NearLimit::among([(1, &first[..]), (2, &second[..])]);
        assert_eq!(
            near.iter().map(ToString::to_string).collect::<Vec<_>>(),
            [
                "the cluster is at 90 % of its limit acls (90 of 100): do this",
                "node 2 is at 80 % of its limit a (80 of 100): do this"
            ]
        );
    }
}
