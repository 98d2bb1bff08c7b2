//! Sends to followers: one stream to each shard of another node, for all partitions that this shard
//! leads and that one follows.
//!
//! A stream to in-sync followers stays open however long its partitions are quiet, so that no append waits for a
//! handshake and for probes. Its connection notices a failure only when it sends. So the stream has heartbeats for a
//! while after its last request, and then rests.
//!
//! The connection to in-sync followers buffers little. So on a link that is the bottleneck, bulk waits among the
//! [`DuePartitions`], and a light topic waits only for the batch that is being sent.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use millrace_cluster::{
    metadata::NodeId,
    replica::{
        Answer, Next, Request,
        frames::{self, Shipment},
        message::{FollowerStatus, Order},
    },
};
use millrace_engine::{
    Offset, PartitionKey, PartitionSet, ReadError, ShardId, format::batch::Batch, host::Host, sync::WaitList,
};
use millrace_load::is_light;
use millrace_net::{
    backoff::Backoff,
    quic::{LinkError, PathStats},
};

use super::{
    Replication, after, backpressure,
    due_partitions::DuePartitions,
    leading,
    services::{Platform, ReceiveFrames, SendFrames},
    slot::Slot,
    stragglers,
    streak::Streak,
    throttle,
};
use crate::shard::context::Context;

/// Bytes of batches in one frame.
const FRAME_BYTES: usize = 512 << 10;
/// Bytes of frames that are handed to the stream at once.
const SEND_BYTES: usize = 1 << 20;
/// Time between two fits of the send buffer while it is full. The path's rate may double with each round trip.
const REFIT: Duration = Duration::from_millis(20);
/// Partitions that are looked at before other tasks have their turn.
const AT_ONCE: usize = 128;
/// Pause after the first failure to connect; each further one doubles it.
const RETRY_MIN: Duration = Duration::from_millis(20);
/// Longest pause between attempts to connect.
const RETRY_MAX: Duration = Duration::from_millis(500);
/// Pause before a follower that has not heard of the leader epoch yet is probed again.
const NOT_YET: Duration = Duration::from_millis(20);
/// Time after which a stream to followers that catch up is closed if none does.
const IDLE: Duration = Duration::from_secs(5);
/// Time after which a stream to in-sync followers rests, or is closed if it leads to none any more.
const LIVE_IDLE: Duration = Duration::from_secs(30);
/// Pause between the heartbeats of a stream that has nothing to send, until the stream rests or closes.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// Pause before a follower whose log has failed is probed again.
const FAILED: Duration = Duration::from_secs(1);

/// Followers out of sync have links of their own, in the background task queue: reading old batches
/// for them from the disk does not delay replicas in sync.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Lane {
    /// For replicas in sync.
    Live,
    /// For followers out of sync.
    CatchUp,
    /// For those of them that get too little time in the background, because the core is saturated.
    Starved,
}

/// Why a stream has ended.
enum Ended {
    /// Nothing was to be sent for [`IDLE`] or [`LIVE_IDLE`], and no in-sync follower needs the stream.
    Idle,
    Failed(LinkError),
}

fn has_died() -> LinkError {
    LinkError::Lost("the process of the other node has died".into())
}

/// Node, shard, lane.
pub(super) type Destination = (NodeId, ShardId, Lane);

/// Whether there is something to send of a partition that this shard leads.
fn has_next(slot: &Slot, follower: NodeId) -> bool {
    slot.replica().leader().is_some_and(|leader| leader.has_next(follower))
}

/// The stream from this shard to one shard of another node, which is open while it is needed.
pub(super) struct Link<P: Platform> {
    to: Destination,
    due: RefCell<DuePartitions>,
    /// The unsent bytes that the connection takes.
    buffer_bytes: Cell<usize>,
    wake: WaitList,
    /// Partitions that have been due since the stream was opened.
    sent: RefCell<PartitionSet>,
    /// Partitions that wait until more may be sent.
    throttled: RefCell<PartitionSet>,
    /// How often the stream was to be given up for a new one.
    restarts: Cell<u64>,
    /// The [`Host::uptime`] since which the stream has had nothing to send.
    unused_since: Cell<Option<Duration>>,
    owes_heartbeat: Cell<bool>,
    /// What the stream runs on, while it is open.
    connection: RefCell<Option<P::Connection>>,
    /// The last attempt to open the stream has failed.
    is_down: Cell<bool>,
    /// Packets of earlier connections: sent, lost.
    packets_before: Cell<(u64, u64)>,
}

