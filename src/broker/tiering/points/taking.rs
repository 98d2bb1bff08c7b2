//! How the steward takes restore points: it makes a cut, waits for the uploads, and writes the point.

use std::{rc::Rc, time::Duration};

use futures_lite::future;
use millrace_cluster::metadata::{
    ConfigResource, Image, NodeId, TopicImage,
    points::{PointId, StoredPoint},
    record::decode,
    rows,
    tier::Role,
};
use millrace_engine::{host::Host, sync::concurrently};
use millrace_net::backoff::Backoff;
use millrace_settings::BACKUP_RETENTION;

use super::{
    cut::{self, Cut},
    deletion, expiry, format,
};
use crate::{
    node::{controller::CaughtUp, services::NodePlatform},
    shard::topics::is_internal,
    tiering::{
        Tiering, backup,
        error::{CutError, PointRefusal, TierError},
        garbage::Holder,
        survey::{self, Call, Survey},
    },
};

/// Intervals between two looks at partitions, after which a failed cut is repeated. The time doubles with each
/// failure, because each cut pauses commits and causes uploads.
const RETRY_INTERVALS: u32 = 5;

/// Time after which a cut is given up for a new one, because it keeps the sweep from deleting replaced objects.
const PENDING_MAX: Duration = Duration::from_hours(1);
/// Least time after which a cut that waits is reported. Otherwise it is two upload intervals.
const LATE_MIN: Duration = Duration::from_mins(1);

/// A cut that waits for uploads.
struct Pending {
    cut: Cut,
    retention_ms: u64,
    /// The uptime at which it began.
    began: Duration,
}

/// What the steward of one term of the quorum knows of restore points.
pub(in crate::tiering) struct Taker {
    term: u64,
    pending: Option<Pending>,
    /// The uptime from which the next cut causes uploads. Earlier ones are made only if all is uploaded.
    upload_due: Duration,
    retry_at: Duration,
    failures: u32,
}

fn role_of<P: NodePlatform>(tiering: &Tiering<P>, topic: &TopicImage) -> Role {
    let role = tiering.context.tiering_role(topic);
    match !is_internal(&topic.name) && survey::is_covered(&tiering.context, topic, role) {
        true => role,
        false => Role::Off,
    }
}

impl Taker {
    pub(in crate::tiering) fn new(term: u64) -> Self {
        Self {
            term,
            pending: None,
            upload_due: Duration::ZERO,
            retry_at: Duration::ZERO,
            failures: 0,
        }
    }

    /// The cut that waits for uploads, and what it holds.
    pub(in crate::tiering) fn pending(&self) -> Option<(PointId, Holder)> {
        let Pending { cut, retention_ms, .. } = self.pending.as_ref()?;
        let holder = Holder {
            image: cut.before.clone(),
            marks: cut.marks(),
            is_kept: *retention_ms > 0,
            is_complete: false,
        };
        Some((cut.id, holder))
    }

    /// Does what is due. Returns whether an operator waits for the next backup.
    pub(in crate::tiering) async fn step<P: NodePlatform>(&mut self, tiering: &Rc<Tiering<P>>, is_due: bool) -> bool {
        let (settings, now) = (&tiering.settings, tiering.context.host.uptime());
        let image = &tiering.context.view().image;
        let was_wanted = image.has_row(&rows::POINT_WANTED) || !image.closed_topics().is_empty();
        let longest = settings.upload_interval.max(settings.backup_interval);
        let error = match self.advance(tiering, is_due, was_wanted).await {
            Ok(None) => return false,
            Ok(Some(began)) => {
                // The backups that cuts are made with are up to one look late.
                self.upload_due = (began + settings.upload_interval).saturating_sub(settings.tiering_task_interval);
                self.failures = 0;
                tiering.note_point(None, false);
                return was_wanted;
            }
            Err(error) => error,
        };
        match &error {
            TierError::Cut(CutError::Refused {
                refusal: PointRefusal::NotUploaded,
                ..
            }) => {}
            TierError::Cut(CutError::Pending { .. }) => {
                let waited = now.saturating_sub(self.pending.as_ref().map_or(now, |pending| pending.began));
                self.pending.take_if(|_| waited > PENDING_MAX.max(longest));
                tiering.note_point(Some(error), waited > (2 * longest).max(LATE_MIN));
            }
            // These are reported for the store as a whole, and have paused nothing.
            TierError::Starting | TierError::Unclaimed => tiering.note_point(Some(error), false),
            _ => {
                let pauses = Backoff::new(settings.tiering_task_interval * RETRY_INTERVALS, longest);
                self.pending = None;
                self.retry_at = tiering.context.host.uptime() + pauses.pause(self.failures);
                self.failures = self.failures.saturating_add(1);
                // A single failure is normal during an election.
                tiering.note_point(Some(error), self.failures > 2);
            }
        }
        false
    }

