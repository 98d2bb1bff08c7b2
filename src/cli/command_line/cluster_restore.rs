//! `millrace cluster restore`: sends the steps of a restore in their order, and shows the outcome. The
//! brokers do the work. Every step can be repeated, so one whose response was lost is sent again.

use std::{
    collections::BTreeSet,
    fmt::Write,
    io, thread,
    time::{Duration, Instant},
};

use millrace_broker::{
    commands::CommandFailure,
    config::units::time_text,
    tiering::restore::api::{Action, Command, Coordinated, Report, State, Waiting},
};
use millrace_client::requests::{
    ClientError, Cluster,
    cluster::PATIENCE,
    terminal::{self, escaped},
};
use serde::de::DeserializeOwned;

use super::At;
use crate::{
    admin_command,
    output::{Output, or_dash, show, table},
    progress::Progress,
};

/// First and longest time between two attempts.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// Time between two messages about what the command is waiting for.
const TELL_EVERY: Duration = Duration::from_secs(30);
/// Bytes of an argument. Two of them fit into a string of the protocol, however JSON escapes them.
const ARGUMENT_MAX: usize = 2048;

/// `millrace cluster restore`
#[derive(clap::Args)]
pub struct Restore {
    /// The object store with the backup. All brokers must have it as remote.storage.url.
    #[arg(long, value_name = "URL", value_parser = argument)]
    from: String,
    /// The cluster to restore, if the store has backups of several.
    #[arg(long, value_name = "ID", value_parser = argument, allow_hyphen_values = true)]
    cluster_id: Option<String>,
    /// Only print what would be restored.
    #[arg(long)]
    dry_run: bool,
    /// Once the restore is complete, delete the old cluster's backups, and its records as they expire
    /// here. The old cluster must be gone for good.
    #[arg(long, conflicts_with = "dry_run")]
    take_over: bool,
    /// Restore a cluster that restricted access although this one has no authorizer. Everybody can then use
    /// its topics.
    #[arg(long)]
    without_authorizer: bool,
    /// Form of the output.
    #[arg(long, value_enum, default_value_t)]
    output: Output,
    /// The cluster.
    #[command(flatten)]
    at: At,
}

fn argument(text: &str) -> Result<String, String> {
    match text.len() {
        1..=ARGUMENT_MAX => Ok(text.into()),
        _ => Err(format!("it must have from 1 to {ARGUMENT_MAX} bytes")),
    }
}

impl Restore {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// The cluster cannot be reached, or refuses a step.
    pub fn run(self) -> Result<String, ClientError> {
        let mut session = Session {
            cluster: Cluster::connect(&self.at.target()?)?,
            url: self.from,
            progress: Progress::waiting("restoring topics, settings and users"),
        };
        session.repeat(|session| session.ask_each(&Action::Check).map(|_: Vec<()>| Ok(())))?;
        let metadata = Action::Metadata {
            cluster_id: self.cluster_id,
            is_dry_run: self.dry_run,
            is_without_authorizer: self.without_authorizer,
        };
        let mut report: Report = session.repeat(|session| session.ask(None, &metadata).map(Ok))?;
        if report.state == State::Restoring {
            if report.origin.groups > 0 {
                let kept = session.repeat(Session::restore_groups)?.into_iter();
                let note = |group| format!("Group {group} keeps the offsets that it has here.");
                report.origin.notes.extend(kept.map(note));
            }
            session.wait_for(&Action::Finish)?;
            report.state = State::Restored;
        }
        let taken_over = self.take_over.then(|| session.wait_for(&Action::TakeOver));
        drop(session);
        match taken_over {
            Some(Ok(())) => report.state = State::TakenOver,
            Some(Err(error)) => {
                // The restore itself is complete. The error matters more than a failure to print.
                _ = terminal::write(io::stdout(), &show(self.output, &report, text));
                return Err(error);
            }
            None => {}
        }
        Ok(show(self.output, &report, text))
    }
}

/// Why an attempt has failed.
enum Failure {
    /// The next one may succeed.
    Passing(ClientError),
    Lasting(ClientError),
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        match error.passes() {
            true => Self::Passing(error),
            false => Self::Lasting(error),
        }
    }
}

