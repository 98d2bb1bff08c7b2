//! What the quorum's leader does for the whole cluster: it claims the store, backs up the metadata, and
//! sweeps. A former leader that is late does no harm, because each step is safe on any committed metadata.

use std::{rc::Rc, sync::Arc};

use millrace_cluster::metadata::TIERING_LEVEL;
use millrace_engine::host::Host;

use super::{
    backup,
    error::TierError,
    state::Tiering,
    sweep::{self, Sweeper},
};
use crate::{
    node::{controller::CaughtUp, services::NodePlatform},
    remote::names,
    shard::view::View,
};

/// Intervals between two looks at partitions, after which a failed round is repeated.
const RETRY_INTERVALS: u32 = 5;

/// Runs on each node's first shard until the broker stops. All nodes report whether they find the claim.
pub(super) async fn run<P: NodePlatform>(tiering: Rc<Tiering<P>>) {
    let (context, settings) = (&tiering.context, tiering.settings);
    let (mut previous, mut sweeper, mut due) = (None, Sweeper::default(), context.host.uptime());
    let mut report_due = due;
    while !context.is_stopping() {
        let leads = tiering.node.coordinator().controller.quorum.is_leader();
        if !leads || context.view().image.feature_level < TIERING_LEVEL {
            previous = None;
            tiering.last_backup_ms.set(None);
        } else if context.host.uptime() >= due {
            due = context.host.uptime() + settings.backup_interval;
            match round(&tiering, &mut previous, &mut sweeper).await {
                Err(TierError::Superseded) => {}
                result => {
                    if result.is_err() {
                        due = due.min(context.host.uptime() + settings.task_interval * RETRY_INTERVALS);
                    }
                    tiering.note_store(result);
                }
            }
        }
        let view = context.view();
        if !names::shares_store(&view.image, view.me) || context.host.uptime() >= report_due {
            report_due = context.host.uptime() + settings.backup_interval;
            tiering.report_claim().await;
        }
        drop(view);
        context
            .sleep(settings.task_interval.min(settings.backup_interval))
            .await;
    }
}

/// `previous` is the metadata of the last backup that this steward has written.
async fn round<P: NodePlatform>(
    tiering: &Tiering<P>,
    previous: &mut Option<Arc<View>>,
    sweeper: &mut Sweeper,
) -> Result<(), TierError> {
    let (context, node) = (&tiering.context, &tiering.node);
    tiering.claim_store().await?;
    // The listing comes first: a topic that has objects then, and is not in later metadata, is deleted.
    let topics = sweep::list_topics(tiering, &context.view().image).await?;
    if node.coordinator().controller.catch_up(node).await != CaughtUp::Yes {
        return Err(TierError::Superseded);
    }
    let latest = context.view();
    backup::write(tiering, &latest.image).await?;
    tiering.last_backup_ms.set(Some(context.wall_ms()));
    // Two backups are kept, so that a restore survives damage to one.
    let Some(oldest) = previous.replace(Arc::clone(&latest)) else {
        return Ok(());
    };
    backup::remove_before(tiering, oldest.image.version).await?;
    sweeper.sweep(tiering, [&oldest.image, &latest.image], topics).await
}
