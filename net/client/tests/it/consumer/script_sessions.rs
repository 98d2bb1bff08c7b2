//! Fetch and its sessions (KIP-227) in the scripted cluster.

use std::collections::BTreeMap;

use millrace_wire::kafka::{
    errors::ResponseError,
    messages::{
        FetchRequest, FetchResponse,
        fetch::{FetchPartition, FetchableTopicResponse, PartitionData},
    },
};
use uuid::Uuid;

#[derive(Clone, Default)]
pub(super) struct Session {
    epoch: i32,
    /// What is asked of each partition, and the high watermark that was last reported.
    partitions: BTreeMap<(Uuid, i32), (FetchPartition, Option<i64>)>,
}

#[derive(Default)]
pub(super) struct Sessions {
    /// By node and id.
    pub(super) open: BTreeMap<(i32, i32), Session>,
    /// Whether brokers grant no new session.
    pub(super) is_full: bool,
    /// The requests that got a response, each with its node.
    pub(super) served: Vec<(i32, FetchRequest)>,
}

impl Sessions {
    /// The response; `None` while the request is held, which changes no session.
    pub(super) fn fetch(
        &mut self,
        node: i32,
        request: &FetchRequest,
        refusal: Result<(), ResponseError>,
        may_wait: bool,
        read: impl Fn(Uuid, &FetchPartition) -> Result<PartitionData, ResponseError>,
    ) -> Option<FetchResponse> {
        let mut response = FetchResponse::default();
        match self.updated(node, request, refusal) {
            Err(error) => response.error_code = error.code(),
            Ok(mut session) => {
                let mut is_urgent = false;
                for ((topic_id, partition_index), (asked, reported)) in &mut session.partitions {
                    let mut data = read(*topic_id, asked).unwrap_or_else(|error| PartitionData {
                        error_code: error.code(),
                        high_watermark: -1,
                        ..Default::default()
                    });
                    data.partition_index = *partition_index;
                    let has_news = data.records.as_ref().is_some_and(|records| !records.is_empty())
                        || data.error_code != 0
                        || data.diverging_epoch.end_offset >= 0
                        || data.preferred_read_replica >= 0;
                    is_urgent |= has_news;
                    if reported.replace(data.high_watermark) != Some(data.high_watermark) || has_news {
                        response.responses.push(FetchableTopicResponse {
                            topic_id: *topic_id,
                            partitions: vec![data],
                            ..Default::default()
                        });
                    }
                }
                if may_wait && !is_urgent {
                    return None;
                }
                self.open.remove(&(node, request.session_id));
                response.session_id = match request.session_epoch {
                    1.. => request.session_id,
                    0 if !self.is_full => 1 + self.served.len() as i32,
                    _ => 0,
                };
                if response.session_id != 0 {
                    self.open.insert((node, response.session_id), session);
                }
            }
        }
        self.served.push((node, request.clone()));
        Some(response)
    }

    /// The request's session with the request's changes.
    fn updated(
        &self,
        node: i32,
        request: &FetchRequest,
        refusal: Result<(), ResponseError>,
    ) -> Result<Session, ResponseError> {
        if refusal == Err(ResponseError::InvalidFetchSessionEpoch) {
            refusal?;
        }
        let mut session = Session::default();
        if request.session_epoch > 0 {
            let found = self.open.get(&(node, request.session_id));
            session = found.ok_or(ResponseError::FetchSessionIdNotFound)?.clone();
            assert_eq!(
                session.epoch, request.session_epoch,
                "a lost response needs a full request"
            );
        }
        session.epoch += 1;
        for topic in &request.topics {
            for asked in &topic.partitions {
                let entry = session.partitions.entry((topic.topic_id, asked.partition));
                entry.or_default().0 = asked.clone();
            }
        }
        for topic in &request.forgotten_topics_data {
            for partition in &topic.partitions {
                let forgotten = session.partitions.remove(&(topic.topic_id, *partition));
                assert!(forgotten.is_some(), "the session does not have partition {partition}");
            }
        }
        Ok(session)
    }
}
