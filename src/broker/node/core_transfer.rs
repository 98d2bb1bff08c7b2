//! Transfers partitions between cores of this node while they are served, one at a time. The steps
//! on the two shards are the engine's (`millrace_engine::shard`). Produce requests for the partition
//! wait at the [gates](crate::shard::produce_gate) meanwhile.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    ops::Bound,
    rc::Rc,
    time::{Duration, Instant},
};

use millrace_cluster::{cores::pins, metadata::Image};
use millrace_engine::{
    PartitionKey, ShardId, StorageError,
    host::Host,
    log::LogState,
    sync::{WaitList, concurrently},
};

use super::{controller::ControllerDriver, leader_requests, services::NodePlatform, state::Node};
use crate::{
    error::{BrokerError, MetadataError},
    replication,
    router::Stopping,
    shard::{context::Context, topics::OFFSETS_TOPIC, view::View},
};

/// Pause after a transfer that may succeed when it is repeated.
const RETRY: Duration = Duration::from_secs(1);
/// Producers wait for at most so many steps until the leadership has begun on the new core.
const LEADING_STEPS: u32 = 1_000;
const LEADING_STEP: Duration = Duration::from_millis(1);

/// Requested transfers.
#[derive(Default)]
pub struct CoreTransfers {
    wanted: RefCell<BTreeMap<PartitionKey, usize>>,
    /// The cores that an operator has chosen, until the metadata has them.
    kept: RefCell<BTreeMap<PartitionKey, usize>>,
    wake: WaitList,
}

impl CoreTransfers {
    /// Requests a transfer. Naming the partition's present core cancels one that has not begun.
    pub(crate) fn want(&self, key: PartitionKey, to: usize) {
        self.kept.borrow_mut().remove(&key);
        self.wanted.borrow_mut().insert(key, to);
        self.wake.wake_all();
    }

    /// Requests a transfer for an operator. The balancer then leaves the partition on that core.
    pub(crate) fn keep(&self, key: PartitionKey, to: usize) {
        self.want(key, to);
        self.kept.borrow_mut().insert(key, to);
    }

    /// Forgets the operator's choices that the metadata lacks.
    pub(crate) fn release(&self, keys: &[PartitionKey]) {
        keys.iter().for_each(|key| _ = self.kept.borrow_mut().remove(key));
    }

    /// Those choices.
    pub(crate) fn kept_in_memory(&self) -> BTreeMap<PartitionKey, usize> {
        self.kept.borrow().clone()
    }

    /// Whether a partition is on a core that an operator has chosen.
    pub(super) fn is_kept(&self, view: &View, key: PartitionKey) -> bool {
        let kept = self.kept.borrow().get(&key).copied();
        let kept = kept.or_else(|| pins::kept_on(&view.image, key, view.me));
        kept.is_some() && kept == view.placement.get(&key).map(|core| core.index())
    }

    /// The cores of all requested transfers.
    pub(super) fn targets(&self) -> BTreeMap<PartitionKey, usize> {
        self.wanted.borrow().clone()
    }

    /// Waits until each requested transfer is done or has failed.
    pub(super) async fn wait_idle(&self) {
        self.wake.wait(|| self.is_idle().then_some(())).await;
    }

    /// Core that a partition is to be transferred to, if any.
    #[must_use]
    pub fn target(&self, key: &PartitionKey) -> Option<usize> {
        self.wanted.borrow().get(key).copied()
    }

