//! Access control lists, with the rules of Kafka's `StandardAuthorizer`: one matching entry that
//! denies counts more than any that allow. A topic's own dead letters are read, described and deleted with the
//! rights to that topic.

use std::{net::IpAddr, sync::Arc};

use imbl::OrdSet;
use rkyv::{Archive, Deserialize, Serialize};

use super::letter_topics;

/// The name that stands for all resources, the host that stands for all hosts.
pub const ANY: &str = "*";
/// The principal that stands for all users.
pub const ANYONE: &str = "User:*";
/// The one resource of type [`ResourceType::Cluster`].
pub const CLUSTER: &str = "kafka-cluster";

/// An enum with Kafka's numbers and the names that its tools use.
macro_rules! numbered {
    ($(#[$attribute:meta])* pub enum $Name:ident {$(
        $(#[$of_variant:meta])* $Variant:ident = $number:literal $text:literal,
    )+}) => {
        $(#[$attribute])*
        #[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum $Name {$($(#[$of_variant])* $Variant,)+}

        impl $Name {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$Variant),+];

            /// Number in Kafka's protocol.
            #[must_use]
            pub fn code(self) -> i8 {
                match self {$(Self::$Variant => $number,)+}
            }

            /// Name as Kafka's tools write it.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {$(Self::$Variant => $text,)+}
            }

            /// The one with this number.
            #[must_use]
            pub fn from_code(code: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|v| v.code() == code)
            }
        }
    };
}

numbered! {
    /// What an entry is about.
    pub enum ResourceType {
        /// Topics, by name.
        Topic = 2 "TOPIC",
        /// Consumer groups, by id.
        Group = 3 "GROUP",
        /// The cluster as a whole. Its only name is `kafka-cluster`.
        Cluster = 4 "CLUSTER",
        /// Producers' transactional ids.
        TransactionalId = 5 "TRANSACTIONAL_ID",
        /// Delegation tokens (KIP-48), by id.
        DelegationToken = 6 "DELEGATION_TOKEN",
        /// Users, by principal.
        User = 7 "USER",
    }
}

numbered! {
    /// How an entry names resources.
    pub enum PatternType {
        /// By the whole name, or `*` for all.
        Literal = 3 "LITERAL",
        /// By the beginning of names (KIP-290).
        Prefixed = 4 "PREFIXED",
    }
}

numbered! {
    /// What may be done to a resource.
    pub enum Operation {
        /// All operations of this list.
        All = 2 "ALL",
        /// To fetch records, to be a member of a group.
        Read = 3 "READ",
        /// To produce records.
        Write = 4 "WRITE",
        /// To create topics.
        Create = 5 "CREATE",
        /// To delete topics, records and groups.
        Delete = 6 "DELETE",
        /// To add partitions, to change ACLs and users.
        Alter = 7 "ALTER",
        /// To see that it exists, and its state.
        Describe = 8 "DESCRIBE",
        /// What brokers do.
        ClusterAction = 9 "CLUSTER_ACTION",
        /// To see settings.
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        /// To change settings.
        AlterConfigs = 11 "ALTER_CONFIGS",
        /// To produce idempotently.
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        /// To create delegation tokens.
        CreateTokens = 13 "CREATE_TOKENS",
        /// To see delegation tokens.
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        /// To take part in two-phase commits (KIP-939).
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

numbered! {
    /// Whether an entry allows or denies.
    pub enum Permission {
        /// The user may not, whatever other entries allow.
        Deny = 2 "DENY",
        /// The user may, unless another entry denies it.
        Allow = 3 "ALLOW",
    }
}

impl Operation {
    /// Whether the right to do this includes the right to do `wanted`.
    fn allows(self, wanted: Self) -> bool {
        self == wanted
            || match wanted {
                Self::Describe => matches!(self, Self::All | Self::Read | Self::Write | Self::Delete | Self::Alter),
                Self::DescribeConfigs => matches!(self, Self::All | Self::AlterConfigs),
                _ => self == Self::All,
            }
    }

    /// Whether a prohibition of this prohibits `wanted`.
    fn denies(self, wanted: Self) -> bool {
        self == wanted || self == Self::All
    }
}

/// One entry. The order of its fields is that of the set, so that the entries of a resource are
/// beside each other.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Acl {
    /// Type of the resource.
    pub resource: ResourceType,
    /// How the resource is named.
    pub pattern: PatternType,
    /// Name of the resource, or how it begins.
    pub name: String,
    /// Whom it is about: `User:NAME`.
    pub principal: String,
    /// Address that the client has, or `*`.
    pub host: String,
    /// What it allows or denies.
    pub operation: Operation,
    /// Which of both.
    pub permission: Permission,
}

/// A host as entries have it: an address in the form of those of clients. Kafka's tools write IPv6
/// addresses out in full.
#[must_use]
pub fn canonical_host(host: &str) -> String {
    let address = host.parse::<IpAddr>().map(|address| address.to_canonical().to_string());
    address.unwrap_or_else(|_| host.to_owned())
}

/// The client that asks for access.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// Who the client is: `User:NAME`.
    pub principal: &'a str,
    /// Address of the client.
    pub host: &'a str,
}

