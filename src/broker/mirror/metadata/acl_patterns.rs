//! Which resources and principals ACLs have in common. Two patterns are either disjoint, or one spans the other.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Included, Unbounded},
};

use millrace_cluster::access::acl::{ANY, ANYONE, Acl, Operation, PatternType, Permission, ResourceType};

/// Bytes of a name that an ACL can have.
const NAME_MAX: usize = 1_000;

pub(super) fn is_any(acl: &Acl) -> bool {
    acl.pattern == PatternType::Literal && acl.name == ANY
}

/// Whether an ACL is about more than one resource.
pub(super) fn is_wide(acl: &Acl) -> bool {
    acl.pattern == PatternType::Prefixed || is_any(acl)
}

/// Whether `wide` is about every resource that `narrow` is about.
pub(super) fn spans(wide: &Acl, narrow: &Acl) -> bool {
    wide.resource == narrow.resource
        && match wide.pattern {
            PatternType::Literal => is_any(wide) || (wide.pattern, &wide.name) == (narrow.pattern, &narrow.name),
            PatternType::Prefixed => !is_any(narrow) && narrow.name.starts_with(&wide.name),
        }
}

pub(super) fn covers(acl: &Acl, topic: &str) -> bool {
    acl.resource == ResourceType::Topic && has_name(acl, topic)
}

fn has_name(acl: &Acl, name: &str) -> bool {
    match acl.pattern {
        PatternType::Literal => acl.name == ANY || acl.name == name,
        PatternType::Prefixed => name.starts_with(&acl.name),
    }
}

/// How all names of an ACL's pattern begin.
fn stem(acl: &Acl) -> &str {
    if is_any(acl) { "" } else { &acl.name }
}

/// The names that match an ACL's pattern, whatever its type of resource.
pub(super) fn matching<'a>(acl: &Acl, names: &'a BTreeSet<String>) -> impl Iterator<Item = &'a String> {
    (names.range(stem(acl).to_owned()..)).take_while(|name| has_name(acl, name))
}

pub(super) fn covered<'a>(acl: &Acl, topics: &'a BTreeSet<String>) -> impl Iterator<Item = &'a String> {
    matching(acl, topics).take_while(|_| acl.resource == ResourceType::Topic)
}

/// An ACL that stands for all rights of `principal` in the pattern of `acl`.
pub(super) fn all_rights(acl: &Acl, principal: &str) -> Acl {
    Acl {
        principal: principal.into(),
        host: ANY.into(),
        operation: Operation::All,
        permission: Permission::Allow,
        ..acl.clone()
    }
}

/// An ACL that stands for all rights to one resource; `None` if no ACL can name the resource alone.
pub(super) fn rights_to(resource: ResourceType, name: &str) -> Option<Acl> {
    (name != ANY && (1..=NAME_MAX).contains(&name.len())).then(|| Acl {
        resource,
        pattern: PatternType::Literal,
        name: name.into(),
        principal: ANYONE.into(),
        host: ANY.into(),
        operation: Operation::All,
        permission: Permission::Allow,
    })
}

/// An ACL for only one of its resources.
pub(super) fn only_for(acl: &Acl, name: &str) -> Acl {
    Acl {
        pattern: PatternType::Literal,
        name: name.into(),
        ..acl.clone()
    }
}

/// What is left of `acl` within the pattern and the principal of `bound`, which overlaps it.
pub(super) fn within(acl: &Acl, bound: &Acl) -> Acl {
    let narrow = if spans(acl, bound) { bound } else { acl };
    let named = if acl.principal == ANYONE { bound } else { acl };
    Acl {
        pattern: narrow.pattern,
        name: narrow.name.clone(),
        principal: named.principal.clone(),
        ..acl.clone()
    }
}

/// An ACL in the words of `millrace acl list`.
pub(super) fn described(acl: &Acl) -> String {
    let (permission, operation, resource) = (acl.permission.name(), acl.operation.name(), acl.resource.name());
    let rest = if acl.pattern == PatternType::Prefixed { "*" } else { "" };
    let from = match &*acl.host {
        ANY => String::new(),
        host => format!(" from {host}"),
    };
    let (principal, name) = (&acl.principal, &acl.name);
    format!("{permission} {principal} {operation} on {resource} {name}{rest}{from}")
}

/// ACLs by their patterns, so that comparing two sets does not take quadratic time.
pub(super) struct Index<'a>(BTreeMap<&'a str, Vec<&'a Acl>>);

impl<'a> Index<'a> {
    pub(super) fn of(acls: impl IntoIterator<Item = &'a Acl>) -> Self {
        let mut by_stem = BTreeMap::<_, Vec<_>>::new();
        for acl in acls {
            by_stem.entry(stem(acl)).or_default().push(acl);
        }
        Self(by_stem)
    }

    /// Those that are about every resource of `acl`.
    fn spanning(&self, acl: &Acl) -> impl Iterator<Item = &'a Acl> {
        let stem = stem(acl);
        let stems = (0..=stem.len()).filter_map(move |end| self.0.get(stem.get(..end)?));
        stems.flatten().copied().filter(move |other| spans(other, acl))
    }

    /// Those that have a resource and a principal in common with `acl`.
    pub(super) fn overlapping(&self, acl: &Acl) -> Vec<&'a Acl> {
        let later = self.0.range::<str, _>((Included(stem(acl)), Unbounded));
        let below = later.take_while(|(other, _)| is_wide(acl) && other.starts_with(stem(acl)));
        let narrower =
            (below.flat_map(|(_, acls)| acls).copied()).filter(|other| spans(acl, other) && !spans(other, acl));
        let shares =
            |other: &&Acl| other.principal == acl.principal || other.principal == ANYONE || acl.principal == ANYONE;
        self.spanning(acl).chain(narrower).filter(shares).collect()
    }

    /// Whether one of them says all that `acl` says.
    pub(super) fn implies(&self, acl: &Acl) -> bool {
        self.spanning(acl).any(|other| {
            other.permission == acl.permission
                && (other.principal == acl.principal || other.principal == ANYONE)
                && (other.host == acl.host || other.host == ANY)
                && (other.operation == acl.operation || other.operation == Operation::All)
        })
    }

    /// Whether any is about a resource, which makes `allow.everyone.if.no.acl.found` pass it over.
    pub(super) fn is_about(&self, resource: ResourceType, name: &str) -> bool {
        rights_to(resource, name).is_some_and(|all| self.spanning(&all).next().is_some())
    }
}
