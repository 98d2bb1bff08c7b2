//! The responses of a connection, which its sending task writes in the order of their requests.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    future::poll_fn,
    io,
    pin::pin,
    rc::Rc,
};

use bytes::{Bytes, BytesMut};
use millrace_engine::{
    host::Host,
    sync::{Permit, WaitList},
};
use millrace_net::listener::Writer;

use super::{bursts, pushes::Pushes, slow_readers};
use crate::{
    kafka::{
        limits::response_memory::ConnectionUnread,
        service::{Reply, Service, meter::Meter},
    },
    node::services::NodePlatform,
};

/// Bytes of responses that are sent with one write. While `WRITE_BYTES` are unsent, no request is read.
const WRITE_BYTES: usize = 256 << 10;

/// The response to one request; `None` while the request is handled.
pub(super) type ReplySlot = RefCell<Option<Reply>>;

pub(super) struct Responses {
    pub(super) slots: RefCell<VecDeque<Rc<ReplySlot>>>,
    pub(super) changed: WaitList,
    /// Produce requests that are checked, and that no task has taken yet.
    pub(super) checked: RefCell<Vec<bursts::Checked>>,
    /// Produce requests in progress.
    pub(super) in_flight: Cell<usize>,
    /// Bytes of responses that wait to be sent.
    pub(super) unsent: Cell<usize>,
    /// Those of them that are not counted in the memory for responses to fetches.
    unread: ConnectionUnread,
    /// The connection ends: no further responses come, or none can be sent.
    pub(super) closed: Cell<bool>,
    /// The sending direction closes after the reserved responses, while requests are still read.
    pub(super) is_half_closed: Cell<bool>,
    /// The current write takes long, so responses that wait for it get copies of their records.
    is_slow: Cell<bool>,
    pub(super) pushes: Pushes,
    pub(super) meter: Rc<Meter>,
}

impl Responses {
    pub(super) fn new(unread: ConnectionUnread, meter: Rc<Meter>) -> Self {
        Self {
            slots: RefCell::default(),
            changed: WaitList::default(),
            checked: RefCell::default(),
            in_flight: Cell::new(0),
            unsent: Cell::new(0),
            unread,
            closed: Cell::new(false),
            is_half_closed: Cell::new(false),
            is_slow: Cell::new(false),
            pushes: Pushes::default(),
            meter,
        }
    }

    pub(super) fn reserve(&self) -> Rc<ReplySlot> {
        let slot = Rc::new(ReplySlot::default());
        if !self.is_half_closed.get() {
            self.slots.borrow_mut().push_back(Rc::clone(&slot));
        }
        slot
    }

    fn is_all_sent(&self) -> bool {
        (self.closed.get() || self.is_half_closed.get()) && self.slots.borrow().is_empty()
    }

    pub(super) fn fill(&self, slot: &ReplySlot, mut reply: Reply) {
        if self.is_slow.get() {
            slow_readers::copy_reply(&mut reply);
        }
        if matches!(reply, Reply::Close) {
            self.closed.set(true);
        }
        self.unsent.set(self.unsent.get() + reply.size());
        if let Reply::Bytes(bytes) = &reply {
            self.unread.add(bytes.len());
        }
        slot.replace(Some(reply));
        self.changed.wake_all();
    }

    pub(super) fn has_room(&self) -> bool {
        self.unsent.get() < WRITE_BYTES + self.pushes.queued_bytes()
    }

    fn sent(&self, Sent { bytes, unread }: Sent) {
        let had_room = self.has_room();
        self.unsent.set(self.unsent.get() - bytes);
        self.unread.remove(unread);
        let may_push = self.unsent.get() == 0 && self.pushes.note_all_sent();
        if !had_room && self.has_room() || may_push {
            self.changed.wake_all();
        }
    }

