//! The folder `set-aside`: records that this node gave up without proof that they were never committed.
//!
//! An entry's name says what it holds, so a listing opens no file. The broker never changes an entry, and
//! deletes one only when an operator dismisses it.
//!
//! ```text
//! set-aside/TOPIC/FIRST.LAST.PARTITION.EPOCH.BYTES.TOPIC_ID.log        Kafka batches
//! set-aside/TOPIC/FIRST.LAST.PARTITION.EPOCH.BYTES.TOPIC_ID.replica/   the folder `logs` of one replica
//! set-aside/__cluster_metadata/FIRST.LAST.0.TERM.BYTES.TOPIC_ID.txt    changes of the metadata
//! ```

use std::{
    io,
    ops::Range,
    path::{Path, PathBuf},
};

use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    format::layout::{BLOCK, logs_dir},
    host::{Host, HostFile, OpenMode},
    late_writes,
    segment::partition_dir,
};

const FOLDER: &str = "set-aside";

/// How an entry holds its records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    /// A file of Kafka batches.
    Batches,
    /// A data folder with only the segments of one partition.
    Replica,
    /// A text file with a line for each record of the metadata.
    Text,
}

/// Records of one partition that were set aside together.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetAsideRecords {
    /// The topic's name, or its id if the metadata lacks the topic.
    pub topic: String,
    pub key: PartitionKey,
    pub offsets: Range<Offset>,
    /// The leader epoch of the last record, which tells entries with the same offsets apart.
    pub(crate) epoch: LeaderEpoch,
    pub bytes: u64,
    pub form: Form,
}

impl SetAsideRecords {
    /// Its path below the data folder.
    pub fn path(&self) -> PathBuf {
        let Self { key, bytes, .. } = self;
        let (first, last, epoch) = (self.offsets.start.0, self.offsets.end.0 - 1, self.epoch.0);
        let extension = match self.form {
            Form::Batches => "log",
            Form::Replica => "replica",
            Form::Text => "txt",
        };
        let (partition, id) = (key.partition, key.topic.simple());
        folder_of(&self.topic).join(format!(
            "{first:020}.{last}.{partition}.{epoch}.{bytes}.{id}.{extension}"
        ))
    }

    fn parse(topic: &str, name: &str) -> Option<Self> {
        let [first, last, partition, epoch, bytes, id, extension] = Vec::from_iter(name.split('.'))[..] else {
            return None;
        };
        Some(Self {
            topic: topic.to_owned(),
            key: PartitionKey {
                topic: id.parse().ok()?,
                partition: partition.parse().ok()?,
            },
            offsets: Offset(first.parse().ok()?)..Offset(last.parse::<i64>().ok()?.checked_add(1)?),
            epoch: LeaderEpoch(epoch.parse().ok()?),
            bytes: bytes.parse().ok()?,
            form: match extension {
                "log" => Form::Batches,
                "replica" => Form::Replica,
                "txt" => Form::Text,
                _ => return None,
            },
        })
    }
}

/// The folder of a topic's entries, below the data folder.
pub(crate) fn folder_of(topic: &str) -> PathBuf {
    Path::new(FOLDER).join(topic)
}

/// All entries of a data folder. Other files in `set-aside`, such as an operator's notes, are left out.
pub fn list(host: &impl Host, data_dir: &Path) -> io::Result<Vec<SetAsideRecords>> {
    let mut entries = Vec::new();
    for topic in host.list(&data_dir.join(FOLDER))? {
        entries.extend(list_topic(host, data_dir, &topic)?);
    }
    Ok(entries)
}

fn list_topic(host: &impl Host, data_dir: &Path, topic: &str) -> io::Result<Vec<SetAsideRecords>> {
    match host.list(&data_dir.join(folder_of(topic))) {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(Vec::new()),
        names => Ok(names?
            .iter()
            .filter_map(|name| SetAsideRecords::parse(topic, name))
            .collect()),
    }
}

/// The entry with a path that a client has given. That path only chooses among listed entries, and is never opened.
pub(crate) fn find(host: &impl Host, data_dir: &Path, path: &str) -> io::Result<Option<SetAsideRecords>> {
    let topics = host.list(&data_dir.join(FOLDER))?;
    let Some(topic) = topics
        .iter()
        .find(|topic| Path::new(path).starts_with(folder_of(topic)))
    else {
        return Ok(None);
    };
    Ok(list_topic(host, data_dir, topic)?
        .into_iter()
        .find(|entry| entry.path() == Path::new(path)))
}

