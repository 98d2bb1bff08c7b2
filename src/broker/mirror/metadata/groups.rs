//! Copies the committed offsets of groups, and the start offsets of share groups.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use millrace_client::{Lane, ResponseError, Route, assignors::read_assignment};
use millrace_cluster::{
    group::{GroupError, classic::Group, coordinator::Caller, offsets::Committed},
    metadata::{Image, rows},
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, sync::concurrently};
use millrace_net::kafka::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, DescribeShareGroupOffsetsRequest, ListGroupsRequest,
    OffsetFetchRequest, StreamsGroupDescribeRequest,
    describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup, list_groups::ListedGroup,
};
use serde::{Deserialize, Serialize};

use super::group_settings;
use crate::{
    coordinator::groups::{NO_USER, RequestedOffset, partition_of},
    mirror::{
        client::source::{Named, Source},
        model::{
            error::MirrorError,
            selection::Selection,
            stages::Readers,
            stored::{Link, Phase},
        },
        shared::{
            calls::{self, Key, MirrorCallKind, Results, Subject},
            state::Mirrors,
        },
    },
    node::services::NodePlatform,
    shard::topics::OFFSETS_TOPIC,
};

/// Marks a stored offset as a copy. The source's leader epochs mean nothing here, so clients get -1.
const COPY_EPOCH: LeaderEpoch = LeaderEpoch(-2);
/// Groups that are read or committed at the same time.
pub(in crate::mirror) const AT_ONCE: usize = 32;

/// A group's offset in one partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::mirror) struct GroupOffset {
    group: String,
    is_share: bool,
    /// No member of the group reads the topic at the source.
    is_idle: bool,
    key: Key,
    offset: i64,
    metadata: String,
}

/// What became of an offset.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::mirror) enum OffsetOutcome {
    Committed,
    /// The group reads the partition here: it has members or has read further, and has an offset of its own.
    Moved,
    /// The group has members here, which would begin elsewhere in the partition.
    Blocked,
}

/// The copies that offsets are wanted for, by the source's names, each with its high watermark.
pub(in crate::mirror) type Ends = BTreeMap<Named, (PartitionKey, i64)>;

/// The chosen groups, each with its coordinator.
pub(in crate::mirror) async fn list(
    source: &Source,
    cluster_id: &str,
    selection: &Selection,
) -> Result<Vec<(i32, ListedGroup)>, MirrorError> {
    // A group whose coordinator moves meanwhile is on no broker's list.
    let coordinators = async || {
        let metadata = source.metadata(Some(cluster_id), Some(vec![OFFSETS_TOPIC])).await?;
        let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        let leaders: BTreeSet<_> = partitions
            .map(|p| (p.partition_index, p.leader_id, p.leader_epoch))
            .collect();
        let brokers: BTreeSet<i32> = metadata.brokers.iter().map(|broker| broker.node_id).collect();
        Ok::<_, MirrorError>((brokers, leaders))
    };
    let (before, mut groups) = (coordinators().await?, Vec::new());
    for broker in &before.0 {
        let route = Some(Route::new(*broker, Lane::Coordinator));
        let response = source.ask(route, 0..=5, ListGroupsRequest::default()).await?;
        MirrorError::check(response.error_code, || "its groups".into())?;
        let chosen = response
            .groups
            .into_iter()
            .filter(|group| selection.has_group(&group.group_id));
        groups.extend(chosen.map(|group| (*broker, group)));
    }
    if before.1.iter().any(|(_, leader, _)| !before.0.contains(leader)) || coordinators().await? != before {
        return Err(MirrorError::not_yet("the source's group coordinators are moving"));
    }
    Ok(groups)
}

