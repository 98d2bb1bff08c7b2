//! Appends and reads of whole partitions, for clients on a [`Wire`].

use std::time::Duration;

use bytes::Bytes;
use millrace::{
    error::BrokerError,
    replication::partition_operations::{self, Append, Read, Wait},
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, ReadError, kafka_batch};
use millrace_records::{Record, fetched};

use crate::{
    cluster::Member,
    node::MIN_INSYNC,
    wire::{PATIENCE_MS, To, Wire},
};

/// The leader epoch that a node knows.
pub(crate) fn leader_epoch(member: &Member, key: PartitionKey) -> LeaderEpoch {
    let view = member.context.view();
    (view.image.partition(&key.topic, key.partition)).map_or(LeaderEpoch::NONE, |p| p.leader_epoch)
}

/// The records of whole batches, without markers.
pub(crate) fn records(mut batches: Bytes) -> Vec<(Offset, Record)> {
    let mut found = Vec::new();
    while let Some((base, info, mut records)) = fetched::take_batch(&mut batches).expect("valid batches") {
        while !records.is_empty() && !info.is_control() {
            let (delta, record, _) = fetched::read_record(&mut records, usize::MAX).expect("valid records");
            found.push((Offset(base + delta), record));
        }
    }
    found
}

/// Appends batches with acks=all, and returns the offset of the first.
pub(crate) async fn append(member: Member, key: PartitionKey, batches: Bytes) -> Result<Offset, BrokerError> {
    let replicas = (member.context.view().image.partition(&key.topic, key.partition)).map_or(1, |p| p.replicas.len());
    let append = Append {
        key,
        epoch: leader_epoch(&member, key),
        batches: kafka_batch::split(batches).expect("built here"),
        min_insync: MIN_INSYNC.min(replicas),
    };
    let wait = Wait::InSync(Duration::from_millis(PATIENCE_MS));
    let mut acked = partition_operations::append(&member.replication, vec![append], wait, || ()).await;
    Ok(acked.pop().expect("one for each")?.base_offset)
}

/// The committed records of a partition.
#[derive(Default)]
pub(crate) struct Log {
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    pub(crate) records: Vec<(Offset, Record)>,
}

/// Reads a partition from its log start offset to its high watermark.
pub(crate) async fn read(wire: &Wire, key: PartitionKey) -> Log {
    let mut log = Log::default();
    loop {
        let offset = log.end;
        let fetch = move |member: Member| async move {
            let read = Read {
                key,
                epoch: leader_epoch(&member, key),
                followers: false,
                rack: None,
                offset,
                max_bytes: 1 << 20,
                last_fetched_epoch: LeaderEpoch::NONE,
            };
            let mut given = partition_operations::read(&member.replication, &[read], 1 << 20, true).await;
            given.pop().expect("one for each")
        };
        match wire.ask_once(To::Leader(key), PATIENCE_MS, fetch).await {
            Some(Ok(given)) => {
                log.end = fetched::next_offset(&given.bytes).map_or(offset, Offset);
                log.records
                    .extend(records(given.bytes).into_iter().filter(|(at, _)| *at >= offset));
                if log.end >= given.high_watermark {
                    return log;
                }
            }
            Some(Err(BrokerError::Read(ReadError::OffsetOutOfRange { log_start, .. }))) if offset < log_start => {
                (log.start, log.end) = (log_start, log_start);
            }
            _ => {}
        }
    }
}
