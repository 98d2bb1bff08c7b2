//! Committed offsets of all groups, and the end of groups.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{
    super::{
        classic::{Group, GroupState, group_bytes},
        error::GroupError,
        modern::{GroupType, ModernGroup},
        offsets::{Committed, MARK, topic_bytes},
        records,
    },
    Caller, Coordinator, GroupMemory, Output, Purpose,
    deleted_topics::MARK_RETENTION_MS,
};

impl Coordinator {
    /// Whether a caller may commit; [`committed`](Self::committed) is called when the commit is
    /// durable. A caller without a generation is no member, and may commit if the group has no
    /// members. The empty group id is allowed here alone: clients without `group.id` commit under
    /// it. A member of a consumer group may state an earlier epoch if it has held all partitions of
    /// `offsets` since (KIP-1251). `knows_epochs` says that the request has version 9 or later.
    ///
    /// # Errors
    /// The caller is not a member, states a wrong generation or epoch, or uses too old a version;
    /// or the group is a share group, or is completing a rebalance. [`GroupError::GroupNotFound`]
    /// if a generation is stated of a group that is not there.
    pub fn check_commit(
        &mut self,
        id: &str,
        caller: Caller<'_>,
        knows_epochs: bool,
        offsets: &[(String, i32, Committed)],
        now: i64,
    ) -> Result<(), GroupError> {
        let Some(group) = self.groups.get_mut(id) else {
            // The first offset makes the group.
            return match caller.generation {
                ..0 => Ok(()),
                _ => Err(GroupError::GroupNotFound),
            };
        };
        if let Some(modern) = group.any_modern() {
            return modern.check_commit(caller, knows_epochs, offsets);
        }
        if caller.generation < 0 && group.state == GroupState::Empty {
            return Ok(());
        }
        self.check_member(id, caller)?;
        let group = self.groups.get_mut(id).ok_or(GroupError::UnknownMember)?;
        if group.state == GroupState::CompletingRebalance {
            return Err(GroupError::RebalanceInProgress);
        }
        group.members.change(caller.member_id, |member| member.prolong(now));
        Ok(())
    }

    /// Whether the metadata of a commit is within `offset.metadata.max.bytes`.
    ///
    /// # Errors
    /// [`GroupError::MetadataTooLarge`].
    pub fn check_metadata(&self, metadata: &str) -> Result<(), GroupError> {
        if metadata.len() > self.config.metadata_max_bytes {
            return Err(GroupError::MetadataTooLarge);
        }
        Ok(())
    }

    /// Whether there is memory for a commit, beside what the group has committed before. It counts
    /// against the share of `user`. [`charge`](Self::charge) is called when the commit is stored.
    ///
    /// # Errors
    /// [`GroupError::NoRoomForOffsets`] if the commit would exceed the user's share of memory.
    pub fn check_room(
        &self,
        user: Option<&str>,
        id: &str,
        offsets: &[(String, i32, Committed)],
    ) -> Result<(), GroupError> {
        let known = self.groups.get(id);
        let before = |topic: &str, partition| known.and_then(|group| group.offsets.get(topic, partition));
        let more: usize = (offsets.iter())
            .map(|(topic, partition, committed)| {
                let before = before(topic, *partition).map_or(0, Committed::bytes);
                committed.bytes().saturating_sub(before)
            })
            .sum();
        let topics = offsets.chunk_by(|one, next| one.0 == next.0).map(|same| &same[0].0);
        let new_topics = topics.filter(|topic| known.is_none_or(|group| !group.offsets.has_topic(topic)));
        let of_topics: usize = new_topics.map(|topic| topic_bytes(topic)).sum();
        let is_founding = known.is_none() && !offsets.is_empty();
        let of_group = if is_founding { group_bytes(id) } else { 0 };
        self.check_room_for(user, id, more + of_topics + of_group)
    }

