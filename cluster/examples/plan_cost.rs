//! Measures the plan that balances nine nodes and three new ones, in three racks. The argument is the number of
//! partitions.

#![expect(
    clippy::disallowed_methods,
    reason = "a benchmark reads the clock and its own memory"
)]

use std::{error::Error, time::Instant};

use millrace_cluster::{
    metadata::NodeId,
    planner::{
        LogUsage, Plan, PlannedPartition, Topics, Usage,
        placement::{Place, spread},
    },
};

const NODES: usize = 12;
const OLD_NODES: usize = 9;
const PARTITIONS_PER_TOPIC: usize = 10;
const CAPACITY: u64 = 1 << 50;

/// A number from 0 to 1 that depends only on `seed`.
fn uniform(seed: usize) -> f64 {
    (seed as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) as f64 / u64::MAX as f64
}

/// Partitions have 1 MB to 10 GB by their topic, give or take a half.
fn topics(places: &[Place], count: usize, usage: &mut Usage) -> Topics {
    let topic = |number: usize| {
        let mut logs = vec![LogUsage::default(); PARTITIONS_PER_TOPIC];
        for (index, log) in logs.iter_mut().enumerate() {
            log.bytes = (1e6 * 1e4_f64.powf(uniform(number)) * (0.5 + uniform(number * index))) as u64;
        }
        usage.topics.insert(number.to_string(), logs);
        let replicas = spread(places, number * 7, PARTITIONS_PER_TOPIC, 3);
        (
            number.to_string(),
            replicas.into_iter().map(PlannedPartition::on).collect(),
        )
    };
    (0..count).map(topic).collect()
}

fn main() -> Result<(), Box<dyn Error>> {
    let count: usize = std::env::args()
        .nth(1)
        .ok_or("give the number of partitions")?
        .parse()?;
    let place = |node: i32| Place {
        node: NodeId(node),
        rack: Some((node % 3).to_string()),
        active: true,
    };
    let places = Vec::from_iter((0..NODES as i32).map(place));
    let mut usage = Usage::default();
    let topics = topics(&places[..OLD_NODES], count / PARTITIONS_PER_TOPIC, &mut usage);
    let mut used = [0; NODES];
    for (name, partitions) in &topics {
        for (partition, log) in partitions.iter().zip(&usage.topics[name]) {
            partition
                .target
                .iter()
                .for_each(|node| used[node.0 as usize] += log.bytes);
        }
    }
    usage.free_bytes = (0..).zip(used.map(|bytes| CAPACITY - bytes)).collect();
    let mean = used.iter().sum::<u64>() / NODES as u64;
    let excess: u64 = used.iter().map(|bytes| bytes.saturating_sub(mean)).sum();

    let began = Instant::now();
    let mut plan = Plan::new(places, topics, &usage);
    plan.balance();
    let moves = plan.moves();
    println!("time: {:.2?}", began.elapsed());

    let mut moved = 0;
    for one in moves {
        let bytes = usage.log(&one.topic, one.partition).bytes;
        moved += bytes * one.receivers().count() as u64;
        one.to.iter().for_each(|node| used[node.0 as usize] += bytes);
        one.from.iter().for_each(|node| used[node.0 as usize] -= bytes);
    }
    println!(
        "fullest disk, to the mean: {:.2}",
        used.into_iter().fold(0, u64::max) as f64 / mean as f64
    );
    println!(
        "bytes moved, to those above the mean: {:.2}",
        moved as f64 / excess as f64
    );
    let status = std::fs::read_to_string("/proc/self/status")?;
    println!(
        "peak memory: {}",
        status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:"))
            .unwrap_or_default()
            .trim()
    );
    Ok(())
}
