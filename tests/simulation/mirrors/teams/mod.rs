//! Histories in which three teams move to another cluster in stages, under the faults of both clusters.
//!
//! The seed chooses their order, which stages run at the same time, and which are called off first. A last
//! promotion takes the remaining topics along. Then the teams switch back, and in half of the histories forth
//! again, at once or in stages.
//!
//! Each [`team`] has a producer in either cluster all the time, and a consumer that stops for its move. Another
//! consumer stays behind, and commits any offsets. Thaws arrive again [`late`].
//!
//! In every third history the source seems to be Kafka. A team then stops its producer there, forgets
//! another one, and has no way back.
//!
//! Checked:
//!
//! 1. Only the cluster that a partition belongs to at an offset acknowledges a record there, and every replica in
//!    the last cluster has them all. Nothing of the source reaches a topic that has moved.
//! 2. A group goes on where it was, also if it was rewound before or after a reversal.
//! 3. A team whose stage is called off can write again.
//! 4. After each switch the rights and settings are as the teams' cluster had them ([`policies`]). What the source
//!    denies, revokes or changes holds for the remaining copies, and for no team that has moved.
//!
//! `scenarios.rs` has scripts of what these histories rarely meet.

mod late;
mod policies;
mod scenarios;
mod team;

use std::rc::Rc;

use millrace_cluster::metadata::MetadataRecord;
use millrace_engine::disk::sim::SimRng;
use serde_json::{Value, json};
use uuid::Uuid;

use self::{
    policies::Policies,
    team::{Client, Team},
};
use super::{
    scenarios::{FOREIGN, offsets_topic},
    sites::{self, Named, Sites},
};
use crate::{
    node::{self, TOPIC_NAME},
    plan::Plan,
    tally::Tally,
    wire::Wire,
};

/// The faults reassign the partitions of [`TOPIC_NAME`].
const TEAMS: [(&str, &[Named]); 4] = [
    ("shop", &[("orders", 0), ("payments", 0)]),
    ("search", &[(TOPIC_NAME, 0), (TOPIC_NAME, 1), (TOPIC_NAME, 2)]),
    ("ops", &[("logs", 0)]),
    ("others", &[("misc", 0)]),
];
/// The index of those who have no stage of their own.
const REST: usize = 3;
/// Longest time for which a step meets faults, ms.
const AMID_MS: i64 = 2_000;

/// Whether a source is a Millrace cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SourceKind {
    Millrace,
    Foreign,
}

/// A team, with the clients that run.
struct Crew {
    team: Rc<Team>,
    has_moved: bool,
    /// In the source, and in the copy's cluster.
    producers: [Option<Client>; 2],
    consumer: Option<Client>,
    /// In the cluster that the team has left.
    forgotten: Vec<Client>,
}

struct Company {
    sites: Sites,
    kind: SourceKind,
    has_faults: bool,
    crews: Vec<Crew>,
    policies: Policies,
    /// The mirror has a `keep_ms`.
    keeps: bool,
    switches: usize,
}

/// The founding records of the first source.
fn founding() -> Vec<MetadataRecord> {
    let mut records = [Plan::new(0).founding, offsets_topic()].concat();
    let named = TEAMS.iter().flat_map(|(_, partitions)| *partitions);
    for (id, (topic, _)) in (20..).zip(named.filter(|(topic, _)| *topic != TOPIC_NAME)) {
        records.extend(node::topic(Uuid::from_u128(id), topic, 1, &[]));
    }
    records
}

/// Runs the history of a seed.
///
/// # Errors
/// The check that failed.
pub(crate) fn run(seed: u64) -> Result<Tally, String> {
    let kind = [SourceKind::Millrace, SourceKind::Millrace, SourceKind::Foreign][seed as usize % 3];
    let source = Plan {
        cluster_id: "main",
        founding: founding(),
        ..sites::standby(Plan::mixed(seed), &Plan::new(seed))
    };
    let tally = Rc::clone(&source.tally);
    let result = Company::new(source, Plan::mixed(SimRng::new(seed).next_u64() >> 1), kind)
        .and_then(|company| company.run(1 + seed / 3 % 2));
    result.map_err(|found| format!("{kind:?}: {found}"))?;
    Ok(tally.take())
}

