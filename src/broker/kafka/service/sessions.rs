//! Fetch sessions (KIP-227): the broker remembers the partitions that a consumer fetches, and
//! requests name only changes.

use std::{
    collections::{HashMap, HashSet},
    rc::Rc,
    time::{Duration, Instant},
};

use millrace_engine::{LeaderEpoch, Offset, pool::Allowance};
use uuid::Uuid;

use super::Owner;

/// A partition of a session.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct SessionPartition {
    /// Topic name; up to version 12.
    pub topic: Rc<str>,
    /// Topic id; from version 13.
    pub topic_id: Uuid,
    /// Partition index.
    pub partition: i32,
}

/// What to fetch from a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Wanted {
    /// Next offset.
    pub offset: Offset,
    /// Most bytes.
    pub max_bytes: i32,
    /// Leader epoch that the client knows, if any.
    pub current_leader_epoch: LeaderEpoch,
    /// Leader epoch of the last fetched record, if the client says so.
    pub last_fetched_epoch: LeaderEpoch,
    /// High watermark in the last response, if that was stored with [`Sessions::told`].
    pub told_high_watermark: Offset,
    /// Log start offset in the same response.
    pub told_log_start: Offset,
}

/// Partitions in the order of the fetch.
pub(crate) type Partitions = Rc<Vec<(SessionPartition, Wanted)>>;

#[derive(Debug)]
struct FetchSession {
    /// Epoch of the next request.
    next_epoch: i32,
    /// In the order of their first request, unless [`Sessions::told`] has changed it.
    partitions: Partitions,
    /// Approximate size.
    bytes: usize,
    used: u64,
    used_at: Instant,
    owner: Owner,
}

/// A session that was used since then is not given up for a new one (KIP-227). Two consumers would
/// otherwise take each other's by turns.
const IN_USE: Duration = Duration::from_secs(120);

/// So many changed partitions are searched for one by one, which costs less than hashing all of a session's.
const SEARCHES_MAX: usize = 16;

/// Approximate size of a session's partitions.
fn bytes_of(partitions: &[(SessionPartition, Wanted)]) -> usize {
    let names: usize = partitions.iter().map(|(p, _)| p.topic.len()).sum();
    names + size_of_val(partitions)
}

/// Why a request does not match a session. The client then starts a new one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SessionError {
    /// The session was evicted, belongs to another core or client, or was authorized under other ACLs.
    NotFound,
    /// The epoch is not the next one.
    InvalidEpoch,
}

/// The sessions of one shard.
#[derive(Debug)]
pub struct Sessions {
    slots: Allowance,
    bytes_max: Allowance,
    bytes: usize,
    clock: u64,
    by_id: HashMap<i32, FetchSession>,
}

// Part of the released API. An allowance's cell holds one number, which a panic cannot leave half
// set.
impl std::panic::RefUnwindSafe for Sessions {}

impl Sessions {
    /// With fixed limits.
    #[cfg(test)]
    pub(crate) fn new(slots: usize, bytes_max: usize) -> Self {
        Self::of(Allowance::fixed(slots as u64), Allowance::fixed(bytes_max as u64))
    }

    /// At most `slots` sessions of together `bytes_max`, which may be shared with other shards. The
    /// least recently used one is evicted for a new one, unless it is in use.
    pub(crate) fn of(slots: Allowance, bytes_max: Allowance) -> Self {
        Self {
            slots,
            bytes_max,
            bytes: 0,
            clock: 0,
            by_id: HashMap::new(),
        }
    }

    /// Stores a session and returns its id. 0 if there is no room for it; the client then sends
    /// full requests.
    pub fn create(&mut self, owner: Owner, partitions: Partitions, now: Instant) -> i32 {
        let bytes = bytes_of(&partitions);
        let (slots, bytes_max) = (self.slots.limit() as usize, self.bytes_max.limit() as usize);
        if slots == 0 || bytes > bytes_max {
            return 0;
        }
        while self.by_id.len() >= slots || self.bytes + bytes > bytes_max {
            match self.oldest() {
                Some((id, used_at)) if now.saturating_duration_since(used_at) >= IN_USE => self.remove(id),
                _ => return 0,
            }
        }
        let id = loop {
            // Random, so that ids of other shards or earlier starts do not match.
            let id = (Uuid::new_v4().as_u128() as i32) & i32::MAX;
            if id != 0 && !self.by_id.contains_key(&id) {
                break id;
            }
        };
        self.clock += 1;
        self.by_id.insert(
            id,
            FetchSession {
                next_epoch: 1,
                partitions,
                bytes,
                used: self.clock,
                used_at: now,
                owner,
            },
        );
        self.bytes += bytes;
        self.report_use();
        id
    }

