//! Interleaved transactions on a replica, with truncations, lost indexes, and two power cuts. The
//! model is the list of batches; it derives everything else from that list each time.
//!
//! Repeat one case with `MILLRACE_SEED=n scripts/test.sh rust engine:it transactions::model`.

use millrace_engine::{
    disk::sim::{Fault, SimRng},
    recovery::salvage::Salvage,
};

use super::*;
use crate::common::{after_cut, seeds};

const PRODUCERS: i64 = 4;

/// A batch with one offset.
#[derive(Clone, Copy, Debug)]
enum ModelBatch {
    Plain,
    /// Producer id, epoch and sequence.
    Data((i64, i16, i32)),
    End(Marker),
}

#[derive(Default)]
struct Model {
    entries: Vec<ModelBatch>,
    /// The highest high watermark so far.
    committed: usize,
    /// The entries before a truncation that is under way.
    before: Option<Vec<ModelBatch>>,
}

impl Model {
    /// The marker of the transaction that has a batch at `at`, and its offset.
    fn end_of(&self, at: usize, id: i64) -> Option<(usize, Outcome)> {
        (self.entries.iter().enumerate().skip(at)).find_map(|(n, entry)| match entry {
            ModelBatch::End(marker) if marker.producer_id == id => Some((n, marker.outcome)),
            _ => None,
        })
    }

    /// The offsets of the batches whose transactions have no marker below `limit`, and their producers.
    fn undecided(&self, limit: usize) -> impl Iterator<Item = (usize, i64)> {
        self.entries
            .iter()
            .enumerate()
            .filter_map(move |(at, entry)| match *entry {
                ModelBatch::Data((id, ..)) if self.end_of(at, id).is_none_or(|(end, _)| end >= limit) => Some((at, id)),
                _ => None,
            })
    }

    /// The epoch and sequence of a producer's next batch.
    fn next_of(&self, id: i64) -> (i16, i32) {
        self.entries.iter().fold((0, 0), |next, entry| match *entry {
            ModelBatch::Data((of, epoch, sequence)) if of == id => (epoch, sequence + 1),
            ModelBatch::End(marker) if marker.producer_id == id && marker.bumps_epoch => (marker.producer_epoch, 0),
            _ => next,
        })
    }

    async fn check(&self, log: &Log, rng: &mut SimRng, context: &str) {
        let stable = (self.undecided(self.committed).next()).map_or(self.committed, |(at, _)| at.min(self.committed));
        assert_eq!(log.partition.last_stable_offset().0, stable as i64, "{context}");
        for id in 0..PRODUCERS {
            let first = self.undecided(usize::MAX).find(|(_, of)| *of == id);
            let open = log.partition.open_transaction(id);
            assert_eq!(open.map(|t| t.first_offset.0), first.map(|f| f.0 as i64), "{context}");
        }
        let held = log.partition.with_state(|s| s.producers.held());
        assert_eq!(held, log.partition.open_transactions().len(), "{context}");
        let from = rng.below(stable as u64 + 1) as usize;
        let is_visible = |at: &usize| match self.entries[*at] {
            ModelBatch::Plain => true,
            ModelBatch::Data((id, ..)) => self.end_of(*at, id).is_some_and(|(_, o)| o == Outcome::Commit),
            ModelBatch::End(_) => false,
        };
        let expected: Vec<i64> = (from..stable).filter(is_visible).map(|at| at as i64).collect();
        let consumed = log.consume(Offset(from as i64), rng.below(8_000) as usize).await;
        assert_eq!(consumed, expected, "{context}: from {from}");
    }

    /// Takes over where the log ends after a power cut, and what it has kept of a truncation.
    fn recovered(&mut self, log: &Log, context: &str) {
        let end = log.partition.status().log_end.0 as usize;
        if let Some(before) = self.before.take().filter(|_| end > self.entries.len()) {
            self.entries = before;
        }
        assert!((self.committed..=self.entries.len()).contains(&end), "{context}");
        self.entries.truncate(end);
        (log.shard).advance_high_watermark(&log.partition, Offset(self.committed as i64));
    }

