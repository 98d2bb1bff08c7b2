//! Partitions are transferred between shards while they are written to. A power cut at every
//! operation that changes the disk leaves all that was acknowledged, and nothing else.
//!
//! Repeat one case with `MILLRACE_SEED=n scripts/test.sh rust engine:it core_transfer`.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::Rc,
};

use crate::common::{
    LOG, append, config,
    history::{Model, payload, verify_after_cut},
    key, open_shards, recover, seeds,
};
use millrace_engine::{
    AppendError, Offset, StorageError,
    disk::sim::{Fault, SimHost, SimRng},
    host::Host,
    log::{LogConfig, LogState},
    recovery,
    shard::Shard,
};

const SHARDS: u32 = 3;
const PARTITIONS: u32 = 4;

async fn open(host: &SimHost, shards: u32) -> Option<Vec<Shard<SimHost>>> {
    let recovered = recovery::recover(host, &config(0, 0), shards).await.ok()?;
    open_shards(host, recovered.incarnation, shards).await.ok()
}

async fn transfer(from: &Shard<SimHost>, to: &Shard<SimHost>, p: u32) -> Result<(), StorageError> {
    // An earlier transfer may have ended meanwhile.
    let partition = from.partition(&key(p)).ok_or(StorageError::Removed)?;
    from.hold(&partition)?;
    let state = match from.persist(&partition).await {
        Ok(state) => state,
        Err(error) => {
            from.resume(&partition);
            return Err(error);
        }
    };
    if let Err(error) = to.adopt(state, partition.config()).await {
        from.fail_transfer(&partition, &error.to_string());
        return Err(error);
    }
    let gone = from.release(&key(p)).await;
    let arrived = to.partition(&key(p)).expect("adopted");
    let status = arrived.status();
    assert_eq!(status.durable_end, status.log_end, "all that was taken in is durable");
    match gone {
        Ok(()) => to.resume(&arrived),
        Err(error) => to.fail_transfer(&arrived, &error.to_string()),
    }
    Ok(())
}

/// Appends, transfers, flushes and deletions. Appends to a partition in transfer are refused, and
/// not repeated.
async fn workload(host: SimHost, model: Rc<RefCell<Model>>, seed: u64, operations: u64, moved: Rc<Cell<u64>>) {
    let mut rng = SimRng::new(seed);
    let Some(shards) = open(&host, SHARDS).await else {
        return;
    };
    let shards = Rc::new(shards);
    let homes: Rc<RefCell<Vec<usize>>> = Rc::new(RefCell::new((0..PARTITIONS as usize).map(|p| p % 3).collect()));
    for p in 0..PARTITIONS {
        shards[p as usize % 3].add_partition(LogState::new(key(p)), LOG);
    }
    for tag in 0..operations {
        let p = rng.below(u64::from(PARTITIONS)) as u32;
        let home = homes.borrow()[p as usize];
        let Some(partition) = shards[home].partition(&key(p)) else {
            continue;
        };
        match rng.below(24) {
            0 => {
                let _ = shards[home].flush_all().await;
            }
            1 => {
                let status = partition.status();
                let to = status.log_start + (status.high_watermark - status.log_start) / 2;
                if let Ok(start) = shards[home].delete_records(&partition, to).await {
                    model.borrow_mut().log_start.insert(p, start);
                }
            }
            2..4 => {
                let target = (home + 1 + rng.below(2) as usize) % 3;
                let (shards, homes, moved) = (Rc::clone(&shards), Rc::clone(&homes), Rc::clone(&moved));
                let work = async move {
                    if transfer(&shards[home], &shards[target], p).await.is_ok() {
                        homes.borrow_mut()[p as usize] = target;
                        moved.set(moved.get() + 1);
                    }
                };
                if rng.below(2) == 0 {
                    work.await;
                } else {
                    host.spawn(work);
                }
            }
            _ => {
                let bytes = payload(&mut rng, tag);
                match Model::append(&model, &shards[home], p, bytes).await {
                    Ok(ack) if rng.below(3) == 0 => ack.await,
                    Ok(ack) => host.spawn(ack),
                    // In transfer or, after the power cut, offline.
                    Err(AppendError::Storage(_) | AppendError::UnknownPartition(_)) => {}
                    Err(error) => panic!("{error}"),
                }
                for _ in 0..rng.below(4) {
                    futures_lite::future::yield_now().await;
                }
            }
        }
    }
    for shard in shards.iter() {
        let _ = shard.flush_all().await;
    }
}

