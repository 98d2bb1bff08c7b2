//! Notes: files beside the journals that name a shard's memory journal and the topics that use it.
//!
//! A topic is in a durable note before its first batch is staged. A clean stop removes the note, and
//! so does a recovery that has replayed the whole memory journal. So a note of an earlier start means
//! that acknowledged records may be [`Lost`]. Such a note stays until the node has registered,
//! which takes the node out of the ISRs and ELRs of those topics.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use rkyv::{Archive, Deserialize, Serialize, rancor};
use siphasher::sip128::SipHasher24;
use uuid::Uuid;

use super::format::{FORMAT, Identity};
use crate::{
    device::Share,
    error::StorageError,
    format::{
        archive::{self, Packed},
        layout::FileKind,
    },
    host::Host,
    types::ShardId,
};

/// The content of a note.
#[derive(Archive, Serialize, Deserialize, Debug)]
pub(crate) struct Note {
    /// The [`digest`] of the file's id.
    pub(crate) id: [u8; 16],
    /// The memory journal's file.
    pub(crate) file: String,
    /// Length of that file.
    pub(crate) file_bytes: u64,
    /// Ids of the topics, sorted. There are none until the file is made, and while a clean stop removes it.
    pub(crate) topics: Vec<[u8; 16]>,
}

/// Topics whose last acknowledged records an earlier start may have lost.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Lost {
    /// Their ids.
    pub topics: BTreeSet<Uuid>,
    /// A note is damaged, so there may be other topics.
    pub is_incomplete: bool,
}

/// The digest that a note stores in place of a file's id. The broker's group can read notes, and
/// whoever knows the id can forge entries in a payload.
pub(crate) fn digest(id: Uuid) -> Uuid {
    Uuid::from_bytes(
        SipHasher24::new_with_key(id.as_bytes())
            .hash(b"memory journal")
            .as_bytes(),
    )
}

/// Path of a note in the folder of the journals.
pub(crate) fn path(dir: &Path, shard: ShardId, incarnation: u64) -> PathBuf {
    dir.join(format!("{shard:04}-{incarnation:010}.memory"))
}

/// Paths of the notes of starts before `incarnation`.
pub(crate) fn list_before<H: Host>(host: &H, dir: &Path, incarnation: u64) -> Result<Vec<PathBuf>, StorageError> {
    let start_of = |name: &str| name.strip_suffix(".memory")?.split_once('-')?.1.parse::<u64>().ok();
    let names = host.list(dir).map_err(StorageError::io("list", dir))?.into_iter();
    let earlier = names.filter(|name| start_of(name).is_some_and(|start| start < incarnation));
    Ok(earlier.map(|name| dir.join(name)).collect())
}

/// Stores a note durably, in place of the shard's last one.
pub(crate) async fn store<H: Host>(
    host: &H,
    share: Share<'_>,
    dir: &Path,
    identity: Identity,
    note: &Note,
) -> Result<(), StorageError> {
    let temporary = dir.join(format!("{:04}.memory.new", identity.shard));
    let (header, packed) = (identity.file_header(FileKind::MemoryNote), Packed::new(note));
    archive::store(host, share, &temporary, header, &packed.of_format(FORMAT)).await?;
    let path = path(dir, identity.shard, identity.incarnation);
    (host.replace(&temporary, &path).await).map_err(StorageError::io("rename", &temporary))?;
    let synced = share.sync_dir(host, dir).await;
    synced.map_err(StorageError::io("sync", dir))
}

/// Reads a note; `None` if there is none.
///
/// # Errors
/// Those for which [`is_damage`] holds, and any failure of the disk.
pub(crate) async fn load<H: Host>(host: &H, path: &Path) -> Result<Option<Note>, StorageError> {
    let Some((_, archive)) = archive::load(host, Share::Whole, path, FileKind::MemoryNote).await? else {
        return Ok(None);
    };
    let note = rkyv::from_bytes::<Note, rancor::Error>(&archive).map_err(|error| StorageError::Corrupt {
        path: path.to_owned(),
        position: 0,
        reason: error.to_string(),
    })?;
    Ok(Some(note))
}

/// Whether a note failed to load because of its content. A later format has a feature bit in the
/// journal, which is read first.
pub(crate) fn is_damage(error: &StorageError) -> bool {
    matches!(error, StorageError::Corrupt { .. } | StorageError::Incompatible { .. }) || error.is_unreadable()
}

/// Removes notes durably.
pub(crate) async fn remove<H: Host>(host: &H, dir: &Path, notes: &[PathBuf]) -> Result<(), StorageError> {
    if notes.is_empty() {
        return Ok(());
    }
    for path in notes {
        match host.remove_file(path).await {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            removed => removed.map_err(StorageError::io("remove", path))?,
        }
    }
    host.sync_dir(dir).await.map_err(StorageError::io("sync", dir))
}

/// What the notes of starts before `incarnation` say; `None` if they name no topic.
pub(crate) async fn lost<H: Host>(host: &H, dir: &Path, incarnation: u64) -> Result<Option<Lost>, StorageError> {
    let mut lost: Option<Lost> = None;
    for path in list_before(host, dir, incarnation)? {
        match load(host, &path).await {
            Ok(note) => {
                for topic in note.into_iter().flat_map(|note| note.topics) {
                    lost.get_or_insert_default().topics.insert(Uuid::from_bytes(topic));
                }
            }
            Err(error) if is_damage(&error) => lost.get_or_insert_default().is_incomplete = true,
            Err(error) => return Err(error),
        }
    }
    Ok(lost)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::SimHost;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the golden file is on this machine")]
    fn golden_memory_note_1() {
        let identity = Identity {
            id: Uuid::from_u128(5),
            shard: ShardId(3),
            incarnation: 9,
        };
        let note = Note {
            id: identity.id.into_bytes(),
            file: "/dev/shm/millrace-golden-3".into(),
            file_bytes: 4 << 20,
            topics: vec![[1; 16], [2; 16]],
        };
        let (host, dir) = (SimHost::new(), Path::new("/data/journal"));
        let found = host.run(async {
            store(&host, Share::Whole, dir, identity, &note).await?;
            Ok::<_, StorageError>((lost(&host, dir, 9).await?, lost(&host, dir, 10).await?))
        });
        let (own, later) = found.expect("ends").expect("a disk without faults");
        assert_eq!(own, None);
        assert_eq!(
            later.expect("reported").topics,
            [[1; 16], [2; 16]].map(Uuid::from_bytes).into()
        );
        let bytes = host.contents(Path::new("/data/journal/0003-0000000009.memory"));
        let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/memory-note-1");
        if !golden.exists() && std::env::var_os("MILLRACE_TEST_WRITE_GOLDEN").is_some() {
            std::fs::write(&golden, &bytes).expect("written");
        }
        assert!(std::fs::read(&golden).expect("there") == bytes, "not format 1");
    }
}
