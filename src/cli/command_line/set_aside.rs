//! `millrace set-aside`: the records that nodes have given up without proof.

mod contents;

use std::path::PathBuf;

use clap::Subcommand;
use indicatif::HumanBytes;
use millrace_broker::kafka::common::set_aside::{Command, Listed};
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{
    ClientError, Connection, Target,
    terminal::{self, escaped},
};
use serde::Serialize;

use self::contents::{missing_batches, print, print_missing, save, send};
use super::{At, brokers, question};
use crate::{
    admin::snapshot,
    output::{Output, report, show, table},
};

/// `millrace set-aside …`
#[derive(Subcommand)]
pub enum SetAside {
    /// Lists the entries of all nodes.
    List {
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Prints the records of an entry as JSON lines, or saves its files.
    Show {
        /// Id of the node.
        node: i32,
        /// The entry, as `list` shows it.
        entry: String,
        /// Folder to create, for the files of the entry.
        #[arg(long, value_name = "DIR")]
        to: Option<PathBuf>,
        /// Leave out the records that idempotent producers have sent to the partition again.
        #[arg(long, conflicts_with = "to")]
        missing: bool,
        /// Form of the output with --to.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Deletes entries for good, which ends their alert.
    Dismiss {
        /// Id of the node.
        node: i32,
        /// The entries, as `list` shows them.
        #[arg(value_name = "ENTRY", required_unless_present_any = ["all", "retried"])]
        entries: Vec<String>,
        /// Dismiss all entries of the node.
        #[arg(long, conflicts_with = "entries")]
        all: bool,
        /// Dismiss only the entries whose records idempotent producers have all sent to the partition again.
        #[arg(long)]
        retried: bool,
        /// Do not ask in a terminal.
        #[arg(long, short)]
        yes: bool,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
}

#[derive(Serialize)]
struct SetAsideOnNode {
    node: i32,
    #[serde(flatten)]
    listed: Listed,
}

impl SetAside {
    /// Runs the command and returns what it prints.
    pub fn run(self) -> Result<String, ClientError> {
        match self {
            Self::List { output, at } => list(&at.target()?, output),
            Self::Show {
                node,
                entry,
                to,
                missing,
                output,
                at,
            } => {
                let target = at.target()?;
                let mut connection = connect(&target, node)?;
                let entry = choose(&mut connection, node, &[entry])?.remove(0);
                if missing {
                    return print_missing(&target, &mut connection, &entry.listed).map(|()| String::new());
                }
                let Some(to) = to else {
                    return print(&mut connection, &entry.listed).map(|()| String::new());
                };
                save(&mut connection, &entry.listed, &to)?;
                Ok(report(
                    output,
                    &entry,
                    format!("saved as {}\n", to.join(&entry.listed.path).display()),
                ))
            }
            Self::Dismiss {
                node,
                entries,
                yes,
                retried,
                output,
                at,
                ..
            } => {
                let target = at.target()?;
                let mut entries = choose(&mut connect(&target, node)?, node, &entries)?;
                let nothing = if entries.is_empty() {
                    "no entries\n"
                } else {
                    "nothing is dismissed\n"
                };
                if retried {
                    entries = only_retried(&target, node, entries)?;
                }
                let loss = text(&entries) + "These may be the only copies of acknowledged records.\n";
                if !entries.is_empty()
                    && !yes
                    && !retried
                    && question::can_ask()
                    && !question::agrees(&target, &loss, "Delete them")?
                {
                    return Err(ClientError::Refused("nothing is dismissed".into()));
                }
                let mut connection = connect(&target, node)?;
                for entry in &entries {
                    send::<()>(
                        &mut connection,
                        &Command::Dismiss {
                            path: entry.listed.path.clone(),
                        },
                    )?;
                }
                let lines = entries.iter().map(|entry| format!("dismissed {}\n", entry.listed));
                Ok(report(
                    output,
                    &entries,
                    if entries.is_empty() {
                        nothing.to_owned()
                    } else {
                        lines.collect()
                    },
                ))
            }
        }
    }
}

fn connect(target: &Target, node: i32) -> Result<Connection, ClientError> {
    let mut cluster = Cluster::connect(target)?;
    cluster.metadata(Some(&[]))?;
    if !cluster.brokers().contains(&node) {
        return Err(ClientError::Refused(format!(
            "node {node} is down, or not in this cluster"
        )));
    }
    cluster.open(node)
}

/// A node's entries with these paths, or all if none is named.
fn choose(connection: &mut Connection, node: i32, paths: &[String]) -> Result<Vec<SetAsideOnNode>, ClientError> {
    let mut all: Vec<Listed> = Vec::new();
    loop {
        let after = all.last().map(|last| last.path.clone()).unwrap_or_default();
        let page: Vec<Listed> = send(connection, &Command::List { after })?;
        if page.is_empty() {
            break;
        }
        all.extend(page);
    }
    if let Some(unknown) = paths.iter().find(|path| all.iter().all(|entry| entry.path != **path)) {
        return Err(ClientError::Refused(format!(
            "node {node} has no entry {}: `millrace set-aside list` shows them",
            escaped(unknown)
        )));
    }
    all.retain(|entry| paths.is_empty() || paths.contains(&entry.path));
    Ok(all.into_iter().map(|listed| SetAsideOnNode { node, listed }).collect())
}

fn list(target: &Target, output: Output) -> Result<String, ClientError> {
    let mut nodes = snapshot::members(&mut Connection::to_any(target)?)?;
    nodes.sort_unstable();
    let mut entries = Vec::new();
    let mut missing = Vec::new();
    for node in nodes {
        match connect(target, node) {
            Ok(mut connection) => entries.extend(choose(&mut connection, node, &[])?),
            Err(error) => missing.push(error.to_string()),
        }
    }
    brokers::complete(show(output, &entries, |entries| text(entries)), "entries", &missing)
}

fn text(entries: &[SetAsideOnNode]) -> String {
    if entries.is_empty() {
        return "no entries\n".into();
    }
    let rows = entries.iter().map(|SetAsideOnNode { node, listed }| {
        [
            node.to_string(),
            format!("{}-{}", listed.topic, listed.partition),
            format!("{}-{}", listed.first_offset, listed.last_offset),
            HumanBytes(listed.bytes).to_string(),
            listed.path.clone(),
        ]
    });
    table(["node", "partition", "offsets", "size", "entry"], &Vec::from_iter(rows))
}

/// Keeps the entries that are in their partitions again, and says why each other one stays.
fn only_retried(target: &Target, node: i32, entries: Vec<SetAsideOnNode>) -> Result<Vec<SetAsideOnNode>, ClientError> {
    let mut retried = Vec::new();
    for entry in entries {
        // A request that has failed may leave its response on the connection.
        let mut connection = connect(target, node)?;
        let reason = match missing_batches(&mut Cluster::connect(target)?, &mut connection, &entry.listed) {
            Ok(missing) if missing.is_empty() => {
                retried.push(entry);
                continue;
            }
            Ok(_) => "see `millrace set-aside show --missing`".to_owned(),
            Err(error) => error.to_string(),
        };
        terminal::tell(format_args!("kept {}: {reason}", entry.listed));
    }
    Ok(retried)
}
