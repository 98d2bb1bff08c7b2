//! Records of `__transaction_state`, in the format that Kafka's own tools read.
//!
//! The key is TransactionLogKey version 0, and the value TransactionLogValue version 1; a null
//! value removes the id. Source: Kafka's TransactionLogKey.json and TransactionLogValue.json.
//! Tagged fields that Kafka skips hold the producer's previous epoch, the id of each topic, and the
//! last unclean elections of its partitions.

// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

use bytes::{Buf, BufMut, Bytes};
use millrace_engine::{LeaderEpoch, PartitionKey};
use uuid::Uuid;

use super::{Partitions, Producer, Transaction, TransactionState};
use crate::record_fields::{for_each_tagged, put_tagged, put_varint, varint};

/// The id, which no client may use, of the record that says when an id was last evicted. It is
/// written from feature level 9.
pub const EVICTIONS_ID: &str = "";

const KEY_VERSION: i16 = 0;
const VALUE_VERSION: i16 = 1;

const PREVIOUS_PRODUCER_ID: usize = 0;
const NEXT_PRODUCER_ID: usize = 1;
const CLIENT_TRANSACTION_VERSION: usize = 2;
/// Our tags are far above Kafka's, which count from 0.
const PREVIOUS_PRODUCER_EPOCH: usize = 10_000;
const TOPIC_ID: usize = 10_000;
/// Pairs of a partition index and a leader epoch. The metadata has such elections from feature
/// level 9.
const UNCLEAN_ELECTIONS: usize = 10_001;

/// The key of a transactional id.
///
/// # Panics
/// If the id is longer than a request can express.
#[must_use]
pub fn key(id: &str) -> Bytes {
    let mut out = Vec::with_capacity(4 + id.len());
    out.put_i16(KEY_VERSION);
    out.put_i16(i16::try_from(id.len()).expect("a string of a request has at most 32,767 bytes"));
    out.put_slice(id.as_bytes());
    out.into()
}

/// The value that holds a state.
#[must_use]
pub fn value(transaction: &Transaction) -> Bytes {
    let mut out = Vec::with_capacity(128);
    out.put_i16(VALUE_VERSION);
    out.put_i64(transaction.producer.id);
    out.put_i16(transaction.producer.epoch);
    out.put_i32(transaction.timeout_ms);
    out.put_u8(transaction.state.code());
    put_varint(&mut out, transaction.partitions.topics().len() + 1);
    for (id, name, indexes) in transaction.partitions.topics() {
        put_varint(&mut out, name.len() + 1);
        out.put_slice(name.as_bytes());
        put_varint(&mut out, indexes.len() + 1);
        indexes.iter().for_each(|index| out.put_u32(*index));
        let tagged = [
            (TOPIC_ID, Some(id.as_bytes().to_vec())),
            (UNCLEAN_ELECTIONS, unclean_elections(&transaction.partitions, id)),
        ];
        put_tagged(&mut out, &tagged);
    }
    out.put_i64(transaction.updated_ms);
    out.put_i64(transaction.started_ms);
    let previous = transaction.previous;
    let previous_id = previous.map(|p| p.id).filter(|id| *id != transaction.producer.id);
    let version = transaction.bumps_epoch.then_some(2_i16);
    let tagged = [
        (PREVIOUS_PRODUCER_ID, previous_id.map(|id| id.to_be_bytes().into())),
        (
            NEXT_PRODUCER_ID,
            transaction.next_producer_id.map(|id| id.to_be_bytes().into()),
        ),
        (CLIENT_TRANSACTION_VERSION, version.map(|v| v.to_be_bytes().into())),
        (PREVIOUS_PRODUCER_EPOCH, previous.map(|p| p.epoch.to_be_bytes().into())),
    ];
    put_tagged(&mut out, &tagged);
    out.into()
}

fn unclean_elections(partitions: &Partitions, topic: Uuid) -> Option<Vec<u8>> {
    let [first, last] = [0, u32::MAX].map(|partition| PartitionKey { topic, partition });
    let mut out = Vec::new();
    for (key, epoch) in partitions.unclean_elections.range(first..=last) {
        out.put_u32(key.partition);
        out.put_i32(epoch.0);
    }
    (!out.is_empty()).then_some(out)
}

