//! Frames between nodes: the handshake, replication, and calls.

use bytes::Bytes;
use millrace_cluster::{
    metadata::{
        NodeId,
        record::{DecodeError, decode, encode},
    },
    peer::{Hello, HelloAnswer, Introduction, StreamKind},
    replica::{
        call::{Call, CallKind, CallRefusal, Reply},
        frames::{Shipment, decode_requests, decode_responses, encode_requests, encode_responses},
        message::{Answer, FollowerStatus, LogEnds, Order, Request},
    },
};
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey, ShardId,
    format::batch::{Batch, BatchHeader, HEADER_LEN, PayloadFormat, RecordKind},
};
use uuid::Uuid;

use super::{check, stored};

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
        appended_ms: 0,
        is_acked_alone: false,
    };
    (header, Bytes::from_static(payload))
}

/// Each sample is a length, the archive of a request, and its batches. Frames have the same archives and headers.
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
    let written = requests.map(|(name, (request, batches))| {
        let archive = encode(&request);
        let mut bytes = [
            &u32::try_from(archive.len()).expect("short").to_le_bytes(),
            &archive[..],
        ]
        .concat();
        for (header, payload) in batches {
            let mut encoded = [0; HEADER_LEN];
            header.encode(&mut encoded);
            bytes.extend(encoded.into_iter().chain(payload));
        }
        (name.to_owned(), bytes)
    });
    assert_eq!(stored("replica-request-1", || written.to_vec()), written);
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

type Parts = (Request, Vec<(BatchHeader, Bytes)>);

fn append(round: u32, payloads: &[&'static [u8]]) -> Parts {
    let request = Request {
        key: KEY.into(),
        epoch: LeaderEpoch(11),
        round,
        high_watermark: Offset(900),
        log_start: Offset(100),
        order: Order::Append,
    };
    (request, payloads.iter().map(|payload| batch(1000, payload)).collect())
}

fn durable(round: u32) -> Answer {
    Answer {
        key: KEY.into(),
        epoch: LeaderEpoch(11),
        round,
        status: FollowerStatus::Durable(Offset(1020)),
    }
}

fn frames_of(requests: &[Parts]) -> Vec<Vec<u8>> {
    let shipments = requests.iter().cloned().map(|(request, batches)| {
        let batches = batches.into_iter().map(|(header, payload)| Batch { header, payload });
        Shipment::new(request, batches.collect())
    });
    let frames = encode_requests(&Vec::from_iter(shipments));
    frames.iter().map(|parts| parts.concat()).collect()
}

fn requests_in(frame: &[u8]) -> Result<Vec<Parts>, DecodeError> {
    let parts = |one: Shipment| {
        (
            one.request,
            one.batches.into_iter().map(|b| (b.header, b.payload)).collect(),
        )
    };
    let shipments = decode_requests(&Bytes::copy_from_slice(frame))?;
    Ok(shipments.into_iter().map(parts).collect())
}

#[test]
fn replica_frames_5() {
    let requests = vec![append(1, &[b"not aligned", b""]), append(2, &[]), append(3, &[b"last"])];
    let frame = frames_of(&requests).concat();
    assert!((0..frame.len()).all(|len| requests_in(&frame[..len]).is_err()));
    assert!(requests_in(&[&frame[..], &[0]].concat()).is_err());
    check(
        "replica-requests-5",
        &[("three", requests)],
        |all| frames_of(all).concat(),
        requests_in,
    );
    check(
        "replica-responses-5",
        &[("two", vec![durable(1), durable(2)])],
        |all| encode_responses(all)[0].concat(),
        decode_responses,
    );
}

#[test]
fn only_small_requests_share_a_frame() {
    let mut requests = Vec::from_iter((0..1_000).map(|round| append(round, &[])));
    requests[0] = append(0, &[b"a", &[1; 5_000], b"b"]);
    requests[2] = append(2, &[&[2; 40_000]]);
    let responses = Vec::from_iter((0..2_000).map(durable));
    let frames = frames_of(&requests);
    let read = Vec::from_iter(frames.iter().map(|frame| requests_in(frame).expect("requests")));
    assert_eq!(read.concat(), requests);
    assert_eq!(read[1].len(), 1);
    assert_eq!(frames.len(), 5);
    let frames = encode_responses(&responses);
    let read = frames
        .iter()
        .flat_map(|parts| decode_responses(&parts[0]).expect("responses"));
    assert_eq!(Vec::from_iter(read), responses);
    assert!(decode_responses(&encode(&responses)).is_err());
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
        ("not leader", reply(Some(CallRefusal::NotLeader), b"")),
        (
            "elsewhere",
            reply(Some(CallRefusal::Elsewhere { shard: ShardId(5) }), b""),
        ),
        ("not served", reply(Some(CallRefusal::NotServed), b"")),
        ("busy", reply(Some(CallRefusal::Busy), b"")),
        ("too large", reply(Some(CallRefusal::TooLarge { bytes: 3 << 20 }), b"")),
    ];
    check(
        "call-reply-3",
        &replies,
        |(reply, response)| reply.encode(response.clone()).concat(),
        |bytes| Reply::decode(&Bytes::copy_from_slice(bytes)),
    );
}
