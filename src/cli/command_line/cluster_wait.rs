//! `millrace cluster wait`: waits until a cluster is in sync.

use std::{
    sync::mpsc::{self, Receiver},
    thread,
    time::{Duration, Instant},
};

use millrace_client::requests::{ClientError, Target, tell};
use millrace_settings::units::parse_duration;
use serde::Serialize;

use super::At;
use crate::{
    admin::replicas::in_sync::{self, NotInSync},
    output::{Output, report},
    progress::ProgressLine,
};

/// Exit code if the cluster is not in sync in time, as that of `cluster status` for a degraded one.
const TIMED_OUT: u8 = 3;
/// Time between two checks.
const PAUSE: Duration = Duration::from_millis(250);
/// Time between two messages about what the command is waiting for.
const TELL_EVERY: Duration = Duration::from_secs(30);

/// `millrace cluster wait`
#[derive(clap::Args)]
pub struct Wait {
    /// How long to wait, such as 90s or 10m.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = timeout)]
    timeout: Duration,
    /// Form of the output.
    #[arg(long, value_enum, default_value_t)]
    output: Output,
    /// The cluster.
    #[command(flatten)]
    at: At,
}

fn timeout(text: &str) -> Result<Duration, String> {
    match parse_duration(text) {
        Ok(Duration::ZERO) => Err("it leaves no time to ask the nodes".to_owned()),
        parsed => parsed.map_err(|error| error.to_string()),
    }
}

#[derive(Serialize)]
struct Waited {
    in_sync: bool,
    waited_ms: u128,
    /// Why the cluster is not in sync.
    reason: Option<String>,
}

impl Wait {
    /// Runs the command and returns what it prints, with the exit code.
    ///
    /// # Errors
    /// [`ClientError`], if an address or the login is wrong. Other failures are retried.
    pub fn run(self) -> Result<(String, u8), ClientError> {
        let (checks, began) = (keep_checking(self.at.target()?), Instant::now());
        let reason = self.wait(&checks, began)?;
        let (text, code) = match &reason {
            None => ("the cluster is in sync\n", 0),
            Some(reason) => {
                tell(format_args!(
                    "millrace: the cluster is not in sync after {:?}: {reason}",
                    self.timeout
                ));
                ("", TIMED_OUT)
            }
        };
        let waited = Waited {
            in_sync: reason.is_none(),
            waited_ms: began.elapsed().as_millis(),
            reason,
        };
        Ok((report(self.output, &waited, text.to_owned()), code))
    }

    /// Returns why the cluster is not in sync, if the time runs out.
    fn wait(&self, checks: &Receiver<Result<(), NotInSync>>, began: Instant) -> Result<Option<String>, ClientError> {
        let progress = ProgressLine::waiting("asking the nodes");
        let (mut reason, mut told_at) = ("a node has not responded".to_owned(), began);
        while let Some(left) = self.timeout.checked_sub(began.elapsed())
            && let Ok(checked) = checks.recv_timeout(left)
        {
            reason = match checked {
                Ok(()) => return Ok(None),
                Err(error) if error.is_permanent() => return Err(ClientError::Refused(error.to_string())),
                Err(error) => error.to_string(),
            };
            progress.describe(&reason);
            if told_at.elapsed() >= TELL_EVERY {
                told_at = Instant::now();
                progress.tell(format_args!("millrace: still waiting: {reason}"));
            }
        }
        Ok(Some(reason))
    }
}

/// Checks the cluster until the receiver is dropped. A thread does that, so that a node that hangs
/// cannot delay the timeout.
fn keep_checking(target: Target) -> Receiver<Result<(), NotInSync>> {
    let (sender, checks) = mpsc::sync_channel(0);
    thread::spawn(move || {
        while sender.send(in_sync::check(&target)).is_ok() {
            thread::sleep(PAUSE);
        }
    });
    checks
}