    /// Whether no transfer is requested.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.wanted.borrow().is_empty()
    }

    /// Transfers take turns, so that one that is retried does not block the others.
    fn next_after(&self, last: Option<PartitionKey>) -> Option<(PartitionKey, usize)> {
        let wanted = self.wanted.borrow();
        let mut later = wanted.range((last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        later.next().or(wanted.first_key_value()).map(|(key, to)| (*key, *to))
    }

    /// Carries out the requested transfers while the broker runs.
    pub async fn run(&self, node: &Rc<Node<impl NodePlatform>>) {
        let mut last = None;
        loop {
            let next = move || self.next_after(last);
            let stop = async {
                node.context
                    .stop
                    .wait(|| node.context.is_stop_wanted().then_some(()))
                    .await;
                None
            };
            let next = futures_lite::future::or(stop, async { Some(self.wake.wait(next).await) }).await;
            let Some((key, to)) = next else { return };
            last = Some(key);
            if node.coordinator().controller.quorum.is_lost() {
                // The transfer needs it, and would keep producers waiting in vain.
                node.context.sleep(RETRY).await;
                continue;
            }
            match self.carry_and_record(node, key, to).await {
                Ok(()) => {}
                Err(failure) if is_passing(&failure) && node.context.view().placement.contains_key(&key) => {
                    tracing::warn!(
                        partition = %key, to, error = %failure,
                        "cannot transfer a partition to another core now; trying again"
                    );
                    node.context.sleep(RETRY).await;
                    continue;
                }
                Err(failure) => {
                    tracing::error!(
                        partition = %key, to, error = %failure,
                        "cannot transfer a partition to another core"
                    );
                }
            }
            let mut wanted = self.wanted.borrow_mut();
            // A request for another core may have replaced this one.
            if wanted.get(&key) == Some(&to) {
                wanted.remove(&key);
            }
            if wanted.is_empty() {
                drop(wanted);
                // What is left of failed transfers, and of partitions that are gone.
                let view = node.context.view();
                let is_there = |key: &PartitionKey, to: usize| view.placement.get(key).is_some_and(|c| c.index() == to);
                self.kept.borrow_mut().retain(|key, to| is_there(key, *to));
                self.wake.wake_all();
            }
        }
    }

    /// Transfers a partition, and notes in the metadata whether an operator has chosen its new core.
    async fn carry_and_record<P: NodePlatform>(
        &self,
        node: &Rc<Node<P>>,
        key: PartitionKey,
        to: usize,
    ) -> Result<(), BrokerError> {
        // A pin has come since the request.
        if !node.context.reserved().permits(&key.topic, to) {
            return Ok(());
        }
        carry(node, key, to).await?;
        let (me, kept) = (node.context.shared.node_id, || {
            self.kept.borrow().get(&key) == Some(&to)
        });
        let records = |image: &Image| pins::keep(image, key, me, kept().then_some(to));
        if !records(&node.context.view().image).is_empty() {
            let controller = &node.coordinator().controller;
            controller.change_for_client(node, |image| (records(image), ())).await?;
        }
        if kept() && pins::kept_on(&node.context.view().image, key, me) == Some(to) {
            self.kept.borrow_mut().remove(&key);
        }
        Ok(())
    }
}

/// Whether it may succeed if it is tried again.
fn is_passing(error: &BrokerError) -> bool {
    matches!(
        error,
        BrokerError::Metadata(MetadataError::NoQuorum | MetadataError::Stopping(_))
    ) || error.is_elsewhere()
}

/// Fails if a partition cannot be transferred to core `to`.
///
/// # Errors
/// [`BrokerError`].
pub fn check(node: &Node<impl NodePlatform>, key: &PartitionKey, to: usize) -> Result<(), BrokerError> {
    let view = node.context.view();
    let topic = view
        .image
        .topic_by_id(&key.topic)
        .ok_or(BrokerError::UnknownPartition)?;
    if topic.partitions.len() <= key.partition as usize {
        return Err(BrokerError::UnknownPartition);
    }
    if !view.placement.contains_key(key) {
        return Err(BrokerError::NoReplica);
    }
    if to >= node.router.shards() {
        return Err(BrokerError::UnknownCore {
            cores: node.context.shared.shards,
        });
    }
    if topic.name == OFFSETS_TOPIC && to != 0 {
        return Err(BrokerError::PinnedToFirstCore);
    }
    Ok(())
}

fn core_of(node: &Node<impl NodePlatform>, key: PartitionKey) -> Option<usize> {
    Some(node.context.view().placement.get(&key)?.index())
}

/// Transfers one partition.
async fn carry<P: NodePlatform>(node: &Rc<Node<P>>, key: PartitionKey, to: usize) -> Result<(), BrokerError> {
    check(node, &key, to)?;
    let Some(source) = core_of(node, key).filter(|s| *s != to) else {
        return Ok(());
    };
    let begun = node.context.now();
    // A core that cannot store a checkpoint cannot take over a log. Nothing is held yet.
    on(node, to, |n| async move { n.context.engine.flush_all().await }).await??;
    // Appends continue while most of the recent batches are written to segments, so that little is
    // left for the pause.
    on(node, source, |n| async move { n.context.engine.flush_all().await }).await??;
    let cores = node.router.shards();
    // The other requests go on during the longer wait for those with `acks=0`.
    for acks in [0, -1] {
        let close =
            move |n: Rc<Node<P>>| async move { n.context.produce_gates.of(acks).close(&n.context.host, key).await };
        for closed in concurrently(cores, (0..cores).map(|core| on(node, core, close))).await {
            closed?;
        }
    }
    let carried = hold_and_carry(node, key, source, to, begun).await;
    if let Some(core) = core_of(node, key) {
        on(node, core, move |n| async move { wait_leading(&n, key).await }).await?;
    }
    let open = |n: Rc<Node<P>>| async move { n.context.produce_gates.open() };
    node.router
        .broadcast(node, open)
        .await
        .map_err(|Stopping| BrokerError::Stopping)?;
    carried
}

/// Waits until a replica that is elected takes appends.
async fn wait_leading(node: &Node<impl NodePlatform>, key: PartitionKey) {
    for _ in 0..LEADING_STEPS {
        if !node.replication.slot(&key).is_some_and(|slot| slot.is_elected()) {
            return;
        }
        node.context.sleep(LEADING_STEP).await;
    }
}

/// The part of a transfer during which the partition takes no appends.
async fn hold_and_carry(
    node: &Rc<Node<impl NodePlatform>>,
    key: PartitionKey,
    source: usize,
    to: usize,
    begun: Instant,
) -> Result<(), BrokerError> {
    let held = node.context.now();
    let leads = on(node, source, move |n| async move {
        replication::hold(&n.replication, &key).await
    })
    .await??;
    let settled = async {
        if leads {
            // Under the new epoch followers reject what the old core has sent and they have not
            // received yet.
            leader_requests::lead_anew(node, key.topic, key.partition).await?;
        }
        let placing = node.coordinator().controller.placing().await;
        if core_of(node, key) != Some(source) {
            return Err(BrokerError::NotLeader);
        }
        let state = on(node, source, move |n| async move { persist(&n.context, &key).await }).await??;
        Ok((placing, state))
    };
    let (placing, state) = match settled.await {
        Ok(settled) => settled,
        Err(failure) => {
            on(node, source, move |n| async move {
                replication::resume(&n.replication, &key)
            })
            .await?;
            settle(node, source, key).await?;
            return Err(failure);
        }
    };
    let log_end = state.log_end();
    let moved = hand_over(node, state, source, to).await?;
    if moved.is_ok() {
        let controller: &ControllerDriver = &node.coordinator().controller;
        controller.moved(node, key, ShardId(to as u32)).await;
        on(
            node,
            to,
            move |n| async move { n.context.arrived(&key, &n.replication) },
        )
        .await?;
    }
    drop(placing);
    tracing::info!(
        partition = %key,
        from = source,
        to,
        %log_end,
        held_ms = (node.context.now() - held).as_millis() as u64,
        took_ms = (node.context.now() - begun).as_millis() as u64,
        "transferred a partition to another core"
    );
    Ok(moved?)
}

/// Writes all of a held log to its segment files.
async fn persist(context: &Context<impl Host>, key: &PartitionKey) -> Result<LogState, StorageError> {
    let partition = context.engine.partition(key).ok_or(StorageError::InTransfer)?;
    context.engine.persist(&partition).await
}

/// Transfers a log, all of which is in segment files, between shards. The inner error is the
/// destination's, which then does not have the log.
async fn hand_over(
    node: &Rc<Node<impl NodePlatform>>,
    state: LogState,
    from: usize,
    to: usize,
) -> Result<Result<(), StorageError>, BrokerError> {
    let key = state.key;
    let adopted = on(node, to, move |n| async move {
        let config = n.context.config_of(&key);
        n.context.engine.adopt(state, config).await
    })
    .await?;
    if let Err(error) = adopted {
        fail(node, (from, to), key, &error).await?;
        return Ok(Err(error));
    }
    let gone = on(node, from, move |n| async move {
        n.replication.removed(&key);
        n.context.engine.release(&key).await
    })
    .await?;
    if let Err(error) = gone {
        fail(node, (to, from), key, &error).await?;
    }
    Ok(Ok(()))
}

/// Takes a partition offline on a shard after a failed transfer. It can be rebuilt once the `other` shard has a
/// checkpoint without it.
async fn fail(
    node: &Rc<Node<impl NodePlatform>>,
    (shard, other): (usize, usize),
    key: PartitionKey,
    error: &StorageError,
) -> Result<(), BrokerError> {
    let reason = error.to_string();
    on(node, shard, move |n| async move {
        if let Some(partition) = n.context.engine.partition(&key) {
            n.context.engine.fail_transfer(&partition, &reason);
        }
        replication::resume(&n.replication, &key);
    })
    .await?;
    let node = Rc::clone(node);
    node.context.host.clone().spawn(async move {
        let repeat = || {
            on(
                &node,
                other,
                |n| async move { n.context.engine.repeat_checkpoint().await },
            )
        };
        while let Ok(stored) = repeat().await {
            if stored.is_ok() {
                // It fails only when the broker stops.
                _ = settle(&node, shard, key).await;
                return;
            }
            node.context.sleep(RETRY).await;
        }
    });
    Ok(())
}

/// Lets a log that has failed during its transfer be rebuilt. Only the checkpoint of `shard` may name it.
async fn settle(node: &Rc<Node<impl NodePlatform>>, shard: usize, key: PartitionKey) -> Result<(), BrokerError> {
    on(node, shard, move |n| async move {
        let engine = &n.context.engine;
        engine
            .partition(&key)
            .inspect(|partition| engine.settle_transfer(partition));
    })
    .await
}

async fn on<P: NodePlatform, T, F, W>(node: &Rc<Node<P>>, shard: usize, work: W) -> Result<T, BrokerError>
where
    T: Send + 'static,
    F: Future<Output = T> + 'static,
    W: FnOnce(Rc<Node<P>>) -> F + Send + 'static,
{
    node.router
        .call(node, shard, work)
        .await
        .map_err(|Stopping| BrokerError::Stopping)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_is_replaced_by_the_next_request_for_its_partition() {
        let transfers = CoreTransfers::default();
        let key = |partition| PartitionKey {
            topic: uuid::Uuid::nil(),
            partition,
        };
        transfers.want(key(0), 1);
        transfers.want(key(0), 2);
        assert_eq!((transfers.target(&key(0)), transfers.target(&key(1))), (Some(2), None));
        assert!(!transfers.is_idle());
    }

    #[test]
    fn only_errors_that_pass_are_worth_another_attempt() {
        assert!(is_passing(&BrokerError::NotLeader));
        assert!(is_passing(&BrokerError::Storage(StorageError::InTransfer)));
        assert!(is_passing(&BrokerError::Metadata(MetadataError::NoQuorum)));
        assert!(!is_passing(&BrokerError::PinnedToFirstCore));
        assert!(!is_passing(&BrokerError::UnknownPartition));
    }

    #[test]
    fn a_transfer_that_is_retried_lets_the_others_go_first() {
        let (transfers, topic) = (CoreTransfers::default(), uuid::Uuid::nil());
        let key = |partition| PartitionKey { topic, partition };
        assert_eq!(transfers.next_after(Some(key(0))), None);
        transfers.want(key(0), 5);
        transfers.want(key(1), 6);
        let next = [None, Some(key(0)), Some(key(1))].map(|last| transfers.next_after(last));
        assert_eq!(next, [Some((key(0), 5)), Some((key(1), 6)), Some((key(0), 5))]);
    }
}
