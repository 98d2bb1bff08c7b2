//! Liveness connections: an idle TCP connection to each other member. The kernel closes it when the
//! member's process dies, long before a timeout would tell. It is only a hint: a member that still
//! sends messages or accepts connections is alive, and without such a connection the timeout decides.

use std::{
    io::ErrorKind,
    net::{IpAddr, SocketAddr, TcpListener},
    rc::Rc,
    time::Duration,
};

use futures_lite::AsyncReadExt;
use millrace_cluster::metadata::NodeId;
use millrace_engine::host::Host;
use millrace_runtime::net::{TcpStream, set_keepalive};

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
pub fn hold(socket: TcpListener) -> std::io::Result<()> {
    socket.set_nonblocking(false)?;
    std::thread::Builder::new().name("liveness".into()).spawn(move || {
        cpus::leave_shard();
        let mut held: Vec<(IpAddr, std::net::TcpStream)> = Vec::new();
        loop {
            let Ok((stream, from)) = socket.accept() else {
                std::thread::sleep(RETRY);
                continue;
            };
            // Nodes send nothing on these connections; who sends something is closed.
            held.retain(|(_, s)| s.peek(&mut [0; 1]).is_err_and(|e| e.kind() == ErrorKind::WouldBlock));
            let of_address = held.iter().filter(|(address, _)| *address == from.ip()).count();
            let has_place = held.len() < HELD_MAX && of_address < HELD_MAX_PER_ADDRESS;
            // A host that lost power closes nothing; the kernel has to find out.
            let is_watched = has_place && set_keepalive(&stream, KEEPALIVE).is_ok();
            if is_watched && stream.set_nonblocking(true).is_ok() {
                held.push((from.ip(), stream));
            }
        }
    })?;
    Ok(())
}

/// Watches the member at the other end of a link until the link ends.
pub async fn watch(node: Rc<Node>, peer: NodeId, link: Rc<QuorumLink>) {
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
            let opened = node.context.host.uptime();
            suspicion::trust(&node, peer).await;
            let ended = stream.read(&mut [0; 1]).await;
            if ended.as_ref().is_err_and(|error| error.kind() == ErrorKind::TimedOut) {
                // Its host or the network has failed. A new connection tells when it is back.
                continue;
            }
            // The kernel resets a connection that a dead process had not accepted yet, and closes others in order.
            // A firewall resets one too, but only in response to a keepalive.
            let is_from_its_host = ended.is_ok() || node.context.host.uptime() - opened < KEEPALIVE / 2;
            if is_from_its_host && has_died(&node, address).await && !node.context.is_stopping() {
                suspicion::suspect(&node, peer).await;
            }
        }
        // A member opens its port before it registers, and may die right afterwards.
        let started = node.registrations.wait(|| (incarnation() != watched).then_some(()));
        futures_lite::future::or(started, node.context.host.sleep(RETRY)).await;
    }
}

/// Whether a member's port refuses connections. A proxy also closes those of a process that lives and holds a lease.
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
