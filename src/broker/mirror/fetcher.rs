//! Fills the copies that a shard leads. One task follows the metadata of both clusters, and starts a
//! [`Lane`] for each broker of the source.
//!
//! A lane has one fetch in flight while the previous response is being committed. It appends to a
//! partition only once all before is committed, so followers stay in sync however fast the source is.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use futures_lite::future;
use millrace_client::ResponseError;
use millrace_cluster::{controller::leadership, metadata::rows};
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey, host::Host, pacer::Pacer, shard::FetchedBatch, sync::concurrently,
};
use millrace_net::kafka::messages::{
    fetch::{FetchPartition, PartitionData},
    metadata::MetadataResponseTopic,
};
use uuid::Uuid;

use super::{
    aborts,
    error::MirrorError,
    missing::{self, Finding},
    position::{Fault, Fingerprint, Position, Step},
    reports,
    source::{self, Source, Wanted},
    state::{Mirror, Mirrors},
    stored::{Copied, Link, Phase},
    track::Track,
};
use crate::{
    error::BrokerError,
    node::services::NodePlatform,
    replication::{
        partition_operations::append::{AppendRequest, Appended},
        slot::Slot,
    },
    shard::view::View,
    tiering,
};

/// Time between two looks for work.
const TICK: Duration = Duration::from_millis(100);
/// Time between two reads of the source's metadata: always, and while a partition has no leader.
const REFRESH: (Duration, Duration) = (Duration::from_secs(5), Duration::from_millis(500));
/// The source responds after this time if it has no records.
const FETCH_WAIT: Duration = Duration::from_millis(500);
/// Longest wait of a lane for a commit. A partition that takes longer is left out.
const COMMIT_PATIENCE: Duration = Duration::from_secs(1);
/// The fetches of a node have this fraction of `memory`.
const MEMORY_SHARE: u64 = 16;
/// Bounds of one response. A larger batch comes alone. Appends to other topics wait for its write.
const RESPONSE_BYTES: (u64, u64) = (64 << 10, 1 << 20);

/// Runs until the mirror is deleted.
pub(super) async fn run<P: NodePlatform>(mirrors: &Rc<Mirrors<P>>, mirror: &Rc<Mirror>) {
    let context = &mirrors.context;
    let (mut followed, mut refreshed) = (Arc::<View>::default(), None);
    while let Some(link) = mirrors.link_of(mirror) {
        if !Arc::ptr_eq(&followed, &context.view()) {
            followed = context.view();
            follow_view(mirrors, mirror, &followed, link.phase);
        }
        let lacks_leader = (mirror.tracks.borrow().values()).any(|track| track.leader.is_none() && !track.is_failed);
        let pause = if lacks_leader { REFRESH.1 } else { REFRESH.0 };
        let is_copying = link.phase == Phase::Copying && !mirror.tracks.borrow().is_empty();
        if is_copying && refreshed.is_none_or(|at| context.now() >= at + pause) {
            find_leaders(mirrors, mirror, &link).await;
            refreshed = Some(context.now());
        }
        let leaders: BTreeSet<i32> = mirror
            .tracks
            .borrow()
            .values()
            .filter_map(|track| track.leader)
            .collect();
        for broker in leaders {
            if is_copying && mirror.lanes.borrow_mut().insert(broker) {
                let (mirrors, mirror) = (Rc::clone(mirrors), Rc::clone(mirror));
                (context.host).spawn_background(
                    Lane {
                        mirrors,
                        mirror,
                        broker,
                    }
                    .run(),
                );
            }
        }
        if !is_copying {
            (mirrors
                .views
                .wait(|| (!Arc::ptr_eq(&followed, &context.view())).then_some(())))
            .await;
        }
        context.sleep(TICK).await;
    }
    mirror.tracks.take();
}

