//! `/console/users` and `/console/acls`. Every node has both in its metadata. As in Kafka's protocol,
//! they need the right to describe the cluster.

use std::{collections::BTreeMap, rc::Rc};

use millrace_cluster::access::acl::{ANYONE, Acl, CLUSTER, Operation, ResourceType};
use serde::Serialize;

use super::{
    context::Console,
    http::{
        list::{Key, List, Page},
        query::Query,
        reply::{Reply, RequestFailure, json},
    },
    viewer::Viewer,
};

const ACL_COLUMNS: &[&str] = &[
    "principal",
    "resource_type",
    "resource_name",
    "operation",
    "permission",
    "host",
];

/// A user with a password. Salts and keys are never shown.
#[derive(Serialize)]
struct User<'a> {
    name: &'a str,
    is_super_user: bool,
    mechanisms: Vec<Mechanism>,
}

#[derive(Serialize)]
struct Mechanism {
    name: &'static str,
    iterations: u32,
}

#[derive(Serialize)]
struct Acls<'a> {
    /// False without an authorizer: everybody may do everything, and no entry is shown.
    is_enforced: bool,
    #[serde(flatten)]
    page: Page<AclRow<'a>>,
}

#[derive(Serialize)]
struct AclRow<'a> {
    principal: &'a str,
    host: &'a str,
    resource_type: &'static str,
    pattern_type: &'static str,
    resource_name: &'a str,
    operation: &'static str,
    permission: &'static str,
}

/// Reads the query, and checks the viewer's rights.
fn admit(viewer: &Viewer, mut query: Query, columns: &[&'static str]) -> Result<List, RequestFailure> {
    let list = List::read(&mut query, columns)?;
    query.finish()?;
    viewer.require_login()?;
    viewer.require(Operation::Describe, ResourceType::Cluster, CLUSTER)?;
    Ok(list)
}

pub(super) fn users(console: &Rc<Console>, viewer: &Viewer, query: Query) -> Reply {
    let list = admit(viewer, query, &["name"])?;
    let mut users = BTreeMap::<&str, Vec<Mechanism>>::new();
    for (name, mechanism, credential) in viewer.view.image.credentials() {
        users.entry(name).or_default().push(Mechanism {
            name: mechanism.name(),
            iterations: credential.iterations,
        });
    }
    let super_users = &console.monitor.clients.authorizer.super_users;
    let page = list.page(
        users.into_iter().collect(),
        |(name, _)| list.matches(name),
        |(name, _), _| Key::Text(name),
    );
    json(&page.map(|(name, mechanisms)| User {
        name,
        is_super_user: super_users.contains(&format!("User:{name}")),
        mechanisms,
    }))
}

pub(super) fn acls(console: &Rc<Console>, viewer: &Viewer, mut query: Query) -> Reply {
    let principal = query.text("user").map(|user| format!("User:{user}"));
    let list = admit(viewer, query, ACL_COLUMNS)?;
    let is_enforced = console.monitor.clients.authorizer.is_on;
    let acls = viewer.view.image.acls().iter().filter(|_| is_enforced);
    let keep = |acl: &&Acl| {
        [&acl.principal, &acl.name, &acl.host]
            .iter()
            .any(|text| list.matches(text))
    };
    let applies = |acl: &&Acl| {
        (principal.as_ref()).is_none_or(|principal| acl.principal == *principal || acl.principal == ANYONE)
    };
    let mut acls: Vec<&Acl> = acls.filter(applies).collect();
    acls.sort_by_key(|acl| &acl.principal);
    let page = list.page(acls, keep, acl_key).map(|acl| AclRow {
        principal: &acl.principal,
        host: &acl.host,
        resource_type: acl.resource.name(),
        pattern_type: acl.pattern.name(),
        resource_name: &acl.name,
        operation: acl.operation.name(),
        permission: acl.permission.name(),
    });
    json(&Acls { is_enforced, page })
}

fn acl_key<'a>(acl: &'a &Acl, column: &'static str) -> Key<'a> {
    Key::Text(match column {
        "resource_type" => acl.resource.name(),
        "resource_name" => &acl.name,
        "operation" => acl.operation.name(),
        "permission" => acl.permission.name(),
        "host" => &acl.host,
        _ => &acl.principal,
    })
}