    async fn append(&mut self, log: &Log, rng: &mut SimRng, context: &str) {
        let id = rng.below(PRODUCERS as u64) as i64;
        let (epoch, sequence) = self.next_of(id);
        // Some go straight to their segment.
        let most = if rng.below(8) == 0 { 12_000 } else { 2_000 };
        let len = rng.below(most) as usize;
        let outcome = [Outcome::Abort, Outcome::Commit][rng.below(2) as usize];
        let entry = match rng.below(8) {
            0 => ModelBatch::Plain,
            // Odd producers use protocol version 2.
            1..4 if id % 2 == 1 => ModelBatch::End(bumping(id, epoch + 1, outcome)),
            1..3 => ModelBatch::End(marker(id, epoch, outcome)),
            _ => ModelBatch::Data((id, epoch, sequence)),
        };
        let appended = match entry {
            ModelBatch::Plain => log.append(plain((-1, -1, -1), len)).await,
            ModelBatch::Data(producer) => log.append(transactional(producer, len)).await,
            ModelBatch::End(marker) => log.end(marker).await,
        };
        let appended = appended.unwrap_or_else(|e| panic!("{context}: {entry:?}: {e}"));
        assert_eq!(appended.base_offset.0, self.entries.len() as i64, "{context}");
        self.entries.push(entry);
    }

    /// One life of the process; `None` if it cannot go on.
    async fn live(&mut self, host: &SimHost, rng: &mut SimRng, steps: u32, context: &str) -> Option<()> {
        let log = Log::replica(host).await?;
        self.recovered(&log, context);
        self.check(&log, rng, context).await;
        for _ in 0..steps {
            // As with producers' five batches in flight, few are above the high watermark.
            let above = self.entries.len() - self.committed;
            let somewhere = self.committed + rng.below(above as u64 + 1) as usize;
            match if above >= 9 { 2 } else { rng.below(24) } {
                0 => log.shard.flush_all().await.ok()?,
                1 => {
                    self.before = Some(self.entries.clone());
                    self.entries.truncate(somewhere);
                    log.shard
                        .truncate(&log.partition, Offset(somewhere as i64))
                        .await
                        .ok()?;
                    self.before = None;
                }
                2..5 => {
                    log.partition.wait_durable(Offset(somewhere as i64)).await.ok()?;
                    (log.shard).advance_high_watermark(&log.partition, Offset(somewhere as i64));
                    self.committed = somewhere;
                }
                5 => self.check(&log, rng, context).await,
                _ => self.append(&log, rng, context).await,
            }
        }
        self.check(&log, rng, context).await;
        log.shard.close().await.ok()
    }
}

/// Removes about half of the index files.
async fn lose_indexes(host: &SimHost, rng: &mut SimRng) {
    for path in host.files() {
        if path.extension().is_some_and(|e| e == "index") && rng.below(2) == 0 {
            host.remove_file(&path).await.expect("removed");
        }
    }
}

#[test]
fn consumers_see_exactly_the_committed_records_after_any_power_cut() {
    let mut cuts = 0;
    for seed in seeds(60) {
        let (mut host, mut model, mut rng) = (SimHost::new(), Model::default(), SimRng::new(seed));
        for life in 0..3 {
            let context = format!("seed {seed}, life {life}");
            host.run(lose_indexes(&host, &mut rng)).expect("ends");
            let cut = rng.below(400);
            if life < 2 {
                host.inject(Fault::CutAfter(cut));
            }
            let lived = host.run(model.live(&host, &mut rng, 150, &context)).flatten();
            assert!(lived.is_some() || host.is_cut(), "{context}");
            cuts += u32::from(host.is_cut());
            host = after_cut(&host, seed, cut).0;
        }
        let mut markers = Vec::new();
        let salvaged = host.run(async {
            let salvage = Salvage::open(host.clone(), &config(0, 0).dir).await?;
            let note = |batch: &millrace_engine::format::batch::Batch| {
                markers.push(batch.header.is_marker());
                Ok::<_, millrace_engine::StorageError>(())
            };
            salvage.visit(key(0), note).await
        });
        assert_eq!(salvaged.expect("ends").expect("readable"), [], "seed {seed}");
        let expected = model.entries.iter().map(|entry| matches!(entry, ModelBatch::End(_)));
        assert!(expected.eq(markers), "seed {seed}");
    }
    assert!(cuts > 0 || seeds(60).len() == 1);
}
