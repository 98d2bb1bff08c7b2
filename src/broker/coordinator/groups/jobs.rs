//! Runs the state machine's jobs: large assignments and patterns on a helper thread, and the calls
//! that create and delete the state of share partitions.
//!
//! A pattern is resolved with the permissions of the member whose heartbeat triggers the job. Those
//! ACL decisions are neither audited nor cached, and principals are not stored.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    task::Poll,
    time::Duration,
};

use futures_lite::future;
use millrace_cluster::{
    group::{
        Coordinator, GroupError,
        modern::{Job, ShareWork},
        pattern::{Pattern, PatternError},
    },
    share::state::StateError,
};
use millrace_engine::{PartitionKey, host::Host, sync::Budget};
use uuid::Uuid;

use super::{Groups, members::written};
use crate::{
    log_rate_limiter::LogRateLimiter,
    replication::{Replication, services::Platform},
    share::store::Store,
};

/// Longest time between two checks, during calls, that this node is still the coordinator.
const LEADERSHIP_CHECK: Duration = Duration::from_millis(50);

/// The partitions whose calls have failed.
pub(super) type Failures = BTreeMap<PartitionKey, StateError>;

/// The error of the first partition of `topic` that has one.
pub(super) fn first_failure(failures: &Failures, topic: Uuid) -> Option<&StateError> {
    let (key, error) = failures.range(PartitionKey { topic, partition: 0 }..).next()?;
    (key.topic == topic).then_some(error)
}

/// The jobs of all groups of a shard. A group has one of each kind at a time.
pub(super) struct Jobs<P: Platform> {
    /// Each kind of job takes one of the shard's two helper threads at most, so that patterns never
    /// delay an assignment.
    assigning: Rc<Budget>,
    resolving: Rc<Budget>,
    pub(super) store: OnceCell<Rc<Store<P>>>,
    failed: LogRateLimiter,
}

impl<P: Platform> Jobs<P> {
    pub(super) fn new() -> Rc<Self> {
        Rc::new(Self {
            assigning: Budget::new(1),
            resolving: Budget::new(1),
            store: OnceCell::new(),
            failed: LogRateLimiter::default(),
        })
    }

    /// Starts a task for each job that the state machine has.
    pub(super) fn start(self: &Rc<Self>, replication: &Rc<Replication<P>>, groups: &Groups<P>) {
        while let Some(job) = groups.with(|state, _| state.poll_job()) {
            let (jobs, own, groups) = (Rc::clone(self), Rc::clone(replication), Rc::clone(groups));
            replication.context.host.spawn(async move {
                jobs.run(&own.context.host, &groups, job).await;
                if groups.check_active().is_ok() && !own.context.is_stopping() {
                    jobs.start(&own, &groups);
                }
            });
        }
    }

    /// Checks a pattern on a helper thread: a long one takes tens of milliseconds to compile.
    pub(super) async fn check_pattern(&self, host: &P::Host, text: String) -> Result<(), PatternError> {
        let _turn = self.resolving.acquire(1).await;
        host.spawn_blocking(move || Pattern::check(&text)).await
    }

    async fn run(&self, host: &P::Host, groups: &Groups<P>, job: Job) {
        match job {
            Job::Assign(job) => compute(host, &self.assigning, groups, || job.run(), Coordinator::assigned).await,
            Job::Resolve(job) => compute(host, &self.resolving, groups, || job.run(), Coordinator::resolved).await,
            Job::ShareState(work) => {
                let called = self.call_store(host, groups, &work, &[]).await;
                report(groups, &work, &called).await;
            }
        }
    }

    /// Calls the share coordinators for `work` once its records are committed, and then sets the
    /// start offsets in `resets`. The caller must [`report`] the result.
    pub(super) async fn call_store(
        &self,
        host: &P::Host,
        groups: &Groups<P>,
        work: &ShareWork,
        resets: &[(PartitionKey, i64)],
    ) -> Result<Failures, GroupError> {
        let (store, group) = (self.store.get().expect("set before the first request"), &work.group);
        written(groups, group).await?;
        let calls = async {
            let deleted = store.delete(group, &work.delete).await;
            let initialized = store.initialize(group, &work.initialize).await;
            let reset = store.reset(group, resets).await;
            let results = (work.delete.iter().zip(deleted))
                .chain(work.initialize.iter().map(|(key, _)| key).zip(initialized))
                .chain(resets.iter().map(|(key, _)| key).zip(reset));
            results
                .filter_map(|(key, result)| Some((*key, result.err()?)))
                .collect()
        };
        // The store retries calls for seconds, and replaces the state of whichever epoch it then
        // reads. The calls must stop before they can replace a state that the next coordinator has
        // written.
        let mut failures: Failures = while_coordinator(host, groups, calls).await?;
        if let Some((partition, error)) = failures.first_key_value()
            && let Some(before) = self.failed.note()
        {
            tracing::warn!(group, %partition, %error, before, "cannot create or delete the state of a share partition");
        }
        // If any partition of a topic fails, the topic's deletion is repeated, which undoes all its
        // resets.
        let deleted: BTreeSet<Uuid> = work.delete.iter().map(|key| key.topic).collect();
        for (key, _) in resets.iter().filter(|(key, _)| deleted.contains(&key.topic)) {
            if let Some(error) = first_failure(&failures, key.topic).cloned() {
                failures.entry(*key).or_insert(error);
            }
        }
        Ok(failures)
    }
}

/// Runs `task` as long as no other node can have taken over. That is checked before each poll,
/// because after a pause of the process a response may be ready before any timer.
async fn while_coordinator<P: Platform, T>(
    host: &P::Host,
    groups: &Groups<P>,
    task: impl Future<Output = T>,
) -> Result<T, GroupError> {
    let deposed = future::poll_fn(
        |_| match groups.check_active().and_then(|()| groups.check_not_deposed()) {
            Ok(()) => Poll::Pending,
            Err(_) => Poll::Ready(Err(GroupError::NotCoordinator)),
        },
    );
    let wake_for_checks = async {
        loop {
            host.sleep(LEADERSHIP_CHECK).await;
        }
    };
    future::or(deposed, future::or(async { Ok(task.await) }, wake_for_checks)).await
}

/// Runs `job` on a helper thread once it holds `turn`, and passes the result to the state machine.
async fn compute<P: Platform, T: Send + 'static>(
    host: &P::Host,
    turn: &Rc<Budget>,
    groups: &Groups<P>,
    job: impl FnOnce() -> T + Send + 'static,
    take: impl FnOnce(&mut Coordinator, T, i64),
) {
    let turn = turn.acquire(1).await;
    if groups.check_active().is_ok() {
        let result = host.spawn_blocking(job).await;
        drop(turn);
        groups.change(|state, now| take(state, result, now)).await;
    }
}

/// Tells the state machine how the calls of `work` have ended, and appends the resulting records.
pub(super) async fn report<P: Platform>(groups: &Groups<P>, work: &ShareWork, called: &Result<Failures, GroupError>) {
    let mut failed: Vec<Uuid> = match called {
        Ok(failures) => failures.keys().map(|key| key.topic).collect(),
        Err(_) => work.topics(),
    };
    failed.dedup();
    let done = |state: &mut Coordinator, now| state.share_work_done(work, &failed, now);
    groups.change(done).await;
}
