//! Random histories of appends, transactions, truncations, deletions and core transfers beside passes
//! and a consumer, checked against the model: as they run, and after a cut at every write.
//!
//! Repeat one case with `MILLRACE_SEED=n scripts/test.sh rust engine:it compaction`.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use bytes::Bytes;
use futures_lite::future;
use millrace_engine::{
    Offset, StorageError,
    compaction::{CleanError, CompactionConfig, Pass},
    disk::sim::{Fault, SimHost, SimRng},
    kafka_batch::Outcome,
    log::LogState,
    recovery::salvage::Salvage,
    shard::Shard,
};

use super::{
    CONFIG, Log, SMALL, Writer, files,
    model::{Model, ModelRecord, Stored},
    pass, unless_cut,
};
use crate::common::{after_cut, config, key, seeds};

/// What histories have reached, so that a test knows that it tests something.
#[derive(Default, Debug)]
struct Reached {
    removed: Cell<u64>,
    interrupted: Cell<u64>,
    full_maps: Cell<u64>,
    large_batches: Cell<u64>,
}

/// A few other seeds need not reach everything.
fn has_usual_seeds() -> bool {
    seeds(2) == [1, 2]
}

struct History<'a> {
    host: &'a SimHost,
    model: &'a RefCell<Model>,
    reached: &'a Reached,
    rng: SimRng,
    shards: Vec<Shard<SimHost>>,
    log: Log,
    /// The next sequence number of each transactional producer.
    sequences: [i32; 2],
}

impl History<'_> {
    fn entries(&mut self, count: u64) -> Vec<ModelRecord> {
        let mut entry = || {
            // From 6,000 bytes on a batch may go to its segment beside the journal.
            let len = if self.rng.below(12) == 0 {
                17_000
            } else {
                self.rng.below(900) as usize
            };
            let fill = self.rng.next_u64().to_le_bytes();
            ModelRecord {
                key: (self.rng.below(25) != 0).then(|| Bytes::from("k".repeat(self.rng.below(14) as usize))),
                value: (self.rng.below(5) != 0).then(|| fill.iter().copied().cycle().take(len).collect()),
                timestamp: 1_000 + self.rng.below(1_000) as i64,
            }
        };
        (0..count).map(|_| entry()).collect()
    }

    fn end(&self) -> Offset {
        self.log.partition.status().log_end
    }

    fn acknowledge(&self) {
        self.log.shard.advance_high_watermark(&self.log.partition, self.end());
        self.model.borrow_mut().acked_end = self.end();
    }

    async fn write(&mut self, transaction: Option<i64>) {
        let count = 1 + self.rng.below(3);
        let entries = self.entries(count);
        let producer = transaction.map(|id| {
            self.sequences[id as usize] += count as i32;
            (id, self.sequences[id as usize] - count as i32)
        });
        let by = Writer {
            codec: self.rng.below(2) as i16,
            producer,
            is_transactional: transaction.is_some(),
        };
        let numbered = (self.end().0..).zip(entries.iter().map(|entry| (entry.clone(), transaction)));
        self.model.borrow_mut().records.extend(numbered);
        self.log.write(&entries, by).await;
    }

    async fn end_transaction(&mut self, id: i64) {
        let outcome = [Outcome::Commit, Outcome::Abort][self.rng.below(2) as usize];
        self.model.borrow_mut().markers.insert(self.end().0, (id, outcome));
        self.log.end_transaction(id, outcome).await;
    }

    /// Appends what no other replica has, and truncates it.
    async fn diverge(&mut self) {
        let end = self.end();
        self.write(None).await;
        self.log
            .shard
            .truncate(&self.log.partition, end)
            .await
            .expect("above the high watermark");
        self.model.borrow_mut().truncate(end);
        self.log.epoch = self.log.epoch.next();
    }

    async fn transfer(&mut self) {
        let Log { shard, partition, .. } = self.log.clone();
        self.shards.swap(0, 1);
        let to = &self.shards[0];
        shard.hold(&partition).expect("serving");
        let state = unless_cut(self.host, shard.persist(&partition).await).await;
        unless_cut(self.host, to.adopt(state, SMALL).await).await;
        unless_cut(self.host, shard.release(&key(0)).await).await;
        (self.log.shard, self.log.partition) = (to.clone(), to.partition(&key(0)).expect("adopted"));
        to.set_replicated(&self.log.partition, true);
        to.resume(&self.log.partition);
    }

    async fn step(&mut self) {
        match self.rng.below(24) {
            0 => self.diverge().await,
            1 => self.transfer().await,
            2 => {
                let status = self.log.partition.status();
                let to = status.log_start + (status.high_watermark - status.log_start) / 4;
                self.log
                    .shard
                    .delete_records(&self.log.partition, to)
                    .await
                    .expect("deleted");
            }
            3 => self.host.advance(Duration::from_millis(40)),
            n @ 4..8 => self.end_transaction(n as i64 % 2).await,
            n @ 8..14 => self.write(Some(n as i64 % 2)).await,
            _ => self.write(None).await,
        }
        self.acknowledge();
    }

    /// A pass, beside further steps and a consumer.
    async fn clean(&mut self, steps: u64) {
        let (log, host, model, reached) = (self.log.clone(), self.host, self.model, self.reached);
        let mut pass = Pass {
            map_bytes: [0, 1 << 20][self.rng.below(2) as usize],
            ..pass()
        };
        pass.config.delete_retention_ms = 30;
        let (is_over, delay) = (Cell::new(false), self.rng.below(400));
        let cleaning = async {
            match log.clean(pass).await {
                Ok(report) => {
                    model.borrow_mut().cleaned_to = report.cleaned_to;
                    reached.removed.update(|n| n + report.removed_records);
                    reached.full_maps.update(|n| n + u64::from(report.is_map_full));
                }
                Err(CleanError::Interrupted) => reached.interrupted.update(|n| n + 1),
                Err(error) => unless_cut(host, Err(error)).await,
            }
            is_over.set(true);
        };
        let consuming = async {
            while !is_over.get() && !log.partition.is_removed() {
                let (start, mut read) = (log.partition.status().log_start, Stored::default());
                match log.shard.read_committed(key(0), start, 1 << 20, true).await {
                    Ok((records, aborted)) => drop(read.take_fetch(records.bytes.into(), &aborted, start)),
                    Err(error) => assert!(
                        log.partition.is_removed() || log.partition.status().log_start > start,
                        "{error}"
                    ),
                }
                model.borrow().check_genuine(&read, "during a pass");
                turns(150).await;
            }
        };
        let stepping = async {
            turns(delay).await;
            if self.rng.below(5) == 0 {
                self.transfer().await;
            }
            for _ in 0..steps {
                self.step().await;
            }
        };
        future::zip(cleaning, future::zip(consuming, stepping)).await;
        let large = log.shard.counters().direct_batches.get();
        reached.large_batches.update(|n| n + large);
    }
}

