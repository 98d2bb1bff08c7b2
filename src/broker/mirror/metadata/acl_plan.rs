//! The changes that make a mirror's ACLs follow its source, and what then still differs. Nothing here does I/O.
//!
//! An ACL cannot exclude a name. So one that reaches [moved rights](moved_rights) is added only for what has not moved,
//! and before one is removed, what has moved gets its part of it.
//!
//! Invariants, beside those of [`acls`]:
//! - No change alters a decision on moved rights.
//! - Each permission that is added is one of the source, or part of one that is in force here.
//! - Each denial of the source is in force on each copy that it covers.

use std::collections::BTreeSet;

use millrace_cluster::{
    access::acl::{ANYONE, Acl, Operation, Permission, ResourceType},
    metadata::{Image, rows},
};

use super::{
    acl_patterns::{Index, covered, described, is_any, is_wide, only_for, rights_to, within},
    acls::{self, AclChange, Listed, Scope, is_placeholder},
    moved_rights,
};
use crate::{
    mirror::model::{
        error::MirrorError,
        stored::{self, Copied},
    },
    shard::topics::is_internal,
};

/// A mirror in this cluster.
#[derive(Clone, Copy)]
pub(in crate::mirror) struct Site<'a> {
    pub image: &'a Image,
    pub mirror: &'a str,
    /// Everybody may use a resource without ACLs.
    pub is_open: bool,
}

/// What the source has for a mirror.
pub(in crate::mirror) struct SourceAcls {
    pub listed: Listed,
    /// The mirror selects all topics.
    pub is_all: bool,
    /// The selected topics, without those whose name is taken here.
    pub topics: BTreeSet<String>,
    /// The selected groups, which matter only once a group has moved. With `None`, the ACLs of groups stay as they are.
    pub groups: Option<BTreeSet<String>>,
}

#[derive(Default)]
pub(in crate::mirror) struct Plan {
    /// The ACLs that the mirror will have.
    pub count: usize,
    /// Each needs all changes of the earlier ones. Only the last gives rights, and it needs `errors` to be empty.
    pub steps: [Vec<AclChange>; 3],
    pub notes: Vec<String>,
    /// Denials that cannot be copied. No topic may be created while there are any.
    pub errors: Vec<MirrorError>,
}

/// The border between moved rights and what still follows the source.
struct Border<'a> {
    moved: Index<'a>,
    /// The copies, and the source's groups that have not moved.
    following: Index<'a>,
    /// Types of resources for which an ACL for `*` would close the open ones that have moved.
    open: Vec<ResourceType>,
}

impl Border<'_> {
    /// The parts of an ACL that are about moved rights.
    fn moved_parts(&self, acl: &Acl) -> Vec<Acl> {
        if !is_wide(acl) && self.following.is_about(acl.resource, &acl.name) {
            return Vec::new();
        }
        (self.moved.overlapping(acl).into_iter().map(|right| within(acl, right))).collect()
    }

    fn has_moved(&self, acl: &Acl) -> bool {
        self.moved_parts(acl).contains(acl)
    }

    fn is_reached_by(&self, acl: &Acl) -> bool {
        is_any(acl) && self.open.contains(&acl.resource) || !self.moved_parts(acl).is_empty()
    }

    /// Replaces the wanted ACLs that would change moved rights by their other parts.
    fn confine(&self, wanted: BTreeSet<Acl>, image: &Image) -> BTreeSet<Acl> {
        let (mut kept, mut divided): (BTreeSet<_>, BTreeSet<_>) =
            (wanted.into_iter()).partition(|acl| image.acls().contains(acl) || !self.is_reached_by(acl));
        let denials = Vec::from_iter(divided.iter().filter(|acl| acl.permission == Permission::Deny).cloned());
        let denials = Index::of(&denials);
        let limits = |allow: &Acl| {
            let denials = denials.overlapping(allow).into_iter();
            let denials = denials.filter(|denial| allow.permission == Permission::Allow && may_limit(denial, allow));
            Vec::from_iter(denials.map(|denial| (denial, within(denial, allow))))
        };
        // A permission cannot stay whole if the denial that limits it cannot be added.
        let is_lost = |part: &Acl| self.is_reached_by(part) && !self.has_moved(part);
        divided.extend(kept.extract_if(.., |acl| limits(acl).iter().any(|(_, part)| is_lost(part))));
        for (denial, part) in Vec::from_iter(kept.iter().flat_map(limits)) {
            let for_all = Acl {
                principal: denial.principal.clone(),
                ..part.clone()
            };
            kept.extend([for_all, part].into_iter().find(|acl| !self.is_reached_by(acl)));
        }
        for acl in &divided {
            kept.extend((self.following.overlapping(acl).into_iter()).map(|resource| within(acl, resource)));
        }
        kept
    }
}

