//! Which of the source's ACLs a mirror creates here, and removes again.
//!
//! Allows are narrowed to the mirror's topics, unless it stands in for all of the source.
//!
//! Invariants:
//! - Nobody is allowed anything before every denial is in force.
//! - Only ACLs that a mirror has created or adopted are removed, and none because this cluster has got another topic.
//! - Where everybody may use a resource without ACLs, a [`placeholder`] takes the place of its last one.

use std::collections::BTreeSet;

use millrace_client::ResponseError;
use millrace_cluster::{
    access::acl::{ANY, ANYONE, Acl, Operation, PatternType, Permission, ResourceType, canonical_host},
    controller::access,
    metadata::{
        Image, MetadataRecord,
        rows::{self, Owned},
    },
};
use millrace_net::kafka::messages::{
    DescribeAclsRequest,
    describe_acls::{AclDescription, DescribeAclsResource},
};

use super::acl_patterns::{Index, covered, covers, only_for, spans};
use crate::mirror::{
    client::source::Source,
    model::{error::MirrorError, stored},
};

/// A filter's number for any value.
const ANY_CODE: i8 = 1;
/// The principal of placeholders.
const PLACEHOLDER: &str = "User:millrace-mirror-placeholder";

/// The source's ACLs.
#[derive(Default)]
pub(in crate::mirror) struct Listed {
    pub has_authorizer: bool,
    pub acls: Vec<Acl>,
    /// Those that this cluster cannot enforce, each with whether it denies.
    unknown: Vec<(String, bool)>,
    /// The placeholders of the allows among those.
    placeholders: Vec<Acl>,
    /// Everybody may use a resource without ACLs here.
    is_open: bool,
}

/// How much of the source a mirror stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::mirror) enum Scope {
    /// The topics that it names.
    Some,
    /// All topics, in a cluster that has others too.
    AllAmongOthers,
    /// All of the source.
    Whole,
}

/// An ACL that allows nothing, and keeps `allow.everyone.if.no.acl.found` from opening a resource.
fn placeholder(resource: ResourceType, pattern: PatternType, name: &str) -> Acl {
    Acl {
        resource,
        pattern,
        name: name.into(),
        principal: PLACEHOLDER.into(),
        host: ANY.into(),
        operation: Operation::All,
        permission: Permission::Deny,
    }
}

pub(super) fn is_placeholder(acl: &Acl) -> bool {
    acl.principal == PLACEHOLDER
}

/// Whether a resource may be left without any ACL once `acl` is removed. A topic that is not here needs none.
fn is_last(image: &Image, acl: &Acl) -> bool {
    let is_used = match (acl.resource, acl.pattern) {
        (ResourceType::Topic, PatternType::Literal) if acl.name != ANY => image.topic(&acl.name).is_some(),
        (ResourceType::Topic, _) => image.topics().any(|topic| covers(acl, &topic.name)),
        _ => true,
    };
    is_used && image.acls().contains(acl) && !image.acls().iter().any(|other| spans(other, acl) && other != acl)
}

fn read(resource: &DescribeAclsResource, entry: &AclDescription) -> Option<Acl> {
    // A range of addresses would match no client here.
    let is_range = entry.host.contains('/');
    Some(Acl {
        resource: ResourceType::from_code(resource.resource_type)?,
        pattern: PatternType::from_code(resource.pattern_type)?,
        name: resource.resource_name.to_string(),
        principal: entry.principal.to_string(),
        host: (!is_range).then(|| canonical_host(&entry.host))?,
        operation: Operation::from_code(entry.operation)?,
        permission: Permission::from_code(entry.permission_type)?,
    })
}

/// The ACLs that a mirror should have.
#[derive(Default)]
pub(in crate::mirror) struct Wanted {
    pub acls: BTreeSet<Acl>,
    pub notes: Vec<String>,
    /// Denials that cannot be copied. Nothing more may be allowed then, and no topic created.
    pub errors: Vec<MirrorError>,
}

impl Listed {
    pub(in crate::mirror) async fn read(source: &Source) -> Result<Self, MirrorError> {
        let request = DescribeAclsRequest {
            resource_type_filter: ANY_CODE,
            resource_name_filter: None,
            pattern_type_filter: ANY_CODE,
            principal_filter: None,
            host_filter: None,
            operation: ANY_CODE,
            permission_type: ANY_CODE,
        };
        let (response, mut listed) = (source.ask(None, 1..=3, request).await?, Self::default());
        if response.error_code == ResponseError::SecurityDisabled.code() {
            return Ok(listed);
        }
        MirrorError::check(response.error_code, || "its ACLs".into())?;
        listed.has_authorizer = true;
        for resource in &response.resources {
            for entry in &resource.acls {
                if let Some(acl) = read(resource, entry) {
                    listed.acls.push(acl);
                } else {
                    let (principal, host, name) = (&entry.principal, &entry.host, &resource.resource_name);
                    let denies = entry.permission_type != Permission::Allow.code();
                    (listed.unknown).push((format!("the ACL of {principal} from {host} on {name}"), denies));
                    let kind = ResourceType::from_code(resource.resource_type).filter(|_| !denies);
                    let about = kind.zip(PatternType::from_code(resource.pattern_type));
                    (listed.placeholders).extend(about.map(|(kind, pattern)| placeholder(kind, pattern, name)));
                }
            }
        }
        Ok(listed)
    }

