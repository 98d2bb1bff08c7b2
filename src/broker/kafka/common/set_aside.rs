//! What a node tells commands of the records that it has set aside, and how it dismisses them.

use std::{fmt, io};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use millrace_client::requests::terminal::escaped;
use millrace_engine::{
    format::layout::BLOCK,
    host::{Host, HostFile, OpenMode},
    late_writes,
};
use serde::{Deserialize, Serialize};

use crate::{
    commands::{Arguments, CommandError, json},
    shard::{context::Context, set_aside},
};

/// Entries that a listing names, which keeps the output of `cluster status` short.
const NAMED_MAX: usize = 40;
/// Entries in a response to [`Command::List`].
const PAGE_MAX: usize = 1_000;
/// Bytes of each [`Chunk`] of a file but the last.
pub const CHUNK_BYTES: usize = 64 * BLOCK as usize;

/// Asks a node for its [`Listing`].
#[derive(Debug, Serialize, Deserialize)]
pub struct SetAsideQuery {}

impl Arguments for SetAsideQuery {
    const NAME: &'static str = "set_aside";
}

/// A node's folder `set-aside`. Commands of other versions read it, so fields are only added.
#[derive(Default, Debug, Serialize, Deserialize)]
pub struct Listing {
    /// The number of all entries.
    pub count: usize,
    /// The first [`NAMED_MAX`] of them.
    pub entries: Vec<Listed>,
}

/// One file or folder in `set-aside`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Listed {
    pub topic: String,
    pub partition: u32,
    pub first_offset: i64,
    pub last_offset: i64,
    pub bytes: u64,
    /// Relative to the node's data folder.
    pub path: String,
}

impl Listing {
    pub fn of_node(context: &Context<impl Host>) -> io::Result<Self> {
        let all = set_aside::list(&context.host, &context.shared.data_dir)?;
        Ok(Self {
            count: all.len(),
            entries: all.iter().take(NAMED_MAX).map(Listed::of).collect(),
        })
    }
}

impl Listed {
    fn of(entry: &set_aside::SetAsideRecords) -> Self {
        Self {
            topic: entry.topic.clone(),
            partition: entry.key.partition,
            first_offset: entry.offsets.start.0,
            last_offset: entry.offsets.end.0 - 1,
            bytes: entry.bytes,
            path: entry.path().display().to_string(),
        }
    }
}

impl fmt::Display for Listed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (topic, path) = (escaped(&self.topic), escaped(&self.path));
        let (partition, first, last) = (self.partition, self.first_offset, self.last_offset);
        write!(f, "offsets {first}-{last} of {topic}-{partition}, in {path}")
    }
}

/// The steps of `millrace set-aside`, for the node that has the entries. Each names its response.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// The next entries in the order of their paths, as [`Listed`]. There are none at the end.
    List { after: String },
    /// A [`Chunk`], or `null` after the entry's last file.
    Read {
        topic: String,
        path: String,
        file: usize,
        chunk: u32,
    },
    /// `null`.
    Dismiss { path: String },
}

impl Arguments for Command {
    const NAME: &'static str = "set_aside_entries";
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Chunk {
    /// The file, relative to the node's data folder.
    pub path: String,
    pub base64: String,
}

impl Command {
    pub(crate) async fn run(self, context: &Context<impl Host>) -> Result<Bytes, CommandError> {
        let host = &context.host;
        let data_dir = &context.shared.data_dir;
        let find = |path: &str| set_aside::find(host, data_dir, path);
        let unknown = || CommandError::Refused {
            reason: "the node has no such entry: `millrace set-aside list` shows them".into(),
            is_passing: false,
        };
        match self {
            Self::List { after } => {
                let all = set_aside::list(host, data_dir)?;
                let mut later = Vec::from_iter(all.iter().map(Listed::of).filter(|entry| entry.path > after));
                later.sort_unstable_by(|a, b| a.path.cmp(&b.path));
                later.truncate(PAGE_MAX);
                Ok(json(&later))
            }
            Self::Read {
                topic,
                path,
                file,
                chunk,
            } => {
                // The right to read was checked for `topic`.
                let entry = &find(&path)?.filter(|entry| entry.topic == topic).ok_or_else(unknown)?;
                let files = set_aside::files(host, data_dir, entry)?;
                let Some(path) = files.get(file) else {
                    return Ok(json(&()));
                };
                let opened = late_writes::open(host, &data_dir.join(path), OpenMode::Existing).await?;
                let bytes = opened
                    .read_at(u64::from(chunk) * CHUNK_BYTES as u64, CHUNK_BYTES)
                    .await?;
                Ok(json(&Chunk {
                    path: path.display().to_string(),
                    base64: BASE64_STANDARD.encode(bytes),
                }))
            }
            Self::Dismiss { path } => {
                let entry = &find(&path)?.ok_or_else(unknown)?;
                set_aside::remove(host, data_dir, entry).await?;
                tracing::warn!("an operator has dismissed {}", Listed::of(entry));
                Ok(json(&()))
            }
        }
    }
}
