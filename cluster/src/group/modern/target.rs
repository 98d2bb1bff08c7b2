//! The target assignment: when a new one is due, and how it is computed and applied.
//!
//! A group notices new metadata at its next heartbeat. A job's result becomes the target of the
//! epoch that the job began in, also if the group has moved on: a large group that keeps changing
//! would otherwise never get one. The next job then begins from it.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    sync::Arc,
};

use ring::digest;
use uuid::Uuid;

use super::{
    Assignment, ChangeContext, Environment, Job, LONG_AGO, MemoryNeed, ModernGroup, Profile,
    context::Record,
    member::{AWAY, Partition, contains, partitions_of},
    records::Keys,
};
use crate::{
    group::{
        assignors::{self, Assignor, Input},
        streams::{Layout, TaskOffset, sticky},
    },
    metadata::{Image, TopicImage},
};

/// Cost (partitions, members and their topics) up to which a target is computed at once: about a
/// millisecond.
const INLINE_COST_MAX: usize = 5_000;
/// The cost of a target that delays the next target by one millisecond. This bounds a group's share
/// of a core.
const COST_PER_MS: usize = 1_000;
/// Time after which a target that had no memory is tried again, ms.
const NO_ROOM_PAUSE_MS: i64 = 1_000;
/// Time between two warnings of a group, ms.
const WARNING_PAUSE_MS: i64 = 60_000;

/// The state that decides when a group computes a target. It is not stored.
#[derive(Clone, Debug)]
pub(super) struct Planning {
    /// [`Environment::version`] that `topics_hash` was last checked against.
    pub(super) seen: Option<u64>,
    /// A partition may lack an owner, so the next target does not wait for the assignment interval.
    pub(super) is_urgent: bool,
    /// Jobs for patterns that have not been reported yet.
    pub(super) resolving: usize,
    not_before_ms: i64,
    running: Option<Running>,
    warned_ms: i64,
}

#[derive(Clone, Copy, Debug)]
struct Running {
    epoch: i32,
    is_discarded: bool,
}

impl Default for Planning {
    fn default() -> Self {
        Self {
            seen: None,
            is_urgent: false,
            resolving: 0,
            not_before_ms: LONG_AGO,
            running: None,
            warned_ms: LONG_AGO,
        }
    }
}

impl Planning {
    /// Discards the result of the running job. A member's id has changed, so the result would leave
    /// that member without a target.
    pub(super) fn discard_job(&mut self) {
        if let Some(running) = &mut self.running {
            (running.is_discarded, self.is_urgent) = (true, true);
        }
    }
}

/// Computes a target assignment from a copy of what it needs.
pub struct AssignJob {
    keys: Keys,
    incarnation: u64,
    epoch: i32,
    /// `None` for a share group.
    assignor: Option<Assignor>,
    image: Image,
    /// Id, profile and previous target.
    members: Vec<(String, Arc<Profile>, Arc<Assignment>)>,
    patterns: BTreeMap<String, Arc<[String]>>,
    /// The partitions of a share group that have state.
    assignable: Assignment,
    /// Only a streams group has tasks.
    tasks: Option<TaskInput>,
}

/// What the target of a streams group depends on, beside its topology and members.
struct TaskInput {
    layout: Arc<Layout>,
    standbys: usize,
    /// What each member has reported.
    offsets: Vec<Arc<[TaskOffset]>>,
}

impl fmt::Debug for AssignJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AssignJob(epoch {} of {:?})", self.epoch, self.keys.group())
    }
}

/// The result of an [`AssignJob`].
#[derive(Debug)]
pub struct Assigned {
    pub(crate) group: String,
    incarnation: u64,
    epoch: i32,
    /// Id, target and its record, for each member whose target has changed.
    changed: Vec<(String, Arc<Assignment>, Record)>,
}

impl AssignJob {
    /// Does the work, on any thread.
    #[must_use]
    pub fn run(self) -> Assigned {
        let targets = match &self.tasks {
            Some(tasks) => self.assign_tasks(tasks),
            None => self.assign_partitions(),
        };
        let changed = (self.members.iter().zip(targets))
            .filter(|((_, _, previous), target)| **previous != *target)
            .map(|((id, ..), target)| {
                let record = self.keys.target(id, &target);
                (id.clone(), Arc::new(target), record)
            });
        Assigned {
            changed: changed.collect(),
            group: self.keys.group().to_owned(),
            incarnation: self.incarnation,
            epoch: self.epoch,
        }
    }

    fn assign_tasks(&self, tasks: &TaskInput) -> Vec<Assignment> {
        let members =
            (self.members.iter().zip(&tasks.offsets)).map(|((id, profile, previous), offsets)| sticky::StreamsClient {
                process: profile.process.as_ref().map_or(id, |process| &process.id),
                previous,
                offsets,
            });
        let members = Vec::from_iter(members);
        sticky::assign(
            self.keys.topology(),
            tasks.layout.task_counts(),
            tasks.standbys,
            &members,
        )
    }

