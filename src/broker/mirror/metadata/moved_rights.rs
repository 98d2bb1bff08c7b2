//! Which rights move to this cluster with promoted topics. No mirror changes those afterwards.
//!
//! A *moved right* is a pattern with a principal, or with all principals. It is stored with a topic before the switch,
//! and counts while that topic is no copy. So it begins with the very change that makes the topic writable, means
//! nothing after a promotion that is called off, and ends when the topic is deleted or becomes a copy again.

use std::collections::{BTreeMap, BTreeSet};

use millrace_cluster::{
    access::acl::{ANYONE, Acl, Operation, PatternType, Permission, ResourceType},
    metadata::{Image, mirror::WriteGuard, rows},
};
use uuid::Uuid;

use super::acl_patterns::{Index, all_rights, covered, is_any, matching, rights_to};
use crate::{mirror::model::stages::Readers, shard::topics::is_internal};

/// Topics with which one right is stored. It ends with the last of them; more would multiply the rows.
const HOLDERS_MAX: usize = 4;

/// The names of the copies of all mirrors, and those of the other topics that are not internal.
pub(super) fn copies_and_others(image: &Image) -> [BTreeSet<String>; 2] {
    let mut names = [BTreeSet::new(), BTreeSet::new()];
    for topic in image.topics().filter(|topic| !is_internal(&topic.name)) {
        let is_copy = image.mirrored().guard_of(&topic.id) == Some(WriteGuard::Copy);
        names[usize::from(!is_copy)].insert(topic.name.clone());
    }
    names
}

/// The moved rights that count. `coming` are topics that are about to become copies.
pub(super) fn in_force(image: &Image, coming: &BTreeSet<String>) -> BTreeSet<Acl> {
    let [mut copies, others] = copies_and_others(image);
    copies.extend(coming.iter().cloned());
    let mut stored = BTreeSet::new();
    for topic in others.iter().filter_map(|name| image.topic(name)) {
        stored.extend(image.row_keys(&rows::MOVED_RIGHT.of(topic.id)));
        // A promotion below feature level 17 stores nothing.
        if image.mirrored().mirror_of(&topic.id).is_some() && image.mirrored().guard_of(&topic.id).is_none() {
            stored.extend(rights_to(ResourceType::Topic, &topic.name));
        }
    }
    // A copy must follow its source, so a prefix that has one gives way to this cluster's topics with that prefix.
    let (shared, mut moved): (BTreeSet<_>, _) =
        (stored.into_iter()).partition(|right| covered(right, &copies).next().is_some());
    let topics = shared.iter().flat_map(|prefix| covered(prefix, &others));
    moved.extend(topics.filter_map(|topic| rights_to(ResourceType::Topic, topic)));
    moved
}

/// Some topics of each principal that has a permission for any of `topics`.
struct Users<'a>(BTreeMap<&'a str, BTreeSet<&'a String>>);

impl<'a> Users<'a> {
    fn of(image: &'a Image, topics: &'a BTreeSet<String>, is_open: bool, counts: impl Fn(Operation) -> bool) -> Self {
        let mut users = BTreeMap::<_, BTreeSet<_>>::new();
        for acl in (image.acls().iter()).filter(|acl| acl.permission == Permission::Allow && counts(acl.operation)) {
            (users.entry(&*acl.principal).or_default()).extend(covered(acl, topics).take(HOLDERS_MAX));
        }
        if is_open {
            let all = Index::of(image.acls().iter());
            let open = topics.iter().filter(|topic| !all.is_about(ResourceType::Topic, topic));
            users.entry(ANYONE).or_default().extend(open.take(HOLDERS_MAX));
        }
        Self(users)
    }

    fn topics(&self, principal: &str) -> Vec<&'a String> {
        let own = match principal {
            ANYONE => Vec::from_iter(self.0.values()),
            _ => Vec::from_iter([principal, ANYONE].into_iter().filter_map(|name| self.0.get(name))),
        };
        own.into_iter().flatten().copied().take(HOLDERS_MAX).collect()
    }
}