    /// For a cluster in which everybody may use a resource without ACLs. It keeps the resources closed whose allows
    /// cannot be copied.
    pub(super) fn for_open_cluster(&mut self) {
        self.acls.append(&mut self.placeholders);
        self.is_open = true;
    }

    /// A test of whether an ACL is about somebody who may use any of `topics`.
    pub(in crate::mirror) fn users(&self, topics: &BTreeSet<String>) -> impl Fn(&Acl) -> bool {
        let users = (self.acls.iter())
            .filter(|acl| acl.permission == Permission::Allow && covered(acl, topics).next().is_some());
        let users: BTreeSet<&str> = users.map(|acl| &*acl.principal).collect();
        let has_open_topic = self.is_open && {
            let all = Index::of(&self.acls);
            topics.iter().any(|topic| !all.is_about(ResourceType::Topic, topic))
        };
        move |acl| {
            has_open_topic || users.contains(&*acl.principal) || users.contains(ANYONE) || acl.principal == ANYONE
        }
    }

    /// What a mirror of `topics` gets. A denial that it has `owned` stays for as long as the source has it, and
    /// so does any ACL of a mirror of all topics.
    pub(in crate::mirror) fn wanted(&self, topics: &BTreeSet<String>, owned: &BTreeSet<Acl>, scope: Scope) -> Wanted {
        let mut wanted = Wanted::default();
        let is_kept = |acl: &Acl| scope == Scope::AllAmongOthers && owned.contains(acl);
        // These reach beyond the mirror's topics, and must not lose the denials that limit them.
        let is_wide = |acl: &&Acl| {
            acl.resource != ResourceType::Topic || !topics.contains(&acl.name) || acl.pattern == PatternType::Prefixed
        };
        let wide: Vec<_> = (self
            .acls
            .iter()
            .filter(|acl| acl.permission == Permission::Allow && is_kept(acl))
            .filter(is_wide))
        .collect();
        let limits_kept = |denial: &Acl| wide.iter().any(|allow| spans(allow, denial) || spans(denial, allow));
        let is_user = self.users(topics);
        for acl in &self.acls {
            let is_of_clients = matches!(acl.resource, ResourceType::Group | ResourceType::TransactionalId);
            let is_copied = match (acl.resource, acl.permission) {
                _ if scope == Scope::Whole || is_kept(acl) => true,
                (_, Permission::Deny) if owned.contains(acl) || limits_kept(acl) => true,
                (ResourceType::Topic, Permission::Deny) => covered(acl, topics).next().is_some(),
                (ResourceType::Topic, Permission::Allow) => {
                    (wanted.acls).extend(covered(acl, topics).map(|topic| only_for(acl, topic)));
                    continue;
                }
                (_, Permission::Deny) if is_of_clients => true,
                _ => is_of_clients && acl.name != ANY && is_user(acl),
            };
            if is_copied {
                wanted.acls.insert(acl.clone());
            }
        }
        if scope == Scope::AllAmongOthers && !self.acls.is_empty() {
            let note = "this cluster has other topics, so new ACLs are copied only as far as they are for the mirror's";
            wanted.notes.push(note.into());
        }
        for (acl, denies) in &self.unknown {
            match denies {
                true => wanted.errors.push(MirrorError::refused(format!(
                    "{acl} is a denial that this cluster cannot enforce: replace it at the source, or use --no-acls"
                ))),
                false => wanted
                    .notes
                    .push(format!("{acl} is not copied, because this cluster cannot enforce it")),
            }
        }
        wanted
    }
}

/// The ACLs that a mirror has created or adopted.
pub(in crate::mirror) fn owned(image: &Image, mirror: &str) -> BTreeSet<Acl> {
    BTreeSet::from_iter(image.row_keys(&rows::OWNED_ACL.of(mirror)))
}

/// A change of one ACL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::mirror) enum AclChange {
    Add(Acl),
    Remove(Acl),
    /// The ACL stays, and is this cluster's own.
    Disown(Acl),
    /// The ACL is added as this cluster's own.
    Create(Acl),
    /// An ACL of this cluster becomes the mirror's. The other cluster has copied it whole, or else for each topic.
    Adopt(Acl, bool),
}

