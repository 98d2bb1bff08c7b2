//! Replicas of partitions are removed from a node and come back, over many lives of the broker.
//! What is found of a partition is always one whole replica: the last one that had begun or, before
//! that is durable, the one before; never a mixture.
//!
//! Repeat one case with `MILLRACE_SEED=n scripts/test.sh rust engine:it replica_removal`.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use crate::common::{
    LOG, after_cut, config,
    history::{contents, end_of, payload, served},
    key, open_shards, recover, seeds,
};
use bytes::Bytes;
use futures_lite::future;
use millrace_engine::{
    LeaderEpoch, Offset,
    disk::sim::{Fault, SimHost, SimRng},
    host::Host,
    kafka_batch,
    log::LogState,
    recovery::{self, Recovered},
    shard::{Sender, Shard},
};

const PARTITIONS: u32 = 4;
const LIVES: u64 = 6;

/// What a client knows of one replica.
#[derive(Default)]
struct Replica {
    sent: Vec<(Offset, Bytes)>,
    acked_end: Offset,
    log_start: Offset,
    /// The highest log start that was asked for.
    asked_start: Offset,
}

/// Replicas of one partition that recovery may find, in the order in which they began.
#[derive(Default)]
struct Replicas {
    all: Vec<Rc<RefCell<Replica>>>,
    /// Index of the one that was found.
    found: usize,
}

type Model = BTreeMap<u32, Replicas>;

fn begins(model: &RefCell<Model>, p: u32) {
    model.borrow_mut().entry(p).or_default().all.push(Rc::default());
}

fn only_the_last(model: &RefCell<Model>, p: u32) -> Rc<RefCell<Replica>> {
    let mut model = model.borrow_mut();
    let replicas = &mut model.get_mut(&p).expect("one has begun").all;
    replicas.drain(..replicas.len() - 1);
    Rc::clone(&replicas[0])
}

/// Appends a batch to a partition whose replica may have to wait before it begins.
async fn append(
    shard: &Shard<SimHost>,
    model: &RefCell<Model>,
    p: u32,
    bytes: Bytes,
) -> Option<impl Future<Output = ()> + use<>> {
    shard.wait_purged(&key(p)).await.ok()?;
    let replica = only_the_last(model, p);
    let permit = shard.admit(bytes.len()).await;
    let batches = kafka_batch::split(bytes.clone()).expect("built above");
    let appended = shard
        .append(Sender::default(), key(p), LeaderEpoch(1), batches, permit)
        .ok()?;
    replica.borrow_mut().sent.push((appended.base_offset, bytes));
    let partition = shard.partition(&key(p)).expect("just appended to");
    Some(async move {
        if partition.wait_high_watermark(appended.end_offset).await.is_ok() {
            let mut replica = replica.borrow_mut();
            replica.acked_end = replica.acked_end.max(appended.end_offset);
        }
    })
}

/// One life of the broker, to its end or the first error.
async fn live(host: SimHost, model: Rc<RefCell<Model>>, mut rng: SimRng, (life, count): (u64, u32)) -> Option<()> {
    let recovered = recovery::recover(&host, &config(0, 0), count).await.ok()?;
    let mut logs: BTreeMap<u32, LogState> = recovered.partitions.into_iter().map(|s| (s.key.partition, s)).collect();
    // Recovery has made durable what it found, and what it did not find is gone for good.
    for p in 0..PARTITIONS {
        let end = logs.get(&p).map_or(Offset(0), LogState::log_end);
        if let Some(replicas) = model.borrow_mut().get_mut(&p) {
            replicas.all = vec![replicas.all.swap_remove(replicas.found)];
            let mut replica = replicas.all[0].borrow_mut();
            replica.acked_end = end;
            replica.sent.retain(|batch| end_of(batch) <= end);
        }
    }
    // Some partitions are on other nodes only by now.
    let gone: Vec<u32> = logs.keys().copied().filter(|_| rng.below(6) == 0).collect();
    let stay = logs.values().filter(|l| !gone.contains(&l.key.partition));
    if !gone.is_empty() {
        gone.iter().for_each(|p| begins(&model, *p));
        recovery::store_base(&host, &config(0, 0), recovered.incarnation, count, stay)
            .await
            .ok()?;
        gone.iter().for_each(|p| drop(only_the_last(&model, *p)));
    }
    let shards = open_shards(&host, recovered.incarnation, count).await.ok()?;
    let of = |p: u32| shards[p as usize % shards.len()].clone();
    for p in 0..PARTITIONS {
        if gone.contains(&p) {
            of(p).remove_files(&key(p)).ok()?;
        } else if let Some(state) = logs.remove(&p) {
            of(p).add_partition(state, LOG);
        }
    }
    for tag in 0..rng.below(150) {
        let p = rng.below(u64::from(PARTITIONS)) as u32;
        let shard = of(p);
        let Some(partition) = shard.partition(&key(p)) else {
            begins(&model, p);
            shard.add_partition(LogState::new(key(p)), LOG);
            shard.purge(key(p));
            continue;
        };
        match rng.below(30) {
            0 => {
                let flushing = shard.clone();
                host.spawn(async move { drop(flushing.flush_all().await) });
            }
            1 => {
                let replica = Rc::clone(model.borrow()[&p].all.last().expect("one has begun"));
                host.spawn(async move {
                    let status = partition.status();
                    let to = status.log_start + (status.high_watermark - status.log_start) / 2;
                    replica.borrow_mut().asked_start = to;
                    if let Ok(start) = shard.delete_records(&partition, to).await {
                        replica.borrow_mut().log_start = start;
                    }
                });
            }
            2 => {
                let status = partition.status();
                let at = status.log_start + rng.below((status.high_watermark - status.log_start) as u64 + 1) as i64;
                host.spawn(async move { drop(shard.read(key(p), at, 5_000, true).await) });
            }
            3 | 4 => {
                shard.remove_partition(&key(p), true);
                begins(&model, p);
                // At once, as the broker does with a replica that has failed.
                if rng.below(2) == 0 {
                    shard.add_partition(LogState::new(key(p)), LOG);
                }
            }
            _ => match append(&shard, &model, p, payload(&mut rng, tag + 1_000 * life)).await {
                Some(ack) => {
                    if rng.below(4) == 0 {
                        ack.await;
                    } else {
                        host.spawn(ack);
                    }
                }
                None if partition.check_healthy().is_err() && shard.offline_cause().is_none() => {
                    shard.remove_partition(&key(p), true);
                    begins(&model, p);
                    shard.add_partition(LogState::new(key(p)), LOG);
                }
                None => return None,
            },
        }
        if rng.below(2) == 0 {
            host.advance(Duration::from_millis(1));
        }
        for _ in 0..rng.below(4) {
            future::yield_now().await;
        }
    }
    if rng.below(3) == 0 {
        for shard in &shards {
            shard.close().await.ok()?;
        }
    }
    Some(())
}

