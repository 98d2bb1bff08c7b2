//! Authorization of requests. [`guard`] removes from a request the resources that its client may
//! not use, before the handler sees it, and adds their errors to the response.
//!
//! Every API has an implementation of [`Restricted`], in the file of its subject. They require the
//! same permissions as Kafka.
//!
//! Invariant: a handler sees only the resources that its client may use. Unknown topic ids are
//! removed from the request too. An API without access rules does not compile.

pub mod cluster;
mod commands;
mod configs;
mod delegation;
pub mod groups;
mod members;
pub mod share;
mod share_offsets;
mod streams;
pub mod topics;
mod transactions;

use std::{net::IpAddr, rc::Rc, sync::Arc};

use bytestring::ByteString;
use millrace_cluster::access::acl::{CLUSTER, Operation, ResourceType};
use millrace_net::kafka::{errors::ResponseError, messages::ApiRequest};
use millrace_settings::{BrokerSettings, object_store};
use uuid::Uuid;

pub(super) use self::commands::guard_command;
use super::{
    auth::authorizer::{ANONYMOUS, Access, Authorizer},
    common::{health::Sight, topics::view_for},
    errors::Failure,
    service::{Peer, Service},
};
use crate::{error::BrokerError, node::services::NodePlatform, shard::view::View};

/// A shard's metadata, settings and authorizer. The trait keeps the platform out of [`Restricted`].
trait Rules {
    fn view(&self) -> Arc<View>;
    fn settings(&self) -> Rc<BrokerSettings>;
    fn authorizer(&self) -> &Authorizer;
    fn store_url(&self) -> &str;
}

impl<P: NodePlatform> Rules for Service<P> {
    fn view(&self) -> Arc<View> {
        self.context.view()
    }

    fn settings(&self) -> Rc<BrokerSettings> {
        self.context.settings()
    }

    fn authorizer(&self) -> &Authorizer {
        &self.clients.authorizer
    }

    fn store_url(&self) -> &str {
        self.context.shared.static_settings.get(object_store::URL)
    }
}

/// Asks what the client of a request may do.
#[derive(Clone)]
pub struct Ask {
    shard: Rc<dyn Rules>,
    access: Rc<Access>,
}

impl Sight for Ask {
    fn allows(&self, wanted: Operation, resource: ResourceType, name: &str) -> bool {
        self.may_without_audit(wanted, resource, name)
    }
}

impl Ask {
    pub(super) fn new(service: &Rc<Service<impl NodePlatform>>, peer: &Peer) -> Self {
        Self {
            shard: Rc::clone(service) as Rc<dyn Rules>,
            access: Rc::clone(&peer.access),
        }
    }

    fn may(&self, wanted: Operation, resource: ResourceType, name: &str) -> bool {
        let view = self.shard.view();
        let rules = self.shard.authorizer();
        self.access.may(rules, view.image.acls(), wanted, resource, name)
    }

    /// Checks an ACL without auditing.
    fn may_without_audit(&self, wanted: Operation, resource: ResourceType, name: &str) -> bool {
        let view = self.shard.view();
        let rules = self.shard.authorizer();
        self.access.judge(rules, view.image.acls(), wanted, resource, name)
    }

    /// Whether it may do this to a topic.
    #[must_use]
    pub fn topic(&self, wanted: Operation, name: &str) -> bool {
        self.may(wanted, ResourceType::Topic, name)
    }

    /// Whether it may do this to a topic that is named by its id from some version on; true for an
    /// unknown id.
    #[must_use]
    pub(crate) fn topic_or_id(&self, wanted: Operation, name: &str, id: Uuid) -> bool {
        if id.is_nil() {
            return self.topic(wanted, name);
        }
        let view = self.shard.view();
        (view.image.topic_by_id(&id)).is_none_or(|topic| self.topic(wanted, &topic.name))
    }

    /// Whether this node knows the topic with this id, as far as that matters: a nil id stands
    /// beside a name, and without an authorizer everybody may use every topic.
    fn can_judge(&self, id: Uuid) -> bool {
        id.is_nil() || !self.shard.authorizer().is_on || self.shard.view().image.topic_by_id(&id).is_some()
    }

