//! Acknowledgements that do not wait for the disk: which batches are staged in the
//! [memory journal](crate::memory_journal), when the journal writes them, and the upkeep of the file.
//!
//! A staged batch is durable as soon as all earlier ones of its partition are. A batch that cannot be
//! staged, for whatever reason, is durable once the journal has written it. Batches that must be
//! flushed, such as those of transactions, and those that go straight to their segments are never staged.
//!
//! Invariant: a batch is staged only after a durable note names its topic and the memory journal's
//! file, and after the journal has the feature bit.

use std::{io, path::Path, rc::Rc, time::Duration};

use futures_lite::future;
use rustc_hash::FxHashSet;
use uuid::Uuid;

use crate::{
    error::StorageError,
    format::{
        batch::Batch,
        layout::{BLOCK, Features},
    },
    host::Host,
    journal::{JournalEntry, Priority},
    memory_journal::{
        EntryPosition, Lost, MemoryJournalConfig, Open,
        format::Identity,
        note::{self, Note},
    },
    shard::{Shard, partition::Partition, state::Completion},
};

/// Staged batches gather for this long, and at most twice as long, before the journal writes them.
/// Submitting a write takes the shard tens of µs in a virtual machine, and this keeps that below 1 %
/// of its time.
const GATHER: Duration = Duration::from_millis(5);
/// Time after an append by which its responses have gone out. The next append is least likely then.
const AFTER_APPEND: Duration = Duration::from_micros(50);
/// Gathered bytes at which the journal writes at once, unless the ring or the queue is small.
const GATHER_BYTES: u64 = 256 << 10;
/// Time between two checks that nobody has removed the file.
const CHECK: Duration = Duration::from_secs(1);
/// Pause after the file could not be made.
const RETRY: Duration = Duration::from_secs(10);

impl<H: Host> Shard<H> {
    /// Says where the memory journal is made, once a partition needs it. Only the first call counts.
    pub fn configure_memory_journal(&self, config: MemoryJournalConfig) {
        self.0.staging.config.get_or_init(|| config);
    }

    /// Says whether a partition's batches that need no flush are acknowledged before they are written.
    /// That begins once the memory journal is [configured](Self::configure_memory_journal) and ready.
    pub fn set_staging(&self, partition: &Partition, is_staging: bool) {
        let staging = &self.0.staging;
        partition.set_staging(is_staging);
        if !is_staging || staging.topics.borrow().contains(&partition.key.topic) {
            return;
        }
        staging.is_wanted.set(true);
        staging.wanted.wake_all();
        if let Some(config) = staging.config.get().cloned()
            && !staging.is_running.replace(true)
        {
            let shard = self.clone();
            (self.0.host).spawn_background(async move { shard.keep_memory_journal(&config).await });
            let shard = self.clone();
            (self.0.host).spawn_background(async move { shard.end_gatherings().await });
        }
    }

    /// The topics whose memory journals an earlier start has lost; `None` if none was lost.
    ///
    /// # Errors
    /// Any failure of the disk.
    pub async fn lost_memory(&self) -> Result<Option<Lost>, StorageError> {
        let config = &self.0.config;
        note::lost(&self.0.host, &config.journal_dir(), config.incarnation).await
    }

    /// Forgets what [`lost_memory`](Self::lost_memory) reports, once the cluster has acted on it.
    ///
    /// # Errors
    /// Any failure of the disk.
    pub async fn forget_lost_memory(&self) -> Result<(), StorageError> {
        let (host, dir) = (&self.0.host, self.0.config.journal_dir());
        note::remove(host, &dir, &note::list_before(host, &dir, self.0.config.incarnation)?).await
    }

    /// Copies a batch that was just appended to the memory journal, if it may be staged and fits.
    pub(super) fn stage(&self, partition: &Partition, batch: &Batch) -> Option<EntryPosition> {
        let staging = &self.0.staging;
        if !partition.is_staging() || !staging.topics.borrow().contains(&partition.key.topic) {
            return None;
        }
        let position = staging.journal.put(batch, self.0.truncations.get())?;
        partition.note_staged(batch.header.base_offset, batch.header.last_offset + 1);
        let counter = &self.0.counters.staged_batches;
        counter.set(counter.get() + 1);
        Some(position)
    }