/// Keeps a track for each copy that this shard leads. A new leader epoch begins a new one.
fn follow_view<P: NodePlatform>(mirrors: &Mirrors<P>, mirror: &Mirror, view: &View, phase: Phase) {
    let (mut before, mut tracks) = (mirror.tracks.take(), mirror.tracks.borrow_mut());
    let now_ms = mirrors.context.monotonic_ms();
    for copied in Copied::all(&view.image, &mirror.name)
        .iter()
        .filter(|_| phase.has_copies())
    {
        let name: Arc<str> = copied.name().into();
        for index in 0..copied.image.partitions.len() as i32 {
            let led = view.resolve_leader(&copied.image, index).ok();
            let Some(led) = led.filter(|led| led.shard == mirrors.context.shard) else {
                continue;
            };
            let known = before
                .remove(&led.key)
                .filter(|track| track.source_id == copied.source_id)
                .filter(|track| !track.is_failed || copied.failed.contains_key(&led.key.partition));
            let current_ms = known.as_ref().map_or(0, |track| track.current_ms);
            let mut track = (known.filter(|track| track.epoch == led.leader_epoch))
                .unwrap_or_else(|| Track::new(Arc::clone(&name), copied.source_id, led.leader_epoch));
            track.current_ms = current_ms.max(copied.current_ms);
            if let Some(reason) = copied.failed.get(&led.key.partition) {
                track.is_failed = true;
                track.note_error(MirrorError::failed(&mirror.name, &name, reason), now_ms);
            }
            tracks.insert(led.key, track);
        }
    }
}

/// Reads from the source's metadata which broker leads each partition.
async fn find_leaders<P: NodePlatform>(mirrors: &Rc<Mirrors<P>>, mirror: &Mirror, link: &Link) {
    let names: BTreeSet<Arc<str>> = (mirror.tracks.borrow().values().map(|track| Arc::clone(&track.topic))).collect();
    let ask = async {
        let (source, names) = (mirrors.source(&mirror.name).await?, names.iter().map(|name| &**name));
        source.metadata(Some(&link.cluster_id), Some(names.collect())).await
    };
    let (metadata, now_ms) = (ask.await, mirrors.context.monotonic_ms());
    let topics = metadata.as_ref().map(|metadata| source::by_name(&metadata.topics));
    for (key, track) in mirror
        .tracks
        .borrow_mut()
        .iter_mut()
        .filter(|(_, track)| !track.is_failed)
    {
        let found = topics.as_ref().map_err(|error| (*error).clone()).and_then(|topics| {
            let topic: Option<&MetadataResponseTopic> = topics.get(&*track.topic).copied();
            let topic = source::check_same(&mirror.name, &track.topic, track.source_id, topic)?;
            source::leader_of(topic, key.partition)
        });
        match found {
            Ok((leader, epoch)) if epoch >= track.source_epoch => {
                (track.leader, track.source_epoch) = (Some(leader), epoch);
            }
            // That broker's metadata is older than what is known.
            Ok(_) if track.leader.is_some() => {}
            Ok(_) => track.note_error(MirrorError::not_yet("the source tells an earlier leader epoch"), now_ms),
            Err(error) => {
                track.lose_leader();
                track.note_error(error, now_ms);
            }
        }
    }
}

/// A partition in one fetch.
struct Asked {
    key: PartitionKey,
    epoch: LeaderEpoch,
    topic: Arc<str>,
    source_id: Uuid,
    source_epoch: i32,
    position: Position,
    /// The position has just been moved up to the source's log start.
    is_placed: bool,
}

/// Fetches from one broker of the source.
struct Lane<P: NodePlatform> {
    mirrors: Rc<Mirrors<P>>,
    mirror: Rc<Mirror>,
    broker: i32,
}

impl<P: NodePlatform> Lane<P> {
    /// Runs while the mirror copies, and the broker leads any of its partitions.
    async fn run(self) {
        let (context, name) = (&self.mirrors.context, &self.mirror.name);
        let has_tracks = || (self.mirror.tracks.borrow().values()).any(|track| track.leader == Some(self.broker));
        if let Ok(source) = self.mirrors.source(name).await {
            for track in self.mirror.tracks.borrow_mut().values_mut() {
                track.is_doubted |= track.leader == Some(self.broker);
            }
            let (pacer, mut uncommitted) = (Pacer::new(&source.rate, &context.host, TICK), Vec::new());
            while let Some(link) = self.mirrors.link_of(&self.mirror)
                && link.phase == Phase::Copying
                && source.serves(&link.spec)
                && !source.is_rejected()
                && has_tracks()
                && !context.is_stop_wanted()
            {
                let rate = link.spec.bytes_per_second;
                if let Some(wait) = rate.and_then(|rate| pacer.wait(context.host.uptime(), rate)) {
                    context.sleep(wait.min(FETCH_WAIT)).await;
                    continue;
                }
                let bytes = self.round(&link, &source, &mut uncommitted).await;
                self.mirror.fetched_bytes.set(self.mirror.fetched_bytes.get() + bytes);
                if let Some(rate) = rate {
                    pacer.charge(context.host.uptime(), bytes, rate);
                }
            }
        }
        self.mirror.lanes.borrow_mut().remove(&self.broker);
    }

