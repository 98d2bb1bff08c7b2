//! Subscriptions by regular expression. A job matches the names of all topics, under the rights of
//! the member whose heartbeat found it due. The log holds the result but no principal.

use std::{fmt, sync::Arc};

use super::{
    ChangeContext, Environment, Job, LONG_AGO, MemoryNeed, ModernGroup, ModernMember, subscriptions::list_bytes,
};
use crate::{group::pattern::Pattern, metadata::Image};

/// Least time between two jobs for one pattern while topics come and go, ms, unless heartbeats are
/// closer.
const PAUSE_MS: i32 = 1000;
/// Jobs of one group at a time. Further patterns wait for a later heartbeat.
const JOBS_MAX: usize = 8;

/// Says whether a client may describe the topic with this name.
pub type MayDescribe = Arc<dyn Fn(&Image, &str) -> bool + Send + Sync>;

/// The topics that a pattern has matched.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ResolvedTopics {
    /// Their names, sorted.
    pub(super) topics: Arc<[String]>,
    /// Version of the metadata image that was searched.
    pub(super) version: i64,
    pub(super) at_ms: i64,
}

/// The state of one pattern in a group.
#[derive(Clone, Debug)]
pub(super) struct PatternState {
    pub(super) members: usize,
    pub(super) found: Option<ResolvedTopics>,
    pub(super) is_resolving: bool,
    /// When the last job began, ms.
    asked_ms: i64,
    /// [`Environment::names_version`] of that job.
    names_version: Option<u64>,
}

impl Default for PatternState {
    fn default() -> Self {
        Self {
            members: 0,
            found: None,
            is_resolving: false,
            asked_ms: LONG_AGO,
            names_version: None,
        }
    }
}

impl PatternState {
    pub(super) fn topics(&self) -> &[String] {
        self.found.as_ref().map_or(&[], |found| &found.topics)
    }
}

/// Finds the topics that a pattern matches. Its cost grows with the number of all topics.
pub struct ResolveJob {
    group: String,
    incarnation: u64,
    pattern: String,
    image: Image,
    may_describe: MayDescribe,
}

impl fmt::Debug for ResolveJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ResolveJob({:?} of {:?})", self.pattern, self.group)
    }
}

/// The result of a [`ResolveJob`].
#[derive(Debug)]
pub struct Resolved {
    pub(crate) group: String,
    incarnation: u64,
    pattern: String,
    topics: Arc<[String]>,
    version: i64,
}

impl ResolveJob {
    /// Does the work, on any thread.
    #[must_use]
    pub fn run(self) -> Resolved {
        // Only a pattern that another build has stored can fail here.
        let pattern = Pattern::new(&self.pattern)
            .inspect_err(|error| tracing::warn!(group = self.group, %error, "a stored pattern matches no topic"))
            .ok();
        let is_match = |name: &&str| {
            pattern.as_ref().is_some_and(|pattern| pattern.matches(name)) && (self.may_describe)(&self.image, name)
        };
        Resolved {
            topics: self.image.topic_names().filter(is_match).map(str::to_owned).collect(),
            version: self.image.version.cast_signed(),
            group: self.group,
            incarnation: self.incarnation,
            pattern: self.pattern,
        }
    }
}

impl ModernGroup {
    /// The member's pattern, if it has to be resolved now.
    pub(super) fn due_pattern<'a>(
        &self,
        environment: &Environment,
        member: &'a ModernMember,
        now: i64,
    ) -> Option<&'a String> {
        let text = member.profile.pattern.as_ref()?;
        let matches = self.roster.subscriptions.pattern(text)?;
        let settings = &self.settings.consumer;
        let pause_ms = match matches.names_version == Some(environment.names_version) {
            true => settings.regex_refresh_interval_ms,
            false => PAUSE_MS.min(settings.heartbeat_interval_ms),
        };
        let is_free = !matches.is_resolving && self.planning.resolving < JOBS_MAX;
        (is_free && now >= matches.asked_ms + i64::from(pause_ms)).then_some(text)
    }

    pub(super) fn resolve_if_due(&mut self, context: &mut ChangeContext<'_>, id: &str, may_describe: &MayDescribe) {
        let due = (self.member(id)).and_then(|member| self.due_pattern(context.environment, member, context.now));
        let Some(pattern) = due.cloned() else { return };
        self.roster.subscriptions.update_pattern(&pattern, |matches| {
            matches.is_resolving = true;
            matches.asked_ms = context.now;
            matches.names_version = Some(context.environment.names_version);
        });
        self.planning.resolving += 1;
        context.effects.jobs.push(Job::Resolve(ResolveJob {
            group: self.keys.group().to_owned(),
            incarnation: self.incarnation,
            pattern,
            image: context.environment.image.clone(),
            may_describe: Arc::clone(may_describe),
        }));
    }

    /// Whether a new pattern is being resolved. A target without it would take its members'
    /// partitions away.
    pub(super) fn awaits_first_matches(&self) -> bool {
        let mut patterns = self.roster.subscriptions.patterns();
        self.planning.resolving > 0 && patterns.any(|(_, matches)| matches.found.is_none())
    }

    pub(crate) fn resolved(&mut self, context: &mut ChangeContext<'_>, result: Resolved) {
        if result.incarnation != self.incarnation {
            return;
        }
        self.planning.resolving = self.planning.resolving.saturating_sub(1);
        let Some(matches) = self.roster.subscriptions.pattern(&result.pattern) else {
            return;
        };
        let has_changed = matches.found.as_ref().is_none_or(|found| found.topics != result.topics);
        let more = list_bytes(&result.topics).saturating_sub(list_bytes(matches.topics()));
        let has_room = (context.has_room)(MemoryNeed::Growth, more);
        self.roster.subscriptions.update_pattern(&result.pattern, |matches| {
            matches.is_resolving = false;
            if !has_room {
                matches.names_version = None;
            } else if has_changed {
                let found = matches.found.insert(ResolvedTopics {
                    topics: result.topics,
                    version: result.version,
                    at_ms: context.now,
                });
                context
                    .effects
                    .records
                    .push(self.keys.pattern(&result.pattern, Some(found)));
            }
        });
        if !has_room {
            self.warn_of_no_room(context.now, "the topics that a pattern matches");
        } else if has_changed {
            self.follow_topics(context);
        }
        self.catch_up(context);
    }
}
