//! Offsets in transactions (KIP-447): their commits, their markers, and reads that wait for these.

use std::{rc::Rc, sync::Arc, time::Duration};

use millrace_cluster::group::{
    Coordinator, GroupError, classic::Group, coordinator::Caller, offsets::Committed, pending::Producer,
};
use millrace_engine::{PartitionKey, kafka_batch::Marker};

use super::{
    GroupsDriver,
    offsets::{check_topics, records_of},
};
use crate::{
    coordinator::runtime::Unavailable,
    error::BrokerError,
    replication::{Replication, services::Platform},
};

/// Offsets that a producer commits in its transaction.
#[derive(Debug)]
pub struct TransactionalCommit<'a> {
    /// The user whose memory share the offsets count against.
    pub user: &'a Arc<str>,
    /// Group id.
    pub group: &'a str,
    /// The member that has consumed the records.
    pub caller: Caller<'a>,
    /// Id and epoch of the producer.
    pub producer: Producer,
    /// The offsets, with topic and partition.
    pub offsets: Vec<(String, i32, Committed)>,
}

impl<P: Platform> GroupsDriver<P> {
    /// Writes offsets durably. They are pending until the producer's [marker](Self::write_marker).
    ///
    /// `admit` asks the transaction's coordinator whether the producer may write to the group's
    /// partition, and returns a check that fails once that response is out of date.
    ///
    /// # Errors
    /// `admit` or its check fails, the group refuses the commit, or the log refuses the producer.
    /// [`GroupError::NotCoordinator`] or [`GroupError::Loading`] if the log accepts no records.
    pub(crate) async fn commit_in_transaction<C: FnOnce() -> Result<(), BrokerError>>(
        &self,
        replication: &Rc<Replication<P>>,
        commit: TransactionalCommit<'_>,
        admit: impl AsyncFnOnce(PartitionKey) -> Result<C, BrokerError>,
    ) -> Result<(), BrokerError> {
        let TransactionalCommit {
            user,
            group,
            caller,
            producer,
            offsets,
        } = commit;
        if group.is_empty() {
            return Err(GroupError::InvalidGroupId.into());
        }
        if offsets.is_empty() {
            return Ok(());
        }
        let context = &replication.context;
        let records = records_of(context, group, &offsets)?;
        let groups = self.find_or_create(replication, group).await?;
        let check_admitted = admit(groups.key()).await.map_err(for_client)?;
        let check = |state: &mut Coordinator, _| {
            check_admitted()?;
            check_topics(context, &offsets)?;
            state.check_transactional_commit(group, caller, &offsets)?;
            let has_room = state.check_room_to_pend(Some(user), group, producer.0, &offsets);
            Ok(has_room.inspect_err(|error| self.log_if_no_room(*error))?)
        };
        let apply = |state: &mut Coordinator, now| {
            state.pend(group, producer, &offsets, now);
            state.charge(group, user);
        };
        (groups.commit_transactional(producer, &records, check, apply).await).map_err(for_client)
    }

    /// Ends a producer's transaction on a partition of `__consumer_offsets`, and returns once the
    /// marker is committed and reads see its outcome. The caller must not drop the future.
    ///
    /// # Errors
    /// The errors of an append to any partition. [`BrokerError::NotLeader`] while the groups are
    /// being loaded.
    pub(crate) async fn write_marker(
        &self,
        replication: &Replication<P>,
        partition: u32,
        marker: Marker,
    ) -> Result<(), BrokerError> {
        let groups = (self.runtime.get(replication, partition).await).map_err(|_| BrokerError::NotLeader)?;
        let end = |state: &mut Coordinator| state.end_transaction(marker.producer_id, marker.outcome);
        groups.commit_marker(marker, end).await
    }

    /// As [`read`](Self::read), for a client that must not get an offset which an open transaction
    /// may change. Waits up to `patience` until the group `is_stable`; `look` has to check that
    /// again.
    ///
    /// # Errors
    /// [`GroupError::NotCoordinator`] or [`GroupError::Loading`].
    pub(crate) async fn read_stable<T>(
        &self,
        replication: &Replication<P>,
        group: &str,
        patience: Duration,
        is_stable: impl Fn(&Group) -> bool,
        look: impl FnOnce(Option<&Group>) -> T,
    ) -> Result<T, GroupError> {
        let Some(groups) = self.find(replication, group).await? else {
            return Ok(look(None));
        };
        let is_stable = |state: &Coordinator| state.group(group).is_none_or(&is_stable);
        let look = |state: &Coordinator| look(state.group(group));
        Ok(groups.read_stable(group, patience, is_stable, look).await?)
    }
}

/// Maps a log's error to a coordinator's error, which is what the client expects.
fn for_client(error: BrokerError) -> BrokerError {
    Unavailable::of_log(&error).map_or(error, |unavailable| GroupError::from(unavailable).into())
}
