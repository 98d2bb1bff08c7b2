//! An operator's changes of the metadata. Each is asked of one node, and may fail.

use std::{cell::Cell, path::Path, rc::Rc, time::Duration};

use millrace_broker::{
    kafka::common::core_dirs::core_dir,
    node::{controller, held_names},
};
use millrace_cluster::{
    controller::{
        ControllerError, brokers, failed_replicas, members,
        reassign::{self, Reassignment},
        topics::{self, NewTopic},
    },
    cores::pins,
    metadata::{FEATURE_LEVELS, Image, MetadataRecord, NodeId},
};
use millrace_engine::{PartitionKey, host::Host};
use millrace_net::kafka::{errors::ResponseError, messages::alter_replica_log_dirs::*};
use millrace_settings::Alterable;
use uuid::Uuid;

use super::{
    cluster::{Cluster, Member, NODES},
    plan::DATA,
    requests,
    tiering::TIERED,
    wire::Wire,
};

/// The topic that is deleted and created again.
pub(crate) const SCRATCH: &str = "scratch";

pub(crate) struct Admin {
    cluster: Rc<Cluster>,
    /// Topics that were asked for. Their ids count up.
    created: Cell<u128>,
    /// Every task holds a clone until it ends, or its node does.
    running: Rc<()>,
}

async fn change(member: &Member, decide: impl Fn(&Image) -> Vec<MetadataRecord>) {
    _ = (member.coordinator().controller)
        .change(member, |image| (decide(image), ()))
        .await;
}

impl Admin {
    pub(crate) fn new(cluster: &Rc<Cluster>) -> Self {
        Self {
            cluster: Rc::clone(cluster),
            created: Cell::new(100),
            running: Rc::new(()),
        }
    }

    /// Whether all changes have ended. One whose proposal is lost waits seconds before it tries again.
    pub(crate) fn is_idle(&self) -> bool {
        Rc::strong_count(&self.running) == 1
    }

