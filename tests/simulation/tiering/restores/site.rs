//! A cluster with its clients, its faults and the audit of its points.

use std::{cell::RefCell, rc::Rc, time::Duration};

use millrace_cluster::metadata::MetadataRecord;
use millrace_engine::host::Host;

use super::{
    Outcome,
    audit::Audit,
    clients::Clients,
    ledger::{Contents, Ledger},
    places,
};
use crate::{cluster::Cluster, plan::Plan, stage::Stage, tiering::bucket::LATE_MS, world::RECOVERY_MS};

/// Mean time for which the nodes have faults, or have none, ms. A point needs all leaders and a quorum.
const WAVE_MS: u64 = 1_000;
/// Time between the loss of a cluster and the start of the next, ms. A take-over is allowed after it.
const OUTAGE_MS: i64 = 10_000;

pub(super) struct Site {
    pub(super) stage: Stage,
    pub(super) cluster: Rc<Cluster>,
    pub(super) clients: Rc<Clients>,
    /// The first is of this cluster, unless it is a rehearsal.
    pub(super) audits: Vec<Audit>,
    /// Another cluster on the same store, which runs in lockstep.
    pub(super) beside: Option<Box<Self>>,
    /// The faults end at this time.
    faults_until: Option<i64>,
    /// The faults of the nodes pause.
    is_spared: bool,
}

impl Site {
    /// A cluster that has started.
    pub(super) fn new(plan: Plan) -> Outcome<Self> {
        let mut site = Self::starting(plan, Rc::default());
        site.heal()?;
        Ok(site)
    }

    fn starting(plan: Plan, ledger: Rc<RefCell<Ledger>>) -> Self {
        let stage = Stage::new(plan);
        let cluster = Rc::clone(&stage.wire.cluster);
        Self {
            clients: Clients::new(&stage.wire, ledger),
            audits: vec![Audit::new(&cluster)],
            cluster,
            stage,
            beside: None,
            faults_until: None,
            is_spared: false,
        }
    }

    /// A cluster without topics on the same store, which starts so long after now.
    fn successor(&self, later_ms: i64) -> Self {
        let plan = Plan {
            seed: self.cluster.plan.seed ^ 0x7e57_0000,
            cluster_id: "restored",
            founding: vec![MetadataRecord::ProducerIds { next: 1_000 }],
            shared_bucket: Some(Rc::clone(&self.cluster.bucket)),
            ..self.cluster.plan.clone()
        };
        let new = Self::starting(plan, Rc::clone(&self.clients.ledger));
        new.skip(self.stage.wire.now() + later_ms - new.stage.wire.now());
        for key in places().filter_map(|place| self.clients.key(place)) {
            new.cluster.set_deletable(key, self.cluster.deletable(key));
        }
        new
    }

    /// Loses this cluster, and starts a new one. The store still carries out the requests that are on their way.
    pub(super) fn lose(mut self) -> Outcome<Self> {
        for ms in 0..=2 * LATE_MS as i64 {
            self.cluster.bucket.advance(self.stage.world.now + ms);
            self.audits.iter_mut().try_for_each(Audit::step)?;
        }
        let mut new = self.successor(OUTAGE_MS);
        new.audits.append(&mut self.audits);
        new.heal()?;
        Ok(new)
    }

    /// Starts a new cluster beside this one. Its points may lose the objects that this one deletes.
    pub(super) fn rehearsal(self) -> Outcome<Self> {
        let mut new = self.successor(0);
        (new.audits, new.beside) = (Vec::new(), Some(Box::new(self)));
        new.heal()?;
        Ok(new)
    }

    pub(super) fn now(&self) -> i64 {
        self.stage.world.now
    }

    pub(super) fn count(&self, event: &str) -> usize {
        self.cluster.plan.tally.borrow().get(event)
    }

    pub(super) fn add(&self, event: &'static str, count: usize) {
        self.cluster.plan.tally.borrow_mut().add(event, count);
    }

    /// Injects the faults of `world/` and of the store for so long.
    pub(super) fn strike_for(&mut self, ms: i64) {
        self.faults_until = Some(self.now() + ms);
        self.cluster.call_faults.is_on.set(true);
    }

