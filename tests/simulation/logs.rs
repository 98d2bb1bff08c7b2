//! Reads of whole partitions, for clients on a [`Wire`], and appends that no request may make.

use std::time::Duration;

use bytes::Bytes;
use millrace_broker::{
    error::BrokerError,
    partitions::{
        Acked, Append, AppendRequest, Wait,
        append::{Origin, append_each},
    },
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, kafka_batch};
use millrace_net::kafka::errors::ResponseError;
use millrace_records::{Record, fetched};
use uuid::Uuid;

use crate::{
    cluster::Member,
    node::MIN_INSYNC,
    requests,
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

/// Appends batches inside the leader, also to an internal topic, and returns the offset of the first once it is
/// committed.
pub(crate) async fn append(member: Member, key: PartitionKey, batches: Bytes) -> Result<Offset, BrokerError> {
    let replicas = (member.context.view().image.partition(&key.topic, key.partition)).map_or(1, |p| p.replicas.len());
    let append = Append {
        key,
        epoch: leader_epoch(&member, key),
        batches: kafka_batch::split(batches).expect("built here"),
        min_insync: MIN_INSYNC.min(replicas),
    };
    let wait = Wait::InSync(Duration::from_millis(PATIENCE_MS));
    Ok(produce(&member, append, wait).await?.base_offset)
}

/// Appends as a client would, and waits for the acknowledgement.
pub(crate) async fn produce(member: &Member, append: Append, wait: Wait) -> Result<Acked, BrokerError> {
    let submit = |append| AppendRequest::batches(append, Origin::Client).submit(&member.replication);
    let mut acked = append_each(&member.replication, vec![append], wait, || (), submit).await;
    acked.pop().expect("one for each")
}

/// The committed records of a partition.
#[derive(Default)]
pub(crate) struct CommittedLog {
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    pub(crate) records: Vec<(Offset, Record)>,
}

/// Reads a partition from its log start offset to its high watermark.
pub(crate) async fn read(wire: &Wire, key: PartitionKey) -> CommittedLog {
    let (mut log, mut max_bytes) = (CommittedLog::default(), 1 << 20);
    loop {
        let offset = log.end;
        let mut fetch = requests::fetch(key, LeaderEpoch::NONE, offset, max_bytes);
        // Version 10 reads from no follower, which may lag.
        let name = wire
            .cluster
            .image()
            .topic_by_id(&key.topic)
            .map(|topic| topic.name.clone());
        (fetch.topics[0].topic, fetch.topics[0].topic_id) = (name.expect("it exists").into(), Uuid::nil());
        let Some(data) = wire
            .request(To::Leader(key), 10, &fetch)
            .await
            .and_then(requests::fetched)
        else {
            // A megabyte of tiny batches spans dozens of segments, which take a disk longer than `PATIENCE_MS`.
            max_bytes = (max_bytes / 2).max(16 << 10);
            continue;
        };
        match requests::result(data.error_code) {
            Ok(()) => {
                let batches = data.records.unwrap_or_default();
                log.end = fetched::next_offset(&batches).map_or(offset, Offset);
                log.records
                    .extend(records(batches).into_iter().filter(|(at, _)| *at >= offset));
                if log.end.0 >= data.high_watermark {
                    return log;
                }
            }
            Err(ResponseError::OffsetOutOfRange) => {
                let start = wire.cluster.log_start(key).unwrap_or(offset).max(offset);
                (log.start, log.end) = (start, start);
            }
            Err(_) => {}
        }
    }
}
