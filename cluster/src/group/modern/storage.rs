//! Writes a consumer, share or streams group to the log, and loads it.
//!
//! A change is one batch with the records that it has touched. The *whole* group is written when it
//! is created, after the log has refused a change, and in a snapshot. A whole group begins with the
//! tombstone of the assignment epoch and ends with the group's own record.
//!
//! # Invariants
//!
//! - After the log has refused a change, members learn nothing new until their group is written
//!   whole.
//! - A snapshot may end at any batch. If the log has no earlier group of this type, the group
//!   counts only with its last record.
//! - Otherwise each record replaces its key, so the loaded members may be from different moments.
//!   Members that are loaded with the same partition all revoke it, and the group computes a new
//!   target.

use std::sync::Arc;

use super::{
    ChangeContext, Effects, LONG_AGO, ModernGroup,
    context::Record,
    member::{AWAY, Phase, assignment_of},
    records::GroupRecord,
    roster::Roster,
};

/// Least time between two writes of a whole group, ms. A tenth of a millisecond for each member is
/// added.
const REWRITE_PAUSE_MS: i64 = 20;
/// Time after which a group that nobody changes is written again, ms.
const REWRITE_TIMEOUT_MS: i64 = 5_000;

/// How much of a group is in the log.
#[derive(Clone, Debug)]
pub(super) struct LoggedExtent {
    /// Whether the log has the whole group, so that writing changes is enough.
    is_whole: bool,
    /// When the whole group was last written, ms.
    whole_ms: i64,
}

impl Default for LoggedExtent {
    fn default() -> Self {
        Self {
            is_whole: false,
            whole_ms: LONG_AGO,
        }
    }
}

impl ModernGroup {
    /// Whether the log has refused a change that the group has. No client may be shown its state
    /// then.
    #[must_use]
    pub fn is_unwritten(&self) -> bool {
        !self.written.is_whole
    }

    pub(crate) fn refused(&mut self) {
        self.written.is_whole = false;
    }

    /// Whether a change would be handed to the log now.
    pub(super) fn can_write(&self, now: i64) -> bool {
        let pause_ms = REWRITE_PAUSE_MS + i64::try_from(self.member_count() / 10).unwrap_or(0);
        self.written.is_whole || now >= self.written.whole_ms + pause_ms.min(REWRITE_TIMEOUT_MS)
    }

    pub(super) fn rewrite_deadline(&self) -> i64 {
        match self.written.is_whole {
            true => i64::MAX,
            false => self.written.whole_ms + REWRITE_TIMEOUT_MS,
        }
    }

    /// The batch of a change.
    pub(crate) fn batch(&mut self, effects: &mut Effects, now: i64) -> Vec<Record> {
        let dropped = std::mem::take(&mut self.roster.subscriptions.dropped);
        let mut records = std::mem::take(&mut effects.records);
        if self.written.is_whole {
            records.extend(dropped.iter().map(|text| self.keys.pattern(text, None)));
            records.extend(effects.has_group_record.then(|| self.group_record()));
            return records;
        }
        records.clear();
        if self.can_write(now) {
            (self.written.is_whole, self.written.whole_ms) = (true, now);
            records.push(self.tombstone());
            self.write_whole(&mut records);
        }
        records
    }

    fn group_record(&self) -> Record {
        self.keys.group_epoch(Some((self.epoch, self.topics_hash)))
    }

    /// The record that removes the group with all its members.
    pub(crate) fn tombstone(&self) -> Record {
        self.keys.group_epoch(None)
    }

    pub(crate) fn write_whole(&self, out: &mut Vec<Record>) {
        let keys = &self.keys;
        out.push(keys.target_epoch(None));
        out.extend(self.streams.as_ref().map(|_| keys.topology_record()));
        for member in self.members() {
            let id = &member.id;
            out.extend([
                keys.profile(id, &member.profile),
                keys.target(id, &member.target),
                keys.progress(member),
            ]);
        }
        let patterns = self.roster.subscriptions.patterns();
        out.extend(patterns.filter_map(|(text, matches)| Some(keys.pattern(text, Some(matches.found.as_ref()?)))));
        if self.is_share() {
            out.push(keys.share_topics(self.share.by_id()));
        }
        out.push(keys.target_epoch(Some((self.assignment_epoch, self.assigned_ms))));
        out.push(self.group_record());
    }

