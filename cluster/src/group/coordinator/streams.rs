//! The coordinator's part of streams groups: their heartbeats, and the change from a classic group.

use std::sync::Arc;

use super::{
    super::{
        error::GroupError,
        modern::{
            ChangeContext, GroupType, HeartbeatError, HeartbeatResponse, ModernGroup, StreamsError, StreamsHeartbeat,
            StreamsResponse,
        },
        settings::StreamsSettings,
    },
    Coordinator, Output, ReplyId,
};

impl Coordinator {
    /// As [`configure`](Self::configure), for streams groups.
    pub fn configure_streams(&mut self, settings_of: impl Fn(&str) -> Arc<StreamsSettings>) {
        for group in self.groups.values_mut() {
            if let Some(modern) = &mut group.modern {
                modern.set_streams_settings(&settings_of(&group.id));
            }
        }
    }

    /// As [`quick_heartbeat`](Self::quick_heartbeat). After `None`, pass the heartbeat to
    /// [`streams_heartbeat`](Self::streams_heartbeat).
    pub fn quick_streams_heartbeat(&mut self, heartbeat: &StreamsHeartbeat, now: i64) -> Option<StreamsResponse> {
        heartbeat.check().ok()?;
        let modern = self.groups.get_mut(&heartbeat.member.group)?.modern.as_mut();
        let modern = modern.filter(|modern| modern.group_type() == GroupType::Streams)?;
        modern.quick_streams_heartbeat(&self.modern.environment, heartbeat, now)
    }

    /// Handles a heartbeat of a streams group, within the share of memory of `user`. The result must wait
    /// for its [`Output::Heartbeat`], and a response may only be sent if that has no error.
    ///
    /// # Errors
    /// [`StreamsError`].
    pub fn streams_heartbeat(
        &mut self,
        user: &Arc<str>,
        reply: ReplyId,
        heartbeat: &StreamsHeartbeat,
        now: i64,
    ) -> Result<StreamsResponse, StreamsError> {
        let id = &heartbeat.member.group;
        let mut result = heartbeat.check().map_err(StreamsError::from).and_then(|()| {
            self.accounts.set_user(id, user);
            self.route_streams_heartbeat(heartbeat, now)
        });
        if result.is_ok() && self.is_unwritten(id) {
            result = Err(GroupError::Loading.into());
        }
        // If no group was made, this removes its account again.
        self.count(id);
        let outcome = match &result {
            Ok(response) => Ok(HeartbeatResponse {
                member_id: heartbeat.member.member_id.clone(),
                member_epoch: response.member_epoch,
                interval_ms: response.interval_ms,
                assignment: None,
            }),
            Err(StreamsError::Heartbeat(error)) => Err(error.clone()),
            Err(_) => Err(HeartbeatError::Invalid {
                reason: "the heartbeat does not fit the group",
            }),
        };
        self.outputs.push_back(Output::Heartbeat(id.clone(), reply, outcome));
        result
    }

    fn route_streams_heartbeat(
        &mut self,
        heartbeat: &StreamsHeartbeat,
        now: i64,
    ) -> Result<StreamsResponse, StreamsError> {
        let id = &heartbeat.member.group;
        let act =
            |modern: &mut ModernGroup, context: &mut ChangeContext<'_>| modern.streams_heartbeat(context, heartbeat);
        if let Some(group) = self.groups.get(id) {
            match group.group_type() {
                GroupType::Streams => return self.change(id, now, act).expect("it is of that kind"),
                GroupType::Classic if group.members.is_empty() => {}
                GroupType::Classic => return Err(StreamsError::ClassicMembers),
                found => return Err(StreamsError::OtherKind { found }),
            }
        }
        let topology = heartbeat.topology.clone().ok_or(GroupError::GroupNotFound)?;
        let modern = ModernGroup::new_streams(id, topology, self.modern.created + 1, now);
        self.create(id, modern, now, act)
    }

    /// Notes why the topics of [`StreamsResponse::to_create`] were not created. Members and tools are told.
    pub fn streams_creation_failed(&mut self, id: &str, reason: &str) {
        if let Some(modern) = self.groups.get_mut(id).and_then(|group| group.modern.as_mut()) {
            modern.streams_creation_failed(reason);
        }
    }
}
