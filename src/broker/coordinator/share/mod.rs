//! The share coordinator on one shard: keeps the state of share partitions in the partitions of
//! `__share_group_state` that the shard leads, and serves the calls of
//! [`share::store`](crate::share::store).
//!
//! `machine.rs` adapts `cluster::share::state` to the [`runtime`](super::runtime), `operations.rs`
//! commits what calls ask for, and `deleted_topics.rs` removes the state of deleted topics.

mod deleted_topics;
mod machine;
mod operations;

use std::{
    cell::Cell,
    rc::{Rc, Weak},
};

use bytes::Bytes;
use millrace_cluster::{
    group::positions::Tally,
    metadata::record::{decode, encode},
    share::state::{
        Coordinator, ShareKey, StateError, Summary,
        calls::{Operation, Response, StateRequest},
        large_calls::{LargeAnswer, LargeOperation, LargeRequest, LargeResponse},
    },
};
use millrace_engine::{LeaderEpoch, PartitionKey, host::Host, sync::Usage};

use self::machine::Machine;
use super::{
    groups::Metadata,
    runtime::{Instance, Runtime, StateMachine, Unavailable, memory_of_shard},
};
use crate::{
    error::BrokerError,
    log_rate_limiter::LogRateLimiter,
    replication::{
        Replication,
        calls::Channel,
        services::{LinuxQuic, Platform},
    },
};

/// The state of share partitions may take a node's memory divided by this.
const MEMORY_DIVISOR: usize = 16;

/// The states of one partition.
type States<P> = Rc<Instance<Machine, P>>;

/// The share coordinator of a shard.
pub struct ShareCoordinator<P: Platform = LinuxQuic> {
    replication: Rc<Replication<P>>,
    runtime: Runtime<Machine, P>,
    /// An empty state. The states of all partitions are created as its siblings, and share its
    /// memory limit.
    empty: Coordinator,
    metadata: Box<dyn Metadata>,
    /// A scan for deleted topics is scheduled.
    is_sweep_due: Cell<bool>,
    no_room: LogRateLimiter,
}

fn alive<P: Platform>(weak: &Weak<ShareCoordinator<P>>) -> Result<Rc<ShareCoordinator<P>>, StateError> {
    weak.upgrade()
        .ok_or_else(|| StateError::unavailable(BrokerError::Stopping))
}

impl<P: Platform> ShareCoordinator<P> {
    /// Follows the shard's view and serves its calls from now on.
    #[must_use]
    pub fn new(replication: &Rc<Replication<P>>, metadata: impl Metadata + 'static) -> Rc<Self> {
        let context = &replication.context;
        let of_node = context.settings().memory.as_usize() / MEMORY_DIVISOR;
        let coordinator = Rc::new(Self {
            replication: Rc::clone(replication),
            runtime: Runtime::default(),
            empty: Coordinator::new(of_node),
            metadata: Box::new(metadata),
            is_sweep_due: Cell::new(false),
            no_room: LogRateLimiter::default(),
        });
        let weak = Rc::downgrade(&coordinator);
        context.on_new_view(move |_, view| {
            if let Some(coordinator) = weak.upgrade() {
                let shard = coordinator.replication.context.shard;
                (coordinator.empty).set_bytes_max(memory_of_shard(view, shard, Machine::TOPIC, of_node));
                coordinator.follow();
                coordinator.sweep_soon();
            }
        });
        let weak = Rc::downgrade(&coordinator);
        (replication.calls).serve(Channel::ShareState, move |key, call| {
            let coordinator = alive(&weak);
            async move { encode(&async { coordinator?.serve(key, &call).await }.await).into() }
        });
        let weak = Rc::downgrade(&coordinator);
        (replication.calls).serve(Channel::LargeShareState, move |key, call| {
            let coordinator = alive(&weak);
            async move { encode(&async { coordinator?.serve_large(key, &call).await }.await).into() }
        });
        coordinator
    }

    /// Loads the partitions that the shard has begun to lead, and drops those of others.
    fn follow(self: &Rc<Self>) {
        for states in self
            .runtime
            .follow(&self.replication, || Machine::new(self.empty.sibling()))
        {
            let this = Rc::clone(self);
            self.replication.context.host.spawn(async move {
                if states.wait_for_role().await {
                    // The previous coordinator may have missed a deletion.
                    states.run(async |_: &_| |_: &mut Machine| this.sweep_soon()).await;
                }
            });
        }
    }

