//! Brokers: registration, fencing, and who leads what because of it (KIP-631, KIP-497, KIP-966).
//!
//! # Invariants
//!
//! - A partition's leader is in its ISR, and the ISR consists of assigned replicas.
//! - A leader epoch never goes back, and has one leader.
//! - A replica discards its log only in a new leader epoch, because the leader would still trust
//!   what it knows of that log. An epoch starts when a replica leaves (`record`), and before a
//!   failed log is rebuilt ([`make_spare`](super::failed_replicas::make_spare)).

use millrace_engine::LeaderEpoch;
use uuid::Uuid;

use super::{ControllerError, leadership::PartitionChange, size, slow_disks, unproven};
use crate::{
    metadata::{
        Image, MetadataRecord, NodeId, NodeState, PartitionImage, PartitionOf, Registration, TopicImage, rows, unclean,
    },
    replica::IsrProposal,
};

/// Checks that a data folder knows the last registration of its broker, by the ids of the folder's
/// `earlier` ones if it has them. One that does not is an old copy, whatever its start number:
/// starts that were refused count, too.
///
/// # Errors
/// [`ControllerError::DuplicateBroker`].
pub fn check_earlier(
    image: &Image,
    registration: &Registration,
    earlier: Option<&[[u8; 16]]>,
) -> Result<(), ControllerError> {
    let node = registration.node;
    if let Some(known) = image.broker(node).map(|b| &b.registration)
        && known.directory == registration.directory
        && known.incarnation != registration.incarnation
        && earlier.is_some_and(|earlier| !earlier.contains(&known.incarnation))
    {
        return Err(ControllerError::DuplicateBroker {
            reason: format!(
                "the data folder of node {node} is an old copy: the node has registered since with what this folder \
                 lacks. Save partitions without another replica with `millrace log export`, empty the folder, and start again"
            ),
        });
    }
    Ok(())
}

/// A broker registers.
///
/// What it led it leads on, under a new epoch; partitions that have no leader and find it in sync,
/// or eligible, are led by it.
///
/// # Errors
/// [`ControllerError::DuplicateBroker`] if it is not on the folder that the cluster knows, or on an
/// old copy of it; [`ControllerError::UnsupportedVersion`] if its build cannot act on what the
/// cluster has agreed on.
pub fn register(image: &Image, registration: &Registration) -> Result<Vec<MetadataRecord>, ControllerError> {
    let node = registration.node;
    let duplicate = |reason: String| Err(ControllerError::DuplicateBroker { reason });
    if let Some(member) = image.member(node)
        && member.directory != registration.directory
    {
        return duplicate(format!(
            "node {node} has since joined the cluster with another data folder: empty this one, or give the node an id \
             of its own"
        ));
    }
    if let Some(known) = image.broker(node).map(|b| &b.registration)
        && known.directory == registration.directory
        && (known.start > registration.start
            || known.start == registration.start && known.incarnation != registration.incarnation)
    {
        return duplicate(format!(
            "the data folder of node {node} is an old copy: the cluster remembers its start number {}, this is number \
             {}. Save partitions without another replica with `millrace log export`, empty the folder, and start again",
            known.start, registration.start
        ));
    }
    let (lowest, highest) = registration.levels;
    if !(lowest..=highest).contains(&image.feature_level) {
        return Err(ControllerError::UnsupportedVersion {
            reason: format!(
                "the cluster is at feature level {}, this build acts on levels {lowest} to {highest}: use a release \
                 that knows it",
                image.feature_level
            ),
        });
    }
    let mut records = vec![MetadataRecord::Broker(registration.clone())];
    records.extend(NodeState::Stopped.change(image, node, false));
    // What it leads it leads on under a new epoch, and by its own settings.
    let after = image.apply(&records);
    debug_assert!(
        (image.partitions().filter(|(_, _, p)| p.leader == Some(node))).all(|(topic, index, before)| {
            (after.partition(&topic.id, index)).is_some_and(|p| p.leader_epoch > before.leader_epoch)
        }),
        "broker {node} would lead in an epoch of its last start"
    );
    let may_lead = |n: NodeId| after.is_active(n);
    let open = after.partitions().filter(is_open);
    records.extend(change_each(&after, open, may_lead, |change| match change.next.leader {
        None => change.elect(),
        Some(_) => change.prune_elr(),
    }));
    Ok(records)
}

