//! What the handlers of `src/kafka/` do with the requests for groups and transactions.

use std::time::Duration;

use bytestring::ByteString;
use millrace::{
    coordinator::{
        groups::{RequestedOffset, TransactionalCommit, partition_of},
        transactions::Writer,
    },
    error::BrokerError,
    hangups::Hangup,
    kafka::{
        common::transactions::added,
        errors::{Failure, of_transactional_offsets},
    },
    shard::topics::OFFSETS_TOPIC,
};
use millrace_cluster::{
    group::{
        GroupError,
        classic::Group,
        coordinator::{Caller, Join},
    },
    transaction::{Partitions, Producer, Request},
};
use millrace_engine::kafka_batch::Outcome;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{add_offsets_to_txn::*, add_partitions_to_txn::*, end_txn::*, heartbeat::*, init_producer_id::*},
    messages::{join_group::*, leave_group::*, offset_fetch::*, sync_group::*, txn_offset_commit::*},
};

use crate::cluster::Member;

const USER: &str = "User:ANONYMOUS";

fn code<T>(result: Result<T, impl Into<Failure>>) -> i16 {
    result.err().map_or(0, |error| error.into().code())
}

async fn coordinate(member: &Member, id: &str, request: Request) -> Result<Producer, ResponseError> {
    let handled = member.transactions.handle(id, &request).await;
    handled.map_err(|error| Failure::from(error).error)
}

pub(super) async fn init_producer_id(member: &Member, request: &InitProducerIdRequest) -> InitProducerIdResponse {
    let (id, epoch) = (request.producer_id, request.producer_epoch);
    let init = Request::Init {
        timeout_ms: request.transaction_timeout_ms,
        expected: (id >= 0).then_some(Producer { id, epoch }),
        user: USER.into(),
    };
    let producer = match &request.transactional_id {
        Some(id) => coordinate(member, id, init).await,
        None => (member.unused_producer_id().await)
            .map(|id| Producer { id, epoch: 0 })
            .ok_or(ResponseError::CoordinatorLoadInProgress),
    };
    InitProducerIdResponse {
        error_code: code(producer),
        producer_id: producer.map_or(-1, |p| p.id),
        producer_epoch: producer.map_or(-1, |p| p.epoch),
        ..Default::default()
    }
}

/// Adds partitions, each a topic and an index, to a transaction of version 1.
async fn enlist(
    member: &Member,
    (transactional_id, id, epoch): (&str, i64, i16),
    named: impl Iterator<Item = (&str, u32)>,
) -> Result<Producer, ResponseError> {
    let (view, mut partitions) = (member.context.view(), Partitions::default());
    for (name, index) in named {
        partitions.insert(name, view.image.topic(name).expect("a known topic").key(index));
    }
    let enlist = Request::Enlist {
        producer: Producer { id, epoch },
        partitions,
        bumps_epoch: false,
    };
    coordinate(member, transactional_id, enlist).await
}

pub(super) async fn add_partitions(member: &Member, request: &AddPartitionsToTxnRequest) -> AddPartitionsToTxnResponse {
    let who = (&*request.transactional_id, request.producer_id, request.producer_epoch);
    let named = (request.topics.iter()).flat_map(|t| t.partitions.iter().map(|index| (&*t.name, *index as u32)));
    let error = enlist(member, who, named).await.err();
    added(&request.topics, |_, _| error)
}

pub(super) async fn add_offsets(member: &Member, request: &AddOffsetsToTxnRequest) -> AddOffsetsToTxnResponse {
    let who = (&*request.transactional_id, request.producer_id, request.producer_epoch);
    let index = partition_of(&request.group_id, super::INTERNAL_PARTITIONS as usize);
    AddOffsetsToTxnResponse {
        error_code: code(enlist(member, who, [(OFFSETS_TOPIC, index)].into_iter()).await),
        ..Default::default()
    }
}

pub(super) async fn end_transaction(member: &Member, version: i16, request: &EndTxnRequest) -> EndTxnResponse {
    let (id, epoch) = (request.producer_id, request.producer_epoch);
    let end = Request::End {
        producer: Producer { id, epoch },
        outcome: [Outcome::Abort, Outcome::Commit][usize::from(request.committed)],
        bumps_epoch: version >= 5,
    };
    let next = coordinate(member, &request.transactional_id, end).await;
    EndTxnResponse {
        error_code: code(next),
        producer_id: next.map_or(-1, |p| p.id),
        producer_epoch: next.map_or(-1, |p| p.epoch),
        ..Default::default()
    }
}

fn caller(member_id: &str, generation: i32) -> Caller<'_> {
    Caller {
        member_id,
        instance_id: None,
        generation,
    }
}

