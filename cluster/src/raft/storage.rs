//! The quorum's log as the library reads it, from memory, and as it is persisted: records that are
//! appended to a log of the engine and read back in order.

use std::{cell::RefCell, rc::Rc};

use raft::{
    GetEntriesContext, RaftState, Storage,
    eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot},
};
use rkyv::{Archive, Deserialize, Serialize};

use crate::metadata::{
    Delta, Image, MetadataRecord, Proposal,
    record::{self, DecodeError},
    skip::Skip,
};

/// An entry of the quorum's log. Of the `raft` crate's types of entries two are used: proposals and
/// changes of the members.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(crate) struct StoredEntry {
    term: u64,
    index: u64,
    kind: i32,
    data: Vec<u8>,
    context: Vec<u8>,
}

/// Voters and learners, by member id.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct StoredMembers {
    voters: Vec<u64>,
    learners: Vec<u64>,
    voters_outgoing: Vec<u64>,
    learners_next: Vec<u64>,
    auto_leave: bool,
}

/// A snapshot of the image, and its place in the log.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(crate) struct StoredSnapshot {
    index: u64,
    term: u64,
    members: StoredMembers,
    data: Vec<u8>,
}

/// One persisted record: what one step of the `raft` crate wants durable.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct DurableStep {
    /// Term, vote and commit index.
    hard: Option<(u64, u64, u64)>,
    /// Replaces all earlier records.
    snapshot: Option<StoredSnapshot>,
    /// Replace the entries at their indexes and all later ones.
    entries: Vec<StoredEntry>,
}

impl From<&ConfState> for StoredMembers {
    fn from(c: &ConfState) -> Self {
        Self {
            voters: c.voters.clone(),
            learners: c.learners.clone(),
            voters_outgoing: c.voters_outgoing.clone(),
            learners_next: c.learners_next.clone(),
            auto_leave: c.auto_leave,
        }
    }
}

impl From<StoredMembers> for ConfState {
    fn from(m: StoredMembers) -> Self {
        Self {
            voters: m.voters,
            learners: m.learners,
            voters_outgoing: m.voters_outgoing,
            learners_next: m.learners_next,
            auto_leave: m.auto_leave,
        }
    }
}

impl From<&Entry> for StoredEntry {
    fn from(e: &Entry) -> Self {
        Self {
            term: e.term,
            index: e.index,
            kind: e.entry_type,
            data: e.data.clone(),
            context: e.context.clone(),
        }
    }
}

impl From<StoredEntry> for Entry {
    fn from(e: StoredEntry) -> Self {
        Self {
            entry_type: e.kind,
            term: e.term,
            index: e.index,
            data: e.data,
            context: e.context,
            ..Self::default()
        }
    }
}

impl From<&Snapshot> for StoredSnapshot {
    fn from(s: &Snapshot) -> Self {
        let metadata = s.get_metadata();
        Self {
            index: metadata.index,
            term: metadata.term,
            members: metadata.get_conf_state().into(),
            data: s.data.clone(),
        }
    }
}

impl From<StoredSnapshot> for Snapshot {
    fn from(s: StoredSnapshot) -> Self {
        let mut snapshot = Self {
            data: s.data,
            ..Self::default()
        };
        let metadata = snapshot.mut_metadata();
        metadata.index = s.index;
        metadata.term = s.term;
        metadata.set_conf_state(s.members.into());
        snapshot
    }
}

/// The metadata records in a persisted record, committed or not. For reading what is left of a
/// damaged log.
///
/// # Errors
/// [`DecodeError`].
pub fn records_in(bytes: &[u8]) -> Result<Vec<MetadataRecord>, DecodeError> {
    let stored: DurableStep = record::decode(bytes)?;
    let mut records = Vec::new();
    if let Some(snapshot) = stored.snapshot {
        records.extend(record::decode::<crate::metadata::Snapshot>(&snapshot.data)?.records);
    }
    for entry in stored.entries.iter().filter(|e| !e.data.is_empty()) {
        if let Ok(proposal) = record::decode::<Proposal>(&entry.data) {
            records.extend(proposal.records);
        }
    }
    Ok(records)
}

