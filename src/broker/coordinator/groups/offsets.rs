//! Commits of offsets, and their removal: on request, with their topic, and when they expire.

use std::{collections::HashSet, rc::Rc, sync::Arc, time::Duration};

use millrace_cluster::{
    group::{
        Coordinator, GroupError,
        coordinator::Caller,
        offsets::{Committed, TopicIds},
        records,
    },
    metadata::{Image, TopicImage, rows},
};
use millrace_engine::{LeaderEpoch, Offset, host::Host, kafka_batch::NewRecord, sync::concurrently};
use uuid::Uuid;

use super::{Groups, GroupsDriver, Metadata, added_partitions::GROUPS_AT_ONCE, offsets_retention_ms};
use crate::{
    error::BrokerError,
    replication::{Replication, services::Platform},
    shard::{context::Context, topics::OFFSETS_TOPIC, view::View},
};

/// Time between two looks for expired offsets.
const EXPIRY_PAUSE: Duration = Duration::from_mins(1);
/// Time between two attempts to catch up with a quorum that does not respond.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(100);
/// Bytes of a commit's record without names and metadata.
const RECORD_BYTES: usize = 64;

/// An offset from a commit request, before validation.
#[derive(Clone, Copy, Debug)]
pub struct RequestedOffset<'a> {
    /// Name of the topic, unless the request has its id.
    pub topic: &'a str,
    /// Id of the topic, in versions that have it.
    pub topic_id: Option<Uuid>,
    /// Partition index.
    pub partition: i32,
    /// Next offset to be consumed.
    pub offset: i64,
    /// Leader epoch of the last consumed record, or -1.
    pub leader_epoch: i32,
    /// Text that the client stores with the offset.
    pub metadata: Option<&'a str>,
}

/// Largest batch of a commit, bytes: `max.message.bytes` of the offsets topic, as in Kafka.
///
/// # Errors
/// [`GroupError::NotCoordinator`]: there is no such topic before a client looks for a coordinator.
fn batch_bytes_max<H: Host>(context: &Context<H>) -> Result<usize, GroupError> {
    let view = context.view();
    let topic = view.image.topic(OFFSETS_TOPIC).ok_or(GroupError::NotCoordinator)?;
    Ok(context.topic_settings(topic).max_message_bytes.as_usize())
}

/// The records of a commit, unless they are too large for one batch.
pub(super) fn records_of<H: Host>(
    context: &Context<H>,
    group: &str,
    offsets: &[(String, i32, Committed)],
) -> Result<Vec<NewRecord>, GroupError> {
    let of_group = RECORD_BYTES + group.len();
    let bytes = (offsets.iter())
        .map(|(topic, _, committed)| of_group + topic.len() + committed.metadata.len())
        .sum::<usize>();
    if bytes > batch_bytes_max(context)? {
        return Err(GroupError::CommitTooLarge);
    }
    let records: Vec<NewRecord> = (offsets.iter())
        .map(|(topic, partition, committed)| NewRecord {
            key: Some(records::offset_key(group, topic, *partition)),
            value: Some(records::offset_value(committed)),
            timestamp: committed.commit_ms,
        })
        .collect();
    Ok(records)
}

/// Fails if a topic was deleted since its offset was accepted. The client retries, and then gets
/// that topic's error.
pub(super) fn check_topics<H: Host>(
    context: &Context<H>,
    offsets: &[(String, i32, Committed)],
) -> Result<(), GroupError> {
    let view = context.view();
    let exists = |(topic, _, committed): &(String, i32, Committed)| existing(&view, topic, None) == committed.topic_id;
    offsets.iter().all(exists).then_some(()).ok_or(GroupError::Loading)
}

/// Id of the topic that an offset was committed for, if it exists. Without the id in the offset's
/// record it is the one that has its name.
fn existing(view: &View, name: &str, committed: Option<Uuid>) -> Option<Uuid> {
    let topic = match committed {
        Some(id) => view.image.topic_by_id(&id),
        None => view.image.topic(name),
    };
    topic.map(|topic| topic.id)
}