    /// Whether the offsets of a group may take `more` bytes.
    pub(super) fn check_room_for(&self, user: Option<&str>, id: &str, more: usize) -> Result<(), GroupError> {
        let known = self.groups.get(id).filter(|group| group.has_offsets());
        let purpose = known.map_or(Purpose::New, |_| Purpose::Growth);
        let of_offsets = |memory: GroupMemory| memory.offsets;
        if !self
            .accounts
            .has_room(user, purpose, more, (of_offsets, self.config.memory_max))
        {
            return Err(GroupError::NoRoomForOffsets);
        }
        Ok(())
    }

    /// Stores a committed offset, which is durable.
    pub fn committed(&mut self, id: &str, topic: &str, partition: i32, committed: Committed, now: i64) {
        self.put_committed(id.to_owned(), (topic, partition), committed, false, now);
        self.offsets_changed(id);
    }

    /// Deletes a group without members, and its offsets.
    ///
    /// # Errors
    /// [`GroupError::NonEmptyGroup`], [`GroupError::GroupNotFound`]; [`GroupError::HasShareState`]
    /// until a [change](Self::begin_share_change) has deleted the share state.
    pub fn delete(&mut self, id: &str) -> Result<(), GroupError> {
        let group = self.groups.get(id).ok_or(GroupError::GroupNotFound)?;
        if group.state != GroupState::Empty {
            return Err(GroupError::NonEmptyGroup);
        }
        if group.share_bytes() > 0 {
            return Err(GroupError::HasShareState);
        }
        self.remove_group(id);
        Ok(())
    }

    pub(super) fn remove_group(&mut self, id: &str) {
        let Some(group) = self.take_group(id) else { return };
        self.count(id);
        let only_pending = group
            .pending_offsets
            .partitions()
            .filter(|(t, p)| group.offsets.get(t, *p).is_none());
        let mut tombstones: Vec<(Bytes, Option<Bytes>)> = (group.offsets.iter().chain(group.offsets.marks()))
            .map(|(topic, partition, _)| (topic, partition))
            .chain(only_pending)
            .map(|(topic, partition)| (records::offset_key(id, topic, partition), None))
            .collect();
        tombstones.push(
            group
                .any_modern()
                .map_or_else(|| (records::group_key(id), None), ModernGroup::tombstone),
        );
        self.outputs.push_back(Output::Persist {
            group: id.to_owned(),
            records: tombstones,
            has_new_static_id: false,
        });
    }

    /// Deletes offsets, with a result for each partition.
    ///
    /// # Errors
    /// [`GroupError`] for the whole request.
    pub fn delete_offsets(
        &mut self,
        id: &str,
        partitions: &[(String, i32)],
    ) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        if id.is_empty() {
            return Err(GroupError::InvalidGroupId);
        }
        let group = self
            .groups
            .get_mut(id)
            .filter(|group| group.group_type() != GroupType::Share);
        let group = group.ok_or(GroupError::GroupNotFound)?;
        let subscribed = group.subscribed_topics();
        if group.state != GroupState::Empty && subscribed.is_none() {
            return Err(GroupError::NonEmptyGroup);
        }
        let subscribed = if group.state == GroupState::Empty {
            None
        } else {
            subscribed
        };
        let mut tombstones = Vec::new();
        let results = partitions
            .iter()
            .map(|(topic, partition)| {
                if subscribed.as_ref().is_some_and(|s| s.contains(topic)) {
                    return Err(GroupError::SubscribedToTopic);
                }
                // A mark would bring the offset 0 in its place.
                for partition in [*partition, MARK] {
                    if group.remove_offset(topic, partition) {
                        tombstones.push((records::offset_key(id, topic, partition), None));
                    }
                }
                Ok(())
            })
            .collect();
        if !tombstones.is_empty() {
            self.outputs.push_back(Output::Persist {
                group: id.to_owned(),
                records: tombstones,
                has_new_static_id: false,
            });
            self.offsets_changed(id);
        }
        Ok(results)
    }

    /// The groups among `ids` that have expired, or have expired offsets. Offsets expire after
    /// `offsets.retention.minutes` without members; in a stable consumer group, those of topics
    /// that no member subscribes to (KIP-211). A partition with a pending offset keeps its own.
    #[must_use]
    pub fn expiring(&self, ids: &[String], now: i64) -> Vec<String> {
        let retention = self.config.offsets_retention_ms;
        let is_expiring = |group: &Group| {
            expired_partitions(group, retention, now).next().is_some() || is_over(group, retention, now)
        };
        let ids = ids.iter().filter(|id| self.groups.get(*id).is_some_and(is_expiring));
        ids.cloned().collect()
    }

    /// Removes expired offsets of these groups, and groups that have nothing left. The caller names
    /// some groups at a time, because all of them may take long.
    pub fn expire_offsets(&mut self, ids: &[String], now: i64) {
        let retention = self.config.offsets_retention_ms;
        for id in ids {
            let Some(group) = self.groups.get_mut(id) else { continue };
            let expired = expired_partitions(group, retention, now);
            let expired = expired
                .map(|(topic, partition)| (topic.to_owned(), partition))
                .collect();
            self.outputs.extend(forget(group, expired));
            if is_over(group, retention, now) {
                self.remove_group(id);
            } else {
                self.offsets_changed(id);
            }
        }
    }
}

