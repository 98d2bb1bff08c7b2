//! Share sessions (KIP-932): the partitions of one member at this broker, and the epoch of its next
//! request. A session holds the member's locks, and ends with the connection that opened it.
//!
//! A member may use several connections, which any cores serve, so all shards share one table.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
};

use millrace_cluster::share::partition::Holder;
use millrace_engine::{PartitionKey, sync::Usage};
use millrace_net::kafka::errors::ResponseError;
use thiserror::Error;

use crate::{hangups::Hangup, kafka::errors::Failure};

/// The epoch of a request that opens a session.
pub(crate) const OPENING: i32 = 0;
/// The epoch of a request that closes it.
pub(crate) const CLOSING: i32 = -1;

/// Memory of a session without its ids and partitions.
const SESSION_BYTES: usize = 256;

/// Names a session.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SessionKey {
    /// The group id.
    pub group: Arc<str>,
    /// The core, if clients see each as a broker (`core.endpoints`); else 0.
    pub endpoint: usize,
    /// The user. Member ids are no secret, and a client that ends a session uses up deliveries of
    /// its records.
    pub principal: Arc<str>,
    /// The member id.
    pub member: Arc<str>,
}

/// A session as one request finds it.
#[derive(Clone, Debug)]
pub struct ShareSession {
    /// The holder of the session's locks.
    pub holder: Holder,
    /// The session's partitions, in ascending order.
    pub partitions: Arc<[PartitionKey]>,
}

/// What a request changes.
#[derive(Clone, Copy, Default, Debug)]
pub struct SessionChange<'a> {
    /// Partitions to add; the session may have them already.
    pub named: &'a [PartitionKey],
    /// Partitions to remove afterwards.
    pub forgotten: &'a [PartitionKey],
    /// The session may not grow beyond this many partitions.
    pub partitions_max: usize,
}

/// Limits on the number of sessions.
#[derive(Clone, Copy, Debug)]
pub struct CountsMax {
    /// Of all groups.
    pub all: usize,
    /// Of one group at one endpoint.
    pub of_group: usize,
}

/// Why a request has no session.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ShareSessionError {
    /// The session was never opened, or is closed.
    #[error("this member has no share session here: open one with a ShareFetch of epoch 0")]
    NotFound,
    /// A request or its response was lost.
    #[error("the share session's next epoch is {expected}, not {got}: open it again with a ShareFetch of epoch 0")]
    InvalidEpoch {
        /// The session's next epoch.
        expected: i32,
        /// The request's epoch.
        got: i32,
    },
    /// The broker has too many sessions.
    #[error("this broker has {max} share sessions: close some, or raise group.share.max.share.sessions")]
    TooMany {
        /// The limit.
        max: usize,
    },
    /// The group has too many sessions.
    #[error("this group has {max} share sessions here, twice group.share.max.size: close some")]
    TooManyOfGroup {
        /// The limit.
        max: usize,
    },
    /// The session names far more partitions than exist.
    #[error("a share session may have {max} partitions in this cluster: forget those that do not exist")]
    TooManyPartitions {
        /// The limit.
        max: usize,
    },
    /// The sessions' memory is used up.
    #[error("this broker has no memory left for share sessions: close some, or raise its `memory`")]
    NoRoom,
}

impl From<ShareSessionError> for Failure {
    fn from(error: ShareSessionError) -> Self {
        use ShareSessionError as E;
        let code = match error {
            E::NotFound => ResponseError::ShareSessionNotFound,
            E::InvalidEpoch { .. } => ResponseError::InvalidShareSessionEpoch,
            E::TooMany { .. } | E::TooManyOfGroup { .. } | E::TooManyPartitions { .. } | E::NoRoom => {
                ResponseError::ShareSessionLimitReached
            }
        };
        Self::new(code, error.to_string())
    }
}

#[derive(Debug)]
struct OpenSession {
    session: ShareSession,
    next_epoch: i32,
    /// The connection that opened it.
    connection: Arc<Hangup>,
}

#[derive(Default, Debug)]
struct Table {
    entries: BTreeMap<SessionKey, OpenSession>,
    /// The keys of all entries, by the [`identity`] of their connections. No set is empty.
    by_connection: BTreeMap<usize, BTreeSet<SessionKey>>,
    bytes: usize,
    opened: u64,
}

/// No other connection has it while a session keeps this one's [`Hangup`].
fn identity(connection: &Arc<Hangup>) -> usize {
    Arc::as_ptr(connection).addr()
}

impl Table {
    fn insert(&mut self, key: &SessionKey, entry: OpenSession) {
        self.remove(key);
        self.bytes += bytes_of(key, &entry.session.partitions);
        let of_connection = self.by_connection.entry(identity(&entry.connection)).or_default();
        of_connection.insert(key.clone());
        self.entries.insert(key.clone(), entry);
    }