fn destination(context: &Context<impl Host>, slot: &Slot, follower: NodeId) -> Destination {
    let shard = *slot
        .shards
        .borrow_mut()
        .entry(follower)
        .or_insert_with(|| counterpart(context, follower));
    let lane = match slot.replica().leader() {
        Some(leader) if leader.isr().contains(&follower) => Lane::Live,
        Some(leader) if leader.is_starved(follower) => Lane::Starved,
        _ => Lane::CatchUp,
    };
    (follower, shard, lane)
}

/// The streams to in-sync followers that cannot be opened, although the quorum hears those brokers and this one.
pub(super) fn blocked<P: Platform>(replication: &Replication<P>) -> Vec<Destination> {
    let (context, links) = (&replication.context, replication.links.borrow());
    let down = links.values().filter(|link| link.is_down.get()).map(|link| link.to);
    down.filter(|to| to.2 == Lane::Live && context.view().image.is_active(to.0) && context.has_lease())
        .collect()
}

/// The followers of a partition that are behind one of the [`blocked`] streams.
pub(super) fn unreachable(context: &Context<impl Host>, slot: &Slot, blocked: &[Destination]) -> Vec<NodeId> {
    (blocked
        .iter()
        .filter(|to| destination(context, slot, to.0) == **to)
        .map(|to| to.0))
    .collect()
}

/// The shard of a follower that is asked first, and that names the right one. If all shards asked the same one, that
/// would get a handshake from every shard of the cluster at once.
fn counterpart(context: &Context<impl Host>, follower: NodeId) -> ShardId {
    let shards = (context.view().image.broker(follower)).map_or(0, |broker| broker.registration.peers.len());
    ShardId(
        (context.shard % shards.max(1))
            .try_into()
            .expect("it is at most this shard's number"),
    )
}

/// The link for a partition and a follower. It is created when it is first needed.
pub(super) fn to<P: Platform>(replication: &Rc<Replication<P>>, slot: &Slot, follower: NodeId) -> Rc<Link<P>> {
    let to = destination(&replication.context, slot, follower);
    if let Some(link) = replication.links.borrow().get(&to) {
        return Rc::clone(link);
    }
    let link = Rc::new(Link {
        to,
        due: RefCell::default(),
        buffer_bytes: Cell::new(usize::MAX),
        wake: WaitList::default(),
        sent: RefCell::default(),
        throttled: RefCell::default(),
        restarts: Cell::new(0),
        unused_since: Cell::default(),
        owes_heartbeat: Cell::new(false),
        connection: RefCell::default(),
        is_down: Cell::new(false),
        packets_before: Cell::default(),
    });
    replication.links.borrow_mut().insert(to, Rc::clone(&link));
    let (n, running) = (Rc::clone(replication), Rc::clone(&link));
    let run = async move { running.run(&n).await };
    match to.2 {
        Lane::Live | Lane::Starved => replication.context.host.spawn(run),
        Lane::CatchUp => replication.context.host.spawn_background(run),
    }
    link
}

impl<P: Platform> Link<P> {
    /// The state of the network path, with the packets of all connections that this link has had.
    pub(super) fn path(&self) -> PathStats {
        let path = self.connection.borrow().as_ref().map(P::path).unwrap_or_default();
        let (sent, lost) = self.packets_before.get();
        PathStats {
            sent_packets: path.sent_packets + sent,
            lost_packets: path.lost_packets + lost,
            ..path
        }
    }

    fn close(&self) {
        let path = self.path();
        self.packets_before.set((path.sent_packets, path.lost_packets));
        if let Some(connection) = self.connection.take() {
            P::close(&connection, "the link has ended");
        }
    }

    /// Looks soon whether something of a partition is to be sent.
    pub(super) fn push(&self, key: PartitionKey) {
        self.push_expecting(key, 0);
    }

