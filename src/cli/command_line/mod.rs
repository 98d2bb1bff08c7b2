//! The commands that are clients of a running cluster, one file for each group: their options, what
//! they ask the cluster through [`client`](millrace_client::requests), and how they show it.

pub use self::at::{At, chosen_cluster};
pub use super::output::{self, Output};
pub use super::settings::{BOOTSTRAP_VARIABLE, PROFILE_VARIABLE, name_and_value};

pub mod acl;
mod at;
#[doc(hidden)]
pub mod backup;
mod backup_check;
mod brokers;
pub mod cert;
mod client_errors;
pub mod cluster;
pub mod cluster_restore;
pub mod cluster_wait;
pub mod config;
pub mod consume;
pub mod core;
#[doc(hidden)]
pub mod core_pins;
pub mod group;
mod lines;
mod meter;
pub mod mirror;
mod names;
mod partitions;
mod place;
pub mod produce;
pub mod profile;
mod profile_file;
mod properties;
mod question;
pub mod quota;
mod record_json;
mod signals;
mod steps;
pub mod support_bundle;
pub mod text;
pub mod topic;
#[doc(hidden)]
pub mod topic_restore;
pub mod txn;
pub mod user;