    fn remove(&mut self, key: &SessionKey) -> Option<ShareSession> {
        let entry = self.entries.remove(key)?;
        self.bytes -= bytes_of(key, &entry.session.partitions);
        let connection = identity(&entry.connection);
        let of_connection = self.by_connection.get_mut(&connection).expect("every entry is listed");
        of_connection.remove(key);
        if of_connection.is_empty() {
            self.by_connection.remove(&connection);
        }
        Some(entry.session)
    }
}

/// The share sessions of this node.
#[derive(Debug)]
pub struct ShareSessions {
    table: Mutex<Table>,
    bytes_max: usize,
}

fn bytes_of(key: &SessionKey, partitions: &[PartitionKey]) -> usize {
    SESSION_BYTES + key.group.len() + key.principal.len() + key.member.len() + size_of_val(partitions)
}

impl SessionChange<'_> {
    /// The partitions afterwards; `None` if they stay the same, as they do in most requests.
    fn apply(&self, before: &[PartitionKey]) -> Result<Option<Arc<[PartitionKey]>>, ShareSessionError> {
        if self.forgotten.is_empty() && self.named.iter().all(|key| before.binary_search(key).is_ok()) {
            return Ok(None);
        }
        let mut after: BTreeSet<_> = before.iter().chain(self.named).copied().collect();
        for key in self.forgotten {
            after.remove(key);
        }
        if after.len() > self.partitions_max.max(before.len()) {
            let max = self.partitions_max;
            return Err(ShareSessionError::TooManyPartitions { max });
        }
        Ok(Some(after.into_iter().collect()))
    }
}

