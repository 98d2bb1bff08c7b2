//! `millrace backup list --topic`. [`Backup::List`] is released, and cannot get another field.

use clap::{Arg, ArgMatches, Command, FromArgMatches, Subcommand};
use millrace_client::requests::ClientError;

use super::backup::Backup;

/// The commands of [`Backup`], with the options that it lacks.
pub struct ManageBackup {
    command: Backup,
    topic: Option<String>,
}

impl ManageBackup {
    /// As [`Backup::run`].
    pub fn run(self) -> Result<(String, u8), ClientError> {
        self.command.run_with(self.topic.as_deref())
    }
}

impl FromArgMatches for ManageBackup {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self {
            command: Backup::from_arg_matches(matches)?,
            topic: matches
                .subcommand_matches("list")
                .and_then(|list| list.get_one("topic").cloned()),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Subcommand for ManageBackup {
    fn augment_subcommands(command: Command) -> Command {
        let flag = Arg::new("topic")
            .long("topic")
            .value_name("NAME")
            .help("List only the deleted topics of this name");
        Backup::augment_subcommands(command).mut_subcommand("list", |list| list.arg(flag))
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        Backup::has_subcommand(name)
    }
}
