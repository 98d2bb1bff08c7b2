//! What drivers of leaders and followers do: flushes, messages, answers.

use millrace_engine::Offset;

use super::{
    Bug, TOPIC, World,
    node::{Entry, Message},
};
use millrace_cluster::{
    controller::brokers::{self, IsrChange},
    metadata::NodeId,
    replica::{
        Answer, Leader, Next, Request, Stragglers,
        follower::{self, Decision, LastStatus},
        message::{FollowerStatus, Order},
    },
};

/// Begins a round of proposals, and returns the followers that are late.
fn find_stragglers(leader: &Leader, stragglers: &mut Stragglers, now: i64) -> Vec<NodeId> {
    if let Some(deadline_ms) = leader.straggler_deadline_ms(stragglers) {
        (leader.followers_behind()).for_each(|follower| stragglers.note_awaited(follower, deadline_ms, now));
    }
    stragglers.look(false, now).stragglers.into_keys().collect()
}

impl World {
    pub(super) fn send(&mut self, from: usize, to: usize, message: Message) {
        let delay = 1 + self.rng.below(if self.faults { 15 } else { 2 }) as i64;
        let queue = self.links.entry((from, to)).or_default();
        let last = queue.back().map_or(0, |(at, _)| *at);
        queue.push_back(((self.now + delay).max(last), message));
    }

    pub(super) fn flush(&mut self, node: usize) {
        if !self.rng.chance(3) {
            return;
        }
        if let Some((log_start, to, request)) = self.nodes[node].starting.take() {
            self.nodes[node].log_start = self.nodes[node].log_start.max(log_start);
            self.tells_log_start(node, to, &request);
        }
        let extra = self.nodes[node].log.len() - self.nodes[node].durable;
        if extra == 0 {
            return;
        }
        let more = 1 + self.rng.below(extra as u64) as usize;
        self.nodes[node].durable += more;
        self.nodes[node].publish();
        self.answer_appends(node);
    }

    /// A node stores a checkpoint of its high watermark now and then.
    pub(super) fn store_checkpoint(&mut self, node: usize) {
        if !self.rng.chance(40) {
            return;
        }
        let n = &mut self.nodes[node];
        n.store_checkpoint(match self.bug {
            Bug::CheckpointDurableEnd => n.durable_end(),
            _ => n.high_watermark,
        });
    }

    /// Answers the appends that are durable by now.
    pub(super) fn answer_appends(&mut self, node: usize) {
        let bug = self.bug;
        let n = &mut self.nodes[node];
        let durable = if bug == Bug::AckBeforeFlush {
            n.log_end()
        } else {
            n.durable_end()
        };
        let mut answers = Vec::new();
        while n.appends.front().is_some_and(|(end, _, _)| *end <= durable) {
            answers.extend(n.appends.pop_front());
        }
        for (end, to, request) in answers {
            self.answer(node, to, &request, FollowerStatus::Durable(end));
        }
    }

    pub(super) fn answer(&mut self, node: usize, to: usize, request: &Request, status: FollowerStatus) {
        let answer = Answer {
            key: request.key,
            epoch: request.epoch,
            round: request.round,
            status,
        };
        self.send(node, to, Message::Answer(answer));
    }

