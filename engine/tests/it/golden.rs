//! Golden files: later builds must read the bytes of every released format. A new format adds files
//! and never changes these.
//!
//! `MILLRACE_TEST_WRITE_GOLDEN=1` writes the files of the current format that are missing.

use std::{fs, path::Path, sync::Arc};

use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey, ShardId,
    device::Share,
    disk::sim::SimHost,
    format::{
        batch::{BatchHeader, PayloadFormat, RecordKind},
        layout::{BLOCK, Features, FileHeader, FileKind, Format},
    },
    host::{Host, HostFile, OpenMode},
    journal::{Position, format::GroupHeader},
    log::{LogConfig, LogState, SequenceCheck},
    recovery::{
        checkpoint,
        high_watermark_checkpoint::{self, HighWatermarkCheckpoint},
    },
    segment::index::SegmentIndex,
};
use uuid::Uuid;

pub(crate) fn golden(name: &str, bytes: &[u8]) -> Vec<u8> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name);
    if !path.exists() && std::env::var_os("MILLRACE_TEST_WRITE_GOLDEN").is_some() {
        fs::write(&path, bytes).expect("written");
    }
    let stored = fs::read(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    assert_eq!(stored, bytes, "{name}: this build writes other bytes than format 1");
    stored
}

#[test]
fn batch_header_1() {
    let header = BatchHeader {
        kind: RecordKind::Extent,
        format: PayloadFormat::KafkaV2,
        key: PartitionKey {
            topic: Uuid::from_u128(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff),
            partition: 7,
        },
        base_offset: Offset(1_000_001),
        last_offset: Offset(1_000_099),
        leader_epoch: LeaderEpoch(5),
        record_count: 99,
        attributes: 4,
        base_timestamp: 1_700_000_000_000,
        max_timestamp: 1_700_000_000_999,
        producer_id: 42,
        producer_epoch: 3,
        base_sequence: 77,
        payload_len: 12_345,
        payload_crc: 0xdead_beef,
        segment_base: Offset(1_000_000),
        segment_position: 8192,
        written_below: Offset(0),
        appended_ms: 0,
        is_acked_alone: false,
    };
    let mut bytes = [0; 128];
    header.encode(&mut bytes);
    let stored = golden("batch-header-1", &bytes);
    assert_eq!(
        BatchHeader::decode(stored.first_chunk().expect("128 bytes")),
        Ok(header)
    );
}

/// What `batch-header-1` leaves at one value: the kind, the format and `written_below`.
#[test]
fn batch_header_kinds_1() {
    let kinds = [
        RecordKind::Batch,
        RecordKind::Extent,
        RecordKind::LogStart,
        RecordKind::Truncate,
        RecordKind::Restart,
        RecordKind::PendingExtent,
    ];
    let mut headers = Vec::from(kinds.map(|kind| BatchHeader {
        kind,
        base_offset: Offset(100),
        last_offset: Offset(109),
        written_below: Offset(90),
        ..header(1)
    }));
    headers.push(BatchHeader {
        format: PayloadFormat::Metadata,
        ..header(2)
    });
    let mut bytes = vec![[0; 128]; headers.len()];
    for (header, out) in headers.iter().zip(&mut bytes) {
        header.encode(out);
    }
    let stored = golden("batch-header-kinds-1", bytes.as_flattened());
    for (header, bytes) in headers.into_iter().zip(stored.as_chunks().0) {
        assert_eq!(BatchHeader::decode(bytes), Ok(header));
    }
}

#[test]
fn batch_header_acked_alone_1() {
    let header = BatchHeader {
        is_acked_alone: true,
        ..header(1)
    };
    let mut bytes = [0; 128];
    header.encode(&mut bytes);
    let stored = golden("batch-header-acked-alone-1", &bytes);
    assert_eq!(
        BatchHeader::decode(stored.first_chunk().expect("128 bytes")),
        Ok(header)
    );
}

#[test]
fn group_header_1() {
    let header = GroupHeader {
        file: Uuid::nil(),
        incarnation: 9,
        shard: ShardId(3),
        position: Position { seq: 11, offset: 4096 },
        flushed: Position {
            seq: 10,
            offset: 65_536,
        },
        body_len: 1280,
        record_count: 2,
        body_crc: 0x1234_5678,
    };
    let mut bytes = [0; 128];
    header.encode(&mut bytes);
    assert_eq!(GroupHeader::decode(&golden("group-header-1", &bytes)), Some(header));
}

