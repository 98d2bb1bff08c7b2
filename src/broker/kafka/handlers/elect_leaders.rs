//! ElectLeaders, versions 0 to 2: preferred leaders (KIP-183), and unclean elections for partitions
//! that are offline (KIP-460), which may lose acknowledged records.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use bytestring::ByteString;
use millrace_cluster::{
    controller::{brokers, registry_topic},
    metadata::Image,
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        ElectLeadersRequest, ElectLeadersResponse,
        elect_leaders::{PartitionResult, ReplicaElectionResult},
    },
};

use crate::{
    kafka::{errors::Failure, service::Service},
    node::services::NodePlatform,
};

/// Fails if there is nothing to elect for a partition, or nobody.
fn check(image: &Image, topic: &str, partition: i32, unclean: bool) -> Result<(), Failure> {
    let found = image.topic(topic).zip(u32::try_from(partition).ok());
    let found = found.and_then(|(topic, index)| Some((&**topic, index, topic.partitions.get(index as usize)?)));
    let (topic, index, found) = found.ok_or_else(Failure::unknown_partition)?;
    if unclean {
        return match image.serving_leader((topic, index, found)) {
            None if registry_topic::is_managed(image, &topic.name) => Err(Failure::new(
                ResponseError::EligibleLeadersNotAvailable,
                "the schema registry would lose schemas, and give their ids out again: start a broker that has them, \
                 or see docs/guides/registry.md",
            )),
            None if found.replicas.iter().any(|n| image.is_active(*n)) => Ok(()),
            None => Err(Failure::new(
                ResponseError::EligibleLeadersNotAvailable,
                "no replica is on a running broker",
            )),
            Some(leader) => Err(Failure::new(
                ResponseError::ElectionNotNeeded,
                format!("broker {leader} leads"),
            )),
        };
    }
    let preferred = found.replicas.first().copied();
    if found.leader == preferred {
        return Err(Failure::new(
            ResponseError::ElectionNotNeeded,
            "the preferred leader is the leader already",
        ));
    }
    if let Some(preferred) = preferred.filter(|n| !found.isr.contains(n) || !image.is_active(*n)) {
        return Err(Failure::new(
            ResponseError::PreferredLeaderNotAvailable,
            format!("the preferred leader, broker {preferred}, is not in sync"),
        ));
    }
    Ok(())
}

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    let unclean = version >= 1 && request.election_type != 0;
    let view = service.context.view();
    let all = request.topic_partitions.is_none();
    let asked: Vec<(String, i32)> = match request.topic_partitions {
        Some(topics) => (topics.into_iter())
            .flat_map(|t| {
                let name = t.topic.to_string();
                t.partitions.into_iter().map(move |p| (name.clone(), p))
            })
            .collect(),
        None => (view.image.topics())
            .flat_map(|t| (0..t.partitions.len() as i32).map(|p| (t.name.clone(), p)))
            .collect(),
    };
    let elected = {
        let wanted = asked.clone();
        service
            .router
            .call(service, 0, move |service| async move {
                service
                    .node
                    .coordinator()
                    .controller
                    .change_for_client(&service.node, |image| {
                        let results: Vec<Result<(), Failure>> =
                            wanted.iter().map(|(t, p)| check(image, t, *p, unclean)).collect();
                        let named: BTreeSet<&(String, i32)> = wanted.iter().collect();
                        let known = named.into_iter().filter_map(|(topic, partition)| {
                            let topic = image.topic(topic)?;
                            let found = topic.partitions.get(usize::try_from(*partition).ok()?)?;
                            Some((&**topic, *partition as u32, found))
                        });
                        let records = match unclean {
                            true => brokers::elect_unclean(image, known),
                            false => brokers::elect_preferred(image, known),
                        };
                        (records, results)
                    })
                    .await
            })
            .await
            .map_err(Failure::controller_stopping)
            .and_then(|r| r.map_err(Failure::from))
    };
    let results = match elected {
        Ok(results) => results,
        Err(failure) => vec![Err(failure); asked.len()],
    };
    let mut topics: BTreeMap<String, Vec<PartitionResult>> = BTreeMap::new();
    for ((topic, partition), result) in asked.into_iter().zip(results) {
        let mut answer = PartitionResult {
            partition_id: partition,
            ..Default::default()
        };
        if let Err(failure) = result {
            // A request for all partitions lists only those that had an election.
            if all && failure.error == ResponseError::ElectionNotNeeded {
                continue;
            }
            answer.error_code = failure.code();
            answer.error_message = failure.text();
        }
        topics.entry(topic).or_default().push(answer);
    }
    let results = topics.into_iter().map(|(topic, partitions)| ReplicaElectionResult {
        topic: ByteString::from(topic),
        partition_result: partitions,
    });
    ElectLeadersResponse {
        replica_election_results: results.collect(),
        ..Default::default()
    }
}
