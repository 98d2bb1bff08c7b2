//! Makes a restored cluster the owner of its ancestors' objects, and deletes their backups.

use std::{collections::BTreeMap, time::Duration};

use millrace_cluster::metadata::{Image, rows};
use millrace_settings::units::time_text;

use super::{
    api::{Origin, Waiting},
    error::{RestoreError, abridged},
    groups, plan, progress, sources,
};
use crate::{
    node::{controller, services::NodePlatform},
    tiering::{
        Tiering,
        backup::{self, Backup},
        offsets::{CoordinatorKind, Offsets},
        points::{expiry, format},
        reads::names,
    },
};

/// A cluster counts as stopped once it has missed this many backups.
const MISSED_BACKUPS: u32 = 3;
/// Added for an election, and for clocks that differ.
const LEEWAY: Duration = Duration::from_secs(5);

pub(super) async fn run<P: NodePlatform>(tiering: &Tiering<P>, discards_later: bool) -> Result<Waiting, RestoreError> {
    let here = tiering.context.view().image.clone();
    let origin = progress::origin(&here).filter(|_| !progress::is_running(&here));
    let origin = origin.ok_or(RestoreError::Incomplete)?;
    // The backups under this cluster's id stand in for those of its ancestors only if they are its own.
    tiering.check_history().await.map_err(RestoreError::not_yet)?;
    if !here.has_row(&rows::OWNS_ANCESTORS) {
        check_others(tiering, &here, (&origin, discards_later)).await?;
        if !has_own_backups(tiering, &here).await? {
            let reason =
                "this cluster has no backup with a restore point yet: if that lasts, see `millrace backup list`";
            return Ok(Some(reason.into()));
        }
        let own = |_: &_, _: &_| Ok::<_, RestoreError>(vec![rows::OWNS_ANCESTORS.set(rows::True)]);
        controller::propose(&tiering.node, false, own).await?;
    }
    for ancestor in names::lineage(&here).iter().filter(|id| **id != here.cluster_id) {
        // Without its claim, an ancestor that comes back neither uploads nor deletes.
        let mut folders = vec![names::claims(ancestor), backup::folder(ancestor)];
        folders.extend([format::folder(ancestor), sources::plan_folder(ancestor)]);
        folders.extend((groups::folders(tiering, ancestor).await?.into_iter()).map(|(_, folder)| folder));
        for folder in folders {
            let objects = tiering.remote.list(folder.clone()).await?.objects;
            let names = objects.iter().map(|(name, _)| format!("{folder}/{name}"));
            (tiering.remote.delete_each(names.collect()).await).map_err(|(_, error)| error)?;
        }
    }
    Ok(None)
}

/// Fails if another cluster may need the objects. That may also be one that was restored from the same backup.
async fn check_others<P: NodePlatform>(
    tiering: &Tiering<P>,
    here: &Image,
    (origin, discards_later): (&Origin, bool),
) -> Result<(), RestoreError> {
    let (context, mut source) = (&tiering.context, None);
    for (cluster, last_ms) in sources::others(tiering).await? {
        let (newest, _) = backup::read_newest(tiering, &backup::folder(&cluster), Backup::decode).await?;
        let own_interval = tiering.settings.backup_interval;
        let quiet = newest.as_ref().map_or(own_interval, |newest| newest.interval) * MISSED_BACKUPS + LEEWAY;
        if i128::from(context.wall_ms()) - i128::from(last_ms) < quiet.as_millis().cast_signed() {
            let (time, quiet_s) = (time_text(last_ms), quiet.as_millis().div_ceil(1000) as u64);
            return Err(RestoreError::StillRuns { cluster, time, quiet_s });
        }
        if cluster == origin.cluster_id && !discards_later {
            source = newest;
        }
    }
    match source.and_then(|newest| with_newer_records(&newest.image, here)) {
        Some(topics) => {
            let cluster = origin.cluster_id.clone();
            Err(RestoreError::WentOn { cluster, topics })
        }
        None => Ok(()),
    }
}

/// The topics in which `old` has uploaded records that were not restored.
fn with_newer_records(old: &Image, here: &Image) -> Option<String> {
    let restored = progress::topics(here).into_iter();
    let restored: BTreeMap<_, _> = restored.map(|topic| (topic.id, topic.partitions)).collect();
    let all = plan::Chosen::all_of(old);
    let newer = plan::topics(old)
        .map(|topic| plan::outcome(&all, topic, 1))
        .filter(|topic| {
            let end = |index: usize| Some(restored.get(&topic.id)?.get(index)?.end_offset);
            let mut partitions = topic.partitions.iter().enumerate();
            partitions.any(|(index, p)| p.whole_until_ms.is_some() && Some(p.end_offset) > end(index))
        });
    abridged(newer.map(|topic| topic.name))
}

/// Whether this cluster could be restored in full without the backups of its ancestors.
async fn has_own_backups<P: NodePlatform>(tiering: &Tiering<P>, here: &Image) -> Result<bool, RestoreError> {
    let (newest, _) = backup::read_newest(tiering, &backup::folder(&here.cluster_id), Backup::decode).await?;
    let is_restored = |image: &Image| progress::origin(image).is_some() && !progress::is_running(image);
    let Some(Backup { image, .. }) = newest.filter(|newest| is_restored(&newest.image)) else {
        return Ok(false);
    };
    // The records of tails are in this cluster's own objects once it has a restore point.
    let Some((id, stored)) = expiry::points(&image).pop() else {
        return Ok(false);
    };
    if !is_restored(&format::read(tiering, &here.cluster_id, id, stored.bytes).await?.image) {
        return Ok(false);
    }
    for kind in CoordinatorKind::ALL {
        for index in 0..here.topic(kind.topic()).map_or(0, |topic| topic.partitions.len()) {
            let folder = format!("{}/{index}", kind.folder(&here.cluster_id));
            let (newest, _) = backup::read_newest(tiering, &folder, Offsets::decode).await?;
            if newest.is_none_or(|offsets| offsets.is_restoring) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}