impl Acl {
    fn is_about(&self, subject: Subject<'_>) -> bool {
        (self.principal == subject.principal || self.principal == ANYONE)
            && (self.host == subject.host || self.host == ANY)
    }

    fn allows(&self, subject: Subject<'_>, operation: Operation) -> bool {
        self.permission == Permission::Allow && self.operation.allows(operation) && self.is_about(subject)
    }

    fn denies(&self, subject: Subject<'_>, operation: Operation) -> bool {
        self.permission == Permission::Deny && self.operation.denies(operation) && self.is_about(subject)
    }

    /// Whether everything that `other` names is named by this one, too.
    fn covers(&self, other: &Self) -> bool {
        match self.pattern {
            PatternType::Literal => {
                self.name == ANY || (other.pattern == PatternType::Literal && other.name == self.name)
            }
            PatternType::Prefixed => other.name.starts_with(&self.name),
        }
    }
}

/// What the entries say about a resource.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    /// An entry allows it, and none denies it.
    Allowed,
    /// An entry denies it, or there are entries and none allows it.
    Denied,
    /// There is no entry about the resource.
    NoEntries,
}

/// What stands before all entries with this pattern.
fn first(resource: ResourceType, pattern: PatternType, name: String) -> Acl {
    Acl {
        resource,
        pattern,
        name,
        principal: String::new(),
        host: String::new(),
        operation: Operation::All,
        permission: Permission::Deny,
    }
}

/// All entries of a cluster. A copy shares those that do not change.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Acls {
    by_resource: OrdSet<Arc<Acl>>,
    /// The same entries.
    by_principal: OrdSet<(String, Arc<Acl>)>,
}

impl Acls {
    /// Adds an entry.
    pub fn insert(&mut self, acl: Acl) {
        let acl = Arc::new(acl);
        self.by_principal.insert((acl.principal.clone(), Arc::clone(&acl)));
        self.by_resource.insert(acl);
    }

    /// Removes an entry.
    pub fn remove(&mut self, acl: &Acl) {
        if let Some(acl) = self.by_resource.remove(acl) {
            self.by_principal.remove(&(acl.principal.clone(), acl));
        }
    }

    /// Whether there is this entry.
    #[must_use]
    pub fn contains(&self, acl: &Acl) -> bool {
        self.by_resource.contains(acl)
    }

