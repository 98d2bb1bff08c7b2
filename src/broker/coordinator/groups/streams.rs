//! Members of streams groups (KIP-1071): their heartbeats, and reads of these groups.

use std::{rc::Rc, sync::Arc};

use millrace_cluster::group::{
    Coordinator, GroupError,
    classic::Group,
    modern::{HeartbeatError, StreamsError, StreamsGroup, StreamsHeartbeat, StreamsResponse},
    streams::{Layout, NotReady},
};

use super::{GroupsDriver, machine::Response, members::written};
use crate::{
    hangups::Hangup,
    replication::{Replication, services::Platform},
};

impl<P: Platform> GroupsDriver<P> {
    /// Handles StreamsGroupHeartbeat, within the memory share of `user`. It sets the heartbeat's
    /// `settings`, and returns once the state in the response is committed.
    pub(crate) async fn streams_heartbeat(
        &self,
        replication: &Rc<Replication<P>>,
        user: &Arc<str>,
        mut heartbeat: StreamsHeartbeat,
        hangup: &Hangup,
    ) -> Result<StreamsResponse, StreamsError> {
        let context = &replication.context;
        if let Some(topology) = &heartbeat.topology {
            // An application fails after these statuses, and another node may have just created its topics.
            let layout = Layout::of(topology, &context.view().image);
            let is_fatal = !matches!(layout.not_ready(), None | Some(NotReady::MissingInternal { .. }));
            if is_fatal && !self.metadata().catch_up().await {
                return Err(GroupError::Loading.into());
            }
            self.hold_join(replication, &heartbeat.member.group, hangup).await?;
        }
        let groups = self.find_or_create(replication, &heartbeat.member.group).await?;
        heartbeat.settings = Arc::clone(&context.group_settings(&heartbeat.member.group).streams);
        if let Some(response) = groups.with(|state, now| state.quick_streams_heartbeat(&heartbeat, now)) {
            return Ok(response);
        }
        let mut result = None;
        let act = |state: &mut Coordinator, reply, now| {
            result = Some(state.streams_heartbeat(user, reply, &heartbeat, now));
        };
        // The heartbeat waits only for the log, so a client that hangs up changes nothing.
        let Some(Response::Heartbeat(committed)) = groups.request(&Hangup::default(), act, |_, _, _| ()).await else {
            unreachable!("reply ids are given once")
        };
        self.jobs.start(replication, &groups);
        if let Err(HeartbeatError::Group(error)) = &committed {
            self.log_if_no_room(*error);
        }
        let response = result.expect("the request has called it")?;
        committed?;
        Ok(response)
    }

    /// Reads a streams group for a client, and returns once what `look` saw is committed.
    pub(crate) async fn read_streams<T>(
        &self,
        replication: &Rc<Replication<P>>,
        group: &str,
        look: impl FnOnce(&Group, StreamsGroup<'_>) -> T,
    ) -> Result<T, GroupError> {
        let groups = self.find(replication, group).await?.ok_or(GroupError::GroupNotFound)?;
        let look = |state: &Coordinator| {
            let found = state.group(group)?;
            Some(look(found, found.streams()?))
        };
        let seen = groups.read(group, look).await?.ok_or(GroupError::GroupNotFound)?;
        written(&groups, group).await?;
        Ok(seen)
    }
}
