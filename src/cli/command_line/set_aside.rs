//! `millrace set-aside`: the records that nodes have given up without proof.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Component, Path, PathBuf},
};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use clap::Subcommand;
use indicatif::HumanBytes;
use millrace_broker::kafka::common::set_aside::{CHUNK_BYTES, Chunk, Command, Listed};
use millrace_cli_records::stored_batches;
use millrace_client::requests::{
    ClientError, Cluster, Connection, Target,
    terminal::{self, escaped},
};
use serde::{Serialize, de::DeserializeOwned};

use super::{At, brokers, question};
use crate::{
    admin::snapshot,
    admin_command,
    output::{Output, report, show, table},
};

/// `millrace set-aside …`
#[derive(Subcommand)]
#[non_exhaustive]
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
        #[arg(value_name = "ENTRY", required_unless_present = "all")]
        entries: Vec<String>,
        /// Dismiss all entries of the node.
        #[arg(long, conflicts_with = "entries")]
        all: bool,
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
struct Entry {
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
                output,
                at,
            } => {
                let mut connection = connect(&at.target()?, node)?;
                let entry = choose(&mut connection, node, &[entry])?.remove(0);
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
                output,
                at,
                ..
            } => {
                let target = at.target()?;
                let entries = choose(&mut connect(&target, node)?, node, &entries)?;
                let loss = text(&entries) + "These may be the only copies of acknowledged records.\n";
                if !entries.is_empty()
                    && !yes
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
                        text(&entries)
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

fn send<T: DeserializeOwned>(connection: &mut Connection, command: &Command) -> Result<T, ClientError> {
    admin_command::send(connection, None, command)?.map_err(admin_command::refused)
}

/// A node's entries with these paths, or all if none is named.
fn choose(connection: &mut Connection, node: i32, paths: &[String]) -> Result<Vec<Entry>, ClientError> {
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
    Ok(all.into_iter().map(|listed| Entry { node, listed }).collect())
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

fn text(entries: &[Entry]) -> String {
    if entries.is_empty() {
        return "no entries\n".into();
    }
    let rows = entries.iter().map(|Entry { node, listed }| {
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

/// Calls `take` with the path and the bytes of each chunk of an entry's files, in order.
fn download(
    connection: &mut Connection,
    entry: &Listed,
    mut take: impl FnMut(&str, &[u8]) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    let mut file = 0;
    let mut chunk = 0;
    loop {
        let read = Command::Read {
            topic: entry.topic.clone(),
            path: entry.path.clone(),
            file,
            chunk,
        };
        let Some(Chunk { path, base64 }) = send(connection, &read)? else {
            return Ok(());
        };
        let bytes = BASE64_STANDARD
            .decode(base64)
            .map_err(|error| ClientError::Response(error.to_string()))?;
        take(&path, &bytes)?;
        chunk += 1;
        if bytes.len() < CHUNK_BYTES {
            file += 1;
            chunk = 0;
        }
    }
}

fn print(connection: &mut Connection, entry: &Listed) -> Result<(), ClientError> {
    if entry.path.ends_with(".replica") {
        return Err(ClientError::Refused(
            "this entry is a whole replica: save it with --to, and read that with `millrace log export`".into(),
        ));
    }
    let write = |text: &str| {
        terminal::write(io::stdout(), text).map_err(|source| ClientError::Stream {
            stream: "standard output",
            source,
        })
    };
    let damaged = |cause: String| {
        ClientError::Refused(format!(
            "the rest of the entry is damaged ({cause}): --to saves it as it is"
        ))
    };
    let is_text = entry.path.ends_with(".txt");
    let mut unread = Bytes::new();
    let mut len = 0;
    download(connection, entry, |_, bytes| {
        len += bytes.len() as u64;
        let mut joined = Vec::from(std::mem::take(&mut unread));
        joined.extend_from_slice(bytes);
        unread = joined.into();
        while !is_text
            && let Some(lines) = stored_batches::next_lines(&entry.topic, entry.partition.cast_signed(), &mut unread)
                .map_err(|error| damaged(error.to_string()))?
        {
            write(&lines)?;
        }
        Ok(())
    })?;
    if is_text {
        write(&String::from_utf8_lossy(&unread))
    } else if unread.is_empty() && len == entry.bytes {
        Ok(())
    } else {
        Err(damaged("it ends early".into()))
    }
}

/// The files are durable when this returns, because the entry may be dismissed next.
fn save(connection: &mut Connection, entry: &Listed, to: &Path) -> Result<(), ClientError> {
    let failed =
        |error: io::Error| ClientError::Refused(format!("cannot save to the new folder {}: {error}", to.display()));
    fs::create_dir(to).map_err(failed)?;
    let folder = File::open(to).map_err(failed)?;
    download(connection, entry, |path, bytes| {
        if !Path::new(path)
            .components()
            .all(|part| matches!(part, Component::Normal(_)))
        {
            return Err(ClientError::Response("it names a file outside the entry".into()));
        }
        let path = to.join(path);
        fs::create_dir_all(path.parent().unwrap_or(to)).map_err(failed)?;
        let mut file = File::options().create(true).append(true).open(path).map_err(failed)?;
        file.write_all(bytes).map_err(failed)
    })?;
    rustix::fs::syncfs(folder).map_err(|error| failed(error.into()))
}
