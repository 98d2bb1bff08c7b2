//! Finds the removed records that a partition's backup still has.
//!
//! A backup is rewritten for them at most once in half of `log.erasure.max.ms`. The other half is for the upload, and
//! for the restore points that name the old objects. The time of the last rewrite is that of the backup's first object,
//! so no change of the leader postpones the next.

use millrace_cluster::metadata::tier::{Catalog, TierPart};

use super::{error::TierError, upkeep::Led};
use crate::node::services::NodePlatform;

/// What must be uploaded again, so that removed records leave a backup.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Erasure {
    Nothing,
    /// It has records below the log start.
    FirstObject(TierPart),
    /// The cleaner has rewritten the log, so its batches are no longer those of the objects.
    All,
}

impl<P: NodePlatform> Led<P> {
    /// What is due now, for a backup that the log continues.
    pub(super) async fn due_erasure(&self, catalog: &Catalog) -> Result<Erasure, TierError> {
        let (tiering, progress) = (&self.tiering, &self.progress);
        let is_cleaned = (self.slot.partition).with_state(|log| log.cleaning.replaced_below().0 > 0);
        // Replicas clean on their own, so a new leader cannot tell which pass the backup has seen.
        let has_new_pass = is_cleaned && progress.backed_up_generation.get() < Some(self.latest_generation());
        let may_be_trimmed = catalog.parts.first().is_some_and(|first| first.base < catalog.start);
        if !catalog.has_records() || !has_new_pass && !may_be_trimmed {
            return Ok(Erasure::Nothing);
        }
        let is_first = |object: &TierPart| (object.base..object.end).contains(&catalog.start);
        let first = match progress.first_object.get().filter(is_first) {
            Some(known) => Some(known),
            None => match tiering.remote.object_at(self.slot.key, catalog, catalog.start).await {
                Err(error) if error.is_damage() => return Ok(Erasure::All),
                found => found?,
            },
        };
        progress.first_object.set(first);
        let age_ms = |object: &TierPart| u128::from(tiering.context.wall_ms().abs_diff(object.appended_ms));
        let is_due = |object: &TierPart| age_ms(object) >= tiering.settings.erasure_max.as_millis() / 2;
        let Some(first) = first.filter(is_due) else {
            return Ok(Erasure::Nothing);
        };
        let is_trimmed = first.base < catalog.start;
        // Earlier objects must have left the catalog, and the log must have all that the new object gets.
        let may_replace = catalog.parts[0].base == first.base && catalog.start == self.local_start();
        Ok(if has_new_pass || is_cleaned && is_trimmed {
            Erasure::All
        } else if is_trimmed && may_replace {
            Erasure::FirstObject(first)
        } else {
            Erasure::Nothing
        })
    }

    pub(super) fn latest_generation(&self) -> u32 {
        self.slot.partition.with_state(|log| log.cleaning.latest_generation())
    }
}
