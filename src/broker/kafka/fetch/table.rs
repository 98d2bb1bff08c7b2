//! The partitions that a connection fetches, and what their last reads have found. Does no I/O.
//!
//! Invariants:
//! - A partition is [`State::Idle`] only at the offset where its last read ended, and only until a change is
//!   [noted](Table::note_changed).
//! - Only wanted partitions are listed. A wanted one that is not listed is idle, and the client has its offsets.

use std::collections::{HashMap, HashSet};

use millrace_engine::{Offset, shard::Served};

use crate::{
    error::BrokerError,
    kafka::service::sessions::{SessionPartition, Wanted},
    partitions::{Given, More},
};

/// Memory of an entry with its index and its mark, without the topic's name.
const ENTRY_BYTES: usize = 320;

/// The result of a partition's read.
pub(crate) type Outcome = Result<Given<Served>, BrokerError>;

/// What is known of a partition at the offset that the client wants.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum OffsetState {
    /// Nothing: it must be read.
    Unknown,
    /// Its read has failed, and is repeated for every response.
    Failed,
    /// It has records that did not fit in a response, and is read in its turn.
    Behind,
    /// It has nothing below the high watermark.
    Idle,
}

struct WatchedPartition {
    partition: SessionPartition,
    wanted: Wanted,
    is_wanted: bool,
    is_listed: bool,
    /// Holds at offset `next`.
    state: OffsetState,
    next: Offset,
    high_watermark: Offset,
    last_stable: Offset,
    log_start: Offset,
    /// The client has these offsets.
    is_told: bool,
}

impl WatchedPartition {
    fn state(&self) -> OffsetState {
        match self.wanted.offset == self.next {
            true => self.state,
            false => OffsetState::Unknown,
        }
    }

    /// The result of a read that gives no records.
    fn known(&self) -> Given<Served> {
        Given {
            bytes: Served::default(),
            more: More::None,
            high_watermark: self.high_watermark,
            last_stable: self.last_stable,
            aborted: Vec::new(),
            log_start: self.log_start,
            preferred: None,
            diverging: None,
        }
    }
}

/// A listed partition.
#[derive(Clone, Copy)]
pub(super) struct Listed {
    /// Its position in the list.
    pub rank: usize,
    /// Its number in the table.
    pub place: usize,
}

/// The partitions of a connection's fetches. Those that a request leaves out are kept, because clients leave
/// partitions out while they have records of them.
#[derive(Default)]
pub(super) struct Table {
    entries: Vec<WatchedPartition>,
    places: HashMap<SessionPartition, usize>,
    /// Places of the partitions that the next response may concern, in the order in which they are read.
    listed: Vec<usize>,
    wanted_count: usize,
    bytes: usize,
}

impl Table {
    /// Takes all partitions of a fetch. A repeated partition is fetched once.
    pub(super) fn replace(&mut self, all: impl Iterator<Item = (SessionPartition, Wanted)>) {
        for entry in &mut self.entries {
            (entry.is_wanted, entry.is_listed) = (false, false);
        }
        self.listed.clear();
        self.wanted_count = 0;
        // Clients repeat or rotate their order, so most partitions are found without hashing.
        let mut likely = 0;
        for (partition, wanted) in all {
            let place = match self.entries.get(likely) {
                Some(entry) if entry.partition == partition => likely,
                _ => self.place_of(partition, wanted),
            };
            likely = place + 1;
            if !self.entries[place].is_wanted {
                self.want(place, wanted);
            }
        }
    }

    /// Takes the changes of an incremental fetch.
    pub(super) fn change(&mut self, changed: Vec<(SessionPartition, Wanted)>, forgotten: &HashSet<SessionPartition>) {
        for place in forgotten.iter().filter_map(|partition| self.places.get(partition)) {
            let entry = &mut self.entries[*place];
            self.wanted_count -= usize::from(entry.is_wanted);
            (entry.is_wanted, entry.is_listed) = (false, false);
        }
        self.listed.retain(|place| self.entries[*place].is_listed);
        for (partition, wanted) in changed {
            let place = self.place_of(partition, wanted);
            self.want(place, wanted);
        }
    }

    fn place_of(&mut self, partition: SessionPartition, wanted: Wanted) -> usize {
        *self.places.entry(partition).or_insert_with_key(|partition| {
            self.bytes += ENTRY_BYTES + partition.topic.len();
            self.entries.push(WatchedPartition {
                partition: partition.clone(),
                wanted,
                is_wanted: false,
                is_listed: false,
                state: OffsetState::Unknown,
                next: wanted.offset,
                high_watermark: Offset(-1),
                last_stable: Offset(-1),
                log_start: Offset(-1),
                is_told: false,
            });
            self.entries.len() - 1
        })
    }