/// A group's offsets at the source in the wanted topics, with their metadata. `is_last` waits for open transactions.
pub(in crate::mirror) async fn read(
    source: &Source,
    (broker, group): &(i32, ListedGroup),
    is_wanted: &impl Fn(&str) -> bool,
    is_last: bool,
) -> Result<Vec<(Named, i64, String)>, MirrorError> {
    let (route, group_id) = (Some(Route::new(*broker, Lane::Coordinator)), group.group_id.clone());
    let (check, mut offsets) = (
        |code| MirrorError::check(code, || format!("group {}", group.group_id)),
        Vec::new(),
    );
    if group.group_type.eq_ignore_ascii_case("share") {
        let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id, topics: None }];
        for found in source
            .ask(route, 0..=1, DescribeShareGroupOffsetsRequest { groups })
            .await?
            .groups
        {
            check(found.error_code)?;
            let wanted = found.topics.iter().filter(|topic| is_wanted(&topic.topic_name));
            for (topic, p) in wanted.flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p))) {
                check(p.error_code)?;
                offsets.push((
                    (topic.topic_name.to_string(), p.partition_index),
                    p.start_offset,
                    String::new(),
                ));
            }
        }
        return Ok(offsets);
    }
    let request = OffsetFetchRequest {
        group_id,
        topics: None,
        require_stable: is_last,
        ..Default::default()
    };
    let found = source
        .ask(route, crate::mirror::client::source::OFFSET_FETCH, request)
        .await?;
    check(found.error_code)?;
    let wanted = found.topics.iter().filter(|topic| is_wanted(&topic.name));
    for (topic, p) in wanted.flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p))) {
        if p.error_code == ResponseError::UnstableOffsetCommit.code() {
            return Err(MirrorError::not_yet(format!(
                "group {} has an offset of {}-{} in an open transaction at the source: stop that application, and let \
                 the transaction end",
                group.group_id, topic.name, p.partition_index
            )));
        }
        check(p.error_code)?;
        let metadata = p.metadata.as_deref().unwrap_or_default().to_owned();
        offsets.push((
            (topic.name.to_string(), p.partition_index),
            p.committed_offset,
            metadata,
        ));
    }
    Ok(offsets)
}

/// The chosen groups that have offsets in these topics at the source.
pub(in crate::mirror) async fn readers(
    source: &Source,
    (cluster_id, selection): (&str, &Selection),
    topics: &BTreeSet<String>,
) -> Result<(Readers, Vec<MirrorError>), MirrorError> {
    let groups = list(source, cluster_id, selection).await?;
    Ok(readers_among(source, &groups, topics).await)
}

/// As [`readers`], of groups that are listed already.
pub(in crate::mirror) async fn readers_among(
    source: &Source,
    groups: &[(i32, ListedGroup)],
    topics: &BTreeSet<String>,
) -> (Readers, Vec<MirrorError>) {
    let is_wanted = |topic: &str| topics.contains(topic);
    let found = concurrently(
        AT_ONCE,
        groups.iter().map(|group| read(source, group, &is_wanted, false)),
    )
    .await;
    let (mut readers, mut errors) = (Readers::new(), Vec::new());
    for ((_, group), offsets) in groups.iter().zip(found) {
        let offsets = offsets.inspect_err(|error| errors.push(error.clone()));
        for ((topic, _), ..) in offsets
            .unwrap_or_default()
            .into_iter()
            .filter(|(_, offset, _)| *offset >= 0)
        {
            readers.entry(group.group_id.to_string()).or_default().insert(topic);
        }
    }
    (readers, errors)
}

