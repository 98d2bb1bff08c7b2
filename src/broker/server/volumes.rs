//! How much of a small volume the journals and the reserve of free space may take, unless settings say so.

use std::{os::unix::fs::MetadataExt, path::Path};

use millrace_settings::StaticSettings;

/// The journals together, and the reserve, each take at most one part in so many of the data folder's volume. A
/// volume for journals alone keeps one such part free.
const PARTS: u64 = 8;
/// Journals are multiples of this. The size of a ZFS dataset varies, and a journal of another size is written again.
const JOURNAL_STEP_BYTES: u64 = 2 << 20;

struct Volume {
    device: u64,
    bytes: u64,
}

impl Volume {
    /// The volume of a folder that need not exist yet; `None` if its file system tells no size.
    fn of(dir: &Path) -> Option<Self> {
        let dir = std::path::absolute(dir).ok()?;
        let existing = dir.ancestors().find(|dir| dir.exists())?;
        let stat = rustix::fs::statvfs(existing).ok().filter(|stat| stat.f_blocks > 0)?;
        Some(Self {
            device: existing.metadata().ok()?.dev(),
            bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
        })
    }
}

/// Lowers the default of `disk.free.bytes.min` to fit the data folder's volume.
pub(super) fn fit_reserve(given: &mut StaticSettings) {
    let settings = given.broker(|_| None);
    if !given.is_set("disk.free.bytes.min")
        && let Some(volume) = Volume::of(&settings.data_dir)
        && volume.bytes / PARTS < settings.disk_free_bytes_min.0
    {
        given.set_host_default("disk.free.bytes.min", &(volume.bytes / PARTS).to_string());
    }
}

/// The largest journal of a shard that fits its volume; `None` if the volume does not limit it.
pub(super) fn journal_bytes_max(given: &StaticSettings, data_dir: &Path, shards: usize) -> Option<u64> {
    if given.is_set("journal.bytes") {
        return None;
    }
    let volume = Volume::of(given.broker(|_| None).journal_dir.as_deref().unwrap_or(data_dir))?;
    let has_segments = Volume::of(data_dir).is_some_and(|data| data.device == volume.device);
    let parts = if has_segments { 1 } else { PARTS - 1 };
    let share = volume.bytes / PARTS * parts / shards as u64;
    Some(share - share % JOURNAL_STEP_BYTES)
}
