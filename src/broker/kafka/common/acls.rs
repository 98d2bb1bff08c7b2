//! ACLs in requests and responses, as numbers and texts.

use bytestring::ByteString;
use millrace_cluster::access::acl::{
    AclFilter, Operation, PatternFilter, PatternType, Permission, ResourceType, canonical_host,
};
use millrace_net::kafka::errors::ResponseError;

use crate::{
    kafka::{errors::Failure, service::Service},
    node::services::NodePlatform,
};

/// Kafka's number for "any" in filters.
const ANY: i8 = 1;
/// Kafka's number for [`PatternFilter::Match`].
const MATCH: i8 = 2;

/// Fails if access is not restricted, so that nobody believes in ACLs that have no effect.
///
/// # Errors
/// SECURITY_DISABLED.
pub(crate) fn check_authorizer(service: &Service<impl NodePlatform>) -> Result<(), Failure> {
    if service.clients.authorizer.is_on {
        return Ok(());
    }
    Err(Failure::new(
        ResponseError::SecurityDisabled,
        "No Authorizer is configured. Start the brokers with \
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    ))
}

fn unknown(what: &str, code: i8) -> Failure {
    Failure::new(ResponseError::InvalidRequest, format!("unknown {what} {code}"))
}

/// Reads a number that stands for one thing.
///
/// # Errors
/// INVALID_REQUEST.
pub(crate) fn one<T>(what: &str, code: i8, known: impl Fn(i8) -> Option<T>) -> Result<T, Failure> {
    known(code).ok_or_else(|| unknown(what, code))
}

fn any_or<T>(what: &str, code: i8, known: impl Fn(i8) -> Option<T>) -> Result<Option<T>, Failure> {
    match code {
        ANY => Ok(None),
        _ => one(what, code, known).map(Some),
    }
}

/// A filter as requests have it.
#[derive(Debug)]
pub(crate) struct Given<'a> {
    /// Type of the resource.
    pub resource: i8,
    /// Name of the resource.
    pub name: Option<&'a ByteString>,
    /// Type of the pattern.
    pub pattern: i8,
    /// Principal.
    pub principal: Option<&'a ByteString>,
    /// Host.
    pub host: Option<&'a ByteString>,
    /// Operation.
    pub operation: i8,
    /// Permission.
    pub permission: i8,
}

impl Given<'_> {
    /// Reads the numbers.
    ///
    /// # Errors
    /// INVALID_REQUEST.
    pub(crate) fn read(&self) -> Result<AclFilter, Failure> {
        let text = |t: Option<&ByteString>| t.map(ToString::to_string);
        Ok(AclFilter {
            resource: any_or("resource type", self.resource, ResourceType::from_code)?,
            pattern: match self.pattern {
                ANY => PatternFilter::Any,
                MATCH => PatternFilter::Match,
                code => PatternFilter::Is(one("pattern type", code, PatternType::from_code)?),
            },
            name: text(self.name),
            principal: text(self.principal),
            host: self.host.map(|host| canonical_host(host)),
            operation: any_or("operation", self.operation, Operation::from_code)?,
            permission: any_or("permission type", self.permission, Permission::from_code)?,
        })
    }
}
