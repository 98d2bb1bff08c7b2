//! `millrace cluster upgrade`, and what `cluster status` says about the feature level.

use std::fmt;

use bytestring::ByteString;
use millrace_broker::{
    kafka::common::{configs::TOPIC, features::LEVEL},
    shard::{levels, topics::is_internal},
};
use millrace_client::requests::{ClientError, Connection, Target};
use millrace_cluster::metadata::{COMPACTION_LEVEL, FEATURE_LEVELS};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        ApiVersionsRequest, DescribeConfigsRequest, UpdateFeaturesRequest, describe_configs::DescribeConfigsResource,
        metadata::MetadataResponseBroker, update_features::FeatureUpdateKey,
    },
};
use serde::Serialize;

use super::snapshot::{Snapshot, ask_each, ids};

/// Topics per DescribeConfigs request. A broker refuses requests whose response needs much memory.
const TOPICS_AT_ONCE: usize = 50;

/// The feature levels that one broker reports.
struct Known {
    /// The cluster's level.
    current: u16,
    /// The highest level that the broker's build supports.
    highest: u16,
}

/// `None` for a broker of Apache Kafka.
fn known(client: &mut Connection) -> Result<Option<Known>, ClientError> {
    let request = ApiVersionsRequest {
        client_software_name: ByteString::from_static("millrace"),
        client_software_version: ByteString::from_static(env!("CARGO_PKG_VERSION")),
        ..Default::default()
    };
    let response = client.call(3, &request)?;
    ClientError::check(response.error_code, None)?;
    let current = response.finalized_features.iter().find(|f| f.name == LEVEL);
    let supported = response.supported_features.iter().find(|f| f.name == LEVEL);
    let level = |level: i16| u16::try_from(level).unwrap_or(0);
    Ok(current.zip(supported).map(|(current, supported)| Known {
        current: level(current.max_version_level),
        highest: level(supported.max_version),
    }))
}

/// Whether the broker is one of Millrace, and not of Apache Kafka.
pub(super) fn is_millrace(client: &mut Connection) -> Result<bool, ClientError> {
    Ok(known(client)?.is_some())
}

/// The `compact` topics, without the internal ones.
fn compact_topics(client: &mut Connection, snapshot: &Snapshot) -> Result<Vec<String>, ClientError> {
    let names = snapshot.metadata.topics.iter().filter_map(|topic| topic.name.as_ref());
    let names: Vec<&ByteString> = names.filter(|name| !is_internal(name)).collect();
    let mut compact = Vec::new();
    for some in names.chunks(TOPICS_AT_ONCE) {
        let resources = some.iter().map(|name| DescribeConfigsResource {
            resource_type: TOPIC,
            resource_name: (*name).clone(),
            configuration_keys: Some(vec![ByteString::from_static("cleanup.policy")]),
        });
        let request = DescribeConfigsRequest {
            resources: resources.collect(),
            ..Default::default()
        };
        for result in client.call(4, &request)?.results {
            if result.error_code != ResponseError::UnknownTopicOrPartition.code() {
                ClientError::check(result.error_code, result.error_message.as_ref())?;
            }
            let values = result.configs.iter().filter_map(|config| config.value.as_ref());
            if values.flat_map(|value| value.split(',')).any(|word| word == "compact") {
                compact.push(result.resource_name.to_string());
            }
        }
    }
    compact.sort_unstable();
    Ok(compact)
}

#[derive(Serialize)]
struct Capability {
    level: u16,
    name: &'static str,
}

/// A cluster's feature level, and what a higher one changes.
#[derive(Serialize)]
pub(super) struct LevelRaise {
    pub(super) level: u16,
    target_level: u16,
    enables: Vec<Capability>,
    /// Topics that begin to be cleaned; `None` if the settings of topics cannot be read.
    compact_topics: Option<Vec<String>>,
}

impl LevelRaise {
    /// The step to level `to`, or to the highest that this program knows. `None` for Apache Kafka.
    pub(super) fn of(
        client: &mut Connection,
        snapshot: &Snapshot,
        to: Option<u16>,
    ) -> Result<Option<Self>, ClientError> {
        let Some(Known { current, .. }) = known(client)? else {
            return Ok(None);
        };
        let to = to.unwrap_or(current.max(FEATURE_LEVELS.1));
        let enables = levels::enabled_between(current, to).map(|(level, name)| Capability { level, name });
        Ok(Some(Self {
            level: current,
            target_level: to,
            enables: enables.collect(),
            compact_topics: match current < COMPACTION_LEVEL && COMPACTION_LEVEL <= to {
                true => compact_topics(client, snapshot).ok(),
                false => Some(Vec::new()),
            },
        }))
    }

