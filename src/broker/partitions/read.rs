//! Reads of records.

use std::{ops::ControlFlow, rc::Rc, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_lite::future;
use millrace_cluster::metadata::{NodeId, tier::Catalog};
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey, ReadError,
    host::Host,
    log::{Aborted, LogState},
    shard::Served,
};

use super::sharing::{Shares, Sharing};
use crate::{
    error::BrokerError,
    replication::{Replication, services::Platform, slot::Slot},
    tiering::reads::reader::{Pass, StoreReader},
};

/// Smallest part of a response for which records are read from disk, unless the client asked for
/// less.
const DISK_READ_MIN: usize = 64 << 10;
/// Pause before a read asks again for a download that was refused.
const REFUSED_PAUSE: Duration = Duration::from_millis(50);

/// Which records a consumer may see.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    /// Those below the high watermark.
    Uncommitted,
    /// Those below the last stable offset. The consumer skips aborted transactions itself.
    Committed,
}

impl Isolation {
    /// The `isolation_level` of a request. An unknown level gets the stricter one.
    #[must_use]
    pub(crate) fn of_level(level: i8) -> Self {
        if level == 0 { Self::Uncommitted } else { Self::Committed }
    }

    /// The offset after the last record that may be seen.
    pub(crate) fn limit(self, log: &LogState) -> Offset {
        match self {
            Self::Uncommitted => log.high_watermark(),
            Self::Committed => log.last_stable_offset(),
        }
    }
}

/// A read of one partition.
#[derive(Clone, Debug)]
pub struct Read {
    /// The partition.
    pub key: PartitionKey,
    /// Leader epoch of the request's metadata.
    pub epoch: LeaderEpoch,
    /// The client may read from followers (Fetch 11 and above).
    pub followers: bool,
    /// Rack of the client, if replicas are selected by rack.
    pub rack: Option<Arc<str>>,
    /// First offset to read.
    pub offset: Offset,
    /// Most bytes.
    pub max_bytes: usize,
    /// Leader epoch of the last record that the client has, if it says so.
    pub last_fetched_epoch: LeaderEpoch,
}

/// What a partition has after the records that it returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum More {
    /// Nothing, or nothing to read here.
    None,
    /// More records, which the limit of the whole response left out.
    BesideOthers,
    /// More records, which the limit for this partition left out.
    BeyondItsOwn,
}

impl More {
    fn of(has_more: bool, read: &Read, max_bytes: usize) -> Self {
        match has_more {
            false => Self::None,
            true if max_bytes < read.max_bytes => Self::BesideOthers,
            true => Self::BeyondItsOwn,
        }
    }
}

/// Result of a read.
#[derive(Debug)]
pub struct Given<B = Bytes> {
    /// Whole batches.
    pub bytes: B,
    /// What follows these batches.
    pub more: More,
    /// High watermark.
    pub high_watermark: Offset,
    /// Last stable offset.
    pub last_stable: Offset,
    /// Under [`Isolation::Committed`], the aborted transactions that overlap these batches, by first
    /// offset.
    pub aborted: Vec<Aborted>,
    /// Log start offset.
    pub log_start: Offset,
    /// Replica that the client should read from instead (KIP-392).
    pub preferred: Option<NodeId>,
    /// Latest epoch of the client's log that the leader has, and its end offset, if the logs
    /// diverge (KIP-595).
    pub diverging: Option<(LeaderEpoch, Offset)>,
}

impl Given<Served> {
    /// No records, and the offsets that a partition has now.
    fn nothing(slot: &Slot) -> Self {
        slot.partition.with_state(|log| Self {
            bytes: Served::default(),
            more: More::None,
            high_watermark: log.high_watermark(),
            last_stable: log.last_stable_offset(),
            aborted: Vec::new(),
            log_start: slot.log_start(),
            preferred: None,
            diverging: None,
        })
    }

    /// As [`Given::memory`].
    pub(crate) fn size(&self) -> usize {
        self.bytes.len() + size_of_val(&self.aborted[..])
    }

    /// The result with its batches in one buffer.
    pub(crate) fn joined(self) -> Given {
        self.map(Bytes::from)
    }

    /// The result with only the first piece of its batches, and the other pieces.
    pub(crate) fn split(self) -> (Given, Vec<Bytes>) {
        let mut others = Vec::new();
        let given = self.map(|served| {
            let first;
            (first, others) = served.into_pieces();
            first
        });
        (given, others)
    }

    fn map(self, convert: impl FnOnce(Served) -> Bytes) -> Given {
        Given {
            bytes: convert(self.bytes),
            more: self.more,
            high_watermark: self.high_watermark,
            last_stable: self.last_stable,
            aborted: self.aborted,
            log_start: self.log_start,
            preferred: self.preferred,
            diverging: self.diverging,
        }
    }
}