    /// As [`push`](Self::push), for a partition that may have batches to send. Bulk queues behind light topics.
    pub(super) fn push_batches(&self, slot: &Slot) {
        let expected_bytes = backpressure::outstanding_bytes(slot, self.to.0).min(FRAME_BYTES as u64);
        self.push_expecting(slot.key, expected_bytes as usize);
    }

    fn push_expecting(&self, key: PartitionKey, bytes: usize) {
        if self.due.borrow_mut().push(key, bytes) {
            self.wake.wake_all();
        }
    }

    /// Gives the stream up and opens another one.
    pub(super) fn restart(&self) {
        self.restarts.set(self.restarts.get() + 1);
        self.wake.wake_all();
    }

    fn push_later(self: &Rc<Self>, replication: &Rc<Replication<P>>, key: PartitionKey, pause: Duration) {
        let (host, link) = (replication.context.host.clone(), Rc::clone(self));
        replication.context.host.spawn(async move {
            host.sleep(pause).await;
            link.push(key);
        });
    }

    /// Looks again when the rate limit allows it, once however often the partition is pushed
    /// meanwhile.
    fn push_throttled(self: &Rc<Self>, replication: &Rc<Replication<P>>, key: PartitionKey, wait: Duration) {
        if self.throttled.borrow_mut().insert(key) {
            let (host, link) = (replication.context.host.clone(), Rc::clone(self));
            replication.context.host.spawn(async move {
                host.sleep(wait).await;
                link.throttled.borrow_mut().remove(&key);
                link.push(key);
            });
        }
    }

    /// A partition has left this shard.
    pub(super) fn forget(&self, key: &PartitionKey) {
        self.sent.borrow_mut().remove(key);
    }

    async fn run(self: &Rc<Self>, replication: &Rc<Replication<P>>) {
        let context = &replication.context;
        let (follower, shard, _) = self.to;
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        let mut logged = String::new();
        while !context.is_stopping() {
            self.wait_until_needed(replication).await;
            self.wait_while_fenced(replication).await;
            let opened = replication.connector().open(follower, shard).await;
            self.is_down.set(opened.is_err());
            let ended = match opened {
                Ok(stream) => {
                    tracing::debug!(%follower, %shard, "connected to a follower");
                    backoff.reset();
                    logged.clear();
                    self.connection.replace(Some(stream.connection));
                    let receiving = self.receive(replication, stream.rx);
                    let carrying = futures_lite::future::or(self.send(replication, stream.tx), receiving);
                    let ended = futures_lite::future::or(carrying, self.become_idle(replication)).await;
                    self.close();
                    match ended {
                        Ended::Idle => self.probe_owing(replication),
                        Ended::Failed(_) => self.probe_again(replication, self.sent.take()),
                    }
                    ended
                }
                Err(error) => Ended::Failed(error),
            };
            if let Ended::Failed(error) = ended {
                let error = error.to_string();
                if logged != error && !context.is_stopping() {
                    tracing::warn!(
                        %follower,
                        %shard,
                        error,
                        "cannot connect to a follower; it is tried again"
                    );
                    logged = error;
                }
                let due = self.due.borrow_mut().drain();
                // Else it was removed from the cluster.
                if context.view().image.broker(follower).is_some() {
                    for keys in due.chunks(AT_ONCE) {
                        // Another link may lead to the partitions by now.
                        for slot in keys.iter().filter_map(|key| replication.slot(key)) {
                            to(replication, &slot, follower).push(slot.key);
                        }
                        context.host.yield_now().await;
                    }
                }
                context.sleep(backoff.next_pause()).await;
            }
        }
    }

    /// Waits until something is to be sent. The follower's process may have changed since the last stream, so each
    /// stream begins with probes.
    async fn wait_until_needed(&self, replication: &Rc<Replication<P>>) {
        loop {
            let restarts = self.restarts.get();
            let is_due = || !self.due.borrow().is_empty();
            self.wake
                .wait(|| (is_due() || self.restarts.get() != restarts).then_some(()))
                .await;
            self.probe_again(replication, self.sent.take());
            if is_due() {
                return;
            }
        }
    }