    fn report_use(&self) {
        self.slots.set_used(self.by_id.len() as u64);
        self.bytes_max.set_used(self.bytes as u64);
    }

    /// Ends the sessions that are not in use, once the node has used half of a limit. A shard
    /// cannot evict another shard's sessions, so unused ones would keep it from ever borrowing.
    pub(crate) fn release_unused(&mut self, now: Instant) {
        if self.slots.is_scarce() || self.bytes_max.is_scarce() {
            (self.by_id).retain(|_, session| now.saturating_duration_since(session.used_at) < IN_USE);
            self.bytes = self.by_id.values().map(|session| session.bytes).sum();
            self.report_use();
        }
    }

    /// The least recently used session, and when it was used.
    fn oldest(&self) -> Option<(i32, Instant)> {
        let oldest = self.by_id.iter().min_by_key(|(_, s)| s.used);
        oldest.map(|(id, session)| (*id, session.used_at))
    }

    /// Ends a session.
    pub fn remove(&mut self, id: i32) {
        if let Some(session) = self.by_id.remove(&id) {
            self.bytes -= session.bytes;
            self.report_use();
        }
    }

    /// The partitions of a client's session, if ACLs have changed since they were authorized.
    pub(crate) fn outdated(&self, id: i32, owner: &Owner) -> Option<Partitions> {
        let session = self.by_id.get(&id)?;
        (session.owner.differs_only_in_acls(owner)).then(|| Rc::clone(&session.partitions))
    }

    /// Continues an [outdated](Self::outdated) session under new ACLs, unless another request has changed it meanwhile.
    pub(crate) fn renew(&mut self, id: i32, authorized: &Partitions, owner: Owner) {
        if let Some(session) = self.by_id.get_mut(&id)
            && Rc::ptr_eq(&session.partitions, authorized)
        {
            session.owner = owner;
        }
    }

    /// Applies the changes of a request, and returns all partitions to fetch.
    ///
    /// # Errors
    /// [`SessionError`].
    pub fn update(
        &mut self,
        id: i32,
        owner: &Owner,
        epoch: i32,
        changed: Vec<(SessionPartition, Wanted)>,
        forgotten: &HashSet<SessionPartition>,
        now: Instant,
    ) -> Result<Partitions, SessionError> {
        let session = self.by_id.get_mut(&id).filter(|s| s.owner == *owner);
        let session = session.ok_or(SessionError::NotFound)?;
        if session.next_epoch != epoch {
            return Err(SessionError::InvalidEpoch);
        }
        session.next_epoch = if epoch == i32::MAX { 1 } else { epoch + 1 };
        self.clock += 1;
        (session.used, session.used_at) = (self.clock, now);
        if !forgotten.is_empty() {
            Rc::make_mut(&mut session.partitions).retain(|(p, _)| !forgotten.contains(p));
        }
        let count_before = session.partitions.len();
        if !changed.is_empty() {
            let partitions = Rc::make_mut(&mut session.partitions);
            let places: Option<HashMap<SessionPartition, usize>> =
                (changed.len() > SEARCHES_MAX).then(|| partitions.iter().map(|(p, _)| p.clone()).zip(0..).collect());
            for (partition, wanted) in changed {
                let is_it = |(p, _): &(SessionPartition, _)| p.partition == partition.partition && *p == partition;
                let place = match &places {
                    Some(places) => places.get(&partition).copied(),
                    None => partitions.iter().position(is_it),
                };
                match place {
                    Some(place) => {
                        let old = partitions[place].1;
                        partitions[place].1 = Wanted {
                            told_high_watermark: old.told_high_watermark,
                            told_log_start: old.told_log_start,
                            ..wanted
                        };
                    }
                    None => partitions.push((partition, wanted)),
                }
            }
        }
        // Sessions in use are not evicted only because the limit has fallen.
        let bytes_max = self.bytes.max(self.bytes_max.limit() as usize);
        if !forgotten.is_empty() || session.partitions.len() != count_before {
            let bytes = bytes_of(&session.partitions);
            self.bytes = self.bytes - session.bytes + bytes;
            session.bytes = bytes;
            self.bytes_max.set_used(self.bytes as u64);
        }
        let partitions = Rc::clone(&session.partitions);
        // This session is the most recently used one, and is evicted only if it alone is too large.
        // The client learns it with its next request.
        while self.bytes > bytes_max
            && let Some((id, _)) = self.oldest()
        {
            self.remove(id);
        }
        Ok(partitions)
    }
}

#[cfg(test)]
mod tests {
    use millrace_engine::pool::Pool;

    use super::*;

    const BYTES: usize = 1 << 20;

    fn partition(n: i32) -> SessionPartition {
        SessionPartition {
            topic: "t".into(),
            topic_id: Uuid::nil(),
            partition: n,
        }
    }

