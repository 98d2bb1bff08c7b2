//! What each tool gives the dispatcher, and how it refuses.

use clap::{ArgMatches, Command};
use millrace_client::requests::ClientError;

/// One of Kafka's tools.
pub(super) struct Tool {
    /// Without `.sh`.
    pub(super) name: &'static str,
    pub(super) command: fn() -> Command,
    /// The flags and subcommands of Kafka's tool that this one lacks, each with what to do instead.
    pub(super) unsupported: &'static [(&'static str, &'static str)],
    /// The exit code for wrong usage.
    pub(super) usage_code: u8,
    /// Returns what the tool prints.
    pub(super) run: fn(&ArgMatches) -> Result<String, ClientError>,
}

pub(super) fn refused(reason: impl Into<String>) -> ClientError {
    ClientError::Refused(reason.into())
}
