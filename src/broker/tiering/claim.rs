//! Makes sure that all nodes write to one store, and that no other cluster does.
//!
//! The steward writes an empty object with a random name, and commits that name. A node that does not
//! find the object has another bucket, or a folder that is not shared, and its uploads would be lost.
//!
//! A store without the claim may be a new one, or a mount point without its mount. The cluster *moves* there only
//! if its disks can replace what the old store has, and it moves back by the same rule.

use std::time::Duration;

use millrace_cluster::metadata::{
    Image, MetadataRecord, TopicImage, rows,
    tier::{Catalog, Role},
};
use millrace_engine::host::Host;

use super::{error::TierError, state::Tiering};
use crate::{
    error::BrokerError,
    node::services::NodePlatform,
    tiering::reads::{RemoteError, names},
};

/// Folders at the top of the store in which another cluster's claim is looked for.
const FOLDERS_MAX: usize = 100;
/// Intervals between two looks at partitions, for which a successful check counts.
const CHECKED_INTERVALS: u32 = 10;
/// An object beside the claims, with which an operator gives up the restore points in the old store.
const CONSENT: &str = "move-here";

/// The result of a check of the store.
pub(super) struct Check {
    result: Result<(), TierError>,
    /// The result counts until this uptime, and only while the cluster has this claim.
    until: Duration,
    token: Option<String>,
}

/// Whether the cluster may leave its store: no record and, without `has_consent`, no kept restore point is only there.
fn is_free(image: &Image, has_consent: bool) -> bool {
    let is_needed = |catalog: &Catalog| catalog.role != Role::Backup && catalog.has_records();
    let has_tail =
        |topic: &TopicImage| (topic.enumerate()).any(|(_, index, _)| image.has_row(&rows::TAIL.of(topic.key(index))));
    let is_restoring = || image.has_row(&rows::RESTORING) || image.topics().any(|topic| has_tail(topic));
    let has_kept_point = || image.rows(&rows::POINT).iter().any(|(_, point)| point.is_kept());
    !image.catalogs().iter().any(|(_, catalog)| is_needed(catalog))
        && !is_restoring()
        && (has_consent || !has_kept_point())
}

/// The records that forget all objects of the old store. Backups of compacted topics are made again.
fn leaving(image: &Image) -> Vec<MetadataRecord> {
    let stale = (image.catalogs().iter()).filter(|(_, catalog)| catalog.has_records());
    let emptied = stale.map(|(key, catalog)| {
        let mut emptied = catalog.emptied(Role::Backup);
        emptied.generation += 1;
        emptied.record(key)
    });
    let points = image.row_keys(&rows::POINT).into_iter();
    points.map(|id| rows::POINT.at(id).remove()).chain(emptied).collect()
}

/// Of the `tokens` in a store, the one under which this history has last announced a backup.
fn earlier_claim(image: &Image, tokens: &[String]) -> Option<String> {
    let last_announced = |token: &String| image.row(&rows::ANNOUNCED.at(token.clone()))?.pop();
    let known = tokens.iter().filter_map(|token| Some((last_announced(token)?, token)));
    known.max().map(|(_, token)| token.clone())
}

impl<P: NodePlatform> Tiering<P> {
    /// Fails unless this node has lately found its cluster's claim in the store, and no backup of another history.
    pub(super) async fn check_store(&self) -> Result<(), TierError> {
        let _turn = self.checking.acquire(1).await;
        let host = &self.context.host;
        let view = self.context.view();
        let token = view.image.row(&rows::CLAIM);
        let counts = |check: &&Check| host.uptime() < check.until && check.token == token;
        if let Some(check) = self.checked.borrow().as_ref().filter(counts) {
            return check.result.clone();
        }
        let result = match self.find_claim(&view.image).await {
            Ok(()) => self.check_history().await.map(drop),
            failed => failed,
        };
        let time = self.settings.tiering_task_interval * if result.is_ok() { CHECKED_INTERVALS } else { 1 };
        self.checked.replace(Some(Check {
            result: result.clone(),
            until: host.uptime() + time,
            token,
        }));
        match &result {
            // The steward is about to claim it, or the metadata is not known to be the latest.
            Err(TierError::Unclaimed | TierError::Superseded | TierError::Starting) => {}
            // On the steward's shard, the store works once a backup has succeeded.
            Ok(()) if self.last_backup_ms.get().is_some() => {}
            _ => self.note_store(result.clone()),
        }
        result
    }

    /// Has the next upload check the store first, instead of reading an object in vain.
    pub(super) fn doubt_store(&self) {
        self.checked.borrow_mut().take_if(|check| check.result.is_ok());
    }

    async fn find_claim(&self, image: &Image) -> Result<(), TierError> {
        let Some(token) = image.row(&rows::CLAIM) else {
            self.check_no_other_cluster(image).await?;
            return Err(TierError::Unclaimed);
        };
        let folder = names::claims(&image.cluster_id);
        let is_there = (self.remote.list(folder.clone()).await?.objects.iter()).any(|(name, _)| *name == token);
        is_there.then_some(()).ok_or_else(|| TierError::OtherStore {
            name: format!("{folder}/{token}"),
        })
    }

