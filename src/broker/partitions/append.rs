//! Appends by a leader, and what their acknowledgement waits for.
//!
//! Every append is an [`AppendRequest`]. [`append_each`] runs those of one Produce request
//! together, and waits for their acknowledgements.
//!
//! Invariant: a topic's [`WriteGuard`] is checked in the same step as the append. So once a shard has
//! installed a guard, no record of a client gets into that topic's logs there.

use std::{ops::Range, rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_cluster::metadata::mirror::WriteGuard;
use millrace_engine::{
    AppendError, LeaderEpoch, Offset, PartitionKey,
    host::Host,
    kafka_batch::{BatchInfo, Marker, Outcome},
    shard::{self, FetchedBatch, Sender},
    sync::concurrently,
};

use super::retries;
use crate::{
    error::BrokerError,
    replication::{
        Replication, backpressure, handover,
        services::Platform,
        slot::Slot,
        stall::{self, WriteEnd},
    },
    shard::context::Context,
};

/// Bytes of a marker's batch: the header, and one record with a key of 4 and a value of 6 bytes.
const MARKER_BYTES: usize = 78;

/// Batches to append to one partition.
#[derive(Debug)]
pub struct Append {
    /// The partition.
    pub key: PartitionKey,
    /// Leader epoch of the request's metadata.
    pub epoch: LeaderEpoch,
    /// Checked batches.
    pub batches: Vec<(BatchInfo, Bytes)>,
    /// Replicas that must be in sync for `acks=all`.
    pub min_insync: usize,
}

/// When an append is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wait {
    /// At once (`acks=0`).
    No,
    /// When it is durable here (`acks=1`).
    Durable,
    /// When it is durable on every in-sync replica (`acks=all`), or an error after this time.
    InSync(Duration),
}

/// An acknowledged append.
#[derive(Clone, Copy, Debug)]
pub struct Acked {
    /// First offset.
    pub base_offset: Offset,
    /// Log start offset.
    pub log_start: Offset,
    /// The log had the batches already: an idempotent producer's retry.
    pub duplicate: bool,
}

/// An append that is not acknowledged yet.
pub struct Appended {
    slot: Rc<Slot>,
    epoch: LeaderEpoch,
    min_insync: usize,
    /// Whether the partition had followers when it was appended. Later this replica may be one of
    /// them.
    has_followers: bool,
    /// The leader is about to change, so even `acks=1` waits until the append is committed.
    precedes_handover: bool,
    /// First offset.
    pub base_offset: Offset,
    /// Offset after the last record.
    pub end_offset: Offset,
    /// Log start offset.
    pub log_start: Offset,
    duplicate: bool,
}

impl Appended {
    /// Waits until every in-sync replica has it, of which there must be `min.insync.replicas`.
    ///
    /// # Errors
    /// This node does not lead any more, its log has failed, or too few replicas are in sync.
    pub async fn committed(&self) -> Result<(), BrokerError> {
        let (epoch, end) = (self.epoch, self.end_offset);
        self.slot.wait_acknowledged(epoch, end, self.min_insync).await
    }

    /// As [`committed`](Self::committed), for at most `patience`.
    ///
    /// # Errors
    /// Also [`BrokerError::AcknowledgementTimeout`].
    pub async fn committed_within(&self, host: &impl Host, patience: Duration) -> Result<(), BrokerError> {
        let late = async {
            host.sleep(patience).await;
            Err(BrokerError::AcknowledgementTimeout)
        };
        futures_lite::future::or(self.committed(), late).await
    }
}

/// The client whose batches are appended.
pub trait AppendingClient {
    /// The client's user, against whose share its idempotent producers count.
    fn user(&self) -> Option<&str>;
    /// Notes that one of its appends is held back, until the result is dropped.
    fn hold_back(&self) -> impl Sized;
    /// How long an append may wait for followers to have room. By default there is no limit.
    fn patience(&self) -> Option<Duration> {
        None
    }
    /// Whether it waits for the leader alone (`acks=1`).
    fn has_acks_one(&self) -> bool {
        false
    }
    /// Whether it may be one that sends other records under the sequence numbers of a failed request.
    fn may_reuse_sequences(&self) -> bool {
        false
    }
}

