//! How late the groups that this node coordinates are, and why: the command `lag`, and the [`Survey`] that the console,
//! the metrics and the report of health share with it.
//!
//! `survey.rs` collects the facts, which `millrace_cluster::lag` judges. `calls.rs` takes its questions to other nodes,
//! `answers.rs` responds to them, and `ages.rs` reads when records were appended.

mod ages;
mod answers;
mod calls;
mod survey;

use std::{rc::Rc, time::Duration};

use millrace_cluster::{
    access::acl::Operation,
    group::history::ShownEvent,
    lag::{
        Cause, LATE_MS,
        facts::GroupFacts,
        verdict::{Lateness, PartitionVerdict, TopicVerdict},
    },
    sight::Sight,
};
use serde::{Deserialize, Serialize};

pub(crate) use self::answers::serve;
pub use self::survey::{Survey, SurveyError};
use crate::{
    commands::{Arguments, CommandError},
    kafka::service::Service,
    node::services::NodePlatform,
};

/// Time that other nodes have for each of a survey's two rounds.
const PATIENCE: Duration = Duration::from_secs(2);

/// Asks a node for its [`LagReport`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LagQuery {
    /// One group in detail, or else all groups that the node coordinates.
    pub group: Option<String>,
    /// The age from which a record is late, if not [`LATE_MS`].
    pub late_ms: Option<u64>,
}

impl Arguments for LagQuery {
    const NAME: &'static str = "lag";
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct LagReport {
    /// Those that the client may describe, in no order.
    pub groups: Vec<GroupSummary>,
}

/// A group's lag in the topics that the client may describe.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupSummary {
    pub group: String,
    /// `None` if ACLs hide them.
    pub members: Option<usize>,
    pub lag: i64,
    /// Partitions that `lag` lacks.
    pub unknown_partitions: usize,
    /// Of the oldest unread record.
    pub age_ms: Option<i64>,
    /// `None` if the group is healthy.
    pub cause: Option<Cause>,
    /// By topic. Only if this group was asked for, as is the history.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<(String, Vec<PartitionVerdict>)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<ShownEvent>,
}

impl LagQuery {
    pub(crate) async fn run<P: NodePlatform>(
        self,
        service: &Rc<Service<P>>,
        sight: &impl Sight,
    ) -> Result<LagReport, CommandError> {
        if self.group.as_deref().is_some_and(|id| !sight.sees_group(id)) {
            let wanted = Operation::Describe;
            return Err(CommandError::GroupDenied { wanted });
        }
        let has_details = self.group.is_some();
        let late_ms = (self.late_ms).map_or(LATE_MS, |ms| ms.try_into().unwrap_or(i64::MAX));
        let survey = Survey::new(self.group, PATIENCE);
        let collect = move |service: Rc<Service<P>>| async move { survey.run(&service).await };
        let groups = service.router.call(service, 0, collect).await??;
        let mut report = LagReport::default();
        let mut turn = survey::Turn::new(&service.context.host);
        for group in groups.into_iter().filter(|group| sight.sees_group(&group.id)) {
            (report.groups).push(GroupSummary::new(&group, late_ms, has_details, sight));
            turn.spend_on(&group).await;
        }
        Ok(report)
    }
}

impl From<SurveyError> for CommandError {
    fn from(error: SurveyError) -> Self {
        Self::Refused {
            reason: error.to_string(),
            is_passing: matches!(error, SurveyError::NotCoordinator),
        }
    }
}

impl GroupSummary {
    fn new(group: &GroupFacts, late_ms: i64, has_details: bool, sight: &impl Sight) -> Self {
        let mut topics = Vec::new();
        let mut shows_members = true;
        for topic in &group.topics {
            if !sight.sees_topic(&topic.name) {
                // As in Kafka's requests that describe groups.
                shows_members &= group.is_classic || !topic.is_assigned;
                continue;
            }
            let mut verdict = TopicVerdict::new(group, topic, late_ms);
            if has_details {
                verdict.add_details(group, topic);
            }
            topics.push(verdict);
        }
        let Lateness { age_ms, cause } = Lateness::of(topics.iter(), shows_members);
        let mut summary = Self {
            group: group.id.clone(),
            members: shows_members.then_some(group.members.len()),
            lag: topics.iter().map(|topic| topic.lag).fold(0, i64::saturating_add),
            unknown_partitions: topics.iter().map(|topic| topic.unknown_partitions).sum(),
            age_ms,
            cause,
            ..Self::default()
        };
        if has_details {
            summary.partitions = Vec::from_iter(topics.into_iter().map(|topic| (topic.topic, topic.partitions)));
        }
        if has_details && shows_members {
            summary.history = group.history.shown();
        }
        summary
    }
}
