//! Opens streams to shards of other nodes.

use std::{cell::Cell, future::poll_fn, net::SocketAddr, rc::Rc, sync::atomic::Ordering, task::Poll, time::Duration};

use futures_lite::future::BoxedLocal;
use millrace_cluster::{
    metadata::{NodeId, record},
    peer::{Hello, HelloAnswer, OLDEST_RELEASE, StreamKind, VERSIONS},
    replica::call,
};
use millrace_engine::{ShardId, host::Host};
use millrace_net::{
    address,
    quic::{self, LinkError},
};

use super::{FRAME_MAX, Peers, is_lasting, names::NAMES};
use crate::replication::services::{Connector, Stream};

/// Time for a connection and its handshake.
const PATIENCE: Duration = Duration::from_secs(2);
/// Time for the lookup of a name, after which the previous result is dialled.
const LOOKUP_PATIENCE: Duration = Duration::from_millis(100);
/// Longest pause before the next address of a name is tried (RFC 8305, 5).
const NEXT_ADDRESS: Duration = Duration::from_millis(250);
/// How the releases before [`OLDEST_RELEASE`] begin their refusal of this build's versions. They send only text.
const REFUSAL_BY_OLD_RELEASE: &str = "it speaks versions ";

/// What an address is needed for.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    /// An outdated address does no harm, because the handshake shows which node has answered.
    Dial,
    /// What is found at the address is part of a proof that a node has died, so only a new lookup counts.
    Probe,
}

impl Connector for Rc<Peers> {
    fn open(&self, follower: NodeId, shard: ShardId) -> BoxedLocal<Result<Stream, LinkError>> {
        let node = Rc::clone(self);
        Box::pin(async move { open(&node, follower, shard, StreamKind::Replica).await })
    }

    fn open_calls(&self, node: NodeId, shard: ShardId) -> BoxedLocal<Result<Stream, LinkError>> {
        let peers = Rc::clone(self);
        Box::pin(async move {
            let mut stream = open(&peers, node, shard, StreamKind::Calls).await?;
            stream.rx.set_frame_max(call::FRAME_MAX);
            Ok(stream)
        })
    }
}

/// Opens a stream to a shard of a node.
///
/// # Errors
/// [`LinkError`]: the node cannot be reached, or refuses, with its reason.
pub(crate) async fn open(peers: &Rc<Peers>, to: NodeId, shard: ShardId, kind: StreamKind) -> Result<Stream, LinkError> {
    let dialed = address(peers, to, shard)?;
    let reached = Cell::new(false);
    let hello = hello(peers, to, shard, kind);
    let opened = open_at(peers, &hello, &dialed, Purpose::Dial, &reached).await;
    // A node that refuses is at this address.
    if !reached.get() && shard == ShardId::FIRST {
        let registered = registered(peers, to);
        peers.contacts.borrow_mut().failed(to, &dialed, registered.as_deref());
    }
    opened
}

/// Opens a stream for an introduction to whatever runs as node `to` at an address. It names no data folder, so a member
/// that runs there cannot take it for a request to join again.
pub(super) async fn probe(peers: &Rc<Peers>, to: NodeId, address: &str) -> Result<Stream, LinkError> {
    let hello = Hello {
        directory: [0; 16],
        ..hello(peers, to, ShardId::FIRST, StreamKind::Introduce)
    };
    open_at(peers, &hello, address, Purpose::Probe, &Cell::new(false)).await
}

fn hello(peers: &Rc<Peers>, to: NodeId, shard: ShardId, kind: StreamKind) -> Hello {
    let context = &peers.context;
    Hello {
        versions: VERSIONS,
        kind,
        cluster_id: peers.cluster_id(),
        node: context.shared.node_id,
        directory: context.shared.directory_id.into_bytes(),
        start: context
            .start
            .min(context.shared.registered_start.load(Ordering::Relaxed)),
        address: peers.members.own_address(context.shared.node_id),
        to_node: to,
        to_shard: shard,
    }
}

