//! Deletes the objects that nothing needs, as [`garbage`] decides.
//!
//! Most are found without a request, as the difference between two catalogs. A slow pass lists every partition's
//! folder, and finds the rest: uploads that were never committed, what only an expired restore point has held, and
//! what an earlier steward had yet to delete. So no list of pending deletions can be lost.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use millrace_cluster::metadata::{
    Image,
    points::Loan,
    rows,
    tier::{Catalogs, ObjectId, TierPart},
};
use millrace_engine::{PartitionKey, host::Host, sync::concurrently};
use uuid::Uuid;

use super::{
    error::TierError,
    garbage::{self, CatalogDifference, Horizon},
    state::Tiering,
};
use crate::{
    node::{controller::CaughtUp, services::NodePlatform},
    tiering::{
        reads::{RemoteError, names},
        store::PAGE_OBJECTS,
    },
};

/// Folders that are listed side by side, and changes whose pages are read so.
const AT_ONCE: usize = 8;
/// Changes and objects that wait for their deletion. Further ones are left to the slow pass.
const WAITING_MAX: usize = 100_000;
/// Longest wait before a refused deletion is tried again.
const RETRY_MAX: Duration = Duration::from_hours(1);
/// Least time that a round may take for listings. Otherwise it is the interval between two backups.
const TIME_MIN: Duration = Duration::from_secs(5);

/// A partition's folder below the cluster of an era.
type Folder = (u32, PartitionKey);

/// An object that a catalog has dropped.
struct Dropped {
    key: PartitionKey,
    part: TierPart,
    dropped_in: u64,
}

/// A listing that is due.
#[derive(Clone, Default)]
struct Listing {
    /// It waits until all holders have this generation of the catalog.
    generation: u64,
    /// The highest generation that has asked for a listing. If that is a later one, another listing follows.
    latest: u64,
    /// The topic is [gone](Horizon::is_gone).
    is_gone: bool,
    /// The last name that was looked at.
    after: String,
}

impl Listing {
    fn at(generation: u64) -> Self {
        Self {
            generation,
            latest: generation,
            ..Self::default()
        }
    }
}

/// The differences between catalogs, which the steward notes while a sweep runs.
#[derive(Default)]
pub(super) struct Changes {
    /// The catalogs at the last look, and their version of the metadata.
    seen: Option<(u64, Catalogs)>,
    /// Each with the generation after it.
    changes: Vec<(PartitionKey, u64, CatalogDifference)>,
    /// Deleted topics, each with a version of the metadata that lacks it.
    deleted: BTreeMap<Uuid, u64>,
}

impl Changes {
    pub(super) fn note(&mut self, image: &Image) {
        if self.seen.as_ref().is_some_and(|(version, _)| *version == image.version) {
            return;
        }
        let Some((_, seen)) = self.seen.replace((image.version, image.catalogs().clone())) else {
            return;
        };
        // Both are in the order of their keys, so no lookup is needed.
        let (mut seen, mut deleted) = (seen.iter().peekable(), Vec::new());
        for (key, after) in image.catalogs().iter() {
            deleted.extend(std::iter::from_fn(|| seen.next_if(|(other, _)| *other < key)));
            let before = seen.next_if(|(other, _)| *other == key).map(|(_, before)| before);
            if before.is_none_or(|before| !Arc::ptr_eq(before, after)) && self.changes.len() < WAITING_MAX {
                let change = garbage::change(&before.cloned().unwrap_or_default(), after);
                if change.may_hide || !change.gone.is_empty() {
                    self.changes.push((*key, after.generation, change));
                }
            }
        }
        let topics = deleted
            .into_iter()
            .chain(seen)
            .map(|(key, _)| (key.topic, image.version));
        self.deleted
            .extend(topics.take(WAITING_MAX.saturating_sub(self.deleted.len())));
    }
}

/// The slow pass.
#[derive(Default)]
struct Pass {
    /// The uptime at which it began.
    began: Duration,
    left: VecDeque<Folder>,
    total: usize,
    /// Whether this cluster owned its ancestors' objects then; `None` before the first pass.
    owned_ancestors: Option<bool>,
}

#[derive(Default)]
pub(super) struct Sweeper {
    dropped: Vec<Dropped>,
    /// Deleted topics whose folders are still to be listed, by era.
    deleted: BTreeMap<(u32, Uuid), u64>,
    listings: BTreeMap<Folder, Listing>,
    /// Names that the store has refused to delete, by the uptime of the next attempt and the last wait.
    refused: BTreeMap<(Duration, Duration), Vec<String>>,
    pass: Pass,
}

