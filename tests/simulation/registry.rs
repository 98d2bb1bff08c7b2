//! The schema registry's keepers on all nodes, and clients that register and delete through any of them. Checks:
//!
//! 1. No id is told for two schemas, even after a permanent deletion.
//! 2. Once a registration has returned, no node says that its id is unknown, or gives another schema for it.
//! 3. In the end, a keeper that reads the compacted topic from its start has every schema that was not deleted.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::{Rc, Weak},
    time::Duration,
};

use bytes::Bytes;
use millrace_broker::{
    node::Node,
    registry_topic::client::{self, Position, ReadRecords, TopicError},
};
use millrace_cluster::{controller::registry_topic::TOPIC, metadata::ConfigResource};
use millrace_engine::{disk::sim::SimHost, host::Host};
use millrace_registry::{
    keeper::{Handle, Keeper},
    topic::Broker,
};
use millrace_schemas::{Call, Unrestricted};
use serde_json::{Value, json};

use crate::{
    cluster::Member,
    coordinator_faults::strike,
    histories,
    network::Simulated,
    node::setting,
    plan::Plan,
    stage::Stage,
    tally::{Tally, assert_happened},
    wire::Wire,
    workload::Workload,
};

const CLIENTS: usize = 3;
/// The time after which a client turns to another node, ms.
const PATIENCE_MS: u64 = 1_500;

/// A node as its registry reaches it.
#[derive(Clone)]
struct Shard {
    node: Weak<Node<Simulated>>,
    host: SimHost,
}

impl Shard {
    fn node(&self) -> Member {
        self.node.upgrade().expect("the keeper ends with its process")
    }
}

impl Broker for Shard {
    async fn read(&self, from: Position) -> Result<ReadRecords, TopicError> {
        client::read(&self.node(), from).await
    }

    async fn append(&self, after: Position, batch: Bytes) -> Result<Position, TopicError> {
        client::append(&self.node(), after, batch).await
    }

    async fn sleep(&self, time: Duration) {
        self.host.sleep(time).await;
    }

    fn uptime(&self) -> Duration {
        self.host.uptime()
    }

    fn now_ms(&self) -> i64 {
        self.host.now_ms()
    }
}

struct KeepersShared {
    wire: Rc<Wire>,
    /// By node, with the process that has it.
    keepers: RefCell<BTreeMap<usize, (Shard, Handle<Shard>)>>,
    /// The number of the schema that each id was told for.
    told: RefCell<BTreeMap<i64, u64>>,
    /// Ids whose permanent deletion was asked for.
    removed: RefCell<BTreeSet<i64>>,
    schemas: Cell<u64>,
    /// Longest pause of a client between two registrations, ms.
    pause_ms: u64,
}

impl KeepersShared {
    fn keeper_of(&self, node: usize) -> Option<Handle<Shard>> {
        let member = self.wire.cluster.serving(node)?;
        let shard = Shard {
            node: Rc::downgrade(&member),
            host: member.context.host.clone(),
        };
        let mut keepers = self.keepers.borrow_mut();
        if keepers
            .get(&node)
            .is_none_or(|(known, _)| !known.node.ptr_eq(&shard.node))
        {
            let (keeper, handle) = Keeper::new(shard.clone());
            shard.host.spawn(keeper.run());
            keepers.insert(node, (shard, handle));
        }
        Some(keepers[&node].1.clone())
    }

    /// The response of any node, or its status. `None` if the node does not respond, or cannot tell.
    async fn call(&self, method: &str, target: &str, body: &Value) -> Option<Result<Value, u16>> {
        let keeper = self.keeper_of(self.wire.any_node())?;
        let call = Call::parse(method, target, body.to_string().into()).expect("a route");
        let response = self.wire.timeout(PATIENCE_MS, keeper.call(call, Unrestricted)).await?;
        match response.status {
            200 => Some(Ok(serde_json::from_str(&response.body).expect("JSON"))),
            503 => None,
            status => Some(Err(status)),
        }
    }

    async fn check_id(&self, id: i64) -> Option<()> {
        let found = self
            .call("GET", &format!("/schemas/ids/{id}/schema"), &Value::Null)
            .await?;
        let expected = self.told.borrow()[&id];
        match found {
            Ok(schema) if schema["number"] == expected => self.wire.cluster.count("schemas looked up"),
            Err(404) if self.removed.borrow().contains(&id) => {}
            other => self
                .wire
                .cluster
                .violate(format!("the id {id} of schema {expected} leads to {other:?}")),
        }
        Some(())
    }

