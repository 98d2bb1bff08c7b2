//! All that a command needs to plan moves, and to carry them out a few at a time.

use std::{
    collections::{HashMap, HashSet},
    thread,
    time::{Duration, Instant},
};

use millrace_broker::node::usage::UsageQuery;
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, Connection, tell};
use millrace_cluster::{
    metadata::NodeId,
    planner::{Move, Plan, PlannedPartition, Usage, Window, placement::Place},
};
use millrace_net::kafka::messages::metadata::MetadataResponsePartition;

use super::{
    moves::Moves,
    reassignments::{self, Running},
    snapshot::{Snapshot, is_in_sync, is_offline, listed, names, nodes},
};
use crate::admin_command;

/// Time between two surveys while moves run.
pub(super) const POLL: Duration = Duration::from_millis(500);
/// A node that does not report its sizes is fenced within this time, or is back.
const PATIENCE: Duration = Duration::from_secs(30);

pub(super) struct Survey {
    pub running: Running,
    pub cluster: Snapshot,
    /// The nodes that take new replicas when they are up.
    pub places: Vec<Place>,
    pub usage: Usage,
}

impl Survey {
    /// The survey before a command's first change.
    pub(super) fn first(brokers: &mut Cluster) -> Result<Self, ClientError> {
        // This also learns the addresses of the brokers through which the command can go on.
        brokers.metadata(Some(&[]))?;
        let survey = Self::take(brokers.any())?;
        if survey.usage.free_bytes.is_empty() {
            tell("not all brokers report sizes, so the moves go by the number of replicas: watch the disks");
        }
        Ok(survey)
    }

    pub(super) fn take(client: &mut Connection) -> Result<Self, ClientError> {
        // In an older snapshot, a reassignment that has ended still has both its old and its new replicas.
        let running = reassignments::running(client)?;
        let cluster = Snapshot::take(client)?;
        let mut places = cluster.staying(client)?;
        let usage = usage(client)?;
        for place in &mut places {
            place.active &= usage.free_bytes.is_empty() || usage.free(place.node).is_some();
        }
        Ok(Self {
            running,
            cluster,
            places,
            usage,
        })
    }

    pub(super) fn plan(&self) -> Plan {
        let topics = self.cluster.metadata.topics.iter().map(|topic| {
            let name = topic.name.as_ref().map_or_else(String::new, ToString::to_string);
            let partitions = topic
                .partitions
                .iter()
                .map(|state| self.partition(&name, state))
                .collect();
            (name, partitions)
        });
        Plan::new(self.places.clone(), topics.collect(), &self.usage)
    }

    fn partition(&self, topic: &str, state: &MetadataResponsePartition) -> PlannedPartition {
        let mut partition = PlannedPartition::on(nodes(&state.replica_nodes));
        partition.is_offline = is_offline(state);
        let lags = |node: &NodeId| !is_in_sync(state, node.0);
        partition.lagging = partition.settled.iter().copied().filter(lags).collect();
        if let Some(running) = self.running.get(&format!("{topic}-{}", state.partition_index)) {
            partition.settled.clone_from(&running.from);
            partition.target.clone_from(&running.to);
            partition.is_fixed = true;
        }
        partition
    }

    /// The running moves without those of offline partitions, which copy nothing.
    pub(super) fn advancing(&self) -> Running {
        let mut advancing = self.running.clone();
        for name in names(self.cluster.partitions().filter(|(_, state)| is_offline(state))) {
            advancing.remove(&name);
        }
        advancing
    }

    /// Cancels the command's own moves to a disk that has filled up, which gives their space back, and then fails.
    pub(super) fn check_disks(
        &self,
        client: &mut Connection,
        is_own: impl Fn(&Move) -> bool,
    ) -> Result<(), ClientError> {
        let full = |one: &Move| one.receivers().find(|node| self.usage.free(*node) == Some(0));
        let stuck = Vec::from_iter(
            self.running
                .values()
                .filter(|one| full(one).is_some() && is_own(one))
                .cloned(),
        );
        let Some(node) = stuck.iter().find_map(full) else {
            return Ok(());
        };
        reassignments::cancel(client, &stuck)?;
        let names = listed(&Vec::from_iter(stuck.iter().map(Move::name)));
        Err(outdated(&format!(
            "the disk of node {node} has filled up, so the moves of {names} are cancelled"
        )))
    }

