//! `millrace schema`: the built-in schema registry, which it reaches through a broker's Kafka port.

mod proposal;

use std::fmt::Write;

use clap::Subcommand;
use millrace_broker::kafka::schemas::mailbox::{ApiRequest, ApiResponse, subject_path, version_path};
use millrace_client::requests::{ClientError, Connection, terminal::escaped};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use self::proposal::Proposal;
use super::At;
use crate::{
    admin_command,
    output::{Output, report, table},
};

/// The exit code of `check` for an incompatible schema.
const INCOMPATIBLE: u8 = 3;
const NOT_FOUND: u16 = 404;

/// `millrace schema …`
#[derive(clap::Args)]
pub struct Schema {
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Args)]
struct SchemaOptions {
    /// Form of the output.
    #[arg(long, value_enum, default_value_t)]
    output: Output,
    /// The cluster.
    #[command(flatten)]
    at: At,
}

#[derive(Subcommand)]
enum Action {
    /// Lists the subjects with their latest versions, or the versions of one subject.
    List {
        /// The subject, such as orders-value.
        subject: Option<String>,
        #[command(flatten)]
        options: SchemaOptions,
    },
    /// Prints a schema.
    Show {
        /// The subject, such as orders-value.
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// The version [default: the latest].
        version: Option<u32>,
        /// The schema's id, as records have it.
        #[arg(long, conflicts_with = "subject")]
        id: Option<u32>,
        #[command(flatten)]
        options: SchemaOptions,
    },
    /// Adds the schema in a file to a subject, unless the subject has it.
    Register {
        #[command(flatten)]
        proposal: Proposal,
        #[command(flatten)]
        options: SchemaOptions,
    },
    /// Says whether the schema in a file is compatible with a subject. The exit code is 3 if it is not.
    Check {
        #[command(flatten)]
        proposal: Proposal,
        #[command(flatten)]
        options: SchemaOptions,
    },
    /// Shows what has changed between two versions, and whether they can read each other's data.
    Compare {
        /// The subject, such as orders-value.
        subject: String,
        /// The older version [default: the one before the latest].
        old: Option<u32>,
        /// The newer version [default: the latest].
        new: Option<u32>,
        #[command(flatten)]
        options: SchemaOptions,
    },
}

#[derive(Deserialize, Serialize)]
struct Version {
    subject: String,
    version: i32,
    id: i32,
    #[serde(alias = "schemaType")]
    format: String,
}

#[derive(Deserialize, Serialize)]
struct Changes {
    version: i32,
    since: Option<i32>,
    lines: Vec<Line>,
    backward: Vec<String>,
    forward: Vec<String>,
}

#[derive(Deserialize, Serialize)]
struct Line {
    sign: char,
    text: String,
}

#[derive(Deserialize, Serialize)]
struct Verdict {
    is_compatible: bool,
    messages: Vec<String>,
    /// The subject has no version to compare with.
    #[serde(default)]
    is_first: bool,
}

impl Schema {
    /// Runs the command. Returns what it prints, and its exit code.
    ///
    /// # Errors
    /// The broker cannot be reached or has no registry, or the registry refuses.
    pub fn run(self) -> Result<(String, u8), ClientError> {
        let text = match self.action {
            Action::List { subject, options } => list(&options, subject.as_deref())?,
            Action::Show {
                subject,
                version,
                id,
                options,
            } => {
                let target = match id {
                    Some(id) => format!("/schemas/ids/{id}"),
                    None => version_path(&subject.unwrap_or_default(), version),
                };
                show(&options, &target)?
            }
            Action::Register { proposal, options } => {
                let request = proposal.request("/subjects")?;
                let added: Version = ask(&mut options.connect()?, &request)?;
                let Version {
                    subject, version, id, ..
                } = &added;
                let text = format!(
                    "the {} schema is version {version} of {}, with the id {id}\n",
                    added.format,
                    escaped(subject)
                );
                report(options.output, &added, text)
            }
            Action::Check { proposal, options } => return check(&options, &proposal),
            Action::Compare {
                subject,
                old,
                new,
                options,
            } => compare(&options, &subject, old, new)?,
        };
        Ok((text, 0))
    }
}

impl SchemaOptions {
    fn connect(&self) -> Result<Connection, ClientError> {
        Connection::to_any(&self.at.target()?)
    }
}

