//! Registers this node as a broker, and on the quorum's leader has silent brokers [fenced](super::fencing).

use std::{collections::BTreeSet, rc::Rc, time::Duration};

use millrace_cluster::{
    controller::{
        ControllerError,
        brokers::{self, IsrChange},
        configs::DURABILITY,
        failed_replicas,
        members::{self, Joining},
        reassign, safe_defaults, size,
        unproven::{self, Report},
        yielding::{self, Yield},
    },
    metadata::{ACCESS_LEVEL, ConfigResource, Image, MetadataRecord, NodeId, Registration, TopicImage},
};
use millrace_engine::{LeaderEpoch, PartitionKey, StorageError, host::Host, memory_journal::Lost, sync::concurrently};
use millrace_load::Limits;
use millrace_net::quic::LinkError;

use super::{
    clock,
    controller::{self, Standing},
    fencing::FencingDriver,
    handovers,
    services::{NodePlatform, Surroundings},
    state::Node,
};
use crate::{
    config::TopicSettings,
    data_dir::power_loss::PowerLoss,
    error::{BrokerError, MetadataError},
    shard::{
        context::{Context, Shared},
        durability::Level,
        topics::{INTERNAL_TOPICS, InternalTopic},
    },
};

/// Name of this module in the log and in `logging.level`.
const LOG_TARGET: &str = "millrace::coordinator::brokers";

/// Time between two checks for silent brokers, on the quorum's leader.
const LOOK: Duration = Duration::from_millis(20);
/// Time between two checks whether this broker was fenced, on other nodes.
const LOOK_IDLY: Duration = Duration::from_millis(Limits::broker(0, 0).look_ms.unsigned_abs());
/// Time between two checks that internal topics have all their replicas.
const LOOK_FOR_SHORT: Duration = Duration::from_secs(5);
/// Time between two questions to the other members why the quorum is lost.
const ASK_WHY: Duration = Duration::from_secs(1);
/// Time to catch up with the quorum. It may have a leader that this node cannot reach.
const CATCH_UP: Duration = Duration::from_secs(5);
/// Pause after a failed registration.
const RETRY: Duration = Duration::from_millis(200);
/// Time after a loss of power in which other replicas may start to answer. Networks can be up later
/// than the machines.
const REPLICAS_PATIENCE: Duration = Duration::from_secs(5);

/// Time since the host had this uptime.
fn elapsed(context: &Context<impl Host>, since: Duration) -> Duration {
    context.host.uptime() - since
}

