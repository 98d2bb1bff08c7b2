//! Collects the facts about the groups of this node, on its first shard.
//!
//! It copies their positions, and then asks in two rounds: where the partitions start and end, and how old the first
//! unread records are. Groups share their questions, and each node gets all of a round in a few calls.

use std::{rc::Rc, time::Duration};

use millrace_cluster::{
    group::Coordinator,
    lag::{
        calls::{Answer, Question},
        facts::{GroupFacts, Now, Oldest, PartitionFacts, Position},
        verdict::RetentionRisk,
    },
    metadata::{Image, SAFE_DEFAULTS_LEVEL},
};
use millrace_engine::{PartitionKey, host::Host};

use super::calls::{Answers, Round};
use crate::{
    coordinator::groups::partition_of, kafka::service::Service, node::services::NodePlatform,
    shard::topics::OFFSETS_TOPIC,
};

/// Groups, members and partitions that are visited before other tasks run: each takes some 100 ns.
const LOOKED_AT_ONCE: usize = 1_000;

#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum SurveyError {
    #[error("the age and the cause of lag need feature level {SAFE_DEFAULTS_LEVEL}: run `millrace cluster upgrade`")]
    OldLevel,
    #[error("this node does not coordinate the group, or is loading it")]
    NotCoordinator,
}

/// Lets other tasks run during a visit of many groups.
pub(super) struct Turn<'a, H> {
    host: &'a H,
    looked_at: usize,
}

impl<'a, H: Host> Turn<'a, H> {
    pub(super) fn new(host: &'a H) -> Self {
        Self { host, looked_at: 0 }
    }

    pub(super) async fn spend_on(&mut self, group: &GroupFacts) {
        let partitions: usize = group.topics.iter().map(|topic| 1 + topic.partitions.len()).sum();
        self.looked_at += 1 + group.members.len() + group.history.events.len() + partitions;
        if self.looked_at >= LOOKED_AT_ONCE {
            self.looked_at = 0;
            self.host.yield_now().await;
        }
    }
}

#[derive(Clone, Debug)]
pub struct Survey {
    only: Option<String>,
    /// For each round.
    patience: Duration,
    /// It leaves out all that a [`RetentionRisk`] does not need.
    is_for_retention: bool,
}

impl Survey {
    /// Of one group, or of all that are loaded. What other nodes have not told within twice `patience` stays unknown.
    #[must_use]
    pub fn new(only: Option<String>, patience: Duration) -> Self {
        Self {
            only,
            patience,
            is_for_retention: false,
        }
    }

    /// The groups that retention has overtaken or soon will, the worst first.
    pub(crate) async fn retention_risks(
        service: &Rc<Service<impl NodePlatform>>,
        patience: Duration,
    ) -> Result<Vec<RetentionRisk>, SurveyError> {
        let survey = Self {
            is_for_retention: true,
            ..Self::new(None, patience)
        };
        let mut risks = Vec::new();
        let mut turn = Turn::new(&service.context.host);
        for group in survey.run(service).await? {
            risks.extend(group.topics.iter().filter_map(|topic| RetentionRisk::of(&group, topic)));
            turn.spend_on(&group).await;
        }
        risks.sort_by_key(|risk| std::cmp::Reverse((risk.deleted, risk.expiring)));
        Ok(risks)
    }

    /// # Errors
    /// [`SurveyError`].
    ///
    /// # Panics
    /// On another shard than the first.
    pub async fn run(&self, service: &Rc<Service<impl NodePlatform>>) -> Result<Vec<GroupFacts>, SurveyError> {
        let _memory = match self.only {
            Some(_) => None,
            None => Some(service.node.coordinator().groups.reserve_survey().await),
        };
        let view = service.context.view();
        let mut groups = self.copy(service, &view.image).await?;
        if view.image.feature_level < SAFE_DEFAULTS_LEVEL && !groups.is_empty() {
            return Err(SurveyError::OldLevel);
        }
        let mut turn = Turn::new(&service.context.host);

        let mut round = Round::new(&view.image);
        for group in &groups {
            self.ask_for_logs(group, &mut round);
            turn.spend_on(group).await;
        }
        if !self.is_for_retention {
            round.add_throttled();
        }
        let answers = round.run(service, self.patience).await;

        let mut round = Round::new(&view.image);
        for group in &mut groups {
            add_logs(group, &answers);
            self.ask_for_records(group, &mut round);
            turn.spend_on(group).await;
        }
        let answers = round.run(service, self.patience).await;
        for group in &mut groups {
            add_records(group, &answers);
            turn.spend_on(group).await;
        }
        Ok(groups)
    }

