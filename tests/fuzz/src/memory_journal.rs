//! A memory journal's file, which a start reads from a tmpfs.

use std::path::Path;

use millrace_engine::{
    Offset, PartitionKey, ShardId,
    format::batch::{BatchHeader, RecordKind},
    memory_journal::format::{self, Identity, MutableHeader},
};
use uuid::Uuid;

const IDENTITY: Identity = Identity {
    id: Uuid::from_u128(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff),
    shard: ShardId::FIRST,
    incarnation: 1,
};

/// The input is tried as a whole file, and as the ring behind a sound first block.
pub(crate) fn run(data: &[u8]) {
    let state = MutableHeader {
        released: 1,
        has_journal_failed: false,
    };
    for file in [data.to_vec(), [&format::header(IDENTITY, state), data].concat()] {
        for staged in format::decode(&file.into(), IDENTITY, Path::new("fuzzed")).staged {
            assert_eq!(crc32c::crc32c(&staged.batch.payload), staged.batch.header.payload_crc);
        }
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let key = PartitionKey {
        topic: Uuid::from_u128(7),
        partition: 0,
    };
    let payload = [7; 16];
    let header = BatchHeader {
        payload_len: 16,
        payload_crc: crc32c::crc32c(&payload),
        ..BatchHeader::marker(RecordKind::Batch, key, Offset(0))
    };
    let entry = |number| [&format::entry_front(IDENTITY.id, number, 0, &header)[..], &payload].concat();
    vec![[2, 0, 1].map(entry).concat()]
}
