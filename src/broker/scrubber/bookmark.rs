//! The position of a shard's scrubber, stored in `scrubber-SHARD.json` in the data folder.
//!
//! The file is only a hint, so it is not flushed. Without it a new pass begins, and finds known
//! damage again.

use std::{
    cell::RefCell,
    io,
    path::{Path, PathBuf},
    rc::Rc,
};

use millrace_engine::{Offset, PartitionKey, host::Host, sync::Budget};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::shard::context::Context;

/// Damaged segments that the file lists. The next pass finds the others again.
pub(super) const DAMAGED_MAX: usize = 1_000;
/// A larger file cannot be a bookmark.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// An offset in a partition. A pass visits positions in ascending order.
#[derive(Serialize, Deserialize, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Place {
    topic: [u8; 16],
    partition: u32,
    offset: i64,
}

impl Place {
    pub(super) fn new(key: PartitionKey, offset: Offset) -> Self {
        Self {
            topic: key.topic.into_bytes(),
            partition: key.partition,
            offset: offset.0,
        }
    }

    pub(super) fn key(self) -> PartitionKey {
        PartitionKey {
            topic: Uuid::from_bytes(self.topic),
            partition: self.partition,
        }
    }

    pub(super) fn offset(self) -> Offset {
        Offset(self.offset)
    }
}

/// The content of the file. Times are in ms since the epoch.
#[derive(Serialize, Deserialize, Clone, Default, PartialEq, Eq, Debug)]
#[serde(default)]
pub(super) struct Bookmark {
    pub pass_began_ms: Option<i64>,
    /// As
    /// [`ScrubberStats::pass_ended_ms`](crate::shard::scrubber_stats::ScrubberStats::pass_ended_ms).
    pub pass_ended_ms: Option<i64>,
    /// Where the current pass resumes; `None` between passes.
    pub next: Option<Place>,
    /// The first offsets of damaged segments.
    pub damaged: Vec<Place>,
}

impl Bookmark {
    /// Reads a bookmark. Returns an empty one if there is no file.
    pub(super) async fn read(host: &impl Host, path: &Path) -> io::Result<Self> {
        match host.read_unflushed(path, FILE_BYTES_MAX).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            content => Ok(serde_json::from_slice(&content?)?),
        }
    }
}

pub(super) fn path_of(data_dir: &Path, shard: usize) -> PathBuf {
    data_dir.join(format!("scrubber-{shard}.json"))
}

/// The shard that a bookmark file belongs to, by its name.
pub(super) fn shard_of(path: &Path) -> Option<usize> {
    let name = path.file_name()?.to_str()?;
    name.strip_prefix("scrubber-")?.strip_suffix(".json")?.parse().ok()
}

/// A shard's bookmark, and its file.
pub(super) struct BookmarkFile<H: Host> {
    context: Rc<Context<H>>,
    path: PathBuf,
    pub bookmark: RefCell<Bookmark>,
    /// Held while the file is written.
    turn: Rc<Budget>,
}

impl<H: Host> BookmarkFile<H> {
    pub(super) async fn load(context: Rc<Context<H>>) -> Self {
        let path = path_of(&context.shared.data_dir, context.shard);
        let mut bookmark = Bookmark::read(&context.host, &path).await.unwrap_or_else(|error| {
            tracing::warn!(file = %path.display(), %error, "the scrubber's place is lost: it begins a new pass");
            Bookmark::default()
        });
        bookmark.pass_ended_ms.get_or_insert(context.wall_ms());
        Self {
            context,
            path,
            bookmark: RefCell::new(bookmark),
            turn: Budget::new(1),
        }
    }

    pub(super) async fn save(&self) {
        let _turn = self.turn.acquire(1).await;
        let content = serde_json::to_vec(&*self.bookmark.borrow()).expect("a bookmark has only numbers");
        if let Err(error) = self.context.host.write_unflushed(&self.path, content).await {
            tracing::warn!(
                file = %self.path.display(), %error,
                "the scrubber's place cannot be saved: after a restart it repeats some of its work"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_feature_level_8_is_read_and_written_unchanged() {
        let golden = r#"{"pass_began_ms":2,"pass_ended_ms":1,
            "next":{"topic":[7,7,7,7,7,7,7,7,7,7,7,7,7,7,7,7],"partition":3,"offset":900},
            "damaged":[{"topic":[7,7,7,7,7,7,7,7,7,7,7,7,7,7,7,7],"partition":3,"offset":100}]}"#;
        let key = PartitionKey {
            topic: Uuid::from_bytes([7; 16]),
            partition: 3,
        };
        let bookmark: Bookmark = serde_json::from_str(golden).expect("valid");
        assert_eq!((bookmark.pass_began_ms, bookmark.pass_ended_ms), (Some(2), Some(1)));
        assert_eq!(bookmark.next, Some(Place::new(key, Offset(900))));
        assert_eq!(bookmark.damaged, [Place::new(key, Offset(100))]);
        let written = serde_json::to_string(&bookmark).expect("numbers");
        assert_eq!(written, golden.split_whitespace().collect::<String>());
    }
}
