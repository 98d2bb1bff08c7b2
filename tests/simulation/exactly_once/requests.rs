//! What the handlers of `src/kafka/` do with the clients' requests, without Kafka's encoding.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use millrace::{
    coordinator::{groups::TransactionalCommit, transactions::Writer},
    error::BrokerError,
    replication::partition_operations::{
        self, Append, Given, Isolation, Read, Wait,
        append::{Client, append_each},
    },
};
use millrace_cluster::{
    group::{classic::Group, offsets::Committed},
    transaction::Producer,
};
use millrace_engine::{AppendError, LeaderEpoch, Offset, PartitionKey, kafka_batch};

use super::ledger::Number;
use crate::{
    cluster::{Cluster, Member},
    groups::NO_MEMBER,
    logs::leader_epoch,
    node::{MIN_INSYNC, TOPIC, TOPIC_NAME},
};

struct Anonymous;

impl Client for Anonymous {
    fn user(&self) -> Option<&str> {
        None
    }

    fn hold_back(&self) -> impl Sized {}
}

/// A transactional id, which is also the name of its group.
#[derive(Clone)]
pub(super) struct Identity {
    pub(super) id: Rc<str>,
    pub(super) is_version_2: bool,
}

/// Returns the batch's base offset.
pub(super) async fn produce(
    cluster: Rc<Cluster>,
    member: Member,
    who: Identity,
    key: PartitionKey,
    batch: Bytes,
) -> Result<Offset, BrokerError> {
    let epoch = leader_epoch(&member, key);
    let append = Append {
        key,
        epoch,
        batches: kafka_batch::split(batch).expect("built here"),
        min_insync: MIN_INSYNC,
    };
    let one = |append| (member.transactions).append(&Anonymous, (&who.id, who.is_version_2), append);
    let wait = Wait::InSync(Duration::from_millis(400));
    let mut acked = append_each(&member.replication, vec![append], wait, || (), one).await;
    let acked = acked.pop().expect("one for each");
    // The coordinator admits an epoch only when the markers of earlier ones are committed, and only a
    // deposed leader can lack those.
    if let Err(BrokerError::Append(error @ AppendError::TransactionOpen { .. })) = &acked
        && (cluster.image().partition(&key.topic, key.partition)).is_some_and(|p| p.leader_epoch == epoch)
    {
        cluster.violate(format!("hanging transaction of {} on {key}: {error}", who.id));
    }
    Ok(acked?.base_offset)
}

/// Reads at `read_committed` from a leader or a follower.
pub(super) async fn fetch(member: Member, key: PartitionKey, offset: Offset, max_bytes: usize) -> Option<Given> {
    let read = Read {
        key,
        epoch: leader_epoch(&member, key),
        followers: true,
        rack: None,
        offset,
        max_bytes,
        last_fetched_epoch: LeaderEpoch::NONE,
    };
    let (replication, reads) = (&member.replication, [read]);
    let mut given =
        partition_operations::read_isolated(replication, &reads, Isolation::Committed, max_bytes, true).await;
    given.pop()?.ok()
}

pub(super) async fn commit_offset(
    member: Member,
    who: Identity,
    producer: Producer,
    number: Number,
) -> Result<(), BrokerError> {
    let committed = Committed {
        offset: Offset(number as i64),
        leader_epoch: LeaderEpoch::NONE,
        metadata: String::new(),
        commit_ms: member.context.wall_ms(),
        topic_id: Some(TOPIC),
    };
    let writer = Writer {
        transactional_id: &who.id,
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        enlists: who.is_version_2,
    };
    let commit = TransactionalCommit {
        user: &"User:ANONYMOUS".into(),
        group: &who.id,
        caller: NO_MEMBER,
        producer: (producer.id, producer.epoch),
        offsets: vec![(TOPIC_NAME.to_owned(), 0, committed)],
    };
    let admit = async |key| {
        let admission = member.transactions.admit(&writer, key).await?;
        Ok(move || admission.check())
    };
    let coordinator = member.coordinator();
    (coordinator
        .groups
        .commit_in_transaction(&member.replication, commit, admit))
    .await
}

/// Reads a group's offset with `require_stable`. `None` while that is refused.
pub(super) async fn fetch_offset(member: Member, group: Rc<str>) -> Option<Option<Number>> {
    let coordinator = member.coordinator();
    let is_stable = |group: &Group| !group.pending_offsets.contains(TOPIC_NAME, 0);
    let look = |found: Option<&Group>| {
        let committed = found.and_then(|found| found.offsets.get(TOPIC_NAME, 0));
        (found.is_none_or(is_stable)).then(|| committed.map(|committed| committed.offset.0 as Number))
    };
    let patience = Duration::from_millis(20);
    let read = (coordinator.groups).read_stable(&member.replication, &group, patience, is_stable, look);
    read.await.ok()?
}
