//! Sends the steps of a long command. Every step can be repeated, so one whose response was lost is sent again.

use std::{
    thread,
    time::{Duration, Instant},
};

use millrace_broker::commands::{Arguments, CommandFailure};
use millrace_cli_common::requests::{Cluster, cluster::PATIENCE};
use millrace_client::requests::{ClientError, terminal::escaped};
use serde::de::DeserializeOwned;

use super::At;
use crate::{admin_command, progress::ProgressLine};

/// First and longest time between two attempts.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// Time between two messages about what the command is waiting for.
const TELL_EVERY: Duration = Duration::from_secs(30);

/// Why an attempt has failed.
pub(super) enum AttemptFailure {
    /// The next one may succeed.
    Passing(ClientError),
    Lasting(ClientError),
}

impl From<ClientError> for AttemptFailure {
    fn from(error: ClientError) -> Self {
        match error.passes() {
            true => Self::Passing(error),
            false => Self::Lasting(error),
        }
    }
}

impl From<CommandFailure> for AttemptFailure {
    fn from(refusal: CommandFailure) -> Self {
        let error = ClientError::Refused(escaped(&refusal.reason).into_owned());
        match refusal.is_passing {
            true => Self::Passing(error),
            false => Self::Lasting(error),
        }
    }
}

/// The inner error is work of the brokers that is still going on.
pub(super) type Attempt<T> = Result<Result<T, String>, AttemptFailure>;

pub(super) struct CommandSession {
    cluster: Cluster,
    pub progress: ProgressLine,
}

impl CommandSession {
    /// `what` is shown while the command waits.
    pub(super) fn new(at: &At, what: &str) -> Result<Self, ClientError> {
        Ok(Self {
            cluster: Cluster::connect(&at.target()?)?,
            progress: ProgressLine::waiting(what),
        })
    }

    /// Waits for the brokers' work without a limit, and for failures to pass as long as other commands do.
    pub(super) fn repeat<T>(&mut self, attempt: impl Fn(&mut Self) -> Attempt<T>) -> Result<T, ClientError> {
        let (mut pause, mut told_at, mut failing_since) = (PAUSES.0, Instant::now(), None);
        loop {
            // This learns of the other brokers, and turns to one of them if the first is gone.
            let outcome = match self.cluster.metadata(Some(&[])) {
                Ok(_) => attempt(self),
                Err(error) => Err(error.into()),
            };
            let reason = match outcome {
                Ok(Ok(result)) => return Ok(result),
                Ok(Err(work)) => {
                    failing_since = None;
                    escaped(&work).into_owned()
                }
                Err(AttemptFailure::Passing(error))
                    if failing_since.get_or_insert_with(Instant::now).elapsed() < PATIENCE =>
                {
                    error.to_string()
                }
                Err(AttemptFailure::Passing(error) | AttemptFailure::Lasting(error)) => return Err(error),
            };
            self.progress.describe(&reason);
            if told_at.elapsed() >= TELL_EVERY {
                told_at = Instant::now();
                self.progress.tell(format_args!("millrace: still waiting: {reason}"));
            }
            thread::sleep(pause);
            pause = PAUSES.1.min(pause * 5 / 4);
        }
    }

    /// Sends a step to any broker, until it succeeds or fails for good.
    pub(super) fn step<T: DeserializeOwned>(&mut self, command: &impl Arguments) -> Result<T, ClientError> {
        self.repeat(|session| session.ask(command).map(Ok))
    }

    /// Sends a step to any broker once.
    pub(super) fn ask<T: DeserializeOwned>(&mut self, command: &impl Arguments) -> Result<T, AttemptFailure> {
        Ok(admin_command::send(self.cluster.any(), command)??)
    }

    pub(super) fn ask_each<T: DeserializeOwned>(&mut self, command: &impl Arguments) -> Result<Vec<T>, AttemptFailure> {
        let ask = |id| Ok(admin_command::send(&mut self.cluster.open(id)?, command)??);
        self.cluster.brokers().into_iter().map(ask).collect()
    }

    /// Whether the brokers have a command. It is sent to one of them.
    pub(super) fn knows(&mut self, command: &impl Arguments) -> Result<bool, ClientError> {
        self.repeat(|session| {
            let outcome = admin_command::send::<serde_json::Value>(session.cluster.any(), command)?;
            Ok(Ok(!outcome.is_err_and(|failure| failure.is_unknown())))
        })
    }
}
