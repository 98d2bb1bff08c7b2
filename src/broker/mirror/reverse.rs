//! `mirror reverse`: turns an old source into a mirror of the cluster that was promoted.

use std::collections::BTreeMap;

use millrace_cluster::metadata::{STAGES_LEVEL, rows};

use super::{
    api::{Action, Command, History, Switch, TopicEnds},
    create,
    error::{MirrorError, abridged},
    freeze::{Others, freeze},
    keep::{self, Keeps},
    rights,
    source::Source,
    state::Mirrors,
    stored::{Copied, Link, Phase, Spec},
    switch::switch_of,
};
use crate::node::services::NodePlatform;

/// What the old source needs to know of a promoted mirror.
pub(super) fn history<P: NodePlatform>(mirrors: &Mirrors<P>, name: &str) -> Result<History, MirrorError> {
    let link = mirrors.link(name)?;
    if link.phase != Phase::Promoted {
        return Err(MirrorError::in_phase(
            name,
            &link,
            "only a promoted mirror can be reversed",
        ));
    }
    let topic = |topic: Copied| {
        let (name, ids) = (
            topic.name().into(),
            (topic.source_id.to_string(), topic.image.id.to_string()),
        );
        (
            TopicEnds {
                name,
                end_offsets: topic.switch_offsets,
            },
            ids.0,
            ids.1,
        )
    };
    let keeps = Keeps::of(&link);
    Ok(History {
        spec: Spec {
            keep_ms: link.spec.keep_ms.max(keeps.and_then(|keeps| keeps.source)),
            ..link.spec.clone()
        },
        keeps,
        source_cluster_id: link.cluster_id.clone(),
        topics: Copied::with_moved(&mirrors.context.view().image, name)
            .into_iter()
            .map(topic)
            .collect(),
        acls: rights::copied(mirrors, name),
    })
}

/// Makes this cluster's topics copies of those that were promoted from them.
pub(super) async fn reverse<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    name: &str,
    brokers: String,
    client_file: Option<String>,
) -> Result<Switch, MirrorError> {
    let reach = Spec {
        brokers,
        client_file,
        ..Spec::default()
    };
    let (source, view) = (
        Source::start::<P>(&mirrors.node.peers, &reach).await?,
        mirrors.context.view(),
    );
    let metadata = source
        .metadata(None, Some(Vec::new()))
        .await
        .map_err(MirrorError::unless_connected)?;
    let cluster_id = metadata.cluster_id.as_deref().unwrap_or_default();
    create::check_other_cluster(&view.image, cluster_id)?;
    let history: History = source
        .command(&Command {
            name: name.into(),
            action: Action::History,
        })
        .await?;
    if history.source_cluster_id != view.image.cluster_id {
        return Err(MirrorError::refused(format!(
            "mirror {name} there was copied from cluster {}: run this command in that one",
            history.source_cluster_id
        )));
    }
    let is_reversed = mirrors
        .link(name)
        .is_ok_and(|link| link.phase.has_copies() && link.cluster_id == cluster_id);
    if !is_reversed {
        MirrorError::all(&create::check_nodes(mirrors, name, &reach, cluster_id).await)?;
        let Spec {
            brokers, client_file, ..
        } = reach;
        let spec = Spec {
            brokers,
            client_file,
            since_ms: None,
            ..history.spec
        };
        let mut link = Link::new(spec, cluster_id.into(), Phase::Copying);
        if let Some(theirs) = history.keeps {
            let (own, source) = (theirs.source, theirs.own);
            link = Keeps { own, source }.store(&view.image, link);
        }
        turn(mirrors, name, &link, history.topics, &history.acls).await?;
    }
    let (link, image) = (mirrors.link(name)?, &mirrors.context.view().image);
    let failed = |topic: Copied| {
        let note = |(index, reason): (&u32, &String)| {
            format!(
                "{}-{index}: {}",
                topic.name(),
                MirrorError::failed(name, topic.name(), reason)
            )
        };
        topic.failed.iter().map(note).collect::<Vec<_>>()
    };
    let mut notes = Vec::from_iter(Copied::all(image, name).into_iter().flat_map(failed));
    notes.extend(keep::note(image, &link));
    let is_released = |topic: &Copied| {
        image.topic_by_id(&topic.image.id).is_some() && image.mirrored().mirror_of(&topic.image.id).is_none()
    };
    let released = Copied::all(&view.image, name).into_iter().filter(is_released);
    let released = abridged(released.map(|topic| topic.name().to_owned()).collect()).join(", ");
    notes.extend((!released.is_empty()).then(|| {
        format!("these topics are no longer in the other cluster's mirror, and are writable here again: {released}")
    }));
    Ok(switch_of(mirrors, (name, None), notes))
}

/// Freezes the topics that `promoted` came from, and makes them the copies of `link`.
async fn turn<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    name: &str,
    link: &Link,
    mut promoted: Vec<(TopicEnds, String, String)>,
    acls: &[String],
) -> Result<(), MirrorError> {
    let view = mirrors.context.view();
    promoted.retain(|(ends, id, _)| {
        view.image
            .topic(&ends.name)
            .is_some_and(|topic| topic.id.to_string() == *id)
    });
    let names = promoted.iter().map(|(ends, ..)| ends.name.clone()).collect();
    let ours = freeze(mirrors, (name, &link.cluster_id), names, Others::Thawed).await?;
    let ours: BTreeMap<String, Vec<i64>> = ours.into_iter().map(|ends| (ends.name, ends.end_offsets)).collect();
    let frozen = Link::new(Spec::default(), link.cluster_id.clone(), Phase::Frozen);
    let (mirror, now_ms) = (name.to_owned(), mirrors.context.monotonic_ms());
    let wall_ms = mirrors.context.wall_ms();
    let joined = mirrors.change_each(name, &frozen, promoted, move |_, image, (switch, id, new_id)| {
        let deleted = || MirrorError::not_yet(format!("{} was deleted", switch.name));
        let topic = image
            .topic(&switch.name)
            .filter(|topic| topic.id.to_string() == *id)
            .ok_or_else(deleted)?;
        let mut records = Copied::join(
            image,
            &topic.id,
            &mirror,
            new_id.parse().map_err(MirrorError::refused)?,
            now_ms,
        );
        records.push(rows::SWITCH_OFFSETS.of(topic.id).set(&switch.end_offsets));
        records.extend((image.feature_level >= STAGES_LEVEL).then(|| rows::REVERSED_MS.of(topic.id).set(wall_ms)));
        for (index, end) in (0_u32..).zip(ours.get(&switch.name).ok_or_else(deleted)?) {
            let shared = switch.end_offsets.get(index as usize).unwrap_or(&0);
            if end > shared {
                let reason = format!("only this cluster has its offsets from {shared} to {}", end - 1);
                records.push(rows::FAILED.of(topic.id).at(index).set(reason));
            }
        }
        Ok(records)
    });
    MirrorError::all(&joined.await)?;
    rights::adopt(mirrors, (name, &frozen), acls).await?;
    mirrors.replace(name, Some(&frozen), Some(link)).await
}
