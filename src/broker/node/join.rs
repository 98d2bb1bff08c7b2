//! The start of a node in its cluster: it becomes a member of the metadata quorum, then a
//! registered broker.
//!
//! Invariants:
//! - Every partition that the broker leads gets a new leader epoch at each start.
//! - A broker ignores metadata from before its own registration. Otherwise it might lead in an epoch
//!   that it used before a crash.

use std::{
    cell::Cell,
    collections::BTreeMap,
    io,
    rc::Rc,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use millrace_cluster::{
    controller::safe_defaults,
    group::GroupMemory,
    metadata::{Address, FEATURE_LEVELS, Member, MetadataRecord, NodeId, Registration},
    peer::Arrival,
    raft,
};
use millrace_engine::{ReadError, host::Host, log::LogState};
use thiserror::Error;

use super::{liveness, member, quorum, registration::RegisterError, state::Node};
use crate::{
    data_dir::{
        identity::{Identity, IdentityError},
        power_loss::{self, PowerLoss},
        registrations,
    },
    error::MetadataError,
    peers::{
        credentials::NodeCredentials,
        introduce,
        ports::{self, Ports, PortsError},
        rejoin,
    },
    shard::context::Context,
};

/// Time between two attempts to note the flush policy in the data folder.
const NOTE_RETRY: Duration = Duration::from_secs(1);

/// Why a node cannot take part in a cluster.
#[derive(Debug, Error)]
pub enum JoinError {
    /// The metadata log has failed.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    /// The data folder cannot be written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// Ports for other nodes cannot be used.
    #[error(transparent)]
    Ports(#[from] PortsError),
    /// The data folder lacks the metadata, and there are no other nodes that could send it.
    #[error(
        "the data folder belongs to cluster {0}, but does not hold its metadata: start this node with --cluster-listen \
         and --peers, so that the others send it"
    )]
    NoMetadata(String),
    /// The data folder is new or its metadata log is damaged, and no other node of its cluster is
    /// known.
    #[error("{0}")]
    MustNotFound(String),
    /// The cluster refuses the registration.
    #[error("the cluster refuses this broker: {0}")]
    Refused(String),
}

/// What [`join`] needs.
pub struct Joining<'a> {
    /// Bound sockets for other nodes.
    pub ports: &'a Ports,
    /// Credentials for other nodes; `None` without a cluster.
    pub credentials: Option<&'a Arc<NodeCredentials>>,
    /// The metadata log, if the data folder has one.
    pub recovered: Option<LogState>,
    /// The data folder.
    pub identity: &'a mut Identity,
    /// Memory that all consumer groups may take.
    pub groups_memory: GroupMemory,
    /// Makes the first user, if this node founds a cluster.
    pub first_user: Vec<MetadataRecord>,
}

/// Makes this node a member of the metadata quorum and lets other nodes connect to it. False if it
/// is told to stop before that.
///
/// # Errors
/// [`JoinError`].
pub async fn join(node: &Rc<Node>, joining: Joining<'_>) -> Result<bool, JoinError> {
    let Joining {
        ports,
        credentials,
        recovered,
        identity,
        groups_memory,
        first_user,
    } = joining;
    let shared = Arc::clone(&node.context.shared);
    let me = shared.node_id;
    let (mut stored, damage) = quorum::read_log(&node.context.engine, recovered).await?;
    if node.peers.members.is_cluster() {
        let (addresses, known) = nodes_in(&stored);
        node.peers.contacts.borrow_mut().tell(addresses);
        if let Some(own) = known
            .get(&me)
            .filter(|own| own.directory == shared.directory_id.into_bytes())
        {
            // A release without the file of registrations may have run since.
            shared.registered_start.fetch_max(own.start, Ordering::Relaxed);
        }
        node.peers.stored_registrations.replace(known);
    }
    ports::open(&node.peers, ports, credentials)?;
    if let Some(damage) = damage {
        if !replace_member(node, identity, &damage).await? {
            return Ok(false);
        }
        stored.clear();
    }
    if identity.is_new {
        match become_member(node, identity, stored, first_user).await? {
            Some(records) => stored = records,
            None => return Ok(false),
        }
    }
    if stored.is_empty() && !node.peers.members.is_cluster() {
        return Err(JoinError::NoMetadata(identity.cluster_id.clone()));
    }
    member::start(node, &stored, identity.generation, groups_memory)?;
    node.peers.joined(Rc::new(Rc::clone(node)));
    let address = ports.first().and_then(|(socket, _)| socket.local_addr().ok());
    if let Some(address) = address
        && let Err(error) = liveness::bind(address).and_then(liveness::hold)
    {
        tracing::warn!(
            %address, %error,
            "cannot listen on this TCP port: other nodes will notice the death of this process only by timeout"
        );
    }
    Ok(true)
}

