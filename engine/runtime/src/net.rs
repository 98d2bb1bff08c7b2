//! Sockets. They are read and written by system calls; the driver says when that is possible.

use std::{
    future::{Future, poll_fn},
    io::{self, IoSlice},
    net::SocketAddr,
    os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_lite::{AsyncRead, AsyncWrite};
use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags, SocketFlags, accept_with, recv, send, sendmsg, sockopt};
use socket2::{Domain, Protocol, SockAddr, Socket, Type};

use crate::{
    driver::{Completion, SocketWait},
    executor,
    timers::{Sleep, sleep},
};

/// First pause between two checks whether a half-closed connection has room. Each further one is
/// twice as long.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// Longest such pause.
const PAUSE_MAX: Duration = Duration::from_millis(256);

/// A wait until a descriptor is ready. Given up on drop: an operation in flight would keep the
/// socket open.
#[derive(Default)]
pub struct Readiness {
    polling: Option<Completion>,
    /// The pause before the next poll.
    pause: Option<Sleep>,
    /// Length of the last pause of this wait.
    paused: Duration,
}

impl Readiness {
    /// Waits for `events`, an error, or the end of the connection.
    fn poll(&mut self, fd: RawFd, events: libc::c_short, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            if let Some(pause) = &mut self.pause {
                ready!(Pin::new(pause).poll(cx));
                self.pause = None;
            }
            let polling = self.polling.get_or_insert_with(|| {
                // Without its socket: whoever drops that cancels the wait, too.
                let wait = SocketWait {
                    fd,
                    events: events as u32,
                };
                executor::with_current(|executor| executor.driver.begin_wait(wait))
            });
            let polled = ready!(Pin::new(polling).poll(cx)).result;
            self.polling = None;
            // Once the peer has closed its sending side, every poll of an io_uring ends at once with
            // POLLRDHUP, whatever it asked for (kernel-notes.md#half-closed-connections).
            if !matches!(polled, Ok(found) if found == libc::POLLRDHUP as usize && events == libc::POLLOUT) {
                self.paused = Duration::ZERO;
                return Poll::Ready(polled.map(drop));
            }
            self.paused = (2 * self.paused).clamp(PAUSE_MIN, PAUSE_MAX);
            self.pause = Some(sleep(self.paused));
        }
    }

    /// Waits until something can be received. To be called with the same socket each time.
    ///
    /// # Errors
    /// The system's.
    pub fn poll_readable(&mut self, socket: BorrowedFd<'_>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(socket.as_raw_fd(), libc::POLLIN, cx)
    }

    /// Waits until something can be sent. To be called with the same socket each time.
    ///
    /// # Errors
    /// The system's.
    pub fn poll_writable(&mut self, socket: BorrowedFd<'_>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(socket.as_raw_fd(), libc::POLLOUT, cx)
    }
}

/// After a silence of `idle` has the kernel ask three times, at a third of that time, whether the
/// other side of a TCP connection is there. If not, reading fails with [`io::ErrorKind::TimedOut`].
///
/// # Errors
/// The connection has ended.
pub fn set_keepalive(connection: &impl AsFd, idle: Duration) -> io::Result<()> {
    sockopt::set_socket_keepalive(connection, true)?;
    sockopt::set_tcp_keepidle(connection, idle)?;
    sockopt::set_tcp_keepintvl(connection, idle / 3)?;
    Ok(sockopt::set_tcp_keepcnt(connection, 3)?)
}

/// Reads in a row that may fill their buffer before other tasks have their turn. Whoever sends as
/// fast as it is read would otherwise keep the thread, for example with TLS records without content.
const FULL_READS_MAX: u8 = 4;

/// A connection.
pub struct TcpStream {
    reading: Readiness,
    writing: Readiness,
    /// The next read waits until the kernel says that there is something: the last one left nothing
    /// behind, or was the last of [`FULL_READS_MAX`].
    is_drained: bool,
    /// Reads since then that filled their buffer.
    full_reads: u8,
    /// The last write found no room.
    is_full: bool,
    socket: OwnedFd,
}

impl TcpStream {
    fn new(socket: OwnedFd) -> Self {
        Self {
            reading: Readiness::default(),
            writing: Readiness::default(),
            is_drained: false,
            full_reads: 0,
            is_full: false,
            socket,
        }
    }