    /// Lines for `cluster status`; none if no feature waits for a higher level.
    pub(super) fn write_waiting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.level < self.target_level {
            writeln!(
                f,
                "the feature level is {}. Once all nodes are upgraded, `millrace cluster upgrade` enables {}",
                self.level,
                levels::describe(self.level, self.target_level)
            )?;
        }
        self.write_warning(f)
    }

    fn write_warning(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.compact_topics.as_deref() {
            Some([]) => Ok(()),
            Some(topics) => writeln!(f, "{}", levels::compaction_warning(topics)),
            None => writeln!(
                f,
                "from level {COMPACTION_LEVEL} on, `compact` topics keep only the latest record of each key. They are \
                 not listed, because the settings of topics could not be read: that needs DescribeConfigs on them"
            ),
        }
    }
}

/// What `cluster upgrade` has done, or would do.
#[derive(Serialize)]
pub struct Upgrade {
    #[serde(flatten)]
    step: LevelRaise,
    dry_run: bool,
    is_raised: bool,
    /// Nodes that are up, and whose build does not support the target level.
    held_back_by: Vec<i32>,
    /// Why the cluster refuses the target level. It also knows the builds of nodes that are down.
    refusal: Option<String>,
}

impl Upgrade {
    /// Raises the feature level to `to`, or to the highest that this program knows.
    ///
    /// # Errors
    /// [`ClientError`]. If the cluster refuses the level, [`refusal`](Self::refusal) says so.
    pub fn run(target: &Target, to: Option<u16>, dry_run: bool) -> Result<Self, ClientError> {
        let mut client = Connection::to_any(target)?;
        let snapshot = Snapshot::take(&mut client)?;
        let step = LevelRaise::of(&mut client, &snapshot, to)?.ok_or_else(|| {
            ClientError::Refused(format!(
                "this cluster has no feature {LEVEL}: for Apache Kafka, use kafka-features"
            ))
        })?;
        let refusal = raise(&mut client, step.target_level, dry_run)?;
        let held_back_by = match refusal {
            Some(_) => nodes_below(target, &snapshot.metadata.brokers, step.target_level),
            None => Vec::new(),
        };
        Ok(Self {
            is_raised: !dry_run && refusal.is_none() && step.level < step.target_level,
            step,
            dry_run,
            held_back_by,
            refusal,
        })
    }

    /// Why the cluster cannot have the target level, if that is so.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        let reason = self.refusal.as_ref()?;
        let running = match self.held_back_by.as_slice() {
            [] => String::new(),
            nodes => format!(". Running nodes that hold it back: {}", ids(nodes)),
        };
        let level = self.step.target_level;
        Some(format!("cannot set feature level {level}: {reason}{running}"))
    }
}

/// Returns why the cluster refuses the level, if it does.
fn raise(client: &mut Connection, level: u16, validate_only: bool) -> Result<Option<String>, ClientError> {
    let update = FeatureUpdateKey {
        feature: ByteString::from_static(LEVEL),
        max_version_level: i16::try_from(level).unwrap_or(i16::MAX),
        ..Default::default()
    };
    let request = UpdateFeaturesRequest {
        feature_updates: vec![update],
        validate_only,
        ..Default::default()
    };
    let response = client.call(2, &request)?;
    if response.error_code == ResponseError::FeatureUpdateFailed.code() {
        return Ok(Some(response.error_message.unwrap_or_default().to_string()));
    }
    ClientError::check(response.error_code, response.error_message.as_ref())?;
    Ok(None)
}

/// The brokers that say that they do not support `level`. All are asked at the same time.
fn nodes_below(target: &Target, brokers: &[MetadataResponseBroker], level: u16) -> Vec<i32> {
    let answers = ask_each(target, brokers, |_, client| known(client)).into_iter();
    let below = answers.filter(|(_, known)| matches!(known, Ok(Some(known)) if known.highest < level));
    below.map(|(node, _)| node).collect()
}

/// The text is empty after a refusal, which belongs on standard error.
impl fmt::Display for Upgrade {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (from, to) = (self.step.level, self.step.target_level);
        if self.refusal.is_some() {
            return Ok(());
        }
        if from == to {
            return writeln!(f, "the feature level is already {to}");
        }
        let enabled = levels::describe(from, to);
        if self.dry_run {
            writeln!(
                f,
                "the feature level would go from {from} to {to}, and cannot be lowered: {enabled}"
            )?;
            return self.step.write_warning(f);
        }
        writeln!(f, "the feature level is now {to}: {enabled}")?;
        match self.step.compact_topics.as_deref() {
            Some([]) | None => Ok(()),
            Some(topics) => writeln!(f, "these topics are now compacted: {}", levels::name_topics(topics)),
        }
    }
}
