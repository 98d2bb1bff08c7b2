//! The service manager and the operator. They take only steps that the manual or a broker's message names, and
//! excuse no check.

use millrace_broker::server::ServeError;
use millrace_cluster::metadata::{FEATURE_LEVELS, NodeId};
use millrace_engine::{PartitionKey, StorageError, shard::Partition};

use super::{RESTART_MS, World};
use crate::{
    cluster::{Life, Member},
    plan::{Plan, UNPROVEN_ELECTIONS},
};

/// Time after the faults that a cluster gets to become healthy by itself, ms.
const PATIENCE_MS: i64 = 15_000;
/// The event of a step that the operator takes after that time.
pub(crate) const STALLS: &str = "stalls that need an operator";

#[derive(Default)]
pub(super) struct Operator {
    /// The history has random faults. Scripts take the operator's steps themselves.
    pub(super) is_on_call: bool,
    /// The time of the last fault, of the last step, or at which the cluster was healthy.
    pub(super) waits_since: i64,
    /// Brokers start with unproven elections enabled, whatever the plan says.
    ends_waits_for_proof: bool,
    /// The partitions that need an unclean election, and the node that is stopped for that.
    election: Option<(Vec<PartitionKey>, usize)>,
}

impl Operator {
    /// The plan from which a broker that starts now takes its settings.
    pub(super) fn settings(&self, plan: &Plan) -> Plan {
        match self.ends_waits_for_proof {
            true => plan.clone().set(UNPROVEN_ELECTIONS, true),
            false => plan.clone(),
        }
    }
}

impl World {
    /// Call it once a millisecond.
    pub(super) fn attend(&mut self) {
        self.cluster.nodes().for_each(|node| self.note_exit(node));
        if self.now % RESTART_MS != 0 {
            return;
        }
        self.cluster.nodes().for_each(|node| self.supervise(node));
        if !self.operator.is_on_call {
            return;
        }
        if let Some(member) = self
            .any_member()
            .filter(|_| self.cluster.image().feature_level < FEATURE_LEVELS.1)
        {
            self.admin.raise_level(&member);
            self.cluster.count("attempts to raise the level");
        }
        if let Some((keys, stopped)) = self.operator.election.clone() {
            self.elect_longest_logs(&keys, stopped);
        } else if self.cluster.is_healthy() && self.cluster.nodes().all(|node| !self.has_failed_log(node)) {
            self.operator.waits_since = self.now;
        } else if self.now - self.operator.waits_since > PATIENCE_MS {
            self.operator.waits_since = self.now;
            self.end_stall();
        }
    }

    fn any_member(&self) -> Option<Member> {
        self.cluster.nodes().find_map(|node| self.cluster.serving(node))
    }

    fn note_exit(&mut self, node: usize) {
        if let Life::Exited(failure) = self.cluster.life(node) {
            self.end_process(node, Life::NoProcess, |host, _| host.after_kill());
            self.machines[node].is_restarting |= failure.is_some();
            self.crashes += usize::from(failure.is_some());
            if let Some(ServeError::Storage(error)) = failure.as_deref() {
                self.handle_refusal(node, error);
            }
        }
    }

    /// Empties a data folder that the broker refuses, which only damage may cause.
    fn handle_refusal(&mut self, node: usize, error: &StorageError) {
        use StorageError::{Corrupt, Incompatible, Missing};
        let is_refusal = matches!(error, Corrupt { .. } | Incompatible { .. } | Missing { .. });
        match self.machines[node].is_damaged {
            false if is_refusal => (self.cluster).violate(format!("node {node} refuses a sound folder: {error}")),
            true if is_refusal || self.rng.below(4) == 0 => self.replace_folder(node),
            _ => {}
        }
    }

    /// Restarts a broker that has exited, or whose journal has failed.
    fn supervise(&mut self, node: usize) {
        // The request of an earlier, emptied folder can be committed late. The handshake between nodes then
        // refuses this folder, and says to empty it.
        let (folder, image) = (self.machines[node].folder.get(), self.cluster.image());
        if (image.member(NodeId(node as i32))).is_some_and(|member| folder.is_superseded(member)) {
            self.kill(node);
            self.replace_folder(node);
            self.start(node);
        }
        let (machine, mut shards) = (&self.machines[node], self.cluster.shards(node));
        if shards.is_empty() {
            shards.extend(self.cluster.member(node));
        }
        let has_failed = shards
            .iter()
            .any(|shard| shard.context.engine.offline_cause().is_some());
        if has_failed || machine.is_restarting && machine.process.is_none() {
            self.restart(node);
        }
    }