/// Whether another mirror owns an ACL.
pub(super) fn is_shared(image: &Image, mirror: &str, acl: &Acl) -> bool {
    let owns = |other: &str| image.has_row(&rows::OWNED_ACL.of(other).at(acl.clone()));
    stored::names(image).iter().any(|other| other != mirror && owns(other))
}

impl AclChange {
    pub(in crate::mirror) fn acl(&self) -> &Acl {
        let (Self::Add(acl) | Self::Remove(acl) | Self::Disown(acl) | Self::Create(acl) | Self::Adopt(acl, _)) = self;
        acl
    }

    /// `is_open` says that everybody may use a resource without ACLs.
    pub(in crate::mirror) fn records(
        &self,
        image: &Image,
        mirror: &str,
        is_open: bool,
    ) -> Result<Vec<MetadataRecord>, MirrorError> {
        let acl = self.acl();
        let row = |mirror: &str, acl: &Acl| rows::OWNED_ACL.of(mirror).at(acl.clone());
        let adoption = |mirror: &str| rows::ADOPTED_ACL.of(mirror).at(acl.clone());
        let owns = |mirror: &str| image.has_row(&row(mirror, acl));
        let is_shared = is_shared(image, mirror, acl);
        let disowning = |mirror: &str| {
            let adoption = Some(adoption(mirror)).filter(|row| image.has_row(row));
            Vec::from_iter(
                adoption
                    .map(|row| row.remove())
                    .into_iter()
                    .chain([row(mirror, acl).remove()]),
            )
        };
        let removal = || [vec![MetadataRecord::RemoveAcl(acl.clone())], disowning(mirror)].concat();
        Ok(match self {
            Self::Add(_) if image.acls().contains(acl) && (owns(mirror) || !is_shared) => Vec::new(),
            Self::Add(_) => [access::create_acl(image, acl)?, vec![row(mirror, acl).set(Owned)]].concat(),
            Self::Create(_) => access::create_acl(image, acl)?,
            Self::Adopt(_, is_whole) => vec![row(mirror, acl).set(Owned), adoption(mirror).set(is_whole)],
            _ if !owns(mirror) => Vec::new(),
            Self::Remove(_) if !is_shared && is_open && is_last(image, acl) => {
                let stand_in = placeholder(acl.resource, acl.pattern, &acl.name);
                let owning = row(mirror, &stand_in).set(Owned);
                match stand_in == *acl {
                    true => Vec::new(),
                    false => [vec![MetadataRecord::Acl(stand_in), owning], removal()].concat(),
                }
            }
            Self::Remove(_) if !is_shared => removal(),
            Self::Remove(_) => disowning(mirror),
            // No other mirror may remove it later.
            Self::Disown(_) => (stored::names(image).iter().filter(|mirror| owns(mirror)))
                .flat_map(|mirror| disowning(mirror))
                .collect(),
        })
    }
}

/// The changes that take rights away, and those that give rights, from `owned` to `wanted`. `orphans`
/// are copies without an original: they keep their denials, and get no allows of a new topic of their name.
pub(in crate::mirror) fn changes(
    owned: &BTreeSet<Acl>,
    wanted: &BTreeSet<Acl>,
    orphans: &BTreeSet<String>,
) -> [Vec<AclChange>; 2] {
    let denies = |acl: &&Acl| acl.permission == Permission::Deny;
    let (denials, allows): (Vec<_>, Vec<_>) = wanted.iter().partition(denies);
    let (lifted, revoked): (Vec<_>, Vec<_>) = owned.difference(wanted).partition(denies);
    let is_of_orphan = |acl: &Acl| {
        (acl.resource, acl.pattern) == (ResourceType::Topic, PatternType::Literal) && orphans.contains(&acl.name)
    };
    let allows = allows.into_iter().filter(|acl| !is_of_orphan(acl));
    let lifted = lifted.into_iter().filter(|acl| !is_of_orphan(acl));
    let (add, remove) = (
        |acl: &Acl| AclChange::Add(acl.clone()),
        |acl: &Acl| AclChange::Remove(acl.clone()),
    );
    [
        denials
            .into_iter()
            .map(add)
            .chain(revoked.into_iter().map(remove))
            .collect(),
        allows.map(add).chain(lifted.map(remove)).collect(),
    ]
}

#[cfg(test)]
mod tests {
    use Permission::{Allow, Deny};
    use ResourceType::{Cluster, Group, Topic};

    use super::*;

    /// A name that ends with `+` is a prefix.
    fn acl(permission: Permission, user: &str, resource: ResourceType, name: &str) -> Acl {
        let prefix = name.strip_suffix('+');
        Acl {
            resource,
            pattern: prefix.map_or(PatternType::Literal, |_| PatternType::Prefixed),
            name: prefix.unwrap_or(name).into(),
            principal: format!("User:{user}"),
            host: ANY.into(),
            operation: Operation::Read,
            permission,
        }
    }

