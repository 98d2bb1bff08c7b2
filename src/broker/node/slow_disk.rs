//! Watches this node's disk, and hands the node's partitions over while the disk is slow.
//!
//! Invariant: nothing here waits for that disk. The other voters commit the changes, and this node applies
//! them before its own log has them.

use std::{rc::Rc, time::Duration};

use millrace_cluster::{controller::slow_disks, metadata::Image};
use millrace_engine::host::Host;
use millrace_load::{Watch, WatchLimits};

use super::{
    services::{NodePlatform, Surroundings},
    state::Node,
};
use crate::error::MetadataError;

const INTERVAL: Duration = Duration::from_millis(WatchLimits::disk(0).look_ms.unsigned_abs());
/// The wait between a report and the handover, as a multiple of the time that the report took. A slow commit
/// means that other disks are slow too, and their reports must arrive first.
const REPORT_TIMES: u32 = 4;

/// Starts the watch of a shard's disk, and on the first shard the handover. A single node has neither.
pub(crate) fn start<P: NodePlatform>(node: &Rc<Node<P>>) {
    if !node.peers.members().is_cluster() {
        return;
    }
    let (host, n) = (&node.context.host, Rc::clone(node));
    host.spawn(async move { watch(&n).await });
    if node.is_coordinator() {
        let (excusing, reporting) = (Rc::clone(node), Rc::clone(node));
        host.spawn(async move { stay_in_quorum(&excusing).await });
        host.spawn(async move { run(&reporting).await });
    }
}

async fn watch<P: NodePlatform>(node: &Node<P>) {
    let (context, shard) = (&node.context, node.context.shard);
    let timeout = context.settings().broker_slow_disk_timeout;
    let mut watch = Watch::new(WatchLimits::disk(timeout.as_millis() as i64), context.monotonic_ms());
    let mut written_bytes = context.engine.disk_written_bytes();
    let mut was_slow = false;
    while !context.is_stopping() {
        context.sleep(INTERVAL).await;
        let write_ms = context.engine.oldest_write_age().as_millis() as i64;
        let now_ms = context.monotonic_ms();
        let written_before = std::mem::replace(&mut written_bytes, context.engine.disk_written_bytes());
        watch.note_progress(written_bytes - written_before, now_ms);
        watch.look(write_ms, false, now_ms);
        let is_slow = watch.is_distrusted(now_ms);
        if is_slow == std::mem::replace(&mut was_slow, is_slow) {
            continue;
        }
        context.shared.disk_health.note_shard(is_slow);
        match is_slow {
            true => tracing::error!(
                shard,
                write_ms,
                "the disk hangs or crawls: this broker hands its partitions to brokers with healthy disks. Check the \
                 disk and what else uses it, or raise broker.slow.disk.timeout.ms"
            ),
            false => tracing::info!(shard, "the disk is healthy again"),
        }
    }
}

/// Keeps the quorum member from falling silent for a slow disk, where a handover can replace that. If all disks
/// hang, silence would end all leases. A node without a lease is not excused: its shards may be unable to install
/// metadata, as during a core transfer that waits for the disk, and then only fencing moves its partitions.
async fn stay_in_quorum<P: NodePlatform>(node: &Node<P>) {
    let quorum = Rc::clone(&node.coordinator().controller.quorum);
    while !node.context.is_stopping() {
        node.context.sleep(INTERVAL).await;
        if node.context.has_lease() && node.context.shared.disk_health.is_slow() {
            quorum.excuse_disk();
        }
    }
}

async fn run<P: NodePlatform>(node: &Rc<Node<P>>) {
    // The version of the last image that left nothing to hand over.
    let mut settled = 0;
    let mut has_failed = false;
    while !node.context.is_stopping() {
        node.context.sleep(INTERVAL).await;
        let result = async {
            report(node).await?;
            hand_over(node, &mut settled).await
        };
        let result = result.await;
        if let (Err(error), false) = (&result, has_failed) {
            tracing::warn!(%error, "cannot tell the cluster of this broker's disk; it is tried again");
        }
        has_failed = result.is_err();
    }
}

async fn report<P: NodePlatform>(node: &Rc<Node<P>>) -> Result<(), MetadataError> {
    let (context, coordinator) = (&node.context, node.coordinator());
    let decide =
        |image: &Image| slow_disks::report(image, context.shared.node_id, context.shared.disk_health.is_slow());
    if !coordinator.controller.quorum.with(|q| decide(q.image()).is_empty()) {
        let began = context.host.uptime();
        coordinator.controller.change_in_parts(node, decide).await?;
        context.sleep((context.host.uptime() - began) * REPORT_TIMES).await;
    }
    Ok(())
}

async fn hand_over<P: NodePlatform>(node: &Rc<Node<P>>, settled: &mut u64) -> Result<(), MetadataError> {
    let (health, me, coordinator) = (
        &node.context.shared.disk_health,
        node.context.shared.node_id,
        node.coordinator(),
    );
    let (controller, decide) = (&coordinator.controller, |image: &Image| {
        slow_disks::hand_over(image, me)
    });
    let image = controller.quorum.image();
    if !health.is_handing_over() && (image.version == *settled || decide(&image).is_empty()) {
        *settled = image.version;
        return Ok(());
    }
    // After an error the change may still be committed, so reads stay refused until an attempt succeeds.
    health.set_handing_over(true);
    controller.change_in_parts(node, decide).await?;
    health.set_handing_over(false);
    tracing::info!("brokers with healthy disks have taken over the partitions that they can");
    let has_healthy_majority = controller.quorum.with(|q| {
        let (voters, _) = q.members();
        voters.iter().filter(|n| slow_disks::is_healthy(q.image(), **n)).count() > voters.len() / 2
    });
    if has_healthy_majority && health.is_slow() {
        controller.quorum.hand_over();
    }
    Ok(())
}