impl ShareSessions {
    /// No sessions, and room for `bytes_max` bytes of them.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        let table = Mutex::default();
        Self { table, bytes_max }
    }

    /// The member id of each session of a group.
    #[must_use]
    pub fn members(&self, group: &str) -> BTreeMap<Holder, Arc<str>> {
        let first = SessionKey {
            group: group.into(),
            endpoint: 0,
            principal: Arc::default(),
            member: Arc::default(),
        };
        let table = self.table();
        let of_group = (table.entries.range(first..)).take_while(|(key, _)| *key.group == *group);
        (of_group.map(|(key, entry)| (entry.session.holder, Arc::clone(&key.member)))).collect()
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().expect("a panic ends the process")
    }

    /// The memory in use after one session's size changes from `before` to `after`.
    fn resized(&self, used: usize, before: usize, after: usize) -> Result<usize, ShareSessionError> {
        let used = used - before + after;
        (used <= self.bytes_max)
            .then_some(used)
            .ok_or(ShareSessionError::NoRoom)
    }

    /// The number of sessions.
    #[must_use]
    pub fn count(&self) -> usize {
        self.table().entries.len()
    }

    /// The memory of the sessions.
    pub(crate) fn usage(&self) -> Usage {
        Usage {
            used: self.table().bytes as u64,
            limit: self.bytes_max as u64,
        }
    }

    /// Opens a session. If it replaces one, it takes over its locks: the member may still be
    /// working on those records.
    ///
    /// # Errors
    /// A limit on the sessions' number, partitions or memory is reached.
    pub fn open(
        &self,
        key: &SessionKey,
        connection: &Arc<Hangup>,
        change: SessionChange<'_>,
        max: CountsMax,
    ) -> Result<ShareSession, ShareSessionError> {
        let partitions = change.apply(&[])?.unwrap_or_default();
        let mut table = self.table();
        let replaced = table.entries.get(key).map(|entry| entry.session.clone());
        if replaced.is_none() {
            let first = SessionKey {
                principal: Arc::default(),
                member: Arc::default(),
                ..key.clone()
            };
            let of_group = table.entries.range(first..);
            let of_group = of_group.take_while(|(k, _)| k.group == key.group && k.endpoint == key.endpoint);
            if of_group.count() >= max.of_group {
                return Err(ShareSessionError::TooManyOfGroup { max: max.of_group });
            }
            if table.entries.len() >= max.all {
                return Err(ShareSessionError::TooMany { max: max.all });
            }
        }
        let before = replaced.as_ref().map_or(0, |old| bytes_of(key, &old.partitions));
        self.resized(table.bytes, before, bytes_of(key, &partitions))?;
        table.opened += 1;
        let holder = replaced.map_or(Holder(table.opened), |old| old.holder);
        let session = ShareSession { holder, partitions };
        let entry = OpenSession {
            session: session.clone(),
            next_epoch: OPENING + 1,
            connection: Arc::clone(connection),
        };
        table.insert(key, entry);
        Ok(session)
    }

    /// Applies a session's next request. After [`CLOSING`] the caller releases its locks.
    ///
    /// # Errors
    /// The session does not exist, the epoch is not the expected one, or a limit is reached. The
    /// session is then unchanged.
    pub fn advance(
        &self,
        key: &SessionKey,
        epoch: i32,
        change: SessionChange<'_>,
    ) -> Result<ShareSession, ShareSessionError> {
        let table = &mut *self.table();
        if epoch == CLOSING {
            return table.remove(key).ok_or(ShareSessionError::NotFound);
        }
        let entry = table.entries.get_mut(key).ok_or(ShareSessionError::NotFound)?;
        if epoch != entry.next_epoch {
            let expected = entry.next_epoch;
            return Err(ShareSessionError::InvalidEpoch { expected, got: epoch });
        }
        if let Some(after) = change.apply(&entry.session.partitions)? {
            let before = bytes_of(key, &entry.session.partitions);
            table.bytes = self.resized(table.bytes, before, bytes_of(key, &after))?;
            entry.session.partitions = after;
        }
        entry.next_epoch = epoch.checked_add(1).unwrap_or(OPENING + 1);
        Ok(entry.session.clone())
    }

    /// Whether the session of this holder is still open.
    #[must_use]
    pub(crate) fn is_open(&self, key: &SessionKey, holder: Holder) -> bool {
        (self.table().entries.get(key)).is_some_and(|entry| entry.session.holder == holder)
    }

    /// Closes the sessions that a connection has opened. The caller releases their locks.
    #[must_use]
    pub(crate) fn close_all(&self, connection: &Arc<Hangup>) -> Vec<(Arc<str>, Holder)> {
        let table = &mut *self.table();
        let keys = table.by_connection.get(&identity(connection)).cloned();
        let close = |key: SessionKey| {
            let session = table.remove(&key).expect("only entries are listed");
            (key.group, session.holder)
        };
        keys.into_iter().flatten().map(close).collect()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::{ShareSessionError as E, *};

    const MAX: CountsMax = CountsMax { all: 3, of_group: 2 };

    fn key(group: &str, member: &str) -> SessionKey {
        SessionKey {
            group: group.into(),
            endpoint: 0,
            principal: format!("User:{member}").into(),
            member: member.into(),
        }
    }

    fn partitions(indexes: impl IntoIterator<Item = u32>) -> Vec<PartitionKey> {
        let topic = Uuid::nil();
        (indexes.into_iter().map(|partition| PartitionKey { topic, partition })).collect()
    }

    fn change<'a>(named: &'a [PartitionKey], forgotten: &'a [PartitionKey]) -> SessionChange<'a> {
        SessionChange {
            named,
            forgotten,
            partitions_max: 100,
        }
    }

    #[test]
    fn a_session_follows_its_epochs_and_keeps_its_locks_when_it_is_opened_again() -> Result<(), E> {
        let (sessions, a, none) = (ShareSessions::new(10_000), key("g", "a"), SessionChange::default());
        let (first, second) = (Arc::default(), Arc::default());
        assert_eq!(sessions.advance(&a, 1, none).err(), Some(E::NotFound));
        let holder = sessions.open(&a, &first, change(&partitions([2, 1]), &[]), MAX)?.holder;
        let changed = sessions.advance(&a, 1, change(&partitions([0, 3]), &partitions([2, 3])))?;
        assert_eq!(*changed.partitions, partitions([0, 1]));
        let repeated = sessions.advance(&a, 1, none).err();
        assert_eq!(repeated, Some(E::InvalidEpoch { expected: 2, got: 1 }));

        assert_eq!(sessions.open(&a, &second, none, MAX)?.holder, holder);
        assert_eq!(sessions.close_all(&first), []);
        assert_eq!(sessions.table().by_connection.len(), 1);
        assert_eq!(sessions.close_all(&second), [("g".into(), holder)]);
        assert!(sessions.table().by_connection.is_empty());
        assert_ne!(sessions.open(&a, &first, none, MAX)?.holder, holder);
        assert!(!sessions.is_open(&a, holder));
        sessions.advance(&a, CLOSING, none)?;
        assert_eq!((sessions.count(), sessions.table().bytes), (0, 0));
        Ok(())
    }

    #[test]
    fn sessions_stay_within_their_limits() {
        let (sessions, connection) = (ShareSessions::new(2_000), Arc::default());
        let open = |group, member, count| {
            let named = partitions(0..count);
            (sessions.open(&key(group, member), &connection, change(&named, &[]), MAX)).err()
        };
        assert_eq!([open("g", "a", 1), open("g", "b", 1)], [None, None]);
        assert_eq!(open("g", "c", 1), Some(E::TooManyOfGroup { max: 2 }));
        assert_eq!(open("h", "a", 101), Some(E::TooManyPartitions { max: 100 }));
        assert_eq!(open("h", "a", 100), Some(E::NoRoom));
        assert_eq!(open("h", "a", 1), None);
        assert_eq!(open("i", "a", 1), Some(E::TooMany { max: 3 }));
        assert_eq!(open("g", "a", 2), None);
    }
}
