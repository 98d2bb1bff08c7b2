//! How members of a consumer group share partitions: the subscriptions and assignments that they
//! exchange, and the assignors `range` and `cooperative-sticky`, which other clients have, too.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes};
use bytestring::ByteString;

/// Partitions by topic.
pub type Partitions = BTreeMap<ByteString, BTreeSet<i32>>;
/// What each member gets.
pub type Assignments = BTreeMap<ByteString, Partitions>;

/// What a member subscribes to.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Subscription {
    /// Its topics.
    pub topics: BTreeSet<ByteString>,
    /// Partitions that it does not give up before it is told to.
    pub owned: Partitions,
    /// The generation in which it got them; −1 if it does not say.
    pub generation: i32,
}

/// An assignor, as its name in JoinGroup says it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Assignor {
    /// Neighbouring partitions of each topic for each member.
    Range,
    /// Members keep their partitions where the shares allow it, and one that is to move is free for
    /// a rebalance first (KIP-429).
    CooperativeSticky,
}

impl Assignor {
    /// All, preferred first.
    pub const ALL: [Self; 2] = [Self::Range, Self::CooperativeSticky];

    /// Its name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// Shares the partitions of topics, given by their numbers, among members.
    #[must_use]
    pub fn assign(
        self,
        members: &BTreeMap<ByteString, Subscription>,
        counts: &BTreeMap<ByteString, i32>,
    ) -> Assignments {
        let mut shares: Assignments = members.keys().map(|m| (m.clone(), Partitions::new())).collect();
        match self {
            Self::Range => range(members, counts, &mut shares),
            Self::CooperativeSticky => cooperative(members, counts, &mut shares),
        }
        shares
    }
}

fn give(shares: &mut Assignments, member: &ByteString, topic: &ByteString, partition: i32) {
    let share = shares.get_mut(member).expect("every member has a share");
    share.entry(topic.clone()).or_default().insert(partition);
}

fn range(members: &BTreeMap<ByteString, Subscription>, counts: &BTreeMap<ByteString, i32>, shares: &mut Assignments) {
    for (topic, count) in counts {
        let subscribed: Vec<&ByteString> = members
            .iter()
            .filter(|(_, s)| s.topics.contains(topic))
            .map(|m| m.0)
            .collect();
        let mut partitions = 0..*count;
        for (n, member) in subscribed.iter().enumerate() {
            // The first members get those that do not divide.
            let share = partitions.len().div_ceil(subscribed.len() - n);
            for partition in partitions.by_ref().take(share) {
                give(shares, member, topic, partition);
            }
        }
    }
}

fn cooperative(
    members: &BTreeMap<ByteString, Subscription>,
    counts: &BTreeMap<ByteString, i32>,
    shares: &mut Assignments,
) {
    // Of several members that claim a partition, the one of the latest generation has it.
    let mut owners: BTreeMap<(&ByteString, i32), (i32, &ByteString)> = BTreeMap::new();
    for (member, subscription) in members {
        for (topic, partition) in subscription
            .owned
            .iter()
            .flat_map(|(t, all)| all.iter().map(move |p| (t, *p)))
        {
            let claim = (subscription.generation, member);
            let owner = owners.entry((topic, partition)).or_insert(claim);
            if claim.0 > owner.0 {
                *owner = claim;
            }
        }
    }
    let total: usize = counts.values().map(|count| *count as usize).sum();
    let (least, mut larger) = (total / members.len().max(1), total % members.len().max(1));
    let mut sizes: BTreeMap<&ByteString, usize> = members.keys().map(|m| (m, 0)).collect();
    let mut open = Vec::new();
    for (topic, partition) in counts.iter().flat_map(|(t, count)| (0..*count).map(move |p| (t, p))) {
        let owner = owners.get(&(topic, partition)).map(|(_, member)| *member);
        let owner = owner.filter(|member| members[*member].topics.contains(topic));
        match owner {
            Some(member) if sizes[member] < least || sizes[member] == least && larger > 0 => {
                larger -= usize::from(sizes[member] == least);
                *sizes.get_mut(member).expect("a member") += 1;
                give(shares, member, topic, partition);
            }
            _ => open.push((topic, partition, owner)),
        }
    }
    for (topic, partition, owner) in open {
        let subscribed = members.iter().filter(|(_, s)| s.topics.contains(topic)).map(|(m, _)| m);
        let Some(member) = subscribed.min_by_key(|m| sizes[*m]) else {
            continue;
        };
        *sizes.get_mut(member).expect("a member") += 1;
        // An owner has to give it up first; that causes the next rebalance.
        if owner.is_none_or(|owner| owner == member) {
            give(shares, member, topic, partition);
        }
    }
}

fn put_string(out: &mut Vec<u8>, text: &str) {
    out.put_i16(i16::try_from(text.len()).expect("a name is short"));
    out.extend_from_slice(text.as_bytes());
}

/// The subscription to a topic, of a member that keeps no partitions through a rebalance
/// (ConsumerProtocolSubscription, version 1).
#[must_use]
pub fn subscription(topic: &str) -> Bytes {
    let mut out = Vec::new();
    out.put_i16(1);
    out.put_i32(1);
    put_string(&mut out, topic);
    // No user data, no partitions.
    out.put_i32(-1);
    out.put_i32(0);
    out.into()
}