impl Company {
    /// The teams at work in `source`, and a mirror of all their topics in a cluster with the sizes of `copy`.
    fn new(source: Plan, copy: Plan, kind: SourceKind) -> Result<Self, String> {
        let teams = TEAMS.map(|(name, partitions)| Team::new(name, partitions, source.cluster_id));
        let (mut policies, keeps) = (Policies::default(), source.seed % 2 == 1);
        let source = policies::secured(source).with(teams.iter().flat_map(|team| policies.found(team)).collect());
        let copy = sites::standby(policies::secured(copy), &source);
        let (mut sites, mut crews) = (Sites::new(source, copy)?, Vec::new());
        let (old, new) = (Rc::clone(&sites.source.wire), Rc::clone(&sites.copy.wire));
        for team in teams {
            let own = Rc::clone(&team);
            sites.finish("a group has offsets", &old, async move |wire| own.rewind(wire).await)?;
            crews.push(Crew {
                has_moved: false,
                producers: [&old, &new].map(|wire| Some(team.producer(wire))),
                consumer: Some(team.consumer(&old)),
                forgotten: Vec::new(),
                team,
            });
        }
        sites.link.proxy.set(match kind {
            SourceKind::Millrace => late::recorder(),
            SourceKind::Foreign => FOREIGN,
        });
        let topics = Vec::from_iter(crews.iter().flat_map(|crew| crew.team.topics()));
        let mut creation = sites::create(&topics);
        creation["spec"]["keep_ms"] = json!(keeps.then_some(policies::KEEP_MS));
        sites.run(creation)?;
        Ok(Self {
            sites,
            kind,
            has_faults: false,
            crews,
            policies,
            keeps,
            switches: 0,
        })
    }

    /// Moves the teams, and then switches so many times, if the source can.
    fn run(mut self, turns: u64) -> Result<(), String> {
        self.has_faults = true;
        self.switch(true)?;
        if self.kind == SourceKind::Millrace {
            for _ in 0..turns {
                self.turn()?;
                self.switch(self.one_in(3))?;
            }
        }
        let findings = std::mem::take(&mut self.policies.findings);
        self.check()?;
        match findings.is_empty() {
            true => Ok(()),
            false => Err(format!("rights or settings have changed:\n{}", findings.join("\n"))),
        }
    }

    fn below(&self, n: usize) -> usize {
        self.sites.source.wire.below(n as u64) as usize
    }

    fn one_in(&self, n: usize) -> bool {
        self.below(n) == 0
    }

    /// Gives the next step faults. They end after some time, since they can keep a cluster from recovering.
    fn harm(&mut self) {
        if self.has_faults {
            self.sites.set_faults_for(AMID_MS);
        }
    }

    /// Lets the clients work amid faults.
    fn work(&mut self) -> Result<(), String> {
        self.harm();
        self.sites.step_for(self.below(600) as i64)
    }

    fn calm(&mut self) -> Result<(), String> {
        self.sites.set_faults(false);
        self.sites.step_until("all replicas are in sync", Sites::is_restored)
    }

    /// Runs commands at the same time, amid faults.
    fn insist(&mut self, commands: &[Value]) -> Result<Vec<Value>, String> {
        self.harm();
        let all = Vec::from_iter(commands.iter().map(|command| self.sites.begin(command.clone())));
        let (mut results, outcomes) = (Vec::new(), all.iter().map(|one| self.sites.outcome(one)));
        for (command, outcome) in commands.iter().zip(outcomes.collect::<Result<Vec<_>, _>>()?) {
            // These give up on a cluster that they cannot reach.
            let is_impatient = command["action"] == "resume" || command["action"] == "reverse";
            results.push(match outcome {
                Ok(result) => result,
                Err(reason) if is_impatient && reason.contains("the source: ") => {
                    self.calm()?;
                    self.sites.run(command.clone())?
                }
                // An earlier attempt of `resume` was late.
                Err(reason) if reason.contains("is paused") => {
                    self.calm()?;
                    self.sites.run(sites::resume())?;
                    self.sites.run(command.clone())?
                }
                Err(reason) => return Err(format!("{command} is refused: {reason}")),
            });
        }
        if self.sites.link.has_faults.get() {
            self.sites.count("commands amid faults");
        }
        Ok(results)
    }

    /// Moves everybody to the copy's cluster.
    fn switch(&mut self, in_stages: bool) -> Result<(), String> {
        let _thaws =
            (self.kind == SourceKind::Millrace).then(|| Client::start(&self.sites.source.wire, late::repeat_thaw));
        let mut waiting = Vec::from_iter((0..REST).filter(|_| in_stages));
        while !waiting.is_empty() {
            self.work()?;
            if waiting.len() == REST || self.one_in(3) {
                self.call_off(waiting[self.below(waiting.len())])?;
            }
            let count = waiting.len().min(1 + usize::from(self.one_in(3)));
            let teams = Vec::from_iter((0..count).map(|_| waiting.swap_remove(self.below(waiting.len()))));
            self.promote_stages(&teams)?;
            if self.switches == 0 {
                self.close_behind(&teams, &waiting)?;
            }
        }
        self.work()?;
        self.promote_rest()?;
        self.switches += 1;
        self.policies.check(&self.sites, self.keeps && self.switches % 2 == 1);
        Ok(())
    }

