//! `millrace acl`: what users may do.

use bytestring::ByteString;
use clap::Subcommand;
use millrace_broker::kafka::common::revocations::UNAPPLIED;
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, tell};
use millrace_cluster::access::acl::{ANY, CLUSTER, Operation, PatternType, Permission, ResourceType};
use millrace_net::kafka::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest,
    create_acls::AclCreation,
    delete_acls::{DeleteAclsFilter, DeleteAclsMatchingAcl},
};
use serde::Serialize;

use super::{
    At,
    arguments::{client_address, name_or_prefix, user_name},
    names::{warn_of_id, warn_of_user},
};
use crate::output::{Output, show, table};

/// `millrace acl …`
#[derive(Subcommand)]
pub enum Acl {
    /// Allows or denies a user something.
    #[command(
        after_help = "Example: millrace acl add --user alice --topic 'orders-*' --group billing --operation read"
    )]
    Add {
        /// What it is about.
        #[command(flatten)]
        about: About,
        /// What the user may do: all, read, write, create, delete, alter, describe, cluster-action,
        /// describe-configs, alter-configs, idempotent-write.
        #[arg(long, value_delimiter = ',', required = true, value_parser = operation)]
        operation: Vec<Operation>,
        /// Deny it instead. That counts more than any permission.
        #[arg(long)]
        deny: bool,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Lists the entries, all or some of them.
    List {
        /// Only entries about this.
        #[command(flatten)]
        about: About,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Deletes entries.
    Delete {
        /// Entries about this.
        #[command(flatten)]
        about: About,
        /// Only entries with these operations.
        #[arg(long, value_delimiter = ',', value_parser = operation)]
        operation: Vec<Operation>,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
}

/// Whom and what an entry is about.
#[derive(clap::Args)]
pub struct About {
    /// Name of the user, or * for everybody.
    #[arg(long, value_name = "NAME", value_parser = user_name)]
    user: Option<String>,
    /// Address that the user's client has.
    #[arg(long, value_name = "ADDRESS", value_parser = client_address)]
    host: Option<String>,
    /// Name of a topic, the beginning of names with a * at its end, or * for all. Can be given more
    /// than once.
    #[arg(long, value_name = "NAME", value_parser = name_or_prefix)]
    topic: Vec<String>,
    /// Id of a consumer group, or a beginning of ids as for topics.
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// A transactional id, or a beginning of ids as for topics. Its producer needs the operation write.
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// The cluster itself.
    #[arg(long)]
    cluster: bool,
}

fn operation(text: &str) -> Result<Operation, String> {
    let name = text.trim().to_ascii_uppercase().replace('-', "_");
    let known = Operation::ALL.iter().copied().find(|o| o.name() == name);
    known.ok_or_else(|| format!("there is no operation {text:?}"))
}

impl About {
    fn resources(&self) -> Vec<(ResourceType, PatternType, String)> {
        let named = |kind, names: &[String]| {
            let one = move |name: &String| match name.strip_suffix('*').filter(|p| !p.is_empty()) {
                Some(prefix) => (kind, PatternType::Prefixed, prefix.to_owned()),
                None => (kind, PatternType::Literal, name.clone()),
            };
            names.iter().map(one).collect::<Vec<_>>()
        };
        let mut all = named(ResourceType::Topic, &self.topic);
        all.extend(named(ResourceType::Group, &self.group));
        all.extend(named(ResourceType::TransactionalId, &self.transactional_id));
        all.extend(
            self.cluster
                .then(|| (ResourceType::Cluster, PatternType::Literal, CLUSTER.to_owned())),
        );
        all
    }

    fn principal(&self) -> Option<ByteString> {
        self.user.as_ref().map(|user| ByteString::from(format!("User:{user}")))
    }
}

/// An entry as the commands show it.
#[derive(Serialize)]
struct ShownAcl {
    principal: String,
    host: String,
    permission: &'static str,
    operation: &'static str,
    resource: &'static str,
    name: String,
}

impl ShownAcl {
    fn new(resource: (i8, &str, i8), principal: &str, host: &str, operation: i8, permission: i8) -> Self {
        let (kind, name, pattern) = resource;
        let is_prefix = pattern == PatternType::Prefixed.code();
        Self {
            principal: principal.to_owned(),
            host: host.to_owned(),
            permission: Permission::from_code(permission).map_or("?", Permission::name),
            operation: Operation::from_code(operation).map_or("?", Operation::name),
            resource: ResourceType::from_code(kind).map_or("?", ResourceType::name),
            name: if is_prefix { format!("{name}*") } else { name.to_owned() },
        }
    }
}

fn entries(list: &[ShownAcl]) -> String {
    let rows = list.iter().map(|e| {
        [
            e.principal.clone(),
            e.host.clone(),
            e.permission.to_ascii_lowercase(),
            e.operation.to_ascii_lowercase().replace('_', "-"),
            e.resource.to_ascii_lowercase(),
            e.name.clone(),
        ]
    });
    let head = ["user", "host", "", "operation", "resource", "name"];
    table(head, &rows.collect::<Vec<_>>())
}

impl Acl {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self) -> Result<String, ClientError> {
        match self {
            Self::Add {
                about,
                operation,
                deny,
                output,
                at,
            } => Ok(show(output, &add(&about, &operation, deny, &at)?, |all| entries(all))),
            Self::List { about, output, at } => {
                let list = list(&about, &at)?;
                Ok(show(output, &list, |all| entries(all)))
            }
            Self::Delete {
                about,
                operation,
                output,
                at,
            } => {
                let deleted = delete(&about, &operation, &at)?;
                Ok(show(output, &deleted, |all| format!("deleted:\n{}", entries(all))))
            }
        }
    }
}

fn add(about: &About, operations: &[Operation], deny: bool, at: &At) -> Result<Vec<ShownAcl>, ClientError> {
    let resources = about.resources();
    let Some(principal) = about.principal() else {
        return Err(ClientError::Refused(
            "name the user with --user, or everybody with --user '*'".into(),
        ));
    };
    if resources.is_empty() {
        return Err(ClientError::Refused(
            "name what it is about with --topic, --group, --transactional-id or --cluster".into(),
        ));
    }
    about.topic.iter().try_for_each(|topic| check_topic(topic))?;
    let permission = if deny { Permission::Deny } else { Permission::Allow };
    let host = about.host.as_deref().unwrap_or(ANY);
    let creation = |(kind, pattern, name): &(ResourceType, PatternType, String), operation: &Operation| AclCreation {
        resource_type: kind.code(),
        resource_name: ByteString::from(name.as_str()),
        resource_pattern_type: pattern.code(),
        principal: principal.clone(),
        host: ByteString::from(host),
        operation: operation.code(),
        permission_type: permission.code(),
    };
    let creations = resources
        .iter()
        .flat_map(|r| operations.iter().map(move |o| creation(r, o)));
    let creations: Vec<AclCreation> = creations.collect();
    let request = CreateAclsRequest {
        creations: creations.clone(),
    };
    let answer = Cluster::connect(&at.target()?)?.any().call(3, &request)?;
    for result in &answer.results {
        ClientError::check(result.error_code, result.error_message.as_ref())?;
    }
    warn_of_slips(about, operations);
    check_applied(answer.results.iter().map(|result| &result.error_message))?;
    let made = creations.iter().map(|c| {
        let resource = (c.resource_type, c.resource_name.as_str(), c.resource_pattern_type);
        ShownAcl::new(resource, &c.principal, &c.host, c.operation, c.permission_type)
    });
    Ok(made.collect())
}

/// Fails if some node may still grant a right that a change has taken away. The messages of the change's successful
/// results then name that node.
pub(super) fn check_applied<'a>(messages: impl Iterator<Item = &'a Option<ByteString>>) -> Result<(), ClientError> {
    match messages.flatten().find(|message| message.starts_with(UNAPPLIED)) {
        Some(message) => Err(ClientError::Refused(message.to_string())),
        None => Ok(()),
    }
}