/// Whether a denial may be about an operation that a permission allows. Several imply the two kinds of Describe.
fn may_limit(denial: &Acl, allow: &Acl) -> bool {
    use Operation::{All, Describe, DescribeConfigs};
    matches!(denial.operation, All | Describe | DescribeConfigs) || [All, denial.operation].contains(&allow.operation)
}

impl Site<'_> {
    /// Calls `decide` with the border between the moved rights and these topics and groups.
    fn with_border<T>(
        self,
        topics: &BTreeSet<String>,
        groups: &BTreeSet<String>,
        decide: impl FnOnce(&Border<'_>) -> T,
    ) -> T {
        let rights = moved_rights::in_force(self.image, topics);
        let moved = Index::of(&rights);
        let topics = topics.iter().filter_map(|name| rights_to(ResourceType::Topic, name));
        let groups = groups.iter().filter_map(|name| rights_to(ResourceType::Group, name));
        let following = Vec::from_iter(topics.chain(groups).filter(|all| !moved.implies(all)));
        let is_closed = |kind| (self.image.acls().iter()).any(|acl| acl.resource == kind && is_any(acl));
        let mut open = vec![ResourceType::Group, ResourceType::TransactionalId];
        open.retain(|kind| self.is_open && !rights.is_empty() && !is_closed(*kind));
        let following = Index::of(&following);
        decide(&Border { moved, following, open })
    }

    fn copies(self) -> BTreeSet<String> {
        (Copied::all(self.image, self.mirror)
            .iter()
            .map(|copy| copy.name().to_owned()))
        .collect()
    }

    /// The adopted ACLs that the source has not revoked for any of `topics`, each with whether it has them whole.
    fn confirmed(self, listed: &Listed, topics: &BTreeSet<String>) -> Vec<(Acl, bool)> {
        let theirs = BTreeSet::from_iter(&listed.acls);
        let mut adopted = self.image.rows(&rows::ADOPTED_ACL.of(self.mirror));
        adopted.retain(|(acl, is_whole)| {
            let has_parts = || covered(acl, topics).all(|topic| theirs.contains(&only_for(acl, topic)));
            self.image.acls().contains(acl) && (theirs.contains(acl) || !is_whole && has_parts())
        });
        adopted
    }

    /// The copied permissions for groups that the source still has, of the users of topics that have moved in stages. A
    /// group without offsets in those topics, such as that of Connect's workers, is no moved right.
    fn groups_of_moved_users(self, listed: &Listed, owned: &BTreeSet<Acl>) -> Vec<Acl> {
        let (moved, allows) = (stored::moved_names(self.image, self.mirror), |acl: &&Acl| {
            acl.permission == Permission::Allow
        });
        let users = (self.image.acls().iter().filter(allows)).filter(|acl| covered(acl, &moved).next().is_some());
        let users = BTreeSet::from_iter(users.map(|acl| &*acl.principal));
        let is_of_user = |acl: &Acl| users.contains(&*acl.principal) || users.contains(ANYONE);
        let groups = (listed.acls.iter().filter(allows)).filter(|acl| acl.resource == ResourceType::Group);
        (groups.filter(|acl| owned.contains(acl) && is_of_user(acl)).cloned()).collect()
    }

    /// Whether this cluster has no topics but the mirror's copies, and those that all clients share.
    pub(super) fn is_alone(self) -> bool {
        let is_shared = |topic: &str| is_internal(topic) || topic == millrace_layout::TOPIC;
        let is_copy = |id| self.image.mirrored().mirror_of(id) == Some(self.mirror);
        (self.image.topics()).all(|topic| is_shared(&topic.name) || is_copy(&topic.id))
    }

    pub(in crate::mirror) fn plan(self, found: &SourceAcls) -> Plan {
        let (image, mirror, copies) = (self.image, self.mirror, self.copies());
        let (topics, orphans) = (&copies | &found.topics, &copies - &found.topics);
        let scope = match (found.is_all, self.is_alone()) {
            (true, true) => Scope::Whole,
            (true, false) => Scope::AllAmongOthers,
            (false, _) => Scope::Some,
        };
        let owned = acls::owned(image, mirror);
        let mut wanted = found.listed.wanted(&topics, &owned, scope);
        wanted.acls.extend(self.groups_of_moved_users(&found.listed, &owned));
        let confirmed = self.confirmed(&found.listed, &found.topics);
        let divided = Index::of(confirmed.iter().filter(|(_, is_whole)| !is_whole).map(|(acl, _)| acl));
        (wanted.acls).retain(|acl| image.acls().contains(acl) || !divided.implies(acl));
        wanted.acls.extend(confirmed.iter().map(|(acl, _)| acl.clone()));
        let mut plan = Plan {
            notes: wanted.notes,
            errors: wanted.errors,
            ..Plan::default()
        };
        self.with_border(&topics, found.groups.as_ref().unwrap_or(&BTreeSet::new()), |border| {
            let acls = border.confine(wanted.acls, image);
            (plan.count, plan.steps) = (acls.len(), self.steps(border, &owned, acls, &orphans));
            let mut after = BTreeSet::from_iter(image.acls().iter());
            for change in plan.steps.iter().flatten() {
                match change {
                    AclChange::Add(acl) | AclChange::Create(acl) => _ = after.insert(acl),
                    AclChange::Remove(acl) if !acls::is_shared(image, mirror, acl) => _ = after.remove(acl),
                    _ => {}
                }
            }
            if cfg!(debug_assertions) {
                check(image, border, (&found.listed, &topics), &after);
            }
            let notes = differences(border, (&found.listed, &found.topics), &after, &divided);
            plan.notes.splice(..0, notes);
        });
        for step in &mut plan.steps {
            step.retain(|change| found.groups.is_some() || change.acl().resource != ResourceType::Group);
        }
        plan
    }

    /// The steps from `owned` to `wanted`. Moved rights, and the denials of `orphans`, stay.
    fn steps(
        self,
        border: &Border<'_>,
        owned: &BTreeSet<Acl>,
        mut wanted: BTreeSet<Acl>,
        orphans: &BTreeSet<String>,
    ) -> [Vec<AclChange>; 3] {
        let [_, own_topics] = moved_rights::copies_and_others(self.image);
        let (mut parts, mut divided) = (Vec::new(), BTreeSet::new());
        for acl in Vec::from_iter(
            owned
                .iter()
                .filter(|acl| !wanted.contains(acl) && self.image.acls().contains(acl)),
        ) {
            if border.has_moved(acl) {
                wanted.insert(acl.clone());
            } else if !is_placeholder(acl) {
                let count = parts.len();
                parts.extend(border.moved_parts(acl).into_iter().map(AclChange::Add));
                if self.image.has_row(&rows::ADOPTED_ACL.of(self.mirror).at(acl.clone())) {
                    parts.extend(covered(acl, &own_topics).map(|topic| AclChange::Create(only_for(acl, topic))));
                }
                if acl.permission == Permission::Deny {
                    parts.extend(covered(acl, orphans).map(|topic| AclChange::Add(only_for(acl, topic))));
                }
                divided.extend((parts.len() > count).then_some(acl));
            }
        }
        // A moved ACL that was deleted here stays owned, so that a reversal revokes it at the old source, too.
        let is_revoked_here = |acl: &Acl| !self.image.acls().contains(acl) && border.has_moved(acl);
        let owned = owned.iter().filter(|acl| !is_revoked_here(acl)).cloned().collect();
        let [taking, giving] = acls::changes(&owned, &wanted, orphans);
        let (later, first): (Vec<_>, _) = taking.into_iter().partition(|change| divided.contains(change.acl()));
        [[first, parts].concat(), later, giving]
    }

    /// Those of `names` that no ACL of the source is about, and that are not open to everybody here.
    pub(in crate::mirror) fn closed_only_here(
        self,
        listed: &Listed,
        resource: ResourceType,
        names: &BTreeSet<String>,
    ) -> Vec<String> {
        let (theirs, ours) = (Index::of(&listed.acls), Index::of(self.image.acls().iter()));
        let is_closed =
            |name: &&String| !theirs.is_about(resource, name) && (!self.is_open || ours.is_about(resource, name));
        names.iter().filter(is_closed).cloned().collect()
    }

    /// What becomes of a mirror's ACLs once its copies are deleted. Moved rights and adopted ACLs stay. So do those
    /// that are about anything which may still be there, if the cluster is open without them.
    pub(in crate::mirror) fn parting(self) -> [Vec<AclChange>; 4] {
        let (image, none) = (self.image, BTreeSet::new());
        let topics = image.topics().map(|topic| topic.name.clone()).collect();
        let guards = |acl: &Acl| acl.resource != ResourceType::Topic || covered(acl, &topics).next().is_some();
        let is_adopted = |acl: &Acl| image.has_row(&rows::ADOPTED_ACL.of(self.mirror).at(acl.clone()));
        self.with_border(&none, &none, |border| {
            let stays = |acl: &Acl| self.is_open && guards(acl) || is_adopted(acl) || border.has_moved(acl);
            let (kept, unused): (BTreeSet<_>, _) = acls::owned(image, self.mirror).into_iter().partition(stays);
            let [first, later, last] = self.steps(border, &unused, BTreeSet::new(), &none);
            let unowned = |change| match change {
                AclChange::Add(acl) => AclChange::Create(acl),
                other => other,
            };
            let first = first.into_iter().map(unowned).collect();
            [kept.into_iter().map(AclChange::Disown).collect(), first, later, last]
        })
    }

    /// Makes this cluster's ACLs follow the cluster that has `copied` them, so that a switch back undoes no revocation.
    pub(in crate::mirror) fn adoptions(self, copied: &BTreeSet<Acl>) -> Vec<AclChange> {
        let (topics, mirrors) = (self.copies(), stored::names(self.image));
        let owned = BTreeSet::from_iter(mirrors.iter().flat_map(|mirror| acls::owned(self.image, mirror)));
        let adoption = |acl: &Acl| {
            let mut parts = covered(acl, &topics).map(|topic| only_for(acl, topic)).peekable();
            let is_whole = copied.contains(acl);
            let is_copied = is_whole || parts.peek().is_some() && parts.all(|part| copied.contains(&part));
            is_copied.then(|| AclChange::Adopt(acl.clone(), is_whole))
        };
        let own = self.image.acls().iter().filter(|acl| !owned.contains(acl));
        own.filter_map(adoption).collect()
    }
}

