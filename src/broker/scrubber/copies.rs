//! Gets sound batches from the other replicas of a partition, and serves their requests for sound
//! batches.

use std::{cell::RefCell, ops::Range, rc::Rc};

use bytes::Bytes;
use millrace_cluster::{
    metadata::{NodeId, record},
    replica::repair_call::{self, RepairRequest},
};
use millrace_engine::{
    Offset, PartitionKey,
    host::Host,
    scrub::{Replicas, SoundBatches},
};

use super::proofs::{self, Proofs, Scope};
use crate::{
    node::{Node, services::NodePlatform},
    replication::{Replication, calls::Channel, node_calls, services::Platform},
};

/// Responds to other nodes, on the first shard.
pub(super) fn serve(node: &Rc<Node<impl NodePlatform>>) {
    let (weak, proofs) = (Rc::downgrade(node), Rc::<RefCell<Proofs>>::default());
    let handler = move |request: Bytes| {
        let (node, proofs) = (weak.upgrade(), Rc::clone(&proofs));
        async move {
            let response = async { respond(&node?, &proofs, &request).await }.await;
            Bytes::from(response.unwrap_or_else(|| repair_call::encode_response(&SoundBatches::default(), 0)))
        }
    };
    node.replication.calls.serve_node(Channel::Scrub, handler);
}

/// The response to another node's request. `None` if the request is invalid, or this node has no
/// such replica or cannot tell yet.
async fn respond(node: &Rc<Node<impl NodePlatform>>, proofs: &Rc<RefCell<Proofs>>, request: &[u8]) -> Option<Vec<u8>> {
    let request: RepairRequest = record::decode(request)
        .inspect_err(|error| tracing::warn!(%error, "another node's request for sound batches is invalid"))
        .ok()?;
    match request {
        RepairRequest::Batches { key, from, until, skip } => batches(node, key.into(), from..until, skip).await,
        RepairRequest::Damage { key, until } => damage(node, proofs, key.into(), until).await.map(<[u8]>::to_vec),
    }
}

async fn batches(
    node: &Rc<Node<impl NodePlatform>>,
    key: PartitionKey,
    offsets: Range<Offset>,
    skip: u64,
) -> Option<Vec<u8>> {
    let shard = node.context.view().placement.get(&key)?.index();
    let read = node.router.call(node, shard, move |node| async move {
        let engine = &node.context.engine;
        let partition = engine.partition(&key)?;
        let sound = engine.sound_batches(&partition, offsets, repair_call::BATCH_BYTES);
        Some(repair_call::encode_response(&sound.await, skip))
    });
    read.await.ok()?
}

/// Whether the log is damaged below `until`. It counts as sound only after it has been verified.
async fn damage(
    node: &Rc<Node<impl NodePlatform>>,
    proofs: &Rc<RefCell<Proofs>>,
    key: PartitionKey,
    until: Offset,
) -> Option<&'static [u8]> {
    let view = node.context.view();
    let shard = view.placement.get(&key)?.index();
    let epoch = view.image.partition(&key.topic, key.partition)?.leader_epoch;
    let has_slack = view.image.slack(&key) > 0;
    let scope = Scope { epoch, until };
    // Checked first, so that the marks below include all that the verification has found.
    let is_verified = proofs.borrow().covers(key, scope, node.context.host.uptime());
    let is_damaged = node.router.call(node, shard, move |node| async move {
        let is_damaged = node.context.engine.partition(&key)?.is_damaged_below(until);
        // With slack a replica may lack committed records until it serves as the leader.
        let may_lack = has_slack && node.replication.slot(&key)?.check_leads(epoch).is_err();
        (is_damaged || node.context.scrubber_stats.get().has_recalled_damage && !may_lack).then_some(is_damaged)
    });
    if is_damaged.await.ok()?? {
        return Some(repair_call::DAMAGED);
    }
    if !is_verified {
        proofs::request(node, proofs, shard, key, scope);
    }
    is_verified.then_some(repair_call::SOUND)
}

/// The other replicas of a partition. Those outside the ISR count, too: the repair compares epochs.
pub(super) struct OtherNodes<'a, P: Platform> {
    replication: &'a Rc<Replication<P>>,
    key: PartitionKey,
    nodes: Vec<NodeId>,
}

impl<'a, P: Platform> OtherNodes<'a, P> {
    pub(super) fn of(replication: &'a Rc<Replication<P>>, key: PartitionKey) -> Self {
        let view = replication.context.view();
        let mut nodes = Vec::new();
        if let Some(image) = view.image.partition(&key.topic, key.partition) {
            nodes.extend(image.replicas.iter().filter(|node| **node != view.me));
            // Ask in-sync replicas first: a node that hangs leaves the ISR, and would cost a
            // timeout for each request.
            nodes.sort_by_key(|node| !image.isr.contains(node));
        }
        Self {
            replication,
            key,
            nodes,
        }
    }
}

impl<P: Platform> Replicas for OtherNodes<'_, P> {
    fn count(&self) -> usize {
        self.nodes.len()
    }

    fn is_in_sync(&self, replica: usize) -> bool {
        let view = self.replication.context.view();
        let image = view.image.partition(&self.key.topic, self.key.partition);
        image.is_some_and(|image| image.isr.contains(&self.nodes[replica]))
    }

    async fn read(&self, replica: usize, offsets: Range<Offset>) -> SoundBatches {
        let node = self.nodes[replica];
        let sound = node_calls::sound_batches(self.replication, node, self.key, offsets).await;
        sound.unwrap_or_else(|error| {
            tracing::debug!(partition = %self.key, %node, error, "cannot get sound batches from a replica");
            SoundBatches::default()
        })
    }
}
