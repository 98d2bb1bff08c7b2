//! Connections of clients: frames in, responses out, one task per connection and one per shard for
//! accepting. The bytes go over TCP, or on one host over a Unix socket or a ring.

use std::{
    cell::RefCell,
    collections::VecDeque,
    future::poll_fn,
    io::{self, IoSlice},
    net::SocketAddr,
    ops::Range,
    os::fd::{AsFd, AsRawFd},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes};
use futures_lite::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use millrace_runtime::{
    AlignedBuffer,
    net::{TcpListener, TcpStream},
};
use socket2::{Domain, Protocol, SockRef, Socket, Type};

use crate::{
    kafka::frame,
    local::{RingHalf, SharedRing},
    tls::{self, Decrypting, Encrypting, TlsSession},
    traffic::Traffic,
};

/// Connections that the kernel completes before they are accepted.
const BACKLOG: i32 = 1024;
/// Bytes of a connection that the kernel keeps before it sends them. Without this limit it takes up
/// to `net.ipv4.tcp_wmem` (4 MiB) for each client that does not read. Bytes that are sent and not
/// acknowledged yet do not count, so the limit does not slow down links with a long delay.
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// Binds a socket that will listen, and refuses connections until it does. Several may bind one
/// address (SO_REUSEPORT): the kernel spreads connections over them. Without SO_REUSEADDR
/// connections of a killed broker that linger in TIME_WAIT would keep the next one from its port.
///
/// # Errors
/// What the system says, for example that the address is in use.
pub fn reserve(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    // Accepted connections inherit these.
    socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    socket.set_keepalive(true)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// Lets connections come; they wait until they are accepted.
///
/// # Errors
/// What the system says.
pub fn listen(reserved: &std::net::TcpListener) -> io::Result<()> {
    SockRef::from(reserved).listen(BACKLOG)
}

/// Binds a listening socket, as [`reserve`] does.
///
/// # Errors
/// What the system says.
pub fn bind(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = reserve(address)?;
    listen(&socket)?;
    Ok(socket)
}

/// A listening socket of one shard.
pub struct Listener(TcpListener);

impl From<std::net::TcpListener> for Listener {
    /// Takes a bound socket to this thread's executor.
    fn from(socket: std::net::TcpListener) -> Self {
        Self(socket.into())
    }
}

impl Listener {
    /// The next connection, without Nagle's delay.
    ///
    /// # Errors
    /// What the system says, for example that no more files can be opened.
    pub async fn accept(&self) -> io::Result<TcpStream> {
        let stream = self.0.accept().await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}

/// The receiving half of a connection: one buffer that is read into again and again. A frame is
/// copied out of it, or, if it is large, read into memory of exactly its size, so that what is kept
/// of a request never keeps more than the request.
pub struct FrameReader<R> {
    stream: R,
    buffer: Vec<u8>,
    /// Bytes of the buffer that hold something not handed out yet.
    filled: Range<usize>,
    /// Reads in a row that needed no more than the smallest buffer.
    small_reads: u32,
    limit: usize,
    traffic: Rc<Traffic>,
}

impl<R> Drop for FrameReader<R> {
    fn drop(&mut self) {
        self.traffic.forget_socket();
    }
}

/// Bytes asked of the socket at once while little comes; what an idle connection keeps.
const READ_BYTES_MIN: usize = 4 << 10;
/// The same while much comes.
const READ_BYTES_MAX: usize = 64 << 10;
/// Small reads after which a grown buffer is given back.
const SMALL_READS: u32 = 64;
/// Frames longer than this get memory of their own, from the shard's pool.
const LARGE_FRAME: usize = 8 << 10;
/// Memory for a frame of which less has come; from there on it doubles.
const TRUSTED: usize = LARGE_FRAME;
/// The same where there is plenty: most large frames are read into memory that need not grow.
const FORESEEN: usize = 1 << 20;
/// Bytes of a frame that must have come before it gets [`FORESEEN`]. One Ethernet packet brings more.
const FORESEEN_AFTER: usize = 1 << 10;

impl<R: futures_lite::AsyncRead + Unpin> FrameReader<R> {
    /// What comes and goes over its connection.
    #[must_use]
    pub fn traffic(&self) -> &Rc<Traffic> {
        &self.traffic
    }

    /// Reads frames of at most `limit` bytes.
    pub fn new(stream: R, limit: usize) -> Self {
        Self {
            stream,
            buffer: vec![0; READ_BYTES_MIN],
            filled: 0..0,
            small_reads: 0,
            limit,
            traffic: Rc::default(),
        }
    }

    /// Whether bytes after the last frame have come already.
    #[must_use]
    pub fn has_more(&self) -> bool {
        !self.filled.is_empty()
    }

    /// Waits for the length of the next frame; `None` when the peer has closed.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] for a length that no frame may have; the connection's errors.
    pub async fn next_length(&mut self) -> io::Result<Option<usize>> {
        loop {
            if let Some(prefix) = self.buffer[self.filled.clone()].first_chunk() {
                return frame::length(*prefix, self.limit)
                    .map(Some)
                    .map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e));
            }
            self.traffic.set_receives(!self.filled.is_empty());
            if self.fill().await? == 0 {
                return if self.filled.is_empty() {
                    Ok(None)
                } else {
                    Err(io::ErrorKind::UnexpectedEof.into())
                };
            }
        }
    }

    /// Reads the frame whose length [`next_length`](Self::next_length) gave.
    ///
    /// Before a large frame takes memory, and each time it needs more, `room(needed, useful)` is
    /// awaited. It returns how many bytes the frame may take, from `needed` to `useful`. At first
    /// `needed` is small, then twice what has arrived, so that an announced length alone costs
    /// little. Small frames, and all frames of a peer that is not trusted, arrive in the
    /// connection's buffer first, and `room` is awaited once they are complete.
    ///
    /// # Errors
    /// The connection's errors.
    pub async fn frame(
        &mut self,
        length: usize,
        is_trusted: bool,
        mut room: impl AsyncFnMut(usize, usize) -> usize,
    ) -> io::Result<Bytes> {
        self.filled.start += 4;
        self.traffic.set_receives(true);
        if is_trusted && length > LARGE_FRAME && self.filled.len() < length {
            return self.large_frame(length, room).await;
        }
        while self.filled.len() < length {
            if self.fill().await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        self.traffic.set_receives(false);
        room(length, length).await;
        let begin = self.filled.start;
        self.filled.start += length;
        let frame = &self.buffer[begin..begin + length];
        Ok(if is_trusted && length > LARGE_FRAME {
            AlignedBuffer::starting_with(frame, length).freeze()
        } else {
            Bytes::copy_from_slice(frame)
        })
    }

    async fn large_frame(
        &mut self,
        length: usize,
        mut room: impl AsyncFnMut(usize, usize) -> usize,
    ) -> io::Result<Bytes> {
        let mut have = self.filled.len();
        let allowed = self.wait_for_room(&mut room, have, length).await;
        let mut frame = AlignedBuffer::starting_with(&self.buffer[self.filled.clone()], allowed);
        self.filled = 0..0;
        while have < length {
            if have == frame.len() {
                let allowed = self.wait_for_room(&mut room, have, length).await;
                frame = AlignedBuffer::starting_with(&frame, allowed);
            }
            match self.stream.read(&mut frame[have..]).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                read => {
                    have += read;
                    self.traffic.passed(read);
                }
            }
        }
        self.traffic.set_receives(false);
        Ok(frame.freeze())
    }

    /// Waits for memory for a frame of which `have` bytes have come; the peer is not waited for
    /// meanwhile.
    async fn wait_for_room(
        &self,
        room: &mut impl AsyncFnMut(usize, usize) -> usize,
        have: usize,
        length: usize,
    ) -> usize {
        let needed = length.min(TRUSTED.max(have * 2));
        let useful = match have {
            ..FORESEEN_AFTER => needed,
            _ => length.min(FORESEEN.max(needed)),
        };
        self.traffic.set_receives(false);
        let given = room(needed, useful).await;
        self.traffic.set_receives(true);
        given.clamp(needed, useful)
    }

    async fn fill(&mut self) -> io::Result<usize> {
        if self.filled.is_empty() {
            self.filled = 0..0;
            if self.small_reads >= SMALL_READS && self.buffer.len() > READ_BYTES_MIN {
                self.buffer = vec![0; READ_BYTES_MIN];
            }
        } else if self.filled.start > 0 {
            self.buffer.copy_within(self.filled.clone(), 0);
            self.filled = 0..self.filled.len();
        }
        if self.filled.end == self.buffer.len() {
            self.buffer.resize(self.buffer.len() * 2, 0);
        }
        let read = self.stream.read(&mut self.buffer[self.filled.end..]).await?;
        self.traffic.passed(read);
        self.filled.end += read;
        self.small_reads = if read <= READ_BYTES_MIN {
            self.small_reads + 1
        } else {
            0
        };
        if self.filled.end == self.buffer.len() && self.buffer.len() < READ_BYTES_MAX {
            self.buffer.resize(self.buffer.len() * 2, 0);
        }
        Ok(read)
    }
}