/// Asserts the invariants for the ACLs that this cluster has `after` the changes.
fn check(image: &Image, border: &Border<'_>, (listed, topics): (&Listed, &BTreeSet<String>), after: &BTreeSet<&Acl>) {
    let (theirs, before) = (Index::of(&listed.acls), Index::of(image.acls().iter()));
    let ours = Index::of(after.iter().copied());
    for acl in after.iter().filter(|acl| !before.implies(acl)) {
        assert!(!border.is_reached_by(acl), "{acl:?} changes moved rights");
        assert!(theirs.implies(acl), "the source lacks {acl:?}");
    }
    for acl in image
        .acls()
        .iter()
        .filter(|acl| !after.contains(acl) && !is_placeholder(acl))
    {
        let parts = border.moved_parts(acl);
        assert!(parts.iter().all(|part| ours.implies(part)), "moved rights lose {acl:?}");
    }
    for acl in listed.acls.iter().filter(|acl| acl.permission == Permission::Deny) {
        let is_in_force = covered(acl, topics).all(|topic| ours.implies(&only_for(acl, topic)));
        assert!(is_in_force, "a copy lacks {acl:?}");
    }
}

/// A sentence for each ACL that only one cluster has, if it concerns the copies or their users. The source has all
/// parts of the `divided` ones.
fn differences(
    border: &Border<'_>,
    (listed, topics): (&Listed, &BTreeSet<String>),
    after: &BTreeSet<&Acl>,
    divided: &Index<'_>,
) -> Vec<String> {
    let (theirs, ours, is_user) = (
        Index::of(&listed.acls),
        Index::of(after.iter().copied()),
        listed.users(topics),
    );
    let mut notes = Vec::new();
    for acl in (listed.acls.iter()).filter(|acl| is_user(acl) && !is_placeholder(acl) && !ours.implies(acl)) {
        let fate = match acl.resource {
            ResourceType::Topic if acl.permission == Permission::Deny || !is_wide(acl) => continue,
            ResourceType::Topic => "is copied only for the mirror's topics, and not for others or new ones",
            _ if border.is_reached_by(acl) => "is not copied as it is, because it would change rights that have moved",
            _ => "is not copied, because it reaches beyond the mirror",
        };
        let acl = described(acl);
        notes.push(format!(
            "the ACL {acl} {fate}: add it with `millrace acl add` if it is needed"
        ));
    }
    for acl in (after.iter()).filter(|acl| !is_placeholder(acl) && !theirs.implies(acl) && !divided.implies(acl)) {
        let applies = match acl.resource {
            ResourceType::Topic if covered(acl, topics).next().is_some() => true,
            ResourceType::Topic if !is_wide(acl) => false,
            ResourceType::Group | ResourceType::TransactionalId => is_user(acl),
            _ => is_user(acl) && acl.permission == Permission::Deny,
        };
        notes.extend(applies.then(|| {
            let acl = described(acl);
            format!("only this cluster has the ACL {acl}: delete it with `millrace acl delete` unless it is meant")
        }));
    }
    notes
}
