//! Faults.

use millrace_engine::Offset;

use super::{KEY, World};
use millrace_cluster::metadata::NodeId;

impl World {
    pub(super) fn heal(&mut self) {
        self.faults = false;
        for node in 0..self.nodes.len() {
            self.nodes[node].paused_until = 0;
            if !self.nodes[node].up {
                self.start(node);
            }
        }
    }

    pub(super) fn active(&self, node: usize) -> bool {
        self.nodes[node].up && self.nodes[node].paused_until <= self.now
    }

    pub(super) fn inject_fault(&mut self) {
        let node = self.rng.below(self.nodes.len() as u64) as usize;
        match self.rng.below(300) {
            0 if self.nodes[node].up => self.crash(node),
            1 | 2 if !self.nodes[node].up => self.start(node),
            3 => {
                self.nodes[node].paused_until = self.now + self.rng.below(300) as i64;
                self.log(|w| format!("node {node} is paused until {}", w.nodes[node].paused_until));
            }
            // Power is lost in a rack, or everywhere.
            7 if self.rng.chance(2) => {
                let all = self.rng.chance(2);
                for other in 0..self.nodes.len() {
                    if self.nodes[other].up && (all || other != node) {
                        self.crash(other);
                    }
                }
            }
            8 if self.nodes[node].up => self.lose_disk(node),
            // Not while the loss of a disk is still unknown: nobody would give up a replica then.
            9 if self.rng.chance(2) && !self.nodes.iter().any(|n| n.emptied) => self.reassign(),
            10 if self.rng.chance(2) && !self.nodes.iter().any(|n| n.emptied) => self.replace_replica(),
            11 if self.at_majority.is_some() => {
                self.at_majority = Some(!self.rng.chance(3));
                self.commit(self.image.clone());
            }
            4..7 => {
                let other = self.rng.below(self.nodes.len() as u64) as usize;
                self.cut_link(node, other);
            }
            _ => {}
        }
    }

    pub(super) fn crash(&mut self, node: usize) {
        let extra = self.nodes[node].log.len() - self.nodes[node].durable;
        let kept = self.nodes[node].durable + self.rng.below(extra as u64 + 1) as usize;
        let n = &mut self.nodes[node];
        n.truncate(Offset(kept as i64));
        n.durable = n.log.len();
        n.forget();
        if self.at_majority.is_some() {
            n.replica.distrust_log();
        }
        self.unread.retain(|(_, to, _)| *to != node);
        for other in 0..self.nodes.len() {
            self.cut_link(node, other);
        }
        self.waiting.retain(|w| w.node != node);
        self.producers_lose(node);
        self.trace(node as u64);
        self.log(|w| format!("node {node} crashes, its log ends at {}", w.nodes[node].log.len()));
    }

    /// A node loses its disk if another replica is sure to have all committed records, one node at a
    /// time: more is not survivable.
    pub(super) fn lose_disk(&mut self, node: usize) {
        let p = self.partition();
        let others = p.isr.iter().chain(&p.elr).filter(|n| n.0 as usize != node);
        if others.count() <= self.image.slack(&KEY) || self.nodes.iter().any(|n| n.emptied) {
            return;
        }
        self.crash(node);
        let n = &mut self.nodes[node];
        n.lose_log();
        n.checkpoint = None;
        n.emptied = true;
        n.directory += 1;
        self.log(|_| format!("node {node} loses its disk"));
    }

    pub(super) fn start(&mut self, node: usize) {
        self.nodes[node].up = true;
        self.nodes[node].started += 1;
        self.register(node);
    }

    /// A connection breaks. Messages in it are lost or read later, and leaders notice the loss.
    pub(super) fn cut_link(&mut self, a: usize, b: usize) {
        self.log(|_| format!("the connection of {a} and {b} breaks"));
        for (from, to) in [(a, b), (b, a)] {
            let Some(mut left) = self.links.remove(&(from, to)) else {
                continue;
            };
            if self.nodes[to].up && self.rng.chance(3) {
                let pause = self.rng.below(200) as i64;
                left.iter_mut().for_each(|(at, _)| *at += pause);
                self.unread.push((from, to, left));
            }
        }
        for (leader, follower) in [(a, b), (b, a)] {
            if let Some(leader) = self.nodes[leader].replica.leader_mut() {
                leader.lost(NodeId(follower as i32));
            }
        }
    }
}
