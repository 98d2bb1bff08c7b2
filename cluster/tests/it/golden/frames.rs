//! Frames between nodes: the handshake, replication, and calls.

use bytes::Bytes;
use millrace_cluster::{
    metadata::{
        NodeId,
        record::{decode, encode},
    },
    peer::{Hello, HelloAnswer, Introduction, StreamKind},
    replica::{
        call::{Call, CallKind, Refusal, Reply},
        message::{Answer, FollowerStatus, LogEnds, Order, Request, decode_request, encode_request},
    },
};
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey, ShardId,
    format::batch::{Batch, BatchHeader, PayloadFormat, RecordKind},
};
use uuid::Uuid;

use super::check;

const CLUSTER: &str = "MkU3OEVBNTcwNTJENDM2Qk";
const KEY: PartitionKey = PartitionKey {
    topic: Uuid::from_bytes(*b"id of this topic"),
    partition: 7,
};

fn hello(versions: (u16, u16), kind: StreamKind) -> Hello {
    Hello {
        versions,
        kind,
        cluster_id: CLUSTER.into(),
        node: NodeId(3),
        directory: *b"id of the folder",
        start: 17,
        address: "192.0.2.3:9192".into(),
        to_node: NodeId(4),
        to_shard: ShardId(5),
    }
}

#[test]
fn hello_1() {
    let hello = |kind| hello((1, 2), kind);
    let hellos = [
        ("quorum", hello(StreamKind::Quorum)),
        ("replica", hello(StreamKind::Replica)),
        ("introduce", hello(StreamKind::Introduce)),
    ];
    check("hello-1", &hellos, encode, decode);
}

#[test]
fn hello_answer_1() {
    let reason = "this is another cluster".into();
    let answers = [
        ("welcome", HelloAnswer::Welcome { version: 2 }),
        ("refused", HelloAnswer::Refused { reason }),
        ("removed", HelloAnswer::Removed),
        ("replaced", HelloAnswer::Replaced),
        ("old copy", HelloAnswer::OldCopy),
    ];
    check("hello-answer-1", &answers, encode, decode);
}

#[test]
fn introduction_1() {
    let new = Introduction::New {
        directory: *b"id of the folder",
        address: "192.0.2.3:9192".into(),
        founders: vec![NodeId(1), NodeId(3)],
    };
    let member = Introduction::Member {
        cluster_id: CLUSTER.into(),
        generation: 4,
        members: vec![(NodeId(1), "192.0.2.1:9192".into()), (NodeId(2), "b:9192".into())],
    };
    let reason = "the quorum has no leader".into();
    let said = [
        ("new", new),
        ("member", member),
        ("not now", Introduction::NotNow { reason }),
    ];
    check("introduction-1", &said, encode, decode);
}

/// A frame does not look into payloads.
fn batch(base_offset: i64, payload: &'static [u8]) -> (BatchHeader, Bytes) {
    let header = BatchHeader {
        kind: RecordKind::Batch,
        format: PayloadFormat::KafkaV2,
        key: KEY,
        base_offset: Offset(base_offset),
        last_offset: Offset(base_offset + 9),
        leader_epoch: LeaderEpoch(11),
        record_count: 10,
        attributes: 4,
        base_timestamp: 1_700_000_000_000,
        max_timestamp: 1_700_000_000_999,
        producer_id: 42,
        producer_epoch: 3,
        base_sequence: 77,
        payload_len: u32::try_from(payload.len()).expect("short"),
        payload_crc: 0xdead_beef,
        segment_base: Offset(100),
        segment_position: 8192,
        written_below: Offset(990),
    };
    (header, Bytes::from_static(payload))
}

#[test]
fn replica_request_1() {
    let request = |order| Request {
        key: KEY.into(),
        epoch: LeaderEpoch(11),
        round: 6,
        high_watermark: Offset(900),
        log_start: Offset(100),
        order,
    };
    let truncate = Order::Truncate {
        epoch: LeaderEpoch(9),
        end: Offset(950),
    };
    let batches = vec![batch(1000, b"not aligned"), batch(1010, b"the second")];
    let requests = [
        ("probe", (request(Order::Probe), Vec::new())),
        ("truncate", (request(truncate), Vec::new())),
        ("restart", (request(Order::Restart { at: Offset(100) }), Vec::new())),
        ("append", (request(Order::Append), batches)),
        ("note", (request(Order::Note), Vec::new())),
    ];
    check(
        "replica-request-1",
        &requests,
        |(request, batches)| {
            let batches = batches
                .iter()
                .cloned()
                .map(|(header, payload)| Batch { header, payload });
            encode_request(request, &batches.collect::<Vec<_>>()).concat()
        },
        |bytes| {
            let (request, batches) = decode_request(&Bytes::copy_from_slice(bytes))?;
            Ok((request, batches.into_iter().map(|b| (b.header, b.payload)).collect()))
        },
    );
}

#[test]
fn replica_answer_1() {
    let answer = |status| Answer {
        key: KEY.into(),
        epoch: LeaderEpoch(11),
        round: 6,
        status,
    };
    let ends = LogEnds {
        log_end: Offset(1020),
        durable_end: Offset(1010),
        last_epoch: LeaderEpoch(9),
    };
    let answers = [
        ("log", answer(FollowerStatus::Log(ends))),
        ("durable", answer(FollowerStatus::Durable(Offset(1020)))),
        ("not yet", answer(FollowerStatus::NotYet)),
        ("stale", answer(FollowerStatus::Stale)),
        ("elsewhere", answer(FollowerStatus::Elsewhere { shard: ShardId(5) })),
        ("failed", answer(FollowerStatus::Failed)),
        ("log start", answer(FollowerStatus::LogStart(Offset(100)))),
    ];
    check("replica-answer-1", &answers, encode, decode);
}

#[test]
fn hello_3() {
    let hellos = [("calls", hello((1, 3), StreamKind::Calls))];
    check("hello-3", &hellos, encode, decode);
}

#[test]
fn call_3() {
    let call = |kind, request: &'static [u8]| {
        let call = Call {
            id: 1 << 40 | 9,
            kind,
            key: KEY.into(),
            epoch: LeaderEpoch(11),
        };
        (call, Bytes::from_static(request))
    };
    let calls = [
        ("enlist", call(CallKind::Enlist, b"a request")),
        ("marker", call(CallKind::Marker, b"another")),
        ("cleaned", call(CallKind::Cleaned, b"")),
    ];
    check(
        "call-3",
        &calls,
        |(call, request)| call.encode(request.clone()).concat(),
        |bytes| Call::decode(&Bytes::copy_from_slice(bytes)),
    );
}

#[test]
fn call_reply_3() {
    let reply = |refusal, response: &'static [u8]| {
        (
            Reply {
                id: 1 << 40 | 9,
                refusal,
            },
            Bytes::from_static(response),
        )
    };
    let replies = [
        ("response", reply(None, b"a response")),
        ("not leader", reply(Some(Refusal::NotLeader), b"")),
        ("elsewhere", reply(Some(Refusal::Elsewhere { shard: ShardId(5) }), b"")),
        ("not served", reply(Some(Refusal::NotServed), b"")),
        ("busy", reply(Some(Refusal::Busy), b"")),
        ("too large", reply(Some(Refusal::TooLarge { bytes: 3 << 20 }), b"")),
    ];
    check(
        "call-reply-3",
        &replies,
        |(reply, response)| reply.encode(response.clone()).concat(),
        |bytes| Reply::decode(&Bytes::copy_from_slice(bytes)),
    );
}
