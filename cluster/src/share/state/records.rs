//! Records of `__share_group_state`, in the format that Kafka's own tools read.
//!
//! Source: Kafka's ShareSnapshotKey.json, ShareSnapshotValue.json, ShareUpdateKey.json and
//! ShareUpdateValue.json, each in version 0. Their snapshot epoch ties an update to the state that
//! it changes, so here it equals the state epoch.

// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

use bytes::{Buf, BufMut, Bytes};
use millrace_engine::PartitionKey;
use uuid::Uuid;

use super::{DeliveryState, ShareKey, StateBatch, batches};
use crate::record_fields::{for_each_tagged, put_tagged, put_varint, varint};

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;
const VALUE_VERSION: i16 = 0;
const DELIVERY_COMPLETE_COUNT: usize = 0;

/// Longest group id that a key can hold, bytes.
pub(crate) const GROUP_BYTES_MAX: usize = i16::MAX as usize;

/// The change that one record makes to a state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StateChange {
    /// Replaces the whole state.
    Snapshot {
        /// The new state.
        fields: Fields,
        /// When it was initialized or reset, ms since 1970.
        created_ms: i64,
        /// When the record was written, ms since 1970.
        written_ms: i64,
    },
    /// Is merged into the state, if both have the same state epoch.
    Update(Fields),
    /// Removes the state.
    Removal,
}

/// The fields of both snapshots and updates.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fields {
    /// As in [`StoredState`](super::StoredState).
    pub state_epoch: i32,
    /// As in [`Summary`](super::Summary).
    pub leader_epoch: i32,
    /// `None` if there is none yet, or if an update leaves it as it is.
    pub start_offset: Option<i64>,
    /// The number of finished offsets in the whole state after this record, or -1. Only tools read
    /// it: loading counts them again.
    pub delivery_complete_count: i32,
    /// Sorted and disjoint.
    pub batches: Vec<StateBatch>,
}

/// The key and the value of a record.
///
/// # Panics
/// If the group's id is longer than [`GROUP_BYTES_MAX`].
#[must_use]
pub fn encode(key: &ShareKey, change: &StateChange) -> (Bytes, Option<Bytes>) {
    let (kind, value) = match change {
        StateChange::Snapshot {
            fields,
            created_ms,
            written_ms,
        } => (SNAPSHOT, Some(encode_value(fields, Some([*created_ms, *written_ms])))),
        StateChange::Update(fields) => (UPDATE, Some(encode_value(fields, None))),
        StateChange::Removal => (SNAPSHOT, None),
    };
    let mut out = Vec::with_capacity(24 + key.group.len());
    out.put_i16(kind);
    out.put_i16(i16::try_from(key.group.len()).expect("the coordinator refuses longer ids"));
    out.put_slice(key.group.as_bytes());
    out.put_slice(key.partition.topic.as_bytes());
    out.put_u32(key.partition.partition);
    (out.into(), value)
}

/// Only a snapshot has `times`.
fn encode_value(fields: &Fields, times: Option<[i64; 2]>) -> Bytes {
    let mut out = Vec::with_capacity(56 + 20 * fields.batches.len());
    out.put_i16(VALUE_VERSION);
    out.put_i32(fields.state_epoch);
    if times.is_some() {
        out.put_i32(fields.state_epoch);
    }
    out.put_i32(fields.leader_epoch);
    out.put_i64(fields.start_offset.unwrap_or(-1));
    times.into_iter().flatten().for_each(|ms| out.put_i64(ms));
    put_varint(&mut out, fields.batches.len() + 1);
    for batch in &fields.batches {
        out.put_i64(batch.first_offset);
        out.put_i64(batch.last_offset);
        out.put_u8(match batch.state {
            DeliveryState::Available => 0,
            DeliveryState::Acknowledged => 2,
            DeliveryState::Archiving => 3,
            DeliveryState::Archived => 4,
        });
        out.put_i16(batch.delivery_count);
        put_tagged(&mut out, &[]);
    }
    let count = fields.delivery_complete_count;
    let count = (count != -1).then(|| count.to_be_bytes().into());
    put_tagged(&mut out, &[(DELIVERY_COMPLETE_COUNT, count)]);
    out.into()
}

/// The share partition of a record and its change. `None` if the bytes are not such a record.
#[must_use]
pub fn decode(mut key: &[u8], value: Option<&[u8]>) -> Option<(ShareKey, StateChange)> {
    let (kind, len) = (key.try_get_i16().ok()?, key.try_get_i16().ok()?);
    let group = str::from_utf8(key.split_off(..usize::try_from(len).ok()?)?).ok()?;
    let (topic, partition) = (Uuid::from_u128(key.try_get_u128().ok()?), key.try_get_u32().ok()?);
    let change = match (kind, value) {
        _ if group.is_empty() || !key.is_empty() => return None,
        (SNAPSHOT, None) => StateChange::Removal,
        (SNAPSHOT | UPDATE, Some(value)) => decode_value(value, kind == SNAPSHOT)?,
        _ => return None,
    };
    Some((ShareKey::new(group, PartitionKey { topic, partition }), change))
}

fn decode_value(mut from: &[u8], is_snapshot: bool) -> Option<StateChange> {
    if from.try_get_i16().ok()? != VALUE_VERSION {
        return None;
    }
    let mut state_epoch = from.try_get_i32().ok()?;
    if is_snapshot {
        state_epoch = from.try_get_i32().ok()?;
    }
    let (leader_epoch, start_offset) = (from.try_get_i32().ok()?, from.try_get_i64().ok()?);
    let times = match is_snapshot {
        true => Some((from.try_get_i64().ok()?, from.try_get_i64().ok()?)),
        false => None,
    };
    let count = varint(&mut from)?.checked_sub(1)?;
    let mut fields = Fields {
        state_epoch,
        leader_epoch,
        start_offset: (start_offset >= 0).then_some(start_offset),
        delivery_complete_count: -1,
        batches: (0..count).map(|_| decode_batch(&mut from)).collect::<Option<_>>()?,
    };
    for_each_tagged(&mut from, |tag, mut field| {
        if tag == DELIVERY_COMPLETE_COUNT {
            fields.delivery_complete_count = field.try_get_i32().ok()?;
        }
        Some(())
    })?;
    batches::are_valid(&fields.batches).then_some(match times {
        Some((created_ms, written_ms)) => StateChange::Snapshot {
            fields,
            created_ms,
            written_ms,
        },
        None => StateChange::Update(fields),
    })
}

fn decode_batch(from: &mut &[u8]) -> Option<StateBatch> {
    let batch = StateBatch {
        first_offset: from.try_get_i64().ok()?,
        last_offset: from.try_get_i64().ok()?,
        state: match from.try_get_u8().ok()? {
            0 => DeliveryState::Available,
            2 => DeliveryState::Acknowledged,
            3 => DeliveryState::Archiving,
            4 => DeliveryState::Archived,
            _ => return None,
        },
        delivery_count: from.try_get_i16().ok()?,
    };
    for_each_tagged(from, |_, _| Some(()))?;
    Some(batch)
}