/// A socket that the two tasks of its connection share.
type SharedSocket = Rc<RefCell<TcpStream>>;

/// What comes from a client, decrypted.
pub struct Incoming(ReadSource);

enum ReadSource {
    Socket(SharedSocket, Option<Decrypting>),
    Ring(Box<RingHalf>),
    Other(Box<dyn AsyncRead + Unpin>),
}

impl AsyncRead for Incoming {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut [u8]) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().0 {
            ReadSource::Socket(socket, None) => Pin::new(&mut *socket.borrow_mut()).poll_read(context, out),
            ReadSource::Socket(socket, Some(tls)) => tls.poll_read(&mut *socket.borrow_mut(), context, out),
            ReadSource::Ring(half) => half.poll_read(context, out),
            ReadSource::Other(half) => Pin::new(half).poll_read(context, out),
        }
    }
}

enum Sink {
    Socket(SharedSocket),
    Ring(Box<RingHalf>),
    Other(Box<dyn AsyncWrite + Unpin>),
}

impl Sink {
    /// Sends at least one byte, and counts what it has sent.
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
        traffic: &Traffic,
    ) -> Poll<io::Result<usize>> {
        let sent = ready!(match self {
            Self::Socket(socket) => Pin::new(&mut *socket.borrow_mut()).poll_write_vectored(cx, slices),
            Self::Ring(half) => half.poll_write(cx, slices),
            Self::Other(half) => Pin::new(half).poll_write_vectored(cx, slices),
        })?;
        if sent == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        traffic.passed(sent);
        Poll::Ready(Ok(sent))
    }
}