    fn is_copying(&self, key: &PartitionKey) -> bool {
        self.mirrors.phase(&self.mirror.name) == Some(Phase::Copying) && self.mirrors.is_copy(key)
    }

    fn now_ms(&self) -> i64 {
        self.mirrors.context.monotonic_ms()
    }

    /// Changes a partition's track, unless another leader epoch has begun.
    fn update<T>(&self, asked: &Asked, change: impl FnOnce(&mut Track) -> T) -> Option<T> {
        let mut tracks = self.mirror.tracks.borrow_mut();
        (tracks.get_mut(&asked.key).filter(|track| track.epoch == asked.epoch)).map(change)
    }

    /// Ends a partition's part in a round.
    fn finish(&self, asked: &Asked, outcome: Result<(), MirrorError>) {
        self.update(asked, |track| {
            track.is_busy = false;
            let Some(error) = outcome.err().filter(|_| !track.is_failed) else {
                return;
            };
            if matches!(error, MirrorError::Source(_)) {
                track.lose_leader();
            }
            track.note_error(error, self.now_ms());
            if let Some(problem) = track.problem()
                && let Some(before) = self.mirrors.warnings.note()
            {
                let (mirror, topic, partition) = (&self.mirror.name, &*asked.topic, asked.key.partition);
                tracing::warn!(mirror, topic, partition, before, %problem, "a partition is not being copied");
            }
        });
    }

    /// The most that a response may have: an equal part of the node's share, for two responses.
    fn response_bytes(&self, link: &Link) -> i32 {
        let (context, running) = (&self.mirrors.context, self.mirrors.running.borrow());
        let lanes: usize = running.values().map(|mirror| mirror.lanes.borrow().len()).sum();
        let share = context.settings().memory.0 / MEMORY_SHARE / (2 * context.shared.shards * lanes.max(1)) as u64;
        let paced = link.spec.bytes_per_second.map_or(share, |rate| share.min(rate / 4));
        paced.clamp(RESPONSE_BYTES.0, RESPONSE_BYTES.1) as i32
    }

    /// Fetches once and appends. Returns the bytes of the response's records.
    async fn round(&self, link: &Link, source: &Source, uncommitted: &mut Vec<Appended>) -> u64 {
        let (context, asked) = (&self.mirrors.context, self.prepare(link, source).await);
        if asked.is_empty() {
            context.sleep(TICK).await;
            return 0;
        }
        let (asked_ms, max_bytes) = (self.now_ms(), self.response_bytes(link));
        let partitions = asked.iter().map(|asked| {
            let partition = FetchPartition {
                partition: asked.key.partition as i32,
                current_leader_epoch: asked.source_epoch,
                fetch_offset: asked.position.fetch_offset().0,
                last_fetched_epoch: asked.position.last_epoch,
                partition_max_bytes: max_bytes,
                ..Default::default()
            };
            (&*asked.topic, asked.source_id, partition)
        });
        let fetch = source.fetch(
            (self.broker, Some(context.shard)),
            partitions.collect(),
            max_bytes,
            FETCH_WAIT,
        );
        let earlier = std::mem::take(uncommitted);
        let commit = concurrently(earlier.len().max(1), earlier.iter().map(Appended::committed));
        let commit = future::or(async { drop(commit.await) }, context.sleep(COMMIT_PATIENCE));
        let (responses, ()) = future::zip(fetch, commit).await;
        let mut bytes = 0;
        for (asked, response) in asked.iter().zip(responses) {
            let records = response.as_ref().ok().and_then(|data| data.records.as_ref());
            let len = records.map_or(0, |records| records.len() as u64);
            let taken = async { self.take(link, asked, &response?, asked_ms).await };
            self.finish(asked, taken.await.map(|appended| uncommitted.extend(appended)));
            if len > 0 {
                bytes += len;
                self.update(asked, |track| track.served_ms = asked_ms);
                context.host.yield_now().await;
            }
        }
        bytes
    }