/// The broker itself, or a client of which nothing is known.
pub struct Nobody;

impl AppendingClient for Nobody {
    fn user(&self) -> Option<&str> {
        None
    }

    fn hold_back(&self) -> impl Sized {}
}

/// The source of an append's batches, which decides how their sequence numbers are checked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    /// A client. A producer that the log does not know may begin with any sequence number, at its retry.
    Client,
    /// A client under version 2 of the transaction protocol, which begins at 0 (KIP-890).
    StrictClient,
    /// A coordinator, whose batches have no sequence numbers.
    Coordinator,
}

/// An append to a partition that this shard leads. It begins with [`batches`](Self::batches) or
/// [`marker`](Self::marker), takes options, and runs with [`submit`](Self::submit).
#[must_use]
pub struct AppendRequest<'a, C = Nobody, F = fn() -> Result<(), BrokerError>> {
    target: Target,
    content: Content,
    client: &'a C,
    check: F,
}

/// The partition of an append, and the leadership that it requires.
#[derive(Clone, Copy)]
struct Target {
    key: PartitionKey,
    epoch: LeaderEpoch,
    min_insync: usize,
}

enum Content {
    Batches(Vec<(BatchInfo, Bytes)>, Origin),
    Marker(Marker),
    /// The batches of a mirror's source, with the offsets that they cover.
    Mirrored(Range<Offset>, Vec<FetchedBatch>),
    /// The marker with which a failover ends a transaction of a mirror's source.
    MirrorAbort(Marker),
}

impl Content {
    /// Whether this is small, or ends what others wait for, and so does not wait for followers to have room.
    fn is_urgent(&self) -> bool {
        matches!(
            self,
            Self::Batches(_, Origin::Coordinator) | Self::Marker(_) | Self::MirrorAbort(_)
        )
    }

    /// A client's batch with sequence numbers. A request has one batch for each partition.
    fn numbered_batch(&self) -> Option<(BatchInfo, Bytes)> {
        match self {
            Self::Batches(batches, Origin::Client | Origin::StrictClient) => {
                batches.iter().find(|(info, _)| info.producer_id >= 0).cloned()
            }
            _ => None,
        }
    }

    /// Whether a topic's guard keeps this out of the log.
    fn is_stopped_by(&self, guard: WriteGuard, slot: &Slot) -> bool {
        match self {
            Self::Batches(..) => true,
            Self::Marker(marker) => guard != WriteGuard::Frozen || !has_transaction(slot, marker),
            Self::Mirrored(..) | Self::MirrorAbort(_) => guard != WriteGuard::Copy,
        }
    }
}

fn has_transaction(slot: &Slot, marker: &Marker) -> bool {
    (slot.partition).with_state(|log| log.transactions.open_of(marker.producer_id).is_some())
}

/// Whether a coordinator's marker has nothing to end in a guarded topic, whose log must not grow by
/// it. A transaction can name such a partition without having records in it.
pub(crate) fn is_marker_needless<P: Platform>(
    replication: &Replication<P>,
    key: PartitionKey,
    epoch: LeaderEpoch,
    marker: &Marker,
) -> Result<bool, BrokerError> {
    match replication.context.write_guard(&key.topic) {
        None => Ok(false),
        Some(WriteGuard::Frozen) => {
            let slot = replication.slot(&key).ok_or(BrokerError::NotLeader)?;
            slot.check_leads(epoch)?;
            slot.check_not_deposed(replication)?;
            // The marker of an earlier attempt counts only once it is committed.
            let status = slot.partition.status();
            // A former leader may alone have records of an aborted transaction, and no marker would follow them if
            // it led again. A producer commits only once its records are acknowledged.
            let may_come_back = marker.outcome == Outcome::Abort && !slot.is_end_final(epoch);
            Ok(status.high_watermark == status.log_end && !has_transaction(&slot, marker) && !may_come_back)
        }
        Some(_) => Ok(true),
    }
}

