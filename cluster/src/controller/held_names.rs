//! Keeps a deleted topic's name from a new topic while some broker may still serve the old one, or its committed
//! offsets. Clients name topics, so they would take the old records and offsets for those of the new topic.
//!
//! A deletion *holds* the name, from feature level 20 on and with more than one broker. A driver then has every active
//! broker confirm that it has installed some later image, and commits what [`release`] makes of that image. A broker
//! that is cut off confirms nothing, so that step waits until the broker is fenced and its lease has ended.
//!
//! Without a lease, a leader serves a partition only while all in-sync and eligible replicas have the leader's own
//! metadata (`promises.rs`). One of them that has confirmed, has stopped or is unregistered therefore ends the doubt.
//!
//! Whatever creates a topic calls [`check`] first.
//!
//! Invariant: a confirmed image releases only the names that it holds itself, for the same deletion.

use std::collections::BTreeSet;

use super::ControllerError;
use crate::metadata::{
    Image, MetadataRecord, NodeId, NodeState,
    held_name::{HeldName, NAMES_MAX, candidates},
    rows::HELD_NAME,
};

/// The leaders of this topic's partitions are the group coordinators.
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Whether a deleted topic's name is held.
#[must_use]
pub fn is_held(image: &Image, name: &str) -> bool {
    image.has_row(&HELD_NAME.at(name))
}

/// Whether any name is held.
#[must_use]
pub fn is_any_held(image: &Image) -> bool {
    image.row_count(&HELD_NAME) > 0
}

/// How many more names can be held. At 0, a deleted topic's name is free at once.
#[must_use]
pub fn room(image: &Image) -> usize {
    NAMES_MAX.saturating_sub(image.row_count(&HELD_NAME))
}

/// Whether all of these brokers are fenced, and may still be running with old metadata.
fn may_serve(image: &Image, set: &[NodeId]) -> bool {
    let is_out_of_reach = |node: &NodeId| {
        image.broker(*node).is_some_and(|broker| broker.fenced) && !NodeState::Stopped.holds(image, *node)
    };
    set.iter().all(is_out_of_reach)
}

/// The fenced brokers that may still be group coordinators.
fn stale_coordinators(image: &Image) -> BTreeSet<NodeId> {
    let partitions = image
        .topic(OFFSETS_TOPIC)
        .into_iter()
        .flat_map(|topic| topic.partitions.iter());
    let sets = partitions.map(candidates);
    sets.filter(|set| may_serve(image, set)).flatten().collect()
}

/// Refuses a name that is held.
///
/// # Errors
/// [`ControllerError::PolicyViolation`], with the brokers in question.
pub fn check(image: &Image, name: &str) -> Result<(), ControllerError> {
    let Some(held) = image.row(&HELD_NAME.at(name)) else {
        return Ok(());
    };
    let sets = held.candidate_sets.into_iter();
    let mut brokers = BTreeSet::from_iter(sets.filter(|set| may_serve(image, set)).flatten());
    if held.awaits_coordinators {
        brokers.extend(stale_coordinators(image));
    }
    let reason = match brokers.first() {
        None => format!(
            "A topic named '{name}' has just been deleted, and not every running broker has confirmed that yet. Try \
             again. If this lasts, the log of this broker names the broker that does not respond."
        ),
        Some(first) => format!(
            "A topic named '{name}' was deleted, and these fenced brokers may still serve its records or committed \
             offsets under that name: {}. Start or reconnect them. If you are sure that a broker is not running, say \
             so with `millrace config set broker {first} {}=true`, and try again.",
            Vec::from_iter(brokers.iter().map(ToString::to_string)).join(", "),
            NodeState::Stopped.setting()
        ),
    };
    Err(ControllerError::PolicyViolation { reason })
}

/// The records that release names in `image`, or note that fewer brokers are awaited. Every broker that is active in
/// `confirmed` must have installed that image, or a later one, on all its shards.
#[must_use]
pub fn release(image: &Image, confirmed: &Image) -> Vec<MetadataRecord> {
    let has_stale_coordinators = !stale_coordinators(confirmed).is_empty();
    let next = |(name, held): (String, HeldName)| {
        confirmed
            .row(&HELD_NAME.at(&name))
            .filter(|then| then.topic == held.topic)?;
        narrow(confirmed, &name, &held, has_stale_coordinators)
    };
    image.rows(&HELD_NAME).into_iter().filter_map(next).collect()
}

/// As [`release`] of one name, for a change that deletes a topic and creates its successor. `image` has the deletion,
/// and its active brokers count as having confirmed it.
#[must_use]
pub fn release_one(image: &Image, name: &str) -> Option<MetadataRecord> {
    let held = image.row(&HELD_NAME.at(name))?;
    narrow(image, name, &held, !stale_coordinators(image).is_empty())
}

/// The record that leaves only the brokers which `confirmed` does not rule out; `None` if nothing changes.
fn narrow(confirmed: &Image, name: &str, before: &HeldName, has_stale_coordinators: bool) -> Option<MetadataRecord> {
    debug_assert_eq!(
        confirmed.row(&HELD_NAME.at(name)).map(|held| held.topic),
        Some(before.topic),
        "the brokers have not confirmed this deletion of {name}"
    );
    let mut after = before.clone();
    after.awaits_coordinators &= has_stale_coordinators;
    after.candidate_sets.retain(|set| may_serve(confirmed, set));
    if !after.awaits_coordinators && after.candidate_sets.is_empty() {
        return Some(HELD_NAME.at(name).remove());
    }
    (after != *before).then(|| HELD_NAME.at(name).set(after))
}