    fn want(&mut self, place: usize, wanted: Wanted) {
        let entry = &mut self.entries[place];
        let epochs = |wanted: Wanted| (wanted.current_leader_epoch, wanted.last_fetched_epoch);
        if epochs(std::mem::replace(&mut entry.wanted, wanted)) != epochs(wanted) {
            entry.state = OffsetState::Unknown;
        }
        if !std::mem::replace(&mut entry.is_wanted, true) {
            entry.is_told = false;
            self.wanted_count += 1;
        }
        self.list(place);
    }

    fn list(&mut self, place: usize) {
        let entry = &mut self.entries[place];
        if entry.is_wanted && !std::mem::replace(&mut entry.is_listed, true) {
            self.listed.push(place);
        }
    }

    /// Begins the list at a random partition, so that each has its turn without a session. A fixed rotation could
    /// cancel out with the client's own: librdkafka rotates its list by one with every request.
    pub(super) fn shuffle(&mut self) {
        let first = fastrand::usize(..self.listed.len().max(1));
        self.listed.rotate_left(first);
    }

    /// Notes that a partition may have changed since its last read.
    pub(super) fn note_changed(&mut self, place: usize) {
        let entry = &mut self.entries[place];
        if entry.state != OffsetState::Failed {
            entry.state = OffsetState::Unknown;
        }
        self.list(place);
    }

    /// Notes that any partition may have changed, and drops those that are not wanted. The places change, but the
    /// list keeps its order.
    pub(super) fn note_all_changed(&mut self) {
        (0..self.entries.len()).for_each(|place| self.note_changed(place));
        if self.entries.len() == self.wanted_count {
            return;
        }
        let before = std::mem::take(self);
        for old in before.listed.iter().map(|place| &before.entries[*place]) {
            let place = self.place_of(old.partition.clone(), old.wanted);
            self.want(place, old.wanted);
            let partition = old.partition.clone();
            self.entries[place] = WatchedPartition { partition, ..*old };
        }
    }

    /// The listed partitions that are in one of `states`, in their order.
    pub(super) fn listed_in(&self, states: &[OffsetState]) -> Vec<Listed> {
        let all = self
            .listed
            .iter()
            .enumerate()
            .map(|(rank, &place)| Listed { rank, place });
        all.filter(|one| states.contains(&self.entries[one.place].state()))
            .collect()
    }

    /// A partition, and what the client wants of it.
    pub(super) fn wanted(&self, place: usize) -> (SessionPartition, Wanted) {
        let entry = &self.entries[place];
        (entry.partition.clone(), entry.wanted)
    }

    /// Number of partitions of the fetch.
    pub(super) fn wanted_count(&self) -> usize {
        self.wanted_count
    }

    /// Number of partitions, wanted or not.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Approximate size.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Notes the result of a read, whether or not it is sent. Returns the state after its records.
    pub(super) fn note_read(&mut self, place: usize, outcome: &Outcome) -> OffsetState {
        let entry = &mut self.entries[place];
        entry.next = entry.wanted.offset;
        let Ok(given) = outcome else {
            (entry.state, entry.is_told) = (OffsetState::Failed, false);
            return entry.state;
        };
        let offsets = (given.high_watermark, given.last_stable, given.log_start);
        entry.is_told &= offsets == (entry.high_watermark, entry.last_stable, entry.log_start);
        (entry.high_watermark, entry.last_stable, entry.log_start) = offsets;
        entry.next = given.bytes.next_offset().unwrap_or(entry.next);
        entry.state = match given.more {
            _ if given.diverging.is_some() || given.preferred.is_some() => OffsetState::Unknown,
            More::None if entry.next >= given.high_watermark => OffsetState::Idle,
            // A transaction is open, or the records are being downloaded.
            More::None => OffsetState::Unknown,
            More::BesideOthers | More::BeyondItsOwn => OffsetState::Behind,
        };
        entry.state
    }

    /// Shows what a response must say: the `outcomes` of reads, by ascending rank, and the known offsets of other
    /// partitions. It leaves out what the client has, which in a full fetch is nothing. Partitions that gave
    /// records move to the end of the list.
    pub(super) fn tell(&mut self, outcomes: Vec<(usize, Outcome)>, mut show: impl FnMut(&SessionPartition, Outcome)) {
        let (mut outcomes, mut gave, mut ranks) = (outcomes.into_iter().peekable(), Vec::new(), 0..);
        self.listed.retain(|place| {
            let (entry, rank) = (&mut self.entries[*place], ranks.next());
            let outcome = outcomes.next_if(|(of, _)| Some(*of) == rank);
            let outcome = outcome.map_or_else(|| Ok(entry.known()), |(_, outcome)| outcome);
            let has_records = outcome.as_ref().is_ok_and(|given| !given.bytes.is_empty());
            let is_plain = (outcome.as_ref()).is_ok_and(|given| given.diverging.is_none() && given.preferred.is_none());
            if !std::mem::replace(&mut entry.is_told, is_plain) || has_records || !is_plain {
                show(&entry.partition, outcome);
            }
            gave.extend(has_records.then_some(*place));
            entry.is_listed = has_records || entry.state() != OffsetState::Idle;
            entry.is_listed && !has_records
        });
        self.listed.append(&mut gave);
    }
}
