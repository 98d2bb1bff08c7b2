//! What a Millrace source does for a promotion: it refuses writes to the topics that move.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::{
    api::TopicEnds,
    error::MirrorError,
    readiness::{check_closed, ends_of},
    state::Mirrors,
    stored::{Copied, Link, Phase, Spec},
    switch::wait_for,
};
use crate::node::services::NodePlatform;

/// Stops the writes to these topics for the cluster `cluster_id`, and returns their final ends.
pub(super) async fn freeze<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    name: &str,
    cluster_id: &str,
    topics: Vec<String>,
) -> Result<Vec<TopicEnds>, MirrorError> {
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
        let mut others = Copied::all(&mirrors.context.view().image, name);
        let wanted: BTreeSet<&str> = topics.iter().map(String::as_str).collect();
        others.retain(|topic| !wanted.contains(topic.name()));
        release(mirrors, (name, link), &others).await?;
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
    Ok(ends_of(&wait_for(mirrors, name, check_closed).await?))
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