/// A broker does not answer, or is about to stop: others lead what it led, and it leaves every ISR
/// that others are in. It takes part until the last of these records, so that they may be made in
/// parts.
#[must_use]
pub fn fence(image: &Image, node: NodeId) -> Vec<MetadataRecord> {
    if !image.is_active(node) {
        return Vec::new();
    }
    let may_lead = |n: NodeId| n != node && image.is_active(n);
    let held = image.partitions();
    let held = held.filter(|(_, _, p)| p.leader == Some(node) || p.isr.contains(&node));
    // Made in parts, each of which begins with a new look at the image: more than one is not needed.
    let changes = changes_of(image, held, may_lead, |change| change.leave(node)).take(size::RECORDS_MAX + 1);
    changes.chain([MetadataRecord::Fence { node }]).collect()
}

/// As [`fence`], at the request of a broker whose process is about to end.
#[must_use]
pub fn stop(image: &Image, node: NodeId) -> Vec<MetadataRecord> {
    let mut records = fence(image, node);
    if image.broker(node).is_some() {
        records.extend(NodeState::Stopped.change(image, node, true));
    }
    records
}

/// A broker that is gone for good is forgotten.
///
/// # Errors
/// [`ControllerError`] if there is none, if it still takes part, or if anything still counts on it.
pub fn unregister(image: &Image, node: NodeId) -> Result<Vec<MetadataRecord>, ControllerError> {
    let refused = |reason: String| Err(ControllerError::InvalidRequest { reason });
    if image.broker(node).is_none() && image.member(node).is_none() {
        return Err(ControllerError::UnknownBroker { node });
    }
    let held = image.partitions();
    let held = held.filter(|(_, _, p)| p.replicas.contains(&node)).count();
    if held > 0 {
        return refused(format!(
            "broker {node} is a replica of {held} partitions: move them away first, with `millrace cluster drain \
             {node}`"
        ));
    }
    if image.is_active(node) {
        return refused(format!("broker {node} takes part: stop it first"));
    }
    if image.member(node).is_some_and(|m| m.voter) {
        return refused(format!(
            "node {node} is a voter of the metadata quorum: `millrace cluster remove-node {node}` ends that first"
        ));
    }
    let mut records = vec![
        MetadataRecord::RemoveBroker { node },
        MetadataRecord::RemoveMember { node },
    ];
    let vote = rows::CHOSEN_VOTE.at(node);
    records.extend(image.has_row(&vote).then(|| vote.remove()));
    records.extend(super::load::forget(image, node));
    Ok(records)
}

/// A broker that leads a partition leads it under a new epoch: whatever it sent under the one
/// before means nothing any more.
#[must_use]
pub fn lead_anew(image: &Image, node: NodeId, topic: Uuid, index: u32) -> Vec<MetadataRecord> {
    let Some((topic, partition)) = image.find(&topic, index).filter(|(_, p)| p.leader == Some(node)) else {
        return Vec::new();
    };
    let mut change = PartitionChange::of(image, (topic, index, partition), |n| image.is_active(n));
    change.lead(node);
    record(topic, index, partition, change.next).into_iter().collect()
}

/// An ISR that a leader proposes (KIP-497).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IsrChange {
    /// Topic id.
    pub topic: Uuid,
    /// Partition index.
    pub partition: u32,
    /// Leader epoch of the leader.
    pub leader_epoch: LeaderEpoch,
    /// Partition epoch on which it was decided.
    pub partition_epoch: i32,
    /// [`IsrProposal::isr`].
    pub isr: Vec<(NodeId, [u8; 16])>,
}

impl IsrChange {
    /// What a leader proposes under `leader_epoch`.
    #[must_use]
    pub fn new((topic, partition): (Uuid, u32), leader_epoch: LeaderEpoch, proposal: IsrProposal) -> Self {
        Self {
            topic,
            partition,
            leader_epoch,
            partition_epoch: proposal.partition_epoch,
            isr: proposal.isr,
        }
    }
}

/// The incarnation of a broker that may join an ISR; `None` unless it takes part.
#[must_use]
pub fn incarnation(image: &Image, node: NodeId) -> Option<[u8; 16]> {
    let broker = image.broker(node).filter(|b| !b.fenced)?;
    Some(broker.registration.incarnation)
}

