//! Evaluates the ACLs for a client, caches the decisions, and writes them to the audit log.

use std::{
    cell::{Cell, RefCell},
    collections::{HashMap, HashSet},
    net::IpAddr,
    sync::Arc,
};

use millrace_cluster::{
    access::{
        acl::{Acls, Decision, Operation, ResourceType, Subject},
        principal::{Alias, User},
    },
    group::modern::MayDescribe,
};
use millrace_engine::host::Host;

use super::{
    audit::{self, Deed},
    delegation::UsedToken,
    password::UsedPassword,
};
use crate::shard::context::Context;

/// Who a client is that did not say it.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

/// What a client does that logs in, in the audit log.
const LOGIN: &str = "LOGIN";

/// Decisions that a connection remembers. With more it forgets all of them.
const REMEMBERED_MAX: usize = 10_000;
/// Longest name of which a decision is remembered, bytes: that of a topic. Longer names of groups
/// are authorized, and audited, each time.
const REMEMBERED_NAME_MAX: usize = 249;
/// Decisions that all connections of a shard remember together. Further ones are made each time.
const REMEMBERED_BY_ALL_MAX: usize = 100_000;

/// Bytes of a name that a client has chosen, in lists and log lines.
const SHOWN_NAME_MAX: usize = 255;

pub(crate) fn cut_name(name: &str) -> &str {
    &name[..name.floor_char_boundary(SHOWN_NAME_MAX)]
}

thread_local! {
    static REMEMBERED_BY_ALL: Cell<usize> = const { Cell::new(0) };
}

/// How many decisions a connection remembers, of those of all.
#[derive(Default, Debug)]
struct Count(usize);

impl Count {
    fn add_one(&mut self) {
        self.0 += 1;
        REMEMBERED_BY_ALL.set(REMEMBERED_BY_ALL.get() + 1);
    }
}

impl Drop for Count {
    fn drop(&mut self) {
        REMEMBERED_BY_ALL.set(REMEMBERED_BY_ALL.get() - self.0);
    }
}

/// Whether an operation changes more than data.
fn is_change(operation: Operation) -> bool {
    use Operation::{Alter, AlterConfigs, ClusterAction, Create, Delete};
    matches!(operation, Alter | AlterConfigs | ClusterAction | Create | Delete)
}

/// The rules by which all clients are authorized.
#[derive(Clone, Default, Debug)]
pub struct Authorizer {
    /// Whether access is restricted at all.
    pub is_on: bool,
    /// Principals that may do everything.
    pub super_users: HashSet<String>,
    /// Whether everybody may use a resource that no entry is about.
    pub allows_without_acl: bool,
    /// Whether reading and writing are noted in the audit log, too.
    pub notes_data_access: bool,
}

impl Authorizer {
    /// These rules without `allows_without_acl`, for rights that let a client act as another user.
    pub(in crate::kafka) fn by_acls_alone(&self) -> Self {
        Self {
            allows_without_acl: false,
            ..self.clone()
        }
    }

    /// Whether the ACLs allow `wanted` to a client, under its principal or its alias.
    fn judge(
        &self,
        acls: &Acls,
        (client, alias): (Subject<'_>, Option<&Alias>),
        wanted: Operation,
        resource: ResourceType,
        name: &str,
    ) -> bool {
        let granting = alias.filter(|alias| alias.grants);
        let mut with_rights = [client.principal].into_iter().chain(granting.map(|alias| &*alias.name));
        let is_super_user = |principal: &str| self.super_users.contains(principal);
        if !self.is_on || with_rights.clone().any(is_super_user) {
            return true;
        }
        let subject = |principal| Subject { principal, ..client };
        let is_denied = |principal| acls.denies(subject(principal), wanted, resource, name);
        // A denial under either name overrides a permission under the other.
        if alias.is_some_and(|alias| is_denied(&alias.name) || is_denied(client.principal)) {
            return false;
        }
        with_rights.any(
            |principal| match acls.decide(subject(principal), wanted, resource, name) {
                Decision::Allowed => true,
                Decision::Denied => false,
                Decision::NoEntries => self.allows_without_acl,
            },
        )
    }
}

/// What a client has logged in with, if the cluster can revoke it.
#[derive(Clone, Debug)]
enum Credential {
    Password(UsedPassword),
    Token(UsedToken),
}

/// What one client may do. A connection remembers decisions until an ACL changes.
#[derive(Debug)]
pub struct Access {
    principal: RefCell<Arc<str>>,
    /// A second principal of a client with a certificate.
    alias: RefCell<Option<Alias>>,
    credential: RefCell<Option<Credential>>,
    /// The connection's certificate is no longer valid. No login undoes that.
    has_invalid_certificate: Cell<bool>,
    host: String,
    /// It gives no rights, and is only for the log.
    client_id: RefCell<Arc<str>>,
    remembered: RefCell<Remembered>,
}

#[derive(Default, Debug)]
struct Remembered {
    acls: Arc<Acls>,
    count: Count,
    decisions: HashMap<(ResourceType, Operation), HashMap<String, bool>>,
}

impl Access {
    /// Of a client at this address.
    #[must_use]
    pub fn new(principal: &str, host: IpAddr) -> Self {
        Self {
            principal: RefCell::new(principal.into()),
            alias: RefCell::default(),
            credential: RefCell::default(),
            has_invalid_certificate: Cell::new(false),
            host: host.to_canonical().to_string(),
            client_id: RefCell::default(),
            remembered: RefCell::default(),
        }
    }

