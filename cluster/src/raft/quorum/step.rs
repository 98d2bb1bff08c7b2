//! A step of a member: what is to be sent and persisted, and what was agreed on.

use prost::Message as _;
use raft::{
    GetEntriesContext, ReadState,
    eraftpb::{ConfChange, ConfChangeV2, Entry, EntryType, Message, MessageType},
};

use super::{
    super::{members::node_of, storage},
    MESSAGE_BYTES_MAX, Quorum, QuorumError, SNAPSHOT_ELECTIONS, restore,
};
use crate::metadata::{
    Delta, Image, MetadataRecord, NodeId, PROOF_LEVEL, Proposal, Snapshot, record, rows, skip::Skip,
};

/// Messages that may wait for the disk. Older ones are dropped, which Raft tolerates.
const WAITING_MESSAGES_MAX: usize = 1_024;
/// Records from which on a change counts as [large](Quorum::large_changes).
const LARGE_CHANGE_RECORDS: usize = 256;

/// A message for another member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outgoing {
    /// Node id of the receiver.
    pub node: NodeId,
    /// The encoded message.
    pub bytes: Vec<u8>,
}

/// What [`Quorum::begin`] asks for.
#[derive(Default, Debug)]
pub struct Begun {
    /// Messages to send now.
    pub send: Vec<Outgoing>,
    /// Bytes to persist, flushed, before [`Quorum::finish`] is called.
    pub persist: Option<Vec<u8>>,
}

/// The outcome of a proposal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Applied {
    /// Node id of the proposer.
    pub by: NodeId,
    /// The id that the proposer gave it.
    pub id: u64,
    /// Whether it took effect. If not, another change came first or had the turn.
    pub counts: bool,
}

/// What [`Quorum::finish`] returns.
#[derive(Default, Debug)]
pub struct Finished {
    /// Messages to send now.
    pub send: Vec<Outgoing>,
    /// Outcomes of proposals, in the order of the log.
    pub applied: Vec<Applied>,
    /// Whether a snapshot of another member has replaced the image.
    pub restored: bool,
    /// Answers to [`Quorum::ask_index`]: the id, and the commit index when it was asked.
    pub indexes: Vec<(u64, u64)>,
}

/// An image that is to replace the log.
#[derive(Debug)]
pub struct DueSnapshot {
    index: u64,
    image: Image,
}

/// An encoded snapshot.
#[derive(Debug)]
pub struct WrittenSnapshot {
    index: u64,
    data: Vec<u8>,
}

impl WrittenSnapshot {
    /// The size of the encoded snapshot, bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.data.len() as u64
    }
}

impl DueSnapshot {
    /// Encodes the image. With many topics this takes long, so another thread may do it.
    #[must_use]
    pub fn write(self) -> WrittenSnapshot {
        let snapshot = Snapshot {
            version: self.image.version,
            records: self.image.snapshot(),
        };
        WrittenSnapshot {
            index: self.index,
            data: record::encode(&snapshot),
        }
    }
}

/// A step between its halves.
pub(super) struct Pending {
    number: u64,
    indexes: Vec<(u64, u64)>,
    send: Vec<Message>,
    committed: Vec<Entry>,
    snapshot: Option<raft::eraftpb::Snapshot>,
}

impl Quorum {
    /// Begins a step; `None` if there is nothing to do.
    pub fn begin(&mut self) -> Option<Begun> {
        assert!(self.pending.is_none(), "a step is finished before the next begins");
        self.ticks_away = 0;
        if !self.raft.has_ready() {
            return None;
        }
        let mut ready = self.raft.ready();
        let messages = ready.take_messages();
        for message in messages.iter().filter(|m| m.get_msg_type() == MessageType::MsgSnapshot) {
            let ticks = SNAPSHOT_ELECTIONS * self.election_ticks;
            self.snapshots_sent.entry(message.to).or_insert(ticks);
        }
        let send = outgoing(messages);
        let snapshot = (!ready.snapshot().is_empty()).then(|| ready.snapshot().clone());
        if let Some(snapshot) = &snapshot {
            self.storage.install(snapshot.clone());
        }
        let follows = self.storage.append(ready.entries());
        assert!(follows, "the library's entries follow its log");
        if let Some(hard) = ready.hs() {
            self.storage.set_hard(hard.clone());
        }
        // A commit index alone is not worth a write, but goes with the next one: it shows a fork after a restart.
        let latest = (self.image.feature_level >= PROOF_LEVEL).then(|| self.storage.hard());
        let persist = ready
            .must_sync()
            .then(|| storage::encode(latest.as_ref().or(ready.hs()), snapshot.as_ref(), ready.entries()));
        self.pending = Some(Pending {
            number: ready.number(),
            indexes: self.own_indexes(ready.read_states()),
            send: ready.take_persisted_messages(),
            committed: ready.take_committed_entries(),
            snapshot,
        });
        self.raft.advance_append_async(ready);
        Some(Begun { send, persist })
    }

