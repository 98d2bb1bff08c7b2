//! `mirror reverse`: turns an old source into a mirror of the cluster that was promoted.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    rc::Rc,
};

use millrace_cluster::metadata::{Image, MetadataRecord, rows};
use millrace_layout::TOPIC as DESCRIPTIONS;
use uuid::Uuid;

use super::{
    create,
    freeze::{admit, freeze},
    rights,
    switch::switch_of,
};
use crate::{
    mirror::{
        client::source::{self, Source},
        history::{
            aborts,
            surplus::{self, Reversal},
        },
        model::{
            api::{Action, Command, Cursor, SourceHistory, Switch, TopicEnds},
            error::{MirrorError, abridged},
            keep::{self, Keeps},
            selection::Selection,
            stored::{Copied, Link, Phase, Spec},
        },
        records::verify,
        shared::{reports, state::Mirrors},
    },
    node::services::NodePlatform,
    shard::topics::is_written_by_brokers,
};

/// The source's id in a copy whose original is gone. No topic has this id, so the copy is kept as it is.
const DELETED: Uuid = Uuid::max();

/// As in [`SourceHistory`].
type AbortEnds = BTreeMap<String, BTreeMap<u32, i64>>;

/// What the old source needs to know of a promoted mirror.
pub(super) fn history<P: NodePlatform>(mirrors: &Mirrors<P>, name: &str) -> Result<SourceHistory, MirrorError> {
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
    let (keeps, image) = (Keeps::of(&link), &mirrors.context.view().image);
    let topics = Copied::with_moved(image, name);
    let abort_ends = |topic: &Copied| {
        let ends = (topic.keys().zip(&topic.switch_offsets))
            .filter_map(|(key, switch)| Some((key.partition, aborts::end_after(image, key, *switch)?)));
        Some((topic.name().to_owned(), BTreeMap::from_iter(ends))).filter(|(_, ends)| !ends.is_empty())
    };
    let is_own = |topic: &_| {
        image
            .topic(topic)
            .is_some_and(|topic| image.mirrored().mirror_of(&topic.id).is_none())
    };
    let adds_descriptions = is_own(DESCRIPTIONS);
    Ok(SourceHistory {
        adds_descriptions,
        current_ms: topics
            .iter()
            .map(|topic| (topic.name().to_owned(), topic.current_ms))
            .collect(),
        spec: Spec {
            excluded: (link.spec.excluded.iter().cloned())
                .chain(adds_descriptions.then(|| DESCRIPTIONS.into()))
                .collect(),
            keep_ms: link.spec.keep_ms.max(keeps.and_then(|keeps| keeps.source)),
            ..link.spec.clone()
        },
        keeps,
        source_cluster_id: link.cluster_id.clone(),
        abort_ends: topics.iter().filter_map(abort_ends).collect(),
        topics: topics.into_iter().map(topic).collect(),
        acls: rights::copied(mirrors, name),
    })
}

