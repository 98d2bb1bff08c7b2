//! Backups of the committed offsets of groups, and of the start offsets of share groups.
//!
//! ```text
//! CLUSTER-ID/groups/PARTITION/LEADER-EPOCH-COUNT    of a partition of __consumer_offsets
//! CLUSTER-ID/shares/PARTITION/LEADER-EPOCH-COUNT    of a partition of __share_group_state
//! ```
//!
//! Each coordinator writes its own partition whenever that has changed. The leader epoch in the name keeps
//! a deposed coordinator from hiding the backups of its successor. A coordinator that was elected uncleanly may
//! lack offsets, so the last backup from before that election stays.

use std::{collections::BTreeMap, rc::Rc};

use bytes::Bytes;
use millrace_cluster::{
    group::classic::Group,
    metadata::{
        record::{decode, encode},
        rows,
    },
};
use millrace_engine::{LeaderEpoch, PartitionKey, host::Host, sync::concurrently};
use rkyv::{Archive, Deserialize, Serialize};
use siphasher::sip::SipHasher13;
use uuid::Uuid;

use super::{
    Tiering,
    backup::{self, Stamp},
    error::TierError,
};
use crate::{
    log_rate_limiter::LogRateLimiter,
    node::{Node, services::NodePlatform},
    shard::topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC},
    tiering::{
        reads::{
            RemoteError,
            format::{seal, unseal},
        },
        store::PAGE_OBJECTS,
    },
};

const MAGIC: [u8; 4] = *b"MRBO";
/// Partitions whose backups are in memory at the same time.
pub(super) const AT_ONCE: usize = 4;
/// Groups that are copied before other tasks have their turn.
const GROUPS_AT_ONCE: usize = 64;

/// Which coordinator a backup comes from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum CoordinatorKind {
    Groups,
    Shares,
}

impl CoordinatorKind {
    pub(super) const ALL: [Self; 2] = [Self::Groups, Self::Shares];

    pub(super) fn topic(self) -> &'static str {
        match self {
            Self::Groups => OFFSETS_TOPIC,
            Self::Shares => SHARE_STATE_TOPIC,
        }
    }

    /// It holds a folder for each partition of the topic.
    pub(super) fn folder(self, cluster: &str) -> String {
        match self {
            Self::Groups => format!("{cluster}/groups"),
            Self::Shares => format!("{cluster}/shares"),
        }
    }
}

/// Where a group goes on in a partition. Leader epochs are left out: a restored log may have other ones.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(super) struct Position {
    topic: [u8; 16],
    partition: u32,
    pub offset: i64,
    pub metadata: String,
}

impl Position {
    pub(super) fn new(key: PartitionKey, offset: i64, metadata: &str) -> Self {
        Self {
            topic: key.topic.into_bytes(),
            partition: key.partition,
            offset,
            metadata: metadata.into(),
        }
    }

    pub(super) fn key(&self) -> PartitionKey {
        PartitionKey {
            topic: Uuid::from_bytes(self.topic),
            partition: self.partition,
        }
    }
}

/// Positions by the id of their group.
pub(super) type Groups = Vec<(String, Vec<Position>)>;

/// The backup of one partition of a coordinator's topic.
#[derive(Archive, Serialize, Deserialize, PartialEq, Eq, Debug)]
pub(super) struct Offsets {
    /// The cluster was being restored, so groups may be missing.
    pub is_restoring: bool,
    pub groups: Groups,
}

impl Offsets {
    fn encode(&self) -> Bytes {
        seal(MAGIC, &encode(self))
    }

    pub(super) fn decode(name: &str, sealed: &Bytes) -> Result<Self, RemoteError> {
        decode(&unseal(MAGIC, name, sealed)?).map_err(|error| RemoteError::damaged(name, error))
    }
}

/// A partition of a coordinator's topic, under one leader.
pub(super) type Term = (CoordinatorKind, u32, LeaderEpoch);

/// Backs up the groups that this node coordinates, until the broker stops. Each shard calls it once.
pub(super) fn start<P: NodePlatform>(tiering: &Rc<Tiering<P>>) {
    if tiering.settings.remote_storage_url.is_some() {
        let own = Rc::clone(tiering);
        tiering.context.host.spawn_background(async move { run(&own).await });
    }
}

async fn run<P: NodePlatform>(tiering: &Tiering<P>) {
    let (context, warnings) = (&tiering.context, LogRateLimiter::default());
    // The hash of what is known to be the newest backup of each term.
    let mut written = BTreeMap::<Term, u64>::new();
    for round in 0.. {
        context.sleep(tiering.settings.backup_interval).await;
        if context.is_stopping() {
            return;
        }
        let terms = terms(&tiering.node);
        if terms.is_empty() || tiering.check_store().await.is_err() {
            continue;
        }
        let before = std::mem::take(&mut written);
        let each = (terms.iter()).map(|term| write(tiering, *term, round, before.get(term).copied()));
        for (term, outcome) in terms.iter().zip(concurrently(AT_ONCE, each).await) {
            match outcome {
                Ok(hash) => written.extend(hash.map(|hash| (*term, hash))),
                Err(error) => {
                    if let Some(before) = warnings.note() {
                        tracing::warn!(%error, before, "cannot back up the offsets of groups; trying again");
                    }
                }
            }
        }
    }
}