    /// The access state of a client that has authenticated with a certificate.
    #[must_use]
    pub fn of_certificate(user: User, host: IpAddr) -> Self {
        let alias = user.alias.map(|alias| Alias {
            name: format!("User:{}", alias.name),
            ..alias
        });
        Self {
            alias: RefCell::new(alias),
            ..Self::new(&format!("User:{}", user.name), host)
        }
    }

    /// The same client, without remembered decisions, so that it can go to another thread.
    #[must_use]
    pub fn copy(&self) -> Self {
        Self {
            principal: self.principal.clone(),
            alias: self.alias.clone(),
            credential: self.credential.clone(),
            has_invalid_certificate: self.has_invalid_certificate.clone(),
            host: self.host.clone(),
            client_id: self.client_id.clone(),
            remembered: RefCell::default(),
        }
    }

    /// The client's address.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// A second principal whose permissions and quotas the client has.
    #[must_use]
    pub(crate) fn granting_alias(&self) -> Option<String> {
        let alias = self.alias.borrow();
        alias
            .as_ref()
            .filter(|alias| alias.grants)
            .map(|alias| alias.name.clone())
    }

    pub(in crate::kafka) fn subject<'a>(&'a self, principal: &'a str) -> Subject<'a> {
        let host = &self.host;
        Subject { principal, host }
    }

    /// Who the client is: `User:NAME`.
    #[must_use]
    pub fn principal(&self) -> Arc<str> {
        Arc::clone(&self.principal.borrow())
    }

    /// The client id of its last request.
    pub(crate) fn client_id(&self) -> Arc<str> {
        Arc::clone(&self.client_id.borrow())
    }

    pub(crate) fn name_client(&self, client_id: &str) {
        let client_id = cut_name(client_id);
        if **self.client_id.borrow() != *client_id {
            self.client_id.replace(client_id.into());
        }
    }

    pub(crate) fn is_named(&self, principal: &str, client_id: &str) -> bool {
        **self.principal.borrow() == *principal && **self.client_id.borrow() == *client_id
    }

    /// The client has logged in.
    pub fn log_in(&self, principal: &str) {
        *self.principal.borrow_mut() = principal.into();
        self.alias.take();
        self.credential.take();
        self.remembered.take();
        audit::note(Deed {
            principal,
            host: &self.host,
            client_id: &self.client_id(),
            operation: LOGIN,
            resource: None,
            is_change: false,
            refused: None,
        });
    }

    /// The client has logged in with the password of one of the cluster's users.
    pub fn log_in_by_password(&self, principal: &str, password: UsedPassword) {
        self.log_in(principal);
        self.credential.replace(Some(Credential::Password(password)));
    }

    /// The client has logged in with a delegation token. ACLs that deny the token's `alias` apply to it.
    pub(in crate::kafka) fn log_in_by_token(&self, principal: &str, token: UsedToken, alias: Option<String>) {
        self.log_in(principal);
        self.alias.replace(alias.map(|name| Alias { name, grants: false }));
        self.note_token(LOGIN, token.id(), None);
        self.credential.replace(Some(Credential::Token(token)));
    }

    pub(in crate::kafka) fn is_by_token(&self) -> bool {
        matches!(*self.credential.borrow(), Some(Credential::Token(_)))
    }

    /// The password that the client has logged in with.
    #[must_use]
    pub fn password(&self) -> Option<UsedPassword> {
        match &*self.credential.borrow() {
            Some(Credential::Password(password)) => Some(password.clone()),
            Some(Credential::Token(_)) | None => None,
        }
    }

    pub(in crate::kafka) fn revoke_certificate(&self) {
        self.has_invalid_certificate.set(true);
    }

    /// Why the client's login no longer counts; `None` while it does. Until the metadata changes, this only compares
    /// numbers.
    pub(in crate::kafka) fn revocation(&self, context: &Context<impl Host>) -> Option<&'static str> {
        if self.has_invalid_certificate.get() {
            return Some("the client's certificate has expired, or is no longer trusted");
        }
        match self.credential.borrow_mut().as_mut()? {
            Credential::Password(password) => (!password.is_valid(&context.image()))
                .then_some("the client's user was deleted, or its password was replaced"),
            Credential::Token(token) => (!token.is_valid(&context.image(), context.wall_ms()))
                .then_some("the client's delegation token has expired"),
        }
    }

    /// The second principal of a client with a certificate.
    pub(in crate::kafka) fn alias_name(&self) -> Option<String> {
        self.alias.borrow().as_ref().map(|alias| alias.name.clone())
    }