impl AppendRequest<'static> {
    /// An append of batches of records.
    pub fn batches(append: Append, origin: Origin) -> Self {
        let content = Content::Batches(append.batches, origin);
        Self::new(append.key, append.epoch, content, append.min_insync)
    }

    /// An append of a transaction's marker.
    pub fn marker(key: PartitionKey, epoch: LeaderEpoch, marker: Marker, min_insync: usize) -> Self {
        Self::new(key, epoch, Content::Marker(marker), min_insync)
    }

    /// An append of a source's batches to its copy, whose log must end at `offsets.start`.
    pub(crate) fn mirrored(
        key: PartitionKey,
        epoch: LeaderEpoch,
        offsets: Range<Offset>,
        batches: Vec<FetchedBatch>,
        min_insync: usize,
    ) -> Self {
        Self::new(key, epoch, Content::Mirrored(offsets, batches), min_insync)
    }

    /// An append to a copy of the marker that aborts a transaction of its source.
    pub(crate) fn mirror_abort(key: PartitionKey, epoch: LeaderEpoch, marker: Marker, min_insync: usize) -> Self {
        Self::new(key, epoch, Content::MirrorAbort(marker), min_insync)
    }

    fn new(key: PartitionKey, epoch: LeaderEpoch, content: Content, min_insync: usize) -> Self {
        Self {
            target: Target { key, epoch, min_insync },
            content,
            client: &Nobody,
            check: || Ok(()),
        }
    }
}

