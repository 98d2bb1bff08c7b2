//! Rows of ACLs and quotas.

use std::ops::Range;

use millrace_client::requests::wire;
use millrace_net::kafka::messages::{
    AlterClientQuotasRequest, CreateAclsRequest, DeleteAclsRequest,
    alter_client_quotas::{EntityData, EntryData, OpData},
    create_acls::AclCreation,
    delete_acls::DeleteAclsFilter,
};

use super::{requests::check, site::Site};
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

pub(super) fn add_acls(site: &mut Site, beside: u32) -> Outcome<()> {
    // Kafka's numbers for a whole name, and for allowing reads.
    const LITERAL: i8 = 3;
    const READ: i8 = 3;
    const ALLOW: i8 = 3;
    let settings = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:ANONYMOUS",
    ];
    site.start(1, &settings)?;
    let address = site.address.clone();
    let principal = |number: u32| format!("User:team-{}", number / AT_ONCE);
    add_beside(site, beside, |numbers| {
        let creations = numbers.map(|number| AclCreation {
            resource_type: TOPIC,
            resource_name: format!("topic-{number}").into(),
            resource_pattern_type: LITERAL,
            principal: principal(number).into(),
            host: "*".into(),
            operation: READ,
            permission_type: ALLOW,
        });
        let creations = creations.collect();
        let results = wire::call(&mut wire::connect(&address)?, 2, &CreateAclsRequest { creations })?.results;
        (results.iter()).try_for_each(|result| check("the error of CreateAcls", result.error_code, 0))
    })?;
    in_chunks(0..beside + ADDED, |numbers| {
        let filters = vec![DeleteAclsFilter {
            resource_type_filter: TOPIC,
            resource_name_filter: None,
            pattern_type_filter: LITERAL,
            principal_filter: Some(principal(numbers.start).into()),
            host_filter: None,
            operation: READ,
            permission_type: ALLOW,
        }];
        let results = wire::call(&mut wire::connect(&address)?, 2, &DeleteAclsRequest { filters })?.filter_results;
        let deleted = results.iter().map(|result| result.matching_acls.len()).sum();
        check("deleted ACLs", deleted, numbers.len())
    })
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
