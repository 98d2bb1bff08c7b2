//! Transactions as operators see them (KIP-664): what their coordinators know, what partitions know,
//! and two ways to abort one.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use millrace_client::requests::{ClientError, error::is_passing};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        DescribeProducersRequest, DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest,
        WriteTxnMarkersRequest,
        describe_producers::TopicRequest,
        describe_transactions, list_transactions,
        write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic},
    },
};

use super::rights::{Operation, check_right};
use super::{
    attempts::Attempts,
    cluster::{Cluster, PATIENCE, is_coordinator_elsewhere},
    offsets::ELECTION,
};

/// The topic whose leaders coordinate transactions.
const STATE_TOPIC: ByteString = ByteString::from_static("__transaction_state");
/// Partitions, topics or producers that one request names. DescribeProducers returns all their producers.
const NAMED_AT_ONCE: usize = 1000;

/// A topic's name and the index of one of its partitions.
pub type TopicPartition = (ByteString, i32);

/// A transaction that a partition has records of, and no marker.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Open {
    /// The partition.
    pub partition: TopicPartition,
    /// Offset of its first record.
    pub start_offset: i64,
    /// Id of its producer.
    pub producer_id: i64,
    /// The producer's epoch on this partition.
    pub producer_epoch: i32,
    /// Coordinator epoch of the producer's last marker there, or -1.
    pub coordinator_epoch: i32,
    /// Timestamp of the producer's last record there, ms since 1970, or -1.
    pub last_timestamp: i64,
}

/// The transactional ids that the user may describe, in their order. `request` has the filters.
///
/// # Errors
/// [`ClientError`], also if some of them have no coordinator.
pub fn list(
    cluster: &mut Cluster,
    request: &ListTransactionsRequest,
) -> Result<Vec<list_transactions::TransactionState>, ClientError> {
    let mut attempts = Attempts::new(PATIENCE);
    loop {
        match try_list(cluster, request) {
            Err(error) if error.passes() && attempts.wait_next_after(&error) => {}
            listed => return listed,
        }
    }
}

/// Each broker knows the transactions that it coordinates. One that moves meanwhile may be missed.
fn try_list(
    cluster: &mut Cluster,
    request: &ListTransactionsRequest,
) -> Result<Vec<list_transactions::TransactionState>, ClientError> {
    let before = coordinator_epochs(cluster)?;
    let mut listed = BTreeMap::new();
    for broker in cluster.brokers() {
        let response = cluster.call(broker, 1, request)?;
        if is_coordinator_elsewhere(response.error_code) {
            return Err(ClientError::NoTransactionCoordinator);
        }
        ClientError::check_about(&format!("broker {broker}"), response.error_code, None)?;
        let states = response.transaction_states.into_iter();
        listed.extend(states.map(|state| (state.transactional_id.clone(), state)));
    }
    if coordinator_epochs(cluster)? != before {
        return Err(ClientError::NoTransactionCoordinator);
    }
    Ok(listed.into_values().collect())
}

/// Leader epochs of the coordinators' partitions; none if there is no such topic for this user.
fn coordinator_epochs(cluster: &mut Cluster) -> Result<BTreeMap<i32, i32>, ClientError> {
    let topics = cluster.metadata(Some(&[STATE_TOPIC]))?.topics;
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    partitions
        .map(|partition| match partition.leader_id {
            ..0 => Err(ClientError::NoTransactionCoordinator),
            _ => Ok((partition.partition_index, partition.leader_epoch)),
        })
        .collect()
}

/// What the coordinator knows of a transactional id; `None` if it does not have it.
///
/// # Errors
/// [`ClientError`].
pub fn describe(
    cluster: &mut Cluster,
    id: &ByteString,
) -> Result<Option<describe_transactions::TransactionState>, ClientError> {
    let request = DescribeTransactionsRequest {
        transactional_ids: vec![id.clone()],
    };
    let response = cluster.ask_transaction_coordinator(id, 0, &request, |response| {
        response.transaction_states.first().map_or(0, |state| state.error_code)
    })?;
    let state = response.transaction_states.into_iter().next();
    let state = state.ok_or_else(|| ClientError::Response("it does not have the transactional id".to_owned()))?;
    if state.error_code == ResponseError::TransactionalIdNotFound.code() {
        return Ok(None);
    }
    check_right(&format!("transactional id {id}"), state.error_code, Operation::Describe)?;
    Ok(Some(state))
}

