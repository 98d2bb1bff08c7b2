//! DescribeAcls, versions 1 to 3.

use std::rc::Rc;

use bytestring::ByteString;
use millrace_cluster::access::acl::Acl;
use millrace_net::kafka::messages::{
    DescribeAclsRequest, DescribeAclsResponse,
    describe_acls::{AclDescription, DescribeAclsResource},
};

use crate::{
    kafka::{
        common::acls::{Given, check_authorizer},
        errors::Failure,
        service::Service,
    },
    node::services::NodePlatform,
};

/// Handles a request.
#[must_use]
pub(crate) fn handle(service: &Rc<Service<impl NodePlatform>>, request: &DescribeAclsRequest) -> DescribeAclsResponse {
    match found(service, request) {
        Ok(resources) => DescribeAclsResponse {
            resources,
            error_message: None,
            ..Default::default()
        },
        Err(failure) => DescribeAclsResponse {
            error_code: failure.code(),
            error_message: failure.text(),
            ..Default::default()
        },
    }
}

fn found(
    service: &Rc<Service<impl NodePlatform>>,
    request: &DescribeAclsRequest,
) -> Result<Vec<DescribeAclsResource>, Failure> {
    check_authorizer(service)?;
    let filter = Given {
        resource: request.resource_type_filter,
        name: request.resource_name_filter.as_ref(),
        pattern: request.pattern_type_filter,
        principal: request.principal_filter.as_ref(),
        host: request.host_filter.as_ref(),
        operation: request.operation,
        permission: request.permission_type,
    }
    .read()?;
    let view = service.context.view();
    let selected: Vec<&Acl> = view.image.acls().iter().filter(|a| filter.selects(a)).collect();
    let resources = selected.chunk_by(|a, b| (a.resource, a.pattern, &a.name) == (b.resource, b.pattern, &b.name));
    Ok(resources
        .map(|acls| DescribeAclsResource {
            resource_type: acls[0].resource.code(),
            resource_name: ByteString::from(acls[0].name.as_str()),
            pattern_type: acls[0].pattern.code(),
            acls: acls.iter().map(|acl| describe(acl)).collect(),
        })
        .collect())
}

fn describe(acl: &Acl) -> AclDescription {
    AclDescription {
        principal: ByteString::from(acl.principal.as_str()),
        host: ByteString::from(acl.host.as_str()),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
    }
}
