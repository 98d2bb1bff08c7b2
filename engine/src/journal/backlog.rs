//! The entries of topics that write much, while the disk does not keep up. They wait here for their share of the disk,
//! and the entries of quiet topics pass them.
//!
//! Invariant: the entries of one topic leave in the order in which they came.

use std::collections::VecDeque;

use rustc_hash::FxHashMap;
use uuid::Uuid;

use super::Entry;
use crate::format::batch::RecordKind;

pub(super) struct Backlog<C> {
    /// No queue is empty.
    topics: FxHashMap<Uuid, VecDeque<Entry<C>>>,
    /// The keys of `topics`, in the order of their turns.
    order: VecDeque<Uuid>,
    /// The queue that was emptied last, whose memory the next topic gets.
    spare: VecDeque<Entry<C>>,
    /// All entries are headers of batches whose own writes have not begun.
    pub(super) is_early: bool,
}

impl<C> Default for Backlog<C> {
    fn default() -> Self {
        Self {
            topics: FxHashMap::default(),
            order: VecDeque::new(),
            spare: VecDeque::new(),
            is_early: false,
        }
    }
}

impl<C> Backlog<C> {
    pub(super) fn has(&self, topic: &Uuid) -> bool {
        self.topics.contains_key(topic)
    }

    pub(super) fn next_topic(&self) -> Option<Uuid> {
        self.order.front().copied()
    }

    pub(super) fn push(&mut self, entry: Entry<C>) {
        let is_header = entry.batch.header.kind == RecordKind::PendingExtent;
        self.is_early = is_header && (self.is_early || self.order.is_empty());
        let topic = entry.batch.header.key.topic;
        let entries = self.topics.entry(topic).or_default();
        if entries.is_empty() {
            *entries = std::mem::take(&mut self.spare);
            self.order.push_back(topic);
        }
        entries.push_back(entry);
    }

    /// Moves entries of at most `bytes_max` to `queue`, but at least one. A topic that has had some goes last.
    pub(super) fn release(&mut self, bytes_max: u64, queue: &mut VecDeque<Entry<C>>) {
        let mut bytes = 0;
        while let Some(topic) = self.next_topic() {
            let entries = self.topics.get_mut(&topic).expect("`order` has the keys of `topics`");
            let is_first = bytes == 0;
            while let Some(entry) =
                entries.pop_front_if(|entry| bytes == 0 || bytes + entry.batch.header.journal_len() <= bytes_max)
            {
                bytes += entry.batch.header.journal_len();
                queue.push_back(entry);
            }
            if !entries.is_empty() {
                // A topic that has only filled up another one's turn keeps its own.
                return self.order.rotate_left(usize::from(is_first));
            }
            self.spare = std::mem::take(entries);
            self.topics.remove(&topic);
            self.order.pop_front();
        }
    }
}
