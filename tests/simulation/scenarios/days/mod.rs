//! Histories that mix all features, on 3 to 7 nodes with the default timeouts. Each seed draws its cluster and its
//! workloads (`features.rs`), and a series of episodes.
//!
//! The first episodes have no fault (`calm.rs`). No broker may be fenced in them, no ISR may change, and no write may
//! be refused. The later ones have faults (`faults.rs`). All the while the workloads and the plain clients make their
//! own checks, and a topic is deleted and created again. At the end nine days pass, and groups that were away all the
//! time must have missed nothing.
//!
//! A new feature joins as a [`Workload`] in `features.rs`, and a new kind of fault as an episode.

mod absentees;
mod calm;
mod faults;
mod features;

use millrace_engine::disk::sim::SimRng;

use self::{absentees::Absentees, calm::SteadyProducer, features::Features};
use super::Scene;
use crate::{
    histories,
    plan::one_of,
    tally::{Tally, assert_happened},
    workload::Workload,
};

/// Seeds of a run without `MILLRACE_SEED` or `MILLRACE_SEEDS`.
const SEEDS: u64 = 3;
/// A run with at least this many seeds must meet every feature and every episode.
const SEEDS_FOR_ALL: usize = 60;
const CALM_EPISODES: usize = 2;
const FAULTY_EPISODES: usize = 3;

/// The name under which the tally counts an episode, and its script.
type Episode = (&'static str, fn(&mut Day));

struct Day {
    scene: Scene,
    rng: SimRng,
    workloads: Vec<Box<dyn Workload>>,
    absentees: Absentees,
}

impl Day {
    fn begin(seed: u64) -> Result<Self, String> {
        let mut rng = SimRng::new(seed ^ 0xda7);
        let features = Features::draw(seed, &mut rng);
        let mut scene = Scene::starting(features.plan.clone());
        tracing::info!("the day has {}", features.describe());
        scene.runs_plain_clients = false;
        scene.until("the brokers start", |world| world.cluster.is_healthy());
        scene.stage.apply(0, features.metadata.clone())?;
        scene.until("the topics are created", |world| world.cluster.is_healthy());
        let absentees = Absentees::start(&mut scene);
        absentees.keep_adding_partitions(&scene);
        let workloads = features.start_workloads(&mut scene.stage, &absentees.adds_partitions)?;
        scene.runs_plain_clients = true;
        scene.wait(1_000);
        Ok(Self {
            scene,
            rng,
            workloads,
            absentees,
        })
    }

    fn any_node(&mut self) -> usize {
        self.rng.below(self.scene.cluster.plan.nodes as u64) as usize
    }

    fn recreate_topic_at(&mut self, node: usize) {
        if let Some(member) = self.scene.cluster.serving(node) {
            self.scene.admin.recreate_topic(&member);
        }
    }

    fn recover(&mut self) {
        self.scene.heal();
        self.scene
            .until("all replicas are in sync, and all nodes have their leases", |world| {
                let mut shards = world.cluster.nodes().flat_map(|node| world.cluster.shards(node));
                world.is_restored() && shards.all(|shard| shard.context.has_lease())
            });
    }

    fn live_through_one_of(&mut self, episodes: &[Episode]) {
        let node = self.any_node();
        self.recreate_topic_at(node);
        let (name, script) = one_of(&mut self.rng, episodes);
        tracing::info!(at = self.scene.now, name, "an episode begins");
        script(self);
        self.recover();
        self.scene.cluster.count(name);
    }

    /// The log lines of all nodes that accuse a broker or a follower.
    fn accusations(&self) -> Vec<String> {
        let texts = [
            "fencing a broker",
            "proposes another ISR",
            "quorum does not answer, and",
        ];
        let of_node = |node| texts.map(|text| self.scene.logged(node, text));
        self.scene.cluster.nodes().flat_map(of_node).flatten().collect()
    }

    fn check_end(mut self) -> Result<Tally, String> {
        let stage = &mut self.scene.stage;
        stage.step_until("the operator's changes end", |world| world.admin.is_idle())?;
        stage.heal()?;
        for workload in &mut self.workloads {
            workload.check_progress(stage)?;
        }
        stage.world.runs_plain_clients = false;
        stage.close()?;
        for workload in &mut self.workloads {
            workload.check_end(stage)?;
        }
        stage.world.check_plain_clients()?;
        self.absentees.check_return(&mut self.scene);
        Ok(self.scene.cluster.plan.tally.take())
    }
}

fn run(seed: u64) -> Result<Tally, String> {
    let mut day = Day::begin(seed)?;
    let earlier = day.accusations();
    let steady = SteadyProducer::start(&day.scene.wire);
    for _ in 0..CALM_EPISODES {
        day.live_through_one_of(&calm::EPISODES);
        let mut accusations = day.accusations();
        accusations.retain(|line| !earlier.contains(line));
        assert_eq!(accusations, [""; 0], "there has been no fault");
        assert_eq!(steady.refusals(), [""; 0], "there has been no fault");
    }
    for _ in 0..FAULTY_EPISODES {
        day.live_through_one_of(&faults::episodes());
    }
    day.check_end()
}

#[test]
fn an_ordinary_day_accuses_nobody_without_a_fault_and_loses_nothing() {
    if let Some(tallies) = histories(SEEDS, run) {
        let mut in_ten_histories = vec![("records acknowledged", 1_000)];
        if tallies.len() >= SEEDS_FOR_ALL {
            let episodes = [&calm::EPISODES[..], &faults::episodes()].concat();
            in_ten_histories.extend(episodes.iter().map(|(name, _)| (*name, 0)));
            in_ten_histories.extend([
                ("transactions committed", 100),
                ("histories with share groups", 1),
                ("histories with consumer groups", 1),
                ("mirrored records compared", 100),
                ("remote reads", 10),
                ("schemas registered", 100),
                ("changes within rules", 20),
                ("refusals by rules", 20),
                ("topics created again during a cut", 0),
            ]);
        }
        assert_happened(&tallies, &in_ten_histories);
    }
}