/// The eras whose folders this cluster may delete from.
fn own_eras(image: &Image) -> std::ops::RangeInclusive<u32> {
    let own = names::own_era(image);
    (if image.has_row(&rows::OWNS_ANCESTORS) { 0 } else { own })..=own
}

impl Sweeper {
    /// Runs one round. Each step goes on if another fails, and the first failure is returned.
    pub(super) async fn sweep<P: NodePlatform>(
        &mut self,
        tiering: &Tiering<P>,
        horizon: &Horizon,
        changes: &RefCell<Changes>,
    ) -> Result<(), TierError> {
        let until = || tiering.context.host.uptime() + tiering.settings.backup_interval.max(TIME_MIN);
        let (noted, deleted) = {
            let changes = &mut *changes.borrow_mut();
            (
                std::mem::take(&mut changes.changes),
                std::mem::take(&mut changes.deleted),
            )
        };
        for (topic, version) in deleted {
            (self.deleted).extend(own_eras(horizon.latest()).map(|era| ((era, topic), version)));
        }
        [
            self.delete_dropped(tiering, horizon, noted).await,
            self.retry(tiering).await,
            self.plan_pass(tiering, horizon).await,
            self.open_deleted(tiering, horizon, until()).await,
            self.list(tiering, horizon, until()).await,
            // Last, because only the next horizon is without these loans.
            self.end_loans(tiering, horizon).await,
        ]
        .into_iter()
        .collect()
    }

    /// Has a partition's folders listed, once all holders have this generation.
    fn plan_listing(&mut self, horizon: &Horizon, key: PartitionKey, generation: u64) {
        for era in own_eras(horizon.latest()) {
            // An earlier generation stays, or a partition that changes all the time would never be listed.
            let listing = self.listings.entry((era, key)).or_insert(Listing::at(generation));
            listing.latest = listing.latest.max(generation);
        }
    }

    fn finish_listing(&mut self, folder: Folder) {
        if let Some(done) = self.listings.remove(&folder)
            && done.latest > done.generation
        {
            self.listings.insert(folder, Listing::at(done.latest));
        }
    }

    async fn delete_dropped<P: NodePlatform>(
        &mut self,
        tiering: &Tiering<P>,
        horizon: &Horizon,
        mut noted: Vec<(PartitionKey, u64, CatalogDifference)>,
    ) -> Result<(), TierError> {
        // Kept points hold objects for days, which is the time scale of the slow pass.
        if horizon.has_kept_point() {
            self.dropped.clear();
            return Ok(());
        }
        let view = tiering.context.view();
        let exists = |key: &PartitionKey| view.image.catalogs().get(key).is_some();
        noted.retain(|(key, ..)| exists(key));
        let each = noted.iter().map(|(key, _, change)| gone_parts(tiering, *key, change));
        for (&(key, dropped_in, ref change), gone) in noted.iter().zip(concurrently(AT_ONCE, each).await) {
            let room = WAITING_MAX.saturating_sub(self.dropped.len());
            if change.may_hide || !gone.as_ref().is_ok_and(|gone| gone.len() <= room) {
                self.plan_listing(horizon, key, dropped_in);
            }
            let is_own = |part: &TierPart| {
                own_eras(&view.image).contains(&part.id.era) && names::holder(&view.image, &key, part.id) == key
            };
            let gone = gone.unwrap_or_default().into_iter().filter(is_own);
            (self.dropped).extend(gone.take(room).map(|part| Dropped { key, part, dropped_in }));
        }
        self.dropped.retain(|dropped| exists(&dropped.key));
        let free = (self.dropped).extract_if(.., |d| horizon.is_free(d.key, &d.part, d.dropped_in));
        let is_expired = |d: &Dropped| (view.image.catalogs().get(&d.key)).is_some_and(|c| d.part.end <= c.start);
        let (expired, replaced): (Vec<_>, _) = free.partition(|d| d.part.is_page() || is_expired(d));
        let [expired, replaced] = [expired, replaced]
            .map(|all| Vec::from_iter(all.iter().map(|d| names::object(&view.image, &d.key, d.part.id))));
        let outcome = self.delete(tiering, expired, Duration::ZERO).await;
        outcome.and(self.delete_unnamed(tiering, replaced, Duration::ZERO).await)
    }

