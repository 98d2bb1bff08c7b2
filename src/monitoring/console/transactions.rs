//! `/console/transactions`: the transactional ids of the whole cluster, open transactions first.

use std::{borrow::Cow, cmp::Reverse, rc::Rc};

use millrace_broker::{kafka::service::Service, shard::topics::TRANSACTIONS_TOPIC};
use millrace_cluster::{
    access::acl::{Operation, ResourceType},
    transaction::{Transaction, TransactionState},
};
use millrace_engine::{LeaderEpoch, sync::concurrently};
use serde::{Deserialize, Serialize};

use super::{
    context::Console,
    coordinators::{Coordinated, Question, Served},
    copier::Answer,
    group_copies::TopicPartitions,
    http::{
        list::{Key, List, Page},
        query::Query,
        reply::{Reply, json},
    },
    nodes::Unanswered,
    viewer::Viewer,
};

const COLUMNS: &[&str] = &[
    "started",
    "age",
    "id",
    "state",
    "producer_id",
    "partitions",
    "coordinator",
];

/// A transactional id as its coordinator has it. No ACL has been applied.
#[derive(Serialize, Deserialize)]
pub(super) struct TransactionCopy {
    id: String,
    state: Cow<'static, str>,
    producer_id: i64,
    producer_epoch: i16,
    /// `None` unless a transaction is open, or decided and still without some markers.
    age_ms: Option<i64>,
    timeout_ms: i32,
    updated_ms: i64,
    topics: Vec<TopicPartitions>,
}

#[derive(Serialize)]
struct Transactions<'a> {
    at_ms: i64,
    unanswered: &'a [Unanswered],
    warnings: Vec<String>,
    /// The open transactions among all ids that the viewer may see.
    open: usize,
    #[serde(flatten)]
    page: Page<Row<'a>>,
}

#[derive(Serialize)]
struct Row<'a> {
    id: &'a str,
    state: &'a str,
    is_open: bool,
    producer_id: i64,
    producer_epoch: i16,
    coordinator: i32,
    age_ms: Option<i64>,
    timeout_ms: i32,
    updated_ms: i64,
    partitions: usize,
    topics: Vec<&'a TopicPartitions>,
}

pub(super) async fn list(console: &Rc<Console>, viewer: &Viewer, mut query: Query) -> Reply {
    let list = List::read(&mut query, COLUMNS)?;
    let state = query.one_of("state", &TransactionState::ALL.map(TransactionState::name))?;
    query.finish()?;
    viewer.require_login()?;
    let ask = async || Coordinated::ask(console, &viewer.view, TRANSACTIONS_TOPIC, Question::Transactions).await;
    let all = console.transactions.get((), ask).await;
    let may_describe = |resource, name: &str| viewer.may(Operation::Describe, resource, name);
    let mut rows = Vec::new();
    for (coordinator, copy) in all.entries() {
        if !may_describe(ResourceType::TransactionalId, &copy.id) {
            continue;
        }
        let mut topics: Vec<&TopicPartitions> = copy.topics.iter().collect();
        topics.retain(|written| may_describe(ResourceType::Topic, &written.topic));
        topics.sort_unstable_by_key(|written| &written.topic);
        rows.push(Row {
            id: &copy.id,
            state: &copy.state,
            is_open: copy.age_ms.is_some(),
            producer_id: copy.producer_id,
            producer_epoch: copy.producer_epoch,
            coordinator: coordinator.0,
            age_ms: copy.age_ms,
            timeout_ms: copy.timeout_ms,
            updated_ms: copy.updated_ms,
            partitions: topics.iter().map(|written| written.partitions.len()).sum(),
            topics,
        });
    }
    rows.sort_unstable_by_key(|row| (Reverse(row.age_ms), row.id));
    let keep = |row: &Row| state.is_none_or(|wanted| wanted == row.state) && list.matches(row.id);
    json(&Transactions {
        at_ms: all.at_ms(),
        unanswered: all.unanswered(),
        warnings: all.warnings(&viewer.view.image, "transactions"),
        open: rows.iter().filter(|row| row.is_open).count(),
        page: list.page(rows, keep, key),
    })
}

fn key<'a>(row: &'a Row<'_>, column: &'static str) -> Key<'a> {
    match column {
        "id" => Key::Text(row.id),
        "state" => Key::Text(row.state),
        "producer_id" => row.producer_id.into(),
        "partitions" => row.partitions.into(),
        "coordinator" => row.coordinator.into(),
        "age" => row.age_ms.into(),
        _ => row.age_ms.map(i64::saturating_neg).into(),
    }
}

/// Responds with the ids that this node coordinates. The partitions of a shard that does not
/// respond are missing.
pub(super) async fn respond(console: &Rc<Console>) -> Reply {
    console.transaction_copier.share(async || copy_all(console).await).await
}

async fn copy_all(console: &Console) -> Answer {
    let of_shard = |service: Rc<Service>| async move {
        let now = service.context.monotonic_ms();
        let transactions = &service.node.transactions;
        transactions.list_by_partition(|id, state| copy(id, state, now)).await
    };
    let served = |(partition, epoch, entries): (u32, LeaderEpoch, _)| Served {
        partition,
        leader_epoch: epoch.0,
        entries,
    };
    let shards = console.monitor.services.shards();
    let copies = (0..shards).map(|shard| console.transaction_copier.on_shard(console, shard, of_shard));
    let partitions = concurrently(shards, copies).await.into_iter().flatten().flatten();
    let partitions: Vec<Served<TransactionCopy>> = partitions.map(served).collect();
    let copies = partitions.iter().flat_map(|served| &served.entries);
    let bytes: usize = copies.map(TransactionCopy::bytes).sum();
    let mut memory = console.reserve(bytes as u64).await?;
    let answer = json(&partitions)?;
    memory.resize(answer.len() as u64);
    Ok((answer, memory))
}

fn copy(id: &str, transaction: &Transaction, now: i64) -> TransactionCopy {
    let is_open = matches!(
        transaction.state,
        TransactionState::Ongoing | TransactionState::Prepare(_)
    );
    let topics = transaction
        .partitions
        .topics()
        .map(|(_, name, indexes)| TopicPartitions {
            topic: name.to_owned(),
            partitions: indexes.iter().copied().collect(),
        });
    TransactionCopy {
        id: id.to_owned(),
        state: transaction.state.name().into(),
        producer_id: transaction.producer.id,
        producer_epoch: transaction.producer.epoch,
        age_ms: is_open.then(|| now.saturating_sub(transaction.started_ms).max(0)),
        timeout_ms: transaction.timeout_ms,
        updated_ms: transaction.updated_ms,
        topics: topics.collect(),
    }
}

impl TransactionCopy {
    /// Its approximate memory, in bytes.
    fn bytes(&self) -> usize {
        let of_topic = |t: &TopicPartitions| size_of_val(t) + t.topic.len() + size_of_val(t.partitions.as_slice());
        size_of::<Self>() + self.id.len() + self.topics.iter().map(of_topic).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_of_feature_level_8_is_read() {
        let golden = r#"{"id":"t","state":"Ongoing","producer_id":9,"producer_epoch":2,"age_ms":5,
            "timeout_ms":60000,"updated_ms":1000,"topics":[{"topic":"orders","partitions":[0,2]}]}"#;
        let read: TransactionCopy = serde_json::from_str(golden).expect("valid");
        let written = serde_json::to_string(&read).expect("text and numbers");
        assert_eq!(written, golden.split_whitespace().collect::<String>());
    }
}
