//! A member of a share group. It does what the handlers of ShareFetch and ShareAcknowledge would,
//! and tells the ledger from the broker's side, so a lost response hides nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use millrace::share::partitions::{Delivery, Fetch, ShareError, Ticket};
use millrace_cluster::{
    group::{
        GroupError,
        modern::{Heartbeat, HeartbeatError},
    },
    share::partition::{Acknowledgement, Holder, Verdict},
};
use millrace_engine::{Offset, PartitionKey, host::Host};

use super::{
    COORDINATOR, GROUPS, Shared,
    ledger::{Answer, Leadership, Request},
};
use crate::{
    cluster::{Member, NODES},
    heartbeats::{self, keys_of},
    logs,
    node::{LOCK_MS, TABLE_NAME, TOPIC_NAME},
    wire::{PATIENCE_MS, To},
};

struct Worker {
    shared: Rc<Shared>,
    group: usize,
    heartbeat: Heartbeat,
    heartbeat_due: i64,
    /// All partitions that it was ever assigned, so that workers compete.
    partitions: BTreeSet<PartitionKey>,
    /// Its share session with each broker.
    sessions: BTreeMap<usize, Holder>,
}

pub(super) fn fetch_request(group: usize, holder: Holder, keys: &[PartitionKey], max_records: usize) -> Fetch {
    Fetch {
        group: GROUPS[group].into(),
        holder,
        partitions: keys.to_vec(),
        max_records,
        is_record_limit: !max_records.is_multiple_of(2),
        max_bytes: 1 << 20,
        at_least_one: true,
        wait: Duration::from_millis(40),
    }
}

/// Runs one process after another.
pub(super) async fn run(shared: Rc<Shared>, group: usize) {
    let wire = &shared.wire;
    while !wire.is_closing.get() {
        let mut worker = Worker {
            shared: Rc::clone(&shared),
            group,
            heartbeat: Heartbeat {
                is_share: true,
                group: GROUPS[group].into(),
                member_id: format!("worker-{}", shared.new_holder().0),
                topics: Some(vec![TOPIC_NAME.into(), TABLE_NAME.into()]),
                ..Heartbeat::default()
            },
            heartbeat_due: 0,
            partitions: BTreeSet::new(),
            sessions: BTreeMap::new(),
        };
        while !wire.is_closing.get() && !wire.strikes(50) {
            worker.beat().await;
            worker.poll().await;
            wire.sleep(wire.below(10)).await;
        }
        worker.end().await;
    }
}

impl Worker {
    async fn beat(&mut self) {
        let wire = &self.shared.wire;
        if wire.now() < self.heartbeat_due {
            return;
        }
        match heartbeats::send(wire, COORDINATOR, self.heartbeat.clone()).await {
            Some(Ok(response)) => {
                self.heartbeat.member_epoch = response.member_epoch;
                self.heartbeat_due = wire.now() + i64::from(response.interval_ms);
                self.partitions.extend(response.assignment.iter().flat_map(keys_of));
            }
            Some(Err(HeartbeatError::Group(GroupError::UnknownMember | GroupError::FencedMemberEpoch))) => {
                self.heartbeat.member_epoch = 0;
            }
            Some(Err(HeartbeatError::Group(GroupError::NotCoordinator | GroupError::Loading))) | None => {
                self.heartbeat_due = wire.now() + 20;
            }
            Some(Err(error)) => wire
                .cluster
                .violate(format!("{} is told {error:?}", self.heartbeat.member_id)),
        }
    }

    /// Fetches from one broker, and works on what it gets.
    async fn poll(&mut self) {
        let shared = Rc::clone(&self.shared);
        let (wire, group) = (&shared.wire, self.group);
        let chosen = wire.below(self.partitions.len().max(1) as u64) as usize;
        let Some(&key) = self.partitions.iter().nth(chosen) else {
            return;
        };
        let leader_of = |key| {
            wire.cluster
                .leader(key)
                .map(|leader| leader.context.shared.node_id.0 as usize)
        };
        // Now and then its metadata is out of date.
        let Some(node) = (wire.strikes(10).then(|| wire.any_node())).or_else(|| leader_of(key)) else {
            return;
        };
        let holder = *self.sessions.entry(node).or_insert_with(|| shared.new_holder());
        let keys = (self.partitions.iter()).filter(|other| **other == key || leader_of(**other) == Some(node));
        let keys: Vec<_> = keys.copied().collect();
        let (max_records, checker) = (1 + wire.below(12) as usize, Rc::clone(&shared));
        let handle = move |member| {
            fetch(
                Rc::clone(&checker),
                member,
                group,
                fetch_request(group, holder, &keys, max_records),
            )
        };
        let Some(deliveries) = wire.ask_once(To::Node(node), PATIENCE_MS, handle).await else {
            return self.hang_up(node);
        };
        for (key, delivery) in deliveries {
            if !self.work(node, holder, key, &delivery).await {
                return self.hang_up(node);
            }
        }
    }

