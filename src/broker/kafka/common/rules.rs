//! The command `rules`: sets, deletes and lists the rules for prefixes of topic names.

use std::{collections::BTreeSet, rc::Rc, sync::Arc};

use millrace_cluster::{
    access::acl::ResourceType,
    controller::rules::{self, Limit, TopicDefaults},
    group::modern::MayDescribe,
    metadata::{
        Image,
        rules::{Rule, RuledPrefix},
    },
};
use millrace_engine::host::Host;
use serde::{Deserialize, Serialize};

use crate::{
    commands::{Arguments, CommandError},
    error::BrokerError,
    node::{
        Node, controller,
        rules::{BrokerDefaults, explain},
        services::NodePlatform,
    },
};

/// Topics that a report names for each rule.
const NAMED_MAX: usize = 10;

/// Each returns a list of [`RuleReport`]. A prefix is empty for all topics.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Reports the rules that the client may see.
    List,
    /// Reports the new rule.
    Set {
        prefix: String,
        limits: Rule,
        lifted: Vec<Limit>,
    },
    /// Reports none.
    Delete { prefix: String },
}

impl Arguments for Command {
    const NAME: &'static str = "rules";
}

/// A rule, and what its topics use.
#[derive(Debug, Serialize, Deserialize)]
pub struct RuleReport {
    pub prefix: String,
    #[serde(flatten)]
    pub rule: Rule,
    pub topics: usize,
    pub partitions: usize,
    /// What the topics with a bounded size may keep.
    pub bytes: u64,
    /// The number of topics without such a bound.
    pub unbounded_topics: usize,
    /// The number of topics that break a limit by themselves.
    pub breaking_topics: usize,
    /// The first of those that the client may describe.
    pub breaches: Vec<TopicBreaches>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct TopicBreaches {
    pub topic: String,
    /// Each with its remedy.
    pub reasons: Vec<String>,
}

/// What the client of a command may see.
pub(crate) struct Viewer {
    pub(crate) sees_all_rules: bool,
    pub(crate) may_describe: MayDescribe,
}

impl Viewer {
    /// The rules over any topic that the client may describe, also one that does not exist yet.
    fn rules<'a>(&self, image: &'a Image) -> Vec<&'a RuledPrefix> {
        let all = image.rules();
        if self.sees_all_rules {
            return all.iter().collect();
        }
        let of_topics = image.acls().iter().filter(|acl| acl.resource == ResourceType::Topic);
        let names = (all.iter().map(|ruled| &*ruled.prefix))
            .chain(of_topics.map(|acl| acl.name.as_str()))
            .chain(image.topics().map(|topic| topic.name.as_str()));
        let mut seen = BTreeSet::new();
        for name in names {
            let prefixes = || all.over(name).map(|ruled| &*ruled.prefix);
            if prefixes().any(|prefix| !seen.contains(prefix)) && (self.may_describe)(image, name) {
                seen.extend(prefixes());
            }
        }
        seen.into_iter().filter_map(|prefix| all.get(prefix)).collect()
    }

    fn report(&self, image: &Image, ruled: &RuledPrefix, defaults: &BrokerDefaults) -> RuleReport {
        let of_size = defaults.of_size();
        let mut report = RuleReport {
            prefix: ruled.prefix.to_string(),
            rule: ruled.rule,
            topics: 0,
            partitions: ruled.usage.partitions(),
            bytes: ruled.usage.bytes(of_size).try_into().unwrap_or(u64::MAX),
            unbounded_topics: 0,
            breaking_topics: 0,
            breaches: Vec::new(),
        };
        for topic in image.ruled_topics(&ruled.prefix) {
            let breaches = Vec::from_iter(rules::breaches(image, topic, ruled.rule, defaults));
            report.topics += 1;
            report.unbounded_topics += usize::from(image.partition_bytes(&topic.name, of_size).is_none());
            report.breaking_topics += usize::from(!breaches.is_empty());
            if !breaches.is_empty() && report.breaches.len() < NAMED_MAX && (self.may_describe)(image, &topic.name) {
                report.breaches.push(TopicBreaches {
                    topic: topic.name.clone(),
                    reasons: breaches.into_iter().map(explain).collect(),
                });
            }
        }
        report
    }
}

impl Command {
    pub(crate) async fn run<P: NodePlatform>(
        self,
        node: &Rc<Node<P>>,
        viewer: Viewer,
    ) -> Result<Vec<RuleReport>, CommandError> {
        let only = match self {
            Self::List => None,
            Self::Set { prefix, limits, lifted } => {
                let only = prefix.clone();
                let set = move |_: &Node<P>, image: &Image| Ok(vec![rules::set(image, &prefix, limits, &lifted)?]);
                controller::propose::<P, BrokerError>(node, false, set).await?;
                Some(only)
            }
            Self::Delete { prefix } => {
                let delete = move |_: &Node<P>, image: &Image| Ok(vec![rules::delete(image, &prefix)?]);
                controller::propose::<P, BrokerError>(node, false, delete).await?;
                return Ok(Vec::new());
            }
        };
        let view = node.context.view();
        let shared = Arc::clone(&node.context.shared);
        // A report visits all topics of its prefix.
        let report_all = move || {
            let image = &view.image;
            let defaults = BrokerDefaults::of(&shared, image);
            let shown = match only {
                Some(prefix) => Vec::from_iter(image.rules().get(&prefix)),
                None => viewer.rules(image),
            };
            Vec::from_iter(shown.into_iter().map(|ruled| viewer.report(image, ruled, &defaults)))
        };
        Ok(node.context.host.spawn_blocking(report_all).await)
    }
}
