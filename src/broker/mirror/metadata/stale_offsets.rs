//! Takes the deletion of groups and offsets at the source along, in the steward's rounds and in a promotion.
//!
//! Invariant: only offsets that were copied from this source are deleted, and only after the source's coordinator has
//! told that it has none. Any other offset may be the only one, so the promotion just names it.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use millrace_cluster::{
    group::{GroupError, classic::Group, coordinator::Coordinator},
    metadata::{Image, rows},
};
use millrace_engine::sync::concurrently;
use millrace_net::kafka::messages::{FindCoordinatorRequest, list_groups::ListedGroup};
use serde::{Deserialize, Serialize};

use super::groups::{self, AT_ONCE, Origin};
use crate::{
    coordinator::groups::partition_of,
    mirror::{
        client::source::Source,
        model::{
            error::{MirrorError, abridged},
            selection::Selection,
            stages::Readers,
            stored::{Link, Part},
        },
        shared::{
            calls::{self, MirrorCallKind, Results, Subject},
            state::Mirrors,
        },
    },
    node::services::NodePlatform,
    shard::topics::OFFSETS_TOPIC,
};

/// Bytes of one response. It may have 1 MiB, and an escape in JSON takes up to six bytes.
const PAGE_BYTES: usize = 128 << 10;

/// Groups by name, and whether their partition has further ones.
type Page = (BTreeMap<String, Held>, bool);

/// The copies in which a group has offsets that no client of those copies has committed.
#[derive(Default, Serialize, Deserialize)]
pub(in crate::mirror) struct Held {
    copied: BTreeSet<String>,
    /// The offsets are older than a reversal, or are those of a share group that the mirror has not seen.
    other: BTreeSet<String>,
}

impl Held {
    fn of(image: &Image, mirror: &str, group: &Group) -> Self {
        let copy = |name| (image.topic(name)).filter(|topic| image.mirrored().mirror_of(&topic.id) == Some(mirror));
        let mut held = Self::default();
        for (name, partition, offset) in group.offsets.iter() {
            let Some(key) = copy(name).map(|topic| topic.key(partition as u32)) else {
                continue;
            };
            match groups::origin(image, key, offset) {
                _ if groups::is_from_source(image, key, offset) => _ = held.copied.insert(name.into()),
                Origin::Client => {}
                _ => _ = held.other.insert(name.into()),
            }
        }
        let shared = group.modern().into_iter().flat_map(|share| share.initialized_topics());
        let shared = shared.filter_map(|(_, name, _)| Some(copy(name)?.name.clone()));
        match image.has_row(&rows::MIRRORED_GROUP.of(mirror).at(&group.id)) {
            true => held.copied.extend(shared),
            false => held.other.extend(shared),
        }
        held
    }

    fn retain(&mut self, is_kept: impl Fn(&String) -> bool) {
        self.copied.retain(&is_kept);
        self.other.retain(&is_kept);
    }

    fn is_empty(&self) -> bool {
        self.copied.is_empty() && self.other.is_empty()
    }
}

/// Follows deletions while the mirror copies.
#[derive(Default)]
pub(super) struct Deletions {
    /// The topics of the last round, and their readers.
    last: (BTreeSet<String>, Readers),
    /// What was last compared with the groups here.
    compared: (BTreeSet<String>, Readers),
}

impl Deletions {
    /// Deletes what two rounds have not found. The deletion of a topic deletes its offsets at the source, but must not
    /// touch its copy: the second round has seen the topic after the first one has missed the offsets.
    pub(super) async fn follow<P: NodePlatform>(
        &mut self,
        mirrors: &Mirrors<P>,
        mirror: (&str, &Link),
        source: &Source,
        topics: BTreeSet<String>,
        readers: Readers,
    ) -> Result<(), MirrorError> {
        let (mut topics, mut readers) = std::mem::replace(&mut self.last, (topics, readers));
        topics.retain(|topic| self.last.0.contains(topic));
        for (group, read) in &self.last.1 {
            readers.entry(group.clone()).or_default().extend(read.iter().cloned());
        }
        let both = (topics, readers);
        if both != self.compared && !both.0.is_empty() {
            remove(mirrors, mirror, source, (Some(&both.0), &both.1)).await?;
            self.compared = both;
        }
        Ok(())
    }
}

