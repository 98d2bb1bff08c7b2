//! Markers: the coordinator sends them until every partition of a decided transaction has one, and
//! the partition's leader appends them.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_cluster::{
    controller::leadership,
    metadata::record::{decode, encode},
    transaction::calls::{Mark, Marked},
};
use millrace_engine::{
    AppendError, PartitionKey,
    host::Host,
    kafka_batch::{Marker, Outcome},
    sync::concurrently,
};
use millrace_net::backoff::Backoff;

use super::{Ids, Machine, Transactions, pause::Running};
use crate::partitions::append;
use crate::{
    error::BrokerError,
    partitions::AppendRequest,
    replication::{
        calls::{self, CallError, Channel},
        services::Platform,
    },
    shard::topics::OFFSETS_TOPIC,
};

/// Markers of one transaction that are in flight together.
const AT_ONCE: usize = 256;
/// Pauses before markers are sent again. A new view ends one.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(250));
/// Time after which markers that are still missing are logged.
const LATE: Duration = Duration::from_secs(30);
/// Longest wait of a leader for its followers. It is below the timeout of a call.
const COMMIT_PATIENCE: Duration = Duration::from_secs(4);

/// Serves a coordinator's call on the shard that leads the partition.
pub(super) async fn serve<P: Platform>(this: Option<Rc<Transactions<P>>>, key: PartitionKey, call: Bytes) -> Bytes {
    let failed = |error: &dyn std::error::Error| Marked::Failed(error.to_string());
    let marked = match (this, decode::<Mark>(&call)) {
        (None, _) => failed(&BrokerError::Stopping),
        (_, Err(error)) => failed(&error),
        (Some(this), Ok(mark)) => match this.write_marker(key, mark.into()).await {
            Ok(()) => Marked::Written,
            Err(BrokerError::Append(AppendError::ProducerFenced { .. })) => Marked::Superseded,
            Err(error) => failed(&error),
        },
    };
    encode(&marked).into()
}

impl<P: Platform> Transactions<P> {
    /// Appends a marker to a partition that this shard leads, and waits until it is committed.
    ///
    /// # Errors
    /// The marker cannot be appended, or is not committed in time. It may still be committed.
    pub(crate) async fn write_marker(&self, key: PartitionKey, marker: Marker) -> Result<(), BrokerError> {
        let (replication, view) = (&self.replication, self.replication.context.view());
        let (topic, partition) = (view.image.find(&key.topic, key.partition)).ok_or(BrokerError::UnknownPartition)?;
        self.gates.note_marker(key, &marker);
        if topic.name == OFFSETS_TOPIC {
            return self.first_shard().write_offsets_marker(key.partition, marker).await;
        }
        let min_insync = leadership::min_insync(&view.image, topic, partition);
        let epoch = partition.leader_epoch;
        drop(view);
        if append::is_marker_needless(replication, key, epoch, &marker)? {
            return Ok(());
        }
        let request = AppendRequest::marker(key, epoch, marker, min_insync);
        let appended = request.submit(replication).await?;
        (appended.committed_within(&replication.context.host, COMMIT_PATIENCE)).await
    }

    /// Writes the markers of an id in a task of their own, if its transaction is decided. One that
    /// `is_resumed` from an earlier coordinator may have some of its markers, so no pause holds it back.
    pub(super) fn start_markers(self: &Rc<Self>, ids: &Ids<P>, id: &str, machine: &Machine, is_resumed: bool) {
        let Some(transaction) = machine.state.get(id) else {
            return;
        };
        let Some(marker) = transaction.marker(ids.epoch().0) else {
            return;
        };
        let partitions = transaction.partitions.keys().collect();
        let (this, ids, id) = (Rc::clone(self), Rc::clone(ids), id.to_owned());
        let commits = marker.outcome == Outcome::Commit;
        let held = commits.then(|| self.pause.admit(!is_resumed)).flatten();
        self.replication.context.host.spawn(async move {
            if let Some(held) = held {
                this.pause.wait(&this.replication.context, held).await;
            }
            this.complete(&ids, &id, marker, partitions).await;
        });
    }

    async fn complete(&self, ids: &Ids<P>, id: &str, marker: Marker, mut missing: Vec<PartitionKey>) {
        let host = &self.replication.context.host;
        let call = Bytes::from(encode(&Mark::from(marker)));
        let began = host.uptime();
        let mut backoff = PAUSES;
        let mut running = (marker.outcome == Outcome::Commit).then(|| self.pause.running());
        while !ids.is_over() {
            let sent = concurrently(AT_ONCE, missing.iter().map(|key| self.send(*key, call.clone()))).await;
            let failed = missing.into_iter().zip(sent);
            let failed: Vec<(PartitionKey, String)> = failed.filter_map(|(key, r)| Some((key, r.err()?))).collect();
            let Some((partition, reason)) = failed.first() else {
                return ids.with(|machine, now| machine.change(id, |state| state.marked(id, now)));
            };
            running.iter_mut().for_each(Running::note_failure);
            if host.uptime() - began > LATE
                && let Some(before) = self.late_markers.note()
            {
                tracing::warn!(
                    transactional_id = ?id,
                    %partition,
                    reason,
                    before,
                    "a transaction cannot end until this partition takes its marker; trying again"
                );
            }
            missing = failed.into_iter().map(|(key, _)| key).collect();
            calls::pause(&self.replication, backoff.next_pause()).await;
        }
    }

    /// Sends a marker once. The error says why it has to be sent again.
    async fn send(&self, partition: PartitionKey, call: Bytes) -> Result<(), String> {
        match calls::call(&self.replication, Channel::Marker, partition, call).await {
            Ok(response) => match decode(&response).map_err(|error| error.to_string())? {
                Marked::Written | Marked::Superseded => Ok(()),
                Marked::Failed(reason) => Err(reason),
            },
            Err(CallError::UnknownPartition) if self.is_deleted(partition).await => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Whether a partition is gone, and not just too new for this node's metadata.
    async fn is_deleted(&self, key: PartitionKey) -> bool {
        self.first_shard().catch_up().await
            && (self.replication.context.view().image.find(&key.topic, key.partition)).is_none()
    }
}
