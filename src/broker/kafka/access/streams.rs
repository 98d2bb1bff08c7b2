//! Access rules of streams groups (KIP-1071). The right to create internal topics is checked when they are missing.

use bytestring::ByteString;
use millrace_cluster::access::acl::{Operation, ResourceType};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
        StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
        streams_group_describe::DescribedGroup,
    },
};

use super::{
    Ask, GROUP_DENIED, Guard, Restricted, TOPIC_DENIED, message, message_for_member, take_denied, topics::narrow,
};
use crate::kafka::common::operations::OF_GROUPS;

/// The topics of a subtopology. Those of heartbeats and of descriptions have fields of the same names.
macro_rules! topics_of {
    ($subtopology:ident) => {
        ($subtopology.state_changelog_topics.iter())
            .chain(&$subtopology.repartition_source_topics)
            .map(|topic| &topic.name)
            .chain(&$subtopology.source_topics)
            .chain(&$subtopology.repartition_sink_topics)
    };
}

impl Restricted for StreamsGroupHeartbeatRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<Self::Response> {
        let subtopologies = self.topology.iter().flat_map(|topology| &topology.subtopologies);
        let mut topics = subtopologies.flat_map(|one| topics_of!(one));
        let error = if !ask.group(Operation::Read, &self.group_id) {
            GROUP_DENIED
        } else if !topics.all(|topic| ask.topic(Operation::Describe, topic)) {
            TOPIC_DENIED
        } else {
            return Guard::Open;
        };
        Guard::Closed(StreamsGroupHeartbeatResponse {
            error_code: error.code(),
            error_message: message_for_member(error),
            ..Default::default()
        })
    }
}

impl Restricted for StreamsGroupDescribeRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<Self::Response> {
        let refused = |id: ByteString, error: ResponseError| DescribedGroup {
            group_id: id,
            error_code: error.code(),
            error_message: message(error, Operation::Describe),
            ..Default::default()
        };
        let denied = take_denied(&mut self.group_ids, |group| ask.group(Operation::Describe, group));
        let ask = ask.clone();
        Guard::Partly(Box::new(move |response| {
            for group in &mut response.groups {
                let subtopologies = group.topology.iter().flat_map(|one| one.subtopologies.iter().flatten());
                if !(subtopologies.flat_map(|one| topics_of!(one))).all(|topic| ask.topic(Operation::Describe, topic)) {
                    *group = refused(group.group_id.clone(), TOPIC_DENIED);
                }
                let operations = &mut group.authorized_operations;
                narrow(&ask, operations, ResourceType::Group, &group.group_id, OF_GROUPS);
            }
            (response.groups).extend(denied.into_iter().map(|id| refused(id, GROUP_DENIED)));
        }))
    }
}

impl Restricted for StreamsGroupTopologyDescriptionUpdateRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<Self::Response> {
        Guard::whole(ask.group(Operation::Read, &self.group_id), || {
            StreamsGroupTopologyDescriptionUpdateResponse {
                error_code: GROUP_DENIED.code(),
                error_message: message(GROUP_DENIED, Operation::Read),
                ..Default::default()
            }
        })
    }
}
