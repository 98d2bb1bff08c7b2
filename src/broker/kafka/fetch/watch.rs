//! The reads and waits of a connection's fetches. What one fetch has found out serves the next, with or without
//! a fetch session: an idle partition is neither read nor waited for on its shard, which
//! [tells](millrace_engine::watch) the connection when the partition changes.
//!
//! Invariant: an idle partition has a mark that was left before its last read.

use std::{collections::HashSet, rc::Rc, time::Duration};

use futures_lite::future;
use millrace_engine::{sync::Permit, watch::MarkReceiver};

use super::{
    appetite::{Appetite, Speed},
    reads::{Asked, Reads},
    table::{Listed, OffsetState, Outcome, Table},
};
use crate::{
    hangups::Hangup,
    kafka::{
        limits::response_memory,
        service::{
            Service,
            lasting::Lasting,
            sessions::{Partitions, SessionPartition, Wanted},
        },
    },
    node::services::NodePlatform,
    partitions::{Isolation, SHARE_MIN, Sharing},
    tiering::reads::reader::Presence,
};

/// Times that a wait for bytes restarts because another partition has changed. After that, all partitions take
/// part in the wait.
const RESTARTS_MAX: usize = 3;
/// The most bytes of a response to a slow consumer that is behind: the usual limit of sixteen partitions.
const BACKLOG_BYTES_MAX: u64 = 16 << 20;

/// Results of reads, each with the rank of its partition in the table's list.
pub(crate) type Outcomes = Vec<(usize, Outcome)>;

/// What a connection keeps from one fetch to the next.
#[derive(Default)]
pub(crate) struct FetchWatch {
    table: Table,
    marks: MarkReceiver,
    /// The session whose partitions the table has, and the epoch of its next request.
    session: Option<(i32, i32)>,
    /// What the table's states were found with.
    asked: Option<Asked>,
    lasting: Lasting,
    presence: Presence,
    pub(crate) appetite: Appetite,
}

impl FetchWatch {
    /// Takes the partitions of a full fetch.
    pub(crate) fn replace(&mut self, all: impl Iterator<Item = (SessionPartition, Wanted)>) {
        self.table.replace(all);
        self.session = None;
    }

    /// Drops what is remembered. The connection stays the same reader of the object store.
    pub(crate) fn forget(&mut self) {
        let mut before = std::mem::take(self);
        std::mem::swap(&mut self.presence, &mut before.presence);
    }

    /// The partitions of the full fetch, in its order.
    pub(crate) fn partitions(&self) -> Partitions {
        let all = [
            OffsetState::Unknown,
            OffsetState::Failed,
            OffsetState::Behind,
            OffsetState::Idle,
        ];
        self.partitions_of(&self.table.listed_in(&all))
    }

    /// All partitions of the fetch, with the idle ones that an incremental fetch does not list. They are read again.
    pub(crate) fn all_partitions(&mut self) -> Partitions {
        self.doubt_all();
        self.partitions()
    }

    /// Notes the session that the full fetch has begun; 0 if it has begun none.
    pub(crate) fn begin(&mut self, session_id: i32) {
        match session_id {
            0 => self.table.shuffle(),
            _ => self.session = Some((session_id, 1)),
        }
    }

    /// Takes the changes of an incremental fetch, which have left its session with `all`.
    pub(crate) fn change(
        &mut self,
        (session_id, epoch): (i32, i32),
        (changed, forgotten): (Vec<(SessionPartition, Wanted)>, &HashSet<SessionPartition>),
        all: &Partitions,
    ) {
        if self.session == Some((session_id, epoch)) {
            self.table.change(changed, forgotten);
        } else {
            self.table.replace(all.iter().cloned());
            self.table.shuffle();
        }
        self.session = Some((session_id, epoch.checked_add(1).unwrap_or(1)));
    }

    /// Number of partitions of the fetch.
    pub(crate) fn partition_count(&self) -> usize {
        self.table.wanted_count()
    }

    /// Number of partitions that are remembered, which need not exist.
    pub(crate) fn remembered_count(&self) -> usize {
        self.table.len()
    }

    /// Approximate size.
    pub(crate) fn bytes(&self) -> usize {
        self.table.bytes()
    }

    /// See [`Table::tell`]. `outcomes` are those of the last read.
    pub(crate) fn tell(&mut self, outcomes: Outcomes, show: impl FnMut(&SessionPartition, Outcome)) {
        self.table.tell(outcomes, show);
    }

    fn partitions_of(&self, listed: &[Listed]) -> Partitions {
        Rc::new(listed.iter().map(|one| self.table.wanted(one.place)).collect())
    }

    fn take_changes(&mut self) {
        for place in self.marks.take_changed() {
            self.table.note_changed(place);
        }
    }

    fn disarm(&mut self, place: usize) {
        self.marks.disarm(place);
        self.table.note_changed(place);
    }

    fn doubt_all(&mut self) {
        self.marks = MarkReceiver::default();
        self.table.note_all_changed();
    }
}

/// One fetch of a connection.
pub(crate) struct Fetching<'a, P: NodePlatform> {
    pub service: &'a Rc<Service<P>>,
    pub watch: &'a mut FetchWatch,
    pub asked: Asked,
    pub isolation: Isolation,
}