    /// Leaves a fenced broker to the quorum's link, or each pair of shards would dial it. Such a broker joins no ISR,
    /// but a comparison of logs needs every replica that can respond.
    async fn wait_while_fenced(&self, replication: &Replication<P>) {
        let context = &replication.context;
        let (follower, _, lane) = self.to;
        let is_fenced = || (context.view().image.broker(follower)).is_some_and(|broker| broker.fenced);
        let is_compared = |key: &PartitionKey| replication.slot(key).is_some_and(|slot| slot.replica().is_comparing());
        while lane != Lane::Live && is_fenced() && !self.due.borrow().keys().any(is_compared) && !context.is_stopping()
        {
            context.sleep(RETRY_MAX).await;
        }
    }

    /// Schedules the heartbeats, and ends when the stream is no longer needed.
    async fn become_idle(&self, replication: &Replication<P>) -> Ended {
        let context = &replication.context;
        let idle = if self.to.2 == Lane::Live { LIVE_IDLE } else { IDLE };
        loop {
            context.sleep(HEARTBEAT).await;
            let Some(since) = self.unused_since.get() else { continue };
            let unused = context.host.uptime() - since;
            if unused >= idle {
                if !self.leads_to_in_sync_follower(replication) {
                    return Ended::Idle;
                }
                after(context, idle, &self.wake, || self.unused_since.get() != Some(since)).await;
            } else if unused >= HEARTBEAT {
                self.owes_heartbeat.set(true);
                self.wake.wake_all();
            }
        }
    }

    fn leads_to_in_sync_follower(&self, replication: &Replication<P>) -> bool {
        let is_routed_here = |slot: Rc<Slot>| destination(&replication.context, &slot, self.to.0) == self.to;
        let keys = self.sent.borrow();
        self.to.2 == Lane::Live && keys.iter().filter_map(|key| replication.slot(key)).any(is_routed_here)
    }

    /// After an idle stream has closed, probes only the followers that owe a response. The others stay in `sent`.
    fn probe_owing(&self, replication: &Rc<Replication<P>>) {
        let follower = self.to.0;
        let mut owing = PartitionSet::default();
        for slot in self.sent.take().iter().filter_map(|key| replication.slot(key)) {
            if slot
                .replica()
                .leader()
                .is_some_and(|leader| !leader.is_at_rest(follower))
            {
                owing.insert(slot.key);
            } else if destination(&replication.context, &slot, follower) == self.to {
                self.sent.borrow_mut().insert(slot.key);
            }
        }
        self.probe_again(replication, owing);
    }

    /// Has the followers probed again whose requests or responses may have been lost with the
    /// stream, also those that have changed lanes since.
    fn probe_again(&self, replication: &Rc<Replication<P>>, keys: PartitionSet) {
        let follower = self.to.0;
        for key in keys {
            if let Some(slot) = replication.slot(&key)
                && slot
                    .update_leader(replication, |leader| leader.lost(follower))
                    .is_some()
            {
                to(replication, &slot, follower).push(key);
            }
        }
    }

    async fn send(self: &Rc<Self>, replication: &Rc<Replication<P>>, mut tx: P::Sender) -> Ended {
        let restarts = self.restarts.get();
        let mut shipments = Vec::new();
        self.unused_since.set(None);
        loop {
            let restarted = || self.restarts.get() != restarts;
            let due = || !self.due.borrow().is_empty();
            (self.unused_since).update(|since| since.or(Some(replication.context.host.turn_uptime())));
            self.wake
                .wait(|| (due() || restarted() || self.owes_heartbeat.get()).then_some(()))
                .await;
            if restarted() {
                return Ended::Failed(has_died());
            }
            if self.owes_heartbeat.take() && !due() {
                if let Err(error) = self
                    .write(replication, &mut tx, frames::encode_heartbeat(), restarts)
                    .await
                {
                    return Ended::Failed(error);
                }
                continue;
            }
            self.unused_since.set(None);
            let looked_at = self.gather(replication, &mut shipments).await;
            if !is_light(shipments.iter().map(Shipment::bytes).sum::<usize>() as u64) {
                self.fit_buffer();
            }
            let frames = frames::encode_requests(&shipments);
            shipments.clear();
            if !frames.is_empty()
                && let Err(error) = self.write(replication, &mut tx, frames, restarts).await
            {
                return Ended::Failed(error);
            }
            if looked_at == AT_ONCE {
                replication.context.host.yield_now().await;
            }
        }
    }

