//! Writes record batches as Kafka log files, `TOPIC-PARTITION/BASE_OFFSET.log`. Kafka's tools and
//! brokers read them.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
};

use millrace_engine::{Offset, format::batch::Batch};

use super::OfflineError;

/// Bytes after which a partition's next file begins: Kafka's default for segments.
const FILE_BYTES: u64 = 1 << 30;

/// Writes the files of one partition.
pub(super) struct Files {
    dir: PathBuf,
    /// First offset of the last file.
    base: Offset,
    /// The file that is written, with its path and size.
    open: Option<(BufWriter<File>, PathBuf, u64)>,
}

impl Files {
    pub(super) fn new(dir: PathBuf) -> Result<Self, OfflineError> {
        fs::create_dir_all(&dir).map_err(failed(&dir))?;
        Ok(Self {
            dir,
            base: Offset(0),
            open: None,
        })
    }

    pub(super) fn write(&mut self, batch: &Batch) -> Result<(), OfflineError> {
        let header = &batch.header;
        // Kafka's indexes hold offsets as 31-bit distances from the first of their file.
        if header.last_offset - self.base > i64::from(i32::MAX) {
            self.close()?;
        }
        // In Kafka's files removed batches leave no trace.
        if header.is_gap() {
            return Ok(());
        }
        let mut bytes = Vec::with_capacity(batch.payload.len());
        batch.write_served(&mut bytes);
        if self.open.as_ref().is_none_or(|(_, _, written)| *written >= FILE_BYTES) {
            self.close()?;
            self.base = header.base_offset;
            let path = self.dir.join(format!("{:020}.log", self.base));
            let file = File::create_new(&path).map_err(failed(&path))?;
            self.open = Some((BufWriter::with_capacity(1 << 20, file), path, 0));
        }
        if let Some((file, path, written)) = &mut self.open {
            file.write_all(&bytes).map_err(failed(path))?;
            *written += bytes.len() as u64;
        }
        Ok(())
    }

    /// Ends the file that is written, durably.
    pub(super) fn close(&mut self) -> Result<(), OfflineError> {
        if let Some((file, path, _)) = self.open.take() {
            let file = file.into_inner().map_err(|e| failed(&path)(e.into_error()))?;
            file.sync_all().map_err(failed(&path))?;
        }
        Ok(())
    }
}

pub(super) fn failed(path: &Path) -> impl FnOnce(io::Error) -> OfflineError + use<'_> {
    move |source| OfflineError::Write {
        path: path.to_owned(),
        source,
    }
}