    fn spawn<F: Future<Output = ()> + 'static>(&self, member: &Member, task: impl FnOnce(Member) -> F) {
        let (task, running) = (task(Rc::clone(member)), Rc::clone(&self.running));
        member.context.host.spawn(async move {
            task.await;
            drop(running);
        });
    }

    /// Deletes [`SCRATCH`], and creates it under a new id.
    pub(crate) fn recreate_topic(&self, member: &Member) {
        let id = Uuid::from_u128(self.created.replace(self.created.get() + 1));
        let cluster = Rc::clone(&self.cluster);
        let tiering = TIERED.into_iter().filter(|_| cluster.plan.has_store);
        let configs = [("segment.bytes", "40960")].into_iter().chain(tiering);
        let topic = NewTopic {
            name: SCRATCH.into(),
            partitions: 1,
            replication_factor: cluster.plan.replicas(0).len() as i16,
            assignments: Vec::new(),
            configs: configs.map(|(name, value)| (name.into(), Some(value.into()))).collect(),
        };
        self.spawn(member, |member| async move {
            change(&member, |image| {
                image.topic(SCRATCH).map_or_else(Vec::new, |t| topics::delete(t.id))
            })
            .await;
            held_names::release(&member).await;
            let create = |image: &Image| match topics::create(
                image,
                &controller::defaults(&member, image),
                &Alterable,
                &topic,
                id,
            ) {
                Ok(records) => (records, Ok(())),
                Err(error) => (Vec::new(), Err((error, image.topic(SCRATCH).map(|t| t.id)))),
            };
            let created = member.coordinator().controller.change(&member, create).await;
            if matches!(created, Ok(Err((ControllerError::TopicExists { .. }, Some(found)))) if found == id) {
                cluster.violate(format!("the request that created topic {id} is told that it exists"));
            }
        });
    }

    /// Adds a partition to [`SCRATCH`], if it exists.
    pub(crate) fn grow_topic(&self, member: &Member) {
        self.spawn(member, |member| async move {
            let grow = |image: &Image| {
                let count = image
                    .topic(SCRATCH)
                    .map_or(0, |topic| topic.partitions.len() as i32 + 1);
                topics::grow(image, &controller::defaults(&member, image), SCRATCH, count, None).unwrap_or_default()
            };
            change(&member, grow).await;
        });
    }

    /// Commits records that fit any image. As in the controller, a lower `min.insync.replicas` ends the
    /// eligibility of replicas in the same change.
    pub(crate) fn apply(&self, member: &Member, records: Vec<MetadataRecord>) {
        let decide = move |image: &Image| {
            let after = image.apply(&records);
            let led = after.partitions().filter(|(_, _, p)| p.leader.is_some());
            [records.clone(), brokers::review_open_partitions(&after, led)].concat()
        };
        self.spawn(member, |member| async move { change(&member, decide).await });
    }

    /// Removes the followers of a partition whose bit is set, if the others are enough, and takes them
    /// on again at once.
    pub(crate) fn replace_followers(&self, member: &Member, key: PartitionKey, bits: u64) {
        let all = self.cluster.plan.replicas(key.partition);
        self.spawn(member, |member| async move {
            let fewer = |image: &Image| {
                let leader = image.partition(&key.topic, key.partition).and_then(|p| p.leader);
                let stays = |node: &NodeId| leader == Some(*node) || bits & (1 << node.0) == 0;
                assign(image, key, all.iter().copied().filter(stays).collect())
            };
            change(&member, fewer).await;
            change(&member, |image| assign(image, key, all.clone())).await;
        });
    }

    /// Removes any replica of a partition, even its leader, and adds it again after a while.
    pub(crate) fn remove_replica(&self, member: &Member, key: PartitionKey, node: usize, time: Duration) {
        let all = self.cluster.plan.replicas(key.partition);
        self.spawn(member, |member| async move {
            let fewer: Vec<_> = all.iter().copied().filter(|other| other.0 as usize != node).collect();
            change(&member, |image| assign(image, key, fewer.clone())).await;
            member.context.sleep(time).await;
            change(&member, |image| assign(image, key, all.clone())).await;
        });
    }

    pub(crate) fn reassign(&self, member: &Member, key: PartitionKey, nodes: &[i32]) {
        let replicas = Vec::from_iter(nodes.iter().copied().map(NodeId));
        self.spawn(member, |member| async move {
            change(&member, |image| assign(image, key, replicas.clone())).await;
        });
    }

    /// Gives a partition all its replicas back, in case [`replace_followers`](Self::replace_followers)
    /// was interrupted.
    pub(crate) fn restore_followers(&self, member: &Member, key: PartitionKey) {
        let all = self.cluster.plan.replicas(key.partition);
        self.spawn(member, |member| async move {
            change(&member, |image| assign(image, key, all.clone())).await;
        });
    }

    pub(crate) fn elect_preferred(&self, member: &Member) {
        self.spawn(member, |member| async move {
            change(&member, |image| brokers::elect_preferred(image, image.partitions())).await;
        });
    }

    /// Makes a node the preferred leader of a partition, and elects it.
    pub(crate) fn prefer_leader(&self, member: &Member, key: PartitionKey, node: usize) {
        self.spawn(member, |member| async move {
            change(&member, |image| assign(image, key, all_replicas(node as u32))).await;
            change(&member, |image| brokers::elect_preferred(image, image.partitions())).await;
        });
    }

    /// Lets this replica lead a partition that has no leader, whatever it lacks.
    pub(crate) fn elect_replica(&self, member: &Member, key: PartitionKey, node: usize) {
        let prefer = move |image: &Image| {
            // Only a plan's founding records can make a broker lead before it has registered, and nobody fences
            // such a broker.
            let leader = image.partition(&key.topic, key.partition).and_then(|p| p.leader);
            if let Some(leader) = leader.filter(|leader| image.broker(*leader).is_none()) {
                return failed_replicas::emptied(image, leader);
            }
            let mut replicas = image
                .partition(&key.topic, key.partition)
                .map_or_else(Vec::new, reassign::target);
            replicas.sort_by_key(|replica| replica.0 as usize != node);
            assign(image, key, replicas)
        };
        let elect = move |image: &Image| {
            brokers::elect_unclean(
                image,
                image.partitions().filter(|(topic, index, _)| topic.key(*index) == key),
            )
        };
        self.spawn(member, |member| async move {
            change(&member, prefer).await;
            change(&member, elect).await;
        });
    }

    /// Reserves so many cores for a topic if they are free, or with 0 frees them.
    pub(crate) fn pin(&self, member: &Member, topic: Uuid, cores: usize) {
        let shards = self.cluster.plan.shards;
        let decide = move |image: &Image| match image.topic_by_id(&topic).filter(|_| cores > 0) {
            Some(topic) => pins::pin(image, topic, cores, |_| shards).unwrap_or_default(),
            None => pins::unpin(image, topic),
        };
        self.spawn(member, |member| async move { change(&member, decide).await });
    }

    /// Raises the feature level by one.
    pub(crate) fn raise_level(&self, member: &Member) {
        let raise = |image: &Image| members::raise_level(image, FEATURE_LEVELS.1.min(image.feature_level + 1));
        self.spawn(member, |member| async move {
            change(&member, |image| raise(image).unwrap_or_default()).await
        });
    }

    /// Lets any replica lead, whatever it lacks: in all topics, or only in this one.
    pub(crate) fn elect_unclean(&self, member: &Member, only: Option<Uuid>) {
        let elect = move |image: &Image| {
            let chosen = image
                .partitions()
                .filter(|(topic, ..)| only.is_none_or(|id| topic.id == id));
            brokers::elect_unclean(image, chosen)
        };
        self.spawn(member, |member| async move {
            change(&member, elect).await;
        });
    }

    /// A planted mistake: replicas that are neither in sync nor eligible are elected, although others could lead.
    pub(crate) fn elect_outsiders(&self, member: &Member) {
        let elect = |image: &Image| {
            let mut leaderless = image.clone();
            for (topic, partition, state) in image.partitions() {
                let is_outside = |n: &NodeId| image.is_active(*n) && !state.isr.contains(n) && !state.elr.contains(n);
                if let Some(outsider) = state.replicas.iter().position(is_outside) {
                    let (topic, mut state) = (topic.id.into_bytes(), state.clone());
                    state.replicas.swap(0, outsider);
                    (state.leader, state.isr, state.elr) = (None, Vec::new(), Vec::new());
                    leaderless.extend(&[MetadataRecord::Partition {
                        topic,
                        partition,
                        state,
                    }]);
                }
            }
            brokers::elect_unclean(&leaderless, leaderless.partitions())
        };
        self.spawn(member, |member| async move {
            change(&member, elect).await;
        });
    }
}

