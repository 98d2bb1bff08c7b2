//! Access rules of the config APIs.
//!
//! Brokers write dead letters without a principal. So a client that configures dead letters needs
//! the permissions for those reads and writes, which Kafka does not require.

use std::cell::OnceCell;

use bytestring::ByteString;
use millrace_cluster::access::acl::{Operation, ResourceType};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        AlterConfigsRequest, AlterConfigsResponse, DescribeConfigsRequest, DescribeConfigsResponse,
        IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, alter_configs,
        describe_configs::DescribeConfigsResult,
        incremental_alter_configs::{self, AlterConfigsResource, AlterableConfig},
    },
};
use millrace_settings::{DEAD_LETTER_COPY, DEAD_LETTER_TOPIC};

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
    Err((denied, message(denied)))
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

/// Authorizes the changes of one request.
struct Changes<'a> {
    ask: &'a Ask,
    /// Cached, because computing it scans every topic and ACL.
    reads_all_topics: OnceCell<bool>,
}

impl<'a> Changes<'a> {
    fn new(ask: &'a Ask) -> Self {
        let reads_all_topics = OnceCell::new();
        Self { ask, reads_all_topics }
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
        let [(topic, is_new_topic), (copy, is_new_copy)] = [DEAD_LETTER_TOPIC, DEAD_LETTER_COPY].map(|setting| {
            let old = own.and_then(|own| own.get(setting)).map_or("", String::as_str);
            let value = new(setting).map_or(old, str::trim);
            (value, value != old)
        });
        let denied = |text: &'static str| Err((TOPIC_DENIED, Some(ByteString::from_static(text))));
        let may_write = || {
            ask.topic(Operation::Write, topic)
                && (view.image.topic(topic).is_some() || ask.topic_or_cluster(Operation::Create, topic))
        };
        if is_new_topic && !topic.is_empty() && !may_write() {
            return denied("Naming a dead-letter topic needs Write on it, and Create if it does not exist.");
        }
        // Checked even if no dead-letter topic is set, because another request may be setting one.
        let starts_copying = copy.eq_ignore_ascii_case("true") && (is_new_copy || is_new_topic && !topic.is_empty());
        if starts_copying && !(ask.topic(Operation::Read, "*") && self.reads_all_topics()) {
            return denied("Copying records to a dead-letter topic needs Read on all topics.");
        }
        Ok(())
    }

    fn reads_all_topics(&self) -> bool {
        let reads = |name: &str| self.ask.may_without_audit(Operation::Read, ResourceType::Topic, name);
        let view = self.ask.shard.view();
        // An ACL may name topics that do not exist yet.
        let of_acls = view
            .image
            .acls()
            .iter()
            .filter(|acl| acl.resource == ResourceType::Topic);
        let mut names = (view.image.topics().map(|topic| &topic.name)).chain(of_acls.map(|acl| &acl.name));
        *(self.reads_all_topics).get_or_init(|| reads("*") && names.all(|name| reads(name)))
    }

    /// If a request changes only one of the two dead-letter settings, adds the other with the value
    /// that was authorized. Otherwise a concurrent request could change that one first, and the
    /// pair would copy records that this client may not read.
    fn complete(&self, resource: &mut AlterConfigsResource) {
        let names = |setting: &&str| resource.configs.iter().any(|config| config.name == **setting);
        let missing: Vec<&str> = [DEAD_LETTER_TOPIC, DEAD_LETTER_COPY]
            .into_iter()
            .filter(|s| !names(s))
            .collect();
        let is_judged = resource.resource_type == GROUP && self.ask.shard.authorizer().is_on;
        if let [other] = missing[..]
            && is_judged
            && !self.reads_all_topics()
        {
            let view = self.ask.shard.view();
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
