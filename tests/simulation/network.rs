//! The simulated network, and the platform that brokers run on here.
//!
//! Frames arrive in order, each after some milliseconds. A connection that breaks does so for both
//! sides at different times; what was sent may still be read after that.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    future::poll_fn,
    rc::{Rc, Weak},
    task::{Poll, Waker},
};

use bytes::Bytes;
use millrace_broker::replication::services::{Platform, ReceiveFrames, SendFrames};
use millrace_engine::disk::sim::{SimHost, SimRng};
use millrace_net::quic::{LinkError, PathStats};

/// Longest time until a process learns that the one at the other end has died, ms.
const SILENCE_MS: u64 = 200;
/// Longest time for which nodes cannot connect after their connection broke, ms.
const OUTAGE_MS: u64 = 300;
/// Time until a lost packet is sent again, ms. It doubles with each further timeout.
const RETRANSMISSION_MS: i64 = 30;
/// The time for which the unsent bytes of a short send buffer last, ms, and their least number.
const SEND_BUFFER_MS: i64 = 20;
const SEND_BUFFER_BYTES_MIN: usize = 32 << 10;

/// Two nodes, the smaller number first.
type Pair = (usize, usize);

fn pair(a: usize, b: usize) -> Pair {
    (a.min(b), a.max(b))
}

/// The network of a cluster.
#[derive(Clone)]
pub(crate) struct Network(Rc<NetworkState>);

struct NetworkState {
    now: Cell<i64>,
    rng: RefCell<SimRng>,
    /// Frames that were sent.
    frames: Cell<u64>,
    pipes: RefCell<Vec<Weak<Pipe>>>,
    /// Until when two nodes cannot connect.
    outages: RefCell<BTreeMap<Pair, i64>>,
    /// Until when frames from one node to another are held up.
    holds: RefCell<BTreeMap<(usize, usize), i64>>,
    /// The time that each frame from a node takes in addition, ms.
    delays: RefCell<BTreeMap<usize, i64>>,
    /// The bytes that each stream to a node carries in a millisecond.
    bandwidths: RefCell<BTreeMap<usize, usize>>,
    /// The share of frames that lose a packet.
    loss_percent: Cell<u64>,
}

/// One direction of a stream.
struct Pipe {
    link: Rc<Link>,
    /// The sending and the receiving node.
    direction: (usize, usize),
    /// Frames on their way, with their time of arrival.
    frames: RefCell<VecDeque<(i64, Bytes)>>,
    reader: RefCell<Option<Waker>>,
    /// When the last frame will have left the sender, if the bandwidth is limited.
    sent_at: Cell<i64>,
    /// Waits for room in a short send buffer.
    writer: RefCell<Option<Waker>>,
}

/// A connection.
pub(crate) struct Link {
    network: Network,
    ends: Pair,
    /// From when on both sides know that it is lost; `i64::MAX` for now.
    lost_at: Cell<i64>,
    /// Nothing that is sent from now on arrives.
    is_severed: Cell<bool>,
    /// The node that was dialled.
    to: usize,
    /// See [`Platform::fit_send_buffer`].
    has_short_buffer: Cell<bool>,
}

impl Link {
    fn end_within(&self, ms: u64) {
        let at = self.network.0.now.get() + self.network.below(ms) as i64;
        self.lost_at.set(self.lost_at.get().min(at));
    }

    fn check(&self) -> Result<(), LinkError> {
        match self.network.0.now.get() < self.lost_at.get() {
            true => Ok(()),
            false => Err(LinkError::Lost("the connection is broken".into())),
        }
    }
}

/// Sees each frame that passes one end of a stream.
type Tap<T> = Option<Box<dyn Fn(&Bytes) -> T>>;

/// Sends frames. The other side learns of its end.
pub(crate) struct Sender(Rc<Pipe>, Tap<i64>);

/// Receives frames. The other side learns of its end.
pub(crate) struct Receiver(Rc<Pipe>, Tap<()>);

impl Sender {
    /// Shows each frame to `tap`, which returns by how many ms it is delayed.
    pub(crate) fn tapped(mut self, tap: impl Fn(&Bytes) -> i64 + 'static) -> Self {
        self.1 = Some(Box::new(tap));
        self
    }
}

impl Receiver {
    /// Shows each frame to `tap`.
    pub(crate) fn tapped(mut self, tap: impl Fn(&Bytes) + 'static) -> Self {
        self.1 = Some(Box::new(tap));
        self
    }
}