impl<'a, C: AppendingClient, F: FnOnce() -> Result<(), BrokerError>> AppendRequest<'a, C, F> {
    /// Names the client that sent the batches. By default it is unknown.
    pub(crate) fn client<D: AppendingClient>(self, client: &D) -> AppendRequest<'_, D, F> {
        AppendRequest {
            target: self.target,
            content: self.content,
            client,
            check: self.check,
        }
    }

    /// Makes the append depend on `check`, which runs after the wait for room in the queue. No
    /// other task runs between the check and the append.
    pub(crate) fn only_if<G: FnOnce() -> Result<(), BrokerError>>(self, check: G) -> AppendRequest<'a, C, G> {
        AppendRequest {
            target: self.target,
            content: self.content,
            client: self.client,
            check,
        }
    }

    /// Waits for room at the in-sync followers and in the shard's queue, and appends.
    ///
    /// # Errors
    /// This node does not lead the partition, too few replicas are in sync, the check of
    /// [`only_if`](Self::only_if) fails, the log refuses the batches or the marker, or it has other records under
    /// their sequence numbers.
    pub async fn submit<P: Platform>(self, replication: &Replication<P>) -> Result<Appended, BrokerError> {
        let (engine, client) = (&replication.context.engine, self.client);
        let bytes = match &self.content {
            Content::Batches(batches, _) => batches.iter().map(|(_, batch)| batch.len()).sum(),
            Content::Mirrored(_, batches) => batches.iter().map(|batch| batch.payload().len()).sum(),
            Content::Marker(_) | Content::MirrorAbort(_) => MARKER_BYTES,
        };
        let (Target { key, epoch, .. }, content) = (self.target, self.content);
        let reservation = match replication
            .slot(&key)
            .filter(|slot| slot.has_followers() && !content.is_urgent())
        {
            Some(slot) => Some(
                backpressure::reserve(replication, slot, bytes as u64, client.patience(), || {
                    client.hold_back()
                })
                .await?,
            ),
            None => None,
        };
        let admitted = async { Ok(engine.admit_to(&key, bytes, || client.hold_back()).await) };
        // It is polled only if the queue is full.
        let handed_over = async {
            match replication.slot(&key) {
                Some(slot) => Err(slot.wait_handed_over(&replication.context, epoch).await),
                None => std::future::pending().await,
            }
        };
        let permit = futures_lite::future::or(admitted, handed_over).await?;
        let guard = replication.context.write_guard(&key.topic);
        let numbered = content.numbered_batch();
        let appended = as_leader(
            replication,
            self.target,
            self.check,
            |slot, now, precedes_handover| match content {
                // The guard is newer than the request's metadata. The retry gets the error that explains it.
                _ if guard.is_some_and(|guard| content.is_stopped_by(guard, slot)) => Err(BrokerError::NotLeader),
                Content::Mirrored(..) | Content::MirrorAbort(_) if guard.is_none() => Err(BrokerError::NotLeader),
                // The producer retries until the topic is gone. Markers still end its transactions.
                Content::Batches(..) | Content::Mirrored(..) if replication.context.is_closed(&key.topic) => {
                    Err(BrokerError::NotLeader)
                }
                Content::Mirrored(offsets, batches) => {
                    Ok(engine.append_mirrored(key, epoch, offsets, batches, permit)?)
                }
                Content::Marker(marker) | Content::MirrorAbort(marker) => {
                    Ok(engine.append_marker(key, epoch, marker, permit)?)
                }
                Content::Batches(batches, Origin::Coordinator) => Ok(engine.append_own(key, epoch, batches, permit)?),
                Content::Batches(batches, origin) => {
                    slot.check_not_reused(&batches)?;
                    slot.check_sequence(now, &batches)?;
                    if origin == Origin::StrictClient {
                        slot.check_first_sequence(&batches)?;
                    }
                    let sender = Sender {
                        user: client.user(),
                        is_acked_alone: client.has_acks_one() && !precedes_handover,
                    };
                    Ok(engine.append(sender, key, epoch, batches, permit)?)
                }
            },
        )?;
        if let Some(reservation) = reservation.filter(|_| !appended.duplicate) {
            reservation.fill(appended.end_offset);
        }
        if let Some(batch) = numbered.filter(|_| appended.duplicate) {
            // In a box, so that the task of an append stays small.
            Box::pin(retries::check(
                replication,
                &appended.slot,
                epoch,
                appended.base_offset,
                batch,
                client.may_reuse_sequences(),
            ))
            .await?;
        }
        Ok(appended)
    }
}

/// Calls `write` with the slot, the time and [`Appended::precedes_handover`], if this node leads with enough replicas in
/// sync and `check` allows it.
fn as_leader<P: Platform>(
    replication: &Replication<P>,
    Target { key, epoch, min_insync }: Target,
    check: impl FnOnce() -> Result<(), BrokerError>,
    write: impl FnOnce(&Slot, i64, bool) -> Result<shard::Appended, BrokerError>,
) -> Result<Appended, BrokerError> {
    let slot = replication.slot(&key).ok_or(BrokerError::NotLeader)?;
    slot.check_leads(epoch)?;
    let now = replication.context.turn_ms();
    // Otherwise the in-sync replicas confirm that this node still leads.
    if min_insync == 0 || !slot.has_others_in_sync() || stall::is_stalled(&slot, epoch) {
        // The lease may be back for the producer's next batch, which must not overtake this one.
        slot.check_not_deposed(replication).inspect_err(|_| slot.refused(now))?;
    }
    check()?;
    slot.check_in_sync(now, min_insync)?;
    let precedes_handover = min_insync == 0 && handover::is_awaited(&replication.context, &slot);
    let done = write(&slot, now, precedes_handover).inspect_err(|error| {
        // These causes can pass before the producer's next batch. A guarded or closed topic can open again.
        if let BrokerError::NotLeader
        | BrokerError::Append(
            AppendError::DiskFull { .. }
            | AppendError::Storage(_)
            | AppendError::TooManyTransactions { .. }
            | AppendError::TooManyProducers { .. },
        ) = error
        {
            slot.refused(now);
        }
    });
    // A deposed leader may just lack the marker or the earlier batches, and these errors can end a producer.
    if let Err(BrokerError::Append(AppendError::TransactionOpen { .. } | AppendError::OutOfOrderSequence { .. })) = done
    {
        slot.check_not_deposed(replication)?;
    }
    let done = done?;
    if min_insync == 0 && !precedes_handover {
        slot.handover.note_unconfirmed(done.end_offset);
    }
    Ok(Appended {
        has_followers: slot.has_followers(),
        precedes_handover,
        log_start: slot.log_start(),
        slot,
        epoch,
        min_insync,
        base_offset: done.base_offset,
        end_offset: done.end_offset,
        duplicate: done.duplicate,
    })
}

