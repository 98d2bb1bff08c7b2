//! Registers this node as a broker, at its start and after it was fenced.

use std::{collections::BTreeSet, rc::Rc, time::Duration};

use millrace_cluster::{
    controller::{
        ControllerError, brokers,
        configs::DURABILITY,
        failed_replicas,
        members::{self, Joining},
        safe_defaults, size,
    },
    metadata::{ConfigResource, Image, MetadataRecord, NodeId, Registration, TopicImage},
    peer::OLDEST_RELEASE,
};
use millrace_engine::{StorageError, host::Host, memory_journal::Lost, sync::concurrently};
use millrace_net::quic::LinkError;
use millrace_settings::TopicSettings;

use super::{
    clock, migration,
    services::{NodePlatform, Surroundings},
    state::Node,
};
use crate::{
    data_dir::power_loss::PowerLoss,
    error::MetadataError,
    shard::{context::Context, durability::Level},
};

/// Time between two checks whether enough clocks have been compared with this node's.
const CLOCK_CHECK: Duration = Duration::from_millis(20);
/// Time to catch up with the quorum. It may have a leader that this node cannot reach.
const CATCH_UP: Duration = Duration::from_secs(5);
/// Pause after a failed registration.
pub(super) const RETRY: Duration = Duration::from_millis(200);
/// Time after a loss of power in which other replicas may start to answer. Networks can be up later
/// than the machines.
const REPLICAS_PATIENCE: Duration = Duration::from_secs(5);

/// Time since the host had this uptime.
pub(super) fn elapsed(context: &Context<impl Host>, since: Duration) -> Duration {
    context.host.uptime() - since
}

/// Why this node may lack records that it has acknowledged.
struct Loss {
    power: Option<PowerLoss>,
    /// Memory journals are gone or damaged.
    memory: Option<Lost>,
}

impl Loss {
    async fn find(context: &Context<impl Host>, cause: Cause) -> Result<Option<Self>, MetadataError> {
        let Cause::Start { power_loss: power } = cause else {
            return Ok(None);
        };
        let memory = context.engine.lost_memory().await?;
        Ok((power.is_some() || memory.is_some()).then_some(Self { power, memory }))
    }
}

/// Whether this node may lack records of a topic after a loss.
fn may_lack(defaults: &Rc<TopicSettings>, loss: &Loss, image: &Image, topic: &TopicImage) -> bool {
    let resource = ConfigResource::Topic(topic.name.clone());
    let settings = defaults.with_own(image.configs(&resource));
    let has_own = || {
        ["flush.messages", DURABILITY]
            .iter()
            .any(|name| image.config(&resource, name).is_some())
    };
    let level = Level::of(&topic.name, &settings);
    let by_power = |power: PowerLoss| level != Level::Flushed || power.was_unflushed && !has_own();
    // The topic's setting may have changed while this node was down.
    let by_memory = |lost: &Lost| lost.topics.contains(&topic.id) || lost.is_incomplete && level == Level::Memory;
    loss.power.is_some_and(by_power) || loss.memory.as_ref().is_some_and(by_memory)
}

/// Waits until the quorum answers and this node has all metadata. What its data folder held may
/// lack the node's last registration.
///
/// # Errors
/// [`MetadataError`]: there is no quorum, or this node's member of it has failed.
async fn wait_caught_up<P: NodePlatform>(node: &Node<P>) -> Result<(), MetadataError> {
    let quorum = &node.coordinator().controller.quorum;
    let since = node.context.host.uptime();
    while !quorum.with(|q| q.is_alone()) && quorum.catch_up(&node.context.host).await.is_none() {
        if let Some(cause) = quorum.failed() {
            return Err(StorageError::Offline { cause }.into());
        }
        if quorum.is_lost() || elapsed(&node.context, since) > CATCH_UP {
            return Err(MetadataError::NoQuorum);
        }
    }
    Ok(())
}

/// The other nodes that can be reached.
pub(super) async fn answering<P: NodePlatform>(node: &Rc<Node<P>>) -> BTreeSet<NodeId> {
    let me = node.context.shared.node_id;
    let image = node.coordinator().controller.quorum.image();
    let others: Vec<NodeId> = image.members().map(|m| m.node).filter(|n| *n != me).collect();
    let ask = |peer| async move {
        let opened = node.peers.open_quorum_stream(peer).await;
        opened.is_ok().then_some(peer)
    };
    let answers = concurrently(others.len(), others.iter().copied().map(ask)).await;
    answers.into_iter().flatten().collect()
}

