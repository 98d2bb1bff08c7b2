//! Offsets in transactions: they are pending from their record until the producer's marker.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_engine::kafka_batch::Outcome;

use super::{
    super::{
        classic::{Group, GroupState},
        error::GroupError,
        modern,
        offsets::Committed,
        pending::{Producer, TRANSACTION_BYTES},
        records::{self, GroupRecord},
    },
    Caller, Coordinator,
};

/// Keys and values of the records of one producer's transactional batch.
pub type TransactionRecords = (Producer, Vec<(Bytes, Option<Bytes>)>);

impl Coordinator {
    /// Whether a caller may commit in a transaction; [`pend`](Self::pend) is called when the
    /// records are durable. A producer that names no member is not checked, since versions 0 to 2
    /// of TxnOffsetCommit cannot name one. A rebalance does not stop a member of the current
    /// generation. For `offsets`, see [`check_commit`](Self::check_commit).
    ///
    /// # Errors
    /// The caller is not a member, or states a wrong generation or epoch. A stale member epoch is
    /// reported as [`GroupError::IllegalGeneration`], which producers can handle.
    pub fn check_transactional_commit(
        &self,
        id: &str,
        caller: Caller<'_>,
        offsets: &[(String, i32, Committed)],
    ) -> Result<(), GroupError> {
        if id.is_empty() {
            return Err(GroupError::InvalidGroupId);
        }
        let has_generation = caller.generation >= 0;
        let is_named = !caller.member_id.is_empty() || caller.instance_id.is_some();
        if let Some(modern) = self.modern(id) {
            return match modern.check_commit(caller, true, offsets) {
                Err(GroupError::UnknownMember) if !has_generation && !is_named => Ok(()),
                Err(GroupError::StaleMemberEpoch) => Err(GroupError::IllegalGeneration),
                checked => checked,
            };
        }
        match self.groups.get(id) {
            None if has_generation => Err(GroupError::GroupNotFound),
            Some(group) if has_generation || (is_named && group.state != GroupState::Empty) => {
                self.check_member(id, caller)
            }
            _ => Ok(()),
        }
    }

    /// Whether there is memory for offsets of a producer's transaction, within the share of `user`.
    /// One transaction at a time may always replace a committed offset, as a plain commit may.
    ///
    /// # Errors
    /// [`GroupError::NoRoomForOffsets`] if the offsets would exceed the user's share of memory.
    pub fn check_room_to_pend(
        &self,
        user: Option<&str>,
        id: &str,
        producer_id: i64,
        offsets: &[(String, i32, Committed)],
    ) -> Result<(), GroupError> {
        let group = self.groups.get(id);
        let replaces = |(topic, partition, offset): &(String, i32, Committed)| {
            let group = group.filter(|group| !group.pending_offsets.contains(topic, *partition));
            let before = group.and_then(|group| group.offsets.get(topic, *partition));
            before.is_some_and(|before| offset.bytes() <= before.bytes())
        };
        if !offsets.is_empty() && offsets.iter().all(replaces) {
            return Ok(());
        }
        let pending = group.map(|group| &group.pending_offsets);
        let growth = |(topic, partition, offset): &(String, i32, Committed)| {
            let before = pending.and_then(|pending| pending.get(producer_id, topic, *partition));
            2 * offset.bytes().saturating_sub(before.map_or(0, Committed::bytes))
        };
        let is_new = !self.transactions.contains(&(producer_id, id.to_owned()));
        let of_transaction = if is_new { TRANSACTION_BYTES + id.len() } else { 0 };
        self.check_room_for(user, id, of_transaction + offsets.iter().map(growth).sum::<usize>())
    }

    /// Stores offsets of a transaction, whose records are durable. Nobody reads them until
    /// [`end_transaction`](Self::end_transaction) commits them.
    pub fn pend(&mut self, id: &str, producer: Producer, offsets: &[(String, i32, Committed)], now: i64) {
        for (topic, partition, offset) in offsets {
            self.put_pending(id, producer, (topic, *partition), offset.clone(), false, now);
        }
        self.offsets_changed(id);
    }

