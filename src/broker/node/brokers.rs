//! Keeps this broker registered, and on the quorum's leader looks after the other brokers.

use std::{rc::Rc, time::Duration};

use millrace_cluster::{
    access::letter_topics,
    controller::{brokers, reassign, registry_topic},
    metadata::{Image, Registration},
};
use millrace_engine::host::Host;
use millrace_load::WatchLimits;

use super::{
    controller::{self, Standing},
    fencing::FencingDriver,
    handovers,
    registration::{Cause, RETRY, ask_why, elapsed, register},
    services::NodePlatform,
    state::Node,
};
use crate::{
    error::MetadataError,
    shard::topics::{INTERNAL_TOPICS, OFFSETS, SHARE_STATE},
};

/// Time between two checks for silent brokers, on the quorum's leader.
const LOOK: Duration = Duration::from_millis(20);
/// Time between two checks whether this broker was fenced, on other nodes.
const LOOK_IDLY: Duration = Duration::from_millis(WatchLimits::broker(0, 0).look_ms.unsigned_abs());
/// Time between two checks that internal topics have all their replicas.
const LOOK_FOR_SHORT: Duration = Duration::from_secs(5);
/// Time between two questions to the other members why the quorum is lost.
const ASK_WHY: Duration = Duration::from_secs(1);

/// Adds replicas to the topics of the coordinators, of dead letters and of the registry, if those were created when
/// there were fewer brokers, or by a client.
async fn widen_all<P: NodePlatform>(node: &Rc<Node<P>>) {
    let settings = node.context.settings();
    for internal in INTERNAL_TOPICS {
        widen(node, internal.name, internal.replication_factor(&settings), &|_| true).await;
    }
    let view = node.context.view();
    let of_letters = view
        .image
        .topics()
        .filter(|topic| letter_topics::is_own_topic(&topic.name));
    let factor = SHARE_STATE.replication_factor(&settings);
    let short = of_letters.filter(|topic| {
        topic
            .enumerate()
            .any(|(_, _, partition)| partition.replicas.len() < factor)
    });
    let short = Vec::from_iter(short.map(|topic| topic.name.clone()));
    drop(view);
    for name in short {
        widen(node, &name, factor, &|_| true).await;
    }
    let is_in_use = |image: &Image| registry_topic::is_managed(image, registry_topic::TOPIC);
    widen(
        node,
        registry_topic::TOPIC,
        OFFSETS.replication_factor(&settings),
        &is_in_use,
    )
    .await;
}

async fn widen<P: NodePlatform>(node: &Rc<Node<P>>, name: &str, factor: usize, is_in_use: &dyn Fn(&Image) -> bool) {
    let records = |image: &Image| match image.topic(name) {
        Some(topic) if is_in_use(image) => {
            reassign::widen(image, topic, factor, &controller::defaults(node, image).brokers)
        }
        _ => Vec::new(),
    };
    let controller = &node.coordinator().controller;
    let partitions = controller.quorum.with(|q| records(q.image()).len());
    if partitions > 0 {
        tracing::info!(
            partitions,
            "adding replicas to {name}: it has fewer than its replication factor in the broker's settings"
        );
        if let Err(error) = controller.change_in_parts(node, records).await {
            tracing::warn!(%error, "cannot add replicas to {name}");
        }
    }
}

/// Registers this node again when it was fenced. On the quorum's leader it also fences silent
/// brokers, restores preferred leaders, and adds missing replicas to internal topics.
pub(super) async fn run<P: NodePlatform>(node: &Rc<Node<P>>, registration: Registration) {
    let settings = node.context.settings();
    let fencing = FencingDriver::new(node);
    let balance_every = settings.leader_imbalance_check_interval;
    let balance = settings.auto_leader_rebalance_enable;
    let me = node.context.shared.node_id;
    let coordinator = node.coordinator();
    let controller = &coordinator.controller;
    let mut balanced = node.context.host.uptime();
    let (mut looked_for_short, mut asked_why) = (balanced, balanced);
    // Why the last registration was refused: logged once, not at every attempt.
    let mut refusal: Option<String> = None;
    while !node.context.is_stopping() {
        let leads = controller.quorum.is_leader();
        // This node may lead because the previous leader died, which must then be fenced at once.
        let elected = controller
            .quorum
            .changes()
            .wait(|| (!leads && controller.quorum.is_leader()).then_some(()));
        let pause = if leads { LOOK } else { LOOK_IDLY };
        let due = node.context.host.uptime() + pause;
        futures_lite::future::or(elected, node.context.host.sleep(pause)).await;
        // The shard's probe is too rare to see every stall that must make fencing patient.
        node.context.note_delay(node.context.host.uptime().saturating_sub(due));
        let fenced = controller
            .quorum
            .with(|q| q.image().broker(me).is_some_and(|b| b.fenced));
        if fenced && controller.standing.get() == Standing::Usual && !node.context.is_stop_wanted() {
            if refusal.is_none() {
                tracing::warn!("this broker was fenced because it did not answer in time; registering again");
            }
            match register(node, &registration, Cause::Fenced).await {
                Ok(()) => refusal = None,
                Err(error) => {
                    let error = error.to_string();
                    if refusal.as_ref() != Some(&error) {
                        tracing::error!(%error, "the cluster refused the registration of this broker");
                    }
                    refusal = Some(error);
                    node.context.host.sleep(RETRY).await;
                }
            }
        }
        if !controller.quorum.is_leader() {
            fencing.watch_leader();
            // Nobody tells a node that was removed while it was cut off, and it would go on as a
            // leader.
            if controller.quorum.is_lost() && elapsed(&node.context, asked_why) >= ASK_WHY {
                asked_why = node.context.host.uptime();
                let n = Rc::clone(node);
                node.context.host.spawn(async move {
                    if let Err(removed) = ask_why(&n, false).await {
                        n.coordinator().controller.quorum.end(removed.to_string());
                    }
                });
            }
            continue;
        }
        if let Err(error) = controller.quorum.reconcile_voters() {
            tracing::warn!(%error, "cannot change the members of the metadata quorum");
        }
        fencing.fence_silent().await;
        if balance && elapsed(&node.context, balanced) >= balance_every {
            balanced = node.context.host.uptime();
            // In a task of its own: fencing must not wait while leaders prepare.
            let n = Rc::clone(node);
            node.context.host.spawn(async move {
                if let Err(error) = handovers::elect_preferred(&n).await {
                    tracing::warn!(%error, "cannot elect preferred leaders");
                }
            });
        }
        if elapsed(&node.context, looked_for_short) >= LOOK_FOR_SHORT {
            looked_for_short = node.context.host.uptime();
            widen_all(node).await;
        }
    }
}

/// Controlled shutdown: other brokers take over the partitions that this one leads.
pub(crate) async fn resign<P: NodePlatform>(node: &Rc<Node<P>>) {
    let me = node.context.shared.node_id;
    let quorum = Rc::clone(&node.coordinator().controller.quorum);
    let alone = quorum.with(|q| q.is_alone() || q.image().active().all(|n| n == me));
    if alone {
        return;
    }
    handovers::prepare_stop(node).await;
    let fenced = quorum.change_in_parts(&node.context.host, |image| brokers::stop(image, me));
    let patience = async {
        node.context.host.sleep(Duration::from_secs(2)).await;
        Err(MetadataError::NoQuorum)
    };
    if let Err(error) = futures_lite::future::or(fenced, patience).await {
        tracing::warn!(%error, "cannot hand over the partitions that this broker leads before it stops");
    }
    quorum.hand_over();
    node.context.host.sleep(Duration::from_millis(50)).await;
}
