//! The durable state of share partitions, as any shard reads and changes it: by calls to the share
//! coordinators (`coordinator::share`). `leaders.rs` has both ends of the calls to the leaders of the
//! partitions that the states are about, and `large.rs` the reads and writes that may need several calls.
//!
//! Every method tries again for `share.coordinator.write.timeout.ms`, and returns only what is
//! committed.

mod large;
mod leaders;

use std::{cell::OnceCell, collections::BTreeMap, rc::Rc, time::Duration};

use bytes::Bytes;
use futures_lite::future::BoxedLocal;
use millrace_cluster::{
    controller::topics::NewTopic,
    metadata::record::{decode, encode},
    share::state::{
        ShareKey, StateError, StoredState, Summary, Update,
        calls::{Answer, Operation, Response, StateRequest},
    },
};
use millrace_engine::{
    LeaderEpoch, PartitionKey,
    host::Host,
    sync::{Budget, concurrently},
};
use millrace_net::backoff::Backoff;

use crate::{
    error::{BrokerError, MetadataError},
    replication::{
        Replication,
        calls::{self, CallError, Channel},
        services::{LinuxQuic, Platform},
    },
    shard::topics::{SHARE_STATE, SHARE_STATE_TOPIC},
};

/// Calls of one method that are in flight together.
const AT_ONCE: usize = 64;
/// Bytes of the records that the operations of one call cause, at most.
const CALL_BYTES: usize = 256 << 10;
/// Bytes of a record without its group's id and its batches, at most.
const RECORD_BYTES: usize = 128;
/// Pauses before further attempts. A new view ends one.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(250));
/// How often a reset or deletion looks up the state epoch. It changes if an attempt has succeeded
/// whose response was lost.
const REPLACE_ATTEMPTS: usize = 3;

/// Creates the topics that share groups need.
pub trait TopicCreator {
    /// Creates a topic unless it exists, with fewer replicas if there are fewer brokers.
    fn create(&self, topic: NewTopic) -> BoxedLocal<Result<(), BrokerError>>;
}

/// What the store needs of the controller.
pub trait Metadata: TopicCreator {
    /// Waits until every shard has all metadata that was committed before the call. Returns false
    /// if the quorum does not respond in time.
    fn catch_up(&self) -> BoxedLocal<bool>;
}

type Forget = Box<dyn Fn(&str, PartitionKey)>;

/// A shard's client for the stored state of all share partitions.
pub struct Store<P: Platform = LinuxQuic> {
    replication: Rc<Replication<P>>,
    metadata: Box<dyn Metadata>,
    creating: Rc<Budget>,
    forget: OnceCell<Forget>,
}

/// Repeats an attempt while its error `is_passing`, for about `patience`.
pub(super) async fn retry<P: Platform, T, E>(
    replication: &Replication<P>,
    patience: Duration,
    is_passing: impl Fn(&E) -> bool,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let context = &replication.context;
    let until = context.host.uptime() + patience;
    let mut backoff = PAUSES;
    loop {
        match attempt().await {
            Err(error) if is_passing(&error) && context.host.uptime() < until && !context.is_stopping() => {}
            result => return result,
        }
        calls::pause(replication, backoff.next_pause()).await;
    }
}

fn unexpected() -> StateError {
    StateError::invalid("the coordinator's response does not match the request")
}

impl<P: Platform> Store<P> {
    /// Serves the calls to this shard's partitions from now on.
    #[must_use]
    pub fn new(replication: &Rc<Replication<P>>, metadata: impl Metadata + 'static) -> Rc<Self> {
        let store = Rc::new(Self {
            replication: Rc::clone(replication),
            metadata: Box::new(metadata),
            creating: Budget::new(1),
            forget: OnceCell::new(),
        });
        let weak = Rc::downgrade(&store);
        (replication.calls).serve(Channel::ShareLeader, move |key, call| {
            leaders::serve(weak.upgrade(), key, call)
        });
        store
    }

    /// Sets what drops a group's cached state of a partition that this shard leads, also one that is
    /// still being read. A reset or deletion succeeds only once it was called.
    ///
    /// # Panics
    /// At the second time.
    pub(crate) fn on_reset(&self, forget: impl Fn(&str, PartitionKey) + 'static) {
        let first = self.forget.set(Box::new(forget));
        assert!(first.is_ok(), "a shard has one cache of share state");
    }

    /// Waits until this shard has all metadata that was committed before the call.
    ///
    /// # Errors
    /// [`MetadataError::NoQuorum`] if the quorum does not respond in time.
    pub async fn catch_up(&self) -> Result<(), MetadataError> {
        let has_all = self.metadata.catch_up().await;
        has_all.then_some(()).ok_or(MetadataError::NoQuorum)
    }

    /// Reads a state for the partition's leader, and fences earlier leaders.
    ///
    /// # Errors
    /// The state does not exist, a later leader or a reset has fenced the caller, or no coordinator
    /// has confirmed the operation in time.
    pub async fn read(
        &self,
        group: &str,
        key: PartitionKey,
        leader_epoch: LeaderEpoch,
    ) -> Result<StoredState, StateError> {
        let leader_epoch = leader_epoch.0;
        match self.run_one(group, key, Operation::Read { leader_epoch }).await? {
            Answer::Stored(first) => self.read_rest(group, key, leader_epoch, first).await,
            _ => Err(unexpected()),
        }
    }