/// The changes of `leader` that hold: those of partitions that it leads under the epochs it says,
/// to replicas that take part. A proposal also confirms that no replica to be removed still serves
/// as the leader. A change may come with the [slack](Image::slack) of its ISR.
#[must_use]
pub fn alter_isr<'a>(
    image: &Image,
    leader: NodeId,
    changes: impl IntoIterator<Item = (&'a IsrChange, Option<usize>)>,
) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for (wish, new_slack) in changes {
        let Some((topic, p)) = image.find(&wish.topic, wish.partition) else {
            continue;
        };
        let holds = p.leader == Some(leader)
            && p.leader_epoch == wish.leader_epoch
            && p.partition_epoch == wish.partition_epoch
            && wish.isr.iter().any(|(n, _)| *n == leader)
            && wish.isr.iter().all(|(n, _)| p.replicas.contains(n))
            && wish
                .isr
                .iter()
                .all(|(n, decided_on)| p.isr.contains(n) || incarnation(image, *n) == Some(*decided_on));
        if !holds {
            continue;
        }
        let mut change = PartitionChange::of(image, (topic, wish.partition, p), |n| image.is_active(n));
        let before = change.slack;
        change.set_isr(wish.isr.iter().map(|(n, _)| *n).collect());
        if let Some(slack) = new_slack {
            change.confirm_slack(slack);
            // The leader acts on its slack with the next record of the partition, so there must be one.
            change.next.partition_epoch += 1;
        }
        let mut joined = change.next.clone();
        if !change.awaits_confirmation() || joined == *p {
            change.end_reassignment();
        }
        let mut last = p;
        // A replica that joins the ISR and leads in one record would count as elected uncleanly.
        if unclean::is_election(p, &change.next) {
            records.extend(record(topic, wish.partition, p, joined.clone()));
            joined.partition_epoch = p.partition_epoch + 1;
            last = &joined;
        }
        let partition = record(topic, wish.partition, last, change.next);
        let row = || rows::SLACK.of(topic.id).at(wish.partition);
        let slack = (change.slack != before).then(|| row().set_or_remove(Some(change.slack).filter(|n| *n > 0)));
        // A part may end between the two records, and only too much slack is safe.
        let both = match change.slack > before {
            true => [slack, partition],
            false => [partition, slack],
        };
        records.extend(both.into_iter().flatten());
    }
    records
}

/// Elects the preferred leader, the first of the replicas, for those of these partitions where it
/// is in sync and healthy but does not lead.
#[must_use]
pub fn elect_preferred<'a>(image: &'a Image, partitions: impl Iterator<Item = PartitionOf<'a>>) -> Vec<MetadataRecord> {
    let may_lead = |n: NodeId| image.is_active(n);
    let led_by_others = partitions.filter(|(_, _, p)| p.replicas.first().copied() != p.leader);
    change_each(image, led_by_others, may_lead, |change| {
        let p = &change.next;
        // A leader that is being removed may be the only replica that can upload a lost object again.
        let must_stay = change.needs_confirmation && p.leader.is_some_and(|leader| p.removing.contains(&leader));
        if let Some(preferred) = p.replicas.first().copied()
            && !must_stay
            && p.isr.contains(&preferred)
            && slow_disks::is_healthy(image, preferred)
        {
            change.lead(preferred);
        }
    })
}

/// Elects any active replica, whatever it lacks, for those of these partitions that have no leader
/// (KIP-460). A leader that waits for other replicas goes on without them. The schema registry's
/// topic is left out.
#[must_use]
pub fn elect_unclean<'a>(image: &'a Image, partitions: impl Iterator<Item = PartitionOf<'a>>) -> Vec<MetadataRecord> {
    let may_lead = |n: NodeId| image.is_active(n);
    let allowed = partitions.filter(|(topic, ..)| !super::registry_topic::is_managed(image, &topic.name));
    let offline = allowed.filter(|partition| image.serving_leader(*partition).is_none());
    let (leaderless, waiting): (Vec<_>, Vec<_>) = offline.partition(|(_, _, p)| p.leader.is_none());
    let mut records = change_each(image, leaderless.into_iter(), may_lead, |change| {
        change.elect();
        if let (None, Some(any)) = (change.next.leader, change.any()) {
            change.lead(any);
        }
    });
    for (topic, index, partition) in waiting {
        records.extend(unproven::end_wait(image, topic.key(index), partition));
    }
    records
}

/// After a change of configurations that concerns these partitions: where the ISR is large enough
/// by now, nobody else is eligible, and where any replica may lead by now, one does.
#[must_use]
pub fn review_open_partitions<'a>(
    image: &'a Image,
    partitions: impl Iterator<Item = PartitionOf<'a>>,
) -> Vec<MetadataRecord> {
    let may_lead = |n: NodeId| image.is_active(n);
    change_each(image, partitions.filter(is_open), may_lead, |change| {
        change.prune_elr();
        if change.next.leader.is_none() {
            change.elect();
        }
    })
}

