//! `journal.dir`: the journals in a folder of their own, and their move when the setting changes.
//!
//! ```text
//! DATA/millrace.identity   names JOURNAL      JOURNAL/millrace.owner   names DATA and its id
//! DATA/millrace.stamp                         JOURNAL/millrace.stamp
//! DATA/journal ─────────── a link to ───────► JOURNAL/journal/
//! ```
//! The engine and the offline commands find the journals through the link.
//!
//! A move copies the journals, and then names the new place and the old one in the identity file.
//! That one write commits the move. The same start, or the next one, then stamps the new place, sets
//! the link, removes the old journals and forgets the old place.
//!
//! Invariants:
//!
//! - A broker uses only a journal folder that names its data folder and has a matching [`stamp`].
//! - A refused start renews no stamp, so the current folder still matches when it is put back.
//! - Journals are deleted only while the identity file names another place with a flushed copy.
//! - A journal folder without a stamp has never been written by a broker, or has been moved from.

mod checks;
mod error;
mod files;
mod stamp;
#[cfg(test)]
mod tests;

use std::{
    fs::File,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::mpsc::{self, RecvTimeoutError},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use millrace_engine::{ShardId, format::layout, journal::slot_path};

pub(crate) use self::checks::JournalSizes;
pub use self::error::JournalDirError;
use self::{
    checks::{COPY, OWNER, Owner},
    error::failed,
    stamp::Stamps,
};
use super::{
    identity::{self, HALF_WRITTEN, Identity, JournalRecord, StoredIdentity, Undo, WATCH_PAUSE},
    power_loss,
};

/// Time between two renewals of the stamps. After a crash, only [`Compare`] notices a younger copy.
const STAMP_INTERVAL: Duration = Duration::from_secs(10);

/// The file with which an operator lets the next start go without a missing journal, or with one that
/// [`Compare`] refuses.
const LOST: &str = "journal-is-lost";
/// Most files of a shard's journal.
pub(crate) const FILES_MAX: u32 = 8;

/// Called before each change on disk. Tests interrupt a start with it.
type Step<'a> = &'a dyn Fn() -> Result<(), JournalDirError>;

/// Fails if the contents of a data folder and of a journal folder, in this order, are from different times.
pub(crate) type Compare<'a> = &'a dyn Fn(&Path, &Path) -> Result<(), JournalDirError>;

/// A journal folder that is in use, and locked until this is dropped.
#[derive(Debug)]
pub(crate) struct JournalDir {
    dir: PathBuf,
    link: PathBuf,
    stamps: Stamps,
    _lock: File,
}

/// Checks the journal of a data folder, and moves it to the place that `setting` names. `None` if
/// that is the data folder.
pub(crate) fn open(
    identity: &mut Identity,
    undo: &mut Undo,
    setting: Option<&Path>,
    sizes: JournalSizes,
    compare: Compare<'_>,
) -> Result<Option<JournalDir>, JournalDirError> {
    let step = &|| Ok(());
    Start {
        identity,
        undo,
        step,
        compare,
    }
    .open(setting, sizes)
}

struct Start<'a> {
    identity: &'a mut Identity,
    undo: &'a mut Undo,
    step: Step<'a>,
    compare: Compare<'a>,
}

