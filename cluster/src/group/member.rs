//! The members of a classic group, and the protocols that they have in common.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use bytes::Bytes;

use crate::is_fully_checked;

/// Identifies a request that waits for its response.
pub type ReplyId = u64;

/// A member of a group.
#[derive(Clone, Debug)]
pub struct GroupMember {
    /// Member id, given by the coordinator.
    pub id: String,
    /// `group.instance.id` of a static member (KIP-345).
    pub instance_id: Option<String>,
    /// `client.id` of the client.
    pub client_id: String,
    /// Address that the client connects from.
    pub client_host: String,
    /// Silence after which the member is removed, ms.
    pub session_timeout_ms: i32,
    /// Time that the member has to join again in a rebalance, ms.
    pub rebalance_timeout_ms: i32,
    /// Assignment protocols that it supports.
    pub protocols: Protocols,
    /// What the leader has assigned to it.
    pub assignment: Bytes,
    /// Its JoinGroup request, while that waits for the rebalance.
    pub awaiting_join: Option<ReplyId>,
    /// Its SyncGroup request, while that waits for the leader.
    pub awaiting_sync: Option<ReplyId>,
    /// Whether its client has hung up since that JoinGroup request.
    pub(super) has_hung_up: bool,
    /// When its session ends, ms.
    pub session_deadline: i64,
}

/// The assignment protocols that a member supports, preferred first, with its subscription under
/// each.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Protocols {
    listed: Vec<(String, Bytes)>,
    /// Memory of the protocols, bytes.
    bytes: usize,
}

impl From<Vec<(String, Bytes)>> for Protocols {
    fn from(listed: Vec<(String, Bytes)>) -> Self {
        // Names are keys of `Members::protocol_counts`, too.
        let each = |(name, subscription): &(String, Bytes)| {
            size_of::<(String, Bytes)>() + size_of::<(String, usize)>() + 2 * name.len() + subscription.len()
        };
        let bytes = listed.iter().map(each).sum();
        Self { listed, bytes }
    }
}

impl Protocols {
    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }

    /// The subscription under a protocol; empty if the member does not support it.
    #[must_use]
    pub fn subscription(&self, protocol: &str) -> Bytes {
        let found = self.listed.iter().find(|(name, _)| name == protocol);
        found.map(|(_, subscription)| subscription.clone()).unwrap_or_default()
    }

    /// Names and subscriptions, preferred first.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &(String, Bytes)> {
        self.listed.iter()
    }

    /// Their memory, bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Names, preferred first.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.listed.iter().map(|(name, _)| name.as_str())
    }

    /// Names without repetitions.
    pub(super) fn distinct(&self) -> HashSet<&str> {
        self.names().collect()
    }
}

/// Smallest size that the subscriptions and the assignment of a member are counted with, bytes. A
/// member whose subscription grows within it needs no further memory.
pub const MEMBER_LEAST: usize = 4 << 10;

/// Memory of a member, bytes. `names` is the length of its ids, its client id and its host.
pub(super) fn member_bytes(names: usize, protocols: &Protocols, assignment: usize) -> usize {
    // Ids are keys and values of maps, too.
    size_of::<GroupMember>() + 2 * names + MEMBER_LEAST.max(protocols.bytes + assignment)
}

impl GroupMember {
    /// Whether its session can end: not while a request of it waits for others.
    pub(super) fn can_expire(&self) -> bool {
        self.has_hung_up || self.awaiting_join.is_none() && self.awaiting_sync.is_none()
    }

    fn expiry(&self) -> Option<i64> {
        self.can_expire().then_some(self.session_deadline)
    }

    /// Begins its session again.
    pub(super) fn prolong(&mut self, now: i64) {
        self.session_deadline = now + i64::from(self.session_timeout_ms);
    }

    /// Length of its ids, its client id and its host, bytes.
    fn names(&self) -> usize {
        self.id.len() + self.instance_id.as_ref().map_or(0, String::len) + self.client_id.len() + self.client_host.len()
    }

    /// Its memory with an assignment of so many bytes.
    pub(super) fn bytes_with(&self, assignment: usize) -> usize {
        member_bytes(self.names(), &self.protocols, assignment)
    }

