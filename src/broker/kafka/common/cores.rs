//! The administrative commands about cores: what each core of a node does, pins, and the end of manual moves.

use std::{rc::Rc, time::Duration};

use millrace_cluster::{
    cores::pins,
    metadata::{Image, MetadataRecord, NodeId, TopicImage},
};
use millrace_engine::{PartitionKey, host::Host};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    commands::{Arguments, CommandError},
    error::{BrokerError, MetadataError},
    node::{Node, controller, services::NodePlatform},
    router::Stopping,
    shard::{context::Context, topics::is_internal},
};

/// The time over which the load of the cores is measured.
const SAMPLE: Duration = Duration::from_millis(250);
/// Partitions that are looked at before other tasks run.
const TURN: usize = 512;

/// Asks a node for its [`NodeCores`].
#[derive(Debug, Serialize, Deserialize)]
pub struct CoresQuery {
    /// The response takes [`SAMPLE`] longer, and has the load.
    pub has_load: bool,
}

impl Arguments for CoresQuery {
    const NAME: &'static str = "cores";
}

/// The cores of a node. Commands of other versions read it, so fields are only added.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodeCores {
    /// The version of the metadata that all cores have.
    pub version: u64,
    /// Manual moves outlast a restart. Only the previous release can say no.
    pub stores_moves: bool,
    /// Clients can connect to a core of their choice.
    pub has_endpoints: bool,
    /// The pinned topics with replicas on the node.
    pub pins: Vec<NodePin>,
    pub cores: Vec<CoreState>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct NodePin {
    pub topic: String,
    /// More than it has got if the node is too small.
    pub wanted: usize,
    pub cores: Vec<usize>,
}

