//! How many moves run at once. Until a move ends, its partition takes space and traffic on one more node.

use std::collections::BTreeMap;

use super::{Move, Usage};
use crate::metadata::NodeId;

/// Moves in the whole cluster. They fit into one change of the metadata.
const MOVES_MAX: usize = 1_000;
/// A node receives so many replicas of any size, or more if they have at most [`BYTES_MAX`] together.
const LARGE_MAX: usize = 2;
const BYTES_MAX: u64 = 64 << 20;

#[derive(Default)]
struct Incoming {
    count: usize,
    bytes: u64,
}

/// The moves that run.
pub struct Window<'a> {
    usage: &'a Usage,
    count: usize,
    incoming: BTreeMap<NodeId, Incoming>,
}

impl<'a> Window<'a> {
    /// The moves of damaged logs take no place, because they may wait for good. The caller leaves out those of offline
    /// partitions, for the same reason.
    #[must_use]
    pub fn new<'m>(usage: &'a Usage, running: impl IntoIterator<Item = &'m Move>) -> Self {
        let mut window = Self {
            usage,
            count: 0,
            incoming: BTreeMap::new(),
        };
        let is_sound = |one: &&Move| !usage.log(&one.topic, one.partition).is_damaged;
        running.into_iter().filter(is_sound).for_each(|one| window.add(one));
        window
    }

    /// Counts a move as running, if it may begin now.
    pub fn admit(&mut self, one: &Move) -> bool {
        let bytes = self.usage.log(&one.topic, one.partition).bytes;
        let takes = |node: &Incoming| node.count < LARGE_MAX || node.bytes.saturating_add(bytes) <= BYTES_MAX;
        let may_begin =
            self.count < MOVES_MAX && one.receivers().all(|node| self.incoming.get(&node).is_none_or(takes));
        if may_begin {
            self.add(one);
        }
        may_begin
    }

    fn add(&mut self, one: &Move) {
        self.count += 1;
        for node in one.receivers() {
            let incoming = self.incoming.entry(node).or_default();
            incoming.count += 1;
            incoming.bytes = incoming
                .bytes
                .saturating_add(self.usage.log(&one.topic, one.partition).bytes);
        }
    }
}
