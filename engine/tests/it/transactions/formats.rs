//! The formats that transactions add, and the feature bit that keeps older builds away from them.

use std::{path::Path, sync::Arc};

use millrace_engine::{
    StorageError,
    device::{Device, Share},
    disk::sim::Fault,
    format::{
        batch::{BatchHeader, PayloadFormat},
        layout::BLOCK,
    },
    journal::Position,
    kafka_batch::Outcome::{Abort, Commit},
    log::{EpochCache, ProducerStates},
    recovery::checkpoint::{self, Captured, Name},
    segment::index::SegmentIndex,
    shard::Sender,
};

use super::*;
use crate::{
    common::after_cut,
    golden::{golden, on_a_new_disk},
};

/// A log with a settled, a closed and an open transaction of one producer, and its headers.
fn sample() -> (LogState, Vec<BatchHeader>) {
    let (mut state, mut headers) = (LogState::new(key(0)), Vec::new());
    for (epoch, outcome) in [(0, Some(Abort)), (1, Some(Commit)), (2, None)] {
        let (info, payload) = transactional((42, epoch, 0), 10).remove(0);
        headers.push(BatchHeader::for_kafka(key(0), &info, &payload));
        let marker = outcome.map(|outcome| bumping(42, epoch + 1, outcome));
        headers.extend(marker.map(|m| BatchHeader::for_marker(key(0), &m, &m.to_batch(1_700_000_000_000))));
    }
    for header in &mut headers {
        state.assign(header, &LOG, 1_700_000_000_001, false);
    }
    state.advance_durable_end(Offset(5));
    state.advance_high_watermark(Offset(3));
    state.settle_transactions();
    (state, headers)
}

#[test]
fn marker_headers_1() {
    let (_, headers) = sample();
    let markers = [headers[1], headers[3]];
    let (outcome, first_offset) = (Commit, Offset(2));
    assert_eq!(markers[1].format, PayloadFormat::Marker { outcome, first_offset });
    let mut bytes = [[0; 128]; 2];
    markers.iter().zip(&mut bytes).for_each(|(h, out)| h.encode(out));
    let stored = golden("marker-headers-1", bytes.as_flattened());
    assert!((stored.as_chunks().0.iter().map(BatchHeader::decode)).eq(markers.map(Ok)));
}

#[test]
fn checkpoint_2() {
    let (state, _) = sample();
    let (dir, name) = (Path::new("/data/checkpoint"), Name::Base { incarnation: 6 });
    let captured = [&LogState::new(key(1)), &state].map(|log| Arc::new(Captured::of(log)));
    let (host, path) = (SimHost::new(), dir.join(name.file()));
    let stored = host.run(checkpoint::store(
        &host,
        Share::Whole,
        dir,
        name,
        Position::START,
        1,
        captured.into(),
    ));
    stored.expect("ends").expect("stored");

    let host = on_a_new_disk(&path, &golden("checkpoint-2", &host.contents(&path)));
    let mut found = host.run(checkpoint::load(&host, dir)).expect("ends").expect("read");
    let log = found.base.partitions.remove(1).restore();
    assert_eq!(
        (&log.transactions, &log.producers),
        (&state.transactions, &state.producers)
    );
    assert_eq!(log.producers.coordinator_epoch_of(42), Some(5));
}

#[test]
fn a_checkpoint_whose_transactions_share_a_first_offset_is_refused() {
    // Offsets that no other bytes of the file equal.
    const FIRST: Offset = Offset(0x0123_4567_89ab);
    let mut state = LogState::restore(
        key(0),
        FIRST,
        FIRST,
        EpochCache::default(),
        ProducerStates::default(),
        Vec::new(),
    );
    for producer in [1, 2] {
        let (info, payload) = transactional((producer, 0, 0), 10).remove(0);
        state.assign(&mut BatchHeader::for_kafka(key(0), &info, &payload), &LOG, 0, false);
    }
    let (dir, name) = (Path::new("/data/checkpoint"), Name::Base { incarnation: 1 });
    let (host, path) = (SimHost::new(), dir.join(name.file()));
    let captured = vec![Arc::new(Captured::of(&state))];
    let stored = host.run(checkpoint::store(
        &host,
        Share::Whole,
        dir,
        name,
        Position::START,
        1,
        captured,
    ));
    stored.expect("ends").expect("stored");

    // Behind the header block: the archive's length, its checksum, four zeros, and the archive.
    let mut bytes = host.contents(&path);
    let (prefix, rest) = bytes[BLOCK as usize..].split_at_mut(16);
    let archive = &mut rest[..u64::from_le_bytes(*prefix.first_chunk().expect("a length")) as usize];
    for word in archive.as_chunks_mut().0 {
        if *word == (FIRST + 1).0.to_le_bytes() {
            *word = FIRST.0.to_le_bytes();
        }
    }
    prefix[8..12].copy_from_slice(&crc32c::crc32c(archive).to_le_bytes());

    let host = on_a_new_disk(&path, &bytes);
    let refused = host.run(checkpoint::load(&host, dir)).expect("ends");
    let Err(StorageError::Corrupt { reason, .. }) = refused else {
        panic!("{refused:?}");
    };
    assert!(reason.contains("transactions are out of order"), "{reason}");
}