    /// Number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_resource.len()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_resource.is_empty()
    }

    /// All entries.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.by_resource.iter().map(Arc::as_ref)
    }

    /// Entries with exactly this pattern.
    fn of<'a>(&'a self, resource: ResourceType, pattern: PatternType, name: &'a str) -> impl Iterator<Item = &'a Acl> {
        (self.by_resource.range(first(resource, pattern, name.to_owned())..))
            .map(Arc::as_ref)
            .take_while(move |a| a.resource == resource && a.pattern == pattern && a.name == name)
    }

    /// Names of prefixed entries with which `name` begins, the longest first. Takes one look-up for
    /// each, and one for each run of entries between them: a client may send very long names.
    fn prefixes_of<'a>(&'a self, resource: ResourceType, name: &'a str) -> Vec<&'a str> {
        let (mut found, mut rest) = (Vec::new(), name);
        while !rest.is_empty() {
            // The last entry that does not come behind `rest`.
            let behind = first(resource, PatternType::Prefixed, format!("{rest}\0"));
            let last = self.by_resource.range(..behind).next_back();
            let Some(last) = last.filter(|a| a.resource == resource && a.pattern == PatternType::Prefixed) else {
                break;
            };
            let letters = rest.chars().zip(last.name.chars());
            let common: usize = letters.take_while(|(a, b)| a == b).map(|(a, _)| a.len_utf8()).sum();
            rest = &rest[..common];
            if common == last.name.len() {
                found.push(rest);
                rest = rest.char_indices().next_back().map_or("", |(at, _)| &rest[..at]);
            }
        }
        found
    }

    /// Entries about a resource.
    fn about<'a>(&'a self, resource: ResourceType, name: &'a str) -> impl Iterator<Item = &'a Acl> {
        let prefixes = self.prefixes_of(resource, name).into_iter();
        let prefixes = prefixes.flat_map(move |prefix| self.of(resource, PatternType::Prefixed, prefix));
        (self.of(resource, PatternType::Literal, name))
            .chain(
                (name != ANY)
                    .then(|| self.of(resource, PatternType::Literal, ANY))
                    .into_iter()
                    .flatten(),
            )
            .chain(prefixes)
    }

    /// What a subject may do to a resource.
    #[must_use]
    pub fn decide(&self, subject: Subject<'_>, operation: Operation, resource: ResourceType, name: &str) -> Decision {
        let (operation, resource, name) = needed_right(operation, resource, name);
        let mut decision = Decision::NoEntries;
        for acl in self.about(resource, name) {
            if acl.denies(subject, operation) {
                return Decision::Denied;
            }
            if acl.allows(subject, operation) {
                decision = Decision::Allowed;
            } else if decision == Decision::NoEntries {
                decision = Decision::Denied;
            }
        }
        decision
    }

    /// Whether an entry denies this to a subject.
    #[must_use]
    pub fn denies(&self, subject: Subject<'_>, operation: Operation, resource: ResourceType, name: &str) -> bool {
        let (operation, resource, name) = needed_right(operation, resource, name);
        self.about(resource, name).any(|acl| acl.denies(subject, operation))
    }

    /// Whether a subject may do this to any resource of the type.
    #[must_use]
    pub fn allows_any(&self, subject: Subject<'_>, operation: Operation, resource: ResourceType) -> bool {
        let is_denied = |allowed: &Acl| {
            (self.about(resource, &allowed.name)).any(|acl| acl.denies(subject, operation) && acl.covers(allowed))
        };
        (self.of_user(subject.principal, resource)).any(|acl| acl.allows(subject, operation) && !is_denied(acl))
    }

    /// The entries about resources of one type that can apply to a user.
    fn of_user<'a>(&'a self, principal: &'a str, resource: ResourceType) -> impl Iterator<Item = &'a Acl> {
        [principal, ANYONE].into_iter().flat_map(move |name| {
            let start = (
                name.to_owned(),
                Arc::new(first(resource, PatternType::Literal, String::new())),
            );
            let later = self.by_principal.range(start..).map(|(_, acl)| &**acl);
            later.take_while(move |acl| acl.principal == name && acl.resource == resource)
        })
    }
}

/// The right whose entries decide on an operation. Dead letters are read with the right to their jobs, and deleted with
/// the right to their source, whose deletion takes them along. If their topic's name hides which right that is, they are
/// read only by those who could grant it to themselves.
fn needed_right(operation: Operation, resource: ResourceType, name: &str) -> (Operation, ResourceType, &str) {
    let follows_source = matches!(
        operation,
        Operation::Read | Operation::Describe | Operation::DescribeConfigs | Operation::Delete
    );
    if resource != ResourceType::Topic || !follows_source {
        return (operation, resource, name);
    }
    match letter_topics::origin(name) {
        Some(origin) => (operation, resource, origin),
        None if operation == Operation::Read => (Operation::Alter, ResourceType::Cluster, CLUSTER),
        None => (operation, resource, name),
    }
}

/// Selects entries, as DescribeAcls and DeleteAcls do. `None` selects any.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct AclFilter {
    /// Type of the resource.
    pub resource: Option<ResourceType>,
    /// Patterns.
    pub pattern: PatternFilter,
    /// Name of the resource.
    pub name: Option<String>,
    /// Principal.
    pub principal: Option<String>,
    /// Host.
    pub host: Option<String>,
    /// Operation.
    pub operation: Option<Operation>,
    /// Permission.
    pub permission: Option<Permission>,
}

