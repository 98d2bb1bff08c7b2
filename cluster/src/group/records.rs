//! Records of `__consumer_offsets`, in the format that Kafka's own tools read.
//!
//! Keys: version 1 `group string | topic string | partition i32` for an offset, version 2 `group
//! string` for a group. Values: OffsetCommitValue version 3, GroupMetadataValue version 3; a null
//! value removes. Source: Kafka's OffsetCommitKey/Value.json and GroupMetadataKey/Value.json.
//! Behind the value of an offset stands the id of its topic, 16 bytes that Kafka does not read.
//!
//! One more byte, 1, follows if a snapshot repeats an offset of a partition that has pending ones.
//! Such a record is not a later commit: a log that ends inside the snapshot would lose them
//! otherwise.
//!
//! The partition -1 with the offset -1 marks a deleted topic in which the group had offsets.
//!
//! A group is written when its members have been assigned their partitions, before a static member
//! is told a new member id, and in every snapshot. The last two may fall into a rebalance.

// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

use bytes::{BufMut, Bytes, BytesMut};
use millrace_engine::{LeaderEpoch, Offset};
use uuid::Uuid;

use super::{
    classic::{Group, GroupState},
    fields::{FieldReader, put_bytes, put_nullable, put_string},
    member::GroupMember,
    offsets::Committed,
};

/// Stands in place of the time of its state in the value of a group that rebalances. In Kafka it is
/// the default, for a time that is not known.
const REBALANCES: i64 = -1;

/// Ends the value of an offset that a snapshot repeats.
const REPEATED: u8 = 1;

/// A decoded record.
#[derive(Clone, Debug)]
pub enum GroupRecord {
    /// A committed offset, or its removal.
    Offset {
        /// Group id.
        group: String,
        /// Topic name.
        topic: String,
        /// Partition index.
        partition: i32,
        /// The offset; `None` removes it.
        committed: Option<Committed>,
    },
    /// The members of a group, or its removal.
    Group {
        /// Group id.
        group: String,
        /// The group; `None` removes it.
        state: Option<Box<Group>>,
    },
}

/// Key of a committed offset.
#[must_use]
pub fn offset_key(group: &str, topic: &str, partition: i32) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(1);
    put_string(&mut out, group);
    put_string(&mut out, topic);
    out.put_i32(partition);
    out.freeze()
}

/// Value of a committed offset.
#[must_use]
pub fn offset_value(committed: &Committed) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(3);
    out.put_i64(committed.offset.0);
    out.put_i32(committed.leader_epoch.0);
    put_string(&mut out, &committed.metadata);
    out.put_i64(committed.commit_ms);
    if let Some(id) = committed.topic_id {
        out.put_slice(id.as_bytes());
    }
    out.freeze()
}

/// Value of an offset that a snapshot repeats, of a partition with pending offsets.
#[must_use]
pub fn repeated_offset_value(committed: &Committed) -> Bytes {
    [&offset_value(committed)[..], &[REPEATED]].concat().into()
}

/// Whether this is a [`repeated_offset_value`].
#[must_use]
pub fn is_repeated_offset(value: &[u8]) -> bool {
    let mut value = FieldReader(value);
    decode_offset(&mut value).is_some() && value.0 == [REPEATED]
}

/// Key of a group.
#[must_use]
pub fn group_key(group: &str) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(2);
    put_string(&mut out, group);
    out.freeze()
}

/// Value of a group: its members and what they were assigned. If it is rebalancing, the assignments
/// are void, and whoever reads the value lets its members join again.
#[must_use]
pub fn group_value(group: &Group) -> Bytes {
    let (protocol, since) = match group.state {
        // A member that has joined since may not support the protocol of the last generation.
        GroupState::PreparingRebalance => (group.members.vote(), REBALANCES),
        GroupState::CompletingRebalance => (group.protocol.clone(), REBALANCES),
        GroupState::Empty | GroupState::Stable => (group.protocol.clone(), group.state_since),
    };
    let mut out = BytesMut::new();
    out.put_i16(3);
    put_string(&mut out, group.protocol_type.as_deref().unwrap_or(""));
    out.put_i32(group.generation);
    put_nullable(&mut out, protocol.as_deref());
    put_nullable(&mut out, group.leader.as_deref());
    out.put_i64(since);
    out.put_i32(i32::try_from(group.members.len()).expect("members are connections"));
    let protocol = protocol.as_deref().unwrap_or("");
    for member in group.members.iter() {
        put_string(&mut out, &member.id);
        put_nullable(&mut out, member.instance_id.as_deref());
        put_string(&mut out, &member.client_id);
        put_string(&mut out, &member.client_host);
        out.put_i32(member.rebalance_timeout_ms);
        out.put_i32(member.session_timeout_ms);
        put_bytes(&mut out, &member.protocols.subscription(protocol));
        put_bytes(&mut out, &member.assignment);
    }
    out.freeze()
}

