//! What a Millrace source does for a promotion: it refuses writes to the topics that move.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::{
    api::TopicEnds,
    error::MirrorError,
    readiness::{check_closed, ends_of},
    state::Mirrors,
    stored::{Copied, Link, Phase, Spec},
    switch::{forget_moved, wait_for},
};
use crate::node::services::NodePlatform;

/// What a freeze does to topics that earlier ones have frozen, and that it does not name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Others {
    Thawed,
    /// They may have moved in a stage.
    Kept,
}

/// Stops the writes to these topics for the cluster `cluster_id`, and returns their final ends.
pub(super) async fn freeze<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, cluster_id): (&str, &str),
    topics: Vec<String>,
    others: Others,
) -> Result<Vec<TopicEnds>, MirrorError> {
    let wanted: BTreeSet<String> = topics.iter().cloned().collect();
    let frozen = Link::new(Spec::default(), cluster_id.into(), Phase::Frozen);
    let before = mirrors.link(name).ok();
    if let Some(link) = &before {
        if link.phase.has_copies() || link.cluster_id != cluster_id {
            return Err(MirrorError::in_phase(
                name,
                link,
                "its name is needed for the topics that move, so delete it first",
            ));
        }
        if others == Others::Thawed || link.phase != Phase::Frozen {
            let mut others = Copied::all(&mirrors.context.view().image, name);
            others.retain(|topic| !wanted.contains(topic.name()));
            release(mirrors, (name, link), &others).await?;
        }
        forget_moved(mirrors, (name, link)).await?;
    }
    mirrors.replace(name, before.as_deref(), Some(&frozen)).await?;
    let mirror = name.to_owned();
    let joined = mirrors.change_each(name, &frozen, topics, move |_, image, topic: &String| {
        let id = image
            .topic(topic)
            .ok_or_else(|| MirrorError::not_yet(format!("there is no topic {topic}")))?
            .id;
        match (image.mirrored().mirror_of(&id), image.mirrored().guard_of(&id)) {
            (Some(own), _) if own == mirror => Ok(Vec::new()),
            (Some(other), Some(_)) => Err(MirrorError::refused(format!(
                "topic {topic} belongs to mirror {other}: promote or delete that one first"
            ))),
            _ => Ok(Copied::join(image, &id, &mirror, Uuid::nil(), 0)),
        }
    });
    MirrorError::all(&joined.await)?;
    Ok(ends_of(&wait_for(mirrors, (name, Some(&wanted)), check_closed).await?))
}

/// Takes topics out of their mirror.
pub(super) async fn release<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, link): (&str, &Link),
    topics: &[Copied],
) -> Result<(), MirrorError> {
    let (ids, mirror) = (topics.iter().map(|topic| topic.image.id).collect(), name.to_owned());
    let left = mirrors.change_each(name, link, ids, move |_, image, id: &Uuid| {
        let is_member = image.mirrored().mirror_of(id) == Some(&mirror);
        Ok(if is_member {
            Copied::leave(image, id)
        } else {
            Vec::new()
        })
    });
    MirrorError::all(&left.await)
}
