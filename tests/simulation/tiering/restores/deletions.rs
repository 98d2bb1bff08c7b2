//! A topic is deleted and restored while its producer and the other clients run.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use bytes::Bytes;
use millrace_engine::{
    Offset, PartitionKey,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::messages::DeleteTopicsRequest;
use uuid::Uuid;

use super::{Outcome, RETENTION, operator, scenarios::plan, site::Site};
use crate::{
    logs, node,
    plan::Plan,
    requests::{self, PRODUCE},
    wire::{To, Wire},
};

const KEY: PartitionKey = PartitionKey {
    topic: Uuid::from_u128(42),
    partition: 0,
};

fn exists(wire: &Wire) -> bool {
    wire.cluster.image().topic_by_id(&KEY.topic).is_some()
}

async fn produce(wire: Rc<Wire>, acknowledged: Rc<RefCell<BTreeMap<Offset, Bytes>>>) {
    while exists(&wire) {
        let value = Bytes::from(wire.now().to_string());
        let record = NewRecord {
            key: None,
            value: Some(value.clone()),
            timestamp: wire.now(),
        };
        let request = requests::produce([(KEY, kafka_batch::build(&[record], (-1, -1, -1)))], 500);
        if let Some(response) = wire.request(To::Leader(KEY), PRODUCE, &request).await
            && let Ok(offset) = requests::produced(&response, KEY)
        {
            acknowledged.borrow_mut().insert(offset, value);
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
    let acknowledged = Rc::<RefCell<BTreeMap<_, _>>>::default();
    let wire = Rc::clone(&site.clients.wire);
    wire.spawn(produce(Rc::clone(&wire), Rc::clone(&acknowledged)));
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
    let log = site.finish("the topic is restored", async |clients| {
        let wire = &clients.wire;
        operator::restore_topic(wire, ("orders", "orders"), None).await?;
        let key = wire.cluster.image().topic("orders").ok_or("it is missing")?.key(0);
        Ok::<_, String>(logs::read(wire, key).await)
    })??;
    let found = BTreeMap::from_iter(
        log.records
            .into_iter()
            .map(|(offset, record)| (offset, record.value.unwrap_or_default())),
    );
    let lost = Vec::from_iter(
        acknowledged
            .take()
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