#[test]
fn file_header_1_and_what_is_refused() {
    let header = FileHeader {
        kind: FileKind::Segment,
        id: Uuid::from_u128(5),
        number: 6,
        base: 7,
    };
    let mut bytes = vec![0; 4096];
    header.encode(&mut bytes);
    let stored = golden("file-header-1", &bytes);
    let path = Path::new("segment");
    assert_eq!(
        FileHeader::decode(&stored, FileKind::Segment, path).expect("its own format"),
        header
    );
    // One byte each: magic, version, feature bits, kind (with its checksum), checksum.
    for (byte, expected) in [
        (0, "magic"),
        (8, "format version"),
        (12, "feature bits"),
        (20, "checksum"),
        (44, "checksum"),
    ] {
        let mut other = stored.clone();
        other[byte] ^= 0x40;
        let refused = FileHeader::decode(&other, FileKind::Segment, path)
            .expect_err("changed")
            .to_string();
        assert!(refused.contains(expected), "byte {byte}: {refused}");
    }
    let refused = FileHeader::decode(&stored, FileKind::Journal, path).expect_err("another kind");
    assert!(refused.to_string().contains("not a Journal file"));
}

/// A journal's header with each feature bit, which keeps older builds away from the folder.
#[test]
fn file_header_features_1() {
    let header = FileHeader {
        kind: FileKind::Journal,
        id: Uuid::from_u128(5),
        number: 6,
        base: 0,
    };
    let features = [Features::TRANSACTIONS, Features::COMPACTION, Features::MEMORY_JOURNAL];
    let formats = features.map(|features| Format { version: 1, features });
    let mut blocks = [[0; BLOCK as usize]; 3];
    for (format, block) in formats.iter().zip(&mut blocks) {
        header.encode_as(*format, block);
    }
    let stored = golden("file-header-features-1", blocks.as_flattened());
    for (format, block) in formats.into_iter().zip(stored.chunks(BLOCK as usize)) {
        let read = FileHeader::decode_with_format(block, FileKind::Journal, Path::new("journal"));
        assert_eq!(read.expect("known features"), (header, format));
    }
}

#[test]
fn any_damage_of_a_header_is_noticed() {
    let bytes: Vec<u8> =
        fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/batch-header-1")).expect("there");
    for byte in 0..bytes.len() {
        for bit in 0..8 {
            let mut damaged: [u8; 128] = bytes.clone().try_into().expect("128 bytes");
            damaged[byte] ^= 1 << bit;
            assert!(BatchHeader::decode(&damaged).is_err(), "byte {byte} bit {bit}");
        }
    }
}

const KEY: PartitionKey = PartitionKey {
    topic: Uuid::from_u128(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff),
    partition: 7,
};

/// The `n`th of some batches of an idempotent producer, 40 KB each.
fn header(n: i64) -> BatchHeader {
    BatchHeader {
        kind: RecordKind::Batch,
        format: PayloadFormat::KafkaV2,
        key: KEY,
        base_offset: Offset(0),
        last_offset: Offset(9),
        leader_epoch: LeaderEpoch(0),
        record_count: 10,
        attributes: 0,
        base_timestamp: 1_700_000_000_000 + n,
        max_timestamp: 1_700_000_000_005 + n,
        producer_id: 42,
        producer_epoch: 3,
        base_sequence: (n * 10) as i32,
        payload_len: 40_000,
        payload_crc: 0xdead_beef,
        segment_base: Offset(0),
        segment_position: 0,
        written_below: Offset(0),
        appended_ms: 0,
        is_acked_alone: false,
    }
}

/// A log of eight batches in two epochs and more than one segment, and their headers as they were
/// placed.
fn log() -> (LogState, Vec<BatchHeader>) {
    let config = LogConfig {
        segment_bytes: 200_000,
        ..LogConfig::default()
    };
    let mut state = LogState::new(KEY);
    let mut headers = Vec::new();
    for n in 0..8 {
        let mut header = header(n);
        header.leader_epoch = LeaderEpoch(4 + i32::from(n > 5));
        // Five of them are the producer's.
        if n < 3 {
            header.producer_id = -1;
        }
        state.assign(&mut header, &config, 1_700_000_000_000, false);
        headers.push(header);
    }
    (state, headers)
}

pub(crate) fn on_a_new_disk(path: &Path, bytes: &[u8]) -> SimHost {
    let host = SimHost::new();
    let done = host.run(async {
        let file = host.open(path, OpenMode::Create).await?;
        let mut buffer = host.buffer(bytes.len());
        buffer.copy_from_slice(bytes);
        file.write_at(buffer, 0).await
    });
    done.expect("nothing cuts the run").expect("a disk without faults");
    host
}