async fn open_at(
    peers: &Rc<Peers>,
    hello: &Hello,
    dialed: &str,
    purpose: Purpose,
    reached: &Cell<bool>,
) -> Result<Stream, LinkError> {
    let addresses = resolve(peers, dialed, purpose).await?;
    let patience = async {
        peers.context.host.sleep(PATIENCE).await;
        Err(no_response(hello.to_node, dialed, &addresses))
    };
    futures_lite::future::or(open_now(peers, hello, &addresses, reached), patience).await
}

/// Says what to do about a node that speaks none of [`VERSIONS`].
pub(super) fn too_old(node: NodeId) -> String {
    format!(
        "node {node} runs a release before {OLDEST_RELEASE}: install {OLDEST_RELEASE} on all such nodes first, and \
         only then a later release"
    )
}

/// The error for a node that has not responded in time, with the likely causes.
fn no_response(to: NodeId, dialed: &str, addresses: &[SocketAddr]) -> LinkError {
    let advice = match addresses.iter().find_map(|address| quic::check_mtu(*address).err()) {
        Some(small_mtu) => small_mtu.to_string(),
        None => {
            "check that it runs, and that the network passes UDP to this port, with an MTU of at least 1,280".into()
        }
    };
    LinkError::Lost(format!("node {to} does not answer at {dialed}: {advice}"))
}

/// Makes an attempt at each of at least one address, and returns the first that succeeds, or the last error. An attempt
/// does not wait for the end of the one before, whose address may be silent (RFC 8305).
pub(crate) async fn first_success<T, E>(
    host: &impl Host,
    addresses: &[SocketAddr],
    attempt: impl AsyncFn(SocketAddr) -> Result<T, E>,
) -> Result<T, E> {
    let pause = NEXT_ADDRESS.min(PATIENCE / 2 / u32::try_from(addresses.len()).unwrap_or(u32::MAX));
    let begin = async |index: u32, address: SocketAddr| {
        if index > 0 {
            host.sleep(pause * index).await;
        }
        attempt(address).await
    };
    let mut running = Vec::from_iter(
        (0..)
            .zip(addresses)
            .map(|(index, address)| Box::pin(begin(index, *address))),
    );
    poll_fn(|cx| {
        for index in (0..running.len()).rev() {
            match running[index].as_mut().poll(cx) {
                Poll::Ready(Err(_)) if running.len() > 1 => drop(running.remove(index)),
                Poll::Ready(result) => return Poll::Ready(result),
                Poll::Pending => {}
            }
        }
        Poll::Pending
    })
    .await
}

async fn open_now(
    peers: &Rc<Peers>,
    hello: &Hello,
    addresses: &[SocketAddr],
    reached: &Cell<bool>,
) -> Result<Stream, LinkError> {
    let to = hello.to_node;
    let context = &peers.context;
    let endpoint = peers
        .endpoint
        .borrow()
        .clone()
        .ok_or_else(|| LinkError::Lost("this node has no endpoint".into()))?;
    let connect = async |address| match is_lasting(hello.kind) {
        true => endpoint.connect_lasting(address, to.0).await,
        false => endpoint.connect(address, to.0).await,
    };
    let connection = first_success(&context.host, addresses, connect).await?;
    reached.set(true);
    let (mut tx, mut rx) = connection.open(FRAME_MAX).await?;
    tx.send([vec![record::encode(hello).into()]]).await?;
    let garbage = || LinkError::Garbage("no answer to the first frame".into());
    let frame = rx.next().await?.ok_or_else(garbage)?;
    match record::decode::<HelloAnswer>(&frame).map_err(|_| garbage())? {
        HelloAnswer::Welcome { .. } => Ok(Stream { connection, tx, rx }),
        HelloAnswer::Refused { reason } if reason.starts_with(REFUSAL_BY_OLD_RELEASE) => {
            connection.close("refused");
            Err(LinkError::Lost(too_old(to)))
        }
        HelloAnswer::Refused { reason } => {
            connection.close("refused");
            Err(LinkError::Lost(format!("node {to} refuses this node: {reason}")))
        }
        HelloAnswer::OldCopy => {
            connection.close("refused");
            Err(LinkError::Excluded(format!(
                "the data folder of node {} is an old copy, says node {to}: save partitions without another replica with \
                 `millrace log export`, empty it, and start again",
                hello.node
            )))
        }
        HelloAnswer::Replaced => {
            connection.close("refused");
            Err(LinkError::Excluded(format!(
                "node {} has since joined the cluster with another data folder, says node {to}: empty this one, or give \
                 the node an id of its own",
                hello.node
            )))
        }
        HelloAnswer::Removed => {
            connection.close("refused");
            Err(LinkError::Excluded(format!(
                "node {} was removed from the cluster, says node {to}: empty its data folder, and it can join again",
                hello.node
            )))
        }
    }
}

