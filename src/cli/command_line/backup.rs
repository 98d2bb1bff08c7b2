//! `millrace backup`: the restore points in the object store.

use std::{
    fmt::Write,
    time::{Duration, Instant},
};

use clap::Subcommand;
use indicatif::{HumanBytes, HumanDuration};
use millrace_broker::{
    host::clock::now_ms,
    tiering::{
        commands::api::{Command, Points, Problems, Taken, Verified},
        restore::api::Choice,
    },
};
use millrace_client::requests::{ClientError, terminal::escaped};
use millrace_settings::units::{exact_time_text, parse_duration, time_text};

use super::{
    At, backup_check,
    cluster::DEGRADED,
    cluster_restore::argument,
    place::past_time,
    steps::{AttemptFailure, CommandSession},
};
use crate::output::{Output, show, table};

/// `millrace backup …`
#[derive(Subcommand)]
pub enum Backup {
    /// Lists the restore points and the deleted topics, oldest first.
    List {
        /// The cluster whose points to list [default: this one, or the only one in the store]
        #[arg(long, value_name = "ID", value_parser = argument, allow_hyphen_values = true)]
        cluster_id: Option<String>,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
        /// List only the deleted topics of this name.
        #[arg(long, value_name = "NAME")]
        topic: Option<String>,
    },
    /// Downloads and checks all that a restore needs. Exits with 3 if anything is missing or altered, or if there
    /// is no restore point.
    Verify {
        /// Check the last restore point up to this time, such as 2026-01-31T12:00:00Z or 2h [default: what
        /// `millrace cluster restore` would take now]
        #[arg(long = "at", value_name = "TIME", value_parser = past_time, allow_hyphen_values = true)]
        at_ms: Option<i64>,
        /// Only check the names and sizes of objects.
        #[arg(long)]
        quick: bool,
        /// Also exit with 3 if the restore point is older than this, such as 15m.
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        max_age: Option<Duration>,
        /// The cluster whose backup to check [default: this one, or the only one in the store]
        #[arg(long, value_name = "ID", value_parser = argument, allow_hyphen_values = true)]
        cluster_id: Option<String>,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Takes a restore point, and returns once the store has all that is committed.
    Now {
        /// Give up after this time. The brokers go on.
        #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "10m")]
        timeout: Duration,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
}

impl Backup {
    /// Runs the command, and returns what it prints and its exit code.
    ///
    /// # Errors
    /// The cluster cannot be reached, or cannot use the store.
    pub fn run(self) -> Result<(String, u8), ClientError> {
        match self {
            Self::List {
                cluster_id,
                output,
                at,
                topic,
            } => {
                let mut session = CommandSession::new(&at, "reading the backup")?;
                let mut points: Points = session.step(&Command::List { cluster_id })?;
                if let Some(name) = &topic {
                    keep_topic(&mut points, name);
                }
                let waits = problem(&mut session).map(|problem| format!("The next point waits, because {problem}."));
                points.notes.extend(waits);
                Ok((show(output, &points, |points| list_text(points, topic.is_none())), 0))
            }
            Self::Verify {
                at_ms,
                quick,
                max_age,
                cluster_id,
                output,
                at,
            } => {
                let choice = Choice {
                    at_ms,
                    skips_damage: true,
                    ..Choice::default()
                };
                let (began_ms, mut session) = (now_ms(), CommandSession::new(&at, "reading the backup")?);
                let mut verified = backup_check::verify(&mut session, cluster_id.as_deref(), choice, !quick)?;
                let age = |time_ms: i64| Duration::from_millis(began_ms.saturating_sub(time_ms).max(0).cast_unsigned());
                verified
                    .notes
                    .extend(match verified.point.map(|point| age(point.id.time_ms)) {
                        None => Some("There is no restore point: `millrace backup list` says why.".into()),
                        Some(age) => (max_age.filter(|max_age| age > *max_age))
                            .map(|_| format!("The restore point is {} old.", HumanDuration(age))),
                    });
                let is_sound = verified.notes.is_empty() && verified.checked.damage.is_empty();
                let text = show(output, &verified, |verified| verify_text(verified, quick, is_sound));
                Ok((text, if is_sound { 0 } else { DEGRADED }))
            }
            Self::Now { timeout, output, at } => {
                let taken = take(&mut CommandSession::new(&at, "taking a restore point")?, timeout)?;
                Ok((show(output, &taken, taken_text), 0))
            }
        }
    }
}

fn keep_topic(points: &mut Points, name: &str) {
    points.deleted_topics.retain(|topic| topic.name == name);
    points
        .points
        .retain(|point| points.deleted_topics.iter().any(|topic| topic.point == point.id));
    if points.deleted_topics.is_empty() {
        points.notes.push(format!(
            "The backup lists no deleted topic {name}. `millrace topic restore` also searches the restore points."
        ));
    }
}

/// Why the cluster has no newer restore point, if a broker says so.
fn problem(session: &mut CommandSession) -> Option<String> {
    let all: Vec<Problems> = session.ask_each(&Command::Problems).ok()?;
    all.into_iter().find_map(|problems| problems.point)
}

fn take(session: &mut CommandSession, timeout: Duration) -> Result<Taken, ClientError> {
    let (began, version) = (Instant::now(), session.step(&Command::Request)?);
    session.repeat(|session| {
        if let Some(taken) = session.ask(&Command::Await { version })? {
            return Ok(Ok(taken));
        }
        let reason = problem(session).unwrap_or_else(|| "the restore point is being taken".into());
        match began.elapsed() < timeout {
            true => Ok(Err(reason)),
            false => Err(AttemptFailure::Lasting(ClientError::Refused(format!(
                "the store has no new restore point after {}: {}",
                HumanDuration(timeout),
                escaped(&reason)
            )))),
        }
    })
}

fn lines(text: String, notes: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    (notes.into_iter()).fold(text, |text, note| format!("{text}{}\n", escaped(note.as_ref())))
}

fn list_text(points: &Points, shows_points: bool) -> String {
    let (cluster, time) = (escaped(&points.cluster_id), time_text(points.backup_ms));
    let mut text = format!("cluster {cluster}, backup of {time}\n");
    let rows = points.points.iter().map(|point| {
        let keeps = if point.keeps_deleted { "yes" } else { "no" };
        [exact_time_text(point.id.time_ms), keeps.into()]
    });
    match points.points.is_empty() {
        _ if !shows_points => {}
        true => text += "There is no restore point. They are taken from feature level 16 on.\n",
        false => {
            _ = write!(
                text,
                "\n{}",
                table(["RESTORE-POINT", "KEEPS-DELETED"], &Vec::from_iter(rows))
            )
        }
    }
    if !points.deleted_topics.is_empty() {
        let rows = points.deleted_topics.iter().map(|topic| {
            [
                topic.name.clone(),
                topic.partitions.to_string(),
                topic.offsets.to_string(),
                exact_time_text(topic.point.time_ms),
            ]
        });
        _ = write!(
            text,
            "\n{}",
            table(
                ["DELETED-TOPIC", "PARTITIONS", "OFFSETS", "RESTORE-POINT"],
                &Vec::from_iter(rows)
            )
        );
    }
    lines(text, &points.notes)
}

fn verify_text(verified: &Verified, is_quick: bool, is_sound: bool) -> String {
    let (cluster, checked) = (escaped(&verified.cluster_id), &verified.checked);
    let mut text = format!("cluster {cluster}, backup of {}", time_text(verified.backup_ms));
    if let Some(point) = verified.point {
        _ = write!(text, ", restore point of {}", exact_time_text(point.id.time_ms));
    }
    let (verb, bytes) = (if is_quick { "found" } else { "read" }, HumanBytes(checked.bytes));
    _ = writeln!(
        text,
        "\n{verb} {} objects of {} partitions: {bytes}",
        checked.objects, checked.partitions
    );
    for damage in &checked.damage {
        _ = writeln!(text, "damaged: {}", backup_check::damage_text(damage));
    }
    let last = if verified.without_backup.is_empty() {
        is_sound.then(|| "Nothing is missing.".to_owned())
    } else {
        Some(format!(
            "These topics have no backup: {}. Each has remote.storage.backup=false or stopped uploads, unless the \
             cluster waits for `millrace cluster upgrade`.",
            verified.without_backup.join(", ")
        ))
    };
    lines(text, verified.notes.iter().chain(&last))
}

fn taken_text(taken: &Taken) -> String {
    let text = format!(
        "the store has the restore point of {}\n",
        exact_time_text(taken.id.time_ms)
    );
    let left_out = format!(
        "It has not waited for these topics, whose uploads are off or delayed: {}.",
        taken.left_out.join(", ")
    );
    lines(text, (!taken.left_out.is_empty()).then_some(left_out))
}
