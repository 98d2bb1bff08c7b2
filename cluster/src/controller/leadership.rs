//! Who is in sync and who leads one partition, as replicas come and go.
//!
//! The high watermark moves only while the ISR has at least `min.insync.replicas` members. So
//! whoever leaves an ISR that becomes smaller than that holds all that will be acknowledged until
//! it has grown again: it is an *eligible leader replica* (KIP-966), and leads if nobody in sync
//! can. What a replica holds it holds durably, so that a crash takes nothing from it; topics with a
//! higher `flush.messages` are an exception after a loss of power ([`doubt`](super::failed_replicas::doubt)).
//!
//! While a partition has [slack](Image::slack), so many of its in-sync and eligible replicas may lack
//! records. Then every replica that leaves the ISR stays eligible until the leader confirms that the ISR
//! can do without it, and no reassignment ends. The replica that is elected compares logs before it leads.
//!
//! In a planned change the previous leader stays in the ISR, so its successor cannot acknowledge a
//! record without it. A reassignment removes it only at its own proposal, after it has responded to
//! its successor, or after it has left the ISR.
//!
//! New replicas skip uploaded records, so any replica that a reassignment removes may have their last local copy.
//! Such a reassignment ends only with the leader's *confirmation*: a proposal that changes nothing else.

use super::{registry_topic, safe_defaults};
use crate::metadata::{
    ConfigResource, Image, NodeId, PartitionImage, PartitionOf, RECOVERY_LEVEL, TopicImage,
    tier::{Catalog, Role},
};

/// Kafka's name of the setting that says how small an ISR may be.
pub const MIN_INSYNC: &str = "min.insync.replicas";
/// Kafka's name of the setting that lets a replica lead that lacks what was acknowledged.
pub const UNCLEAN: &str = "unclean.leader.election.enable";

/// What `min.insync.replicas` means for a partition: never more than it has replicas, without those
/// that are being added.
#[must_use]
pub fn cap_min_insync(min_insync: usize, partition: &PartitionImage) -> usize {
    let replicas = partition.replicas.len().saturating_sub(partition.adding.len());
    min_insync.clamp(1, replicas.max(1))
}

/// How many replicas must be in sync for the high watermark to move: the topic's setting, else the
/// cluster's default, else the leader's, [capped](cap_min_insync).
#[must_use]
pub fn min_insync(image: &Image, topic: &TopicImage, partition: &PartitionImage) -> usize {
    let of_leader = || min_insync_of_broker(image, partition.leader?);
    cap_min_insync(
        min_insync_of_topic(image, topic).or_else(of_leader).unwrap_or(1),
        partition,
    )
}

pub(crate) fn min_insync_of_topic(image: &Image, topic: &TopicImage) -> Option<usize> {
    own_or_default(image, topic, MIN_INSYNC)?.parse().ok()
}

pub(crate) fn min_insync_of_broker(image: &Image, node: NodeId) -> Option<usize> {
    match image.broker(node)?.registration.min_insync {
        0 => safe_defaults::value(image, MIN_INSYNC)?.parse().ok(),
        given => Some(given as usize),
    }
}

/// Whether a replica that is not in sync may lead if no other can.
#[must_use]
pub fn unclean_allowed(image: &Image, topic: &TopicImage) -> bool {
    // The registry would give the ids of lost records out again.
    own_or_default(image, topic, UNCLEAN) == Some("true") && !registry_topic::is_managed(image, &topic.name)
}

/// A topic's setting, or else the cluster's default of the same name.
fn own_or_default<'a>(image: &'a Image, topic: &TopicImage, name: &str) -> Option<&'a str> {
    let own = image.config(&ConfigResource::Topic(topic.name.clone()), name);
    own.or_else(|| image.config(&ConfigResource::Broker(None), name))
}

