//! Appends, and what their acknowledgement waits for.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_engine::{
    AppendError, LeaderEpoch, Offset, PartitionKey,
    host::Host,
    kafka_batch::{BatchInfo, Marker},
    shard,
    sync::concurrently,
};

use crate::{
    error::BrokerError,
    replication::{Replication, services::Platform, slot::Slot},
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
pub trait Client {
    /// Its user, for whom its idempotent producers count.
    fn user(&self) -> Option<&str>;
    /// Notes that one of its appends is held back, until the result is dropped.
    fn hold_back(&self) -> impl Sized;
}

/// The broker itself, or a client of which nothing is known.
struct Nobody;

impl Client for Nobody {
    fn user(&self) -> Option<&str> {
        None
    }

    fn hold_back(&self) -> impl Sized {}
}

/// Who has numbered the batches of an append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    /// A client. A producer that the log does not know may begin with any sequence number.
    Client,
    /// A client under version 2 of the transaction protocol, which begins at 0 (KIP-890).
    StrictClient,
    /// A coordinator, whose batches have no sequence numbers.
    Coordinator,
}

/// Appends to a partition of this shard once there is room in its queue, if `check` allows it then.
///
/// # Errors
/// What `check` says, or why this node cannot append.
pub async fn append_if<P: Platform>(
    replication: &Replication<P>,
    append: Append,
    check: impl FnOnce() -> Result<(), BrokerError>,
) -> Result<Appended, BrokerError> {
    append_as(replication, (&Nobody, Origin::Client), append, check).await
}

/// As [`append_if`], for a coordinator's batches, which may be part of a producer's transaction.
///
/// # Errors
/// What `check` says, or why this node cannot append.
pub async fn append_own<P: Platform>(
    replication: &Replication<P>,
    append: Append,
    check: impl FnOnce() -> Result<(), BrokerError>,
) -> Result<Appended, BrokerError> {
    append_as(replication, (&Nobody, Origin::Coordinator), append, check).await
}

/// As [`append_if`], for any client and origin.
///
/// # Errors
/// What `check` says, or why this node cannot append.
pub async fn append_as<P: Platform>(
    replication: &Replication<P>,
    (client, origin): (&impl Client, Origin),
    append: Append,
    check: impl FnOnce() -> Result<(), BrokerError>,
) -> Result<Appended, BrokerError> {
    let Append {
        key,
        epoch,
        batches,
        min_insync,
    } = append;
    let engine = &replication.context.engine;
    let bytes = batches.iter().map(|(_, b)| b.len()).sum();
    let permit = engine.admit_to(&key, bytes, || client.hold_back()).await;
    as_leader(replication, (key, epoch), min_insync, check, |slot, now| {
        if origin == Origin::Coordinator {
            return Ok(engine.append_own(key, epoch, batches, permit)?);
        }
        slot.check_sequence(now, &batches)?;
        if origin == Origin::StrictClient {
            slot.check_first_sequence(&batches)?;
        }
        Ok(engine.append_for(client.user(), key, epoch, batches, permit)?)
    })
}

/// Appends a transaction's marker to a partition of this shard once there is room in its queue.
///
/// # Errors
/// The marker is out of date, or this node cannot append.
pub async fn append_marker<P: Platform>(
    replication: &Replication<P>,
    key: PartitionKey,
    epoch: LeaderEpoch,
    marker: Marker,
    min_insync: usize,
) -> Result<Appended, BrokerError> {
    let engine = &replication.context.engine;
    let permit = engine.admit_to(&key, MARKER_BYTES, || ()).await;
    let write = |_: &Slot, _| Ok(engine.append_marker(key, epoch, marker, permit)?);
    as_leader(replication, (key, epoch), min_insync, || Ok(()), write)
}

/// Calls `write` with the slot and the time, if this node leads with enough replicas in sync and
/// `check` allows it.
fn as_leader<P: Platform>(
    replication: &Replication<P>,
    (key, epoch): (PartitionKey, LeaderEpoch),
    min_insync: usize,
    check: impl FnOnce() -> Result<(), BrokerError>,
    write: impl FnOnce(&Slot, i64) -> Result<shard::Appended, BrokerError>,
) -> Result<Appended, BrokerError> {
    let slot = replication.slot(&key).ok_or(BrokerError::NotLeader)?;
    slot.check_leads(epoch)?;
    // Otherwise the in-sync replicas confirm that this node still leads.
    if min_insync == 0 || !slot.has_others_in_sync() {
        slot.check_not_deposed(replication)?;
    }
    check()?;
    let now = replication.context.monotonic_ms();
    slot.check_in_sync(now, min_insync)?;
    let done = write(&slot, now).inspect_err(|error| {
        if let BrokerError::Append(
            AppendError::DiskFull { .. } | AppendError::Storage(_) | AppendError::TooManyTransactions { .. },
        ) = error
        {
            slot.refused(now);
        }
    });
    // A leader that was deposed may just lack the marker, and this error is final for producers.
    if let Err(BrokerError::Append(AppendError::TransactionOpen { .. })) = done {
        slot.check_not_deposed(replication)?;
    }
    let done = done?;
    Ok(Appended {
        has_followers: slot.has_followers(),
        slot,
        epoch,
        min_insync,
        base_offset: done.base_offset,
        end_offset: done.end_offset,
        log_start: done.log_start,
        duplicate: done.duplicate,
    })
}

/// Appends to partitions of this shard in order, calls `appended` when all batches are in their logs
/// or refused, and waits until they are acknowledged as `wait` asks.
pub async fn append<P: Platform>(
    replication: &Replication<P>,
    appends: Vec<Append>,
    wait: Wait,
    appended: impl FnOnce(),
) -> Vec<Result<Acked, BrokerError>> {
    append_for(replication, &Nobody, appends, wait, appended).await
}

/// As [`append`], for a client.
pub async fn append_for<P: Platform>(
    replication: &Replication<P>,
    client: &impl Client,
    appends: Vec<Append>,
    wait: Wait,
    appended: impl FnOnce(),
) -> Vec<Result<Acked, BrokerError>> {
    let one = |append| append_as(replication, (client, Origin::Client), append, || Ok(()));
    append_each(replication, appends, wait, appended, one).await
}

/// As [`append`], where `one` appends to a partition.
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
    let results = match <[Append; 1]>::try_from(appends) {
        Ok([append]) => vec![append_one(append).await],
        Err(appends) => concurrently(appends.len(), appends.into_iter().map(append_one)).await,
    };
    appended();
    let began = replication.context.host.uptime();
    let mut acked = Vec::with_capacity(results.len());
    for result in results {
        let wait = match wait {
            Wait::InSync(patience) => Wait::InSync(patience.saturating_sub(replication.context.host.uptime() - began)),
            other => other,
        };
        acked.push(match result {
            Err(error) => Err(error),
            Ok(appended) => acknowledge(&replication.context, &appended, wait)
                .await
                .map(|()| Acked {
                    base_offset: appended.base_offset,
                    log_start: appended.log_start,
                    duplicate: appended.duplicate,
                }),
        });
    }
    acked
}

async fn acknowledge(context: &Context<impl Host>, appended: &Appended, wait: Wait) -> Result<(), BrokerError> {
    match wait {
        Wait::No => Ok(()),
        Wait::InSync(patience) if appended.has_followers => appended.committed_within(&context.host, patience).await,
        Wait::Durable | Wait::InSync(_) => Ok(appended.slot.partition.wait_durable(appended.end_offset).await?),
    }
}
