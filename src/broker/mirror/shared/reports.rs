//! What the leaders of a mirror's partitions know of them, their reads, and the aborts of a failover.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_cluster::controller::leadership;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    kafka_batch::{Marker, Outcome},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    calls::{self, MirrorCallKind, Results},
    state::Mirrors,
};
use crate::{
    error::BrokerError,
    mirror::{
        history::track::Track,
        model::{
            api::MirrorRefusal,
            error::MirrorError,
            stored::{Copied, Part, Phase},
        },
    },
    node::services::NodePlatform,
    partitions::{self, Isolation, Read, append::AppendRequest},
    replication::slot::Slot,
    tiering::reads::reader::StoreReader,
};

/// Longest wait for the commit of aborts. It is below the timeout of a call between nodes.
const COMMIT_PATIENCE: Duration = Duration::from_secs(2);

/// A partition, as its leader sees it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::mirror) struct Report {
    /// The high watermark.
    pub end: i64,
    /// No replica that can become the leader has records beyond `end`.
    pub is_settled: bool,
    pub has_open_transaction: bool,
    /// The last batch is known to be the source's.
    pub is_checked: bool,
    /// The source's high watermark, as last seen.
    pub source_end: Option<i64>,
    /// For how long the source has been seen not to grow.
    pub still_ms: u64,
    pub lag_ms: Option<u64>,
    pub problem: Option<MirrorRefusal>,
}

impl Report {
    pub(in crate::mirror) fn lag_records(&self) -> Option<i64> {
        self.source_end.map(|source_end| (source_end - self.end).max(0))
    }
}

/// A topic, with a result for each partition. Errors name their partitions.
pub(in crate::mirror) type OfTopic<R> = (Copied, Results<R>);

async fn ask_all<P: NodePlatform, R: DeserializeOwned>(
    mirrors: &Mirrors<P>,
    (name, part): (&str, Part<'_>),
    kind: MirrorCallKind,
) -> Vec<OfTopic<R>> {
    let topics = Copied::of_part(&mirrors.context.view().image, name, part);
    let keys = topics.iter().flat_map(Copied::keys).map(|key| (key, ()));
    let mut results = calls::to_leaders(mirrors, name, kind, keys).await.into_iter();
    let with_results = |topic: Copied| {
        let named = |(key, result): (PartitionKey, Result<R, MirrorError>)| {
            result.map_err(|error| error.about(format!("{}-{}", topic.name(), key.partition)))
        };
        let results = topic.keys().zip(&mut results).map(named).collect();
        (topic, results)
    };
    topics.into_iter().map(with_results).collect()
}

/// The reports of all partitions of a mirror. Each leader has at least this shard's metadata.
pub(in crate::mirror) async fn gather<P: NodePlatform>(mirrors: &Mirrors<P>, name: &str) -> Vec<OfTopic<Report>> {
    ask_all(mirrors, (name, None), MirrorCallKind::Report).await
}

/// As [`gather`] for a part of the topics, but fails unless every leader has responded.
pub(in crate::mirror) async fn complete<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    of: (&str, Part<'_>),
) -> Result<Vec<(Copied, Vec<Report>)>, MirrorError> {
    let whole = |(topic, reports): OfTopic<Report>| Ok((topic, reports.into_iter().collect::<Result<_, _>>()?));
    ask_all(mirrors, of, MirrorCallKind::Report)
        .await
        .into_iter()
        .map(whole)
        .collect()
}

/// Aborts the open transactions in all partitions of a mirror that is failing over.
pub(in crate::mirror) async fn abort_all<P: NodePlatform>(mirrors: &Mirrors<P>, name: &str) -> Result<(), MirrorError> {
    let results = ask_all::<P, ()>(mirrors, (name, None), MirrorCallKind::Abort).await;
    results.into_iter().flat_map(|(_, results)| results).collect()
}

/// A replica that this shard leads, with its leader epoch and `min.insync.replicas`.
pub(in crate::mirror) fn led<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    key: PartitionKey,
) -> Result<(Rc<Slot>, LeaderEpoch, usize), BrokerError> {
    let (view, replication) = (mirrors.context.view(), &mirrors.node.replication);
    let (topic, partition) = (view.image.find(&key.topic, key.partition)).ok_or(BrokerError::UnknownPartition)?;
    let slot = replication.slot(&key).ok_or(BrokerError::NotLeader)?;
    slot.check_leads(partition.leader_epoch)?;
    slot.check_not_deposed(replication)?;
    Ok((
        slot,
        partition.leader_epoch,
        leadership::min_insync(&view.image, topic, partition),
    ))
}