#[test]
fn a_power_cut_at_every_operation_of_a_transfer_leaves_all_that_was_acknowledged() {
    for seed in seeds(4) {
        let (host, moved) = (SimHost::new(), Rc::new(Cell::new(0)));
        host.run(workload(host.clone(), Rc::default(), seed, 150, Rc::clone(&moved)))
            .expect("an uncut run ends");
        let total = host.operations();
        println!("seed {seed}: {total} operations to cut at, {} transfers", moved.get());
        assert!(moved.get() >= 5, "the workload transfers partitions");
        for cut in 0..=total {
            let host = SimHost::new();
            let model = Rc::new(RefCell::new(Model::default()));
            host.inject(Fault::CutAfter(cut));
            host.run(workload(host.clone(), Rc::clone(&model), seed, 150, Rc::default()));
            verify_after_cut(&host, &model.borrow(), seed, cut);
        }
    }
}

#[test]
fn a_transferred_log_has_its_records_and_continues_at_its_end() {
    let host = SimHost::new();
    host.run(async {
        let shards = open(&host, 2).await.expect("opens");
        shards[0].add_partition(LogState::new(key(0)), LOG);
        for n in 0..30_i64 {
            let from = &shards[(n % 2) as usize];
            assert_eq!(append(from, 0, &n.to_le_bytes()).await, Ok(Offset(n)));
            let to = &shards[(n % 2) as usize ^ 1];
            transfer(from, to, 0).await.expect("a sound disk");
            assert!(from.partition(&key(0)).is_none(), "one shard has it");
            let records = to.read(key(0), Offset(0), 1 << 20, true).await.expect("readable");
            assert_eq!(records.next_offset, Offset(n + 1));
        }
    })
    .expect("ends");
}

#[test]
fn a_held_log_does_not_change_and_continues_after_a_transfer_that_was_given_up() {
    let host = SimHost::new();
    host.run(async {
        let shards = open(&host, 2).await.expect("opens");
        shards[0].add_partition(LogState::new(key(0)), LOG);
        append(&shards[0], 0, b"before").await.expect("healthy");
        let partition = shards[0].partition(&key(0)).expect("there");
        // It may have been removed and added again since it was held.
        let not_held = shards[0].persist(&partition).await;
        assert!(matches!(not_held, Err(StorageError::InTransfer)));
        shards[0].hold(&partition).expect("free");
        assert!(matches!(shards[0].hold(&partition), Err(StorageError::InTransfer)));
        let refused = append(&shards[0], 0, b"meanwhile").await.expect_err("held");
        assert!(refused.contains("moved to another core"), "{refused}");
        assert!(matches!(
            shards[0].delete_records(&partition, Offset(1)).await,
            Err(StorageError::InTransfer)
        ));
        shards[0].resume(&partition);
        assert_eq!(append(&shards[0], 0, b"after").await, Ok(Offset(1)));
    })
    .expect("ends");
}