/// Makes this cluster's topics copies of those that were promoted from them.
pub(super) async fn reverse<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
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
        Source::start::<P>(&mirrors.node.peers, &reach, false).await?,
        mirrors.context.view(),
    );
    let metadata = source
        .metadata(None, Some(Vec::new()))
        .await
        .map_err(MirrorError::unless_connected)?;
    let cluster_id = metadata.cluster_id.as_deref().unwrap_or_default();
    create::check_other_cluster(&view.image, cluster_id)?;
    let phase = mirrors.phase(name);
    let history: SourceHistory = source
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
    let promoted = BTreeSet::from_iter(history.topics.iter().map(|(ends, ..)| ends.name.clone()));
    let selection = Selection::of(&history.spec)?.without_descriptions();
    let is_reversed = mirrors
        .link(name)
        .is_ok_and(|link| link.phase.has_copies() && link.cluster_id == cluster_id);
    if !is_reversed {
        MirrorError::all(&create::check_nodes(mirrors, name, &reach, cluster_id).await)?;
        // After another reversal and a switch back, the history would make the live topics read-only.
        if mirrors.phase(name) != phase {
            return Err(MirrorError::Overtaken { name: name.into() });
        }
        let Spec {
            brokers, client_file, ..
        } = reach;
        let mut spec = Spec {
            brokers,
            client_file,
            since_ms: None,
            ..history.spec
        };
        if history.adds_descriptions {
            spec.excluded.pop();
        }
        let mut frozen = BTreeSet::from_iter(
            Copied::all(&view.image, name)
                .iter()
                .map(|topic| topic.name().to_owned()),
        );
        let names = BTreeSet::from_iter(spec.topics.iter().chain(&frozen).map(|name| &**name));
        let there = source.metadata(None, Some(Vec::from_iter(names))).await?;
        let there = source::by_name(&there.topics);
        let is_deleted = |name: &str| !promoted.contains(name) && source::is_missing(there.get(name).copied());
        // The name of a deleted topic would hold up the switch back.
        spec.topics.retain(|name| !is_deleted(name));
        frozen.retain(|name| is_deleted(name) || selection.has_topic(name));
        let mut link = Link::new(spec, cluster_id.into(), Phase::Copying);
        if let Some(theirs) = history.keeps {
            let (own, source) = (theirs.source, theirs.own);
            link = Keeps { own, source }.store(link);
        }
        turn(
            mirrors,
            name,
            &link,
            (history.topics, &frozen),
            (history.abort_ends, history.current_ms),
            &history.acls,
        )
        .await?;
    }
    accept_aborts(mirrors, name).await?;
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
    notes.extend(keep::note(&link));
    notes.extend(left_behind((&view.image, image), name, &selection));
    Ok(switch_of(mirrors, (name, None), notes))
}

/// Names the topics that are chosen or were in the mirror `before`, and that are not copied now.
fn left_behind((before, image): (&Image, &Image), name: &str, selection: &Selection) -> Vec<String> {
    let deleted = Copied::all(image, name)
        .into_iter()
        .filter(|topic| topic.source_id == DELETED);
    let writable = image.topics().filter(|topic| {
        image.mirrored().mirror_of(&topic.id).is_none()
            && !is_written_by_brokers(&topic.name)
            && (selection.has_topic(&topic.name) || before.mirrored().mirror_of(&topic.id) == Some(name))
    });
    let note = |text: &str, topics: Vec<String>| {
        (!topics.is_empty()).then(|| format!("{text}: {}", abridged(topics).join(", ")))
    };
    let notes = [
        note(
            "the other cluster has deleted these topics, or has other ones of their names. They stay read-only and \
             hold up the switch back, until you delete them here too, or resync them",
            deleted.map(|topic| topic.name().into()).collect(),
        ),
        note(
            "these topics are not in the other cluster's mirror, so it may have deleted them. They are writable here",
            writable.map(|topic| topic.name.clone()).collect(),
        ),
    ];
    notes.into_iter().flatten().collect()
}

async fn has_open_transaction<P: NodePlatform>(mirrors: &Mirrors<P>, name: &str) -> bool {
    let mut reports = (reports::gather(mirrors, name).await.into_iter()).flat_map(|(_, reports)| reports);
    reports.any(|report| report.is_ok_and(|report| report.has_open_transaction))
}

/// Lets the partitions be copied whose surplus is like the failover's [`aborts`]. The batch before it must be equal,
/// too, since the fetcher compares only the last one.
async fn accept_aborts<P: NodePlatform>(mirrors: &Rc<Mirrors<P>>, name: &str) -> Result<(), MirrorError> {
    let (link, view, mut candidates) = (mirrors.link(name)?, mirrors.context.view(), Vec::new());
    for topic in Copied::all(&view.image, name) {
        for (key, switch) in topic.keys().zip(&topic.switch_offsets) {
            let reason = topic.failed.get(&key.partition);
            let markers = reason.and_then(|_| Some(*switch..aborts::end_after(&view.image, key, *switch)?));
            let markers = markers.filter(|markers| reason == Some(&surplus::reason(markers)));
            candidates.extend(markers.map(|markers| (key, topic.name().to_owned(), markers)));
        }
    }
    // Each part is stored at once, so an attempt that is cut off has made progress.
    for part in candidates.chunks(verify::CURSORS_MAX) {
        let cursors = |range: fn(&Range<i64>) -> Range<i64>| {
            Vec::from_iter(part.iter().map(|(key, topic, markers)| Cursor {
                topic: topic.clone(),
                partition: key.partition,
                offset: range(markers).start,
                until: Some(range(markers).end),
                source_end: None,
            }))
        };
        let before = verify::count_equal(mirrors, name, cursors(|markers| markers.start - 1..markers.start)).await?;
        let beyond = verify::count_equal(mirrors, name, cursors(Range::clone)).await?;
        let accepted = (part.iter().zip(before).zip(beyond))
            .filter(|(((.., markers), before), beyond)| {
                before.is_some() && *beyond == Some(markers.end.abs_diff(markers.start))
            })
            .map(|(((key, ..), _), _)| rows::FAILED.of(key.topic).at(key.partition).remove());
        let removed = mirrors.change_each(name, &link, accepted.collect(), |_, _, removal| {
            Ok(vec![MetadataRecord::clone(removal)])
        });
        MirrorError::all(&removed.await)?;
    }
    Ok(())
}

