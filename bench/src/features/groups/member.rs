//! A member of a consumer group that only sends heartbeats, so that one thread can act as hundreds.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_net::kafka::messages::{ConsumerGroupHeartbeatRequest, consumer_group_heartbeat::OwnedPartitions};

use super::coordinators::Coordinators;
use crate::{Outcome, features::unique_name};

/// The default of `max.poll.interval.ms`, which stock clients send as their rebalance timeout.
const REBALANCE_TIMEOUT_MS: i32 = 300_000;

pub(super) struct WireMember {
    pub group: ByteString,
    pub id: ByteString,
    /// 0 until it has joined.
    pub epoch: i32,
    pub owned: Vec<OwnedPartitions>,
    /// When the next heartbeat is due.
    pub due: Instant,
    /// The assignor that it asks for, if any.
    pub assignor: Option<ByteString>,
    topics: Arc<[ByteString]>,
    /// Whether the coordinator has been told of `owned`.
    is_reported: bool,
}

impl WireMember {
    pub(super) fn new(group: &ByteString, topics: &Arc<[ByteString]>) -> Self {
        Self {
            group: group.clone(),
            id: unique_name(),
            epoch: 0,
            owned: Vec::new(),
            due: Instant::now(),
            assignor: None,
            topics: Arc::clone(topics),
            is_reported: false,
        }
    }

    /// Sends a heartbeat; the first one joins. If the assignment changes, it returns the earlier one, and
    /// the heartbeat that reports the change is due at once.
    pub(super) fn heartbeat(&mut self, coordinators: &mut Coordinators) -> Outcome<Option<Vec<OwnedPartitions>>> {
        let mut request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            topic_partitions: (!self.is_reported).then(|| self.owned.clone()),
            ..Default::default()
        };
        if self.epoch == 0 {
            request.rebalance_timeout_ms = REBALANCE_TIMEOUT_MS;
            request.subscribed_topic_names = Some(self.topics.to_vec());
            request.server_assignor.clone_from(&self.assignor);
        }
        let response = coordinators.call(&self.group, 1, &request, |r| r.error_code)?;
        self.epoch = response.member_epoch;
        let assigned = response.assignment.map(|assignment| {
            let mut topics = Vec::new();
            for mut topic in assignment.topic_partitions {
                topic.partitions.sort_unstable();
                topics.push(OwnedPartitions {
                    topic_id: topic.topic_id,
                    partitions: topic.partitions,
                });
            }
            topics.sort_unstable_by_key(|topic| topic.topic_id);
            topics
        });
        let changed = assigned.filter(|assigned| *assigned != self.owned);
        self.is_reported = changed.is_none();
        self.due = Instant::now();
        if self.is_reported {
            self.due += Duration::from_millis(response.heartbeat_interval_ms.try_into()?);
        }
        Ok(changed.map(|assigned| std::mem::replace(&mut self.owned, assigned)))
    }
}