/// A subscription for JoinGroup (ConsumerProtocolSubscription, version 2).
#[must_use]
pub fn encode_subscription(subscription: &Subscription) -> Bytes {
    let mut out = Vec::new();
    out.put_i16(2);
    out.put_i32(subscription.topics.len() as i32);
    subscription.topics.iter().for_each(|topic| put_string(&mut out, topic));
    // No user data.
    out.put_i32(-1);
    put_partitions(&mut out, &subscription.owned);
    out.put_i32(subscription.generation);
    out.into()
}

fn put_partitions(out: &mut Vec<u8>, partitions: &Partitions) {
    out.put_i32(partitions.len() as i32);
    for (topic, partitions) in partitions {
        put_string(out, topic);
        out.put_i32(partitions.len() as i32);
        partitions.iter().for_each(|p| out.put_i32(*p));
    }
}

/// An assignment for SyncGroup (ConsumerProtocolAssignment, version 0).
#[must_use]
pub fn encode(partitions: &Partitions) -> Bytes {
    let mut out = Vec::new();
    out.put_i16(0);
    put_partitions(&mut out, partitions);
    out.put_i32(-1);
    out.into()
}

/// Reads a member's subscription; `None` if it is none.
#[must_use]
pub fn read_subscription(mut bytes: Bytes) -> Option<Subscription> {
    let from = &mut bytes;
    let version = from.try_get_i16().ok()?;
    let mut read = Subscription {
        generation: -1,
        ..Default::default()
    };
    for _ in 0..from.try_get_i32().ok()? {
        read.topics.insert(string(from)?);
    }
    if let Ok(user_data) = usize::try_from(from.try_get_i32().ok()?) {
        (user_data <= from.len()).then(|| from.advance(user_data))?;
    }
    if version >= 1 {
        // segmentio/kafka-go says version 1 and leaves them out.
        read.owned = partitions(from).unwrap_or_default();
    }
    if version >= 2 {
        read.generation = from.try_get_i32().ok()?;
    }
    Some(read)
}

/// Reads an assignment; `None` if it is none.
#[must_use]
pub fn read_assignment(mut bytes: Bytes) -> Option<Partitions> {
    if bytes.is_empty() {
        return Some(Partitions::new());
    }
    bytes.try_get_i16().ok()?;
    partitions(&mut bytes)
}

fn string(from: &mut Bytes) -> Option<ByteString> {
    let len = usize::try_from(from.try_get_i16().ok()?).ok()?;
    let text = (len <= from.len()).then(|| from.split_to(len))?;
    ByteString::try_from(text).ok()
}

fn partitions(from: &mut Bytes) -> Option<Partitions> {
    let mut read = Partitions::new();
    for _ in 0..from.try_get_i32().ok()? {
        let topic = string(from)?;
        let of_topic = read.entry(topic).or_default();
        for _ in 0..from.try_get_i32().ok()? {
            of_topic.insert(from.try_get_i32().ok()?);
        }
    }
    Some(read)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: ByteString = ByteString::from_static("t");

    fn members(owned: &[&[i32]]) -> BTreeMap<ByteString, Subscription> {
        let member = |(n, owned): (usize, &&[i32])| {
            let subscription = Subscription {
                topics: [TOPIC].into(),
                owned: [(TOPIC, owned.iter().copied().collect())].into(),
                generation: 1,
            };
            (ByteString::from(format!("member-{n}")), subscription)
        };
        owned.iter().enumerate().map(member).collect()
    }

    fn assign(assignor: Assignor, owned: &[&[i32]], count: i32) -> Vec<Vec<i32>> {
        let shares = assignor.assign(&members(owned), &[(TOPIC, count)].into());
        let of_topic = |share: &Partitions| share.get(&TOPIC).into_iter().flatten().copied().collect();
        shares.values().map(of_topic).collect()
    }

    #[test]
    fn range_gives_neighbours_and_the_first_members_one_more() {
        assert_eq!(
            assign(Assignor::Range, &[&[], &[], &[]], 8),
            [vec![0, 1, 2], vec![3, 4, 5], vec![6, 7]]
        );
        assert_eq!(assign(Assignor::Range, &[&[], &[]], 1), [vec![0], vec![]]);
    }

    #[test]
    fn a_partition_that_moves_is_free_for_a_rebalance_first() {
        let sticky = |owned: &[&[i32]], count| assign(Assignor::CooperativeSticky, owned, count);
        assert_eq!(sticky(&[&[], &[]], 4), [vec![0, 2], vec![1, 3]]);
        assert_eq!(
            sticky(&[&[0, 1, 2, 3], &[]], 4),
            [vec![0, 1], vec![]],
            "2 and 3 are given up"
        );
        assert_eq!(sticky(&[&[0, 1], &[]], 4), [vec![0, 1], vec![2, 3]]);
        assert_eq!(
            sticky(&[&[3, 1], &[0, 2]], 4),
            [vec![1, 3], vec![0, 2]],
            "nothing moves"
        );
        assert_eq!(sticky(&[&[0, 1, 2], &[3, 4]], 5), [vec![0, 1, 2], vec![3, 4]]);
    }

    #[test]
    fn what_members_exchange_is_read_as_it_was_written() {
        let read = read_subscription(subscription("t")).expect("sound");
        assert_eq!((read.topics, read.owned), ([TOPIC].into(), Partitions::new()));
        let share: Partitions = [(TOPIC, [1, 5].into())].into();
        assert_eq!(read_assignment(encode(&share)), Some(share.clone()));
        let whole = encode(&share);
        // Behind the partitions are only the 4 bytes of the user data.
        for cut in 1..whole.len() - 4 {
            assert_eq!(read_assignment(whole.slice(..cut)), None, "cut at {cut}");
        }
    }
}