    /// Writes to the log what the client does with a delegation token, or why that is `refused`.
    pub(in crate::kafka) fn note_token(&self, operation: &'static str, id: &str, refused: Option<&str>) {
        audit::note(Deed {
            principal: &self.principal(),
            host: &self.host,
            client_id: &self.client_id(),
            operation,
            resource: Some((ResourceType::DelegationToken.name(), id)),
            is_change: operation != LOGIN,
            refused,
        });
    }

    /// The client could not log in.
    pub fn note_refused_login(&self, reason: &str) {
        audit::note(Deed {
            principal: &self.principal(),
            host: &self.host,
            client_id: &self.client_id(),
            operation: LOGIN,
            resource: None,
            is_change: false,
            refused: Some(reason),
        });
    }

    /// Whether the client may do something that it does not do now.
    pub fn judge(
        &self,
        rules: &Authorizer,
        acls: &Acls,
        wanted: Operation,
        resource: ResourceType,
        name: &str,
    ) -> bool {
        let (principal, alias) = (self.principal(), self.alias.borrow());
        rules.judge(acls, (self.subject(&principal), alias.as_ref()), wanted, resource, name)
    }

    /// Returns a predicate for whether the client's current principal may describe a topic. It can
    /// run later, on any thread. Its decisions are neither audited nor cached, because a pattern is
    /// matched against every topic.
    pub(in crate::kafka) fn may_describe_topics(&self, rules: &Authorizer) -> MayDescribe {
        if !rules.is_on {
            return Arc::new(|_, _| true);
        }
        let (rules, host) = (rules.clone(), self.host.clone());
        let (principal, alias) = (self.principal(), self.alias.borrow().clone());
        Arc::new(move |image, topic| {
            let (principal, host) = (&*principal, host.as_str());
            let client = (Subject { principal, host }, alias.as_ref());
            rules.judge(image.acls(), client, Operation::Describe, ResourceType::Topic, topic)
        })
    }

    /// Writes to the log what the client does, or is not allowed to do.
    pub fn note(&self, wanted: Operation, resource: &'static str, name: &str, allowed: bool) {
        audit::note(Deed {
            principal: &self.principal(),
            host: &self.host,
            client_id: &self.client_id(),
            operation: wanted.name(),
            resource: Some((resource, name)),
            is_change: is_change(wanted),
            refused: (!allowed).then_some("no ACL allows it"),
        });
    }

    /// Whether the client may do what it asks for.
    pub(in crate::kafka) fn may(
        &self,
        rules: &Authorizer,
        acls: &Arc<Acls>,
        wanted: Operation,
        resource: ResourceType,
        name: &str,
    ) -> bool {
        let mut remembered = self.remembered.borrow_mut();
        if !Arc::ptr_eq(&remembered.acls, acls) || remembered.count.0 >= REMEMBERED_MAX {
            *remembered = Remembered {
                acls: Arc::clone(acls),
                ..Remembered::default()
            };
        }
        let decisions = remembered.decisions.entry((resource, wanted)).or_default();
        let changes = is_change(wanted);
        // Each change is in the log, and data access once for a connection.
        if let Some(known) = decisions.get(name).filter(|_| !changes) {
            return *known;
        }
        let may = self.judge(rules, acls, wanted, resource, name);
        self.note(wanted, resource.name(), name, may);
        if !changes && name.len() <= REMEMBERED_NAME_MAX && REMEMBERED_BY_ALL.get() < REMEMBERED_BY_ALL_MAX {
            decisions.insert(name.to_owned(), may);
            remembered.count.add_one();
        }
        may
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::access::acl::{Acl, PatternType, Permission};

    use super::*;

    #[test]
    fn a_connection_forgets_decisions_when_acls_change() {
        let access = Access::new("User:a", IpAddr::from([10, 0, 0, 1]));
        let rules = Authorizer {
            is_on: true,
            ..Authorizer::default()
        };
        let may = |acls: &Arc<Acls>| access.may(&rules, acls, Operation::Read, ResourceType::Topic, "t");
        let none = Arc::new(Acls::default());
        assert!(!may(&none) && !may(&none));
        let mut some = Acls::default();
        some.insert(Acl {
            resource: ResourceType::Topic,
            pattern: PatternType::Literal,
            name: "t".into(),
            principal: "User:a".into(),
            host: "10.0.0.1".into(),
            operation: Operation::Read,
            permission: Permission::Allow,
        });
        let some = Arc::new(some);
        assert!(may(&some));
        access.log_in("User:b");
        assert!(!may(&some));
        assert!(!may(&none));
    }

    #[test]
    fn a_resource_without_acls_is_open_only_if_that_is_wanted() {
        let access = Access::new("User:a", IpAddr::from([10, 0, 0, 1]));
        let rules = Authorizer {
            is_on: true,
            allows_without_acl: true,
            ..Authorizer::default()
        };
        let none = Arc::new(Acls::default());
        assert!(access.may(&rules, &none, Operation::Read, ResourceType::Topic, "t"));
    }
}