/// Decodes a record. `None` if it does not decode, or is of another type, such as those of consumer
/// and share groups.
#[must_use]
pub fn decode(key: &[u8], value: Option<&[u8]>, now: i64) -> Option<GroupRecord> {
    let mut key = FieldReader(key);
    match key.i16()? {
        0 | 1 => Some(GroupRecord::Offset {
            group: key.string()?,
            topic: key.string()?,
            partition: key.i32()?,
            committed: match value {
                Some(value) => Some(decode_offset(&mut FieldReader(value))?),
                None => None,
            },
        }),
        2 => {
            let group = key.string()?;
            let state = match value {
                Some(value) => Some(Box::new(decode_group(group.clone(), value, now)?)),
                None => None,
            };
            Some(GroupRecord::Group { group, state })
        }
        _ => None,
    }
}

fn decode_offset(value: &mut FieldReader<'_>) -> Option<Committed> {
    let version = value.i16()?;
    if !(0..=3).contains(&version) {
        return None;
    }
    Some(Committed {
        offset: Offset(value.i64()?),
        leader_epoch: LeaderEpoch(if version == 3 { value.i32()? } else { -1 }),
        metadata: value.string()?,
        commit_ms: value.i64()?,
        // Version 1 has another field there.
        topic_id: match version {
            3 => value.take(16).and_then(|id| Uuid::from_slice(&id).ok()),
            _ => None,
        },
    })
}

fn decode_group(id: String, value: &[u8], now: i64) -> Option<Group> {
    let mut value = FieldReader(value);
    let version = value.i16()?;
    if !(0..=3).contains(&version) {
        return None;
    }
    let mut group = Group::new(id, now);
    group.protocol_type = value.string().filter(|t| !t.is_empty());
    group.generation = value.i32()?;
    group.protocol = value.nullable()?;
    group.leader = value.nullable()?;
    let since = if version >= 2 { value.i64()? } else { now };
    group.state_since = if since == REBALANCES { now } else { since };
    for _ in 0..value.i32()? {
        let id = value.string()?;
        let instance_id = if version >= 3 { value.nullable()? } else { None };
        let client_id = value.string()?;
        let client_host = value.string()?;
        let rebalance_timeout_ms = if version >= 1 { value.i32()? } else { 0 };
        let session_timeout_ms = value.i32()?;
        let subscription = value.bytes()?;
        let assignment = value.bytes()?;
        if let Some(instance) = &instance_id {
            group.instances.insert(instance.clone(), id.clone());
        }
        group.members.insert(GroupMember {
            id,
            instance_id,
            client_id,
            client_host,
            session_timeout_ms,
            rebalance_timeout_ms: if version >= 1 {
                rebalance_timeout_ms
            } else {
                session_timeout_ms
            },
            protocols: vec![(group.protocol.clone().unwrap_or_default(), subscription)].into(),
            assignment,
            awaiting_join: None,
            awaiting_sync: None,
            has_hung_up: false,
            session_deadline: now + i64::from(session_timeout_ms),
        });
    }
    if !group.members.is_empty() {
        group.state = match since {
            REBALANCES => GroupState::PreparingRebalance,
            _ => GroupState::Stable,
        };
    }
    Some(group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_back() {
        let key = offset_key("g", "t", 7);
        for topic_id in [Some(Uuid::from_u128(5)), None] {
            let committed = Committed {
                offset: Offset(42),
                leader_epoch: LeaderEpoch(3),
                metadata: "note".into(),
                commit_ms: 99,
                topic_id,
            };
            match decode(&key, Some(&offset_value(&committed)), 0) {
                Some(GroupRecord::Offset {
                    group,
                    topic,
                    partition,
                    committed: Some(c),
                }) => assert_eq!((group.as_str(), topic.as_str(), partition, c), ("g", "t", 7, committed)),
                other => panic!("{other:?}"),
            }
        }
        let mut group = Group::new("g".into(), 5);
        group.generation = 4;
        group.protocol_type = Some("consumer".into());
        group.protocol = Some("range".into());
        group.leader = Some("m".into());
        group.members.insert(GroupMember {
            id: "m".into(),
            instance_id: Some("i".into()),
            client_id: "c".into(),
            client_host: "/h".into(),
            session_timeout_ms: 10,
            rebalance_timeout_ms: 20,
            protocols: vec![("range".into(), Bytes::from_static(b"sub"))].into(),
            assignment: Bytes::from_static(b"asg"),
            awaiting_join: None,
            awaiting_sync: None,
            has_hung_up: false,
            session_deadline: 0,
        });
        match decode(&group_key("g"), Some(&group_value(&group)), 100) {
            Some(GroupRecord::Group { state: Some(g), .. }) => {
                assert_eq!(group_value(&g), group_value(&group));
                assert_eq!(g.state, GroupState::Stable);
                assert_eq!(g.instances["i"], "m");
                assert_eq!(g.members.get("m").map(|m| m.session_deadline), Some(110));
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn cut_records_are_refused() {
        let key = offset_key("group", "topic", 7);
        for len in 0..key.len() {
            assert!(decode(&key[..len], None, 0).is_none(), "{len} bytes");
        }
    }
}