/// Refuses a name or prefix that no topic can have. Only `add` checks it, so that such an entry can
/// still be listed and deleted.
fn check_topic(topic: &str) -> Result<(), ClientError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    match topic.strip_suffix('*').unwrap_or(topic).chars().all(is_allowed) {
        true => Ok(()),
        false => Err(ClientError::Refused(format!(
            "--topic {topic:?} can match no topic, whose name has only ASCII letters, digits, '.', '_' and '-': give \
             --topic once for each topic or prefix"
        ))),
    }
}

/// Warns of new entries that probably match no request.
fn warn_of_slips(about: &About, operations: &[Operation]) {
    use Operation::{All, AlterConfigs, Delete, Describe, DescribeConfigs, Read, TwoPhaseCommit, Write};
    if let Some(user) = &about.user {
        warn_of_user(user);
    }
    for (kind, ids) in [("group", &about.group), ("transactional id", &about.transactional_id)] {
        for id in ids {
            warn_of_id(kind, id.strip_suffix('*').unwrap_or(id));
        }
    }
    // One command often names the operations of several resources, so one that applies is enough.
    let has_any_of = |applying: &[Operation]| operations.iter().any(|operation| applying.contains(operation));
    if !about.group.is_empty() && !has_any_of(&[All, Read, Delete, Describe, DescribeConfigs, AlterConfigs]) {
        tell("millrace: none of these operations applies to a group: its consumers need read");
    }
    if !about.transactional_id.is_empty() && !has_any_of(&[All, Write, Describe, TwoPhaseCommit]) {
        tell("millrace: none of these operations applies to a transactional id: its producer needs write");
    }
    if about.cluster && operations.iter().all(|operation| matches!(operation, Read | Write)) {
        tell("millrace: read and write on the cluster do not apply to its topics: --topic '*' names all topics");
    }
}

