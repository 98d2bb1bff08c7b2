//! Calls between nodes: their frames, and the payloads of each kind.

use bytes::Bytes;
use millrace_broker::compaction::horizon::{Horizon, Report, Standing};
use millrace_cluster::{
    metadata::{
        NodeId,
        record::{decode, encode},
    },
    replica::{
        call::{Call, CallKind, CallRefusal, Reply},
        repair_call::{Assembly, RepairRequest, encode_response},
    },
    transaction::{
        Producer, TransactionError,
        calls::{Enlist, Enlisted, Mark, Marked},
    },
};
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey, ShardId,
    format::batch::{Batch, BatchHeader, RecordKind},
    kafka_batch::Marker,
    scrub::SoundBatches,
};
use uuid::Uuid;

pub(crate) fn run(data: &[u8]) {
    let frame = Bytes::copy_from_slice(data);
    if let Ok((call, request)) = Call::decode(&frame) {
        let again = Call::decode(&call.encode(request.clone()).concat().into());
        assert_eq!(again.expect("what was read can be written"), (call, request));
    }
    if let Ok((reply, response)) = Reply::decode(&frame) {
        let again = Reply::decode(&reply.encode(response.clone()).concat().into());
        assert_eq!(again.expect("what was read can be written"), (reply, response));
    }
    let _ = decode::<Enlist>(data).map(|enlist| enlist.request());
    let _ = decode::<Enlisted>(data);
    let _ = decode::<Mark>(data).map(|mark| Marker::from(mark).to_batch(0));
    let _ = decode::<Marked>(data);
    let _ = decode::<Report>(data);
    let _ = decode::<RepairRequest>(data);
    let (mut assembly, (first, second)) = (Assembly::default(), data.split_at(data.len() / 2));
    for response in [data, first, second] {
        if let Ok(Some(sound)) = assembly.add(response) {
            let _ = encode_response(&sound, data.len() as u64 % 200);
        }
    }
    let _ = decode::<Option<Horizon>>(data);
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let key = PartitionKey {
        topic: Uuid::from_u128(5),
        partition: 3,
    };
    let call = Call {
        id: 7,
        kind: CallKind::Marker,
        key: key.into(),
        epoch: LeaderEpoch(4),
    };
    let reply = |refusal| Reply { id: 7, refusal };
    let elsewhere = CallRefusal::Elsewhere { shard: ShardId(1) };
    let enlist = Enlist {
        transactional_id: "longer than what is stored inline".into(),
        producer: Producer { id: 9, epoch: 2 },
        topic: "topic".into(),
        topic_id: key.topic.into_bytes(),
        partition: key.partition,
        adds: true,
    };
    let report = Report {
        node: NodeId(1),
        incarnation: [7; 16],
        leader_epoch: LeaderEpoch(4),
        partition_epoch: 6,
        standing: Standing::default(),
    };
    let repair = RepairRequest::Batches {
        key: key.into(),
        from: Offset(1),
        until: Offset(2),
        skip: 0,
    };
    let header = BatchHeader {
        payload_len: 7,
        ..BatchHeader::marker(RecordKind::Batch, key, Offset(1))
    };
    let payload = Bytes::from_static(b"payload");
    let sound = SoundBatches {
        batches: vec![Batch { header, payload }; 2],
        is_compacted: true,
    };
    let reason = "this broker does not lead the partition".into();
    vec![
        encode(&enlist),
        encode(&Enlisted::Err(TransactionError::InvalidTimeout { max_ms: 1 })),
        encode(&Mark::from(super::stored::MARKER)),
        encode(&Marked::Failed(reason)),
        encode(&report),
        encode(&repair),
        encode_response(&sound, 0),
        encode(&Some(Horizon::default())),
        call.encode(Bytes::from_static(b"request")).concat(),
        reply(None).encode(Bytes::from_static(b"response")).concat(),
        reply(Some(elsewhere)).encode(Bytes::new()).concat(),
    ]
}