    /// Returns the uptime of its cut if a point is complete.
    async fn advance<P: NodePlatform>(
        &mut self,
        tiering: &Rc<Tiering<P>>,
        is_due: bool,
        is_wanted: bool,
    ) -> Result<Option<Duration>, TierError> {
        let (context, began) = (&tiering.context, tiering.context.host.uptime());
        let may_begin = |image: &Image| !image.has_row(&rows::RESTORING);
        if self.pending.is_none() && (is_due || is_wanted) && began >= self.retry_at && may_begin(&context.view().image)
        {
            tiering.check_store().await?;
            let retention_ms = context.settings().backup_retention.as_millis() as u64;
            let cut = make_cut(tiering, is_wanted || began >= self.upload_due).await?;
            self.pending = Some(Pending {
                cut,
                retention_ms,
                began,
            });
        }
        let Some(pending) = &mut self.pending else {
            return Ok(None);
        };
        (pending.cut).observe(&context.view().image, &|topic| role_of(tiering, topic))?;
        let pending = self.pending.take().expect("it is covered");
        commit(tiering, pending.cut, pending.retention_ms, self.term).await?;
        Ok(Some(pending.began))
    }
}

async fn make_cut<P: NodePlatform>(tiering: &Rc<Tiering<P>>, may_upload: bool) -> Result<Cut, TierError> {
    let (node, context, role_of) = (&tiering.node, &tiering.context, |topic: &_| role_of(tiering, topic));
    let (before, time_ms) = (context.view().image.clone(), context.wall_ms().max(0));
    let may_upload = may_upload || !before.closed_topics().is_empty();
    if let Some((topic, key, _)) = cut::required(&before, &role_of).find(|(.., epoch)| epoch.is_none()) {
        let partition = format!("{}-{}", topic.name, key.partition);
        return Err(CutError::NoLeader { partition }.into());
    }
    let brokers = before.brokers().map(|broker| broker.registration.node);
    let nodes = Vec::from_iter(brokers.filter(|node| before.is_active(*node)));
    let id = context.host.random_id().as_u64_pair().0 | 1;
    let mut paused = Ok(());
    for call in [Call::Pause { may_upload }, Call::Offsets, Call::Ends] {
        if paused.is_ok() {
            paused = call_all(tiering, (&nodes, id), call).await;
        }
    }
    // Every node gets this call, also after another has failed.
    let resume = |node: &NodeId| survey::call(tiering, (*node, id), Call::Resume);
    let resumed = concurrently(nodes.len(), nodes.iter().map(resume)).await;
    paused.and(resumed.into_iter().try_for_each(|result| result.map(drop)))?;
    let mut surveys = Vec::new();
    for node in nodes {
        surveys.push(read_survey(tiering, (node, id)).await?);
    }
    // A leader that was deposed before its survey shows in the latest metadata.
    if node.coordinator().controller.catch_up(node).await != CaughtUp::Yes {
        return Err(TierError::Superseded);
    }
    let after = backup::with_static_rows(tiering, &context.view().image);
    Ok(Cut::new(time_ms, (before, after), surveys, &role_of)?)
}