impl Start<'_> {
    fn open(&mut self, setting: Option<&Path>, sizes: JournalSizes) -> Result<Option<JournalDir>, JournalDirError> {
        let data = self.identity.stored();
        // First, so that the consent cannot apply to a disk that is unmounted later.
        let has_consent = data.dir.join(LOST).exists();
        files::remove(&data.dir.join(LOST))?;
        let wanted = match setting.map(|dir| checks::resolve(&data, dir)).transpose() {
            Err(JournalDirError::Missing { dir }) if has_consent => Err(JournalDirError::NoFolder { dir }),
            wanted => wanted,
        }?;
        if has_consent {
            self.accept_loss(wanted.as_deref())?;
        }
        let journal = self.identity.stored().journal;
        if journal.moved_from.is_some() {
            let _lock = journal.dir.as_deref().map(files::lock).transpose()?;
            // The start that has committed the move may have been killed before it flushed that.
            files::sync_folder(&data.dir)?;
            self.complete_move()?;
        }
        let data = self.identity.stored();
        let current = checks::current(&data, wanted.as_deref());
        let mut lock = current.as_deref().map(files::lock).transpose()?;
        let target = wanted.as_deref().filter(|_| wanted != current);
        let target_lock = target.map(files::lock).transpose()?;
        checks::check_start(&data, current.as_deref(), wanted.as_deref(), sizes)?;
        match current.as_deref().map(|dir| (self.compare)(&data.dir, dir)) {
            Some(Err(JournalDirError::OlderJournal { dir } | JournalDirError::OlderData { dir })) if has_consent => {
                tracing::warn!(dir = %dir.display(), "starting without the records that the older of the two folders lacks");
                power_loss::has_dropped_write(&data.dir, true);
            }
            compared => compared.unwrap_or(Ok(()))?,
        }
        if let Some(dir) = wanted.as_deref().filter(|_| wanted != data.journal.dir) {
            files::sync_file_system(dir)?;
        }
        if current != wanted {
            self.copy(current.as_deref(), wanted.as_deref())?;
            self.record(wanted.clone(), Some(current.unwrap_or_else(|| data.dir.clone())))?;
            lock = target_lock;
            self.complete_move()?;
        }
        // A move back into the data folder may have been interrupted and then given up.
        files::remove(&data.dir.join(COPY))?;
        let Some((dir, _lock)) = wanted.zip(lock) else {
            return Ok(None);
        };
        self.record(Some(dir.clone()), None)?;
        let stamps = self.attach(&dir)?;
        let link = layout::journal_dir(&data.dir);
        Ok(Some(JournalDir {
            dir,
            link,
            stamps,
            _lock,
        }))
    }

    /// Commits a move of empty journals into the data folder, if the operator says that the missing ones
    /// are lost. Recovery then starts with what the checkpoints say of the segments. If the journals were
    /// lost during a move, those that are left at the old place are used: no broker has run since.
    fn accept_loss(&mut self, wanted: Option<&Path>) -> Result<(), JournalDirError> {
        let data = self.identity.stored();
        let old = data.journal.moved_from.as_deref();
        let current = checks::current(&data, wanted.filter(|_| old.is_none()));
        let Some(Err(JournalDirError::Missing { dir })) = current.map(|dir| checks::check_pair(&data, &dir)) else {
            return Ok(());
        };
        let place = layout::journal_dir(&data.dir);
        let is_inside = files::is_real_folder(&place);
        if is_inside && old.is_none() {
            return Err(JournalDirError::NoLink { path: place, dir });
        }
        tracing::warn!(dir = %dir.display(), "starting without the lost journal, and without the records that only it had");
        power_loss::has_dropped_write(&data.dir, true);
        let journals = if is_inside { place } else { data.dir.join(COPY) };
        match old {
            _ if is_inside => {}
            Some(old) if self.owns(old)? => self.copy(Some(old), None)?,
            _ => self.remove(&journals).and_then(|()| files::create_folder(&journals))?,
        }
        let checkpoints = files::list(&layout::checkpoint_dir(&data.dir))?;
        let shard_of = |name: &str| name.strip_suffix(".checkpoint")?.split_once('-')?.1.parse().ok();
        for shard in checkpoints.iter().filter_map(|(name, _)| shard_of(name)).chain([0]) {
            for path in (0..FILES_MAX).map(|slot| slot_path(&journals, ShardId(shard), slot)) {
                let opened = File::options().create(true).append(true).open(&path);
                opened.map_err(failed("create", &path))?;
            }
        }
        files::sync_folder(&journals)?;
        self.record(None, Some(old.unwrap_or(&data.dir).to_owned()))
    }

    fn owns(&self, dir: &Path) -> Result<bool, JournalDirError> {
        Ok(Owner::read(dir)?.is_some_and(|owner| owner.is(self.identity.stored().directory_id)))
    }

    fn record(&mut self, dir: Option<PathBuf>, moved_from: Option<PathBuf>) -> Result<(), JournalDirError> {
        (self.step)()?;
        let stored = self.identity.set_journal(JournalRecord { dir, moved_from });
        stored.map_err(failed("write the identity file in", &self.identity.stored().dir))
    }

    fn claim(&self, dir: &Path) -> Result<(), JournalDirError> {
        let (owner, path) = (Owner::of(&self.identity.stored()), dir.join(OWNER));
        if Owner::read(dir)?.as_ref() == Some(&owner) {
            return Ok(());
        }
        (self.step)()?;
        let text = toml::to_string(&owner).expect("both paths are UTF-8");
        let text = format!("# Written by Millrace. Do not edit.\n{text}");
        identity::write_durably(dir, &path, &text).map_err(failed("write", &path))
    }

    fn remove(&self, path: &Path) -> Result<(), JournalDirError> {
        (self.step)()?;
        files::remove(path)
    }

    fn copy(&mut self, from: Option<&Path>, to: Option<&Path>) -> Result<(), JournalDirError> {
        let data = self.identity.stored();
        let source = layout::journal_dir(from.unwrap_or(&data.dir));
        let (target, journals) = (checks::copy_path(&data, to), files::list(&source)?);
        if !journals.is_empty() {
            let bytes: u64 = journals.iter().map(|(_, len)| len).sum();
            let to = layout::journal_dir(to.unwrap_or(&data.dir));
            tracing::info!(from = %source.display(), to = %to.display(), bytes, "journal.dir has changed: moving the journal");
        }
        if let Some(dir) = to {
            self.undo.also_remove([data.dir.join(stamp::FILE), target.clone()]);
            self.undo
                .also_remove([stamp::FILE, HALF_WRITTEN, OWNER].map(|name| dir.join(name)));
            self.claim(dir)?;
        }
        self.remove(&target)?;
        files::create_folder(&target)?;
        for (name, _) in journals {
            (self.step)()?;
            files::copy(&source.join(&name), &target.join(&name))?;
        }
        files::sync_folder(&target)
    }

    /// Lets the data folder and the journal folder `dir` name each other, with new stamps.
    fn attach(&self, dir: &Path) -> Result<Stamps, JournalDirError> {
        let data = self.identity.stored();
        self.claim(dir)?;
        let mut stamps = Stamps::open(&data.dir, dir)?;
        stamps.renew(self.step)?;
        let link = layout::journal_dir(&data.dir);
        if data.journal.moved_from.is_some() {
            self.remove(&link)?;
        }
        (self.step)()?;
        files::link(&link, &layout::journal_dir(dir))?;
        Ok(stamps)
    }

    /// Completes the move that the identity file has committed. The new place must be locked.
    fn complete_move(&mut self) -> Result<(), JournalDirError> {
        let data = self.identity.stored();
        if let Some(dir) = &data.journal.dir {
            checks::check_own(&data, dir)?;
            self.attach(dir)?;
        } else {
            let (copy, place) = (data.dir.join(COPY), layout::journal_dir(&data.dir));
            if !files::is_real_folder(&place) {
                self.remove(&place)?;
                (self.step)()?;
                files::rename(&copy, &place)?;
            }
            self.remove(&data.dir.join(stamp::FILE))?;
        }
        match data.journal.moved_from.as_deref().map(|old| self.remove_old(old)) {
            // The old disk may be the reason for the move.
            Some(Err(error @ JournalDirError::Io { .. })) => {
                tracing::warn!(%error, "the journal has moved, but its old files are left: delete them");
            }
            removed => removed.unwrap_or(Ok(()))?,
        }
        self.record(data.journal.dir, None)
    }

    fn remove_old(&self, old: &Path) -> Result<(), JournalDirError> {
        // An old disk that is gone by now has nothing to remove.
        if self.owns(old)? {
            let _lock = files::lock(old)?;
            for path in [old.join(stamp::FILE), layout::journal_dir(old), old.join(OWNER)] {
                self.remove(&path)?;
            }
        }
        Ok(())
    }
}