/// Where responses go.
pub struct Writer {
    half: Sink,
    tls: Option<Encrypting>,
    traffic: Rc<Traffic>,
}

/// Pieces named to the kernel at once; more are sent by further calls.
const PIECES_AT_ONCE: usize = 128;

impl Writer {
    /// Sends bytes.
    ///
    /// # Errors
    /// The connection's errors.
    pub async fn send(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        self.traffic.set_sends(true);
        while !bytes.is_empty() {
            let taken = poll_fn(|cx| self.poll_write(cx, &[IoSlice::new(bytes)])).await?;
            bytes = &bytes[taken..];
        }
        poll_fn(|cx| self.poll_flush(cx)).await?;
        self.traffic.set_sends(false);
        Ok(())
    }

    /// Sends pieces one after the other, without putting them together first.
    ///
    /// It removes what is sent, so the caller may replace the other pieces by equal ones between two polls.
    ///
    /// # Errors
    /// The connection's errors.
    pub fn poll_send(&mut self, cx: &mut Context<'_>, pieces: &mut VecDeque<Bytes>) -> Poll<io::Result<()>> {
        self.traffic.set_sends(true);
        advance(pieces, 0);
        while !pieces.is_empty() {
            let mut slices = [IoSlice::new(&[]); PIECES_AT_ONCE];
            for (slice, piece) in slices.iter_mut().zip(&*pieces) {
                *slice = IoSlice::new(piece);
            }
            let taken = ready!(self.poll_write(cx, &slices[..pieces.len().min(PIECES_AT_ONCE)]))?;
            advance(pieces, taken);
        }
        ready!(self.poll_flush(cx))?;
        self.traffic.set_sends(false);
        Poll::Ready(Ok(()))
    }

