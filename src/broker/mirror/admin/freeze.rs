//! What a Millrace source does for a promotion: it refuses writes to the topics that move.
//!
//! Invariant: a topic that has moved stays frozen. A thaw that was decided after the move names the topic as kept. One
//! that was decided before is refused, because the promotion's last freeze has a later version.

use std::collections::BTreeSet;

use millrace_cluster::metadata::{Image, mirror::WriteGuard, rows};
use uuid::Uuid;

use super::{
    readiness::{check_closed, ends_of},
    switch::{forget_progress, wait_for},
};
use crate::{
    mirror::{
        client::source::{self, Source},
        model::{
            api::TopicEnds,
            error::MirrorError,
            stored::{self, Copied, Link, Phase, Spec},
        },
        shared::state::Mirrors,
    },
    node::services::NodePlatform,
};

/// Who asks: the name of the mirror, the id of its cluster, and the version of that cluster's metadata in which it has
/// decided to.
pub(super) type Sender<'a> = (&'a str, &'a str, Option<u64>);

/// The frozen mirror that takes a freeze or a thaw. It fails if a later one has arrived already.
pub(super) fn admit(image: &Image, (name, cluster_id, version): Sender<'_>) -> Result<Link, MirrorError> {
    let latest = image.row(&rows::LINK.at(name)).and_then(|link| link.peer_version);
    if version.is_some() && version < latest {
        return Err(MirrorError::Overtaken { name: name.into() });
    }
    Ok(Link {
        peer_version: version.or(latest),
        ..Link::new(Spec::default(), cluster_id.into(), Phase::Frozen)
    })
}

/// The topics that a mirror's source must not thaw: those that have moved in stages, and any other that is no copy
/// here, since an earlier mirror of this name may have promoted it.
pub(super) async fn kept(source: &Source, image: &Image, mirror: &str) -> Result<BTreeSet<String>, MirrorError> {
    let (mut kept, there) = (stored::moved_names(image, mirror), source.metadata(None, None).await?);
    let is_own = |name: &&str| {
        (image.topic(name)).is_some_and(|topic| image.mirrored().guard_of(&topic.id) != Some(WriteGuard::Copy))
    };
    kept.extend(
        there
            .topics
            .iter()
            .map(source::name_of)
            .filter(is_own)
            .map(str::to_owned),
    );
    Ok(kept)
}

/// Stops the writes to these topics, and returns their final ends. Of the topics that are frozen already, those stay so
/// that are `kept`; all of them if that is `None`.
pub(super) async fn freeze<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    sender @ (name, cluster_id, _): Sender<'_>,
    topics: Vec<String>,
    kept: Option<&BTreeSet<String>>,
) -> Result<Vec<TopicEnds>, MirrorError> {
    let wanted: BTreeSet<String> = topics.iter().cloned().collect();
    let (before, view) = (mirrors.link(name).ok(), mirrors.context.view());
    if let Some(link) = &before
        && (link.phase.has_copies() || link.cluster_id != cluster_id)
    {
        return Err(MirrorError::in_phase(
            name,
            link,
            "its name is needed for the topics that move, so delete it first",
        ));
    }
    let frozen = admit(&view.image, sender)?;
    if let Some(link) = &before {
        let stays = |topic: &str| link.phase == Phase::Frozen && kept.is_none_or(|kept| kept.contains(topic));
        let mut others = Copied::all(&view.image, name);
        others.retain(|topic| !wanted.contains(topic.name()) && !stays(topic.name()));
        release(mirrors, (name, link), &others).await?;
        forget_progress(mirrors, (name, link)).await?;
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
