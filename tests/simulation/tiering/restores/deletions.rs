//! A topic is deleted and restored while its producer, its consumer and the other clients run.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use bytes::Bytes;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::messages::DeleteTopicsRequest;
use uuid::Uuid;

use super::{Outcome, RETENTION, operator, scenarios::plan, site::Site};
use crate::{
    logs, node,
    plan::Plan,
    requests::{self, FETCH, PRODUCE},
    wire::{To, Wire},
};

const KEY: PartitionKey = PartitionKey {
    topic: Uuid::from_u128(42),
    partition: 0,
};

fn exists(wire: &Wire) -> bool {
    wire.cluster.image().topic_by_id(&KEY.topic).is_some()
}

/// Values by their offsets, which the restored topic continues.
type Values = Rc<RefCell<BTreeMap<Offset, Bytes>>>;

/// Waits for a topic of the name, as a client does.
async fn partition(wire: &Wire) -> PartitionKey {
    loop {
        if let Some(topic) = wire.cluster.image().topic("orders") {
            return topic.key(0);
        }
        wire.sleep(10).await;
    }
}

/// Keeps its position through the deletion.
async fn consume(wire: Rc<Wire>, consumed: Values) {
    loop {
        let key = partition(&wire).await;
        let next = consumed
            .borrow()
            .last_key_value()
            .map_or(Offset(0), |(last, _)| *last + 1);
        let request = requests::fetch(key, LeaderEpoch::NONE, next, 4_096);
        if let Some(data) = wire
            .request(To::Leader(key), FETCH, &request)
            .await
            .and_then(requests::fetched)
        {
            let records = logs::records(data.records.unwrap_or_default());
            consumed.borrow_mut().extend(
                records
                    .into_iter()
                    .map(|(offset, record)| (offset, record.value.unwrap_or_default())),
            );
        }
        wire.sleep(5).await;
    }
}

async fn produce(wire: Rc<Wire>, acknowledged: Values) {
    loop {
        let key = partition(&wire).await;
        let value = Bytes::from(wire.now().to_string());
        let record = NewRecord {
            key: None,
            value: Some(value.clone()),
            timestamp: wire.now(),
        };
        let request = requests::produce([(key, kafka_batch::build(&[record], (-1, -1, -1)))], 500);
        if let Some(response) = wire.request(To::Leader(key), PRODUCE, &request).await
            && let Ok(offset) = requests::produced(&response, key)
        {
            let earlier = acknowledged.borrow_mut().insert(offset, value);
            assert_eq!(earlier, None, "offset {offset} is acknowledged twice");
        }
        wire.sleep(2).await;
    }
}

fn delete_and_restore(seed: u64) -> Outcome {
    let setting = ["remote.storage.enable", "remote.storage.backup"][seed as usize % 2];
    let plan = Plan { seed, ..plan() }
        .set(RETENTION, 60_000)
        .set("remote.storage.upload.interval.ms", 60_000);
    let mut site = Site::new(plan.with(node::topic(KEY.topic, "orders", 1, &[(setting, "true")])))?;
    site.clients.start_all();
    let acknowledged = Values::default();
    let consumed = Values::default();
    let wire = Rc::clone(&site.clients.wire);
    wire.spawn(produce(Rc::clone(&wire), Rc::clone(&acknowledged)));
    wire.spawn(consume(Rc::clone(&wire), Rc::clone(&consumed)));
    site.until("records are acknowledged", |_| acknowledged.borrow().len() > 30)?;
    site.strike_for(if seed % 4 < 2 { 0 } else { 1_000 });
    site.finish("the topic is deleted", async |clients| {
        let wire = &clients.wire;
        let request = DeleteTopicsRequest {
            topic_names: vec!["orders".into()],
            timeout_ms: 200,
            ..Default::default()
        };
        while exists(wire) {
            wire.request(To::Node(wire.any_node()), 5, &request).await;
        }
    })?;
    site.finish("the topic is restored", async |clients| {
        operator::restore_topic(&clients.wire, ("orders", "orders"), None).await
    })??;
    let count = acknowledged.borrow().len();
    site.until("the producer continues", |_| acknowledged.borrow().len() > count + 30)?;
    let acknowledged = acknowledged.borrow().clone();
    site.until("the consumer has all acknowledged records", |_| {
        acknowledged
            .iter()
            .all(|(offset, value)| consumed.borrow().get(offset) == Some(value))
    })?;
    let consumed = consumed.borrow().clone();
    let log = site.finish("the topic is read", async |clients| {
        logs::read(&clients.wire, partition(&clients.wire).await).await
    })?;
    let found = BTreeMap::from_iter(
        log.records
            .into_iter()
            .map(|(offset, record)| (offset, record.value.unwrap_or_default())),
    );
    let lost = Vec::from_iter(
        consumed
            .into_iter()
            .filter(|(offset, value)| found.get(offset) != Some(value)),
    );
    lost.is_empty()
        .then_some(())
        .ok_or(format!("the restored topic lacks {lost:?}"))
}

#[test]
fn a_topic_that_is_deleted_under_load_comes_back_with_every_acknowledged_record() {
    crate::histories(4, delete_and_restore);
}