    /// The name of the topic with this id.
    #[must_use]
    pub(crate) fn name_of(&self, id: Uuid) -> Option<String> {
        self.shard.view().image.topic_by_id(&id).map(|t| t.name.clone())
    }

    /// Whether it may create or delete this topic: the right to do so in the whole cluster is
    /// enough.
    #[must_use]
    pub(crate) fn topic_or_cluster(&self, wanted: Operation, topic: &str) -> bool {
        let of_cluster = self.may_without_audit(wanted, ResourceType::Cluster, CLUSTER);
        let may = of_cluster || self.may_without_audit(wanted, ResourceType::Topic, topic);
        self.access.note(wanted, ResourceType::Topic.name(), topic, may);
        may
    }

    /// Whether it may change something that belongs to the cluster as a whole. The audit log names
    /// what: `USER`, `QUOTA` or `BROKER`.
    #[must_use]
    pub(crate) fn part_of_cluster(
        &self,
        wanted: Operation,
        kind: &'static str,
        names: impl IntoIterator<Item = String>,
    ) -> bool {
        let may = self.may_without_audit(wanted, ResourceType::Cluster, CLUSTER);
        for name in names {
            self.access.note(wanted, kind, &name, may);
        }
        may
    }

    /// Whether it may do this to a consumer group.
    #[must_use]
    pub fn group(&self, wanted: Operation, id: &str) -> bool {
        self.may(wanted, ResourceType::Group, id)
    }

    /// Whether the client may perform `wanted` on a transactional id.
    #[must_use]
    pub fn transaction(&self, wanted: Operation, id: &str) -> bool {
        self.may(wanted, ResourceType::TransactionalId, id)
    }

    /// Whether it may do this to the cluster.
    #[must_use]
    pub fn cluster(&self, wanted: Operation) -> bool {
        self.may(wanted, ResourceType::Cluster, CLUSTER)
    }

    /// Whether it may produce idempotently: to the cluster's right to it, or to any topic.
    #[must_use]
    pub(crate) fn produces(&self) -> bool {
        let view = self.shard.view();
        let acls = view.image.acls();
        let writes = |user: &str| acls.allows_any(self.access.subject(user), Operation::Write, ResourceType::Topic);
        writes(&self.access.principal())
            || self.access.granting_alias().is_some_and(|alias| writes(&alias))
            || self.shard.authorizer().allows_without_acl
            || self.cluster(Operation::IdempotentWrite)
    }

    /// The operations that it may do, of those in the bit set `all` (KIP-430).
    #[must_use]
    pub(crate) fn operations(&self, resource: ResourceType, name: &str, all: i32) -> i32 {
        let is_in = |o: &&Operation| all & (1 << o.code()) != 0;
        let allowed = Operation::ALL.iter().filter(is_in);
        let allowed = allowed.filter(|o| self.may_without_audit(**o, resource, name));
        allowed.fold(0, |bits, o| bits | (1 << o.code()))
    }
}

/// Corrects a handler's response.
pub type Correction<R> = Box<dyn FnOnce(&mut R)>;

/// What remains of a request.
pub enum Guard<R> {
    /// All of it.
    Open,
    /// A part, or its response shows too much: this corrects the handler's response.
    Partly(Correction<R>),
    /// Nothing; this is the response.
    Closed(R),
}

impl<R> Guard<R> {
    /// Adds the result of each item that was taken out.
    fn without<T: 'static>(denied: Vec<T>, add: impl Fn(&mut R, T) + 'static) -> Self {
        if denied.is_empty() {
            return Self::Open;
        }
        Self::Partly(Box::new(move |response| {
            denied.into_iter().for_each(|item| add(response, item));
        }))
    }

    /// The response if nothing remains, else what corrects the handler's.
    #[must_use]
    pub(crate) fn parts(self) -> (Option<R>, Option<Correction<R>>) {
        match self {
            Self::Open => (None, None),
            Self::Partly(correct) => (None, Some(correct)),
            Self::Closed(refused) => (Some(refused), None),
        }
    }

    /// Everything, if the client may; else nothing.
    fn whole(may: bool, refused: impl FnOnce() -> R) -> Self {
        if may { Self::Open } else { Self::Closed(refused()) }
    }
}