    fn assign_partitions(&self) -> Vec<Assignment> {
        let input = self.input();
        let targets = match self.assignor {
            Some(assignor) => assignor.assign(&input),
            None => assignors::assign_shared(&input, &self.assignable),
        };
        let is_initialized = |partition: Partition| contains(&self.assignable, &partition);
        debug_assert!(
            self.assignor.is_some() || targets.iter().flat_map(partitions_of).all(is_initialized),
            "{self:?} assigns a partition without share state: {targets:?}"
        );
        targets
    }

    fn input(&self) -> Input {
        let mut topics = BTreeMap::new();
        // Equal lists are one allocation.
        let mut resolved = HashMap::<_, Arc<[Uuid]>>::new();
        let members = self.members.iter().map(|(id, profile, target)| {
            let ids = (resolved.entry((profile.topics.as_ptr(), profile.pattern.as_deref()))).or_insert_with(|| {
                let matched = profile.pattern.as_ref().and_then(|text| self.patterns.get(text));
                let names = profile
                    .topics
                    .iter()
                    .chain(matched.into_iter().flat_map(|names| names.iter()));
                let found = names.filter_map(|name| self.image.topic(name));
                let ids: BTreeSet<Uuid> = found.map(|topic| topics.entry(topic.id).or_insert(topic).id).collect();
                ids.into_iter().collect()
            });
            assignors::Subscriber {
                id: id.clone(),
                instance_id: profile.instance_id.clone(),
                rack: profile.rack.clone(),
                topics: Arc::clone(ids),
                assigned: Assignment::clone(target),
            }
        });
        let members: Vec<assignors::Subscriber> = members.collect();
        let has_racks = members.iter().any(|member| member.rack.is_some());
        let topics = topics.into_values().map(|topic| match has_racks {
            true => assignors::SubscribedTopic::with_racks(&self.image, topic),
            false => assignors::SubscribedTopic::new(topic.id, partition_count(topic)),
        });
        Input {
            topics: topics.collect(),
            members,
        }
    }
}

pub(super) fn partition_count(topic: &TopicImage) -> i32 {
    i32::try_from(topic.partitions.len()).expect("Kafka counts partitions with 31 bits")
}

impl ModernGroup {
    /// Whether [`catch_up`](Self::catch_up) has something to do.
    pub(super) fn is_behind(&self, environment: &Environment, now: i64) -> bool {
        self.planning.seen != Some(environment.version) || self.is_target_due(now)
    }

    pub(super) fn is_target_due(&self, now: i64) -> bool {
        let interval_ms = self.common_settings().assignment_interval_ms;
        self.epoch > self.assignment_epoch
            && self.planning.running.is_none()
            && now >= self.planning.not_before_ms
            && (self.planning.is_urgent || now >= self.assigned_ms + i64::from(interval_ms))
            && !self.awaits_first_matches()
            && self
                .streams
                .as_ref()
                .is_none_or(|streams| now >= streams.delayed_until_ms)
    }

    /// Whether the subscribed topics differ from those of the epoch.
    pub(super) fn has_other_topics(&mut self, environment: &Environment) -> bool {
        if self.planning.seen != Some(environment.version) {
            if self.hash_topics(&environment.image).0 != self.topics_hash {
                return true;
            }
            self.planning.seen = Some(environment.version);
        }
        false
    }

    /// The hash of the subscribed topics, and how many of their partitions can be assigned. For a
    /// streams group these are the tasks, and the settings of its assignment count too.
    fn hash_topics(&self, image: &Image) -> (i64, usize) {
        let (mut hash, mut partitions) = (digest::Context::new(&digest::SHA256), 0);
        if let Some(streams) = &self.streams {
            hash.update(&(streams.settings.standbys as u64).to_be_bytes());
            hash.update(streams.settings.required_tags.join(",").as_bytes());
            for count in streams.layout.task_counts() {
                hash.update(&count.to_be_bytes());
            }
            partitions = streams.tasks_max(self.keys.topology(), self.member_count());
        }
        let names = self.roster.subscriptions.topic_names();
        for topic in names.into_iter().filter_map(|name| image.topic(name)) {
            let count = match self.is_share() {
                true => self.share.initialized(&topic.id),
                false => partition_count(topic),
            };
            if count > 0 {
                hash.update(topic.id.as_bytes());
                hash.update(&count.to_be_bytes());
                partitions += count.unsigned_abs() as usize;
            }
        }
        let first = *hash.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes");
        (i64::from_be_bytes(first), partitions)
    }

