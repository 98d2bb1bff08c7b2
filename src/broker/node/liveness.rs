//! Liveness connections: an idle TCP connection to each other member. The kernel closes it when the
//! member's process dies, long before a timeout would tell.
//!
//! A dead member is fenced while its lease would still last, so only that kernel's word counts: an orderly end of a
//! connection that reaches the member's own socket. A firewall resets connections instead. A proxy does end them in
//! order, but connects from a port of its own, so each connection begins with a question for the port that the member
//! sees. Without this proof the timeout decides.

use std::{
    io::{ErrorKind, Read, Write},
    net::{SocketAddr, TcpListener},
    os::fd::AsFd,
    rc::Rc,
    time::Duration,
};

use futures_lite::{AsyncReadExt, AsyncWriteExt};
use millrace_cluster::metadata::NodeId;
use millrace_engine::host::Host;
use millrace_runtime::net::{TcpStream, set_keepalive};
use rustix::event::{PollFd, PollFlags, poll};

use super::{quorum::QuorumLink, state::Node, suspicion};
use crate::{
    host::cpus,
    peers::{dial, introduce},
    shard::context::Context,
};

/// Longest connection attempt. By itself the kernel tries again after up to a minute, and would
/// find a host late that is back.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// Silence after which the kernel asks whether the other host still has the connection.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// Pause before the next connection attempt, unless the member starts in the meantime.
const RETRY: Duration = Duration::from_millis(500);
/// Connections held at once; further ones are closed.
const HELD_MAX: usize = 1_024;
/// Connections held for one address, so that one host cannot use up all places. The newest is
/// closed, not the oldest: builds up to 0.2 take the end of one that was held for a while for this
/// process's death.
const HELD_MAX_PER_ADDRESS: usize = 64;
/// Pauses before each check whether a port refuses connections, ms. The kernel closes all sockets of
/// a killed process within their sum, also on a busy machine.
const EXIT_PAUSES_MS: [u64; 4] = [0, 5, 20, 75];
/// Asks for the port from which a connection comes. The answer has two bytes, the high one first.
const QUESTION: u8 = b'?';

/// Binds the port for liveness connections, unless it is in use. With SO_REUSEPORT it could share
/// another broker's port for clients, and hold half of their connections without a response.
pub(super) fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = TcpListener::bind(address)?;
    // Raises the backlog.
    millrace_net::listener::listen(&socket)?;
    Ok(socket)
}

/// Accepts the liveness connections of other members in a thread of its own, and holds them until
/// they close.
///
/// They are not held by a shard: when a process is killed, the kernel closes sockets that an
/// io_uring refers to up to 10 ms later than others, and clients would notice the death before the
/// cluster does.
///
/// # Errors
/// There can be no thread.
pub(crate) fn hold(socket: TcpListener) -> std::io::Result<()> {
    socket.set_nonblocking(true)?;
    std::thread::Builder::new().name("liveness".into()).spawn(move || {
        cpus::leave_shard();
        let mut held = Vec::new();
        loop {
            if serve(&socket, &mut held).is_err_and(|error| error.kind() != ErrorKind::Interrupted) {
                std::thread::sleep(RETRY);
            }
        }
    })?;
    Ok(())
}

/// Waits for a question, the end of a connection, or a new one.
fn serve(socket: &TcpListener, held: &mut Vec<HeldConnection>) -> std::io::Result<()> {
    let sockets = held.iter().map(|one| one.stream.as_fd()).chain([socket.as_fd()]);
    let mut polled = Vec::from_iter(sockets.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)));
    poll(&mut polled, None)?;
    let mut has_news = Vec::from_iter(polled.iter().map(|one| !one.revents().is_empty())).into_iter();
    held.retain_mut(|one| has_news.next() == Some(false) || one.answer());
    let (stream, from) = match socket.accept() {
        Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
        accepted => accepted?,
    };
    let of_address = held.iter().filter(|one| one.from.ip() == from.ip()).count();
    let has_place = held.len() < HELD_MAX && of_address < HELD_MAX_PER_ADDRESS;
    // A host that lost power closes nothing; the kernel has to find out.
    let is_watched = has_place && set_keepalive(&stream, KEEPALIVE).is_ok();
    if is_watched && stream.set_nonblocking(true).is_ok() {
        held.push(HeldConnection {
            stream,
            from,
            has_answered: false,
        });
    }
    Ok(())
}

/// An accepted connection. After its answer, this side closes it only if the other side sends more, or ends it.
struct HeldConnection {
    stream: std::net::TcpStream,
    from: SocketAddr,
    has_answered: bool,
}