/// Freezes the topics that `promoted` came from, and makes them the copies of `link`. Other frozen topics that
/// are `kept` become copies of deleted topics, and the rest become writable.
async fn turn<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    name: &str,
    link: &Link,
    (mut promoted, kept): (Vec<(TopicEnds, String, String)>, &BTreeSet<String>),
    (abort_ends, current_ms): (AbortEnds, BTreeMap<String, i64>),
    acls: &[String],
) -> Result<(), MirrorError> {
    let view = mirrors.context.view();
    promoted.retain(|(ends, id, _)| {
        view.image
            .topic(&ends.name)
            .is_some_and(|topic| topic.id.to_string() == *id)
    });
    let names = promoted.iter().map(|(ends, ..)| ends.name.clone()).collect();
    let sender = (name, &*link.cluster_id, None);
    let ours = match freeze(mirrors, sender, names, Some(kept)).await {
        Err(error) if error.is_passing() && has_open_transaction(mirrors, name).await => {
            return Err(error.with_note(
                "The topics are frozen, and the other cluster will never commit it. `millrace txn list --state \
                 Ongoing` shows its id here, and `millrace txn abort ID` ends it at once",
            ));
        }
        outcome => outcome?,
    };
    let ours: BTreeMap<String, Vec<i64>> = ours.into_iter().map(|ends| (ends.name, ends.end_offsets)).collect();
    let turned = BTreeSet::from_iter(ours.keys().cloned());
    let frozen = admit(&mirrors.context.view().image, sender)?;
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
            // The other cluster may have dropped tombstones since the switch.
            current_ms.get(&switch.name).map_or(now_ms, |ms| now_ms.min(*ms)),
        );
        records.push(rows::SWITCH_OFFSETS.of(topic.id).set(&switch.end_offsets));
        let own_ends = ours.get(&switch.name).ok_or_else(deleted)?.iter();
        let ends = own_ends.zip(switch.end_offsets.iter().chain(std::iter::repeat(&0)));
        let checked_ends = ends.clone().map(|(end, shared)| *end.max(shared));
        records.push(Reversal::record(topic, checked_ends));
        records.push(rows::REVERSED_MS.of(topic.id).set(wall_ms));
        for (index, (end, shared)) in (0_u32..).zip(ends) {
            if end > shared {
                let extra = *shared..*end;
                records.push(rows::FAILED.of(topic.id).at(index).set(surplus::reason(&extra)));
                if abort_ends.get(&switch.name).and_then(|ends| ends.get(&index)) == Some(end) {
                    records.extend(aborts::add(image, topic.key(index), extra));
                }
            }
        }
        Ok(records)
    });
    MirrorError::all(&joined.await)?;
    let others = Copied::all(&mirrors.context.view().image, name).into_iter();
    let others = Vec::from_iter(
        others
            .filter(|topic| !turned.contains(topic.name()))
            .map(|topic| topic.image.id),
    );
    let marked = mirrors.change_each(name, &frozen, others, |_, image, id| {
        Ok(Vec::from_iter(
            image.topic_by_id(id).map(|_| rows::SOURCE_ID.of(*id).set(DELETED)),
        ))
    });
    MirrorError::all(&marked.await)?;
    rights::adopt(mirrors, (name, &frozen), acls).await?;
    mirrors.replace(name, Some(&frozen), Some(link)).await
}
