//! Stamps: rising numbers in the data folder and in the journal folder, which reveal an old copy of
//! either.
//!
//! The data folder's file has the range of stamps that the journal folder may have. The range is
//! wider than one stamp only during a renewal, so a crash at any step leaves a matching pair. The
//! files are overwritten in place, within one sector, which needs no free space.

use std::{
    fs::{self, File, OpenOptions},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use super::{
    Step,
    error::{JournalDirError, failed},
    files::sync_folder,
};

/// Name of the file in both folders.
pub(super) const FILE: &str = "millrace.stamp";

/// The lowest and the highest stamp of a folder; `None` if it has none.
fn read(dir: &Path) -> Result<Option<(u64, u64)>, JournalDirError> {
    let path = dir.join(FILE);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes.map_err(failed("read", &path))?,
    };
    let text = String::from_utf8_lossy(&bytes);
    let mut numbers = text.split_whitespace().map(|number| number.parse().ok());
    Ok(numbers.next().flatten().zip(numbers.next().flatten()))
}

/// Fails unless both folders are from the same time. A journal folder that `is_new` needs no stamp.
pub(super) fn check(data_dir: &Path, dir: &Path, is_new: bool) -> Result<(), JournalDirError> {
    // In this order the check also holds while a broker renews the stamps.
    let (before, journal, after) = (read(data_dir)?, read(dir)?, read(data_dir)?);
    let dir = dir.to_owned();
    match (journal, before.zip(after)) {
        (None, _) if is_new => Ok(()),
        (Some((stamp, _)), Some(((low, _), (_, high)))) if (low..=high).contains(&stamp) => Ok(()),
        (Some((stamp, _)), Some(((low, _), _))) if stamp < low => Err(JournalDirError::OlderJournal { dir }),
        (Some(_), _) => Err(JournalDirError::OlderData { dir }),
        (None, _) => Err(JournalDirError::OlderJournal { dir }),
    }
}

/// The open stamp files of a pair of folders that has passed the [`check`].
#[derive(Debug)]
pub(super) struct Stamps {
    data: (File, PathBuf),
    journal: (File, PathBuf),
    /// The journal folder's stamp is in this range.
    low: u64,
    high: u64,
}

impl Stamps {
    pub(super) fn open(data_dir: &Path, dir: &Path) -> Result<Self, JournalDirError> {
        let open = |dir: &Path| {
            let path = dir.join(FILE);
            let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path);
            let file = file.map_err(failed("open", &path))?;
            sync_folder(dir).map(|()| (file, path))
        };
        let (low, high) = read(data_dir)?.unwrap_or_default();
        Ok(Self {
            data: open(data_dir)?,
            journal: open(dir)?,
            low,
            high,
        })
    }

    /// Gives both folders a new stamp. It follows the clock, so copies that run apart get different ones.
    pub(super) fn renew(&mut self, step: Step<'_>) -> Result<(), JournalDirError> {
        let write = |(file, path): &(File, PathBuf), low: u64, high: u64| {
            step()?;
            let written = file.write_all_at(format!("{low:020} {high:020}\n").as_bytes(), 0);
            written.and_then(|()| file.sync_data()).map_err(failed("write", path))
        };
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.high = self.high.saturating_add(1).max(since_1970.as_millis() as u64);
        write(&self.data, self.low, self.high)?;
        write(&self.journal, self.high, self.high)?;
        self.low = self.high;
        write(&self.data, self.low, self.high)
    }
}