    /// Tells a leader what happened to its log, and proposes an ISR if it wants one.
    pub(super) fn tick(&mut self, node: usize) -> Result<(), String> {
        let (now, bug) = (self.now, self.bug);
        let image = &self.image;
        let n = &mut self.nodes[node];
        let (log_start, log_end, durable) = (n.log_start, n.log_end(), n.durable_end());
        let epoch = n.epoch();
        let Some(leader) = n.replica.leader_mut() else {
            return Ok(());
        };
        leader.local(log_start, log_end, durable);
        let is_settled = leader.is_settled();
        // A straggler's quiet period would outlast the time that a history has for recovery.
        let (stragglers, found) = match self.finds_stragglers && self.faults {
            true => {
                let found = find_stragglers(leader, &mut n.stragglers, now);
                (&n.stragglers, found)
            }
            false => (&Stragglers::default(), Vec::new()),
        };
        let proposal = leader.isr_proposal(stragglers, now, |other| brokers::incarnation(image, other));
        let slack = leader.proposed_slack();
        n.publish();
        if bug == Bug::HighWatermarkEarly {
            n.high_watermark = n.high_watermark.max(durable);
        }
        let Some(proposal) = proposal else {
            return Ok(());
        };
        if is_settled {
            return Err(self.fail(format!("leader {node} is settled, and proposes {proposal:?}")));
        }
        self.outcome.stragglers += usize::from(found.iter().any(|node| !proposal.nodes().contains(node)));
        let change = IsrChange::new((TOPIC, 0), epoch, proposal);
        let records = brokers::alter_isr(&self.image, NodeId(node as i32), [(&change, slack)]);
        let refused = records.is_empty();
        let answered = self.ask(records);
        let n = &mut self.nodes[node];
        let Some(leader) = n.replica.leader_mut() else {
            return Ok(());
        };
        // A refusal counts once the metadata that it was decided on has arrived.
        if answered && refused && n.metadata.is_empty() {
            leader.proposal_settled();
        } else if !answered || refused {
            leader.proposal_unanswered();
        }
        Ok(())
    }

    /// Sends what a leader's followers are due.
    pub(super) fn push(&mut self, node: usize) {
        let n = &mut self.nodes[node];
        let (epoch, log_start, high_watermark) = (n.epoch(), n.log_start, n.high_watermark);
        let Some(leader) = n.replica.leader_mut() else {
            return;
        };
        let mut requests = Vec::new();
        let followers: Vec<NodeId> = leader.followers().collect();
        for follower in followers {
            leader.schedule_note(follower);
            while let Some(next) = leader.next(follower) {
                let (round, order, batch) = match next {
                    Next::Order { round, order } => (round, order, Vec::new()),
                    Next::Batches { round, from } => {
                        let some: Vec<Entry> = n.log[from.0 as usize..].iter().take(4).copied().collect();
                        let end = from + some.len() as i64;
                        leader.sent(follower, round, from..end, some.len());
                        (round, Order::Append, some)
                    }
                };
                let first = match next {
                    Next::Batches { from, .. } => Some(from),
                    Next::Order { .. } => None,
                };
                let request = Request {
                    key: millrace_engine::PartitionKey {
                        topic: TOPIC,
                        partition: 0,
                    }
                    .into(),
                    epoch,
                    round,
                    high_watermark,
                    log_start,
                    order,
                };
                requests.push((follower.0 as usize, Message::Request(request, first, batch)));
            }
        }
        for (to, message) in requests {
            let truncates = matches!(&message, Message::Request(r, _, _) if matches!(r.order, Order::Truncate { .. }));
            self.send(node, to, message);
            // Orders to truncate are rare, and those that do most harm when they are late.
            if truncates && self.faults && self.rng.chance(4) {
                self.cut_link(node, to);
            }
        }
    }

    pub(super) fn deliver(&mut self) -> Result<(), String> {
        let links: Vec<(usize, usize)> = self.links.keys().copied().collect();
        for (from, to) in links {
            while self.active(to)
                && let Some(queue) = self.links.get_mut(&(from, to))
                && queue.front().is_some_and(|(at, _)| *at <= self.now)
                && let Some((_, message)) = queue.pop_front()
            {
                self.receive(from, to, message)?;
            }
        }
        let mut unread = std::mem::take(&mut self.unread);
        for (from, to, queue) in &mut unread {
            while self.active(*to)
                && queue.front().is_some_and(|(at, _)| *at <= self.now)
                && let Some((_, message)) = queue.pop_front()
            {
                self.receive(*from, *to, message)?;
            }
        }
        unread.retain(|(_, _, queue)| !queue.is_empty());
        self.unread.append(&mut unread);
        Ok(())
    }

