//! Members of consumer groups (KIP-848) and share groups (KIP-932): their heartbeats, and reads of
//! these groups.

use std::{rc::Rc, sync::Arc};

use millrace_cluster::group::{
    Coordinator, GroupError,
    classic::Group,
    modern::{GroupType, Heartbeat, HeartbeatError, HeartbeatResult, MayDescribe, ModernGroup},
};

use super::{Groups, GroupsDriver, machine::Response};
use crate::{
    hangups::Hangup,
    replication::{Replication, services::Platform},
};

impl<P: Platform> GroupsDriver<P> {
    /// Handles ConsumerGroupHeartbeat and ShareGroupHeartbeat, within the memory share of `user`.
    /// It sets the heartbeat's `settings`, and returns once the state in the response is committed.
    ///
    /// # Errors
    /// The coordinator is unavailable, the pattern is invalid, or the group refuses the heartbeat.
    pub async fn member_heartbeat(
        &self,
        replication: &Rc<Replication<P>>,
        user: &Arc<str>,
        may_describe: &MayDescribe,
        mut heartbeat: Heartbeat,
    ) -> HeartbeatResult {
        let mut groups = self.find_or_create(replication, &heartbeat.group).await?;
        if let Some(text) = &heartbeat.pattern
            && heartbeat.member_epoch >= 0
            && !(text.is_empty() || groups.look(|state| state.has_pattern(&heartbeat.group, text)))
        {
            self.jobs.check_pattern(&replication.context.host, text.clone()).await?;
            groups = self.find_or_create(replication, &heartbeat.group).await?;
        }
        heartbeat.is_pattern_checked = true;
        heartbeat.settings = replication.context.group_settings(&heartbeat.group);
        let result: HeartbeatResult = match groups.with(|state, now| state.quick_heartbeat(&heartbeat, now)) {
            Some(result) => result,
            None => {
                let act = |state: &mut Coordinator, reply, now| {
                    state.member_heartbeat(user, may_describe, reply, &heartbeat, now);
                };
                // The heartbeat waits only for the log, so a client that hangs up changes nothing.
                match groups.request(&Hangup::default(), act, |_, _, _| ()).await {
                    Some(Response::Heartbeat(result)) => result,
                    _ => unreachable!("reply ids are given once"),
                }
            }
        };
        self.jobs.start(replication, &groups);
        if let Err(HeartbeatError::Group(error)) = &result {
            self.log_if_no_room(*error);
        }
        result
    }

    /// Reads a consumer or share group for a client, and returns once what `look` saw is committed.
    ///
    /// # Errors
    /// [`GroupError::GroupNotFound`] also for a group of another type;
    /// [`GroupError::NotCoordinator`] or [`GroupError::Loading`].
    pub(crate) async fn read_modern<T>(
        &self,
        replication: &Rc<Replication<P>>,
        group: &str,
        of_type: GroupType,
        look: impl FnOnce(&Group, &ModernGroup) -> T,
    ) -> Result<T, GroupError> {
        let groups = self.find(replication, group).await?.ok_or(GroupError::GroupNotFound)?;
        let look = |state: &Coordinator| {
            let found = state.group(group).filter(|found| found.group_type() == of_type)?;
            Some(look(found, found.modern()?))
        };
        let seen = groups.read(group, look).await?.ok_or(GroupError::GroupNotFound)?;
        written(&groups, group).await?;
        Ok(seen)
    }
}

/// Waits until the log has committed all changes that a consumer, share or streams group has had.
pub(super) async fn written<P: Platform>(groups: &Groups<P>, group: &str) -> Result<(), GroupError> {
    groups.change(|_, _| ()).await;
    groups.check_active()?;
    match groups.look(|state| state.group(group).map(Group::is_unwritten)) {
        Some(true) => Err(GroupError::Loading),
        _ => Ok(()),
    }
}
