//! The only member of a classic group, request by request.

use millrace_net::kafka::{
    errors::ResponseError,
    messages::{ApiRequest, HeartbeatRequest, join_group::*, sync_group::*},
};

use super::{Scene, steps::leader, writer::GROUP_LOG};
use crate::{
    connection::{CLIENT_IP, Connection},
    requests,
};

pub(super) struct Member {
    group: String,
    session_ms: i32,
    id: String,
    generation: i32,
}

/// Each request has a connection of its own, because a member must outlive its connections.
fn ask<Q: ApiRequest<Response: 'static> + 'static>(scene: &mut Scene, version: i16, request: Q) -> Q::Response {
    let connection = Connection::open(&scene.cluster, leader(scene, GROUP_LOG), CLIENT_IP).expect("it runs");
    let response = scene.run(async move |_| connection.exchange(version, &request).await);
    response.expect("the coordinator responds")
}

impl Member {
    pub(super) fn new(group: &str, session_ms: i32) -> Self {
        Self {
            group: group.into(),
            session_ms,
            id: String::new(),
            generation: -1,
        }
    }

    pub(super) fn join(&mut self, scene: &mut Scene, subscription_bytes: usize) -> Result<(), ResponseError> {
        let request = JoinGroupRequest {
            group_id: self.group.as_str().into(),
            session_timeout_ms: self.session_ms,
            rebalance_timeout_ms: 600_000,
            member_id: self.id.as_str().into(),
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: "range".into(),
                metadata: vec![b'm'; subscription_bytes].into(),
            }],
            ..Default::default()
        };
        // Version 3 is the last that admits a member with its first request.
        let response = ask(scene, 3, request);
        requests::result(response.error_code)?;
        (self.id, self.generation) = (response.member_id.to_string(), response.generation_id);
        Ok(())
    }

    pub(super) fn sync(&self, scene: &mut Scene, assignment_bytes: usize) -> Result<(), ResponseError> {
        let request = SyncGroupRequest {
            group_id: self.group.as_str().into(),
            generation_id: self.generation,
            member_id: self.id.as_str().into(),
            assignments: vec![SyncGroupRequestAssignment {
                member_id: self.id.as_str().into(),
                assignment: vec![b'a'; assignment_bytes].into(),
            }],
            ..Default::default()
        };
        requests::result(ask(scene, 1, request).error_code)
    }

    /// Fails if the group has begun a rebalance, or has removed the member.
    pub(super) fn heartbeat(&self, scene: &mut Scene) -> Result<(), ResponseError> {
        let request = HeartbeatRequest {
            group_id: self.group.as_str().into(),
            generation_id: self.generation,
            member_id: self.id.as_str().into(),
            ..Default::default()
        };
        requests::result(ask(scene, 1, request).error_code)
    }
}