    /// False if the session is lost.
    async fn work(&self, node: usize, holder: Holder, key: PartitionKey, delivery: &Delivery) -> bool {
        let wire = &self.shared.wire;
        let present: BTreeSet<Offset> = logs::records(delivery.records.clone())
            .iter()
            .map(|(at, _)| *at)
            .collect();
        let acquired = delivery
            .acquired
            .iter()
            .flat_map(|run| run.offsets.start.0..run.offsets.end.0);
        let offsets: Vec<Offset> = acquired.map(Offset).collect();
        if wire.strikes(60) {
            // It takes longer than a lock lasts, and may renew it in time.
            wire.sleep(2 * LOCK_MS as u64 / 3).await;
            let renewals = offsets.iter().map(|offset| (*offset, Verdict::Renew)).collect();
            if wire.one_in(2) && !self.acknowledge(node, holder, key, renewals).await {
                return false;
            }
            wire.sleep(2 * LOCK_MS as u64 / 3).await;
        }
        if wire.strikes(30) {
            // It never acknowledges.
            return true;
        }
        let verdict = |offset: &Offset| match wire.below(20) {
            _ if !present.contains(offset) => Verdict::Gap,
            // No worker gets through these.
            _ if offset.0 % 37 == 5 => Verdict::Release,
            0 => Verdict::Reject,
            1 | 2 => Verdict::Release,
            _ => Verdict::Accept,
        };
        let mut verdicts: Vec<_> = offsets.iter().map(|offset| (*offset, verdict(offset))).collect();
        let later = verdicts.split_off(wire.below(verdicts.len() as u64 * 3 + 1).min(verdicts.len() as u64) as usize);
        wire.sleep(wire.below(15)).await;
        self.acknowledge(node, holder, key, later).await && self.acknowledge(node, holder, key, verdicts).await
    }

    /// False if there is no response.
    async fn acknowledge(
        &self,
        node: usize,
        holder: Holder,
        key: PartitionKey,
        verdicts: Vec<(Offset, Verdict)>,
    ) -> bool {
        if verdicts.is_empty() {
            return true;
        }
        let (shared, group) = (Rc::clone(&self.shared), self.group);
        let handle = move |member| acknowledge(Rc::clone(&shared), member, (group, holder), key, verdicts.clone());
        self.shared
            .wire
            .ask_once(To::Node(node), PATIENCE_MS, handle)
            .await
            .is_some()
    }

    fn hang_up(&mut self, node: usize) {
        let Some(holder) = self.sessions.remove(&node) else {
            return;
        };
        let Some(member) = self.shared.wire.cluster.serving(node) else {
            return;
        };
        let (shared, group) = (Rc::clone(&self.shared), GROUPS[self.group]);
        member.context.host.clone().spawn(async move {
            shared.ledger.borrow_mut().part(holder);
            member.shares.release(group, holder);
        });
    }

    /// Closes its sessions and leaves, or dies.
    async fn end(mut self) {
        (0..NODES).for_each(|node| self.hang_up(node));
        if !self.shared.wire.strikes(2) {
            self.heartbeat.member_epoch = -1;
            heartbeats::send(&self.shared.wire, COORDINATOR, self.heartbeat).await;
        }
    }
}

/// A request as it arrives at a broker.
fn arrive(shared: &Shared, member: &Member, (group, holder): (usize, Holder), key: PartitionKey) -> Request {
    Request {
        group,
        key,
        holder,
        leadership: Leadership::of(member.context.shared.node_id, &member.context.view().image, key),
        event: shared.ledger.borrow_mut().event(),
        at: shared.wire.now(),
    }
}

async fn fetch(shared: Rc<Shared>, member: Member, group: usize, fetch: Fetch) -> Vec<(PartitionKey, Delivery)> {
    let request = |key: &PartitionKey| (*key, arrive(&shared, &member, (group, fetch.holder), *key));
    let requests: BTreeMap<_, _> = fetch.partitions.iter().map(request).collect();
    let results = member.shares.fetch(&fetch, &Ticket::default()).await;
    if results.is_empty() {
        shared.count("empty fetches");
    }
    let mut deliveries = Vec::new();
    for (key, result) in results {
        match result {
            Ok(delivery) => {
                let has_lasted = requests[&key].leadership.has_lasted(&shared.wire.cluster.image(), key);
                shared.check(|ledger, now| ledger.deliver(&requests[&key], has_lasted, &delivery, now));
                deliveries.push((key, delivery));
            }
            Err(ShareError::NotInitialized) => {
                (shared.wire.cluster).violate(format!("{key} is assigned in {}, and has no state", GROUPS[group]));
            }
            Err(_) => {}
        }
    }
    deliveries
}

async fn acknowledge(
    shared: Rc<Shared>,
    member: Member,
    who: (usize, Holder),
    key: PartitionKey,
    verdicts: Vec<(Offset, Verdict)>,
) {
    let mut runs: Vec<Acknowledgement> = Vec::new();
    for &(offset, verdict) in &verdicts {
        match runs
            .last_mut()
            .filter(|run| run.offsets.end == offset && run.verdict == verdict)
        {
            Some(run) => run.offsets.end = offset + 1,
            None => runs.push(Acknowledgement {
                offsets: offset..offset + 1,
                verdict,
            }),
        }
    }
    let request = arrive(&shared, &member, who, key);
    let locked_until = shared.ledger.borrow_mut().begin_acknowledgement(&request, &verdicts);
    let result = member.shares.acknowledge(GROUPS[who.0], key, who.1, &runs).await;
    let has_lasted = request.leadership.has_lasted(&shared.wire.cluster.image(), key);
    let answer = match result {
        Ok(()) => Answer::Confirmed,
        Err(ShareError::Acknowledge(error)) => Answer::Refused(error.to_string()),
        Err(_) => Answer::Unknown,
    };
    shared.check(|ledger, now| {
        let had_locks = has_lasted && now < locked_until;
        ledger.end_acknowledgement(&request, &verdicts, had_locks, answer)
    });
}