impl From<CommandFailure> for Failure {
    fn from(refusal: CommandFailure) -> Self {
        let error = ClientError::Refused(escaped(&refusal.reason).into_owned());
        match refusal.is_passing {
            true => Self::Passing(error),
            false => Self::Lasting(error),
        }
    }
}

/// The inner error is work of the brokers that is still going on.
type Attempt<T> = Result<Result<T, String>, Failure>;

struct Session {
    cluster: Cluster,
    url: String,
    progress: Progress,
}

impl Session {
    /// Waits for the brokers' work without a limit, and for failures to pass as long as other commands do.
    fn repeat<T>(&mut self, attempt: impl Fn(&mut Self) -> Attempt<T>) -> Result<T, ClientError> {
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
                Err(Failure::Passing(error)) if failing_since.get_or_insert_with(Instant::now).elapsed() < PATIENCE => {
                    error.to_string()
                }
                Err(Failure::Passing(error) | Failure::Lasting(error)) => return Err(error),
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

    fn wait_for(&mut self, action: &Action) -> Result<(), ClientError> {
        self.repeat(|session| Ok(session.ask::<Waiting>(None, action)?.map_or(Ok(()), Err)))
    }

    /// Sends a step to one broker, or to any.
    fn ask<T: DeserializeOwned>(&mut self, broker: Option<i32>, action: &Action) -> Result<T, Failure> {
        let (url, action) = (self.url.clone(), action.clone());
        let command = Command { url, action };
        let outcome = match broker {
            Some(id) => admin_command::send(&mut self.cluster.open(id)?, broker, &command)?,
            None => admin_command::send(self.cluster.any(), broker, &command)?,
        };
        Ok(outcome?)
    }

    fn ask_each<T: DeserializeOwned>(&mut self, action: &Action) -> Result<Vec<T>, Failure> {
        let brokers = self.cluster.brokers().into_iter();
        brokers.map(|broker| self.ask(Some(broker), action)).collect()
    }

    /// Returns the groups that keep offsets of their own.
    fn restore_groups(&mut self) -> Attempt<BTreeSet<String>> {
        self.progress.describe("restoring the offsets of groups");
        let all: Vec<Coordinated> = self.ask_each(&Action::Groups)?;
        let done: BTreeSet<_> = all.iter().flat_map(|broker| &broker.done).collect();
        if all.is_empty() || all.iter().any(|broker| broker.partitions > done.len()) {
            let reason = "some groups have no coordinator: `millrace cluster status` shows why";
            return Err(Failure::Passing(ClientError::Refused(reason.into())));
        }
        Ok(Ok(all.into_iter().flat_map(|broker| broker.kept).collect()))
    }
}

fn text(Report { state, origin, topics }: &Report) -> String {
    let verb = if *state == State::Planned {
        "would restore"
    } else {
        "restored"
    };
    let mut text = format!(
        "{verb} cluster {} from its backup of {}\ntopics: {}, users: {}, ACLs: {}, quotas: {}, groups: {}\n\n",
        escaped(&origin.cluster_id),
        time_text(origin.backup_ms),
        topics.len(),
        origin.users,
        origin.acls,
        origin.quotas,
        origin.groups,
    );
    let mut rows = Vec::new();
    for topic in topics {
        rows.extend(topic.partitions.iter().enumerate().map(|(index, partition)| {
            [
                topic.name.clone(),
                index.to_string(),
                topic.replication_factor.to_string(),
                partition.end_offset.to_string(),
                or_dash(partition.whole_until_ms.map(time_text)),
            ]
        }));
    }
    text += &table(["TOPIC", "PARTITION", "REPLICAS", "END-OFFSET", "WHOLE-UNTIL"], &rows);
    let ownership = match state {
        State::Planned | State::Restoring => "Nothing was changed.",
        State::Restored => "The old cluster's objects are only read. Once it is gone, repeat this with --take-over.",
        State::TakenOver => "This cluster now deletes the old cluster's objects when it needs them no more.",
    };
    for note in origin.notes.iter().map(String::as_str).chain([ownership]) {
        _ = write!(text, "\n{}", escaped(note));
    }
    text + "\n"
}