/// Ends at the first failure, so that the other nodes' commits do not wait for a node that is silent.
async fn call_all<P: NodePlatform>(
    tiering: &Tiering<P>,
    (nodes, id): (&[NodeId], u64),
    call: Call,
) -> Result<(), CutError> {
    let (fail, failure) = flume::bounded(1);
    let one = async |node: &NodeId| {
        if let Err(error) = survey::call(tiering, (*node, id), call).await {
            _ = fail.try_send(error);
        }
    };
    let all = async {
        concurrently(nodes.len(), nodes.iter().map(one)).await;
        failure.try_recv().ok()
    };
    let first = future::or(async { failure.recv_async().await.ok() }, all).await;
    first.map_or(Ok(()), Err)
}

async fn read_survey<P: NodePlatform>(tiering: &Tiering<P>, (node, id): (NodeId, u64)) -> Result<Survey, TierError> {
    let mut bytes = Vec::new();
    loop {
        let from = bytes.len() as u64;
        backup::check_size(&format!("of node {node}'s offsets"), from)?;
        match survey::call(tiering, (node, id), Call::Read { from }).await? {
            piece if piece.is_empty() => break,
            piece => bytes.extend(piece),
        }
    }
    let decoded = tiering.context.host.spawn_blocking(move || decode(&bytes)).await;
    decoded.map_err(|error| {
        let reason = error.to_string();
        CutError::Unreachable { node, reason }.into()
    })
}

/// Writes the point, and commits its row with the removal of those that have expired.
async fn commit<P: NodePlatform>(
    tiering: &Tiering<P>,
    cut: Cut,
    retention_ms: u64,
    term: u64,
) -> Result<(), TierError> {
    let (node, context, id) = (&tiering.node, &tiering.context, cut.id);
    tiering.check_store().await?;
    // A move to another store and a restore change what the names of objects mean.
    let store_of = |image: &Image| (image.row(&rows::CLAIM), image.row(&rows::ANCESTORS));
    let (cluster, store) = (cut.before.cluster_id.clone(), store_of(&cut.before));
    let before = cut.before.clone();
    let point = context.host.spawn_blocking(move || cut.into_point()).await;
    let deleted = deletion::completed(&before, id, &point);
    let bytes = format::write(tiering, &format::folder(&cluster), id, point).await?;
    // Older points may go now, so this one is read back first.
    format::read(tiering, &cluster, id, bytes).await?;
    let (controller, stored) = (&node.coordinator().controller, StoredPoint { bytes, retention_ms });
    let decide = |image: &Image| {
        // Another steward does not know this cut, and may have deleted its objects.
        if controller.quorum.with(|quorum| quorum.term()) != term || store_of(image) != store {
            return (Vec::new(), Err(TierError::Superseded));
        }
        // Settings files may differ, so only the cluster's own value shortens the retention of a point.
        let set = (image.config(&ConfigResource::Broker(None), BACKUP_RETENTION)).and_then(|ms| ms.parse().ok());
        let now_ms = context.engine.expiry_time_ms(expiry::DAY_MS);
        let retention_of = |point: &StoredPoint| {
            let ms: u64 = set.unwrap_or(point.retention_ms.max(retention_ms));
            // Points are thinned out by the stops of a single broker's last day, but expire by all within their retention.
            let stopped_ms = now_ms - context.engine.expiry_time_ms(ms.cast_signed());
            ms + stopped_ms.max(0).cast_unsigned()
        };
        let added = rows::POINT.at(id).set(stored);
        let all = expiry::points(&image.apply(std::slice::from_ref(&added)));
        let expired = expiry::expired(&all, &deletion::spared(image), now_ms, retention_of);
        let mut records = vec![added];
        records.extend(deletion::finish(image, &deleted, stored.is_kept(), &expired));
        records.extend(expired.into_iter().map(|id| rows::POINT.at(id).remove()));
        let is_met = image.row(&rows::POINT_WANTED).is_some_and(|wanted| wanted < id.version);
        records.extend(is_met.then(|| rows::POINT_WANTED.remove()));
        (records, Ok(()))
    };
    (controller.change(node, decide).await).map_err(|_| TierError::Superseded)?
}
