//! The teams' rights and the settings of their topics: what operators change, and what must then hold in the
//! cluster that the teams use.

use std::collections::BTreeMap;

use millrace_cluster::{
    access::acl::{ANY, Acl, Decision, Operation, PatternType, Permission, ResourceType, Subject},
    metadata::{ConfigResource, Image, MetadataRecord},
};

use super::team::Team;
use crate::{mirrors::sites::Sites, node, plan::Plan};

/// The mirror's `keep_ms`, which is above every retention.
pub(super) const KEEP_MS: i64 = 90 * 86_400_000;
/// May read each topic, by an ACL of its own.
const GUEST: &str = "guest";
/// May read all topics, by one ACL.
const REPORTER: &str = "reporter";
/// The setting that operators change.
const CHANGED: &str = "max.message.bytes";
/// Each setting with its default, and the value that the first topic of each team has.
const RETENTION: [(&str, &str, &str); 2] = [
    ("retention.ms", "604800000", "86400000"),
    ("retention.bytes", "-1", "1000000000"),
];
/// Time after which a change that is not committed is asked for again, ms.
const RETRY_MS: i64 = 500;

fn allow(user: &str, operation: Operation, resource: ResourceType, name: &str) -> Acl {
    Acl {
        resource,
        pattern: PatternType::Literal,
        name: name.into(),
        principal: format!("User:{user}"),
        host: ANY.into(),
        operation,
        permission: Permission::Allow,
    }
}

fn deny(user: &str, resource: ResourceType, name: &str) -> Acl {
    Acl {
        permission: Permission::Deny,
        ..allow(user, Operation::All, resource, name)
    }
}

/// What a team's own user may do.
fn own_rights(team: &Team) -> Vec<Acl> {
    let writing = (team.topics()).map(|topic| allow(team.name, Operation::Write, ResourceType::Topic, topic));
    let reading = allow(team.name, Operation::Read, ResourceType::Group, team.name);
    writing.chain([reading]).collect()
}

fn reading(user: &'static str, team: &Team) -> impl Iterator<Item = Acl> + use<> {
    (team.topics()).map(move |topic| allow(user, Operation::Read, ResourceType::Topic, topic))
}

fn setting(topic: &str, name: &str, value: impl ToString) -> MetadataRecord {
    node::setting(ConfigResource::Topic(topic.into()), name, value)
}

/// Turns the authorizer on. The clients and the mirror are super users.
pub(super) fn secured(plan: Plan) -> Plan {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    (plan.set("authorizer.class.name", authorizer)).set("super.users", "User:ANONYMOUS")
}

/// Commits records in the source, and waits until every broker there tells them.
fn commit(sites: &mut Sites, records: &[MetadataRecord]) -> Result<(), String> {
    let has_all = |image: &Image| {
        records.iter().all(|record| match record {
            MetadataRecord::Acl(acl) => image.acls().contains(acl),
            MetadataRecord::RemoveAcl(acl) => !image.acls().contains(acl),
            MetadataRecord::Config { resource, name, value } => image.config(resource, name) == value.as_deref(),
            _ => unreachable!("operators change only ACLs and settings"),
        })
    };
    sites.step_until("a change reaches all brokers", |sites| {
        let (world, wire) = (&sites.source.world, &sites.source.wire);
        let is_committed = has_all(&world.cluster.image());
        if !is_committed
            && (world.admin.is_idle() || sites.now() % RETRY_MS == 0)
            && let Some(member) = world.cluster.serving(wire.any_node())
        {
            world.admin.apply(&member, records.to_vec());
        }
        let mut shards = world.cluster.nodes().flat_map(|node| world.cluster.shards(node));
        is_committed && shards.all(|shard| has_all(&shard.context.view().image))
    })
}

#[derive(Default)]
pub(super) struct Policies {
    /// Each right, as the ACL that would give just that, and whether it is held.
    rights: BTreeMap<Acl, bool>,
    /// The values by topic and setting.
    settings: BTreeMap<(&'static str, &'static str), String>,
    /// The records that lift what the old source has done to keep teams out.
    amnesty: Vec<MetadataRecord>,
    /// Each change of a setting has another value.
    changes: usize,
    /// What did not hold. It does not disturb a history, so that goes on.
    pub(super) findings: Vec<String>,
}

impl Policies {
    /// Adds a team, and returns the founding records of its ACLs and settings.
    pub(super) fn found(&mut self, team: &Team) -> Vec<MetadataRecord> {
        let mut acls = own_rights(team);
        acls.extend(reading(GUEST, team));
        let held = acls.iter().cloned().chain(reading(REPORTER, team));
        self.rights.extend(held.map(|right| (right, true)));
        acls.push(allow(REPORTER, Operation::Read, ResourceType::Topic, ANY));
        let mut records = Vec::from_iter(acls.into_iter().map(MetadataRecord::Acl));
        for (index, topic) in team.topics().enumerate() {
            for (name, default, own) in RETENTION {
                records.extend((index == 0).then(|| setting(topic, name, own)));
                (self.settings).insert((topic, name), if index == 0 { own } else { default }.into());
            }
        }
        records.extend(self.change_settings(team));
        records
    }

