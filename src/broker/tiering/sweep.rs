//! Deletes the objects that nothing needs: those of deleted records and topics, replaced pages, and uploads
//! that were never committed. It finds them by listing the store, so a request that completes late leaks
//! nothing, and no list of pending deletions can be lost.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use millrace_cluster::metadata::{
    Image, rows,
    tier::{Catalog, ObjectId},
};
use millrace_engine::{PartitionKey, host::Host, sync::concurrently};
use uuid::Uuid;

use super::{error::TierError, state::Tiering};
use crate::{node::services::NodePlatform, remote::names};

/// Partitions that are swept side by side.
const AT_ONCE: usize = 8;
/// Partitions without a change that each round sweeps all the same, in turn, for late uploads.
const UNCHANGED_MAX: usize = 8;
/// Names that are looked at before other tasks run.
const TURN: usize = 1000;
/// Least time that a round may take for sweeping. Otherwise it is the interval between two backups.
const TIME_MIN: Duration = Duration::from_secs(5);

/// The topics that have a folder in the store, each with the era of that folder.
pub(super) type Topics = BTreeSet<(u32, Uuid)>;

#[derive(Default)]
pub(super) struct Sweeper {
    rounds: u64,
    /// For each folder of a partition, the generation and the round of its last sweep.
    swept: BTreeMap<(u32, PartitionKey), (u64, u64)>,
}

/// Lists the folders that this cluster may delete from.
pub(super) async fn list_topics<P: NodePlatform>(tiering: &Tiering<P>, image: &Image) -> Result<Topics, TierError> {
    let owns_all = image.has_row(&rows::OWNS_ANCESTORS);
    let mut topics = Topics::new();
    for (era, cluster) in (0..).zip(names::lineage(image)) {
        if owns_all || era == names::own_era(image) {
            let folders = tiering.remote.list(names::topics(&cluster)).await?.folders;
            topics.extend(folders.iter().filter_map(|id| Some((era, Uuid::try_parse(id).ok()?))));
        }
    }
    Ok(topics)
}

impl Sweeper {
    /// `backups` has the metadata of the oldest backup and of the latest, which is newer than `topics`.
    pub(super) async fn sweep<P: NodePlatform>(
        &mut self,
        tiering: &Tiering<P>,
        backups: [&Image; 2],
        topics: Topics,
    ) -> Result<(), TierError> {
        let ([oldest, latest], host) = (backups, &tiering.context.host);
        let (clusters, until) = (
            names::lineage(latest),
            host.uptime() + tiering.settings.backup_interval.max(TIME_MIN),
        );
        // A restore changes the eras, and a take-over makes the ancestors' backups void only from then on.
        let ownership = |image: &Image| (names::lineage(image), image.has_row(&rows::OWNS_ANCESTORS));
        if ownership(oldest) != ownership(latest) {
            return Ok(());
        }
        self.rounds += 1;
        self.swept.retain(|(era, key), _| topics.contains(&(*era, key.topic)));
        let (mut changed, mut unchanged) = (Vec::new(), Vec::new());
        for (era, id) in &topics {
            let Some(topic) = oldest.topic_by_id(id) else {
                if latest.topic_by_id(id).is_none() && host.uptime() < until {
                    sweep_deleted_topic(tiering, &clusters[*era as usize], id).await?;
                }
                continue;
            };
            for key in topic.enumerate().map(|(_, index, _)| topic.key(index)) {
                let catalog = oldest.catalogs().get(&key).cloned().unwrap_or_default();
                let (generation, round) = self.swept.get(&(*era, key)).copied().unwrap_or_default();
                let due = if generation == catalog.generation {
                    &mut unchanged
                } else {
                    &mut changed
                };
                due.push((round, *era, key, catalog));
            }
        }
        for due in [&mut changed, &mut unchanged] {
            due.sort_by_key(|(round, ..)| *round);
        }
        changed.extend(unchanged.into_iter().take(UNCHANGED_MAX));
        for due in changed.chunks(AT_ONCE).take_while(|_| host.uptime() < until) {
            let sweeps = (due.iter())
                .map(|(_, era, key, c)| sweep_partition(tiering, (*era, &clusters[*era as usize]), *key, c));
            for ((_, era, key, catalog), result) in due.iter().zip(concurrently(AT_ONCE, sweeps).await) {
                match result {
                    // Without its page nothing of a partition is known to be unused. Its leader reports that.
                    Err(TierError::Remote(error)) if error.is_damage() => {}
                    result => result?,
                }
                self.swept.insert((*era, *key), (catalog.generation, self.rounds));
            }
        }
        Ok(())
    }
}

async fn sweep_deleted_topic<P: NodePlatform>(tiering: &Tiering<P>, cluster: &str, id: &Uuid) -> Result<(), TierError> {
    let topic = format!("{}/{id}", names::topics(cluster));
    let sweep = async |partition: String| {
        let folder = format!("{topic}/{partition}");
        let objects = tiering.remote.list(folder.clone()).await?.objects;
        let names = objects.iter().map(|(name, _)| format!("{folder}/{name}"));
        Ok(tiering.remote.delete(names.collect()).await?)
    };
    let partitions = tiering.remote.list(topic.clone()).await?.folders;
    concurrently(AT_ONCE, partitions.into_iter().map(sweep))
        .await
        .into_iter()
        .collect()
}

/// Deletes the objects that neither `catalog` nor any later one names.
async fn sweep_partition<P: NodePlatform>(
    tiering: &Tiering<P>,
    (era, cluster): (u32, &str),
    key: PartitionKey,
    catalog: &Catalog,
) -> Result<(), TierError> {
    let folder = names::partition(cluster, &key);
    let is_own = cluster == tiering.context.view().image.cluster_id;
    let may_be_added = |id: &ObjectId| is_own && id.generation >= catalog.generation;
    let mut unused = BTreeMap::new();
    for objects in tiering.remote.list(folder.clone()).await?.objects.chunks(TURN) {
        let ids = objects
            .iter()
            .filter_map(|(name, _)| Some((names::id_of(era, name)?, name.clone())));
        unused.extend(ids.filter(|(id, _)| !may_be_added(id)));
        tiering.context.host.yield_now().await;
    }
    for part in &catalog.parts {
        unused.remove(&part.id);
        for object in tiering.remote.objects_of(key, part).await? {
            unused.remove(&object.id);
        }
        tiering.context.host.yield_now().await;
    }
    let names = unused.values().map(|name| format!("{folder}/{name}"));
    Ok(tiering.remote.delete(names.collect()).await?)
}
