//! Identity of a data folder: its cluster, its node, its own id. A lock keeps a second broker out.

use std::{
    fmt,
    fs::{self, File, Metadata, OpenOptions, TryLockError},
    io::{self, Write},
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
    process,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use millrace_cluster::metadata::NodeId;
use millrace_engine::{format::layout, recovery::checkpoint};
use thiserror::Error;
use uuid::Uuid;

use crate::{host::leftovers, logging::end_soon};

/// Version of a new folder's layout.
const LAYOUT: i64 = 1;
/// The same layout, with settings of groups in the metadata log.
const LAYOUT_WITH_GROUPS: i64 = 2;
/// Either of them, with the journals in another folder or on their way. A broker refuses any other.
const LAYOUT_WITH_JOURNAL_DIR: i64 = 3;
/// Name of the identity file.
const FILE: &str = "millrace.identity";
/// Name of the identity file while it is written.
pub(super) const HALF_WRITTEN: &str = "millrace.new";
/// File whose lock says that a broker uses the folder. It holds the last incarnation that marked the
/// files that it wrote ([`Identity::note_start`]), or nothing.
const LOCK: &str = "LOCK";
/// Time between two checks that the folder is still at its path.
pub(super) const WATCH_PAUSE: Duration = Duration::from_secs(1);

/// Why a folder cannot be used; the text says what to do.
#[derive(Debug, Error)]
pub enum IdentityError {
    /// The system refused an operation.
    #[error("{path}: {source}", path = path.display())]
    Io {
        /// File or folder.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// Another broker uses the folder.
    #[error("{path} is in use by a broker; stop it, or give another folder with --data-dir", path = path.display())]
    Locked {
        /// The folder.
        path: PathBuf,
    },
    /// The identity file cannot be read.
    #[error("{path} is damaged: {reason}", path = path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// The folder has the layout of another version.
    #[error(
        "{path}: the data folder has layout {found}, this build knows up to {LAYOUT_WITH_JOURNAL_DIR}; use the release \
         that wrote it",
        path = path.display()
    )]
    Layout {
        /// The file.
        path: PathBuf,
        /// Version in the file.
        found: i64,
    },
    /// The folder belongs to another node id.
    #[error("the data folder belongs to node {stored}, but --node-id {given} was given; a folder keeps its node id")]
    NodeId {
        /// Node id in the folder.
        stored: i64,
        /// Node id of the settings.
        given: i64,
    },
    /// The folder belongs to another cluster.
    #[error(
        "the data folder belongs to cluster {stored}, but the other nodes are cluster {found}; a folder keeps its \
         cluster"
    )]
    Cluster {
        /// Cluster id in the folder.
        stored: String,
        /// Cluster id of the quorum.
        found: String,
    },
    /// There is no data folder.
    #[error("{path} is no Millrace data folder", path = path.display())]
    NoFolder {
        /// The folder.
        path: PathBuf,
    },
    /// The folder holds data, but no identity.
    #[error(
        "{path} is missing, though its folder holds a broker's data: restore it from a backup, or give another folder \
         with --data-dir",
        path = path.display()
    )]
    Missing {
        /// The missing file.
        path: PathBuf,
    },
    /// The folder holds files that are not Millrace's.
    #[error(
        "{path} is not empty and not a Millrace data folder; give an empty or new one with --data-dir",
        path = path.display()
    )]
    Foreign {
        /// The folder.
        path: PathBuf,
    },
}

/// A data folder, locked until this is dropped.
#[derive(Debug)]
pub struct Identity {
    /// Cluster id, as Kafka writes it.
    pub cluster_id: String,
    /// The folder belongs to no cluster yet; `cluster_id` is what a new cluster would be called.
    pub is_new: bool,
    /// Number of data folders that the node had in this cluster before this one.
    pub generation: u32,
    dir: PathBuf,
    /// Node id.
    pub node_id: NodeId,
    /// The folder's own id (KIP-858).
    pub directory_id: Uuid,
    journal: JournalRecord,
    lock: File,
    /// The folder is removed at the end of this start, unless it joins a cluster or others know its id.
    pub undo_is_due: Arc<AtomicBool>,
    is_over: Arc<AtomicBool>,
}