#[test]
fn index_2() {
    let mut index = SegmentIndex::new(BLOCK);
    sample().1.iter().for_each(|header| index.note(header));
    assert_eq!(index.aborted_from(Offset(0)).len(), 1);
    let (host, path) = (SimHost::new(), Path::new("/data/index"));
    let stored = host.run(index.store(&host, Share::Whole, path, key(0), Offset(0)));
    stored.expect("ends").expect("stored");

    let host = on_a_new_disk(path, &golden("index-2", &host.contents(path)));
    assert_eq!(host.run(SegmentIndex::load(&host, path)), Some(Some(index)));
}

/// The files that a build without transactions refuses: it knows version 1 and no feature bit.
fn refused_files(host: &SimHost) -> Vec<String> {
    let is_refused =
        |bytes: &[u8]| bytes.starts_with(b"MILLRACE") && (bytes[8..10] != [1, 0] || bytes[12..16] != [0; 4]);
    let files = host.files().into_iter().filter(|path| is_refused(&host.contents(path)));
    files.map(|path| path.display().to_string()).collect()
}

#[test]
fn without_transactions_every_file_has_the_first_format() {
    let host = SimHost::new();
    let closed = host.run(async {
        let log = Log::sole(&host).await;
        for sequence in 0..20 {
            log.append(plain((1, 0, sequence), 5_000)).await.expect("appended");
        }
        log.shard.close().await
    });
    closed.expect("ends").expect("closed");
    assert_eq!(refused_files(&host), [""; 0]);
}

#[test]
fn older_builds_refuse_the_folder_before_a_transactional_byte_is_in_it() {
    // The large batch goes to its segment beside the journal.
    for len in [100, 20_000] {
        for cut in 0.. {
            let host = SimHost::new();
            let ended = host.run(async {
                let log = Log::sole(&host).await;
                host.inject(Fault::CutAfter(cut));
                log.append(transactional((1, 0, 0), len)).await.expect("appended");
                log.shard.flush_all().await.ok()?;
                // Journal files of another size are created again, without the bit.
                let resized = ShardConfig {
                    journal_slot_bytes: 128 << 10,
                    ..config(0, 0)
                };
                Log::open(&host, resized, LOG, false).await.map(drop)
            });
            let ended = ended.flatten();
            assert!(ended.is_some() || host.is_cut(), "{len}, cut {cut}");
            let (after, _) = after_cut(&host, 1, cut);
            let has_record = |path| after.contents(path).windows(100).any(|w| w == [7; 100]);
            let files = after.files();
            if files.iter().any(|path| has_record(path)) {
                let is_read_at_start = |name: &String| name.ends_with(".journal") || name.ends_with(".checkpoint");
                assert!(refused_files(&after).iter().any(is_read_at_start), "{len}, cut {cut}");
            } else {
                assert!(ended.is_none());
            }
            if ended.is_some() {
                break;
            }
        }
    }
}

#[test]
fn a_write_to_a_segment_that_overtakes_the_journal_sets_the_bit_itself() {
    let host = SimHost::new();
    let ended = host.run(async {
        recovery::recover(&host, &config(0, 0), 1).await.expect("a new folder");
        // Nothing runs this shard's commits, so its journal gets no record.
        let shard = Shard::open(host.clone(), config(0, 1), Device::default())
            .await
            .expect("opens");
        shard.add_partition(LogState::new(key(0)), LOG);
        let (batches, permit) = (transactional((1, 0, 0), 20_000), shard.admit(20_000).await);
        shard
            .append(Sender::default(), key(0), EPOCH, batches, permit)
            .expect("appended");
        host.sleep(std::time::Duration::from_secs(1)).await;
        shard.counters().direct_batches.get()
    });
    assert_eq!(ended, Some(1));
    assert_eq!(refused_files(&host), ["/data/journal/0000-0000.journal"]);
}