    /// The partitions of the next fetch, with their positions.
    async fn prepare(&self, link: &Link, source: &Source) -> Vec<Asked> {
        let (now_ms, mut due) = (self.now_ms(), Vec::new());
        for (key, track) in self.mirror.tracks.borrow_mut().iter_mut() {
            if track.is_due(self.broker, now_ms) {
                track.is_busy = true;
                let asked = Asked {
                    key: *key,
                    epoch: track.epoch,
                    topic: Arc::clone(&track.topic),
                    source_id: track.source_id,
                    source_epoch: track.source_epoch,
                    position: track.position.unwrap_or(Position::new(Offset(0), None)),
                    is_placed: false,
                };
                let is_out_of_range = std::mem::take(&mut track.is_out_of_range);
                due.push((
                    track.served_ms,
                    track.position.is_some() && !track.is_doubted,
                    is_out_of_range,
                    asked,
                ));
            }
        }
        due.sort_by_key(|(served_ms, ..)| *served_ms);
        let (mut ready, mut unplaced) = (Vec::new(), Vec::new());
        for (_, is_loaded, is_out_of_range, mut asked) in due {
            if !is_loaded {
                match self.load(&asked).await {
                    Ok(position) => {
                        asked.position = position.with_epoch_of(&asked.position);
                        let loaded = Some(asked.position).filter(|position| position.end > Offset(0));
                        self.update(&asked, |track| (track.position, track.is_doubted) = (loaded, false));
                    }
                    Err(error) => {
                        self.finish(&asked, Err(error));
                        continue;
                    }
                }
            }
            let is_new = !is_loaded && asked.position.end == Offset(0);
            match is_new || is_out_of_range {
                true => unplaced.push(asked),
                false => ready.push(asked),
            }
        }
        match self.place(link, source, &mut unplaced).await {
            Ok(()) => ready.extend(unplaced),
            Err(error) => unplaced.iter().for_each(|asked| self.finish(asked, Err(error.clone()))),
        }
        ready
    }

    /// A partition's replica, if this shard leads it and all of its log is committed.
    fn committed_slot(&self, asked: &Asked) -> Result<Rc<Slot>, MirrorError> {
        let slot = (self.mirrors.node.replication.slot(&asked.key)).ok_or(BrokerError::NotLeader)?;
        slot.check_leads(asked.epoch).map_err(BrokerError::from)?;
        let status = slot.partition.status();
        match status.high_watermark == status.log_end {
            true => Ok(slot),
            false => Err(MirrorError::not_yet(
                "the copy's replicas have not committed its last records",
            )),
        }
    }

    /// Reads the position from the end of the log.
    async fn load(&self, asked: &Asked) -> Result<Position, MirrorError> {
        let slot = self.committed_slot(asked)?;
        let end = slot.partition.status().log_end;
        if slot.log_start() == end {
            return Ok(Position::new(end, None));
        }
        // The lane's other partitions do not wait for a download. The next attempt finds it done.
        let mut bytes = reports::read(&self.mirrors, (&slot, asked.epoch), (end - 1, 1), Duration::ZERO).await?;
        let last = FetchedBatch::take(&mut bytes).map_err(BrokerError::from)?;
        let last = last.and_then(|last| Fingerprint::of(last.base_offset(), last.payload()));
        let own_aborts = aborts::ranges(&self.mirrors.context.view().image, asked.key);
        Ok(Position::new(end, last.map(|last| last.among(&own_aborts))))
    }

