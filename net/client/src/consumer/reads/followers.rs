//! Reads from followers (KIP-392).
//!
//! A leader may send a consumer that names its rack to a follower in that rack. A follower is
//! trusted for records only. It may lag or be cut off, so any other outcome sends the partition back
//! to its leader with its offset unchanged. Only the leader can make a partition reset or truncate.

use std::{
    fmt::Display,
    time::{Duration, Instant},
};

use millrace_wire::backoff::Backoff;

use super::{Reads, partition::Replica, watch::SILENCE};
use crate::{consumer::position::TopicPartition, network::Network};

/// Time for which the leader is read after a follower has failed. It doubles with each failure,
/// since the leader would name the same follower again, even one that this host cannot reach.
/// The longest is close to the default of `metadata_max_age`.
const LEADER_TIME: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(256));
/// Time between metadata refreshes while a follower is read. A follower that is cut off from its
/// leader looks idle, and only the ISR reveals that. Kafka's `replica.lag.time.max.ms` is 30 s,
/// too.
const ISR_CHECK: Duration = Duration::from_secs(30);

impl Reads {
    /// Takes the follower that a partition's leader has named.
    pub(super) fn redirect(&mut self, network: &mut Network, key: &TopicPartition, broker: i32) {
        let is_leader = self.partitions[key].route.is_some_and(|route| route.broker == broker);
        if is_leader || !network.brokers().any(|known| known.id == broker) {
            network.refresh_metadata();
            return self.fall_back(key, "the metadata has no such follower");
        }
        tracing::debug!(partition = %key, broker, "reading from a follower");
        let (now, until) = (self.now, self.now + network.config().metadata_max_age);
        let partition = self.renew(key);
        partition.replica = Replica::Follower { broker, until };
        partition.note_success(now);
    }

    /// Reads a partition from its leader for a while.
    pub(super) fn fall_back(&mut self, key: &TopicPartition, reason: impl Display) {
        let now = self.now;
        let partition = self.renew(key);
        let time = LEADER_TIME.pause(partition.follower_failures);
        partition.follower_failures = partition.follower_failures.saturating_add(1);
        partition.replica = Replica::OnlyLeader { until: now + time };
        tracing::debug!(partition = %key, %reason, ?time, "reading from the leader instead of a follower");
    }

    /// Gives up the followers that make no progress, and lets leaders choose again when it is time.
    pub(super) fn check_followers(&mut self, network: &mut Network) {
        let chosen = self.partitions.iter().filter(|(_, p)| p.replica != Replica::Leader);
        let keys: Vec<_> = chosen.map(|(key, _)| key.clone()).collect();
        for key in &keys {
            let has_ended = |until: Instant| until <= self.now;
            match self.partitions[key].replica {
                Replica::Follower { until, .. } if has_ended(until) => {
                    let partition = self.renew(key);
                    (partition.replica, partition.follower_failures) = (Replica::Leader, 0);
                }
                Replica::OnlyLeader { until } if has_ended(until) => self.renew(key).replica = Replica::Leader,
                Replica::Follower { broker, .. } => {
                    if self.next_isr_check <= self.now {
                        self.next_isr_check = self.now + ISR_CHECK;
                        network.refresh_metadata();
                    }
                    if let Some(reason) = self.trouble(network, key, broker) {
                        // The leader may know better than the metadata, for example of a replica that is
                        // in sync again.
                        network.refresh_metadata();
                        self.fall_back(key, reason);
                    }
                }
                Replica::Leader | Replica::OnlyLeader { .. } => {}
            }
        }
    }

    /// Why a follower is unusable, if no failed request says so.
    fn trouble(&self, network: &Network, key: &TopicPartition, broker: i32) -> Option<&'static str> {
        let partition = &self.partitions[key];
        let topic = network.topic(&key.topic).and_then(Result::ok);
        let known = topic.and_then(|topic| topic.partitions.get(usize::try_from(key.partition).ok()?));
        if known.is_some_and(|known| !known.in_sync_replicas.contains(&broker)) {
            Some("the follower is not in sync")
        } else if partition.source().is_some_and(|route| network.failure(route).is_some()) {
            Some("the follower cannot be reached")
        } else if self.now - partition.healthy_at > self.config.fetch_wait + SILENCE {
            Some("the follower is silent")
        } else {
            None
        }
    }
}