/// Registers this node as a broker that clients reach at `clients`, and notes that it runs. `None`
/// if it is told to stop before that.
///
/// # Errors
/// The cluster refuses it.
pub async fn register(
    node: &Rc<Node>,
    ports: &Ports,
    clients: Vec<Address>,
) -> Result<Option<Registration>, JoinError> {
    let shared = &node.context.shared;
    let io_error = |source| IdentityError::Io {
        path: shared.data_dir.clone(),
        source,
    };
    let peers = ports.iter().map(|(_, address)| address.clone()).collect();
    match member::register(node, clients, peers, PowerLoss::find(&shared.data_dir)).await {
        Ok(None) => Ok(None),
        Err(RegisterError::Folder(source)) => Err(io_error(source).into()),
        Err(refused) => Err(JoinError::Refused(refused.to_string())),
        Ok(Some(registration)) => {
            registrations::accepted(&shared.data_dir, node.context.start, registration.incarnation)
                .map_err(io_error)?;
            note_flush_policy(node).map_err(io_error)?;
            Ok(Some(registration))
        }
    }
}

/// Notes in the data folder whether this node acknowledges records before their flush by default,
/// now or after a later change. The default may have changed by the next start.
fn note_flush_policy(node: &Rc<Node>) -> io::Result<()> {
    let shared = &node.context.shared;
    let image = node.coordinator().controller.quorum.image();
    let is_unflushed = shared
        .static_settings
        .topic_defaults(&image, shared.node_id)
        .flush_messages
        > 1;
    power_loss::begin(&shared.data_dir, is_unflushed)?;
    let (context, is_begun) = (Rc::downgrade(&node.context), Cell::new(is_unflushed));
    node.context.on_new_view(move |_, _| {
        if let Some(context) = context.upgrade()
            && context.topic_defaults().flush_messages > 1
            && !is_begun.replace(true)
            && let Err(error) = power_loss::begin(&context.shared.data_dir, true)
        {
            tracing::warn!(
                %error,
                "cannot note in the data folder that records are acknowledged before their flush; trying again"
            );
            context.host.spawn_background(retry_flush_note(Rc::clone(&context)));
        }
    });
    Ok(())
}

/// Retries a failed write of the flush policy until it succeeds, because no new view may come to
/// trigger it.
async fn retry_flush_note(context: Rc<Context>) {
    loop {
        context.sleep(NOTE_RETRY).await;
        // An orderly stop removes the file.
        if context.is_stopping() || power_loss::begin(&context.shared.data_dir, true).is_ok() {
            return;
        }
    }
}