    async fn serve(self: &Rc<Self>, partition: PartitionKey, call: &Bytes) -> Response {
        self.run(partition, decode(call).map_err(StateError::invalid)?).await
    }

    async fn serve_large(self: &Rc<Self>, partition: PartitionKey, call: &Bytes) -> LargeResponse {
        let LargeRequest {
            group, key, operation, ..
        } = decode(call).map_err(StateError::invalid)?;
        match operation {
            LargeOperation::ReadFrom { leader_epoch, offset } => {
                let states = self.runtime.get(&self.replication, partition.partition).await?;
                // After a failed commit the log may have a record that the state lacks.
                states.check_takes_records().await?;
                states.check_active()?;
                let key = ShareKey::new(&group, key.into());
                let part = states.look(|machine| machine.state.read_from(&key, leader_epoch, offset));
                part.map(LargeAnswer::Part)
            }
            LargeOperation::Write(update) => {
                let operations = vec![(key, Operation::Write(update))];
                let mut answers = self.run(partition, StateRequest { group, operations }).await?;
                answers.pop().expect("each operation has an answer")?;
                let memory_percent = self.empty.memory_percent();
                Ok(LargeAnswer::Written { memory_percent })
            }
        }
    }

    async fn run(
        self: &Rc<Self>,
        partition: PartitionKey,
        StateRequest { group, operations }: StateRequest,
    ) -> Response {
        let states = self.runtime.get(&self.replication, partition.partition).await?;
        let operations: Vec<_> = (operations.into_iter())
            .map(|(key, operation)| (ShareKey::new(&group, key.into()), operation))
            .collect();
        let may_create = operations.iter().any(|(_, operation)| operation.is_exclusive());
        let answers = self.carry_out(&states, operations).await?;
        if may_create {
            // The topic may have been deleted meanwhile.
            self.sweep_soon();
        }
        if answers.contains(&Err(StateError::NoRoom))
            && let Some(before) = self.no_room.note()
        {
            tracing::warn!(group = ?group, before, "refused the state of a share partition: {}", StateError::NoRoom);
        }
        Ok(answers)
    }

    /// The partitions of `__share_group_state` that this shard serves now, with their leader epochs.
    pub(crate) fn serving(&self) -> Vec<(u32, LeaderEpoch)> {
        let serving = self.runtime.serving().into_iter();
        serving.map(|states| (states.key().partition, states.epoch())).collect()
    }

    /// Adds the states of those partitions.
    pub(crate) async fn tally(&self, tally: &mut Tally) {
        for states in self.runtime.serving() {
            if states.check_active().is_ok() {
                states.look(|machine| {
                    for (key, state) in machine.state.summaries() {
                        let settings = || self.replication.context.group_settings(&key.group);
                        tally.add_share(key, state, || settings().share.begins_at_start());
                    }
                });
                tally.note_share_coordinator(states.key().partition);
            }
            self.replication.context.host.yield_now().await;
        }
    }

    /// The summary of a state in one of those partitions, if it exists.
    pub(crate) fn summary(&self, index: u32, key: &ShareKey) -> Result<Option<Summary>, Unavailable> {
        let states = self.runtime.instance(index).ok_or(Unavailable::NotCoordinator)?;
        states.check_active()?;
        Ok(states.look(|machine| machine.state.summary_of(key)))
    }

    /// The start offsets in one of those partitions; `None` once that leadership has ended.
    pub(crate) fn start_offsets(&self, index: u32, epoch: LeaderEpoch) -> Option<Vec<(ShareKey, i64)>> {
        let states = self.runtime.instance(index)?;
        let start = |(key, summary): (&ShareKey, Summary)| Some((key.clone(), summary.start_offset?));
        (states.epoch() == epoch && states.check_active().is_ok())
            .then(|| states.look(|machine| machine.state.summaries().filter_map(start).collect()))
    }

    /// Memory of the states that this shard coordinates.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.empty.bytes()
    }

    /// The memory of the states, and the limit at which new states are refused.
    pub(crate) fn usage(&self) -> Usage {
        self.empty.usage()
    }

    /// Replaces the logs of all partitions that this shard leads by snapshots.
    pub async fn snapshot(&self) {
        for states in self.runtime.instances() {
            states.snapshot().await;
        }
    }
}
