//! Where a group begins in a partition that it has never used: `share.auto.offset.reset`. A group with a
//! delay skips no record that is not due yet.

use bytes::Bytes;
use millrace_cluster::group::settings::OffsetReset;
use millrace_engine::{BatchError, Offset, host::Host, kafka_batch::BatchInfo, shard::RecordTimes};
use millrace_net::kafka::compression::Unpacker;

use super::{SharePartitions, instance::Instance};
use crate::{
    error::BrokerError,
    partitions::{self, Isolation, Lookup},
    replication::services::Platform,
    shard::{
        context::Context,
        decompression::{self, BatchLimits, Holds},
    },
};

/// `first_end` keeps the partition's end from one attempt to the next, so that records which arrive
/// meanwhile are not skipped.
pub(super) async fn find<P: Platform>(
    shares: &SharePartitions<P>,
    of: &Instance<P>,
    first_end: &mut Option<Offset>,
) -> Result<Offset, BrokerError> {
    let (replication, context) = (&shares.replication, &shares.replication.context);
    of.slot.wait_end_known(of.epoch).await?;
    let times = Decompressed(context);
    let look_up = async |lookup| {
        let looked = partitions::lookup(
            replication,
            of.slot.key,
            of.epoch,
            lookup,
            Isolation::Uncommitted,
            &times,
        )
        .await;
        looked.map(|looked| looked.offset)
    };
    let latest = *first_end.get_or_insert(look_up(Lookup::Latest).await?);
    // Another node may have just confirmed a change of the setting.
    shares.store.catch_up().await?;
    let settings = context.group_settings(&of.group);
    let delay_ms = settings.waits.delay_ms;
    let age_max_ms = match settings.share.auto_offset_reset {
        OffsetReset::Latest if delay_ms == 0 => return Ok(latest),
        OffsetReset::Latest => delay_ms,
        OffsetReset::Earliest => return look_up(Lookup::Earliest).await,
        OffsetReset::ByDuration { ms } => ms.max(delay_ms),
    };
    let _turn = shares.time_lookup.acquire(1).await;
    let mut from_ms = context.wall_ms().saturating_sub(age_max_ms);
    if delay_ms > 0 {
        // A step of the clock makes no job due.
        from_ms = from_ms.min(context.engine.expiry_time_ms(delay_ms) - delay_ms);
    }
    let found = look_up(Lookup::Time(from_ms.max(0))).await?;
    // All records may be older, and the record that is found may have arrived after the first fetch.
    Ok(if found < Offset(0) { latest } else { found.min(latest) })
}

/// Decompresses a batch in the node's memory for that, in pieces that are not kept.
struct Decompressed<'a, H: Host>(&'a Context<H>);

impl<H: Host> RecordTimes for Decompressed<'_, H> {
    async fn each(
        &self,
        info: &BatchInfo,
        packed: Bytes,
        visit: &mut dyn FnMut(i32, i64) -> bool,
    ) -> Result<(), BatchError> {
        let need = BatchLimits::of(self.0).need(info.compression(), &packed, Holds::Nothing);
        let _memory = self.0.shared.pools.decompression.reserve(need).await;
        decompression::record_times(self.0, &mut Unpacker::default(), info, &packed, visit).await
    }
}
