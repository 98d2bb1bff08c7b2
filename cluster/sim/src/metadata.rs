//! The controller: what is committed, and when nodes learn of it.

use super::{Bug, KEY, MIN_INSYNC, SESSION_MS, TOPIC, World};
use millrace_cluster::{
    controller::{
        brokers, failed_replicas,
        reassign::{self, Reassignment},
        yielding::{self, Yield},
    },
    metadata::{Image, MetadataRecord, NodeId, RECOVERY_LEVEL, Registration},
    replica::{Assignment, CommitRule, Verdict, Wait},
};
use millrace_engine::Offset;

pub(super) fn registration(node: NodeId, start: u64, directory: u8) -> Registration {
    Registration {
        node,
        incarnation: u128::from(start).to_be_bytes(),
        directory: [directory; 16],
        clients: Vec::new(),
        peers: Vec::new(),
        rack: None,
        min_insync: MIN_INSYNC as u32,
        start,
        levels: (0, RECOVERY_LEVEL),
    }
}

impl World {
    /// Commits an image. Nodes learn of it later, in order.
    pub(super) fn commit(&mut self, image: Image) {
        self.image = image;
        self.version += 1;
        let partition = self.partition();
        let rule = CommitRule::new(self.image.slack(&KEY), self.at_majority == Some(true));
        self.log(|w| {
            format!(
                "committed {:?}, {rule:?}, active {:?}",
                w.partition(),
                w.image.active().collect::<Vec<_>>()
            )
        });
        for node in 0..self.nodes.len() {
            // A broker ignores metadata from before its registration: it might lead under an epoch
            // that it has forgotten.
            if !self.nodes[node].up {
                continue;
            }
            let delay = self.rng.below(if self.faults { 25 } else { 3 }) as i64;
            let last = self.nodes[node].metadata.back().map_or(0, |(at, ..)| *at);
            self.nodes[node]
                .metadata
                .push_back(((self.now + delay).max(last), partition.clone(), rule));
        }
    }

    pub(super) fn change(&mut self, records: &[MetadataRecord]) {
        if !records.is_empty() {
            let next = self.image.apply(records);
            self.commit(next);
        }
    }

    pub(super) fn register(&mut self, node: usize) {
        self.heard[node] = self.now;
        let n = &mut self.nodes[node];
        let mut records = Vec::new();
        if std::mem::take(&mut n.emptied) {
            records = failed_replicas::emptied(&self.image, NodeId(node as i32));
        }
        let registration = registration(NodeId(node as i32), n.started, n.directory);
        let after = self.image.apply(&records);
        records.extend(brokers::register(&after, &registration).expect("no other folder is about"));
        self.change(&records);
    }

    /// Applies the metadata that has arrived at a node.
    pub(super) fn apply_metadata(&mut self, node: usize) -> Result<(), String> {
        while self.nodes[node]
            .metadata
            .front()
            .is_some_and(|(at, ..)| *at <= self.now)
        {
            let Some((_, image, rule)) = self.nodes[node].metadata.pop_front() else {
                break;
            };
            // Brokers install the latest image only.
            let has_next = self.nodes[node]
                .metadata
                .front()
                .is_some_and(|(at, ..)| *at <= self.now);
            if has_next && self.rng.chance(2) {
                continue;
            }
            self.log(|w| {
                let n = &w.nodes[node];
                format!(
                    "node {node}, log end {} high watermark {}, learns {image:?}",
                    n.log_end(),
                    n.high_watermark
                )
            });
            let now = self.now;
            let bug = self.bug;
            let min_insync = if bug == Bug::IgnoreMinInsync { 1 } else { MIN_INSYNC };
            let n = &mut self.nodes[node];
            let me = NodeId(node as i32);
            if !image.replicas.contains(&me) {
                // The replica is removed.
                n.lose_log();
                continue;
            }
            let followed = (n.replica.following(), n.epoch());
            n.image = image.clone();
            match n.replica.assign(&image, min_insync, rule, now) {
                Assignment::Leads | Assignment::Sole => {}
                Assignment::Elected => {
                    // What was appended as a follower is made durable first.
                    n.durable = n.log.len();
                    n.appends.clear();
                    let known = n.known_high_watermark();
                    n.decide(|replica, log| replica.begin_leading(image.leader_epoch, log, known, now));
                    n.checked = Offset(0);
                    self.outcome.elections += 1;
                    if let Some(other) = self.leaders.insert(image.leader_epoch, node)
                        && other != node
                    {
                        return Err(self.fail(format!("nodes {other} and {node} lead epoch {}", image.leader_epoch)));
                    }
                }
                Assignment::Follows => {
                    if bug == Bug::TruncateToHighWatermark && followed != (n.replica.following(), n.epoch()) {
                        let to = n.high_watermark;
                        n.truncate(to);
                    }
                }
            }
            self.nodes[node].publish();
        }
        Ok(())
    }

