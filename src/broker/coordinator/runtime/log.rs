//! Reads and appends of an instance's log. A *commit* is a change that is applied to the state only
//! after its records are committed.

use std::time::Duration;

use millrace_cluster::controller::leadership;
use millrace_engine::{
    AppendError, BatchError,
    host::Host,
    kafka_batch::{self, BATCH_HEADER_LEN, Marker, NewRecord, stored},
};

use super::{Instance, Producer, Record, StateMachine, Unavailable, instance::Phase, snapshot::SnapshotDue};
use crate::{
    error::BrokerError,
    partitions::{Append, AppendRequest, Appended, append::Origin},
    replication::services::Platform,
};

/// Time that the controller may take to remove a replica from the ISR.
const ISR_CHANGE: Duration = Duration::from_secs(5);

/// Records that were appended, and the host's uptime then.
pub(super) struct InFlight {
    pub(super) appended: Appended,
    since: Duration,
}

/// Whether a log takes no records for now.
pub(super) fn is_refusal(error: &BrokerError) -> bool {
    unavailable(error) == Unavailable::Loading || matches!(error, BrokerError::Append(AppendError::DiskFull { .. }))
}

/// Maps the error of a failed commit for the client. Java's clients give up on a log's errors, but
/// retry after these, at another coordinator if necessary.
fn unavailable(error: &BrokerError) -> Unavailable {
    match error {
        BrokerError::NotEnoughReplicas { .. }
        | BrokerError::NotEnoughReplicasAfterAppend { .. }
        | BrokerError::AcknowledgementTimeout => Unavailable::Loading,
        _ => Unavailable::NotCoordinator,
    }
}

impl Unavailable {
    /// Maps an error of the log for the client. `None` if the request caused the error.
    #[must_use]
    pub(crate) fn of_log(error: &BrokerError) -> Option<Self> {
        let has_failed = matches!(
            error,
            BrokerError::Storage(_) | BrokerError::Append(AppendError::Storage(_))
        );
        (has_failed || is_refusal(error) || error.is_elsewhere()).then(|| unavailable(error))
    }
}

impl<M: StateMachine, P: Platform> Instance<M, P> {
    /// Loads all records into the state, once the end of the log is known.
    pub(super) async fn load(&self) -> Result<(), BrokerError> {
        let slot = self.replication.slot(&self.key).ok_or(BrokerError::NotLeader)?;
        slot.wait_end_known(self.epoch).await?;
        let (began_ms, mut bytes) = (self.context().monotonic_ms(), 0);
        let engine = &self.context().engine;
        let visited = engine.visit(self.key, slot.partition.status().log_start, |batch| {
            let is_wanted = self.phase() == Phase::Loading;
            if is_wanted {
                bytes += batch.payload.len();
                let (partition, offset) = (self.key.partition, batch.header.base_offset);
                match self.load_batch(&batch.payload, began_ms) {
                    Ok(0) => {}
                    Ok(skipped) => tracing::error!(
                        topic = M::TOPIC, partition, %offset, skipped,
                        "records of a coordinator have no key or an unknown type; they are lost"
                    ),
                    Err(error) => tracing::error!(
                        topic = M::TOPIC, partition, %offset, %error,
                        "a batch of a coordinator cannot be decoded; its records are lost"
                    ),
                }
            }
            is_wanted
        });
        visited.await?;
        let (partition, ms) = (self.key.partition, self.context().monotonic_ms() - began_ms);
        tracing::debug!(topic = M::TOPIC, partition, epoch = %self.epoch, bytes, ms, "loaded a coordinator's log");
        Ok(())
    }