    fn restart(&mut self, node: usize) {
        self.crash(node);
        self.start(node);
    }

    fn has_failed_log(&self, node: usize) -> bool {
        let mut logs = (self.cluster.shards(node).into_iter()).flat_map(|shard| shard.context.engine.partitions());
        logs.any(|log| log.check_healthy().is_err())
    }

    fn end_stall(&mut self) {
        tracing::info!(at = self.now, "the cluster stands still: {}", self.state());
        let failed = Vec::from_iter(self.cluster.nodes().filter(|node| self.has_failed_log(*node)));
        let waits_for_proof = |member: Member| member.coordinator().controller.quorum.with(|q| q.waits_for_proof());
        let waiting = (self.cluster.nodes()).filter(|node| self.cluster.member(*node).is_some_and(waits_for_proof));
        let waiting = Vec::from_iter(waiting);
        if !waiting.is_empty() {
            // The voters wait for one whose metadata log is gone.
            self.operator.ends_waits_for_proof = true;
            waiting.into_iter().for_each(|node| self.restart(node));
            self.cluster.count("waits for proof ended");
        } else if let Some(holder) = self.bad_holders().first().map(|(_, holder)| *holder) {
            let held = self.bad_holders().into_iter().filter(|(_, node)| *node == holder);
            self.operator.election = Some((held.map(|(key, _)| key).collect(), holder));
            self.kill(holder);
            self.cluster.count(STALLS);
        } else if !failed.is_empty() {
            // A broker rebuilds a replica once in ten minutes, and a sole replica never.
            failed.into_iter().for_each(|node| self.restart(node));
            self.cluster.count("restarts for failed logs");
        }
    }

    /// The partitions whose only in-sync or eligible replica is emptied, or has damage in uncommitted records or from
    /// the time when it was the only replica; and that replica's node. Other faults have disqualified its followers,
    /// so no broker can know that they have all that was acknowledged (docs/start/known-limits.md).
    fn bad_holders(&self) -> Vec<(PartitionKey, usize)> {
        let image = self.cluster.image();
        let held = image.partitions().filter_map(|(topic, index, p)| {
            let (&[holder], [], [_, _, ..]) = (&p.isr[..], &p.elr[..], &p.replicas[..]) else {
                return None;
            };
            let (key, node) = (topic.key(index), holder.0 as usize);
            let log = (self.cluster.replica(node, key)).and_then(|shard| shard.context.engine.partition(&key));
            let holes = |log: &Partition| log.damage().into_iter().filter_map(|mark| mark.offsets).flatten();
            let is_bad = self.machines[node].folder.get().is_new()
                || log.is_some_and(|log| {
                    holes(&log).any(|hole| hole.end > log.status().high_watermark || log.check_healthy().is_err())
                });
            is_bad.then_some((key, node))
        });
        held.collect()
    }

    /// Elects the running replicas with the most records, and starts the stopped node afterwards.
    fn elect_longest_logs(&mut self, keys: &[PartitionKey], stopped: usize) {
        let image = self.cluster.image();
        let is_waiting = |key: &&PartitionKey| {
            image.partition(&key.topic, key.partition).is_some()
                && self.cluster.leader_of(**key).is_none_or(|leader| leader == stopped)
        };
        let Some(&key) = keys.iter().find(is_waiting) else {
            (self.operator.election, self.operator.waits_since) = (None, self.now);
            return self.start(stopped);
        };
        let tip = |node: &usize| {
            let status = (self.cluster.replica(*node, key)?.context.engine.partition(&key)?).status();
            Some((status.latest_epoch, status.log_end))
        };
        if let (Some(member), Some(longest)) = (self.any_member(), self.cluster.nodes().max_by_key(tip)) {
            self.admin.elect_replica(&member, key, longest);
        }
    }
}