    fn end_faults(&mut self) {
        self.faults_until = None;
        self.cluster.call_faults.is_on.set(false);
        self.stage.world.heal();
    }

    /// Ends the faults, and waits until all replicas are in sync.
    pub(super) fn heal(&mut self) -> Outcome {
        self.end_faults();
        self.until("all replicas are in sync", |site| site.stage.world.is_restored())
    }

    /// Kills all brokers, which empties their caches, and starts them again after so long.
    pub(super) fn restart(&mut self, after_ms: i64) -> Outcome {
        self.cluster.nodes().for_each(|node| self.stage.world.kill(node));
        self.skip(after_ms);
        self.heal()
    }

    /// Lets time pass on all machines while no broker runs.
    fn skip(&self, ms: i64) {
        let brokers = self.cluster.nodes().map(|node| self.stage.world.host(node));
        (brokers.chain([&self.stage.wire.host])).for_each(|host| host.advance(Duration::from_millis(ms as u64)));
    }

    /// A millisecond.
    pub(super) fn step(&mut self) -> Outcome {
        match self.faults_until {
            Some(until) if until <= self.now() => self.end_faults(),
            Some(_) => self.inject_fault(),
            None => {}
        }
        let (id, now) = (self.cluster.plan.cluster_id, self.now());
        self.stage.step().map_err(|found| format!("cluster {id}, {found}"))?;
        let audited = self.audits.iter_mut().try_for_each(Audit::step);
        audited.map_err(|found| format!("cluster {id}, at {now} ms: {found}"))?;
        self.beside.as_mut().map_or(Ok(()), |other| other.step())
    }

    fn inject_fault(&mut self) {
        self.stage.repeat_messages();
        let (wire, world) = (&self.stage.wire, &mut self.stage.world);
        self.is_spared ^= wire.one_in(WAVE_MS);
        if self.is_spared {
            world.inject_store_fault();
            let due = self.cluster.nodes().filter(|_| wire.one_in(100));
            due.for_each(|node| world.start(node));
        } else {
            world.inject_fault();
        }
    }

    pub(super) fn step_for(&mut self, ms: i64) -> Outcome {
        (0..ms).try_for_each(|_| self.step())
    }

    pub(super) fn until(&mut self, what: &str, is_reached: impl Fn(&Self) -> bool) -> Outcome {
        let until = self.now().max(self.faults_until.unwrap_or(0)) + RECOVERY_MS;
        while !is_reached(self) {
            self.step()?;
            if self.now() > until {
                let (id, state) = (self.cluster.plan.cluster_id, self.stage.world.state());
                return Err(format!("in cluster {id} it does not come about that {what}: {state}"));
            }
        }
        Ok(())
    }

    /// Starts a task on the clients' machine. The cell gets its result.
    pub(super) fn spawn<T: 'static>(&self, task: impl AsyncFnOnce(&Clients) -> T + 'static) -> Rc<RefCell<Option<T>>> {
        let (clients, result) = (Rc::clone(&self.clients), Rc::new(RefCell::new(None)));
        let told = Rc::clone(&result);
        (self.stage.wire.host).spawn(async move { drop(told.replace(Some(task(&clients).await))) });
        result
    }

    /// Runs a task on the clients' machine to its end.
    pub(super) fn finish<T: 'static>(
        &mut self,
        what: &str,
        task: impl AsyncFnOnce(&Clients) -> T + 'static,
    ) -> Outcome<T> {
        let result = self.spawn(task);
        self.until(what, |_| result.borrow().is_some())?;
        Ok(result.take().expect("it has ended"))
    }

    /// Has the clients begin nothing new, and waits until they have ended.
    pub(super) fn close(&mut self) -> Outcome {
        self.stage.wire.is_closing.set(true);
        self.until("the clients end", |site| !site.stage.wire.has_clients())
    }

    /// Reads everything, and checks it as a restore of the point of this version.
    pub(super) fn check(&mut self, version: u64) -> Outcome<(Contents, usize)> {
        let contents = self.finish("all records and offsets are read", async |clients| clients.read().await)?;
        let transactions = self.clients.ledger.borrow_mut().check(&contents, version)?;
        Ok((contents, transactions))
    }
}
