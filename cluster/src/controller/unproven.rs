//! Leaders that cannot prove that their log has all committed records (`replica/comparison.rs`).
//!
//! # Invariants
//!
//! - Such a leader serves only in an epoch that is marked as unproven or presumed.
//! - A mark comes with a new epoch, so a follower that obeys the leader has the mark too.
//! - A partition whose leader waits for proof counts as offline.

use millrace_engine::{LeaderEpoch, PartitionKey};

use super::{brokers::lead_anew, size::RECORDS_MAX};
use crate::{
    metadata::{Facts, Image, MetadataRecord, NodeId, PROOF_LEVEL, PartitionImage},
    replica::Verdict,
};

/// What a leader tells the controller of its comparison of logs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Report {
    /// It does not serve until other replicas respond.
    Waits,
    /// That wait is over.
    Serves,
    /// It asks for an epoch in which it may lead without proof.
    LacksProof,
    /// It asks for an epoch in which it may lead on the votes of recovered logs.
    Presumes,
}

impl Report {
    /// What the leader of `epoch` has to report after a verdict.
    #[must_use]
    pub fn due(image: &Image, key: &PartitionKey, epoch: LeaderEpoch, verdict: &Verdict) -> Option<Self> {
        let facts = image.facts(key);
        let is_offline = facts.waiting == Some(epoch);
        match verdict {
            Verdict::LeadWithout(_) if facts.unproven != Some(epoch) => Some(Self::LacksProof),
            Verdict::Presume if facts.doubted() != Some(epoch) => Some(Self::Presumes),
            Verdict::WaitFor(_) if !is_offline => Some(Self::Waits),
            _ => (verdict.leads() && is_offline).then_some(Self::Serves),
        }
    }

    /// Whether the leader must wait for a new epoch, instead of acting on its verdict.
    #[must_use]
    pub fn needs_mark(self) -> bool {
        matches!(self, Self::LacksProof | Self::Presumes)
    }
}

/// Stores the reports of `leader` that are for its current epochs. It takes as many as fit into one change,
/// because a mark and its epoch belong together.
#[must_use]
pub fn store(image: &Image, leader: NodeId, reports: &[(PartitionKey, LeaderEpoch, Report)]) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for &(key, epoch, report) in reports.iter().take(RECORDS_MAX / 2) {
        let partition = image.partition(&key.topic, key.partition);
        let Some(partition) = partition.filter(|p| p.leader == Some(leader) && p.leader_epoch == epoch) else {
            continue;
        };
        if report == Report::LacksProof {
            records.extend(end_wait(image, key, partition));
            continue;
        }
        if report == Report::Presumes {
            let (presumed, waiting) = (Some(epoch.next()), None);
            records.push(
                Facts {
                    presumed,
                    waiting,
                    ..image.facts(&key)
                }
                .record(key),
            );
            records.extend(lead_anew(image, leader, key.topic, key.partition));
            continue;
        }
        let (facts, waiting) = (image.facts(&key), (report == Report::Waits).then_some(epoch));
        records.extend((facts.waiting != waiting).then(|| Facts { waiting, ..facts }.record(key)));
    }
    records
}

/// The records that give a partition's leader a new epoch, in which it leads without proof.
pub(super) fn end_wait(image: &Image, key: PartitionKey, partition: &PartitionImage) -> Vec<MetadataRecord> {
    let election = (partition.leader.iter()).flat_map(|leader| lead_anew(image, *leader, key.topic, key.partition));
    (mark(image, key, partition.leader_epoch.next())
        .into_iter()
        .chain(election))
    .collect()
}

/// The record that marks an epoch as unproven. It must come before the record that begins the epoch. A node may be
/// admitted with an emptied folder before the level is raised.
pub(super) fn mark(image: &Image, key: PartitionKey, epoch: LeaderEpoch) -> Option<MetadataRecord> {
    let facts = Facts {
        unproven: Some(epoch),
        waiting: None,
        ..image.facts(&key)
    };
    (image.feature_level >= PROOF_LEVEL).then(|| facts.record(key))
}