/// Whether a partition has no leader, or eligible replicas outside its ISR. For others nothing
/// follows from which brokers are active, nor from settings.
pub(super) fn is_open((_, _, p): &PartitionOf<'_>) -> bool {
    p.leader.is_none() || !p.elr.is_empty()
}

/// The records of what `make` changes of these partitions. That may end an exchange of replicas.
pub(super) fn change_each<'a, A: Fn(NodeId) -> bool + Copy>(
    image: &'a Image,
    partitions: impl Iterator<Item = PartitionOf<'a>>,
    may_lead: A,
    make: impl FnMut(&mut PartitionChange<'_, A>),
) -> Vec<MetadataRecord> {
    changes_of(image, partitions, may_lead, make).collect()
}

pub(super) fn changes_of<'a, A: Fn(NodeId) -> bool + Copy>(
    image: &'a Image,
    partitions: impl Iterator<Item = PartitionOf<'a>>,
    may_lead: A,
    mut make: impl FnMut(&mut PartitionChange<'_, A>),
) -> impl Iterator<Item = MetadataRecord> {
    partitions.filter_map(move |(topic, index, partition)| {
        let mut change = PartitionChange::of(image, (topic, index, partition), may_lead);
        make(&mut change);
        change.complete_reassignment();
        record(topic, index, partition, change.next)
    })
}

/// The record of a change, if it is one.
///
/// Where a replica leaves, the leader begins a new epoch. The replica may return soon, with an empty
/// log, and what the leader knows of the one before must not let it join the ISR.
pub(super) fn record(
    topic: &TopicImage,
    partition: u32,
    before: &PartitionImage,
    mut state: PartitionImage,
) -> Option<MetadataRecord> {
    if state == *before {
        return None;
    }
    let one_leaves = before.replicas.iter().any(|n| !state.replicas.contains(n));
    if one_leaves && state.leader.is_some() && state.leader_epoch == before.leader_epoch {
        state.leader_epoch = state.leader_epoch.next();
    }
    state.partition_epoch = before.partition_epoch + 1;
    assert_sound(before, &state);
    Some(MetadataRecord::Partition {
        topic: topic.id.into_bytes(),
        partition,
        state,
    })
}