    /// Connects.
    ///
    /// # Errors
    /// The system's, for example that nobody listens there.
    pub async fn connect(address: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        socket.set_nonblocking(true)?;
        match socket.connect(&SockAddr::from(address)) {
            Err(e) if e.raw_os_error() != Some(libc::EINPROGRESS) => return Err(e),
            _ => {}
        }
        let mut writing = Readiness::default();
        poll_fn(|cx| writing.poll_writable(socket.as_fd(), cx)).await?;
        match socket.take_error()? {
            Some(error) => Err(error),
            None => Ok(Self::new(socket.into())),
        }
    }

    /// Address of the other side.
    ///
    /// # Errors
    /// The connection has ended.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        let address = socket2::SockRef::from(&self.socket).peer_addr()?;
        address
            .as_socket()
            .ok_or_else(|| io::ErrorKind::AddrNotAvailable.into())
    }

    /// Sends small pieces at once.
    ///
    /// # Errors
    /// The connection has ended.
    pub fn set_nodelay(&self, nodelay: bool) -> io::Result<()> {
        socket2::SockRef::from(&self.socket).set_tcp_nodelay(nodelay)
    }
}

impl AsFd for TcpStream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl AsRawFd for TcpStream {
    fn as_raw_fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        loop {
            if this.is_drained {
                ready!(this.reading.poll(this.socket.as_raw_fd(), libc::POLLIN, cx))?;
                this.is_drained = false;
            }
            match recv(&this.socket, &mut *buf, RecvFlags::DONTWAIT) {
                Ok((received, _)) => {
                    this.is_drained = received < buf.len() || this.full_reads == FULL_READS_MAX;
                    this.full_reads = if this.is_drained { 0 } else { this.full_reads + 1 };
                    return Poll::Ready(Ok(received));
                }
                Err(rustix::io::Errno::WOULDBLOCK) => this.is_drained = true,
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Poll::Ready(Err(error.into())),
            }
        }
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let (this, flags) = (self.get_mut(), SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
        loop {
            if this.is_full {
                ready!(this.writing.poll(this.socket.as_raw_fd(), libc::POLLOUT, cx))?;
                this.is_full = false;
            }
            let sent = match bufs {
                [buf] => send(&this.socket, buf, flags),
                _ => sendmsg(&this.socket, bufs, &mut SendAncillaryBuffer::default(), flags),
            };
            match sent {
                Err(rustix::io::Errno::WOULDBLOCK) => this.is_full = true,
                Err(rustix::io::Errno::INTR) => {}
                sent => return Poll::Ready(sent.map_err(io::Error::from)),
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(socket2::SockRef::from(&self.socket).shutdown(std::net::Shutdown::Write))
    }
}

/// A listening socket.
pub struct TcpListener(std::net::TcpListener);

impl From<std::net::TcpListener> for TcpListener {
    /// Takes a socket that listens, or will.
    fn from(socket: std::net::TcpListener) -> Self {
        (socket.set_nonblocking(true)).expect("every open socket can be made non-blocking");
        Self(socket)
    }
}

impl TcpListener {
    /// The next connection.
    ///
    /// # Errors
    /// The system's, for example that no more files can be opened.
    pub async fn accept(&self) -> io::Result<TcpStream> {
        accept(self.0.as_fd()).await
    }
}

/// A connection over a Unix socket. It is read and written like one over TCP, but has neither
/// [`peer_addr`](TcpStream::peer_addr) nor [`set_nodelay`](TcpStream::set_nodelay).
pub type UnixStream = TcpStream;

/// The next connection of a listening socket, TCP or Unix, which must be non-blocking.
///
/// # Errors
/// The system's, for example that no more files can be opened.
pub async fn accept(listener: BorrowedFd<'_>) -> io::Result<TcpStream> {
    let mut reading = Readiness::default();
    loop {
        match accept_with(listener, SocketFlags::CLOEXEC) {
            Err(rustix::io::Errno::WOULDBLOCK | rustix::io::Errno::INTR) => {}
            accepted => return Ok(TcpStream::new(accepted?)),
        }
        poll_fn(|cx| reading.poll_readable(listener, cx)).await?;
    }
}
