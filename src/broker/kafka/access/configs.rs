//! Access rules of the config APIs.
//!
//! Brokers write dead letters without a principal. So a client that configures dead letters needs
//! the permissions for those reads and writes, which Kafka does not require.

use std::{cell::OnceCell, collections::BTreeSet};

use bytestring::ByteString;
use millrace_cluster::access::{
    acl::{Operation, PatternType, ResourceType},
    letter_topics::CopiedTopics,
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        AlterConfigsRequest, AlterConfigsResponse, DescribeConfigsRequest, DescribeConfigsResponse,
        IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, alter_configs,
        describe_configs::DescribeConfigsResult,
        incremental_alter_configs::{self, AlterConfigsResource, AlterableConfig},
    },
};
use millrace_settings::{DEAD_LETTER_COPY, DEAD_LETTER_SOURCES, DEAD_LETTER_TOPIC};

use super::{Ask, CLUSTER_DENIED, GROUP_DENIED, Guard, Restricted, TOPIC_DENIED, message};
use crate::kafka::common::configs::{BROKER, BROKER_LOGGER, GROUP, TOPIC};

/// Operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// An error code with its message.
type Denial = (ResponseError, Option<ByteString>);

/// Checks that the client may perform `wanted` on the settings of a resource. Unknown resource
/// types are left to the handler.
fn check(ask: &Ask, wanted: Operation, kind: i8, name: &str) -> Result<(), Denial> {
    let denied = match kind {
        TOPIC if !ask.topic(wanted, name) => TOPIC_DENIED,
        GROUP if !ask.group(wanted, name) => GROUP_DENIED,
        BROKER | BROKER_LOGGER if !ask.cluster(wanted) => CLUSTER_DENIED,
        _ => return Ok(()),
    };
    Err((denied, message(denied, wanted)))
}

/// Takes out the resources that fail the check.
fn take_failing<T>(resources: &mut Vec<T>, check: impl Fn(&T) -> Result<(), Denial>) -> Vec<(T, Denial)> {
    let mut denied = Vec::new();
    for resource in std::mem::take(resources) {
        match check(&resource) {
            Ok(()) => resources.push(resource),
            Err(denial) => denied.push((resource, denial)),
        }
    }
    denied
}

/// The settings of a group that are authorized together.
const OF_DEAD_LETTERS: [&str; 3] = [DEAD_LETTER_TOPIC, DEAD_LETTER_COPY, DEAD_LETTER_SOURCES];

/// Authorizes the changes of one request.
struct Changes<'a> {
    ask: &'a Ask,
    /// Cached, because computing it scans every ACL.
    unreadable: OnceCell<BTreeSet<String>>,
}

impl<'a> Changes<'a> {
    fn new(ask: &'a Ask) -> Self {
        let unreadable = OnceCell::new();
        Self { ask, unreadable }
    }

