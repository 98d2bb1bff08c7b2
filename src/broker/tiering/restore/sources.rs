//! Finds and reads the backups that other clusters have in the store.

use std::fmt::Write;

use millrace_cluster::metadata::restore::{ChosenPoint, Extent, Origin};
use millrace_engine::host::Host;
use millrace_settings::units::time_text;

use super::{
    api::Choice,
    error::{RestoreError, abridged},
    progress,
};
use crate::{
    node::services::NodePlatform,
    tiering::{
        Tiering,
        backup::{self, Backup},
        points::{
            expiry,
            format::{self, Point},
            select,
        },
    },
};

/// The other clusters with backups, each with the time of its last one, latest first.
pub(super) async fn others<P: NodePlatform>(tiering: &Tiering<P>) -> Result<Vec<(String, i64)>, RestoreError> {
    let (view, mut found) = (tiering.context.view(), Vec::new());
    let folders = tiering.remote.list(String::new()).await?.folders;
    for cluster in folders.into_iter().filter(|cluster| *cluster != view.image.cluster_id) {
        let all = backup::list(tiering, &backup::folder(&cluster)).await?;
        let last_ms = all.iter().map(|backup| backup.stamp.1.cast_signed()).max();
        found.extend(last_ms.map(|ms| (cluster, ms)));
    }
    found.sort_by(|a, b| b.1.cmp(&a.1).then(a.0.cmp(&b.0)));
    Ok(found)
}

/// The cluster to restore. Among several it is never guessed: the latest may be a drill.
pub(in crate::tiering) async fn choose<P: NodePlatform>(
    tiering: &Tiering<P>,
    wanted: Option<String>,
) -> Result<String, RestoreError> {
    let others = others(tiering).await?;
    match (wanted, &others[..]) {
        (None, [(only, _)]) => Ok(only.clone()),
        (Some(wanted), _) if others.iter().any(|(cluster, _)| *cluster == wanted) => Ok(wanted),
        (wanted, _) => {
            let mut described = Vec::new();
            for (cluster, last_ms) in &others {
                described.push(describe(tiering, cluster, *last_ms).await);
            }
            let clusters = abridged(described).ok_or(RestoreError::NoBackup)?;
            Err(match wanted {
                Some(wanted) => RestoreError::UnknownCluster { wanted, clusters },
                None => RestoreError::Several { clusters },
            })
        }
    }
}

async fn describe<P: NodePlatform>(tiering: &Tiering<P>, cluster: &str, last_ms: i64) -> String {
    let mut text = format!("{cluster} (last backup {}", time_text(last_ms));
    match read(tiering, cluster).await {
        Ok((Backup { image, .. }, _)) => {
            let partly = if progress::is_running(&image) {
                "only partly "
            } else {
                ""
            };
            if let Some(origin) = progress::origin(&image) {
                _ = write!(text, "; {partly}restored from {}", origin.cluster_id);
            }
        }
        Err(error) => _ = write!(text, "; {error}"),
    }
    text + ")"
}

/// A cluster's newest intact backup, with a note for each newer one.
pub(in crate::tiering) async fn read<P: NodePlatform>(
    tiering: &Tiering<P>,
    cluster: &str,
) -> Result<(Backup, Vec<String>), RestoreError> {
    let (backup, damage) = backup::read_newest(tiering, &backup::folder(cluster), Backup::decode).await?;
    let backup = backup.ok_or_else(|| RestoreError::Unreadable {
        cluster: cluster.into(),
        damage: abridged(&damage).unwrap_or_else(|| "the store has none any more".into()),
    })?;
    // The names of its objects begin with the id in the backup.
    if backup.image.cluster_id != cluster {
        let (folder, cluster) = (cluster.into(), backup.image.cluster_id);
        return Err(RestoreError::Renamed { folder, cluster });
    }
    let note = |error| format!("An earlier backup is used, because {error}.");
    Ok((backup, damage.iter().map(note).collect()))
}

/// What a restore takes.
pub(in crate::tiering) struct RestoreSource {
    pub newest: Backup,
    /// `None` if the backup has no restore point. The offsets of groups are then in their own backups.
    pub point: Option<ChosenPoint>,
    /// The topics to restore, and the offsets of the point.
    pub chosen: Point,
    /// The damage that was passed over.
    pub notes: Vec<String>,
}

