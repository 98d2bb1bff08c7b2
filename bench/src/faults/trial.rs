//! One case on one broker: start, warm-up, fault, recovery.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde::Serialize;

use super::{
    FaultOptions, bulk,
    cases::{Case, Fault},
    cluster::{Broker, Cluster},
    network::Network,
    producer::Producer,
    roles::{self, Roles},
    statistics::{self, Summary},
};
use crate::{
    Outcome,
    machine::host::{self, Interrupt},
};

/// Longest wait for each step of a cluster's start.
const START: Duration = Duration::from_secs(120);
/// The load continues this long after the fault, to show what the victim's return costs.
const RECOVERY: Duration = Duration::from_secs(2);
/// Longest wait for pending records after the load.
const DRAIN: Duration = Duration::from_secs(10);
/// How long a stalling disk is frozen in each second.
const STALL: Duration = Duration::from_millis(200);

/// The node that suffered the fault.
#[derive(Clone, Copy, Serialize)]
pub(super) struct Victim {
    node: u8,
    pub led_quorum: bool,
}

/// The result of a trial.
#[derive(Serialize)]
pub(super) struct Measured {
    pub victim: Option<Victim>,
    /// What the bulk producer has got acknowledged, if the case has one.
    pub bulk_mb_per_s: Option<f64>,
    #[serde(flatten)]
    pub summary: Summary,
    /// See [`statistics::curve`].
    pub curve: Vec<(f64, f64)>,
}

/// Runs a case on a new cluster, and removes the cluster.
pub(super) fn run(options: &FaultOptions, broker: &Broker, case: Case, interrupt: &Interrupt) -> Outcome<Measured> {
    let logs = options
        .dir
        .join("logs")
        .join(format!("{case}-{}", broker.name().replace(", ", "-")));
    let network = Network::new()?;
    let mut trial = Trial {
        options,
        interrupt,
        network: &network,
        cluster: Cluster::start(options, broker, &network, &logs, interrupt)?,
        bulk_mb_per_s: None,
    };
    network.client.within(|| trial.measure(case, broker.warm_up(options)))
}

struct Trial<'a> {
    options: &'a FaultOptions,
    interrupt: &'a Interrupt,
    network: &'a Network,
    cluster: Cluster,
    bulk_mb_per_s: Option<f64>,
}

impl Trial<'_> {
    fn measure(&mut self, case: Case, warm_up_s: u64) -> Outcome<Measured> {
        roles::create_topic(self.retry(roles::quorum_leader)?)?;
        self.retry(Roles::read)?;
        if case == Case::SaturatedLinks {
            bulk::create_topic()?;
        }
        let producer = Producer::new(case)?;
        let (victim, fault) = producer.send_during(case.rate(self.options.rate), || -> Outcome<_> {
            self.retry(|| {
                Ok(producer
                    .has_acknowledgement()
                    .then_some(())
                    .ok_or("no record was acknowledged")?)
            })?;
            self.sleep(Duration::from_secs(warm_up_s))?;
            let roles = Roles::read()?;
            let began = producer.now();
            let victim = self.apply(case, roles)?;
            let fault = began..producer.now();
            self.sleep(RECOVERY)?;
            Ok((victim, fault))
        })?;
        let give_up = Instant::now() + DRAIN;
        while producer.has_pending() && Instant::now() < give_up {
            self.sleep(host::POLL)?;
        }
        self.cluster.check()?;
        let records = producer.finish();
        Ok(Measured {
            victim,
            bulk_mb_per_s: self.bulk_mb_per_s,
            summary: statistics::summary(&records, &fault).ok_or("no record was due during the fault")?,
            curve: statistics::curve(&records, fault.start),
        })
    }

    /// Applies the case's fault for its time, and ends it. After an error, dropping the cluster and
    /// the network ends the fault.
    fn apply(&mut self, case: Case, roles: Roles) -> Outcome<Option<Victim>> {
        let began = Instant::now();
        let end = began + Duration::from_secs(self.options.seconds);
        if case == Case::SaturatedLinks {
            self.bulk_mb_per_s = Some(self.network.with_caps(|| bulk::send_until(end, self.interrupt))?);
            return Ok(None);
        }
        let Some((role, fault)) = case.victim() else {
            if case == Case::PacketLoss {
                self.network.lose_packets()?;
            }
            self.interrupt.sleep_until(end)?;
            self.network.heal()?;
            return Ok(None);
        };
        let node = roles.node_in(role)?;
        match fault {
            Fault::Pause => {
                self.cluster.signal(node, Signal::STOP)?;
                self.interrupt.sleep_until(end)?;
                self.cluster.signal(node, Signal::CONT)?;
            }
            Fault::End(signal) => {
                self.cluster.end(node, signal)?;
                self.interrupt.sleep_until(end)?;
            }
            Fault::CutOff => {
                self.network.cut_off(node)?;
                self.interrupt.sleep_until(end)?;
                self.network.heal()?;
            }
            Fault::DiskHang => {
                self.cluster.disk(node).freeze()?;
                self.interrupt.sleep_until(end)?;
                self.cluster.disk(node).thaw()?;
            }
            Fault::DiskStalls => {
                for second in 1..=self.options.seconds {
                    self.cluster.disk(node).freeze()?;
                    self.sleep(STALL)?;
                    self.cluster.disk(node).thaw()?;
                    self.interrupt.sleep_until(began + Duration::from_secs(second))?;
                }
            }
        }
        let led_quorum = node == roles.quorum_leader;
        Ok(Some(Victim { node, led_quorum }))
    }

    /// Repeats a step of the start until it succeeds.
    fn retry<T>(&mut self, step: impl Fn() -> Outcome<T>) -> Outcome<T> {
        let give_up = Instant::now() + START;
        loop {
            self.cluster.check()?;
            match step() {
                Ok(value) => return Ok(value),
                Err(error) if Instant::now() > give_up => {
                    return Err(format!("the cluster is not ready after {START:?}: {error}").into());
                }
                Err(_) => self.sleep(host::POLL)?,
            }
        }
    }

    fn sleep(&self, time: Duration) -> Outcome<()> {
        self.interrupt.sleep_until(Instant::now() + time)
    }
}
