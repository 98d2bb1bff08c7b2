//! What a member does when the quorum has gone on without entries of its log, after a [`Skip`].
//!
//! Invariant: the member gives up no change that may have been committed. If it knows that the change was committed, it
//! has found a *fork*, and stops. Otherwise it takes no entries until its driver has saved the change.

use std::ops::Range;

use raft::{
    GetEntriesContext,
    eraftpb::{Entry, EntryType, Message, MessageType},
};
use uuid::Uuid;

use super::Quorum;
use crate::metadata::{
    MetadataRecord, Proposal, Snapshot, facts, record,
    skip::{Skip, Tip},
};

/// The last changes of a member's log, which its leader is about to replace without proof.
#[derive(Clone, Debug)]
pub struct DroppedChanges {
    /// The indexes of their entries.
    pub indexes: Range<u64>,
    /// The term of the last entry.
    pub term: u64,
    /// Their records, in order.
    pub records: Vec<MetadataRecord>,
}

#[derive(Default)]
pub(super) struct Forks {
    /// See [`Quorum::fork`].
    index: Option<u64>,
    /// See [`Quorum::hold_dropped_changes`].
    holds_changes: bool,
    unsaved: Option<DroppedChanges>,
    /// The last entry of the changes that the driver has saved.
    saved: Option<Tip>,
}

impl Quorum {
    /// The index of a committed entry of this member that the quorum's leader has replaced. The member takes no
    /// more messages then, and must stop.
    #[must_use]
    pub fn fork(&self) -> Option<u64> {
        self.forks.index
    }

    /// Makes the member keep [dropped changes](Self::dropped_changes) until they are
    /// [saved](Self::note_changes_saved).
    pub fn hold_dropped_changes(&mut self) {
        self.forks.holds_changes = true;
    }

    /// The changes that must be saved before the member takes its leader's entries.
    #[must_use]
    pub fn dropped_changes(&self) -> Option<&DroppedChanges> {
        self.forks.unsaved.as_ref()
    }

    /// Lets the leader's next attempt replace the [dropped changes](Self::dropped_changes).
    pub fn note_changes_saved(&mut self) {
        self.forks.saved = (self.forks.unsaved.take()).map(|saved| (saved.term, saved.indexes.end - 1));
    }

    /// Whether a message must be dropped, because it would replace entries that may have been committed.
    pub(super) fn guards_entries_from(&mut self, message: &Message) -> bool {
        let has_entries = matches!(
            message.get_msg_type(),
            MessageType::MsgAppend | MessageType::MsgSnapshot
        );
        if !has_entries || message.term < self.term() || self.forks.index.is_some() {
            return self.forks.index.is_some();
        }
        let replaced = self.first_replaced(message);
        let committed = replaced.filter(|index| *index <= self.commit_index());
        self.forks.index = self.contradiction(message).or(committed);
        if self.forks.holds_changes && self.forks.unsaved.is_none() && self.forks.saved != Some(self.tip()) {
            self.forks.unsaved = replaced
                .filter(|_| self.forks.index.is_none())
                .and_then(|index| self.changes_from(index));
        }
        self.forks.index.is_some() || self.forks.unsaved.is_some()
    }

    /// The index from which on a leader's message replaces this log, if that leader has skipped terms since.
    fn first_replaced(&self, message: &Message) -> Option<u64> {
        let log = &self.raft.raft.raft_log;
        if message.get_msg_type() == MessageType::MsgSnapshot {
            let (snapshot, own) = (message.get_snapshot(), self.tip());
            // Only a log that is behind by a term can have missed a skip, and decoding a snapshot takes long.
            if own.1 == 0 || snapshot.get_metadata().term <= own.0 {
                return None;
            }
            let records = record::decode::<Snapshot>(&snapshot.data).ok()?.records;
            let skip = facts::skips_in(&records).find(|skip| skip.term > own.0)?;
            let is_lost = |index: &u64| log.term(*index).is_ok_and(|term| (term, *index) > skip.before);
            return (log.first_index() - 1..=own.1).find(is_lost);
        }
        if !log.match_term(message.index, message.log_term) || message.index < log.committed {
            return None;
        }
        let differs = |entry: &&Entry| entry.index <= log.last_index() && !log.match_term(entry.index, entry.term);
        let first = message.entries.iter().find(differs)?.index;
        Skip::between((log.term(first - 1).ok()?, first - 1), message.term).map(|_| first)
    }

    /// The changes in the entries from `first` on, if an operator may miss any.
    fn changes_from(&self, first: u64) -> Option<DroppedChanges> {
        let (log, (term, last)) = (&self.raft.raft.raft_log, self.tip());
        let entries = log.entries(first, None, GetEntriesContext::empty(false)).ok()?;
        let proposals = (entries.iter())
            .filter(|entry| entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty())
            .filter_map(|entry| record::decode::<Proposal>(&entry.data).ok());
        let (indexes, records) = (first..last + 1, Vec::from_iter(proposals.flat_map(|one| one.records)));
        (!records.iter().all(|record| self.is_routine(record))).then_some(DroppedChanges { indexes, term, records })
    }

    /// Whether the cluster makes a change by itself, and again if it is still needed. A skip makes up for its loss.
    fn is_routine(&self, record: &MetadataRecord) -> bool {
        match record {
            MetadataRecord::Partition {
                topic,
                partition,
                state,
            } => (self.image.partition(&Uuid::from_bytes(*topic), *partition))
                .is_some_and(|known| known.replicas == state.replicas),
            MetadataRecord::Broker(_) | MetadataRecord::Listeners { .. } | MetadataRecord::Fence { .. } => true,
            other => matches!(other, MetadataRecord::ProducerIds { .. }),
        }
    }

    /// The first index at which a leader's message contradicts a committed entry. The `raft` crate would panic,
    /// or take the entries for equal.
    fn contradiction(&self, message: &Message) -> Option<u64> {
        let first = match message.get_msg_type() {
            MessageType::MsgSnapshot => {
                let metadata = message.get_snapshot().get_metadata();
                (metadata.index, metadata.term)
            }
            _ => (message.index, message.log_term),
        };
        let log = &self.raft.raft.raft_log;
        let differs = |(index, term): &(u64, u64)| match log.term(*index) {
            Ok(own @ 1..) => own != *term,
            // A snapshot has replaced the entry, whose term was no later than the snapshot's.
            _ => log.term(log.first_index() - 1).is_ok_and(|latest| *term > latest),
        };
        let named = std::iter::once(first).chain(message.entries.iter().map(|entry| (entry.index, entry.term)));
        let mut committed = named.take_while(|(index, _)| *index <= log.committed);
        committed.find(differs).map(|(index, _)| index)
    }
}