impl<P: NodePlatform> Fetching<'_, P> {
    /// The broker's limit for this response. Unless the operator has set one, a slow consumer with a backlog gets a
    /// higher one, because a single batch may fill the default.
    pub(crate) fn bytes_max(&self) -> usize {
        let context = &self.service.context;
        let configured = context.settings().fetch_max_bytes.as_usize();
        if self.watch.appetite.speed() != Speed::Slow
            || context.shared.static_settings.is_set("fetch.max.bytes")
            || self.watch.table.listed_in(&[OffsetState::Behind]).len() < 2
        {
            return configured;
        }
        configured.max(BACKLOG_BYTES_MAX.min(self.service.answers.free() / 4) as usize)
    }

    fn sharing(&self) -> Sharing {
        match self.watch.appetite.speed() {
            Speed::Quick => Sharing::InOrder,
            Speed::Unknown | Speed::Slow => Sharing::Even,
        }
    }

    /// Reads the partitions that are not idle, together up to `max_bytes` or the free response memory.
    pub(crate) async fn read(&mut self, max_bytes: usize) -> (Outcomes, Permit) {
        let (service, watch) = (self.service, &mut *self.watch);
        let is_asked_alike = watch.asked.replace(self.asked.clone()).as_ref() == Some(&self.asked);
        if !(watch.lasting.renew(&service.context) && is_asked_alike) {
            watch.doubt_all();
        }
        watch.take_changes();
        let mut behind = watch.table.listed_in(&[OffsetState::Behind]);
        if watch.session.is_none() {
            // The list begins at random among all partitions, which favours those that follow many idle ones.
            let first = fastrand::usize(..behind.len().max(1));
            behind.rotate_left(first);
        }
        let others = watch.table.listed_in(&[OffsetState::Unknown, OffsetState::Failed]);
        let mut outcomes = Outcomes::new();
        if behind.is_empty() && others.is_empty() {
            return (outcomes, service.answers.nothing());
        }
        let mut permit = response_memory::take(&service.answers, max_bytes, |time| service.context.sleep(time)).await;
        let room = permit.bytes() as usize;
        // A backlog leaves a quarter to the partitions whose consumer keeps up.
        let backlog_room = if others.is_empty() { room } else { room - room / 4 };
        let mut used = self.read_in_turns(&behind, backlog_room, &mut outcomes).await;
        used += (self.read_some(&others, room.saturating_sub(used), used == 0, &mut outcomes)).await;
        outcomes.sort_unstable_by_key(|(rank, _)| *rank);
        permit.resize(used as u64);
        (outcomes, permit)
    }

    /// Reads only as many partitions of a backlog as fill the room. If all shards shared it, each would be woken,
    /// and would read a small piece from the disk. Returns the memory of the results.
    async fn read_in_turns(&mut self, mut behind: &[Listed], room: usize, outcomes: &mut Outcomes) -> usize {
        let mut limits = 0;
        let filling = behind.iter().take_while(|one| {
            let limit = usize::try_from(self.watch.table.wanted(one.place).1.max_bytes).unwrap_or(0);
            limits += match self.sharing() {
                Sharing::InOrder => limit,
                Sharing::Even => limit.min(SHARE_MIN),
            };
            limits <= room
        });
        let (mut count, mut used) = (filling.count().max(1), 0);
        while !behind.is_empty() && used <= room / 2 {
            let (now, later) = behind.split_at(count.min(behind.len()));
            used += self.read_some(now, room - used, used == 0, outcomes).await;
            // These partitions had little left, and so may the next ones.
            (behind, count) = (later, 4 * count);
        }
        used
    }

    /// Reads partitions on all their shards at once. Returns the memory of the results.
    async fn read_some(&mut self, listed: &[Listed], room: usize, is_first: bool, outcomes: &mut Outcomes) -> usize {
        if listed.is_empty() {
            return 0;
        }
        let marks = listed.iter().map(|one| self.watch.marks.arm(one.place)).collect();
        let read = self.reads(listed).read_and_mark(marks, room, is_first).await;
        let mut used = 0;
        for (one, outcome) in listed.iter().zip(read) {
            if self.watch.table.note_read(one.place, &outcome) != OffsetState::Idle {
                self.watch.marks.disarm(one.place);
            }
            used += outcome.as_ref().map_or(0, |given| given.size());
            outcomes.push((one.rank, outcome));
        }
        used
    }

    fn reads(&self, listed: &[Listed]) -> Reads<'_, P> {
        Reads::new(self.service, self.watch.partitions_of(listed), self.asked.clone())
            .at(self.isolation)
            .shared(self.sharing())
            .of(self.watch.presence.reader())
    }

    /// Waits after a read that has given less than `min_bytes`, at most for `time` or until the client hangs up.
    /// Returns true if the wait is over, and false if a partition has changed, which may not be enough.
    pub(crate) async fn wait(&mut self, min_bytes: u64, time: Duration, hangup: &Hangup) -> bool {
        const NOT_IDLE: &[OffsetState] = &[OffsetState::Unknown, OffsetState::Behind];
        let context = &self.service.context;
        if self.watch.table.listed_in(NOT_IDLE).is_empty() {
            let over = future::or(context.sleep(time), hangup.wait());
            return !ends_first(self.watch.marks.wait(), over).await;
        }
        // The shards of the partitions that are not idle count bytes, and wake nobody before there are enough.
        let deadline = context.now() + time;
        for restarts in 0.. {
            if restarts == RESTARTS_MAX {
                self.watch.doubt_all();
            }
            self.watch.take_changes();
            let listed = self.watch.table.listed_in(NOT_IDLE);
            listed.iter().for_each(|one| self.watch.disarm(one.place));
            let mut reads = self.reads(&listed);
            let time = deadline.saturating_duration_since(context.now());
            if !reads.are_all_here()
                || ends_first(reads.wait_for_more(min_bytes, time, hangup), self.watch.marks.wait()).await
            {
                break;
            }
        }
        true
    }
}

/// Waits for either future. Returns whether `first` has ended.
async fn ends_first(first: impl Future<Output = ()>, second: impl Future<Output = ()>) -> bool {
    let first = async {
        first.await;
        true
    };
    let second = async {
        second.await;
        false
    };
    future::or(first, second).await
}
