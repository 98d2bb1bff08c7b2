//! `read_committed` consumers of records and of offsets.

use std::{collections::BTreeSet, rc::Rc};

use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    kafka_batch::{self, BATCH_HEADER_LEN, stored},
};
use millrace_net::kafka::messages::{FetchRequest, OffsetFetchRequest, fetch::PartitionData};

use super::{CLIENTS, ClientsShared, group_partition, identity, ledger::ConsumedRecord};
use crate::{
    node::TOPIC_NAME,
    requests::{self, FETCH, OFFSET_FETCH},
    wire::To,
};

const READ_COMMITTED: i8 = 1;
/// Bits of a batch's attributes.
const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;
/// The key of an abort marker: version 0, type 0.
const ABORT: &[u8] = &[0, 0, 0, 0];

fn number(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(*bytes.first_chunk().expect("it begins with its number"))
}

/// The records of a response from an offset on, and the next offset. A producer's batches are skipped
/// from the first offset of its aborted transaction up to its abort marker, as Kafka's clients do.
pub(crate) fn unpack(given: &PartitionData, from: Offset) -> (Vec<ConsumedRecord>, Offset) {
    let (mut found, mut next, mut batches) = (Vec::new(), from, given.records.as_deref().unwrap_or_default());
    let (mut listed, mut aborting) = (given.aborted_transactions.iter().flatten().peekable(), BTreeSet::new());
    while !batches.is_empty() {
        let base = kafka_batch::base_offset(batches).expect("whole batches");
        let (info, len) = stored::parse(batches).expect("valid batches");
        next = base + i64::from(info.last_offset_delta) + 1;
        while let Some(aborted) = listed.next_if(|aborted| aborted.first_offset < next.0) {
            aborting.insert(aborted.producer_id);
        }
        for record in stored::records(&batches[BATCH_HEADER_LEN..len], &info) {
            let record = record.expect("valid records");
            let offset = base + i64::from(record.offset_delta);
            if info.attributes & CONTROL != 0 {
                if record.key == Some(ABORT) {
                    aborting.remove(&info.producer_id);
                }
            } else if offset >= from {
                found.push(ConsumedRecord {
                    offset,
                    key: record.key.map_or(0, number),
                    value: record.value.map(|value| number(value) as usize),
                    is_aborted: info.attributes & TRANSACTIONAL != 0 && aborting.contains(&info.producer_id),
                });
            }
        }
        batches = &batches[len..];
    }
    (found, next)
}

/// Fetches once from a node, checks the records, and moves the position past them.
async fn poll(shared: &ClientsShared, node: usize, key: PartitionKey, position: &mut Offset) -> Vec<ConsumedRecord> {
    let (from, max_bytes) = (*position, 1 + shared.wire.below(20_000) as i32);
    let fetch = FetchRequest {
        isolation_level: READ_COMMITTED,
        ..requests::fetch(key, LeaderEpoch::NONE, from, max_bytes)
    };
    let response = shared.wire.request(To::Node(node).repeatedly(), FETCH, &fetch).await;
    let Some(given) = response
        .and_then(requests::fetched)
        .filter(|given| given.error_code == 0)
    else {
        return Vec::new();
    };
    let found;
    (found, *position) = unpack(&given, from);
    shared.wire.cluster.note_read(node, key, from..*position);
    for record in &found {
        shared.check(|ledger| ledger.read(node, key, *record));
    }
    found
}

/// Follows a partition on any replica, and now and then goes back.
pub(super) async fn follow(shared: Rc<ClientsShared>, key: PartitionKey) {
    let (wire, mut position) = (&shared.wire, Offset(0));
    while !wire.is_closing.get() {
        poll(&shared, wire.any_node(), key, &mut position).await;
        if wire.one_in(10) {
            let mut earlier = Offset(wire.below(position.0 as u64 + 1) as i64);
            poll(&shared, wire.any_node(), key, &mut earlier).await;
        }
        wire.sleep(wire.below(10)).await;
    }
}

/// All records of a replica below `end`.
pub(super) async fn scan(shared: &ClientsShared, node: usize, key: PartitionKey, end: Offset) -> Vec<ConsumedRecord> {
    let (mut all, mut position) = (Vec::new(), Offset(0));
    while position < end {
        all.extend(poll(shared, node, key, &mut position).await);
    }
    all
}

/// Reads the stable offset of a client's group and checks it. False if there is no response.
pub(super) async fn check_offset(shared: &ClientsShared, client: usize) -> bool {
    let (group, floor) = (identity(client).id, shared.ledger.borrow().committed_offset(client));
    let to = To::Leader(group_partition(&group));
    let fetch = OffsetFetchRequest {
        require_stable: true,
        ..requests::fetch_offsets(&group, &[TOPIC_NAME], 0)
    };
    let response = shared.wire.request(to.repeatedly(), OFFSET_FETCH, &fetch).await;
    let Some(found) = response
        .as_ref()
        .and_then(|response| requests::offset_of(response, TOPIC_NAME))
    else {
        return false;
    };
    let read = usize::try_from(found.committed_offset).ok();
    shared.check(|ledger| ledger.read_offset(client, floor, read));
    true
}

pub(super) async fn follow_offsets(shared: Rc<ClientsShared>) {
    while !shared.wire.is_closing.get() {
        check_offset(&shared, shared.wire.below(CLIENTS as u64) as usize).await;
        shared.wire.sleep(shared.wire.below(10)).await;
    }
}
