//! The offsets of groups in [added partitions](added_partitions) and in re-created topics.

use std::ops::Range;

use millrace_cluster::{
    controller::{
        added_partitions::{self, Started},
        topics,
    },
    group::{Coordinator, GroupError, classic::Group},
    metadata::{Image, TopicImage},
};
use millrace_engine::host::Host;

use super::{Groups, GroupsDriver, partition_of};
use crate::{
    replication::services::Platform,
    shard::{context::Context, topics::OFFSETS_TOPIC},
};

/// Groups that are looked at before other tasks run.
pub(super) const GROUPS_AT_ONCE: usize = 64;

/// The partitions of a topic in which a group stands at 0 unless it has an offset, although that may not be stored yet.
pub(crate) fn unstored_starts(image: &Image, group: &Group, topic: &TopicImage) -> Range<u32> {
    if group.offsets.has_mark(&topic.name) && topics::is_recreated(image, topic) {
        return 0..topic.partition_count();
    }
    let coordinators = image.topic(OFFSETS_TOPIC).map_or(0, |topic| topic.partitions.len());
    let added = added_partitions::unstarted(image, topic, partition_of(&group.id, coordinators));
    if added.is_empty() || !group.reads(image, topic) {
        return 0..0;
    }
    added
}

impl<P: Platform> GroupsDriver<P> {
    /// Catches up with the quorum if a client names an unknown partition, which may have just been added or re-created.
    ///
    /// # Errors
    /// [`GroupError::Loading`] if the quorum does not respond.
    pub(crate) async fn learn_partitions(
        &self,
        context: &Context<P::Host>,
        named: &[(String, Vec<i32>)],
    ) -> Result<(), GroupError> {
        let view = context.view();
        let names_unknown = |(name, partitions): &(String, Vec<i32>)| {
            let Some(topic) = view.image.topic(name) else {
                return topics::is_used_name(&view.image, name);
            };
            let count = topic.partitions.len();
            (partitions.iter()).any(|index| usize::try_from(*index).is_ok_and(|index| index >= count))
        };
        if named.iter().any(names_unknown) && !self.metadata().catch_up().await {
            return Err(GroupError::Loading);
        }
        Ok(())
    }

    /// Stores the offsets that this node's groups lack in added partitions. Returns what is committed.
    pub(crate) async fn start_added_partitions(&self, context: &Context<P::Host>) -> Vec<Started> {
        let view = context.view();
        let ids = added_partitions::topics(&view.image);
        let mut started = Vec::new();
        for groups in self.runtime.serving() {
            let coordinator = groups.key().partition;
            for topic in ids.iter().filter_map(|id| view.image.topic_by_id(id)) {
                let added = added_partitions::unstarted(&view.image, topic, coordinator);
                if added.is_empty() {
                    continue;
                }
                match start(context, &groups, topic, &added).await {
                    Ok(()) => started.push(Started {
                        topic: topic.id,
                        coordinator,
                        count: added.end,
                    }),
                    Err(error @ GroupError::NoRoomForOffsets) => self.log_if_no_room(error),
                    Err(_) => break,
                }
            }
        }
        started
    }
}

async fn start<P: Platform>(
    context: &Context<P::Host>,
    groups: &Groups<P>,
    topic: &TopicImage,
    added: &Range<u32>,
) -> Result<(), GroupError> {
    let mut outcome = Ok(());
    groups.check_takes_records().await?;
    // This waits for the commits in flight, and fails while the log lacks the records of an earlier attempt.
    let ids = groups.change_exclusively(|state| state.ids()).await?;
    for some in ids.chunks(GROUPS_AT_ONCE) {
        let due = groups.look(|state| state.unstarted(some, &context.view().image, topic, added));
        let store = |state: &mut Coordinator| {
            // The offsets of a deleted topic may have been removed already.
            if context.view().image.topic_by_id(&topic.id).is_some() {
                for id in &due {
                    outcome = outcome.and(state.start_partitions(id, topic, added.clone(), context.wall_ms()));
                }
            }
        };
        if !due.is_empty() {
            groups.change_exclusively(store).await?;
        }
        context.host.yield_now().await;
    }
    // An instance that was unloaded meanwhile has no groups.
    groups.check_active()?;
    outcome
}
