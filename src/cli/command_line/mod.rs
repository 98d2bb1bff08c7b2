//! The commands that are clients of a running cluster, one file for each group: their options, what
//! they ask the cluster through [`requests`](millrace_cli_common::requests), and how they show it.

use millrace_cli_common::{at, place, profile_file};
pub use millrace_cli_common::{
    at::{At, BOOTSTRAP_VARIABLE, PROFILE_VARIABLE, chosen_cluster},
    output::{self, Output},
    properties::name_and_value,
};
pub use millrace_cli_records::{consume, produce, text};

pub mod acl;
mod arguments;
pub mod backup;
mod backup_check;
mod brokers;
pub mod cert;
pub mod client;
pub mod cluster;
pub(crate) mod cluster_restore;
pub(crate) mod cluster_wait;
pub mod config;
pub mod core;
pub(crate) mod core_pins;
pub mod failure;
pub mod group;
pub mod kafka_tools;
pub mod mirror;
mod names;
mod partitions;
pub mod profile;
mod question;
pub mod quota;
pub mod rule;
pub mod schema;
pub mod set_aside;
mod steps;
pub mod support_bundle;
pub mod top;
pub mod topic;
pub(crate) mod topic_restore;
pub mod txn;
pub mod user;
