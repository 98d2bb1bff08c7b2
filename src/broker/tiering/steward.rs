//! What the quorum's leader does for the whole cluster: it claims the store, backs up the metadata, and
//! sweeps. A former leader that is late does no harm, because each step is safe on any committed metadata.

use std::rc::Rc;

use millrace_cluster::metadata::{Image, TIERING_LEVEL};
use millrace_engine::host::Host;

use super::{
    backup,
    error::TierError,
    state::Tiering,
    sweep::{self, Sweeper},
};
use crate::{node::services::NodePlatform, remote::names};

/// Intervals between two looks at partitions, after which a failed round is repeated.
const RETRY_INTERVALS: u32 = 5;

/// Runs on each node's first shard until the broker stops. All nodes report whether they find the claim.
pub(super) async fn run<P: NodePlatform>(tiering: Rc<Tiering<P>>) {
    let (context, settings) = (&tiering.context, &tiering.settings);
    let (mut previous, mut sweeper, mut due) = (None, Sweeper::default(), context.host.uptime());
    let mut report_due = due;
    while !context.is_stopping() {
        let leads = tiering.node.coordinator().controller.quorum.is_leader();
        tiering.is_steward.set(leads);
        if !leads || context.view().image.feature_level < TIERING_LEVEL {
            previous = None;
            tiering.last_backup_ms.set(None);
        } else if context.host.uptime() >= due {
            due = context.host.uptime() + settings.backup_interval;
            match round(&tiering, &mut previous, &mut sweeper).await {
                Ok(()) => tiering.note_store(Ok(())),
                Err(error) => {
                    due = due.min(context.host.uptime() + settings.tiering_task_interval * RETRY_INTERVALS);
                    if !matches!(error, TierError::Superseded | TierError::Starting) {
                        tiering.note_store(Err(error));
                    }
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
            .sleep(settings.tiering_task_interval.min(settings.backup_interval))
            .await;
    }
}

/// `previous` is the metadata of the last backup that this steward has written.
async fn round<P: NodePlatform>(
    tiering: &Tiering<P>,
    previous: &mut Option<Image>,
    sweeper: &mut Sweeper,
) -> Result<(), TierError> {
    let context = &tiering.context;
    let listed = tiering.check_history().await.inspect_err(|_| tiering.doubt_store())?;
    tiering.claim_store().await?;
    // The listing comes first: a topic that has objects then, and is not in later metadata, is deleted.
    let topics = sweep::list_topics(tiering, &context.view().image).await?;
    let (latest, stamp) = tiering.announce(&listed).await?;
    backup::write(tiering, &latest, stamp).await?;
    tiering.compared.set(Some((stamp, true)));
    tiering.last_backup_ms.set(Some(context.wall_ms()));
    // Two backups are kept, so that a restore survives damage to one.
    let Some(oldest) = previous.replace(latest.clone()) else {
        return Ok(());
    };
    // A copy of this cluster may have written a backup since the first check.
    let all = tiering.check_history().await?;
    backup::remove_before(tiering, &all, oldest.version).await?;
    sweeper.sweep(tiering, [&oldest, &latest], topics).await
}