/// Deletes the copied offsets of groups that no longer have any in that topic at the source. `readers` is what the
/// source has listed. Returns the notes of the promotion.
pub(in crate::mirror) async fn remove<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, link): (&str, &Link),
    source: &Source,
    (part, readers): (Part<'_>, &Readers),
) -> Result<Vec<String>, MirrorError> {
    let (view, selection) = (mirrors.context.view(), Selection::of(&link.spec)?);
    let Some(offsets) = view.image.topic(OFFSETS_TOPIC) else {
        return Ok(Vec::new());
    };
    let (subject, count) = ((name, Some(link.phase)), offsets.partitions.len());
    let list = async |index: usize| {
        let (mut groups, mut has_more) = (BTreeMap::<String, Held>::new(), true);
        while has_more {
            let item = [(
                offsets.partitions[index].leader,
                (index as u32, groups.keys().next_back().cloned()),
            )];
            let pages: Results<Page> = calls::scatter(mirrors, subject, MirrorCallKind::Held, &item).await;
            let page;
            (page, has_more) = pages.into_iter().next().expect("one item has one result")?;
            groups.extend(page);
        }
        groups.retain(|group, held| {
            let is_listed = |topic: &String| readers.get(group).is_some_and(|topics| topics.contains(topic));
            held.retain(|topic| part.is_none_or(|names| names.contains(topic)) && !is_listed(topic));
            selection.has_group(group) && !held.is_empty()
        });
        Ok::<_, MirrorError>(groups)
    };
    let listed = concurrently(AT_ONCE, (0..count).map(list)).await.into_iter();
    let unlisted = Vec::from_iter(listed.collect::<Result<Vec<_>, _>>()?.into_iter().flatten());
    let found = concurrently(AT_ONCE, unlisted.iter().map(|(group, _)| topics_at(source, group))).await;
    let (mut notes, mut due) = (Vec::new(), Vec::new());
    for ((group, mut held), there) in unlisted.into_iter().zip(found) {
        match there {
            Ok(there) => held.retain(|topic| !there.contains(topic)),
            Err(error) if error.is_passing() => return Err(error),
            Err(error) => {
                notes.push(format!("group {group} keeps offsets here that may be old: {error}"));
                continue;
            }
        }
        notes.extend((!held.other.is_empty()).then(|| kept(&group, &held.other)));
        let coordinator = offsets.partitions[partition_of(&group, count) as usize].leader;
        due.extend((!held.copied.is_empty()).then_some((coordinator, (group, held.copied))));
    }
    let outcomes: Results<bool> = calls::scatter(mirrors, subject, MirrorCallKind::Forget, &due).await;
    let mut deleted = Vec::new();
    for ((_, (group, topics)), is_deleted) in due.iter().zip(outcomes) {
        if !is_deleted.map_err(|error| error.about(format!("group {group}")))? {
            notes.push(kept(group, topics));
            continue;
        }
        tracing::info!(
            mirror = name,
            group,
            ?topics,
            "offsets that the source has deleted are deleted"
        );
        deleted.push(group);
    }
    // Such a row only marks a share group.
    let is_mark = |group: &String| {
        view.image
            .row(&rows::MIRRORED_GROUP.of(name).at(group))
            .is_some_and(|it| it.is_empty())
    };
    let marks = deleted
        .into_iter()
        .filter(|group| !readers.contains_key(*group) && is_mark(group));
    let removals = Vec::from_iter(marks.map(|group| rows::MIRRORED_GROUP.of(name).at(group).remove()));
    let removed = mirrors.change_each(name, link, removals, |_, _, removal| Ok(vec![removal.clone()]));
    MirrorError::all(&removed.await)?;
    Ok(abridged(notes))
}

fn kept(group: &str, topics: &BTreeSet<String>) -> String {
    format!(
        "group {group} has offsets in {} only in this cluster: if the source has deleted them, delete them here too",
        abridged(topics.iter().cloned().collect()).join(", ")
    )
}

/// The topics in which a group has offsets at the source. A list of groups leaves out those that the mirror's user may
/// not describe, and this request is refused for them.
async fn topics_at(source: &Source, group: &str) -> Result<BTreeSet<String>, MirrorError> {
    let request = FindCoordinatorRequest {
        key: group.into(),
        ..Default::default()
    };
    let coordinator = source.ask(None, 0..=3, request).await?;
    MirrorError::check(coordinator.error_code, || format!("group {group}"))?;
    let listed = ListedGroup {
        group_id: group.into(),
        ..Default::default()
    };
    let offsets = groups::read(source, &(coordinator.node_id, listed), &|_| true, false).await?;
    let committed = offsets.into_iter().filter(|(_, offset, _)| *offset >= 0);
    Ok(committed.map(|((topic, _), ..)| topic).collect())
}

/// Serves a call with partitions of the groups' topic that this node leads, each with the last group of the page before.
pub(in crate::mirror) async fn held<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    subject: Subject,
    partitions: Vec<(u32, Option<String>)>,
) -> Results<Page> {
    let (groups, view) = (&mirrors.node.coordinator().groups, mirrors.context.view());
    let one = async |(partition, after): (u32, Option<String>)| {
        let look = |state: &Coordinator| {
            let later = state.groups().filter(|group| Some(&group.id) > after.as_ref());
            let all = later.map(|group| (group.id.clone(), Held::of(&view.image, &subject.name, group)));
            first_page(all.filter(|(_, held)| !held.is_empty()).collect())
        };
        (groups
            .look_at_partition(&mirrors.node.replication, partition, look)
            .await)
            .map_err(MirrorError::not_yet)
    };
    concurrently(1, partitions.into_iter().map(one)).await
}

