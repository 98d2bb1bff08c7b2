//! Clears the cores that pinned topics have to themselves, and moves those topics there. It does so whether or not the
//! balancer is on.

use std::rc::Rc;

use futures_lite::future::or;
use millrace_cluster::cores::pins::Reserved;
use millrace_engine::{PartitionKey, host::Host};

use super::{balance, services::NodePlatform, state::Node};
use crate::shard::context::Context;

/// Runs on the first shard until the broker stops.
pub(super) async fn run(node: &Rc<Node<impl NodePlatform>>) {
    let context = &node.context;
    let stop = context.stop.wait(|| context.is_stop_wanted().then_some(()));
    or(stop, enforce(node)).await;
}

async fn enforce(node: &Rc<Node<impl NodePlatform>>) {
    let (context, coordinator) = (&node.context, node.coordinator());
    let transfers = &coordinator.core_transfers;
    // No client has connected yet.
    let mut known = context.reserved();
    report(context, &known);
    loop {
        let reserved = context.reserved();
        let is_new = reserved != known;
        if is_new {
            report(context, &reserved);
        }
        let is_pinned = reserved.grants().next().is_some();
        let has_strays = || {
            let view = context.view();
            (view.placement.iter()).any(|(key, core)| !reserved.permits(&key.topic, core.index()))
        };
        let changed = || (context.reserved_changed).wait(|| (context.reserved() != reserved).then_some(()));
        if is_pinned && (is_new || has_strays()) {
            let layout = balance::layout(node);
            let moves = context.host.spawn_blocking(move || layout().enforce_pins(is_new)).await;
            // A replica without a leader may be unable to move, and its transfer would be tried every second.
            let view = context.view();
            let is_led = |key: &PartitionKey| {
                (view.image.partition(&key.topic, key.partition)).is_some_and(|partition| partition.leader.is_some())
            };
            for (key, to) in moves.into_iter().filter(|(key, _)| is_led(key)) {
                transfers.want(key, to);
            }
            or(transfers.wait_idle(), changed()).await;
        }
        // Only now, so that the metadata which the clients then ask for names the new cores.
        let is_taken = |core: &usize| {
            reserved
                .owner(*core)
                .is_some_and(|topic| known.owner(*core) != Some(topic))
        };
        for core in (0..reserved.shards()).filter(is_taken) {
            let dismiss = |n: Rc<Node<_>>| async move { dismiss_clients(&n.context) };
            // It fails only when the broker stops.
            _ = node.router.call(node, core, dismiss).await;
        }
        known = Rc::clone(&reserved);
        // A transfer may have failed, and a replica that returns to this node goes to its last core first.
        match is_pinned {
            true => {
                or(
                    changed(),
                    context.sleep(context.settings().core_imbalance_check_interval),
                )
                .await
            }
            false => changed().await,
        }
    }
}

fn dismiss_clients(context: &Context<impl Host>) {
    context.dismissals.update(|count| count + 1);
}

fn report(context: &Context<impl Host>, reserved: &Reserved) {
    let view = context.view();
    for (id, grant) in reserved.grants() {
        let topic = view.image.topic_by_id(id).map_or("", |topic| &topic.name);
        let (cores, wanted, shards) = (&grant.cores, grant.wanted, reserved.shards());
        match cores.len() < wanted {
            false => tracing::info!(topic, ?cores, "reserves cores for a pinned topic"),
            true => tracing::warn!(
                topic,
                ?cores,
                wanted,
                shards,
                "this node has too few cores for a pinned topic, since the first one stays free. The topic is served \
                 on the cores that it has got, or else on the free ones. Raise `cores`, or run `millrace core unpin`"
            ),
        }
    }
}
