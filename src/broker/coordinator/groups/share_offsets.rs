//! Lists, resets and deletes the state of a share group's partitions, for operators (KIP-932).

use std::{collections::HashSet, rc::Rc, sync::Arc};

use millrace_cluster::{
    group::{
        Coordinator, GroupError,
        modern::{GroupType, ShareChange},
    },
    share::state::StateError,
};
use millrace_engine::{Offset, PartitionKey, host::Host};
use uuid::Uuid;

use super::{
    GroupsDriver, NO_USER,
    jobs::{self, Failures},
    members::written,
};
use crate::replication::{Replication, services::Platform};

impl<P: Platform> GroupsDriver<P> {
    /// The partitions that a share group has state for, by the ids of topics that exist.
    ///
    /// # Errors
    /// [`GroupError::GroupNotFound`] if the group is missing or has another type. The coordinator
    /// may also be unavailable.
    pub(crate) async fn share_partitions(
        &self,
        replication: &Rc<Replication<P>>,
        group: &str,
    ) -> Result<Vec<(Uuid, Vec<i32>)>, GroupError> {
        let read = self.read_modern(replication, group, GroupType::Share, |_, share| {
            let view = replication.context.view();
            let existing = (share.initialized_topics()).filter(|(id, ..)| view.image.topic_by_id(id).is_some());
            existing.map(|(id, _, count)| (id, (0..count).collect())).collect()
        });
        read.await
    }

    /// Sets the start offsets of a share group without members, and creates the group if there is
    /// none. Returns a result for each partition.
    ///
    /// # Errors
    /// [`GroupError::NonEmptyGroup`] if the group has members, or [`GroupError::GroupNotFound`] for
    /// a group of another type. The coordinator may also be unavailable or out of memory.
    pub async fn alter_share_offsets(
        &self,
        replication: &Rc<Replication<P>>,
        user: &Arc<str>,
        group: &str,
        starts: Vec<(PartitionKey, Offset)>,
    ) -> Result<Vec<Result<(), StateError>>, GroupError> {
        let mut topics: Vec<Uuid> = starts.iter().map(|(key, _)| key.topic).collect();
        topics.sort_unstable();
        topics.dedup();
        let resets = starts.iter().map(|(key, offset)| (*key, offset.0)).collect();
        let failures = (self.change_share_state(replication, user, group, ShareChange::Alter(topics), resets)).await?;
        let result = |(key, _): &(PartitionKey, Offset)| failures.get(key).cloned().map_or(Ok(()), Err);
        Ok(starts.iter().map(result).collect())
    }

    /// Deletes the state that a share group without members has for these topics. Returns a result
    /// for each: [`StateError::NotInitialized`] if there is none.
    ///
    /// # Errors
    /// [`GroupError::NonEmptyGroup`] if the group has members, or [`GroupError::GroupNotFound`] if
    /// it is missing or has another type. The coordinator may also be unavailable.
    pub async fn delete_share_offsets(
        &self,
        replication: &Rc<Replication<P>>,
        group: &str,
        topics: Vec<Uuid>,
    ) -> Result<Vec<Result<(), StateError>>, GroupError> {
        let with_state = self.share_partitions(replication, group).await?;
        let with_state: HashSet<Uuid> = with_state.into_iter().map(|(id, _)| id).collect();
        let (user, change) = (NO_USER.into(), ShareChange::Delete(topics.clone()));
        let failures = (self.change_share_state(replication, &user, group, change, Vec::new())).await?;
        let result = |topic: Uuid| match jobs::first_failure(&failures, topic) {
            Some(error) => Err(error.clone()),
            None if with_state.contains(&topic) => Ok(()),
            None => Err(StateError::NotInitialized),
        };
        Ok(topics.into_iter().map(result).collect())
    }

    /// Deletes a group of any type that has no members, with its offsets or its share partitions.
    ///
    /// # Errors
    /// As [`remove`](Self::remove).
    pub async fn delete(&self, replication: &Rc<Replication<P>>, group: &str) -> Result<(), GroupError> {
        let delete = || self.remove(replication, group, |state| state.delete(group));
        match delete().await {
            Err(GroupError::HasShareState) => {
                let user = NO_USER.into();
                // If a call fails, the group still has state, and the client is told to try again.
                (self.change_share_state(replication, &user, group, ShareChange::DeleteAll, Vec::new())).await?;
                delete().await
            }
            deleted => deleted,
        }
    }

    /// Commits a change, calls the share coordinators for it and for `resets`, and commits the
    /// outcome. The group accepts no members meanwhile, so this runs in a task that outlives the
    /// request.
    async fn change_share_state(
        &self,
        replication: &Rc<Replication<P>>,
        user: &Arc<str>,
        group: &str,
        change: ShareChange,
        resets: Vec<(PartitionKey, i64)>,
    ) -> Result<Failures, GroupError> {
        let groups = self.find_or_create(replication, group).await?;
        groups.check_takes_records().await?;
        let (jobs, own) = (Rc::clone(&self.jobs), Rc::clone(replication));
        let (user, group) = (Arc::clone(user), group.to_owned());
        let (finish, finished) = flume::bounded(1);
        replication.context.host.spawn(async move {
            let context = &own.context;
            let changed = async {
                let mut begun = Err(GroupError::NotCoordinator);
                let begin = |state: &mut Coordinator| {
                    begun = state.begin_share_change(&user, &group, &change, context.monotonic_ms());
                };
                // Work that was begun must be reported, even after an error. `call_store` notices
                // if its records were not committed.
                _ = groups.change_exclusively(begin).await;
                let work = begun?;
                let called = jobs.call_store(&context.host, &groups, &work, &resets).await;
                jobs::report(&groups, &work, &called).await;
                written(&groups, &group).await.and(called)
            };
            // The client may have hung up.
            _ = finish.send(changed.await);
            jobs.start(&own, &groups);
        });
        let changed = finished.recv_async().await.unwrap_or(Err(GroupError::NotCoordinator));
        changed.inspect_err(|error| self.log_if_no_room(*error))
    }
}