/// Addresses of members, the latest last, and the last registration of each broker, in the records
/// of the metadata log, whether they are committed or not. The metadata itself lacks the last
/// records until a leader has said that they are committed, and to find a leader this node needs
/// the addresses if others have moved.
fn nodes_in(stored: &[Bytes]) -> (Vec<(NodeId, String)>, BTreeMap<NodeId, Registration>) {
    let (mut addresses, mut registrations) = (Vec::new(), BTreeMap::new());
    for record in stored.iter().filter_map(|bytes| raft::records_in(bytes).ok()).flatten() {
        match record {
            MetadataRecord::Member(member) => addresses.push((member.node, member.address)),
            MetadataRecord::Broker(registration) => {
                registrations.insert(registration.node, registration);
            }
            _ => {}
        }
    }
    (addresses, registrations)
}

/// Gives up a damaged metadata log, once the other voters have made this node a new member. Their
/// leader then sends the metadata. False if the broker is told to stop.
async fn replace_member(node: &Rc<Node>, identity: &mut Identity, damage: &ReadError) -> Result<bool, JoinError> {
    const REMEDY: &str = "save the records with `millrace log export`, and start with an empty data folder";
    let me = node.context.shared.node_id;
    let others: Vec<NodeId> = node.peers.contacts.borrow().nodes().filter(|n| *n != me).collect();
    if others.is_empty() || identity.is_new {
        return Err(JoinError::MustNotFound(format!(
            "the metadata log is damaged: {damage}. If this node has a cluster, name another of its nodes in --peers, \
             which sends the metadata. Otherwise restore a backup, or {REMEDY}"
        )));
    }
    tracing::error!(error = %damage, "the metadata log is damaged; check the disk. Asking the other voters for theirs");
    let generation = rejoin::new_generation(&node.peers, &others, identity.generation, REMEDY).await;
    let Some(generation) = generation.map_err(|error| JoinError::Refused(error.to_string()))? else {
        return Ok(false);
    };
    // In this order, because the old member must never start with an empty log: it could vote
    // twice.
    identity.join(&identity.cluster_id.clone(), generation)?;
    quorum::clear_log(&node.context.engine).await?;
    tracing::info!(
        generation,
        "deleted the damaged metadata log: this node is a new member of the quorum"
    );
    Ok(true)
}

/// Finds the cluster of a new data folder, or founds one. Returns the records of the metadata log;
/// `None` if the broker is told to stop.
async fn become_member(
    node: &Rc<Node>,
    identity: &mut Identity,
    stored: Vec<Bytes>,
    first_user: Vec<MetadataRecord>,
) -> Result<Option<Vec<Bytes>>, JoinError> {
    let own_id = identity.cluster_id.clone();
    if !stored.is_empty() {
        // It was stopped while it founded the cluster.
        identity.join(&own_id, 0)?;
        return Ok(Some(stored));
    }
    let arrival = match node.peers.members.is_cluster() {
        true => introduce::find_cluster(&node.peers).await,
        false => {
            let directory = node.context.shared.directory_id.into_bytes();
            Some(Arrival::Found(vec![(
                node.context.shared.node_id,
                directory,
                String::new(),
            )]))
        }
    };
    match arrival {
        None => Ok(None),
        Some(Arrival::Wait(reason)) => Err(JoinError::MustNotFound(reason)),
        Some(Arrival::Join {
            cluster_id,
            generation,
            members,
        }) => {
            tracing::info!(cluster_id, "joining a cluster");
            identity.join(&cluster_id, generation)?;
            node.peers.contacts.borrow_mut().tell(members);
            Ok(Some(Vec::new()))
        }
        Some(Arrival::Found(founders)) => {
            let mut records = first_user;
            records.push(safe_defaults::founding(founders.len()));
            let members = founders.into_iter().map(|(node, directory, address)| Member {
                node,
                directory,
                generation: 0,
                address,
                voter: true,
            });
            let founding = raft::found(&own_id, members.collect(), FEATURE_LEVELS.1, records);
            let stored = quorum::begin_log(&node.context.engine, founding).await?;
            identity.join(&own_id, 0)?;
            tracing::info!(cluster_id = own_id, "founded a new cluster");
            Ok(Some(stored))
        }
    }
}