    /// The responses to this member's [`ask_index`](Self::ask_index).
    fn own_indexes(&self, states: &[ReadState]) -> Vec<(u64, u64)> {
        let own = self.raft.raft.id.to_le_bytes();
        let mine = |state: &ReadState| {
            let id = state.request_ctx.strip_prefix(&own)?;
            Some((u64::from_le_bytes(id.try_into().ok()?), state.index))
        };
        states.iter().filter_map(mine).collect()
    }

    /// Does what needs no disk, while a step or a snapshot is being persisted: passes messages on that promise
    /// nothing about this member's log, and applies what other members have committed. So a member whose disk
    /// hangs still leads, proposes and follows the metadata.
    ///
    /// # Errors
    /// As [`finish`](Self::finish).
    pub fn advance(&mut self) -> Result<Finished, QuorumError> {
        let mut finished = Finished::default();
        let messages = std::mem::take(&mut self.raft.raft.msgs).into_iter();
        let is_mute = self.is_mute();
        let (free, mut waiting): (Vec<_>, Vec<_>) = messages.partition(|message| !is_mute && needs_no_disk(message));
        waiting.drain(..waiting.len().saturating_sub(WAITING_MESSAGES_MAX));
        self.raft.raft.msgs = waiting;
        finished.send = outgoing(free);
        let states = std::mem::take(&mut self.raft.raft.read_states);
        finished.indexes = self.own_indexes(&states);

        let log = &self.raft.raft.raft_log;
        // The log begins later while a snapshot waits for the disk.
        if (log.first_index()..=log.committed).contains(&(self.applied + 1)) {
            let context = GetEntriesContext::empty(false);
            let entries = log.slice(self.applied + 1, log.committed + 1, MESSAGE_BYTES_MAX, context)?;
            // The library changes its members only for entries that it has handed out.
            let proposals = entries
                .into_iter()
                .take_while(|e| e.get_entry_type() == EntryType::EntryNormal);
            self.apply(proposals, &mut finished)?;
        }
        Ok(finished)
    }

    /// Ends a step once its bytes are durable.
    ///
    /// # Errors
    /// [`QuorumError`] if what the quorum agreed on cannot be understood here: this member must not
    /// go on.
    pub fn finish(&mut self) -> Result<Finished, QuorumError> {
        let step = self.pending.take().expect("a step was begun");
        self.raft.on_persist_ready(step.number);
        let mut finished = Finished {
            send: outgoing(step.send),
            applied: Vec::new(),
            restored: step.snapshot.is_some(),
            indexes: step.indexes,
        };
        let snapshot_index = step.snapshot.as_ref().map(|snapshot| snapshot.get_metadata().index);
        let handed_out = step.committed.last().map(|entry| entry.index).or(snapshot_index);
        if let Some(snapshot) = step.snapshot {
            self.large_changes += 1;
            self.image = restore(&snapshot.data)?;
            self.delta = Delta::everything();
            (self.applied_term, self.applied) = (snapshot.get_metadata().term, snapshot.get_metadata().index);
        }
        let applied = self.applied;
        self.apply(step.committed.into_iter().filter(|e| e.index > applied), &mut finished)?;
        if let Some(index) = handed_out {
            self.raft.advance_apply_to(index);
        }
        Ok(finished)
    }

    /// Whether a snapshot of another member is in the log but not applied yet. The `raft` crate
    /// would panic if an election began now: it would look for entries that the snapshot has
    /// replaced.
    #[must_use]
    pub fn is_persisting_snapshot(&self) -> bool {
        self.pending.as_ref().is_some_and(|step| step.snapshot.is_some())
    }

