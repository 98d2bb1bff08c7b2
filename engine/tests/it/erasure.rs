//! Records leave the journals in time. [`crash`](crate::crash) cuts the power while they do.

use std::{path::PathBuf, time::Duration};

use millrace_engine::{
    Offset,
    device::Device,
    disk::sim::{Fault, SimHost},
    host::Host,
    log::{LogConfig, LogState},
    recovery,
    shard::{Shard, ShardConfig},
};

use crate::common::{LOG, append, append_one, append_some, config, key, open_shards, recover, stage_all};

const TIME_MAX: Duration = Duration::from_secs(10);
const SECRET: &[u8] = b"IBAN of alice";

fn start_erasure(host: &SimHost, shard: &Shard<SimHost>, shards: usize) {
    let shard = shard.clone();
    host.spawn(async move { shard.run_erasure(TIME_MAX, shards).await });
}

fn has_secret(bytes: &[u8]) -> bool {
    bytes.windows(SECRET.len()).any(|window| window == SECRET)
}

/// The files of the disk and of the tmpfs that have the secret.
fn holders(host: &SimHost) -> Vec<PathBuf> {
    let mut found = host.files();
    found.retain(|path| has_secret(&host.contents(path)));
    for path in host.memory_files() {
        host.change_memory_file(&path, |bytes| found.extend(has_secret(bytes).then(|| path.clone())));
    }
    found
}

/// Writes the secret `count` times to a new partition, which is then deleted.
async fn write_and_delete(shard: &Shard<SimHost>, partition: u32, count: usize) {
    shard.add_partition(LogState::new(key(partition)), LOG);
    for _ in 0..count {
        append(shard, partition, SECRET).await.expect("healthy");
    }
    shard.remove_partition(&key(partition), false);
}

#[test]
fn a_quiet_shard_erases_deleted_and_trimmed_records_and_then_leaves_the_disk_alone() {
    let host = SimHost::new();
    host.run(async {
        let shard = append_some(&host, 3).await;
        start_erasure(&host, &shard, 1);
        // In all three files, and then in one.
        for (partition, count) in [(1, 40), (2, 1)] {
            write_and_delete(&shard, partition, count).await;
            assert!(!holders(&host).is_empty());
            host.sleep(TIME_MAX).await;
            assert_eq!(holders(&host), Vec::<PathBuf>::new());
        }
        shard.add_partition(LogState::new(key(3)), LOG);
        append(&shard, 3, SECRET).await.expect("healthy");
        let trimmed = shard.partition(&key(3)).expect("added");
        shard.delete_records(&trimmed, Offset(1)).await.expect("healthy");
        host.sleep(TIME_MAX).await;
        assert_eq!(holders(&host), Vec::<PathBuf>::new());

        let requests = host.requests();
        host.sleep(3 * TIME_MAX).await;
        assert_eq!(host.requests(), requests);
        assert_eq!(append_one(&shard, 3).await, Ok(Offset(3)));
    })
    .expect("ends");
    let recovered = recover(&host.after_kill(), 1, "after a kill");
    assert_eq!(recovered.partitions[0].log_end(), Offset(4));
    assert_eq!(recovered.torn, []);
}

#[test]
fn a_busy_shard_erases_the_ends_of_files_that_later_groups_do_not_reach() {
    let host = SimHost::new();
    host.run(async {
        let shard = append_some(&host, 0).await;
        // A file has 15 blocks, and the groups that follow have two.
        write_and_delete(&shard, 1, 45).await;
        let keep_busy = async |time: Duration| {
            let until = host.uptime() + time;
            while host.uptime() < until {
                append(&shard, 0, &[7; 5_000]).await.expect("healthy");
                host.sleep(Duration::from_millis(50)).await;
            }
        };
        keep_busy(TIME_MAX / 2).await;
        assert!(!holders(&host).is_empty(), "traffic alone does not erase it");
        start_erasure(&host, &shard, 1);
        keep_busy(TIME_MAX).await;
        assert_eq!(holders(&host), Vec::<PathBuf>::new());
    })
    .expect("ends");
}