/// What the identity file says of the journals.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct JournalRecord {
    /// The journal folder; `None` if the journals are in the data folder.
    pub(super) dir: Option<PathBuf>,
    /// Where they were before a move that is committed, but not complete.
    pub(super) moved_from: Option<PathBuf>,
}

impl JournalRecord {
    const KEYS: [&str; 2] = ["journal_dir", "journal_moved_from"];

    fn of(table: &toml::Table) -> Self {
        let [dir, moved_from] = Self::KEYS.map(|key| table.get(key)?.as_str().map(PathBuf::from));
        Self { dir, moved_from }
    }

    fn lines(&self) -> String {
        let line = |(key, path): (&str, &Option<PathBuf>)| {
            let value = toml::Value::from(path.as_ref()?.to_string_lossy().into_owned());
            Some(format!("{key} = {value}\n"))
        };
        let fields = Self::KEYS.into_iter().zip([&self.dir, &self.moved_from]);
        fields.filter_map(line).collect()
    }
}

/// What a journal folder is compared with.
#[derive(Debug)]
pub(super) struct StoredIdentity {
    /// The data folder's absolute path, if it exists.
    pub(super) dir: PathBuf,
    pub(super) is_new: bool,
    pub(super) node_id: NodeId,
    pub(super) directory_id: Uuid,
    pub(super) journal: JournalRecord,
}

impl StoredIdentity {
    /// That of a data folder that no broker has made yet.
    pub(super) fn new(dir: &Path) -> Self {
        Self {
            dir: dir.canonicalize().unwrap_or_else(|_| dir.to_owned()),
            is_new: true,
            node_id: NodeId::default(),
            directory_id: Uuid::nil(),
            journal: JournalRecord::default(),
        }
    }
}

/// That of an existing data folder; `None` if its identity file is damaged.
pub(super) fn stored(dir: &Path) -> Option<StoredIdentity> {
    let table: toml::Table = fs::read_to_string(dir.join(FILE)).ok()?.parse().ok()?;
    Some(StoredIdentity {
        is_new: !table.contains_key("generation"),
        node_id: node_id(dir)?,
        directory_id: table.get("directory_id")?.as_str()?.parse().ok()?,
        journal: JournalRecord::of(&table),
        ..StoredIdentity::new(dir)
    })
}

/// An id as Kafka writes it: url-safe base64 without padding, 22 characters.
fn kafka_uuid(id: Uuid) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let bits = id.as_u128();
    (0..22)
        .map(|i| {
            let shift = 122 - i * 6;
            let index = if shift >= 0 { bits >> shift } else { bits << -shift };
            ALPHABET[(index & 63) as usize] as char
        })
        .collect()
}

/// Creates a folder and its missing parents, durably. Returns the created ones, the folder itself
/// first.
fn make_durably(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let named = dir.ancestors().filter(|d| !d.as_os_str().is_empty());
    let missing: Vec<&Path> = named.take_while(|d| !d.exists()).collect();
    fs::create_dir_all(dir)?;
    for made in &missing {
        let above = made.parent().filter(|d| !d.as_os_str().is_empty());
        File::open(above.unwrap_or(Path::new(".")))?.sync_all()?;
    }
    Ok(missing.into_iter().map(Path::to_owned).collect())
}

/// Fails if a folder without an identity file holds other files.
fn check_empty(dir: &Path) -> Result<(), IdentityError> {
    if layout::checkpoint_dir(dir).exists() || layout::journal_dir(dir).exists() {
        return Err(IdentityError::Missing { path: dir.join(FILE) });
    }
    // Testcontainers writes zookeeper.properties to the working directory of the image.
    let is_ours = |name: &str| {
        matches!(
            name,
            LOCK | HALF_WRITTEN | "lost+found" | ".gitkeep" | "zookeeper.properties"
        )
    };
    let mut names = fs::read_dir(dir).map_err(|source| IdentityError::Io {
        path: dir.to_owned(),
        source,
    })?;
    match names.all(|entry| entry.is_ok_and(|e| e.file_name().to_str().is_some_and(is_ours))) {
        true => Ok(()),
        false => Err(IdentityError::Foreign { path: dir.to_owned() }),
    }
}

