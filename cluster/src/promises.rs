//! Lets partitions outlive the quorum. A node without a lease asks the nodes of its followers for a *promise*: for a
//! short time they install no metadata that takes a partition from it. Only a replica can be elected, so a leader
//! that has the promises of all other replicas has no successor, unless an operator assigns a new replica and elects
//! it uncleanly. `cluster/model/promises.pml` is a model of this.
//!
//! # Invariants
//!
//! - Both nodes have the same version of the metadata, and the promise counts only while the leader has that version.
//! - The leader counts the time from before its request, and the replica from after it.
//! - A process does not know the promises of its predecessor, so it leads nothing until those have ended.

use std::{collections::BTreeMap, time::Duration};

use bytes::{Buf, Bytes};

use crate::metadata::{Image, NodeId};

/// A promise lasts as long as a lease, but no longer than this, because a restart may wait for it.
const LENGTH_MAX: Duration = Duration::from_millis(600);

/// The length of the promises of a node with this `broker.failover.timeout.ms`.
#[must_use]
pub fn length(failover_timeout: Duration) -> Duration {
    crate::lease::length(failover_timeout).min(LENGTH_MAX)
}

/// A leader's request. The response is the length of the promise, which is 0 for a refusal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PromiseRequest {
    pub leader: NodeId,
    pub version: u64,
}

impl PromiseRequest {
    #[must_use]
    pub fn encode(self) -> Bytes {
        [&self.leader.0.to_le_bytes()[..], &self.version.to_le_bytes()]
            .concat()
            .into()
    }

    #[must_use]
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        Some(Self {
            leader: NodeId(bytes.try_get_i32_le().ok()?),
            version: bytes.try_get_u64_le().ok()?,
        })
    }
}

#[must_use]
pub fn encode_length(length: Duration) -> Bytes {
    Bytes::copy_from_slice(&(length.as_millis() as u32).to_le_bytes())
}

#[must_use]
pub fn decode_length(mut bytes: &[u8]) -> Duration {
    Duration::from_millis(bytes.try_get_u32_le().unwrap_or(0).into()).min(LENGTH_MAX)
}

/// The promises that this node has given. Times count from the start of its process.
#[derive(Default, Debug)]
pub struct Given {
    until: BTreeMap<NodeId, Duration>,
}

impl Given {
    /// Gives a promise if the leader has the `installed` metadata. No later version may be on its way to the shards.
    pub fn give(&mut self, request: PromiseRequest, installed: &Image, until: Duration) -> bool {
        let gives = request.version == installed.version && installed.is_active(request.leader);
        if gives {
            let before = self.until.insert(request.leader, until);
            assert!(before <= Some(until), "a promise until {before:?} is cut to {until:?}");
        }
        gives
    }

    /// How long node `me` must wait before it replaces the `installed` metadata by the `next`. The promises of its
    /// previous process have ended at `inherited_until`.
    pub fn delay(
        &mut self,
        me: NodeId,
        installed: &Image,
        next: &Image,
        inherited_until: Duration,
        now: Duration,
    ) -> Duration {
        self.until.retain(|_, until| *until > now);
        let mut free_at = now;
        if now < inherited_until && next.partitions().any(|(_, _, partition)| partition.leader == Some(me)) {
            free_at = inherited_until;
        }
        if !self.until.is_empty() {
            for (topic, index, before) in installed.partitions() {
                if let Some(until) = before.leader.and_then(|leader| self.until.get(&leader))
                    && next
                        .partition(&topic.id, index)
                        .is_none_or(|after| after.leader != before.leader)
                {
                    free_at = free_at.max(*until);
                }
            }
        }
        free_at - now
    }
}

/// The promises that this node has received, for one version of the metadata. Times are those of leases.
#[derive(Clone, Default, Debug)]
pub struct Received {
    version: u64,
    until: BTreeMap<NodeId, Duration>,
}

impl Received {
    /// Notes the response to a request for `version` that was sent at `asked`.
    pub fn add(&mut self, from: NodeId, version: u64, asked: Duration, length: Duration) {
        assert!(version >= self.version, "the metadata goes back from {self:?}");
        if std::mem::replace(&mut self.version, version) != version {
            self.until.clear();
        }
        let until = self.until.entry(from).or_default();
        // The rest allows for clocks that run at different rates.
        *until = (asked + length * 9 / 10).max(*until);
    }

    /// Whether a node keeps the leaders of this `version`.
    #[must_use]
    pub fn holds(&self, from: NodeId, version: u64, now: Duration) -> bool {
        version == self.version && self.until.get(&from).is_some_and(|until| now < *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{MetadataRecord, PartitionImage};

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn requests_and_responses_keep_their_bytes() {
        let request = PromiseRequest {
            leader: NodeId(3),
            version: 258,
        };
        let bytes = [3, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0];
        assert_eq!(request.encode(), bytes[..]);
        assert_eq!(PromiseRequest::decode(&bytes), Some(request));
        assert_eq!(PromiseRequest::decode(&bytes[1..]), None);
        assert_eq!(encode_length(ms(300)), [44, 1, 0, 0][..]);
        assert_eq!(
            [&[44, 1, 0, 0][..], &[44], &[255; 4]].map(decode_length),
            [ms(300), ms(0), LENGTH_MAX]
        );
    }

    #[test]
    fn a_promise_counts_for_one_node_and_one_version_and_ends_early() {
        let mut received = Received::default();
        received.add(NodeId(1), 7, ms(1_000), ms(600));
        assert!(received.holds(NodeId(1), 7, ms(1_539)));
        assert!(!received.holds(NodeId(1), 7, ms(1_540)));
        assert!(!received.holds(NodeId(2), 7, ms(1_000)));
        assert!(!received.holds(NodeId(1), 8, ms(1_000)));
        received.add(NodeId(2), 8, ms(1_000), ms(600));
        assert!(!received.holds(NodeId(1), 8, ms(1_000)));
    }

    #[test]
    fn a_new_process_waits_only_if_it_is_to_lead() {
        let next = Image::default().apply(&[
            MetadataRecord::Topic {
                id: [1; 16],
                name: "t".into(),
            },
            MetadataRecord::Partition {
                topic: [1; 16],
                partition: 0,
                state: PartitionImage::new(vec![NodeId(1), NodeId(2)]),
            },
        ]);
        let delay = |me, now| Given::default().delay(NodeId(me), &Image::default(), &next, ms(600), ms(now));
        assert_eq!([delay(1, 100), delay(2, 100), delay(1, 700)], [ms(500), ms(0), ms(0)]);
    }
}
