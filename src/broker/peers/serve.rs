//! Accepts streams of other nodes. The handshake identifies the node before anything else is read.

use std::{
    rc::Rc,
    time::{Duration, Instant},
};

use futures_lite::future;
use millrace_cluster::{
    metadata::{Image, NodeId, Registration, record},
    peer::{Hello, HelloAnswer, StreamKind, VERSIONS, common_version},
    replica::call,
};
use millrace_net::quic::{Connection, Endpoint, FrameReceiver, FrameSender, LinkError};

use super::{FRAME_MAX, Peers, QuorumMember, dial, introduce, is_lasting};
use crate::replication::{calls, following};

/// Time for a handshake. There is a limit for those at once, and somebody without a certificate
/// could keep one going.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// Largest first frame, bytes: its sender is not identified yet.
const FIRST_FRAME_MAX: usize = 64 << 10;
/// Time that a stream of the quorum waits for this node to become a member.
const PATIENCE: Duration = Duration::from_secs(1);

/// Accepts connections on this shard's port while the broker runs.
pub async fn run(peers: Rc<Peers>, endpoint: Rc<Endpoint>) {
    while let Some(handshake) = endpoint.accept().await {
        if peers.context.is_stopping() {
            return;
        }
        let peers = Rc::clone(&peers);
        millrace_runtime::spawn(async move {
            let late = async {
                peers.context.sleep(HANDSHAKE).await;
                None
            };
            let finished = future::or(async { Some(handshake.finish().await) }, late).await;
            let Some(finished) = finished else { return };
            match finished {
                Ok(connection) => streams(&peers, connection).await,
                // Happens while this node starts: the other side gives up and tries again.
                Err(error @ LinkError::GaveUp { .. }) => tracing::debug!(%error, "a node gave up its handshake"),
                Err(error) => {
                    if let Some(before) = peers.refused_handshakes.note() {
                        tracing::warn!(%error, before, "refused a node without a valid certificate");
                    }
                }
            }
        })
        .detach();
    }
}

async fn streams(peers: &Rc<Peers>, connection: Connection) {
    while let Ok((tx, rx)) = connection.accept(FIRST_FRAME_MAX).await {
        let (peers, connection) = (Rc::clone(peers), connection.clone());
        millrace_runtime::spawn(async move {
            if let Err(error) = stream(&peers, &connection, tx, rx).await {
                tracing::debug!(%error, peer = %connection.address(), "a node's stream has ended");
            }
        })
        .detach();
    }
}

async fn stream(
    peers: &Rc<Peers>,
    connection: &Connection,
    mut tx: FrameSender,
    mut rx: FrameReceiver,
) -> Result<(), LinkError> {
    let first = rx.next().await?.ok_or_else(|| garbage("nothing"))?;
    let hello: Hello = record::decode(&first).map_err(|_| garbage("an invalid handshake"))?;
    let is_for_this = hello.to_node == peers.context.shared.node_id && connection.is_node(hello.node.0);
    if peers.arriving.get() && is_for_this && !hello.cluster_id.is_empty() {
        peers.called_by.replace(Some((hello.node, hello.cluster_id.clone())));
    }
    if hello.kind == StreamKind::Quorum && peers.context.shard == 0 {
        // This node may become a member in a moment.
        let until = Instant::now() + PATIENCE;
        while peers.quorum().is_none() && Instant::now() < until {
            peers.context.sleep(Duration::from_millis(10)).await;
        }
    }
    let objection = match peers.quorum() {
        Some(quorum) => latest_objection(quorum.as_ref(), &hello).await,
        // Other shards than the first cannot tell: their metadata may be old.
        None => None,
    };
    let answer = match check(peers, connection, &hello) {
        // Also without a quorum: the copy does not know how it has voted since.
        Ok(_) if is_old_copy(peers, &hello) => HelloAnswer::OldCopy,
        Ok(version) => objection.unwrap_or(HelloAnswer::Welcome { version }),
        Err(reason) => HelloAnswer::Refused { reason },
    };
    tx.send([vec![record::encode(&answer).into()]]).await?;
    if !matches!(answer, HelloAnswer::Welcome { .. }) {
        if let Some(before) = peers.refused_handshakes.note() {
            tracing::warn!(peer = %hello.node, address = %connection.address(), ?answer, before, "refused a node");
        }
        tx.finish();
        return Ok(());
    }
    if hello.kind != StreamKind::Introduce {
        let caller = connection.address().ip();
        peers.contacts.borrow_mut().hear(hello.node, &hello.address, caller);
    }
    if is_lasting(hello.kind) {
        connection.allow_silence();
    }
    rx.set_frame_max(FRAME_MAX);
    match hello.kind {
        StreamKind::Quorum => {
            millrace_runtime::spawn_urgent(receive_quorum(Rc::clone(peers), connection.clone(), hello.node, rx)).await
        }
        StreamKind::Introduce => {
            let logins = introduce::read_logins(&mut rx).await?;
            let said = introduce::answer(peers, hello, logins).await;
            tx.send([vec![record::encode(&said).into()]]).await?;
            tx.finish();
            // The other node closes the stream once it has read the answer.
            let _ = rx.next().await;
            Ok(())
        }
        StreamKind::Replica => following::serve(&peers.replication, hello.node, tx, rx).await,
        StreamKind::Calls => {
            rx.set_frame_max(call::FRAME_MAX);
            Err(calls::serve_stream(&peers.replication, tx, rx).await)
        }
    }
}

