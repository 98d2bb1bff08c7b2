//! The defaults of a cluster that has had three nodes. They rank below every value that an operator has given.
//!
//! Invariant: they begin at most once and never end, so they never lower `min.insync.replicas`.

use super::leadership::MIN_INSYNC;
use crate::metadata::{Image, MetadataRecord, NodeState, rows::SAFE_DEFAULTS};

pub const REPLICATION_FACTOR: &str = "default.replication.factor";
pub const AUTO_VOTERS: &str = "controller.quorum.auto.voters.enable";

/// The fewest nodes of which a majority is left after the loss of one.
pub const NODES_MIN: usize = 3;

/// The record that a new cluster begins with. Older clusters lack it, and keep the built-in defaults.
#[must_use]
pub fn founding(founders: usize) -> MetadataRecord {
    SAFE_DEFAULTS.set(founders >= NODES_MIN)
}

/// The record that puts the defaults in force, if a new cluster has grown enough.
#[must_use]
pub fn after_growth(image: &Image) -> Option<MetadataRecord> {
    let is_due = image.row(&SAFE_DEFAULTS) == Some(false) && image.members().count() >= NODES_MIN;
    is_due.then(|| SAFE_DEFAULTS.set(true))
}

#[must_use]
pub fn are_in_force(image: &Image) -> bool {
    image.row(&SAFE_DEFAULTS) == Some(true)
}

/// The value that replaces the built-in default of a broker setting.
#[must_use]
pub fn value(image: &Image, name: &str) -> Option<&'static str> {
    let value = match name {
        MIN_INSYNC => "2",
        AUTO_VOTERS => "true",
        REPLICATION_FACTOR => {
            // A cluster that has shrunk must still create topics.
            let staying = image
                .members()
                .filter(|member| !NodeState::Draining.holds(image, member.node));
            match staying.count() {
                0 | 1 => "1",
                2 => "2",
                _ => "3",
            }
        }
        _ => return None,
    };
    are_in_force(image).then_some(value)
}