/// Gives a transactional id a new epoch, as a new producer would: its open transaction is aborted,
/// and its producer is fenced.
///
/// # Errors
/// [`ClientError`].
pub fn fence(cluster: &mut Cluster, id: &ByteString, timeout_ms: i32) -> Result<(), ClientError> {
    let request = InitProducerIdRequest {
        transactional_id: Some(id.clone()),
        transaction_timeout_ms: timeout_ms,
        ..Default::default()
    };
    let mut attempts = Attempts::new(PATIENCE);
    loop {
        let code = (cluster.ask_transaction_coordinator(id, 4, &request, |r| r.error_code)?).error_code;
        if code != ResponseError::ConcurrentTransactions.code() || !attempts.wait_next() {
            return check_right(&format!("transactional id {id}"), code, Operation::Write);
        }
    }
}

/// The open transactions of these partitions, by partition and start offset.
///
/// # Errors
/// [`ClientError::NoLeader`], and other [`ClientError`]s.
pub fn open(cluster: &mut Cluster, mut wanted: BTreeSet<TopicPartition>) -> Result<Vec<Open>, ClientError> {
    let (mut found, mut attempts) = (Vec::new(), Attempts::new(ELECTION));
    while !wanted.is_empty() {
        for (leader, partitions) in by_leader(cluster, &mut wanted)? {
            for some in partitions.chunks(NAMED_AT_ONCE) {
                match ask_leader(cluster, leader, some, &mut wanted) {
                    Err(error) if error.passes() => break,
                    open => found.extend(open?),
                }
            }
        }
        if let Some((topic, partition)) = wanted.first().cloned()
            && !attempts.wait_next()
        {
            return Err(ClientError::NoLeader { topic, partition });
        }
    }
    found.sort_by(|a, b| (&a.partition, a.start_offset).cmp(&(&b.partition, b.start_offset)));
    Ok(found)
}

/// Those of the `wanted` partitions that have a leader. Those of deleted topics are wanted no more.
fn by_leader(
    cluster: &mut Cluster,
    wanted: &mut BTreeSet<TopicPartition>,
) -> Result<BTreeMap<i32, Vec<TopicPartition>>, ClientError> {
    let mut names: Vec<ByteString> = wanted.iter().map(|(topic, _)| topic.clone()).collect();
    names.dedup();
    let mut led = BTreeMap::<i32, Vec<_>>::new();
    for names in names.chunks(NAMED_AT_ONCE) {
        for topic in cluster.metadata(Some(names))?.topics {
            let name = topic.name.unwrap_or_default();
            if topic.error_code == ResponseError::UnknownTopicOrPartition.code() {
                wanted.retain(|(topic, _)| *topic != name);
            }
            for partition in topic.partitions.iter().filter(|partition| partition.leader_id >= 0) {
                let known = wanted.get(&(name.clone(), partition.partition_index));
                led.entry(partition.leader_id).or_default().extend(known.cloned());
            }
        }
    }
    Ok(led)
}

/// Asks for the producers of some partitions. Partitions with a response are removed from `wanted`.
fn ask_leader(
    cluster: &mut Cluster,
    leader: i32,
    partitions: &[TopicPartition],
    wanted: &mut BTreeSet<TopicPartition>,
) -> Result<Vec<Open>, ClientError> {
    let topics = partitions.chunk_by(|a, b| a.0 == b.0).map(|of_topic| TopicRequest {
        name: of_topic[0].0.clone(),
        partition_indexes: of_topic.iter().map(|(_, index)| *index).collect(),
    });
    let request = DescribeProducersRequest {
        topics: topics.collect(),
    };
    let mut found = Vec::new();
    for topic in cluster.call(leader, 0, &request)?.topics {
        for answer in topic.partitions.iter().filter(|answer| !is_passing(answer.error_code)) {
            let partition = (topic.name.clone(), answer.partition_index);
            ClientError::check_about(&about(&partition), answer.error_code, answer.error_message.as_ref())?;
            wanted.remove(&partition);
            let producers = answer.active_producers.iter();
            found.extend(producers.filter(|p| p.current_txn_start_offset >= 0).map(|p| Open {
                partition: partition.clone(),
                start_offset: p.current_txn_start_offset,
                producer_id: p.producer_id,
                producer_epoch: p.producer_epoch,
                coordinator_epoch: p.coordinator_epoch,
                last_timestamp: p.last_timestamp,
            }));
        }
    }
    Ok(found)
}

