//! What a node tells commands of the records that it has set aside.

use std::{fmt, io};

use millrace_client::requests::terminal::escaped;
use millrace_engine::host::Host;
use serde::{Deserialize, Serialize};

use crate::{
    commands::Arguments,
    shard::{context::Context, set_aside},
};

/// Entries that a listing names, which keeps the output of `cluster status` short.
const NAMED_MAX: usize = 40;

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
#[derive(Debug, Serialize, Deserialize)]
pub struct Listed {
    topic: String,
    partition: u32,
    first_offset: i64,
    last_offset: i64,
    bytes: u64,
    /// Relative to the node's data folder.
    path: String,
}

impl Listing {
    pub fn of_node(context: &Context<impl Host>) -> io::Result<Self> {
        let all = set_aside::list(&context.host, &context.shared.data_dir)?;
        let listed = |entry: &set_aside::Entry| Listed {
            topic: entry.topic.clone(),
            partition: entry.key.partition,
            first_offset: entry.offsets.start.0,
            last_offset: entry.offsets.end.0 - 1,
            bytes: entry.bytes,
            path: entry.path().display().to_string(),
        };
        Ok(Self {
            count: all.len(),
            entries: all.iter().take(NAMED_MAX).map(listed).collect(),
        })
    }
}

impl fmt::Display for Listed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (topic, path) = (escaped(&self.topic), escaped(&self.path));
        let (partition, first, last) = (self.partition, self.first_offset, self.last_offset);
        write!(f, "offsets {first}-{last} of {topic}-{partition}, in {path}")
    }
}