async fn receive_quorum(
    peers: Rc<Peers>,
    connection: Connection,
    from: NodeId,
    mut rx: FrameReceiver,
) -> Result<(), LinkError> {
    while let Some(frame) = rx.next().await? {
        let quorum = peers
            .quorum()
            .ok_or_else(|| garbage("a message for a member that is none"))?;
        if let Err(error) = quorum.receive(from, &frame) {
            tracing::warn!(peer = %from, %error, "closed a node's connection after an invalid message");
            connection.close("an invalid message");
            return Err(garbage("an invalid message"));
        }
    }
    Ok(())
}

fn garbage(what: &str) -> LinkError {
    LinkError::Garbage(what.into())
}

fn is_old_copy(peers: &Peers, hello: &Hello) -> bool {
    let image = peers.known_image();
    let is_later = |known: &Registration| known.directory == hello.directory && known.start > hello.start;
    let stored = peers.stored_registrations.borrow();
    image.broker(hello.node).is_some_and(|b| is_later(&b.registration)) || stored.get(&hello.node).is_some_and(is_later)
}

/// The answer to a node that introduces itself as a member and is none in this metadata; `None` for
/// a member.
fn objection(image: &Image, hello: &Hello) -> Option<HelloAnswer> {
    if hello.kind == StreamKind::Introduce || image.members().next().is_none() {
        return None;
    }
    match image.member(hello.node) {
        None => Some(HelloAnswer::Removed),
        // A member is identified by its data folder: with another folder the node does not know how
        // it voted.
        Some(member) if member.directory != hello.directory => Some(HelloAnswer::Replaced),
        Some(_) => None,
    }
}

/// The [`objection`] to a node by the latest metadata. The node may have joined, or replaced its
/// data folder, since this member heard from the quorum last. As long as that is open, it is taken
/// for a member: it may be the leader that brings the latest metadata.
async fn latest_objection(quorum: &dyn QuorumMember, hello: &Hello) -> Option<HelloAnswer> {
    objection(&quorum.image(), hello)?;
    match quorum.catch_up().await {
        true => objection(&quorum.image(), hello),
        false => None,
    }
}

/// The protocol version between this node and another, or which of the two to upgrade.
fn version_with(me: NodeId, other: NodeId, versions: (u16, u16)) -> Result<u16, String> {
    common_version(VERSIONS, versions).ok_or_else(|| match versions.1 < VERSIONS.0 {
        true => dial::too_old(other),
        false => format!(
            "node {me} runs {}, which is too old for node {other}: upgrade it one release at a time",
            env!("CARGO_PKG_VERSION"),
        ),
    })
}

