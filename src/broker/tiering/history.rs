//! Keeps a copy of a cluster's data folders out of the store in which the original has gone on.
//!
//! A copy has the original's id and claim, and its metadata can reach any version. So the steward *announces*
//! each backup: it commits the backup's name before it writes the backup. A cluster that knows the name of the
//! store's newest backup has the history that led to it. Any other writes nothing, and deletes nothing.
//!
//! Until either of the two has written another backup, nothing tells the copy from the original. So a node that has
//! just started leaves a running original the time for that, and records leave the disks only once a backup names their
//! objects (`retention.rs`).
//!
//! Invariant: the latest metadata has the name of the newest backup that this history has announced and written.

use millrace_cluster::metadata::{Image, MetadataRecord, PROOF_LEVEL, rows};
use millrace_engine::host::Host;

use super::{
    backup::{self, Backup, Listed, Stamp},
    error::TierError,
    state::Tiering,
};
use crate::node::{controller::CaughtUp, services::NodePlatform};

/// Announced backups that may still arrive, beside those that the store has.
const PENDING_MAX: usize = 64;
/// Listings that one check makes while backups replace each other.
const LOOKS_MAX: usize = 4;
/// Intervals between two backups after which a cluster that has written none is taken to be stopped.
const SILENT_INTERVALS: u32 = 2;

/// The row with the announced backups in the store that has the current claim.
fn announced(image: &Image) -> rows::RowKind<(), (), Vec<Stamp>> {
    rows::ANNOUNCED.at(image.row(&rows::CLAIM).unwrap_or_default())
}

/// The names in an earlier store count too, since a folder may be back after it was not mounted.
fn is_announced(image: &Image, stamp: Stamp) -> bool {
    (image.rows(&rows::ANNOUNCED).iter()).any(|(_, known)| known.contains(&stamp))
}

/// A backup that another history has written side by side with one of this history, and so is not the newest.
fn rival<'a>(image: &Image, all: &'a [Listed]) -> Option<&'a Listed> {
    // The newest backup at the last announcement is the second of three names, and the first of fewer.
    let names = image.row(&announced(image))?;
    let since = *names.get(usize::from(names.len() > backup::KEPT))?;
    all.iter()
        .find(|backup| backup.stamp > since && !is_announced(image, backup.stamp))
}

/// The record that announces `next`. It keeps the names that the store has, which `listed` gives newest first,
/// and those that may still become the newest.
fn announcement(image: &Image, listed: &[Stamp], next: Stamp) -> MetadataRecord {
    let row = announced(image);
    let known = image.row(&row).into_iter().flatten();
    let pending: Vec<_> = known.filter(|stamp| Some(stamp) > listed.first()).collect();
    let pending = &pending[pending.len().saturating_sub(PENDING_MAX)..];
    // The newest has passed the check. An operator may remove it if it is damaged.
    let stored = listed.iter().take(backup::KEPT).rev();
    let stored = stored.filter(|stamp| Some(*stamp) == listed.first() || is_announced(image, **stamp));
    row.set(Vec::from_iter(stored.chain(pending).chain([&next]).copied()))
}

/// Whether `here` can have come from a backup that is not announced. Below [`PROOF_LEVEL`] none is, and only
/// the numbers that never decrease can tell.
fn may_follow(here: &Image, old: &Image) -> bool {
    let mut starts = old.brokers().filter_map(|before| {
        let before = &before.registration;
        let mut registered = here.brokers().map(|broker| &broker.registration);
        let now = registered.find(|now| (now.node, now.directory) == (before.node, before.directory))?;
        Some(before.start < now.start || before.incarnation == now.incarnation)
    });
    let mut catalogs = (old.catalogs().iter())
        .filter_map(|(key, before)| Some((before, here.catalogs().get(key)?)))
        .map(|(before, now)| (before.generation, &before.parts, now.generation, &now.parts));
    old.feature_level < PROOF_LEVEL
        && old.version <= here.version
        && starts.all(|follows| follows)
        && catalogs.all(|(before, parts, now, parts_now)| before < now || before == now && parts == parts_now)
}

