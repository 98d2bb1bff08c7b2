//! Finds and reads the backups that other clusters have in the store.

use std::fmt::Write;

use super::{
    error::{RestoreError, abridged},
    progress,
};
use crate::{
    config::units::time_text,
    node::services::NodePlatform,
    tiering::{
        Tiering,
        backup::{self, Backup},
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
pub(super) async fn choose<P: NodePlatform>(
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
pub(super) async fn read<P: NodePlatform>(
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
