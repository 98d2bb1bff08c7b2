//! What a broker does for `millrace backup`, and for the restore of one [`topic`].

pub mod api;
mod offsets;
mod topic;

use millrace_cluster::metadata::{Image, rows, tier::Role};
use millrace_engine::PartitionKey;
use serde_json::Value;

use self::api::{Command, Cursor, Damage, ListedPoint, Points, Problems, Taken, Verified};
use super::{
    Tiering, backup, check, deletion,
    points::{expiry, format},
    restore::{RestoreError, api::Choice, json, sources},
};
use crate::{
    node::{controller, services::NodePlatform},
    shard::topics::is_internal,
};

/// Partitions that one shard names as held up.
const PROBLEMS_MAX: usize = 20;

/// Runs a step. [`Command::Problems`] concerns only this shard here.
pub(crate) async fn run<P: NodePlatform>(tiering: &Tiering<P>, command: Command) -> Result<Value, RestoreError> {
    let node = tiering.context.shared.node_id;
    if tiering.remote.store().is_err() && !matches!(command, Command::Problems) {
        return Err(RestoreError::NoStoreSetting { node });
    }
    match command {
        Command::List { cluster_id } => list(tiering, cluster_id).await.map(json),
        Command::Verify {
            cluster_id,
            choice,
            reads_all,
            from,
        } => verify(tiering, cluster_id, &choice, from, reads_all).await.map(json),
        Command::Request => request(tiering).await.map(json),
        Command::Await { version } => taken(tiering, version).await.map(json),
        Command::Problems => Ok(json(problems(tiering))),
        Command::Topic { name, new_name, step } => topic::run(tiering, name, new_name, step).await,
    }
}

/// A new cluster that is about to be restored has no backup of its own.
async fn cluster<P: NodePlatform>(tiering: &Tiering<P>, wanted: Option<String>) -> Result<String, RestoreError> {
    let own = tiering.context.view().image.cluster_id.clone();
    if wanted.as_ref().is_none_or(|wanted| *wanted == own)
        && !backup::list(tiering, &backup::folder(&own)).await?.is_empty()
    {
        return Ok(own);
    }
    match sources::choose(tiering, wanted).await {
        Err(RestoreError::NoBackup) => Err(RestoreError::NoBackupAtAll),
        chosen => chosen,
    }
}

async fn list<P: NodePlatform>(tiering: &Tiering<P>, wanted: Option<String>) -> Result<Points, RestoreError> {
    let cluster_id = cluster(tiering, wanted).await?;
    let (backup, notes) = sources::read(tiering, &cluster_id).await?;
    let points = expiry::points(&backup.image)
        .into_iter()
        .map(|(id, point)| ListedPoint {
            id,
            keeps_deleted: point.is_kept(),
        });
    // The newest backup may lack a deletion of the last minute.
    let here = &tiering.context.view().image;
    Ok(Points {
        deleted_topics: deletion::list(if here.cluster_id == cluster_id {
            here
        } else {
            &backup.image
        }),
        cluster_id,
        backup_ms: backup.time_ms,
        points: points.collect(),
        notes,
    })
}

/// Each call reads the newest backup, so a long check of a running cluster goes on with what a restore needs by then.
async fn verify<P: NodePlatform>(
    tiering: &Tiering<P>,
    wanted: Option<String>,
    choice: &Choice,
    from: Option<Cursor>,
    reads_all: bool,
) -> Result<Verified, RestoreError> {
    let cluster_id = cluster(tiering, wanted).await?;
    let source = sources::planned(tiering, &cluster_id, choice).await?;
    let image = &source.chosen.image;
    let checked = check::run(tiering, (image, None), from, reads_all).await?;
    if !checked.damage.is_empty() {
        let later = sources::planned(tiering, &cluster_id, choice).await?.chosen.image;
        let is_outdated = |damage: &Damage| {
            let key = image.topic(&damage.topic).map(|topic| topic.key(damage.partition));
            key.is_some_and(|key| !check::is_same((image, &later), key, damage))
        };
        if checked.damage.iter().any(is_outdated) {
            return Err(RestoreError::not_yet(
                "the cluster has replaced objects while they were checked",
            ));
        }
    }
    let is_stored = |key: PartitionKey| {
        image
            .catalogs()
            .get(&key)
            .is_some_and(|catalog| catalog.role != Role::Off)
    };
    let bare = image
        .topics()
        .filter(|topic| from.is_none() && !is_internal(&topic.name) && !is_stored(topic.key(0)));
    Ok(Verified {
        without_backup: bare.map(|topic| topic.name.clone()).collect(),
        cluster_id,
        backup_ms: source.newest.time_ms,
        point: source.point,
        notes: source.notes,
        checked,
    })
}

async fn request<P: NodePlatform>(tiering: &Tiering<P>) -> Result<u64, RestoreError> {
    tiering
        .node
        .share_store
        .catch_up()
        .await
        .map_err(RestoreError::not_yet)?;
    let version = tiering.context.view().image.version;
    let decide = move |_: &_, image: &Image| match image.has_row(&rows::RESTORING) {
        true => Err(RestoreError::Incomplete),
        false => Ok(vec![rows::POINT_WANTED.set(image.version)]),
    };
    controller::propose(&tiering.node, false, decide).await?;
    Ok(version)
}

async fn taken<P: NodePlatform>(tiering: &Tiering<P>, version: u64) -> Result<Option<Taken>, RestoreError> {
    let later = |image: &Image| expiry::points(image).pop().filter(|(id, _)| id.version > version);
    let here = tiering.context.view().image.clone();
    if later(&here).is_none() {
        return Ok(None);
    }
    let (backup, _) = sources::read(tiering, &here.cluster_id).await?;
    let Some((id, stored)) = later(&backup.image) else {
        return Ok(None);
    };
    let point = format::read(tiering, &here.cluster_id, id, stored.bytes).await?;
    let is_marked = |key: PartitionKey| point.marks.contains_key(&key);
    let left_out = (point.image.topics()).filter(|topic| {
        !is_internal(&topic.name) && !topic.enumerate().all(|(_, index, _)| is_marked(topic.key(index)))
    });
    let left_out = left_out.map(|topic| topic.name.clone()).collect();
    Ok(Some(Taken { id, left_out }))
}

/// What a shard contributes to [`Command::Problems`].
pub(crate) fn problems<P: NodePlatform>(tiering: &Tiering<P>) -> Problems {
    let view = tiering.context.view();
    let held_up = tiering.node.replication.all().into_iter().filter_map(|slot| {
        let (topic, cause) = (
            view.image.topic_by_id(&slot.key.topic)?,
            slot.refill_damage.borrow().clone()?,
        );
        Some((
            topic.name.clone(),
            format!("{}-{}: {cause}", topic.name, slot.key.partition),
        ))
    });
    let of_point = || (tiering.point_problem.borrow().as_ref()).map(|(error, _)| error.to_string());
    Problems {
        point: tiering
            .is_steward
            .get()
            .then(|| of_point().or_else(|| tiering.store_problem()))
            .flatten(),
        refills: held_up.take(PROBLEMS_MAX).collect(),
    }
}
