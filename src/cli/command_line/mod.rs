//! The commands that are clients of a running cluster, one file for each group: their options, what
//! they ask the cluster through [`client`](millrace_client::requests), and how they show it.

pub use self::at::{At, BOOTSTRAP_VARIABLE, PROFILE_VARIABLE, chosen_cluster};
pub use super::output::{self, Output};

pub mod acl;
mod at;
mod brokers;
pub mod cert;
mod client_errors;
pub mod cluster;
pub mod cluster_restore;
pub mod cluster_wait;
pub mod config;
pub mod consume;
pub mod core;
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
pub mod support_bundle;
pub mod text;
pub mod topic;
pub mod txn;
pub mod user;

/// Reads an argument of the form NAME=VALUE.
///
/// # Errors
/// A text that says how to write it.
pub fn name_and_value(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("it has no value: write NAME=VALUE")?;
    Ok((name.trim().to_owned(), value.to_owned()))
}