/// The invariants of every change of a partition.
fn assert_sound(before: &PartitionImage, after: &PartitionImage) {
    let is_whole = |p: &PartitionImage| {
        p.leader.is_none_or(|leader| p.isr.contains(&leader)) && p.isr.iter().all(|node| p.replicas.contains(node))
    };
    // A partition that was already inconsistent in the log is exempt.
    let holds = (is_whole(after) || !is_whole(before))
        && after.leader_epoch >= before.leader_epoch
        // An epoch has one leader.
        && (after.leader == before.leader || after.leader_epoch > before.leader_epoch);
    assert!(holds, "the controller would change {before:?} to {after:?}");
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::{controller::leadership::MIN_INSYNC, metadata::ConfigResource};

    pub(in super::super) const TOPIC: Uuid = Uuid::from_u128(9);

    pub(in super::super) fn nodes<const N: usize>(numbers: [i32; N]) -> Vec<NodeId> {
        numbers.map(NodeId).to_vec()
    }

    pub(in super::super) fn registration(node: i32, directory: u8) -> Registration {
        Registration {
            directory: [directory; 16],
            levels: (0, 1),
            ..Registration::for_test(NodeId(node))
        }
    }

    /// Three brokers, and a partition of all three that the first leads, with this ISR.
    pub(in super::super) fn cluster(isr: &[i32]) -> Image {
        cluster_of(3, isr)
    }

    /// So many brokers, and a partition of the first three.
    pub(in super::super) fn cluster_of(brokers: i32, isr: &[i32]) -> Image {
        let mut records: Vec<MetadataRecord> = (1..=brokers)
            .map(|n| MetadataRecord::Broker(registration(n, n as u8)))
            .collect();
        records.push(MetadataRecord::Topic {
            id: TOPIC.into_bytes(),
            name: "t".into(),
        });
        records.push(MetadataRecord::Partition {
            topic: TOPIC.into_bytes(),
            partition: 0,
            state: PartitionImage {
                isr: isr.iter().copied().map(NodeId).collect(),
                leader: Some(NodeId(1)),
                leader_epoch: LeaderEpoch(5),
                partition_epoch: 7,
                ..PartitionImage::new(nodes([1, 2, 3]))
            },
        });
        Image::default().apply(&records)
    }

    pub(in super::super) fn at_least_two(image: &Image) -> Image {
        image.apply(&[MetadataRecord::Config {
            resource: ConfigResource::Topic("t".into()),
            name: MIN_INSYNC.into(),
            value: Some("2".into()),
        }])
    }

    pub(in super::super) fn isr_change(
        image: &Image,
        leader_epoch: LeaderEpoch,
        partition_epoch: i32,
        isr: &[i32],
    ) -> IsrChange {
        let known = |n: NodeId| (n, incarnation(image, n).unwrap_or_default());
        let proposal = IsrProposal {
            partition_epoch,
            isr: isr.iter().copied().map(NodeId).map(known).collect(),
        };
        IsrChange::new((TOPIC, 0), leader_epoch, proposal)
    }

    pub(in super::super) fn partition(image: &Image) -> PartitionImage {
        image.partition(&TOPIC, 0).expect("there").clone()
    }

    #[test]
    fn who_left_an_isr_that_is_too_small_since_is_eligible_and_leads_if_nobody_else_can() {
        let image = at_least_two(&cluster(&[1, 2, 3]));
        let image = image.apply(&fence(&image, NodeId(3)));
        let p = partition(&image);
        assert_eq!(
            (p.isr, p.elr),
            (nodes([1, 2]), vec![]),
            "two are enough to go on without it"
        );
        let image = image.apply(&fence(&image, NodeId(2)));
        let p = partition(&image);
        assert_eq!((p.isr, p.elr), (nodes([1]), nodes([2])));
        let image = image.apply(&register(&image, &registration(2, 2)).expect("known"));
        let image = image.apply(&register(&image, &registration(3, 3)).expect("known"));
        assert_eq!(partition(&image).leader, Some(NodeId(1)));
        let alone = image.apply(&fence(&image, NodeId(1)));
        let p = partition(&alone);
        assert_eq!(
            (p.leader, p.isr, p.elr),
            (Some(NodeId(2)), nodes([2]), nodes([1])),
            "and never 3, which lacks some"
        );
        // Once enough are in sync again nobody else is eligible.
        let p = partition(&alone);
        let grown = isr_change(&alone, p.leader_epoch, p.partition_epoch, &[2, 3]);
        let p = partition(&alone.apply(&alter_isr(&alone, NodeId(2), [(&grown, None)])));
        assert_eq!((p.isr, p.elr), (nodes([2, 3]), vec![]));
        // A smaller minimum lets the high watermark go on without those that were eligible.
        let lower = image.apply(&[MetadataRecord::Config {
            resource: ConfigResource::Topic("t".into()),
            name: MIN_INSYNC.into(),
            value: Some("1".into()),
        }]);
        assert!(
            partition(&lower.apply(&review_open_partitions(&lower, lower.partitions())))
                .elr
                .is_empty()
        );
    }

    #[test]
    fn an_old_copy_of_a_folder_is_refused_and_so_is_a_build_that_does_not_know_the_level() {
        let image = cluster(&[1]);
        let start = |start, incarnation| Registration {
            start,
            incarnation: [incarnation; 16],
            ..registration(1, 1)
        };
        let image = image.apply(&register(&image, &start(4, 4)).expect("a later start"));
        for (number, incarnation, good) in [(3, 3, false), (4, 9, false), (4, 4, true), (5, 5, true)] {
            let done = register(&image, &start(number, incarnation));
            assert_eq!(done.is_ok(), good, "{number} {incarnation}");
        }
        // Its start number has overtaken the known one by starts that were refused.
        for (earlier, good) in [
            (None, true),
            (Some(&[[2; 16], [3; 16]]), false),
            (Some(&[[2; 16], [4; 16]]), true),
        ] {
            let checked = check_earlier(&image, &start(9, 9), earlier.map(|e| &e[..]));
            assert_eq!(checked.is_ok(), good, "{earlier:?}");
        }
        let image = image.apply(&[MetadataRecord::FeatureLevel { level: 2 }]);
        assert!(matches!(
            register(&image, &start(5, 5)),
            Err(ControllerError::UnsupportedVersion { .. })
        ));
    }

    #[test]
    fn a_broker_is_forgotten_once_nothing_counts_on_it() {
        let image = cluster_of(4, &[1]);
        assert!(unregister(&image, NodeId(9)).is_err());
        assert!(unregister(&image, NodeId(1)).is_err(), "it has replicas");
        assert!(unregister(&image, NodeId(4)).is_err(), "it takes part");
        let image = image.apply(&fence(&image, NodeId(4)));
        let image = image.apply(&unregister(&image, NodeId(4)).expect("gone"));
        assert!(image.broker(NodeId(4)).is_none());
    }

    #[test]
    fn a_fenced_leader_is_followed_by_one_in_sync() {
        let image = cluster(&[1, 3]);
        let image = image.apply(&fence(&image, NodeId(1)));
        let p = partition(&image);
        assert_eq!(
            (p.leader, p.leader_epoch, p.partition_epoch),
            (Some(NodeId(3)), LeaderEpoch(6), 8)
        );
        assert_eq!(p.isr, nodes([3]));
        assert!(fence(&image, NodeId(1)).is_empty(), "once");
        // Its return changes nothing of that, and the last one in sync stays in the ISR when it
        // goes too.
        let image = image.apply(&register(&image, &registration(1, 1)).expect("known"));
        assert_eq!(partition(&image), p);
        let image = image.apply(&fence(&image, NodeId(3)));
        let p = partition(&image);
        assert_eq!((p.leader, p.isr), (None, nodes([3])), "broker 1 is not in sync");
        let image = image.apply(&register(&image, &registration(3, 3)).expect("known"));
        let p = partition(&image);
        assert_eq!((p.leader, p.leader_epoch), (Some(NodeId(3)), LeaderEpoch(8)));
    }

    #[test]
    fn a_fenced_follower_leaves_the_isr_and_the_leader_stays() {
        let image = cluster(&[1, 2, 3]);
        let p = partition(&image.apply(&fence(&image, NodeId(2))));
        assert_eq!(
            (p.leader, p.leader_epoch, p.partition_epoch),
            (Some(NodeId(1)), LeaderEpoch(5), 8)
        );
        assert_eq!(p.isr, nodes([1, 3]));
    }

    #[test]
    fn a_started_leader_goes_on_under_a_new_epoch() {
        let image = cluster(&[1, 2]);
        let image = image.apply(&register(&image, &registration(1, 1)).expect("known"));
        let p = partition(&image);
        assert_eq!((p.leader, p.leader_epoch), (Some(NodeId(1)), LeaderEpoch(6)));
    }

    #[test]
    fn an_isr_changes_only_as_its_leader_says_under_the_epochs_it_says() {
        let image = cluster(&[1, 2]);
        let change =
            |leader_epoch, partition_epoch, isr: &[i32]| isr_change(&image, leader_epoch, partition_epoch, isr);
        let good = change(LeaderEpoch(5), 7, &[1, 2, 3]);
        let next = image.apply(&alter_isr(&image, NodeId(1), [(&good, None)]));
        assert_eq!(partition(&next).isr, nodes([1, 2, 3]));
        assert!(
            alter_isr(&next, NodeId(1), [(&good, None)]).is_empty(),
            "the partition epoch has moved"
        );
        for (leader, change) in [
            (2, good.clone()),
            (1, change(LeaderEpoch(4), 7, &[1, 3])),
            (1, change(LeaderEpoch(5), 7, &[2, 3])),
            (1, change(LeaderEpoch(5), 7, &[1, 4])),
        ] {
            assert!(alter_isr(&image, NodeId(leader), [(&change, None)]).is_empty());
        }
        let fenced = image.apply(&fence(&image, NodeId(3)));
        let refused = |image: &Image| alter_isr(image, NodeId(1), [(&good, None)]).is_empty();
        assert!(refused(&fenced), "a fenced broker joins no ISR");
        let restarted = fenced.apply(&[MetadataRecord::Broker(Registration {
            incarnation: [9; 16],
            ..registration(3, 3)
        })]);
        assert!(refused(&restarted), "the leader knows the broker before its restart");
    }

    #[test]
    fn the_preferred_leader_leads_again_once_it_is_in_sync() {
        let image = cluster(&[1, 2]);
        let image = image.apply(&fence(&image, NodeId(1)));
        let image = image.apply(&register(&image, &registration(1, 1)).expect("known"));
        assert!(elect_preferred(&image, image.partitions()).is_empty(), "not in sync");
        let p = partition(&image);
        let change = isr_change(&image, p.leader_epoch, p.partition_epoch, &[2, 1]);
        let image = image.apply(&alter_isr(&image, NodeId(2), [(&change, None)]));
        let image = image.apply(&elect_preferred(&image, image.partitions()));
        assert_eq!(partition(&image).leader, Some(NodeId(1)));
    }
}