/// Removes what a start created, unless the folder has joined a cluster: a failed start leaves no
/// trace.
#[derive(Debug)]
pub struct Undo {
    dir: PathBuf,
    /// Folders that the start created.
    made: Vec<PathBuf>,
    /// Further files and whole folders, such as those of the journal folder.
    of_journal: Vec<PathBuf>,
    /// The folder has joined no cluster yet.
    is_due: Arc<AtomicBool>,
    /// Stops the thread that watches the folder.
    is_over: Arc<AtomicBool>,
    /// Held until everything is removed.
    _lock: File,
}

impl Undo {
    pub(crate) fn also_remove(&mut self, paths: impl IntoIterator<Item = PathBuf>) {
        self.of_journal.extend(paths);
    }
}

impl Drop for Undo {
    fn drop(&mut self) {
        if !self.is_due.load(Ordering::Acquire) {
            return;
        }
        self.is_over.store(true, Ordering::Release);
        // The next start uses or removes what is left.
        for folder in layout::folders(&self.dir) {
            _ = fs::remove_dir_all(folder);
        }
        for path in &self.of_journal {
            _ = fs::remove_file(path).or_else(|_| fs::remove_dir_all(path));
        }
        for name in [FILE, HALF_WRITTEN, LOCK] {
            _ = fs::remove_file(self.dir.join(name));
        }
        for folder in &self.made {
            _ = fs::remove_dir(folder);
        }
    }
}

/// Opens a data folder, or creates it with a new identity. `node_id` is the configured one, if
/// there is one.
///
/// # Errors
/// [`IdentityError`].
pub fn open(dir: &Path, node_id: Option<NodeId>) -> Result<(Identity, Undo), IdentityError> {
    let io_error = |path: &Path| {
        let path = path.to_owned();
        move |source| IdentityError::Io { path, source }
    };
    let made = make_durably(dir).map_err(io_error(dir))?;
    let path = dir.join(FILE);
    if !path.exists() {
        check_empty(dir)?;
    }
    let lock = take_lock(dir)?;
    let is_new = !path.exists();
    if is_new {
        // Another broker may have created it in the meantime.
        check_empty(dir)?;
    }
    let undo = Undo {
        dir: dir.to_owned(),
        made,
        of_journal: Vec::new(),
        is_due: Arc::new(AtomicBool::new(is_new)),
        is_over: Arc::default(),
        _lock: lock.try_clone().map_err(io_error(dir))?,
    };
    if is_new {
        let text = text(
            &kafka_uuid(Uuid::new_v4()),
            None,
            i64::from(node_id.unwrap_or_default().0),
            Uuid::new_v4(),
            &JournalRecord::default(),
        );
        write_durably(dir, &path, &text).map_err(io_error(&path))?;
    }
    let text = fs::read_to_string(&path).map_err(io_error(&path))?;
    let damaged = |reason: &str| IdentityError::Damaged {
        path: path.clone(),
        reason: reason.into(),
    };
    let table: toml::Table = text.parse().map_err(|e: toml::de::Error| damaged(e.message()))?;
    let number = |name: &str| {
        table
            .get(name)
            .and_then(toml::Value::as_integer)
            .ok_or_else(|| damaged(&format!("{name} is missing")))
    };
    let string = |name: &str| {
        table
            .get(name)
            .and_then(toml::Value::as_str)
            .ok_or_else(|| damaged(&format!("{name} is missing")))
    };
    let found = number("layout")?;
    if ![LAYOUT, LAYOUT_WITH_GROUPS, LAYOUT_WITH_JOURNAL_DIR].contains(&found) {
        return Err(IdentityError::Layout { path, found });
    }
    let journal = JournalRecord::of(&table);
    if found == LAYOUT_WITH_JOURNAL_DIR && journal == JournalRecord::default() {
        return Err(damaged("journal_dir is missing"));
    }
    let stored = number("node_id")?;
    if let Some(given) = node_id.map(|n| i64::from(n.0)).filter(|given| *given != stored) {
        return Err(IdentityError::NodeId { stored, given });
    }
    let identity = Identity {
        cluster_id: string("cluster_id")?.to_owned(),
        is_new: !table.contains_key("generation"),
        generation: match table.get("generation") {
            Some(number) => (number.as_integer().and_then(|n| u32::try_from(n).ok()))
                .ok_or_else(|| damaged("generation is out of range"))?,
            None => 0,
        },
        dir: dir.to_owned(),
        undo_is_due: Arc::clone(&undo.is_due),
        is_over: Arc::clone(&undo.is_over),
        node_id: i32::try_from(stored)
            .map(NodeId)
            .map_err(|_| damaged("node_id is out of range"))?,
        directory_id: string("directory_id")?
            .parse()
            .map_err(|_| damaged("directory_id is no UUID"))?,
        journal,
        lock,
    };
    Ok((identity, undo))
}