/// A partition that is being changed.
pub struct PartitionChange<'a, A: Fn(NodeId) -> bool> {
    image: &'a Image,
    topic: &'a TopicImage,
    may_lead: A,
    /// The partition's [`Image::slack`], as it becomes.
    pub(super) slack: usize,
    /// The replicas still keep uploaded records, so only a confirmation may remove one.
    pub(super) needs_confirmation: bool,
    /// As it becomes.
    pub next: PartitionImage,
}

impl<'a, A: Fn(NodeId) -> bool> PartitionChange<'a, A> {
    /// A change of a `partition` without [slack](Image::slack), after which only those lead that
    /// `may_lead` allows.
    pub fn new(image: &'a Image, topic: &'a TopicImage, partition: &PartitionImage, may_lead: A) -> Self {
        Self {
            image,
            topic,
            may_lead,
            slack: 0,
            needs_confirmation: false,
            next: partition.clone(),
        }
    }

    /// As [`new`](Self::new), for any partition of the image.
    pub(super) fn of(image: &'a Image, (topic, index, partition): PartitionOf<'a>, may_lead: A) -> Self {
        let key = topic.key(index);
        let has_unreleased = |c: &Catalog| c.role == Role::Tier && c.has_records() && c.released < c.end;
        Self {
            slack: image.slack(&key),
            needs_confirmation: image.catalogs().get(&key).is_some_and(|c| has_unreleased(c)),
            ..Self::new(image, topic, partition, may_lead)
        }
    }

    /// Takes the leader's word that at most `slack` members of the ISR lack a committed record, unless the
    /// ISR is too small to do without the eligible replicas.
    pub(super) fn confirm_slack(&mut self, slack: usize) {
        if self.next.isr.len() >= self.min_insync() {
            self.slack = slack;
            self.next.elr.clear();
        }
    }

    /// Another ISR. Who leaves it may have become eligible.
    pub(crate) fn set_isr(&mut self, isr: Vec<NodeId>) {
        let before = std::mem::replace(&mut self.next.isr, isr);
        if self.next.isr.len() < self.min_insync() || self.slack > 0 {
            let left = before.iter().filter(|n| !self.next.isr.contains(n));
            self.next.elr.extend(left.copied());
        }
        self.prune_elr();
    }

    /// A replica cannot be reached: it leaves the ISR if others are in it, and hands on what it
    /// leads.
    pub fn leave(&mut self, node: NodeId) {
        let mut isr = self.next.isr.clone();
        isr.retain(|n| *n != node);
        if !isr.is_empty() && isr.len() < self.next.isr.len() {
            self.set_isr(isr);
        }
        if self.next.leader == Some(node) {
            self.elect();
        }
    }

    /// A replica has lost what it held.
    pub fn forget(&mut self, node: NodeId) {
        if self.next.isr.contains(&node) {
            self.next.isr.retain(|n| *n != node);
            self.next.elr.push(node);
        }
        self.disqualify(node);
        if self.next.leader == Some(node) || self.next.isr.is_empty() {
            self.elect();
        }
    }

    /// A replica that may have lost records is no longer eligible. With slack that starts a new epoch, because
    /// a leader with older metadata would count its vote.
    pub(super) fn disqualify(&mut self, node: NodeId) {
        let p = &mut self.next;
        if self.slack > 0 && p.elr.contains(&node) {
            p.leader_epoch = p.leader_epoch.next();
        }
        p.elr.retain(|n| *n != node);
    }

    /// Makes the best replica lead under a new epoch: the first that is in sync, else the first
    /// that is eligible, else, where the topic allows it, any.
    pub(crate) fn elect(&mut self) {
        let in_sync = self.first(|p, n| p.isr.contains(&n));
        let eligible = || self.first(|p, n| p.elr.contains(&n));
        let leader = in_sync
            .or_else(eligible)
            .or_else(|| self.any().filter(|_| unclean_allowed(self.image, self.topic)));
        match leader {
            Some(leader) => self.lead(leader),
            None if self.next.leader.is_some() => {
                self.next.leader = None;
                self.next.leader_epoch = self.next.leader_epoch.next();
            }
            None => {}
        }
    }