    fn change_settings(&mut self, team: &Team) -> Vec<MetadataRecord> {
        self.changes += 1;
        let value = 1_000_000 + self.changes;
        (self.settings).extend(team.topics().map(|topic| ((topic, CHANGED), value.to_string())));
        team.topics().map(|topic| setting(topic, CHANGED, value)).collect()
    }

    /// The source revokes the guest's rights on a team's topics, and changes their settings.
    pub(super) fn tighten(&mut self, sites: &mut Sites, team: &Team) -> Result<(), String> {
        self.rights.extend(reading(GUEST, team).map(|right| (right, false)));
        let mut records = self.change_settings(team);
        records.extend(reading(GUEST, team).map(MetadataRecord::RemoveAcl));
        commit(sites, &records)
    }

    /// The source denies or revokes the rights of a team that has moved, and changes the settings of its old topics.
    pub(super) fn lock_out(&mut self, sites: &mut Sites, team: &Team) -> Result<(), String> {
        let mut records = Vec::from_iter(team.topics().map(|topic| setting(topic, CHANGED, 999)));
        if sites.source.wire.one_in(2) {
            records.extend(own_rights(team).into_iter().map(MetadataRecord::RemoveAcl));
            self.amnesty
                .extend(own_rights(team).into_iter().map(MetadataRecord::Acl));
        } else {
            let denials = [
                deny(team.name, ResourceType::Topic, ANY),
                deny(team.name, ResourceType::Group, team.name),
            ];
            records.extend(denials.clone().map(MetadataRecord::Acl));
            self.amnesty.extend(denials.map(MetadataRecord::RemoveAcl));
        }
        commit(sites, &records)
    }

    /// The source denies the reporter all topics. That holds for the teams that `stay`, and for none that has moved.
    /// The teams that are `in_doubt` may have moved in a stage that was called off too late.
    pub(super) fn deny_reporter(
        &mut self,
        sites: &mut Sites,
        stay: &[&Team],
        in_doubt: &[&Team],
    ) -> Result<(), String> {
        let denied = stay.iter().flat_map(|team| reading(REPORTER, team));
        self.rights.extend(denied.map(|right| (right, false)));
        for right in in_doubt.iter().flat_map(|team| reading(REPORTER, team)) {
            self.rights.remove(&right);
        }
        let denial = deny(REPORTER, ResourceType::Topic, ANY);
        self.amnesty.push(MetadataRecord::RemoveAcl(denial.clone()));
        commit(sites, &[MetadataRecord::Acl(denial)])
    }

    /// The old source lets the teams in again, before it becomes a mirror. Call it without faults.
    pub(super) fn lift_lock_outs(&mut self, sites: &mut Sites) -> Result<(), String> {
        // The reporter's ACLs are wider than the mirror, so they stay each cluster's own.
        self.rights.retain(|right, _| !right.principal.ends_with(REPORTER));
        sites.step_until("no change can come late", |sites| sites.source.world.admin.is_idle())?;
        commit(sites, &std::mem::take(&mut self.amnesty))
    }

    /// Checks the copy's cluster after a switch. A standby that `keeps` records may have a longer retention.
    pub(super) fn check(&mut self, sites: &Sites, keeps: bool) {
        let (cluster, now) = (&sites.copy.wire.cluster, sites.now());
        let (image, mut found) = (cluster.image(), Vec::new());
        for (right, is_held) in &self.rights {
            let (principal, name, host) = (&*right.principal, &*right.name, "10.0.0.2");
            let decision = (image.acls()).decide(Subject { principal, host }, right.operation, right.resource, name);
            if (decision == Decision::Allowed) != *is_held {
                let verb = if *is_held { "has lost" } else { "still has" };
                found.push(format!("{principal} {verb} {:?} on {name}", right.operation));
            }
            cluster.count("rights checked");
        }
        for (&(topic, name), expected) in &self.settings {
            let default = RETENTION
                .iter()
                .find(|(own, ..)| *own == name)
                .map(|(_, value, _)| *value);
            let value = image.config(&ConfigResource::Topic(topic.into()), name).or(default);
            if value != Some(expected) && !(keeps && default.is_some()) {
                found.push(format!("{topic} has {name}={value:?}, and not {expected}"));
            }
            cluster.count("settings checked");
        }
        if !found.is_empty() {
            let site = cluster.plan.cluster_id;
            (self.findings).push(format!("cluster {site}, at {now} ms: {}", found.join("; ")));
        }
    }
}
