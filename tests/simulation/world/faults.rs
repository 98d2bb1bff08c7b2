//! Faults of processes, machines, disks and the network, and an operator's changes. None of them takes
//! what a disk has flushed.

use std::{rc::Rc, time::Duration};

use millrace_cluster::metadata::ConfigResource;
use millrace_engine::{PartitionKey, disk::sim::Fault, host::Host};

use super::{TURNS_MAX, World};
use crate::{
    admin,
    clients::plain,
    cluster::{Life, Member},
    node::{self, PARTITIONS, SESSION_MS, TOPIC_NAME, key},
    startup::{self, Folder},
};

const MONTH_MS: i64 = 30 * 86_400_000;

impl World {
    /// The process of a broker ends: it is killed, or its machine loses power.
    pub(crate) fn crash(&mut self, node: usize) {
        if self.machines[node].process.is_none() {
            return;
        }
        self.machines[node].is_restarting = false;
        match self.rng.below(if self.cluster.plan.keeps_unflushed { 3 } else { 6 }) {
            0 | 1 => self.kill(node),
            2 => self.end_process(node, Life::NoProcess, |host, rng| {
                host.after_kill_with_late_writes(Duration::from_millis(rng.below(500)))
            }),
            _ => self.cut_power(node),
        }
        self.crashes += 1;
        tracing::info!(node, at = self.now, "crashed");
    }

    pub(crate) fn kill(&mut self, node: usize) {
        self.machines[node].is_restarting = false;
        self.end_process(node, Life::NoProcess, |host, _| host.after_kill());
    }

    pub(crate) fn cut_power(&mut self, node: usize) {
        self.end_process(node, Life::Off, |host, rng| host.after_power_cut(rng));
        self.machines[node].folder.update(Folder::after_power_cut);
    }

    /// Tells a broker to stop in order.
    pub(crate) fn terminate(&mut self, node: usize) {
        self.machines[node].is_restarting = false;
        self.cluster.serving(node).iter().for_each(startup::terminate);
    }

    /// A machine stands still for so long.
    pub(crate) fn pause(&mut self, node: usize, ms: i64) {
        self.machines[node].paused_until = self.now + ms;
    }

    /// Call it once a millisecond while a history has faults.
    pub(crate) fn inject_fault(&mut self) {
        (self.operator.is_on_call, self.operator.waits_since) = (true, self.now);
        if self.cluster.plan.has_store {
            self.inject_store_fault();
        }
        let node = self.any_node();
        match self.rng.below(1_500) {
            0 => self.crash(node),
            // Power is lost everywhere.
            1 if self.rng.below(4) == 0 => self.cluster.nodes().for_each(|node| self.crash(node)),
            2..=21 if self.machines[node].away_until <= self.now => self.start(node),
            22 => self.machines[node].paused_until = self.now + self.rng.below(3 * SESSION_MS as u64) as i64,
            23 | 24 => self.machines[node].turns = 1 + self.rng.below(TURNS_MAX),
            // The next process finds what was durable before.
            25 if self.rng.below(2) == 0 => {
                let operations = self.rng.below(30);
                let fault = match self.rng.below(2) {
                    _ if self.cluster.plan.keeps_unflushed => Fault::WriteError(operations),
                    0 => Fault::WriteError(operations),
                    _ => Fault::FlushError(operations),
                };
                self.machines[node].host.inject(fault);
            }
            26..=29 => {
                let other = self.any_node();
                self.cluster.network.cut(node, other);
            }
            // It is cut off from all others, and clients still reach it.
            30 => {
                let ms = self.rng.below(3 * SESSION_MS as u64) as i64;
                self.cluster
                    .nodes()
                    .for_each(|other| self.cluster.network.cut_for(node, other, ms));
            }
            200..=202 if self.cluster.plan.has_slow_faults => self.inject_slow_fault(node),
            203 if self.cluster.plan.has_slow_faults => self.overload(node),
            300..=305 => self.damage(),
            // Bits rot only while all replicas are in sync, so most attempts do nothing.
            400..=499 if self.cluster.plan.has_bit_rot => _ = self.rot_one_batch(),
            operation => {
                if let Some(member) = self.cluster.serving(node) {
                    self.operate(operation, &member);
                }
            }
        }
    }

    /// A machine gets less CPU time than its work needs, for up to a second.
    fn overload(&mut self, node: usize) {
        let host = self.host(node).clone();
        let time = Duration::from_millis(self.rng.below(1_000));
        host.limit_cpu(Some(1 + self.rng.below(8) as usize));
        self.host(node).spawn_urgent(async move {
            host.sleep(time).await;
            host.limit_cpu(None);
        });
        self.cluster.count("overloads");
    }

    fn any_node(&mut self) -> usize {
        self.rng.below(self.cluster.plan.nodes as u64) as usize
    }

