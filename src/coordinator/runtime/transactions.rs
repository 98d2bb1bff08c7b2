//! Records that clients write in their transactions, and the markers that end them.

use std::{cell::Cell, time::Duration};

use futures_lite::future;
use millrace_engine::kafka_batch::{Marker, NewRecord};

use super::{Instance, PATIENCE, Producer, StateMachine, Unavailable};
use crate::{
    error::BrokerError,
    replication::{partition_operations::AppendRequest, services::Platform},
};

/// Counts something for as long as it lives.
struct Counted<'a>(&'a Cell<usize>);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.update(|count| count - 1);
    }
}

impl<M: StateMachine, P: Platform> Instance<M, P> {
    /// As [`commit`](Self::commit), for records in a producer's transaction.
    ///
    /// # Errors
    /// What `check` says, or why the log does not have them. They may still be committed.
    pub async fn commit_transactional(
        &self,
        producer: Producer,
        records: &[NewRecord],
        check: impl FnOnce(&mut M, i64) -> Result<(), BrokerError>,
        apply: impl FnOnce(&mut M, i64),
    ) -> Result<(), BrokerError> {
        self.transactional_commits.update(|count| count + 1);
        let _counted = Counted(&self.transactional_commits);
        self.commit_batch(Some(producer), records, check, apply, |error| error)
            .await
    }

    /// Appends a marker, waits until it is committed, and lets `apply` end the transaction in the
    /// state. The caller must not drop the future, or the state lacks a marker that the log has.
    ///
    /// # Errors
    /// [`BrokerError`]. The marker may still be committed, and is to be sent again.
    pub async fn commit_marker(&self, marker: Marker, apply: impl FnOnce(&mut M)) -> Result<(), BrokerError> {
        let turn = self.turn.acquire(1).await;
        self.carry_out_and_trim().await;
        let min_insync = self.begin_append()?;
        self.check_active().map_err(|_| BrokerError::NotLeader)?;
        let request = AppendRequest::marker(self.key, self.epoch, marker, min_insync);
        let in_flight = self.in_flight(request.submit(&self.replication).await?);
        drop(turn);
        let applying = self.applying.acquire(1).await;
        let committed = self.committed(&in_flight).await;
        // Also after an error, since the outcome is final: a snapshot of a state without the marker
        // would open the transaction again behind it.
        if self.check_active().is_ok() {
            self.with(|state, _| apply(state));
        }
        drop(applying);
        self.marked.wake_all();
        committed?;
        self.trim().await;
        Ok(())
    }

    /// As [`read`](Self::read), once the state has all transactional records that were appended before
    /// the call. If it is not `is_stable` then, markers have up to `patience` to make it so.
    ///
    /// # Errors
    /// [`Unavailable`].
    pub async fn read_stable<T>(
        &self,
        entry: &str,
        patience: Duration,
        is_stable: impl Fn(&M) -> bool,
        look: impl FnOnce(&M) -> T,
    ) -> Result<T, Unavailable> {
        if self.transactional_commits.get() > 0 {
            let applied = async {
                drop(self.applying.acquire(1).await);
                Ok(())
            };
            let late = async {
                self.context().sleep(PATIENCE).await;
                Err(Unavailable::Loading)
            };
            future::or(applied, late).await?;
        }
        let stable = self.marked.wait(|| self.look(&is_stable).then_some(()));
        future::or(stable, async { self.context().sleep(patience).await }).await;
        self.read(entry, look).await
    }
}
