//! Large batches go through the journal while it has plenty of room, else straight to their
//! segment.

use std::time::Duration;

use crate::common::{LOG, append, config, key, open_shards, recover};
use millrace_engine::{
    LeaderEpoch, Offset,
    device::Device,
    disk::sim::{SimHost, SimRng},
    format::layout::BLOCK,
    host::Host,
    kafka_batch::{self, NewRecord},
    log::{LogConfig, LogState},
    recovery,
    shard::{Sender, Shard, ShardConfig},
    sync::concurrently,
};

const PARTITIONS: u32 = 6;
const MANY: u32 = 60;

#[test]
fn large_batches_take_the_journal_while_it_has_room() {
    let host = SimHost::new();
    let h = host.clone();
    host.run(async move {
        recovery::recover(&h, &config(0, 0), 1).await.expect("sound");
        let shard = open_shards(&h, 1, 1).await.expect("opens").remove(0);
        let direct = || shard.counters().direct_batches.get();
        for p in 0..PARTITIONS {
            shard.add_partition(LogState::new(key(p)), LOG);
        }
        append(&shard, 0, &[7; 8_000]).await.expect("appended");
        assert_eq!(direct(), 0, "the journal is all but empty");
        append(&shard, 0, &[7; 20_000]).await.expect("appended");
        assert_eq!(direct(), 1, "no group holds it");

        // Together they are three times the ring: some wait for no room in it.
        let values: Vec<[u8; 8_000]> = (0..MANY).map(|n| [n as u8; 8_000]).collect();
        let many = (0..MANY).map(|n| append(&shard, n % PARTITIONS, &values[n as usize]));
        let offsets = concurrently(MANY as usize, many).await;
        println!("{} of {MANY} straight to their segments", direct() - 1);
        assert!(
            (u64::from(MANY) / 2..u64::from(MANY)).contains(&(direct() - 1)),
            "{}",
            direct()
        );
        for (n, offset) in (0..MANY).zip(offsets) {
            let offset = offset.expect("appended");
            let records = shard.read(key(n % PARTITIONS), offset, 1, true).await.expect("read");
            assert_eq!(records.next_offset, offset + 1);
            let value = &values[n as usize];
            assert!(records.bytes.windows(value.len()).any(|w| w == value), "value {n}");
        }

        // It is tried again after a while.
        h.sleep(Duration::from_secs(11)).await;
        let before = direct();
        append(&shard, 0, &[7; 8_000]).await.expect("appended");
        assert_eq!(direct(), before);
    })
    .expect("ends");
}

#[test]
fn damage_of_a_large_batch_is_not_taken_for_an_unfinished_write() {
    // That it was written is said by the next record or, if none comes, soon by a checkpoint.
    for has_next in [true, false] {
        let host = SimHost::new();
        let h = host.clone();
        host.run(async move {
            recovery::recover(&h, &config(0, 0), 1).await.expect("sound");
            let shard = open_shards(&h, 1, 1).await.expect("opens").remove(0);
            let s = shard.clone();
            h.spawn(async move { s.run_housekeeping().await });
            shard.add_partition(LogState::new(key(0)), LOG);
            h.sleep(Duration::from_millis(1_500)).await;
            append(&shard, 0, &[7; 20_000]).await.expect("appended");
            assert_eq!(shard.counters().direct_batches.get(), 1);
            if has_next {
                append(&shard, 0, b"behind it").await.expect("appended");
            } else {
                h.sleep(Duration::from_secs(3)).await;
            }
        })
        .expect("ends");
        let disk = host.after_kill();
        let is_segment = |path: &std::path::PathBuf| path.extension().is_some_and(|e| e == "segment");
        let segment = disk.files().into_iter().find(is_segment).expect("written");
        disk.flip_bit(&segment, 2 * BLOCK);
        let recovered = recover(&disk, 1, "after damage");
        assert_eq!(recovered.partitions[0].log_end(), Offset(1 + i64::from(has_next)));
        disk.run(async {
            let shard = open_shards(&disk, recovered.incarnation, 1)
                .await
                .expect("opens")
                .remove(0);
            shard.add_partition(recovered.partitions[0].clone(), LOG);
            shard.read(key(0), Offset(0), 1, true).await.expect_err("damaged");
            if has_next {
                let records = shard.read(key(0), Offset(1), 1, true).await.expect("sound");
                assert_eq!(records.next_offset, Offset(2));
            }
        })
        .expect("ends");
    }
}