    /// Tells the leaders of this node's replicas whether it finds the claim. Runs on the first shard.
    pub(super) async fn report_claim(&self) {
        let (view, node) = (self.context.view(), &self.node);
        let Some(token) = view.image.row(&rows::CLAIM) else {
            return;
        };
        let found = match self.check_store().await {
            Ok(()) => Some(token),
            Err(TierError::OtherStore { .. } | TierError::Remote(RemoteError::NoStore)) => None,
            // The store may be down for all nodes.
            Err(_) => return,
        };
        let row = rows::FOUND_CLAIM.at(view.me);
        if view.image.row(&row) != found {
            let decide = |_: &Image| (vec![row.set_or_remove(found.as_ref())], ());
            // After a failure the entry still differs at the next call.
            _ = node.coordinator().controller.change(node, decide).await;
        }
    }

    /// A restored cluster shares the store with its ancestors, and with other clusters restored from them.
    async fn check_no_other_cluster(&self, image: &Image) -> Result<(), TierError> {
        let mut folders = self.remote.list(String::new()).await?.folders;
        if names::own_era(image) > 0 || folders.contains(&image.cluster_id) {
            return Ok(());
        }
        folders.sort();
        for cluster in folders.into_iter().take(FOLDERS_MAX) {
            if !self.remote.list(names::claims(&cluster)).await?.objects.is_empty() {
                return Err(TierError::Foreign { cluster });
            }
        }
        Ok(())
    }

    /// Claims the store unless the cluster has, which may move the cluster there. Runs on the first shard.
    pub(super) async fn claim_store(&self) -> Result<(), TierError> {
        let view = self.context.view();
        let (folder, before) = (names::claims(&view.image.cluster_id), view.image.row(&rows::CLAIM));
        let (earlier, has_consent) = match self.find_claim(&view.image).await {
            Err(TierError::Unclaimed) => (None, false),
            Err(error @ TierError::OtherStore { .. }) if is_free(&view.image, true) => {
                let objects = self.remote.list(folder.clone()).await?.objects;
                let (consent, tokens): (Vec<_>, Vec<_>) =
                    (objects.into_iter().map(|(name, _)| name)).partition(|name| name == CONSENT);
                if !is_free(&view.image, !consent.is_empty()) || !self.may_enter(&view.image, &tokens).await? {
                    return Err(error);
                }
                (earlier_claim(&view.image, &tokens), !consent.is_empty())
            }
            found => return found,
        };
        // An earlier claim brings back the names of this store's backups, which tell those of a copy apart.
        let token = match earlier {
            Some(token) => token,
            None => {
                let token = self.context.host.random_id().simple().to_string();
                self.remote.put(format!("{folder}/{token}"), Vec::new()).await?;
                token
            }
        };
        let decide = |image: &Image| -> Vec<MetadataRecord> {
            if image.row(&rows::CLAIM) != before || before.is_some() && !is_free(image, has_consent) {
                return Vec::new();
            }
            let mut records = if before.is_some() { leaving(image) } else { Vec::new() };
            records.push(rows::CLAIM.set(&token));
            records
        };
        let controller = &self.node.coordinator().controller;
        (controller.change_in_parts(&self.node, decide).await).map_err(BrokerError::from)?;
        self.checked.take();
        self.find_claim(&self.context.view().image).await?;
        if before.is_some() {
            tracing::warn!(
                "the object store lacked this cluster's claim, so the cluster has moved to it: compacted topics are \
                 uploaded again, and earlier restore points are given up"
            );
        }
        if has_consent {
            let deleted = self.remote.delete_each(vec![format!("{folder}/{CONSENT}")]).await;
            deleted.map_err(|(_, error)| error)?;
        }
        Ok(())
    }

    /// Whether a store that has `tokens`, but not the current claim, is new or an earlier one of this history.
    async fn may_enter(&self, image: &Image, tokens: &[String]) -> Result<bool, TierError> {
        if !tokens.is_empty() {
            // Below feature level 13 no backup is announced, so only the backups tell whose claims these are.
            let has_own_backup = !self.check_history().await?.is_empty();
            if has_own_backup || earlier_claim(image, tokens).is_some() {
                return Ok(true);
            }
        }
        // With objects but no claim of this history, a restored cluster has taken the store over, or a copy uses it.
        let topics = self.remote.list(names::topics(&image.cluster_id)).await?;
        if !topics.folders.is_empty() {
            return Ok(false);
        }
        self.check_no_other_cluster(image).await.map(|()| true)
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::points::{PointId, StoredPoint};

    use super::*;

    fn with_point(retention_ms: u64) -> Image {
        let (id, bytes) = (PointId { version: 7, time_ms: 1 }, 100);
        Image::default().apply(&[rows::POINT.at(id).set(StoredPoint { bytes, retention_ms })])
    }

    #[test]
    fn a_move_forgets_restore_points_and_needs_consent_for_kept_ones() {
        assert!(is_free(&with_point(0), false));
        let kept = with_point(1000);
        assert!(!is_free(&kept, false) && is_free(&kept, true));
        assert!(kept.apply(&leaving(&kept)).rows(&rows::POINT).is_empty());
    }

    #[test]
    fn a_restore_holds_the_cluster_in_its_store() {
        assert!(!is_free(
            &Image::default().apply(&[rows::RESTORING.set(rows::True)]),
            true
        ));
    }

    #[test]
    fn the_claim_with_the_latest_announcement_is_taken_again() {
        let announced = |token: &str, version: u64| rows::ANNOUNCED.at(token).set(vec![(version, 0u64)]);
        let image = Image::default().apply(&[announced("a", 9), announced("b", 5), announced("elsewhere", 12)]);
        let tokens = ["a", "b", "of-a-copy"].map(String::from);
        assert_eq!(earlier_claim(&image, &tokens).as_deref(), Some("a"));
        assert_eq!(earlier_claim(&image, &tokens[2..]), None);
    }
}