/// The image that the persisted records of a member lead to; then the one before its last change,
/// if only other members know whether that was committed. For reading the log of a stopped node.
///
/// # Errors
/// [`DecodeError`], also if records are missing.
pub fn images_in(stored: &[impl AsRef<[u8]>]) -> Result<Vec<Image>, DecodeError> {
    let storage = LogStorage::load(stored)?;
    let log = storage.0.borrow();
    let snapshot: crate::metadata::Snapshot = record::decode(&log.snapshot.data)?;
    let mut image = Image::default().apply(&snapshot.records);
    image.version = snapshot.version;
    let mut before = None;
    let mut term = log.snapshot.get_metadata().term;
    for entry in &log.entries {
        if let Some(skip) = Skip::between((std::mem::replace(&mut term, entry.term), entry.index - 1), entry.term) {
            image.skip(skip, &mut Delta::everything());
        }
        if entry.get_entry_type() != EntryType::EntryNormal || entry.data.is_empty() {
            continue;
        }
        let proposal: Proposal = record::decode(&entry.data)?;
        if proposal.base == image.version {
            // Changes are decided on committed images: all but the last one are committed.
            before = Some(image.clone());
            image.extend(&proposal.records);
            image.version = entry.index;
        }
    }
    let members = &log.members;
    let is_alone = members.voters.len() == 1
        && members.learners.is_empty()
        && members.voters_outgoing.is_empty()
        && (log.entries.iter()).all(|e| e.get_entry_type() == EntryType::EntryNormal);
    let is_committed = is_alone || image.version <= log.hard.commit;
    let mut images = vec![image];
    images.extend(before.filter(|_| !is_committed));
    Ok(images)
}

/// The bytes to persist for a step.
pub(crate) fn encode(hard: Option<&HardState>, snapshot: Option<&Snapshot>, entries: &[Entry]) -> Vec<u8> {
    record::encode(&DurableStep {
        hard: hard.map(|h| (h.term, h.vote, h.commit)),
        snapshot: snapshot.map(Into::into),
        entries: entries.iter().map(Into::into).collect(),
    })
}

/// The first record of a log: an image, and the voters of the new quorum.
pub(crate) fn founding(voters: Vec<u64>, data: Vec<u8>) -> Vec<u8> {
    let snapshot = StoredSnapshot {
        index: 1,
        term: 1,
        members: StoredMembers {
            voters,
            ..StoredMembers::default()
        },
        data,
    };
    record::encode(&DurableStep {
        hard: Some((1, 0, 1)),
        snapshot: Some(snapshot),
        entries: Vec::new(),
    })
}

#[derive(Default)]
struct Inner {
    hard: HardState,
    members: ConfState,
    /// The latest snapshot, which covers the entries up to its index. At first it is empty, at
    /// index 0.
    snapshot: Snapshot,
    /// The entries after the snapshot.
    entries: Vec<Entry>,
    /// Size of these entries.
    bytes: usize,
}

/// Approximate size of an entry, bytes.
fn size(entry: &Entry) -> usize {
    entry.data.len() + 64
}

impl Inner {
    fn first(&self) -> u64 {
        self.snapshot.get_metadata().index + 1
    }

    fn last(&self) -> u64 {
        self.snapshot.get_metadata().index + self.entries.len() as u64
    }
}

/// What the `raft` crate reads. Clones share the storage.
///
/// Invariant: the entries follow the snapshot without a gap.
#[derive(Clone, Default)]
pub(crate) struct LogStorage(Rc<RefCell<Inner>>);

impl LogStorage {
    /// The storage that results from the persisted records. Without any it has no members, and
    /// waits for a snapshot.
    pub(crate) fn load(stored: &[impl AsRef<[u8]>]) -> Result<Self, DecodeError> {
        let storage = Self::default();
        for bytes in stored {
            let stored: DurableStep = record::decode(bytes.as_ref())?;
            if let Some(snapshot) = stored.snapshot {
                storage.install(snapshot.into());
            }
            let entries: Vec<Entry> = stored.entries.into_iter().map(Into::into).collect();
            if !storage.append(&entries) {
                return Err(DecodeError::new("entries of the quorum's log are missing"));
            }
            if let Some((term, vote, commit)) = stored.hard {
                storage.set_hard(HardState { term, vote, commit });
            }
        }
        {
            let mut inner = storage.0.borrow_mut();
            let (first, last) = (inner.first(), inner.last());
            inner.hard.commit = inner.hard.commit.clamp(first - 1, last);
        }
        Ok(storage)
    }

    /// Voters and learners up to the last applied entry.
    pub(crate) fn members(&self) -> ConfState {
        self.0.borrow().members.clone()
    }

    pub(crate) fn hard(&self) -> HardState {
        self.0.borrow().hard.clone()
    }

    pub(crate) fn set_hard(&self, hard: HardState) {
        self.0.borrow_mut().hard = hard;
    }

    pub(crate) fn set_members(&self, members: ConfState) {
        self.0.borrow_mut().members = members;
    }

    /// Appends entries, which replace those at their indexes and all later ones. False if there is
    /// a gap before them.
    pub(crate) fn append(&self, entries: &[Entry]) -> bool {
        let mut inner = self.0.borrow_mut();
        // What the snapshot holds already is not appended again.
        let first = inner.first();
        let entries = &entries[entries.partition_point(|e| e.index < first)..];
        let Some(begin) = entries.first().map(|e| e.index) else {
            return true;
        };
        if begin > inner.last() + 1 {
            return false;
        }
        let replaced = inner.entries.drain((begin - first) as usize..);
        let replaced: usize = replaced.map(|e| size(&e)).sum();
        inner.bytes = inner.bytes - replaced + entries.iter().map(size).sum::<usize>();
        inner.entries.extend_from_slice(entries);
        true
    }