    async fn register(&self) -> Option<()> {
        let cluster = &self.wire.cluster;
        let number = self.schemas.replace(self.schemas.get() + 1);
        // The version numbers of a deleted subject are used again, so a late deletion could hit another schema.
        let is_kept = self.wire.one_in(2);
        let subject = if is_kept {
            format!("/subjects/kept-{}", number % 2)
        } else {
            format!("/subjects/gone-{number}")
        };
        let schema = json!({ "schema": json!({ "type": "string", "number": number }).to_string() });
        let id = match self.call("POST", &format!("{subject}/versions"), &schema).await? {
            Ok(added) => added["id"].as_i64().expect("an id"),
            Err(status) => panic!("schema {number} is refused with {status}"),
        };
        if let Some(other) = self.told.borrow_mut().insert(id, number) {
            cluster.violate(format!("the id {id} is told for the schemas {other} and {number}"));
        }
        cluster.count("schemas registered");
        self.check_id(id).await;
        if !is_kept {
            self.call("DELETE", &subject, &Value::Null)
                .await?
                .expect("the subject exists");
            self.removed.borrow_mut().insert(id);
            let removed = self
                .call("DELETE", &format!("{subject}?permanent=true"), &Value::Null)
                .await?;
            removed.expect("the subject is deleted softly");
            cluster.count("schemas removed");
        }
        Some(())
    }
}

pub(crate) struct Registries(Rc<KeepersShared>);

impl Registries {
    /// The first registration creates the topic. Its cleaner is then kept busy.
    pub(crate) fn start(stage: &mut Stage, pause_ms: u64) -> Result<Self, String> {
        let shared = Rc::new(KeepersShared {
            wire: Rc::clone(&stage.wire),
            keepers: RefCell::default(),
            told: RefCell::default(),
            removed: RefCell::default(),
            schemas: Cell::new(0),
            pause_ms,
        });
        for _ in 0..CLIENTS {
            let shared = Rc::clone(&shared);
            stage.wire.spawn(async move {
                while !shared.wire.is_closing.get() {
                    shared.register().await;
                    shared.wire.sleep(1 + shared.wire.below(shared.pause_ms)).await;
                }
            });
        }
        let mut registries = Self(shared);
        registries.check_progress(stage)?;
        // The registry's topic must ignore the last two.
        let settings = [
            ("segment.bytes", "16384"),
            ("max.compaction.lag.ms", "2000"),
            ("delete.retention.ms", "1"),
            ("unclean.leader.election.enable", "true"),
        ];
        let records = settings.map(|(name, value)| setting(ConfigResource::Topic(TOPIC.into()), name, value));
        stage.apply(0, records.into())?;
        Ok(registries)
    }
}

impl Workload for Registries {
    fn inject_fault(&mut self, stage: &mut Stage) {
        let cluster = Rc::clone(&stage.wire.cluster);
        if stage.wire.one_in(1_500)
            && cluster.nodes().all(|node| cluster.serving(node).is_some())
            && let Some(leader) = cluster
                .image()
                .topic(TOPIC)
                .and_then(|topic| cluster.leader_of(topic.key(0)))
        {
            stage.world.crash(leader);
        }
    }

    fn check_progress(&mut self, stage: &mut Stage) -> Result<(), String> {
        let wanted = self.0.told.borrow().len() + CLIENTS;
        stage.step_until("schemas are registered", |_| self.0.told.borrow().len() >= wanted)
    }

    fn check_end(&mut self, stage: &mut Stage) -> Result<(), String> {
        let shared = Rc::clone(&self.0);
        shared.keepers.take();
        stage.finish("all ids are looked up", async move {
            let kept = Vec::from_iter(
                shared
                    .told
                    .borrow()
                    .keys()
                    .copied()
                    .filter(|id| !shared.removed.borrow().contains(id)),
            );
            for id in kept {
                while shared.check_id(id).await.is_none() {
                    shared.wire.sleep(10).await;
                }
            }
            while shared.register().await.is_none() {
                shared.wire.sleep(10).await;
            }
            shared.keepers.take();
        })?;
        stage.step()
    }
}

fn run(seed: u64) -> Result<Tally, String> {
    let stage = &mut Stage::new(Plan::new(seed));
    stage.heal()?;
    let mut registries = Registries::start(stage, 60)?;
    strike(stage, 6_000, &mut registries)?;
    registries.check_progress(stage)?;
    stage.close()?;
    registries.check_end(stage)?;
    Ok(stage.wire.cluster.plan.tally.take())
}

#[test]
fn no_schema_is_lost_and_no_id_is_given_out_twice() {
    if let Some(tallies) = histories(4, run) {
        let in_ten_histories = [
            ("schemas registered", 300),
            ("schemas looked up", 300),
            ("schemas removed", 100),
        ];
        assert_happened(&tallies, &in_ten_histories);
    }
}