/// Address of a node's first shard in the metadata.
fn registered(peers: &Rc<Peers>, to: NodeId) -> Option<String> {
    peers.known_image().member(to).map(|m| m.address.clone())
}

/// Address of a shard: for the first shard the next one of all known addresses, for others the
/// registered one.
fn address(peers: &Rc<Peers>, to: NodeId, shard: ShardId) -> Result<String, LinkError> {
    let (contacts, registered) = (peers.contacts.borrow(), registered(peers, to));
    let found = match shard {
        ShardId::FIRST => contacts.address(to, registered.as_deref()),
        _ => (peers.known_image().broker(to))
            .and_then(|b| b.registration.peers.get(shard.index()))
            .map(|a| {
                let moved_to = contacts.moved_to(to, registered.as_deref());
                address::join(moved_to.unwrap_or(&a.host), a.port)
            }),
    };
    found.ok_or_else(|| LinkError::Lost(format!("the address of shard {shard} of node {to} is not known yet")))
}

/// The addresses at which a node's first shard is tried next.
pub(crate) async fn first_shard_addresses(peers: &Rc<Peers>, to: NodeId) -> Result<Vec<SocketAddr>, LinkError> {
    resolve(peers, &address(peers, to, ShardId::FIRST)?, Purpose::Probe).await
}

/// The addresses of a name that this shard's port can reach, at least one. The other node listens on
/// addresses of the same kind, for liveness connections too.
pub(super) async fn resolve(peers: &Peers, text: &str, purpose: Purpose) -> Result<Vec<SocketAddr>, LinkError> {
    if let Ok(address) = text.parse() {
        return Ok(vec![address]);
    }
    let or_ipv6 = peers.endpoint.borrow().as_ref().is_none_or(|e| e.reaches_ipv6());
    let lost = |reason: String| LinkError::Lost(format!("{text}: {reason}"));
    let (host, port) = address::split_told(text).map_err(|error| lost(error.to_string()))?;
    let lookup = (NAMES.look_up(host)).map_err(|error| lost(format!("no thread to look it up: {error}")))?;
    let late = async {
        match (purpose, &lookup.previous) {
            (Purpose::Probe, _) => std::future::pending().await,
            (Purpose::Dial, Some(previous)) => {
                peers.context.host.sleep(LOOKUP_PATIENCE).await;
                previous.clone()
            }
            (Purpose::Dial, None) => {
                peers.context.host.sleep(PATIENCE).await;
                Err("the lookup of this name is slow: check the name servers in /etc/resolv.conf".into())
            }
        }
    };
    let found = async {
        match purpose {
            Purpose::Probe => lookup.result().await,
            Purpose::Dial => lookup.result_or_previous().await,
        }
    };
    let mut all = futures_lite::future::or(found, late).await.map_err(lost)?;
    all.retain(|address| or_ipv6 || address.is_ipv4());
    if all.is_empty() {
        return Err(LinkError::Lost(format!("{text} has no address")));
    }
    all.iter_mut().for_each(|address| address.set_port(port));
    Ok(all)
}
