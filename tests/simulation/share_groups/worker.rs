//! A member of a share group. The ledger sees every response, even one that the worker has stopped waiting
//! for, so a lost response hides nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use millrace_cluster::{
    group::modern::Heartbeat,
    metadata::NodeId,
    share::partition::{Holder, Verdict},
};
use millrace_engine::{Offset, PartitionKey, host::Host};
use millrace_net::kafka::{errors::ResponseError, messages::share_fetch::PartitionData};

use super::{
    ClientsShared, GROUPS, coordinator,
    ledger::{Answer, Leadership, Request},
    session::{self, Session},
};
use crate::{
    connection::Connection,
    heartbeats::{self, keys_of},
    logs,
    node::{LOCK_MS, TABLE_NAME, TOPIC_NAME},
    requests,
    wire::PATIENCE_MS,
};

struct Worker {
    shared: Rc<ClientsShared>,
    group: usize,
    heartbeat: Heartbeat,
    heartbeat_due: i64,
    /// All partitions that it was ever assigned, so that workers compete.
    partitions: BTreeSet<PartitionKey>,
    /// Its share session with each broker.
    sessions: BTreeMap<usize, Session>,
}

/// Runs one process after another.
pub(super) async fn run(shared: Rc<ClientsShared>, group: usize) {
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
        match heartbeats::send(wire, coordinator(wire, self.group), self.heartbeat.clone()).await {
            Some(Ok(response)) => {
                self.heartbeat.member_epoch = response.member_epoch;
                self.heartbeat_due = wire.now() + i64::from(response.interval_ms);
                self.partitions.extend(response.assignment.iter().flat_map(keys_of));
            }
            Some(Err(ResponseError::UnknownMemberId | ResponseError::FencedMemberEpoch)) => {
                self.heartbeat.member_epoch = 0;
            }
            Some(Err(ResponseError::NotCoordinator | ResponseError::CoordinatorLoadInProgress)) | None => {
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
        // Now and then its metadata is out of date.
        let Some(node) = (wire.strikes(10).then(|| wire.any_node())).or_else(|| wire.cluster.leader_of(key)) else {
            return;
        };
        if !self.sessions.contains_key(&node) {
            let session = Session::open(wire, node, GROUPS[group], shared.new_holder());
            self.sessions.extend(session.map(|session| (node, session)));
        }
        let is_there = |other: &PartitionKey| *other == key || wire.cluster.leader_of(*other) == Some(node);
        let keys = self.partitions.iter().copied().filter(is_there).collect();
        let fetching =
            async move |shared: &ClientsShared, session: &mut Session| fetch(shared, session, group, keys).await;
        for (key, delivery) in self.call(node, fetching).await.unwrap_or_default() {
            if !self.work(node, key, &delivery).await {
                return;
            }
        }
    }

    /// Makes a request in the session with a node. Without a response in time the worker hangs up, and the
    /// request goes on in a task of its own.
    async fn call<T: 'static>(
        &mut self,
        node: usize,
        request: impl AsyncFnOnce(&ClientsShared, &mut Session) -> Option<T> + 'static,
    ) -> Option<T> {
        let mut session = self.sessions.remove(&node)?;
        let (holder, connection) = (session.holder, Rc::clone(&session.connection));
        let (shared, wire, (respond, response)) = (Rc::clone(&self.shared), &self.shared.wire, flume::bounded(1));
        wire.host.spawn(async move {
            match request(&shared, &mut session).await {
                Some(result) => _ = respond.send((session, result)),
                None => hang_up(&shared, &session.connection, holder),
            }
        });
        match wire.timeout(PATIENCE_MS, response.recv_async()).await {
            Some(Ok((session, result))) if !wire.strikes(40) => {
                self.sessions.insert(node, session);
                Some(result)
            }
            _ => {
                hang_up(&self.shared, &connection, holder);
                None
            }
        }
    }

    /// False if the session is lost.
    async fn work(&mut self, node: usize, key: PartitionKey, delivery: &PartitionData) -> bool {
        let wire = Rc::clone(&self.shared.wire);
        let present: BTreeSet<Offset> = logs::records(delivery.records.clone())
            .iter()
            .map(|(at, _)| *at)
            .collect();
        let acquired = delivery
            .acquired_records
            .iter()
            .flat_map(|run| run.first_offset..=run.last_offset);
        let offsets: Vec<Offset> = acquired.map(Offset).collect();
        if wire.strikes(24) {
            // It takes longer than a lock lasts, and may renew it in time.
            wire.sleep(2 * LOCK_MS as u64 / 3).await;
            let renewals = offsets.iter().map(|offset| (*offset, Verdict::Renew)).collect();
            if wire.one_in(2) && !self.acknowledge(node, key, renewals).await {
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
        self.acknowledge(node, key, later).await && self.acknowledge(node, key, verdicts).await
    }

    /// False if the session is lost.
    async fn acknowledge(&mut self, node: usize, key: PartitionKey, verdicts: Vec<(Offset, Verdict)>) -> bool {
        if verdicts.is_empty() {
            return true;
        }
        let group = self.group;
        let acknowledging = async move |shared: &ClientsShared, session: &mut Session| {
            acknowledge(shared, session, (group, key), verdicts).await
        };
        self.call(node, acknowledging).await.is_some()
    }

    /// Hangs up, and leaves or dies.
    async fn end(mut self) {
        for session in std::mem::take(&mut self.sessions).into_values() {
            hang_up(&self.shared, &session.connection, session.holder);
        }
        if !self.shared.wire.strikes(2) {
            self.heartbeat.member_epoch = -1;
            let wire = &self.shared.wire;
            heartbeats::send(wire, coordinator(wire, self.group), self.heartbeat).await;
        }
    }
}

/// Ends a session. A broker that has died releases nothing: its successor drops the locks. One that runs closes the
/// connections of a core that a pin reserves, which also ends their sessions.
fn hang_up(shared: &ClientsShared, connection: &Connection, holder: Holder) {
    let cluster = &shared.wire.cluster;
    if !connection.is_closed() || cluster.plan.has_pins && cluster.serving(connection.node).is_some() {
        shared.ledger.borrow_mut().part(holder);
        connection.shut_down();
    }
}

/// A request as it is sent. `None` if the broker has died.
fn begin(shared: &ClientsShared, session: &Session, group: usize, key: PartitionKey) -> Option<Request> {
    let (cluster, node) = (&shared.wire.cluster, session.connection.node);
    let member = cluster.replica(node, key).or_else(|| cluster.serving(node))?;
    Some(Request {
        group,
        key,
        holder: session.holder,
        leadership: Leadership::of(
            NodeId(node as i32),
            &member.context.view().image,
            &shared.wire.cluster,
            key,
        ),
        event: shared.ledger.borrow_mut().event(),
        at: shared.wire.now(),
    })
}

async fn fetch(
    shared: &ClientsShared,
    session: &mut Session,
    group: usize,
    keys: BTreeSet<PartitionKey>,
) -> Option<Vec<(PartitionKey, PartitionData)>> {
    let request = |key: &PartitionKey| Some((*key, begin(shared, session, group, *key)?));
    let begun: BTreeMap<_, _> = keys.iter().map(request).collect::<Option<_>>()?;
    let response = session.fetch(&keys, 1 + shared.wire.below(12) as i32, 40).await?;
    let (mut deliveries, mut is_empty) = (Vec::new(), true);
    for (key, data) in session::partitions(response) {
        is_empty &= data.error_code == 0 && data.acquired_records.is_empty();
        match requests::result(data.error_code) {
            Ok(()) if !data.acquired_records.is_empty() => {
                let has_lasted = begun[&key].leadership.has_lasted(&shared.wire.cluster, key);
                shared.check(|ledger, now| ledger.deliver(&begun[&key], has_lasted, &data, now));
                deliveries.push((key, data));
            }
            Err(ResponseError::UnknownTopicOrPartition) => {
                let text = format!("{key} is assigned in {}, and has no state: {data:?}", GROUPS[group]);
                shared.wire.cluster.violate(text);
            }
            _ => {}
        }
    }
    if is_empty {
        shared.count("empty fetches");
    }
    Some(deliveries)
}

async fn acknowledge(
    shared: &ClientsShared,
    session: &mut Session,
    (group, key): (usize, PartitionKey),
    verdicts: Vec<(Offset, Verdict)>,
) -> Option<()> {
    let request = begin(shared, session, group, key)?;
    let locked_until = shared.ledger.borrow_mut().begin_acknowledgement(&request, &verdicts);
    let result = session.acknowledge(key, &verdicts).await;
    let has_lasted = request.leadership.has_lasted(&shared.wire.cluster, key);
    let answer = match result {
        Some(Ok(())) => Answer::Confirmed,
        Some(Err(error @ (ResponseError::InvalidRecordState | ResponseError::InvalidRequest))) => {
            Answer::Refused(format!("{error:?}"))
        }
        _ => Answer::Unknown,
    };
    shared.check(|ledger, now| {
        let had_locks = has_lasted && now < locked_until;
        ledger.end_acknowledgement(&request, &verdicts, had_locks, answer)
    });
    result.map(|_| ())
}
