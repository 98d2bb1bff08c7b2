//! quinn's UDP socket on the executor of a shard.

use std::{
    cell::{Cell, RefCell},
    fmt,
    future::Future,
    io::{self, IoSliceMut},
    net::{SocketAddr, UdpSocket},
    os::fd::AsFd,
    pin::{Pin, pin},
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use millrace_runtime::{Sleep, net::Readiness, sleep};
use quinn::{
    AsyncUdpSocket, UdpPoller,
    udp::{RecvMeta, Transmit, UdpSocketState},
};
use send_wrapper::SendWrapper;

use super::outbox::{Outbox, datagrams_per_send};

/// How long a sender waits when the socket's buffer is full.
const SEND_RETRY: Duration = Duration::from_micros(200);

struct Inner {
    socket: UdpSocket,
    state: UdpSocketState,
    readable: RefCell<Readiness>,
    /// The last receive left nothing behind.
    is_drained: Cell<bool>,
    /// Size of the datagrams of the last send that had several, which is likely the MTU of the next one.
    segment_bytes: Cell<usize>,
    /// The last send found the socket's buffer full.
    blocked: Cell<bool>,
    outbox: RefCell<Outbox>,
}

impl Inner {
    /// The datagrams that the kernel takes at once. It falls to 1 when a send with segmentation offload has failed.
    fn offloaded(&self) -> usize {
        self.state.max_gso_segments()
    }

    /// Sends a transmit after those in the outbox, or adds it to them.
    fn submit(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let add = || self.outbox.borrow_mut().add(transmit, self.offloaded());
        if add() {
            return Ok(());
        }
        self.empty_outbox()?;
        if add() { Ok(()) } else { self.send(transmit) }
    }

    fn empty_outbox(&self) -> io::Result<()> {
        let mut outbox = self.outbox.borrow_mut();
        if let Some(joined) = outbox.joined() {
            self.send(&joined)?;
            outbox.clear();
        }
        Ok(())
    }

    /// Fails only if the socket's buffer is full.
    fn send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        match self.send_in_parts(transmit) {
            // Nobody listens there, or no way leads there now: datagrams get lost, and QUIC knows. At
            // any other error quinn would give up the connection and leave those waiting who use it.
            Err(e) if e.kind() != io::ErrorKind::WouldBlock => {
                tracing::debug!(error = %e, to = %transmit.destination, "a datagram could not be sent");
                Ok(())
            }
            other => other,
        }
    }

    /// Sends datagrams with one call, or with several if their path has a larger MTU than the last one.
    fn send_in_parts(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let Some(segment_bytes) = transmit.segment_size else {
            return self.state.try_send((&self.socket).into(), transmit);
        };
        self.segment_bytes.set(segment_bytes);
        // If a later part finds no room, all of them are repeated, and the peer drops the duplicates.
        let mut parts = transmit
            .contents
            .chunks(datagrams_per_send(segment_bytes) * segment_bytes);
        parts.try_for_each(|contents| {
            self.state
                .try_send((&self.socket).into(), &Transmit { contents, ..*transmit })
        })
    }
}

/// Clones are the same socket. Whatever sends on it must run in [`Socket::drive`].
#[derive(Clone)]
pub(super) struct Socket(SendWrapper<Rc<Inner>>);

impl Socket {
    /// For datagrams of at most `mtu_max` bytes.
    pub(super) fn new(socket: UdpSocket, mtu_max: u16) -> io::Result<Self> {
        Ok(Self(SendWrapper::new(Rc::new(Inner {
            state: UdpSocketState::new((&socket).into())?,
            socket,
            segment_bytes: Cell::new(usize::from(mtu_max)),
            readable: RefCell::default(),
            is_drained: Cell::new(false),
            blocked: Cell::new(false),
            outbox: RefCell::default(),
        }))))
    }

    /// Runs one of quinn's tasks, and sends what each of its turns has left in the outbox.
    pub(super) async fn drive(self, task: impl Future<Output = ()>) {
        let mut task = pin!(task);
        let mut retry = None;
        std::future::poll_fn(|cx| {
            let progress = self.fill_outbox(task.as_mut(), cx);
            while self.0.empty_outbox().is_err() {
                if Pin::new(retry.get_or_insert_with(|| sleep(SEND_RETRY)))
                    .poll(cx)
                    .is_pending()
                {
                    return progress;
                }
                retry = None;
            }
            retry = None;
            progress
        })
        .await;
    }