    /// Follows the subscribed topics, and begins a target if one is due.
    pub(super) fn catch_up(&mut self, context: &mut ChangeContext<'_>) {
        if self.is_empty() || !self.is_behind(context.environment, context.now) {
            return;
        }
        if self.is_share() {
            self.want_share_state(context);
        }
        if self.planning.seen != Some(context.environment.version) {
            self.follow_topology(&context.environment.image);
        }
        let (hash, partitions) = self.hash_topics(&context.environment.image);
        // A log that has refused records may hold a target with gaps.
        let is_first_look = self.planning.seen.replace(context.environment.version).is_none();
        let has_gaps = is_first_look
            && match &self.streams {
                Some(streams) => self.lacks_tasks(&streams.layout),
                None => !self.is_share() && partitions != self.roster.target_partitions(),
            };
        if hash != self.topics_hash || has_gaps {
            self.topics_hash = hash;
            self.planning.is_urgent = true;
            context.effects.has_group_record = true;
            if self.epoch == self.assignment_epoch || self.planning.running.is_some_and(|job| job.epoch == self.epoch) {
                self.follow_topics(context);
            }
        }
        if self.is_target_due(context.now) {
            self.begin_target(context, partitions);
        }
    }

    fn begin_target(&mut self, context: &mut ChangeContext<'_>, partitions: usize) {
        // A share group gives each member a partition of every set of topics with the same
        // subscribers.
        let subscriptions = &self.roster.subscriptions;
        let shared = match self.is_share() && partitions > 0 {
            true => (subscriptions.pools_max().min(partitions) * self.member_count()).min(subscriptions.weight()),
            false => 0,
        };
        let partition_bytes = self.members().next().map_or(0, |m| m.profile.partition_bytes());
        let more = (partitions + shared).saturating_sub(self.roster.target_partitions()) * partition_bytes;
        if !(context.has_room)(MemoryNeed::Growth, more) {
            self.planning.not_before_ms = context.now + NO_ROOM_PAUSE_MS;
            return self.warn_of_no_room(context.now, "the partitions of its topics");
        }
        let tasks = self.streams.as_ref().map(|streams| TaskInput {
            layout: Arc::clone(&streams.layout),
            standbys: streams.settings.standbys,
            offsets: self.members().map(|m| Arc::clone(&m.task_offsets.local)).collect(),
        });
        let offsets: usize = tasks.iter().flat_map(|tasks| &tasks.offsets).map(|one| one.len()).sum();
        let cost = partitions + offsets + self.member_count() + self.roster.subscriptions.weight();
        self.planning.not_before_ms = context.now + i64::try_from(cost / COST_PER_MS).unwrap_or(0);
        self.planning.is_urgent = false;
        self.planning.running = Some(Running {
            epoch: self.epoch,
            is_discarded: false,
        });
        let patterns = self.roster.subscriptions.patterns();
        let job = AssignJob {
            keys: self.keys.clone(),
            incarnation: self.incarnation,
            epoch: self.epoch,
            assignor: self.assignor(),
            image: context.environment.image.clone(),
            members: (self.members())
                .map(|m| (m.id.clone(), Arc::clone(&m.profile), Arc::clone(&m.target)))
                .collect(),
            patterns: patterns
                .filter_map(|(text, matches)| Some((text.clone(), Arc::clone(&matches.found.as_ref()?.topics))))
                .collect(),
            assignable: (self.initialized_topics())
                .map(|(topic, _, count)| (topic, (0..count).collect()))
                .collect(),
            tasks,
        };
        if cost <= INLINE_COST_MAX {
            self.assigned(context, job.run());
        } else {
            context.effects.jobs.push(Job::Assign(job));
        }
    }

    pub(crate) fn assigned(&mut self, context: &mut ChangeContext<'_>, result: Assigned) {
        let Some(running) = self
            .planning
            .running
            .take_if(|_| result.incarnation == self.incarnation)
        else {
            return;
        };
        if running.is_discarded || result.epoch <= self.assignment_epoch {
            return;
        }
        for (id, target, record) in result.changed {
            self.roster.update(&id, |member, _| {
                member.target = target;
                context.effects.records.push(record);
                // A static member that is away uses no partition, so its partitions can move at
                // once.
                if member.epoch == AWAY && !member.take_unwanted().is_empty() {
                    context.effects.records.push(self.keys.progress(member));
                }
            });
        }
        self.set_assignment_epoch(context, result.epoch);
    }

    pub(super) fn set_assignment_epoch(&mut self, context: &mut ChangeContext<'_>, epoch: i32) {
        assert!(
            (self.assignment_epoch..=self.epoch).contains(&epoch),
            "group {:?} in epoch {} goes from assignment epoch {} to {epoch}",
            self.keys.group(),
            self.epoch,
            self.assignment_epoch
        );
        (self.assignment_epoch, self.assigned_ms) = (epoch, context.now);
        context
            .effects
            .records
            .push(self.keys.target_epoch(Some((epoch, context.now))));
    }

    pub(super) fn warn_of_no_room(&mut self, now: i64, what: &str) {
        if now >= self.planning.warned_ms + WARNING_PAUSE_MS {
            self.planning.warned_ms = now;
            tracing::warn!(
                group = self.keys.group(),
                "a group has no memory for {what}, and keeps its assignment: subscribe to less, or give the broker \
                 more `memory`"
            );
        }
    }
}