/// Copies that are about to become writable.
pub(in crate::mirror) struct Moving {
    pub topics: BTreeSet<String>,
    /// The groups that have offsets in them.
    pub readers: Readers,
    /// The source's other groups.
    pub other_groups: BTreeSet<String>,
}

impl Moving {
    /// The rights that move, each with a topic that holds it. No source tells which topics a transactional id writes
    /// to, so the ids are those that the topics' writers may use.
    fn rights<'a>(&'a self, image: &'a Image, is_open: bool) -> BTreeSet<(&'a String, Acl)> {
        let mut rights = BTreeSet::new();
        let mut hold = |topics: Vec<&'a String>, right: Option<Acl>| {
            let holders = topics.into_iter().take(HOLDERS_MAX);
            rights.extend(holders.filter_map(|topic| Some((topic, right.clone()?))));
        };
        for topic in &self.topics {
            hold(vec![topic], rights_to(ResourceType::Topic, topic));
        }
        for (group, topics) in &self.readers {
            hold(topics.iter().collect(), rights_to(ResourceType::Group, group));
        }
        let [copies, _] = copies_and_others(image);
        let (left, groups) = (&copies - &self.topics, self.readers.keys().cloned().collect());
        let writes = |operation| matches!(operation, Operation::Write | Operation::All);
        let writers = Users::of(image, &self.topics, is_open, writes);
        let users = Users::of(image, &self.topics, is_open, |_| true);
        let staying = Users::of(image, &left, is_open, |_| true);
        for acl in image.acls().iter().filter(|acl| acl.permission == Permission::Allow) {
            let is_prefix = acl.pattern == PatternType::Prefixed;
            let (holders, principal) = match acl.resource {
                ResourceType::Topic if is_prefix => (covered(acl, &self.topics).take(HOLDERS_MAX).collect(), ANYONE),
                ResourceType::TransactionalId if is_any(acl) => (writers.topics(&acl.principal), &*acl.principal),
                ResourceType::TransactionalId => (writers.topics(&acl.principal), ANYONE),
                ResourceType::Group => {
                    let has_others = matching(acl, &self.other_groups).next().is_some();
                    match matching(acl, &groups).next() {
                        Some(group) if is_prefix && !has_others => (self.readers[group].iter().collect(), ANYONE),
                        None if has_others => continue,
                        _ if is_any(acl) && acl.principal == ANYONE => continue,
                        _ if !staying.topics(&acl.principal).is_empty() => continue,
                        _ => (users.topics(&acl.principal), &*acl.principal),
                    }
                }
                _ => continue,
            };
            hold(holders, Some(all_rights(acl, principal)));
        }
        // A team's programs read and write the descriptions of their rkyv types.
        let descriptions =
            rights_to(ResourceType::Topic, millrace_layout::TOPIC).filter(|all| image.topic(&all.name).is_some());
        for user in (users.0.keys()).filter(|user| **user != ANYONE && staying.topics(user).is_empty()) {
            hold(
                users.topics(user),
                descriptions.as_ref().map(|all| all_rights(all, user)),
            );
        }
        rights
    }

    /// The rows to store (`true`) and to remove, so that the topics hold those rights and none of an earlier attempt.
    pub(in crate::mirror) fn rows(&self, image: &Image, is_open: bool) -> Vec<(Uuid, Acl, bool)> {
        let id = |topic: &String| Some(image.topic(topic)?.id);
        let held = |id: Uuid| (image.row_keys(&rows::MOVED_RIGHT.of(id)).into_iter()).map(move |right| (id, right));
        let old = BTreeSet::from_iter(self.topics.iter().filter_map(id).flat_map(held));
        let rights = self.rights(image, is_open).into_iter();
        let new = BTreeSet::from_iter(rights.filter_map(|(topic, right)| Some((id(topic)?, right))));
        (old.symmetric_difference(&new))
            .map(|row| (row.0, row.1.clone(), new.contains(row)))
            .collect()
    }
}
