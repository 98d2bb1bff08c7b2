//! Makes sure that all nodes write to one store, and that no other cluster does.
//!
//! The steward writes an empty object with a random name, and commits that name. A node that does not
//! find the object has another bucket, or a folder that is not shared, and its uploads would be lost.

use millrace_cluster::metadata::{
    Image, MetadataRecord, rows,
    tier::{Catalog, Role},
};
use millrace_engine::host::Host;

use super::{error::TierError, state::Tiering};
use crate::{
    error::BrokerError,
    node::services::NodePlatform,
    remote::{RemoteError, names},
};

/// Folders at the top of the store in which another cluster's claim is looked for.
const FOLDERS_MAX: usize = 100;
/// Intervals between two looks at partitions, for which a successful check counts.
const CHECKED_INTERVALS: u32 = 10;

impl<P: NodePlatform> Tiering<P> {
    /// Fails unless this node has lately found its cluster's claim in the store, and no backup of another history.
    pub(super) async fn check_store(&self) -> Result<(), TierError> {
        let _turn = self.checking.acquire(1).await;
        let host = &self.context.host;
        if let Some((result, _)) = self
            .checked
            .borrow()
            .as_ref()
            .filter(|(_, until)| host.uptime() < *until)
        {
            return result.clone();
        }
        let result = match self.find_claim(&self.context.view().image).await {
            Ok(()) => self.check_history().await.map(drop),
            failed => failed,
        };
        let time = self.settings.tiering_task_interval * if result.is_ok() { CHECKED_INTERVALS } else { 1 };
        self.checked.replace(Some((result.clone(), host.uptime() + time)));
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
        self.checked.borrow_mut().take_if(|(result, _)| result.is_ok());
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

    /// Claims the store unless the cluster has. A cluster may change to another store as long as no record
    /// is only in the old one. Runs on the first shard.
    pub(super) async fn claim_store(&self) -> Result<(), TierError> {
        let view = self.context.view();
        let is_needed = |catalog: &Catalog| catalog.role != Role::Backup && catalog.has_records();
        let is_free = |image: &Image| !image.catalogs().iter().any(|(_, catalog)| is_needed(catalog));
        match self.find_claim(&view.image).await {
            Err(TierError::Unclaimed) => {}
            Err(error @ TierError::OtherStore { .. }) if is_free(&view.image) => {
                // With objects of this cluster it is the old store, which a restored cluster has taken over.
                if !self
                    .remote
                    .list(names::topics(&view.image.cluster_id))
                    .await?
                    .folders
                    .is_empty()
                {
                    return Err(error);
                }
                self.check_no_other_cluster(&view.image).await?;
            }
            found => return found,
        }
        let token = self.context.host.random_id().simple().to_string();
        let name = format!("{}/{token}", names::claims(&view.image.cluster_id));
        self.remote.put(name, Vec::new()).await?;
        let before = view.image.row(&rows::CLAIM);
        let decide = |image: &Image| -> Vec<MetadataRecord> {
            if image.row(&rows::CLAIM) != before || before.is_some() && !is_free(image) {
                return Vec::new();
            }
            // Backups of compacted topics are in the old store, and are made again.
            let stale = (image.catalogs().iter()).filter(|(_, catalog)| before.is_some() && catalog.has_records());
            let emptied = stale.map(|(key, catalog)| {
                let mut emptied = catalog.emptied(Role::Backup);
                emptied.generation += 1;
                emptied.record(key)
            });
            emptied.chain([rows::CLAIM.set(&token)]).collect()
        };
        let controller = &self.node.coordinator().controller;
        (controller.change_in_parts(&self.node, decide).await).map_err(BrokerError::from)?;
        self.checked.take();
        self.find_claim(&self.context.view().image).await
    }
}