fn about((topic, index): &TopicPartition) -> String {
    format!("partition {index} of topic {topic}")
}

/// For each of these transactions the transactional id whose coordinator is going to end it; `None`
/// if there is none that the user may describe.
///
/// # Errors
/// [`ClientError`].
pub fn owners(cluster: &mut Cluster, open: &[Open]) -> Result<Vec<Option<ByteString>>, ClientError> {
    let producer_ids: BTreeSet<i64> = open.iter().map(|open| open.producer_id).collect();
    let mut enlisted = BTreeMap::new();
    for some in Vec::from_iter(producer_ids).chunks(NAMED_AT_ONCE) {
        let request = ListTransactionsRequest {
            producer_id_filters: some.to_vec(),
            ..Default::default()
        };
        for listed in list(cluster, &request)? {
            let topics = describe(cluster, &listed.transactional_id)?.map(|state| state.topics);
            for topic in topics.unwrap_or_default() {
                let key = |index| (listed.producer_id, (topic.topic.clone(), index));
                enlisted.extend((topic.partitions.iter()).map(|index| (key(*index), listed.transactional_id.clone())));
            }
        }
    }
    let owner = |open: &Open| enlisted.get(&(open.producer_id, open.partition.clone())).cloned();
    Ok(open.iter().map(owner).collect())
}

/// The transactions of these partitions that no coordinator is going to end.
///
/// # Errors
/// As [`open`] and [`owners`].
pub fn hanging(cluster: &mut Cluster, partitions: BTreeSet<TopicPartition>) -> Result<Vec<Open>, ClientError> {
    let before = open(cluster, partitions)?;
    let suspects: BTreeSet<_> = (before.iter().zip(owners(cluster, &before)?))
        .filter(|(_, owner)| owner.is_none())
        .map(|(open, _)| (open.partition.clone(), open.start_offset))
        .collect();
    // A transaction that ended before its coordinator was asked is not open any more now.
    let mut after = open(
        cluster,
        suspects.iter().map(|(partition, _)| partition.clone()).collect(),
    )?;
    after.retain(|open| suspects.contains(&(open.partition.clone(), open.start_offset)));
    Ok(after)
}

/// Writes an abort marker to one partition, without the transaction's coordinator. It is sent once:
/// a second one could end the producer's next transaction.
///
/// # Errors
/// [`ClientError`].
pub fn abort_on_partition(cluster: &mut Cluster, open: &Open) -> Result<(), ClientError> {
    let (topic, index) = open.partition.clone();
    let leader = cluster.partition(&topic, index)?.leader_id;
    if leader < 0 {
        return Err(ClientError::NoLeader {
            topic,
            partition: index,
        });
    }
    let producer_epoch = i16::try_from(open.producer_epoch)
        .map_err(|_| ClientError::Response(format!("{} is no producer epoch", open.producer_epoch)))?;
    let marker = WritableTxnMarker {
        producer_id: open.producer_id,
        producer_epoch,
        transaction_result: false,
        topics: vec![WritableTxnMarkerTopic {
            name: topic,
            partition_indexes: vec![index],
        }],
        coordinator_epoch: open.coordinator_epoch.max(0),
        ..Default::default()
    };
    let response = cluster.call(leader, 1, &WriteTxnMarkersRequest { markers: vec![marker] })?;
    let topics = response.markers.iter().flat_map(|marker| &marker.topics);
    let result = topics.flat_map(|topic| &topic.partitions).next();
    let result = result.ok_or_else(|| ClientError::Response("it does not have the partition".to_owned()))?;
    check_right(&about(&open.partition), result.error_code, Operation::Alter)
}
