//! Frames of calls to nodes.

use bytes::Bytes;
use millrace_cluster::replica::call::{Call, CallKind};
use millrace_engine::{LeaderEpoch, PartitionKey};
use uuid::Uuid;

use super::check;

#[test]
fn node_calls_8() {
    let nowhere = PartitionKey {
        topic: Uuid::nil(),
        partition: 0,
    };
    let call = |kind| Call {
        id: 9,
        kind,
        key: nowhere.into(),
        epoch: LeaderEpoch::NONE,
    };
    let kinds = [
        CallKind::ConsoleState,
        CallKind::ConsoleGroups,
        CallKind::ConsoleRecords,
        CallKind::Scrub,
    ];
    check(
        "node-call-8",
        &kinds.map(|kind| (format!("{kind:?}"), call(kind))),
        |call| call.encode(Bytes::new()).concat(),
        |bytes| Ok(Call::decode(&Bytes::copy_from_slice(bytes))?.0),
    );
}