    /// An elected replica that compares logs begins to lead, or asks for another leader.
    pub(super) fn compare(&mut self, node: usize) {
        let (n, image) = (&mut self.nodes[node], &self.image);
        if !n.replica.is_comparing() {
            return;
        }
        let verdict = n
            .replica
            .compare(&n.image, |other| image.is_active(other), Wait::Briefly, self.now);
        if let Verdict::YieldTo(successor) = verdict {
            let records = yielding::elect(image, n.id, &[Yield::new(KEY, n.epoch(), successor)]);
            // Only in-sync and eligible replicas are sure to know of a deletion. A broker takes the others'
            // log start from the metadata (`src/broker/replication/deletions.rs`), which this model lacks.
            if !n.image.isr.contains(&successor) && !n.image.elr.contains(&successor) {
                self.deleted = Offset(0);
            }
            self.ask(records);
        }
    }

    /// Fences nodes without heartbeats; nodes that were fenced and are back register again.
    pub(super) fn fence(&mut self) {
        for node in 0..self.nodes.len() {
            let id = NodeId(node as i32);
            if self.image.is_active(id) && self.now - self.heard[node] > SESSION_MS {
                let records = brokers::fence(&self.image, id);
                self.change(&records);
            } else if !self.image.is_active(id) && self.active(node) && self.rng.chance(10) {
                self.register(node);
            }
        }
    }

    /// Asks the controller for a change. False: the answer is lost, and the change may be committed
    /// or not.
    pub(super) fn ask(&mut self, records: Vec<MetadataRecord>) -> bool {
        if self.faults && !records.is_empty() && self.rng.chance(4) {
            // The request is lost, or its answer is and the change is committed later.
            if self.rng.chance(2) {
                let at = self.now + self.rng.below(250) as i64;
                self.late = Some((at, self.version, records));
            }
            return false;
        }
        self.change(&records);
        true
    }

    /// Commits the late change, unless something else was committed before.
    pub(super) fn commit_late(&mut self) {
        if let Some((at, version, records)) = self.late.take() {
            if at > self.now {
                self.late = Some((at, version, records));
            } else if version == self.version {
                self.change(&records);
            }
        }
    }

    /// Removes one of three replicas in sync, and takes it on again at once.
    pub(super) fn replace_replica(&mut self) {
        let partition = self.partition();
        let all = reassign::target(&partition);
        if partition.isr.len() < 3 || all.len() < 3 {
            return;
        }
        let mut fewer = all.clone();
        fewer.remove(self.rng.below(all.len() as u64) as usize);
        for replicas in [fewer, all] {
            let wish = Reassignment {
                topic: TOPIC,
                partition: 0,
                replicas: Some(replicas),
            };
            if let Ok(record) = reassign::alter(&self.image, &wish) {
                self.change(record.as_slice());
            }
        }
    }

    /// Starts a reassignment, or cancels one.
    pub(super) fn reassign(&mut self) {
        let count = self.nodes.len() as u64;
        let mut replicas: Vec<NodeId> = (0..count as i32).map(NodeId).collect();
        for i in 0..replicas.len() {
            replicas.swap(i, self.rng.below(count) as usize);
        }
        replicas.truncate(3);
        let wish = Reassignment {
            topic: TOPIC,
            partition: 0,
            replicas: (!self.rng.chance(4)).then_some(replicas),
        };
        if let Ok(record) = reassign::alter(&self.image, &wish) {
            self.change(record.as_slice());
        }
    }
}