    async fn delete<P: NodePlatform>(
        &mut self,
        tiering: &Tiering<P>,
        names: Vec<String>,
        waited: Duration,
    ) -> Result<(), TierError> {
        let deleted = tiering.remote.delete_each(names).await;
        deleted.map_err(|(left, error)| self.postpone(tiering, (left, waited), error))
    }

    /// As [`delete`](Self::delete), but spares the objects that a [rebuilt page](garbage) has named meanwhile.
    async fn delete_unnamed<P: NodePlatform>(
        &mut self,
        tiering: &Tiering<P>,
        names: Vec<String>,
        waited: Duration,
    ) -> Result<(), TierError> {
        match unnamed(tiering, &names).await {
            Ok(unnamed) => self.delete(tiering, unnamed, waited).await,
            Err(error) => Err(self.postpone(tiering, (names, waited), error)),
        }
    }

    /// Has deletions tried again after twice the time that they have `waited`.
    fn postpone<P: NodePlatform>(
        &mut self,
        tiering: &Tiering<P>,
        (mut names, waited): (Vec<String>, Duration),
        cause: RemoteError,
    ) -> TierError {
        let wait = (2 * waited).min(RETRY_MAX).max(tiering.settings.backup_interval);
        names.truncate(WAITING_MAX.saturating_sub(self.refused.values().map(Vec::len).sum()));
        let at = (tiering.context.host.uptime() + wait, wait);
        self.refused.entry(at).or_default().extend(names);
        cause.into()
    }

    async fn retry<P: NodePlatform>(&mut self, tiering: &Tiering<P>) -> Result<(), TierError> {
        let later = self.refused.split_off(&(tiering.context.host.uptime(), Duration::MAX));
        let mut outcome = Ok(());
        for ((_, waited), names) in std::mem::replace(&mut self.refused, later) {
            outcome = outcome.and(self.delete_unnamed(tiering, names, waited).await);
        }
        outcome
    }

    /// Whether the store has refused deletions that are still to be tried again.
    pub(super) fn has_refused(&self) -> bool {
        self.refused.values().any(|names| !names.is_empty())
    }

    async fn end_loans<P: NodePlatform>(&mut self, tiering: &Tiering<P>, horizon: &Horizon) -> Result<(), TierError> {
        let (node, ended) = (&tiering.node, horizon.ended_loans());
        if ended.is_empty() {
            return Ok(());
        }
        let remove = |image: &Image| {
            let left = ended.iter().map(|key| rows::LOANS.at(*key));
            left.filter(|row| image.has_row(row)).map(|row| row.remove()).collect()
        };
        let controller = &node.coordinator().controller;
        (controller.change_in_parts(node, remove).await).map_err(|_| TierError::Superseded)?;
        let latest = horizon.latest();
        for key in ended {
            for Loan { lender: topic, .. } in latest.row(&rows::LOANS.at(key)).unwrap_or_default() {
                match latest.topic_by_id(&topic) {
                    Some(_) => self.plan_listing(horizon, PartitionKey { topic, ..key }, 0),
                    None => (self.deleted).extend(own_eras(latest).map(|era| ((era, topic), latest.version))),
                }
            }
        }
        Ok(())
    }