#[test]
fn a_transfer_between_the_steps_of_a_deletion_leaves_the_destination_all_its_files() {
    let config = LogConfig {
        segment_bytes: 4096,
        ..LOG
    };
    let mut kept = BTreeSet::new();
    for turns in 0..60 {
        let host = SimHost::new();
        host.run(async {
            let shards = Rc::new(open(&host, 2).await.expect("opens"));
            shards[0].add_partition(LogState::new(key(0)), config);
            for _ in 0..40 {
                append(&shards[0], 0, &[0; 4000]).await.expect("healthy");
            }
            shards[0].flush_all().await.expect("written");
            let from = Rc::clone(&shards);
            host.spawn(async move {
                let partition = from[0].partition(&key(0)).expect("there");
                _ = from[0].delete_records(&partition, Offset(39)).await;
            });
            for _ in 0..turns {
                futures_lite::future::yield_now().await;
            }
            transfer(&shards[0], &shards[1], 0).await.expect("a sound disk");
            host.sleep(std::time::Duration::from_millis(50)).await;
            let start = shards[1].partition(&key(0)).expect("adopted").status().log_start;
            kept.insert(start);
            for n in start.0..40 {
                let records = shards[1].read(key(0), Offset(n), 1, true).await.expect("readable");
                assert_eq!(records.next_offset, Offset(n + 1), "after {turns} turns");
            }
        })
        .expect("ends");
    }
    assert!(kept.len() > 2, "some transfers came between two steps: {kept:?}");
}

#[test]
fn the_journal_of_the_source_adds_nothing_to_a_transferred_log_also_after_a_full_disk() {
    let host = SimHost::new();
    host.run(async {
        let shards = open(&host, 2).await.expect("opens");
        shards[0].add_partition(LogState::new(key(0)), LOG);
        shards[0].add_partition(LogState::new(key(1)), LOG);
        append(&shards[0], 1, b"goes offline").await.expect("healthy");
        host.sleep(std::time::Duration::from_millis(50)).await;
        host.inject(Fault::WriteError(0));
        shards[0].flush_all().await.expect("the pass goes on without it");
        append(&shards[0], 0, b"before").await.expect("healthy");
        host.inject(Fault::Full(host.used()));
        shards[0].flush_all().await.expect_err("no room for its segment");
        host.inject(Fault::Full(u64::MAX));
        for _ in 0..3 {
            append(&shards[0], 0, b"after").await.expect("healthy");
        }
        transfer(&shards[0], &shards[1], 0).await.expect("room again");
        let arrived = shards[1].partition(&key(0)).expect("adopted");
        shards[1].restart_at(&arrived, Offset(1)).await.expect("emptied");
        shards[1].flush_all().await.expect("written");
    })
    .expect("ends");
    let disk = host.after_kill();
    let recovered = recover(&disk, 2, "after a kill");
    let log = recovered.partitions.iter().find(|s| s.key == key(0)).expect("there");
    assert_eq!((log.log_start(), log.log_end()), (Offset(1), Offset(1)));
}

#[test]
fn a_checkpoint_that_fails_half_way_takes_the_partition_offline_and_nothing_is_lost() {
    // Each write of the transfer fails in turn, until there is none left to fail.
    for nth in 0.. {
        let host = SimHost::new();
        let whole = host
            .run(async {
                let shards = open(&host, 2).await.expect("opens");
                shards[0].add_partition(LogState::new(key(0)), LOG);
                shards[1].add_partition(LogState::new(key(1)), LOG);
                for n in 0..5_i64 {
                    append(&shards[0], 0, &n.to_le_bytes()).await.expect("healthy");
                }
                host.sleep(std::time::Duration::from_millis(50)).await;
                host.inject(Fault::WriteError(nth));
                let moved = transfer(&shards[0], &shards[1], 0).await;
                let here = shards[0].partition(&key(0)).or(shards[1].partition(&key(0)));
                let healthy = here.expect("one has it").check_writable();
                if moved.is_ok() && healthy.is_ok() {
                    return true;
                }
                // Other partitions go on, and have checkpoints stored.
                if append(&shards[1], 1, b"other").await.is_ok() {
                    shards[1].flush_all().await.expect("healthy");
                }
                if shards[0].offline_cause().is_none() {
                    let _ = shards[0].flush_all().await;
                }
                false
            })
            .expect("ends");
        if whole {
            assert!(nth >= 3, "only {nth} writes");
            return;
        }
        let disk = host.after_kill();
        let recovered = recover(&disk, 2, "after a kill");
        let log = recovered.partitions.iter().find(|s| s.key == key(0)).expect("there");
        assert_eq!(log.log_end(), Offset(5), "write {nth} failed");
    }
}