/// The topics that a group's members read at the source; `None` during a rebalance, or if the source does not tell.
async fn assigned(source: &Source, (broker, group): &(i32, ListedGroup)) -> Option<BTreeSet<String>> {
    let (route, ids) = (
        Some(Route::new(*broker, Lane::Coordinator)),
        vec![group.group_id.clone()],
    );
    let mut topics = BTreeSet::new();
    if matches!(&*group.group_state, "Empty" | "Dead") {
        return Some(topics);
    } else if group.group_type.eq_ignore_ascii_case("consumer") {
        let request = ConsumerGroupDescribeRequest {
            group_ids: ids,
            ..Default::default()
        };
        let found = source.ask(route, 0..=1, request).await.ok()?.groups.pop();
        for member in found.filter(|found| found.group_state == "Stable")?.members {
            topics.extend((member.assignment.topic_partitions.iter()).map(|topic| topic.topic_name.to_string()));
        }
    } else if group.group_type.eq_ignore_ascii_case("streams") {
        let request = StreamsGroupDescribeRequest {
            group_ids: ids,
            ..Default::default()
        };
        let found = source.ask(route, 0..=1, request).await.ok()?.groups.pop();
        for one in (found.filter(|found| found.group_state == "Stable")?.topology?).subtopologies? {
            let repartitioned = one.repartition_source_topics.iter().map(|topic| &topic.name);
            topics.extend(one.source_topics.iter().chain(repartitioned).map(ToString::to_string));
        }
    } else {
        let request = DescribeGroupsRequest {
            groups: ids,
            ..Default::default()
        };
        let found = source.ask(route, 0..=5, request).await.ok()?.groups.pop();
        // Before version 4, ListGroups does not tell the state.
        if found.as_ref().is_some_and(|found| found.group_state == "Empty") {
            return Some(topics);
        }
        for member in
            (found.filter(|found| found.group_state == "Stable" && found.protocol_type == "consumer"))?.members
        {
            topics.extend(
                read_assignment(member.member_assignment)?
                    .keys()
                    .map(ToString::to_string),
            );
        }
    }
    Some(topics)
}

/// The outcome of one round.
#[derive(Default)]
pub(in crate::mirror) struct Round {
    /// The groups of the source that have offsets in these copies.
    pub readers: Readers,
    pub notes: BTreeSet<String>,
    pub errors: Vec<MirrorError>,
}

/// What earlier rounds have found.
#[derive(Default)]
pub(in crate::mirror) struct Known {
    /// The offsets that the groups here have from the source.
    copied: BTreeSet<GroupOffset>,
    /// The source does not list the groups that have settings. It would log each further refusal.
    hides_configured: bool,
}

/// Gives the groups the source's settings, and commits its offsets here, at most up to `ends`. Runs on the first shard.
pub(in crate::mirror) async fn copy<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, link): (&str, &Link),
    source: &Source,
    ends: &Ends,
    known: &mut Known,
) -> Result<Round, MirrorError> {
    let groups = list(source, &link.cluster_id, &Selection::of(&link.spec)?).await?;
    let is_last = matches!(link.phase, Phase::Sealed { .. });
    let topics: BTreeSet<&str> = ends.keys().map(|(topic, _)| &**topic).collect();
    let is_wanted = |topic: &str| topics.contains(topic);
    let look = async |group| {
        let offsets = read(source, group, &is_wanted, is_last).await;
        match offsets.as_ref().is_ok_and(|offsets| !offsets.is_empty()) {
            true => (offsets, assigned(source, group).await),
            false => (offsets, None),
        }
    };
    let found = concurrently(AT_ONCE, groups.iter().map(look)).await;
    let (mut round, mut new, mut copied) = (Round::default(), Vec::new(), BTreeSet::new());
    let has_offsets = groups
        .iter()
        .zip(&found)
        .filter(|(_, (offsets, _))| offsets.as_ref().is_ok_and(|all| !all.is_empty()));
    let readers = Vec::from_iter(has_offsets.map(|((_, group), _)| group));
    let configured = match known.hides_configured {
        true => None,
        false => group_settings::configured(source).await?,
    };
    known.hides_configured = configured.is_none();
    let with_settings = group_settings::SourceGroups {
        listed: &groups,
        readers: &readers,
        configured: configured.as_ref(),
    };
    let described = group_settings::follow(mirrors, (name, link), source, with_settings).await?;
    round.notes.extend(described.notes);
    round.errors.extend(described.errors);
    for ((_, group), (offsets, assigned)) in groups.iter().zip(found) {
        let offsets = offsets.inspect_err(|error| round.errors.push(error.clone()));
        for (named, offset, metadata) in offsets.unwrap_or_default() {
            let Some((key, end)) = ends.get(&named).filter(|_| offset >= 0) else {
                continue;
            };
            (round.readers.entry(group.group_id.to_string()).or_default()).insert(named.0.clone());
            let offset = GroupOffset {
                group: group.group_id.to_string(),
                is_share: group.group_type.eq_ignore_ascii_case("share"),
                // In doubt an own offset stays until the last round. That one rather repeats records than skips them.
                is_idle: assigned.as_ref().map_or(!is_last, |topics| !topics.contains(&named.0)),
                key: (*key).into(),
                offset: offset.min(*end),
                metadata,
            };
            if !offset.is_idle {
                round.notes.insert(format!(
                    "group {} still has members at the source: it reads here again what they read from now on",
                    offset.group
                ));
            }
            match known.copied.contains(&offset) {
                true => _ = copied.insert(offset),
                false => new.push(offset),
            }
        }
    }
    if !new.is_empty() && mirrors.context.view().image.topic(OFFSETS_TOPIC).is_none() {
        mirrors
            .node
            .coordinator()
            .groups
            .create_topic(&mirrors.node.replication)
            .await?;
    }
    let view = mirrors.context.view();
    let coordinator = |group: &str| {
        let partitions = &view.image.topic(OFFSETS_TOPIC)?.partitions;
        partitions.get(partition_of(group, partitions.len()) as usize)?.leader
    };
    let new: Vec<_> = new
        .into_iter()
        .map(|offset| (coordinator(&offset.group), offset))
        .collect();
    let outcomes = calls::scatter(mirrors, (name, Some(link.phase)), MirrorCallKind::Commit, &new).await;
    for ((_, offset), outcome) in new.into_iter().zip(outcomes) {
        let group = &offset.group;
        match outcome {
            Ok(OffsetOutcome::Committed) => _ = copied.insert(offset),
            Ok(OffsetOutcome::Moved) => {
                _ = round
                    .notes
                    .insert(format!("group {group} keeps the offsets that it has here"))
            }
            Ok(OffsetOutcome::Blocked) => round.errors.push(MirrorError::not_yet(format!(
                "group {group} has members here, so its offsets cannot be copied: stop them until the promotion"
            ))),
            Err(error) => round.errors.push(error.about(format!("group {group}"))),
        }
    }
    known.copied = copied;
    Ok(round)
}