    /// The first partition whose replicas are not the expected ones. Deleted topics are left out.
    fn first_other(&self, moves: &[Move], expected: fn(&Move) -> &[NodeId]) -> Option<String> {
        let by_partition: HashMap<_, _> = moves
            .iter()
            .map(|one| ((&*one.topic, one.partition.cast_signed()), one))
            .collect();
        self.cluster.partitions().find_map(|(topic, state)| {
            let one = by_partition.get(&(topic, state.partition_index))?;
            (nodes(&state.replica_nodes) != expected(one)).then(|| one.name())
        })
    }

    /// Takes the moves that may begin now.
    fn admit(&self, waiting: &mut Vec<Move>) -> Result<Vec<Move>, ClientError> {
        let topics: HashSet<&str> = self.cluster.partitions().map(|(topic, _)| topic).collect();
        waiting.retain(|one| topics.contains(&*one.topic));
        if let Some(name) = self.first_other(waiting, |one| &one.from) {
            return Err(outdated(&format!("{name} has been reassigned by someone else")));
        }
        let takes_replicas = |node: &NodeId| self.places.iter().any(|place| place.node == *node && place.active);
        if let Some(node) = waiting
            .iter()
            .flat_map(Move::receivers)
            .find(|node| !takes_replicas(node))
        {
            return Err(outdated(&format!("node {node} is down or is being drained")));
        }
        let mut plan = self.plan();
        let advancing = self.advancing();
        let mut window = Window::new(&self.usage, advancing.values());
        let admitted =
            Vec::from_iter(waiting.extract_if(.., |one| window.admit(one) && plan.reserve(one, &self.usage).is_ok()));
        // A running move counts with its whole size, although the disk has a part of it already.
        if admitted.is_empty()
            && advancing.is_empty()
            && let Some(first) = waiting.first()
        {
            self.plan().reserve(first, &self.usage).map_err(refused)?;
        }
        Ok(admitted)
    }
}

pub(super) fn refused(refusal: impl std::error::Error) -> ClientError {
    ClientError::Refused(refusal.to_string())
}

fn outdated(cause: &str) -> ClientError {
    ClientError::Refused(format!("{cause}. Run the command again for a new plan"))
}

/// It is empty for Apache Kafka and for older versions.
pub(super) fn usage(client: &mut Connection) -> Result<Usage, ClientError> {
    let began = Instant::now();
    loop {
        match admin_command::send(client, &UsageQuery {})? {
            Err(failure) if failure.is_unknown() => return Ok(Usage::default()),
            Err(failure) if failure.is_passing && began.elapsed() < PATIENCE => thread::sleep(POLL),
            outcome => return outcome.map_err(admin_command::refused),
        }
    }
}

/// Begins moves as the [`Window`] allows, and waits until all are done.
pub(super) fn carry_out(brokers: &mut Cluster, moves: &[Move]) -> Result<(), ClientError> {
    let mut waiting = moves.to_vec();
    let mut begun: Vec<Move> = Vec::new();
    let mut progress = Moves::new(moves.len());
    loop {
        let survey = brokers.with_any(Survey::take)?;
        begun.retain(|one| survey.running.contains_key(&one.name()));
        if progress.is_done(&Vec::from_iter(begun.iter().chain(&waiting).map(Move::name))) {
            return match survey.first_other(moves, |one| &one.to) {
                Some(name) => Err(outdated(&format!(
                    "the move of {name} was cancelled or replaced by another"
                ))),
                None => Ok(()),
            };
        }
        let is_own = |running: &Move| begun.iter().any(|one| one.name() == running.name());
        brokers.with_any(|client| survey.check_disks(client, is_own))?;
        let admitted = survey.admit(&mut waiting)?;
        brokers.with_any(|client| reassignments::begin(client, &admitted))?;
        begun.extend(admitted);
        thread::sleep(POLL);
    }
}
