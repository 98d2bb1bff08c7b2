//! A client's connection to a simulated broker, which serves it with the code of a real one.

use std::{
    cell::{Cell, RefCell},
    io,
    net::{Ipv4Addr, SocketAddr},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
};

use bytes::{Buf, Bytes, BytesMut};
use futures_lite::{AsyncRead, AsyncWrite};
use millrace_broker::kafka::connection::{self, Entrance};
use millrace_engine::{host::Host, sync::WaitList};
use millrace_net::kafka::{envelope, messages::ApiRequest};

use crate::cluster::Cluster;

/// The address of all clients but the intruder.
pub(crate) const CLIENT_IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

/// One direction of a connection. Bytes arrive at once, and there is always room for them.
#[derive(Default)]
struct Pipe {
    bytes: RefCell<BytesMut>,
    is_closed: Cell<bool>,
    changed: WaitList,
    reader: RefCell<Option<std::task::Waker>>,
}

impl Pipe {
    fn write(&self, bytes: &[u8]) {
        self.bytes.borrow_mut().extend_from_slice(bytes);
        self.wake();
    }

    fn close(&self) {
        self.is_closed.set(true);
        self.wake();
    }

    fn wake(&self) {
        self.changed.wake_all();
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}

/// The broker's end of a pipe. Dropping it closes the pipe, as the death of a process does.
struct BrokerEnd(Rc<Pipe>);

impl Drop for BrokerEnd {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl AsyncRead for BrokerEnd {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut bytes = self.0.bytes.borrow_mut();
        if bytes.is_empty() && !self.0.is_closed.get() {
            self.0.reader.replace(Some(cx.waker().clone()));
            return Poll::Pending;
        }
        let len = bytes.len().min(out.len());
        bytes.copy_to_slice(&mut out[..len]);
        Poll::Ready(Ok(len))
    }
}

impl AsyncWrite for BrokerEnd {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.0.is_closed.get() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        self.0.write(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.close();
        Poll::Ready(Ok(()))
    }
}

/// The client's end. The broker still handles the requests that were sent before it is dropped.
pub(crate) struct Connection {
    pub(crate) node: usize,
    requests: Rc<Pipe>,
    responses: Rc<Pipe>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.requests.close();
        self.responses.close();
    }
}

impl Connection {
    /// Connects from `ip` to any shard of a node, as the kernel would choose. `None` if the node does not
    /// accept clients.
    pub(crate) fn open(cluster: &Cluster, node: usize, ip: Ipv4Addr) -> Option<Self> {
        let (service, port) = cluster.accepting(node)?;
        let (requests, responses) = (Rc::new(Pipe::default()), Rc::new(Pipe::default()));
        let ends = (BrokerEnd(Rc::clone(&requests)), BrokerEnd(Rc::clone(&responses)));
        let watched = Rc::clone(&requests);
        let hung_up = async move { watched.changed.wait(|| watched.is_closed.get().then_some(())).await };
        let at = Entrance {
            listener: 0,
            to_core: false,
        };
        let host = service.context.host.clone();
        host.spawn(connection::serve_stream(
            service,
            ends,
            hung_up,
            SocketAddr::from((ip, port)),
            at,
        ));
        Some(Self {
            node,
            requests,
            responses,
        })
    }

    pub(crate) fn write(&self, bytes: &[u8]) {
        self.requests.write(bytes);
    }

    /// Takes the bytes that have arrived.
    pub(crate) fn read(&self) -> BytesMut {
        self.responses.bytes.take()
    }

    /// Whether the broker has closed the connection, or has died.
    pub(crate) fn is_closed(&self) -> bool {
        self.responses.is_closed.get()
    }

    /// Closes the sending direction. The broker takes that for a hang-up, and still responds.
    pub(crate) fn shut_down(&self) {
        self.requests.close();
    }

    /// The next response without its length prefix; `None` at the end of the connection.
    pub(crate) async fn next_frame(&self) -> Option<Bytes> {
        let take = || match take_frame(&mut self.responses.bytes.borrow_mut()) {
            None => self.is_closed().then_some(None),
            frame => Some(frame),
        };
        self.responses.changed.wait(take).await
    }

    /// Sends a request, and waits for its response or the end of the connection.
    pub(crate) async fn exchange<Q: ApiRequest>(&self, version: i16, request: &Q) -> Option<Q::Response> {
        self.write(&encode(version, request));
        Some(decode::<Q>(version, &self.next_frame().await?))
    }
}

/// Takes the first frame without its length prefix, if it is whole.
pub(crate) fn take_frame(bytes: &mut BytesMut) -> Option<Bytes> {
    let length = u32::from_be_bytes(*bytes.first_chunk()?) as usize;
    (bytes.len() >= 4 + length).then(|| bytes.split_to(4 + length).freeze().slice(4..))
}

pub(crate) fn encode(version: i16, request: &impl ApiRequest) -> Bytes {
    let frame = envelope::encode_request(request, version, 0, "simulated");
    frame.expect("the version has these fields").freeze()
}

pub(crate) fn decode<Q: ApiRequest>(version: i16, frame: &Bytes) -> Q::Response {
    envelope::decode_response::<Q>(frame, version)
        .expect("a valid response")
        .1
}
