//! Restores the offsets of groups. Each node reads all of them, and commits those of the groups that
//! it coordinates.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use millrace_cluster::{
    group::{GroupError, classic::Group, coordinator::Caller},
    metadata::{Image, restore::Extent},
};
use millrace_engine::{Offset, PartitionKey, sync::concurrently};

use super::{
    api::Coordinated,
    error::{RestoreError, abridged},
    progress,
    sources::{self, RestoreSource},
};
use crate::{
    coordinator::groups::{NO_USER, RequestedOffset, partition_of},
    node::{Node, services::NodePlatform},
    shard::topics::OFFSETS_TOPIC,
    tiering::{
        Tiering, backup,
        offsets::{self, CoordinatorKind, Groups, Offsets, Position},
        points::select,
    },
};

/// Groups that are committed at the same time.
const AT_ONCE: usize = 32;
/// Offsets of one commit. With 4 KiB of metadata each, they fit into a batch of 1 MiB.
const COMMITTED_AT_ONCE: usize = 200;

/// The folders with a cluster's backups of offsets.
pub(super) async fn folders<P: NodePlatform>(
    tiering: &Tiering<P>,
    cluster: &str,
) -> Result<Vec<(CoordinatorKind, String)>, RestoreError> {
    let mut all = Vec::new();
    for kind in CoordinatorKind::ALL {
        let parent = kind.folder(cluster);
        let folders = tiering.remote.list(parent.clone()).await?.folders;
        all.extend(folders.iter().map(|partition| (kind, format!("{parent}/{partition}"))));
    }
    all.sort_unstable();
    Ok(all)
}

/// The offsets of groups and of share groups in the coordinators' own backups, and notes on what is damaged.
async fn read_backups<P: NodePlatform>(
    tiering: &Tiering<P>,
    cluster: &str,
) -> Result<([Groups; 2], Vec<String>), RestoreError> {
    let read = async |(kind, folder): (CoordinatorKind, String)| {
        let (found, damage) = backup::read_newest(tiering, &folder, Offsets::decode).await?;
        Ok::<_, RestoreError>((kind, found, damage))
    };
    let folders = folders(tiering, cluster).await?;
    let (mut all, mut older, mut lost) = ([Groups::new(), Groups::new()], Vec::new(), Vec::new());
    for found in concurrently(offsets::AT_ONCE, folders.into_iter().map(read)).await {
        let (kind, found, damage) = found?;
        (if found.is_none() { &mut lost } else { &mut older }).extend(damage);
        all[kind as usize].extend(found.into_iter().flat_map(|found| found.groups));
    }
    let older = abridged(older).map(|damage| format!("Some groups get earlier offsets, because {damage}."));
    let lost = abridged(lost).map(|damage| format!("Some groups get no offsets, because {damage}."));
    Ok((all, older.into_iter().chain(lost).collect()))
}

/// Completes the offsets of a source, and returns the number of groups that have some in its topics.
pub(super) async fn complete<P: NodePlatform>(
    tiering: &Tiering<P>,
    source: &mut RestoreSource,
) -> Result<usize, RestoreError> {
    let (chosen, extent) = (&mut source.chosen, source.point.map(|point| point.extent));
    if extent != Some(Extent::Point) {
        let ([groups, shares], damage) = read_backups(tiering, &source.newest.image.cluster_id).await?;
        if extent.is_none() {
            (chosen.groups, chosen.shares) = (groups, shares);
            source.notes.extend(damage);
        } else {
            let mut later = select::add_later(&mut chosen.groups, groups, &chosen.image);
            later.extend(select::add_later(&mut chosen.shares, shares, &chosen.image));
            let note =
                |list| format!("These groups read partitions from the start that they began after the point: {list}.");
            source.notes.extend(abridged(later).map(note));
        }
    }
    let is_known = |position: &Position| chosen.image.topic_by_id(&position.key().topic).is_some();
    let all = chosen.groups.iter().chain(&chosen.shares);
    let ids = all.filter_map(|(id, positions)| positions.iter().any(is_known).then_some(id));
    Ok(BTreeSet::from_iter(ids).len())
}

/// Restores the groups that this node coordinates.
pub(super) async fn restore<P: NodePlatform>(tiering: &Tiering<P>) -> Result<Coordinated, RestoreError> {
    let (node, view) = (&tiering.node, tiering.context.view());
    let Some(origin) = progress::origin(&view.image).filter(|_| progress::is_running(&view.image)) else {
        return Ok(Coordinated::default());
    };
    let create = |first: Rc<Node<P>>| async move { first.coordinator().groups.create_topic(&first.replication).await };
    (node.router.call(node, 0, create).await).map_err(RestoreError::not_yet)??;
    let view = tiering.context.view();
    let topic = (view.image.topic(OFFSETS_TOPIC)).ok_or_else(|| RestoreError::not_yet(GroupError::Loading))?;
    let led = topic.enumerate().filter(|(.., p)| p.leader == Some(view.me));
    let (partitions, done) = (topic.partitions.len(), Vec::from_iter(led.map(|(_, index, _)| index)));
    let ends = ends(&view.image);
    let all = match origin.point {
        Some(point) => sources::read_plan(tiering, point)
            .await
            .map(|plan| [plan.groups, plan.shares])?,
        None => read_backups(tiering, &origin.cluster_id).await?.0,
    };
    let mut kept = Vec::new();
    for (kind, found) in CoordinatorKind::ALL.into_iter().zip(all) {
        // The state of a share group comes from many coordinators, and takes one change at a time.
        let mut groups = BTreeMap::<String, Vec<Position>>::new();
        for (id, mut positions) in found
            .into_iter()
            .filter(|(id, _)| done.contains(&partition_of(id, partitions)))
        {
            // A group beyond the end would skip the new records that take those offsets.
            positions.retain_mut(|at| ends.get(&at.key()).map(|end| at.offset = at.offset.min(*end)).is_some());
            groups.entry(id).or_default().extend(positions);
        }
        let commit =
            move |first: Rc<Node<P>>| async move { commit_all(&first, kind, groups.into_iter().collect()).await };
        kept.extend((node.router.call(node, 0, commit).await).map_err(RestoreError::not_yet)??);
    }
    Ok(Coordinated { partitions, done, kept })
}