#[test]
fn a_start_with_fewer_shards_and_files_erases_what_the_last_one_left() {
    let host = SimHost::new();
    host.run(async {
        let recovered = recovery::recover(&host, &config(0, 0), 2).await.expect("a new folder");
        let shards = open_shards(&host, recovered.incarnation, 2).await.expect("opens");
        for (partition, shard) in (0..).zip(&shards) {
            write_and_delete(shard, partition, 45).await;
            shard.close().await.expect("closes");
        }
    })
    .expect("ends");
    let disk = host.after_kill();
    let in_journals = || {
        Vec::from_iter(
            holders(&disk)
                .into_iter()
                .filter(|path| path.starts_with("/data/journal")),
        )
    };
    assert_eq!(in_journals().len(), 6);
    let smaller = ShardConfig {
        journal_slots: 2,
        ..config(0, recover(&disk, 1, "after a stop").incarnation)
    };
    disk.run(async {
        let shard = Shard::open(disk.clone(), smaller, Device::default())
            .await
            .expect("opens");
        let committer = shard.clone();
        disk.spawn(async move { committer.run_commits().await });
        start_erasure(&disk, &shard, 1);
        shard.add_partition(LogState::new(key(5)), LOG);
        append(&shard, 5, b"kept").await.expect("healthy");
        disk.sleep(TIME_MAX).await;
    })
    .expect("ends");
    assert_eq!(in_journals(), Vec::<PathBuf>::new());
    let recovered = recover(&disk.after_kill(), 2, "with the shards of before");
    let kept = recovered.partitions.iter().find(|log| log.key == key(5));
    assert_eq!(kept.map(LogState::log_end), Some(Offset(1)));
}

#[test]
fn the_memory_journal_loses_its_released_entries_and_keeps_the_staged_ones() {
    let unflushed = LogConfig {
        flush_messages: i64::MAX,
        ..LOG
    };
    // The staged entries lie within one lap, and around the end of the ring.
    for later in [0, 3, 6] {
        let host = SimHost::new();
        host.run(async {
            let shard = append_some(&host, 0).await;
            shard.partition(&key(0)).expect("added").set_config(unflushed);
            shard.add_partition(LogState::new(key(1)), unflushed);
            stage_all(&shard);
            host.sleep(Duration::from_millis(50)).await;
            start_erasure(&host, &shard, 1);
            // They fill one group, and two thirds of the ring.
            for _ in 0..4 {
                append(&shard, 1, &SECRET.repeat(290)).await.expect("healthy");
            }
            host.yield_now().await;
            // It is still staged when the others are released.
            append_one(&shard, 0).await.expect("healthy");
            while shard.counters().groups.get() == 0 {
                host.yield_now().await;
            }
            host.hang_disk(2 * TIME_MAX);
            for _ in 0..later {
                append(&shard, 0, &[7; 2_000]).await.expect("healthy");
            }
            let is_in_memory = || holders(&host).iter().any(|path| path.starts_with("/shm"));
            assert!(is_in_memory());
            host.sleep(TIME_MAX).await;
            assert!(!is_in_memory(), "{later} later batches");
        })
        .expect("ends");
        let recovered = recover(&host.after_kill(), 1, "after a kill");
        assert_eq!(recovered.partitions[0].log_end(), Offset(1 + later));
    }
}

#[test]
fn a_round_waits_for_room_on_a_full_disk() {
    let host = SimHost::new();
    host.run(async {
        let shard = append_some(&host, 3).await;
        write_and_delete(&shard, 1, 1).await;
        host.inject(Fault::Full(host.used()));
        start_erasure(&host, &shard, 1);
        host.sleep(2 * TIME_MAX).await;
        assert_eq!(shard.offline_cause(), None);
        let recovered = recover(&host.after_kill(), 1, "while the disk is full");
        assert_eq!(recovered.partitions[0].log_end(), Offset(3));
        host.inject(Fault::Full(u64::MAX));
        host.sleep(TIME_MAX / 2).await;
        assert_eq!(holders(&host), Vec::<PathBuf>::new());
    })
    .expect("ends");
}