/// The rights that a request needs.
pub trait Restricted: ApiRequest {
    /// Whether it may change more than data. If not, brokers without ACLs neither restrict nor audit it.
    const IS_ADMINISTRATIVE: bool;

    /// Ids of the topics that the request names; nil for those that have a name there.
    fn topic_ids(&self) -> impl Iterator<Item = Uuid> {
        std::iter::empty()
    }

    /// Takes out of the request what the client may not do.
    fn restrict(&mut self, version: i16, ask: &Ask) -> Guard<Self::Response>;
}

/// Whether somebody at the admin port may do this: a user, or a stranger.
#[must_use]
pub fn may(
    service: &Service<impl NodePlatform>,
    (user, host): (Option<&str>, IpAddr),
    wanted: Operation,
    resource: ResourceType,
    name: &str,
) -> bool {
    let (rules, view) = (&service.clients.authorizer, service.context.view());
    let principal = user.map_or_else(|| ANONYMOUS.to_owned(), |user| format!("User:{user}"));
    let access = Access::new(&principal, host);
    let may = access.judge(rules, view.image.acls(), wanted, resource, name);
    access.note(wanted, resource.name(), name, may);
    may
}

/// Takes out of the request what its client may not do.
pub(crate) async fn guard<Q: Restricted>(
    service: &Rc<Service<impl NodePlatform>>,
    peer: &Peer,
    version: i16,
    request: &mut Q,
) -> Guard<Q::Response> {
    let is_on = service.clients.authorizer.is_on;
    if !is_on && !Q::IS_ADMINISTRATIVE && !service.clients.authorizer.notes_data_access {
        return Guard::Open;
    }
    if is_on {
        // Another node may have just created one of these topics.
        let ids = request.topic_ids().filter(|id| !id.is_nil());
        view_for(service, ids.map(|id| ("", id))).await;
    }
    request.restrict(version, &Ask::new(service, peer))
}

/// Removes and returns the items for which `may` is false.
fn take_denied<T>(all: &mut Vec<T>, mut may: impl FnMut(&T) -> bool) -> Vec<T> {
    let Some(first) = all.iter().position(|item| !may(item)) else {
        return Vec::new();
    };
    let mut rest = all.split_off(first).into_iter();
    let mut denied: Vec<T> = rest.next().into_iter().collect();
    for item in rest {
        if may(&item) { &mut *all } else { &mut denied }.push(item);
    }
    denied
}

/// Removes the topics that the client may not do this to, and returns them with their errors. Ids
/// that this node does not know are among them: the handler might know them a moment later, and
/// serve a topic that nobody has judged.
fn take_refused<T>(
    ask: &Ask,
    wanted: Operation,
    topics: &mut Vec<T>,
    named: impl Fn(&T) -> (&str, Uuid),
) -> Vec<(T, ResponseError)> {
    let unknown = take_denied(topics, |topic| ask.can_judge(named(topic).1));
    let denied = take_denied(topics, |topic| {
        let (name, id) = named(topic);
        ask.topic_or_id(wanted, name, id)
    });
    let unknown = unknown.into_iter().map(|topic| (topic, ResponseError::UnknownTopicId));
    let denied = denied.into_iter().map(|topic| (topic, TOPIC_DENIED));
    denied.chain(unknown).collect()
}

const TOPIC_DENIED: ResponseError = ResponseError::TopicAuthorizationFailed;
const GROUP_DENIED: ResponseError = ResponseError::GroupAuthorizationFailed;
const TRANSACTION_DENIED: ResponseError = ResponseError::TransactionalIdAuthorizationFailed;
const CLUSTER_DENIED: ResponseError = ResponseError::ClusterAuthorizationFailed;

/// The message for an error of these, in a request that needs the right `wanted`.
fn message(error: ResponseError, wanted: Operation) -> Option<ByteString> {
    match error {
        ResponseError::UnknownTopicId => Failure::from(BrokerError::UnknownTopicId).text(),
        denied => crate::commands::denial(denied.code(), wanted),
    }
}

/// The message for a refused heartbeat. A member reads its group, and describes its topics.
fn message_for_member(error: ResponseError) -> Option<ByteString> {
    message(
        error,
        if error == GROUP_DENIED {
            Operation::Read
        } else {
            Operation::Describe
        },
    )
}
