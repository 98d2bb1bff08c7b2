//! CreateAcls, versions 1 to 3. Each entry has its own result.

use std::rc::Rc;

use millrace_cluster::{
    access::acl::{Acl, Operation, PatternType, Permission, ResourceType, canonical_host},
    controller::access,
    metadata::Image,
};
use millrace_net::kafka::messages::{
    CreateAclsRequest, CreateAclsResponse,
    create_acls::{AclCreation, AclCreationResult},
};

use crate::{
    kafka::{
        common::{
            acls::{check_authorizer, one},
            revocations,
        },
        errors::Failure,
        service::Service,
    },
    node::{controller::propose_each, services::NodePlatform},
};

/// Handles a request.
pub(crate) async fn handle(service: &Rc<Service<impl NodePlatform>>, request: CreateAclsRequest) -> CreateAclsResponse {
    let is_on = check_authorizer(service);
    let read = |asked: &AclCreation| is_on.clone().and_then(|()| read(asked));
    let asked: Vec<Result<Acl, Failure>> = request.creations.iter().map(read).collect();
    // The first entry about an open resource closes it to everybody else.
    let closes = service.clients.authorizer.allows_without_acl;
    let create = move |_: &_, image: &Image, acl: &Result<Acl, Failure>| {
        let acl = acl.as_ref().map_err(Failure::clone)?;
        Ok::<_, Failure>((
            access::create_acl(image, acl)?,
            closes || acl.permission == Permission::Deny,
        ))
    };
    let created = propose_each(&service.node, asked, false, create).await;
    let revokes = created.iter().flatten().any(|revokes| *revokes);
    let message = revocations::message(service, revokes).await;
    let results = created.into_iter().map(|created| match created {
        Ok(_) => AclCreationResult {
            error_message: message.clone(),
            ..Default::default()
        },
        Err(failure) => AclCreationResult {
            error_code: failure.code(),
            error_message: failure.text(),
        },
    });
    CreateAclsResponse {
        results: results.collect(),
        ..Default::default()
    }
}

fn read(asked: &AclCreation) -> Result<Acl, Failure> {
    Ok(Acl {
        resource: one("resource type", asked.resource_type, ResourceType::from_code)?,
        pattern: one("pattern type", asked.resource_pattern_type, PatternType::from_code)?,
        name: asked.resource_name.to_string(),
        principal: asked.principal.to_string(),
        host: canonical_host(&asked.host),
        operation: one("operation", asked.operation, Operation::from_code)?,
        permission: one("permission type", asked.permission_type, Permission::from_code)?,
    })
}