impl<P: NodePlatform> Tiering<P> {
    /// Fails unless this cluster's history contains the store's newest backup. Returns the backups, newest first.
    pub(super) async fn check_history(&self) -> Result<Vec<Listed>, TierError> {
        let cluster = self.context.view().image.cluster_id.clone();
        let (folder, mut doubted) = (backup::folder(&cluster), None);
        for _ in 0..LOOKS_MAX {
            let all = backup::list(self, &folder).await?;
            let Some(newest) = all.first() else { return Ok(all) };
            let suspect = rival(&self.context.view().image, &all).unwrap_or(newest);
            // It was there before and after a look at the latest metadata, so it was not just forgotten.
            if doubted == Some(suspect.stamp) {
                let name = suspect.name.clone();
                return Err(TierError::Forked { name, cluster });
            }
            let is_own = match suspect.stamp == newest.stamp {
                true => self.is_own(&folder, newest.stamp).await,
                false => self.knows_name(suspect.stamp).await,
            };
            match is_own {
                Ok(true) if suspect.stamp != newest.stamp => {}
                Ok(true) if self.may_have_original(newest.stamp) => return Err(TierError::Starting),
                Ok(true) => {
                    self.backed_up_version.set(newest.stamp.0);
                    return Ok(all);
                }
                Ok(false) => doubted = Some(suspect.stamp),
                // A backup was replaced while it was read.
                Err(TierError::Remote(error)) if error.is_damage() => {}
                Err(error) => return Err(error),
            }
        }
        Err(TierError::Superseded)
    }

    /// Whether these data folders may be a copy whose original is about to write its next backup. Of two that
    /// start after the same backup, the first one's wait ends first.
    fn may_have_original(&self, (version, _): Stamp) -> bool {
        let (start_version, started) = self.started.get();
        let silence = self.settings.backup_interval.saturating_mul(SILENT_INTERVALS);
        let waits = version < start_version && self.context.host.uptime() - started < silence;
        if waits && self.context.shard == 0 && !self.has_logged_wait.replace(true) {
            tracing::info!("{}", TierError::Starting);
        }
        waits
    }

    /// Whether the latest metadata has announced a backup.
    async fn knows_name(&self, stamp: Stamp) -> Result<bool, TierError> {
        (self.node.share_store.catch_up().await).map_err(|_| TierError::Superseded)?;
        Ok(is_announced(&self.context.view().image, stamp))
    }

    async fn is_own(&self, folder: &str, stamp: Stamp) -> Result<bool, TierError> {
        let compared = self.compared.get();
        let is_known = |image: &Image| is_announced(image, stamp) || compared == Some((stamp, true));
        if is_known(&self.context.view().image) {
            return Ok(true);
        }
        (self.node.share_store.catch_up().await).map_err(|_| TierError::Superseded)?;
        let here = self.context.view().image.clone();
        if is_known(&here) {
            return Ok(true);
        }
        if stamp.0 > here.version || compared == Some((stamp, false)) {
            return Ok(false);
        }
        let (found, _) = backup::read_newest(self, folder, Backup::decode).await?;
        let is_own = match found.map(|found| (found.stamp(), found.image)) {
            Some((newer, _)) if newer > stamp => return Ok(false),
            Some((intact, old)) => is_announced(&here, intact) || may_follow(&here, &old),
            // All are damaged, so no restore can use them.
            None => true,
        };
        self.compared.set(Some((stamp, is_own)));
        Ok(is_own)
    }