fn send(connection: &mut Connection, request: &ApiRequest) -> Result<ApiResponse, ClientError> {
    admin_command::send(connection, request)?.map_err(admin_command::refused)
}

fn ask<T: DeserializeOwned>(connection: &mut Connection, request: &ApiRequest) -> Result<T, ClientError> {
    let response = send(connection, request)?;
    if !response.is_ok() {
        return Err(ClientError::Refused(escaped(&response.message()).into_owned()));
    }
    let unreadable = |error| ClientError::Refused(format!("the registry's response cannot be read: {error}"));
    serde_json::from_str(&response.body).map_err(unreadable)
}

fn list(options: &SchemaOptions, subject: Option<&str>) -> Result<String, ClientError> {
    let mut connection = options.connect()?;
    let mut versions: Vec<Version> = Vec::new();
    if let Some(subject) = subject {
        let all = ApiRequest::get(format!("/subjects{}/versions", subject_path(subject)));
        for number in ask::<Vec<u32>>(&mut connection, &all)? {
            versions.push(ask(
                &mut connection,
                &ApiRequest::get(version_path(subject, Some(number))),
            )?);
        }
    } else {
        versions = ask(&mut connection, &ApiRequest::latest_versions())?;
    }
    let row = |one: &Version| {
        [
            one.subject.clone(),
            one.version.to_string(),
            one.id.to_string(),
            one.format.clone(),
        ]
    };
    let rows: Vec<_> = versions.iter().map(row).collect();
    let text = if rows.is_empty() {
        "no subjects\n".into()
    } else {
        table(["subject", "version", "id", "format"], &rows)
    };
    Ok(report(options.output, &versions, text))
}

fn show(options: &SchemaOptions, target: &str) -> Result<String, ClientError> {
    let query = if options.output == Output::Text {
        "?format=indented"
    } else {
        ""
    };
    let shown: Value = ask(&mut options.connect()?, &ApiRequest::get(format!("{target}{query}")))?;
    let text = shown["schema"]
        .as_str()
        .unwrap_or_default()
        .trim_end()
        .replace("\r\n", "\n")
        + "\n";
    Ok(report(options.output, &shown, text))
}

fn check(options: &SchemaOptions, proposal: &Proposal) -> Result<(String, u8), ClientError> {
    let request = proposal.request("/compatibility/subjects")?;
    let mut connection = options.connect()?;
    let mut verdict: Verdict = ask(&mut connection, &request)?;
    let versions = ApiRequest::get(format!("/subjects{}/versions?limit=1", subject_path(&proposal.subject)));
    verdict.is_first = send(&mut connection, &versions)?.status == NOT_FOUND;
    let mut text = String::from(match verdict {
        Verdict {
            is_compatible: false, ..
        } => "not compatible\n",
        Verdict { is_first: true, .. } => "valid, and compared with nothing: the subject has no versions\n",
        _ => "compatible\n",
    });
    for message in &verdict.messages {
        _ = writeln!(text, "{}", escaped(message));
    }
    let exit_code = if verdict.is_compatible { 0 } else { INCOMPATIBLE };
    Ok((report(options.output, &verdict, text), exit_code))
}

fn compare(options: &SchemaOptions, subject: &str, old: Option<u32>, new: Option<u32>) -> Result<String, ClientError> {
    let request = ApiRequest::changes(subject, new, old);
    let changes: Changes = ask(&mut options.connect()?, &request)?;
    let new = changes.version;
    let Some(old) = changes.since else {
        return Err(ClientError::Refused(format!(
            "{} has no version before {new}",
            escaped(subject)
        )));
    };
    let mut text = format!("--- version {old}\n+++ version {new}\n");
    for line in &changes.lines {
        _ = writeln!(text, "{}{}", line.sign, escaped(&line.text.replace('\t', "  ")));
    }
    text += &format!(
        "\n{}{}",
        verdict(new, old, &changes.backward),
        verdict(old, new, &changes.forward)
    );
    Ok(report(options.output, &changes, text))
}

fn verdict(reader: i32, writer: i32, reasons: &[String]) -> String {
    if reasons.is_empty() {
        return format!("version {reader} can read data of version {writer}\n");
    }
    let mut text = format!("version {reader} cannot read data of version {writer}:\n");
    for reason in reasons {
        _ = writeln!(text, "  {}", escaped(reason));
    }
    text
}
