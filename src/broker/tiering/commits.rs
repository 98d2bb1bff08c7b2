//! Changes of catalogs. A change takes effect only in the leader epoch that it was made in, so nothing
//! rests on conditional writes of the store.

use std::{cell::RefCell, rc::Rc, sync::Arc, time::Duration};

use millrace_cluster::metadata::{
    Image, MetadataRecord, rows,
    tier::{Catalog, Role},
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, host::Host, sync::Budget};

use super::{error::TierError, state::Tiering};
use crate::{
    error::BrokerError,
    node::{Node, controller, services::NodePlatform},
    replication::slot::Slot,
};

/// Longest time between two looks of a deletion that waits for an upload.
const POLL_MAX: Duration = Duration::from_millis(100);

enum CatalogChange {
    /// The next catalog, which still has the generation of the one that it was made from; and the claim to the store
    /// that has its objects.
    Replace(Catalog, Option<Arc<str>>),
    DeleteBelow(Offset),
    /// The replicas have all of the tail.
    EndTail,
}

struct Proposal {
    key: PartitionKey,
    epoch: LeaderEpoch,
    change: CatalogChange,
}

type Respond = flume::Sender<Result<(), TierError>>;

/// A shard has one change of the metadata under way at a time, with all catalogs that are ready. Clients'
/// changes would otherwise wait behind each of them.
pub(super) struct CommitQueue {
    turn: Rc<Budget>,
    ready: RefCell<Vec<(Proposal, Respond)>>,
}

impl Default for CommitQueue {
    fn default() -> Self {
        Self {
            turn: Budget::new(1),
            ready: RefCell::default(),
        }
    }
}

/// `None` if the proposal is out of date.
fn decide(image: &Image, Proposal { key, epoch, change }: &Proposal) -> Option<Vec<MetadataRecord>> {
    let (topic, _) = (image.find(&key.topic, key.partition)).filter(|(_, p)| p.leader_epoch == *epoch)?;
    let current = image.catalogs().get(key).map(|c| Catalog::clone(c)).unwrap_or_default();
    let next = match change {
        CatalogChange::EndTail => return Some(vec![rows::TAIL.of(*key).remove()]),
        CatalogChange::DeleteBelow(offset) if current.role != Role::Tier || *offset <= current.start => {
            return Some(Vec::new());
        }
        CatalogChange::DeleteBelow(offset) => {
            let mut next = current;
            next.delete_below(*offset);
            next
        }
        CatalogChange::Replace(_, claim) if image.row(&rows::CLAIM).as_deref() != claim.as_deref() => return None,
        CatalogChange::Replace(next, _) => {
            let is_wanted = (next.role == Role::Tier) == millrace_settings::is_tiered(image, &topic.name);
            let mut next = (next.generation == current.generation && is_wanted).then(|| next.clone())?;
            next.generation += 1;
            if (current.role, next.role) == (Role::Tier, Role::Tier) {
                next.delete_below(current.start);
                assert!(
                    next.end >= current.end && next.released >= current.released,
                    "{next:?} is behind {current:?}"
                );
            }
            next
        }
    };
    Some(vec![next.record(key)])
}

impl<P: NodePlatform> Tiering<P> {
    /// Makes `next` the catalog, unless another change has come since the one that it was made from. After
    /// an error the change may still take effect.
    pub(super) async fn commit(
        &self,
        (key, epoch): (PartitionKey, LeaderEpoch),
        claim: Option<Arc<str>>,
        next: Catalog,
    ) -> Result<(), TierError> {
        self.propose(key, epoch, CatalogChange::Replace(next, claim)).await
    }

    /// Removes the tail of a restored partition.
    pub(super) async fn end_tail(&self, key: PartitionKey, epoch: LeaderEpoch) -> Result<(), TierError> {
        self.propose(key, epoch, CatalogChange::EndTail).await
    }

    async fn propose(&self, key: PartitionKey, epoch: LeaderEpoch, change: CatalogChange) -> Result<(), TierError> {
        let (sender, result) = flume::bounded(1);
        (self.commits.ready.borrow_mut()).push((Proposal { key, epoch, change }, sender));
        let _turn = self.commits.turn.acquire(1).await;
        if result.is_empty() {
            let (proposals, senders): (Vec<_>, Vec<_>) = self.commits.ready.take().into_iter().unzip();
            let decide = |_: &_, image: &Image, proposal: &Proposal| {
                (decide(image, proposal).map(|records| (records, ()))).ok_or(TierError::Superseded)
            };
            let results = controller::propose_each(&self.node, proposals, false, decide).await;
            (senders.iter().zip(results)).for_each(|(sender, result)| _ = sender.send(result));
        }
        result.try_recv().unwrap_or(Err(TierError::Superseded))
    }
}

/// Waits a while until a restore point has the records that it needs below `to`.
pub(crate) async fn wait_for_upload<P: NodePlatform>(node: &Node<P>, slot: &Slot, to: Offset) {
    let (context, Some((owed, last))) = (&node.context, slot.owed.get()) else {
        return;
    };
    // A later cut does not prolong the wait.
    while let Some((_, until)) = slot.owed.get().filter(|(_, until)| *until <= last) {
        let waits = (context.view().image.catalogs().get(&slot.key)).is_some_and(|catalog| match catalog.role {
            // Clients see the start of this catalog, so it moves with the deletion.
            Role::Tier => to > catalog.start,
            // A backup keeps deleted records for the cut.
            Role::Backup => catalog.next_offset() < owed.min(to),
            _ => false,
        });
        if !waits || context.host.uptime() >= until {
            return;
        }
        context
            .sleep(context.settings().tiering_task_interval.min(POLL_MAX))
            .await;
    }
}

/// Deletes the records below `to` in both tiers, on the leader of `epoch`. Returns the log start that
/// clients see then. The objects go with the next sweeps.
pub(crate) async fn delete_records<P: NodePlatform>(
    node: &Rc<Node<P>>,
    slot: &Slot,
    epoch: LeaderEpoch,
    to: Offset,
) -> Result<Offset, BrokerError> {
    // First, or the records would be served from the store.
    if slot.catalog().is_some() && to > slot.log_start() {
        let (key, change) = (slot.key, CatalogChange::DeleteBelow(to));
        let proposal = Proposal { key, epoch, change };
        let decide = move |_: &_, image: &Image| decide(image, &proposal).ok_or(BrokerError::NotLeader);
        controller::propose(node, false, decide).await?;
    }
    node.context.engine.delete_records(&slot.partition, to).await?;
    Ok(slot.log_start())
}