    /// Moves positions up to the source's log start, and those of new copies to `since_ms`. Records what that skips.
    async fn place(&self, link: &Link, source: &Source, unplaced: &mut [Asked]) -> Result<(), MirrorError> {
        let named = |asked: &Asked| (asked.topic.to_string(), asked.key.partition as i32);
        let led = || (unplaced.iter()).map(|asked| (named(asked), (self.broker, asked.source_epoch)));
        let (starts, mut recent) = (source.offsets(led(), Wanted::LogStart).await?, BTreeMap::new());
        let ends = source.offsets(led(), Wanted::HighWatermark).await?;
        if let Some(ms) = link.spec.since_ms {
            // The search comes last, so that no record of that time lies below the end.
            recent.clone_from(&ends);
            let found = source.offsets(led(), Wanted::Time(ms)).await?;
            recent.extend(found.into_iter().filter(|(_, offset)| *offset >= 0));
        }
        let (view, mut findings, mut topics) = (self.mirrors.context.view(), Vec::new(), BTreeMap::new());
        for asked in unplaced {
            let (key, named) = (asked.key, named(asked));
            let (found_empty, reversed, is_compact) = topics.entry(key.topic).or_insert_with(|| {
                let (image, topic) = (&view.image, view.image.topic_by_id(&key.topic));
                (
                    missing::of(image, key.topic).found_empty,
                    image
                        .row(&rows::SWITCH_OFFSETS.of(key.topic))
                        .map_or(0, |ends| ends.len()),
                    topic.is_some_and(|topic| self.mirrors.context.is_compact(topic)),
                )
            });
            let is_due_all = found_empty.contains(&key.partition) || (key.partition as usize) < *reversed;
            // An old record of a compacted topic may be the current value of its key.
            let since = recent.get(&named).copied().filter(|_| !*is_compact);
            let (from, finding) = missing::place(asked.position.end.0, is_due_all, starts[&named]..ends[&named], since);
            if let Some(Finding::Deleted(offsets)) = &finding {
                tracing::warn!(
                    mirror = self.mirror.name,
                    topic = &*asked.topic,
                    partition = key.partition,
                    from = offsets.start,
                    to = offsets.end,
                    "the source has deleted records before they were copied: raise its retention"
                );
            }
            findings.extend(finding.map(|finding| (key, finding)));
            asked.is_placed = true;
            asked.position = asked.position.starting_at(Offset(from), Offset(ends[&named]));
        }
        missing::record(&self.mirrors, (&self.mirror.name, link), findings).await
    }

    /// Appends what a response has for one partition.
    async fn take(
        &self,
        link: &Link,
        asked: &Asked,
        data: &PartitionData,
        asked_ms: i64,
    ) -> Result<Option<Appended>, MirrorError> {
        let shorter = || {
            self.update(asked, |track| track.is_doubted = true);
            let (end, mirror, topic) = (asked.position.end, &self.mirror.name, &asked.topic);
            MirrorError::not_yet(format!(
                "the source's log does not reach offset {end}, where the copy ends. If it has lost records for good, \
                 run `millrace mirror failover {mirror}` or `millrace mirror resync {mirror} --topic {topic}`"
            ))
        };
        if data.error_code == ResponseError::OffsetOutOfRange.code() {
            self.update(asked, |track| (track.is_out_of_range, track.is_doubted) = (true, true));
            // The source may only have deleted old records, which is no reason to give the copy up.
            return Err(match asked.is_placed {
                true => shorter(),
                false => {
                    MirrorError::not_yet("the source lacks the copy's next offset, and is asked for its log start")
                }
            });
        }
        MirrorError::check(data.error_code, || asked.topic.to_string())?;
        if data.high_watermark > i64::MAX / 2 {
            return Err(MirrorError::refused("the source tells an impossible high watermark"));
        }
        let step = match asked.position.take(data) {
            Ok(Some(step)) => step,
            Ok(None) => {
                self.update(asked, |track| track.position = None);
                return Err(MirrorError::not_yet("the source does not know the last leader epoch"));
            }
            Err(fault @ Fault::Diverged { .. }) => return Err(self.fail(link, asked, fault.to_string()).await),
            Err(fault) => return Err(MirrorError::refused(fault)),
        };
        if data.high_watermark < asked.position.end.0 {
            return Err(shorter());
        }
        self.update(asked, |track| {
            track.saw(Offset(data.high_watermark), asked_ms, self.now_ms())
        });
        let (slot, next) = (self.committed_slot(asked)?, step.next);
        if slot.log_start() == slot.partition.status().log_end {
            self.update(asked, |track| track.current_ms = asked_ms);
        } else if step.is_compacted && self.may_miss_tombstones(asked) {
            let reason = "the copy was behind for longer than delete.retention.ms, and the source has compacted \
                          offsets that it lacks, so tombstones may be missing. If a new copy takes that long, raise the \
                          setting at the source";
            return Err(self.fail(link, asked, reason.into()).await);
        }
        if asked.position.skips() && slot.partition.with_state(|log| log.transactions.open().len() > 0) {
            let reason =
                "the source has deleted offsets that the copy lacks, which may have ended its open transactions";
            return Err(self.fail(link, asked, reason.into()).await);
        }
        let appended = self.append(asked, step).await;
        let appended = appended.inspect_err(|_| _ = self.update(asked, |track| track.position = None))?;
        self.update(asked, |track| track.reached(next, asked_ms));
        if next.is_checked() {
            self.follow_start(link, (&slot, asked.epoch), Offset(data.log_start_offset))
                .await?;
        }
        Ok(appended)
    }

