//! `millrace cluster restore`: sends the steps of a restore in their order, and shows the outcome. The
//! brokers do the work. Every step can be repeated, so one whose response was lost is sent again.

use std::{collections::BTreeSet, fmt::Write, io};

use millrace_broker::tiering::{
    commands::api::{Command as Backup, Extent},
    restore::api::{Action, Choice, Command, Coordinated, Report, RestoreState, RestoredTopic, Waiting},
};
use millrace_client::requests::{
    ClientError,
    terminal::{self, escaped},
};
use millrace_settings::units::{exact_time_text, time_text};

use super::{
    At, backup_check,
    place::past_time,
    steps::{Attempt, AttemptFailure, CommandSession},
};
use crate::output::{Output, or_dash, show, table};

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
    /// Restore the cluster as it was at the last restore point up to this time, such as
    /// 2026-01-31T12:00:00Z, 2h or now [default: the newest records that are consistent]
    #[arg(long = "at", value_name = "TIME", value_parser = past_time, allow_hyphen_values = true)]
    at_ms: Option<i64>,
    /// Also restore the transactions after the last restore point, although some may be there only in part.
    #[arg(long, conflicts_with = "at_ms")]
    all_records: bool,
    /// Restore what is left although objects are missing or altered.
    #[arg(long)]
    skip_damaged: bool,
    /// Only check the objects, and print what would be restored.
    #[arg(long)]
    dry_run: bool,
    /// Once the restore is complete, delete the old cluster's backups, and its records as they expire
    /// here. The old cluster must be gone for good.
    #[arg(long, conflicts_with = "dry_run")]
    take_over: bool,
    /// Let the take-over delete the old cluster's records that were not restored.
    #[arg(long, requires = "take_over")]
    discard_later_records: bool,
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

pub(super) fn argument(text: &str) -> Result<String, String> {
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
        let choice = Choice {
            at_ms: self.at_ms,
            takes_all: self.all_records,
            skips_damage: self.skip_damaged,
            discards_later: self.discard_later_records,
        };
        let command = |action| Command {
            url: self.from.clone(),
            action,
            choice,
        };
        let metadata = |is_dry_run| {
            command(Action::Metadata {
                cluster_id: self.cluster_id.clone(),
                is_dry_run,
                is_without_authorizer: self.without_authorizer,
            })
        };
        let mut session = CommandSession::new(&self.at, "reading the backup")?;
        session.repeat(|session| session.ask_each(&command(Action::Check)).map(|_: Vec<()>| Ok(())))?;
        let mut report: Report = session.step(&metadata(true))?;
        let can_check = session.knows(&Backup::Problems)?;
        if !can_check && choice != Choice::default() {
            let reason = "these brokers know no restore points: upgrade them, or leave the new options out";
            return Err(ClientError::Refused(reason.into()));
        }
        let mut notes = Vec::new();
        if report.state == RestoreState::Planned {
            notes = match can_check {
                true => check(&mut session, &report, choice)?,
                false => vec!["These brokers cannot check whether the store has the objects.".into()],
            };
            if !self.dry_run {
                session.progress.describe("restoring topics, settings and users");
                report = session.step(&metadata(false))?;
            }
        }
        report.origin.notes.extend(notes);
        if report.state == RestoreState::Restoring {
            if report.origin.groups > 0 {
                let kept = session.repeat(|session| restore_groups(session, &command(Action::Groups)))?;
                let note = |group| format!("Group {group} keeps the offsets that it has here.");
                report.origin.notes.extend(kept.into_iter().map(note));
            }
            session.repeat(|session| {
                let waiting: Waiting = session.ask(&command(Action::Finish))?;
                if waiting.is_some() && can_check && !choice.skips_damage {
                    backup_check::check_refills(session, None)?;
                }
                Ok(waiting.map_or(Ok(()), Err))
            })?;
            report.state = RestoreState::Restored;
        }
        let take_over =
            |session: &mut CommandSession| Ok(session.ask::<Waiting>(&command(Action::TakeOver))?.map_or(Ok(()), Err));
        let taken_over = self.take_over.then(|| session.repeat(take_over));
        drop(session);
        match taken_over {
            Some(Ok(())) => report.state = RestoreState::TakenOver,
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

/// Checks that the store has the objects of a planned restore. Returns notes on those that are given up.
fn check(
    session: &mut CommandSession,
    Report { origin, .. }: &Report,
    mut choice: Choice,
) -> Result<Vec<String>, ClientError> {
    // A repeated command may lack the options of the first.
    choice.skips_damage |= origin.skips_damage;
    let verified = backup_check::verify(session, Some(&origin.cluster_id), choice, false)?;
    backup_check::accept(&verified.checked.damage, choice.skips_damage)
}

/// Returns the groups that keep offsets of their own.
fn restore_groups(session: &mut CommandSession, command: &Command) -> Attempt<BTreeSet<String>> {
    session.progress.describe("restoring the offsets of groups");
    let all: Vec<Coordinated> = session.ask_each(command)?;
    let done: BTreeSet<_> = all.iter().flat_map(|broker| &broker.done).collect();
    if all.is_empty() || all.iter().any(|broker| broker.partitions > done.len()) {
        let reason = "some groups have no coordinator: `millrace cluster status` shows why";
        return Err(AttemptFailure::Passing(ClientError::Refused(reason.into())));
    }
    Ok(Ok(all.into_iter().flat_map(|broker| broker.kept).collect()))
}

/// A row for each partition.
pub(super) fn partitions_table(topics: &[RestoredTopic]) -> String {
    let mut rows = Vec::new();
    for topic in topics {
        rows.extend(topic.partitions.iter().enumerate().map(|(index, partition)| {
            [
                topic.name.clone(),
                index.to_string(),
                topic.replication_factor.to_string(),
                partition.end_offset.to_string(),
                or_dash(partition.whole_until_ms.map(time_text)),
                or_dash(partition.uploaded_end_offset.map(|end| end - partition.end_offset)),
            ]
        }));
    }
    table(
        ["TOPIC", "PARTITION", "REPLICAS", "END-OFFSET", "WHOLE-UNTIL", "BEYOND"],
        &rows,
    )
}

fn text(Report { state, origin, topics }: &Report) -> String {
    let verb = if *state == RestoreState::Planned {
        "would restore"
    } else {
        "restored"
    };
    let mut text = format!(
        "{verb} cluster {} from its backup of {}\ntopics: {}, users: {}, ACLs: {}, quotas: {}, groups: {}\n",
        escaped(&origin.cluster_id),
        time_text(origin.backup_ms),
        topics.len(),
        origin.users,
        origin.acls,
        origin.quotas,
        origin.groups,
    );
    if let Some(point) = origin.point {
        let what = match point.extent {
            Extent::Point => "topics, records and offsets",
            Extent::Consistent => "offsets and transactions",
            Extent::All => "offsets",
        };
        _ = writeln!(
            text,
            "{what} are those of the restore point of {}",
            exact_time_text(point.id.time_ms)
        );
    }
    _ = write!(text, "\n{}", partitions_table(topics));
    let ownership = match state {
        RestoreState::Planned | RestoreState::Restoring => "Nothing was changed.",
        RestoreState::Restored => {
            "The old cluster's objects are only read. Once it is gone, repeat this with --take-over."
        }
        RestoreState::TakenOver => "This cluster now deletes the old cluster's objects when it needs them no more.",
    };
    for note in origin.notes.iter().map(String::as_str).chain([ownership]) {
        _ = write!(text, "\n{}", escaped(note));
    }
    text + "\n"
}