/// The thread that renews the stamps. It does so once more when this is dropped.
#[derive(Debug)]
pub(crate) struct StampRenewal(Option<(mpsc::Sender<()>, JoinHandle<()>)>);

impl JournalDir {
    /// Starts a thread that renews the stamps, and ends the process if the journals are no longer at
    /// their path, as [`Identity::watch`] does for the data folder.
    pub(crate) fn watch(mut self) -> io::Result<StampRenewal> {
        let own = checks::file_id(&self.link)?;
        let (running, stopped) = mpsc::channel();
        let thread = thread::Builder::new().name("journal-watch".into()).spawn(move || {
            let (mut renewed, mut has_failed) = (Instant::now(), false);
            while stopped.recv_timeout(WATCH_PAUSE) == Err(RecvTimeoutError::Timeout) {
                // Any other error of the system proves nothing.
                if checks::file_id(&self.link).map_or_else(|e| e.kind() == ErrorKind::NotFound, |id| id != own) {
                    identity::end_process(format_args!(
                        "the journal in {}, or the link {} to it, was removed or replaced under the running broker, \
                         which ends now; put the journal back",
                        self.dir.display(),
                        self.link.display()
                    ));
                }
                if renewed.elapsed() >= STAMP_INTERVAL {
                    (renewed, has_failed) = (Instant::now(), self.renew(has_failed));
                }
            }
            self.renew(has_failed);
        })?;
        Ok(StampRenewal(Some((running, thread))))
    }

