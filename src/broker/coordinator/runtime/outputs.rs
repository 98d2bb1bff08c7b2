//! Changes that the state makes before the log has them: their records are appended, and responses
//! are sent once the records before them are committed.

use std::collections::HashSet;

use super::{Instance, Output, ReplyId, StateMachine, Unavailable, log::InFlight, snapshot::SnapshotDue};
use crate::{error::BrokerError, replication::services::Platform};

/// Most outputs that are carried out together: their records share flushes.
const OUTPUTS_MAX: usize = 1024;

/// An output whose records have been passed to the log.
enum SubmittedOutput<R> {
    Write {
        entry: String,
        is_essential: bool,
        appended: Result<InFlight, BrokerError>,
    },
    Respond(String, ReplyId, R),
}

impl<M: StateMachine, P: Platform> Instance<M, P> {
    /// Carries out the outputs of the state machine in order.
    pub(super) async fn drain(&self) {
        let _turn = self.turn.acquire(1).await;
        self.carry_out_and_trim().await;
    }

    /// Like [`drain`](Self::drain), for a caller that holds `turn`.
    pub(super) async fn carry_out_and_trim(&self) {
        if self.carry_out().await {
            self.snapshot_if_due().await;
        }
    }

    /// Changes the state while no commit is in flight, and writes the change before the next one.
    /// [Reads](Self::read) wait meanwhile.
    ///
    /// # Errors
    /// The instance is not active, or the log refuses the records. If `act` was called, the next
    /// instance may lack the change, and the log may lack it until a snapshot repairs the log.
    pub(crate) async fn change_exclusively<T>(&self, act: impl FnOnce(&mut M) -> T) -> Result<T, Unavailable> {
        self.change_alone(true, act).await
    }

    /// As [`change_exclusively`](Self::change_exclusively), for a change that the next instance
    /// would make, too, when it loads. Reads may therefore see it at once.
    pub(crate) async fn change_as_on_load(&self, act: impl FnOnce(&mut M)) {
        // After an error, a snapshot writes the change, or the next load repeats it.
        _ = self.change_alone(false, act).await;
    }

    async fn change_alone<T>(&self, is_hidden: bool, act: impl FnOnce(&mut M) -> T) -> Result<T, Unavailable> {
        /// Unblocks reads even if the caller's future is dropped.
        struct Ahead<'a, M: StateMachine, P: Platform>(&'a Instance<M, P>);
        impl<M: StateMachine, P: Platform> Drop for Ahead<'_, M, P> {
            fn drop(&mut self) {
                self.0.is_ahead.set(false);
                self.0.caught_up.wake_all();
            }
        }

        let _turn = self.turn.acquire(1).await;
        // Wait for the commits in flight. No new one is appended while `turn` is held.
        drop(self.applying.acquire(1).await);
        self.check_active()?;
        let result = self.with(|state, _| act(state));
        self.wake_clock();
        self.is_ahead.set(is_hidden);
        let ahead = Ahead(self);
        let has_written = self.carry_out().await;
        drop(ahead);
        if has_written {
            self.snapshot_if_due().await;
        }
        self.check_active()?;
        match self.snapshot_due.get() {
            SnapshotDue::Now => Err(Unavailable::Loading),
            SnapshotDue::AtBytes(_) => Ok(result),
        }
    }

    /// Returns whether the log has accepted records. The caller holds `turn`.
    async fn carry_out(&self) -> bool {
        let mut has_written = false;
        loop {
            let steps = self.begin_outputs().await;
            if steps.is_empty() {
                return has_written;
            }
            let mut refused = HashSet::new();
            for step in steps {
                match step {
                    SubmittedOutput::Write {
                        entry,
                        is_essential,
                        appended,
                    } => {
                        let is_written = self.finish_write(&entry, appended).await;
                        has_written |= is_written;
                        if !is_written && is_essential {
                            self.with(|state, _| state.refused(&entry));
                            self.wake_clock();
                            refused.insert(entry);
                        }
                    }
                    SubmittedOutput::Respond(entry, reply, mut response) => {
                        if self.check_active().is_err() || refused.contains(&entry) {
                            M::revoke(&mut response);
                        }
                        self.replies.respond(reply, response);
                    }
                }
            }
        }
    }

    /// Takes outputs of the state machine, and hands their records to the log.
    async fn begin_outputs(&self) -> Vec<SubmittedOutput<M::Response>> {
        let mut steps = Vec::new();
        while steps.len() < OUTPUTS_MAX
            && let Some(output) = self.with(|state, _| state.poll_output())
        {
            steps.push(match output {
                Output::Response { entry, reply, response } => SubmittedOutput::Respond(entry, reply, response),
                Output::Records {
                    entry,
                    records,
                    is_essential,
                } => SubmittedOutput::Write {
                    entry,
                    is_essential,
                    appended: self.append(None, records).await,
                },
            });
        }
        steps
    }

    /// Waits until records are committed. False if the log has refused them.
    async fn finish_write(&self, entry: &str, appended: Result<InFlight, BrokerError>) -> bool {
        let written = match appended {
            Ok(in_flight) => self.committed(&in_flight).await,
            Err(error) => Err(error),
        };
        let Err(error) = written else { return true };
        // An inactive instance leaves the entry to the next one, which loads it from the log.
        if self.check_active().is_ok() {
            self.snapshot_due.set(SnapshotDue::Now);
            if self.is_ahead.get() {
                self.unwritten.borrow_mut().insert(entry.to_owned());
            }
            if let Some(before) = self.refusals.note() {
                tracing::error!(topic = M::TOPIC, entry, before, %error, "cannot write a coordinator's state to its log");
            }
        }
        false
    }
}