/// Whether a folder has nothing but entries, as one that `set-aside show --to` has made.
pub fn is_copy(dir: &Path) -> bool {
    dir.read_dir()
        .is_ok_and(|names| names.flatten().map(|name| name.file_name()).eq([FOLDER]))
}

/// The files of an entry, and its folders from the innermost on. The paths are below the data folder.
fn contents(host: &impl Host, data_dir: &Path, entry: &SetAsideRecords) -> io::Result<(Vec<PathBuf>, Vec<PathBuf>)> {
    let path = entry.path();
    if entry.form != Form::Replica {
        return Ok((vec![path], Vec::new()));
    }
    let innermost = partition_dir(&logs_dir(&path), &entry.key);
    let files = host
        .list(&data_dir.join(&innermost))?
        .into_iter()
        .map(|name| innermost.join(name));
    let folders = innermost.ancestors().take_while(|folder| folder.starts_with(&path));
    Ok((files.collect(), folders.map(Path::to_owned).collect()))
}

/// The files of an entry, below the data folder.
pub(crate) fn files(host: &impl Host, data_dir: &Path, entry: &SetAsideRecords) -> io::Result<Vec<PathBuf>> {
    Ok(contents(host, data_dir, entry)?.0)
}

/// Deletes an entry durably. It stays listed until all of it is gone.
pub(crate) async fn remove(host: &impl Host, data_dir: &Path, entry: &SetAsideRecords) -> io::Result<()> {
    let (files, folders) = contents(host, data_dir, entry)?;
    for file in files {
        host.remove_file(&data_dir.join(file)).await?;
    }
    for folder in folders {
        match host.remove_dir(&data_dir.join(folder)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
    }
    host.sync_dir(&data_dir.join(folder_of(&entry.topic))).await
}

/// The bytes of these entries together.
pub(crate) fn bytes(entries: &[SetAsideRecords]) -> u64 {
    entries.iter().fold(0, |sum, entry| sum.saturating_add(entry.bytes))
}

/// Writes an entry that is a small file. It has its name only once it is complete and durable.
pub(crate) async fn write(
    host: &impl Host,
    data_dir: &Path,
    entry: &SetAsideRecords,
    content: &[u8],
) -> io::Result<()> {
    let (folder, path) = (data_dir.join(folder_of(&entry.topic)), data_dir.join(entry.path()));
    let temporary = folder.join("entry.new");
    host.create_dir(&folder).await?;
    let file = late_writes::open(host, &temporary, OpenMode::Create).await?;
    let mut buffer = host.buffer(content.len().next_multiple_of(BLOCK as usize));
    buffer.fill(0);
    buffer[..content.len()].copy_from_slice(content);
    file.write_at(buffer, 0).await?;
    file.truncate(content.len() as u64).await?;
    file.flush().await?;
    host.replace(&temporary, &path).await?;
    sync_path(host, data_dir, &path).await
}

/// Makes the name of a file or folder durable, with the names of all folders between it and the data folder.
pub(crate) async fn sync_path(host: &impl Host, data_dir: &Path, path: &Path) -> io::Result<()> {
    for folder in path.ancestors().skip(1).take_while(|above| above.starts_with(data_dir)) {
        host.sync_dir(folder).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_names_of_entries_never_change() {
        const STEM: &str = "00000000000000000020.59.3.7.4100.000000000000000000000000000003e8";
        for (form, extension) in [(Form::Batches, "log"), (Form::Replica, "replica"), (Form::Text, "txt")] {
            let entry = SetAsideRecords {
                topic: "a.b".into(),
                key: PartitionKey {
                    topic: Uuid::from_u128(1_000),
                    partition: 3,
                },
                offsets: Offset(20)..Offset(60),
                epoch: LeaderEpoch(7),
                bytes: 4_100,
                form,
            };
            let name = format!("{STEM}.{extension}");
            assert_eq!(entry.path(), Path::new("set-aside/a.b").join(&name));
            assert_eq!(SetAsideRecords::parse("a.b", &name), Some(entry));
        }
        assert_eq!(SetAsideRecords::parse("a.b", &format!("{STEM}.log.gz")), None);
    }
}
