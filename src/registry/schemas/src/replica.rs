//! One node's copy of the registry, and how it serves calls together with the other nodes' copies.
//!
//! 1. A lookup by id is decided at once, if the copy has the id.
//! 2. For any other call, the copy first gets every record that was committed when the call arrived.
//! 3. The decision's records are appended only if the log still ends where the copy does. If not, the
//!    call begins again at step 2. So no two nodes give out one id, and no node is elected.
//! 4. The response is sent once the records are committed.
//!
//! Invariants:
//! - The store has only committed records.
//! - A call is refused only by a store that has caught up, and only if none of its records may be in
//!   the log. In doubt the response is 503, so that the client tries again.

use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};

use millrace_values::SchemaId;
use thiserror::Error;

use crate::{
    api::{self, Access, Call, Response},
    store::{Record, SkippedRecord, Standing, Store},
};

/// The HTTP status after which clients try again.
const UNAVAILABLE: u32 = 503;

/// Why the log cannot be reached now.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{reason}")]
pub struct Unavailable {
    /// For the client.
    pub reason: String,
}

impl Unavailable {
    /// With this reason.
    pub fn because(reason: impl ToString) -> Self {
        let reason = reason.to_string();
        Self { reason }
    }
}

/// What a read of the log returns.
#[derive(Debug)]
pub enum Fetched {
    /// Committed records.
    Records {
        /// By rising offsets. Some may be below the offset that was asked for.
        records: Vec<(i64, Record)>,
        /// The offset at which the next read begins.
        end: i64,
        /// Whether no committed record follows.
        is_complete: bool,
        /// An append must fail if this has changed.
        standing: Standing,
    },
    /// The log is not the one that was read so far: it was cut, or deleted. Reads begin again at 0.
    Replaced,
}

/// Why records are not known to be committed.
#[derive(Debug, Error)]
pub enum AppendError {
    /// Nothing was appended, for example because the log ends elsewhere. Another attempt may help.
    #[error(transparent)]
    NotNow(Unavailable),
    /// The records may be committed, now or later.
    #[error(transparent)]
    Uncertain(Unavailable),
    /// Nothing was appended, and another attempt would not help.
    #[error("{}", .0.body)]
    Refused(Response),
}

/// The log of a registry, as one node reaches it.
pub trait SchemaLog {
    /// Reads from `offset` on, at the log's leader.
    ///
    /// # Errors
    /// [`Unavailable`].
    fn read(&mut self, offset: i64) -> impl Future<Output = Result<Fetched, Unavailable>>;

    /// Appends the first of `records` or more, if the log ends at `offset`. Returns their number once
    /// they are committed.
    ///
    /// # Errors
    /// [`AppendError`].
    fn append(&mut self, offset: i64, records: &[Record]) -> impl Future<Output = Result<usize, AppendError>>;

    /// Waits before the next attempt. Returns false if the time for attempts is over.
    fn pause(&mut self) -> impl Future<Output = bool>;

    /// Reports a record that has no effect.
    fn note_skipped(&mut self, offset: i64, cause: &SkippedRecord);
}

#[derive(Default)]
struct ReplicaState {
    store: Store,
    /// Whether the store has once reached the end of the log. Before that, it may have a version that
    /// was replaced long ago.
    is_loaded: bool,
}

/// Serves lookups by id beside a [`Replica`], from any thread.
#[derive(Clone, Default)]
pub struct Lookups(Arc<RwLock<ReplicaState>>);

impl Lookups {
    /// `None` if the call needs the [`Replica`].
    #[must_use]
    pub fn serve(&self, call: &Call, access: &dyn Access) -> Option<Response> {
        let state = self.state();
        state.is_loaded.then(|| call.look_up(&state.store, access))?
    }

    /// Whether this copy has the schema as a version of `subject`, even a softly deleted one. False
    /// holds only after a [`Replica::catch_up`].
    #[must_use]
    pub fn has_version(&self, subject: &str, id: SchemaId) -> bool {
        let state = self.state();
        state.is_loaded && api::has_version(&state.store, subject, id)
    }

    /// Whether an id that this copy lacks after a [`Replica::catch_up`] does not exist.
    #[must_use]
    pub fn knows_all(&self) -> bool {
        let state = self.state();
        state.is_loaded && !state.store.standing().is_copy
    }

