//! Sends the commands of a mirror to any broker, and repeats them while they may succeed soon. Every
//! command can be repeated, so one whose response was lost is sent again, too.

use std::{
    io, thread,
    time::{Duration, Instant},
};

use millrace_broker::{
    commands::CommandFailure,
    mirror::api::{Action, Command},
};
use millrace_cli_common::requests::{Cluster, cluster::PATIENCE};
use millrace_client::requests::{
    ClientError, Target,
    terminal::{self, escaped},
};
use serde::de::DeserializeOwned;

use crate::{admin_command, progress::ProgressLine};

/// Time between two attempts.
const PAUSE: Duration = Duration::from_millis(100);
/// Time between two messages about what the command is waiting for.
const TELL_EVERY: Duration = Duration::from_secs(30);

/// A connection for the commands of one mirror, with the line that shows their progress.
pub(super) struct MirrorSession {
    cluster: Cluster,
    name: String,
    pub(super) progress: ProgressLine,
    /// Each new reason for a wait is printed at once, also without a terminal.
    pub(super) tells_at_once: bool,
}

impl MirrorSession {
    pub(super) fn open(target: &Target, name: &str, work: &str) -> Result<Self, ClientError> {
        Ok(Self {
            cluster: Cluster::connect(target)?,
            name: name.to_owned(),
            progress: ProgressLine::waiting(work),
            tells_at_once: false,
        })
    }

    /// Tries for as long as other commands wait for a leader.
    pub(super) fn ask<T: DeserializeOwned>(&mut self, action: Action) -> Result<T, ClientError> {
        self.ask_for(action, PATIENCE)?.map_err(ClientError::Refused)
    }

    /// Begins no attempt after `patience`. The inner error is the reason why the last one has failed.
    pub(super) fn ask_for<T: DeserializeOwned>(
        &mut self,
        action: Action,
        patience: Duration,
    ) -> Result<Result<T, String>, ClientError> {
        let name = self.name.clone();
        let (command, began) = (Command { name, action }, Instant::now());
        let (mut told_at, mut told) = (began, String::new());
        loop {
            let reason = match self.attempt(&command) {
                Ok(Ok(response)) => return Ok(Ok(response)),
                Ok(Err(refusal)) if refusal.is_passing => escaped(&refusal.reason).into_owned(),
                Ok(Err(refusal)) => return Err(ClientError::Refused(escaped(&refusal.reason).into_owned())),
                Err(error) if error.passes() => error.to_string(),
                Err(error) => return Err(error),
            };
            if began.elapsed() + PAUSE > patience {
                return Ok(Err(reason));
            }
            self.progress.describe(&reason);
            if told_at.elapsed() >= TELL_EVERY || self.tells_at_once && reason != told {
                told_at = Instant::now();
                self.progress.tell(format_args!("millrace: still waiting: {reason}"));
                told = reason;
            }
            thread::sleep(PAUSE);
        }
    }

    fn attempt<T: DeserializeOwned>(&mut self, command: &Command) -> Result<Result<T, CommandFailure>, ClientError> {
        // This learns of the other brokers, and turns to one of them if the first is gone.
        self.cluster.metadata(Some(&[]))?;
        admin_command::send(self.cluster.any(), command)
    }
}

/// Returns `text` if there is no `failure`. Otherwise prints it, and fails.
pub(super) fn unless(text: String, failure: Option<String>) -> Result<String, ClientError> {
    let Some(failure) = failure else { return Ok(text) };
    // The error matters more than a failure to print.
    _ = terminal::write(io::stdout(), &text);
    Err(ClientError::Refused(escaped(&failure).into_owned()))
}
