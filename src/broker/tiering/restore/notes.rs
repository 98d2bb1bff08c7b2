//! Tells the operator what a backup has, and how the restored cluster will differ from the `old` one. It does no I/O.

use std::{collections::BTreeSet, sync::Arc};

use millrace_cluster::{
    access::acl::{Acls, Decision, Operation as Right, Permission, ResourceType, Subject},
    metadata::{
        ConfigResource, Image, NodeState, TopicImage,
        restore::{Access, Extent},
        rows,
    },
};

use super::{
    api::{self, Origin},
    error::abridged,
    plan::{Chosen, has_user, is_throttle, outcome, replication_factor, topics, users},
    progress,
    sources::RestoreSource,
};

/// What a backup has, and what is to be said about its restore beside these `notes`.
pub(super) fn origin(
    (chosen, backup_ms): (&Chosen, i64),
    (here, brokers): (&Image, usize),
    groups: usize,
    mut notes: Vec<String>,
) -> Origin {
    let (old, newest) = (&chosen.image, &chosen.newest);
    if let Some(origin) = progress::origin(old).filter(|_| progress::is_running(old)) {
        notes.push(format!(
            "That cluster was only partly restored from {}, so topics and groups may be missing.",
            origin.cluster_id
        ));
    }
    let named = |is_meant: &dyn Fn(&TopicImage) -> bool| {
        abridged(topics(old).filter(|topic| is_meant(topic)).map(|topic| &topic.name))
    };
    let any_partition = |topic: &TopicImage, is_meant: fn(&api::RestoredPartition) -> bool| {
        outcome(chosen, topic, brokers).partitions.iter().any(is_meant)
    };
    let has_records = |topic: &TopicImage| any_partition(topic, |p| p.whole_until_ms.is_some());
    let has_later = |topic: &TopicImage| any_partition(topic, |p| p.uploaded_end_offset.is_some());
    let later = topics(newest).filter(|topic| old.topic_by_id(&topic.id).is_none());
    let deleted = topics(old).filter(|topic| newest.topic_by_id(&topic.id).is_none());
    let has_throttle = |resource| old.configs(&resource).any(|(name, _)| is_throttle(name));
    let throttled = topics(old).filter(|topic| has_throttle(ConfigResource::Topic(topic.name.clone())));
    let throttled = (has_throttle(ConfigResource::Broker(None)).then_some("the brokers' default"))
        .into_iter()
        .chain(throttled.map(|topic| &*topic.name));
    let nodes = old.brokers().map(|broker| broker.registration.node);
    let is_setting = |(name, _): (&str, &str)| name != NodeState::Stopped.setting();
    let configured = nodes.filter(|node| old.configs(&ConfigResource::Broker(Some(*node))).any(is_setting));
    let lists = [
        (
            "These topics have no records in the store, and begin empty",
            named(&|topic| !has_records(topic) && !has_later(topic)),
        ),
        (
            "The store has records beyond the restore point that are not restored, of these topics",
            named(&has_later),
        ),
        (
            "These topics were created after the restore point, and are not restored",
            abridged(later.map(|topic| &topic.name)),
        ),
        (
            "Users and ACLs are those of the newest backup, so check who may use these topics, which were deleted",
            abridged(deleted.map(|topic| &topic.name)),
        ),
        (
            "These topics get fewer replicas, because there are fewer brokers",
            named(&|topic| replication_factor(topic) > brokers),
        ),
        (
            "Mirrors are not restored, so these topics of mirrors are writable",
            named(&|topic| old.mirrored().mirror_of(&topic.id).is_some()),
        ),
        ("Throttles are not restored", abridged(throttled)),
        ("Settings of single brokers are not restored", abridged(configured)),
        (
            "These users exist here, and keep their passwords",
            abridged(users(newest).into_iter().filter(|user| has_user(here, user))),
        ),
    ];
    notes.extend((lists.into_iter()).filter_map(|(text, list)| Some(format!("{text}: {}.", list?))));
    Origin {
        cluster_id: old.cluster_id.clone(),
        backup_ms,
        users: users(newest).len(),
        acls: newest.acls().len(),
        quotas: newest.quotas().len(),
        groups,
        notes,
        point: None,
        skips_damage: false,
    }
}

