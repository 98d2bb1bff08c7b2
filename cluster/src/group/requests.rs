//! Requests and responses of the classic protocol, which classic and consumer groups both serve.

use bytes::Bytes;

use super::member::{GroupMember, Protocols, ReplyId};

/// A JoinGroup request.
#[derive(Clone, Debug)]
pub struct Join {
    /// Group id.
    pub group: String,
    /// Member id; empty when the client joins for the first time.
    pub member_id: String,
    /// `group.instance.id` of a static member (KIP-345).
    pub instance_id: Option<String>,
    /// `client.id` of the client.
    pub client_id: String,
    /// Address that the client connects from.
    pub client_host: String,
    /// Silence after which the member is removed, ms.
    pub session_timeout_ms: i32,
    /// Time that the member has to join again in a rebalance, ms.
    pub rebalance_timeout_ms: i32,
    /// Type of the group, `consumer` for consumers.
    pub protocol_type: String,
    /// Assignment protocols that the member supports.
    pub protocols: Protocols,
    /// Whether a new member has to join twice, the second time with the member id that it was given
    /// (KIP-394).
    pub require_member_id: bool,
    /// Whether the response has the field `skip_assignment` (KIP-814).
    pub knows_skip_assignment: bool,
    /// Random id for the case that this is a new member.
    pub new_member_id: String,
}

impl Join {
    /// The member that this request describes.
    pub(super) fn into_member(self, id: String, awaiting_join: Option<ReplyId>, now: i64) -> GroupMember {
        GroupMember {
            id,
            instance_id: self.instance_id,
            client_id: self.client_id,
            client_host: self.client_host,
            session_timeout_ms: self.session_timeout_ms,
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            protocols: self.protocols,
            assignment: Bytes::new(),
            awaiting_join,
            awaiting_sync: None,
            has_hung_up: false,
            session_deadline: now + i64::from(self.session_timeout_ms),
        }
    }
}

/// The response to a JoinGroup request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Joined {
    /// Generation of the group.
    pub generation: i32,
    /// Type of the group.
    pub protocol_type: Option<String>,
    /// The chosen assignment protocol.
    pub protocol: Option<String>,
    /// Member id of the leader.
    pub leader: String,
    /// Member id of the receiver.
    pub member_id: String,
    /// Member id, instance id and subscription of each member; empty unless the receiver leads.
    pub members: Vec<(String, Option<String>, Bytes)>,
    /// The leader keeps the current assignment (KIP-814).
    pub skip_assignment: bool,
}

/// The response to a SyncGroup request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Synced {
    /// Type of the group.
    pub protocol_type: Option<String>,
    /// The chosen assignment protocol.
    pub protocol: Option<String>,
    /// What the leader has assigned to the member.
    pub assignment: Bytes,
}

/// One member of a LeaveGroup request.
#[derive(Clone, Copy, Debug)]
pub struct Leave<'a> {
    /// It may be empty for a static member.
    pub member_id: &'a str,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<&'a str>,
    /// Why it leaves, in its client's words (KIP-800).
    pub reason: Option<&'a str>,
}

/// The member that a request names.
#[derive(Clone, Copy, Debug)]
pub struct Caller<'a> {
    /// Member id.
    pub member_id: &'a str,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<&'a str>,
    /// Generation or member epoch that the member knows.
    pub generation: i32,
}