/// Serves a call with offsets of groups that this node coordinates.
pub(in crate::mirror) async fn commit<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    subject: Subject,
    offsets: Vec<GroupOffset>,
) -> Results<OffsetOutcome> {
    let (_turn, subject) = (mirrors.committing.acquire(1).await, &subject);
    let one = |offsets| async move {
        match commit_group(mirrors, subject, offsets).await {
            Ok(outcomes) => outcomes.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error); offsets.len()],
        }
    };
    let groups = offsets.chunk_by(|a, b| a.group == b.group);
    concurrently(AT_ONCE, groups.map(one))
        .await
        .into_iter()
        .flatten()
        .collect()
}

fn refusal(error: GroupError) -> MirrorError {
    match error {
        GroupError::NoRoom | GroupError::NoRoomForOffsets | GroupError::GroupNotFound => MirrorError::refused(error),
        _ => MirrorError::not_yet(error),
    }
}

/// Where a group's offset in this cluster comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::mirror) enum Origin {
    Copied,
    /// A client may have committed it while the topic was this cluster's own, so the source's counts as newer.
    BeforeReversal,
    /// A client that reads the copy.
    Client,
}

pub(super) fn origin(image: &Image, key: PartitionKey, own: &Committed) -> Origin {
    let switch = || {
        (image
            .row(&rows::SWITCH_OFFSETS.of(key.topic))?
            .get(key.partition as usize))
        .copied()
    };
    // The two times come from different nodes' clocks. Only an offset beyond the switch shows that it is newer.
    let is_old = |reversed_ms| own.commit_ms <= reversed_ms || Some(own.offset.0) <= switch();
    match own.leader_epoch {
        COPY_EPOCH => Origin::Copied,
        _ if image.row(&rows::REVERSED_MS.of(key.topic)).is_some_and(is_old) => Origin::BeforeReversal,
        _ => Origin::Client,
    }
}