    /// Loads one batch. Returns the number of records that were skipped.
    fn load_batch(&self, payload: &[u8], now: i64) -> Result<usize, BatchError> {
        let mut state = self.state.borrow_mut();
        let (info, len) = stored::parse(payload)?;
        if info.is_control() {
            if let Some(marker) = Marker::from_batch(payload)? {
                state.load_marker(marker);
            }
            return Ok(0);
        }
        let mut skipped = 0;
        for record in stored::records(&payload[BATCH_HEADER_LEN..len], &info) {
            let record = record?;
            match record.key {
                Some(key) if info.is_transactional() => {
                    let producer = (info.producer_id, info.producer_epoch);
                    skipped += usize::from(!state.load_transactional(producer, key, record.value, now));
                }
                Some(key) => state.load(key, record.value, now),
                None => skipped += 1,
            }
        }
        Ok(skipped)
    }

    /// Appends records if `check` allows it at that moment, waits until they are committed, and
    /// then lets `apply` change the state.
    ///
    /// # Errors
    /// `check` fails, or the append fails with [`Unavailable`]. After the latter, the records may
    /// still be committed.
    pub async fn commit<E: From<Unavailable>>(
        &self,
        records: &[NewRecord],
        check: impl FnOnce(&mut M, i64) -> Result<(), E>,
        apply: impl FnOnce(&mut M, i64),
    ) -> Result<(), E> {
        self.commit_batch(None, records, check, apply, |error| unavailable(&error).into())
            .await
    }

    /// As [`commit`](Self::commit), in the transaction of a `producer` if there is one. `told` maps
    /// an error of the log.
    pub(super) async fn commit_batch<E>(
        &self,
        producer: Option<Producer>,
        records: &[NewRecord],
        check: impl FnOnce(&mut M, i64) -> Result<(), E>,
        apply: impl FnOnce(&mut M, i64),
        told: impl Fn(BrokerError) -> E,
    ) -> Result<(), E> {
        let turn = self.turn.acquire(1).await;
        // Changes that the state already has are appended first.
        self.carry_out_and_trim().await;
        let mut refusal = None;
        let is_allowed = || {
            refusal = self.with(check).err();
            refusal.is_none()
        };
        let appended = self.append_if(producer, records, is_allowed).await;
        let in_flight = appended.map_err(|error| refusal.unwrap_or_else(|| told(error)))?;
        drop(turn);
        let applying = self.applying.acquire(1).await;
        if let Err(error) = self.committed(&in_flight).await {
            if is_refusal(&error) {
                // The records stay in the log, but the state lacks them.
                self.snapshot_due.set(SnapshotDue::Now);
            }
            return Err(told(error));
        }
        // An inactive instance leaves the records to the next one, which loads them.
        if self.check_active().is_ok() {
            self.with(apply);
        }
        drop(applying);
        self.trim().await;
        Ok(())
    }

    /// Fails unless the log accepts records now and matches the state.
    ///
    /// # Errors
    /// The leadership has ended, too few replicas are in sync, the disk is full, a repair is due,
    /// or earlier records have timed out.
    pub(crate) async fn check_takes_records(&self) -> Result<(), Unavailable> {
        self.repair().await;
        let context = self.context();
        let (in_sync, min_insync) = self.in_sync().ok_or(Unavailable::NotCoordinator)?;
        let has_room = (context.engine.partition(&self.key)).is_some_and(|log| !context.engine.lacks_room(&log));
        let takes =
            in_sync >= min_insync && has_room && self.snapshot_due.get() != SnapshotDue::Now && !self.is_stuck();
        takes.then_some(()).ok_or(Unavailable::Loading)
    }

    /// How many replicas are in sync, and how many must be.
    fn in_sync(&self) -> Option<(usize, usize)> {
        let view = self.context().view();
        let (topic, partition) = view.image.find(&self.key.topic, self.key.partition)?;
        Some((
            partition.isr.len(),
            leadership::min_insync(&view.image, topic, partition),
        ))
    }

    /// Appends records of the state machine, in the transaction of a `producer` if there is one.
    /// The caller holds `turn`.
    pub(super) async fn append(
        &self,
        producer: Option<Producer>,
        records: Vec<Record>,
    ) -> Result<InFlight, BrokerError> {
        let timestamp = self.context().monotonic_ms();
        let record = |(key, value)| NewRecord {
            key: Some(key),
            value,
            timestamp,
        };
        let records: Vec<NewRecord> = records.into_iter().map(record).collect();
        self.append_if(producer, &records, || true).await
    }

