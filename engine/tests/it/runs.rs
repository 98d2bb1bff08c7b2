//! Runs: small batches that share blocks on their way straight to a segment.

use std::{cell::RefCell, path::Path, rc::Rc};

use futures_lite::future;
use millrace_engine::{
    device::Runs,
    disk::sim::{Fault, SimHost, SimRng},
    format::layout::{Features, FileHeader, FileKind},
    host::Host,
    kafka_batch::{self, NewRecord},
    log::LogState,
    shard::Shard,
};

use crate::{
    common::{
        LOG, append_some,
        history::{Model, end_of, verify},
        key, open_shards, recover, seeds,
        timed::MS,
    },
    golden::golden,
};

/// Appends batches without waiting for the disk in between.
async fn send(host: &SimHost, shard: &Shard<SimHost>, model: &Rc<RefCell<Model>>, rng: &mut SimRng, count: u64) {
    for _ in 0..count {
        let record = NewRecord {
            value: Some(vec![rng.below(255) as u8 + 1; 1_000 + rng.below(4_000) as usize].into()),
            ..NewRecord::default()
        };
        let Ok(acknowledged) = Model::append(model, shard, 0, kafka_batch::build(&[record], (-1, -1, -1))).await else {
            return;
        };
        host.spawn(acknowledged);
        if rng.below(4) == 0 {
            future::yield_now().await;
        }
    }
    host.sleep(100 * MS).await;
}

/// Recovers, appends other batches at the offsets of the lost ones, and reads all from the segments.
fn continue_and_verify(disk: &SimHost, model: &Rc<RefCell<Model>>, context: &str) {
    let mut recovered = recover(disk, 1, context);
    let log = recovered.partitions.pop().unwrap_or_else(|| LogState::new(key(0)));
    assert!(
        model.borrow().acked_end.values().all(|end| *end <= log.log_end()),
        "{context}"
    );
    model
        .borrow_mut()
        .sent
        .entry(0)
        .or_default()
        .retain(|batch| end_of(batch) <= log.log_end());
    disk.run(async {
        let shard = open_shards(disk, recovered.incarnation, 1)
            .await
            .expect("opens")
            .remove(0);
        shard.add_partition(log, LOG);
        send(disk, &shard, model, &mut SimRng::new(u64::MAX), 2).await;
    })
    .expect("ends");
    let disk = disk.after_kill();
    let recovered = recover(&disk, 1, context);
    disk.run(verify(disk.clone(), recovered, &model.borrow(), 1, context))
        .expect("ends");
}

/// Cuts the power at every operation. The disk has so many free bytes.
fn cut_everywhere(free_bytes: impl Fn(&mut SimRng) -> u64) {
    for seed in seeds(40) {
        for cut in 0.. {
            let host = SimHost::new();
            let model = Rc::default();
            let mut rng = SimRng::new(seed);
            host.reseed(&mut rng);
            host.run(async {
                let shard = append_some(&host, 0).await;
                shard.set_runs(Runs::Always);
                host.inject(Fault::Full(host.used() + free_bytes(&mut rng)));
                host.inject(Fault::CutAfter(cut));
                send(&host, &shard, &model, &mut rng, 30).await;
            });
            let disk = host.after_power_cut(&mut SimRng::new(seed ^ cut << 20));
            let disk = if seed.is_multiple_of(2) {
                host.after_kill()
            } else {
                disk
            };
            continue_and_verify(&disk, &model, &format!("seed {seed}, cut {cut}"));
            if !host.is_cut() {
                break;
            }
        }
    }
}

#[test]
fn the_rest_of_a_torn_run_is_never_read() {
    cut_everywhere(|_| 1 << 30);
}

#[test]
fn a_run_that_meets_a_full_disk_survives_a_crash_on_its_way_to_the_journal() {
    cut_everywhere(|rng| 30_000 + rng.below(40_000));
}

#[test]
fn a_journal_and_a_segment_with_a_run_1() {
    let host = SimHost::new();
    let model = Rc::default();
    host.run(async {
        let shard = append_some(&host, 0).await;
        shard.set_runs(Runs::Always);
        send(&host, &shard, &model, &mut SimRng::new(1), 5).await;
        assert!(shard.counters().direct_batches.get() >= 3);
    })
    .expect("ends");
    let path = Path::new("/data/journal/0000-0000.journal");
    let journal = golden("journal-run-1", &host.contents(path)[..24 << 10]);
    let (_, format) = FileHeader::decode_with_format(&journal, FileKind::Journal, path).expect("known");
    assert_eq!(format.features, Features::RUNS);
    let is_segment = |path: &Path| path.extension().is_some_and(|extension| extension == "segment");
    let segment = host.files().into_iter().find(|path| is_segment(path)).expect("written");
    golden("segment-run-1", &host.contents(&segment));
    continue_and_verify(&host.after_kill(), &model, "the golden files");
}
