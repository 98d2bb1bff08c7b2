//! Starts the tasks that make a node a member of its cluster, on any platform: first those of the
//! metadata quorum, and after its registration the others.

use std::{
    collections::{BTreeSet, HashSet},
    rc::Rc,
    sync::atomic::Ordering,
};

use bytes::Bytes;
use millrace_cluster::{
    controller::leadership::MIN_INSYNC,
    group::GroupMemory,
    metadata::{Address, FEATURE_LEVELS, NodeId, Registration},
};
use millrace_engine::host::Host;

use super::{
    added_partitions, balance, brokers, clock, condition,
    controller::ControllerDriver,
    core_transfer::CoreTransfers,
    handovers, held_names, lease, pins, positions,
    producer_ids::ProducerIds,
    promises,
    quorum::{QuorumDriver, QuorumLink},
    registration::{self, Cause, RegisterError},
    services::{NodePlatform, Surroundings},
    state::{Coordinator, Node},
    upkeep, usage,
};
use crate::{
    coordinator::groups::GroupsDriver, data_dir::power_loss::PowerLoss, error::MetadataError, shard::view::View,
};

fn spawn<P: NodePlatform, F: Future<Output = ()> + 'static>(node: &Rc<Node<P>>, task: impl FnOnce(Rc<Node<P>>) -> F) {
    node.context.host.spawn(task(Rc::clone(node)));
}

/// As [`spawn`], for a task whose delay would end a lease or start an election.
fn spawn_urgent<P: NodePlatform, F: Future<Output = ()> + 'static>(
    node: &Rc<Node<P>>,
    task: impl FnOnce(Rc<Node<P>>) -> F,
) {
    node.context.host.spawn_urgent(task(Rc::clone(node)));
}

/// Runs this node's member of the quorum on the first shard. `stored` has the records of its log,
/// and `generation` is that of its data folder.
///
/// # Errors
/// The records cannot be decoded.
pub fn start<P: NodePlatform>(
    node: &Rc<Node<P>>,
    stored: &[Bytes],
    generation: u32,
    groups_memory: GroupMemory,
) -> Result<(), MetadataError> {
    let (context, settings) = (&node.context, node.context.settings());
    let election_ms = settings.controller_quorum_election_timeout.as_millis() as i64;
    let quorum = Rc::new(QuorumDriver::new(
        &context.host,
        stored,
        context.shared.node_id,
        generation,
        election_ms,
        context.start,
    )?);
    let host = context.host.clone();
    quorum.compare_clocks(context.settings().broker_clock_skew_max_ms, move || host.now_ms());
    quorum.hold_dropped_changes();
    if node.replication.has_unchecked_logs() {
        quorum.distrust_log(context.settings().unproven_leader_election_enable, context.wall_ms());
    }
    node.coordinate(Coordinator {
        controller: ControllerDriver::new(Rc::clone(&quorum), context.shared.shards),
        groups: GroupsDriver::new(&settings, groups_memory),
        producer_ids: ProducerIds::default(),
        core_transfers: CoreTransfers::default(),
    });
    link_members(node);
    spawn(node, |n| async move { follow_members(&n).await });
    let q = Rc::clone(&quorum);
    spawn(node, |n| async move {
        q.save_dropped_changes(&n.context.host, &n.context.shared.data_dir)
            .await
    });
    let q = Rc::clone(&quorum);
    spawn_urgent(node, |n| async move {
        q.run(&n.context.host, &n.context.engine).await;
        // The metadata log has failed. In a cluster this broker stops, so that others take over; a
        // single node goes on to serve reads.
        if !q.with(|quorum| quorum.is_alone()) && !n.context.is_stopping() {
            n.context.shared.stopping.store(true, Ordering::Release);
            n.router.notify_all(|n| n.context.stop.wake_all());
        }
    });
    spawn_urgent(node, |n| async move {
        quorum.run_clock(&n.context.host, || n.context.is_stopping()).await
    });
    Ok(())
}