    /// Merges changes into a state. Writes may overlap, and may be repeated.
    ///
    /// # Errors
    /// The state does not exist, a later leader or a reset has fenced the caller, or no coordinator
    /// has confirmed the operation in time.
    pub async fn write(&self, group: &str, key: PartitionKey, update: Update) -> Result<(), StateError> {
        self.write_in_parts(group, key, update).await.map(drop)
    }

    /// The summary of each state; `None` where there is none.
    pub async fn summaries(
        &self,
        group: &str,
        partitions: &[PartitionKey],
    ) -> Vec<Result<Option<Summary>, StateError>> {
        let operations = partitions.iter().map(|key| (*key, Operation::Summarize));
        let summary = |outcome| match outcome {
            Ok(Answer::Summary(summary)) => Ok(summary),
            Ok(_) => Err(unexpected()),
            Err(StateError::NotInitialized) => Ok(None),
            Err(error) => Err(error),
        };
        self.run(group, operations).await.into_iter().map(summary).collect()
    }

    /// Creates the states that do not exist, each with its start offset if it has one.
    pub async fn initialize(
        &self,
        group: &str,
        partitions: &[(PartitionKey, Option<i64>)],
    ) -> Vec<Result<(), StateError>> {
        if let Err(error) = self.create_topic().await {
            return vec![Err(error); partitions.len()];
        }
        let operations = (partitions.iter()).map(|&(key, start_offset)| (key, Operation::Initialize { start_offset }));
        let outcomes = self.run(group, operations).await;
        outcomes.into_iter().map(|outcome| outcome.map(drop)).collect()
    }

    /// Replaces or creates states, which then have only a start offset.
    pub async fn reset(&self, group: &str, partitions: &[(PartitionKey, i64)]) -> Vec<Result<(), StateError>> {
        if let Err(error) = self.create_topic().await {
            return vec![Err(error); partitions.len()];
        }
        let keys: Vec<PartitionKey> = partitions.iter().map(|(key, _)| *key).collect();
        let reset = |index: usize, state_epoch| Operation::Reset {
            state_epoch,
            start_offset: partitions[index].1,
        };
        self.replace(group, &keys, reset).await
    }

    /// Replaces the state that has the state epoch of `kept` by `kept`, for the partition's leader.
    /// Returns it with its new state epoch. After an error it may have only the start offset.
    pub(super) async fn rewind(
        &self,
        group: &str,
        key: PartitionKey,
        leader_epoch: LeaderEpoch,
        kept: StoredState,
    ) -> Result<StoredState, StateError> {
        let start_offset = kept.start_offset.ok_or_else(unexpected)?;
        let reset = Operation::Reset {
            state_epoch: Some(kept.state_epoch),
            start_offset,
        };
        self.run_one(group, key, reset).await?;
        let reset = self.read(group, key, leader_epoch).await?;
        if kept.batches.is_empty() || reset.start_offset != kept.start_offset {
            return Ok(reset);
        }
        let update = Update {
            state_epoch: reset.state_epoch,
            leader_epoch: leader_epoch.0,
            start_offset,
            batches: kept.batches,
        };
        self.write(group, key, update).await?;
        self.read(group, key, leader_epoch).await
    }

    /// Removes the states that exist.
    pub async fn delete(&self, group: &str, partitions: &[PartitionKey]) -> Vec<Result<(), StateError>> {
        let deleted = (self.replace(group, partitions, |_, state_epoch| Operation::Delete { state_epoch })).await;
        let or_absent = |result| match result {
            Err(StateError::NotInitialized) => Ok(()),
            other => other,
        };
        deleted.into_iter().map(or_absent).collect()
    }

    /// Runs the `operation` for each index and its current state epoch, and then tells the
    /// partition's leader.
    async fn replace(
        &self,
        group: &str,
        partitions: &[PartitionKey],
        operation: impl Fn(usize, Option<i32>) -> Operation,
    ) -> Vec<Result<(), StateError>> {
        // On success, the epoch of the last leader that has read the state.
        let mut results = vec![Err(StateError::FencedStateEpoch); partitions.len()];
        for _ in 0..REPLACE_ATTEMPTS {
            let due = (0..partitions.len()).filter(|index| results[*index] == Err(StateError::FencedStateEpoch));
            let (due, keys): (Vec<usize>, Vec<PartitionKey>) = due.map(|index| (index, partitions[index])).unzip();
            let mut found = Vec::new();
            for (index, summary) in due.into_iter().zip(self.summaries(group, &keys).await) {
                match summary {
                    Ok(summary) => found.push((index, summary)),
                    Err(error) => results[index] = Err(error),
                }
            }
            let operations = (found.iter())
                .map(|&(index, summary)| (partitions[index], operation(index, summary.map(|s| s.state_epoch))));
            for (&(index, summary), outcome) in found.iter().zip(self.run(group, operations).await) {
                results[index] = outcome.map(|_| summary.map_or(LeaderEpoch::NONE, |s| LeaderEpoch(s.leader_epoch)));
            }
        }
        let tell = async |(key, result): (&PartitionKey, Result<_, _>)| self.tell_leader(group, *key, result?).await;
        concurrently(AT_ONCE, partitions.iter().zip(results).map(&tell)).await
    }

