//! Kafka's requests that begin, list and cancel reassignments.

use std::collections::BTreeMap;

use bytestring::ByteString;
use millrace_client::requests::{ClientError, Connection};
use millrace_cluster::planner::Move;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest,
        alter_partition_reassignments::{ReassignablePartition, ReassignableTopic},
    },
};

use super::snapshot::{nodes, numbers};

/// The reassignments that run, by the names of their partitions.
pub(super) type Running = BTreeMap<String, Move>;

/// What requests say of partitions, by the names of their topics.
pub(super) fn by_topic<'a, T>(
    partitions: impl Iterator<Item = (&'a str, T)>,
) -> impl Iterator<Item = (ByteString, Vec<T>)> {
    let mut topics: BTreeMap<&str, Vec<T>> = BTreeMap::new();
    for (topic, partition) in partitions {
        topics.entry(topic).or_default().push(partition);
    }
    topics.into_iter().map(|(topic, all)| (ByteString::from(topic), all))
}

pub(super) fn running(client: &mut Connection) -> Result<Running, ClientError> {
    let request = ListPartitionReassignmentsRequest {
        topics: None,
        ..Default::default()
    };
    let answer = client.call(0, &request)?;
    ClientError::check(answer.error_code, answer.error_message.as_ref())?;
    let mut found = Running::new();
    for topic in answer.topics {
        for partition in topic.partitions {
            let without = |some: &[i32]| {
                nodes(&partition.replicas)
                    .into_iter()
                    .filter(|node| !some.contains(&node.0))
                    .collect()
            };
            let index = partition.partition_index.cast_unsigned();
            let one = Move::new(
                &topic.name,
                index,
                without(&partition.adding_replicas),
                without(&partition.removing_replicas),
            );
            found.insert(one.name(), one);
        }
    }
    Ok(found)
}

pub(super) fn begin(client: &mut Connection, moves: &[Move]) -> Result<(), ClientError> {
    alter(client, moves, |one| Some(numbers(&one.to)))
}

pub(super) fn cancel(client: &mut Connection, moves: &[Move]) -> Result<(), ClientError> {
    alter(client, moves, |_| None)
}

fn alter(client: &mut Connection, moves: &[Move], replicas: fn(&Move) -> Option<Vec<i32>>) -> Result<(), ClientError> {
    if moves.is_empty() {
        return Ok(());
    }
    let topics = by_topic(moves.iter().map(|one| {
        let partition = ReassignablePartition {
            partition_index: one.partition.cast_signed(),
            replicas: replicas(one),
        };
        (one.topic.as_str(), partition)
    }));
    let of_topic = |(name, partitions)| ReassignableTopic { name, partitions };
    let request = AlterPartitionReassignmentsRequest {
        topics: topics.map(of_topic).collect(),
        ..Default::default()
    };
    let answer = client.call(0, &request)?;
    ClientError::check(answer.error_code, answer.error_message.as_ref())?;
    for topic in &answer.responses {
        for partition in &topic.partitions {
            // The move has ended, someone else has cancelled it, or its topic was deleted.
            if let Some(ResponseError::NoReassignmentInProgress | ResponseError::UnknownTopicOrPartition) =
                ResponseError::from_code(partition.error_code)
            {
                continue;
            }
            let name = format!("{}-{}", topic.name, partition.partition_index);
            ClientError::check_about(&name, partition.error_code, partition.error_message.as_ref())?;
        }
    }
    Ok(())
}
