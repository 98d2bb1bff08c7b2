//! The state of one partition that is read.

use std::{collections::VecDeque, time::Instant};

use uuid::Uuid;

use crate::{
    consumer::{
        event::Cause,
        position::{NO_EPOCH, Position, Seek},
    },
    error::Error,
    network::{Lane, Route},
};

/// Leader epochs that are remembered. Earlier offsets are committed without their epoch.
const EPOCHS_MAX: usize = 16;

/// The fetch position. It runs ahead of the position by what waits in the queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Cursor {
    /// The next offset to fetch.
    At(i64),
    /// The group's committed offset is needed.
    Committed,
    /// The leader must say which offset `goal` stands for. Some goals need the log's `end` first.
    Lookup { goal: Seek, end: Option<i64>, cause: Cause },
    /// Only a seek makes it continue.
    Stopped,
}

/// How far a partition is on its way to another member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ownership {
    Owned,
    /// No more records are handed out, but the application still counts it as its own.
    Revoked,
    /// The application has released the partition, and only earlier commits are waited for.
    Released,
}

/// Which replica a partition's records are read from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Replica {
    /// The leader, which may name a follower.
    Leader,
    /// The follower that the leader has named, until the leader is asked again.
    Follower { broker: i32, until: Instant },
    /// The leader, which is not told the consumer's rack, because a follower has failed.
    OnlyLeader { until: Instant },
}

pub(super) struct ReadPartition {
    pub(super) cursor: Cursor,
    /// Changes whenever responses to earlier requests must be ignored.
    pub(super) token: u64,
    /// Whether a lookup with this token is in flight.
    pub(super) is_asked: bool,
    /// The offset after what was handed out; `None` until a seek is resolved.
    pub(super) position: Option<i64>,
    /// The first position that it had.
    pub(super) started_at: Option<i64>,
    /// The offset that the coordinator is known to have.
    pub(super) committed: Option<i64>,
    pub(super) epochs: Epochs,
    pub(super) topic_id: Uuid,
    /// The leader, on the lane for fetches.
    pub(super) route: Option<Route>,
    pub(super) leader_epoch: i32,
    pub(super) replica: Replica,
    /// Followers that have failed since one last served for its whole time.
    pub(super) follower_failures: u32,
    pub(super) high_watermark: Option<i64>,
    pub(super) ownership: Ownership,
    pub(super) is_paused: bool,
    /// Whether an error of this partition waits in the queue. Nothing is tried meanwhile, so errors
    /// cannot pile up.
    pub(super) has_queued_error: bool,
    pub(super) retry_at: Option<Instant>,
    /// Failures in a row, and the last of them.
    pub(super) failures: u32,
    pub(super) failure: Option<Error>,
    /// When the partition last got a response, or needed none.
    pub(super) healthy_at: Instant,
}

impl ReadPartition {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            cursor: Cursor::Stopped,
            token: 0,
            is_asked: false,
            position: None,
            started_at: None,
            committed: None,
            epochs: Epochs::default(),
            topic_id: Uuid::nil(),
            route: None,
            leader_epoch: NO_EPOCH,
            replica: Replica::Leader,
            follower_failures: 0,
            high_watermark: None,
            ownership: Ownership::Owned,
            is_paused: false,
            has_queued_error: false,
            retry_at: None,
            failures: 0,
            failure: None,
            healthy_at: now,
        }
    }

    /// Whether requests may be sent for it.
    pub(super) fn is_active(&self) -> bool {
        self.ownership == Ownership::Owned && !self.has_queued_error && self.retry_at.is_none()
    }

    pub(super) fn is_fetchable(&self) -> bool {
        self.is_active() && !self.is_paused && matches!(self.cursor, Cursor::At(_))
    }

    /// The broker that its records are read from.
    pub(super) fn source(&self) -> Option<Route> {
        match self.replica {
            Replica::Follower { broker, .. } => Some(Route::new(broker, Lane::Fetch)),
            Replica::Leader | Replica::OnlyLeader { .. } => self.route,
        }
    }

    /// Whether its request in flight, if any, is a read from a follower. Lookups go to the leader.
    pub(super) fn reads_follower(&self) -> bool {
        matches!((self.replica, self.cursor), (Replica::Follower { .. }, Cursor::At(_)))
    }

    pub(super) fn note_success(&mut self, now: Instant) {
        (self.healthy_at, self.failures, self.failure) = (now, 0, None);
    }

    pub(super) fn position_at(&self, offset: i64) -> Position {
        Position {
            offset,
            leader_epoch: self.epochs.before(offset),
            topic_id: self.topic_id,
        }
    }
}

/// The latest leader epochs of the fetched records, each with its first known offset, in order.
#[derive(Default, Debug)]
pub(super) struct Epochs(VecDeque<(i32, i64)>);

impl Epochs {
    pub(super) fn note(&mut self, epoch: i32, offset: i64) {
        if self.0.back().is_none_or(|(last, _)| *last != epoch) {
            if self.0.len() == EPOCHS_MAX {
                self.0.pop_front();
            }
            self.0.push_back((epoch, offset));
        }
    }

    /// The epoch of the last record before `offset`.
    pub(super) fn before(&self, offset: i64) -> i32 {
        let found = self.0.iter().rev().find(|(_, start)| *start < offset);
        found.map_or(NO_EPOCH, |(epoch, _)| *epoch)
    }

    /// The first known offset of the epochs after `epoch`.
    pub(super) fn end_of(&self, epoch: i32) -> Option<i64> {
        self.0.iter().find(|(later, _)| *later > epoch).map(|(_, start)| *start)
    }

    /// Forgets the records from `offset` on.
    pub(super) fn truncate(&mut self, offset: i64) {
        self.0.retain(|(_, start)| *start < offset);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}
