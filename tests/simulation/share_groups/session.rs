//! A share session with one broker, on a connection of its own.

use std::{collections::BTreeSet, rc::Rc};

use millrace_cluster::share::partition::{Holder, Verdict};
use millrace_engine::{Offset, PartitionKey};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{ShareAcknowledgeRequest, share_acknowledge as acknowledge, share_fetch::*},
};

use crate::{
    connection::{CLIENT_IP, Connection},
    requests,
    wire::Wire,
};

/// The version with renewals and exact record limits.
const VERSION: i16 = 2;

/// The broker releases its records when its connection is closed.
pub(crate) struct Session {
    pub(crate) connection: Rc<Connection>,
    /// The session's name in ledgers, and its member id.
    pub(crate) holder: Holder,
    group: &'static str,
    epoch: i32,
    partitions: BTreeSet<PartitionKey>,
}

/// The partitions of a response.
pub(crate) fn partitions(response: ShareFetchResponse) -> impl Iterator<Item = (PartitionKey, PartitionData)> {
    response.responses.into_iter().flat_map(|topic| {
        let key = move |index: i32| PartitionKey {
            topic: topic.topic_id,
            partition: index as u32,
        };
        topic
            .partitions
            .into_iter()
            .map(move |data| (key(data.partition_index), data))
    })
}

impl Session {
    /// `None` if the node accepts no clients. The first fetch opens the session.
    pub(crate) fn open(wire: &Wire, node: usize, group: &'static str, holder: Holder) -> Option<Self> {
        Some(Self {
            connection: Rc::new(Connection::open(&wire.cluster, node, CLIENT_IP)?),
            holder,
            group,
            epoch: 0,
            partitions: BTreeSet::new(),
        })
    }

    fn next_epoch(&mut self) -> i32 {
        self.epoch += 1;
        self.epoch - 1
    }

    /// Makes the next request the one that closes the session.
    pub(crate) fn close_next(&mut self) {
        self.epoch = -1;
    }

    /// Acquires records of these partitions; an odd `max_records` is an exact limit. `None` if the session
    /// is lost.
    pub(crate) async fn fetch(
        &mut self,
        keys: &BTreeSet<PartitionKey>,
        max_records: i32,
        max_wait_ms: i32,
    ) -> Option<ShareFetchResponse> {
        let added = |key: &PartitionKey| FetchTopic {
            topic_id: key.topic,
            partitions: vec![FetchPartition {
                partition_index: key.partition as i32,
                acknowledgement_batches: Vec::new(),
            }],
        };
        let forgotten = |key: &PartitionKey| ForgottenTopic {
            topic_id: key.topic,
            partitions: vec![key.partition as i32],
        };
        let before = std::mem::replace(&mut self.partitions, keys.clone());
        let request = ShareFetchRequest {
            group_id: Some(self.group.into()),
            member_id: Some(self.holder.0.to_string().into()),
            share_session_epoch: self.next_epoch(),
            max_wait_ms,
            max_bytes: 1 << 20,
            max_records,
            share_acquire_mode: (max_records % 2) as i8,
            topics: keys.difference(&before).map(added).collect(),
            forgotten_topics_data: before.difference(keys).map(forgotten).collect(),
            ..Default::default()
        };
        let response = self.connection.exchange(VERSION, &request).await;
        response.filter(|response| response.error_code == 0)
    }

    /// Acknowledges records in the order of their offsets. `None` if the session is lost.
    pub(crate) async fn acknowledge(
        &mut self,
        key: PartitionKey,
        verdicts: &[(Offset, Verdict)],
    ) -> Option<Result<(), ResponseError>> {
        let code = |verdict: Verdict| {
            (0..=4)
                .find(|code| Verdict::of_code(*code) == Some(verdict))
                .expect("it has one")
        };
        let batch = |run: &[(Offset, Verdict)]| acknowledge::AcknowledgementBatch {
            first_offset: run[0].0.0,
            last_offset: run[run.len() - 1].0.0,
            acknowledge_types: run.iter().map(|(_, verdict)| code(*verdict)).collect(),
        };
        let partitions = vec![acknowledge::AcknowledgePartition {
            partition_index: key.partition as i32,
            acknowledgement_batches: verdicts.chunk_by(|a, b| a.0 + 1 == b.0).map(batch).collect(),
        }];
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.group.into()),
            member_id: Some(self.holder.0.to_string().into()),
            share_session_epoch: self.next_epoch(),
            is_renew_ack: verdicts.iter().any(|(_, verdict)| *verdict == Verdict::Renew),
            topics: vec![acknowledge::AcknowledgeTopic {
                topic_id: key.topic,
                partitions,
            }],
        };
        let response = self.connection.exchange(VERSION, &request).await?;
        Some(requests::result(response.responses.first()?.partitions[0].error_code))
    }
}