    /// Begins a pass if that is due, and plans its listings evenly over its time.
    async fn plan_pass<P: NodePlatform>(&mut self, tiering: &Tiering<P>, horizon: &Horizon) -> Result<(), TierError> {
        let (node, now, interval) = (
            &tiering.node,
            tiering.context.host.uptime(),
            tiering.settings.sweep_interval,
        );
        let owns = horizon.latest().has_row(&rows::OWNS_ANCESTORS);
        let is_first = self.pass.owned_ancestors != Some(owns);
        if is_first || self.pass.left.is_empty() && now >= self.pass.began + interval {
            let (clusters, mut topics) = (names::lineage(horizon.latest()), Vec::new());
            for era in own_eras(horizon.latest()) {
                let folders = tiering
                    .remote
                    .list(names::topics(&clusters[era as usize]))
                    .await?
                    .folders;
                topics.extend(folders.iter().filter_map(|id| Some((era, Uuid::try_parse(id).ok()?))));
            }
            // A topic that has a folder, and is not in later metadata, is deleted.
            if node.coordinator().controller.catch_up(node).await != CaughtUp::Yes {
                return Err(TierError::Superseded);
            }
            let (view, mut left) = (tiering.context.view(), VecDeque::new());
            topics.sort_unstable();
            for (era, id) in topics {
                match view.image.topic_by_id(&id) {
                    Some(topic) => left.extend(topic.enumerate().map(|(_, index, _)| (era, topic.key(index)))),
                    None => _ = self.deleted.entry((era, id)).or_insert(view.image.version),
                }
            }
            // What the last steward had yet to delete is not known. With kept points that can wait.
            if is_first && !horizon.has_kept_point() {
                for (_, key) in left.drain(..) {
                    let generation = view.image.catalogs().get(&key).map_or(0, |catalog| catalog.generation);
                    self.plan_listing(horizon, key, generation);
                }
            }
            // Stewards may change more often than a pass takes.
            let first = tiering.context.host.random_id().as_u64_pair().0 as usize;
            left.rotate_left(first.checked_rem(left.len()).unwrap_or(0));
            self.pass = Pass {
                began: now,
                total: left.len(),
                left,
                owned_ancestors: Some(owns),
            };
        }
        let share = (now - self.pass.began).div_duration_f64(interval).min(1.0);
        let not_due = self.pass.total - (self.pass.total as f64 * share) as usize;
        let due = self.pass.left.len().saturating_sub(not_due);
        for folder in self.pass.left.drain(..due) {
            let listing = self.listings.entry(folder).or_default();
            // A point that is not replaced must not hold up the pass.
            listing.generation = 0;
        }
        Ok(())
    }

    /// Plans the listings of the deleted topics that nothing has any more.
    async fn open_deleted<P: NodePlatform>(
        &mut self,
        tiering: &Tiering<P>,
        horizon: &Horizon,
        until: Duration,
    ) -> Result<(), TierError> {
        let (clusters, mut outcome) = (names::lineage(horizon.latest()), Ok(()));
        let gone = self
            .deleted
            .iter()
            .filter(|((era, id), version)| horizon.is_gone((*era, id), **version));
        for (era, topic) in Vec::from_iter(gone.map(|(folder, _)| *folder)) {
            if tiering.context.host.uptime() >= until {
                break;
            }
            match (tiering
                .remote
                .list(format!("{}/{topic}", names::topics(&clusters[era as usize]))))
            .await
            {
                Ok(found) => {
                    let listing = Listing {
                        is_gone: true,
                        ..Listing::default()
                    };
                    let indexes = found.folders.iter().filter_map(|index| index.parse().ok());
                    let folders = indexes.map(|partition| (era, PartitionKey { topic, partition }));
                    self.listings.extend(folders.map(|folder| (folder, listing.clone())));
                    self.deleted.remove(&(era, topic));
                }
                Err(error) => outcome = outcome.and(Err(error.into())),
            }
        }
        outcome
    }

    /// Goes on with the listings that are due. Each gets one page in turn, so that a long one delays no other.
    async fn list<P: NodePlatform>(
        &mut self,
        tiering: &Tiering<P>,
        horizon: &Horizon,
        until: Duration,
    ) -> Result<(), TierError> {
        let view = tiering.context.view();
        // A deleted topic gets its listings later.
        (self.listings).retain(|(_, key), l| view.image.catalogs().get(key).is_some() || l.is_gone);
        let is_due = |key: PartitionKey, generation| generation == 0 || horizon.has_reached(key, generation);
        let due = self.listings.iter().filter(|((_, key), l)| is_due(*key, l.generation));
        let (mut due, mut outcome) = (VecDeque::from_iter(due.map(|(folder, _)| (*folder, None))), Ok(()));
        while !due.is_empty() && tiering.context.host.uptime() < until {
            let some = Vec::from_iter(due.drain(..due.len().min(AT_ONCE)));
            let each = (some.iter().cloned())
                .map(|(folder, named)| list_page(tiering, horizon, folder, self.listings[&folder].clone(), named));
            let (pages, mut unused) = (concurrently(AT_ONCE, each).await, Vec::new());
            for ((folder, _), page) in some.into_iter().zip(pages) {
                match page {
                    Ok(Page { names, next }) => {
                        unused.extend(names);
                        match next {
                            Some((after, named)) => {
                                self.listings.entry(folder).or_default().after = after;
                                due.push_back((folder, Some(named)));
                            }
                            None => self.finish_listing(folder),
                        }
                    }
                    // Without its page nothing of a partition is known to be unused. Its leader reports that.
                    Err(error) if error.is_damage() => self.finish_listing(folder),
                    Err(error) => outcome = outcome.and(Err(error.into())),
                }
            }
            outcome = outcome.and(self.delete_unnamed(tiering, unused, Duration::ZERO).await);
        }
        outcome
    }
}