    /// A connection's task yields after 20 datagrams. It goes on at once while the send has room for as many again.
    fn fill_outbox(&self, mut task: Pin<&mut impl Future<Output = ()>>, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            let before = self.0.outbox.borrow().len();
            let progress = task.as_mut().poll(cx);
            let outbox = self.0.outbox.borrow();
            let added = outbox.len().saturating_sub(before);
            if progress.is_ready() || added == 0 || !outbox.has_room(added, self.0.offloaded()) {
                return progress;
            }
        }
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Socket").finish_non_exhaustive()
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        let inner = Rc::clone(&self.0);
        Box::pin(Writable(SendWrapper::new((inner, None))))
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let result = self.0.submit(transmit);
        self.0.blocked.set(result.is_err());
        result
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        loop {
            if self.0.is_drained.get() {
                ready!(self.0.readable.borrow_mut().poll_readable(self.0.socket.as_fd(), cx))?;
                self.0.is_drained.set(false);
            }
            match self.0.state.recv((&self.0.socket).into(), bufs, meta) {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => self.0.is_drained.set(true),
                Err(error) => return Poll::Ready(Err(error)),
                Ok(received) => {
                    self.0.is_drained.set(received < bufs.len());
                    return Poll::Ready(Ok(received));
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        datagrams_per_send(self.0.segment_bytes.get()).min(self.0.offloaded())
    }

    fn max_receive_segments(&self) -> usize {
        self.0.state.gro_segments()
    }

    fn may_fragment(&self) -> bool {
        self.0.state.may_fragment()
    }
}

/// Ready, but for a moment after a send that found no room.
struct Writable(SendWrapper<(Rc<Inner>, Option<Sleep>)>);

impl fmt::Debug for Writable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Writable").finish_non_exhaustive()
    }
}

impl UdpPoller for Writable {
    fn poll_writable(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (inner, timer) = &mut *self.0;
        if inner.blocked.replace(false) && timer.is_none() {
            *timer = Some(sleep(SEND_RETRY));
        }
        if let Some(wait) = timer {
            ready!(Pin::new(wait).poll(cx));
            *timer = None;
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn socket(mtu_max: u16) -> Socket {
        Socket::new(UdpSocket::bind("127.0.0.1:0").expect("a free port"), mtu_max).expect("a UDP socket")
    }

    fn transmit(destination: SocketAddr, contents: &[u8], segment_bytes: usize) -> Transmit<'_> {
        Transmit {
            destination,
            ecn: None,
            contents,
            segment_size: Some(segment_bytes),
            src_ip: None,
        }
    }

    /// The sizes of the sends of a task that, as quinn's, yields after two transmits of ten datagrams.
    fn sends_of(contents: &[u8], mtu: usize) -> Vec<usize> {
        let (sender, peer) = (socket(8_952), socket(8_952));
        let destination = peer.local_addr().expect("bound");
        let task = async {
            for (n, part) in contents.chunks(10 * mtu).enumerate() {
                let sent = sender.try_send(&transmit(destination, part, mtu));
                sent.expect("the buffer has room");
                if n % 2 == 1 {
                    futures_lite::future::yield_now().await;
                }
            }
        };
        futures_lite::future::block_on(sender.clone().drive(task));
        // With receive offload, each send on the loopback arrives as one message.
        let (mut sizes, mut received, mut message) = (Vec::new(), Vec::new(), vec![0; 1 << 16]);
        peer.0.socket.set_nonblocking(false).expect("a socket");
        let timeout = peer.0.socket.set_read_timeout(Some(Duration::from_secs(10)));
        timeout.expect("a timeout");
        while received.len() < contents.len() {
            let len = peer.0.socket.recv(&mut message).expect("each datagram arrives");
            received.extend_from_slice(&message[..len]);
            sizes.push(len.div_ceil(mtu));
        }
        assert!(received == contents);
        sizes
    }

    #[test]
    fn a_send_has_as_many_datagrams_as_fit_at_the_mtu_of_its_path() {
        let contents: Vec<u8> = (0..120_000).map(|at| (at % 251) as u8).collect();
        assert_eq!(sends_of(&contents, 1_452), [40, 40, 3]);
        assert_eq!(sends_of(&contents[..16_384], 1_452), [12]);
        // Ten of the larger datagrams are too many for one send.
        assert_eq!(sends_of(&contents, 8_952), [7, 3, 4]);
    }

    #[test]
    fn what_the_kernel_refuses_to_send_is_lost_and_ends_segmentation_offload() {
        let socket = socket(1_200);
        // More segments than the kernel takes at once: EINVAL.
        let refused = transmit(socket.local_addr().expect("bound"), &[0; 200], 1);
        socket.try_send(&refused).expect("a lost datagram is no error");
        assert_eq!(socket.max_transmit_segments(), 1);
    }
}
