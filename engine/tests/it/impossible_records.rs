//! Journal records whose checksums hold, and which no log can have. A start refuses them, and fails no assertion.

use std::path::{Path, PathBuf};

use millrace_engine::{
    Offset, StorageError,
    disk::sim::SimHost,
    format::{
        batch::{self, BatchHeader},
        layout::BLOCK,
    },
    host::{Host, HostFile, OpenMode},
    journal::format::{self, GroupHeader},
    recovery,
};

use crate::common::{append_some, config, recover};

const JOURNAL: &str = "/data/journal/0000-0000.journal";

/// The disk of a killed process whose journal has two groups, each with one record in one block.
fn two_records() -> SimHost {
    let host = SimHost::new();
    host.run(append_some(&host, 2)).expect("ends");
    host.after_kill()
}

/// Changes the record of a group, and corrects the checksums.
fn change_record(disk: &SimHost, group: u64, change: impl FnOnce(&mut BatchHeader)) {
    let at = (1 + group) * BLOCK;
    let mut block = disk.buffer(BLOCK as usize);
    block.copy_from_slice(&disk.contents(Path::new(JOURNAL))[at as usize..][..BLOCK as usize]);
    let mut group = GroupHeader::decode(&block).expect("a group");
    let body = &mut block[format::HEADER_LEN..][..group.body_len as usize];
    let encoded = body.first_chunk_mut::<{ batch::HEADER_LEN }>().expect("a record");
    let mut header = BatchHeader::decode(encoded).expect("sound");
    change(&mut header);
    header.encode(encoded);
    group.body_crc = crc32c::crc32c(body);
    group.encode(&mut block);
    let written = disk.run(async {
        let file = disk.open(Path::new(JOURNAL), OpenMode::Existing).await?;
        file.write_at(block, at).await
    });
    written.expect("ends").expect("a disk without faults");
}

/// The file and the reason for which a start refuses the folder.
fn refusal(disk: &SimHost) -> (PathBuf, String) {
    match disk.run(recovery::recover(disk, &config(0, 0), 1)).expect("ends").err() {
        Some(StorageError::Corrupt { path, reason, .. }) => (path, reason),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_record_that_ends_before_it_begins_is_refused() {
    let disk = two_records();
    // The first record would wait for the second, and then move the log end back.
    change_record(&disk, 0, |header| header.base_offset = Offset(2));
    change_record(&disk, 1, |header| header.base_offset = Offset(0));
    let (_, reason) = refusal(&disk);
    assert!(reason.contains("continues at offset 2"), "{reason}");
}

#[test]
fn a_record_is_refused_whose_write_would_begin_within_a_block_or_on_the_header() {
    for position in [0, BLOCK + 8] {
        let disk = two_records();
        change_record(&disk, 1, |header| {
            (header.segment_base, header.segment_position) = (Offset(1), position)
        });
        let (_, reason) = refusal(&disk);
        assert!(reason.contains("where no write can begin"), "{reason}");
    }
}

#[test]
fn a_start_stores_no_checkpoint_that_the_next_would_refuse() {
    let disk = two_records();
    change_record(&disk, 1, |header| {
        (header.segment_base, header.segment_position) = (Offset(9), BLOCK)
    });
    let (path, reason) = refusal(&disk);
    assert!(reason.contains("segments are out of order"), "{reason}");
    assert!(!disk.files().contains(&path), "{}", path.display());

    // The journal still counts.
    let disk = disk.after_kill();
    change_record(&disk, 1, |header| header.segment_base = Offset(1));
    assert_eq!(recover(&disk, 1, "a mended journal").partitions[0].log_end(), Offset(2));
}
