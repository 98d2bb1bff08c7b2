//! Introduction: a node with a new data folder asks the nodes of `--peers` until one admits it to
//! an existing cluster, or until all are there to found one. [`arrive`] decides.

use std::{cell::RefCell, collections::BTreeMap, env, io::ErrorKind, rc::Rc, sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use millrace_cluster::{
    metadata::{NodeId, record},
    peer::{Arrival, Heard, Hello, Introduction, StreamKind, arrive},
};
use millrace_engine::{ShardId, sync::WaitList};
use millrace_net::{
    backoff::Backoff,
    quic::{FrameReceiver, LinkError},
};
use millrace_runtime::net::TcpStream;

use super::{Peers, dial};
use crate::replication::services::Stream;

/// Pause before a node is asked again.
const AGAIN: Duration = Duration::from_millis(50);
/// Time in which members of a cluster call a node that they take for a member. Those that hear of
/// no leader try every second.
const CALLS: Duration = Duration::from_secs(3);
/// Time for an answer. The cluster may have to elect a leader first.
const PATIENCE: Duration = Duration::from_secs(8);
/// Time for a connection to the address of a process that may still run.
const PROBE: Duration = Duration::from_secs(1);
/// Time between two log lines about what is missing.
const TELL: Duration = Duration::from_secs(10);
/// Time before the first such line.
const TELL_FIRST: Duration = Duration::from_secs(1);
/// The Helm chart sets this variable in pods with logins, so that a rollback cannot add a pod without them. It lacks
/// the prefix `MILLRACE_`, because the chart also runs older images, which refuse unknown settings.
const GUARD_VARIABLE: &str = "REFUSE_NODES_WITHOUT_LOGINS";

/// What a node that asks for admission says about its listeners.
#[derive(Clone, Copy)]
pub(super) enum Logins {
    Required,
    NotRequired,
}

/// Finds the cluster that this node is to join or found. `None` if the broker is told to stop;
/// [`Arrival::Wait`] if it must not found one, since it is a member of another.
pub(crate) async fn find_cluster(peers: &Rc<Peers>) -> Option<Arrival> {
    let shared = &peers.context.shared;
    let me = shared.node_id;
    let founders: Vec<NodeId> = peers.members.addresses.keys().copied().collect();
    let directory = shared.directory_id.into_bytes();
    let address = peers.members.own_address(me);
    let heard: Rc<RefCell<BTreeMap<NodeId, Introduction>>> = Rc::default();
    let failures: Rc<RefCell<BTreeMap<NodeId, String>>> = Rc::default();
    let news: Rc<WaitList> = Rc::default();
    peers.arriving.set(true);
    if founders == [me] {
        // With its data folder it has lost the addresses of the nodes that joined it.
        let stopped = peers.context.stop.wait(|| peers.context.is_stop_wanted().then_some(()));
        futures_lite::future::or(peers.context.sleep(CALLS), stopped).await;
        if peers.context.is_stop_wanted() {
            return None;
        }
        if let Some((caller, cluster)) = peers.called_by.take() {
            return Some(Arrival::Wait(format!(
                "the data folder is empty, and node {caller} takes this node for a member of cluster {cluster}: check \
                 that the disk is mounted and --data-dir is right; or add node {caller} to --peers, and this node joins \
                 that cluster again"
            )));
        }
    }
    let mut asking = Vec::new();
    for peer in founders.iter().copied().filter(|n| *n != me) {
        let (peers, heard, news) = (Rc::clone(peers), Rc::clone(&heard), Rc::clone(&news));
        let failures = Rc::clone(&failures);
        asking.push(millrace_runtime::spawn(async move {
            let mut backoff = Backoff::new(AGAIN * 2, AGAIN * 10);
            loop {
                match ask(&peers, peer).await {
                    Ok(said) => {
                        failures.borrow_mut().remove(&peer);
                        heard.borrow_mut().insert(peer, said);
                    }
                    Err(error) => {
                        failures.borrow_mut().insert(peer, error.to_string());
                        heard.borrow_mut().remove(&peer);
                    }
                }
                let is_refused = matches!(heard.borrow().get(&peer), Some(Introduction::NotNow { .. }));
                news.wake_all();
                // It may wait for an operator, and each refusal is work for the peer.
                let pause = if is_refused {
                    backoff.next_pause()
                } else {
                    backoff.reset();
                    AGAIN
                };
                peers.context.sleep(pause).await;
            }
        }));
    }
    let decided = || {
        let heard: Vec<Heard> = (heard.borrow().iter())
            .map(|(node, said)| Heard {
                node: *node,
                said: said.clone(),
            })
            .collect();
        arrive(me, directory, &address, &founders, &heard)
    };
    let arrived = news.wait(|| Some(decided()).filter(|a| !matches!(a, Arrival::Wait(_))));
    let telling = async {
        peers.context.sleep(TELL_FIRST).await;
        loop {
            if let Arrival::Wait(reason) = decided() {
                let failures = failures.borrow();
                let failures: Vec<&str> = failures.values().map(String::as_str).collect();
                tracing::warn!(failures = failures.join("; "), "waiting for a cluster: {reason}");
            }
            peers.context.sleep(TELL).await;
        }
    };
    let stopped = async {
        peers
            .context
            .stop
            .wait(|| peers.context.is_stop_wanted().then_some(()))
            .await;
        None
    };
    let arrival = futures_lite::future::or(
        async { Some(arrived.await) },
        futures_lite::future::or(telling, stopped),
    );
    let arrival = arrival.await;
    peers.arriving.set(false);
    for task in asking {
        task.cancel().await;
    }
    arrival
}

pub(super) async fn ask(peers: &Rc<Peers>, peer: NodeId) -> Result<Introduction, LinkError> {
    let opening = dial::open(peers, peer, ShardId::FIRST, StreamKind::Introduce);
    ask_on(peers, peer, opening).await
}

/// Whether the new node that has sent `hello` answers at `address`. No other process has that port then.
pub(crate) async fn is_new_at(peers: &Rc<Peers>, hello: &Hello, address: &str) -> bool {
    let said = ask_on(peers, hello.node, dial::probe(peers, hello.node, address)).await;
    matches!(said, Ok(Introduction::New { directory, .. }) if directory == hello.directory)
}

async fn ask_on(
    peers: &Peers,
    peer: NodeId,
    opening: impl Future<Output = Result<Stream, LinkError>>,
) -> Result<Introduction, LinkError> {
    let asked = async {
        let mut stream = opening.await?;
        let logins = Bytes::from(vec![u8::from(requires_logins(peers))]);
        stream.tx.send([vec![logins]]).await?;
        let garbage = || LinkError::Garbage("no introduction".into());
        let frame = stream.rx.next().await?.ok_or_else(garbage)?;
        let said = record::decode(&frame).map_err(|_| garbage());
        stream.connection.close("that was all");
        said
    };
    let patience = async {
        peers.context.sleep(PATIENCE).await;
        Err(LinkError::Lost(format!("node {peer} does not answer")))
    };
    futures_lite::future::or(asked, patience).await
}

fn requires_logins(peers: &Peers) -> bool {
    let listeners = peers.context.shared.static_settings.listeners();
    listeners
        .iter()
        .all(|(_, listener)| listener.security_protocol.is_sasl())
}

/// Whether connections to all addresses of this name are refused, as after the process there has ended
/// ([`liveness`](crate::node::liveness)): a paused process still accepts connections, and one that
/// is cut off does not respond. A firewall refuses them too, so this alone proves no death.
pub(crate) async fn is_refused(peers: &Peers, address: &str) -> bool {
    let Ok(addresses) = dial::resolve(peers, address, dial::Purpose::Probe).await else {
        return false;
    };
    let connecting = async {
        // A process may listen on only one of its host's addresses.
        for &address in &addresses {
            if !matches!(TcpStream::connect(address).await, Err(e) if e.kind() == ErrorKind::ConnectionRefused) {
                return Some(false);
            }
        }
        Some(true)
    };
    let patience = async {
        peers.context.sleep(PROBE).await;
        None
    };
    futures_lite::future::or(connecting, patience).await.unwrap_or(false)
}

/// Reads what [`ask`] sends after the handshake.
pub(super) async fn read_logins(rx: &mut FrameReceiver) -> Result<Logins, LinkError> {
    match rx.next().await?.as_deref() {
        Some([0]) => Ok(Logins::NotRequired),
        Some([1]) => Ok(Logins::Required),
        _ => Err(LinkError::Garbage("no statement about logins".into())),
    }
}

/// Why a node with a new data folder must not serve this cluster's clients.
fn guard_logins(hello: &Hello, logins: Logins) -> Option<&'static str> {
    if !hello.cluster_id.is_empty() || env::var_os(GUARD_VARIABLE).is_none() {
        return None;
    }
    match logins {
        Logins::Required => None,
        Logins::NotRequired => Some(
            "the cluster requires logins, and the new node would let anyone in: set secrets.tls and secrets.users, or \
             see \"Turning logins on or off\" in docs/guides/kubernetes.md",
        ),
    }
}

/// Answers a node with a new data folder.
pub(super) async fn answer(peers: &Peers, hello: Hello, logins: Logins) -> Introduction {
    if let Some(reason) = guard_logins(&hello, logins) {
        return Introduction::NotNow { reason: reason.into() };
    }
    if let Some(quorum) = peers.quorum() {
        return quorum.admit(hello).await;
    }
    // Another new node may found a cluster with this data folder in it.
    if peers.arriving.get() && hello.cluster_id.is_empty() {
        peers.context.shared.undo_is_due.store(false, Ordering::Release);
    }
    match peers.arriving.get() {
        true => Introduction::New {
            directory: peers.context.shared.directory_id.into_bytes(),
            address: peers.members.own_address(peers.context.shared.node_id),
            founders: peers.members.addresses.keys().copied().collect(),
        },
        false => Introduction::NotNow {
            reason: "it is starting".into(),
        },
    }
}