    /// Replaces everything by a snapshot that is ahead of this log.
    pub(crate) fn install(&self, snapshot: Snapshot) {
        let mut inner = self.0.borrow_mut();
        let metadata = snapshot.get_metadata();
        inner.hard.term = inner.hard.term.max(metadata.term);
        inner.hard.commit = metadata.index;
        inner.members = metadata.get_conf_state().clone();
        inner.entries.clear();
        inner.bytes = 0;
        inner.snapshot = snapshot;
    }

    /// Makes a snapshot at `index`, which is applied, and drops the entries up to it. Returns the
    /// bytes that replace all persisted records.
    pub(crate) fn compact(&self, index: u64, data: Vec<u8>) -> Vec<u8> {
        let term = self.term(index).expect("applied entries are in the log");
        let mut inner = self.0.borrow_mut();
        let mut snapshot = Snapshot {
            data,
            ..Snapshot::default()
        };
        let metadata = snapshot.mut_metadata();
        metadata.index = index;
        metadata.term = term;
        metadata.set_conf_state(inner.members.clone());
        let gone = (index + 1 - inner.first()) as usize;
        let gone: usize = inner.entries.drain(..gone).map(|e| size(&e)).sum();
        inner.bytes -= gone;
        inner.snapshot = snapshot;
        encode(Some(&inner.hard), Some(&inner.snapshot), &inner.entries)
    }

    /// Index and image of the latest snapshot, if there is one.
    pub(crate) fn snapshot_data(&self) -> Option<(u64, Vec<u8>)> {
        let inner = self.0.borrow();
        let index = inner.snapshot.get_metadata().index;
        (index > 0).then(|| (index, inner.snapshot.data.clone()))
    }

    /// Whether the entries after the snapshot are at least `bytes_min` long, and as long as the
    /// snapshot, which has to be written again.
    pub(crate) fn is_long(&self, bytes_min: usize) -> bool {
        let inner = self.0.borrow();
        inner.bytes >= bytes_min.max(inner.snapshot.data.len())
    }
}

impl Storage for LogStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let inner = self.0.borrow();
        Ok(RaftState::new(inner.hard.clone(), inner.members.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let inner = self.0.borrow();
        let first = inner.first();
        if low < first {
            return Err(raft::Error::Store(raft::StorageError::Compacted));
        }
        assert!(high <= inner.last() + 1, "entries up to {high} of {}", inner.last());
        let mut entries = inner.entries[(low - first) as usize..(high - first) as usize].to_vec();
        raft::util::limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        let inner = self.0.borrow();
        let metadata = inner.snapshot.get_metadata();
        if index == metadata.index {
            return Ok(metadata.term);
        }
        if index < metadata.index {
            return Err(raft::Error::Store(raft::StorageError::Compacted));
        }
        let entry = inner.entries.get((index - inner.first()) as usize);
        entry
            .map(|e| e.term)
            .ok_or(raft::Error::Store(raft::StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.0.borrow().first())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.0.borrow().last())
    }

    fn snapshot(&self, request_index: u64, _: u64) -> raft::Result<Snapshot> {
        let inner = self.0.borrow();
        if inner.snapshot.get_metadata().index < request_index {
            return Err(raft::Error::Store(raft::StorageError::SnapshotTemporarilyUnavailable));
        }
        Ok(inner.snapshot.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::NodeId;

    /// The log of a member that has created a topic and then deleted it.
    fn stored(voters: Vec<u64>) -> Vec<Vec<u8>> {
        let id = [7; 16];
        let image = crate::metadata::Snapshot {
            version: 1,
            records: Vec::new(),
        };
        let mut stored = vec![founding(voters, record::encode(&image))];
        let created = MetadataRecord::Topic { id, name: "t".into() };
        for (index, change) in [(2, created), (3, MetadataRecord::RemoveTopic { id })] {
            let proposal = Proposal {
                base: index - 1,
                by: NodeId(1),
                id: index,
                records: vec![change],
            };
            let entry = Entry {
                term: 1,
                index,
                data: record::encode(&proposal),
                ..Entry::default()
            };
            stored.push(encode(None, None, &[entry]));
        }
        stored
    }

    #[test]
    fn only_the_last_change_of_a_member_that_is_not_alone_is_in_doubt() {
        let topics = |voters: Vec<u64>| -> Vec<usize> {
            let images = images_in(&stored(voters)).expect("sound");
            images.iter().map(Image::topic_count).collect()
        };
        assert_eq!(topics(vec![1]), [0]);
        assert_eq!(topics(vec![1, 2, 3]), [0, 1]);
    }
}