/// Content of the identity file. Without a generation the folder belongs to no cluster yet.
fn text(
    cluster_id: &str,
    generation: Option<u32>,
    node_id: i64,
    directory_id: Uuid,
    journal: &JournalRecord,
) -> String {
    let journal = journal.lines();
    let layout = if journal.is_empty() {
        LAYOUT
    } else {
        LAYOUT_WITH_JOURNAL_DIR
    };
    let generation = generation.map_or(String::new(), |g| format!("generation = {g}\n"));
    format!(
        "# Written by Millrace. Do not edit.\nlayout = {layout}\ncluster_id = \"{cluster_id}\"\n{generation}node_id = \
         {node_id}\ndirectory_id = \"{directory_id}\"\n{journal}"
    )
}

impl Identity {
    /// Stores durably which cluster the folder belongs to, and its generation there.
    ///
    /// # Errors
    /// The system's.
    pub fn join(&mut self, cluster_id: &str, generation: u32) -> Result<(), IdentityError> {
        let path = self.dir.join(FILE);
        let text = text(
            cluster_id,
            Some(generation),
            i64::from(self.node_id.0),
            self.directory_id,
            &self.journal,
        );
        write_durably(&self.dir, &path, &text).map_err(|source| IdentityError::Io { path, source })?;
        self.cluster_id = cluster_id.to_owned();
        self.generation = generation;
        self.is_new = false;
        self.undo_is_due.store(false, Ordering::Release);
        Ok(())
    }

    pub(super) fn stored(&self) -> StoredIdentity {
        StoredIdentity {
            is_new: self.is_new,
            node_id: self.node_id,
            directory_id: self.directory_id,
            journal: self.journal.clone(),
            ..StoredIdentity::new(&self.dir)
        }
    }

    /// Stores durably where the journals are. The mark of [`require_groups`] is set again later in
    /// the start.
    pub(super) fn set_journal(&mut self, journal: JournalRecord) -> io::Result<()> {
        if journal != self.journal {
            let (generation, node_id) = ((!self.is_new).then_some(self.generation), i64::from(self.node_id.0));
            let text = text(&self.cluster_id, generation, node_id, self.directory_id, &journal);
            write_durably(&self.dir, &self.dir.join(FILE), &text)?;
            self.journal = journal;
        }
        Ok(())
    }

    /// Notes that this incarnation marks the files that it writes, so that the next start need not look
    /// at all of them for writes in flight.
    pub(crate) fn note_start(&self, incarnation: u64) {
        // Without it the next start only takes longer.
        _ = self.lock.write_all_at(format!("{incarnation:020}\n").as_bytes(), 0);
    }

    /// Starts a thread that ends the process if the folder is no longer at its path. Writes to
    /// removed files succeed, but the next start would not find what they acknowledged.
    ///
    /// # Errors
    /// The system's.
    pub fn watch(&self) -> io::Result<()> {
        let (dir, path) = (self.dir.clone(), self.dir.join(LOCK));
        let own = file_id(&self.lock.metadata()?);
        let is_over = Arc::clone(&self.is_over);
        thread::Builder::new().name("folder-watch".into()).spawn(move || {
            while is_at(&path, own) {
                thread::sleep(WATCH_PAUSE);
            }
            if is_over.load(Ordering::Acquire) {
                return;
            }
            end_process(format_args!(
                "the data folder {} was removed or replaced under the running broker, which ends now; put the folder \
                 back, or start with an empty one",
                dir.display()
            ));
        })?;
        Ok(())
    }

