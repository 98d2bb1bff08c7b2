//! Producers without idempotence, deletions of records, and the checks of the log.

use millrace_cluster::metadata::PartitionImage;
use millrace_engine::Offset;

use super::{Bug, KEY, MIN_INSYNC, TOPIC, UnacknowledgedProduce, World, node::Node};

impl World {
    /// A producer sends a record to a node that leads or believes that it does.
    pub(super) fn produce(&mut self) {
        let node = self.rng.below(self.nodes.len() as u64) as usize;
        if !self.active(node) || !self.rng.chance(2) {
            return;
        }
        let value = self.next_value;
        let n = &mut self.nodes[node];
        let Some(leader) = n.replica.leader().filter(|_| n.leads()) else {
            return;
        };
        // Producers with acks=1 are served even so.
        let all = leader.isr().len() >= MIN_INSYNC;
        if !all && !self.rng.chance(4) {
            return;
        }
        self.next_value += 1;
        let waiting = UnacknowledgedProduce {
            node,
            epoch: n.epoch(),
            offset: n.log_end(),
            value,
        };
        n.append((n.epoch(), value));
        if all {
            self.waiting.push(waiting);
        }
    }

    /// Somebody deletes records at a node that leads or believes that it does.
    pub(super) fn delete(&mut self) {
        let node = self.rng.below(self.nodes.len() as u64) as usize;
        if !self.active(node) || !self.rng.chance(20) {
            return;
        }
        let n = &mut self.nodes[node];
        if !n.leads() {
            return;
        }
        let to = n.high_watermark - self.rng.below(10) as i64;
        if to > n.log_start {
            n.log_start = to;
            self.deleting.push((node, n.epoch(), to));
        }
    }

    /// Answers deletions that all replicas in sync have made.
    pub(super) fn acknowledge_deletions(&mut self) {
        let mut still = Vec::new();
        for (node, epoch, to) in std::mem::take(&mut self.deleting) {
            let n = &self.nodes[node];
            let deleted = match n.replica.deleted(epoch, to) {
                _ if !self.active(node) => false,
                Some(Err(_)) => continue,
                deleted => deleted.is_some() || self.bug == Bug::AckDeletionEarly,
            };
            if deleted {
                self.deleted = self.deleted.max(to);
                self.outcome.deletions += 1;
            } else {
                still.push((node, epoch, to));
            }
        }
        self.deleting = still;
    }

    pub(super) fn acknowledge(&mut self) -> Result<(), String> {
        let mut still = Vec::new();
        for w in std::mem::take(&mut self.waiting) {
            if !self.active(w.node) {
                still.push(w);
                continue;
            }
            let n = &self.nodes[w.node];
            match n
                .replica
                .acknowledged(w.epoch, w.offset + 1, MIN_INSYNC, n.high_watermark)
            {
                None => still.push(w),
                Some(Ok(())) => self.acknowledged_at(w.offset, w.value)?,
                // The record may last or not; its producer is not told that it does.
                Some(Err(_)) => {}
            }
        }
        self.waiting = still;
        self.trace(self.outcome.acknowledged as u64);
        Ok(())
    }

    /// A producer was told that its record is at `offset`.
    pub(super) fn acknowledged_at(&mut self, offset: Offset, value: u64) -> Result<(), String> {
        self.outcome.acknowledged += 1;
        if let Some(other) = self.acknowledged.insert(offset, value) {
            return Err(self.fail(format!("offset {offset} was acknowledged as {other} and as {value}")));
        }
        match self.leader() {
            Some(leader) => self.holds(leader, offset, value),
            None => Ok(()),
        }
    }

    /// The node that leads under the latest epoch, once it knows.
    pub(super) fn leader(&self) -> Option<usize> {
        let current = self.image.partition(&TOPIC, 0)?;
        let leader = current.leader?.0 as usize;
        let n = &self.nodes[leader];
        (n.leads() && n.epoch() == current.leader_epoch).then_some(leader)
    }

