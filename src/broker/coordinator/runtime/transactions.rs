//! Records that clients write in their transactions, and the markers that end them.

use std::{cell::Cell, time::Duration};

use futures_lite::future;
use millrace_engine::kafka_batch::{Marker, NewRecord};

use super::{Instance, PATIENCE, Producer, StateMachine, Unavailable};
use crate::{error::BrokerError, partitions::AppendRequest, replication::services::Platform};

/// Increments a counter, and decrements it on drop.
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
    /// `check` fails, or the records cannot be appended or committed. They may still be committed.
    pub(crate) async fn commit_transactional(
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
    /// The marker cannot be appended or committed. It may still be committed, and must be sent
    /// again.
    pub(crate) async fn commit_marker(&self, marker: Marker, apply: impl FnOnce(&mut M)) -> Result<(), BrokerError> {
        let turn = self.turn.acquire(1).await;
        self.carry_out_and_trim().await;
        let min_insync = self.begin_append()?;
        self.check_active().map_err(|_| BrokerError::NotLeader)?;
        let request = AppendRequest::marker(self.key, self.epoch, marker, min_insync);
        let in_flight = self.in_flight(request.submit(&self.replication).await?);
        drop(turn);
        let applying = self.applying.acquire(1).await;
        let committed = self.committed(&in_flight).await;
        // Apply the marker even after an error, since the outcome is final. A snapshot of a state
        // without the marker would reopen the transaction after it.
        if self.check_active().is_ok() {
            self.with(|state, _| apply(state));
        }
        drop(applying);
        self.marked.wake_all();
        committed?;
        self.trim().await;
        Ok(())
    }

    /// As [`read`](Self::read), once the state has all transactional records that were appended
    /// before the call. It then waits up to `patience` for markers, until `is_stable` returns true.
    ///
    /// # Errors
    /// As [`read`](Self::read), or the earlier records are not committed in time.
    pub(crate) async fn read_stable<T>(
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