    /// Its memory, bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes_with(self.assignment.len())
    }
}

/// What follows from all members of a group, and is kept so that a request need not visit them.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
struct MemberTally {
    bytes: usize,
    /// The JoinGroup requests that wait, with the ids of their members.
    joining: BTreeSet<(ReplyId, String)>,
}

impl MemberTally {
    fn add(&mut self, member: &GroupMember) {
        self.bytes += member.bytes();
        if let Some(reply) = member.awaiting_join {
            self.joining.insert((reply, member.id.clone()));
        }
    }

    fn subtract(&mut self, member: &GroupMember) {
        self.bytes -= member.bytes();
        if let Some(reply) = member.awaiting_join {
            self.joining.remove(&(reply, member.id.clone()));
        }
    }
}

/// The members of a group, by member id. The cost of a request does not depend on their number.
///
/// Invariants: `protocol_counts` is how many members support each protocol, and `tally` is that of all members. No
/// session ends before `first_expiry`.
#[derive(Clone, Default, Debug)]
pub struct Members {
    by_id: BTreeMap<String, GroupMember>,
    protocol_counts: HashMap<String, usize>,
    tally: MemberTally,
    /// A prolonged session leaves it as it is, until [`find_first_expiry`](Self::find_first_expiry).
    first_expiry: Option<i64>,
}

fn earlier(first_expiry: Option<i64>, member: &GroupMember) -> Option<i64> {
    first_expiry.into_iter().chain(member.expiry()).min()
}