/// Where the restored records end, in the partitions that still exist.
fn ends(image: &Image) -> BTreeMap<PartitionKey, i64> {
    let mut ends = BTreeMap::new();
    for restored in progress::topics(image) {
        if let Some(topic) = (image.topic(&restored.name)).filter(|topic| topic.id.to_string() == restored.id) {
            ends.extend((restored.partitions.iter().zip(0..)).map(|(p, index)| (topic.key(index), p.end_offset)));
        }
    }
    ends
}

/// Runs on the first shard. Returns the groups that keep other offsets.
async fn commit_all<P: NodePlatform>(
    node: &Node<P>,
    kind: CoordinatorKind,
    groups: Groups,
) -> Result<Vec<String>, RestoreError> {
    let one = async |(id, positions): (String, Vec<Position>)| {
        let mut keeps_other = false;
        for some in positions.chunks(COMMITTED_AT_ONCE) {
            let here = current(node, kind, &id, some).await?;
            keeps_other |= (some.iter().zip(&here)).any(|(at, here)| here.is_some_and(|here| here != at.offset));
            let missing: Vec<_> = (some
                .iter()
                .zip(here)
                .filter_map(|(at, here)| here.is_none().then_some(at)))
            .collect();
            if !missing.is_empty() {
                commit(node, kind, &id, &missing).await?;
            }
        }
        Ok(keeps_other.then_some(id))
    };
    let outcomes = concurrently(AT_ONCE, groups.into_iter().map(one)).await;
    outcomes.into_iter().filter_map(Result::transpose).collect()
}

fn refusal(group: &str, error: GroupError) -> RestoreError {
    let (group, reason) = (group.to_owned(), error.to_string());
    match error {
        GroupError::NotCoordinator | GroupError::Loading => RestoreError::NotYet { reason },
        GroupError::NonEmptyGroup | GroupError::UnknownMember => RestoreError::GroupInUse { group },
        _ => RestoreError::Group { group, reason },
    }
}

/// The offsets that a group has here in the partitions of these positions.
async fn current<P: NodePlatform>(
    node: &Node<P>,
    kind: CoordinatorKind,
    group: &str,
    positions: &[Position],
) -> Result<Vec<Option<i64>>, RestoreError> {
    let (keys, view): (Vec<_>, _) = (positions.iter().map(Position::key).collect(), node.context.view());
    if kind == CoordinatorKind::Shares {
        let summaries = node.share_store.summaries(group, &keys).await.into_iter();
        let starts = summaries.map(|summary| summary.map(|summary| summary?.start_offset));
        return starts.collect::<Result<_, _>>().map_err(RestoreError::not_yet);
    }
    let offset = |here: Option<&Group>, key: &PartitionKey| {
        let topic = view.image.topic_by_id(&key.topic)?;
        Some(here?.offsets.get(&topic.name, key.partition as i32)?.offset.0)
    };
    let look = |here: Option<&Group>| keys.iter().map(|key| offset(here, key)).collect();
    let read = node.coordinator().groups.read(&node.replication, group, look).await;
    read.map_err(|error| refusal(group, error))
}

/// The coordinator refuses this for a group with members.
async fn commit<P: NodePlatform>(
    node: &Node<P>,
    kind: CoordinatorKind,
    group: &str,
    positions: &[&Position],
) -> Result<(), RestoreError> {
    let (coordinator, replication, view) = (node.coordinator(), &node.replication, node.context.view());
    let groups = &coordinator.groups;
    if kind == CoordinatorKind::Shares {
        let starts = positions.iter().map(|at| (at.key(), Offset(at.offset))).collect();
        let altered = groups.alter_share_offsets(replication, &"".into(), group, starts).await;
        let mut each = altered.map_err(|error| refusal(group, error))?.into_iter();
        return each.try_for_each(|altered| altered.map_err(RestoreError::not_yet));
    }
    let accept = |at: &&Position| {
        let requested = RequestedOffset {
            topic: "",
            topic_id: Some(at.key().topic),
            partition: at.key().partition as i32,
            offset: at.offset,
            leader_epoch: -1,
            metadata: Some(&at.metadata),
        };
        groups.accept(&view.image, &requested, node.context.wall_ms())
    };
    let accepted = positions.iter().map(accept).collect::<Result<_, _>>();
    let accepted = accepted.map_err(|error| RestoreError::Group {
        group: group.into(),
        reason: error.to_string(),
    })?;
    let nobody = Caller {
        member_id: "",
        instance_id: None,
        generation: -1,
    };
    (groups
        .commit(replication, &NO_USER.into(), group, nobody, accepted)
        .await)
        .map_err(|error| refusal(group, error))
}