/// The objects and pages that a change has dropped.
async fn gone_parts<P: NodePlatform>(
    tiering: &Tiering<P>,
    key: PartitionKey,
    change: &CatalogDifference,
) -> Result<Vec<TierPart>, RemoteError> {
    let (mut gone, stays) = (BTreeMap::new(), named(tiering, key, &change.pages).await?);
    for part in &change.gone {
        let objects = tiering.remote.objects_of(key, part).await?;
        gone.extend(objects.into_iter().chain([*part]).map(|part| (part.id, part)));
    }
    Ok(gone.into_values().filter(|part| !stays.contains(&part.id)).collect())
}

/// The ids of these parts, and of the objects that the pages among them list.
async fn named<P: NodePlatform>(
    tiering: &Tiering<P>,
    key: PartitionKey,
    parts: &[TierPart],
) -> Result<BTreeSet<ObjectId>, RemoteError> {
    let mut ids = BTreeSet::new();
    for part in parts {
        let objects = tiering.remote.objects_of(key, part).await?;
        ids.extend(objects.iter().chain([part]).map(|part| part.id));
        if part.is_page() {
            tiering.context.host.yield_now().await;
        }
    }
    Ok(ids)
}

/// Those of these objects that their partitions' current catalogs do not name. A partition with a damaged page is
/// left to the slow pass.
async fn unnamed<P: NodePlatform>(tiering: &Tiering<P>, objects: &[String]) -> Result<Vec<String>, RemoteError> {
    let (mut groups, mut unnamed) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for name in objects {
        let (key, id) = names::parse(name).expect("the sweep deletes only objects of partitions");
        groups.entry(key).or_default().push((id, name));
    }
    for (key, group) in groups {
        let catalog = tiering.context.view().image.catalogs().get(&key).cloned();
        let ids = match named(tiering, key, &catalog.unwrap_or_default().parts).await {
            Err(error) if error.is_damage() => continue,
            ids => BTreeSet::from_iter(ids?.iter().map(|id| (id.generation, id.random))),
        };
        let is_named = |id: &ObjectId| ids.contains(&(id.generation, id.random));
        unnamed.extend(
            group
                .into_iter()
                .filter(|(id, _)| !is_named(id))
                .map(|(_, name)| name.clone()),
        );
    }
    Ok(unnamed)
}

/// One page of a listing.
#[derive(Default)]
struct Page {
    /// The objects that can be deleted.
    names: Vec<String>,
    /// The last name, unless this was the last page; and the objects that the holders name.
    next: Option<(String, Rc<BTreeSet<ObjectId>>)>,
}

async fn list_page<P: NodePlatform>(
    tiering: &Tiering<P>,
    horizon: &Horizon,
    (era, key): Folder,
    listing: Listing,
    known: Option<Rc<BTreeSet<ObjectId>>>,
) -> Result<Page, RemoteError> {
    let Some(needed) = horizon.needed(key, listing.is_gone) else {
        return Ok(Page::default());
    };
    let folder = names::partition(&names::lineage(horizon.latest())[era as usize], &key);
    let found = tiering.remote.list_after(folder.clone(), listing.after).await?;
    let named = match known {
        Some(named) => named,
        None => Rc::new(named(tiering, key, &needed.parts).await?),
    };
    let may_be_added =
        |id: &ObjectId| era == names::own_era(horizon.latest()) && id.generation >= needed.from_generation;
    let is_unused =
        |id: ObjectId| id.generation >= needed.below_generation && !may_be_added(&id) && !named.contains(&id);
    let unused = (found.iter()).filter(|(name, _)| names::id_of(era, name).is_some_and(is_unused));
    let names = unused.map(|(name, _)| format!("{folder}/{name}")).collect();
    // Names sort by their generation.
    let has_more = |(name, _): &&(String, u64)| !names::id_of(era, name).is_some_and(|id| may_be_added(&id));
    let last = found.get(PAGE_OBJECTS - 1).filter(has_more);
    let next = last.map(|(name, _)| (name.clone(), named));
    Ok(Page { names, next })
}
