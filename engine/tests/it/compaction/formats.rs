//! The bytes that compaction stores, and the feature bit that keeps older builds out.

use std::path::Path;

use millrace_engine::{
    Offset,
    device::Share,
    disk::sim::SimHost,
    format::layout::{Features, FileHeader, FileKind},
    host::{Host, HostFile, OpenMode},
    log::LogState,
    recovery::checkpoint::{self, Name},
    segment::partition_dir,
};

use super::{Log, pass, rules::with_log};
use crate::{
    common::{config, key},
    golden::golden,
};

pub(super) async fn write_file(host: &SimHost, path: &Path, bytes: &[u8]) {
    let file = host.open(path, OpenMode::Create).await.expect("created");
    let mut buffer = host.buffer(bytes.len());
    buffer.copy_from_slice(bytes);
    file.write_at(buffer, 0).await.expect("written");
}

/// Whether a journal or checkpoint, which every start reads, has the bit of compaction.
fn locks_older_builds_out(host: &SimHost, shard: u32) -> bool {
    let has_bit = |path: &Path, kind| {
        let decoded = FileHeader::decode_with_format(&host.contents(path), kind, path);
        decoded.is_ok_and(|(header, format)| header.number == shard && format.features.contains(Features::COMPACTION))
    };
    (host.files().iter()).any(|path| has_bit(path, FileKind::Journal) || has_bit(path, FileKind::Checkpoint))
}

#[test]
fn the_feature_bit_is_set_by_the_first_pass_and_by_the_first_gap_that_a_follower_gets() {
    let host = SimHost::new();
    let ran = host.run(async {
        let (leader, shards) = Log::open_on(&host, 2).await;
        let follower = Log::add(&shards[1], LogState::new(key(1)));
        leader.put(&["b=1", "a=1", "a=2"]).await;
        leader.shard.flush_all().await.expect("written");
        assert!(!locks_older_builds_out(&host, 0));
        leader.clean(pass()).await.expect("cleans");
        assert!(locks_older_builds_out(&host, 0));
        leader.replicate_to(&follower, Offset(1)).await;
        assert!(!locks_older_builds_out(&host, 1));
        leader.replicate_to(&follower, Offset(2)).await;
        assert!(locks_older_builds_out(&host, 1));
    });
    ran.expect("ends");
}

/// A gap, a thinned batch, a tombstone with a horizon, and the checkpoint that names their segment.
#[test]
fn cleaned_segment_and_checkpoint() {
    let (logs, dir) = (config(0, 0).logs_dir(), config(0, 0).checkpoint_dir());
    let segment = partition_dir(&logs, &key(0)).join("00000000000000000000-2.segment");
    let base = dir.join(Name::Base { incarnation: 9 }.file());
    let host = with_log(async |host, log| {
        log.put(&["a=1", "a=2 b=1 c", "a=3", "d"]).await;
        for delete_retention_ms in [0, 5_000] {
            let mut pass = pass();
            pass.config.delete_retention_ms = delete_retention_ms;
            pass.removable_below = Offset(4);
            log.clean(pass).await.expect("cleans");
            log.put(&["e=1"]).await;
        }
        log.shard.flush_all().await.expect("written");
        let captured = vec![log.partition.with_state(checkpoint::Captured::of).into()];
        let (name, from) = (Name::Base { incarnation: 9 }, millrace_engine::journal::Position::START);
        checkpoint::store(host, Share::Whole, &dir, name, from, 0, captured)
            .await
            .expect("stored");
    });
    let files = [("segment-cleaned-1", &segment), ("checkpoint-cleaned-2", &base)];
    let stored = files.map(|(name, path)| (golden(name, &host.contents(path)), path));

    let host = SimHost::new();
    let read = host.run(async {
        host.create_dir(segment.parent().expect("a folder"))
            .await
            .expect("created");
        host.create_dir(&dir).await.expect("created");
        for (bytes, path) in stored {
            write_file(&host, path, &bytes).await;
        }
        let log = Log::open(&host).await;
        let records = log
            .shard
            .read(key(0), Offset(0), 1 << 20, true)
            .await
            .expect("readable");
        let mut read = super::Stored::default();
        read.take_fetch(records.bytes.into(), &[], Offset(0));
        (read.offsets(), log.partition.cleaned_to())
    });
    assert_eq!(read, Some((vec![2, 4, 5, 6], Offset(7))));
}
