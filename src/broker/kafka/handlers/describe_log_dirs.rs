//! DescribeLogDirs, versions 1 to 5. Each core is a log directory ([`core_dir`]); all have the same
//! free space (KIP-827). A partition that is to be transferred to another core is a future replica
//! there (KIP-113). Damaged replicas are listed once more, in a directory that has failed,
//! and in one for each range of damaged offsets.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    ops::RangeInclusive,
    rc::Rc,
};

use bytestring::ByteString;
use millrace_engine::{PartitionKey, host::Host, shard::Partition};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        DescribeLogDirsRequest, DescribeLogDirsResponse,
        describe_log_dirs::{DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic},
    },
};

use crate::{
    kafka::{
        common::core_dirs::{DAMAGED_DIR_SUFFIX, core_dir, damaged_offsets_dir},
        service::{Peer, Service},
    },
    node::services::NodePlatform,
};

/// Ranges of damaged offsets that are listed for one replica. The last reaches to the end of all
/// others.
const RANGES_MAX: usize = 16;

type Topics = BTreeMap<String, Vec<DescribeLogDirsPartition>>;

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    peer: &Peer,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let view = service.context.view();
    // Topic → partitions; an empty set means all.
    let mut asked: HashMap<&str, HashSet<i32>> = HashMap::new();
    for topic in request.topics.iter().flatten() {
        asked.entry(&topic.topic).or_default().extend(&topic.partitions);
    }
    let wanted = |topic: &str, partition: i32| {
        request.topics.is_none() || (asked.get(topic)).is_some_and(|some| some.is_empty() || some.contains(&partition))
    };
    let cores = service.router.shards();
    let shown = |core: usize| !peer.to_core || core == service.context.shard;
    // Topic, index, core and key of each partition.
    let mut found: Vec<(&str, i32, usize, PartitionKey)> = Vec::new();
    for topic in view.image.topics() {
        for partition in 0..topic.partition_count() {
            let key = PartitionKey {
                topic: topic.id,
                partition,
            };
            if wanted(&topic.name, partition as i32)
                && let Some(core) = view.placement.get(&key)
            {
                found.push((&topic.name, partition as i32, core.index(), key));
            }
        }
    }
    let keys: Vec<PartitionKey> = found.iter().map(|(.., key)| *key).collect();
    let targets = service.router.call(service, 0, move |service| async move {
        let coordinator = service.node.coordinator();
        keys.iter()
            .map(|k| coordinator.core_transfers.target(k))
            .collect::<Vec<_>>()
    });
    let targets = targets.await.unwrap_or_default();
    let work = found.iter().map(|(_, _, core, key)| (*core, *key)).collect();
    let logs = service
        .router
        .scatter(service, work, |service, keys| async move {
            keys.iter()
                .map(|k| service.context.engine.partition(k))
                .map(|log| log.map_or((0, None), |p| (p.size_bytes() as i64, damage(&p))))
                .collect()
        })
        .await;
    let mut dirs: Vec<Topics> = (0..cores).map(|_| Topics::new()).collect();
    let data = &service.context.shared.data_dir;
    let mut failed: BTreeMap<String, Topics> = BTreeMap::new();
    for (at, ((name, partition, home, _), log)) in found.into_iter().zip(logs).enumerate() {
        let (size, damage) = log.unwrap_or_default();
        let whole = damage.iter().map(|_| format!("{}{DAMAGED_DIR_SUFFIX}", data.display()));
        for dir in whole.chain(
            damage
                .iter()
                .flatten()
                .map(|offsets| damaged_offsets_dir(data, offsets)),
        ) {
            (failed.entry(dir).or_default())
                .entry(name.to_owned())
                .or_default()
                .push(DescribeLogDirsPartition {
                    partition_index: partition,
                    ..Default::default()
                });
        }
        let mut show = |core: usize, future: bool| {
            dirs[core]
                .entry(name.to_owned())
                .or_default()
                .push(DescribeLogDirsPartition {
                    partition_index: partition,
                    partition_size: size,
                    is_future_key: future,
                    ..Default::default()
                });
        };
        show(home, false);
        if let Some(target) = targets.get(at).copied().flatten().filter(|t| *t != home) {
            show(target, true);
        }
    }
    let space = |r: std::io::Result<u64>| r.map_or(-1, |n| n as i64);
    let room = (version >= 4).then(|| {
        (
            space(service.context.host.free_space(data)),
            space(service.context.host.total_space(data)),
        )
    });
    let results = dirs.into_iter().enumerate().filter(|(core, _)| shown(*core));
    let results = results.map(|(core, topics)| {
        let mut result = DescribeLogDirsResult {
            log_dir: ByteString::from(core_dir(data, core, cores)),
            topics: topics.into_iter().map(topic).collect(),
            ..Default::default()
        };
        if let Some((usable, total)) = room {
            (result.usable_bytes, result.total_bytes) = (usable, total);
        }
        result
    });
    let damaged = failed.into_iter().map(|(dir, topics)| DescribeLogDirsResult {
        error_code: ResponseError::KafkaStorageError.code(),
        log_dir: ByteString::from(dir),
        topics: topics.into_iter().map(topic).collect(),
        ..Default::default()
    });
    DescribeLogDirsResponse {
        results: results.chain(damaged).collect(),
        ..Default::default()
    }
}

/// The damaged offsets of a replica, as far as they are known; `None` if it is sound.
fn damage(partition: &Partition) -> Option<Vec<RangeInclusive<i64>>> {
    if !partition.is_damaged() && partition.check_healthy().is_ok() {
        return None;
    }
    let mut ranges = partition.damaged_offsets();
    if ranges.len() > RANGES_MAX {
        ranges[RANGES_MAX - 1].end = ranges[ranges.len() - 1].end;
        ranges.truncate(RANGES_MAX);
    }
    Some(ranges.iter().map(|range| range.start.0..=range.end.0 - 1).collect())
}

fn topic((name, partitions): (String, Vec<DescribeLogDirsPartition>)) -> DescribeLogDirsTopic {
    DescribeLogDirsTopic {
        name: ByteString::from(name),
        partitions,
    }
}