/// Reads partitions of this shard in order, at most `room` bytes together. With `at_least_one` the
/// first batch is returned even if it is larger. Lists of aborted transactions use up `room`, too.
/// Downloads count against the share of the object store that `reader` has.
pub(crate) async fn read<P: Platform>(
    replication: &Rc<Replication<P>>,
    reader: &StoreReader,
    reads: &[Read],
    isolation: Isolation,
    sharing: Sharing,
    mut room: usize,
    mut at_least_one: bool,
) -> Vec<Result<Given<Served>, BrokerError>> {
    let (mut given, mut pass) = (Vec::with_capacity(reads.len()), Pass::new(reader, room));
    let readable = |read: &Read| {
        let behind = (replication.slot(&read.key)).map(|slot| slot.partition.bytes_behind(read.offset));
        read.max_bytes.min(behind.unwrap_or_default().readable as usize)
    };
    let mut shares = match sharing {
        Sharing::Even if reads.len() > 1 => Shares::even(room, reads, readable),
        Sharing::Even | Sharing::InOrder => Shares::default(),
    };
    for read in reads {
        let most = room.min(read.max_bytes);
        let share = shares.next(room).min(most);
        let mut result = read_one(replication, read, isolation, share, at_least_one, &mut pass).await;
        // The next batch may be larger than a share.
        if share < most
            && result
                .as_ref()
                .is_ok_and(|g| g.bytes.is_empty() && g.more == More::BesideOthers)
        {
            result = read_one(replication, read, isolation, most, at_least_one, &mut pass).await;
        }
        if let Ok(g) = &result {
            room = room.saturating_sub(g.size());
            at_least_one &= g.bytes.is_empty();
        }
        given.push(result);
    }
    given
}

/// Reads one partition, at most `max_bytes` unless `at_least_one`.
async fn read_one<P: Platform>(
    replication: &Rc<Replication<P>>,
    read: &Read,
    isolation: Isolation,
    max_bytes: usize,
    at_least_one: bool,
    pass: &mut Pass<'_>,
) -> Result<Given<Served>, BrokerError> {
    let slot = replication.slot(&read.key).ok_or(BrokerError::NotLeader)?;
    let partition = Rc::clone(&slot.partition);
    slot.check_readable(read.epoch, read.followers)?;
    slot.check_not_deposed(replication)?;
    let leads = slot.check_leads(read.epoch).is_ok();
    if read.last_fetched_epoch > LeaderEpoch::NONE {
        let (epoch, end) = slot.common_end(read.last_fetched_epoch);
        if epoch < read.last_fetched_epoch || end < read.offset {
            // Only the leader can tell that the logs diverge: a follower may lack records that it
            // has not received yet.
            if !leads {
                return Err(BrokerError::NotReplicated);
            }
            return Ok(Given {
                diverging: Some((epoch, end)),
                ..Given::nothing(&slot)
            });
        }
    }
    // Only the leader says that a position does not exist: followers send the consumer back to it.
    if let Some(closer) = read
        .rack
        .as_deref()
        .and_then(|rack| slot.preferred_read_replica(replication, rack, read.offset))
    {
        return Ok(Given {
            preferred: Some(closer),
            ..Given::nothing(&slot)
        });
    }
    let mut offset = read.offset;
    if let Some(catalog) = slot.catalog() {
        let (log_start, status) = (slot.log_start(), partition.status());
        if offset < log_start {
            // A follower's catalog may be older than its log.
            let log_end = status.log_end;
            let error = ReadError::OffsetOutOfRange {
                offset,
                log_start,
                log_end,
            };
            return Err(if leads { error.into() } else { BrokerError::NotLeader });
        }
        if offset < status.log_start.min(catalog.end) {
            return read_uploaded(
                replication,
                (&slot, &catalog),
                read,
                isolation,
                max_bytes,
                at_least_one,
                pass,
            );
        }
        if offset < status.log_start && !leads {
            return Err(BrokerError::NotLeader);
        }
        // Records between the two tiers were deleted before their upload.
        offset = offset.max(status.log_start);
    }
    let hidden = partition.with_state(|log| isolation.limit(log)..=log.high_watermark());
    if hidden.contains(&offset) && !partition.is_removed() {
        // Most partitions of a fetch that waits have no news.
        return Ok(Given::nothing(&slot));
    }
    // For the last bytes of a response the disk is not read.
    let is_rest = !at_least_one && max_bytes < read.max_bytes.min(DISK_READ_MIN);
    let most = if is_rest && !partition.is_in_memory(offset) {
        0
    } else {
        max_bytes
    };
    let engine = &replication.context.engine;
    let result = (engine.serve(
        read.key,
        offset,
        (most, at_least_one),
        isolation == Isolation::Committed,
    ))
    .await;
    let (bytes, next_offset, mut aborted) = match result {
        // The leader has more, and this replica will have it soon.
        Err(ReadError::OffsetOutOfRange { offset, log_end, .. }) if offset > log_end && !leads => {
            return Err(BrokerError::NotReplicated);
        }
        // The records have left the disk during the read. The next read finds them in the store.
        Err(ReadError::OffsetOutOfRange { log_start, .. }) if (slot.log_start()..log_start).contains(&offset) => {
            return Ok(Given::nothing(&slot));
        }
        // They may be in the store, by a catalog that this follower has yet to get.
        Err(ReadError::OffsetOutOfRange { .. }) if !leads && replication.remote.store().is_ok() => {
            return Err(BrokerError::NotLeader);
        }
        other => other?,
    };
    // Some clients rely on this order.
    aborted.sort_unstable_by_key(|a| a.first_offset);
    let has_more = next_offset < partition.with_state(|log| isolation.limit(log));
    let more = More::of(has_more, read, max_bytes);
    Ok(Given {
        bytes,
        more,
        aborted,
        ..Given::nothing(&slot)
    })
}