    #[test]
    fn allows_are_narrowed_to_the_mirror_and_denials_stay_whole() {
        let kept = [
            acl(Deny, "eve", Topic, "or+"),
            acl(Deny, "eve", Group, "*"),
            acl(Allow, "ann", Group, "app+"),
        ];
        let dropped = [
            acl(Allow, "ann", Topic, "*"),
            acl(Allow, "ann", Group, "*"),
            acl(Allow, "ann", Cluster, "kafka-cluster"),
            acl(Allow, "bob", Topic, "other"),
            acl(Allow, "bob", Group, "bobs"),
            acl(Deny, "eve", Topic, "order"),
        ];
        let listed = Listed {
            acls: [&kept[..], &dropped].concat(),
            ..Listed::default()
        };
        let topics = BTreeSet::from(["orders".to_owned()]);
        let (wanted, narrowed) = (
            listed.wanted(&topics, &[].into(), Scope::Some),
            acl(Allow, "ann", Topic, "orders"),
        );
        assert_eq!(wanted.acls, kept.into_iter().chain([narrowed]).collect());
        let whole = listed.wanted(&topics, &[].into(), Scope::Whole).acls;
        assert_eq!(whole.len(), listed.acls.len());
        let narrowed_later = listed.wanted(&topics, &whole, Scope::Some).acls;
        assert_eq!(Vec::from_iter(narrowed_later.difference(&wanted.acls)), [&dropped[5]]);
    }

    #[test]
    fn a_topic_of_its_own_takes_no_acl_from_a_standby_and_new_denials_still_limit_them() {
        let topics = BTreeSet::from(["orders".to_owned()]);
        let copied = [
            acl(Allow, "ops", Cluster, "kafka-cluster"),
            acl(Allow, "ann", Topic, "or+"),
        ];
        let denials = [
            acl(Deny, "ops", Cluster, "kafka-cluster"),
            acl(Deny, "ann", Topic, "organs"),
        ];
        let others = [acl(Allow, "bob", Topic, "local"), acl(Deny, "bob", Topic, "local")];
        let listed = Listed {
            acls: [&copied[..], &denials, &others].concat(),
            ..Listed::default()
        };
        let owned = copied
            .iter()
            .cloned()
            .chain([acl(Allow, "revoked", Topic, "*")])
            .collect();
        let wanted = listed.wanted(&topics, &owned, Scope::AllAmongOthers).acls;
        assert_eq!(wanted, copied.into_iter().chain(denials).collect());
    }

    #[test]
    fn an_open_cluster_keeps_a_placeholder_until_another_acl_covers_the_resource() {
        let apply = |image: &Image, change: AclChange, is_open| {
            image.apply(&change.records(image, "dr", is_open).expect("it is valid"))
        };
        let all = |image: &Image| Vec::from_iter(image.acls().iter().cloned());
        let empty = Image::default();
        let (last, stand_in) = (
            acl(Allow, "ann", Group, "app+"),
            placeholder(Group, PatternType::Prefixed, "app"),
        );
        let copied = apply(&empty, AclChange::Add(last.clone()), true);
        assert_eq!(all(&apply(&copied, AclChange::Remove(last.clone()), false)), []);
        let revoked = apply(&copied, AclChange::Remove(last), true);
        assert_eq!(all(&revoked), std::slice::from_ref(&stand_in));
        for (name, is_enough) in [("app", false), ("apple+", false), ("ap+", true), ("*", true)] {
            let other = apply(&revoked, AclChange::Add(acl(Allow, "bob", Group, name)), true);
            let after = apply(&other, AclChange::Remove(stand_in.clone()), true);
            assert_eq!(after.acls().contains(&stand_in), !is_enough, "{name}");
        }
    }

    #[test]
    fn rights_are_taken_first_and_the_denials_of_orphans_stay() {
        let [revoked, lifted, of_orphan] =
            [(Allow, "a"), (Deny, "a"), (Deny, "gone")].map(|(p, t)| acl(p, "ann", Topic, t));
        let [allowed, denied] = [Allow, Deny].map(|permission| acl(permission, "bob", Topic, "a"));
        let owned = BTreeSet::from([revoked.clone(), lifted.clone(), of_orphan]);
        let wanted = BTreeSet::from([allowed.clone(), denied.clone(), acl(Allow, "bob", Topic, "gone")]);
        let expected = [
            vec![AclChange::Add(denied), AclChange::Remove(revoked)],
            vec![AclChange::Add(allowed), AclChange::Remove(lifted)],
        ];
        assert_eq!(changes(&owned, &wanted, &BTreeSet::from(["gone".into()])), expected);
    }
}