    /// The first source locks out the teams that have just `moved`. After the first stage it also changes what
    /// concerns the others.
    fn close_behind(&mut self, moved: &[usize], waiting: &[usize]) -> Result<(), String> {
        for index in moved {
            self.policies.lock_out(&mut self.sites, &self.crews[*index].team)?;
        }
        if moved.len() + waiting.len() < REST {
            return Ok(());
        }
        let teams = |has_consumer: bool| {
            let crews = (self.crews.iter()).filter(|crew| !crew.has_moved && crew.consumer.is_some() == has_consumer);
            Vec::from_iter(crews.map(|crew| &*crew.team))
        };
        (self.policies).deny_reporter(&mut self.sites, &teams(true), &teams(false))?;
        self.policies.tighten(&mut self.sites, &self.crews[REST].team)
    }

    /// Stops what the guide tells a team to stop.
    fn prepare(&mut self, teams: &[usize]) -> Result<(), String> {
        let mut clients = Vec::new();
        for &index in teams {
            let crew = &mut self.crews[index];
            clients.extend(crew.consumer.take());
            clients.extend(crew.producers[0].take_if(|_| self.kind == SourceKind::Foreign));
        }
        Client::stop_all(&mut self.sites, clients)
    }

    fn promote_stages(&mut self, teams: &[usize]) -> Result<(), String> {
        self.prepare(teams)?;
        let stages = Vec::from_iter(teams.iter().map(|index| self.crews[*index].team.stage()));
        for (index, switch) in teams.iter().zip(self.insist(&stages)?) {
            self.arrive(*index, &switch)?;
            self.sites.count("stages");
        }
        if teams.len() > 1 {
            self.sites.count("stages at the same time");
        }
        Ok(())
    }

    fn promote_rest(&mut self) -> Result<(), String> {
        let teams = Vec::from_iter((0..TEAMS.len()).filter(|index| !self.crews[*index].has_moved));
        self.prepare(&teams)?;
        let switch = self.insist(&[sites::promote()])?.remove(0);
        self.sites.count("switches");
        teams.into_iter().try_for_each(|index| self.arrive(index, &switch))
    }

    /// Whether the source refuses writes to this topic.
    fn is_frozen(sites: &Sites, topic: &str) -> bool {
        let image = sites.source.wire.cluster.image();
        (image.topic(topic)).is_some_and(|topic| image.mirrored().guard_of(&topic.id).is_some())
    }

    /// Begins a stage, and resumes the mirror while an attempt runs. That attempt may still succeed, so the
    /// consumer stays stopped.
    fn call_off(&mut self, index: usize) -> Result<(), String> {
        self.prepare(&[index])?;
        let team = Rc::clone(&self.crews[index].team);
        let (stage, until) = (
            self.sites.begin(team.stage()),
            self.sites.now() + self.below(1_500) as i64,
        );
        self.sites.step_until("the time passes", |sites| {
            Self::is_frozen(sites, team.partitions[0].0) || stage.has_ended() || sites.now() >= until
        })?;
        self.sites.step_for(self.below(60) as i64)?;
        stage.is_given_up.set(true);
        self.insist(&[sites::resume()])?;
        if self.kind == SourceKind::Foreign {
            return Ok(());
        }
        let (before, soon) = (team.acknowledged(), self.sites.now() + 1_000);
        let has_written = |_: &Sites| team.acknowledged() > before;
        (self.sites).step_until("the time passes", |sites| has_written(sites) || sites.now() >= soon)?;
        if !has_written(&self.sites) {
            // A late attempt may have frozen the source again.
            self.calm()?;
            self.sites.step_for(1_000)?;
            self.sites.run(sites::resume())?;
            self.sites.step_until("the team writes again", has_written)?;
        }
        if !Self::is_frozen(&self.sites, team.partitions[0].0) {
            self.sites.count("stages called off");
        }
        Ok(())
    }

