//! What several handlers share, one file for each subject.

pub(crate) mod acls;
pub mod check;
pub mod clients;
pub mod commands;
pub(super) mod commits;
pub mod configs;
pub mod core_dirs;
pub mod cores;
pub mod create;
pub mod dead_letters;
pub(super) mod delegation;
pub mod features;
pub mod health;
pub(super) mod members;
pub(crate) mod operations;
pub mod quota_entities;
pub(crate) mod raft_voters;
pub(crate) mod repeats;
pub mod revocations;
pub mod set_aside;
pub(crate) mod share_offsets;
pub mod survival;
pub mod tier_status;
pub mod topics;
pub mod transactions;
pub mod usage;