    /// Appends records once there is room in the queue, if `is_allowed` returns true at that
    /// moment. Fails at once if too few replicas are in sync.
    async fn append_if(
        &self,
        producer: Option<Producer>,
        records: &[NewRecord],
        is_allowed: impl FnOnce() -> bool,
    ) -> Result<InFlight, BrokerError> {
        let min_insync = self.begin_append()?;
        let payload = match producer {
            Some((id, epoch)) => kafka_batch::build_transactional(records, (id, epoch, 0)),
            None => kafka_batch::build(records, (-1, -1, -1)),
        };
        let (info, _) = kafka_batch::parse(&payload)?;
        let append = Append {
            key: self.key,
            epoch: self.epoch,
            batches: vec![(info, payload)],
            min_insync,
        };
        let check = || {
            (self.check_active().is_ok() && is_allowed())
                .then_some(())
                .ok_or(BrokerError::NotLeader)
        };
        let request = AppendRequest::batches(append, Origin::Coordinator).only_if(check);
        Ok(self.in_flight(request.submit(&self.replication).await?))
    }

    /// How many replicas must be in sync for an append, if one may be tried now.
    pub(super) fn begin_append(&self) -> Result<usize, BrokerError> {
        assert_eq!(self.turn.free(), 0, "{} is appended to without the turn", self.key);
        if self.is_stuck() {
            return Err(BrokerError::AcknowledgementTimeout);
        }
        let (_, min_insync) = self.in_sync().ok_or(BrokerError::NotLeader)?;
        Ok(min_insync)
    }

    pub(super) fn in_flight(&self, appended: Appended) -> InFlight {
        let since = self.context().host.uptime();
        InFlight { appended, since }
    }

    /// Waits until records are durable on the in-sync replicas. The wait has a timeout, since
    /// without a metadata quorum a dead replica stays in the ISR.
    ///
    /// # Errors
    /// The leadership ends, too few replicas are in sync, or the wait times out. After
    /// [`BrokerError::AcknowledgementTimeout`] the records may still be committed, and the log
    /// accepts no more until then.
    pub(super) async fn committed(&self, in_flight: &InFlight) -> Result<(), BrokerError> {
        let context = self.context();
        let until = in_flight.since + context.settings().replica_lag_time_max + ISR_CHANGE;
        let patience = until.saturating_sub(context.host.uptime());
        let committed = in_flight.appended.committed_within(&context.host, patience).await;
        if let Err(BrokerError::AcknowledgementTimeout) = committed {
            self.stuck_at.set(Some(in_flight.appended.end_offset));
        }
        committed
    }

    /// Whether records that timed out are still uncommitted.
    fn is_stuck(&self) -> bool {
        let high_watermark = || Some(self.context().engine.partition(&self.key)?.status().high_watermark);
        (self.stuck_at.get()).is_some_and(|end| high_watermark().is_some_and(|reached| reached < end))
    }
}

#[cfg(test)]
mod tests {
    use millrace_engine::StorageError;

    use super::*;

    #[test]
    fn clients_commit_again_what_the_log_did_not_take() {
        let (in_sync, min_insync) = (1, 2);
        for (error, told) in [
            (BrokerError::NotLeader, Unavailable::NotCoordinator),
            (
                AppendError::DiskFull { reason: String::new() }.into(),
                Unavailable::NotCoordinator,
            ),
            (
                StorageError::Offline { cause: String::new() }.into(),
                Unavailable::NotCoordinator,
            ),
            (
                BrokerError::NotEnoughReplicas { in_sync, min_insync },
                Unavailable::Loading,
            ),
            (BrokerError::AcknowledgementTimeout, Unavailable::Loading),
        ] {
            assert_eq!(unavailable(&error), told, "{error}");
        }
    }
}