    fn receive(&mut self, from: usize, to: usize, message: Message) -> Result<(), String> {
        self.log(|_| match &message {
            Message::Request(r, first, _) => format!(
                "{from} -> {to} epoch {} round {} {:?} {first:?} high watermark {}",
                r.epoch, r.round, r.order, r.high_watermark
            ),
            Message::Answer(a) => format!("{from} -> {to} epoch {} round {} {:?}", a.epoch, a.round, a.status),
        });
        match message {
            Message::Request(request, first, batch) => self.follow(to, from, request, first, batch),
            Message::Answer(answer) => {
                self.answered(to, from, &answer);
                Ok(())
            }
        }
    }

    pub(super) fn follow(
        &mut self,
        node: usize,
        from: usize,
        request: Request,
        first: Option<Offset>,
        batch: Vec<Entry>,
    ) -> Result<(), String> {
        let bug = self.bug;
        // Each entry is a batch of its own.
        let first = first.map(|offset| (offset, offset));
        let n = &mut self.nodes[node];
        let mut decision = n.decide(|replica, log| replica.follow(&request, NodeId(from as i32), first, log));
        if bug == Bug::ObeyLateOrders {
            let mut before = request.clone();
            before.round = before.round.wrapping_sub(1);
            let mut status = LastStatus::default();
            status.note(&before, FollowerStatus::Log(n.look().ends()));
            let follows = (n.replica.following(), n.epoch());
            decision = follower::decide(&request, NodeId(from as i32), first, follows, status, n.look());
        }
        match decision {
            Decision::Answer(status) => {
                self.answer_status(node, from, &request, status);
                return Ok(());
            }
            Decision::Note => {}
            Decision::Truncate { to } | Decision::Restart { at: to } => {
                if to < n.high_watermark {
                    let text = format!("node {node} is to truncate at {to}, below its high watermark");
                    return Err(self.fail(text));
                }
                n.truncate(to);
                n.appends.clear();
                self.outcome.truncations += 1;
                let status = FollowerStatus::Log(self.nodes[node].look().ends());
                self.answer_status(node, from, &request, status);
                return Ok(());
            }
            Decision::RestartAndAppend { at } => {
                return Err(self.fail(format!("node {node} is to begin inside a batch, at {at}")));
            }
            Decision::Append => {
                let first_new = n.log_end();
                batch.into_iter().for_each(|entry| n.append(entry));
                let end = n.log_end();
                n.appends.push_back((end, from, request.clone()));
                self.note_producers(node, first_new);
                self.answer_appends(node);
            }
        }
        let n = &mut self.nodes[node];
        n.publish();
        if request.order == Order::Note && request.log_start > Offset(0) {
            match follower::new_log_start(request.log_start, n.log_start, n.high_watermark) {
                Some(log_start) => n.starting = Some((log_start, from, request)),
                None => self.tells_log_start(node, from, &request),
            }
        }
        Ok(())
    }

    /// Answers at once, and again when the rest of the log is durable.
    fn answer_status(&mut self, node: usize, to: usize, request: &Request, status: FollowerStatus) {
        let n = &mut self.nodes[node];
        n.replica.answered(request, status);
        if let FollowerStatus::Log(ends) = status
            && !ends.is_durable()
        {
            n.appends.push_back((ends.log_end, to, request.clone()));
        }
        self.answer(node, to, request, status);
    }

    fn tells_log_start(&mut self, node: usize, to: usize, request: &Request) {
        let log_start = self.nodes[node].log_start;
        self.answer(node, to, request, FollowerStatus::LogStart(log_start));
    }

    pub(super) fn answered(&mut self, node: usize, from: usize, answer: &Answer) {
        let now = self.now;
        let n = &mut self.nodes[node];
        if n.epoch() != answer.epoch {
            return;
        }
        if let Some(leader) = n.replica.leader_mut() {
            leader.answered(
                NodeId(from as i32),
                answer.round,
                answer.status,
                &n.epochs,
                Offset(0),
                now,
            );
        }
        n.publish();
    }
}