async fn turns(count: u64) {
    for _ in 0..count {
        future::yield_now().await;
    }
}

async fn check(log: &Log, model: &Model, context: &str) -> Stored {
    let read = log.consume().await;
    let range = (log.partition.status().log_start, log.partition.last_stable_offset());
    model.check(&read, range, context);
    log.partition.check_healthy().expect("no read has met damage");
    read
}

async fn run(host: &SimHost, model: &RefCell<Model>, reached: &Reached, seed: u64, rounds: u64, checks: bool) {
    let (log, shards) = Log::open_on(host, 2).await;
    log.shard.set_replicated(&log.partition, true);
    let mut history = History {
        host,
        model,
        reached,
        rng: SimRng::new(seed),
        shards,
        log,
        sequences: [0; 2],
    };
    for round in 0..rounds {
        for _ in 0..10 {
            history.step().await;
        }
        // The journal still has this truncation, and the batches behind it, when the pass begins.
        if round % 2 == 1 {
            history.diverge().await;
            for _ in 0..3 {
                history.write(None).await;
            }
            history.end_transaction(0).await;
            history.end_transaction(1).await;
            history.acknowledge();
        }
        let steps = history.rng.below(6);
        history.clean(steps).await;
        if checks {
            let model = model.borrow().clone();
            check(&history.log, &model, &format!("seed {seed}, round {round}")).await;
        }
    }
}

/// Where the batches end that salvage finds, and how much damage it reports.
async fn salvaged(host: &SimHost) -> (Offset, usize) {
    let salvage = Salvage::open(host.clone(), &config(0, 0).dir).await.expect("readable");
    let mut end = Offset(0);
    let visited = salvage.visit::<StorageError>(key(0), |batch| {
        end = batch.header.last_offset + 1;
        Ok(())
    });
    let damage = visited.await.expect("readable");
    (end, damage.len() + salvage.damage().len())
}

