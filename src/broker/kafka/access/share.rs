//! Access rules for the records of share groups: READ on the group and on the topics.
//!
//! A share session names each topic only once, so the guards authorize the group, and handlers ask
//! [`RefusedTopics`] about all topics of the session before they use any.

use std::{collections::BTreeMap, rc::Rc};

use bytestring::ByteString;
use millrace_cluster::access::acl::Operation;
use millrace_engine::PartitionKey;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse},
};
use uuid::Uuid;

use super::{Ask, GROUP_DENIED, Guard, Restricted, message, take_refused};
use crate::{
    kafka::{
        errors::Failure,
        service::{Peer, Service},
    },
    node::services::NodePlatform,
};

/// The handler refuses a request without a group.
fn may_read(ask: &Ask, group: Option<&ByteString>) -> bool {
    group.is_none_or(|group| ask.group(Operation::Read, group))
}

impl Restricted for ShareFetchRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<ShareFetchResponse> {
        Guard::whole(may_read(ask, self.group_id.as_ref()), || ShareFetchResponse {
            error_code: GROUP_DENIED.code(),
            error_message: message(GROUP_DENIED, Operation::Read),
            ..Default::default()
        })
    }
}

impl Restricted for ShareAcknowledgeRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<ShareAcknowledgeResponse> {
        Guard::whole(may_read(ask, self.group_id.as_ref()), || ShareAcknowledgeResponse {
            error_code: GROUP_DENIED.code(),
            error_message: message(GROUP_DENIED, Operation::Read),
            ..Default::default()
        })
    }
}

/// Whether a client may read these partitions as a member of the group.
pub(crate) fn may_read_all<'a>(
    service: &Rc<Service<impl NodePlatform>>,
    peer: &Peer,
    group: &str,
    partitions: impl Iterator<Item = &'a PartitionKey>,
) -> bool {
    Ask::new(service, peer).group(Operation::Read, group)
        && RefusedTopics::among(service, peer, partitions).0.is_empty()
}

/// The topics that a client may not read.
#[derive(Default)]
pub struct RefusedTopics(BTreeMap<Uuid, ResponseError>);

impl RefusedTopics {
    /// Authorizes READ on the topics of these partitions.
    pub(crate) fn among<'a>(
        service: &Rc<Service<impl NodePlatform>>,
        peer: &Peer,
        partitions: impl Iterator<Item = &'a PartitionKey>,
    ) -> Self {
        let rules = &service.clients.authorizer;
        if !rules.is_on && !rules.notes_data_access {
            return Self::default();
        }
        let mut topics: Vec<Uuid> = partitions.map(|key| key.topic).collect();
        topics.sort_unstable();
        topics.dedup();
        let refused = take_refused(&Ask::new(service, peer), Operation::Read, &mut topics, |id| ("", *id));
        Self(refused.into_iter().collect())
    }

    /// The error of a partition, if its topic is refused.
    #[must_use]
    pub fn failure(&self, key: PartitionKey) -> Option<Failure> {
        let error = *self.0.get(&key.topic)?;
        Some(Failure::new(
            error,
            &*message(error, Operation::Read).unwrap_or_default(),
        ))
    }
}