/// Reads a cluster's newest backup, and the restore point that the operator has chosen.
pub(super) async fn select<P: NodePlatform>(
    tiering: &Tiering<P>,
    cluster: &str,
    choice: &Choice,
) -> Result<RestoreSource, RestoreError> {
    let (newest, mut notes) = read(tiering, cluster).await?;
    let (all, mut damage) = (expiry::points(&newest.image), Vec::new());
    let extent = match choice.at_ms {
        Some(_) => Extent::Point,
        None if choice.takes_all => Extent::All,
        None => Extent::Consistent,
    };
    for (id, stored) in Vec::from_iter(expiry::until(&all, choice.at_ms).take(backup::KEPT)) {
        let error = match format::read(tiering, cluster, id, stored.bytes).await {
            Ok(point) => {
                notes.extend(
                    damage
                        .iter()
                        .map(|error| format!("An earlier restore point is used, because {error}.")),
                );
                let (image, point_of) = (newest.image.clone(), Some(ChosenPoint { id, extent }));
                let select = move || select::select(&image, point, stored.is_kept(), extent);
                return Ok(RestoreSource {
                    newest,
                    point: point_of,
                    chosen: tiering.context.host.spawn_blocking(select).await,
                    notes,
                });
            }
            Err(error) if error.is_damage() => error,
            Err(error) => return Err(error.into()),
        };
        let (now, _) = read(tiering, cluster).await?;
        if !expiry::points(&now.image).contains(&(id, stored)) {
            return Err(RestoreError::not_yet("the restore point has just expired"));
        }
        if choice.at_ms.is_some() {
            let (time_ms, cause) = (id.time_ms, error.to_string());
            return Err(RestoreError::PointDamaged { time_ms, cause });
        }
        damage.push(error);
    }
    match (choice.at_ms, all.first(), abridged(&damage)) {
        (Some(_), None, _) => {
            return Err(RestoreError::NoPoint {
                cluster: cluster.into(),
            });
        }
        (Some(_), Some((oldest, _)), _) => {
            return Err(RestoreError::BeforeOldest {
                oldest_ms: oldest.time_ms,
            });
        }
        (None, _, Some(damage)) if !choice.skips_damage => return Err(RestoreError::PointsDamaged { damage }),
        (None, _, damage) => notes.extend(damage.map(|damage| format!("No restore point is used, because {damage}."))),
    }
    Ok(RestoreSource {
        chosen: Point::of(newest.image.clone()),
        newest,
        point: None,
        notes,
    })
}

/// The folder in which a cluster keeps what it has chosen until its restore is complete. A source that still runs
/// replaces its points, and every repeated step must take the same one.
pub(super) fn plan_folder(cluster: &str) -> String {
    format!("{cluster}/restore")
}

/// What this cluster has chosen when its restore began.
pub(super) async fn read_plan<P: NodePlatform>(
    tiering: &Tiering<P>,
    point: ChosenPoint,
) -> Result<Point, RestoreError> {
    let (folder, stamp) = (
        plan_folder(&tiering.context.view().image.cluster_id),
        format::stamp(point.id),
    );
    let (name, all) = (backup::name(&folder, stamp), backup::list(tiering, &folder).await?);
    let bytes = all
        .iter()
        .find(|listed| listed.stamp == stamp)
        .map_or(0, |listed| listed.bytes);
    match backup::read(tiering, name.clone(), bytes, Point::decode).await {
        Err(error) if error.is_damage() => Err(RestoreError::LostPlan { name }),
        read => Ok(read?),
    }
}

/// What a restore that has begun goes on with. Its source may still run, so the backup may be a newer one.
pub(super) async fn resume<P: NodePlatform>(
    tiering: &Tiering<P>,
    origin: &Origin,
) -> Result<RestoreSource, RestoreError> {
    let (newest, notes) = read(tiering, &origin.cluster_id).await?;
    let chosen = match origin.point {
        Some(point) => read_plan(tiering, point).await?,
        None => Point::of(newest.image.clone()),
    };
    Ok(RestoreSource {
        newest,
        point: origin.point,
        chosen,
        notes,
    })
}

/// What a restore from a cluster takes, whether or not it has begun here.
pub(in crate::tiering) async fn planned<P: NodePlatform>(
    tiering: &Tiering<P>,
    cluster: &str,
    choice: &Choice,
) -> Result<RestoreSource, RestoreError> {
    let here = tiering.context.view().image.clone();
    match progress::origin(&here).filter(|origin| origin.cluster_id == cluster && progress::is_running(&here)) {
        Some(origin) => resume(tiering, &origin).await,
        None => select(tiering, cluster, choice).await,
    }
}
