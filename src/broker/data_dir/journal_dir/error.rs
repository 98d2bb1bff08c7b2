//! Why a journal folder cannot be used. Each text says what to do.

use std::{
    io,
    path::{Path, PathBuf},
};

use millrace_engine::StorageError;
use thiserror::Error;

/// Why a journal folder cannot be used.
#[derive(Debug, Error)]
pub enum JournalDirError {
    /// The system refused an operation.
    #[error("cannot {operation} {path}: {source}")]
    Io {
        /// What was tried, as a verb.
        operation: &'static str,
        /// File or folder.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The setting names no folder.
    #[error("there is no folder {dir}: mount its disk, or create it for the broker's user")]
    NoFolder {
        /// The setting's value.
        dir: PathBuf,
    },
    /// The setting names a folder that cannot hold a journal.
    #[error("{dir} {reason}: name an empty folder outside the data folder")]
    Unfit {
        /// The folder.
        dir: PathBuf,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// The journal is not where the data folder has left it.
    #[error(
        "the journal of this data folder is missing from {dir}, and acknowledged records may be in it alone: mount its \
         disk, or set journal.dir to where it is now. If it is lost, see docs/guides/disks.md"
    )]
    Missing {
        /// The folder.
        dir: PathBuf,
    },
    /// The journal belongs to a data folder with another id.
    #[error(
        "{dir} holds the journal of another data folder ({data_dir}, node {node_id}): check that both disks are \
         mounted, and give each broker its own folder. If that data folder is gone for good, empty {dir}"
    )]
    Foreign {
        /// The folder.
        dir: PathBuf,
        /// Where the owner was last.
        data_dir: PathBuf,
        /// The owner's node id.
        node_id: i32,
    },
    /// The data folder is a copy of one that still uses the journal.
    #[error(
        "{dir} holds the journal of {data_dir}, of which this data folder is a copy: copy the journal folder too, and \
         set journal.dir to the copy"
    )]
    Shared {
        /// The folder.
        dir: PathBuf,
        /// The other data folder.
        data_dir: PathBuf,
    },
    /// Another process uses the folder.
    #[error("{dir} is in use by another broker: stop it, or give each broker its own folder")]
    Locked {
        /// The folder.
        dir: PathBuf,
    },
    /// The journal is older than the data folder.
    #[error(
        "the journal in {dir} is older than the data folder, and may lack acknowledged records: use the current \
         journal, or restore both folders from one backup. If there is neither, see docs/guides/disks.md"
    )]
    OlderJournal {
        /// The folder.
        dir: PathBuf,
    },
    /// The data folder is older than the journal.
    #[error(
        "the data folder is older than the journal in {dir}, and may lack acknowledged records: use the current data \
         folder, or restore both folders from one backup. If there is neither, see docs/guides/disks.md"
    )]
    OlderData {
        /// The journal's folder.
        dir: PathBuf,
    },
    /// The journal was written after a start that the data folder has not seen. `journal-is-lost` does not cover that.
    #[error(
        "the data folder is older than the start that wrote the journal in {dir}, and cannot use that journal: use the \
         current data folder, or restore both folders from one backup. If there is neither, see docs/guides/disks.md"
    )]
    LaterStart {
        /// The journal's folder.
        dir: PathBuf,
    },
    /// Recovery would refuse the checkpoints or the journals.
    #[error(
        "the data folder cannot be recovered with the journal in {dir}. If either was restored from a snapshot, use \
         the current one. Otherwise {source}"
    )]
    Unrecoverable {
        /// The journal's folder.
        dir: PathBuf,
        /// What recovery has found.
        source: Box<StorageError>,
    },
    /// The data folder names a journal folder, and has journals too.
    #[error("{path} must be a link to the journal in {dir}, but is a folder: move it out of the data folder")]
    NoLink {
        /// The link's path.
        path: PathBuf,
        /// The journal's folder.
        dir: PathBuf,
    },
    /// The disk has no room for the journals.
    #[error(
        "the disk of {dir} is too full: the journals need {needed} more bytes, and {free} are free. Free some space, \
         or lower journal.bytes"
    )]
    Full {
        /// The folder.
        dir: PathBuf,
        /// Bytes that have yet to be written.
        needed: u64,
        /// Free bytes.
        free: u64,
    },
    /// A move was interrupted.
    #[error("a move of the journal was interrupted: start the broker, which completes it")]
    Moving,
}

/// For `map_err`: makes an [`Io`](JournalDirError::Io) error.
pub(super) fn failed(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> JournalDirError + use<> {
    let path = path.to_owned();
    move |source| JournalDirError::Io {
        operation,
        path,
        source,
    }
}
