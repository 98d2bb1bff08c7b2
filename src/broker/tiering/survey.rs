//! A node's part in a cut. The steward sends each [`Call`] to all nodes before it sends the next.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_cluster::{
    metadata::{
        NodeId, TopicImage,
        record::{decode, encode},
        tier::Role,
    },
    replica::message::Key,
};
use millrace_engine::{LeaderEpoch, Offset, host::Host};
use rkyv::{Archive, Deserialize, Serialize};

use crate::{
    node::{Node, controller::CaughtUp, services::NodePlatform},
    replication::{
        calls::{Channel, PAYLOAD_MAX},
        node_calls,
        slot::Slot,
    },
    shard::{context::Context, topics::is_internal},
    tiering::{
        Tiering,
        error::{CutError, PointRefusal},
        offsets::{self, CoordinatorKind, Groups},
    },
};

/// Longest pause of commits. It is that long only if a node or the steward fails meanwhile.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Time after a survey for which DeleteRecords waits for the upload. Clients give that request 30 s.
const OWED_MAX: Duration = Duration::from_secs(25);
/// Bytes of a survey that one response has.
const PIECE_BYTES: usize = PAYLOAD_MAX / 2;

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub(super) enum Call {
    /// Pauses commits. A cut that is to cause no upload is refused if a log has records that are not uploaded.
    Pause { may_upload: bool },
    /// Copies the offsets of groups.
    Offsets,
    /// Notes the ends of logs, and has their records uploaded.
    Ends,
    /// Ends the pause, and fails unless it has held.
    Resume,
    /// The bytes of the [`Survey`] from this one on. An empty response ends them.
    Read { from: u64 },
}

#[derive(Archive, Serialize, Deserialize, Debug)]
struct SurveyRequest {
    /// Tells the cuts of two stewards apart.
    cut: u64,
    call: Call,
}

/// Where a leader's log ends.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub(super) struct End {
    pub key: Key,
    pub epoch: i32,
    /// The last stable offset.
    pub stable: Offset,
    /// The log end offset. A new leader's high watermark may still lag behind committed markers.
    pub end: Offset,
}

#[derive(Archive, Serialize, Deserialize, Default, Debug)]
pub(super) struct Survey {
    /// The partitions of internal topics that this node has served during the pause, with their leader epochs.
    pub coordinated: Vec<(Key, i32)>,
    pub groups: Groups,
    pub shares: Groups,
    pub ends: Vec<End>,
}

/// What a node's first shard remembers between the calls of a cut.
#[derive(Default)]
pub(super) struct CutSurvey {
    cut: u64,
    /// For each shard, the number of commits that had begun at the pause.
    begun: Vec<u64>,
    survey: Survey,
    encoded: Bytes,
}

/// Whether restore points wait for a topic that has this role. They do not if its settings hold uploads back.
pub(super) fn is_covered(context: &Context<impl Host>, topic: &TopicImage, role: Role) -> bool {
    let settings = context.topic_tiering(topic);
    let is_prompt = settings.copy_lag == Some(Duration::ZERO) || settings.copy_lag_bytes == Some(0);
    role == Role::Backup || role == Role::Tier && is_prompt && !settings.is_copy_disabled
}

/// Sends a call to a node.
pub(super) async fn call<P: NodePlatform>(
    tiering: &Tiering<P>,
    (node, cut): (NodeId, u64),
    call: Call,
) -> Result<Vec<u8>, CutError> {
    let unreachable = |reason: String| CutError::Unreachable { node, reason };
    let request = encode(&SurveyRequest { cut, call }).into();
    let response = node_calls::call_node(&tiering.node.replication, Channel::Points, node, request).await;
    let response = response.map_err(|error| unreachable(error.to_string()))?;
    let outcome: Result<Vec<u8>, PointRefusal> = decode(&response).map_err(|error| unreachable(error.to_string()))?;
    outcome.map_err(|refusal| CutError::Refused { node, refusal })
}

/// Serves the calls. Call it once, on the first shard.
pub(super) fn serve<P: NodePlatform>(tiering: &Rc<Tiering<P>>) {
    let weak = Rc::downgrade(tiering);
    (tiering.node.replication.calls).serve_node(Channel::Points, move |request: Bytes| {
        let tiering = weak.upgrade();
        async move {
            let outcome = match (tiering, decode::<SurveyRequest>(&request)) {
                (Some(tiering), Ok(request)) => respond(&tiering, request).await,
                _ => Err(PointRefusal::Interrupted),
            };
            encode(&outcome).into()
        }
    });
}