/// The partitions whose coordinators serve on this shard.
pub(super) fn terms<P: NodePlatform>(node: &Node<P>) -> Vec<Term> {
    let shares = node.share_coordinator.serving().into_iter();
    let mut terms: Vec<_> = shares
        .map(|(index, epoch)| (CoordinatorKind::Shares, index, epoch))
        .collect();
    if node.is_coordinator() {
        let groups = node.coordinator().groups.serving().into_iter();
        terms.extend(groups.map(|groups| (CoordinatorKind::Groups, groups.key().partition, groups.epoch())));
    }
    terms
}

/// Writes a backup unless its hash is `known`. Returns the hash, or `None` if the term has ended.
async fn write<P: NodePlatform>(
    tiering: &Tiering<P>,
    term @ (kind, index, epoch): Term,
    round: u64,
    known: Option<u64>,
) -> Result<Option<u64>, TierError> {
    let view = tiering.context.view();
    let is_restoring = view.image.has_row(&rows::RESTORING);
    let Some(groups) = gather(&tiering.node, term).await else {
        return Ok(None);
    };
    let encode = move || {
        let sealed = Offsets { is_restoring, groups }.encode();
        (SipHasher13::new().hash(&sealed), sealed)
    };
    let (hash, sealed) = tiering.context.host.spawn_blocking(encode).await;
    if known != Some(hash) {
        let folder = format!("{}/{index}", kind.folder(&view.image.cluster_id));
        backup::put(tiering, &folder, (epoch.0.unsigned_abs().into(), round), sealed).await?;
        let all = backup::list(tiering, &folder).await?;
        let topic = view.image.topic(kind.topic());
        let unclean = topic.and_then(|topic| view.image.last_unproven_election(&topic.key(index)));
        let spared = last_before(all.iter().map(|backup| backup.stamp), unclean);
        let old = all.iter().skip(backup::KEPT).rev().take(PAGE_OBJECTS);
        // A refused deletion is no reason to write the backup again. The next one repeats the deletion.
        _ = backup::remove(tiering, old.filter(|backup| Some(backup.stamp) != spared)).await;
    }
    Ok(Some(hash))
}

/// The newest backup from before an election.
fn last_before(stamps: impl Iterator<Item = Stamp>, election: Option<LeaderEpoch>) -> Option<Stamp> {
    let election = u64::from(election?.0.unsigned_abs());
    stamps.filter(|(epoch, _)| *epoch < election).max()
}

/// `None` if the term has ended: its coordinator has then dropped its groups.
pub(super) async fn gather<P: NodePlatform>(node: &Node<P>, (kind, index, epoch): Term) -> Option<Groups> {
    let context = &node.context;
    if kind == CoordinatorKind::Shares {
        let mut groups = BTreeMap::<String, Vec<Position>>::new();
        for (key, start) in node.share_coordinator.start_offsets(index, epoch)? {
            (groups.entry(key.group).or_default()).push(Position::new(key.partition, start, ""));
        }
        return Some(groups.into_iter().collect());
    }
    let mut serving = node.coordinator().groups.serving().into_iter();
    let instance = serving.find(|groups| (groups.key().partition, groups.epoch()) == (index, epoch))?;
    let (view, mut groups) = (context.view(), Groups::new());
    let copy = |group: &Group| {
        let positions = group.offsets.iter().filter_map(|(name, partition, committed)| {
            let topic = committed.topic_id.or_else(|| Some(view.image.topic(name)?.id))?;
            let partition = partition.try_into().ok()?;
            let key = PartitionKey { topic, partition };
            Some(Position::new(key, committed.offset.0, &committed.metadata))
        });
        (!group.offsets.is_empty()).then(|| (group.id.clone(), positions.collect()))
    };
    for some in instance.look(|state| state.ids()).chunks(GROUPS_AT_ONCE) {
        instance.look(|state| groups.extend(some.iter().filter_map(|id| copy(state.group(id)?))));
        context.host.yield_now().await;
    }
    instance.check_active().is_ok().then_some(groups)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As feature level 12 writes it.
    const GOLDEN: &[u8] = include_bytes!("golden/offsets_12.bin");

    #[test]
    fn the_last_backup_before_an_unclean_election_is_spared() {
        let stamps = [(7, 2), (7, 1), (5, 0), (4, 9), (4, 8)];
        assert_eq!(last_before(stamps.into_iter(), Some(LeaderEpoch(5))), Some((4, 9)));
        assert_eq!(last_before(stamps.into_iter(), None), None);
    }

    #[test]
    fn a_backup_of_level_12_is_read() {
        let key = PartitionKey {
            topic: Uuid::from_u128(7),
            partition: 3,
        };
        let offsets = Offsets {
            is_restoring: true,
            groups: vec![("billing".into(), vec![Position::new(key, 42, "a longer note")])],
        };
        assert_eq!(Offsets::decode("b", &offsets.encode()).as_ref(), Ok(&offsets));
        assert_eq!(Offsets::decode("b", &GOLDEN.into()), Ok(offsets));
    }
}