/// Reads records that are only in the object store. The result is empty until their download has ended.
fn read_uploaded<P: Platform>(
    replication: &Replication<P>,
    (slot, catalog): (&Slot, &Arc<Catalog>),
    read: &Read,
    isolation: Isolation,
    max_bytes: usize,
    at_least_one: bool,
    pass: &mut Pass<'_>,
) -> Result<Given<Served>, BrokerError> {
    let more = More::of(true, read, max_bytes);
    let mut given = Given::nothing(slot);
    if max_bytes == 0 && !at_least_one {
        return Ok(Given { more, ..given });
    }
    let offsets = read.offset..slot.partition.status().log_start;
    let of = (&slot.partition, catalog);
    if let Some(found) = replication.remote.read(of, offsets, max_bytes, at_least_one, pass)? {
        (given.bytes, given.more) = (found.bytes.into(), more);
        if isolation == Isolation::Committed {
            given.aborted = found.aborted;
            given.aborted.sort_unstable_by_key(|a| a.first_offset);
        }
    }
    Ok(given)
}

/// Whether only the object store has the records at an offset.
fn is_uploaded(slot: &Slot, offset: Offset) -> bool {
    offset < slot.partition.status().log_start && slot.catalog().is_some_and(|catalog| offset < catalog.end)
}

/// Whether a read at an offset returns nothing until a download has ended.
pub(crate) fn is_missing<P: Platform>(replication: &Replication<P>, slot: &Slot, offset: Offset) -> bool {
    is_uploaded(slot, offset) && offset >= slot.log_start() && replication.remote.is_missing(slot.key, offset)
}

/// Reads at least one batch, for a reader that cannot wait for records as a fetch does. It waits
/// for a download from the object store, for at most `patience`, and then returns no records.
/// Downloads count against the share of the object store that `reader` has.
pub(crate) async fn read_waiting<P: Platform>(
    replication: &Rc<Replication<P>>,
    reader: &StoreReader,
    read: &Read,
    isolation: Isolation,
    patience: Duration,
) -> Result<Given, BrokerError> {
    let (context, began) = (&replication.context, replication.context.host.uptime());
    loop {
        let given = read_one(
            replication,
            read,
            isolation,
            read.max_bytes,
            true,
            &mut Pass::new(reader, 0),
        )
        .await?
        .joined();
        let is_missed = given.bytes.is_empty() && given.diverging.is_none() && given.preferred.is_none();
        let Some(slot) = is_missed
            .then(|| {
                replication
                    .slot(&read.key)
                    .filter(|slot| is_uploaded(slot, read.offset))
            })
            .flatten()
        else {
            return Ok(given);
        };
        let left = patience.saturating_sub(context.host.uptime() - began);
        if left.is_zero() {
            return Ok(given);
        }
        if !replication.remote.is_downloading(read.key, read.offset) {
            // The shard has too many downloads, and has started none for this read.
            context.sleep(left.min(REFUSED_PAUSE)).await;
            continue;
        }
        replication.remote.note_waiting(reader);
        let has_ended = || match replication.remote.is_downloading(read.key, read.offset) {
            true => ControlFlow::Continue(u64::MAX),
            false => ControlFlow::Break(()),
        };
        future::or(slot.partition.waits.readable_bytes.wait(has_ended), context.sleep(left)).await;
    }
}
