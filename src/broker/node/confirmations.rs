//! Stores the [`Confirmation`]s of this node's leaders, for the replicas that are down.

use std::rc::Rc;

use millrace_cluster::{
    controller::history::{self, Confirmation},
    metadata::Image,
};
use millrace_engine::{PartitionKey, host::Host};

use super::{services::NodePlatform, state::Node};

/// Partitions in one change of the metadata.
const AT_ONCE: usize = 1_000;

pub(super) async fn store<P: NodePlatform>(node: &Rc<Node<P>>) {
    let view = node.context.view();
    if view.image.brokers().all(|broker| !broker.fenced) {
        return;
    }
    let due = node.context.host.spawn_blocking(move || {
        let placed = |key: PartitionKey| Some((view.placement.get(&key)?.index(), key));
        Vec::from_iter(history::unconfirmed(&view.image, view.me).filter_map(placed))
    });
    for some in due.await.chunks(AT_ONCE) {
        let look = |node: Rc<Node<P>>, keys: Vec<PartitionKey>| async move {
            keys.into_iter().map(|key| of(&node, key)).collect()
        };
        let found = node.router.scatter(node, some.to_vec(), look).await;
        let found = Vec::from_iter(found.into_iter().flatten().flatten());
        let decide = |image: &Image| (found.iter().flat_map(|one| one.records(image)).collect(), ());
        if !found.is_empty()
            && let Err(error) = node.coordinator().controller.change_for_client(node, decide).await
        {
            return tracing::debug!(%error, "the confirmations of logs are not stored yet");
        }
        node.context.host.yield_now().await;
    }
}

fn of(node: &Node<impl NodePlatform>, key: PartitionKey) -> Option<Confirmation> {
    let image = &node.context.view().image;
    let slot = node.replication.slot(&key)?;
    let partition = image.partition(&key.topic, key.partition)?;
    slot.check_leads(partition.leader_epoch).ok()?;
    if slot.partition.is_damaged() {
        return None;
    }
    let status = slot.partition.status();
    // A high watermark from a checkpoint does not say what the followers have now.
    let in_sync = slot
        .follower_lags()
        .into_iter()
        .filter(|(node, _)| partition.isr.contains(node));
    let lag = in_sync.map(|(_, lag)| lag.cast_signed()).max()?;
    let committed_end = status.high_watermark.min(status.log_end - lag);
    slot.partition
        .with_state(|log| Confirmation::of(image, key, &log.epochs, status.log_end, committed_end))
}
