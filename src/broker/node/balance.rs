//! Measures the work of this node's partitions at intervals, and requests the transfers between cores that
//! [`Balancer`] plans.

use std::{collections::BTreeSet, rc::Rc, sync::atomic::Ordering};

use millrace_cluster::cores::{
    PartitionLoad,
    balancer::{Balancer, Layout},
    pins::Reserved,
};
use millrace_engine::{PartitionMap, host::Host, shard::Partition};

use super::{services::NodePlatform, state::Node};
use crate::{
    replication::after,
    shard::topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC},
};

/// Load of a core, bytes a second as in `Partition::work`, below which it needs no relief: some
/// percent of a core.
const ENOUGH: u64 = 16 << 20;
/// Partitions that are looked at before other tasks run.
const TURN: usize = 512;

/// Compares the cores at intervals while the broker runs, and requests transfers.
pub async fn run(node: &Rc<Node<impl NodePlatform>>) {
    let (context, coordinator) = (&node.context, node.coordinator());
    let (transfers, pause) = (
        &coordinator.core_transfers,
        context.settings().core_imbalance_check_interval,
    );
    if node.router.shards() == 1 {
        return;
    }
    let (mut balancer, mut before) = (Balancer::default(), PartitionMap::default());
    loop {
        after(context, pause, &context.stop, || context.is_stop_wanted()).await;
        if context.is_stop_wanted() {
            return;
        }
        if !context.settings().auto_core_rebalance_enable || !transfers.is_idle() {
            before.clear();
            continue;
        }
        let (totals, layout, now) = (totals(node).await, layout(node), context.host.uptime());
        // It takes tens of milliseconds with 100,000 partitions.
        let check = move || {
            let loads = Vec::from_iter(totals.iter().map(|total| since(total, &before)));
            let moves = balancer.check(&layout(), &loads, ENOUGH * pause.as_secs(), now);
            (
                balancer,
                totals.into_iter().map(|total| (total.key, total)).collect(),
                moves,
            )
        };
        let moves;
        (balancer, before, moves) = context.host.spawn_blocking(check).await;
        let view = context.view();
        // An operator may have moved the partition in the meantime.
        for (key, to) in moves {
            if transfers.target(&key).is_none() && !transfers.is_kept(&view, key) {
                tracing::info!(partition = %key, to, "transferring a partition to a core with less load");
                transfers.want(key, to);
            }
        }
    }
}

/// A partition's work since the last check. One that has come to its core since then stays for now.
fn since(total: &PartitionLoad, before: &PartitionMap<PartitionLoad>) -> PartitionLoad {
    // The count restarts when a partition changes cores.
    let before = (before.get(&total.key)).filter(|before| before.core == total.core && before.work <= total.work);
    PartitionLoad {
        work: total.work - before.map_or(0, |before| before.work),
        movable: total.movable && before.is_some(),
        ..*total
    }
}

/// Where the replicas are once the requested transfers are done. The function that makes it can run on any thread.
pub(super) fn layout<P: NodePlatform>(node: &Node<P>) -> impl FnOnce() -> Layout + Send + use<P> {
    let (view, reserved) = (node.context.view(), Reserved::clone(&node.context.reserved()));
    let is_offline = |core: &usize| node.context.shared.is_offline[*core].load(Ordering::Relaxed);
    let offline = BTreeSet::from_iter((0..reserved.shards()).filter(is_offline));
    let mut targets = node.coordinator().core_transfers.targets();
    move || {
        targets.retain(|key, to| reserved.permits(&key.topic, *to));
        let offsets = view.image.topic(OFFSETS_TOPIC).map(|topic| topic.id);
        let placed = view.placement.iter().filter(|(key, _)| Some(key.topic) != offsets);
        let placed = placed.map(|(key, core)| (*key, targets.get(key).map_or(core.index(), |to| *to)));
        Layout::new(&view.image, view.me, reserved, offline, placed)
    }
}

/// The work of each partition since it came to its core.
async fn totals(node: &Rc<Node<impl NodePlatform>>) -> Vec<PartitionLoad> {
    let (mut all, kept) = (Vec::new(), node.coordinator().core_transfers.kept_in_memory());
    for core in 0..node.router.shards() {
        let here = node.router.call(node, core, move |n| async move {
            let view = n.context.view();
            // A transfer interrupts the coordinator. If librdkafka aborts meanwhile, its next transaction can fail.
            let transactions = view.image.topic(TRANSACTIONS_TOPIC).map(|topic| topic.id);
            let load = |p: &Rc<Partition>| {
                view.placement.contains_key(&p.key).then(|| PartitionLoad {
                    key: p.key,
                    core,
                    work: p.traffic().work(),
                    // The transfer of a damaged replica would fail.
                    movable: !p.is_damaged() && p.check_healthy().is_ok() && Some(p.key.topic) != transactions,
                })
            };
            let mut loads = Vec::new();
            for (turn, some) in n.context.engine.partitions().chunks(TURN).enumerate() {
                if turn > 0 {
                    n.context.host.yield_now().await;
                }
                loads.extend(some.iter().filter_map(load));
            }
            loads
        });
        all.extend(here.await.into_iter().flatten().map(|load| PartitionLoad {
            movable: load.movable && kept.get(&load.key) != Some(&core),
            ..load
        }));
    }
    all
}
