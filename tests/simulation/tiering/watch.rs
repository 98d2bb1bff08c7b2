//! The checks of catalogs, bucket and disks that hold at every moment, and those at the end of a history.

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use millrace_cluster::metadata::{
    ConfigResource, Image, rows,
    tier::{Catalog, Role},
};
use millrace_engine::{Offset, PartitionKey};

use super::{
    bucket::Event,
    faults::Faults,
    objects::{self, Object, TOPICS},
};
use crate::{
    cluster::Cluster,
    world::{RECOVERY_MS, World},
};

/// Time between looks at the replicas' logs, ms. A commit of the metadata takes longer.
const LOOK_MS: i64 = 4;

/// A catalog, and the objects that it names.
type Entry = (Arc<Catalog>, Vec<Rc<Object>>);

#[derive(Default)]
pub(crate) struct Watch {
    /// The version of the metadata that was checked last.
    version: u64,
    catalogs: BTreeMap<PartitionKey, Entry>,
    /// The first and the last version of the metadata that was seen to name an object.
    spans: BTreeMap<String, (u64, u64)>,
    /// The partitions of topics that are tiered.
    tiered: Vec<PartitionKey>,
    pub(super) faults: Faults,
}

fn is_set(image: &Image, key: PartitionKey, setting: &str) -> bool {
    let topic = image.topic_by_id(&key.topic);
    topic.is_some_and(|topic| image.config(&ConfigResource::Topic(topic.name.clone()), setting) == Some("true"))
}

impl Watch {
    /// Lets the bucket act, and checks what has changed. Call it once a millisecond, with the latest metadata.
    pub(crate) fn step(&mut self, cluster: &Cluster, now: i64) {
        if let Err(violation) = self.check(cluster, now) {
            cluster.violate(violation);
        }
    }

    fn check(&mut self, cluster: &Cluster, now: i64) -> Result<(), String> {
        if cluster.version() != self.version {
            self.check_catalogs(cluster)?;
        }
        cluster.bucket.advance(now);
        for event in cluster.bucket.events.take() {
            if let Event::Deleted(name) = &event {
                self.check_deletion(cluster, name)?;
            }
            self.faults.note(cluster, event);
        }
        match now % LOOK_MS {
            0 => self.check_replicas(cluster),
            _ => Ok(()),
        }
    }

    /// Whether a catalog names an object now.
    pub(super) fn is_named(&self, name: &str) -> bool {
        self.spans.get(name).is_some_and(|(_, last)| *last == u64::MAX)
    }

    fn check_catalogs(&mut self, cluster: &Cluster) -> Result<(), String> {
        let image = cluster.image();
        let keys = image.partitions().map(|(topic, index, _)| topic.key(index));
        self.tiered = keys
            .filter(|key| is_set(&image, *key, "remote.storage.enable"))
            .collect();
        let mut keys = Vec::from_iter(image.catalogs().iter().map(|(key, _)| *key));
        keys.extend(self.catalogs.keys().filter(|key| image.catalogs().get(key).is_none()));
        for key in keys {
            let catalog = image.catalogs().get(&key).cloned().unwrap_or_default();
            if self.catalogs.get(&key).is_some_and(|(known, _)| *known == catalog) {
                continue;
            }
            let after = (catalog, objects::named(cluster, key));
            let before = self.catalogs.insert(key, after.clone()).unwrap_or_default();
            for object in &before.1 {
                self.spans
                    .entry(object.name.clone())
                    .and_modify(|span| span.1 = self.version);
            }
            for object in &after.1 {
                let mut is_new = false;
                let span = self.spans.entry(object.name.clone()).or_insert_with(|| {
                    is_new = true;
                    (image.version, 0)
                });
                span.1 = u64::MAX;
                if is_new {
                    cluster.count(if object.has_batches() { "objects" } else { "pages" });
                }
                if is_new && !cluster.bucket.is_sound(object) {
                    return Err(format!(
                        "a catalog names {}, which the store does not have",
                        object.name
                    ));
                }
            }
            if image.topic_by_id(&key.topic).is_some() {
                let checked = check_change(cluster, key, &before, &after);
                checked.map_err(|found| format!("{key}: {found}; its catalog was\n{}and is\n{}", before.0, after.0))?;
            } else {
                self.catalogs.remove(&key);
                (cluster.plan.tally.borrow_mut()).add("objects of deleted topics", before.1.len());
            }
        }
        self.version = image.version;
        Ok(())
    }