pub(super) async fn commit_offsets(
    member: &Member,
    version: i16,
    request: &TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let (coordinator, view, mut offsets) = (member.coordinator(), member.context.view(), Vec::new());
    for topic in &request.topics {
        for p in &topic.partitions {
            let requested = RequestedOffset {
                topic: &topic.name,
                topic_id: None,
                partition: p.partition_index,
                offset: p.committed_offset,
                leader_epoch: p.committed_leader_epoch,
                metadata: None,
            };
            let accepted = (coordinator.groups).accept(&view.image, &requested, member.context.wall_ms());
            offsets.push(accepted.expect("a known partition"));
        }
    }
    let commit = TransactionalCommit {
        user: &USER.into(),
        group: &request.group_id,
        caller: caller(&request.member_id, request.generation_id_or_member_epoch),
        producer: (request.producer_id, request.producer_epoch),
        offsets,
    };
    let writer = Writer {
        transactional_id: &request.transactional_id,
        producer_id: request.producer_id,
        producer_epoch: request.producer_epoch,
        enlists: version >= 5,
    };
    let admit = async |key| {
        let admission = member.transactions.admit(&writer, key).await?;
        Ok(move || admission.check())
    };
    let committed = (coordinator.groups).commit_in_transaction(&member.replication, commit, admit);
    let error_code = code(committed.await.map_err(|error| match error {
        BrokerError::Group(GroupError::GroupNotFound) => ResponseError::IllegalGeneration.into(),
        error => of_transactional_offsets(error, version),
    }));
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|p| TxnOffsetCommitResponsePartition {
            partition_index: p.partition_index,
            error_code,
        });
        TxnOffsetCommitResponseTopic {
            name: topic.name.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    TxnOffsetCommitResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

pub(super) async fn fetch_offsets(member: &Member, request: &OffsetFetchRequest) -> OffsetFetchResponse {
    let partition = |group: Option<&Group>, topic: &str, index: i32| {
        let is_unstable = request.require_stable && group.is_some_and(|g| g.pending_offsets.contains(topic, index));
        let committed = group.and_then(|g| g.offsets.get(topic, index)).filter(|_| !is_unstable);
        OffsetFetchResponsePartition {
            partition_index: index,
            committed_offset: committed.map_or(-1, |c| c.offset.0),
            committed_leader_epoch: committed.map_or(-1, |c| c.leader_epoch.0),
            error_code: [0, ResponseError::UnstableOffsetCommit.code()][usize::from(is_unstable)],
            ..Default::default()
        }
    };
    let look = |group: Option<&Group>| {
        let topics = request.topics.iter().flatten().map(|topic| OffsetFetchResponseTopic {
            name: topic.name.clone(),
            partitions: (topic
                .partition_indexes
                .iter()
                .map(|index| partition(group, &topic.name, *index)))
            .collect(),
        });
        topics.collect::<Vec<_>>()
    };
    let (coordinator, id) = (member.coordinator(), &request.group_id);
    let read = (coordinator.groups).read_stable(&member.replication, id, Duration::ZERO, |_| true, look);
    let read = read.await;
    OffsetFetchResponse {
        topics: read.clone().unwrap_or_default(),
        error_code: code(read),
        ..Default::default()
    }
}

pub(super) async fn join(member: &Member, new_member_id: String, request: &JoinGroupRequest) -> JoinGroupResponse {
    let protocols = request
        .protocols
        .iter()
        .map(|p| (p.name.to_string(), p.metadata.clone()));
    let join = Join {
        group: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        instance_id: None,
        client_id: String::new(),
        client_host: String::new(),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        protocol_type: request.protocol_type.to_string(),
        protocols: protocols.collect::<Vec<_>>().into(),
        require_member_id: true,
        knows_skip_assignment: false,
        new_member_id,
    };
    let (coordinator, hangup) = (member.coordinator(), Hangup::default());
    match coordinator.groups.join(&member.replication, join, &hangup).await {
        Ok(joined) => {
            let members = joined
                .members
                .into_iter()
                .map(|(id, _, metadata)| JoinGroupResponseMember {
                    member_id: id.into(),
                    metadata,
                    ..Default::default()
                });
            JoinGroupResponse {
                generation_id: joined.generation,
                protocol_name: Some(joined.protocol.unwrap_or_default().into()),
                leader: joined.leader.into(),
                member_id: joined.member_id.into(),
                members: members.collect(),
                ..Default::default()
            }
        }
        Err((error, member_id)) => JoinGroupResponse {
            error_code: Failure::from(error).code(),
            protocol_name: Some(ByteString::new()),
            member_id: member_id.into(),
            ..Default::default()
        },
    }
}

pub(super) async fn sync(member: &Member, request: &SyncGroupRequest) -> SyncGroupResponse {
    let (coordinator, hangup) = (member.coordinator(), Hangup::default());
    let assignments = (request.assignments.iter()).map(|a| (a.member_id.to_string(), a.assignment.clone()));
    let synced = coordinator.groups.sync(
        &member.replication,
        &request.group_id,
        caller(&request.member_id, request.generation_id),
        (request.protocol_type.as_deref(), request.protocol_name.as_deref()),
        assignments.collect(),
        &hangup,
    );
    let assignment = synced.await.map(|synced| synced.assignment);
    SyncGroupResponse {
        assignment: assignment.clone().unwrap_or_default(),
        error_code: code(assignment),
        ..Default::default()
    }
}

pub(super) async fn heartbeat(member: &Member, request: &HeartbeatRequest) -> HeartbeatResponse {
    let (coordinator, group) = (member.coordinator(), &request.group_id);
    let beaten = coordinator.groups.with(&member.replication, group, |groups, now| {
        groups.heartbeat(group, caller(&request.member_id, request.generation_id), now)
    });
    HeartbeatResponse {
        error_code: code(beaten.await),
        ..Default::default()
    }
}

pub(super) async fn leave(member: &Member, request: &LeaveGroupRequest) -> LeaveGroupResponse {
    let members: Vec<_> = request.members.iter().map(|m| (&*m.member_id, None)).collect();
    let coordinator = member.coordinator();
    LeaveGroupResponse {
        error_code: code(
            coordinator
                .groups
                .leave(&member.replication, &request.group_id, &members)
                .await,
        ),
        ..Default::default()
    }
}