/// Asks a node to move its replica to another core. Returns the request's result.
pub(crate) async fn move_to_core(
    wire: &Wire,
    node: usize,
    key: PartitionKey,
    core: usize,
) -> Option<Result<(), ResponseError>> {
    let topics = vec![AlterReplicaLogDirTopic {
        name: wire.cluster.image().topic_by_id(&key.topic)?.name.as_str().into(),
        partitions: vec![key.partition as i32],
    }];
    let path = core_dir(Path::new(DATA), core, wire.cluster.plan.shards).into();
    let request = AlterReplicaLogDirsRequest {
        dirs: vec![AlterReplicaLogDir { path, topics }],
    };
    let response = wire.exchange(node, 2, &request).await?;
    Some(requests::result(response.results[0].partitions[0].error_code))
}

/// The replicas of the partition with this index; each index prefers another leader.
pub(crate) fn all_replicas(partition: u32) -> Vec<NodeId> {
    (0..NODES)
        .map(|n| NodeId(((n + partition as usize) % NODES) as i32))
        .collect()
}

/// Nothing, if a node has yet to register for the first time.
fn assign(image: &Image, key: PartitionKey, replicas: Vec<NodeId>) -> Vec<MetadataRecord> {
    let wish = Reassignment {
        topic: key.topic,
        partition: key.partition,
        replicas: Some(replicas),
    };
    let record = reassign::alter(image, &wish).ok().flatten();
    record
        .filter(|_| image.brokers().count() == image.members().count())
        .into_iter()
        .collect()
}