    /// Adds the requests of one write to `shipments`. Returns the number of partitions that have had their turn.
    async fn gather(self: &Rc<Self>, replication: &Rc<Replication<P>>, shipments: &mut Vec<Shipment>) -> usize {
        let mut bytes = 0;
        let mut looked_at = 0;
        let write_bytes = SEND_BYTES.min(self.buffer_bytes.get());
        while bytes < write_bytes && looked_at < AT_ONCE {
            let Some(due) = self.due.borrow_mut().pop(write_bytes) else {
                break;
            };
            looked_at += 1;
            let shipment = self.next_shipment(replication, due.key).await;
            let sent_bytes = shipment.as_ref().map_or(0, Shipment::bytes);
            self.due.borrow_mut().note_sent(&due, sent_bytes);
            let Some(shipment) = shipment else { continue };
            bytes += sent_bytes;
            shipments.push(shipment);
            if replication
                .slot(&due.key)
                .is_some_and(|slot| has_next(&slot, self.to.0))
            {
                self.due.borrow_mut().push(due.key, sent_bytes);
            }
        }
        looked_at
    }

    /// Writes frames to the stream that was opened after `restarts`, and waits for room in its buffer.
    async fn write(
        &self,
        replication: &Replication<P>,
        tx: &mut P::Sender,
        frames: Vec<Vec<Bytes>>,
        restarts: u64,
    ) -> Result<(), LinkError> {
        let waiting = async {
            // A stream whose window is full sends nothing, so its connection does not notice that the follower has died.
            let has_restarted = || self.restarts.get() != restarts;
            while !has_restarted() {
                after(&replication.context, REFIT, &self.wake, has_restarted).await;
                self.fit_buffer();
            }
            Err(has_died())
        };
        futures_lite::future::or(tx.send(frames), waiting).await
    }

    fn fit_buffer(&self) {
        if let Some(connection) = self.connection.borrow().as_ref().filter(|_| self.to.2 == Lane::Live) {
            self.buffer_bytes.set(P::fit_send_buffer(connection));
        }
    }

    /// The next request for a partition, if one is due.
    async fn next_shipment(self: &Rc<Self>, replication: &Rc<Replication<P>>, key: PartitionKey) -> Option<Shipment> {
        let context = &replication.context;
        let (follower, _, lane) = self.to;
        let slot = replication.slot(&key)?;
        if destination(context, &slot, follower) != self.to {
            to(replication, &slot, follower).push(key);
            return None;
        }
        let status = slot.partition.status();
        let (next, epoch, high_watermark) = slot.update_leader(replication, |leader| {
            (leader.next(follower), leader.epoch(), leader.high_watermark())
        })?;
        let request = |round, order| Request {
            key: key.into(),
            epoch,
            round,
            high_watermark,
            log_start: slot.start_for_followers(status.log_start),
            order,
        };
        // A follower that has just joined the ISR needs the stream too, although it lacks nothing.
        self.sent.borrow_mut().insert(key);
        let (round, from) = match next? {
            Next::Order { round, order } => {
                let producers = match order {
                    Order::Restart { at } => slot.partition.retriable_below(at),
                    _ => Vec::new(),
                };
                return Some(Shipment::new(request(round, order), producers));
            }
            Next::Batches { round, from } => (round, from),
        };
        let rate = match lane {
            Lane::Live => None,
            Lane::CatchUp | Lane::Starved => throttle::rate(context).filter(|_| {
                let view = context.view();
                let mut throttled = replication.throttled_replicas.borrow_mut();
                throttled.includes(&view.image, key, view.me, follower)
            }),
        };
        if let Some(wait) = rate.and_then(|rate| replication.throttle.wait(context.host.uptime(), rate)) {
            self.push_throttled(replication, key, wait);
            return None;
        }
        let bytes_max = FRAME_BYTES.min(rate.map_or(self.buffer_bytes.get(), |rate| rate as usize));
        let batches = match read_for_follower(context, &slot, from, bytes_max).await {
            Ok(batches) => batches,
            Err(error) => {
                slot.update_leader(replication, |leader| leader.lost(follower));
                // The records were deleted meanwhile: the follower will be told to restart at the
                // log start offset.
                if let ReadError::OffsetOutOfRange { .. } = error {
                    self.push_later(replication, key, NOT_YET);
                    return None;
                }
                tracing::error!(
                    partition = %key, %error,
                    "cannot read the batches that a follower lacks; it is tried again"
                );
                self.push_later(replication, key, FAILED);
                return None;
            }
        };
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else {
            return None;
        };
        // The leadership may have ended during the read, and the log been truncated.
        let same = first.header.base_offset <= from && slot.check_leads(epoch).is_ok();
        if !same {
            return None;
        }
        let bytes = batches.iter().map(|b| b.payload.len()).sum();
        if let Some(rate) = rate {
            replication.throttle.sent(context.host.uptime(), bytes, rate);
        }
        // The high watermark may have moved during the read, and `sent` takes the follower to know the latest.
        let high_watermark = slot.update_leader(replication, |leader| {
            let offsets = first.header.base_offset..last.header.last_offset + 1;
            leader.sent(follower, round, offsets, bytes);
            leader.high_watermark()
        })?;
        let request = Request {
            high_watermark,
            ..request(round, Order::Append)
        };
        Some(Shipment::new(request, batches))
    }