    /// The latest metadata and the stamp of its backup, which is announced.
    /// `listed` has passed [`check_history`](Self::check_history). Runs on the first shard.
    pub(super) async fn announce(&self, listed: &[Listed]) -> Result<(Image, Stamp), TierError> {
        let (node, context) = (&self.node, &self.context);
        let (controller, listed) = (
            &node.coordinator().controller,
            Vec::from_iter(listed.iter().map(|b| b.stamp)),
        );
        let stamped = |image: &Image| (image.clone(), (image.version, context.wall_ms().max(0).unsigned_abs()));
        if controller.catch_up(node).await != CaughtUp::Yes {
            return Err(TierError::Superseded);
        }
        let decide = |image: &Image| {
            let (latest, stamp) = stamped(image);
            (vec![announcement(image, &listed, stamp)], (latest, stamp))
        };
        (controller.change(node, decide).await).map_err(|_| TierError::Superseded)
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::tier::{Catalog, Role};
    use millrace_engine::PartitionKey;
    use uuid::Uuid;

    use super::*;

    /// A line of `NAME VALUE`, as feature level 13 stores it.
    const GOLDEN: &str = include_str!("golden/announced_13.txt");

    fn claimed(image: &Image, token: &str) -> Image {
        image.apply(&[rows::CLAIM.set(token.to_owned())])
    }

    fn announce(image: &Image, listed: &[Stamp], next: Stamp) -> Image {
        image.apply(&[announcement(image, listed, next)])
    }

    #[test]
    fn the_announcements_of_level_13_are_read() {
        let (name, value) = GOLDEN.trim_end().split_once(' ').expect("a name and a value");
        let (record, image) = (backup::tests::stored(name, value), claimed(&Image::default(), "c1"));
        let image = announce(&image, &[], (7, 1000));
        assert_eq!(announcement(&image, &[(9, 2000), (7, 1000)], (12, 3000)), record);
        let image = Image::default().apply(&[record]);
        assert!(is_announced(&image, (7, 1000)) && is_announced(&image, (12, 3000)));
    }

    #[test]
    fn a_copy_knows_no_later_backup_of_the_original() {
        let shared = announce(&claimed(&Image::default(), "c1"), &[], (5, 100));
        let [original, copy] = [200, 201].map(|time_ms| announce(&shared, &[(5, 100)], (6, time_ms)));
        assert!(is_announced(&original, (6, 200)) && !is_announced(&copy, (6, 200)));
    }

    #[test]
    fn the_newest_backup_stays_known_while_writes_fail_and_while_another_store_is_used() {
        let first = announce(&claimed(&Image::default(), "c1"), &[], (5, 100));
        let failing = (6..500).fold(first, |image, version| announce(&image, &[(5, 100)], (version, 0)));
        let count = |image: &Image| {
            image
                .rows(&rows::ANNOUNCED)
                .into_iter()
                .flat_map(|(_, stamps)| stamps)
                .count()
        };
        assert!(is_announced(&failing, (5, 100)) && is_announced(&failing, (490, 0)));
        assert_eq!(count(&failing), PENDING_MAX + 2);
        let working = announce(&failing, &[(499, 0), (5, 100)], (500, 0));
        assert_eq!(count(&working), 3);
        let elsewhere = announce(&claimed(&working, "c2"), &[(600, 0)], (601, 0));
        assert!(is_announced(&elsewhere, (500, 0)));
    }

    #[test]
    fn a_backup_without_an_announcement_must_be_of_a_lower_level_and_lead_here() {
        let image = |level, version, generation| {
            let mut catalog = Catalog::default().emptied(Role::Tier);
            catalog.generation = generation;
            let (topic, partition) = (Uuid::from_u128(7), 0);
            let records = [
                MetadataRecord::FeatureLevel { level },
                catalog.record(&PartitionKey { topic, partition }),
            ];
            let mut image = Image::default().apply(&records);
            image.version = version;
            image
        };
        let here = image(PROOF_LEVEL, 50, 3);
        for (old, follows) in [
            (image(12, 40, 2), true),
            (image(12, 50, 3), true),
            (image(12, 51, 3), false),
            (image(12, 40, 4), false),
            (image(PROOF_LEVEL, 40, 2), false),
        ] {
            assert_eq!(may_follow(&here, &old), follows, "{old:?}");
        }
    }
}
