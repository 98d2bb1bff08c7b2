//! Reads the entries of the folder `set-aside`, and exports them.

use std::{
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use millrace_broker::shard::set_aside::{Form, SetAsideRecords};
use millrace_engine::{
    StorageError,
    disk::linux::LinuxHost,
    format::batch::Batch,
    recovery::salvage::{Damage, Salvage},
    shard::FetchedBatch,
};

use super::{
    OfflineError, ReadRecords,
    export::{Files, failed},
};

/// Bytes of a file that are read at once, unless a batch is longer.
const CHUNK_BYTES: usize = 1 << 20;

/// Reads an entry, and exports its records to a folder of the same name below `to`.
pub(super) async fn read(
    (host, data_dir): (&LinuxHost, &Path),
    entry: &SetAsideRecords,
    to: Option<&Path>,
) -> Result<(ReadRecords, Vec<Damage>), OfflineError> {
    let (path, name) = (data_dir.join(entry.path()), entry.path().with_extension(""));
    let (mut found, to) = (
        ReadRecords::new(name.display().to_string()),
        to.map(|to| to.join(&name)),
    );
    let damage = match entry.form {
        Form::Batches => {
            let damage = count_batches(&path, entry, &mut found)?;
            export_file(&path, to, &format!("{:020}.log", entry.offsets.start))?;
            Vec::from_iter(damage)
        }
        Form::Text => {
            export_file(&path, to, "changes.txt")?;
            (found.from, found.until, found.bytes) = (Some(entry.offsets.start.0), entry.offsets.end.0, entry.bytes);
            Vec::new()
        }
        Form::Replica => {
            let (salvage, mut files) = (
                Salvage::open(host.clone(), &path).await?,
                to.map(Files::new).transpose()?,
            );
            let take = |batch: &Batch| {
                found.note(batch);
                files.as_mut().map_or(Ok(()), |files| files.write(batch))
            };
            let mut damage = salvage.visit(entry.key, take).await?;
            files.as_mut().map_or(Ok(()), Files::close)?;
            // Without a checkpoint, the salvage knows neither where the log starts nor where it ends.
            damage.retain(|one| !matches!(one, Damage::Offsets { until, .. } if *until <= entry.offsets.start));
            let (key, until) = (entry.key, entry.offsets.end);
            let from = entry.offsets.start.max(millrace_engine::Offset(found.until));
            damage.extend((from < until).then_some(Damage::Offsets { key, from, until }));
            damage
        }
    };
    Ok((found, damage))
}

/// Copies a file into the folder `to`, if there is one.
fn export_file(path: &Path, to: Option<PathBuf>, name: &str) -> Result<(), OfflineError> {
    let Some(to) = to else { return Ok(()) };
    fs::create_dir_all(&to).map_err(failed(&to))?;
    let copy = to.join(name);
    (fs::copy(path, &copy).and_then(|_| File::open(&copy)?.sync_all())).map_err(failed(&copy))
}

/// Checks and counts the batches of a file, up to the first damage.
fn count_batches(
    path: &Path,
    entry: &SetAsideRecords,
    found: &mut ReadRecords,
) -> Result<Option<Damage>, StorageError> {
    let unreadable = |source| StorageError::Io {
        operation: "read",
        path: path.to_owned(),
        source,
    };
    let (mut file, mut unread) = (File::open(path).map_err(unreadable)?, Bytes::new());
    let reason = loop {
        match FetchedBatch::take(&mut unread) {
            Ok(Some(batch)) => {
                found.from.get_or_insert(batch.base_offset().0);
                found.until = batch.end_offset().0;
                match batch.info().is_control() {
                    true => found.markers += 1,
                    false => found.records += u64::from(batch.info().record_count.unsigned_abs()),
                }
                found.bytes += batch.payload().len() as u64;
            }
            Ok(None) => {
                let (mut more, limit) = (unread.to_vec(), unread.len().max(CHUNK_BYTES) as u64);
                match (&mut file).take(limit).read_to_end(&mut more).map_err(unreadable)? {
                    0 if found.bytes == entry.bytes && more.is_empty() => return Ok(None),
                    0 => {
                        break format!(
                            "the file does not have the {} bytes of whole batches that it had",
                            entry.bytes
                        );
                    }
                    _ => unread = more.into(),
                }
            }
            Err(error) => break error.to_string(),
        }
    };
    Ok(Some(Damage::Bytes {
        path: path.to_owned(),
        position: found.bytes,
        reason,
    }))
}
