//! The groups of one partition of `__consumer_offsets` as the runtime's state machine.

use millrace_cluster::group::{
    self, Coordinator, GroupError,
    coordinator::{Joined, Synced},
    modern::HeartbeatResult,
};
use millrace_engine::kafka_batch::Marker;

use crate::{
    coordinator::runtime::{Output, Producer, Record, StateMachine, Unavailable},
    shard::topics::OFFSETS_TOPIC,
};

/// The response to a request that may have to wait.
pub enum Response {
    /// The response to JoinGroup. An error comes with the member id.
    Joined(Result<Joined, (GroupError, String)>),
    /// The response to SyncGroup, with the member's assignment.
    Synced(Result<Synced, GroupError>),
    /// The response to the heartbeat of a consumer or share group.
    Heartbeat(HeartbeatResult),
}

impl From<Unavailable> for GroupError {
    fn from(unavailable: Unavailable) -> Self {
        match unavailable {
            Unavailable::NotCoordinator => Self::NotCoordinator,
            Unavailable::Loading => Self::Loading,
        }
    }
}

impl StateMachine for Coordinator {
    const TOPIC: &'static str = OFFSETS_TOPIC;
    type Response = Response;

    fn load(&mut self, key: &[u8], value: Option<&[u8]>, now: i64) {
        if !self.load_stored(None, key, value, now) {
            let key_version = key.first_chunk().copied().map(i16::from_be_bytes);
            tracing::error!(key_version, "a record of {OFFSETS_TOPIC} cannot be decoded; it is lost");
        }
    }

    fn load_transactional(&mut self, producer: Producer, key: &[u8], value: Option<&[u8]>, now: i64) -> bool {
        self.load_stored(Some(producer), key, value, now)
    }

    fn load_marker(&mut self, marker: Marker) {
        Self::load_marker(self, marker.producer_id, marker.outcome);
    }

    fn load_again(&mut self) {
        Self::unload(self);
    }

    fn loaded(&mut self, now: i64) {
        Self::loaded(self, now);
    }

    fn unload(&mut self) {
        Self::unload(self);
    }

    fn poll_output(&mut self) -> Option<Output<Response>> {
        let (entry, reply, response) = match Self::poll_output(self)? {
            group::Output::Persist {
                group,
                records,
                has_new_static_id,
            } => {
                return Some(Output::Records {
                    entry: group,
                    records,
                    is_essential: has_new_static_id,
                });
            }
            group::Output::Joined(group, reply, answer) => (group, reply, Response::Joined(answer)),
            group::Output::Synced(group, reply, answer) => (group, reply, Response::Synced(answer)),
            group::Output::Heartbeat(group, reply, answer) => (group, reply, Response::Heartbeat(answer)),
        };
        Some(Output::Response { entry, reply, response })
    }

    fn revoke(response: &mut Response) {
        match response {
            Response::Joined(answer) => group::coordinator::revoke_join(answer),
            Response::Synced(answer) => group::coordinator::revoke_sync(answer),
            Response::Heartbeat(answer) => group::coordinator::revoke_heartbeat(answer),
        }
    }

    fn refused(&mut self, entry: &str) {
        self.static_id_refused(entry);
    }

    fn excuse_clients(&mut self, refused_ms: i64) {
        self.excuse_members(refused_ms);
    }

    fn tick(&mut self, now: i64) {
        Self::tick(self, now);
    }

    fn next_deadline(&self) -> Option<i64> {
        Self::next_deadline(self)
    }

    fn entries(&self) -> Vec<String> {
        self.ids()
    }

    fn snapshot(&self, entries: &[String]) -> Vec<Record> {
        Self::snapshot(self, entries)
    }

    fn snapshot_transactions(&self, entries: &[String]) -> Vec<(Producer, Vec<Record>)> {
        Self::snapshot_transactions(self, entries)
    }
}