/// What a change has done of a registration.
enum RegistrationProgress {
    /// These records of the [`migration`] came first.
    Migrated(Vec<MetadataRecord>),
    /// The node is not trusted with topics of which it may lack records.
    Doubted,
    /// No change: other replicas may have the missing records, but cannot lead yet.
    Waits,
    /// It is registered; `is_part` says that more follows from that.
    Registered { is_part: bool },
}

/// Why a node registers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// It starts.
    Start {
        /// The machine has lost power since the last one.
        power_loss: Option<PowerLoss>,
    },
    /// It was fenced.
    Fenced,
}

/// Why a node cannot register.
#[derive(Debug, thiserror::Error)]
pub enum RegisterError {
    /// Another running broker has this id, for example.
    #[error(transparent)]
    Refused(#[from] ControllerError),
    /// The metadata log failed.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    /// The node was removed from the cluster.
    #[error(transparent)]
    Removed(LinkError),
    /// The data folder cannot be written.
    #[error(transparent)]
    Folder(#[from] std::io::Error),
}

/// Registers this node; repeats it until the quorum answers.
///
/// # Errors
/// [`RegisterError`].
pub async fn register<P: NodePlatform>(
    node: &Rc<Node<P>>,
    registration: &Registration,
    cause: Cause,
) -> Result<(), RegisterError> {
    let quorum = Rc::clone(&node.coordinator().controller.quorum);
    let mut has_logged_no_quorum = false;
    let mut has_logged_wait = false;
    let mut has_logged_old_broker = false;
    // A new member first has to receive the metadata.
    let knows = || {
        quorum
            .with(|q| q.knows_members() && q.image().version > 0)
            .then_some(())
    };
    quorum.changes().wait(knows).await;
    // A process that was fenced may only continue its own registration.
    let mut earlier = (cause == Cause::Fenced).then(|| Some(Vec::new()));
    // When the quorum answered first after a loss of power.
    let mut asked: Option<Duration> = None;
    let loss = Loss::find(&node.context, cause).await?;
    let mut clock = clock::Failures::default();
    let refuse = |error: clock::ClockError| ControllerError::InvalidRequest {
        reason: error.to_string(),
    };
    loop {
        let done = match wait_caught_up(node).await {
            Ok(()) if cause != Cause::Fenced && !clock.admit(node).map_err(refuse)? => {
                node.context.host.sleep(CLOCK_CHECK).await;
                continue;
            }
            Ok(()) => {
                if let Some(old) = migration::awaited_broker(node).await {
                    if !std::mem::replace(&mut has_logged_old_broker, true) {
                        tracing::warn!(
                            "the start waits for node {old}, which has registered with a release before \
                             {OLDEST_RELEASE}: install {OLDEST_RELEASE} on it first, or stop it"
                        );
                    }
                    node.context.host.sleep(RETRY).await;
                    continue;
                }
                let earlier = match &earlier {
                    Some(earlier) => earlier,
                    None => earlier.insert(node.peers.begin_registration(registration)?),
                };
                let answering = match &loss {
                    Some(loss) => Some((loss, answering(node).await)),
                    None => None,
                };
                let is_patient = elapsed(&node.context, *asked.get_or_insert_with(|| node.context.host.uptime()))
                    < REPLICAS_PATIENCE;
                register_once(node, registration, earlier.as_deref(), answering.as_ref(), is_patient).await
            }
            Err(error) => Err(error),
        };
        match done {
            Ok(Ok(RegistrationProgress::Registered { .. })) => {
                if cause != Cause::Fenced {
                    (node.context.engine.forget_lost_memory().await).map_err(MetadataError::from)?;
                }
                return Ok(());
            }
            Ok(Ok(RegistrationProgress::Migrated(records))) => {
                migration::log(&records);
                continue;
            }
            Ok(Ok(RegistrationProgress::Doubted)) => continue,
            Ok(Ok(RegistrationProgress::Waits)) => {
                if !std::mem::replace(&mut has_logged_wait, true) {
                    let what = match loss.as_ref().and_then(|loss| loss.power) {
                        Some(_) => "power",
                        None => "a memory journal",
                    };
                    tracing::info!(
                        "this machine has lost {what}: waiting some seconds for replicas that may have more records"
                    );
                }
            }
            Ok(Err(refused)) => return Err(refused.into()),
            Err(MetadataError::NoQuorum) if !node.context.is_stop_wanted() => {
                let is_first = !std::mem::replace(&mut has_logged_no_quorum, true);
                if is_first {
                    tracing::warn!(
                        "waiting for a majority of the metadata quorum: {}",
                        MetadataError::NoQuorum
                    );
                }
                if is_first && quorum.with(|q| q.waits_for_proof()) {
                    tracing::warn!(
                        "after an unclean stop, a majority is not enough with unproven.leader.election.enable=false. \
                         If a voter or its disk is gone for good, restart the others with that setting on"
                    );
                }
                ask_why(node, is_first).await.map_err(RegisterError::Removed)?;
            }
            Err(error) => return Err(error.into()),
        }
        node.context.host.sleep(RETRY).await;
    }
}

/// Makes the next change that the registration of this node needs. If the node may lack records,
/// `answering` has the reason and the reachable nodes. With `is_patient`, the node waits for
/// replicas that may have more records.
///
/// # Errors
/// [`MetadataError`] if the change cannot be committed, and [`ControllerError`] if the registration
/// is refused.
async fn register_once<P: NodePlatform>(
    node: &Rc<Node<P>>,
    registration: &Registration,
    earlier: Option<&[[u8; 16]]>,
    answering: Option<&(&Loss, BTreeSet<NodeId>)>,
    is_patient: bool,
) -> Result<Result<RegistrationProgress, ControllerError>, MetadataError> {
    let quorum = Rc::clone(&node.coordinator().controller.quorum);
    let shared = &node.context.shared;
    let at = Joining {
        node: shared.node_id,
        directory: registration.directory,
        address: node.peers.members().own_address(shared.node_id),
        old_is_gone: false,
    };
    let register = |image: &Image| {
        // A single node has no other metadata than its folder's.
        let earlier = earlier.filter(|_| !quorum.with(|q| q.is_alone()));
        let is_known = brokers::check_earlier(image, registration, earlier);
        if is_known.is_ok() && migration::is_due(image) {
            let defaults = shared.static_settings.topic_defaults(image, shared.node_id);
            let records = migration::next_change(image, shared.node_id, &defaults);
            // A start that is refused changes nothing.
            if let Err(refused) = brokers::register(&image.apply(&[migration::RAISE]), registration) {
                return (Vec::new(), Err(refused));
            }
            return (records.clone(), Ok(RegistrationProgress::Migrated(records)));
        }
        let decided = is_known.and_then(|()| brokers::register(image, registration));
        let decided = decided.and_then(|mut records| {
            if let Some((loss, answering)) = answering {
                let defaults = shared.static_settings.topic_defaults(image, shared.node_id);
                let may_lack = |topic: &TopicImage| may_lack(&defaults, loss, image, topic);
                let mut doubted = failed_replicas::doubt(image, shared.node_id, may_lack, |n| answering.contains(&n));
                if !doubted.is_empty() {
                    // Before others may choose this node. The next change has the rest.
                    _ = size::take_part(&mut doubted);
                    return Ok((doubted, RegistrationProgress::Doubted));
                }
                if is_patient && failed_replicas::has_better_replica(image, shared.node_id, may_lack) {
                    return Ok((Vec::new(), RegistrationProgress::Waits));
                }
            }
            let is_part = size::take_part(&mut records);
            // The node's address may have changed.
            records.extend(members::join(image, &at)?);
            records.push(MetadataRecord::Listeners {
                node: shared.node_id,
                listeners: shared.client_listeners.clone(),
            });
            records.extend(safe_defaults::after_growth(image));
            Ok((records, RegistrationProgress::Registered { is_part }))
        });
        match decided {
            Ok((records, progress)) => (records, Ok(progress)),
            Err(refused) => (Vec::new(), Err(refused)),
        }
    };
    let (progress, _) = quorum.change(&node.context.host, register).await?;
    if let Ok(RegistrationProgress::Registered { is_part: true }) = progress {
        // What follows from the registration may need several changes.
        let rest = |image: &Image| brokers::review_open_partitions(image, image.partitions());
        quorum.change_in_parts(&node.context.host, rest).await?;
    }
    Ok(progress)
}

/// Asks the other members why they do not answer, and logs it if wanted. A node that was removed
/// would not learn it otherwise.
///
/// # Errors
/// [`LinkError::Excluded`]: this node was removed from the cluster.
pub(super) async fn ask_why<P: NodePlatform>(node: &Rc<Node<P>>, log: bool) -> Result<(), LinkError> {
    if !node.peers.members().is_cluster() {
        return Ok(());
    }
    let me = node.context.shared.node_id;
    let others: Vec<NodeId> = node
        .coordinator()
        .controller
        .quorum
        .image()
        .members()
        .map(|m| m.node)
        .filter(|n| *n != me)
        .collect();
    let ask = |peer| async move { (peer, node.peers.open_quorum_stream(peer).await) };
    for (peer, answer) in concurrently(others.len(), others.into_iter().map(ask)).await {
        match answer {
            Err(removed @ LinkError::Excluded(_)) => return Err(removed),
            Err(error) if log => {
                tracing::warn!(%peer, %error, "a member of the metadata quorum refuses this node, or does not answer");
            }
            _ => {}
        }
    }
    Ok(())
}
