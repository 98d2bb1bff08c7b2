//! Rows of ACLs and quotas.

use std::ops::Range;

use millrace_client::requests::wire;
use millrace_net::kafka::messages::{
    AlterClientQuotasRequest, CreateAclsRequest, DeleteAclsRequest, InitProducerIdRequest,
    alter_client_quotas::{EntityData, EntryData, OpData},
    create_acls::AclCreation,
    delete_acls::DeleteAclsFilter,
};

use super::{
    requests::{check, eventually},
    site::Site,
};
use crate::{Outcome, features::client::TOPIC};

const ADDED: u32 = 100;
const AT_ONCE: u32 = 1_000;

/// Changes the entries with these numbers, in requests of a size that both brokers take.
fn in_chunks(numbers: Range<u32>, mut change: impl FnMut(Range<u32>) -> Outcome<()>) -> Outcome<()> {
    let end = numbers.end;
    (numbers.step_by(AT_ONCE as usize)).try_for_each(|first| change(first..end.min(first + AT_ONCE)))
}

/// Times the last entries, which are added one by one.
fn add_beside(site: &mut Site, beside: u32, add: impl Fn(Range<u32>) -> Outcome<()>) -> Outcome<()> {
    in_chunks(0..beside, &add)?;
    site.time(|_| (beside..beside + ADDED).try_for_each(|number| add(number..number + 1)))
}

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
// Kafka's numbers in ACLs.
const CLUSTER: i8 = 4;
const LITERAL: i8 = 3;
const WRITE: i8 = 4;
const ALLOW: i8 = 3;

fn team(number: u32) -> String {
    format!("User:team-{}", number / AT_ONCE)
}

/// Lets a user write to a topic.
fn grant(principal: String, topic: String) -> AclCreation {
    AclCreation {
        resource_type: TOPIC,
        resource_name: topic.into(),
        resource_pattern_type: LITERAL,
        principal: principal.into(),
        host: "*".into(),
        operation: WRITE,
        permission_type: ALLOW,
    }
}

fn create_acls(address: &str, creations: Vec<AclCreation>) -> Outcome<()> {
    let results = wire::call(&mut wire::connect(address)?, 2, &CreateAclsRequest { creations })?.results;
    (results.iter()).try_for_each(|result| check("the error of CreateAcls", result.error_code, 0))
}

fn grant_to_teams(address: &str, numbers: Range<u32>) -> Outcome<()> {
    let creations = numbers.map(|number| grant(team(number), format!("topic-{number}")));
    create_acls(address, creations.collect())
}

fn revoke_from_teams(address: &str, count: u32) -> Outcome<()> {
    in_chunks(0..count, |numbers| {
        let filters = vec![DeleteAclsFilter {
            resource_type_filter: TOPIC,
            resource_name_filter: None,
            pattern_type_filter: LITERAL,
            principal_filter: Some(team(numbers.start).into()),
            host_filter: None,
            operation: WRITE,
            permission_type: ALLOW,
        }];
        let results = wire::call(&mut wire::connect(address)?, 2, &DeleteAclsRequest { filters })?.filter_results;
        let deleted = results.iter().map(|result| result.matching_acls.len()).sum();
        check("deleted ACLs", deleted, numbers.len())
    })
}

pub(super) fn add_acls(site: &mut Site, beside: u32) -> Outcome<()> {
    site.start(1, &[AUTHORIZER, "super.users=User:ANONYMOUS"])?;
    let address = site.address.clone();
    add_beside(site, beside, |numbers| grant_to_teams(&address, numbers))?;
    revoke_from_teams(&address, beside + ADDED)
}

pub(super) fn producer_ids(site: &mut Site, beside: u32) -> Outcome<()> {
    const USER: &str = "User:ANONYMOUS";
    const ALL: i8 = 2;
    const DENY: i8 = 2;
    const IDEMPOTENT_WRITE: i8 = 12;
    site.start(1, &[AUTHORIZER, "allow.everyone.if.no.acl.found=true"])?;
    let address = site.address.clone();
    // Without that right on the cluster, the broker has to find a topic that the user may write to.
    let on_cluster = |permission_type, operation| AclCreation {
        resource_type: CLUSTER,
        operation,
        permission_type,
        ..grant(USER.into(), "kafka-cluster".into())
    };
    let own_topic = grant(USER.into(), "written".into());
    create_acls(&address, vec![on_cluster(ALLOW, ALL), own_topic])?;
    create_acls(&address, vec![on_cluster(DENY, IDEMPOTENT_WRITE)])?;
    in_chunks(0..beside, |numbers| grant_to_teams(&address, numbers))?;
    let mut stream = wire::connect(&address)?;
    let request = InitProducerIdRequest {
        transactional_id: None,
        ..Default::default()
    };
    let mut ask = || {
        check(
            "the error of InitProducerId",
            wire::call(&mut stream, 2, &request)?.error_code,
            0,
        )
    };
    site.time(|_| (0..1_000).try_for_each(|_| eventually(&mut ask)))?;
    revoke_from_teams(&address, beside)
}

pub(super) fn add_quotas(site: &mut Site, beside: u32) -> Outcome<()> {
    site.start(1, &[])?;
    let address = site.address.clone();
    let alter = |numbers: Range<u32>, remove: bool| {
        let entries = numbers.map(|number| EntryData {
            entity: vec![EntityData {
                entity_type: "user".into(),
                entity_name: Some(format!("user-{number}").into()),
            }],
            ops: vec![OpData {
                key: "producer_byte_rate".into(),
                value: 1e6,
                remove,
            }],
        });
        let request = AlterClientQuotasRequest {
            entries: entries.collect(),
            validate_only: false,
        };
        let entries = wire::call(&mut wire::connect(&address)?, 1, &request)?.entries;
        (entries.iter()).try_for_each(|entry| check("the error of a quota", entry.error_code, 0))
    };
    add_beside(site, beside, |numbers| alter(numbers, false))?;
    in_chunks(0..beside + ADDED, |numbers| alter(numbers, true))
}
