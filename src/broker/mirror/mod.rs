//! Mirrors: read-only copies of another cluster's topics, with the same offsets.
//!
//! [`stored`] is what the metadata holds of a mirror, and [`state`] what a shard has of all. Each
//! shard's [`fetcher`] fills the partitions that it leads: a [`track`] has what it knows of one, and
//! its [`position`] decides what to append. On the quorum's leader the [`steward`] copies [`acls`],
//! [`topics`], the offsets of [`groups`] and the [`descriptions`] of rkyv types. All reach the [`source`]
//! through the node's [`relay`]. [`keep`] decides the retention of copies, and [`aborts`] has the markers
//! that differ after a failover. An old source with a [`surplus`] of records is no copy.
//!
//! A fetch belongs to a [`session`], and has the size of a [`window`]. Its records are written in
//! [`pieces`], and if it had no topic ids, after a proof of their [`continuity`] or a [`witness`]. If the source
//! has compacted the batch at the copy's end, a [`lookback`] compares an earlier one. A batch that compaction has
//! [`rewritten`] is compared by its records. [`proofs`] runs these checks.
//!
//! Any node runs the [`commands`] of the [`api`]: [`create`], [`status`], [`verify`], [`promote`],
//! [`failover`] and [`reverse`]. A [`switch`] judges the [`readiness`] of the copies, and may [`freeze`]
//! the source. Commands learn the state of partitions from [`reports`], which are [`calls`] to the
//! leaders, and what a copy never got from [`missing`]. [`service`] starts the tasks and serves those calls.
//!
//! The [`acl_plan`] changes no [`moved_rights`], which a switch stores as its [`rights`]. The dry run
//! and a promotion name the [`lockouts`] that copying cannot prevent. A promotion deletes [`stale_offsets`].
//!
//! Invariants:
//! - A copy holds one history of its source. Nothing that happens at the source truncates it.
//! - A topic that has moved in one of the [`stages`] is in no mirror, so nothing of the source reaches it.
//! - Every change of the metadata names the state of the mirror that it was decided in, and fails in
//!   any other. So a command or a former steward that is late changes nothing.
//! - A command keeps no state of its own, and can be repeated on any node after any of its steps.

mod aborts;
#[cfg(test)]
mod acl_histories;
mod acl_patterns;
mod acl_plan;
mod acls;
pub mod api;
mod calls;
mod commands;
mod continuity;
mod create;
mod descriptions;
mod error;
mod failover;
mod fetcher;
mod freeze;
mod groups;
mod keep;
mod lane;
mod lockouts;
mod lookback;
mod missing;
mod moved_rights;
mod pieces;
mod position;
mod promote;
mod proofs;
mod readiness;
mod relay;
mod reports;
mod reverse;
mod rewritten;
mod rights;
mod selection;
mod service;
mod session;
mod source;
mod stages;
mod stale_offsets;
mod state;
mod status;
mod steward;
mod stored;
mod surplus;
mod switch;
mod topics;
mod track;
mod verify;
mod window;
mod witness;

pub(crate) use self::{service::start, state::AccessControl};
pub use self::{state::Mirrors, status::Stats};