/// Whether an offset was copied from the topic's current source. Before a reversal it may have had another one.
pub(super) fn is_from_source(image: &Image, key: PartitionKey, own: &Committed) -> bool {
    own.leader_epoch == COPY_EPOCH
        && image
            .row(&rows::REVERSED_MS.of(key.topic))
            .is_none_or(|ms| own.commit_ms > ms)
}

/// What becomes of the source's offset, given the group's `own` one.
fn decide(own: Option<(Origin, i64)>, has_members: bool, source: &GroupOffset) -> OffsetOutcome {
    let outcome = match own {
        Some((Origin::Client, own)) if own > source.offset && source.is_idle => OffsetOutcome::Moved,
        _ if !has_members => OffsetOutcome::Committed,
        Some((Origin::Client, _)) => OffsetOutcome::Moved,
        Some((Origin::BeforeReversal, own)) if own <= source.offset => OffsetOutcome::Moved,
        Some((Origin::Copied, own)) if own == source.offset => OffsetOutcome::Moved,
        _ => OffsetOutcome::Blocked,
    };
    assert!(
        outcome != OffsetOutcome::Committed || !has_members,
        "members own the offsets of their group"
    );
    assert!(
        outcome != OffsetOutcome::Moved || own.is_some(),
        "a group without an offset would begin elsewhere"
    );
    outcome
}

/// Commits offsets of one group.
async fn commit_group<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    subject: &Subject,
    offsets: &[GroupOffset],
) -> Result<Vec<OffsetOutcome>, MirrorError> {
    let (coordinator, replication) = (mirrors.node.coordinator(), &mirrors.node.replication);
    let (groups, group, view) = (&coordinator.groups, &*offsets[0].group, mirrors.context.view());
    let outcome = |here: Option<&Group>, offset: &GroupOffset| {
        let key = PartitionKey::from(offset.key);
        let topic = view.image.topic_by_id(&key.topic);
        let own = (here.zip(topic)).and_then(|(here, topic)| here.offsets.get(&topic.name, key.partition as i32));
        let own = own.map(|own| (origin(&view.image, key, own), own.offset.0));
        decide(own, here.is_some_and(|here| here.member_count() > 0), offset)
    };
    let look = |here: Option<&Group>| offsets.iter().map(|offset| outcome(here, offset)).collect();
    let outcomes: Vec<OffsetOutcome> = groups.read(replication, group, look).await.map_err(refusal)?;
    let is_copy = |offset: &GroupOffset| mirrors.is_copy(&offset.key.into());
    if mirrors.phase(&subject.name) != subject.phase || !offsets.iter().all(is_copy) {
        return Err(MirrorError::Overtaken {
            name: subject.name.clone(),
        });
    }
    let due = (offsets.iter().zip(&outcomes)).filter(|(_, outcome)| **outcome == OffsetOutcome::Committed);
    let due: Vec<(PartitionKey, &GroupOffset)> = due.map(|(offset, _)| (offset.key.into(), offset)).collect();
    if offsets[0].is_share && !due.is_empty() {
        let starts = due.iter().map(|(key, start)| (*key, Offset(start.offset))).collect();
        let altered = groups.alter_share_offsets(replication, &"".into(), group, starts).await;
        (altered.map_err(refusal)?.into_iter()).try_for_each(|altered| altered.map_err(MirrorError::not_yet))?;
        return Ok(outcomes);
    }
    let accept = |(key, offset): &(PartitionKey, &GroupOffset)| {
        let requested = RequestedOffset {
            topic: "",
            topic_id: Some(key.topic),
            partition: key.partition as i32,
            offset: offset.offset,
            leader_epoch: COPY_EPOCH.0,
            metadata: Some(&offset.metadata),
        };
        groups.accept(&view.image, &requested, mirrors.context.wall_ms())
    };
    let accepted = due.iter().map(accept).collect::<Result<_, _>>()?;
    // The coordinator refuses this caller if a member has joined meanwhile.
    let nobody = Caller {
        member_id: "",
        instance_id: None,
        generation: -1,
    };
    groups
        .commit(replication, &NO_USER.into(), group, nobody, accepted)
        .await
        .map_err(refusal)?;
    Ok(outcomes)
}
