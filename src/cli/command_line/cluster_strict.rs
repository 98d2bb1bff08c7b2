//! `millrace cluster status --strict`. [`Cluster::Status`] is released, and cannot get another field.

use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches, Subcommand};
use millrace_client::requests::ClientError;

use super::cluster::{Cluster, ClusterError, DEGRADED};
use crate::{admin::status::Status, output::show};

/// The commands of [`Cluster`], with the options that it lacks.
pub struct Manage {
    command: Cluster,
    is_strict: bool,
}

impl Manage {
    /// As [`Cluster::run`].
    pub fn run(self) -> Result<(String, u8), ClusterError> {
        match self.command {
            Cluster::Status { output, at, .. } if self.is_strict => {
                let status = Status::of(&at.target()?)?;
                let unknown = "--strict needs Describe on the cluster, and a Millrace broker that is newer than 0.3";
                let is_safe = status.is_safe().ok_or_else(|| ClientError::Refused(unknown.into()))?;
                let code = if is_safe && !status.is_degraded() { 0 } else { DEGRADED };
                Ok((show(output, &status, ToString::to_string), code))
            }
            command => command.run(),
        }
    }
}

impl FromArgMatches for Manage {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self {
            command: Cluster::from_arg_matches(matches)?,
            is_strict: matches
                .subcommand_matches("status")
                .is_some_and(|status| status.get_flag("strict")),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Subcommand for Manage {
    fn augment_subcommands(command: Command) -> Command {
        let strict = Arg::new("strict")
            .long("strict")
            .action(ArgAction::SetTrue)
            .conflicts_with("watch")
            .help("Also exit with 3 if a drain is unfinished, or the loss of a node or rack can interrupt the cluster");
        Cluster::augment_subcommands(command).mut_subcommand("status", |status| status.arg(strict))
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        Cluster::has_subcommand(name)
    }
}