    /// Fails unless the folder belongs to this cluster.
    ///
    /// # Errors
    /// [`IdentityError::Cluster`].
    pub(crate) fn check_cluster(&self, cluster_id: &str) -> Result<(), IdentityError> {
        if self.cluster_id == cluster_id {
            return Ok(());
        }
        Err(IdentityError::Cluster {
            stored: self.cluster_id.clone(),
            found: cluster_id.to_owned(),
        })
    }
}

/// Ends the process at once, so that nothing more is acknowledged.
pub(super) fn end_process(reason: fmt::Arguments<'_>) -> ! {
    end_soon(|| process::exit(1));
    // Not through the log, whose writer may be blocked.
    _ = writeln!(io::stderr(), "millrace: {reason}");
    process::exit(1);
}

/// Device and inode.
fn file_id(of: &Metadata) -> (u64, u64) {
    (of.dev(), of.ino())
}

/// Whether the path still leads to the file. An error of the system counts as yes.
fn is_at(path: &Path, id: (u64, u64)) -> bool {
    match fs::symlink_metadata(path) {
        Ok(found) => file_id(&found) == id,
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// Makes builds that do not know the settings of groups refuse a data folder at once. They would take
/// its metadata log for damaged.
pub(crate) fn require_groups(dir: &Path) -> io::Result<()> {
    let path = dir.join(FILE);
    let text = fs::read_to_string(&path)?;
    let [old, new] = [LAYOUT, LAYOUT_WITH_GROUPS].map(|layout| format!("\nlayout = {layout}\n"));
    match text.contains(&old) {
        true => write_durably(dir, &path, &text.replacen(&old, &new, 1)),
        false => Ok(()),
    }
}

/// Node id of an existing data folder; `None` if its identity file is damaged.
#[must_use]
pub fn node_id(dir: &Path) -> Option<NodeId> {
    let table: toml::Table = fs::read_to_string(dir.join(FILE)).ok()?.parse().ok()?;
    i32::try_from(table.get("node_id")?.as_integer()?).ok().map(NodeId)
}

/// Id of the cluster that an existing data folder belongs to.
pub fn cluster_id(dir: &Path) -> Option<String> {
    let table: toml::Table = fs::read_to_string(dir.join(FILE)).ok()?.parse().ok()?;
    table
        .get("generation")
        .and(table.get("cluster_id"))?
        .as_str()
        .map(str::to_owned)
}

/// Locks an existing data folder without reading its identity, while its broker is stopped.
///
/// # Errors
/// [`IdentityError`].
pub fn lock(dir: &Path) -> Result<File, IdentityError> {
    let path = dir.join(FILE);
    if !path.exists() {
        return Err(IdentityError::NoFolder { path: dir.to_owned() });
    }
    take_lock(dir)
}

fn take_lock(dir: &Path) -> Result<File, IdentityError> {
    let path = dir.join(LOCK);
    let lock = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .or_else(|error| match error.kind() {
            // It may be so only here, and a broker run on it all the same.
            io::ErrorKind::ReadOnlyFilesystem => File::open(&path),
            _ => Err(error),
        })
        .map_err(|source| IdentityError::Io {
            path: path.clone(),
            source,
        })?;
    match leftovers::take(|| lock.try_lock(), |error| matches!(error, TryLockError::WouldBlock)) {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(IdentityError::Locked { path: dir.to_owned() }),
        Err(TryLockError::Error(source)) => return Err(IdentityError::Io { path, source }),
    }
    if !has_marked_writes(dir) {
        leftovers::wait_for_unmarked_writes(dir).map_err(|(path, source)| IdentityError::Io { path, source })?;
    }
    Ok(lock)
}

/// Whether the last broker on a folder marked the files that it wrote. Each start removes the
/// checkpoints of earlier ones, so the note of a start is void once an older release has run.
fn has_marked_writes(dir: &Path) -> bool {
    let noted = fs::read_to_string(dir.join(LOCK))
        .ok()
        .and_then(|text| text.trim().parse().ok());
    let base = noted.map(|incarnation| checkpoint::Name::Base { incarnation }.file());
    base.is_some_and(|base| layout::checkpoint_dir(dir).join(base).exists())
}

/// Replaces a file of the data folder as a whole, durably.
pub(crate) fn write_durably(dir: &Path, path: &Path, text: &str) -> io::Result<()> {
    let temporary = dir.join(HALF_WRITTEN);
    let mut file = File::create(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Opens a folder as a start that succeeds does.
    fn open_for_good(dir: &Path, node_id: Option<i32>) -> Result<Identity, IdentityError> {
        let (identity, undo) = open(dir, node_id.map(NodeId))?;
        undo.is_due.store(false, Ordering::Release);
        Ok(identity)
    }

    #[test]
    fn a_start_that_joins_no_cluster_leaves_nothing() {
        let above = tempfile::tempdir().expect("temporary folder");
        let dir = above.path().join("new/data");
        let start = |joins: bool| {
            let (mut identity, undo) = open(&dir, Some(NodeId(3))).expect("new");
            fs::create_dir(layout::journal_dir(&dir)).expect("made");
            if joins {
                identity.join("c", 0).expect("written");
            }
            assert!(matches!(open(&dir, None), Err(IdentityError::Locked { .. })));
            drop((identity, undo));
        };
        start(false);
        assert!(!above.path().join("new").exists());
        fs::create_dir_all(&dir).expect("made");
        start(false);
        assert_eq!(fs::read_dir(&dir).expect("there").count(), 0, "it was there, and empty");
        start(true);
        assert!(dir.join(FILE).exists() && layout::journal_dir(&dir).exists());
        drop(open(&dir, Some(NodeId(3))).expect("the same"));
        assert!(dir.join(FILE).exists(), "it was not empty");
    }

    #[test]
    fn a_folder_keeps_its_identity_and_takes_one_broker_at_a_time() {
        let dir = tempfile::tempdir().expect("temporary folder");
        let first = open_for_good(dir.path(), Some(3)).expect("new");
        assert_eq!(first.cluster_id.len(), 22);
        assert!(matches!(
            open_for_good(dir.path(), None),
            Err(IdentityError::Locked { .. })
        ));
        drop(first);
        assert!(matches!(
            open_for_good(dir.path(), Some(4)),
            Err(IdentityError::NodeId { stored: 3, given: 4 })
        ));
        let mut again = open_for_good(dir.path(), None).expect("the same");
        assert!(again.is_new && again.check_cluster("other").is_err());
        again.join("other", 7).expect("written");
        drop(again);
        let again = open_for_good(dir.path(), None).expect("the same");
        assert_eq!(
            (again.is_new, again.generation, again.cluster_id.as_str()),
            (false, 7, "other")
        );
        assert_eq!(again.node_id, NodeId(3));
    }

    #[test]
    fn folders_of_others_are_refused() {
        let dir = tempfile::tempdir().expect("temporary folder");
        fs::write(dir.path().join("notes.txt"), "x").expect("written");
        assert!(matches!(open(dir.path(), None), Err(IdentityError::Foreign { .. })));
        let dir = tempfile::tempdir().expect("temporary folder");
        fs::create_dir(dir.path().join("journal")).expect("made");
        assert!(matches!(open(dir.path(), None), Err(IdentityError::Missing { .. })));
        let dir = tempfile::tempdir().expect("temporary folder");
        fs::write(dir.path().join(HALF_WRITTEN), "lay").expect("written");
        assert!(
            open(dir.path(), None).is_ok(),
            "a first start that was killed is no stranger"
        );
        let dir = tempfile::tempdir().expect("temporary folder");
        fs::write(dir.path().join(FILE), "layout = 99\n").expect("written");
        assert!(matches!(
            open(dir.path(), None),
            Err(IdentityError::Layout { found: 99, .. })
        ));
    }
}