    async fn receive(self: &Rc<Self>, replication: &Rc<Replication<P>>, mut rx: P::Receiver) -> Ended {
        let lost = |reason: &str| Ended::Failed(LinkError::Lost(reason.into()));
        let follower = self.to.0;
        let mut streak = Streak::default();
        loop {
            let frame = match streak.next(replication, rx.next()).await {
                Ok(Some(frame)) => frame,
                Ok(None) => return lost("the follower has closed it"),
                Err(error) => return Ended::Failed(error),
            };
            if frame.is_empty() {
                stragglers::note_report(replication, follower);
                continue;
            }
            let Ok(responses) = frames::decode_responses(&frame) else {
                return Ended::Failed(LinkError::Garbage("the answer of a follower does not decode".into()));
            };
            streak.count(responses.len());
            responses
                .iter()
                .for_each(|response| self.take_response(replication, response));
        }
    }

    fn take_response(self: &Rc<Self>, replication: &Rc<Replication<P>>, response: &Answer) {
        let follower = self.to.0;
        let key = PartitionKey::from(response.key);
        let Some(slot) = replication.slot(&key) else {
            return;
        };
        if !leading::is_leader_in(&slot, response.epoch) {
            return;
        }
        if let FollowerStatus::Elsewhere { shard } = response.status {
            slot.shards.borrow_mut().insert(follower, shard);
        }
        leading::handle_response(replication, &slot, follower, response.round, response.status);
        match response.status {
            FollowerStatus::Log(_)
            | FollowerStatus::Durable(_)
            | FollowerStatus::LogStart(_)
            | FollowerStatus::Elsewhere { .. } => {
                if has_next(&slot, follower) {
                    to(replication, &slot, follower).push_batches(&slot);
                }
            }
            FollowerStatus::NotYet => self.push_later(replication, key, NOT_YET),
            // New metadata is on its way.
            FollowerStatus::Stale => self.push_later(replication, key, FAILED),
            FollowerStatus::Failed => self.push_later(replication, key, FAILED),
        }
    }
}

/// The batches from `from` on. A read also fails on a damaged header before its offset, so uncommitted
/// batches are then searched behind the damage: its repair waits until followers have them.
async fn read_for_follower(
    context: &Context<impl Host>,
    slot: &Slot,
    from: Offset,
    bytes_max: usize,
) -> Result<Vec<Batch>, ReadError> {
    let (engine, log) = (&context.engine, &slot.partition);
    let error = match engine.batches_from(slot.key, from, bytes_max).await {
        Err(error @ ReadError::Storage(_)) => error,
        read => return read,
    };
    let (status, damaged) = (log.status(), log.damaged_offsets());
    if from < status.high_watermark || !log.is_damaged() || damaged.iter().any(|offsets| offsets.contains(&from)) {
        return Err(error);
    }
    // In a box, so that the task of a link stays small.
    let sound = Box::pin(engine.sound_batches(log, from..status.log_end, bytes_max as u64)).await;
    match sound.batches.first() {
        Some(first) if first.header.base_offset == from => Ok(sound.batches),
        _ => Err(error),
    }
}