/// The record of this node's listeners, which brokers of feature level 1 do not know.
fn listeners(image: &Image, shared: &Shared) -> Result<Option<MetadataRecord>, ControllerError> {
    let listeners = shared.client_listeners.clone();
    if image.feature_level < ACCESS_LEVEL {
        if listeners.len() <= 1 {
            return Ok(None);
        }
        return Err(ControllerError::UnsupportedVersion {
            reason: format!(
                "several listeners need feature level {ACCESS_LEVEL}, and the cluster has {}: upgrade all brokers, \
                 raise millrace.version with `millrace cluster upgrade`, and add the listeners then",
                image.feature_level
            ),
        });
    }
    let node = shared.node_id;
    Ok(Some(MetadataRecord::Listeners { node, listeners }))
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
fn may_lack(defaults: &TopicSettings, loss: &Loss, image: &Image, topic: &TopicImage) -> bool {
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
async fn answering<P: NodePlatform>(node: &Rc<Node<P>>) -> BTreeSet<NodeId> {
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
enum Progress {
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
    let (mut told, mut waits) = (false, false);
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
                node.context.host.sleep(LOOK).await;
                continue;
            }
            Ok(()) => {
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
            Ok(Ok(Progress::Registered { .. })) => {
                if cause != Cause::Fenced {
                    (node.context.engine.forget_lost_memory().await).map_err(MetadataError::from)?;
                }
                return Ok(());
            }
            Ok(Ok(Progress::Doubted)) => continue,
            Ok(Ok(Progress::Waits)) => {
                if !std::mem::replace(&mut waits, true) {
                    let what = match loss.as_ref().and_then(|loss| loss.power) {
                        Some(_) => "power",
                        None => "a memory journal",
                    };
                    tracing::info!(
                        target: LOG_TARGET,
                        "this machine has lost {what}: waiting some seconds for replicas that may have more records"
                    );
                }
            }
            Ok(Err(refused)) => return Err(refused.into()),
            Err(MetadataError::NoQuorum) if !node.context.is_stop_wanted() => {
                let is_first = !std::mem::replace(&mut told, true);
                if is_first {
                    tracing::warn!(
                        target: LOG_TARGET,
                        "waiting for a majority of the metadata quorum: {}",
                        MetadataError::NoQuorum
                    );
                }
                if is_first && quorum.with(|q| q.waits_for_proof()) {
                    tracing::warn!(
                        target: LOG_TARGET,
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
) -> Result<Result<Progress, ControllerError>, MetadataError> {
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
        let decided = is_known.and_then(|()| brokers::register(image, registration));
        let decided = decided.and_then(|mut records| {
            if let Some((loss, answering)) = answering {
                let defaults = shared.static_settings.topic_defaults(image, shared.node_id);
                let may_lack = |topic: &TopicImage| may_lack(&defaults, loss, image, topic);
                let mut doubted = failed_replicas::doubt(image, shared.node_id, may_lack, |n| answering.contains(&n));
                if !doubted.is_empty() {
                    // Before others may choose this node. The next change has the rest.
                    _ = size::take_part(&mut doubted);
                    return Ok((doubted, Progress::Doubted));
                }
                if is_patient && failed_replicas::has_better_replica(image, shared.node_id, may_lack) {
                    return Ok((Vec::new(), Progress::Waits));
                }
            }
            let is_part = size::take_part(&mut records);
            // The node's address may have changed.
            records.extend(members::join(image, &at)?);
            records.extend(listeners(image, shared)?);
            records.extend(safe_defaults::after_growth(image));
            Ok((records, Progress::Registered { is_part }))
        });
        match decided {
            Ok((records, progress)) => (records, Ok(progress)),
            Err(refused) => (Vec::new(), Err(refused)),
        }
    };
    let (progress, _) = quorum.change(&node.context.host, register).await?;
    if let Ok(Progress::Registered { is_part: true }) = progress {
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
async fn ask_why<P: NodePlatform>(node: &Rc<Node<P>>, log: bool) -> Result<(), LinkError> {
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
                tracing::warn!(target: LOG_TARGET, %peer, %error, "a member of the metadata quorum refuses this node, or does not answer");
            }
            _ => {}
        }
    }
    Ok(())
}

/// Adds replicas to an internal topic that was created when there were fewer brokers, or by a
/// client.
async fn widen<P: NodePlatform>(node: &Rc<Node<P>>, internal: &InternalTopic) {
    let records = |image: &Image| match image.topic(internal.name) {
        Some(topic) if image.feature_level >= internal.level => {
            let factor = internal.replication_factor(&node.context.settings());
            reassign::widen(image, topic, factor, &controller::defaults(node, image).brokers)
        }
        _ => Vec::new(),
    };
    let (name, controller) = (internal.name, &node.coordinator().controller);
    let partitions = controller.quorum.with(|q| records(q.image()).len());
    if partitions > 0 {
        tracing::info!(
            target: LOG_TARGET,
            partitions,
            "adding replicas to {name}: it has fewer than its replication factor in the broker's settings"
        );
        if let Err(error) = controller.change_in_parts(node, records).await {
            tracing::warn!(target: LOG_TARGET, %error, "cannot add replicas to {name}");
        }
    }
}

/// Registers this node again when it was fenced. On the quorum's leader it also fences silent
/// brokers, restores preferred leaders, and adds missing replicas to internal topics.
pub async fn run<P: NodePlatform>(node: &Rc<Node<P>>, registration: Registration) {
    let settings = node.context.settings();
    let fencing = FencingDriver::new(node);
    let balance_every = settings.leader_imbalance_check_interval;
    let balance = settings.auto_leader_rebalance_enable;
    let me = node.context.shared.node_id;
    let coordinator = node.coordinator();
    let controller = &coordinator.controller;
    let mut balanced = node.context.host.uptime();
    let (mut looked_for_short, mut asked_why) = (balanced, balanced);
    // Why the last registration was refused: logged once, not at every attempt.
    let mut refusal: Option<String> = None;
    while !node.context.is_stopping() {
        let leads = controller.quorum.is_leader();
        // This node may lead because the previous leader died, which must then be fenced at once.
        let elected = controller
            .quorum
            .changes()
            .wait(|| (!leads && controller.quorum.is_leader()).then_some(()));
        futures_lite::future::or(elected, node.context.host.sleep(if leads { LOOK } else { LOOK_IDLY })).await;
        let fenced = controller
            .quorum
            .with(|q| q.image().broker(me).is_some_and(|b| b.fenced));
        if fenced && controller.standing.get() == Standing::Usual && !node.context.is_stop_wanted() {
            if refusal.is_none() {
                tracing::warn!(target: LOG_TARGET, "this broker was fenced because it did not answer in time; registering again");
            }
            match register(node, &registration, Cause::Fenced).await {
                Ok(()) => refusal = None,
                Err(error) => {
                    let error = error.to_string();
                    if refusal.as_ref() != Some(&error) {
                        tracing::error!(target: LOG_TARGET, %error, "the cluster refused the registration of this broker");
                    }
                    refusal = Some(error);
                    node.context.host.sleep(RETRY).await;
                }
            }
        }
        if !controller.quorum.is_leader() {
            fencing.watch_leader();
            // Nobody tells a node that was removed while it was cut off, and it would go on as a
            // leader.
            if controller.quorum.is_lost() && elapsed(&node.context, asked_why) >= ASK_WHY {
                asked_why = node.context.host.uptime();
                let n = Rc::clone(node);
                node.context.host.spawn(async move {
                    if let Err(removed) = ask_why(&n, false).await {
                        n.coordinator().controller.quorum.end(removed.to_string());
                    }
                });
            }
            continue;
        }
        if let Err(error) = controller.quorum.reconcile_voters() {
            tracing::warn!(target: LOG_TARGET, %error, "cannot change the members of the metadata quorum");
        }
        fencing.fence_silent().await;
        if balance && elapsed(&node.context, balanced) >= balance_every {
            balanced = node.context.host.uptime();
            // In a task of its own: fencing must not wait while leaders prepare.
            let n = Rc::clone(node);
            node.context.host.spawn(async move {
                if let Err(error) = handovers::elect_preferred(&n).await {
                    tracing::warn!(target: LOG_TARGET, %error, "cannot elect preferred leaders");
                }
            });
        }
        if elapsed(&node.context, looked_for_short) >= LOOK_FOR_SHORT {
            looked_for_short = node.context.host.uptime();
            for internal in INTERNAL_TOPICS {
                widen(node, internal).await;
            }
        }
    }
}

/// Controlled shutdown: other brokers take over the partitions that this one leads.
pub async fn resign<P: NodePlatform>(node: &Rc<Node<P>>) {
    let me = node.context.shared.node_id;
    let quorum = Rc::clone(&node.coordinator().controller.quorum);
    let alone = quorum.with(|q| q.is_alone() || q.image().active().all(|n| n == me));
    if alone {
        return;
    }
    handovers::prepare_stop(node).await;
    let fenced = quorum.change_in_parts(&node.context.host, |image| brokers::stop(image, me));
    let patience = async {
        node.context.host.sleep(Duration::from_secs(2)).await;
        Err(MetadataError::NoQuorum)
    };
    if let Err(error) = futures_lite::future::or(fenced, patience).await {
        tracing::warn!(target: LOG_TARGET, %error, "cannot hand over the partitions that this broker leads before it stops");
    }
    quorum.hand_over();
    node.context.host.sleep(Duration::from_millis(50)).await;
}

/// Reports failed replicas of this node to the controller. May be called on any shard.
///
/// # Errors
/// [`BrokerError`]; the change may still be committed.
pub async fn give_up<P: NodePlatform>(
    node: &Rc<Node<P>>,
    partitions: Vec<(uuid::Uuid, u32)>,
) -> Result<(), BrokerError> {
    let me = node.context.shared.node_id;
    change(node, move |image| failed_replicas::give_up(image, me, &partitions)).await
}

/// Starts a new leader epoch for a partition that this node leads. May be called on any shard.
///
/// # Errors
/// [`BrokerError`]; the change may still be committed.
pub async fn lead_anew<P: NodePlatform>(
    node: &Rc<Node<P>>,
    topic: uuid::Uuid,
    partition: u32,
) -> Result<(), BrokerError> {
    let me = node.context.shared.node_id;
    change(node, move |image| brokers::lead_anew(image, me, topic, partition)).await
}

/// Proposes ISRs of partitions that this node leads. May be called on any shard.
///
/// # Errors
/// [`BrokerError`]; the change may still be committed.
pub async fn alter_isr<P: NodePlatform>(node: &Rc<Node<P>>, changes: Vec<IsrChange>) -> Result<(), BrokerError> {
    let me = node.context.shared.node_id;
    change(node, move |image| brokers::alter_isr(image, me, &changes)).await
}

/// As [`alter_isr`], with the slack that each ISR is to have.
pub(super) async fn alter_isr_and_slack<P: NodePlatform>(
    node: &Rc<Node<P>>,
    changes: Vec<(IsrChange, Option<usize>)>,
) -> Result<(), BrokerError> {
    let me = node.context.shared.node_id;
    change(node, move |image| {
        brokers::alter_isr_and_slack(image, me, changes.iter().map(|(change, slack)| (change, *slack)))
    })
    .await
}

/// Hands the leadership of partitions to replicas that have more records. May be called on any
/// shard.
pub(super) async fn yield_leaderships<P: NodePlatform>(
    node: &Rc<Node<P>>,
    yields: Vec<Yield>,
) -> Result<(), BrokerError> {
    let me = node.context.shared.node_id;
    change(node, move |image| yielding::elect(image, me, &yields)).await
}

/// Stores what leaders on this node report of their comparisons of logs. May be called on any shard.
pub(super) async fn report<P: NodePlatform>(
    node: &Rc<Node<P>>,
    reports: Vec<(PartitionKey, LeaderEpoch, Report)>,
) -> Result<(), BrokerError> {
    let me = node.context.shared.node_id;
    change(node, move |image| unproven::store(image, me, &reports)).await
}

/// Makes a change for the cluster itself. May be called on any shard.
pub(super) async fn change<P: NodePlatform>(
    node: &Rc<Node<P>>,
    make: impl Fn(&Image) -> Vec<MetadataRecord> + Send + 'static,
) -> Result<(), BrokerError> {
    let changed = node.router.call(node, 0, move |n| async move {
        let coordinator = n.coordinator();
        coordinator.controller.change_in_parts(&n, make).await
    });
    Ok(changed.await.map_err(MetadataError::from)??)
}

/// Makes sure that this node's replica of a partition is neither in sync nor eligible, that
/// `leader` leads, and that no ISR proposed before takes the replica in. False if that is not so or
/// not known. May be called on any shard.
pub async fn is_spare<P: NodePlatform>(node: &Rc<Node<P>>, topic: uuid::Uuid, partition: u32, leader: NodeId) -> bool {
    let me = node.context.shared.node_id;
    let spare = node.router.call(node, 0, move |n| async move {
        let make_spare = |image: &Image| failed_replicas::make_spare(image, me, leader, (topic, partition));
        let coordinator = n.coordinator();
        coordinator.controller.change(&n, make_spare).await
    });
    matches!(spare.await, Ok(Ok(true)))
}