/// Checks that each partition found is one of its replicas, and notes which in the model. A power
/// cut during the next recovery may still bring back another one: what a killed process had not
/// flushed may be lost then.
async fn look(host: SimHost, recovered: Recovered, model: &RefCell<Model>, context: &str) {
    let shard = open_shards(&host, recovered.incarnation, 1)
        .await
        .expect("opens")
        .remove(0);
    let there: Vec<u32> = recovered.partitions.iter().map(|s| s.key.partition).collect();
    for state in recovered.partitions {
        shard.add_partition(state, LOG);
    }
    let mut known = model.take();
    for (p, replicas) in &mut known {
        if !there.contains(p) {
            shard.add_partition(LogState::new(key(*p)), LOG);
        }
        let status = shard.partition(&key(*p)).expect("added").status();
        let got = contents(&shard, *p)
            .await
            .unwrap_or_else(|e| panic!("{context}: partition {p}: {e}"));
        let is_it = |replica: &RefCell<Replica>| {
            let replica = replica.borrow();
            status.log_end >= replica.acked_end
                && (replica.log_start..=replica.asked_start).contains(&status.log_start)
                && got == served(&replica.sent, status.log_start, status.log_end)
        };
        let knows =
            |replica: &RefCell<Replica>| format!("[{}, {})", replica.borrow().log_start, replica.borrow().acked_end);
        replicas.found = replicas
            .all
            .iter()
            .rposition(|replica| is_it(replica))
            .unwrap_or_else(|| {
                let candidates: Vec<String> = replicas.all.iter().map(|c| knows(c)).collect();
                panic!(
                    "{context}: partition {p} is {status:?}, {} bytes, and none of {candidates:?}",
                    got.len()
                )
            });
    }
    model.replace(known);
}

#[test]
fn a_replica_that_comes_back_has_no_records_of_an_earlier_one() {
    for seed in seeds(150) {
        let (mut rng, mut host) = (SimRng::new(seed), SimHost::new());
        let model = Rc::new(RefCell::new(Model::default()));
        for life in 0..LIVES {
            let fault = match rng.below(8) {
                0 | 1 => None,
                2 => Some(Fault::WriteError(rng.below(200))),
                3 => Some(Fault::FlushError(rng.below(100))),
                _ => Some(Fault::CutAfter(rng.below(400))),
            };
            let context = format!("seed {seed}, life {life}, {fault:?}");
            if let Some(fault) = fault {
                host.inject(fault);
            }
            // One shard: the broker brings a replica back to the core that had it.
            let life_long = live(host.clone(), Rc::clone(&model), SimRng::new(rng.next_u64()), (life, 1));
            let over = async {
                host.sleep(Duration::from_secs(60)).await;
                None
            };
            let lived = host.run(future::or(life_long, over));
            assert!(
                fault.is_some() || lived == Some(Some(())),
                "{context}: fails without a cause"
            );
            host = after_cut(&host, seed, life).0;
            let disk = host.after_kill();
            let recovered = recover(&disk, 1, &context);
            disk.run(look(disk.clone(), recovered, &model, &context))
                .unwrap_or_else(|| panic!("{context}: stuck"));
        }
    }
}

#[test]
fn removed_partitions_do_not_stay_in_memory() {
    let host = SimHost::new();
    host.run(async {
        let recovered = recovery::recover(&host, &config(0, 0), 1).await.expect("a new folder");
        let mut opened = open_shards(&host, recovered.incarnation, 1).await.expect("opens");
        let shard = opened.remove(0);
        let mut removed = Vec::new();
        for p in 0..40 {
            shard.add_partition(LogState::new(key(p)), LOG);
            crate::common::append(&shard, p, b"short-lived")
                .await
                .expect("appended");
            // One stays.
            if p > 0 {
                removed.push(Rc::downgrade(&shard.partition(&key(p)).expect("added above")));
                shard.remove_partition(&key(p), false);
            }
        }
        // Write-back knows them until its next pass.
        shard.flush_all().await.expect("written");
        host.sleep(Duration::from_secs(1)).await;
        let left = removed.iter().filter(|partition| partition.strong_count() > 0).count();
        assert!(left <= 1, "{left} removed partitions are in memory");
    })
    .expect("ends");
}