/// Checks a handshake. Returns the protocol version to use, or why the node is refused.
fn check(peers: &Rc<Peers>, connection: &Connection, hello: &Hello) -> Result<u16, String> {
    let me = peers.context.shared.node_id;
    let version = version_with(me, hello.node, hello.versions)?;
    if !connection.is_node(hello.node.0) {
        return Err(format!(
            "it says that it is node {}, and its certificate says otherwise",
            hello.node
        ));
    }
    if hello.node == me {
        return Err(format!(
            "node.id {me} is this node's own: give each node an id of its own"
        ));
    }
    if hello.to_node != me {
        return Err(format!(
            "it wants to reach node {}, this is node {me}: check the addresses in --peers",
            hello.to_node
        ));
    }
    if hello.to_shard.index() != peers.context.shard {
        return Err(format!(
            "it wants to reach shard {}, this is shard {}",
            hello.to_shard, peers.context.shard
        ));
    }
    if hello.kind == StreamKind::Quorum && peers.quorum().is_none() {
        return Err(format!("node {me} has not joined yet"));
    }
    let ours = peers.cluster_id();
    if !ours.is_empty() && !hello.cluster_id.is_empty() && ours != hello.cluster_id {
        return Err(format!(
            "it belongs to cluster {}, this node to {ours}: a data folder keeps its cluster",
            hello.cluster_id
        ));
    }
    let image = peers.known_image();
    match image.member(hello.node) {
        // The node asks to join.
        _ if hello.kind == StreamKind::Introduce => {}
        // Which of the two folders is the later one is found out on the quorum's streams.
        Some(member) if hello.kind != StreamKind::Quorum && member.directory != hello.directory => {
            return Err(format!(
                "node {me} knows node {} with another data folder, and may have to catch up with the metadata quorum",
                hello.node
            ));
        }
        _ => {}
    }
    Ok(version)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use futures_lite::future::BoxedLocal;
    use millrace_cluster::{
        metadata::{Member, MetadataRecord},
        peer::Introduction,
        raft::QuorumError,
    };
    use millrace_engine::ShardId;

    use super::*;

    /// A member of the quorum that may lag behind what was committed.
    struct Lagging {
        applied: RefCell<Image>,
        /// `None` while the quorum does not answer.
        committed: Option<Image>,
    }

    impl QuorumMember for Lagging {
        fn image(&self) -> Image {
            self.applied.borrow().clone()
        }

        fn catch_up(&self) -> BoxedLocal<bool> {
            if let Some(committed) = &self.committed {
                self.applied.replace(committed.clone());
            }
            Box::pin(future::ready(self.committed.is_some()))
        }

        fn receive(&self, _from: NodeId, _message: &[u8]) -> Result<(), QuorumError> {
            Ok(())
        }

        fn admit(&self, _hello: Hello) -> BoxedLocal<Introduction> {
            Box::pin(future::pending::<Introduction>())
        }
    }

    /// Metadata with these members: node id and data folder.
    fn image_of(members: &[(i32, u8)]) -> Image {
        let member = |(node, directory): &(i32, u8)| {
            MetadataRecord::Member(Member {
                node: NodeId(*node),
                directory: [*directory; 16],
                generation: 0,
                address: String::new(),
                voter: true,
            })
        };
        Image::default().apply(&members.iter().map(member).collect::<Vec<_>>())
    }

    /// What a member that has applied `applied` answers node 4 with the data folder 1.
    fn answer(applied: &[(i32, u8)], committed: Option<&[(i32, u8)]>) -> Option<HelloAnswer> {
        let hello = Hello {
            versions: VERSIONS,
            kind: StreamKind::Quorum,
            cluster_id: String::new(),
            node: NodeId(4),
            directory: [1; 16],
            start: 1,
            address: String::new(),
            to_node: NodeId(1),
            to_shard: ShardId::FIRST,
        };
        let member = Lagging {
            applied: RefCell::new(image_of(applied)),
            committed: committed.map(image_of),
        };
        future::block_on(latest_objection(&member, &hello))
    }

    #[test]
    fn nodes_without_a_common_version_are_told_which_release_to_install() {
        let with = |versions| version_with(NodeId(1), NodeId(2), versions);
        assert_eq!(with((1, 6)), Ok(6), "those of 0.5");
        let of_old = with((1, 5)).expect_err("those of 0.4");
        assert!(
            of_old.starts_with("node 2 runs a release before 0.5: install 0.5 "),
            "{of_old}"
        );
        let of_new = with((VERSIONS.1 + 1, VERSIONS.1 + 2)).expect_err("of a later release");
        assert!(
            of_new.ends_with("too old for node 2: upgrade it one release at a time"),
            "{of_new}"
        );
    }

    #[test]
    fn a_node_was_removed_only_if_the_latest_metadata_lacks_it() {
        let others: &[(i32, u8)] = &[(1, 1), (2, 1)];
        let joined: &[(i32, u8)] = &[(1, 1), (2, 1), (4, 1)];
        assert_eq!(answer(others, Some(others)), Some(HelloAnswer::Removed));
        assert_eq!(answer(others, Some(joined)), None, "it joined a moment ago");
        assert_eq!(answer(others, None), None, "nobody can tell");
        assert_eq!(answer(&[], Some(others)), None, "this member is new itself");
    }

    #[test]
    fn a_data_folder_is_refused_only_if_the_latest_metadata_has_another() {
        let this: &[(i32, u8)] = &[(1, 1), (4, 1)];
        let another: &[(i32, u8)] = &[(1, 1), (4, 2)];
        assert_eq!(answer(another, Some(another)), Some(HelloAnswer::Replaced));
        assert_eq!(answer(another, Some(this)), None, "it was replaced a moment ago");
        assert_eq!(answer(another, None), None, "it may be the leader");
    }
}
