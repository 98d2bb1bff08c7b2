//! Balances the load of this node's cores: when one core has had more work than another for a
//! while, a partition is transferred.

use std::rc::Rc;

use millrace_cluster::cores::{Load, relief};
use millrace_engine::{PartitionMap, host::Host, shard::Partition};

use super::{services::NodePlatform, state::Node};
use crate::{replication::after, shard::topics::OFFSETS_TOPIC};

/// Name of this module in the log and in `logging.level`.
const LOG_TARGET: &str = "millrace::coordinator::balance";

/// Load of a core, bytes a second as in `Partition::work`, below which it needs no relief: some
/// percent of a core.
const ENOUGH: u64 = 16 << 20;
/// Partitions that are looked at before other tasks run.
const TURN: usize = 512;

/// Compares the cores at intervals while the broker runs, and requests one transfer at a time.
pub async fn run(node: &Rc<Node<impl NodePlatform>>) {
    let settings = node.context.settings();
    let pause = settings.core_imbalance_check_interval;
    if node.router.shards() == 1 || !settings.auto_core_rebalance_enable {
        return;
    }
    let coordinator = node.coordinator();
    let mut before: PartitionMap<u64> = PartitionMap::default();
    let mut wish = None;
    loop {
        after(&node.context, pause, &node.context.stop, || {
            node.context.is_stop_wanted()
        })
        .await;
        if node.context.is_stop_wanted() {
            return;
        }
        let (healthy, totals) = totals(node).await;
        let since = |total: &Load| {
            // The count restarts when a partition has changed cores.
            let before = before.get(&total.key).filter(|b| **b <= total.work);
            let work = total.work - before.unwrap_or(&0);
            Load { work, ..*total }
        };
        let loads: Vec<Load> = totals.iter().map(since).collect();
        before = totals.iter().map(|total| (total.key, total.work)).collect();
        let wanted = relief(&loads, &healthy, ENOUGH * pause.as_secs());
        let from = |key| loads.iter().find(|l| l.key == key).map(|l| l.core);
        let lane = wanted.map(|(key, to)| (from(key), to));
        // Only if two intervals in a row agree: a short peak does not justify the pause for
        // clients.
        wish = match wanted {
            Some((key, to)) if lane == wish && coordinator.core_transfers.is_idle() => {
                tracing::info!(target: LOG_TARGET, partition = %key, to, "transferring a partition to a core with less load");
                coordinator.core_transfers.want(key, to);
                None
            }
            _ => lane,
        };
    }
}

/// The cores that are not offline, and the work of each partition on them since it came there.
async fn totals(node: &Rc<Node<impl NodePlatform>>) -> (Vec<usize>, Vec<Load>) {
    let (mut healthy, mut all) = (Vec::new(), Vec::new());
    for core in 0..node.router.shards() {
        let here = node.router.call(node, core, move |n| async move {
            if n.context.engine.offline_cause().is_some() {
                return None;
            }
            let view = n.context.view();
            let load = |p: &Rc<Partition>| {
                let topic = view.image.topic_by_id(&p.key.topic);
                view.placement.contains_key(&p.key).then(|| Load {
                    key: p.key,
                    core,
                    work: p.traffic().work(),
                    movable: topic.is_some_and(|t| t.name != OFFSETS_TOPIC),
                })
            };
            let mut loads = Vec::new();
            for (turn, some) in n.context.engine.partitions().chunks(TURN).enumerate() {
                if turn > 0 {
                    n.context.host.yield_now().await;
                }
                loads.extend(some.iter().filter_map(load));
            }
            Some(loads)
        });
        if let Ok(Some(loads)) = here.await {
            healthy.push(core);
            all.extend(loads);
        }
    }
    (healthy, all)
}