    /// Returns whether it has failed. Only the first failure in a row is logged.
    fn renew(&mut self, has_failed: bool) -> bool {
        let renewed = self.stamps.renew(&|| Ok(()));
        if let (Err(error), false) = (&renewed, has_failed) {
            tracing::warn!(%error, "an old copy of the journal or of the data folder may not be noticed: check the disk");
        }
        renewed.is_err()
    }
}

impl Drop for StampRenewal {
    fn drop(&mut self) {
        if let Some((running, thread)) = self.0.take() {
            drop(running);
            _ = thread.join();
        }
    }
}

/// What a start would do with the journal, for `millrace doctor`; `None` if the journal is in the data
/// folder and stays there. Changes nothing, and may run beside a broker.
pub(crate) fn examine(
    data_dir: &Path,
    setting: Option<&Path>,
    sizes: JournalSizes,
) -> Result<Option<String>, JournalDirError> {
    let data = identity::stored(data_dir).unwrap_or_else(|| StoredIdentity::new(data_dir));
    let wanted = setting.map(|dir| checks::resolve(&data, dir)).transpose()?;
    if data.journal.moved_from.is_some() {
        return Err(JournalDirError::Moving);
    }
    let current = checks::current(&data, wanted.as_deref());
    if current.is_none() && wanted.is_none() {
        return Ok(None);
    }
    checks::check_start(&data, current.as_deref(), wanted.as_deref(), sizes)?;
    let [from, to] = [current, wanted].map(|dir| dir.unwrap_or_else(|| data.dir.clone()));
    let access = rustix::fs::access(&to, rustix::fs::Access::WRITE_OK);
    access.map_err(|error| failed("write to", &to)(error.into()))?;
    Ok(Some(match from == to || data.is_new {
        true => format!("in {}", to.display()),
        false => format!("in {}; the next start moves it to {}", from.display(), to.display()),
    }))
}

/// Checks the journal that the link in a stopped broker's data folder leads to, before it is read.
/// Returns its lock; `None` if the journal is in the data folder.
///
/// # Errors
/// [`JournalDirError`]. After [`Missing`](JournalDirError::Missing) the segments can still be read.
pub fn lock_for_reading(data_dir: &Path) -> Result<Option<File>, JournalDirError> {
    let Some(data) = identity::stored(data_dir) else {
        return Ok(None);
    };
    if data.journal.moved_from.is_some() {
        return Err(JournalDirError::Moving);
    }
    let Some(recorded) = &data.journal.dir else {
        return Ok(None);
    };
    // A backup that has followed the link holds the journals itself.
    if files::is_real_folder(&layout::journal_dir(data_dir)) {
        return Ok(None);
    }
    let Ok(journals) = layout::journal_dir(data_dir).canonicalize() else {
        return Err(JournalDirError::Missing { dir: recorded.clone() });
    };
    let dir = journals.parent().unwrap_or(&journals);
    let lock = files::lock(dir)?;
    match checks::check_pair(&data, dir) {
        // The link leads to files that nothing vouches for.
        Err(JournalDirError::Missing { dir }) => Err(failed("read", &dir.join(OWNER))(ErrorKind::NotFound.into())),
        checked => checked.map(|_| Some(lock)),
    }
}