/// Kafka's number for "any".
const ANY_CODE: i8 = 1;

/// Filters for the resources, or one for all.
fn filters(about: &About) -> Vec<DeleteAclsFilter> {
    let filter = |kind: i8, pattern: i8, name: Option<String>| DeleteAclsFilter {
        resource_type_filter: kind,
        resource_name_filter: name.map(ByteString::from),
        pattern_type_filter: pattern,
        principal_filter: about.principal(),
        host_filter: about.host.as_deref().map(ByteString::from),
        operation: ANY_CODE,
        permission_type: ANY_CODE,
    };
    let resources = about.resources();
    if resources.is_empty() {
        return vec![filter(ANY_CODE, ANY_CODE, None)];
    }
    let one =
        |(kind, pattern, name): (ResourceType, PatternType, String)| filter(kind.code(), pattern.code(), Some(name));
    resources.into_iter().map(one).collect()
}

fn list(about: &About, at: &At) -> Result<Vec<ShownAcl>, ClientError> {
    let mut cluster = Cluster::connect(&at.target()?)?;
    let mut found = Vec::new();
    for filter in filters(about) {
        let request = DescribeAclsRequest {
            resource_type_filter: filter.resource_type_filter,
            resource_name_filter: filter.resource_name_filter,
            pattern_type_filter: filter.pattern_type_filter,
            principal_filter: filter.principal_filter,
            host_filter: filter.host_filter,
            operation: filter.operation,
            permission_type: filter.permission_type,
        };
        let answer = cluster.any().call(3, &request)?;
        ClientError::check(answer.error_code, answer.error_message.as_ref())?;
        for resource in &answer.resources {
            let of = (
                resource.resource_type,
                resource.resource_name.as_str(),
                resource.pattern_type,
            );
            let entry = |a: &_| entry_of(of, a);
            found.extend(resource.acls.iter().map(entry));
        }
    }
    Ok(found)
}

fn entry_of(resource: (i8, &str, i8), acl: &millrace_net::kafka::messages::describe_acls::AclDescription) -> ShownAcl {
    ShownAcl::new(resource, &acl.principal, &acl.host, acl.operation, acl.permission_type)
}

fn delete(about: &About, operations: &[Operation], at: &At) -> Result<Vec<ShownAcl>, ClientError> {
    let mut all = filters(about);
    if about.user.is_none() && about.host.is_none() && about.resources().is_empty() {
        let reason = "this would delete all ACLs: name a user, a topic, a group, a transactional id or the cluster";
        return Err(ClientError::Refused(reason.into()));
    }
    if !operations.is_empty() {
        let with = |filter: DeleteAclsFilter| {
            operations.iter().map(move |operation| DeleteAclsFilter {
                operation: operation.code(),
                ..filter.clone()
            })
        };
        all = all.into_iter().flat_map(with).collect();
    }
    let answer = Cluster::connect(&at.target()?)?
        .any()
        .call(3, &DeleteAclsRequest { filters: all })?;
    let mut deleted = Vec::new();
    for result in &answer.filter_results {
        ClientError::check(result.error_code, result.error_message.as_ref())?;
        let entry = |a: &DeleteAclsMatchingAcl| {
            let resource = (a.resource_type, a.resource_name.as_str(), a.pattern_type);
            ShownAcl::new(resource, &a.principal, &a.host, a.operation, a.permission_type)
        };
        deleted.extend(result.matching_acls.iter().map(entry));
    }
    check_applied(answer.filter_results.iter().map(|result| &result.error_message))?;
    match deleted.is_empty() {
        true => Err(ClientError::Refused(
            "there is no such ACL: `millrace acl list` shows all".into(),
        )),
        false => Ok(deleted),
    }
}
