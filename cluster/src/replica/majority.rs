//! Commits at a majority, so that no record waits for the slowest disk, not even the leader's.
//!
//! The replicas in the ISR and the ELR are a partition's *holders*. The metadata has the partition's
//! *slack*, and one invariant connects the two:
//!
//! **At most `slack` holders lack any committed record.**
//!
//! With a slack of 0 that is Kafka's protocol. With more:
//!
//! - The leader commits a record once at most `slack` holders lack it (`leader/watermarks.rs`). As in
//!   Raft, that must be a record of its own epoch, or else all holders must have it.
//! - The controller may elect any holder, which leads once `slack` others are not ahead of it
//!   (`comparison.rs`). Otherwise a holder that is ahead is elected.
//! - The controller drops only holders that may have lost records, and starts a new epoch for that. If
//!   no more than `slack` are left, an election compares all replicas.
//! - Only the leader changes the slack, together with the ISR, and only if the invariant holds for that
//!   ISR alone (`leader/proposals.rs`). The ELR is then dropped.
//!
//! `cluster/model/majority.pml` is a model of these rules.

use millrace_engine::Offset;

/// Which replicas a partition's records wait for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CommitRule {
    /// The partition's [slack](crate::metadata::Image::slack).
    pub slack: usize,
    /// The topic asks for commits at a majority.
    pub at_majority: bool,
}

impl CommitRule {
    /// The rule of a partition with this slack.
    #[must_use]
    pub fn new(slack: usize, at_majority: bool) -> Self {
        Self { slack, at_majority }
    }
}

/// Why a replica's log may lack records that it has acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Doubt {
    None,
    /// The log was recovered after an unclean stop, which a restored snapshot looks like, too.
    UncleanStop,
    /// That recovery dropped a write, which was either torn or damaged. Only nodes of release 0.5 state it.
    DroppedWrite,
}

/// The greatest of `ends` that at most `slack` of them are below. It does not allocate.
pub(super) fn reached_by_all_but(slack: usize, ends: impl Iterator<Item = Offset> + Clone) -> Offset {
    let is_reached = |end: &Offset| ends.clone().filter(|other| other < end).count() <= slack;
    ends.clone().filter(is_reached).max().unwrap_or(Offset::MAX)
}