    async fn create_topic(&self) -> Result<(), StateError> {
        let context = &self.replication.context;
        let _turn = self.creating.acquire(1).await;
        if context.view().image.topic(SHARE_STATE_TOPIC).is_none() {
            let created = self.metadata.create(SHARE_STATE.new_topic(&context.settings())).await;
            created
                .map_err(|error| StateError::unavailable(format_args!("cannot create {SHARE_STATE_TOPIC}: {error}")))?;
        }
        Ok(())
    }

    /// The partition of `__share_group_state` that stores a share partition's state.
    fn coordinating(&self, group: &str, key: PartitionKey) -> Result<PartitionKey, StateError> {
        let view = self.replication.context.view();
        let topic = view.image.topic(SHARE_STATE_TOPIC).ok_or(StateError::NotInitialized)?;
        Ok(topic.key(ShareKey::new(group, key).place(topic.partitions.len())))
    }

    /// As [`coordinating`](Self::coordinating), for a partition that must exist.
    fn coordinating_known(&self, group: &str, key: PartitionKey) -> Result<PartitionKey, StateError> {
        if (self.replication.context.view().image.find(&key.topic, key.partition)).is_none() {
            return Err(StateError::UnknownPartition);
        }
        self.coordinating(group, key)
    }

    async fn run_one(&self, group: &str, key: PartitionKey, operation: Operation) -> Result<Answer, StateError> {
        let to = self.coordinating_known(group, key)?;
        let mut outcomes = self.call(to, group, vec![(key, operation)]).await?;
        outcomes.pop().ok_or_else(unexpected)?
    }

    /// Runs operations with short results in as few calls as possible.
    async fn run(
        &self,
        group: &str,
        operations: impl Iterator<Item = (PartitionKey, Operation)>,
    ) -> Vec<Result<Answer, StateError>> {
        let (mut outcomes, mut placed) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for (index, (key, operation)) in operations.enumerate() {
            let to = self.coordinating(group, key);
            let to = to.map(|to| placed.entry(to).or_default().push((index, (key, operation))));
            outcomes.push(to.map(|()| Answer::Done));
            if index % 1024 == 1023 {
                self.replication.context.host.yield_now().await;
            }
        }
        let per_call = (CALL_BYTES / (RECORD_BYTES + group.len())).max(1);
        let calls: Vec<_> = (placed.iter())
            .flat_map(|(to, all)| all.chunks(per_call).map(move |some| (*to, some)))
            .collect();
        let called = calls.iter().map(|(to, some)| {
            let operations = some.iter().map(|(_, operation)| operation.clone());
            self.call(*to, group, operations.collect())
        });
        for ((_, some), response) in calls.iter().zip(concurrently(AT_ONCE, called).await) {
            let each = response.unwrap_or_else(|error| vec![Err(error); some.len()]);
            some.iter()
                .zip(each)
                .for_each(|((index, _), outcome)| outcomes[*index] = outcome);
        }
        outcomes
    }

    /// Calls one coordinator. On success there is a result for each operation.
    async fn call(&self, to: PartitionKey, group: &str, operations: Vec<(PartitionKey, Operation)>) -> Response {
        let count = operations.len();
        let request = Bytes::from(encode(&StateRequest {
            group: group.to_owned(),
            operations: operations
                .into_iter()
                .map(|(key, operation)| (key.into(), operation))
                .collect(),
        }));
        self.persist(async || {
            let response = self.send(Channel::ShareState, to, request.clone()).await?;
            let outcomes = decode::<Response>(&response).map_err(StateError::invalid)??;
            match outcomes
                .iter()
                .find(|outcome| matches!(outcome, Err(StateError::Unavailable { .. })))
            {
                Some(Err(error)) => Err(error.clone()),
                _ if outcomes.len() != count => Err(unexpected()),
                _ => Ok(outcomes),
            }
        })
        .await
    }

    async fn send(&self, channel: Channel, to: PartitionKey, request: Bytes) -> Result<Bytes, StateError> {
        let response = calls::call(&self.replication, channel, to, request).await;
        response.map_err(|error| match error {
            CallError::TooLarge { .. } => StateError::invalid(error),
            _ => StateError::unavailable(error),
        })
    }

    async fn persist<T>(&self, attempt: impl AsyncFnMut() -> Result<T, StateError>) -> Result<T, StateError> {
        let patience = self.replication.context.settings().share_coordinator_write_timeout;
        let is_passing = |error: &StateError| matches!(error, StateError::Unavailable { .. });
        retry(&self.replication, patience, is_passing, attempt).await
    }
}
