//! What a replica holds, as a consumer finds it, and the comparison of a copy with its source.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    kafka_batch::{self, stored},
};
use millrace_net::kafka::messages::FetchRequest;

use super::sites::{Named, Sites, key_in};
use crate::{
    exactly_once::{self, ConsumedRecord},
    requests::{self, FETCH},
    stage::Stage,
    wire::Wire,
    world::World,
};

const READ_COMMITTED: i8 = 1;
/// The bytes of a batch before this one have its offset, its length and a leader epoch.
const MAGIC_AT: usize = 16;

#[derive(Default)]
pub(super) struct Contents {
    pub(super) start: Offset,
    /// The last stable offset.
    pub(super) end: Offset,
    /// Batches with records, and markers, by their last offsets.
    batches: BTreeMap<Offset, Bytes>,
    /// The records that a `read_committed` consumer gets.
    pub(super) records: BTreeMap<Offset, ConsumedRecord>,
}

/// The end of a partition whose replicas have committed all of it, and have no open transaction.
pub(super) fn settled_end(world: &World, named: Named) -> Option<Offset> {
    let (image, key) = (world.cluster.image(), key_in(&world.cluster, named)?);
    let mut ends = image.partition(&key.topic, key.partition)?.replicas.iter().map(|node| {
        let slot = world.cluster.replica(node.0 as usize, key)?.replication.slot(&key)?;
        Some(slot.partition.last_stable_offset()).filter(|stable| *stable == slot.partition.status().log_end)
    });
    let first = ends.next()??;
    ends.all(|end| end == Some(first)).then_some(first)
}

/// The leader's log start offset.
pub(super) fn log_start(world: &World, named: Named) -> Option<Offset> {
    let key = key_in(&world.cluster, named)?;
    Some(
        world
            .cluster
            .leader(key)?
            .replication
            .slot(&key)?
            .partition
            .status()
            .log_start,
    )
}

/// `None` if the replica does not serve all of it.
async fn try_read(wire: &Wire, node: usize, key: PartitionKey) -> Option<Contents> {
    let slot = wire.cluster.replica(node, key)?.replication.slot(&key)?;
    let local_start = slot.partition.status().log_start;
    let mut contents = Contents {
        start: wire.cluster.start_of_both_tiers(key, local_start),
        end: slot.partition.last_stable_offset(),
        ..Contents::default()
    };
    let mut position = contents.start;
    while position < contents.end {
        let fetch = FetchRequest {
            isolation_level: READ_COMMITTED,
            // Records that are only in the store take a download.
            min_bytes: 1,
            max_wait_ms: 500,
            ..requests::fetch(key, LeaderEpoch::NONE, position, 100_000)
        };
        let data = requests::fetched(wire.exchange(node, FETCH, &fetch).await?)?;
        let mut batches = data.records.clone().filter(|batches| !batches.is_empty())?;
        let found;
        (found, position) = exactly_once::unpack(&data, position);
        let visible = found.into_iter().filter(|record| !record.is_aborted);
        contents.records.extend(visible.map(|record| (record.offset, record)));
        while !batches.is_empty() {
            let (info, len) = stored::parse(&batches).expect("valid batches");
            let batch = batches.split_to(len);
            let last = kafka_batch::base_offset(&batch).expect("whole") + i64::from(info.last_offset_delta);
            if info.record_count > 0 {
                contents.batches.insert(last, batch.slice(MAGIC_AT..));
            }
        }
    }
    Some(contents)
}

/// Reads each replica of a partition, until it has served all records below `end`.
pub(super) async fn read_replicas(wire: &Wire, key: PartitionKey, end: Offset) -> Vec<Contents> {
    let mut all = Vec::new();
    for node in wire.cluster.replicas_of(key) {
        loop {
            match try_read(wire, node, key).await.filter(|contents| contents.end >= end) {
                Some(contents) => break all.push(contents),
                None => wire.sleep(10).await,
            }
        }
    }
    all
}

impl Sites {
    /// Reads a partition's replicas in one of the clusters, once it has settled.
    pub(super) fn read(&mut self, site: fn(&Self) -> &Stage, named: Named) -> Result<Vec<Contents>, String> {
        self.await_repairs()?;
        let what = format!("all of {named:?} is committed, and no transaction is open");
        self.step_until(&what, |sites| settled_end(&site(sites).world, named).is_some())?;
        let wire = site(self).wire.clone();
        let key = key_in(&wire.cluster, named).expect("it has settled");
        let end = settled_end(&site(self).world, named).expect("it has settled");
        self.finish("the replicas are read", &wire, async move |wire| {
            read_replicas(wire, key, end).await
        })
    }
}

/// The first key from `from` to below `until` at which two maps differ.
fn first_difference<T: PartialEq>(maps: [&BTreeMap<Offset, T>; 2], from: Offset, until: Offset) -> Option<Offset> {
    let offsets = maps.iter().flat_map(|map| map.range(from.min(until)..until));
    let different = offsets.filter(|(offset, _)| maps[0].get(offset) != maps[1].get(offset));
    different.map(|(offset, _)| *offset).min()
}

impl Contents {
    /// The last offset of the first batch below `until` that only one of both has.
    pub(super) fn difference(&self, source: &Self, until: Offset) -> Option<Offset> {
        first_difference([&self.batches, &source.batches], self.start.max(source.start), until)
    }

    /// Checks a copy that has stopped at some time: it has nothing of its source behind a difference.
    pub(super) fn check_one_history(&self, source: &Self) -> Result<(), String> {
        let Some(at) = self.difference(source, self.end) else {
            return Ok(());
        };
        match (self.batches.range(at..)).find(|(offset, batch)| source.batches.get(offset) == Some(batch)) {
            Some((offset, _)) => Err(format!(
                "two histories are mixed: it differs at {at}, and not at {offset}"
            )),
            None => Ok(()),
        }
    }

    fn last_values(&self, until: Offset) -> BTreeMap<u64, usize> {
        let last: BTreeMap<_, _> = self.records.range(..until).map(|(_, r)| (r.key, r.value)).collect();
        (last.into_iter().filter_map(|(key, value)| Some((key, value?)))).collect()
    }

    /// Checks a copy that has all of its source below `until`.
    pub(super) fn check_whole(&self, source: &Self, until: Offset, is_compacted: bool) -> Result<(), String> {
        self.check_part(source, until, is_compacted)?;
        let difference = first_difference([&self.records, &source.records], self.start.max(source.start), until);
        match difference {
            _ if is_compacted && self.last_values(until) != source.last_values(until) => {
                Err("keys have other last values".into())
            }
            Some(at) if !is_compacted => Err(format!("only one side has committed record {at}")),
            _ => Ok(()),
        }
    }

    /// Checks a copy that ends at `until`, where a failover may have aborted what the source has committed.
    pub(super) fn check_part(&self, source: &Self, until: Offset, is_compacted: bool) -> Result<(), String> {
        if self.end < until {
            return Err(format!("it ends at {}, and not at {until}", self.end));
        }
        if let Some(at) = self.difference(source, until).filter(|_| !is_compacted) {
            self.check_one_history(source)?;
            return Err(format!("the batches at offset {at} differ"));
        }
        let is_foreign = |(offset, record): &(&Offset, &ConsumedRecord)| match source.records.get(offset) {
            Some(theirs) => theirs != *record,
            None => !is_compacted,
        };
        match self.records.range(source.start.min(until)..until).find(is_foreign) {
            Some((_, record)) => Err(format!("the source has not committed {record:?}")),
            None => Ok(()),
        }
    }
}