/// Whether a record with this leader epoch is older than a topic. Some clients, such as sarama, send 0 for no epoch.
fn is_of_former_topic(image: &Image, topic: &TopicImage, epoch: LeaderEpoch) -> bool {
    epoch.0 > 0 && (image.row(&rows::FIRST_EPOCH.of(topic.id))).is_some_and(|first| epoch < first)
}

/// Those of these topics that were deleted. `before` is the metadata from before their offsets were
/// read from the log.
pub(super) async fn deleted_among<H: Host>(
    context: &Context<H>,
    metadata: &dyn Metadata,
    mut topics: TopicIds,
    before: &View,
) -> TopicIds {
    let view = context.view();
    let exist = |(name, ids): (&String, &HashSet<_>)| ids.iter().all(|id| existing(&view, name, *id).is_some());
    // The last coordinator may have heard of a new topic earlier than this node.
    let mut knows_all = topics.iter().all(exist) || metadata.catch_up().await;
    // Consumers would apply the offsets of a deleted topic to a new one of its name, so the load waits.
    while !knows_all && !context.is_stopping() {
        context.sleep(CATCH_UP_PAUSE).await;
        knows_all = metadata.catch_up().await;
    }
    let view = context.view();
    for (name, ids) in &mut topics {
        ids.retain(|id| is_deleted(existing(before, name, *id), existing(&view, name, *id), knows_all));
    }
    topics.retain(|_, ids| !ids.is_empty());
    topics
}

/// Whether a topic was deleted, by its id `before` and `now`. A new one of the same name is another
/// topic. `knows_all` says that this node has heard of every topic that there is.
fn is_deleted(before: Option<Uuid>, now: Option<Uuid>, knows_all: bool) -> bool {
    match before {
        Some(_) => now != before,
        None => now.is_none() && knows_all,
    }
}

impl<P: Platform> GroupsDriver<P> {
    /// Checks an offset of a request at the time `commit_ms`, and returns it in the form that a
    /// commit needs.
    ///
    /// # Errors
    /// The topic or partition is not in `image`; [`BrokerError::FencedLeaderEpoch`] for the offset of
    /// a deleted topic of the same name; or [`GroupError::MetadataTooLarge`].
    pub fn accept(
        &self,
        image: &Image,
        requested: &RequestedOffset<'_>,
        commit_ms: i64,
    ) -> Result<(String, i32, Committed), BrokerError> {
        let topic = match requested.topic_id {
            Some(id) => image.topic_by_id(&id).ok_or(BrokerError::UnknownTopicId)?,
            None => image.topic(requested.topic).ok_or(BrokerError::UnknownPartition)?,
        };
        if !usize::try_from(requested.partition).is_ok_and(|index| index < topic.partitions.len()) {
            return Err(BrokerError::UnknownPartition);
        }
        if is_of_former_topic(image, topic, LeaderEpoch(requested.leader_epoch)) {
            return Err(BrokerError::FencedLeaderEpoch);
        }
        let metadata = requested.metadata.unwrap_or_default();
        self.empty.check_metadata(metadata)?;
        let committed = Committed {
            offset: Offset(requested.offset),
            leader_epoch: LeaderEpoch(requested.leader_epoch),
            metadata: metadata.to_owned(),
            commit_ms,
            topic_id: Some(topic.id),
        };
        Ok((topic.name.clone(), requested.partition, committed))
    }

    /// Commits offsets, given with topic and partition, durably, if the member may still do so when
    /// they are appended. They take memory from the share of `user`.
    ///
    /// # Errors
    /// The group's error; [`GroupError::NotCoordinator`] or [`GroupError::Loading`] if the log
    /// takes no records.
    pub async fn commit(
        &self,
        replication: &Rc<Replication<P>>,
        user: &Arc<str>,
        group: &str,
        caller: Caller<'_>,
        offsets: Vec<(String, i32, Committed)>,
    ) -> Result<(), GroupError> {
        let context = &replication.context;
        if offsets.is_empty() {
            return Ok(());
        }
        let records = records_of(context, group, &offsets)?;
        let check = |state: &mut Coordinator, now| {
            check_topics(context, &offsets)?;
            state.check_commit(group, caller, true, &offsets, now)?;
            state.check_room(Some(user), group, &offsets)
        };
        let apply = |state: &mut Coordinator, now| {
            for (topic, partition, committed) in &offsets {
                state.committed(group, topic, *partition, committed.clone(), now);
            }
            state.charge(group, user);
        };
        let groups = self.find_or_create(replication, group).await?;
        (groups.commit(&records, check, apply).await).inspect_err(|error| self.log_if_no_room(*error))
    }

