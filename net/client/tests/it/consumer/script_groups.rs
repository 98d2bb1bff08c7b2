//! The scripted cluster's side of consumer groups and share groups, for the one member that is
//! tested.

use std::collections::{BTreeMap, BTreeSet};

use millrace_wire::kafka::{
    errors::ResponseError,
    messages::{
        consumer_group_heartbeat as owning, share_acknowledge, share_fetch, share_group_heartbeat as sharing, *,
    },
};
use uuid::Uuid;

use super::script::Log;

/// The coordinator of both kinds of group.
#[derive(Default)]
pub(super) struct Beats {
    /// The member's epoch; 0 while it is no member.
    pub(super) epoch: i32,
    /// The epoch before, which a member may repeat after a lost response.
    previous_epoch: i32,
    joins: i32,
    pub(super) target: Vec<i32>,
    /// The target as of the last response that had it.
    told: Option<Vec<i32>>,
    /// What the member has last claimed.
    pub(super) owned: Vec<i32>,
    pub(super) interval_ms: Option<i32>,
    /// The epoch of each request.
    pub(super) epochs: Vec<i32>,
    pub(super) last_full: Option<ConsumerGroupHeartbeatRequest>,
}

impl Beats {
    pub(super) fn assign(&mut self, target: &[i32]) {
        self.target = target.to_vec();
        if self.epoch > 0 {
            (self.previous_epoch, self.epoch) = (self.epoch, self.epoch + 1);
        }
    }

    /// The error code, and the target if it is to be sent.
    fn beat(&mut self, epoch: i32, is_full: bool, refused: Option<i16>) -> (i16, Option<Vec<i32>>) {
        self.epochs.push(epoch);
        match (refused, epoch) {
            (Some(code), _) => return (code, None),
            (_, ..0) => self.epoch = 0,
            (_, 0) => {
                assert!(is_full, "a join has all fields");
                self.joins += 1;
                self.epoch = 100 * self.joins;
            }
            _ if self.epoch == 0 => return (ResponseError::UnknownMemberId.code(), None),
            _ => assert!([self.epoch, self.previous_epoch].contains(&epoch), "epoch {epoch}"),
        }
        let is_news = self.told.replace(self.target.clone()).as_ref() != Some(&self.target);
        (0, (is_full || is_news).then(|| self.target.clone()))
    }

    pub(super) fn of_consumer(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
        topic_id: Uuid,
        refused: Option<i16>,
    ) -> ConsumerGroupHeartbeatResponse {
        if let Some(topics) = &request.topic_partitions {
            self.owned = topics.iter().flat_map(|topic| topic.partitions.clone()).collect();
            self.last_full = Some(request.clone());
        }
        let (error_code, target) = self.beat(request.member_epoch, request.topic_partitions.is_some(), refused);
        ConsumerGroupHeartbeatResponse {
            error_code,
            member_epoch: self.epoch,
            heartbeat_interval_ms: self.interval_ms.unwrap_or(1000),
            assignment: target.map(|partitions| owning::Assignment {
                topic_partitions: vec![owning::AssignedPartitions { topic_id, partitions }],
            }),
            ..Default::default()
        }
    }

    pub(super) fn of_worker(
        &mut self,
        request: &ShareGroupHeartbeatRequest,
        topic_id: Uuid,
        refused: Option<i16>,
    ) -> ShareGroupHeartbeatResponse {
        let (error_code, target) = self.beat(request.member_epoch, request.subscribed_topic_names.is_some(), refused);
        ShareGroupHeartbeatResponse {
            error_code,
            member_epoch: self.epoch,
            heartbeat_interval_ms: 1000,
            assignment: target.map(|partitions| sharing::Assignment {
                topic_partitions: vec![sharing::TopicPartitions { topic_id, partitions }],
            }),
            ..Default::default()
        }
    }
}

/// The leaders of share partitions. They deliver each offset once, with the whole log around it.
#[derive(Default)]
pub(super) struct Queue {
    /// The next fetch gets no records, and this pause in ms.
    pub(super) deferral: Option<i32>,
    /// The next epoch and the partitions of each node's session.
    pub(super) sessions: BTreeMap<i32, (i32, BTreeSet<i32>)>,
    /// The next offset to deliver, by partition.
    next: BTreeMap<i32, i64>,
    /// The first and last offsets that the next response acquires instead.
    pub(super) forced: Vec<(i64, i64)>,
    /// The most records of each fetch that was answered.
    pub(super) asked: Vec<i32>,
    /// The verdicts of each request, in few words.
    pub(super) verdicts: Vec<String>,
}

