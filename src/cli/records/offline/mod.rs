//! `millrace log`: reads the data folder of a stopped broker, and changes nothing in it. Damaged
//! batches are reported and left out.

mod dump;
mod export;
mod remote;
mod set_aside;
mod unknown_outcomes;

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Subcommand;
use indicatif::HumanBytes;
use millrace_broker::{
    data_dir::{
        identity::{self, IdentityError},
        journal_dir::{self, JournalDirError},
    },
    shard::{self, topics::METADATA_KEY},
};
use millrace_cli_common::{
    output::{Output, show, table},
    progress::ProgressLine,
};
use millrace_cluster::{metadata::Image, raft};
use millrace_engine::{
    PartitionKey, StorageError,
    disk::linux::LinuxHost,
    format::{
        batch::{Batch, PayloadFormat},
        layout,
    },
    recovery::salvage::{Damage, Salvage},
    segment::partition_dir,
};
use serde::Serialize;
use thiserror::Error;

use self::{
    dump::Dumped,
    export::Files,
    remote::OnlyInStore,
    unknown_outcomes::{Tracker, UnknownOutcome},
};

/// Bytes that are read between two updates of the progress.
const PROGRESS_BYTES: u64 = 1 << 20;

/// `millrace log …`
#[derive(Subcommand)]
pub enum LogCommand {
    /// Reads all records and compares them with their checksums. The exit code is 3 if any is
    /// damaged or missing.
    Verify {
        /// What is read.
        #[command(flatten)]
        stored: StoredRecords,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Prints the batches of a partition, as a JSON object a line.
    Dump {
        /// The partition.
        #[arg(value_name = "TOPIC-PARTITION")]
        partition: String,
        /// Data folder of the stopped broker.
        #[arg(long, value_name = "DIR", default_value = "millrace-data")]
        data_dir: PathBuf,
        /// Form of the output. There is no other.
        #[arg(long, value_parser = ["json"], default_value = "json")]
        output: String,
    },
    /// Writes the records as Kafka log files. The exit code is 3 if any was damaged or missing.
    Export {
        /// What is read.
        #[command(flatten)]
        stored: StoredRecords,
        /// Folder to create, with a folder for each partition.
        #[arg(long, value_name = "DIR")]
        to: PathBuf,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
}

/// Records of a stopped broker.
#[derive(clap::Args)]
pub struct StoredRecords {
    /// Data folder of the stopped broker.
    #[arg(long, value_name = "DIR", default_value = "millrace-data")]
    data_dir: PathBuf,
    /// Only this topic.
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
}

/// Why a folder could not be read.
#[derive(Debug, Error)]
pub enum OfflineError {
    /// The folder is no data folder, or is in use by a broker.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The data folder cannot be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// An exported file cannot be written.
    #[error("{path}: {source}", path = path.display())]
    Write {
        /// The file or folder.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// The output cannot be written.
    #[error("cannot print: {0}")]
    Print(io::Error),
    /// The folder to write to exists.
    #[error("{path} exists already; name a new folder with --to", path = path.display())]
    Exists {
        /// The folder.
        path: PathBuf,
    },
    /// The data folder has no such topic or partition.
    #[error("there is no {name}; the data folder has: {found}")]
    Unknown {
        /// Name that was asked for.
        name: String,
        /// Names of all topics or partitions.
        found: String,
    },
    /// The executor cannot be started.
    #[error("cannot start reading: {0}")]
    Executor(String),
}

/// What a command has read.
#[derive(Debug, Default)]
pub struct Read {
    /// What it prints.
    pub text: String,
    /// What could not be read and was left out.
    pub damage: Vec<Damage>,
    /// What else was left out, or may be there without belonging to the node or being committed.
    pub note: Option<String>,
    /// Names of the partitions, such as `orders-3`, as far as the metadata has them.
    pub names: Vec<(String, PartitionKey)>,
}

impl Read {
    /// Says what is damaged, with the name of its partition: files know topics by their ids alone.
    #[must_use]
    pub fn describe(&self, damage: &Damage) -> String {
        let is_damaged = |key: &PartitionKey| match damage {
            Damage::Offsets { key: damaged, .. } => damaged == key,
            Damage::Bytes { path, .. } | Damage::Missing { path, .. } => {
                let folder = partition_dir(Path::new(""), key);
                path.ancestors().any(|above| above.ends_with(&folder))
            }
        };
        let text = damage.to_string();
        match (self.names.iter().find(|(_, key)| is_damaged(key)), damage) {
            (None, _) => text,
            (Some((name, key)), Damage::Offsets { .. }) => text.replace(&key.to_string(), name),
            (Some((name, _)), _) => format!("partition {name}: {text}"),
        }
    }
}

/// The records of a partition that were read.
#[derive(Serialize, Debug)]
struct ReadRecords {
    partition: String,
    /// First offset; `None` if there are no records.
    from: Option<i64>,
    /// Offset after the last record.
    until: i64,
    /// The number of records, without markers.
    records: u64,
    bytes: u64,
    /// Markers of transactions.
    markers: u64,
    /// Offsets whose records compaction has removed.
    compacted: u64,
    /// Transactions whose marker may be among lost offsets.
    unknown_outcomes: Vec<UnknownOutcome>,
    /// The earlier offsets of a tiered partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    only_in_store: Option<OnlyInStore>,
}

impl ReadRecords {
    fn new(partition: String) -> Self {
        Self {
            partition,
            from: None,
            until: 0,
            records: 0,
            bytes: 0,
            markers: 0,
            compacted: 0,
            unknown_outcomes: Vec::new(),
            only_in_store: None,
        }
    }

    fn note(&mut self, batch: &Batch) {
        self.from.get_or_insert(batch.header.base_offset.0);
        self.until = batch.header.last_offset.0 + 1;
        let records = u64::from(batch.header.record_count.max(0).cast_unsigned());
        match batch.header.is_marker() {
            true => self.markers += 1,
            false => self.records += records,
        }
        self.compacted += (self.until.abs_diff(batch.header.base_offset.0)).saturating_sub(records);
        self.bytes += u64::from(batch.header.payload_len);
    }
}

impl LogCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// [`OfflineError`]. Damaged data is no error: the result lists it.
    pub fn run(self) -> Result<Read, OfflineError> {
        match self {
            Self::Verify { stored, output } => read(&stored.data_dir, async move |reader| {
                let found = reader.read_all(stored.topic.as_deref(), None).await?;
                Ok(show(output, &found, |all| {
                    let row = |f: &ReadRecords| {
                        let from = f.from.unwrap_or(f.until);
                        let numbers = [from, f.until].map(|n| n.to_string());
                        let [from, until] = numbers;
                        [
                            f.partition.clone(),
                            from,
                            until,
                            f.records.to_string(),
                            f.bytes.to_string(),
                        ]
                    };
                    let head = ["partition", "from", "until", "records", "bytes"];
                    table(head, &all.iter().map(row).collect::<Vec<_>>())
                }))
            }),
            Self::Dump {
                partition, data_dir, ..
            } => read(&data_dir, async move |reader| {
                reader.dump(&partition).await?;
                Ok(String::new())
            }),
            Self::Export { stored, to, output } => {
                if to.exists() {
                    return Err(OfflineError::Exists { path: to });
                }
                read(&stored.data_dir, async move |reader| {
                    let found = reader.read_all(stored.topic.as_deref(), Some(&to)).await?;
                    let line = |f: &ReadRecords| {
                        let from = f.from.unwrap_or(0);
                        format!(
                            "{}: offsets {from} to {}, {} records\n",
                            f.partition, f.until, f.records
                        )
                    };
                    Ok(show(output, &found, |all| all.iter().map(line).collect()))
                })
            }
        }
    }
}

/// Opens a data folder that no broker uses and has `work` read it.
fn read<W>(data_dir: &Path, work: W) -> Result<Read, OfflineError>
where
    W: AsyncFnOnce(&mut FolderReader) -> Result<String, OfflineError> + 'static,
{
    let is_copy = shard::set_aside::is_copy(data_dir);
    let _lock = (!is_copy).then(|| identity::lock(data_dir)).transpose()?;
    let (_journal_lock, missing) = match journal_dir::lock_for_reading(data_dir) {
        Ok(lock) => (lock, None),
        Err(error @ JournalDirError::Missing { .. }) => {
            let (path, reason) = (layout::journal_dir(data_dir), error.to_string());
            (None, Some(Damage::Missing { path, reason }))
        }
        Err(error) => {
            let hint = match error {
                JournalDirError::Moving => "",
                _ => ". To read the segments alone, remove this link, which a broker makes anew",
            };
            let (path, source) = (
                layout::journal_dir(data_dir),
                io::Error::other(format!("{error}{hint}")),
            );
            return Err(IdentityError::Io { path, source }.into());
        }
    };
    let dir = data_dir.to_owned();
    let reading = async move {
        let host =
            LinuxHost::new(&dir).map_err(|e| OfflineError::Executor(format!("cannot open the data folder: {e}")))?;
        let progress = ProgressLine::waiting("reading the journals and the metadata");
        let mut reader = FolderReader::open(host, &dir).await?;
        drop(progress);
        reader.damage.extend(missing);
        if is_copy {
            // The copy lacks journals, checkpoints and metadata on purpose.
            reader.damage.clear();
            reader.notes.clear();
        }
        let text = work(&mut reader).await?;
        Ok(Read {
            text,
            names: reader.partitions(),
            damage: reader.damage,
            note: (!reader.notes.is_empty()).then(|| reader.notes.join("; ")),
        })
    };
    millrace_runtime::block_on(reading).map_err(|e| OfflineError::Executor(e.to_string()))?
}

struct FolderReader {
    host: LinuxHost,
    dir: PathBuf,
    salvage: Salvage<LinuxHost>,
    /// What the metadata log says, as far as it can be read: the latest image, and the one before
    /// its last change if that may not have been committed.
    images: Vec<Image>,
    /// Partitions of which the node has a replica; all that were found if that is not certain.
    partitions: Vec<PartitionKey>,
    damage: Vec<Damage>,
    notes: Vec<String>,
}

impl FolderReader {
    async fn open(host: LinuxHost, dir: &Path) -> Result<Self, OfflineError> {
        let salvage = Salvage::open(host.clone(), dir).await?;
        let mut damage = salvage.damage().to_vec();
        let mut stored = Vec::new();
        let lost = salvage
            .visit::<StorageError>(METADATA_KEY, |batch| {
                if batch.header.format == PayloadFormat::Metadata {
                    stored.push(batch.payload.clone());
                }
                Ok(())
            })
            .await?;
        damage.extend(lost);
        let mut partitions: Vec<PartitionKey> = salvage.partitions().filter(|key| *key != METADATA_KEY).collect();
        let found = partitions.len();
        let whole = raft::images_in(&stored).ok().filter(|_| damage.is_empty());
        let (images, note) = match whole.zip(identity::node_id(dir)) {
            Some((images, node)) => {
                // Journals hold old records of a partition that was deleted or moved away.
                let has_replica = |image: &Image, key: &PartitionKey| {
                    let partition = image.partition(&key.topic, key.partition);
                    partition.is_some_and(|p| p.replicas.contains(&node))
                };
                partitions.retain(|key| images.iter().any(|image| has_replica(image, key)));
                let gone = found - partitions.len();
                let doubtful = partitions.iter().filter(|key| !has_replica(&images[0], key)).count();
                let mut notes = Vec::new();
                if gone > 0 {
                    notes.push(format!(
                        "left out: remains of deleted partitions and of replicas that moved away ({gone})"
                    ));
                }
                if doubtful > 0 {
                    notes.push(format!(
                        "not left out: partitions that the last change of the metadata removes from this node, as \
                         only other nodes know whether it was committed ({doubtful})"
                    ));
                }
                (images, (!notes.is_empty()).then(|| notes.join("; ")))
            }
            None => {
                let mut image = Image::default();
                for records in stored.iter().filter_map(|bytes| raft::records_in(bytes).ok()) {
                    image.extend(&records);
                }
                let note = "checkpoints, journals or metadata are incomplete: truncated records and remains of deleted \
                            partitions and of replicas that moved away may be among the others, and topics without a \
                            known name are shown by their id";
                (vec![image], (found > 0).then(|| note.to_owned()))
            }
        };
        let losses = (salvage.memory_losses().iter())
            .map(|reason| format!("topics with durability=memory may lack their last records: {reason}"));
        let notes = note.into_iter().chain(losses).collect();
        Ok(Self {
            host,
            dir: dir.to_owned(),
            salvage,
            images,
            partitions,
            damage,
            notes,
        })
    }

    fn topic(&self, key: &PartitionKey) -> String {
        let topic = self.images.iter().find_map(|image| image.topic_by_id(&key.topic));
        topic.map_or_else(|| key.topic.simple().to_string(), |t| t.name.clone())
    }

    fn partitions(&self) -> Vec<(String, PartitionKey)> {
        let keys = self.partitions.iter();
        keys.map(|key| (format!("{}-{}", self.topic(key), key.partition), *key))
            .collect()
    }

    /// Reads all partitions and all that is set aside, or only one topic, and exports the records to the folder `to`.
    async fn read_all(&mut self, only: Option<&str>, to: Option<&Path>) -> Result<Vec<ReadRecords>, OfflineError> {
        let mut partitions = self.partitions();
        let mut entries = shard::set_aside::list(&self.host, &self.dir).map_err(export::failed(&self.dir))?;
        if let Some(name) = only {
            partitions.retain(|(_, key)| self.topic(key) == name);
            entries.retain(|entry| entry.topic == name);
            if partitions.is_empty() && entries.is_empty() {
                let mut topics: Vec<String> = self.partitions.iter().map(|key| self.topic(key)).collect();
                topics.dedup();
                return Err(OfflineError::Unknown {
                    name: format!("topic {name}"),
                    found: topics.join(", "),
                });
            }
        }
        let mut all = Vec::new();
        let progress = ProgressLine::counting(partitions.len(), "partitions read");
        let (mut bytes, mut shown) = (0, 0);
        for (partition, key) in partitions {
            let mut files = to.map(|to| Files::new(to.join(&partition))).transpose()?;
            let mut found = ReadRecords::new(partition);
            let mut transactions = Tracker::default();
            let damage = self.salvage.visit(key, |batch| {
                found.note(batch);
                transactions.note(&batch.header);
                bytes += u64::from(batch.header.payload_len);
                if bytes - shown >= PROGRESS_BYTES {
                    shown = bytes;
                    progress.describe(&format!("partitions read, {}", HumanBytes(bytes)));
                }
                files.as_mut().map_or(Ok(()), |files| files.write(batch))
            });
            let damage = damage.await?;
            let catalog = self.images.iter().find_map(|image| image.catalogs().get(&key));
            found.only_in_store = catalog.and_then(|catalog| OnlyInStore::of(catalog, found.from));
            found.unknown_outcomes = transactions.finish(&damage);
            let warning = unknown_outcomes::describe(&found.partition, &found.unknown_outcomes);
            self.notes.extend(warning);
            self.damage.extend(damage);
            if let Some(mut files) = files {
                files.close()?;
            }
            all.push(found);
            progress.reach(all.len());
        }
        let remote = all
            .iter()
            .filter_map(|found| Some((found.partition.as_str(), found.only_in_store?)));
        self.notes.extend(remote::describe(remote));
        for entry in &entries {
            let (found, damage) = set_aside::read((&self.host, &self.dir), entry, to).await?;
            all.push(found);
            self.damage.extend(damage);
        }
        Ok(all)
    }

    /// Prints the batches of a partition as they are read.
    async fn dump(&mut self, partition: &str) -> Result<(), OfflineError> {
        let partitions = self.partitions();
        let Some((_, key)) = partitions.iter().find(|(name, _)| name == partition) else {
            return Err(OfflineError::Unknown {
                name: format!("partition {partition}"),
                found: partitions
                    .into_iter()
                    .map(|(name, _)| name)
                    .collect::<Vec<_>>()
                    .join(", "),
            });
        };
        let mut out = io::BufWriter::new(io::stdout().lock());
        let print = |batch: &Batch| {
            let dumped = Dumped::of(batch, self.salvage.generation(*key, batch.header.segment_base));
            let line = serde_json::to_string(&dumped).expect("it has plain fields only");
            writeln!(out, "{line}").map_err(OfflineError::Print)
        };
        match self.salvage.visit(*key, print).await {
            Ok(damage) => self.damage.extend(damage),
            // The reader has seen enough.
            Err(OfflineError::Print(error)) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
            Err(error) => return Err(error),
        }
        out.flush().map_err(OfflineError::Print)
    }
}