    /// Queues a staged batch in the journal, without starting a write unless enough has gathered.
    pub(super) fn gather(&self, entry: JournalEntry<Completion>) {
        let (journal, staging) = (&self.0.journal, &self.0.staging);
        let room = staging
            .config
            .get()
            .map_or(0, |c| c.bytes)
            .min(self.0.config.queue_bytes);
        if journal.gathered_bytes() + entry.batch.header.journal_len() >= GATHER_BYTES.min(room / 4) {
            journal.push(entry, Priority::Append);
        } else {
            journal.gather(entry);
            staging.staged.wake_all();
        }
    }

    /// Triggers the journal's write of the gathered batches, shortly after an append if one comes
    /// in time.
    async fn end_gatherings(&self) {
        let (host, journal, staging) = (&self.0.host, &self.0.journal, &self.0.staging);
        loop {
            let is_due = || journal.gathered_bytes() > 0 || staging.is_stopped.get();
            staging.staged.wait(|| is_due().then_some(())).await;
            if staging.is_stopped.get() {
                return;
            }
            host.sleep(GATHER).await;
            let head = staging.head();
            let appended = async {
                staging.staged.wait(|| (staging.head() != head).then_some(())).await;
                true
            };
            let quiet = async {
                host.sleep(GATHER - AFTER_APPEND).await;
                false
            };
            if future::or(appended, quiet).await {
                host.sleep(AFTER_APPEND).await;
            }
            journal.end_gathering();
        }
    }

    /// The journal has written the staged batches before `position`, or they are void.
    pub(super) fn release_staged(&self, position: EntryPosition) {
        (self.0.staging.journal).release(position, |path| self.0.host.remove_memory_file(path));
    }

    /// Creates the file and its note, and again whenever the file is removed, until the shard
    /// closes or fails.
    async fn keep_memory_journal(&self, config: &MemoryJournalConfig) {
        let (shard, staging) = (self.0.config.shard, &self.0.staging);
        let mut is_logged = false;
        loop {
            let turn = staging.turn.acquire(1).await;
            if staging.is_stopped.get() {
                return;
            }
            let prepared = self.prepare_memory_journal(config).await;
            drop(turn);
            let Err(error) = prepared else {
                if staging.journal.file().is_some() && std::mem::take(&mut is_logged) {
                    tracing::info!(%shard, "the memory journal works now");
                }
                let wanted = staging.wanted.wait(|| staging.is_wanted.get().then_some(()));
                future::or(wanted, self.0.host.sleep(CHECK)).await;
                continue;
            };
            if !std::mem::replace(&mut is_logged, true) {
                tracing::warn!(
                    %shard, %error, bytes = BLOCK + config.bytes,
                    "there is no usable memory journal, so topics with durability=memory wait for their writes; \
                     memory.journal.dir must be a writable tmpfs with room for one file per shard"
                );
            }
            let has_file = staging.journal.file().is_some();
            self.0.host.sleep(if has_file { CHECK } else { RETRY }).await;
        }
    }

    async fn prepare_memory_journal(&self, config: &MemoryJournalConfig) -> Result<(), StorageError> {
        let (inner, staging) = (&self.0, &self.0.staging);
        if let Some((path, _)) = staging.journal.file().filter(|_| staging.journal.find_broken()) {
            // While batches are staged the note must name this file, so that a crash counts as a loss.
            if !staging.is_empty() {
                return Err(StorageError::io("use", &path)(io::Error::other(
                    "it was removed or damaged",
                )));
            }
            staging.topics.take();
            staging.journal.end();
            staging.is_wanted.set(true);
            inner.host.remove_memory_file(&path);
            tracing::warn!(
                file = %path.display(),
                "the memory journal was removed or damaged; making a new one"
            );
        }
        if !staging.is_wanted.take() {
            return Ok(());
        }
        let noted = self.note_topics(config).await;
        noted.inspect_err(|_| staging.is_wanted.set(true))
    }

