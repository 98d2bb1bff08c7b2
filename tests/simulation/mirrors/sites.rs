//! Two clusters in lockstep, and the operator's commands for the mirror between them.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use millrace_broker::commands;
use millrace_cluster::metadata::MetadataRecord;
use millrace_engine::{PartitionKey, host::Host};
use millrace_net::kafka::messages::AdminCommandRequest;
use serde_json::{Value, json};

use crate::{
    cluster::{Cluster, NODES},
    plan::Plan,
    real_clients::sockets::{self, Surroundings},
    stage::Stage,
    wire::{To, Wire},
    world::{RECOVERY_MS, REPAIR_PAUSE_MS, World},
};

const MIRROR: &str = "move";
/// Time after which the operator repeats a command that has no response, ms.
const COMMAND_MS: u64 = 1_500;
/// Mean time for which a cluster has faults, or has none, ms. A command needs both clusters to be whole.
const WAVE_MS: u64 = 1_000;
/// Pause before a command is repeated, ms.
const RETRY_MS: u64 = 50;

/// A topic's name and a partition's index. The two clusters have different topic ids.
pub(super) type Named = (&'static str, u32);

pub(super) fn key_in(cluster: &Cluster, (topic, partition): Named) -> Option<PartitionKey> {
    Some(cluster.image().topic(topic)?.key(partition))
}

/// A command's result, or the reason of its lasting refusal.
pub(super) type Outcome = Result<Value, String>;

/// A command that is repeated until it has an outcome.
#[derive(Default)]
pub(super) struct Pending {
    pub(super) outcome: RefCell<Option<Outcome>>,
    /// The reason of the last passing refusal.
    pub(super) progress: RefCell<String>,
    /// No further attempt begins.
    pub(super) is_given_up: Cell<bool>,
}

impl Pending {
    /// Begins a command in the cluster of `wire`.
    pub(super) fn begin(wire: &Rc<Wire>, mut command: Value) -> Rc<Self> {
        command["name"] = MIRROR.into();
        let pending = Rc::new(Self::default());
        let told = Rc::clone(&pending);
        let operator = Rc::clone(wire);
        wire.spawn(async move {
            while !told.has_ended() && !told.is_given_up.get() {
                told.outcome.replace(told.ask(&operator, &command).await);
                operator.sleep(RETRY_MS).await;
            }
        });
        pending
    }

    pub(super) fn has_ended(&self) -> bool {
        self.outcome.borrow().is_some()
    }

    async fn ask(&self, wire: &Wire, command: &Value) -> Option<Outcome> {
        let request = AdminCommandRequest {
            name: "mirror".into(),
            arguments: command.to_string().into(),
        };
        let response = wire
            .request(To::Node(wire.any_node()).within(COMMAND_MS), 0, &request)
            .await?;
        let outcome = commands::outcome(response);
        tracing::info!(%command, ?outcome, "the operator has a response");
        let failure = match outcome {
            Ok(result) => return Some(Ok(serde_json::from_slice(&result).expect("a result"))),
            Err(failure) => failure,
        };
        self.progress.replace(failure.reason.clone());
        (!failure.is_passing).then_some(Err(failure.reason))
    }
}

pub(super) fn create(topics: &[&str]) -> Value {
    let spec = json!({"brokers": sockets::addresses(), "topics": topics});
    json!({"action": "create", "spec": spec, "is_dry_run": false})
}

pub(super) fn promote() -> Value {
    json!({"action": "promote", "quiet_ms": 300})
}

pub(super) fn failover() -> Value {
    json!({"action": "failover"})
}

pub(super) fn reverse() -> Value {
    json!({"action": "reverse", "brokers": sockets::addresses()})
}

pub(super) fn resume() -> Value {
    json!({"action": "resume"})
}

pub(super) fn resync(topic: &str) -> Value {
    json!({"action": "resync", "topic": topic})
}

/// A cluster without topics that can mirror `source`, with the sizes and faults of `plan`.
pub(super) fn standby(plan: Plan, source: &Plan) -> Plan {
    let is_of_acls = |(name, _): &(&str, String)| name.starts_with("authorizer.") || name.starts_with("allow.");
    let overrides = plan.overrides.iter().filter(|setting| !is_of_acls(setting));
    let overrides = overrides.chain(source.overrides.iter().filter(|setting| is_of_acls(setting)));
    let plan = Plan {
        cluster_id: "standby",
        founding: vec![MetadataRecord::ProducerIds { next: 1 << 40 }],
        overrides: overrides.cloned().collect(),
        plain_interval_ms: 0,
        has_acls: false,
        has_bit_rot: false,
        keeps_unflushed: false,
        tally: Rc::clone(&source.tally),
        ..plan
    };
    plan.set("default.replication.factor", NODES)
}

pub(super) struct Sites {
    pub(super) source: Stage,
    pub(super) copy: Stage,
    /// How the copy's brokers reach the source.
    pub(super) link: Rc<Surroundings>,
    way_back: Rc<Surroundings>,
    /// Each step injects the faults of `world.rs` into both clusters, and cuts the link now and then.
    has_faults: bool,
    /// The faults end by themselves then.
    faults_until: Option<i64>,
    /// The faults of the source, and those of the copy, pause.
    is_spared: [bool; 2],
    /// A fault has cut the link until then.
    cut_until: Option<i64>,
}

impl Sites {
    /// Two clusters that have started, without faults.
    pub(super) fn new(source: Plan, copy: Plan) -> Result<Self, String> {
        let (source, copy) = (Stage::new(source), Stage::new(copy));
        let connect = |from: &Cluster, to: &Rc<Cluster>| {
            let around = Surroundings::new(from.plan.seed ^ 0x51, to);
            around.has_faults.set(false);
            from.remote.replace(Rc::downgrade(&around));
            around
        };
        let mut sites = Self {
            link: connect(&copy.world.cluster, &source.world.cluster),
            way_back: connect(&source.world.cluster, &copy.world.cluster),
            source,
            copy,
            has_faults: false,
            faults_until: None,
            is_spared: [false; 2],
            cut_until: None,
        };
        sites.step_until("the brokers start", Self::is_restored)?;
        Ok(sites)
    }

    pub(super) fn count(&self, event: &'static str) {
        self.source.world.cluster.count(event);
    }

    pub(super) fn now(&self) -> i64 {
        self.source.world.now
    }

    pub(super) fn set_faults(&mut self, are_on: bool) {
        (self.has_faults, self.faults_until) = (are_on, None);
        self.link.has_faults.set(are_on);
        for stage in [&mut self.source, &mut self.copy] {
            stage.wire.cluster.call_faults.is_on.set(are_on);
            if !are_on {
                stage.world.heal();
            }
        }
    }

    /// Has faults for so long.
    pub(super) fn set_faults_for(&mut self, ms: i64) {
        self.set_faults(true);
        self.faults_until = Some(self.now() + ms);
    }

    /// Cuts or restores the link, until the next call.
    pub(super) fn set_cut(&mut self, is_cut: bool) {
        self.link.is_unreachable.set(is_cut);
        self.cut_until = None;
    }

    /// Cuts the link for so long, unless it is cut.
    pub(super) fn cut_for(&mut self, ms: i64) {
        if !self.link.is_unreachable.replace(true) {
            self.cut_until = Some(self.now() + ms);
            self.count("outages of the link");
        }
    }

    /// The clusters change their roles. A timed cut ends, since its end would otherwise restore the other link.
    pub(super) fn swap(&mut self) {
        if self.cut_until.is_some() {
            self.set_cut(false);
        }
        std::mem::swap(&mut self.source, &mut self.copy);
        std::mem::swap(&mut self.link, &mut self.way_back);
    }

    /// A millisecond.
    pub(super) fn step(&mut self) -> Result<(), String> {
        if self.faults_until.is_some_and(|until| until <= self.now()) {
            self.set_faults(false);
        }
        if self.cut_until.is_some_and(|until| until <= self.now()) {
            self.set_cut(false);
        }
        if self.has_faults && self.copy.wire.one_in(3_000) {
            self.cut_for(self.copy.wire.below(1_500) as i64);
        }
        let sides = [(&mut self.source, &self.link), (&mut self.copy, &self.way_back)];
        for ((stage, around), is_spared) in sides.into_iter().zip(&mut self.is_spared) {
            let site = stage.wire.cluster.plan.cluster_id;
            around.now.update(|now| now + Duration::from_millis(1));
            if self.has_faults && stage.wire.one_in(WAVE_MS) && !std::mem::replace(is_spared, !*is_spared) {
                stage.world.heal();
            }
            if self.has_faults && !*is_spared {
                stage.world.inject_fault();
                stage.repeat_messages();
            }
            stage.step().map_err(|found| format!("cluster {site}, {found}"))?;
        }
        Ok(())
    }

    pub(super) fn step_for(&mut self, ms: i64) -> Result<(), String> {
        (0..ms).try_for_each(|_| self.step())
    }

    pub(super) fn step_until(&mut self, what: &str, is_reached: impl Fn(&Self) -> bool) -> Result<(), String> {
        self.step_within(what, RECOVERY_MS, is_reached)
    }

    /// Waits for the repair of the damage that the brokers know of.
    pub(super) fn await_repairs(&mut self) -> Result<(), String> {
        self.step_within("all damage is repaired", RECOVERY_MS + REPAIR_PAUSE_MS, |sites| {
            sites.worlds().iter().all(|world| {
                let mut shards = world.cluster.nodes().flat_map(|node| world.cluster.shards(node));
                shards.all(|shard| shard.context.engine.damaged_partitions().is_empty())
            })
        })
    }

    fn step_within(&mut self, what: &str, ms: i64, is_reached: impl Fn(&Self) -> bool) -> Result<(), String> {
        let until = self.now() + ms;
        while !is_reached(self) {
            self.step()?;
            if self.now() > until {
                return Err(self.timed_out(what));
            }
        }
        Ok(())
    }

    pub(super) fn timed_out(&self, what: &str) -> String {
        let [source, copy] = self.worlds().map(World::state);
        format!("it does not come about that {what}\nsource: {source}\ncopy: {copy}")
    }

    pub(super) fn worlds(&self) -> [&World; 2] {
        [&self.source.world, &self.copy.world]
    }

    /// Whether all replicas of both clusters are in sync.
    pub(super) fn is_restored(&self) -> bool {
        self.worlds().map(World::is_restored) == [true; 2]
    }

    /// Runs a task on a clients' machine to its end.
    pub(super) fn finish<T: 'static>(
        &mut self,
        what: &str,
        wire: &Rc<Wire>,
        task: impl AsyncFnOnce(&Wire) -> T + 'static,
    ) -> Result<T, String> {
        let (wire, result) = (Rc::clone(wire), Rc::new(RefCell::new(None)));
        let (host, told) = (wire.host.clone(), Rc::clone(&result));
        host.spawn(async move { drop(told.replace(Some(task(&wire).await))) });
        self.step_until(what, |_| result.borrow().is_some())?;
        Ok(result.take().expect("it has ended"))
    }

    /// Begins a command in the cluster of the copy.
    pub(super) fn begin(&self, command: Value) -> Rc<Pending> {
        Pending::begin(&self.copy.wire, command)
    }

    /// Stops repeating a command, and waits for the end of its last attempt.
    pub(super) fn give_up(&mut self, pending: &Rc<Pending>) -> Result<(), String> {
        pending.is_given_up.set(true);
        self.step_until("the last attempt ends", |_| Rc::strong_count(pending) == 1)
    }

    /// Waits for a command's outcome.
    pub(super) fn outcome(&mut self, pending: &Pending) -> Result<Outcome, String> {
        let ended = self.step_until("a command ends", |_| pending.has_ended());
        ended.map_err(|found| format!("after \"{}\", {found}", pending.progress.borrow()))?;
        Ok(pending.outcome.borrow().clone().expect("it has ended"))
    }

    /// Waits for the result of a command that must succeed.
    pub(super) fn result(&mut self, pending: &Pending) -> Result<Value, String> {
        let result = self.outcome(pending)?;
        let result = result.map_err(|reason| format!("a command is refused: {reason}"))?;
        match result["problems"].as_array() {
            Some(problems) if !problems.is_empty() => Err(format!("a plan has problems: {problems:?}")),
            _ => Ok(result),
        }
    }

    pub(super) fn run(&mut self, command: Value) -> Result<Value, String> {
        self.result(&self.begin(command))
    }

    /// The problems in the mirror's status.
    pub(super) fn problems(&mut self) -> Result<Vec<String>, String> {
        let mut status = self.run(json!({"action": "status"}))?;
        Ok(serde_json::from_value(status[0]["problems"].take()).expect("a list of texts"))
    }

    /// Whether the status says that a partition needs a resync.
    pub(super) fn has_failed(&mut self, (topic, partition): Named) -> Result<bool, String> {
        let name = format!("{topic}-{partition}");
        let problems = self.problems()?;
        Ok(problems
            .iter()
            .any(|text| text.contains(&name) && text.contains("resync")))
    }
}