    /// Loads a record other than the group's tombstone. A member's profile comes before its other
    /// records, and a topology before all members.
    pub(crate) fn load(&mut self, entry: GroupRecord) {
        match entry {
            GroupRecord::Group(Some((epoch, hash))) => {
                (self.epoch, self.topics_hash, self.written.is_whole) = (epoch, hash, true)
            }
            GroupRecord::TargetEpoch(Some(state)) => (self.assignment_epoch, self.assigned_ms) = state,
            GroupRecord::TargetEpoch(None) => self.written.is_whole = false,
            GroupRecord::Profile(id, Some(profile)) => {
                let holder = profile
                    .instance_id
                    .as_ref()
                    .and_then(|instance| self.roster.of_instance(instance));
                let replaced = holder.map(|member| member.id.clone()).filter(|holder| *holder != id);
                self.roster.set_profile(&id, profile);
                if let Some(replaced) = replaced {
                    self.roster.remove(&replaced);
                }
            }
            GroupRecord::Profile(id, None) => _ = self.roster.remove(&id),
            GroupRecord::Target(id, Some(target)) => {
                self.roster.update(&id, |member, _| member.target = Arc::new(target))
            }
            GroupRecord::Progress(id, Some(progress)) => self.roster.update(&id, |member, _| {
                (member.epoch, member.previous_epoch) = (progress.epoch, progress.previous_epoch);
                (member.phase, member.assigned, member.revoking) =
                    (progress.phase, progress.assigned, progress.revoking);
            }),
            GroupRecord::Pattern(text, found) => self
                .roster
                .subscriptions
                .update_pattern(&text, |known| known.found = found),
            GroupRecord::ShareTopics(topics) => self.share.set(topics.unwrap_or_default()),
            GroupRecord::Topology(Some(topology)) if topology != *self.keys.topology() => {
                // The log has refused the deletion of an earlier group, whose tasks mean nothing now.
                self.roster = Roster::new(true);
                self.keys.set_topology(Arc::new(topology));
            }
            GroupRecord::Topology(_) => {}
            GroupRecord::TaskTarget(id, tasks) => {
                let held = tasks.map(|tasks| tasks.keyed(self.keys.topology(), 0));
                self.load(GroupRecord::Target(
                    id,
                    held.map(|held| assignment_of(held.into_keys())),
                ));
            }
            GroupRecord::TaskProgress(id, progress) => {
                let progress = progress.map(|progress| progress.keyed(self.keys.topology()));
                self.load(GroupRecord::Progress(id, progress));
            }
            // The profile's tombstone follows these.
            GroupRecord::Group(None) | GroupRecord::Target(_, None) | GroupRecord::Progress(_, None) => {}
        }
        self.roster.subscriptions.dropped.clear();
    }

    /// Ends loading: repairs what a partial write has left, and begins the members' sessions.
    pub(crate) fn loaded(&mut self, context: &ChangeContext<'_>) {
        let now = context.now;
        self.follow_topology(&context.environment.image);
        if !(1..=now).contains(&self.assigned_ms) {
            self.assigned_ms = now;
        }
        let latest = self
            .members()
            .map(|m| m.epoch)
            .fold(self.assignment_epoch.max(1), i32::max);
        let is_mixed = self.roster.revoke_contested() || latest > self.assignment_epoch || latest > self.epoch;
        if is_mixed || self.is_unwritten() {
            self.epoch = self.epoch.max(latest).saturating_add(1);
            self.assignment_epoch = latest;
            self.refused();
        }
        if self.is_empty() {
            self.assignment_epoch = self.epoch;
        }
        // The log does not say why the target is behind.
        self.planning.is_urgent = self.epoch > self.assignment_epoch;
        self.begin_sessions(now);
    }

    pub(super) fn begin_sessions(&mut self, now: i64) {
        let ids: Vec<String> = self.members().map(|member| member.id.clone()).collect();
        for id in &ids {
            self.prolong_session(id, now);
            self.roster.touch(id, |member| {
                if member.phase == Phase::Unrevoked && member.epoch != AWAY {
                    member.begin_rebalance(now);
                    member.is_list_due = true;
                }
                // The log does not say whether a member has taken up its tasks.
                if member.profile.process.is_some() && member.epoch != AWAY {
                    member.given_ms = Some(now);
                    member.is_list_due = true;
                }
            });
        }
    }
}