    /// Starts a team's clients after its move.
    fn arrive(&mut self, index: usize, switch: &Value) -> Result<(), String> {
        let (old, new) = (Rc::clone(&self.sites.source.wire), Rc::clone(&self.sites.copy.wire));
        let crew = &mut self.crews[index];
        let team = Rc::clone(&crew.team);
        team.note_move(new.cluster.plan.cluster_id, switch)?;
        crew.has_moved = true;
        crew.forgotten.push(team.forgotten_consumer(&old));
        (crew.forgotten).extend((self.kind == SourceKind::Foreign).then(|| team.forgotten_producer(&old)));
        self.check_offsets(index)?;
        self.crews[index].consumer = Some(team.consumer(&new));
        Ok(())
    }

    /// Checks the offsets of a group without a consumer, in the copy's cluster.
    fn check_offsets(&mut self, index: usize) -> Result<(), String> {
        let (team, wire) = (Rc::clone(&self.crews[index].team), Rc::clone(&self.sites.copy.wire));
        self.sites.finish("offsets are read", &wire, async move |wire| {
            for &named in team.partitions {
                team.check_offset(wire, named).await;
            }
        })
    }

    /// Stops a team's consumer until its next move, and sets its group back in the cluster of `wire`.
    fn rewind(&mut self, index: usize, wire: &Rc<Wire>) -> Result<(), String> {
        Client::stop_all(&mut self.sites, self.crews[index].consumer.take())?;
        let team = Rc::clone(&self.crews[index].team);
        self.sites.count("rewinds");
        (self.sites).finish("a group is rewound", wire, async move |wire| team.rewind(wire).await)
    }

    /// Gives the clusters their new roles, once no attempt of a promotion can be left.
    fn swap(&mut self) -> Result<(), String> {
        self.calm()?;
        let forgotten = Vec::from_iter(self.crews.iter_mut().flat_map(|crew| crew.forgotten.drain(..)));
        Client::stop_all(&mut self.sites, forgotten)?;
        self.policies.lift_lock_outs(&mut self.sites)?;
        self.sites.swap();
        self.sites.link.proxy.set(late::recorder());
        for crew in &mut self.crews {
            crew.team.check_owners()?;
            crew.producers.reverse();
            crew.has_moved = false;
        }
        Ok(())
    }

    /// Makes the old source a mirror. One group is rewound before that, and one afterwards. At either time
    /// the teams' cluster revokes a right and changes a setting.
    fn turn(&mut self) -> Result<(), String> {
        let active = Rc::clone(&self.sites.copy.wire);
        self.work()?;
        self.rewind(self.below(TEAMS.len()), &active)?;
        self.swap()?;
        let (tightened, is_early) = (Rc::clone(&self.crews[self.below(REST)].team), self.one_in(2));
        if is_early {
            self.policies.tighten(&mut self.sites, &tightened)?;
        }
        let notes = self.insist(&[sites::reverse()])?[0]["notes"].to_string();
        if notes.contains("resync") {
            return Err(format!("a planned switch has left records behind: {notes}"));
        }
        self.work()?;
        if !is_early {
            self.policies.tighten(&mut self.sites, &tightened)?;
        }
        self.rewind(self.below(TEAMS.len()), &active)
    }

    /// Ends the faults and the clients, and checks the teams that have moved.
    fn check(mut self) -> Result<(), String> {
        self.work()?;
        self.calm()?;
        let mut clients = Vec::new();
        for crew in &mut self.crews {
            clients.extend(crew.producers.iter_mut().filter_map(Option::take));
            clients.extend(crew.forgotten.drain(..).chain(crew.consumer.take()));
        }
        Client::stop_all(&mut self.sites, clients)?;
        for index in Vec::from_iter((0..TEAMS.len()).filter(|index| self.crews[*index].has_moved)) {
            self.check_offsets(index)?;
            let team = Rc::clone(&self.crews[index].team);
            team.check_owners()?;
            for &named in team.partitions {
                let source = self.sites.read(|sites| &sites.source, named)?.remove(0);
                for copy in self.sites.read(|sites| &sites.copy, named)? {
                    team.check_records(named, &copy)?;
                    if self.kind == SourceKind::Millrace {
                        let checked = copy.check_whole(&source, source.end, false);
                        checked.map_err(|found| format!("{named:?}: {found}"))?;
                    }
                }
            }
            let mut tally = self.sites.copy.wire.cluster.plan.tally.borrow_mut();
            tally.add("records compared", team.acknowledged());
        }
        let mut tally = self.sites.copy.wire.cluster.plan.tally.borrow_mut();
        tally.add("ms", self.sites.now() as usize);
        Ok(())
    }
}
