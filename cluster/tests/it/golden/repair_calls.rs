//! Requests for the batches that a damaged segment lacks, and their responses.

use bytes::Bytes;
use millrace_cluster::{
    metadata::record::{decode, encode},
    replica::repair_call::{Assembly, DAMAGED, RepairRequest, SOUND, encode_response},
};
use millrace_engine::{
    Offset, PartitionKey,
    format::batch::{Batch, BatchHeader, RecordKind},
    scrub::SoundBatches,
};
use uuid::Uuid;

use super::check;

const KEY: PartitionKey = PartitionKey {
    topic: Uuid::from_u128(5),
    partition: 3,
};

/// Whether the log is compacted, and the payloads.
type Content = (bool, Vec<Bytes>);

fn response((is_compacted, payloads): &Content, skip: u64) -> Vec<u8> {
    let batch = |(offset, payload): (i64, &Bytes)| Batch {
        header: BatchHeader {
            payload_len: payload.len() as u32,
            ..BatchHeader::marker(RecordKind::Batch, KEY, Offset(offset))
        },
        payload: payload.clone(),
    };
    let sound = SoundBatches {
        batches: (7..).zip(payloads).map(batch).collect(),
        is_compacted: *is_compacted,
    };
    encode_response(&sound, skip)
}

fn content(sound: SoundBatches) -> Content {
    (
        sound.is_compacted,
        sound.batches.into_iter().map(|b| b.payload).collect(),
    )
}

#[test]
fn repair_calls_8() {
    let request = RepairRequest::Batches {
        key: KEY.into(),
        from: Offset(7),
        until: Offset(9),
        skip: 11,
    };
    check("repair-request-8", &[("Batches", request)], encode, decode);
    check(
        "repair-response-8",
        &[
            ("none", (false, vec![])),
            ("two", (true, vec!["one".into(), "another".into()])),
        ],
        |content| response(content, 0),
        |bytes| Ok(content(Assembly::default().add(bytes)?.expect("whole"))),
    );
}

#[test]
fn damage_calls_8() {
    let request = RepairRequest::Damage {
        key: KEY.into(),
        until: Offset(9),
    };
    check("damage-request-8", &[("Damage", request)], encode, decode);
    assert_eq!((DAMAGED, SOUND), (&[1][..], &[2][..]));
    // That is how a node responds that has no such replica, or does not know the request.
    assert!(![DAMAGED, SOUND].contains(&&*encode_response(&SoundBatches::default(), 0)));
}

#[test]
fn a_batch_that_is_larger_than_a_call_comes_in_several() {
    let large: Content = (false, vec![(0..2_500_000_u32).map(|n| (n % 251) as u8).collect()]);
    let mut assembly = Assembly::default();
    for _ in 0..2 {
        assert!(
            assembly
                .add(&response(&large, assembly.received()))
                .expect("sound")
                .is_none()
        );
    }
    assembly.add(&[0]).expect_err("the batch is gone");
    let whole = assembly.add(&response(&large, assembly.received())).expect("sound");
    assert!(content(whole.expect("whole")) == large);
}