    fn may_miss_tombstones(&self, asked: &Asked) -> bool {
        let (context, view) = (&self.mirrors.context, self.mirrors.context.view());
        let behind_ms = self
            .update(asked, |track| self.now_ms() - track.current_ms)
            .unwrap_or(0);
        view.image.topic_by_id(&asked.key.topic).is_some_and(|topic| {
            let kept = context.topic_settings(topic).delete_retention;
            context.is_compact(topic) && Duration::from_millis(behind_ms.max(0).unsigned_abs()) > kept
        })
    }

    async fn append(&self, asked: &Asked, step: Step) -> Result<Option<Appended>, MirrorError> {
        if step.offsets.is_empty() {
            return Ok(None);
        }
        let (key, view) = (asked.key, self.mirrors.context.view());
        let (topic, partition) = (view.image.find(&key.topic, key.partition)).ok_or(BrokerError::UnknownPartition)?;
        let min_insync = leadership::min_insync(&view.image, topic, partition);
        let request = AppendRequest::mirrored(key, asked.epoch, step.offsets, step.batches, min_insync)
            .only_if(|| self.is_copying(&key).then_some(()).ok_or(BrokerError::NotLeader));
        Ok(Some(request.submit(&self.mirrors.node.replication).await?))
    }

    /// Deletes the committed records below the source's log start, except those that the mirror keeps.
    async fn follow_start(
        &self,
        link: &Link,
        (slot, epoch): (&Slot, LeaderEpoch),
        source_start: Offset,
    ) -> Result<(), MirrorError> {
        let mut start = source_start.min(slot.partition.status().high_watermark);
        if let Some(keep_ms) = link.spec.keep_ms.filter(|_| start > slot.log_start()) {
            let oldest_ms = self.mirrors.context.wall_ms().saturating_sub(keep_ms);
            // A page counts as one part, so that copying never waits for the store.
            let uploaded = slot.catalog().and_then(|catalog| {
                let kept = catalog.parts.iter().find(|part| part.max_timestamp >= oldest_ms);
                kept.map(|part| part.base)
            });
            let local = slot.partition.with_state(|log| {
                let kept = log.segments().iter().find(|segment| segment.max_timestamp >= oldest_ms);
                kept.map(|segment| segment.base)
            });
            start = uploaded.into_iter().chain(local).fold(start, Offset::min);
        }
        if start > slot.log_start() && self.is_copying(&slot.key) {
            tiering::delete_records(&self.mirrors.node, slot, epoch, start).await?;
        }
        Ok(())
    }

    /// Stops a partition until a resync, also under its next leaders.
    async fn fail(&self, link: &Link, asked: &Asked, reason: String) -> MirrorError {
        let (key, name) = (asked.key, &self.mirror.name);
        let error = MirrorError::failed(name, &asked.topic, &reason);
        let noted = self
            .mirrors
            .change_each(name, link, vec![reason], move |_, image, reason| {
                let topic = image.topic_by_id(&key.topic);
                Ok(Vec::from_iter(
                    topic.map(|topic| rows::FAILED.of(topic.id).at(key.partition).set(reason)),
                ))
            });
        // Otherwise the next fetch finds the same fault.
        if noted.await.is_empty() {
            tracing::error!(mirror = name, topic = &*asked.topic, partition = key.partition, %error, "a copy has failed");
        }
        error
    }
}