/// A copy's batches from `offset` on, from either tier. It fails if a download takes longer than `patience`.
pub(in crate::mirror) async fn read<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (slot, epoch): (&Slot, LeaderEpoch),
    (offset, max_bytes): (Offset, usize),
    patience: Duration,
) -> Result<Bytes, MirrorError> {
    if offset >= slot.partition.status().log_start {
        let read = mirrors.context.engine.read(slot.key, offset, max_bytes, true).await;
        return Ok(read.map_err(BrokerError::from)?.bytes.into());
    }
    let read = Read {
        key: slot.key,
        epoch,
        followers: false,
        rack: None,
        offset,
        max_bytes,
        last_fetched_epoch: LeaderEpoch::NONE,
    };
    let given = partitions::read_waiting(
        &mirrors.node.replication,
        &StoreReader::Broker,
        &read,
        Isolation::Uncommitted,
        patience,
    )
    .await?;
    match given.bytes.is_empty() {
        true => Err(MirrorError::not_yet(
            "the copy's records have not arrived from the object store yet",
        )),
        false => Ok(given.bytes),
    }
}

pub(in crate::mirror) async fn report<P: NodePlatform>(
    mirrors: Rc<Mirrors<P>>,
    name: String,
    key: PartitionKey,
    (): (),
) -> Result<Report, MirrorError> {
    let (slot, epoch, _) = led(&mirrors, key)?;
    let (status, mirror) = (slot.partition.status(), mirrors.running.borrow().get(&name).cloned());
    let tracks = mirror.as_ref().map(|mirror| mirror.tracks.borrow());
    let track = (tracks.as_ref().and_then(|tracks| tracks.get(&key))).filter(|track| track.epoch == epoch);
    Ok(Report {
        end: status.high_watermark.0,
        is_settled: status.high_watermark == status.log_end && slot.check_end_known().is_ok() && slot.is_followed(),
        has_open_transaction: slot.partition.with_state(|log| log.transactions.open().len() > 0),
        is_checked: track.is_some_and(Track::is_checked),
        source_end: track.and_then(Track::source_end).map(|end| end.0),
        still_ms: track.map_or(0, Track::still_ms),
        lag_ms: track.map(|track| track.lag_ms(mirrors.context.monotonic_ms())),
        problem: track.and_then(Track::problem).map(|error| error.clone().into()),
    })
}

pub(in crate::mirror) async fn abort<P: NodePlatform>(
    mirrors: Rc<Mirrors<P>>,
    name: String,
    key: PartitionKey,
    (): (),
) -> Result<(), MirrorError> {
    let ((slot, epoch, min_insync), mut last) = (led(&mirrors, key)?, None);
    let open: Vec<_> = slot.partition.with_state(|log| log.transactions.open().collect());
    for transaction in open {
        let producer_id = transaction.producer_id;
        let marker = slot.partition.with_state(|log| Marker {
            producer_id,
            producer_epoch: log
                .producers
                .epoch_of(producer_id)
                .unwrap_or(transaction.producer_epoch),
            coordinator_epoch: log.producers.coordinator_epoch_of(producer_id).unwrap_or(0),
            outcome: Outcome::Abort,
            bumps_epoch: false,
        });
        let is_due = || {
            mirrors.phase(&name) == Some(Phase::FailingOver { has_offsets: true })
                && slot
                    .partition
                    .with_state(|log| log.transactions.open_of(producer_id).is_some())
        };
        let request = AppendRequest::mirror_abort(key, epoch, marker, min_insync)
            .only_if(|| is_due().then_some(()).ok_or(BrokerError::NotLeader));
        last = Some(request.submit(&mirrors.node.replication).await?);
        tracing::warn!(
            mirror = name, partition = %key, producer_id, first_offset = transaction.first_offset.0,
            "a failover has aborted a transaction of the source"
        );
    }
    match last {
        Some(last) => Ok(last.committed_within(&mirrors.context.host, COMMIT_PATIENCE).await?),
        None => Ok(()),
    }
}