impl HeldConnection {
    /// Answers the first question. Returns whether the connection stays.
    fn answer(&mut self) -> bool {
        let mut byte = [0];
        match self.stream.read(&mut byte) {
            Ok(1) if byte == [QUESTION] && !self.has_answered => {
                self.has_answered = true;
                self.stream.write_all(&self.from.port().to_be_bytes()).is_ok()
            }
            read => read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock),
        }
    }
}

/// Watches the member at the other end of a link until the link ends.
pub(crate) async fn watch(node: Rc<Node>, peer: NodeId, link: Rc<QuorumLink>) {
    let incarnation = || {
        node.context
            .view()
            .image
            .broker(peer)
            .map(|b| b.registration.incarnation)
    };
    while !node.context.is_stopping() && !link.has_ended() {
        let watched = incarnation();
        let connect = async |address| connect(&node.context, address).await.map(|stream| (stream, address));
        if let Ok(addresses) = dial::first_shard_addresses(&node.peers, peer).await
            && let Ok((mut stream, address)) = dial::first_success(&node.context.host, &addresses, connect).await
        {
            suspicion::trust(&node, peer).await;
            let ended = wait_for_end(&mut stream, peer).await;
            if ended.as_ref().is_err_and(|error| error.kind() == ErrorKind::TimedOut) {
                // Its host or the network has failed. A new connection tells when it is back.
                continue;
            }
            if matches!(ended, Ok(true)) && has_died(&node, address).await && !node.context.is_stopping() {
                suspicion::suspect(&node, peer).await;
            }
        }
        // A member opens its port before it registers, and may die right afterwards.
        let started = node.registrations.wait(|| (incarnation() != watched).then_some(()));
        futures_lite::future::or(started, node.context.host.sleep(RETRY)).await;
    }
}

/// Returns whether the member's own kernel has ended the connection in order.
async fn wait_for_end(stream: &mut TcpStream, peer: NodeId) -> std::io::Result<bool> {
    let own = std::net::TcpStream::from(stream.as_fd().try_clone_to_owned()?).local_addr()?;
    stream.write_all(&[QUESTION]).await?;
    let mut seen_port = [0; 2];
    stream.read_exact(&mut seen_port).await?;
    let is_direct = u16::from_be_bytes(seen_port) == own.port();
    if !is_direct {
        tracing::info!(
            %peer,
            "a proxy or NAT changes the port of connections to this node: only broker.failover.timeout.ms shows its death"
        );
    }
    Ok(stream.read(&mut [0]).await? == 0 && is_direct)
}

/// Whether a member's port refuses connections. A process that lives closes one that this side has ended.
async fn has_died(node: &Node, address: SocketAddr) -> bool {
    for ms in EXIT_PAUSES_MS {
        node.context.host.sleep(Duration::from_millis(ms)).await;
        if introduce::is_refused(&node.peers, &address.to_string()).await {
            return true;
        }
    }
    false
}

async fn connect(context: &Context, address: SocketAddr) -> std::io::Result<TcpStream> {
    let late = async {
        context.host.sleep(CONNECT_MAX).await;
        Err(ErrorKind::TimedOut.into())
    };
    let stream = futures_lite::future::or(TcpStream::connect(address), late).await?;
    set_keepalive(&stream, KEEPALIVE)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the kernel's keepalive timer runs for a connection that was accepted on this port.
    fn has_keepalive(port: u16) -> bool {
        let sockets = std::fs::read_to_string("/proc/net/tcp").expect("proc is mounted");
        sockets.lines().any(|line| {
            // proc_net_tcp.txt: number, local address, remote address, state, queues, timer.
            let fields: Vec<&str> = line.split_whitespace().collect();
            fields[1].ends_with(&format!(":{port:04X}")) && fields[3] == "01" && fields[5].starts_with("02:")
        })
    }

    #[test]
    fn a_held_connection_is_told_its_port_once() -> std::io::Result<()> {
        let socket = TcpListener::bind("127.0.0.1:0")?;
        let mut peer = std::net::TcpStream::connect(socket.local_addr()?)?;
        hold(socket)?;
        peer.write_all(b"??")?;
        let mut answer = Vec::new();
        peer.read_to_end(&mut answer)?;
        assert_eq!(answer, peer.local_addr()?.port().to_be_bytes());
        Ok(())
    }

    #[test]
    fn a_held_connection_ends_when_the_other_host_has_lost_power() -> std::io::Result<()> {
        let socket = TcpListener::bind("127.0.0.1:0")?;
        let address = socket.local_addr()?;
        hold(socket)?;
        let _peer = std::net::TcpStream::connect(address)?;
        let is_asked = (0..500).any(|_| {
            std::thread::sleep(Duration::from_millis(10));
            has_keepalive(address.port())
        });
        assert!(is_asked, "the kernel never asks whether the other host is there");
        Ok(())
    }
}
