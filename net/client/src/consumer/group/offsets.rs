//! The call that reads a group's committed offsets for the application.

use std::collections::BTreeSet;

use bytestring::ByteString;
use millrace_wire::kafka::{errors::ResponseError, messages::OffsetFetchRequest};

use super::{
    committed::{VERSION, request},
    coordinator::Coordinator,
};
use crate::{
    calls::Operation,
    consumer::position::{Offsets, Position, TopicPartition},
    error::Error,
    network::{Expect, Lane, Network, RequestId, Response},
};

pub(crate) struct ReadOffsets {
    coordinator: Coordinator,
    /// `None` for all that have an offset.
    partitions: Option<BTreeSet<TopicPartition>>,
    /// Whether offsets that an open transaction may change are waited for.
    requires_stable: bool,
}

impl ReadOffsets {
    /// Reads all offsets of a group as they are now.
    pub(crate) fn all(group: &str) -> Self {
        Self {
            coordinator: Coordinator { group: group.into() },
            partitions: None,
            requires_stable: false,
        }
    }

    pub(crate) fn of(group: &str, partitions: BTreeSet<TopicPartition>, requires_stable: bool) -> Self {
        Self {
            partitions: Some(partitions),
            requires_stable,
            ..Self::all(group)
        }
    }
}

impl Operation for ReadOffsets {
    type Output = Offsets;

    fn name(&self) -> &'static str {
        "reading committed offsets"
    }

    fn send(&mut self, network: &mut Network) -> Result<Option<RequestId>, Error> {
        let Some(route) = self.coordinator.route(network, Lane::Coordinator)? else {
            return Ok(None);
        };
        let partitions = self.partitions.as_ref().map(BTreeSet::iter);
        let build = |version| request(&self.coordinator, partitions, self.requires_stable, version);
        Coordinator::send(network, route, (VERSION, Expect::Response), build).map(|sent| Some(sent.id))
    }

    fn take(&mut self, network: &mut Network, response: &Response) -> Result<Option<Offsets>, Error> {
        let fetched = response.decode::<OffsetFetchRequest>()?;
        network.throttle(response.route(), fetched.throttle_time_ms);
        if ![0, ResponseError::GroupIdNotFound.code()].contains(&fetched.error_code) {
            return Err(self.coordinator.refusal(network, fetched.error_code));
        }
        let mut offsets = Offsets::new();
        for topic in fetched.topics {
            // A copy, which does not keep the receive buffer alive.
            let name = ByteString::from(&*topic.name);
            for found in topic.partitions {
                match ResponseError::from_code(found.error_code) {
                    _ if found.error_code == 0 && found.committed_offset >= 0 => {
                        let mut position = Position::new(found.committed_offset);
                        position.leader_epoch = found.committed_leader_epoch;
                        offsets.insert(TopicPartition::new(name.clone(), found.partition_index), position);
                    }
                    _ if found.error_code == 0 => {}
                    Some(ResponseError::UnknownTopicOrPartition) => {}
                    _ => return Err(self.coordinator.refusal(network, found.error_code)),
                }
            }
        }
        Ok(Some(offsets))
    }
}