/// How the name of an [`AclFilter`] selects patterns.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum PatternFilter {
    /// Entries with this name, of any type.
    #[default]
    Any,
    /// Entries that are about the resource with this name.
    Match,
    /// Entries with this name, of this type.
    Is(PatternType),
}

impl AclFilter {
    /// Whether it selects an entry.
    #[must_use]
    pub fn selects(&self, acl: &Acl) -> bool {
        let is_name = |name: &String| match self.pattern {
            PatternFilter::Any => acl.name == *name,
            PatternFilter::Is(pattern) => acl.pattern == pattern && acl.name == *name,
            PatternFilter::Match => match acl.pattern {
                PatternType::Literal => acl.name == *name || acl.name == ANY,
                PatternType::Prefixed => name.starts_with(&acl.name),
            },
        };
        let is_pattern = match self.pattern {
            PatternFilter::Is(pattern) => acl.pattern == pattern,
            _ => true,
        };
        is_pattern
            && self.name.as_ref().is_none_or(is_name)
            && self.resource.is_none_or(|r| r == acl.resource)
            && self.principal.as_ref().is_none_or(|p| *p == acl.principal)
            && self.host.as_ref().is_none_or(|h| *h == acl.host)
            && self.operation.is_none_or(|o| o == acl.operation)
            && self.permission.is_none_or(|p| p == acl.permission)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `+` allows and `-` denies; `orders*` is a prefix, `*` alone everything.
    fn acls(entries: &[(&str, &str, &str, Operation)]) -> Acls {
        let mut all = Acls::default();
        for (sign, principal, name, operation) in entries {
            let prefix = name.strip_suffix('*').filter(|p| !p.is_empty());
            all.insert(Acl {
                resource: ResourceType::Topic,
                pattern: if prefix.is_some() {
                    PatternType::Prefixed
                } else {
                    PatternType::Literal
                },
                name: prefix.unwrap_or(name).to_string(),
                principal: format!("User:{principal}"),
                host: ANY.into(),
                operation: *operation,
                permission: if *sign == "+" {
                    Permission::Allow
                } else {
                    Permission::Deny
                },
            });
        }
        all
    }

    fn decide(all: &Acls, user: &str, operation: Operation, topic: &str) -> Decision {
        let principal = format!("User:{user}");
        let subject = Subject {
            principal: &principal,
            host: "10.0.0.1",
        };
        all.decide(subject, operation, ResourceType::Topic, topic)
    }

    #[test]
    fn a_denial_counts_more_than_a_permission() {
        use Operation::{All, Describe, Read, Write};
        let all = acls(&[
            ("+", "a", "orders*", Read),
            ("+", "*", "public", All),
            ("-", "a", "orders-secret", All),
            ("-", "b", "*", Write),
        ]);
        for (user, operation, topic, decision) in [
            ("a", Read, "orders", Decision::Allowed),
            ("a", Read, "orders-1", Decision::Allowed),
            ("a", Describe, "orders-1", Decision::Allowed),
            ("a", Write, "orders-1", Decision::Denied),
            ("a", Read, "orders-secret", Decision::Denied),
            ("a", Read, "order", Decision::Denied),
            ("c", Read, "orders-1", Decision::Denied),
            ("c", Write, "public", Decision::Allowed),
            ("b", Read, "public", Decision::Allowed),
            ("b", Write, "public", Decision::Denied),
        ] {
            assert_eq!(
                decide(&all, user, operation, topic),
                decision,
                "{user} {operation:?} {topic}"
            );
        }
        assert_eq!(decide(&Acls::default(), "a", Read, "t"), Decision::NoEntries);
        let other = Subject {
            principal: "User:a",
            host: "10.0.0.1",
        };
        assert_eq!(
            all.decide(other, Read, ResourceType::Group, "orders"),
            Decision::NoEntries
        );
    }

    #[test]
    fn hosts_have_the_form_of_clients_addresses() {
        for (given, host) in [
            ("2001:db8:0:0:0:0:0:1", "2001:db8::1"),
            ("::ffff:10.0.0.1", "10.0.0.1"),
            ("10.0.0.1", "10.0.0.1"),
            ("*", "*"),
        ] {
            assert_eq!(canonical_host(given), host);
        }
    }

    #[test]
    fn an_entry_for_a_host_is_for_that_host() {
        let mut all = acls(&[("+", "a", "t", Operation::Read)]);
        let mut acl = all.iter().next().expect("one").clone();
        all.remove(&acl);
        acl.host = "10.0.0.2".into();
        all.insert(acl);
        assert_eq!(decide(&all, "a", Operation::Read, "t"), Decision::Denied);
    }

    #[test]
    fn the_right_to_any_resource_needs_one_that_is_not_denied() {
        use Operation::Write;
        let any = |all: Acls| {
            let subject = Subject {
                principal: "User:a",
                host: "h",
            };
            all.allows_any(subject, Write, ResourceType::Topic)
        };
        assert!(!any(acls(&[])));
        assert!(any(acls(&[("+", "a", "t", Write)])));
        assert!(any(acls(&[("+", "a", "t", Write), ("-", "a", "other", Write)])));
        assert!(!any(acls(&[("+", "a", "t", Write), ("-", "a", "*", Write)])));
        assert!(!any(acls(&[("+", "a", "t1*", Write), ("-", "*", "t*", Write)])));
        assert!(!any(acls(&[("+", "b", "t", Write)])));
    }

    #[test]
    fn the_right_to_any_resource_is_found_without_the_entries_of_other_users() {
        use Operation::Write;
        let users = Vec::from_iter((0..1_000).map(|number| format!("u{number}")));
        let mut entries = Vec::from_iter(users.iter().map(|user| ("+", user.as_str(), "t", Write)));
        entries.push(("+", "*", "open", Write));
        let mut all = acls(&entries);
        let looked_at = |all: &Acls| Vec::from_iter(all.of_user("User:u7", ResourceType::Topic).cloned());
        let found = looked_at(&all);
        assert_eq!(found.len(), 2);
        found.iter().for_each(|acl| all.remove(acl));
        assert_eq!(
            (looked_at(&all).len(), all.len(), all.by_principal.len()),
            (0, 999, 999)
        );
    }

    #[test]
    fn prefixes_are_found_among_others_and_in_very_long_names() {
        let names = ["a", "ab", "abc", "abd", "b", "ä", "äb"];
        let entries = names.map(|name| ("+", "u", format!("{name}*"), Operation::Read));
        let entries: Vec<_> = (entries.iter())
            .map(|(sign, user, name, operation)| (*sign, *user, name.as_str(), *operation))
            .collect();
        let all = acls(&entries);
        for name in ["", "a", "abcd", "abce", "abd", "ac", "b", "c", "ä", "äbc", "äc", "Z"] {
            let mut expected: Vec<_> = names.into_iter().filter(|p| name.starts_with(p)).collect();
            expected.reverse();
            assert_eq!(all.prefixes_of(ResourceType::Topic, name), expected, "{name:?}");
        }
        // The longest name that a request can hold. A look-up for each of its beginnings would copy
        // half a gigabyte.
        let long = "a".repeat(i16::MAX as usize);
        for _ in 0..1_000 {
            assert_eq!(all.prefixes_of(ResourceType::Group, &long), [""; 0]);
            assert_eq!(all.prefixes_of(ResourceType::Topic, &long), ["a"]);
        }
    }

    #[test]
    fn filters_select_by_pattern() {
        let all = acls(&[
            ("+", "a", "t*", Operation::Read),
            ("+", "a", "t", Operation::Read),
            ("+", "a", "*", Operation::Read),
        ]);
        let selected = |pattern, name: Option<&str>| {
            let filter = AclFilter {
                pattern,
                name: name.map(Into::into),
                ..Default::default()
            };
            all.iter().filter(|a| filter.selects(a)).count()
        };
        assert_eq!(selected(PatternFilter::Any, None), 3);
        assert_eq!(selected(PatternFilter::Any, Some("t")), 2);
        assert_eq!(selected(PatternFilter::Match, Some("t")), 3);
        assert_eq!(selected(PatternFilter::Match, Some("tx")), 2);
        assert_eq!(selected(PatternFilter::Is(PatternType::Literal), Some("t")), 1);
        assert_eq!(selected(PatternFilter::Is(PatternType::Prefixed), None), 1);
    }
}