fn first_page(all: BTreeMap<String, Held>) -> Page {
    let (count, mut bytes) = (all.len(), 0);
    let page = BTreeMap::from_iter(all.into_iter().take_while(|(group, held)| {
        let has_room = bytes < PAGE_BYTES;
        // The quotes and keys of JSON count too.
        bytes += 32
            + group.len()
            + (held.copied.iter().chain(&held.other))
                .map(|topic| topic.len() + 3)
                .sum::<usize>();
        has_room
    }));
    let has_more = page.len() < count;
    (page, has_more)
}

/// Serves a call with groups that this node coordinates, each with the topics whose copied offsets it loses. The
/// result is false for a group with members, which own its offsets.
pub(in crate::mirror) async fn forget<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    subject: Subject,
    items: Vec<(String, BTreeSet<String>)>,
) -> Results<bool> {
    let (_turn, groups) = (mirrors.committing.acquire(1).await, &mirrors.node.coordinator().groups);
    let one = async |(id, topics): &(String, BTreeSet<String>)| {
        if let Some(is_deleted) = forget_share_group(mirrors, &subject, id, topics).await? {
            return Ok(is_deleted);
        }
        let delete = |state: &mut Coordinator| {
            let view = mirrors.context.view();
            let group = match state.group(id) {
                _ if mirrors.phase(&subject.name) != subject.phase => return Ok(None),
                None => return Ok(Some(true)),
                Some(group) if group.member_count() > 0 => return Ok(Some(false)),
                Some(group) => group,
            };
            let stale = group.offsets.iter().filter(|(name, partition, offset)| {
                let topic = view.image.topic(name).filter(|_| topics.contains(*name));
                topic.is_some_and(|topic| groups::is_from_source(&view.image, topic.key(*partition as u32), offset))
            });
            let stale = Vec::from_iter(stale.map(|(name, partition, _)| (name.to_owned(), partition)));
            match stale.len() == group.offsets.iter().count() && group.pending_offsets.partitions().next().is_none() {
                true => state.delete(id)?,
                false => _ = state.delete_offsets(id, &stale)?,
            }
            Ok(Some(true))
        };
        let outcome = groups.remove(&mirrors.node.replication, id, delete).await;
        (outcome.map_err(MirrorError::not_yet)?).ok_or_else(|| MirrorError::Overtaken {
            name: subject.name.clone(),
        })
    };
    concurrently(AT_ONCE, items.iter().map(one)).await
}

/// As [`forget`]. `None` unless the group has start offsets.
async fn forget_share_group<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    subject: &Subject,
    id: &str,
    topics: &BTreeSet<String>,
) -> Result<Option<bool>, MirrorError> {
    let (groups, replication) = (&mirrors.node.coordinator().groups, &mirrors.node.replication);
    let look = |group: Option<&Group>| {
        let all = Vec::from_iter(group?.modern()?.initialized_topics());
        let stale = all.iter().filter(|(_, name, _)| topics.contains(*name));
        let stale = Vec::from_iter(stale.map(|(id, ..)| *id));
        (!all.is_empty()).then_some((stale.len() == all.len(), stale))
    };
    let Some((is_all, stale)) = groups.read(replication, id, look).await.map_err(MirrorError::not_yet)? else {
        return Ok(None);
    };
    if mirrors.phase(&subject.name) != subject.phase {
        let name = subject.name.clone();
        return Err(MirrorError::Overtaken { name });
    }
    let outcomes = match is_all {
        true => groups.delete(replication, id).await.map(|()| Vec::new()),
        false => groups.delete_share_offsets(replication, id, stale).await,
    };
    match outcomes {
        Err(GroupError::NonEmptyGroup) => Ok(Some(false)),
        outcomes => {
            let mut each = outcomes.map_err(MirrorError::not_yet)?.into_iter();
            each.try_for_each(|outcome| outcome.map_err(MirrorError::not_yet))?;
            Ok(Some(true))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_of_many_groups_fits_into_a_call() {
        let groups = |count| {
            (0..count)
                .map(|number| (format!("\u{1}{number:05}"), Held::default()))
                .collect()
        };
        let page = first_page(groups(50_000));
        assert!(
            page.1 && page.0.contains_key("\u{1}00000") && serde_json::to_vec(&page).expect("JSON").len() < 1 << 20
        );
        assert!(matches!(first_page(groups(3)), (page, false) if page.len() == 3));
    }
}