#[test]
fn a_large_batch_in_allocated_space_takes_one_durable_write() {
    const APPENDS: i64 = 12;
    let host = SimHost::new();
    let h = host.clone();
    let fewest = host.run(async move {
        recovery::recover(&h, &config(0, 0), 1).await.expect("sound");
        let shard = open_shards(&h, 1, 1).await.expect("opens").remove(0);
        let log = LogConfig {
            segment_bytes: 1 << 20,
            ..LOG
        };
        shard.add_partition(LogState::new(key(0)), log);
        let mut fewest = u64::MAX;
        for _ in 0..APPENDS {
            let before = h.operations();
            append(&shard, 0, &[7; 20_000]).await.expect("appended");
            fewest = fewest.min(h.operations() - before);
        }
        fewest
    });
    assert_eq!(fewest, Some(2), "one write to the segment and one to the journal");
    for seed in 1..=4 {
        let recovered = recover(&host.after_power_cut(&mut SimRng::new(seed)), 1, seed);
        assert_eq!(recovered.partitions[0].log_end(), Offset(APPENDS));
    }
}

#[test]
fn a_batch_that_fits_no_journal_file_goes_to_its_segment_whatever_the_threshold() {
    let host = SimHost::new();
    let h = host.clone();
    host.run(async move {
        let config = ShardConfig {
            direct_bytes_min: usize::MAX,
            ..config(0, 1)
        };
        recovery::recover(&h, &config, 1).await.expect("sound");
        let shard = Shard::open(h.clone(), config, Device::default()).await.expect("opens");
        let s = shard.clone();
        h.spawn(async move { s.run_commits().await });
        shard.add_partition(LogState::new(key(0)), LOG);
        for (bytes, direct) in [(50_000, 0), (62_000, 1)] {
            append(&shard, 0, &vec![7; bytes]).await.expect("appended");
            assert_eq!(shard.counters().direct_batches.get(), direct, "{bytes} bytes");
        }
    })
    .expect("ends");
    let recovered = recover(&host.after_kill(), 1, "after a kill");
    assert_eq!(recovered.partitions[0].log_end(), Offset(2));
}

#[test]
fn a_full_batch_of_kafkas_default_size_is_kept_without_a_copy() {
    let host = SimHost::new();
    let h = host.clone();
    host.run(async move {
        recovery::recover(&h, &config(0, 0), 1).await.expect("sound");
        let shard = open_shards(&h, 1, 1).await.expect("opens").remove(0);
        shard.add_partition(LogState::new(key(0)), LOG);
        for (value_bytes, is_copied) in [(1_000, true), (15_000, false)] {
            let record = NewRecord {
                value: Some(vec![7; value_bytes].into()),
                ..NewRecord::default()
            };
            let sent = kafka_batch::build(&[record], (-1, -1, -1));
            let permit = shard.admit(sent.len()).await;
            let batches = kafka_batch::split(sent.clone()).expect("built");
            let appended = shard
                .append(Sender::default(), key(0), LeaderEpoch(1), batches, permit)
                .expect("appended");
            let kept = shard.batches_from(key(0), appended.base_offset, 1).await.expect("read");
            assert_eq!(kept[0].payload.as_ptr() != sent.as_ptr(), is_copied, "{value_bytes}");
        }
    })
    .expect("it ends");
}