impl Queue {
    fn advance(&mut self, node: i32, epoch: i32) {
        let (next, _) = self.sessions.get_mut(&node).expect("a session");
        assert!(epoch == *next || epoch == -1, "epoch {epoch} instead of {next}");
        *next += 1;
    }

    /// `None` while it waits for records.
    pub(super) fn fetch(
        &mut self,
        node: i32,
        request: &ShareFetchRequest,
        logs: &[Log],
        topic_id: Uuid,
        refused: Option<i16>,
        may_wait: bool,
    ) -> Option<ShareFetchResponse> {
        let mut response = ShareFetchResponse::default();
        if let Some(code) = refused {
            response.error_code = code;
            return Some(response);
        }
        if request.share_session_epoch == 0 {
            self.sessions.insert(node, Default::default());
        }
        let (_, indexes) = self.sessions.get_mut(&node).expect("a session");
        indexes.extend(
            request
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .map(|added| added.partition_index),
        );
        indexes.retain(|index| {
            !request
                .forgotten_topics_data
                .iter()
                .any(|topic| topic.partitions.contains(index))
        });
        if let Some(pause) = self.deferral.take() {
            self.advance(node, request.share_session_epoch);
            response.throttle_time_ms = pause;
            return Some(response);
        }
        let (mut partitions, mut room) = (Vec::new(), i64::from(request.max_records));
        for &partition_index in &*indexes {
            let (log, next) = (
                &logs[partition_index as usize],
                self.next.entry(partition_index).or_default(),
            );
            let mut data = share_fetch::PartitionData {
                partition_index,
                ..Default::default()
            };
            let mut runs = std::mem::take(&mut self.forced);
            if log.leader != node {
                data.error_code = ResponseError::NotLeaderOrFollower.code();
            } else if !runs.is_empty() {
                *next = log.end;
            } else if let count @ 1.. = room.min(log.end - *next) {
                runs.push((*next, *next + count - 1));
                (*next, room) = (*next + count, room - count);
            } else {
                continue;
            }
            data.records = log.batches.iter().flat_map(|(.., batch)| batch.to_vec()).collect();
            let acquired = |(first_offset, last_offset)| share_fetch::AcquiredRecords {
                first_offset,
                last_offset,
                delivery_count: 1,
            };
            data.acquired_records = runs.into_iter().map(acquired).collect();
            partitions.push(data);
        }
        if partitions.is_empty() && may_wait {
            return None;
        }
        self.advance(node, request.share_session_epoch);
        self.asked.push(request.max_records);
        response.acquisition_lock_timeout_ms = 30_000;
        response
            .responses
            .push(share_fetch::ShareFetchableTopicResponse { topic_id, partitions });
        Some(response)
    }

    /// A refusal is of the partitions, not of the whole request.
    pub(super) fn acknowledge(
        &mut self,
        node: i32,
        request: &ShareAcknowledgeRequest,
        logs: &[Log],
        refused: Option<i16>,
    ) -> ShareAcknowledgeResponse {
        self.advance(node, request.share_session_epoch);
        let (mut words, mut response) = (Vec::new(), ShareAcknowledgeResponse::default());
        for topic in &request.topics {
            let mut partitions = Vec::new();
            for partition in &topic.partitions {
                let partition_index = partition.partition_index;
                for batch in &partition.acknowledgement_batches {
                    let verdict = ["gap", "accept", "release", "reject", "renew"][batch.acknowledge_types[0] as usize];
                    assert_eq!(request.is_renew_ack, verdict == "renew");
                    words.push(format!(
                        "{verdict} {partition_index}:{}-{}",
                        batch.first_offset, batch.last_offset
                    ));
                }
                let has_moved = logs[partition_index as usize].leader != node;
                partitions.push(share_acknowledge::PartitionData {
                    partition_index,
                    error_code: refused
                        .or(has_moved.then_some(ResponseError::NotLeaderOrFollower.code()))
                        .unwrap_or(0),
                    ..Default::default()
                });
            }
            let topic_id = topic.topic_id;
            response
                .responses
                .push(share_acknowledge::ShareAcknowledgeTopicResponse { topic_id, partitions });
        }
        if request.share_session_epoch == -1 {
            self.sessions.remove(&node);
            words.push("close".to_owned());
        }
        self.verdicts.push(words.join(", "));
        response
    }
}
