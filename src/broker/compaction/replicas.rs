//! A shard's replicas of compacted topics, and what its cleaner remembers of each.

use std::{cell::RefCell, rc::Rc};

use millrace_cluster::{
    controller::deletions,
    metadata::{Image, NodeId, PartitionImage},
};
use millrace_engine::{Offset, PartitionKey, PartitionMap, host::Host};
use millrace_settings::TopicSettings;

use super::horizon::{Exchange, Horizon, Report, Standing};
use crate::replication::{Replication, services::Platform, slot::Slot};

/// Partitions whose policy is looked up before other tasks run. After a change of a default, each
/// lookup reads its topic's settings again.
const FILTERED_AT_ONCE: usize = 64;

/// The cleaner's state for one replica.
#[derive(Default)]
pub(super) struct Notes {
    pub(super) exchange: Exchange,
    /// Whether a tombstone or marker waited for the horizon when the cleaner last checked.
    pub(super) is_held_back: bool,
    /// If the last pass has failed: when to try again, by the monotonic clock.
    pub(super) retry_at_ms: Option<i64>,
    /// Passes in a row that ended early or changed nothing, since the replica last needed none.
    pub(super) futile_passes: u32,
    pub(super) has_logged_waiting: bool,
    pub(super) has_logged_keyless: bool,
    pub(super) has_logged_unopened: bool,
}

/// The state that the cleaner and the reports to leaders share.
pub(super) struct Replicas<P: Platform> {
    pub(super) replication: Rc<Replication<P>>,
    /// At most one entry for each partition of the shard.
    notes: RefCell<PartitionMap<Notes>>,
}

/// The incarnation with which a node is registered.
pub(super) fn incarnation(image: &Image, node: NodeId) -> Option<[u8; 16]> {
    image.broker(node).map(|broker| broker.registration.incarnation)
}

impl<P: Platform> Replicas<P> {
    pub(super) fn new(replication: &Rc<Replication<P>>) -> Rc<Self> {
        Rc::new(Self {
            replication: Rc::clone(replication),
            notes: RefCell::default(),
        })
    }

    /// A replica with its topic's settings, if it is on this shard and is to be compacted.
    pub(super) fn compacted(&self, key: &PartitionKey) -> Option<(Rc<Slot>, Rc<TopicSettings>)> {
        let context = &self.replication.context;
        let view = context.view();
        let topic = view.image.topic_by_id(&key.topic)?;
        if !context.is_compact(topic) {
            return None;
        }
        Some((self.replication.slot(key)?, context.topic_settings(topic)))
    }

    /// All partitions that are to be compacted, in a repeatable order. Forgets the others.
    pub(super) async fn all(&self) -> Vec<PartitionKey> {
        let context = &self.replication.context;
        let is_compacted = |key: &PartitionKey| self.compacted(key).is_some();
        let here: Vec<PartitionKey> = context.engine.partitions().iter().map(|p| p.key).collect();
        let mut keys = Vec::new();
        for (n, some) in here.chunks(FILTERED_AT_ONCE).enumerate() {
            if n > 0 {
                context.host.yield_now().await;
            }
            keys.extend(some.iter().copied().filter(is_compacted));
        }
        keys.sort_unstable();
        // A partition may have become compacted since it was looked at.
        (self.notes.borrow_mut()).retain(|key, _| keys.binary_search(key).is_ok() || is_compacted(key));
        keys
    }

    pub(super) fn with_notes<T>(&self, key: PartitionKey, with: impl FnOnce(&mut Notes) -> T) -> T {
        with(self.notes.borrow_mut().entry(key).or_default())
    }

    /// A partition's exchange, under its latest metadata `image`.
    pub(super) fn with_exchange<T>(
        &self,
        key: PartitionKey,
        image: &PartitionImage,
        with: impl FnOnce(&mut Exchange) -> T,
    ) -> T {
        self.with_notes(key, |notes| {
            notes.exchange.follow(image);
            with(&mut notes.exchange)
        })
    }

    /// Whether a partition's tombstones stay until all groups have passed them.
    pub(super) fn waits_for_groups(&self, key: &PartitionKey) -> bool {
        let context = &self.replication.context;
        let view = context.view();
        let topic = view.image.topic_by_id(&key.topic);
        topic.is_none_or(|topic| !context.topic_settings(topic).chosen.delete_retention)
    }

    pub(super) fn standing(&self, slot: &Slot) -> Standing {
        Standing {
            cleaned_to: slot.partition.wholly_cleaned_to(),
            is_held_back: self.with_notes(slot.key, |notes| notes.is_held_back),
        }
    }

    /// The horizon of this shard's replica, as far as the quorum has stored it.
    pub(super) fn horizon(&self, slot: &Slot) -> Horizon {
        let view = self.replication.context.view();
        let mut horizon = match view.image.partition(&slot.key.topic, slot.key.partition) {
            Some(image) if image.leader == Some(view.me) => self.horizon_as_leader(slot, image, view.me),
            Some(image) => self.with_exchange(slot.key, image, |e| e.of_follower(slot.partition.cleaned_to())),
            None => Horizon::default(),
        };
        horizon.removable_below =
            (horizon.removable_below).min(deletions::keep_tombstones_from(&view.image, &slot.key));
        horizon
    }

    /// The horizon of the replica on `node`, for a partition that this shard leads.
    pub(super) fn horizon_as_leader(&self, slot: &Slot, image: &PartitionImage, node: NodeId) -> Horizon {
        let view = self.replication.context.view();
        let (lags, log_end) = (slot.follower_lags(), slot.partition.status().log_end);
        let replicated = |report: &Report| {
            let is_same_start = incarnation(&view.image, report.node) == Some(report.incarnation);
            let lag = lags.iter().find(|(node, _)| is_same_start && *node == report.node);
            lag.map_or(Offset(0), |(_, lag)| Offset(log_end.0.saturating_sub_unsigned(*lag)))
        };
        let own = (view.me, self.standing(slot));
        self.with_exchange(slot.key, image, |exchange| exchange.of_leader(node, own, replicated))
    }
}