    /// Sends or encrypts at least one byte. Ciphertext is sent by the next call, or by a flush.
    fn poll_write(&mut self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        ready!(self.poll_flush(cx))?;
        match &self.tls {
            Some(tls) => Poll::Ready(tls.encrypt(slices)),
            None => self.half.poll_write(cx, slices, &self.traffic),
        }
    }

    /// Sends all ciphertext.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.tls {
            Some(tls) => tls.poll_flush(|records| self.half.poll_write(cx, records, &self.traffic)),
            None => Poll::Ready(Ok(())),
        }
    }

    /// Closes the sending side; the peer may have gone first.
    pub async fn close(&mut self) {
        if let Some(tls) = &self.tls {
            tls.end();
            let _ = poll_fn(|cx| self.poll_flush(cx)).await;
        }
        match &mut self.half {
            Sink::Socket(socket) => _ = poll_fn(|cx| Pin::new(&mut *socket.borrow_mut()).poll_close(cx)).await,
            Sink::Ring(half) => half.close(),
            Sink::Other(half) => _ = half.close().await,
        }
    }
}

/// Takes away what was sent, and empty pieces after it.
fn advance(pieces: &mut VecDeque<Bytes>, mut sent: usize) {
    while let Some(first) = pieces.front_mut() {
        if sent < first.len() {
            first.advance(sent);
            return;
        }
        sent -= first.len();
        pieces.pop_front();
    }
}

/// Splits a connection, with its TLS session if it has one.
pub fn split(stream: TcpStream, tls: Option<TlsSession>, limit: usize) -> (FrameReader<Incoming>, Writer) {
    let traffic = Traffic::of(stream.as_raw_fd());
    let write = Rc::new(RefCell::new(stream));
    let read = Rc::clone(&write);
    let (decrypting, encrypting) = tls.map(tls::halves).unzip();
    let (reader, mut writer) = halves(
        ReadSource::Socket(read, decrypting),
        Sink::Socket(write),
        traffic,
        limit,
    );
    writer.tls = encrypting;
    (reader, writer)
}

/// Splits a connection through shared memory.
pub fn split_ring(ring: &Rc<SharedRing>, limit: usize) -> (FrameReader<Incoming>, Writer) {
    let traffic = Traffic::of(ring.as_fd().as_raw_fd());
    let (read, write) = RingHalf::both(ring);
    halves(
        ReadSource::Ring(Box::new(read)),
        Sink::Ring(Box::new(write)),
        traffic,
        limit,
    )
}

/// Splits a connection that has no socket, which [`Traffic::cut`] therefore cannot end.
pub fn split_other(
    read: impl AsyncRead + Unpin + 'static,
    write: impl AsyncWrite + Unpin + 'static,
    limit: usize,
) -> (FrameReader<Incoming>, Writer) {
    let (source, sink) = (ReadSource::Other(Box::new(read)), Sink::Other(Box::new(write)));
    halves(source, sink, Traffic::default(), limit)
}

fn halves(source: ReadSource, half: Sink, traffic: Traffic, limit: usize) -> (FrameReader<Incoming>, Writer) {
    let traffic = Rc::new(traffic);
    let mut reader = FrameReader::new(Incoming(source), limit);
    reader.traffic = Rc::clone(&traffic);
    let writer = Writer {
        half,
        tls: None,
        traffic,
    };
    (reader, writer)
}

#[cfg(test)]
mod tests {
    use std::{
        pin::Pin,
        task::{Context, Poll},
    };

    use proptest::prelude::*;

    use super::*;

    /// Gives its bytes in pieces, as a socket may.
    struct Pieces {
        bytes: Vec<u8>,
        at: usize,
        lengths: Vec<usize>,
        reads: usize,
    }