/// Recovers what a cut has left, checks it, and cleans it to the end.
async fn check_after_cut(host: &SimHost, mut model: Model, context: &str) {
    let (salvaged_end, damage) = salvaged(host).await;
    assert!(salvaged_end >= model.acked_end && damage == 0, "{context}: salvage");
    let log = Log::open(host).await;
    let end = log.partition.status().log_end;
    assert!(end >= model.acked_end, "{context}: the log ends at {end}");
    assert!(
        log.partition.cleaned_to() >= model.cleaned_to,
        "{context}: a report was not durable"
    );
    model.truncate(end);
    check(&log, &model, context).await;
    let named = log.partition.with_state(|state| {
        let generations = state
            .segments()
            .iter()
            .map(|s| (s.base, state.cleaning.generation_of(s.base)));
        let stem = |(base, generation)| match generation {
            0 => format!("{base:020}."),
            _ => format!("{base:020}-{generation}."),
        };
        state
            .cleaning
            .is_used()
            .then(|| generations.map(stem).collect::<Vec<_>>())
    });
    for file in files(host) {
        let is_named = |stems: &Vec<String>| stems.iter().any(|stem| file.starts_with(stem));
        assert!(named.as_ref().is_none_or(is_named), "{context}: {file} is left over");
    }
    model.cleaned_to = log.clean(pass()).await.expect("cleans").cleaned_to;
    check(&log, &model, context).await;
}

#[test]
fn a_consumer_finds_the_last_committed_value_of_each_key() {
    let reached = Reached::default();
    for seed in seeds(25) {
        let (host, model) = (SimHost::new(), RefCell::default());
        host.run(run(&host, &model, &reached, seed, 10, true)).expect("ends");
        let after = host.after_kill();
        let checked = after.run(check_after_cut(&after, model.take(), &format!("seed {seed}")));
        checked.expect("ends");
    }
    println!("{reached:?}");
    let counts = [
        &reached.removed,
        &reached.interrupted,
        &reached.full_maps,
        &reached.large_batches,
    ];
    assert!(!has_usual_seeds() || counts.iter().all(|count| count.get() >= 5));
}

#[test]
fn a_cut_at_every_write_of_a_pass_loses_no_last_value() {
    let uncut = Reached::default();
    for seed in seeds(3) {
        let (host, reached) = (SimHost::new(), Reached::default());
        host.run(run(&host, &RefCell::default(), &uncut, seed, 4, false))
            .expect("ends");
        println!("seed {seed}: {} operations to cut at, {uncut:?}", host.operations());
        for cut in 0..host.operations() {
            let (host, model) = (SimHost::new(), RefCell::default());
            host.inject(Fault::CutAfter(cut));
            host.run(run(&host, &model, &reached, seed, 4, false));
            let (after, _) = after_cut(&host, seed, cut);
            let context = format!("seed {seed} cut {cut}");
            after
                .run(check_after_cut(&after, model.take(), &context))
                .expect("ends");
        }
    }
    assert!(!has_usual_seeds() || uncut.interrupted.get() > 0 && uncut.large_batches.get() > 0);
}

#[test]
fn a_follower_that_copies_a_log_between_its_passes_has_the_same_last_values() {
    for seed in seeds(10) {
        let (host, model, reached) = (SimHost::new(), RefCell::<Model>::default(), Reached::default());
        let copied = host.run(async {
            let (log, shards) = Log::open_on(&host, 2).await;
            let follower = Log::add(&shards[1], LogState::new(key(1)));
            let mut history = History {
                host: &host,
                model: &model,
                reached: &reached,
                rng: SimRng::new(seed),
                shards,
                log: log.clone(),
                sequences: [0; 2],
            };
            for _ in 0..8 {
                for n in 0..8 {
                    history.write((n % 3 != 0).then_some(n % 2)).await;
                    if history.rng.below(2) == 0 {
                        history.end_transaction(n % 2).await;
                    }
                }
                history.log.epoch = history.log.epoch.next();
                let behind = history.end() - history.rng.below(40) as i64;
                log.replicate_to(&follower, behind).await;
                let removable_below = follower.clean(pass()).await.expect("cleans").cleaned_to;
                host.advance(Duration::from_secs(1));
                let config = CompactionConfig {
                    delete_retention_ms: 0,
                    ..CONFIG
                };
                log.clean(Pass {
                    config,
                    removable_below,
                    ..pass()
                })
                .await
                .expect("cleans");
            }
            log.replicate_to(&follower, history.end()).await;
            let model = model.take();
            check(&follower, &model, &format!("seed {seed}")).await;
            let state = |log: &Log| {
                let last = |id| {
                    log.partition
                        .with_state(|s| s.producers.iter().find(|p| p.0 == id).map(|p| p.1.last_sequence()))
                };
                let open: Vec<_> = log
                    .partition
                    .open_transactions()
                    .iter()
                    .map(|t| t.first_offset)
                    .collect();
                (log.partition.with_state(|s| s.epochs.clone()), [0, 1].map(last), open)
            };
            assert_eq!(state(&follower), state(&log), "seed {seed}");
        });
        copied.expect("ends");
    }
}
