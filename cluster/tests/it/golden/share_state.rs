//! Records of `__share_group_state`, and the payloads of the calls of share groups.

use bytes::Bytes;
use millrace_cluster::{
    metadata::record::{decode, encode},
    replica::call::{Call, CallKind},
    share::{
        dead_letters::{Appended, DeadLetterError},
        state::{
            DeliveryState, ShareKey, StateBatch, StateError, StoredState, Summary, Update,
            calls::{Answer, LeaderRequest, LeaderResponse, Operation, Response, StateRequest},
            large_calls::{LargeAnswer, LargeOperation, LargeRequest, LargeResponse},
            records::{self, Fields, StateChange},
        },
    },
};
use millrace_engine::{LeaderEpoch, PartitionKey};
use uuid::Uuid;

use super::{check, stored};

const PARTITION: PartitionKey = PartitionKey {
    topic: Uuid::from_bytes(*b"id of this topic"),
    partition: 7,
};

fn batches() -> Vec<StateBatch> {
    use DeliveryState::{Acknowledged, Archived, Archiving, Available};
    let batch = |(n, state): (i16, _)| StateBatch {
        first_offset: 100 * i64::from(n),
        last_offset: 100 * i64::from(n) + 9,
        state,
        delivery_count: n,
    };
    (1..)
        .zip([Available, Acknowledged, Archiving, Archived])
        .map(batch)
        .collect()
}

#[test]
fn share_state_0() {
    let in_use = Fields {
        state_epoch: 5,
        leader_epoch: 11,
        start_offset: Some(100),
        delivery_complete_count: 20,
        batches: batches(),
    };
    let initialized = Fields {
        state_epoch: 5,
        leader_epoch: -1,
        start_offset: None,
        delivery_complete_count: -1,
        batches: Vec::new(),
    };
    let snapshot = |fields| StateChange::Snapshot {
        fields,
        created_ms: 1_700_000_000_000,
        written_ms: 1_700_000_000_999,
    };
    let changes = [
        ("initialized", snapshot(initialized)),
        ("snapshot", snapshot(in_use.clone())),
        ("update", StateChange::Update(in_use)),
        ("removal", StateChange::Removal),
    ];
    let key = ShareKey::new("workers", PARTITION);
    let mut written = Vec::new();
    for (name, change) in &changes {
        let (key, value) = records::encode(&key, change);
        written.push((format!("{name} key"), key.to_vec()));
        written.extend(value.map(|value| (format!("{name} value"), value.to_vec())));
    }
    let samples = stored("share-state-0", || written.clone());
    assert_eq!(written, samples);
    for (record, (name, change)) in samples.chunks(2).zip(changes) {
        let read = records::decode(&record[0].1, record.get(1).map(|(_, value)| &value[..]));
        assert_eq!(read, Some((key.clone(), change)), "{name}");
    }
}

#[test]
fn share_calls_7() {
    let call = |kind| Call {
        id: 9,
        kind,
        key: PARTITION.into(),
        epoch: LeaderEpoch(11),
    };
    let kinds = [CallKind::ShareState, CallKind::ShareLeader, CallKind::DeadLetters];
    check(
        "share-call-7",
        &kinds.map(|kind| (format!("{kind:?}"), call(kind))),
        |call| call.encode(Bytes::new()).concat(),
        |bytes| Ok(Call::decode(&Bytes::copy_from_slice(bytes))?.0),
    );
}

#[test]
fn share_request_7() {
    let (state_epoch, leader_epoch, start_offset) = (5, 11, 100);
    let operations = [
        Operation::Read { leader_epoch },
        Operation::Write(Update {
            state_epoch,
            leader_epoch,
            start_offset,
            batches: batches(),
        }),
        Operation::Summarize,
        Operation::Initialize { start_offset: Some(0) },
        Operation::Reset {
            state_epoch: None,
            start_offset,
        },
        Operation::Delete { state_epoch: Some(5) },
    ];
    let request = StateRequest {
        group: "workers".into(),
        operations: operations.map(|operation| (PARTITION.into(), operation)).into(),
    };
    check("share-request-7", &[("all operations", request)], encode, decode);

    let start_offset = Some(start_offset);
    let answers = [
        Answer::Done,
        Answer::Stored(StoredState {
            state_epoch,
            start_offset,
            batches: batches(),
        }),
        Answer::Summary(None),
        Answer::Summary(Some(Summary {
            state_epoch,
            leader_epoch,
            start_offset,
            delivery_complete_count: 20,
        })),
    ];
    let errors = [
        StateError::NotEnabled,
        StateError::NotInitialized,
        StateError::FencedStateEpoch,
        StateError::FencedLeaderEpoch,
        StateError::UnknownPartition,
        StateError::NoRoom,
        StateError::invalid("unsorted"),
    ];
    let responses: [(&str, Response); 3] = [
        ("answers", Ok(answers.map(Ok).into())),
        ("errors", Ok(errors.map(Err).into())),
        ("unavailable", Err(StateError::unavailable("it is loading"))),
    ];
    check("share-response-7", &responses, encode, decode);
}

#[test]
fn large_share_state_24() {
    let read = LargeOperation::ReadFrom {
        leader_epoch: 11,
        offset: 120,
    };
    let write = LargeOperation::Write(Update {
        state_epoch: 5,
        leader_epoch: 11,
        start_offset: 100,
        batches: batches(),
    });
    let request = |operation| LargeRequest::new("workers", PARTITION.into(), operation);
    let requests = [("read from", request(read)), ("write", request(write))];
    check("large-share-request-24", &requests, encode, decode);

    let part = StoredState {
        state_epoch: 5,
        start_offset: Some(100),
        batches: batches(),
    };
    let responses: [(&str, LargeResponse); 3] = [
        ("part", Ok(LargeAnswer::Part(part))),
        ("written", Ok(LargeAnswer::Written { memory_percent: 70 })),
        ("refused", Err(StateError::FencedLeaderEpoch)),
    ];
    check("large-share-response-24", &responses, encode, decode);
}

#[test]
fn share_leader_7() {
    let requests = [
        (
            "forget",
            LeaderRequest::Forget {
                group: "workers".into(),
            },
        ),
        ("end offset", LeaderRequest::EndOffset),
    ];
    check("share-leader-request-7", &requests, encode, decode);
    let responses = [
        ("forgotten", LeaderResponse::Forgotten),
        ("end offset", LeaderResponse::EndOffset(500)),
        ("failed", LeaderResponse::Failed("it is stopping".into())),
    ];
    check("share-leader-response-7", &responses, encode, decode);
}

#[test]
fn dead_letters_7() {
    let text = || String::from("some text");
    let responses: [(&str, Appended); 4] = [
        ("appended", Ok(())),
        ("not accepted", Err(DeadLetterError::NotAccepted { topic: text() })),
        ("refused", Err(DeadLetterError::Refused { reason: text() })),
        ("unavailable", Err(DeadLetterError::Unavailable { reason: text() })),
    ];
    check("dead-letters-appended-7", &responses, encode, decode);
}