    impl futures_lite::AsyncRead for Pieces {
        fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
            let wanted = self.lengths[self.reads % self.lengths.len()];
            let len = wanted.min(buffer.len()).min(self.bytes.len() - self.at);
            buffer[..len].copy_from_slice(&self.bytes[self.at..self.at + len]);
            self.at += len;
            self.reads += 1;
            Poll::Ready(Ok(len))
        }
    }

    fn pieces(frames: &[Vec<u8>], lengths: Vec<usize>) -> Pieces {
        let bytes = frames
            .iter()
            .flat_map(|f| (f.len() as u32).to_be_bytes().into_iter().chain(f.iter().copied()))
            .collect();
        Pieces {
            bytes,
            at: 0,
            lengths,
            reads: 0,
        }
    }

    /// The memory that a frame of `length` bytes takes where there is plenty, if only `sent` of them come.
    fn memory_of_unfinished_frame(length: usize, sent: usize) -> usize {
        let mut stream = pieces(&[vec![0; length]], vec![READ_BYTES_MAX]);
        stream.bytes.truncate(4 + sent);
        let mut reader = FrameReader::new(stream, length);
        let mut taken = 0;
        futures_lite::future::block_on(async {
            assert_eq!(reader.next_length().await.expect("a good length"), Some(length));
            let room = async |_, useful| {
                taken = useful;
                useful
            };
            reader
                .frame(length, true, room)
                .await
                .expect_err("the frame has no end");
        });
        taken
    }

    #[test]
    fn a_stated_length_takes_little_memory_until_its_bytes_come() {
        for length in [100_000, FORESEEN, 3 * FORESEEN] {
            assert_eq!(memory_of_unfinished_frame(length, 1), TRUSTED);
            assert_eq!(memory_of_unfinished_frame(length, 1_400), length.min(FORESEEN));
        }
    }

    proptest! {
        #[test]
        fn frames_come_out_whole_however_they_arrive(
            sizes in prop::collection::vec(
                prop_oneof![0_usize..50, 0_usize..10_000, Just(LARGE_FRAME), Just(LARGE_FRAME + 1), 0_usize..3_000_000],
                1..12,
            ),
            lengths in prop::collection::vec(prop_oneof![1_usize..9, 1_usize..5_000, Just(1 << 20)], 1..8),
            cut in 1_usize..20,
            plenty in any::<bool>(),
            trusted in any::<bool>(),
        ) {
            // Byte by byte is for small frames.
            let cap = if lengths.iter().all(|l| *l < 9) { 20_000 } else { 3_000_000 };
            let frames: Vec<Vec<u8>> = sizes
                .iter()
                .enumerate()
                .map(|(n, size)| (0..*size.min(&cap)).map(|i| (i + n) as u8).collect())
                .collect();
            futures_lite::future::block_on(async {
                let mut reader = FrameReader::new(pieces(&frames, lengths.clone()), 4_000_000);
                for frame in &frames {
                    let length = reader.next_length().await.expect("a good length").expect("a frame");
                    let mut paid = 0;
                    // Those who are not trusted send no long frames.
                    let is_trusted = trusted || length > READ_BYTES_MAX;
                    let room = async |needed: usize, useful: usize| {
                        assert!(needed >= paid && needed <= (2 * paid).max(2 * READ_BYTES_MAX) && useful <= length);
                        paid = if plenty { useful } else { needed };
                        paid
                    };
                    prop_assert_eq!(&reader.frame(length, is_trusted, room).await.expect("a frame")[..], &frame[..]);
                    prop_assert_eq!(paid, length);
                }
                prop_assert_eq!(reader.next_length().await.expect("the end"), None);
                // A stream that ends inside a frame is an error, not an end.
                let mut short = pieces(&frames, lengths);
                let len = short.bytes.len();
                short.bytes.truncate(len - cut.min(frames.last().map_or(0, Vec::len) + 3));
                let mut reader = FrameReader::new(short, 4_000_000);
                let mut last = Ok(0);
                loop {
                    match reader.next_length().await {
                        Ok(Some(length)) => match reader.frame(length, true, async |needed, _| needed).await {
                            Ok(frame) => last = Ok(frame.len()),
                            Err(e) => last = Err(e.kind()),
                        },
                        Ok(None) => break,
                        Err(e) => last = Err(e.kind()),
                    }
                    if last.is_err() {
                        break;
                    }
                }
                prop_assert_eq!(last, Err(io::ErrorKind::UnexpectedEof));
                Ok(())
            })?;
        }
    }
}