    /// Authorizes a change of one resource. `new` returns a setting's new value, which is empty if
    /// the setting is removed.
    fn check<'v>(&self, kind: i8, name: &str, new: impl Fn(&str) -> Option<&'v str>) -> Result<(), Denial> {
        let ask = self.ask;
        check(ask, Operation::AlterConfigs, kind, name)?;
        if kind != GROUP || !ask.shard.authorizer().is_on {
            return Ok(());
        }
        let view = ask.shard.view();
        let own = view.image.group_configs(name);
        let [(topic, is_new_topic), (copy, is_new_copy), (sources, are_new_sources)] = OF_DEAD_LETTERS.map(|setting| {
            let old = own.and_then(|own| own.get(setting)).map_or("", String::as_str);
            let value = new(setting).map_or(old, str::trim);
            (value, value != old)
        });
        let denied = |text: &'static str| Err((TOPIC_DENIED, Some(ByteString::from_static(text))));
        let may_write = || {
            ask.topic(Operation::Write, topic)
                && (view.image.topic(topic).is_some() || ask.topic_or_cluster(Operation::Create, topic))
        };
        let names_topic = is_new_topic && !topic.is_empty();
        if names_topic && !may_write() {
            return denied("Naming a dead-letter topic needs Write on it, and Create if it does not exist.");
        }
        // Checked even if no dead-letter topic is set, because another request may be setting one.
        let starts_copying = copy.eq_ignore_ascii_case("true") && (is_new_copy || names_topic);
        if starts_copying && !(ask.topic(Operation::Read, "*") && self.reads_all_with("")) {
            return denied(
                "Copying the records of any topic to a dead-letter topic needs Read on all topics. Instead, list those \
                 that you may read in errors.deadletterqueue.copy.topics, such as team.*",
            );
        }
        if (are_new_sources || names_topic) && !CopiedTopics::all_in(sources).all(|topics| self.reads(topics)) {
            return denied(
                "Copying records to a dead-letter topic needs Read on all that errors.deadletterqueue.copy.topics \
                 lists. For a prefix, that includes the topics that do not exist yet.",
            );
        }
        Ok(())
    }

    fn reads(&self, topics: CopiedTopics<'_>) -> bool {
        match topics {
            CopiedTopics::Named(name) => self.may_read(name),
            CopiedTopics::Prefixed(prefix) => self.reads_all_with(prefix),
        }
    }

    fn may_read(&self, name: &str) -> bool {
        self.ask.may_without_audit(Operation::Read, ResourceType::Topic, name)
    }

    /// Whether the client may read every topic that has or will have this prefix. The right to a name can differ from
    /// that to the rest of its prefix only where an ACL names it, or a longer prefix of it.
    fn reads_all_with(&self, prefix: &str) -> bool {
        // No literal ACL is meant for such a name, so only prefixes and wildcards decide on it.
        let any_with = |prefix: &str| format!("{prefix}\0");
        let unreadable = self.unreadable.get_or_init(|| {
            let view = self.ask.shard.view();
            let of_topics = view
                .image
                .acls()
                .iter()
                .filter(|acl| acl.resource == ResourceType::Topic);
            let names = of_topics.map(|acl| match acl.pattern {
                PatternType::Literal => acl.name.clone(),
                PatternType::Prefixed => any_with(&acl.name),
            });
            let mut names = BTreeSet::from_iter(names);
            names.retain(|name| !self.may_read(name));
            names
        });
        let next_unreadable = unreadable.range(prefix.to_owned()..).next();
        self.may_read(&any_with(prefix)) && !next_unreadable.is_some_and(|name| name.starts_with(prefix))
    }

    /// If a request changes only some of the dead-letter settings, adds the others with the values
    /// that were authorized. Otherwise a concurrent request could change those first, and together
    /// they would copy records that this client may not read.
    fn complete(&self, resource: &mut AlterConfigsResource) {
        let names = |setting: &&str| resource.configs.iter().any(|config| config.name == **setting);
        let missing = Vec::from_iter(OF_DEAD_LETTERS.into_iter().filter(|setting| !names(setting)));
        let is_judged = resource.resource_type == GROUP && self.ask.shard.authorizer().is_on;
        if !is_judged || missing.len() == OF_DEAD_LETTERS.len() || self.reads_all_with("") {
            return;
        }
        let view = self.ask.shard.view();
        for other in missing {
            let value = (view.image.group_configs(&resource.resource_name)).and_then(|own| own.get(other));
            resource.configs.push(AlterableConfig {
                name: other.into(),
                config_operation: if value.is_some() { SET } else { DELETE },
                value: value.map(|value| value.as_str().into()),
            });
        }
    }
}

impl Restricted for DescribeConfigsRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<DescribeConfigsResponse> {
        let denied = take_failing(&mut self.resources, |r| {
            check(ask, Operation::DescribeConfigs, r.resource_type, &r.resource_name)
        });
        Guard::without(denied, |response: &mut DescribeConfigsResponse, (resource, denial)| {
            response.results.push(DescribeConfigsResult {
                error_code: denial.0.code(),
                error_message: denial.1,
                resource_type: resource.resource_type,
                resource_name: resource.resource_name,
                ..Default::default()
            });
        })
    }
}

impl Restricted for AlterConfigsRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<AlterConfigsResponse> {
        let changes = Changes::new(ask);
        let denied = take_failing(&mut self.resources, |r| {
            changes.check(r.resource_type, &r.resource_name, |name| {
                let named = r.configs.iter().find(|config| config.name == name);
                Some(named.and_then(|config| config.value.as_deref()).unwrap_or_default())
            })
        });
        Guard::without(denied, |response: &mut AlterConfigsResponse, (resource, denial)| {
            response.responses.push(alter_configs::AlterConfigsResourceResponse {
                error_code: denial.0.code(),
                error_message: denial.1,
                resource_type: resource.resource_type,
                resource_name: resource.resource_name,
            });
        })
    }
}

impl Restricted for IncrementalAlterConfigsRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<IncrementalAlterConfigsResponse> {
        let changes = Changes::new(ask);
        let denied = take_failing(&mut self.resources, |r| {
            changes.check(r.resource_type, &r.resource_name, |name| {
                let config = r.configs.iter().find(|config| config.name == name)?;
                let value = config.value.as_deref().filter(|_| config.config_operation != DELETE);
                Some(value.unwrap_or_default())
            })
        });
        self.resources
            .iter_mut()
            .for_each(|resource| changes.complete(resource));
        Guard::without(
            denied,
            |response: &mut IncrementalAlterConfigsResponse, (resource, denial)| {
                (response.responses).push(incremental_alter_configs::AlterConfigsResourceResponse {
                    error_code: denial.0.code(),
                    error_message: denial.1,
                    resource_type: resource.resource_type,
                    resource_name: resource.resource_name,
                });
            },
        )
    }
}
