//! CreatePartitions, versions 0 to 3. Each topic has its own result. Internal topics keep the
//! number of partitions that they have: coordinators find their records by it.

use std::rc::Rc;

use millrace_cluster::{
    controller::{
        added_partitions,
        topics::{self, Defaults},
    },
    metadata::Image,
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        CreatePartitionsRequest, CreatePartitionsResponse,
        create_partitions::{CreatePartitionsAssignment, CreatePartitionsTopic, CreatePartitionsTopicResult},
    },
};

use crate::shard::view::check_unguarded;
use crate::{
    kafka::{
        common::repeats::{Named, Repeats},
        errors::Failure,
        service::{Peer, Service, endpoints::nodes_of},
    },
    node::{controller::propose_each, services::NodePlatform},
    shard::topics::{OFFSETS_TOPIC, is_internal},
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    peer: &Peer,
    mut request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let known = service.context.view();
    let new_partitions = |topic: &CreatePartitionsTopic| {
        let present = known.image.topic(&topic.name).map_or(0, |t| t.partitions.len());
        let wanted = if request.validate_only {
            0
        } else {
            topic.count.max(0) as usize
        };
        // As in CreateTopics, what a rule is sure to refuse counts as one change.
        if known.image.rules().forbid(&topic.name, wanted) {
            return 1;
        }
        wanted.saturating_sub(present)
    };
    let excess = (peer.quotas).take_excess(service, version >= 3, &mut request.topics, new_partitions);
    let mut repeats = Repeats::among(request.topics.iter().map(|t| t.name.clone()));
    let asked = request.topics.into_iter().map(|t| (repeats.next(&t.name), t));
    let asked: Vec<_> = asked.filter(|(times, _)| *times != Named::Again).collect();
    let names: Vec<_> = asked.iter().map(|(_, t)| t.name.clone()).collect();
    let grow = move |defaults: &Defaults, image: &Image, (times, topic): &(Named, CreatePartitionsTopic)| {
        if *times != Named::Once {
            return Err(Failure::new(ResponseError::InvalidRequest, "Duplicate topic name."));
        }
        let replicas = |list: &Vec<CreatePartitionsAssignment>| {
            let each = list.iter().map(|a| nodes_of(&known.image, &a.broker_ids));
            each.collect::<Vec<_>>()
        };
        let assignments = topic.assignments.as_ref().map(replicas);
        let mut records = topics::grow(image, defaults, &topic.name, topic.count, assignments.as_deref())?;
        if is_internal(&topic.name) {
            let reason =
                "The number of partitions of an internal topic cannot change: coordinators find records by it.";
            return Err(Failure::new(ResponseError::InvalidPartitions, reason));
        }
        if let Some(topic) = image.topic(&topic.name) {
            check_unguarded(image, topic)?;
            let coordinators = image.topic(OFFSETS_TOPIC).map_or(0, |offsets| offsets.partitions.len());
            records.extend(added_partitions::note(image, topic, coordinators));
        }
        Ok((records, ()))
    };
    let grown = propose_each(&service.node, asked, request.validate_only, grow).await;
    let results = names.into_iter().zip(grown).map(|(name, grown)| {
        let result = CreatePartitionsTopicResult {
            name,
            ..Default::default()
        };
        match grown {
            Ok(()) => result,
            Err(failure) => CreatePartitionsTopicResult {
                error_code: failure.code(),
                error_message: failure.text(),
                ..result
            },
        }
    });
    let throttled = excess.items.into_iter().map(|topic| CreatePartitionsTopicResult {
        name: topic.name,
        error_code: ResponseError::ThrottlingQuotaExceeded.code(),
        error_message: Some(excess.reason.clone()),
    });
    CreatePartitionsResponse {
        throttle_time_ms: excess.pause_ms,
        results: results.chain(throttled).collect(),
    }
}
