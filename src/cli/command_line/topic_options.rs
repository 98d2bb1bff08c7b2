//! `millrace topic create --if-not-exists`. [`Topic::Create`] is released, and cannot get another field.

use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches, Subcommand};
use millrace_client::requests::ClientError;

use super::topic::Topic;

/// The commands of [`Topic`], with the options that it lacks.
pub struct ManageTopic {
    command: Topic,
    may_exist: bool,
}

impl ManageTopic {
    /// As [`Topic::run`].
    pub fn run(self) -> Result<String, ClientError> {
        self.command.run_with(self.may_exist)
    }
}

impl FromArgMatches for ManageTopic {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self {
            command: Topic::from_arg_matches(matches)?,
            may_exist: matches
                .subcommand_matches("create")
                .is_some_and(|create| create.get_flag("if-not-exists")),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Subcommand for ManageTopic {
    fn augment_subcommands(command: Command) -> Command {
        let flag = Arg::new("if-not-exists")
            .long("if-not-exists")
            .action(ArgAction::SetTrue)
            .help("Succeed if the topic exists, and leave it as it is");
        Topic::augment_subcommands(command).mut_subcommand("create", |create| create.arg(flag))
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        Topic::has_subcommand(name)
    }
}