    /// Updates the note to name the topics of all partitions that stage their batches, or have done
    /// so.
    async fn note_topics(&self, config: &MemoryJournalConfig) -> Result<(), StorageError> {
        let (inner, staging) = (&self.0, &self.0.staging);
        let is_named = |p: &Rc<Partition>| p.is_staging() || p.has_staged();
        let topics: FxHashSet<Uuid> = (self.partitions().into_iter().filter(is_named))
            .map(|p| p.key.topic)
            .collect();
        staging.topics.borrow_mut().retain(|topic| topics.contains(topic));
        if topics.len() == staging.topics.borrow().len() {
            return Ok(());
        }
        // Builds that would not replay the file must refuse the folder.
        inner.journal.require(Features::MEMORY_JOURNAL);
        (inner.journal.store_features().await).inspect_err(|error| self.take_offline(error))?;
        let path = match staging.path.get() {
            Some(path) => path,
            None => {
                // Other users may see the file's name, so the name must not reveal the file's id.
                let name = format!("millrace-{}-{}", inner.host.random_id().simple(), inner.config.shard);
                let path = config.dir.join(name).to_string_lossy().into_owned();
                // The note comes before the file, so that the next start can always remove the
                // file.
                self.store_note(config, &path, Uuid::nil(), &FxHashSet::default())
                    .await?;
                staging.path.get_or_init(|| path)
            }
        };
        if staging.journal.file().is_none() {
            self.create_memory_journal(config, Path::new(path)).await?;
        }
        if let Some((_, id)) = staging.journal.file() {
            self.store_note(config, path, note::digest(id), &topics).await?;
        }
        if !staging.is_stopped.get() {
            staging.topics.replace(topics);
        }
        Ok(())
    }

    async fn store_note(
        &self,
        config: &MemoryJournalConfig,
        path: &str,
        id: Uuid,
        topics: &FxHashSet<Uuid>,
    ) -> Result<(), StorageError> {
        let mut note = Note {
            id: id.into_bytes(),
            file: path.to_owned(),
            file_bytes: BLOCK + config.bytes,
            topics: topics.iter().map(|topic| topic.into_bytes()).collect(),
        };
        note.topics.sort_unstable();
        note::store(
            &self.0.host,
            self.0.disk.for_journal_upkeep(),
            &self.0.config.journal_dir(),
            self.memory_identity(id),
            &note,
        )
        .await
    }

    fn memory_identity(&self, id: Uuid) -> Identity {
        Identity {
            id,
            shard: self.0.config.shard,
            incarnation: self.0.config.incarnation,
        }
    }

    /// Opens a new file, unless the shard closes or fails meanwhile.
    async fn create_memory_journal(&self, config: &MemoryJournalConfig, path: &Path) -> Result<(), StorageError> {
        let (host, staging) = (&self.0.host, &self.0.staging);
        let file = host.create_memory_file(path, BLOCK + config.bytes).await;
        let open = Open {
            file: file.map_err(StorageError::io("create", path))?,
            path: path.to_owned(),
            identity: self.memory_identity(host.random_id()),
            capacity: config.bytes,
        };
        if staging.is_stopped.get() {
            host.remove_memory_file(path);
            return Ok(());
        }
        let begun = staging.journal.begin(open).map_err(StorageError::io("write", path));
        begun.inspect_err(|_| host.remove_memory_file(path))
    }

    /// Nothing is staged from now on, and the journal writes what has gathered.
    pub(in crate::shard) fn stop_staging(&self) {
        let staging = &self.0.staging;
        staging.is_stopped.set(true);
        staging.topics.take();
        staging.staged.wake_all();
        self.0.journal.end_gathering();
    }

    /// The journal has failed: the next start replays the file, and counts its topics as lost.
    pub(in crate::shard) fn abandon_staging(&self) {
        self.stop_staging();
        (self.0.staging.journal).note_journal_failure(|path| self.0.host.remove_memory_file(path));
    }

    /// Removes the note and the file, after [`stop_staging`](Self::stop_staging). All staged batches
    /// must be flushed.
    pub(in crate::shard) async fn remove_memory_journal(&self) -> Result<(), StorageError> {
        let (inner, staging) = (&self.0, &self.0.staging);
        if !staging.is_running.get() {
            return Ok(());
        }
        let _turn = staging.turn.acquire(1).await;
        if let (Some(config), Some(path)) = (staging.config.get(), staging.path.get()) {
            // A note without topics reports no loss, and after a kill the next start still finds the file by it.
            match self.store_note(config, path, Uuid::nil(), &FxHashSet::default()).await {
                Ok(()) => self.remove_memory_file(),
                Err(error) if error.is_disk_full() => {}
                Err(error) => return Err(error),
            }
        }
        let dir = inner.config.journal_dir();
        let note = note::path(&dir, inner.config.shard, inner.config.incarnation);
        note::remove(&inner.host, &dir, &[note]).await?;
        self.remove_memory_file();
        Ok(())
    }

    fn remove_memory_file(&self) {
        // A failure of the journal may have closed the file already, without removing it.
        self.0.staging.journal.end();
        if let Some(path) = self.0.staging.path.get() {
            self.0.host.remove_memory_file(Path::new(path));
        }
    }
}