impl Members {
    /// A member by its id.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&GroupMember> {
        self.by_id.get(id)
    }

    /// Changes a member, but not its protocols: [`set_protocols`](Self::set_protocols) does that.
    pub(super) fn change<T>(&mut self, id: &str, change: impl FnOnce(&mut GroupMember) -> T) -> Option<T> {
        let member = self.by_id.get_mut(id)?;
        self.tally.subtract(member);
        let result = change(member);
        self.tally.add(member);
        self.first_expiry = earlier(self.first_expiry, member);
        Some(result)
    }

    /// As [`change`](Self::change), for all members.
    pub(super) fn change_all(&mut self, mut change: impl FnMut(&mut GroupMember)) {
        for member in self.by_id.values_mut() {
            self.tally.subtract(member);
            change(member);
            self.tally.add(member);
        }
        self.find_first_expiry();
    }

    /// Memory of all members, bytes.
    pub(super) fn bytes(&self) -> usize {
        self.tally.bytes
    }

    /// Number of members whose JoinGroup request waits.
    pub(super) fn joining(&self) -> usize {
        self.tally.joining.len()
    }

    /// The id of the member whose JoinGroup request this is, while it waits.
    pub(super) fn joining_with(&self, reply: ReplyId) -> Option<String> {
        let (found, id) = self.tally.joining.range((reply, String::new())..).next()?;
        (*found == reply).then(|| id.clone())
    }

    /// A time before which no session ends, ms; `None` if none can end.
    pub(super) fn first_expiry(&self) -> Option<i64> {
        self.first_expiry.filter(|_| !self.is_empty())
    }

    /// Makes [`first_expiry`](Self::first_expiry) exact, by a visit of all members.
    pub(super) fn find_first_expiry(&mut self) {
        self.first_expiry = self.iter().filter_map(GroupMember::expiry).min();
    }

    /// Whether there is a member with this id.
    #[must_use]
    pub fn contains(&self, id: &str) -> bool {
        self.by_id.contains_key(id)
    }

    /// Number of members.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// All members, by member id.
    pub fn iter(&self) -> impl Iterator<Item = &GroupMember> {
        self.by_id.values()
    }

    /// Adds a member, or replaces the one with its id.
    pub(super) fn insert(&mut self, member: GroupMember) {
        self.remove(&member.id);
        for name in member.protocols.distinct() {
            match self.protocol_counts.get_mut(name) {
                Some(count) => *count += 1,
                None => _ = self.protocol_counts.insert(name.to_owned(), 1),
            }
        }
        self.tally.add(&member);
        self.first_expiry = earlier(self.first_expiry(), &member);
        self.by_id.insert(member.id.clone(), member);
    }

    /// Removes a member.
    pub(super) fn remove(&mut self, id: &str) -> Option<GroupMember> {
        let member = self.by_id.remove(id)?;
        self.tally.subtract(&member);
        for name in member.protocols.distinct() {
            match self.protocol_counts.get_mut(name) {
                Some(count) if *count > 1 => *count -= 1,
                _ => _ = self.protocol_counts.remove(name),
            }
        }
        Some(member)
    }

    /// Replaces the protocols of a member.
    pub(super) fn set_protocols(&mut self, id: &str, protocols: Protocols) {
        if let Some(member) = self.remove(id) {
            self.insert(GroupMember { protocols, ..member });
        }
    }

    /// Checks the invariants.
    pub(super) fn assert_counts(&self) {
        if is_fully_checked(self.len() * self.protocol_counts.len()) {
            let mut counts = HashMap::new();
            for name in self.iter().flat_map(|member| member.protocols.distinct()) {
                *counts.entry(name.to_owned()).or_default() += 1;
            }
            assert_eq!(self.protocol_counts, counts, "the protocols of a group are miscounted");
            let mut tally = MemberTally::default();
            self.iter().for_each(|member| tally.add(member));
            assert_eq!(self.tally, tally, "the members of a group are miscounted");
            let is_foreseen = |expiry| self.first_expiry.is_some_and(|first| first <= expiry);
            assert!(
                self.iter().filter_map(GroupMember::expiry).all(is_foreseen),
                "a session ends before {:?}",
                self.first_expiry
            );
        }
    }

    /// Whether there is a member with another id.
    pub(super) fn has_other_than(&self, id: &str) -> bool {
        self.len() > usize::from(self.contains(id))
    }

    /// Whether all members but the one with this id support one of these protocols.
    pub(super) fn have_common_protocol(&self, id: &str, protocols: &Protocols) -> bool {
        let own = self
            .get(id)
            .map(|member| member.protocols.distinct())
            .unwrap_or_default();
        let others = self.len() - usize::from(self.contains(id));
        let count = |name: &str| self.protocol_counts.get(name).copied().unwrap_or(0);
        protocols
            .names()
            .any(|name| count(name) - usize::from(own.contains(name)) == others)
    }

    /// The protocol that most members prefer among those that all support.
    #[must_use]
    pub(crate) fn vote(&self) -> Option<String> {
        let common = |name: &&str| self.protocol_counts.get(*name) == Some(&self.len());
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for name in self.iter().filter_map(|member| member.protocols.names().find(common)) {
            *votes.entry(name).or_default() += 1;
        }
        let most = votes.into_iter().max_by_key(|(_, count)| *count);
        most.map(|(name, _)| name.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_one_member_keeps_what_a_request_needs_of_all() {
        let mut members = Members::default();
        for number in 0..3 {
            members.insert(GroupMember {
                id: number.to_string(),
                instance_id: None,
                client_id: String::new(),
                client_host: String::new(),
                session_timeout_ms: 100,
                rebalance_timeout_ms: 100,
                protocols: vec![("range".to_owned(), Bytes::new())].into(),
                assignment: Bytes::new(),
                awaiting_join: Some(10 + number),
                awaiting_sync: None,
                has_hung_up: false,
                session_deadline: 100,
            });
        }
        assert_eq!((members.joining(), members.first_expiry()), (3, None));
        assert_eq!(members.joining_with(11).as_deref(), Some("1"));

        let before = members.bytes();
        members.change("1", |member| {
            member.awaiting_join = None;
            member.assignment = vec![0; 2 * MEMBER_LEAST].into();
        });
        assert_eq!((members.joining(), members.joining_with(11)), (2, None));
        assert!(members.bytes() > before + MEMBER_LEAST);

        // A heartbeat visits no other member, so the group is looked at too early once.
        members.change("1", |member| member.prolong(50));
        assert_eq!(members.first_expiry(), Some(100));
        members.find_first_expiry();
        assert_eq!(members.first_expiry(), Some(150));
        members.assert_counts();
    }
}