#[test]
fn checkpoint_1() {
    let (state, _) = log();
    let dir = Path::new("/data/checkpoint");
    let path = dir.join("0000000006-0002.checkpoint");
    let host = SimHost::new();
    host.run(async {
        let shard = checkpoint::Name::Shard {
            incarnation: 6,
            shard: ShardId(2),
        };
        let replay_from = Position { seq: 5, offset: 8192 };
        let captured = vec![Arc::new(checkpoint::Captured::of(&state))];
        checkpoint::store(&host, Share::Whole, dir, shard, replay_from, 0, captured).await
    })
    .expect("nothing cuts the run")
    .expect("a disk without faults");
    let stored = golden("checkpoint-1", &host.contents(&path));

    let host = on_a_new_disk(&path, &stored);
    let found = host
        .run(async {
            let name = checkpoint::Name::Base { incarnation: 6 };
            checkpoint::store(&host, Share::Whole, dir, name, Position::START, 0, Vec::new()).await?;
            checkpoint::load(&host, dir).await
        })
        .expect("nothing cuts the run")
        .expect("it is read");
    let (shard, read) = found.shards.into_iter().next().expect("the shard's");
    assert_eq!(
        (shard, read.replay_from()),
        (ShardId(2), Position { seq: 5, offset: 8192 })
    );
    let log = read.partitions.into_iter().next().expect("the partition").restore();
    assert_eq!((log.key, log.log_start(), log.log_end()), (KEY, Offset(0), Offset(80)));
    assert_eq!(log.segments(), state.segments());
    assert!(log.segments().len() > 1, "the sample has several segments");
    assert_eq!(log.epochs.latest(), Some(LeaderEpoch(5)));
    assert_eq!(
        log.epochs.end_offset(LeaderEpoch(4), Offset(80)),
        Some((LeaderEpoch(4), Offset(60)))
    );
    // The producer's next batch is new, its last one a duplicate.
    assert_eq!(log.producers.check(&header(8)).ok(), Some(SequenceCheck::New));
    assert_eq!(
        log.producers.check(&header(7)).ok(),
        state.producers.check(&header(7)).ok()
    );
}

#[test]
fn append_times_1() {
    const TIME_MS: i64 = 1_800_000_000_000;
    let mut header = BatchHeader {
        appended_ms: TIME_MS,
        ..header(0)
    };
    let mut state = LogState::new(KEY);
    header.producer_id = -1;
    state.assign(&mut header, &LogConfig::default(), TIME_MS + 5, false);
    state.roll(TIME_MS + 9);
    let mut bytes = [0; 128];
    header.encode(&mut bytes);
    let stored = golden("batch-header-append-time-1", &bytes);
    assert_eq!(
        BatchHeader::decode(stored.first_chunk().expect("128 bytes")),
        Ok(header)
    );

    let dir = Path::new("/data/checkpoint");
    let name = checkpoint::Name::Base { incarnation: 6 };
    let path = dir.join(name.file());
    let host = SimHost::new();
    let captured = vec![Arc::new(checkpoint::Captured::of(&state))];
    let written = host.run(checkpoint::store(
        &host,
        Share::Whole,
        dir,
        name,
        Position::START,
        0,
        captured,
    ));
    written.expect("nothing cuts the run").expect("a disk without faults");
    let host = on_a_new_disk(&path, &golden("checkpoint-append-times-2", &host.contents(&path)));
    let found = (host.run(checkpoint::load(&host, dir)).expect("ends")).expect("it is read");
    let log = found
        .base
        .partitions
        .into_iter()
        .next()
        .expect("the partition")
        .restore();
    assert_eq!(
        Vec::from_iter(log.segments().iter().map(|s| s.appended_ms)),
        [TIME_MS, 0]
    );
}

#[test]
fn agreed_1() {
    let (state, _) = log();
    let dir = Path::new("/data/agreed");
    let path = dir.join("0002.agreed");
    let note = HighWatermarkCheckpoint::of(Offset(70), &state.epochs).expect("there are records below");
    let host = SimHost::new();
    host.run(async {
        high_watermark_checkpoint::store(
            &host,
            Share::Whole,
            dir,
            ShardId(2),
            &[(KEY, note)].into_iter().collect(),
        )
        .await
    })
    .expect("nothing cuts the run")
    .expect("a disk without faults");
    let stored = golden("agreed-1", &host.contents(&path));

    let host = on_a_new_disk(&path, &stored);
    let read = (host.run(high_watermark_checkpoint::load(&host, dir)).expect("ends")).expect("it is read");
    assert_eq!(read[&KEY].recall(&state.epochs, Offset(80)), Some(Offset(70)));
    assert_eq!(read.len(), 1);
}

#[test]
fn index_1() {
    let (_, headers) = log();
    let path = Path::new("/data/index");
    let mut index = SegmentIndex::new(BLOCK);
    let first = headers.iter().filter(|h| h.segment_base == Offset(0));
    first.clone().for_each(|h| index.note(h));
    let host = SimHost::new();
    host.run(index.store(&host, Share::Whole, path, KEY, Offset(0)))
        .expect("nothing cuts the run")
        .expect("a disk without faults");
    let stored = golden("index-1", &host.contents(path));

    let host = on_a_new_disk(path, &stored);
    let read = host
        .run(SegmentIndex::load(&host, path))
        .expect("ends")
        .expect("it is read");
    assert_eq!(read.len(), index.len());
    for h in first {
        assert_eq!(read.position_of(h.base_offset), index.position_of(h.base_offset));
        assert_eq!(
            read.offset_of_time(h.max_timestamp),
            index.offset_of_time(h.max_timestamp)
        );
    }
}