    const WANTED: Wanted = Wanted {
        offset: Offset(0),
        max_bytes: 1,
        current_leader_epoch: LeaderEpoch::NONE,
        last_fetched_epoch: LeaderEpoch::NONE,
        told_high_watermark: Offset(-1),
        told_log_start: Offset(-1),
    };

    #[test]
    fn a_shard_borrows_the_slots_that_other_shards_do_not_use() {
        let (slots, bytes) = (Pool::new(8), Pool::new(8));
        let [mut first, mut second] = [(); 2].map(|()| Sessions::of(slots.allowance(16), bytes.allowance(1 << 20)));
        let began = Instant::now();
        let fill = |sessions: &mut Sessions| {
            let mut create = || sessions.create(Owner::default(), Rc::new(vec![(partition(0), WANTED)]), began);
            (0..100).take_while(|_| create() != 0).count()
        };
        assert_eq!((fill(&mut first), fill(&mut second)), (16, 2));
        first.release_unused(began + IN_USE / 2);
        assert_eq!(fill(&mut second), 0);
        first.release_unused(began + IN_USE);
        assert_eq!(fill(&mut second), 14);
    }

    #[test]
    fn a_session_remembers_and_forgets() {
        let mut sessions = Sessions::new(2, BYTES);
        let id = sessions.create(
            Owner::default(),
            Rc::new(vec![(partition(0), WANTED), (partition(1), WANTED)]),
            Instant::now(),
        );
        let moved = Wanted {
            offset: Offset(9),
            ..WANTED
        };
        let now = sessions
            .update(
                id,
                &Owner::default(),
                1,
                vec![(partition(1), moved), (partition(2), WANTED)],
                &HashSet::from([partition(0)]),
                Instant::now(),
            )
            .expect("in step");
        assert_eq!(*now, [(partition(1), moved), (partition(2), WANTED)]);
        assert_eq!(
            sessions.update(id, &Owner::default(), 1, vec![], &HashSet::new(), Instant::now()),
            Err(SessionError::InvalidEpoch)
        );
        assert!(
            sessions
                .update(id, &Owner::default(), 2, vec![], &HashSet::new(), Instant::now())
                .is_ok()
        );
    }

    #[test]
    fn sessions_take_no_more_than_their_bytes() {
        let session = |partitions: i32| Rc::new((0..partitions).map(|n| (partition(n), WANTED)).collect::<Vec<_>>());
        let one = bytes_of(&session(1));
        let mut sessions = Sessions::new(100, 10 * one);
        assert_eq!(
            sessions.create(Owner::default(), session(11), Instant::now()),
            0,
            "larger than all of it"
        );
        let before = Instant::now();
        let first = sessions.create(Owner::default(), session(4), before);
        let second = sessions.create(Owner::default(), session(4), before);
        assert_eq!(
            sessions.create(Owner::default(), session(4), before),
            0,
            "both are in use"
        );
        let third = sessions.create(Owner::default(), session(4), before + IN_USE);
        let mut known = |id, epoch| {
            sessions
                .update(
                    id,
                    &Owner::default(),
                    epoch,
                    Vec::new(),
                    &HashSet::new(),
                    Instant::now(),
                )
                .is_ok()
        };
        assert!(!known(first, 1) && known(second, 1) && known(third, 1));
        // The second session grows, and evicts the third, which was used before it.
        let more = (4..8).map(|n| (partition(n), WANTED)).collect();
        assert!(
            sessions
                .update(second, &Owner::default(), 2, more, &HashSet::new(), Instant::now())
                .is_ok()
        );
        assert!(
            sessions
                .update(third, &Owner::default(), 2, Vec::new(), &HashSet::new(), Instant::now())
                .is_err()
        );
        assert_eq!(sessions.bytes, 8 * one);
        sessions.remove(second);
        assert_eq!(sessions.bytes, 0);
    }

    #[test]
    fn the_oldest_goes_when_all_slots_are_used() {
        let mut sessions = Sessions::new(2, BYTES);
        let none = HashSet::new();
        let before = Instant::now();
        let first = sessions.create(Owner::default(), Partitions::default(), before);
        let second = sessions.create(Owner::default(), Partitions::default(), before);
        let now = before + IN_USE;
        sessions
            .update(first, &Owner::default(), 1, vec![], &none, now)
            .expect("there");
        assert_ne!(sessions.create(Owner::default(), Partitions::default(), now), 0);
        assert_eq!(
            sessions.update(second, &Owner::default(), 1, vec![], &none, now),
            Err(SessionError::NotFound)
        );
        assert!(sessions.update(first, &Owner::default(), 2, vec![], &none, now).is_ok());
    }
}
