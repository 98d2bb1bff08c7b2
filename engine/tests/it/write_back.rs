//! Write-back spreads its writes over time, until something waits for it.

use std::time::Duration;

use millrace_engine::{
    device::Device,
    disk::sim::SimHost,
    host::Host,
    log::{LogConfig, LogState},
    shard::{Shard, ShardConfig},
};

use crate::common::{append, config, key};

const MS: Duration = Duration::from_millis(1);
static VALUE: [u8; 50_000] = [1; 50_000];

/// Appends 5 MB/s until a pass begins, and then runs `test`.
fn in_a_pass(test: impl AsyncFnOnce(&SimHost, &Shard<SimHost>)) {
    let host = SimHost::new();
    let config = ShardConfig {
        journal_slot_bytes: 12 << 20,
        journal_slots: 4,
        direct_bytes_min: 64 << 10,
        queue_bytes: 8 << 20,
        recent_bytes: 64 << 20,
        ..config(0, 1)
    };
    let tested = async {
        let shard = Shard::open(host.clone(), config, Device::default())
            .await
            .expect("opens");
        let commits = shard.clone();
        host.spawn(async move { commits.run_commits().await });
        shard.add_partition(LogState::new(key(0)), LogConfig::default());
        while shard.counters().writebacks.get() == 0 {
            append(&shard, 0, &VALUE).await.expect("appended");
            host.sleep(10 * MS).await;
        }
        test(&host, &shard).await;
    };
    host.run(tested).expect("ends");
}

/// Time until the pass has stored its checkpoint.
async fn rest_of_pass(host: &SimHost) -> Duration {
    let began = host.uptime();
    while host.list(&config(0, 1).checkpoint_dir()).expect("listed").is_empty() {
        host.sleep(MS).await;
    }
    host.uptime() - began
}

#[test]
fn a_pass_beside_slow_appends_takes_its_time() {
    in_a_pass(async |host, _| {
        // 12 MiB at 16 MiB/s.
        let took = rest_of_pass(host).await;
        assert!((600 * MS..1_000 * MS).contains(&took), "{took:?}");
    });
}

#[test]
fn a_pass_hurries_for_a_task_that_waits() {
    in_a_pass(async |host, shard| {
        let began = host.uptime();
        shard.flush_all().await.expect("written");
        assert!(host.uptime() - began < 100 * MS, "{:?}", host.uptime() - began);
    });
}

#[test]
fn a_pass_hurries_when_appends_speed_up() {
    in_a_pass(async |host, shard| {
        for _ in 0..140 {
            append(shard, 0, &VALUE).await.expect("appended");
        }
        let took = rest_of_pass(host).await;
        assert!(took < 100 * MS, "{took:?}");
    });
}