/// Registers the node as a broker with these addresses for clients and for other nodes. `None` if
/// the node is told to stop first.
///
/// # Errors
/// The cluster refuses the broker, or the data folder cannot be written.
pub async fn register(
    node: &Rc<Node<impl NodePlatform>>,
    clients: Vec<Address>,
    peers: Vec<Address>,
    power_loss: Option<PowerLoss>,
) -> Result<Option<Registration>, RegisterError> {
    let (context, shared) = (&node.context, &node.context.shared);
    let given = &shared.static_settings;
    let registration = Registration {
        node: shared.node_id,
        incarnation: context.host.random_id().into_bytes(),
        directory: shared.directory_id.into_bytes(),
        clients,
        peers,
        rack: context.settings().broker_rack.clone(),
        min_insync: if given.is_set(MIN_INSYNC) {
            given.topic(|_| None).min_insync_replicas as u32
        } else {
            0
        },
        start: context.start,
        levels: FEATURE_LEVELS,
    };
    let stopped = context.stop.wait(|| context.is_stop_wanted().then_some(None));
    let registering = async { Some(registration::register(node, &registration, Cause::Start { power_loss }).await) };
    let registered = futures_lite::future::or(registering, stopped).await;
    let Some(()) = registered.transpose()? else {
        return Ok(None);
    };
    node.coordinator().controller.note_registration();
    Ok(Some(registration))
}

/// Starts the tasks that move partitions between the node's cores.
pub(crate) fn balance_cores<P: NodePlatform>(node: &Rc<Node<P>>) {
    spawn(node, |n| async move { n.coordinator().core_transfers.run(&n).await });
    spawn(node, |n| async move { balance::run(&n).await });
    spawn(node, |n| async move { pins::run(&n).await });
}

/// Starts the tasks of a registered node; `view` is what the shards have installed.
pub(crate) fn coordinate<P: NodePlatform>(node: &Rc<Node<P>>, registration: Registration, view: &View) {
    (node.coordinator().groups).metadata_changed(&node.replication, &view.image, HashSet::new());
    spawn(
        node,
        |n| async move { n.coordinator().controller.run_installs(&n).await },
    );
    spawn_urgent(node, |n| async move { lease::run(&n).await });
    usage::serve(node);
    condition::serve(node);
    positions::serve(node);
    spawn(node, |n| async move { added_partitions::run(&n).await });
    if node.peers.members().is_cluster() {
        spawn(node, |n| async move { clock::watch(&n).await });
        spawn(node, |n| async move { upkeep::run(&n).await });
        handovers::serve(node);
        held_names::serve(node);
        spawn(node, |n| async move { held_names::run(&n).await });
        promises::serve(node);
        spawn_urgent(node, |n| async move { promises::collect(&n).await });
    }
    spawn(node, |n| async move {
        n.coordinator().groups.run_clock(&n.replication).await
    });
    spawn_urgent(node, |n| async move { brokers::run(&n, registration).await });
}

/// Connects to members that are added to the quorum, and disconnects from those that are removed.
async fn follow_members<P: NodePlatform>(node: &Rc<Node<P>>) {
    let coordinator = node.coordinator();
    let quorum = &coordinator.controller.quorum;
    let mut seen = (0, BTreeSet::new());
    while !node.context.is_stopping() {
        quorum
            .changes()
            .wait(|| {
                let now = (quorum.with(|q| q.image().version), quorum.strangers());
                (now != seen || node.context.is_stopping()).then(|| seen = now)
            })
            .await;
        link_members(node);
    }
}

/// Keeps a link to each member, and to those that this node has yet to hear of.
fn link_members<P: NodePlatform>(node: &Rc<Node<P>>) {
    let me = node.context.shared.node_id;
    let coordinator = node.coordinator();
    let quorum = &coordinator.controller.quorum;
    // A new member does not know the others yet, and any node that it was told of may lead them.
    let mut members: Vec<NodeId> = match quorum.with(|q| q.knows_members()) {
        true => quorum.with(|q| q.image().members().map(|m| m.node).collect()),
        false => node.peers.contacts(),
    };
    members.extend(quorum.strangers());
    for peer in members.iter().copied().filter(|n| *n != me) {
        let link = Rc::new(QuorumLink::default());
        if quorum.add_link(peer, &link) && node.peers.members().is_cluster() {
            spawn(node, |n| P::Peers::watch(n, peer, Rc::clone(&link)));
            spawn_urgent(node, |n| async move { link.run(&n, peer).await });
        }
    }
    quorum.keep_links(|n| members.contains(&n));
}

impl QuorumLink {
    /// Keeps the link connected while the broker runs and the other node is a member.
    pub async fn run<P: NodePlatform>(&self, node: &Rc<Node<P>>, to: NodeId) {
        let (coordinator, open) = (node.coordinator(), async || node.peers.open_quorum_stream(to).await);
        self.keep_connected(&node.context, &coordinator.controller.quorum, to, open)
            .await;
    }
}