#[derive(Default, Debug, Serialize, Deserialize)]
pub struct CoreState {
    pub leaders: usize,
    /// Replicas that have yet to leave because of a pin.
    pub strays: usize,
    /// The replicas that were moved here by hand.
    pub kept: Vec<(String, u32)>,
    pub load: Option<CoreLoad>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct CoreLoad {
    /// From 0 to 1.
    pub busy: f64,
    /// Bytes per second from producers and from leaders.
    pub bytes_in: f64,
    /// Bytes per second that were read.
    pub bytes_out: f64,
}

/// A change of how a topic uses cores. Its result is [`Changed`].
#[derive(Debug, Serialize, Deserialize)]
pub struct CoresChange {
    pub topic: String,
    #[serde(flatten)]
    pub action: Action,
}

impl Arguments for CoresChange {
    const NAME: &'static str = "change_cores";
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case")]
pub enum Action {
    Pin {
        cores: usize,
    },
    Unpin,
    /// Hands replicas that were moved by hand back to the balancer: of one partition, or of all.
    Release {
        partition: Option<u32>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Changed {
    /// A version of the metadata that has the change.
    pub version: u64,
    /// The nodes with replicas of the topic.
    pub nodes: Vec<i32>,
}

impl NodeCores {
    pub(crate) async fn of<P: NodePlatform>(node: &Rc<Node<P>>, query: CoresQuery) -> Result<Self, Stopping> {
        let (view, reserved) = (node.context.view(), node.context.reserved());
        let ask =
            move |n: Rc<Node<P>>, _: Vec<()>| async move { vec![CoreState::of(&n.context, query.has_load).await] };
        let shards = (0..node.router.shards()).map(|shard| (shard, ())).collect();
        let states = node.router.scatter(node, shards, ask).await;
        let states: Vec<_> = states.into_iter().collect::<Result<_, _>>()?;
        let pins = reserved.grants().map(|(id, grant)| NodePin {
            topic: name_of(&view.image, id),
            wanted: grant.wanted,
            cores: grant.cores.clone(),
        });
        Ok(Self {
            version: states
                .iter()
                .map(|(version, _)| *version)
                .fold(view.image.version, u64::min),
            stores_moves: true,
            has_endpoints: node.context.settings().core_endpoints,
            pins: pins.collect(),
            cores: states.into_iter().map(|(_, state)| state).collect(),
        })
    }
}

fn name_of(image: &Image, topic: &Uuid) -> String {
    image.topic_by_id(topic).map(|t| t.name.clone()).unwrap_or_default()
}

impl CoreState {
    /// That of this shard, with the version of its metadata.
    async fn of(context: &Context<impl Host>, has_load: bool) -> (u64, Self) {
        let mut state = Self::default();
        if has_load {
            state.load = Some(CoreLoad::measure(context).await);
        }
        let (view, reserved, here) = (context.view(), context.reserved(), context.shard);
        for (turn, some) in context.engine.partitions().chunks(TURN).enumerate() {
            if turn > 0 {
                context.host.yield_now().await;
            }
            for key in some.iter().map(|log| log.key) {
                let is_here = view.placement.get(&key).is_some_and(|core| core.index() == here);
                let Some((topic, partition)) = view.image.find(&key.topic, key.partition).filter(|_| is_here) else {
                    continue;
                };
                state.leaders += usize::from(partition.leader == Some(view.me));
                state.strays += usize::from(!reserved.permits(&key.topic, here));
                if pins::kept_on(&view.image, key, view.me) == Some(here) {
                    state.kept.push((topic.name.clone(), key.partition));
                }
            }
        }
        (view.image.version, state)
    }
}

impl CoreLoad {
    async fn measure(context: &Context<impl Host>) -> Self {
        let counters = context.engine.counters();
        let (bytes_in, bytes_out) = (counters.bytes_in.get(), counters.read_bytes.get());
        let (began, busy) = (context.now(), millrace_runtime::busy());
        context.sleep(SAMPLE).await;
        let seconds = (context.now() - began).as_secs_f64();
        Self {
            busy: (millrace_runtime::busy().saturating_sub(busy).as_secs_f64() / seconds).min(1.0),
            bytes_in: (counters.bytes_in.get() - bytes_in) as f64 / seconds,
            bytes_out: (counters.read_bytes.get() - bytes_out) as f64 / seconds,
        }
    }
}

fn refused(reason: impl ToString) -> CommandError {
    CommandError::Refused {
        reason: reason.to_string(),
        is_passing: false,
    }
}

impl From<BrokerError> for CommandError {
    fn from(error: BrokerError) -> Self {
        Self::Refused {
            reason: error.to_string(),
            is_passing: matches!(error, BrokerError::Metadata(MetadataError::NoQuorum)),
        }
    }
}

impl CoresChange {
    pub(crate) async fn run<P: NodePlatform>(self, node: &Rc<Node<P>>) -> Result<Changed, CommandError> {
        let (name, action) = (self.topic.clone(), self.action);
        controller::propose(node, false, move |node, image| self.decide(node, image)).await?;
        let view = node.context.view();
        let topic = view.image.topic(&name).ok_or(CommandError::UnknownTopic)?;
        if let Action::Release { partition } = action {
            let keys = keys_of(topic, partition)?;
            let release = |n: Rc<Node<P>>| async move { n.coordinator().core_transfers.release(&keys) };
            node.router.call(node, 0, release).await?;
        }
        Ok(Changed {
            version: view.image.version,
            nodes: pins::nodes_of(topic).into_iter().map(|node| node.0).collect(),
        })
    }

    fn decide(&self, node: &Node<impl NodePlatform>, image: &Image) -> Result<Vec<MetadataRecord>, CommandError> {
        let topic = image.topic(&self.topic).ok_or(CommandError::UnknownTopic)?;
        // Each shard has a port for other nodes, except on a single broker.
        let shards_of = |id: NodeId| match image.broker(id).map_or(0, |broker| broker.registration.peers.len()) {
            0 => node.context.shared.shards,
            ports => ports,
        };
        match self.action {
            Action::Pin { .. } if is_internal(&topic.name) => Err(refused("a coordinator's topic cannot be pinned")),
            Action::Pin { cores } => pins::pin(image, topic, cores, shards_of).map_err(refused),
            Action::Unpin => Ok(pins::unpin(image, topic.id)),
            Action::Release { partition } => {
                let keys = keys_of(topic, partition)?.into_iter();
                Ok(keys.flat_map(|key| pins::release(image, key)).collect())
            }
        }
    }
}

/// One partition of a topic, or all.
fn keys_of(topic: &TopicImage, partition: Option<u32>) -> Result<Vec<PartitionKey>, CommandError> {
    let indexes = (0..topic.partition_count()).filter(|index| partition.is_none_or(|only| only == *index));
    let keys = Vec::from_iter(indexes.map(|index| topic.key(index)));
    (!keys.is_empty()).then_some(keys).ok_or(CommandError::UnknownTopic)
}
