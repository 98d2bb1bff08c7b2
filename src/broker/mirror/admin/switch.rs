//! The steps that promotions, failovers and freezes share.

use std::time::Duration;

use millrace_cluster::access::letter_topics::own_topic;
use millrace_cluster::metadata::rows;
use uuid::Uuid;

use super::readiness::{Reports, ends_of};
use crate::{
    mirror::{
        model::{
            api::{Switch, TopicEnds},
            error::MirrorError,
            stored::{Copied, Link, Part},
        },
        shared::{missing, reports, state::Mirrors},
    },
    node::services::NodePlatform,
};

/// Time that one attempt waits for logs to stand still, and between its looks.
const SETTLING: (Duration, Duration) = (Duration::from_secs(1), Duration::from_millis(20));

/// Gathers reports until they pass `check`, for a short while.
pub(super) async fn wait_for<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    of: (&str, Part<'_>),
    check: impl Fn(&Reports) -> Result<(), MirrorError>,
) -> Result<Reports, MirrorError> {
    let until = mirrors.context.now() + SETTLING.0;
    loop {
        let reports = reports::complete(mirrors, of).await;
        match reports.and_then(|reports| check(&reports).map(|()| reports)) {
            Err(error) if error.is_passing() && mirrors.context.now() < until => {
                mirrors.context.sleep(SETTLING.1).await
            }
            outcome => return outcome,
        }
    }
}

/// The switch offsets of a part of a mirror's topics, with `notes` and what those topics lack.
pub(super) fn switch_of<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, part): (&str, Part<'_>),
    mut notes: Vec<String>,
) -> Switch {
    let view = mirrors.context.view();
    let mut topics = Copied::with_moved(&view.image, name);
    let shown = part.map(|names| names | &names.iter().map(|name| own_topic(name)).collect());
    topics.retain(|topic| shown.as_ref().is_none_or(|names| names.contains(topic.name())));
    if let Ok(link) = mirrors.link(name) {
        notes.extend(missing::sentences(&view.image, &link, &topics));
    }
    let ends = |topic: Copied| TopicEnds {
        name: topic.name().into(),
        end_offsets: topic.switch_offsets,
    };
    let topics = topics.into_iter().map(ends).collect();
    Switch { topics, notes }
}

/// `current_ms` is a time at which the copies had all of the source.
pub(super) async fn store_switch_offsets<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, link): (&str, &Link),
    reports: &Reports,
    current_ms: Option<i64>,
) -> Result<(), MirrorError> {
    let ends = (reports.iter().map(|(topic, _)| topic.image.id))
        .zip(ends_of(reports))
        .collect();
    let stored = mirrors.change_each(name, link, ends, move |_, image, (id, ends): &(Uuid, TopicEnds)| {
        let topic = image
            .topic_by_id(id)
            .ok_or_else(|| MirrorError::not_yet(format!("{} was deleted", ends.name)))?;
        let mut records = vec![rows::SWITCH_OFFSETS.of(topic.id).set(&ends.end_offsets)];
        records.extend(current_ms.map(|ms| rows::CURRENT_MS.of(topic.id).set(ms)));
        Ok(records)
    });
    MirrorError::all(&stored.await)
}

/// Removes what a mirror knows of its stages, its groups and the topics that it has yet to copy, before the mirror
/// is removed or gets another role.
pub(super) async fn forget_progress<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, link): (&str, &Link),
) -> Result<(), MirrorError> {
    let view = mirrors.context.view();
    let mut removals = view.image.removals(&rows::MOVED.of(name));
    removals.extend(view.image.removals(&rows::MIRRORED_GROUP.of(name)));
    removals.extend(view.image.removals(&rows::SOURCE_STARTS.of(name)));
    MirrorError::all(
        &mirrors
            .change_each(name, link, removals, |_, _, removal| Ok(vec![removal.clone()]))
            .await,
    )
}
