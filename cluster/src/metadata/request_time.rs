//! The exact value of a `request_percentage`. A quota's record holds a whole number, so a value with a fraction is
//! rounded up there, and has a row beside the record.

use super::{Image, MetadataRecord, rows::REQUEST_TIME};
use crate::access::quota::{QuotaEntity, QuotaKey};

/// One percent of a second, µs.
const PERCENT_US: u64 = 10_000;

impl Image {
    /// A quota as it was set, given the `limit` of its record.
    #[must_use]
    pub fn exact_quota(&self, entity: &QuotaEntity, key: QuotaKey, limit: u64) -> f64 {
        let time_us = self
            .row(&REQUEST_TIME.at(entity.clone()))
            .filter(|_| key == QuotaKey::RequestPercentage);
        time_us.map_or(limit as f64, |time_us| time_us as f64 / PERCENT_US as f64)
    }

    /// The µs that a client's requests may take in a second, and who shares them.
    #[must_use]
    pub fn request_time_us(&self, names: &[&str], client_id: &str) -> Option<(QuotaEntity, u64)> {
        let found = self
            .quotas()
            .closest_for_names(QuotaKey::RequestPercentage, names, client_id)?;
        let exact_us = self.row(&REQUEST_TIME.at(found.entity));
        Some((
            found.sharing,
            exact_us.unwrap_or(found.limit.saturating_mul(PERCENT_US)),
        ))
    }

    /// The record that sets or clears the row for a percentage.
    pub(crate) fn request_time_record(entity: &QuotaEntity, percent: Option<f64>) -> MetadataRecord {
        let with_fraction = percent.filter(|percent| percent.fract() > 0.0);
        let time_us = with_fraction.map(|percent| ((percent * PERCENT_US as f64).round() as u64).max(1));
        REQUEST_TIME.at(entity.clone()).set_or_remove(time_us)
    }
}
