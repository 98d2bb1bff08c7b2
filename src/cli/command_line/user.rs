//! `millrace user`: who may log in.

use std::{
    io::{self, BufRead, IsTerminal, Read},
    path::PathBuf,
};

use bytestring::ByteString;
use clap::{Subcommand, ValueEnum};
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, terminal::escaped};
use millrace_cluster::access::scram::{ITERATIONS, ScramMechanism, readable};
use millrace_net::text::{self, FILE_BYTES_MAX};
use millrace_net::{
    kafka::{
        errors::ResponseError,
        messages::{
            AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
            alter_user_scram_credentials::{ScramCredentialDeletion, ScramCredentialUpsertion},
            describe_user_scram_credentials::{DescribeUserScramCredentialsResult, UserName},
        },
    },
    random,
};
use serde::Serialize;
use serde_json::json;

use super::{At, acl::check_applied, arguments::user_name, names::warn_of_user};
use crate::output::{Output, report, show, table};

/// `millrace user …`
#[derive(Subcommand)]
pub enum User {
    /// Adds a user, or changes the password of one. The password is read from the terminal or from
    /// the first line of standard input.
    Add {
        /// Name of the user.
        #[arg(value_parser = user_name)]
        name: String,
        /// File with the password in its first line.
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// How the user logs in. PLAIN works with either. A user who has both gets the new password
        /// for both.
        #[arg(long, value_enum, default_value_t)]
        mechanism: Mechanism,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Lists all users.
    List {
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Deletes a user. Its connections stay until they end.
    Delete {
        /// Name of the user.
        #[arg(value_parser = user_name)]
        name: String,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
}

/// How a user logs in.
#[derive(Clone, Copy, Default, Debug, ValueEnum)]
pub enum Mechanism {
    /// SCRAM with SHA-256.
    #[default]
    #[value(name = "SCRAM-SHA-256")]
    ScramSha256,
    /// SCRAM with SHA-512.
    #[value(name = "SCRAM-SHA-512")]
    ScramSha512,
}

/// A user as `list` shows it.
#[derive(Serialize)]
struct Known {
    name: String,
    mechanisms: Vec<&'static str>,
}

impl User {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self) -> Result<String, ClientError> {
        match self {
            Self::Add {
                name,
                password_file,
                mechanism,
                output,
                at,
            } => {
                let target = at.target()?;
                let password = read_password(password_file, &name)?;
                let mechanism = match mechanism {
                    Mechanism::ScramSha256 => ScramMechanism::Sha256,
                    Mechanism::ScramSha512 => ScramMechanism::Sha512,
                };
                let mut cluster = Cluster::connect(&target)?;
                // Otherwise the old password would stay valid for the other mechanism.
                let known = list(&mut cluster, Some(&name))?;
                let is_set = |m: &ScramMechanism| known.iter().any(|u| u.mechanisms.contains(&m.name()));
                let mut mechanisms = ScramMechanism::ALL.to_vec();
                mechanisms.retain(|m| *m == mechanism || is_set(m));
                let credential =
                    |mechanism: &ScramMechanism| upsertion(&name, *mechanism, &password, *ITERATIONS.start());
                let request = AlterUserScramCredentialsRequest {
                    upsertions: mechanisms.iter().map(credential).collect(),
                    ..Default::default()
                };
                alter(&mut cluster, &request)?;
                warn_of_user(&name);
                let names: Vec<&str> = mechanisms.into_iter().map(ScramMechanism::name).collect();
                let text = format!("user {name} can log in by {}\n", names.join(" and "));
                Ok(report(
                    output,
                    &Known {
                        name,
                        mechanisms: names,
                    },
                    text,
                ))
            }
            Self::List { output, at } => {
                let users = list(&mut Cluster::connect(&at.target()?)?, None)?;
                Ok(show(output, &users, |users| {
                    let row = |u: &Known| [u.name.clone(), u.mechanisms.join(",")];
                    table(["user", "mechanisms"], &users.iter().map(row).collect::<Vec<_>>())
                }))
            }
            Self::Delete { name, output, at } => {
                let mut cluster = Cluster::connect(&at.target()?)?;
                let known = list(&mut cluster, Some(&name))?;
                if known.is_empty() {
                    return Err(ClientError::Refused(format!(
                        "there is no user {name}: `millrace user list` shows all"
                    )));
                }
                let has = |m: &ScramMechanism| known.iter().any(|u| u.mechanisms.contains(&m.name()));
                let deletions = ScramMechanism::ALL
                    .into_iter()
                    .filter(has)
                    .map(|m| ScramCredentialDeletion {
                        name: ByteString::from(name.as_str()),
                        mechanism: m.code(),
                    });
                let request = AlterUserScramCredentialsRequest {
                    deletions: deletions.collect(),
                    ..Default::default()
                };
                alter(&mut cluster, &request)?;
                Ok(report(
                    output,
                    &json!({ "name": name }),
                    format!("user {name} is deleted\n"),
                ))
            }
        }
    }
}

pub(super) fn read_password(file: Option<PathBuf>, user: &str) -> Result<String, ClientError> {
    let failed = |what: &str, e: io::Error| ClientError::Refused(format!("cannot read the password from {what}: {e}"));
    let first_line = |text: String| text.lines().next().unwrap_or_default().to_owned();
    let password = match file {
        Some(path) => first_line(text::read(&path).map_err(|e| failed(&path.display().to_string(), e))?),
        None if io::stdin().is_terminal() => {
            let asked = rpassword::prompt_password(format!("password of {}: ", escaped(user)));
            asked.map_err(|e| failed("the terminal", e))?
        }
        None => {
            let line = io::stdin().lock().take(FILE_BYTES_MAX).split(b'\n').next();
            let line = line
                .transpose()
                .and_then(|line| text::decode(&line.unwrap_or_default()));
            first_line(line.map_err(|e| failed("standard input", e))?)
        }
    };
    if password.is_empty() {
        return Err(ClientError::Refused("the password is empty".into()));
    }
    Ok(password)
}

/// A credential with a new salt.
pub(super) fn upsertion(
    name: &str,
    mechanism: ScramMechanism,
    password: &str,
    iterations: u32,
) -> ScramCredentialUpsertion {
    let salt = readable(&random::bytes());
    ScramCredentialUpsertion {
        name: ByteString::from(name),
        mechanism: mechanism.code(),
        iterations: iterations as i32,
        salted_password: mechanism.salted_password(password, &salt, iterations).into(),
        salt: salt.into(),
    }
}

pub(super) fn alter(cluster: &mut Cluster, request: &AlterUserScramCredentialsRequest) -> Result<(), ClientError> {
    let results = cluster.any().call(0, request)?.results;
    for result in &results {
        ClientError::check_about(
            &format!("user {}", result.user),
            result.error_code,
            result.error_message.as_ref(),
        )?;
    }
    check_applied(results.iter().map(|result| &result.error_message))
}

/// The credentials of all users, or of the one with this name if there is one.
pub(super) fn credentials(
    cluster: &mut Cluster,
    name: Option<&str>,
) -> Result<Vec<DescribeUserScramCredentialsResult>, ClientError> {
    let asked = name.map(|name| {
        vec![UserName {
            name: ByteString::from(name),
        }]
    });
    let answer = (cluster.any()).call(0, &DescribeUserScramCredentialsRequest { users: asked })?;
    ClientError::check(answer.error_code, answer.error_message.as_ref())?;
    let mut users = Vec::new();
    for result in answer.results {
        if result.error_code == ResponseError::ResourceNotFound.code() {
            continue;
        }
        ClientError::check_about(&result.user, result.error_code, result.error_message.as_ref())?;
        users.push(result);
    }
    Ok(users)
}

/// All users, or the one with this name if there is one.
fn list(cluster: &mut Cluster, name: Option<&str>) -> Result<Vec<Known>, ClientError> {
    let mut users = Vec::new();
    for result in credentials(cluster, name)? {
        let is_set = |m: &ScramMechanism| result.credential_infos.iter().any(|i| i.mechanism == m.code());
        users.push(Known {
            name: result.user.to_string(),
            mechanisms: ScramMechanism::ALL
                .into_iter()
                .filter(is_set)
                .map(ScramMechanism::name)
                .collect(),
        });
    }
    Ok(users)
}
