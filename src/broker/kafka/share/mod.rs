//! Common code of ShareFetch and ShareAcknowledge: the member's session, its [`acknowledgements`],
//! the [`deliveries`] of a fetch, and [`leaders`] for clients that asked the wrong broker. The
//! share partitions are on the shards that lead them (`crate::share`).

pub(crate) mod acknowledgements;
pub(crate) mod deliveries;
pub(crate) mod leaders;
pub(crate) mod watch;

use std::{rc::Rc, sync::Arc};

use bytestring::ByteString;
use millrace_cluster::share::partition::{AcknowledgeError, Holder};
use millrace_engine::PartitionKey;
use millrace_net::kafka::errors::ResponseError;
use uuid::Uuid;

use super::{
    errors::Failure,
    service::{Peer, Service, share_sessions::SessionKey},
};
use crate::{
    error::BrokerError,
    node::services::NodePlatform,
    shard::view::View,
    share::partitions::{Retry, ShareError},
};

/// The session that a request names.
///
/// # Errors
/// An id is missing.
pub(crate) fn identify(
    service: &Service<impl NodePlatform>,
    peer: &Peer,
    group: Option<&ByteString>,
    member: Option<&ByteString>,
) -> Result<SessionKey, Failure> {
    let id = |id: Option<&ByteString>, what| match id {
        Some(id) if !id.is_empty() => Ok(Arc::from(&**id)),
        _ => Err(invalid(format!("the request has no {what} id"))),
    };
    Ok(SessionKey {
        group: id(group, "group")?,
        endpoint: if peer.to_core { service.context.shard } else { 0 },
        principal: peer.access.principal(),
        member: id(member, "member")?,
    })
}

/// INVALID_REQUEST.
pub fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(ResponseError::InvalidRequest, message)
}

/// The key of a partition in a request. A negative index becomes one that no topic has, and
/// [`index`] gives it back.
#[must_use]
pub fn key(topic: Uuid, index: i32) -> PartitionKey {
    let partition = index.cast_unsigned();
    PartitionKey { topic, partition }
}

/// The index of a partition in a response.
#[must_use]
pub fn index(key: PartitionKey) -> i32 {
    key.partition.cast_signed()
}

/// The shard of a partition that this node leads.
fn shard_of(view: &View, key: PartitionKey) -> Result<usize, BrokerError> {
    let topic = view.find("", key.topic, true)?;
    Ok(view.resolve_leader(topic, index(key))?.shard)
}

/// How long the group's locks last, ms.
#[must_use]
pub(crate) fn lock_duration_ms(service: &Service<impl NodePlatform>, group: &str) -> i32 {
    service.context.group_settings(group).share.record_lock_duration_ms
}

/// Releases the records of a session that has ended. It may hold locks in partitions that it has
/// forgotten, so every shard is asked.
pub(crate) async fn release(service: &Rc<Service<impl NodePlatform>>, group: Arc<str>, holder: Holder, retry: Retry) {
    let release = move |service: Rc<Service<_>>| {
        service.node.shares.release(&group, holder, retry);
        async {}
    };
    // The locks end with a broker that is stopping.
    _ = service.router.broadcast(service, release).await;
}

/// Ends the sessions of a connection that was closed.
pub(crate) async fn close_sessions(service: &Rc<Service<impl NodePlatform>>, peer: &Peer) {
    for (group, holder) in service.clients.share_sessions.close_all(&peer.hangup) {
        release(service, group, holder, Retry::AfterBackoff).await;
    }
}

impl From<ShareError> for Failure {
    fn from(error: ShareError) -> Self {
        let code = match error {
            ShareError::Partition(error) => return error.into(),
            ShareError::Acknowledge(AcknowledgeError::NotHeld { .. } | AcknowledgeError::RenewDisabled) => {
                ResponseError::InvalidRecordState
            }
            ShareError::Acknowledge(AcknowledgeError::Unordered { .. } | AcknowledgeError::NotDelivered { .. }) => {
                ResponseError::InvalidRequest
            }
            ShareError::Unconfirmed => ResponseError::CoordinatorNotAvailable,
            // Java's consumer retries a fetch after these two, and fails at most other codes.
            ShareError::NotInitialized => ResponseError::UnknownTopicOrPartition,
            ShareError::NotReady | ShareError::NoRoom => ResponseError::KafkaStorageError,
        };
        Self::new(code, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use millrace_engine::Offset;

    use super::*;

    #[test]
    fn errors_of_share_partitions_have_kafkas_codes() {
        let offset = Offset(1);
        for (error, code) in [
            (ShareError::Partition(BrokerError::NotLeader), 6),
            (AcknowledgeError::NotHeld { offset }.into(), 121),
            (AcknowledgeError::RenewDisabled.into(), 121),
            (AcknowledgeError::Unordered { offset }.into(), 42),
            (AcknowledgeError::NotDelivered { offset }.into(), 42),
            (ShareError::Unconfirmed, 15),
            (ShareError::NotInitialized, 3),
            (ShareError::NotReady, 56),
            (ShareError::NoRoom, 56),
        ] {
            assert_eq!(Failure::from(error).code(), code);
        }
    }
}