    fn state(&self) -> RwLockReadGuard<'_, ReplicaState> {
        self.0.read().expect("a panic ends the process")
    }

    /// Only the replica writes, so it never waits for its own long decisions.
    fn state_mut(&self) -> RwLockWriteGuard<'_, ReplicaState> {
        self.0.write().expect("a panic ends the process")
    }
}

/// One node's copy of the registry.
#[derive(Default)]
pub struct Replica {
    shared: Lookups,
}

impl Replica {
    /// A handle for other threads.
    #[must_use]
    pub fn lookups(&self) -> Lookups {
        self.shared.clone()
    }

    /// Looks at the store.
    pub fn with_store<T>(&self, look: impl FnOnce(&Store) -> T) -> T {
        look(&self.shared.state().store)
    }

    /// Gets every record that is committed now.
    ///
    /// # Errors
    /// The response for all calls that have waited for this.
    pub async fn catch_up(&mut self, log: &mut impl SchemaLog) -> Result<(), Response> {
        loop {
            match log.read(self.log_end()).await {
                Ok(Fetched::Replaced) => *self.shared.state_mut() = ReplicaState::default(),
                Ok(Fetched::Records {
                    records,
                    end,
                    is_complete,
                    standing,
                }) => {
                    let log_end = self.log_end();
                    for (offset, record) in records.iter().filter(|(offset, _)| *offset >= log_end) {
                        self.apply(log, *offset, record);
                    }
                    self.shared.state_mut().store.advance_to(end);
                    self.shared.state_mut().store.set_standing(standing);
                    if is_complete {
                        self.shared.state_mut().is_loaded = true;
                        return Ok(());
                    }
                }
                Err(_) if log.pause().await => {}
                Err(cause) => {
                    let message = format!(
                        "the registry cannot read its topic now; try again, and see `millrace cluster status`: {cause}"
                    );
                    return Err(Response::error(UNAVAILABLE, &message));
                }
            }
        }
    }

    /// Serves a call that has arrived before the last [`catch_up`](Self::catch_up) began.
    pub async fn serve(&mut self, log: &mut impl SchemaLog, call: &Call, access: &dyn Access) -> Response {
        // An earlier call has found the log replaced, and has not read the new one to its end.
        let is_loaded = self.shared.state().is_loaded;
        if !is_loaded && let Err(response) = self.catch_up(log).await {
            return response;
        }
        // Whether records of an earlier attempt may be in the log.
        let mut is_in_doubt = false;
        loop {
            let decision = call.decide(&self.shared.state().store, access);
            if decision.response.status >= 400 && is_in_doubt {
                return unconfirmed(true, "the topic's leader has not confirmed it");
            }
            let start = self.log_end();
            let Err(error) = self.commit(log, &decision.records).await else {
                return decision.response;
            };
            is_in_doubt |= matches!(error, AppendError::Uncertain(_)) || self.log_end() > start;
            let is_final = match error {
                AppendError::Refused(refusal) if !is_in_doubt => return refusal,
                AppendError::Refused(_) => true,
                AppendError::NotNow(_) | AppendError::Uncertain(_) => is_in_doubt && !call.is_repeatable(),
            };
            if is_final || !log.pause().await || self.catch_up(log).await.is_err() {
                return unconfirmed(is_in_doubt, error);
            }
        }
    }

    /// Each record is valid without the later ones, so a long list can take several batches.
    async fn commit(&mut self, log: &mut impl SchemaLog, mut records: &[Record]) -> Result<(), AppendError> {
        while !records.is_empty() {
            let count = log.append(self.log_end(), records).await?;
            assert!(count > 0, "an append takes at least one record");
            for record in records
                .split_off(..count)
                .expect("an append takes no more than it gets")
            {
                self.apply(log, self.log_end(), record);
            }
        }
        Ok(())
    }

    fn apply(&mut self, log: &mut impl SchemaLog, offset: i64, record: &Record) {
        let applied = self.shared.state_mut().store.apply(offset, record);
        if let Err(cause) = applied {
            log.note_skipped(offset, &cause);
        }
    }

    fn log_end(&self) -> i64 {
        self.shared.state().store.log_end()
    }
}

fn unconfirmed(is_in_doubt: bool, cause: impl std::fmt::Display) -> Response {
    let message = if is_in_doubt {
        format!("the change may or may not have been made; check, or repeat the request: {cause}")
    } else {
        format!("the change was not made; try again: {cause}")
    };
    Response::error(UNAVAILABLE, &message)
}
