//! What a node reports of its health. Consoles and commands of other versions read it, so fields are only added.

use std::{io, rc::Rc, time::Duration};

use futures_lite::future;
use millrace_cluster::{
    access::acl::Operation,
    health::PartitionCounts,
    lag::verdict::RetentionRisk,
    metadata::{Image, SAFE_DEFAULTS_LEVEL, TopicImage},
    sight::Sight,
};
use millrace_engine::{PartitionKey, host::Host};
use serde::{Deserialize, Serialize};

use super::saturation::Saturation;
use crate::{
    commands::{Arguments, CommandError},
    kafka::{
        common::{
            lag::{Survey, SurveyError},
            set_aside::{Listed, Listing},
            usage::{self, LimitUsage},
        },
        service::{Service, admission::LongWait},
    },
    node::services::NodePlatform,
    share::partitions::jobs::TopicJobs,
    tiering::reads::HIDDEN_PROBLEM,
};

/// Replicas that a shard visits before other tasks run: each takes some 500 ns in a cold cache.
const LOOKED_AT_ONCE: usize = 64;
/// Time that the partitions' leaders have to tell a console where their logs start. The whole search has twice as
/// much, because the console waits a second for this shard.
const CONSOLE_PATIENCE: Duration = Duration::from_millis(400);
/// The same for a command.
const COMMAND_PATIENCE: Duration = Duration::from_millis(1_500);
/// Groups and topics that a report or a list names as at risk from retention.
pub(super) const RISKS_MAX: usize = 10;

/// Why a node does not know whether retention overtakes its groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum UncheckedReason {
    #[error("that needs feature level {SAFE_DEFAULTS_LEVEL}. Upgrade all nodes, and run `millrace cluster upgrade`")]
    OldLevel,
    /// Also what a later version calls otherwise.
    #[error("it has too many, or is busy")]
    #[serde(other)]
    TooSlow,
}

/// What one shard knows, before anything is hidden.
pub struct ShardHealth {
    offline_cause: Option<String>,
    offline_replicas: Vec<PartitionKey>,
    failing_uploads: Vec<PartitionKey>,
    limits: Vec<LimitUsage>,
    store_problem: Option<String>,
    long_waits: Vec<LongWait>,
    jobs: Vec<TopicJobs>,
    /// Of the first shard only.
    set_aside: Option<io::Result<Listing>>,
    /// Only the first shard has any.
    retention_risks: Result<Vec<RetentionRisk>, UncheckedReason>,
    is_disk_full: bool,
}

impl ShardHealth {
    pub async fn of(service: Rc<Service<impl NodePlatform>>) -> Self {
        Self::within(service, CONSOLE_PATIENCE).await
    }

    async fn within(service: Rc<Service<impl NodePlatform>>, patience: Duration) -> Self {
        let context = &service.context;
        let mut retention_risks = Ok(Vec::new());
        if service.node.is_coordinator() {
            let found = async {
                let risks = Survey::retention_risks(&service, patience).await;
                risks.map_err(|error| match error {
                    SurveyError::OldLevel => UncheckedReason::OldLevel,
                    SurveyError::NotCoordinator => UncheckedReason::TooSlow,
                })
            };
            let late = async {
                context.sleep(2 * patience).await;
                Err(UncheckedReason::TooSlow)
            };
            retention_risks = future::or(found, late).await;
        }
        let mut offline_replicas = Vec::new();
        let mut failing_uploads = Vec::new();
        for some in context.engine.partitions().chunks(LOOKED_AT_ONCE) {
            for partition in some {
                if partition.check_healthy().is_err() || partition.is_damaged() {
                    offline_replicas.push(partition.key);
                }
                let uploads = service.tiering().partition_stats(&partition.key);
                if uploads.is_some_and(|stats| stats.problem.is_some()) {
                    failing_uploads.push(partition.key);
                }
            }
            context.host.yield_now().await;
        }
        Self {
            offline_cause: context.engine.offline_cause(),
            offline_replicas,
            failing_uploads,
            limits: usage::of_shard(&service),
            store_problem: service.tiering().store_problem(),
            long_waits: service.admission.long_waits(context.now()),
            jobs: service.node.shares.jobs(|_| true),
            set_aside: service.node.is_coordinator().then(|| Listing::of_node(context)),
            retention_risks,
            is_disk_full: context.engine.is_disk_full(),
        }
    }
}

/// What does not serve on a node that runs.
#[derive(Default, Serialize, Deserialize)]
pub struct OfflineParts {
    /// Cores whose journal has failed, with the cause.
    pub offline_cores: Vec<(usize, String)>,
    /// Replicas whose log has failed, or has a damaged segment.
    pub offline_replicas: usize,
}

impl OfflineParts {
    /// `shards` has `None` for one that has not responded.
    pub fn of(shards: &[Option<ShardHealth>], image: &Image, sight: &impl Sight) -> Self {
        let cause = |(core, shard): (usize, &Option<ShardHealth>)| Some((core, shard.as_ref()?.offline_cause.clone()?));
        let replicas = shards.iter().flatten().flat_map(|shard| &shard.offline_replicas);
        Self {
            offline_cores: shards.iter().enumerate().filter_map(cause).collect(),
            offline_replicas: count_visible(replicas, image, sight),
        }
    }
}

fn count_visible<'a>(keys: impl Iterator<Item = &'a PartitionKey>, image: &Image, sight: &impl Sight) -> usize {
    let topics = keys.filter_map(|key| image.topic_by_id(&key.topic));
    topics.filter(|topic| sight.sees_topic(&topic.name)).count()
}

