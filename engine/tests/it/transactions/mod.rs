//! Transactions in the log: the [`rules`] for batches and markers, a [`model`] with truncations and
//! power cuts, and the stored [`formats`].

mod formats;
mod model;
mod rules;

use std::{collections::BTreeSet, rc::Rc};

use bytes::Bytes;
use millrace_engine::{
    AppendError, LeaderEpoch, Offset,
    device::Device,
    disk::sim::SimHost,
    host::Host,
    kafka_batch::{self, BatchInfo, Marker, NewRecord, Outcome, stored},
    log::{LogConfig, LogState},
    recovery,
    shard::{Appended, Partition, Sender, Shard, ShardConfig},
};

use crate::common::{LOG, config, key};

const EPOCH: LeaderEpoch = LeaderEpoch(1);

/// Partition 0 of a shard.
struct Log {
    shard: Shard<SimHost>,
    partition: Rc<Partition>,
}

impl Log {
    /// Starts as the only replica.
    async fn sole(host: &SimHost) -> Self {
        Self::open(host, config(0, 0), LOG, false).await.expect("opens")
    }

    /// Starts as one of several replicas, which has to learn its high watermark.
    async fn replica(host: &SimHost) -> Option<Self> {
        Self::open(host, config(0, 0), LOG, true).await
    }

    async fn open(host: &SimHost, config: ShardConfig, log: LogConfig, is_replicated: bool) -> Option<Self> {
        let recovered = recovery::recover(host, &config, 1).await.ok()?;
        let config = ShardConfig {
            incarnation: recovered.incarnation,
            ..config
        };
        let shard = Shard::open(host.clone(), config, Device::default()).await.ok()?;
        let committing = shard.clone();
        host.spawn(async move { committing.run_commits().await });
        let mut state = (recovered.partitions.into_iter().next()).unwrap_or_else(|| LogState::new(key(0)));
        if is_replicated {
            state.forget_high_watermark();
        }
        shard.add_partition(state, log);
        let partition = shard.partition(&key(0)).expect("added");
        shard.set_replicated(&partition, is_replicated);
        Some(Self { shard, partition })
    }

    async fn append(&self, batches: Vec<(BatchInfo, Bytes)>) -> Result<Appended, AppendError> {
        let permit = self.shard.admit(batches[0].1.len()).await;
        self.shard.append(Sender::default(), key(0), EPOCH, batches, permit)
    }

    /// Appends one small record in a transaction.
    async fn write(&self, producer: (i64, i16, i32)) -> Result<Appended, AppendError> {
        self.append(transactional(producer, 10)).await
    }

    async fn end(&self, marker: Marker) -> Result<Appended, AppendError> {
        (self.shard).append_marker(key(0), EPOCH, marker, self.shard.admit(78).await)
    }

    /// Waits until the whole log is durable, and returns the last stable offset then.
    async fn stable(&self) -> i64 {
        let end = self.partition.status().log_end;
        self.partition.wait_durable(end).await.expect("healthy");
        self.partition.last_stable_offset().0
    }

    /// The offsets of the records that a `read_committed` consumer gets from an offset on, with
    /// fetches of `max_bytes`. Like a real one, it remembers nothing from one fetch to the next.
    async fn consume(&self, mut offset: Offset, max_bytes: usize) -> Vec<i64> {
        let mut seen = Vec::new();
        loop {
            let read = self.shard.read_committed(key(0), offset, max_bytes, true).await;
            let (records, mut aborted) = read.expect("readable");
            if records.bytes.is_empty() {
                return seen;
            }
            let (mut rest, mut skipped) = (&records.bytes[..], BTreeSet::new());
            while !rest.is_empty() {
                let (info, len) = stored::parse(rest).expect("sound");
                let base = kafka_batch::base_offset(rest).expect("sound");
                skipped.extend(
                    aborted
                        .extract_if(.., |a| a.first_offset <= base)
                        .map(|a| a.producer_id),
                );
                match Marker::from_batch(&rest[..len]).expect("sound") {
                    Some(marker) if marker.outcome == Outcome::Abort => drop(skipped.remove(&info.producer_id)),
                    Some(_) => {}
                    None if info.is_transactional() && skipped.contains(&info.producer_id) => {}
                    None => seen.push(base.0),
                }
                rest = &rest[len..];
            }
            assert_eq!(aborted, [], "these begin after the records from {offset} on");
            offset = records.next_offset;
        }
    }
}

fn record(len: usize) -> [NewRecord; 1] {
    [NewRecord {
        value: Some(vec![7; len].into()),
        ..NewRecord::default()
    }]
}

/// A transactional batch of one record; `producer` is id, epoch and sequence.
fn transactional(producer: (i64, i16, i32), len: usize) -> Vec<(BatchInfo, Bytes)> {
    kafka_batch::split(kafka_batch::build_transactional(&record(len), producer)).expect("built")
}

fn plain(producer: (i64, i16, i32), len: usize) -> Vec<(BatchInfo, Bytes)> {
    kafka_batch::split(kafka_batch::build(&record(len), producer)).expect("built")
}

/// A marker of protocol version 1.
fn marker(producer_id: i64, producer_epoch: i16, outcome: Outcome) -> Marker {
    Marker {
        producer_id,
        producer_epoch,
        coordinator_epoch: 5,
        outcome,
        bumps_epoch: false,
    }
}

/// A marker of protocol version 2.
fn bumping(producer_id: i64, producer_epoch: i16, outcome: Outcome) -> Marker {
    Marker {
        bumps_epoch: true,
        ..marker(producer_id, producer_epoch, outcome)
    }
}
