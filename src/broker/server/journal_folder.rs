//! `journal.dir` at a broker's start, and in `millrace doctor`.

use std::path::Path;

use super::{ServeError, sizes::Sizes};
use crate::{
    config::{ByteSize, ConfigError, StaticSettings},
    data_dir::{
        identity::{Identity, Undo},
        journal_dir::{self, JournalDir, JournalDirError, JournalSizes, Watch},
    },
    host::{
        container,
        doctor::{Finding, Level, finding},
        sizing::Sizing,
    },
};

fn journal_sizes(sizes: &Sizes, shards: usize) -> JournalSizes {
    JournalSizes {
        shards,
        bytes_per_shard: sizes.journal_slot * u64::from(sizes.journal_slots),
    }
}

/// Checks the journal's folder, and moves the journal if the setting has changed. The result must be
/// dropped after the shards have stopped, and before `undo`.
pub(super) fn open(
    (identity, undo): (&mut Identity, &mut Undo),
    settings: &StaticSettings,
    sizes: &Sizes,
    shards: usize,
) -> Result<Option<Watch>, ServeError> {
    let setting = settings.added(|_| None).journal_dir;
    let opened = journal_dir::open(identity, undo, setting.as_deref(), journal_sizes(sizes, shards));
    let opened = opened.map_err(|error| ConfigError::Host {
        setting: "journal.dir",
        reason: error.to_string(),
    })?;
    (opened.map(JournalDir::watch).transpose()).map_err(|e| {
        ServeError::Host(format!(
            "cannot start the thread that watches the journal's folder: {e}"
        ))
    })
}

/// Whether a broker with these settings accepts its journal; `None` if that is in the data folder.
#[must_use]
pub fn examine(settings: &StaticSettings, data_dir: &Path) -> Option<Finding> {
    let sizing = Sizing::of(settings, container::memory(Path::new("/")).as_ref());
    let mut broker = settings.broker(|_| None);
    broker.memory = ByteSize(sizing.memory);
    let sizes = journal_sizes(&Sizes::new(&broker, sizing.shards), sizing.shards);
    let setting = settings.added(|_| None).journal_dir;
    let (level, text) = match journal_dir::examine(data_dir, setting.as_deref(), sizes) {
        Ok(text) => (Level::Good, text?),
        Err(error @ JournalDirError::Moving) => (Level::Warning, error.to_string()),
        Err(error) => (Level::Fatal, error.to_string()),
    };
    Some(finding("journal", level, text))
}