    /// Any replica that may lead, whatever it lacks. One that is being added lacks most.
    pub fn any(&self) -> Option<NodeId> {
        let settled = self.first(|p, n| !p.adding.contains(&n));
        settled.or_else(|| self.first(|_, _| true))
    }

    /// Makes a replica lead under a new epoch. If it is not in sync it alone is now.
    pub fn lead(&mut self, leader: NodeId) {
        let p = &mut self.next;
        if !p.isr.contains(&leader) {
            let clean = p.elr.contains(&leader);
            let before = std::mem::replace(&mut p.isr, vec![leader]);
            if clean {
                // Who was in sync last holds all that was acknowledged, too.
                p.elr.extend(before);
            } else {
                p.elr.clear();
            }
        }
        p.leader = Some(leader);
        p.leader_epoch = p.leader_epoch.next();
        self.prune_elr();
    }

    /// Whether a reassignment removes a replica that may go only with the leader's confirmation.
    pub(super) fn awaits_confirmation(&self) -> bool {
        self.needs_confirmation && !self.next.removing.is_empty()
    }

    /// Advances a reassignment whose remaining replicas are in sync: all that are new, and as many as
    /// the ISR needs. A replica to be removed may still serve as the leader while it is in the ISR.
    /// So it first loses the leadership, and stays until it leaves the ISR or the new leader confirms
    /// that it follows.
    pub(crate) fn complete_reassignment(&mut self) {
        if self.awaits_confirmation() {
            return;
        }
        let p = &self.next;
        // Leaders of older builds send no confirmation.
        if self.image.feature_level < RECOVERY_LEVEL || !p.removing.iter().any(|n| p.isr.contains(n)) {
            return self.end_reassignment();
        }
        if p.leader.is_some_and(|n| p.removing.contains(&n))
            && let Some(successor) = self.successor()
        {
            self.lead(successor);
        }
    }

    /// The first remaining replica that can lead, if the reassignment has caught up.
    fn successor(&self) -> Option<NodeId> {
        if self.slack > 0 || !self.next.is_reassignment_caught_up(self.min_insync()) {
            return None;
        }
        self.first(|p, n| p.isr.contains(&n) && !p.removing.contains(&n))
    }

    /// Ends a reassignment if it has caught up. The caller knows that no replica to be removed still
    /// serves as the leader.
    pub(super) fn end_reassignment(&mut self) {
        if self.successor().is_none() {
            return;
        }
        let p = &mut self.next;
        let gone = std::mem::take(&mut p.removing);
        p.adding.clear();
        p.replicas.retain(|n| !gone.contains(n));
        p.isr.retain(|n| !gone.contains(n));
        p.elr.retain(|n| !gone.contains(n));
        if p.leader.is_some_and(|n| gone.contains(&n)) {
            self.elect();
        }
        self.prune_elr();
    }

    /// Removes eligible replicas (ELR, KIP-966) that are not needed: while enough are in sync and
    /// none of them lacks a record, none is.
    pub(crate) fn prune_elr(&mut self) {
        let min = self.min_insync();
        let p = &mut self.next;
        if p.leader.is_some() && p.isr.len() >= min && self.slack == 0 {
            p.elr.clear();
        }
        let (isr, replicas) = (&p.isr, &p.replicas);
        p.elr.retain(|n| !isr.contains(n) && replicas.contains(n));
        p.elr.sort_unstable();
        p.elr.dedup();
    }

    pub(super) fn min_insync(&self) -> usize {
        min_insync(self.image, self.topic, &self.next)
    }

    fn first(&self, fits: impl Fn(&PartitionImage, NodeId) -> bool) -> Option<NodeId> {
        let mut replicas = self.next.replicas.iter().copied();
        replicas.find(|n| (self.may_lead)(*n) && fits(&self.next, *n))
    }
}
