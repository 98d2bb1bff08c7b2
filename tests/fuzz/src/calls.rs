//! Calls between nodes.

use bytes::Bytes;
use millrace_cluster::replica::call::{Call, CallKind, Refusal, Reply};
use millrace_engine::{LeaderEpoch, PartitionKey, ShardId};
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
    let elsewhere = Refusal::Elsewhere { shard: ShardId(1) };
    vec![
        call.encode(Bytes::from_static(b"request")).concat(),
        reply(None).encode(Bytes::from_static(b"response")).concat(),
        reply(Some(elsewhere)).encode(Bytes::new()).concat(),
    ]
}
