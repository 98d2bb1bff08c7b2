//! Verifies the metadata log on the first shard, and triggers a rewrite if it is damaged.
//!
//! The node's member of the quorum has the whole log in memory, including its own vote, which no
//! other node could restore. The log is read only at a start, so no reader would find the damage in
//! time.

use std::{rc::Rc, time::Duration};

use millrace_engine::{Offset, host::Host, scrub::ScrubError, shard::Partition, sync::WaitList};

use super::count;
use crate::{
    node::{Node, services::NodePlatform},
    replication::after,
    shard::{context::Context, topics::METADATA_KEY},
};

/// Longest time between two verifications. The log is small, and a pass over all replicas can take
/// days.
const INTERVAL_MAX: Duration = Duration::from_secs(600);
/// Pause after each read of 64 KiB, which gives about the scrubber's default rate.
const READ_PAUSE: Duration = Duration::from_millis(8);
/// Time for a rewrite, after which it is requested again.
const REWRITE_PATIENCE: Duration = Duration::from_secs(10);
/// Time between two checks whether the rewrite is done.
const POLL: Duration = Duration::from_millis(50);

/// Runs until the broker stops. `views` is woken at each new view, which may bring new settings.
pub(super) async fn run(node: &Node<impl NodePlatform>, views: &WaitList) {
    let context = &node.context;
    let Some(log) = context.engine.partition(&METADATA_KEY) else {
        return;
    };
    let mut verified = context.host.uptime();
    while !context.is_stopping() {
        let settings = context.settings();
        let interval = settings.log_scrubber_interval.min(INTERVAL_MAX);
        let left = match settings.log_scrubber_io_max_bytes_per_second.0 {
            0 => INTERVAL_MAX,
            _ => interval.saturating_sub(context.host.uptime() - verified),
        };
        if !left.is_zero() {
            after(context, left, views, || !Rc::ptr_eq(&settings, &context.settings())).await;
            continue;
        }
        match verify(context, &log).await {
            // `Interrupted` means that a snapshot has replaced the segment.
            Ok(()) | Err(ScrubError::Interrupted) => {}
            Err(error) => tracing::warn!(%error, "cannot verify the metadata log; trying again later"),
        }
        verified = context.host.uptime();
        repair(node, &log).await;
    }
}

async fn verify(context: &Context<impl Host>, log: &Partition) -> Result<(), ScrubError> {
    let pace = async |_| {
        context.sleep(READ_PAUSE).await;
        !context.is_stopping()
    };
    let (mut offset, log_end) = (Offset(0), log.status().log_end);
    while offset < log_end
        && let Some(verified) = context.engine.verify(log, offset, &pace).await?
    {
        offset = verified.until;
    }
    Ok(())
}

/// Returns when the log has no damaged segment, or the broker stops.
async fn repair(node: &Node<impl NodePlatform>, log: &Partition) {
    let (context, damage) = (&node.context, log.damage());
    let Some(first) = damage.first() else { return };
    tracing::error!(
        node = %context.shared.node_id, error = first.reason,
        "the metadata log is damaged; check the disk. It is rewritten from memory as soon as the disk has room: do \
         not restart this node before that is logged"
    );
    let mut next_request = context.host.uptime();
    while log.is_damaged() {
        if context.is_stopping() {
            return;
        }
        // A failed write would end the member, which has the only sound copy on this node.
        if context.host.uptime() >= next_request && !context.engine.is_disk_full() {
            next_request = context.host.uptime() + REWRITE_PATIENCE;
            node.coordinator().controller.quorum.rewrite_log();
        }
        context.sleep(POLL).await;
    }
    count(context, |stats| stats.repaired_segments += damage.len() as u64);
    tracing::info!("the damaged metadata log was rewritten");
}
