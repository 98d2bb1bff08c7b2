//! quinn's runtime on the executor of a shard. Everything stays on the executor's thread: quinn asks
//! for `Send`, which is granted by wrappers that panic on any other thread.

use std::{
    cell::{Cell, RefCell},
    fmt,
    future::Future,
    io::{self, IoSliceMut},
    net::{SocketAddr, UdpSocket},
    os::fd::AsFd,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use millrace_runtime::{Sleep, net::Readiness, sleep};
use quinn::{
    AsyncTimer, AsyncUdpSocket, Runtime, UdpPoller,
    udp::{RecvMeta, Transmit, UdpSocketState},
};
use send_wrapper::SendWrapper;

/// How long a sender waits when the socket's buffer is full.
const SEND_RETRY: Duration = Duration::from_micros(200);
/// Bytes of one send with segmentation offload; more fails.
const GSO_BYTES_MAX: usize = 65_000;

/// The executor of the thread that made it.
#[derive(Debug)]
pub(super) struct ShardRuntime {
    /// Largest datagram.
    pub mtu_max: u16,
}

impl Runtime for ShardRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Box::pin(ExactTimer(SendWrapper::new(Sleep::until(at))))
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        // The quorum shares its socket with replication, so the socket is emptied before clients are served.
        millrace_runtime::spawn_urgent(future).detach();
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        let state = UdpSocketState::new((&socket).into())?;
        Ok(Arc::new(Socket(SendWrapper::new(Rc::new(Inner {
            segment_bytes: Cell::new(usize::from(self.mtu_max)),
            readable: RefCell::default(),
            is_drained: Cell::new(false),
            blocked: Cell::new(false),
            state,
            socket,
        })))))
    }
}

/// quinn moves its timer with every packet. A timer that stayed at an earlier time would wake the shard for nothing
/// (kernel-notes.md#a-lone-replicated-record).
struct ExactTimer(SendWrapper<Sleep>);

impl fmt::Debug for ExactTimer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExactTimer").finish_non_exhaustive()
    }
}

impl AsyncTimer for ExactTimer {
    fn reset(mut self: Pin<&mut Self>, at: Instant) {
        *self.0 = Sleep::until(at);
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut *self.0).poll(cx)
    }
}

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
}

impl Inner {
    /// Sends datagrams with one call, or with several if their path has a larger MTU than the last one.
    fn send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let Some(segment_bytes) = transmit.segment_size else {
            return self.state.try_send((&self.socket).into(), transmit);
        };
        self.segment_bytes.set(segment_bytes);
        // If a later part finds no room, quinn repeats all of them, and the peer drops the duplicates.
        let mut parts = transmit.contents.chunks(self.segments_max() * segment_bytes);
        parts.try_for_each(|contents| {
            self.state
                .try_send((&self.socket).into(), &Transmit { contents, ..*transmit })
        })
    }

    /// Datagrams of one send that stay below [`GSO_BYTES_MAX`].
    fn segments_max(&self) -> usize {
        (GSO_BYTES_MAX / self.segment_bytes.get()).max(1)
    }
}

struct Socket(SendWrapper<Rc<Inner>>);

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
        let result = self.0.send(transmit);
        let blocked = matches!(&result, Err(e) if e.kind() == io::ErrorKind::WouldBlock);
        self.0.blocked.set(blocked);
        match result {
            // Nobody listens there, or no way leads there now: datagrams get lost, and QUIC knows. At
            // any other error quinn would give up the connection and leave those waiting who use it.
            Err(e) if !blocked => {
                tracing::debug!(error = %e, to = %transmit.destination, "a datagram could not be sent");
                Ok(())
            }
            other => other,
        }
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
        // Falls to 1 when a send with segmentation offload has failed.
        self.0.segments_max().min(self.0.state.max_gso_segments())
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

    #[test]
    fn a_timer_that_is_moved_does_not_wake_its_task_at_the_earlier_time() {
        let polls = millrace_runtime::block_on(async {
            let began = Instant::now();
            let mut timer = ShardRuntime { mtu_max: 1_200 }.new_timer(began + Duration::from_millis(20));
            let mut polls = 0;
            std::future::poll_fn(|cx| {
                polls += 1;
                if polls == 1 {
                    let _ = timer.as_mut().poll(cx);
                    timer.as_mut().reset(began + Duration::from_millis(200));
                }
                timer.as_mut().poll(cx)
            })
            .await;
            assert!(began.elapsed() >= Duration::from_millis(200));
            polls
        });
        assert_eq!(polls.expect("an executor"), 2);
    }

    #[test]
    fn a_send_has_as_many_datagrams_as_fit_at_the_mtu_of_its_path() {
        let peer = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        peer.set_read_timeout(Some(Duration::from_secs(10))).expect("a timeout");
        let runtime = ShardRuntime { mtu_max: 8_952 };
        let socket = runtime.wrap_udp_socket(UdpSocket::bind("127.0.0.1:0").expect("a free port"));
        let socket = socket.expect("a UDP socket");
        // Ten of the larger datagrams are too many for one send.
        for (mtu, segments) in [(1_452, 44), (8_952, 7)] {
            let contents: Vec<u8> = (0..10).flat_map(|n| vec![n; mtu]).collect();
            let transmit = Transmit {
                destination: peer.local_addr().expect("bound"),
                ecn: None,
                contents: &contents,
                segment_size: Some(mtu),
                src_ip: None,
            };
            socket.try_send(&transmit).expect("the buffer has room");
            assert_eq!(socket.max_transmit_segments(), segments);
            for datagram in contents.chunks(mtu) {
                let mut received = [0; 9_000];
                let len = peer.recv(&mut received).expect("each datagram arrives");
                assert!(&received[..len] == datagram);
            }
        }
    }

    #[test]
    fn what_the_kernel_refuses_to_send_is_lost_and_ends_segmentation_offload() {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        let destination = socket.local_addr().expect("bound");
        let runtime = ShardRuntime { mtu_max: 1_200 };
        let socket = runtime.wrap_udp_socket(socket).expect("a UDP socket");
        // More segments than the kernel takes at once: EINVAL.
        let refused = Transmit {
            destination,
            ecn: None,
            contents: &[0; 200],
            segment_size: Some(1),
            src_ip: None,
        };
        socket.try_send(&refused).expect("a lost datagram is no error");
        assert_eq!(socket.max_transmit_segments(), 1);
    }
}