    async fn copy(&self, service: &Service<impl NodePlatform>, image: &Image) -> Result<Vec<GroupFacts>, SurveyError> {
        let context = &service.context;
        let mut instances = service.node.coordinator().groups.serving();
        if let (Some(id), Some(topic)) = (&self.only, image.topic(OFFSETS_TOPIC)) {
            instances.retain(|instance| instance.key().partition == partition_of(id, topic.partitions.len()));
            if instances.is_empty() {
                return Err(SurveyError::NotCoordinator);
            }
        }
        let copy_one = |state: &Coordinator, id: &str| {
            let group = state.group(id)?;
            let now = Now {
                monotonic_ms: context.monotonic_ms(),
                wall_ms: context.wall_ms(),
            };
            let mut facts = GroupFacts::of_positions(group, &context.group_settings(id), image, now);
            if !self.is_for_retention {
                facts.add_members(group, state.history(id, now.monotonic_ms), image, now);
            }
            Some(facts)
        };
        let mut groups = Vec::new();
        let mut turn = Turn::new(&context.host);
        for instance in instances {
            let ids = (self.only.clone()).map_or_else(|| instance.look(Coordinator::ids), |id| vec![id]);
            for id in ids {
                if let Some(group) = instance.look(|state| copy_one(state, &id)) {
                    turn.spend_on(&group).await;
                    groups.push(group);
                }
            }
        }
        Ok(groups)
    }

    fn ask_for_logs(&self, group: &GroupFacts, round: &mut Round<'_>) {
        for (key, _) in group.partitions() {
            round.add(Question::Log { key: key.into() });
            if group.is_share {
                round.add(Question::share_start(&group.id, key));
            }
            if group.is_share && !self.is_for_retention {
                round.add(Question::queue(&group.id, key));
            }
        }
    }

    fn ask_for_records(&self, group: &GroupFacts, round: &mut Round<'_>) {
        for (key, partition) in group.partitions() {
            let Some(unread) = partition.unread_from() else {
                continue;
            };
            if !self.is_for_retention {
                round.add(Question::record(key, unread));
                if group.may_have_skipped(partition) {
                    round.add(Question::record_within(key, group.history.settled_ms));
                }
                for offset in partition.arrival_offsets().into_iter().flatten() {
                    round.add(Question::record(key, offset));
                }
            } else if partition.expiring(group.is_share) > 0 {
                // It may be only the marker of a transaction.
                round.add(Question::record(key, unread));
            }
        }
    }
}

fn add_logs(group: &mut GroupFacts, answers: &Answers) {
    for member in &mut group.members {
        member.throttled_ms = answers.throttled_ms(&member.client.host, &member.client.client_id);
    }
    for topic in &mut group.topics {
        for partition in &mut topic.partitions {
            let key = partition.key(topic.id);
            if let Some(Answer::Log(log)) = answers.get(&Question::Log { key: key.into() }) {
                partition.log = Some(*log);
            }
            if group.is_share {
                add_share_state(&group.id, key, partition, answers);
            }
            if partition.lag().is_some() && partition.unread_from().is_none() {
                partition.oldest = Oldest::Absent;
            }
        }
        if group.is_share && !group.begins_at_start {
            (topic.partitions).retain(|partition| partition.position != Position::Unbegun);
        }
    }
}

fn add_share_state(group: &str, key: PartitionKey, partition: &mut PartitionFacts, answers: &Answers) {
    if let Some(&Answer::ShareStart { offset, finished }) = answers.get(&Question::share_start(group, key)) {
        partition.position = offset.map_or(Position::Unbegun, Position::At);
        partition.finished = finished;
    }
    if let Some(Answer::Queue(queue)) = answers.get(&Question::queue(group, key)) {
        partition.pace = Some(queue.pace);
        partition.queue = Some(Box::new(queue.clone()));
    }
}

fn add_records(group: &mut GroupFacts, answers: &Answers) {
    for topic in &mut group.topics {
        for partition in &mut topic.partitions {
            let key = partition.key(topic.id);
            let first_from = |offset: Option<i64>| match answers.get(&Question::record(key, offset?)) {
                Some(Answer::Record(record)) => Some(*record),
                _ => None,
            };
            if let Some(record) = first_from(partition.unread_from()) {
                partition.oldest = record.map_or(Oldest::Absent, Oldest::Found);
            }
            if let Some(Answer::Record(record)) = answers.get(&Question::record_within(key, group.history.settled_ms)) {
                partition.first_arrival = *record;
            }
            if let Some(offsets) = partition.unread_from().and(partition.arrival_offsets()) {
                [partition.arrival_ms, partition.quiet_ms] =
                    offsets.map(|offset| Some(first_from(Some(offset))??.age_ms));
            }
        }
    }
}
