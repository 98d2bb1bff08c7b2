//! Carries followers' reports to their leaders, and horizons back and to the quorum.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_cluster::{controller::deletions, metadata::record};
use millrace_engine::{Offset, PartitionKey, host::Host, sync::concurrently};

use super::{
    horizon::{Horizon, Report},
    replicas::{Replicas, incarnation},
};
use crate::replication::{
    calls::{self, Channel},
    services::Platform,
};

/// Bounds of the time between two reports of a partition; within them it is the cleaner's backoff.
pub(super) const INTERVAL: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(15));
/// Reports in flight, per shard.
const REPORTS_AT_ONCE: usize = 256;

/// Responds to the followers of the partitions that this shard leads.
pub(super) fn serve<P: Platform>(replicas: &Rc<Replicas<P>>) {
    let weak = Rc::downgrade(replicas);
    let handler = move |key, request: Bytes| {
        let horizon = weak.upgrade().and_then(|replicas| respond(&replicas, key, &request));
        std::future::ready(Bytes::from(record::encode(&horizon)))
    };
    replicas.replication.calls.serve(Channel::Cleaned, handler);
}

/// `None` if the report does not count; the follower keeps what it knows, and reports again.
fn respond<P: Platform>(replicas: &Replicas<P>, key: PartitionKey, request: &[u8]) -> Option<Horizon> {
    let report = record::decode::<Report>(request)
        .inspect_err(|error| tracing::warn!(partition = %key, %error, "a follower's cleaning report is invalid"))
        .ok()?;
    let (slot, _) = replicas.compacted(&key)?;
    let view = replicas.replication.context.view();
    let image = (view.image.partition(&key.topic, key.partition)).filter(|image| image.leader == Some(view.me))?;
    let counts = replicas.with_exchange(key, image, |exchange| exchange.handle_report(report, image));
    let horizon = counts.then(|| replicas.horizon_as_leader(&slot, image, report.node))?;
    replicas.replication.note_cleaned_by_all(&slot, horizon.removable_below);
    Some(horizon)
}

/// Reports once for each follower on this shard, and has the quorum store the horizons that have risen on its
/// leaders.
pub(super) async fn send_all<P: Platform>(replicas: &Replicas<P>) {
    let mut risen = Vec::new();
    for some in replicas.all().await.chunks(REPORTS_AT_ONCE) {
        concurrently(some.len(), some.iter().map(|key| send(replicas, *key))).await;
        risen.extend(
            some.iter()
                .filter_map(|key| Some((*key, unstored_horizon(replicas, key)?))),
        );
        replicas.replication.context.host.yield_now().await;
    }
    if !risen.is_empty()
        && let Err(error) = replicas.replication.controller().note_cleaned(risen).await
    {
        tracing::debug!(%error, "tombstones stay until the quorum has stored how far the logs are cleaned");
    }
}

/// The horizon of a partition that this shard leads, if it is above the one that the quorum has.
fn unstored_horizon<P: Platform>(replicas: &Replicas<P>, key: &PartitionKey) -> Option<Offset> {
    let (view, slot) = (replicas.replication.context.view(), replicas.replication.slot(key)?);
    let image = (view.image.partition(&key.topic, key.partition)).filter(|image| image.leader == Some(view.me))?;
    let horizon = replicas.horizon_as_leader(&slot, image, view.me).removable_below;
    (horizon > deletions::keep_tombstones_from(&view.image, key)).then_some(horizon)
}

/// `None` if there is nothing to report, or no response. The next interval brings another attempt.
async fn send<P: Platform>(replicas: &Replicas<P>, key: PartitionKey) -> Option<()> {
    let context = &replicas.replication.context;
    let (slot, _) = replicas.compacted(&key)?;
    // A failed log is about to be emptied and copied again.
    slot.partition.check_healthy().ok()?;
    let view = context.view();
    let asked = view.image.partition(&key.topic, key.partition)?;
    asked.leader.filter(|leader| *leader != view.me)?;
    let report = Report {
        node: view.me,
        incarnation: incarnation(&view.image, view.me)?,
        leader_epoch: asked.leader_epoch,
        partition_epoch: asked.partition_epoch,
        standing: replicas.standing(&slot),
    };
    let request = record::encode(&report).into();
    let response = (calls::call(&replicas.replication, Channel::Cleaned, key, request).await)
        .inspect_err(|error| tracing::debug!(partition = %key, %error, "cannot report cleaning to the leader"))
        .ok()?;
    let horizon = record::decode::<Option<Horizon>>(&response)
        .inspect_err(|error| tracing::warn!(partition = %key, %error, "the leader's cleaning horizon is invalid"))
        .ok()??;
    replicas.replication.note_cleaned_by_all(&slot, horizon.removable_below);
    let latest = context.view();
    let image = latest.image.partition(&key.topic, key.partition)?;
    let reported = report.standing.cleaned_to;
    replicas.with_exchange(key, image, |exchange| {
        exchange.handle_response(asked, reported, horizon)
    });
    Some(())
}