/// Has `one` append to each partition in order, calls `appended` when all batches are in their logs
/// or refused, and waits until they are acknowledged as `wait` asks.
pub async fn append_each<P: Platform, F: Future<Output = Result<Appended, BrokerError>>>(
    replication: &Replication<P>,
    appends: Vec<Append>,
    wait: Wait,
    appended: impl FnOnce(),
    one: impl Fn(Append) -> F,
) -> Vec<Result<Acked, BrokerError>> {
    let append_one = |mut append: Append| {
        if !matches!(wait, Wait::InSync(_)) {
            append.min_insync = 0;
        }
        one(append)
    };
    // All take their places in the queue at once: the producer's next request, which may name the
    // partitions in another order, comes behind them.
    let mut acked = Vec::with_capacity(appends.len());
    let (only, several) = match <[Append; 1]>::try_from(appends) {
        Ok([append]) => (Some(append_one(append).await), Vec::new()),
        Err(appends) => (
            None,
            concurrently(appends.len(), appends.into_iter().map(append_one)).await,
        ),
    };
    appended();
    let began = replication.context.host.turn_uptime();
    for result in only.into_iter().chain(several) {
        acked.push(match result {
            Err(error) => Err(error),
            Ok(appended) => acknowledge(replication, &appended, wait, began).await.map(|()| Acked {
                base_offset: appended.base_offset,
                log_start: appended.log_start,
                duplicate: appended.duplicate,
            }),
        });
    }
    acked
}

/// The patience of `wait` counts from the uptime `began`, which all partitions of a request share.
async fn acknowledge<P: Platform>(
    replication: &Replication<P>,
    appended: &Appended,
    wait: Wait,
    began: Duration,
) -> Result<(), BrokerError> {
    let context = &replication.context;
    match wait {
        Wait::No => Ok(()),
        Wait::InSync(patience) if appended.has_followers => {
            let end = WriteEnd {
                epoch: appended.epoch,
                offset: appended.end_offset,
            };
            let given_up = async { Err(stall::give_up(replication, &appended.slot, end, began, patience).await) };
            futures_lite::future::or(appended.committed(), given_up).await
        }
        Wait::Durable if appended.has_followers => {
            let durable = async {
                appended.slot.partition.wait_durable(appended.end_offset).await?;
                if appended.precedes_handover {
                    // In a box, so that the task of an append stays small.
                    Box::pin(wait_before_handover(context, appended)).await?;
                }
                Ok(())
            };
            let handed_over = async { Err(appended.slot.wait_handed_over(context, appended.epoch).await) };
            futures_lite::future::or(durable, handed_over).await
        }
        Wait::Durable | Wait::InSync(_) => Ok(appended.slot.partition.wait_durable(appended.end_offset).await?),
    }
}

async fn wait_before_handover(context: &Context<impl Host>, appended: &Appended) -> Result<(), BrokerError> {
    let committed = handover::wait_committed(context, &appended.slot, appended.epoch, appended.end_offset);
    // By then a follower has left the ISR, unless the quorum is away.
    let late = async {
        context.sleep(2 * context.settings().replica_lag_time_max).await;
        Err(BrokerError::AcknowledgementTimeout)
    };
    futures_lite::future::or(committed, late).await
}