    /// Makes a snapshot [due](Self::snapshot_due), however short the log is: its persisted records are
    /// damaged.
    pub fn request_snapshot(&mut self) {
        // A new member has nothing to replace before it has the leader's snapshot.
        self.needs_snapshot |= self.applied > 0;
    }

    /// The image to make a snapshot of, if the log is long enough and there `is_room` for a snapshot
    /// on the disk, or if the members have changed: they must be on the disk before the next start.
    pub fn snapshot_due(&mut self, is_room: bool) -> Option<DueSnapshot> {
        let due = self.needs_snapshot || is_room && self.storage.is_long(self.snapshot_bytes);
        // After `advance` the image may be ahead of the stored log.
        if !due || self.pending.is_some() || self.applied > self.raft.raft.raft_log.applied {
            return None;
        }
        self.needs_snapshot = false;
        Some(DueSnapshot {
            index: self.applied,
            image: self.image.clone(),
        })
    }

    /// Replaces the log up to a snapshot. Returns the bytes to persist; all earlier records may
    /// then be deleted. No step may have begun since the snapshot was due.
    pub fn compact(&mut self, snapshot: WrittenSnapshot) -> Vec<u8> {
        self.storage.compact(snapshot.index, snapshot.data)
    }

    fn apply(&mut self, entries: impl Iterator<Item = Entry>, finished: &mut Finished) -> Result<(), QuorumError> {
        for entry in entries {
            let (index, kind) = (entry.index, entry.entry_type);
            assert!(index > self.applied, "entry {index} is applied after {}", self.applied);
            if let Some(skip) = Skip::between((self.applied_term, self.applied), entry.term) {
                self.large_changes += 1;
                self.image.skip(skip, &mut self.delta);
            }
            match entry.get_entry_type() {
                EntryType::EntryNormal if entry.data.is_empty() => {}
                EntryType::EntryNormal => {
                    let proposal: Proposal = record::decode(&entry.data)?;
                    let counts = proposal.base == self.image.version;
                    if counts {
                        rows::check(&proposal.records)?;
                        let is_level = |record: &MetadataRecord| matches!(record, MetadataRecord::FeatureLevel { .. });
                        let is_large =
                            proposal.records.len() >= LARGE_CHANGE_RECORDS || proposal.records.iter().any(is_level);
                        self.large_changes += u64::from(is_large);
                        self.image.extend_noting(&proposal.records, &mut self.delta);
                        self.image.version = index;
                    }
                    finished.applied.push(Applied {
                        by: proposal.by,
                        id: proposal.id,
                        counts,
                    });
                }
                EntryType::EntryConfChange => {
                    let change = ConfChange::decode(&*entry.data).map_err(|_| unknown(kind, index))?;
                    self.storage.set_members(self.raft.apply_conf_change(&change)?);
                    self.needs_snapshot = true;
                }
                EntryType::EntryConfChangeV2 => {
                    let change = ConfChangeV2::decode(&*entry.data).map_err(|_| unknown(kind, index))?;
                    self.storage.set_members(self.raft.apply_conf_change(&change)?);
                    self.needs_snapshot = true;
                }
            }
            (self.applied_term, self.applied) = (entry.term, index);
        }
        Ok(())
    }
}

/// Whether a message may be sent before this member's term, vote and entries are durable. A leader counts its
/// own entries only once they are durable, so it may send them earlier.
fn needs_no_disk(message: &Message) -> bool {
    use MessageType::{
        MsgAppend, MsgAppendResponse, MsgHeartbeat, MsgHeartbeatResponse, MsgPropose, MsgReadIndex, MsgReadIndexResp,
        MsgTimeoutNow,
    };
    match message.get_msg_type() {
        MsgAppend | MsgHeartbeat | MsgHeartbeatResponse | MsgPropose | MsgReadIndex | MsgReadIndexResp
        | MsgTimeoutNow => true,
        MsgAppendResponse => message.reject,
        _ => false,
    }
}

fn unknown(kind: i32, index: u64) -> QuorumError {
    QuorumError::UnknownEntry { kind, index }
}

pub(super) fn outgoing(messages: Vec<Message>) -> Vec<Outgoing> {
    messages
        .into_iter()
        .map(|m| Outgoing {
            node: node_of(m.to),
            bytes: m.encode_to_vec(),
        })
        .collect()
}