async fn respond<P: NodePlatform>(
    tiering: &Tiering<P>,
    SurveyRequest { cut, call }: SurveyRequest,
) -> Result<Vec<u8>, PointRefusal> {
    let node = &tiering.node;
    // Another steward may begin a cut during any wait.
    let session = || {
        let session = tiering.session.borrow_mut();
        (session.cut == cut).then_some(session).ok_or(PointRefusal::Interrupted)
    };
    match call {
        Call::Pause { may_upload } => {
            tiering.session.replace(CutSurvey {
                cut,
                ..CutSurvey::default()
            });
            if !may_upload
                && on_all_shards(node, async |node| has_pending(&node))
                    .await?
                    .contains(&true)
            {
                return Err(PointRefusal::NotUploaded);
            }
            // No leader may take records for a topic that the steward has seen closed.
            if may_upload && node.coordinator().controller.catch_up(node).await != CaughtUp::Yes {
                return Err(PointRefusal::Interrupted);
            }
            // The steward's `Resume` may have overtaken this call.
            drop(session()?);
            for paused in on_all_shards(node, pause).await? {
                let (begun, coordinated) = paused.ok_or(PointRefusal::MarkersMissing)?;
                let mut session = session()?;
                session.begun.push(begun);
                session.survey.coordinated.extend(coordinated);
            }
        }
        Call::Offsets => {
            for found in on_all_shards(node, copy_offsets).await? {
                let survey = &mut session()?.survey;
                survey.coordinated.extend(found.coordinated);
                survey.groups.extend(found.groups);
                survey.shares.extend(found.shares);
            }
        }
        Call::Ends => {
            let ends = on_all_shards(node, async |node| note_ends(&node)).await?;
            session()?.survey.ends = ends.concat();
        }
        Call::Resume => {
            let CutSurvey { begun, survey, .. } = std::mem::take(&mut *session()?);
            let resume = async |node: Rc<Node<P>>| node.transactions.pause.resume();
            if on_all_shards(node, resume).await? != begun {
                return Err(PointRefusal::PauseEnded);
            }
            let encoded = tiering.context.host.spawn_blocking(move || encode(&survey).into());
            let encoded = encoded.await;
            let mut session = tiering.session.borrow_mut();
            if session.cut == 0 {
                (session.cut, session.encoded) = (cut, encoded);
            }
        }
        Call::Read { from } => {
            let mut session = session()?;
            let rest = session.encoded.get(from as usize..).unwrap_or_default();
            let piece = rest[..rest.len().min(PIECE_BYTES)].to_vec();
            if piece.is_empty() {
                session.encoded = Bytes::new();
            }
            return Ok(piece);
        }
    }
    Ok(Vec::new())
}

async fn on_all_shards<P: NodePlatform, T: Send + 'static, F: Future<Output = T> + 'static>(
    node: &Rc<Node<P>>,
    work: impl Fn(Rc<Node<P>>) -> F + Clone + Send + 'static,
) -> Result<Vec<T>, PointRefusal> {
    let shards = (0..node.router.shards()).map(|shard| (shard, ())).collect();
    let each = move |node, _| {
        let done = work(node);
        async { vec![done.await] }
    };
    let results = node.router.scatter(node, shards, each).await.into_iter();
    results.collect::<Result<_, _>>().map_err(|_| PointRefusal::Interrupted)
}

/// The replicas that a shard leads and that a restore point may wait for, with their leader epochs.
fn led<P: NodePlatform>(node: &Node<P>) -> Vec<(Rc<Slot>, LeaderEpoch)> {
    let view = node.context.view();
    let with_epoch = |slot: Rc<Slot>| {
        let (topic, partition) = view.image.find(&slot.key.topic, slot.key.partition)?;
        let role = view.image.catalogs().get(&slot.key).map(|catalog| catalog.role);
        // A new partition has no role yet.
        let may_wait = role.is_none_or(|role| role == Role::Off || is_covered(&node.context, topic, role));
        let leads = slot.check_leads(partition.leader_epoch).is_ok();
        (leads && may_wait && !is_internal(&topic.name)).then_some((slot, partition.leader_epoch))
    };
    node.replication.all().into_iter().filter_map(with_epoch).collect()
}

fn has_pending<P: NodePlatform>(node: &Node<P>) -> bool {
    let view = node.context.view();
    led(node).iter().any(|(slot, _)| {
        let catalog = view.image.catalogs().get(&slot.key).filter(|c| c.role != Role::Off);
        catalog.is_some_and(|catalog| catalog.next_offset() < slot.partition.status().log_end)
    })
}

async fn pause<P: NodePlatform>(node: Rc<Node<P>>) -> Option<(u64, Vec<(Key, i32)>)> {
    let begun = node.transactions.pause.begin(&node.context, PAUSE_MAX).await?;
    // From here on DeleteRecords waits: Kafka Streams deletes records right after it has committed their offsets.
    note_ends(&node);
    let serving = node.transactions.serving().into_iter();
    Some((begun, serving.map(|(key, epoch)| (key.into(), epoch.0)).collect()))
}

async fn copy_offsets<P: NodePlatform>(node: Rc<Node<P>>) -> Survey {
    let mut survey = Survey::default();
    for term @ (kind, index, epoch) in offsets::terms(&node) {
        let key = (node.context.view().image.topic(kind.topic())).map(|topic| topic.key(index));
        if let (Some(key), Some(groups)) = (key, offsets::gather(&node, term).await) {
            survey.coordinated.push((key.into(), epoch.0));
            match kind {
                CoordinatorKind::Groups => survey.groups.extend(groups),
                CoordinatorKind::Shares => survey.shares.extend(groups),
            }
        }
    }
    survey
}

fn note_ends<P: NodePlatform>(node: &Node<P>) -> Vec<End> {
    let (now, view) = (node.context.host.uptime(), node.context.view());
    let note = |(slot, epoch): (Rc<Slot>, LeaderEpoch)| {
        let (stable, end) = slot
            .partition
            .with_state(|log| (log.last_stable_offset(), log.log_end()));
        let is_uploaded = (view.image.catalogs().get(&slot.key)).is_some_and(|catalog| catalog.next_offset() >= end);
        slot.owed
            .set(Some((end, if is_uploaded { now } else { now + OWED_MAX })));
        End {
            key: slot.key.into(),
            epoch: epoch.0,
            stable,
            end,
        }
    };
    led(node).into_iter().map(note).collect()
}
