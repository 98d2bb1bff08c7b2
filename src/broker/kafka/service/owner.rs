//! The client that owns a fetch session.

use std::sync::Arc;

use millrace_cluster::access::acl::Acls;

use super::{Peer, Service};
use crate::node::services::NodePlatform;

/// Whose a fetch session is. It is valid for one client, under the ACLs by which it was authorized.
#[derive(Clone, Default, Debug)]
pub struct Owner {
    principal: Arc<str>,
    /// `None` if access is not restricted.
    acls: Option<Arc<Acls>>,
}

impl Owner {
    /// The client of a connection.
    #[must_use]
    pub fn of(service: &Service<impl NodePlatform>, peer: &Peer) -> Self {
        let is_on = service.clients.authorizer.is_on;
        Self {
            principal: peer.access.principal(),
            acls: is_on.then(|| Arc::clone(service.context.view().image.acls())),
        }
    }

    pub(super) fn differs_only_in_acls(&self, other: &Self) -> bool {
        self != other && self.principal == other.principal
    }
}

impl PartialEq for Owner {
    fn eq(&self, other: &Self) -> bool {
        let are_same = match (&self.acls, &other.acls) {
            (Some(one), Some(two)) => Arc::ptr_eq(one, two),
            (None, None) => true,
            _ => false,
        };
        are_same && self.principal == other.principal
    }
}