/// A note on what may not agree after the restore.
pub(super) fn inconsistency(source: &RestoreSource) -> Option<String> {
    const IN_PART: &str =
        "Each partition ends at its own time, so a transaction over several may be there only in part";
    let image = &source.chosen.image;
    let is_unmarked = |topic: &&Arc<TopicImage>| {
        let has_records = |key: &_| image.catalogs().get(key).is_some_and(|catalog| catalog.has_records());
        let mut keys = topic.enumerate().map(|(_, index, _)| topic.key(index));
        keys.any(|key| has_records(&key) && !source.chosen.marks.contains_key(&key))
    };
    match source.point.map(|point| point.extent) {
        None => Some(format!(
            "There is no restore point. {IN_PART}, and a group may be ahead of what it has written."
        )),
        Some(Extent::All) => Some(format!("{IN_PART}, and a job may write its results again.")),
        Some(_) => abridged(topics(image).filter(is_unmarked).map(|topic| &topic.name)).map(|list| {
            format!("The restore point does not cover these topics, so they may not agree with it: {list}.")
        }),
    }
}

/// Whether the old cluster restricted access, and a broker with this `access` does not. A backup that does not
/// tell shows it by its ACLs.
pub(super) fn lacks_authorizer(old: &Image, access: Access) -> bool {
    access == Access::Open
        && match old.row(&rows::ACCESS) {
            Some(Access::Open) => false,
            Some(Access::ByAcl) => true,
            Some(Access::OpenWithoutAcl) | None => !old.acls().is_empty(),
        }
}

/// A note for each way in which clients may do more here than in the old cluster.
pub(super) fn wider_rights(old: &Image, here: &Image, access: Access) -> Vec<String> {
    let before = old.row(&rows::ACCESS);
    if lacks_authorizer(old, access) {
        return vec!["This cluster has no authorizer, so everybody can use everything, whatever the ACLs say.".into()];
    }
    if access == Access::Open || before == Some(Access::Open) {
        return Vec::new();
    }
    let mut notes = Vec::new();
    if access == Access::OpenWithoutAcl && before != Some(access) {
        let (principal, host) = ("", "");
        let decide =
            |acls: &Acls, name| acls.decide(Subject { principal, host }, Right::Read, ResourceType::Topic, name);
        let is_bare = |name| {
            [old, here]
                .iter()
                .all(|image| decide(image.acls(), name) == Decision::NoEntries)
        };
        let bare = abridged(topics(old).map(|topic| &*topic.name).filter(|name| is_bare(*name)));
        notes.push(format!(
            "allow.everyone.if.no.acl.found lets everybody use what has no ACL here{}.",
            bare.map(|list| format!(", such as these topics: {list}"))
                .unwrap_or_default()
        ));
    }
    let own = (here.acls().iter()).filter(|acl| acl.permission == Permission::Allow && !old.acls().contains(acl));
    let users: BTreeSet<_> = own.map(|acl| &acl.principal).collect();
    notes.extend(
        abridged(users).map(|list| format!("These users keep permissions that the backup does not have: {list}.")),
    );
    notes
}

#[cfg(test)]
mod tests {
    use millrace_cluster::{
        access::acl::{Acl, PatternType},
        metadata::MetadataRecord,
    };

    use super::{
        super::plan::tests::{ID, cluster, topic},
        *,
    };

    #[test]
    fn wider_rights_are_refused_or_named() {
        let acl = MetadataRecord::Acl(Acl {
            resource: ResourceType::Topic,
            pattern: PatternType::Literal,
            name: "pay".into(),
            principal: "User:ann".into(),
            host: "*".into(),
            operation: Right::Read,
            permission: Permission::Allow,
        });
        for (before, has_acl, is_refused) in [
            (None, false, false),
            (None, true, true),
            (Some(Access::Open), true, false),
            (Some(Access::OpenWithoutAcl), false, false),
            (Some(Access::OpenWithoutAcl), true, true),
            (Some(Access::ByAcl), false, true),
        ] {
            let records = before
                .map(|access| rows::ACCESS.set(access))
                .into_iter()
                .chain(has_acl.then(|| acl.clone()));
            let old = cluster("old").apply(&Vec::from_iter(records));
            assert_eq!(lacks_authorizer(&old, Access::Open), is_refused, "{before:?} {has_acl}");
            assert!(!lacks_authorizer(&old, Access::ByAcl));
        }
        let (old, empty) = (
            cluster("old").apply(&[topic(ID), rows::ACCESS.set(Access::ByAcl)]),
            cluster("new"),
        );
        assert!(wider_rights(&old, &empty, Access::ByAcl).is_empty());
        let notes = wider_rights(&old, &empty.apply(&[acl]), Access::OpenWithoutAcl);
        assert!(
            notes[0].contains("topics: orders") && notes[1].contains("User:ann"),
            "{notes:?}"
        );
    }
}
