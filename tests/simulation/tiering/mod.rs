//! Tiered storage, with a store that is slow, fails, is down for long, and carries out requests late
//! (`bucket.rs`). Objects are lost or altered before their records are released, and nodes crash at each step
//! of an upload (`faults.rs`).
//!
//! [`Plan::tiered`] gives the workloads of other histories such a store, so their checks hold for both tiers.
//! `history.rs` adds unclean elections, new replicas, retention, tiering that is turned off, and the backup of
//! a compacted topic. `scenarios.rs` has scripts of single faults. `scrub.rs` has those of lost pages, old objects
//! and the setting for backups, and `read_back.rs` those of logs that are emptied. `planted.rs` has bugs that the
//! checks must find. In `restores/` a second cluster is restored from the store.
//!
//! Checked all the time (`watch.rs`):
//!
//! 1. A catalog names only objects that were stored, and they cover its offsets without a gap.
//! 2. Uploaded records stay as they are, until a client or retention deletes them.
//! 3. No replica deletes a record before its upload is committed, and none may while its object is damaged.
//! 4. No object is deleted while a catalog or the newest backup of the metadata names it.
//!
//! And in the end: all records are in the store and on no disk, and the store has no other object of a topic.

mod archive;
pub(crate) mod bucket;
mod clients;
mod faults;
pub(crate) mod history;
mod objects;
mod planted;
mod rates;
mod read_back;
mod readers;
pub(crate) mod restores;
mod scenarios;
mod scrub;
pub(crate) mod watch;

use std::{collections::BTreeMap, ops::Range};

use millrace_cluster::metadata::{ConfigResource, MetadataRecord};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, disk::sim::SimRng};

use crate::{
    clients::{PLAIN_NAME, records},
    node::{self, TOPIC_NAME},
    plan::{Plan, one_of},
    requests::{self, FETCH},
    wire::Wire,
};

/// The settings of a topic whose records soon are only in the store.
pub(crate) const TIERED: [(&str, &str); 2] = [("remote.storage.enable", "true"), ("local.retention.ms", "300")];

fn settings(topic: &str, configs: &[(&str, &str)]) -> Vec<MetadataRecord> {
    let set = |&(name, value): &(&str, &str)| node::setting(ConfigResource::Topic(topic.into()), name, value);
    configs.iter().map(set).collect()
}

impl Plan {
    /// The cluster has a store. The topic that every history has is tiered, and so are the plain clients' topics.
    pub(crate) fn tiered(mut self) -> Self {
        let rng = &mut SimRng::new(self.seed ^ 0x71e2);
        self.has_store = true;
        let plain = (self.plain_interval_ms > 0).then_some(PLAIN_NAME);
        for topic in [TOPIC_NAME].into_iter().chain(plain) {
            let local_bytes = ("local.retention.bytes", one_of(rng, &["1", "20000", "-2"]));
            self = self.with(settings(topic, &[TIERED[0], TIERED[1], local_bytes]));
        }
        self.set("remote.storage.url", "file:///bucket")
            .set("remote.storage.upload.interval.ms", one_of(rng, &[60, 250]))
            .set("remote.storage.backup.interval.ms", one_of(rng, &[150, 500]))
            .set("remote.log.manager.task.interval.ms", one_of(rng, &[20, 50]))
            .set("remote.storage.sweep.interval.ms", 2_000)
    }

    /// Leaders read all their objects back in this time.
    fn scrubbed(mut self, interval_ms: i64) -> Self {
        self.scrubs_store = true;
        self.set("remote.storage.scrub.interval.ms", interval_ms)
    }
}

/// The values of the plain clients at these offsets, as one node serves them from either tier.
pub(crate) async fn read_replica(
    wire: &Wire,
    (node, key): (usize, PartitionKey),
    offsets: Range<Offset>,
) -> Result<BTreeMap<Offset, u64>, String> {
    let (mut all, mut next) = (BTreeMap::new(), offsets.start);
    while next < offsets.end {
        let mut fetch = requests::fetch(key, LeaderEpoch::NONE, next, 100_000);
        (fetch.min_bytes, fetch.max_wait_ms) = (1, 500);
        match wire.exchange(node, FETCH, &fetch).await.and_then(requests::fetched) {
            Some(data) if data.error_code == 0 => all.extend(records(data.records.unwrap_or_default())),
            Some(data) if clients::is_out_of_range(&data) => {
                return Err(format!("offset {next} of {key} is out of range on node {node}"));
            }
            _ => wire.sleep(10).await,
        }
        next = all.last_key_value().map_or(next, |(offset, _)| next.max(*offset + 1));
    }
    all.retain(|offset, _| offsets.contains(offset));
    Ok(all)
}