    fn put_pending(
        &mut self,
        id: &str,
        producer: Producer,
        (topic, partition): (&str, i32),
        offset: Committed,
        repeats: bool,
        now: i64,
    ) {
        self.transactions.insert((producer.0, id.to_owned()));
        let group = (self.groups.entry(id.to_owned())).or_insert_with(|| Group::new(id.to_owned(), now));
        // Offsets of a deleted topic with this name are removed now, because their later tombstone
        // would remove this offset too.
        let earlier = (group.pending_offsets.of_partition(topic, partition).next())
            .map(|(_, earlier)| earlier)
            .or_else(|| group.offsets.get(topic, partition));
        if earlier.is_some_and(|earlier| earlier.topic_id.is_some() && earlier.topic_id != offset.topic_id) {
            group.remove_offset(topic, partition);
        }
        group.pending_offsets.put(producer, topic, partition, offset, repeats);
    }

    /// Commits or drops the pending offsets of a producer in all groups, as its marker says.
    pub fn end_transaction(&mut self, producer_id: i64, outcome: Outcome) {
        for id in self.apply_marker(producer_id, outcome) {
            self.offsets_changed(&id);
        }
    }

    /// Loads a marker of `__consumer_offsets`.
    pub fn load_marker(&mut self, producer_id: i64, outcome: Outcome) {
        self.apply_marker(producer_id, outcome);
    }

    /// Returns the ids of the groups that have changed.
    fn apply_marker(&mut self, producer_id: i64, outcome: Outcome) -> Vec<String> {
        let from = self.transactions.range((producer_id, String::new())..);
        let of_producer = from.take_while(|(producer, _)| *producer == producer_id);
        let ids: Vec<String> = of_producer.map(|(_, id)| id.clone()).collect();
        for id in &ids {
            self.transactions.remove(&(producer_id, id.clone()));
            let group = self.groups.get_mut(id).expect("a group's transactions go with it");
            let committed = group.pending_offsets.end(producer_id, outcome == Outcome::Commit);
            for (topic, partition, offset) in committed.iter().flat_map(|offsets| offsets.iter()) {
                group.offsets.put(topic, partition, offset.clone());
            }
            // The transaction alone made this group, so the log needs no tombstone.
            if group.protocol_type.is_none() && group.offered_ids.is_empty() && !group.has_offsets() {
                self.take_group(id);
            }
        }
        ids
    }

    /// Decodes and loads a record of `__consumer_offsets`; `producer` is that of a transactional
    /// batch. False if it does not decode, or has no meaning in a transaction.
    #[must_use]
    pub fn load_stored(&mut self, producer: Option<Producer>, key: &[u8], value: Option<&[u8]>, now: i64) -> bool {
        let Some(record) = records::decode(key, value, now) else {
            let record = modern::records::decode(key, value).filter(|_| producer.is_none());
            return (record.map(|(id, kind, entry)| self.load_modern(id, kind, entry, now))).is_some();
        };
        match record {
            GroupRecord::Offset {
                group,
                topic,
                partition,
                committed: Some(offset),
            } => {
                let repeats = value.is_some_and(records::is_repeated_offset);
                match producer {
                    Some(producer) => self.put_pending(&group, producer, (&topic, partition), offset, repeats, now),
                    None => self.put_committed(group, (&topic, partition), offset, repeats, now),
                }
            }
            _ if producer.is_some() => return false,
            record => self.load(record, now),
        }
        true
    }

    /// The pending offsets of these groups as transactional batches, which follow their
    /// [`snapshot`](Self::snapshot) in this order.
    #[must_use]
    pub fn snapshot_transactions(&self, ids: &[String]) -> Vec<TransactionRecords> {
        // Each partition's first offset comes before any second one, so that the later still wins.
        let mut batches = BTreeMap::<(usize, Producer), Vec<_>>::new();
        for group in ids.iter().filter_map(|id| self.groups.get(id)) {
            let pending = &group.pending_offsets;
            for (topic, partition) in pending.partitions() {
                for (place, (producer, offset)) in pending.of_partition(topic, partition).enumerate() {
                    batches.entry((place, producer)).or_default().push((
                        records::offset_key(&group.id, topic, partition),
                        Some(records::repeated_offset_value(offset)),
                    ));
                }
            }
        }
        let without_place = |((_, producer), records)| (producer, records);
        batches.into_iter().map(without_place).collect()
    }
}
