//! DeleteAcls, versions 1 to 3: removes the entries that each filter selects.

use std::rc::Rc;

use bytestring::ByteString;
use millrace_cluster::{
    access::acl::{Acl, AclFilter},
    controller::access,
    metadata::Image,
};
use millrace_net::kafka::messages::{
    DeleteAclsRequest, DeleteAclsResponse,
    delete_acls::{DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl},
};

use crate::{
    kafka::{
        common::{
            acls::{Given, check_authorizer},
            revocations,
        },
        errors::Failure,
        service::Service,
    },
    node::{controller::propose_each, services::NodePlatform},
};

/// Handles a request.
pub(crate) async fn handle(service: &Rc<Service<impl NodePlatform>>, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let is_on = check_authorizer(service);
    let read = |asked: &DeleteAclsFilter| is_on.clone().and_then(|()| read(asked));
    let asked: Vec<Result<AclFilter, Failure>> = request.filters.iter().map(read).collect();
    let delete = |_: &_, image: &Image, filter: &Result<AclFilter, Failure>| {
        let filter = filter.as_ref().map_err(Failure::clone)?;
        Ok::<_, Failure>(access::delete_acls(image, filter))
    };
    let deleted = propose_each(&service.node, asked, false, delete).await;
    let revokes = deleted.iter().flatten().any(|acls| !acls.is_empty());
    let message = revocations::message(service, revokes).await;
    let results = deleted.into_iter().map(|deleted| match deleted {
        Ok(acls) => DeleteAclsFilterResult {
            error_message: message.clone(),
            matching_acls: acls.iter().map(told).collect(),
            ..Default::default()
        },
        Err(failure) => DeleteAclsFilterResult {
            error_code: failure.code(),
            error_message: failure.text(),
            ..Default::default()
        },
    });
    DeleteAclsResponse {
        filter_results: results.collect(),
        ..Default::default()
    }
}

fn read(asked: &DeleteAclsFilter) -> Result<AclFilter, Failure> {
    Given {
        resource: asked.resource_type_filter,
        name: asked.resource_name_filter.as_ref(),
        pattern: asked.pattern_type_filter,
        principal: asked.principal_filter.as_ref(),
        host: asked.host_filter.as_ref(),
        operation: asked.operation,
        permission: asked.permission_type,
    }
    .read()
}

fn told(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_message: None,
        resource_type: acl.resource.code(),
        resource_name: ByteString::from(acl.name.as_str()),
        pattern_type: acl.pattern.code(),
        principal: ByteString::from(acl.principal.as_str()),
        host: ByteString::from(acl.host.as_str()),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
        ..Default::default()
    }
}
