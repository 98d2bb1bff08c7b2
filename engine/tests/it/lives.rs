//! Logs over many lives of the broker. Each life begins with what crashes of the earlier ones have
//! left, on another number of shards, and may end anywhere: during its own recovery, or with a disk
//! that fails or is full. After each life all records are there that were acknowledged in any of
//! them.
//!
//! Repeat one case with `MILLRACE_SEED=n scripts/test.sh rust engine:it lives`.

use std::{cell::RefCell, collections::BTreeMap, io, rc::Rc, time::Duration};

use crate::common::{
    LOG, after_cut, append_one, append_some, config,
    history::{Model, end_of, payload, verify},
    key, recover, seeds,
};
use futures_lite::future;
use millrace_engine::{
    Offset, StorageError,
    device::{Device, Runs},
    disk::sim::{Fault, SimHost, SimRng},
    host::Host,
    late_writes::WAIT_MAX,
    log::{LogConfig, LogState},
    recovery::{self, salvage::Salvage},
    shard::{Shard, ShardConfig},
};

const PARTITIONS: u32 = 4;
const LIVES: u64 = 6;

/// One life of the broker, to its end or the first error. `prepare` gets each shard with its partitions.
pub(crate) async fn live(
    host: SimHost,
    model: Rc<RefCell<Model>>,
    mut rng: SimRng,
    (life, count): (u64, u32),
    (log, prepare): (LogConfig, impl AsyncFn(&Shard<SimHost>) -> Option<()>),
) -> Option<()> {
    // In half of the lives write-back flushes the whole file system at once.
    let sync_all_min = if rng.below(2) == 0 { 2 } else { usize::MAX };
    let config = |shard, incarnation| ShardConfig {
        sync_all_min,
        ..config(shard, incarnation)
    };
    let recovered = recovery::recover(&host, &config(0, 0), count).await.ok()?;
    let mut shards = Vec::new();
    for n in 0..count {
        let shard = Shard::open(host.clone(), config(n, recovered.incarnation), Device::default())
            .await
            .ok()?;
        let s = shard.clone();
        host.spawn(async move { s.run_commits().await });
        shards.push(shard);
    }
    let of = |p: u32| shards[p as usize % shards.len()].clone();
    let mut logs: BTreeMap<u32, LogState> = recovered.partitions.into_iter().map(|s| (s.key.partition, s)).collect();
    for p in 0..PARTITIONS {
        let state = logs.remove(&p).unwrap_or_else(|| LogState::new(key(p)));
        // Recovery has made durable what it found, and what it did not find is gone for good.
        let (mut model, end) = (model.borrow_mut(), state.log_end());
        if end > Offset(0) {
            model.acked_end.insert(p, end);
        }
        model.sent.entry(p).or_default().retain(|batch| end_of(batch) <= end);
        of(p).add_partition(state, log);
    }
    for shard in &shards {
        prepare(shard).await?;
    }
    for tag in 0..rng.below(120) {
        let p = rng.below(u64::from(PARTITIONS)) as u32;
        let (shard, partition) = (of(p), of(p).partition(&key(p)).expect("added above"));
        match rng.below(30) {
            0 => shard.flush_all().await.ok()?,
            1 => {
                let status = partition.status();
                let to = status.log_start + (status.high_watermark - status.log_start) / 2;
                let start = shard.delete_records(&partition, to).await.ok()?;
                model.borrow_mut().log_start.insert(p, start);
            }
            2 => {
                let status = partition.status();
                let at = status.log_start + rng.below((status.high_watermark - status.log_start) as u64 + 1) as i64;
                shard.read(key(p), at, 5_000, true).await.ok()?;
            }
            _ => {
                let bytes = payload(&mut rng, tag + 1_000 * life);
                let ack = Model::append(&model, &shard, p, bytes).await.ok()?;
                if rng.below(3) == 0 {
                    ack.await;
                } else {
                    host.spawn(ack);
                }
                host.advance(Duration::from_millis(1));
                for _ in 0..rng.below(4) {
                    future::yield_now().await;
                }
            }
        }
    }
    if rng.below(3) == 0 {
        for shard in &shards {
            shard.close().await.ok()?;
        }
    }
    Some(())
}

async fn as_it_is(_: &Shard<SimHost>) -> Option<()> {
    Some(())
}

#[test]
fn what_was_acknowledged_in_any_life_is_there_after_each() {
    check_lives(as_it_is);
}

#[test]
fn what_was_acknowledged_of_runs_is_there_after_each_life() {
    check_lives(async |shard| {
        shard.set_runs(Runs::Always);
        Some(())
    });
}