    /// Takes the responses to send next; `None` if the oldest request is still in progress.
    fn gather(&self) -> Option<Gathered> {
        let mut gathered = Gathered::default();
        let mut slots = self.slots.borrow_mut();
        while gathered.len() < WRITE_BYTES
            && let Some(reply) = slots.front().and_then(|slot| slot.take())
        {
            gathered.add(reply);
            slots.pop_front();
        }
        (gathered.len() > 0).then_some(gathered)
    }
}

/// Bytes that were sent.
struct Sent {
    bytes: usize,
    /// Those of them that are not counted in the memory for responses to fetches.
    unread: usize,
}

/// Responses that are sent together.
#[derive(Default)]
struct Gathered {
    /// The first ones, in pieces.
    pieces: VecDeque<Bytes>,
    pieces_len: usize,
    /// Small responses after those, in one buffer.
    last: BytesMut,
    /// Permits of their memory.
    permits: Vec<Permit>,
    /// Bytes of responses without a permit.
    unread: usize,
}

impl Gathered {
    fn len(&self) -> usize {
        self.pieces_len + self.last.len()
    }

    fn add(&mut self, reply: Reply) {
        let size = reply.size();
        if let Reply::Bytes(bytes) = &reply {
            self.unread += bytes.len();
        }
        match reply {
            Reply::Bytes(bytes) if self.last.is_empty() => self.last = bytes,
            Reply::Bytes(bytes) => self.last.extend_from_slice(&bytes),
            Reply::Pieces(pieces, permit) => {
                self.end_piece();
                self.pieces_len += size;
                self.pieces.extend(pieces);
                self.permits.push(permit);
            }
            Reply::Nothing | Reply::Close => {}
        }
    }

    fn end_piece(&mut self) {
        if !self.last.is_empty() {
            self.pieces_len += self.last.len();
            self.pieces.push_back(std::mem::take(&mut self.last).freeze());
        }
    }

    async fn send(mut self, writer: &mut Writer, responses: &Responses, host: &impl Host) -> io::Result<()> {
        if !self.pieces.is_empty() {
            self.end_piece();
        }
        let pieces = RefCell::new(self.pieces);
        let sending = async {
            match self.last.is_empty() {
                true => poll_fn(|cx| writer.poll_send(cx, &mut pieces.borrow_mut())).await,
                false => writer.send(&self.last).await,
            }
        };
        let copying = async {
            host.sleep(slow_readers::PATIENCE).await;
            responses.is_slow.set(true);
            for slot in &*responses.slots.borrow() {
                slot.borrow_mut().iter_mut().for_each(slow_readers::copy_reply);
            }
            slow_readers::copy_unsent(&pieces, host).await;
            std::future::pending().await
        };
        let sent = futures_lite::future::or(sending, copying).await;
        responses.is_slow.set(false);
        sent
    }
}

/// The connection's sending task. It runs the subscription, too, and does so first: a push is
/// written in the poll that reads its records.
pub(super) async fn send_responses(
    service: Rc<Service<impl NodePlatform>>,
    responses: Rc<Responses>,
    mut writer: Writer,
) -> io::Result<()> {
    let mut sending = pin!(async {
        let sent = send_in_order(&responses, &mut writer, &service.context.host).await;
        responses.end_subscription().await;
        sent
    });
    poll_fn(|cx| {
        responses.pushes.poll(cx);
        sending.as_mut().poll(cx)
    })
    .await
}

async fn send_in_order(responses: &Responses, writer: &mut Writer, host: &impl Host) -> io::Result<()> {
    loop {
        let next = responses
            .changed
            .wait(|| match responses.gather() {
                None => responses.is_all_sent().then_some(None),
                gathered => Some(gathered),
            })
            .await;
        let Some(gathered) = next else {
            writer.close().await;
            return Ok(());
        };
        let sent = Sent {
            bytes: gathered.len(),
            unread: gathered.unread,
        };
        let result = gathered.send(writer, responses, host).await;
        // Their memory is free in any case, though a request may keep the connection for longer.
        responses.sent(sent);
        if let Err(error) = result {
            responses.closed.set(true);
            responses.changed.wake_all();
            return Err(error);
        }
    }
}