    /// Like [`with`](Self::with), for requests that remove offsets. Commits in flight are finished
    /// first, and their offsets removed, too.
    ///
    /// # Errors
    /// The group's error, [`GroupError::NotCoordinator`] or [`GroupError::Loading`]. A coordinator
    /// that has followed meanwhile may still have the offsets, and so may the log if it has refused
    /// their removal.
    pub async fn remove<T>(
        &self,
        replication: &Rc<Replication<P>>,
        group: &str,
        act: impl FnOnce(&mut Coordinator) -> Result<T, GroupError>,
    ) -> Result<T, GroupError> {
        let Some(groups) = self.find(replication, group).await? else {
            return act(&mut self.empty.sibling());
        };
        groups.check_takes_records().await?;
        groups.change_exclusively(act).await?
    }

    /// Removes the committed offsets of deleted topics. An instance that is still loading does so
    /// at the end of its load.
    pub(super) fn topics_deleted(&self, context: &Context<P::Host>, removed: HashSet<(String, Uuid)>) {
        let with_ids = |(name, id)| (name, HashSet::from([None, Some(id)]));
        let removed: Rc<TopicIds> = Rc::new(removed.into_iter().map(with_ids).collect());
        for groups in self
            .runtime
            .instances()
            .into_iter()
            .filter(|groups| groups.check_active().is_ok())
        {
            let removed = Rc::clone(&removed);
            let wall_ms = context.wall_ms();
            // In a task of its own: the groups may themselves be waiting for a change of the
            // metadata.
            context.host.spawn(async move {
                groups
                    .change_as_on_load(|state| state.topics_deleted(&removed, wall_ms))
                    .await;
            });
        }
    }

    /// Runs expiry, and repairs idle logs, while the broker runs.
    pub(crate) async fn run_clock(&self, replication: &Rc<Replication<P>>) {
        let context = &replication.context;
        while !context.is_stopping() {
            context.sleep(EXPIRY_PAUSE).await;
            let all = self.runtime.instances();
            let look_after = |groups: Groups<P>| async move {
                if let Err(error) = start_and_expire(context, &groups).await {
                    self.log_if_no_room(error);
                }
                groups.repair().await;
                if groups.check_active().is_ok() {
                    self.jobs.start(replication, &groups);
                }
            };
            concurrently(all.len(), all.into_iter().map(look_after)).await;
        }
    }
}

/// Stores the offsets that groups lack in re-created topics, which OffsetFetch returns before that, and removes those
/// that have expired.
async fn start_and_expire<P: Platform>(context: &Context<P::Host>, groups: &Groups<P>) -> Result<(), GroupError> {
    // Commits have the wall clock's time, which may have been set back since the start.
    let retention_ms = offsets_retention_ms(&context.settings());
    let now = context.monotonic_ms().min(context.engine.expiry_time_ms(retention_ms));
    let mut outcome = Ok(());
    for some in groups.look(Coordinator::ids).chunks(GROUPS_AT_ONCE) {
        let returning = groups.look(|state| state.returning(some, &context.view().image));
        let expiring = groups.look(|state| state.expiring(some, now));
        let change = |state: &mut Coordinator| {
            for id in &returning {
                outcome = outcome.and(state.start_recreated(id, &context.view().image, context.wall_ms()));
            }
            state.expire_offsets(&expiring, now);
        };
        if !returning.is_empty() || !expiring.is_empty() {
            groups.check_takes_records().await?;
            groups.change_exclusively(change).await?;
        }
        context.host.yield_now().await;
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_that_was_deleted_or_made_anew_is_told_from_one_that_is_not_known_yet() {
        let [old, new] = [1, 2].map(|n| Some(Uuid::from_u128(n)));
        assert!(!is_deleted(old, old, true));
        assert!(is_deleted(old, None, false) && is_deleted(old, new, false));
        assert!(!is_deleted(None, new, true), "it was not known before");
        assert!(is_deleted(None, None, true) && !is_deleted(None, None, false));
    }
}