fn check_lives(prepare: impl AsyncFn(&Shard<SimHost>) -> Option<()>) {
    for seed in seeds(150) {
        let (mut rng, mut host, model) = (
            SimRng::new(seed),
            SimHost::new(),
            Rc::new(RefCell::new(Model::default())),
        );
        // Every fourth life ends by a kill, which records survive that were acknowledged without a
        // flush.
        let relaxed = seed.is_multiple_of(4);
        let log = LogConfig {
            flush_messages: if relaxed { 5 } else { 1 },
            ..LOG
        };
        for life in 0..LIVES {
            let fault = match rng.below(8) {
                0 => None,
                _ if relaxed => Some(Fault::CutAfter(rng.below(400))),
                1 => Some(Fault::WriteError(rng.below(200))),
                2 => Some(Fault::FlushError(rng.below(100))),
                3 => Some(Fault::Full(host.used() + rng.below(400_000))),
                _ => Some(Fault::CutAfter(rng.below(400))),
            };
            let context = format!("seed {seed}, life {life}, {fault:?}");
            if let Some(fault) = fault {
                host.inject(fault);
            }
            // A real system reports a failed sync of the whole file system to all shards; this one
            // to one.
            let count = match fault {
                Some(Fault::FlushError(_)) => 1,
                _ => 1 + rng.below(3) as u32,
            };
            let life_long = live(
                host.clone(),
                Rc::clone(&model),
                SimRng::new(rng.next_u64()),
                (life, count),
                (log, &prepare),
            );
            // Nothing frees a full disk here: appends may wait for ever.
            let over = async {
                host.sleep(Duration::from_secs(60)).await;
                None
            };
            let lived = host.run(future::or(life_long, over));
            assert!(
                fault.is_some() || lived == Some(Some(())),
                "{context}: fails without a cause"
            );
            host = match relaxed {
                true => host.after_kill(),
                false => after_cut(&host, seed, life).0,
            };
            // On a copy of the disk, so that this check does not change what the next life begins
            // with.
            let copy = host.after_kill();
            let shards = 1 + (life % 3) as u32;
            let recovered = recover(&copy, shards, &context);
            let model = model.borrow();
            copy.run(verify(copy.clone(), recovered, &model, shards, &context))
                .unwrap_or_else(|| panic!("{context}: stuck"));
        }
    }
}

#[test]
fn late_writes_of_a_killed_process_damage_nothing_that_the_next_has_acknowledged() {
    let delay = Duration::from_secs(5);
    let mut late_writes = 0;
    for seed in seeds(60) {
        let (mut rng, model) = (SimRng::new(seed), Rc::new(RefCell::new(Model::default())));
        let mut host = SimHost::new();
        for life in 0..3 {
            let context = format!("seed {seed}, life {life}");
            host.inject(Fault::CutAfter(30 + rng.below(200)));
            let shards = 1 + rng.below(2) as u32;
            let lived = SimRng::new(rng.next_u64());
            host.run(live(
                host.clone(),
                Rc::clone(&model),
                lived,
                (life, shards),
                (LOG, as_it_is),
            ));
            // What the life before has left in flight lands now at the latest.
            host.advance(delay);
            let copy = host.after_kill();
            let recovered = recover(&copy, shards, &context);
            copy.run(verify(copy.clone(), recovered, &model.borrow(), shards, &context))
                .unwrap_or_else(|| panic!("{context}: stuck"));
            host = host.after_kill_with_late_writes(delay);
            late_writes += host.late_writes();
        }
    }
    assert!(late_writes > 0, "no life ended with a write in flight");
}

#[test]
fn a_start_and_a_salvage_wait_for_a_late_write_but_not_for_ever() {
    let host = SimHost::new();
    host.run(async {
        let shard = append_some(&host, 3).await;
        host.inject(Fault::CutAfter(0));
        append_one(&shard, 3).await
    });
    let slow = host.after_kill_with_late_writes(WAIT_MAX / 2);
    assert_eq!(slow.late_writes(), 1);
    assert_eq!(recover(&slow, 1, "slow").partitions[0].log_end(), Offset(4));

    let check = |error: Option<StorageError>| {
        let error = error.expect("it is refused");
        assert!(matches!(&error, StorageError::Io { source, .. } if source.kind() == io::ErrorKind::TimedOut));
        let text = error.to_string();
        assert!(
            text.contains("0000-0000.journal") && text.contains("after 60 s"),
            "{text}"
        );
    };
    let (stuck, config) = (host.after_kill_with_late_writes(10 * WAIT_MAX), config(0, 0));
    check(stuck.run(recovery::recover(&stuck, &config, 1)).expect("ends").err());
    check(
        stuck
            .run(Salvage::open(stuck.clone(), &config.dir))
            .expect("ends")
            .err(),
    );
}