    fn check_deletion(&self, cluster: &Cluster, name: &str) -> Result<(), String> {
        let newest = objects::newest_backup(&cluster.bucket);
        if objects::backup_version(&cluster.bucket, name) > newest {
            return Err(format!("the newest backup {name} is deleted"));
        }
        match self.spans.get(name) {
            Some((_, u64::MAX)) => return Err(format!("{name} is deleted, and a catalog names it")),
            Some((first, last)) if newest.is_some_and(|version| (*first..=*last).contains(&version)) => {
                return Err(format!(
                    "{name} is deleted, and the backup of version {newest:?} names it"
                ));
            }
            Some(_) => cluster.count("objects deleted"),
            None if name.starts_with(TOPICS) => cluster.count("orphans deleted"),
            None => {}
        }
        Ok(())
    }

    /// No replica lacks a record that is neither uploaded nor deleted by a client or by retention.
    fn check_replicas(&self, cluster: &Cluster) -> Result<(), String> {
        for &key in &self.tiered {
            let uploaded = self.catalogs.get(&key).map_or(Offset(0), |(catalog, _)| catalog.end);
            let limit = uploaded.max(cluster.deletable(key));
            for node in cluster.nodes() {
                if let Some(start) = cluster.local_start(node, key).filter(|start| *start > limit) {
                    return Err(format!(
                        "{key} starts at {start} on node {node}, and is uploaded only up to {uploaded}"
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Checks the change of a partition's catalog.
fn check_change(cluster: &Cluster, key: PartitionKey, before: &Entry, (catalog, named): &Entry) -> Result<(), String> {
    if before.0.role == Role::Tier && catalog.role != Role::Tier {
        if !is_set(&cluster.image(), key, "remote.log.delete.on.disable") {
            return Err("its objects are given up".into());
        }
        cluster.allow_deletion(key, before.0.end);
        cluster.count("catalogs turned off");
    }
    if catalog.role == Role::Backup && !before.1.iter().all(|old| !old.has_batches() || is_among(old, named)) {
        cluster.count("backups copied again");
    }
    if catalog.role != Role::Tier {
        return Ok(());
    }
    if catalog.start > cluster.deletable(key) {
        return Err(format!("the records below {} are deleted for no reason", catalog.start));
    }
    // A topic that becomes tiered drops its backup, whose records are on the disks.
    let is_needed = |old: &&Rc<Object>| before.0.role != Role::Backup && old.offsets.end > catalog.start;
    let is_changed = |old: &&Rc<Object>| !is_among(old, named) && !is_spread_over(old, named);
    if let Some(old) = before.1.iter().filter(is_needed).find(is_changed) {
        return Err(format!("the uploaded records {:?} are cut or changed", old.offsets));
    }
    let mut ranges = Vec::from_iter(named.iter().filter(|o| o.has_batches()).map(|o| o.offsets.clone()));
    ranges.sort_by_key(|range| range.start);
    // A restored log lacks the aborted batches of its tail, so an object may begin with a gap.
    let image = cluster.image();
    let has_gaps = image.has_row(&rows::ANCESTORS) || image.has_row(&rows::TOPIC_ORIGIN.of(key.topic));
    let follow = |next, range: &std::ops::Range<Offset>| {
        (range.contains(&next) || has_gaps && next < range.start).then_some(range.end)
    };
    if ranges.iter().try_fold(catalog.start, follow) != Some(catalog.end.max(catalog.start)) {
        return Err(format!("its objects have the offsets {ranges:?}"));
    }
    let released = before.0.released.max(catalog.start)..catalog.released;
    let is_released = |o: &&Rc<Object>| o.offsets.start.max(released.start) < o.offsets.end.min(released.end);
    match (named.iter().filter(is_released)).find(|object| !cluster.bucket.is_sound(object)) {
        Some(object) => Err(format!(
            "replicas may delete {:?}, and {} is lost or altered",
            object.offsets, object.name
        )),
        None => Ok(()),
    }
}

/// Whether an object is among these, or its batches are. One that is uploaded again leaves out deleted batches.
fn is_among(object: &Rc<Object>, all: &[Rc<Object>]) -> bool {
    (all.iter())
        .any(|other| Rc::ptr_eq(other, object) || other.has_batches() && object.batches.ends_with(&other.batches))
}

/// Whether these objects have the same batches between other bounds. A page that is rebuilt without some of its
/// objects may take an uncommitted upload for a part of their records, and the log for the rest.
fn is_spread_over(object: &Object, all: &[Rc<Object>]) -> bool {
    let overlaps =
        |other: &&Rc<Object>| other.offsets.start < object.offsets.end && object.offsets.start < other.offsets.end;
    let mut others = Vec::from_iter(all.iter().filter(overlaps));
    others.sort_by_key(|other| other.offsets.start);
    let joined = Vec::from_iter(others.iter().flat_map(|other| &other.batches).copied());
    memchr::memmem::find(&joined, &object.batches).is_some()
}

impl World {
    /// What is left to do in a cluster without faults and writes, if anything.
    pub(super) fn tiering_backlog(&self) -> Option<String> {
        let (watch, cluster, bucket) = (&self.store_watch, &self.cluster, &self.cluster.bucket);
        for &key in &watch.tiered {
            let (catalog, named) = watch.catalogs.get(&key).cloned().unwrap_or_default();
            let slot = cluster.leader(key).and_then(|leader| leader.replication.slot(&key));
            let Some(stable) = slot.map(|slot| slot.partition.last_stable_offset()) else {
                return Some(format!("{key} has no leader"));
            };
            if catalog.end.max(catalog.start) < stable {
                return Some(format!("{key} is not uploaded up to {stable}:\n{catalog}"));
            }
            if let Some(object) = named.iter().find(|object| !bucket.is_sound(object)) {
                return Some(format!("{} is not uploaded again:\n{catalog}", object.name));
            }
            let starts = Vec::from_iter(cluster.nodes().filter_map(|node| cluster.local_start(node, key)));
            if starts.iter().any(|start| *start < stable) {
                return Some(format!("the replicas of {key} still start at {starts:?}:\n{catalog}"));
            }
        }
        match bucket.names(TOPICS).iter().find(|name| !watch.is_named(name)) {
            Some(name) => Some(format!("{name} leaks")),
            None if bucket.expects(TOPICS) => Some("a PUT is on its way".into()),
            None => Some(bucket.names(objects::BACKUPS))
                .filter(|backups| !(1..=3).contains(&backups.len()))
                .map(|backups| format!("the backups are {backups:?}")),
        }
    }

    /// Waits until all records are in the store and on no disk, and the store has nothing else.
    pub(crate) fn check_store(&mut self) -> Result<(), String> {
        self.settle_store(RECOVERY_MS)
    }

    pub(super) fn settle_store(&mut self, within_ms: i64) -> Result<(), String> {
        let is_settled = |world: &Self| world.now % 50 == 0 && world.tiering_backlog().is_none();
        let settled = self.step_until("the store settles", within_ms, is_settled);
        settled.map_err(|found| format!("{}; {found}", self.tiering_backlog().unwrap_or_default()))
    }
}