    fn inject_slow_fault(&mut self, node: usize) {
        let host = self.host(node).clone();
        let event = match self.rng.below(19) {
            0..=1 => {
                host.set_disk_latency(Duration::from_millis(self.rng.below(12)));
                "slow disks"
            }
            2..=3 => {
                host.hang_disk(Duration::from_millis(self.rng.below(3_000)));
                "hanging disks"
            }
            4..=5 => {
                self.terminate(node);
                "orderly stops"
            }
            7..=8 => {
                let (to, ms) = (self.any_node(), self.rng.below(2 * SESSION_MS as u64));
                self.cluster.network.hold(node, to, ms as i64);
                "one-way stalls"
            }
            16..=17 => {
                self.cluster
                    .network
                    .delay(node, self.rng.below(SESSION_MS as u64 / 2) as i64);
                "slow links"
            }
            // A single broker has nothing to compare its clock with.
            18 if self.cluster.plan.nodes > 1 => {
                // Only one machine of a history has a wrong clock.
                let (node, months) = (
                    self.cluster.plan.seed as usize % self.cluster.plan.nodes,
                    self.rng.below(3) as i64 - 1,
                );
                self.host(node).set_wall_clock_error(months * MONTH_MS);
                "wrong clocks"
            }
            6 => {
                self.crash(node);
                self.machines[node].away_until = self.now + 2_000 + self.rng.below(3_000) as i64;
                "long absences"
            }
            _ => {
                let (key, time) = (self.any_partition(), Duration::from_millis(self.rng.below(600)));
                let asked = self.any_node();
                let Some(member) = self.cluster.serving(asked) else {
                    return;
                };
                // A hanging disk delays the metadata that ends a leadership.
                host.hang_disk(Duration::from_millis(self.rng.below(2) * 300));
                self.admin.remove_replica(&member, key, node, time);
                "replicas removed"
            }
        };
        tracing::info!(node, at = self.now, event);
        self.cluster.count(event);
    }

    /// A partition to reassign: of the topic that every history has, or of the plain one.
    fn any_partition(&mut self) -> PartitionKey {
        let partition = self.rng.below(u64::from(PARTITIONS)) as u32;
        match self.cluster.plan.plain_interval_ms {
            // A mirror's copy of the topic has another id.
            0 => (self.cluster.image().topic(TOPIC_NAME)).map_or(key(partition), |topic| topic.key(partition)),
            // The operator would remove sound copies.
            _ if self.cluster.plan.has_bit_rot => key(partition),
            _ => [key, plain, plain][self.rng.below(3) as usize](partition),
        }
    }

    /// Removes followers of a partition, and adds them again at once. With a bad disk two replicas stay, so
    /// that one is sound.
    pub(crate) fn replace_followers(&mut self, member: &Member, key: PartitionKey) {
        let followers = match self.cluster.plan.bad_disk {
            Some(_) => 1 << self.any_node(),
            None => self.rng.below(1 << self.cluster.plan.nodes),
        };
        self.admin.replace_followers(member, key, followers);
    }

    fn operate(&mut self, operation: u64, member: &Member) {
        match operation {
            31..=33 => {
                let key = self.any_partition();
                self.replace_followers(member, key);
            }
            // A restore needs a cluster without topics.
            34..=37 if self.cluster.plan.shared_bucket.is_none() => self.admin.recreate_topic(member),
            38..=41 => self.admin.elect_preferred(member),
            42..=141 if self.elects_uncleanly => self.admin.elect_outsiders(member),
            142..=145 => self.move_any_replica(member.context.shared.node_id.0 as usize),
            146..=148 if self.cluster.plan.has_majorities => {
                let quorum = if operation == 146 { "isr" } else { "majority" };
                let setting = node::setting(ConfigResource::Broker(None), "commit.quorum", quorum);
                self.admin.apply(member, vec![setting]);
            }
            // A short stall leaves a replica behind the majority, and in the ISR.
            149..=154 if self.cluster.plan.has_majorities => {
                let node = member.context.shared.node_id.0 as usize;
                let (to, ms) = (
                    self.rng.below(self.cluster.plan.nodes as u64 + 1) as usize,
                    self.rng.below(200),
                );
                match to == self.cluster.plan.nodes {
                    true => self.host(node).hang_disk(Duration::from_millis(ms)),
                    false => self.cluster.network.hold(node, to, ms as i64),
                }
            }
            155..=160 if self.cluster.plan.has_pins => {
                let (topic, cores) = (self.any_partition().topic, self.rng.below(3) as usize);
                if member.context.reserved().grant(&topic).is_some() {
                    self.cluster.count("changes of pins");
                }
                self.admin.pin(member, topic, cores);
            }
            _ => {}
        }
    }

    /// Asks a node to move a replica of any topic to its next core.
    fn move_any_replica(&mut self, node: usize) {
        let image = self.cluster.image();
        let keys: Vec<PartitionKey> = image.partitions().map(|(topic, index, _)| topic.key(index)).collect();
        let Some(&key) = keys.get(self.rng.below(keys.len() as u64) as usize) else {
            return;
        };
        let wire = Rc::clone(&self.wire);
        self.wire.host.spawn(async move {
            let core = || Some(wire.cluster.replica(node, key)?.context.shard);
            let Some(from) = core() else { return };
            admin::move_to_core(&wire, node, key, (from + 1) % wire.cluster.plan.shards).await;
            wire.sleep(300).await;
            if core().is_some_and(|now| now != from) {
                wire.cluster.count("core moves");
            }
        });
    }

    /// Ends the faults. Damage stays, and so may a disk error that was arranged.
    pub(crate) fn heal(&mut self) {
        self.cluster.network.heal();
        self.cluster.lookups_fail.set(false);
        self.heal_store();
        // A slower machine would be a straggler again and again, with ever longer quiet periods.
        let turns = self.machines.iter().map(|machine| machine.turns).max().unwrap_or(1);
        for node in self.cluster.nodes() {
            let machine = &mut self.machines[node];
            (machine.paused_until, machine.away_until, machine.turns) = (0, 0, turns);
            machine.host.set_disk_latency(Duration::ZERO);
            machine.host.set_wall_clock_error(0);
            machine.is_restarting = true;
            self.start(node);
        }
    }
}