    /// Fails unless a node's log has an acknowledged record.
    pub(super) fn holds(&self, node: usize, offset: Offset, value: u64) -> Result<(), String> {
        match self.nodes[node].log.get(offset.0 as usize) {
            Some((_, found)) if *found == value => Ok(()),
            _ => Err(self.fail(format!(
                "record {value} was acknowledged at {offset} and is not in the log of leader {node}"
            ))),
        }
    }

    /// Fails if a node has joined the ISR that lacks the last acknowledged record, or if more holders
    /// lack it than the slack allows.
    fn check_isr(&mut self) -> Result<(), String> {
        let (PartitionImage { mut isr, elr, .. }, slack) = (self.partition(), self.image.slack(&KEY));
        // With slack an eligible replica may be elected although it lacks records.
        isr.extend(elr.iter().filter(|_| slack > 0));
        if let Some((offset, value)) = self.acknowledged.last_key_value() {
            for node in isr.iter().filter(|n| !self.in_sync.contains(n)) {
                let n = &self.nodes[node.0 as usize];
                let found = n.log.get(offset.0 as usize).map(|(_, found)| found);
                // The controller does not know yet of a disk that is lost.
                if !n.emptied && found != Some(value) {
                    return Err(self.fail(format!(
                        "record {value} was acknowledged at {offset}, and node {node} joins the ISR without it"
                    )));
                }
            }
            let lacks = |n: &&Node| {
                n.log[..n.durable]
                    .get(offset.0 as usize)
                    .is_none_or(|(_, found)| found != value)
            };
            let holders = self.nodes.iter().filter(|n| isr.contains(&n.id) && !n.emptied);
            if self.at_majority.is_some() && holders.filter(lacks).count() > slack {
                return Err(self.fail(format!("more than {slack} holders lack record {value} at {offset}")));
            }
        }
        self.in_sync = isr;
        Ok(())
    }

    /// Fails if the latest leader would report an end that consumers have already passed.
    fn check_reported_end(&self) -> Result<(), String> {
        if let Some(leader) = self.leader()
            && let replica = &self.nodes[leader].replica
            && replica.check_end_known().is_ok()
            && let Some(end) = replica.high_watermark()
            && let Some((seen, _)) = self.visible.range(end..).next_back()
        {
            return Err(self.fail(format!(
                "offset {seen} was seen, and leader {leader} reports the end {end}"
            )));
        }
        Ok(())
    }

    pub(super) fn check(&mut self) -> Result<(), String> {
        self.check_isr()?;
        // It would find several planted bugs before the checks that they are meant to prove.
        if self.bug == Bug::None {
            self.check_reported_end()?;
        }
        for node in 0..self.nodes.len() {
            let n = &mut self.nodes[node];
            if !n.leads() {
                continue;
            }
            let (from, to) = (n.checked, n.high_watermark);
            n.checked = to;
            if to > n.log_end() {
                return Err(self.fail(format!("node {node} has a high watermark beyond its log")));
            }
            for offset in (from.0..to.0).map(Offset) {
                let value = self.nodes[node].log[offset.0 as usize].1;
                let known = match self.visible.get(&offset) {
                    Some(known) => *known,
                    None => {
                        self.visible.insert(offset, value);
                        self.seen_in_sequence(offset, value)?;
                        value
                    }
                };
                if known != value {
                    return Err(self.fail(format!(
                        "offset {offset} was seen as {known}, node {node} shows {value}"
                    )));
                }
            }
        }
        if let Some(leader) = self.leader()
            && self.nodes[leader].log_start < self.deleted
        {
            return Err(self.fail(format!(
                "records before {} were deleted, and leader {leader} has them from {} on",
                self.deleted, self.nodes[leader].log_start
            )));
        }
        // Once for each leadership: later acknowledgements are checked as they happen.
        if let Some(leader) = self.leader()
            && self.compared_epoch.replace(self.nodes[leader].epoch()) != Some(self.nodes[leader].epoch())
        {
            for (offset, value) in &self.acknowledged {
                self.holds(leader, *offset, *value)?;
            }
        }
        Ok(())
    }
}
