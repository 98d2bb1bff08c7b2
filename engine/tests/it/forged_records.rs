//! Records are bytes that anybody may send: they must not pass for the engine's own formats.

use crate::common::{LOG, append, key, open_shards, recover};
use millrace_engine::{
    Offset, ShardId,
    disk::sim::SimHost,
    format::layout::BLOCK,
    journal::{Position, format::GroupHeader},
    log::LogState,
};
use uuid::Uuid;

/// Bytes before the value of the first record in a journal file: the file's header, those of group
/// and batch, and what Kafka's format has before the value.
const BEFORE: usize = BLOCK as usize + 128 + 128 + 61 + 8;

#[test]
fn records_that_look_like_groups_of_the_journal_do_not_keep_the_next_start_from_it() {
    let host = SimHost::new();
    let mut value = vec![1; 5_000];
    let blocks = (0..value.len() - 128).filter(|at| (BEFORE + at).is_multiple_of(BLOCK as usize));
    for at in blocks.collect::<Vec<_>>() {
        let claim = Position {
            seq: u64::MAX,
            offset: (BEFORE + at) as u64,
        };
        let forged = GroupHeader {
            file: Uuid::nil(),
            incarnation: 1,
            shard: ShardId::FIRST,
            position: claim,
            flushed: claim,
            body_len: 0,
            record_count: 0,
            body_crc: 0,
        };
        forged.encode(&mut value[at..]);
    }
    let started = recover(&host, 1, "a new folder");
    let h = host.clone();
    let sent = value.clone();
    host.run(async move {
        let shard = open_shards(&h, started.incarnation, 1).await.expect("opens").remove(0);
        shard.add_partition(LogState::new(key(0)), LOG);
        append(&shard, 0, &sent).await.expect("appended");
    })
    .expect("ends");
    let disk = host.after_kill();
    let files = disk.files();
    let journal = files
        .iter()
        .find(|path| path.starts_with("/data/journal"))
        .expect("there");
    let at_block = |n: usize| disk.contents(journal)[n * BLOCK as usize..][..4].to_vec();
    assert_eq!(at_block(2), b"MRJ1", "the records are where a group could be");
    let recovered = recover(&disk, 1, "forged records");
    assert_eq!(recovered.partitions[0].log_end(), Offset(1));
}