impl SendFrames for Sender {
    async fn send(&mut self, frames: Vec<Vec<Bytes>>) -> Result<(), LinkError> {
        self.0.link.check()?;
        let network = &self.0.link.network;
        if self.0.link.is_severed.get() {
            return Ok(());
        }
        for parts in frames {
            network.0.frames.update(|count| count + 1);
            let mut queue = self.0.frames.borrow_mut();
            let frame = Bytes::from(parts.concat());
            let delay = self.1.as_ref().map_or(0, |tap| tap(&frame));
            let distance = network.0.delays.borrow().get(&self.0.direction.0).copied().unwrap_or(0);
            let arrives =
                network.0.now.get() + 1 + network.below(4) as i64 + delay + distance + network.retransmissions_ms();
            let last = queue.back().map_or(0, |(at, _)| *at);
            let held = network.0.holds.borrow().get(&self.0.direction).copied();
            let bandwidth = network.0.bandwidths.borrow().get(&self.0.direction.1).copied();
            let transfer_ms = bandwidth.map_or(0, |bytes| frame.len() / bytes) as i64;
            queue.push_back((arrives.max(last).max(held.unwrap_or(0)) + transfer_ms, frame));
            self.0.sent_at.update(|at| at.max(network.0.now.get()) + transfer_ms);
        }
        poll_fn(|cx| {
            if self.0.has_room() {
                return Poll::Ready(Ok(()));
            }
            self.0.writer.replace(Some(cx.waker().clone()));
            Poll::Pending
        })
        .await
    }
}

impl Pipe {
    fn has_room(&self) -> bool {
        let is_short = self.link.has_short_buffer.get() && self.direction.1 == self.link.to;
        !is_short || self.sent_at.get() - self.link.network.0.now.get() <= SEND_BUFFER_MS
    }
}

impl ReceiveFrames for Receiver {
    async fn next(&mut self) -> Result<Option<Bytes>, LinkError> {
        let pipe = &self.0;
        poll_fn(|cx| {
            let mut frames = pipe.frames.borrow_mut();
            if frames
                .front()
                .is_some_and(|(at, _)| *at <= pipe.link.network.0.now.get())
            {
                let frame = frames.pop_front().map(|(_, frame)| frame);
                if let (Some(tap), Some(frame)) = (&self.1, &frame) {
                    tap(frame);
                }
                return Poll::Ready(Ok(frame));
            }
            if frames.is_empty() {
                pipe.link.check()?;
            }
            pipe.reader.replace(Some(cx.waker().clone()));
            Poll::Pending
        })
        .await
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.0.link.end_within(SILENCE_MS);
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.0.link.end_within(SILENCE_MS);
    }
}

/// Simulated machines and connections.
pub(crate) enum Simulated {}

impl Platform for Simulated {
    type Host = SimHost;
    type Connection = Rc<Link>;
    type Sender = Sender;
    type Receiver = Receiver;

    fn close(connection: &Rc<Link>, _reason: &str) {
        connection.end_within(10);
    }

    fn path(_connection: &Rc<Link>) -> PathStats {
        PathStats::default()
    }

    fn fit_send_buffer(connection: &Rc<Link>) -> usize {
        connection.has_short_buffer.set(true);
        let bandwidth = connection.network.0.bandwidths.borrow().get(&connection.to).copied();
        bandwidth.map_or(usize::MAX, |bytes_per_ms| {
            (bytes_per_ms.saturating_mul(SEND_BUFFER_MS as usize)).max(SEND_BUFFER_BYTES_MIN)
        })
    }
}

/// The ends of a stream at one node.
pub(crate) type Ends = (Sender, Receiver);