/// What else on a node needs an operator.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeNotices {
    /// The limits that are nearly reached.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub near_limits: Vec<LimitUsage>,
    /// Why it cannot use the object store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_problem: Option<String>,
    /// Partitions whose uploads fail, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upload_problems: Option<usize>,
    /// Entries in the folder `set-aside`, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub set_aside: Option<usize>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub set_aside_entries: Vec<Listed>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saturation: Option<Saturation>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<TopicJobs>,
    /// The worst cases among the groups that it coordinates.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retention_risks: Vec<RetentionRisk>,
    /// The number of further ones, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub more_retention_risks: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unchecked_groups: Option<UncheckedReason>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_disk_full: bool,
}

impl NodeNotices {
    pub fn of(shards: &[Option<ShardHealth>], image: &Image, sight: &impl Sight) -> Self {
        let shards = || shards.iter().flatten();
        let describes_cluster = sight.sees_cluster(Operation::Describe);
        let limits = shards().flat_map(|shard| &shard.limits);
        let store_problem = shards().find_map(|shard| shard.store_problem.as_deref());
        let shown = |problem| if describes_cluster { problem } else { HIDDEN_PROBLEM };
        let upload_problems = count_visible(shards().flat_map(|shard| &shard.failing_uploads), image, sight);
        let set_aside = shards().find_map(|shard| shard.set_aside.as_ref()?.as_ref().ok());
        let entries = set_aside.iter().flat_map(|listing| &listing.entries);
        let mut risks = (shards().flat_map(|shard| shard.retention_risks.iter().flatten()))
            .filter(|risk| sight.sees_group(&risk.group) && sight.sees_topic(&risk.topic));
        Self {
            near_limits: usage::fullest(limits.filter(|row| row.is_near()).cloned()),
            store_problem: store_problem.map(|problem| shown(problem).to_owned()),
            upload_problems: Some(upload_problems).filter(|count| *count > 0),
            set_aside: set_aside.map(|listing| listing.count).filter(|count| *count > 0),
            set_aside_entries: entries.filter(|entry| entry.is_visible(sight)).cloned().collect(),
            saturation: Saturation::of(shards().map(|shard| &shard.long_waits[..]), describes_cluster),
            jobs: visible_jobs(shards().flat_map(|shard| &shard.jobs), sight),
            retention_risks: risks.by_ref().take(RISKS_MAX).cloned().collect(),
            more_retention_risks: Some(risks.count()).filter(|count| *count > 0),
            unchecked_groups: shards().find_map(|shard| shard.retention_risks.as_ref().err().copied()),
            is_disk_full: shards().any(|shard| shard.is_disk_full),
        }
    }
}

impl Listed {
    /// That takes the right of `millrace set-aside list`, and one to see the topic's name.
    pub fn is_visible(&self, sight: &impl Sight) -> bool {
        sight.sees_cluster(Operation::DescribeConfigs) && sight.sees_topic(&self.topic)
    }
}

/// Sums up reports, and leaves out the groups and topics that may not be described.
pub fn visible_jobs<'a>(reports: impl Iterator<Item = &'a TopicJobs>, sight: &impl Sight) -> Vec<TopicJobs> {
    let mut all = TopicJobs::merge(reports.cloned());
    all.retain(|jobs| sight.sees_group(&jobs.group) && sight.sees_topic(&jobs.topic));
    all
}

/// Asks a node for its [`HealthReport`].
#[derive(Debug, Serialize, Deserialize)]
pub struct HealthQuery {}

impl Arguments for HealthQuery {
    const NAME: &'static str = "health";
}

#[derive(Default, Serialize, Deserialize)]
pub struct HealthReport {
    pub offline: OfflineParts,
    pub notices: NodeNotices,
    /// Partitions of the whole cluster that reject `acks=all`, by this node's metadata.
    pub under_min_isr: usize,
}

impl HealthReport {
    /// Asks all shards of this node.
    pub(crate) async fn of_node<P: NodePlatform>(
        service: &Rc<Service<P>>,
        sight: &impl Sight,
    ) -> Result<Self, CommandError> {
        let mut shards = Vec::new();
        for shard in 0..service.router.shards() {
            let look = |service: Rc<Service<P>>| ShardHealth::within(service, COMMAND_PATIENCE);
            let health = service.router.call(service, shard, look).await?;
            if let Some(Err(error)) = health.set_aside {
                return Err(error.into());
            }
            shards.push(Some(health));
        }
        let view = service.context.view();
        let offline = OfflineParts::of(&shards, &view.image, sight);
        let mut notices = NodeNotices::of(&shards, &view.image, sight);
        notices.jobs.retain(|jobs| jobs.problems().next().is_some());
        let count_by_topic = move || {
            let count = |topic: &TopicImage| PartitionCounts::of(&view.image, topic.enumerate()).under_min_isr;
            let counts = view.image.topics().map(|topic| (topic, count(topic)));
            let affected = counts.filter(|(_, count)| *count > 0);
            Vec::from_iter(affected.map(|(topic, count)| (topic.name.clone(), count)))
        };
        let counts = service.context.host.spawn_blocking(count_by_topic).await;
        let visible = counts.iter().filter(|(topic, _)| sight.sees_topic(topic));
        Ok(Self {
            offline,
            notices,
            under_min_isr: visible.map(|(_, count)| count).sum(),
        })
    }
}
