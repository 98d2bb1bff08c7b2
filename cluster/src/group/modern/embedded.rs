//! The subscriptions and assignments that classic consumers embed in JoinGroup and SyncGroup.
//! Source: Kafka's ConsumerProtocolSubscription.json and ConsumerProtocolAssignment.json.

// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    Assignment,
    member::{Partition, assignment_of},
    target::partition_count,
};
use crate::{
    group::fields::{FieldReader, put_string},
    metadata::Image,
};

/// The latest version of both. Later ones only add fields at the end.
const VERSION_MAX: i16 = 3;
/// Topics of a subscription, as in a heartbeat's array. In memory a name takes 24 bytes more.
const TOPICS_MAX: i32 = 100_000;

pub(super) struct Subscription {
    pub(super) topics: Vec<String>,
    /// Empty under an eager protocol, whose members revoke everything before they join.
    pub(super) owned: BTreeSet<Partition>,
    pub(super) rack: Option<String>,
}

pub(super) fn subscription(bytes: &[u8], image: &Image) -> Option<Subscription> {
    let mut from = FieldReader(bytes);
    let version = from.i16().filter(|version| *version >= 0)?;
    let count = from.i32().filter(|count| *count <= TOPICS_MAX)?;
    let topics = (0..count).map(|_| from.string()).collect::<Option<_>>()?;
    has_user_data(&mut from)?;
    let owned = if version >= 1 {
        partitions(&mut from, image)?
    } else {
        BTreeSet::new()
    };
    let rack = match version {
        3.. => from.i32().and_then(|_generation| from.nullable())?,
        _ => None,
    };
    Some(Subscription {
        topics,
        owned,
        rack: rack.filter(|rack| !rack.is_empty()),
    })
}

/// The partitions of an assignment, and whether it has data of a custom assignor.
pub(super) fn assignment(bytes: &[u8], image: &Image) -> Option<(BTreeSet<Partition>, bool)> {
    if bytes.is_empty() {
        return Some((BTreeSet::new(), false));
    }
    let mut from = FieldReader(bytes);
    from.i16().filter(|version| *version >= 0)?;
    Some((partitions(&mut from, image)?, has_user_data(&mut from)?))
}

/// The existing partitions in the assignment of a classic consumer; `None` if it is malformed.
#[must_use]
pub fn decode_assignment(bytes: &[u8], image: &Image) -> Option<Assignment> {
    assignment(bytes, image).map(|(partitions, _)| assignment_of(partitions))
}

fn has_user_data(from: &mut FieldReader<'_>) -> Option<bool> {
    let len = usize::try_from(from.i32()?).unwrap_or(0);
    from.0.split_off(..len).map(|data| !data.is_empty())
}

/// Those of a list's partitions that exist.
fn partitions(from: &mut FieldReader<'_>, image: &Image) -> Option<BTreeSet<Partition>> {
    let mut partitions = BTreeSet::new();
    for _ in 0..from.i32()? {
        let topic = image.topic(&from.string()?);
        for _ in 0..from.i32()? {
            let index = from.i32()?;
            let topic = topic.filter(|topic| (0..partition_count(topic)).contains(&index));
            partitions.extend(topic.map(|topic| (topic.id, index)));
        }
    }
    Some(partitions)
}

/// An assignment in the version of a member's `subscription`, without deleted topics.
pub(super) fn encode_assignment(assignment: &Assignment, subscription: &[u8], image: &Image) -> Bytes {
    let count = |len: usize| i32::try_from(len).expect("Kafka counts partitions with 31 bits");
    let topics: Vec<_> = (assignment.iter())
        .filter_map(|(id, indexes)| Some((image.topic_by_id(id)?, indexes)))
        .collect();
    let mut out = BytesMut::new();
    out.put_i16(FieldReader(subscription).i16().unwrap_or(0).clamp(0, VERSION_MAX));
    out.put_i32(count(topics.len()));
    for (topic, indexes) in topics {
        put_string(&mut out, &topic.name);
        out.put_i32(count(indexes.len()));
        indexes.iter().for_each(|index| out.put_i32(*index));
    }
    // No user data.
    out.put_i32(-1);
    out.freeze()
}