/// The value of the record of [`EVICTIONS_ID`]: an id without a producer that changed at that time.
#[must_use]
pub fn evictions_value(evicted_ms: i64) -> Bytes {
    value(&Transaction {
        producer: Producer { id: -1, epoch: -1 },
        previous: None,
        next_producer_id: None,
        timeout_ms: 0,
        state: TransactionState::Empty,
        partitions: Partitions::default(),
        started_ms: -1,
        updated_ms: evicted_ms,
        bumps_epoch: false,
    })
}

/// The transactional id of a record and its state, or no state if the record removes it. `None` if
/// the bytes are not such a record.
#[must_use]
pub fn decode<'a>(mut key: &'a [u8], value: Option<&[u8]>) -> Option<(&'a str, Option<Transaction>)> {
    let (version, len) = (key.try_get_i16().ok()?, key.try_get_i16().ok()?);
    if version != KEY_VERSION || usize::try_from(len) != Ok(key.len()) {
        return None;
    }
    let id = str::from_utf8(key).ok()?;
    match value {
        Some(value) => Some((id, Some(decode_value(value)?))),
        None => Some((id, None)),
    }
}

fn decode_value(mut from: &[u8]) -> Option<Transaction> {
    if from.try_get_i16().ok()? != VALUE_VERSION {
        return None;
    }
    let (id, epoch) = (from.try_get_i64().ok()?, from.try_get_i16().ok()?);
    let mut transaction = Transaction {
        producer: Producer { id, epoch },
        previous: None,
        next_producer_id: None,
        timeout_ms: from.try_get_i32().ok()?,
        state: *TransactionState::ALL.get(usize::from(from.try_get_u8().ok()?))?,
        partitions: decode_partitions(&mut from)?,
        updated_ms: from.try_get_i64().ok()?,
        started_ms: from.try_get_i64().ok()?,
        bumps_epoch: false,
    };
    let (mut previous_id, mut previous_epoch) = (id, None);
    for_each_tagged(&mut from, |tag, mut field| {
        match tag {
            PREVIOUS_PRODUCER_ID => previous_id = field.try_get_i64().ok()?,
            NEXT_PRODUCER_ID => transaction.next_producer_id = Some(field.try_get_i64().ok()?),
            CLIENT_TRANSACTION_VERSION => transaction.bumps_epoch = field.try_get_i16().ok()? >= 2,
            PREVIOUS_PRODUCER_EPOCH => previous_epoch = Some(field.try_get_i16().ok()?),
            _ => (),
        }
        Some(())
    })?;
    transaction.previous = previous_epoch.map(|epoch| Producer { id: previous_id, epoch });
    Some(transaction)
}

fn decode_partitions(from: &mut &[u8]) -> Option<Partitions> {
    let mut partitions = Partitions::default();
    for _ in 1..varint(from)? {
        let name_len = varint(from)?.checked_sub(1)?;
        let name = str::from_utf8(from.split_off(..name_len)?).ok()?;
        let indexes_len = varint(from)?.checked_sub(1)?.checked_mul(4)?;
        let mut indexes = from.split_off(..indexes_len)?;
        let (mut topic, mut elections) = (None, Vec::new());
        for_each_tagged(from, |tag, mut field| {
            if tag == TOPIC_ID {
                topic = Some(Uuid::from_slice(field).ok()?);
            }
            while tag == UNCLEAN_ELECTIONS && !field.is_empty() {
                elections.push((field.try_get_u32().ok()?, field.try_get_i32().ok()?));
            }
            Some(())
        })?;
        let topic = topic?;
        while let Ok(partition) = indexes.try_get_u32() {
            partitions.insert(name, PartitionKey { topic, partition });
        }
        for (partition, epoch) in elections {
            let key = Some(PartitionKey { topic, partition }).filter(|key| partitions.contains(*key))?;
            partitions.unclean_elections.insert(key, LeaderEpoch(epoch));
        }
    }
    Some(partitions)
}