impl Network {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Rc::new(NetworkState {
            now: Cell::new(0),
            rng: RefCell::new(SimRng::new(seed)),
            frames: Cell::new(0),
            pipes: RefCell::default(),
            outages: RefCell::default(),
            holds: RefCell::default(),
            delays: RefCell::default(),
            bandwidths: RefCell::default(),
            loss_percent: Cell::new(0),
        }))
    }

    fn below(&self, n: u64) -> u64 {
        self.0.rng.borrow_mut().below(n)
    }

    pub(crate) fn frames(&self) -> u64 {
        self.0.frames.get()
    }

    pub(crate) fn connections(&self) -> usize {
        self.pipes().len() / 2
    }

    /// Whether two nodes can reach each other now.
    pub(crate) fn is_open(&self, a: usize, b: usize) -> bool {
        (self.0.outages.borrow().get(&pair(a, b))).is_none_or(|until| self.0.now.get() >= *until)
    }

    /// Connects two nodes by a stream: the connection, and the ends at either node.
    ///
    /// # Errors
    /// They cannot reach each other now.
    pub(crate) fn connect(&self, from: usize, to: usize) -> Result<(Rc<Link>, Ends, Ends), LinkError> {
        let ends = pair(from, to);
        if !self.is_open(from, to) {
            return Err(LinkError::Lost("no route".into()));
        }
        let link = Rc::new(Link {
            network: self.clone(),
            ends,
            lost_at: Cell::new(i64::MAX),
            is_severed: Cell::new(false),
            to,
            has_short_buffer: Cell::new(false),
        });
        let pipe = |direction| {
            let pipe = Rc::new(Pipe {
                link: Rc::clone(&link),
                direction,
                frames: RefCell::default(),
                reader: RefCell::default(),
                sent_at: Cell::new(0),
                writer: RefCell::default(),
            });
            self.0.pipes.borrow_mut().push(Rc::downgrade(&pipe));
            pipe
        };
        let (there, back) = (pipe((from, to)), pipe((to, from)));
        let here = (Sender(Rc::clone(&there), None), Receiver(Rc::clone(&back), None));
        Ok((link, here, (Sender(back, None), Receiver(there, None))))
    }

    /// Breaks the connections of two nodes. What is on its way is lost, or read later.
    pub(crate) fn cut(&self, a: usize, b: usize) {
        self.cut_for(a, b, self.below(OUTAGE_MS) as i64);
    }

    /// As [`cut`](Self::cut), with an outage of this length.
    pub(crate) fn cut_for(&self, a: usize, b: usize, ms: i64) {
        let (ends, until) = (pair(a, b), self.0.now.get() + ms);
        self.0.outages.borrow_mut().insert(ends, until);
        for pipe in self.pipes().into_iter().filter(|pipe| pipe.link.ends == ends) {
            pipe.link.end_within(SILENCE_MS);
            pipe.link.is_severed.set(true);
            let mut frames = pipe.frames.borrow_mut();
            match self.below(3) {
                0 => {
                    let pause = self.below(OUTAGE_MS) as i64;
                    frames.iter_mut().for_each(|(at, _)| *at += pause);
                }
                _ => frames.clear(),
            }
        }
    }

    /// Lets nothing arrive in one direction for so long. The connections stay open.
    pub(crate) fn hold(&self, from: usize, to: usize, ms: i64) {
        self.0.holds.borrow_mut().insert((from, to), self.0.now.get() + ms);
    }

    /// Delays all frames from a node, until the network heals.
    pub(crate) fn delay(&self, from: usize, ms: i64) {
        self.0.delays.borrow_mut().insert(from, ms);
    }

    pub(crate) fn limit_bandwidth(&self, to: usize, bytes_per_ms: usize) {
        self.0.bandwidths.borrow_mut().insert(to, bytes_per_ms);
    }

    /// Loses packets on all links, until the network heals. A loss holds up the frames behind it in its stream.
    pub(crate) fn lose_packets(&self, percent: u64) {
        self.0.loss_percent.set(percent);
    }

    fn retransmissions_ms(&self) -> i64 {
        let percent = self.0.loss_percent.get();
        let is_lost = || percent > 0 && self.below(100) < percent;
        // quinn sends two probes at each timeout, and the acknowledgement of either ends the wait.
        let timeouts = (0..).take_while(|earlier| is_lost() && (*earlier == 0 || is_lost()));
        timeouts.map(|earlier| RETRANSMISSION_MS << earlier).sum()
    }

    /// Ends all outages, delays and losses.
    pub(crate) fn heal(&self) {
        self.0.loss_percent.set(0);
        self.0.delays.borrow_mut().clear();
        self.0.outages.borrow_mut().clear();
    }

    fn pipes(&self) -> Vec<Rc<Pipe>> {
        let mut pipes = self.0.pipes.borrow_mut();
        pipes.retain(|pipe| pipe.strong_count() > 0);
        pipes.iter().filter_map(Weak::upgrade).collect()
    }

    /// Moves the time on, and wakes readers for whom something has come.
    pub(crate) fn advance(&self, now: i64) {
        self.0.now.set(now);
        self.0.pipes.borrow_mut().retain(|pipe| {
            let Some(pipe) = pipe.upgrade() else { return false };
            let has_come = pipe.frames.borrow().front().is_some_and(|(at, _)| *at <= now);
            if (has_come || now >= pipe.link.lost_at.get())
                && let Some(reader) = pipe.reader.take()
            {
                reader.wake();
            }
            if let Some(writer) = pipe.writer.borrow_mut().take_if(|_| pipe.has_room()) {
                writer.wake();
            }
            true
        });
    }
}