/// The partitions whose committed offsets have expired, and the expired marks.
fn expired_partitions(group: &Group, retention: i64, now: i64) -> impl Iterator<Item = (&str, i32)> {
    let has_expired = expired_offset(group, retention, now);
    let offsets = has_expired.into_iter().flat_map(move |has_expired| {
        (group.offsets.iter())
            .filter(move |(topic, _, committed)| has_expired(topic, committed))
            .map(|(topic, partition, _)| (topic, partition))
            .filter(move |(topic, partition)| !group.pending_offsets.contains(topic, *partition))
    });
    let marks = (group.offsets.marks())
        .filter(move |(_, _, mark)| now - mark.commit_ms >= retention.min(MARK_RETENTION_MS))
        .map(|(topic, partition, _)| (topic, partition));
    offsets.chain(marks)
}

/// Says which offsets of a group have expired; `None` if it keeps all for now.
fn expired_offset(group: &Group, retention: i64, now: i64) -> Option<impl Fn(&str, &Committed) -> bool + use<>> {
    let subscribed = match group.state {
        GroupState::Empty if group.offered_ids.is_empty() => None,
        GroupState::Stable => Some(group.subscribed_topics()?),
        _ => return None,
    };
    let is_standalone = group.protocol_type.is_none();
    let state_since = group.state_since;
    Some(move |topic: &str, committed: &Committed| {
        let since = match &subscribed {
            Some(subscribed) if subscribed.contains(topic) => return false,
            Some(_) => committed.commit_ms,
            None if is_standalone => committed.commit_ms,
            None => committed.commit_ms.max(state_since),
        };
        now - since >= retention
    })
}

/// Whether a group has nothing left, and had no members for a while.
fn is_over(group: &Group, retention: i64, now: i64) -> bool {
    let is_empty = group.state == GroupState::Empty && group.offered_ids.is_empty() && !group.has_offsets();
    is_empty && now - group.state_since >= retention.min(60_000)
}

/// Removes the offsets of partitions from a group. Returns the records that remove them from the
/// log, if there were any.
pub(super) fn forget(group: &mut Group, gone: BTreeSet<(String, i32)>) -> Option<Output> {
    if gone.is_empty() {
        return None;
    }
    let tombstone = |(topic, partition): (String, i32)| {
        group.remove_offset(&topic, partition);
        (records::offset_key(&group.id, &topic, partition), None)
    };
    let records = gone.into_iter().map(tombstone).collect();
    Some(Output::Persist {
        group: group.id.clone(),
        records,
        has_new_static_id: false,
    })
}
