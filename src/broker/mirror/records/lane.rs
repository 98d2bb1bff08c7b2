//! Fetches a shard's copies from one broker of the source.
//!
//! A lane writes one response while the next fetch is in flight. That fetch begins where the response's headers say
//! that the copy will end, and its records count only if the copy has got there. A lane appends to a partition only
//! once all before is committed, so followers stay in sync however fast the source is.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_lite::future;
use millrace_client::{ResponseError, Route};
use millrace_cluster::{controller::leadership, metadata::rows};
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey, host::Host, log::retention, pacer::Pacer, sync::concurrently,
};
use millrace_net::kafka::messages::{
    FetchRequest, FetchResponse,
    fetch::{FetchPartition, PartitionData},
};
use uuid::Uuid;

use super::{
    pieces::{self, Piece},
    quiet::QuietPartitions,
    window::{self, Window},
};
use crate::{
    error::BrokerError,
    mirror::{
        client::{
            session::{self, FetchedPartition, SourceSession},
            source::{self, Source, Wanted},
        },
        history::{
            continuity::LastBatch,
            position::{Fault, NextAppend, Position},
            track::Track,
        },
        model::{
            error::MirrorError,
            stored::{Link, Phase},
        },
        shared::{
            missing::{self, Finding},
            state::{Mirror, Mirrors},
        },
    },
    node::services::NodePlatform,
    partitions::append::{AppendRequest, Appended},
    replication::slot::Slot,
    tiering,
};

/// Time between two looks for work.
pub(super) const TICK: Duration = Duration::from_millis(100);
/// The source responds after this time if it has no records.
const FETCH_WAIT: Duration = Duration::from_millis(500);
/// Longest wait of a lane for a commit. A partition that takes longer is left out.
const COMMIT_PATIENCE: Duration = Duration::from_secs(1);
/// The fetches of a node have this fraction of `memory`.
const MEMORY_SHARE: u64 = 16;
/// Bytes that a lane appends before it waits for their commit: beside producers on its shard, whose appends wait for
/// that write, and without any. A larger batch is written alone.
const PIECE_BYTES: (usize, usize) = (256 << 10, 8 << 20);
/// Most bytes of a partition whose last records could not be written. Each retry fetches them again.
const RETRY_BYTES: i32 = 1 << 20;
/// Time for which a shard has producers after an append of one, or of the metadata.
const PRODUCERS_MS: i64 = 1_000;

/// Runs while the mirror copies, and the broker leads any of its partitions.
pub(super) async fn run<P: NodePlatform>(mirrors: Rc<Mirrors<P>>, mirror: Rc<Mirror>, broker: i32) {
    let produced = Cell::new((0, i64::MIN));
    let lane = Lane {
        mirrors,
        mirror,
        broker,
        produced,
    };
    lane.run().await;
}

/// A partition in one fetch.
#[derive(Clone)]
pub(super) struct Asked {
    pub key: PartitionKey,
    pub epoch: LeaderEpoch,
    pub topic: Arc<str>,
    pub source_id: Uuid,
    source_epoch: i32,
    pub position: Position,
    /// The position has just been moved up to the source's log start.
    pub is_placed: bool,
    /// The position is where the copy will be once the previous response is written.
    is_ahead: bool,
    /// Its last fetch or write has failed.
    is_retry: bool,
}

impl Asked {
    pub(super) fn entry(&self, partition_max_bytes: i32) -> FetchedPartition {
        FetchedPartition {
            topic: Arc::clone(&self.topic),
            topic_id: self.source_id,
            partition: FetchPartition {
                partition: self.key.partition as i32,
                current_leader_epoch: self.source_epoch,
                fetch_offset: self.position.fetch_offset().0,
                last_fetched_epoch: self.position.last_epoch,
                partition_max_bytes: partition_max_bytes.min(if self.is_retry { RETRY_BYTES } else { i32::MAX }),
                ..Default::default()
            },
        }
    }
}

/// A partition's part of a response, which waits to be written.
pub(super) struct Fetched {
    pub asked: Asked,
    asked_ms: i64,
    /// Of the request.
    pub version: i16,
    pub data: PartitionData,
    pieces: Vec<Piece>,
    /// The next fetch has the partition too, so it stays busy.
    is_continued: bool,
}

fn record_bytes(response: &FetchResponse) -> u64 {
    let parts = response.responses.iter().flat_map(|topic| &topic.partitions);
    parts
        .flat_map(|data| &data.records)
        .map(|records| records.len() as u64)
        .sum()
}

/// A part without records is not enough: the response may have had no room for them.
fn is_at_end(entry: &FetchedPartition, data: &PartitionData) -> bool {
    data.high_watermark == entry.partition.fetch_offset && data.records.as_ref().is_none_or(Bytes::is_empty)
}

/// What a lane keeps from one round to the next.
#[derive(Default)]
struct Pipeline {
    session: SourceSession,
    quiet: QuietPartitions<Asked>,
    window: Window,
    fetched: Vec<Fetched>,
    /// When the last response came, by the host's uptime, and for how long the source wants no fetch from then on.
    responded: Duration,
    throttle: Duration,
    pacer: Pacer,
}

impl Pipeline {
    /// The time until the source and the mirror's rate allow the next fetch, if they do not now.
    fn pause(&self, link: &Link, now: Duration) -> Option<Duration> {
        let throttle = Some((self.responded + self.throttle).saturating_sub(now)).filter(|time| !time.is_zero());
        throttle.or_else(|| self.pacer.wait(now, link.spec.bytes_per_second?))
    }

    fn wake_all(&mut self) -> Vec<Asked> {
        let woken = self.session.wake_all();
        woken.iter().map(|entry| self.quiet.wake(entry)).collect()
    }
}

/// A lane's appends since it last waited for a commit.
#[derive(Default)]
struct Uncommitted {
    appends: Vec<Appended>,
    bytes: usize,
}

/// Fetches from one broker of the source.
pub(super) struct Lane<P: NodePlatform> {
    pub mirrors: Rc<Mirrors<P>>,
    pub mirror: Rc<Mirror>,
    broker: i32,
    /// The bytes that producers have appended on this shard, and when that number was seen to change.
    produced: Cell<(u64, i64)>,
}

impl<P: NodePlatform> Lane<P> {
    async fn run(self) {
        let (context, name) = (&self.mirrors.context, &self.mirror.name);
        let has_tracks = || (self.mirror.tracks.borrow().values()).any(|track| track.leader == Some(self.broker));
        let (source, mut pipeline) = (self.mirrors.source(name).await, Pipeline::default());
        if let Ok(source) = &source {
            for track in self.mirror.tracks.borrow_mut().values_mut() {
                track.is_doubted |= track.leader == Some(self.broker);
            }
            pipeline.pacer = Pacer::new(&source.rate, &context.host, TICK);
            while let Some(link) = self.mirrors.link_of(&self.mirror)
                && link.phase == Phase::Copying
                && source.serves(&link.spec)
                && !source.is_rejected()
                && has_tracks()
                && !context.is_stop_wanted()
            {
                if let Some(wait) = pipeline.pause(&link, context.host.uptime()) {
                    match std::mem::take(&mut pipeline.fetched) {
                        fetched if fetched.is_empty() => context.sleep(wait.min(FETCH_WAIT)).await,
                        fetched => _ = self.write(&link, source, fetched).await,
                    }
                    continue;
                }
                self.round(&link, source, &mut pipeline).await;
            }
        }
        for unwritten in &pipeline.fetched {
            self.finish(&unwritten.asked, Ok(()));
        }
        for resting in pipeline.wake_all() {
            self.finish(&resting, Ok(()));
        }
        self.mirror.lanes.borrow_mut().remove(&self.broker);
        if let Some((source, request)) = source.ok().zip(pipeline.session.close()) {
            // Otherwise the source evicts the session when it needs the room.
            let route = (self.route(millrace_client::Lane::Fetch), pipeline.throttle);
            _ = source.send_fetch(route, false, request).await;
        }
    }

    /// A connection that no other shard uses.
    pub(super) fn route(&self, lane: millrace_client::Lane) -> Route {
        let (broker, core) = (self.broker, self.mirrors.context.shard as u16);
        Route { broker, core, lane }
    }

    pub(super) fn is_copying(&self, key: &PartitionKey) -> bool {
        self.mirrors.phase(&self.mirror.name) == Some(Phase::Copying) && self.mirrors.is_copy(key)
    }

    pub(super) fn now_ms(&self) -> i64 {
        self.mirrors.context.monotonic_ms()
    }

    /// Changes a partition's track, unless another leader epoch has begun.
    pub(super) fn update<T>(&self, asked: &Asked, change: impl FnOnce(&mut Track) -> T) -> Option<T> {
        let mut tracks = self.mirror.tracks.borrow_mut();
        (tracks.get_mut(&asked.key).filter(|track| track.epoch == asked.epoch)).map(change)
    }

    /// Ends a partition's part in a round.
    fn finish(&self, asked: &Asked, outcome: Result<(), MirrorError>) {
        self.update(asked, |track| track.is_busy = false);
        self.note(asked, outcome);
    }

    fn note(&self, asked: &Asked, outcome: Result<(), MirrorError>) {
        self.update(asked, |track| {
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
                tracing::warn!(
                    mirror,
                    topic,
                    partition,
                    before,
                    %problem,
                    "a partition is not being copied"
                );
            }
        });
    }

    /// The most that a response may have: an equal part of the node's share, for two responses.
    pub(super) fn response_bytes_max(&self, link: &Link) -> u64 {
        let (context, running) = (&self.mirrors.context, self.mirrors.running.borrow());
        let lanes: usize = running.values().map(|mirror| mirror.lanes.borrow().len()).sum();
        let share = context.settings().memory.0 / MEMORY_SHARE / (2 * context.shared.shards * lanes.max(1)) as u64;
        let paced = link.spec.bytes_per_second.map_or(share, |rate| share.min(rate / 4));
        paced.clamp(window::LIMIT_BYTES.0, window::LIMIT_BYTES.1)
    }

    fn piece_bytes(&self) -> usize {
        let led = self.mirrors.context.engine.counters().produced_bytes.get();
        let (bytes, now_ms) = (led + self.mirrors.node.replication.followed_bytes.get(), self.now_ms());
        if self.produced.get().0 != bytes {
            self.produced.set((bytes, now_ms));
        }
        match self.produced.get().1 > now_ms - PRODUCERS_MS {
            true => PIECE_BYTES.0,
            false => PIECE_BYTES.1,
        }
    }

    /// A shard admits an append of any size into its empty queue, so each piece must fit that queue.
    fn cut(&self, records: Bytes) -> Vec<Piece> {
        let [queue, ..] = self.mirrors.context.engine.memory();
        pieces::cut(records, self.piece_bytes(), queue.limit as usize)
    }

    /// Writes the previous response, and fetches meanwhile.
    async fn round(&self, link: &Link, source: &Source, pipeline: &mut Pipeline) {
        let (context, limit) = (&self.mirrors.context, self.response_bytes_max(link));
        let mut earlier = std::mem::take(&mut pipeline.fetched);
        let ahead = Vec::from_iter(earlier.iter_mut().filter_map(|fetched| self.go_ahead(fetched)));
        let fetch = async {
            let all = || self.mirror.tracks.borrow().keys().copied().collect();
            let mut asked = self.prepare(link, source, pipeline.quiet.awake(all)).await;
            asked.extend(ahead);
            if asked.is_empty() && pipeline.quiet.is_empty() {
                context.sleep(TICK).await;
                return None;
            }
            // The limit seldom changes, and so the session's idle partitions do not.
            let entries = Vec::from_iter(asked.iter().map(|asked| asked.entry(limit as i32)));
            let (asked_ms, began) = (self.now_ms(), context.host.uptime());
            let request = FetchRequest {
                max_wait_ms: pipeline.quiet.begin_fetch(began, FETCH_WAIT).as_millis() as i32,
                min_bytes: 1,
                max_bytes: pipeline.window.bytes(limit) as i32,
                ..pipeline.session.request(&entries)
            };
            let route = (self.route(millrace_client::Lane::Fetch), pipeline.throttle);
            let response = source.send_fetch(route, pipeline.session.has_ids(), request).await;
            Some((asked, entries, response, asked_ms, began..context.host.uptime()))
        };
        let (fetch, (proving, writing)) = future::zip(fetch, self.write(link, source, earlier)).await;
        let Some((mut asked, entries, response, asked_ms, wait)) = fetch else {
            return;
        };
        let (version, response) = match response {
            Ok(response) => response,
            Err(error) => {
                pipeline.session.restart();
                pipeline.window = Window::default();
                asked.extend(pipeline.wake_all());
                return asked.iter().for_each(|asked| self.finish(asked, Err(error.clone())));
            }
        };
        (pipeline.responded, pipeline.throttle) = (wait.end, session::throttle_of(&response));
        let bytes = record_bytes(&response);
        self.mirror.fetched_bytes.update(|sum| sum + bytes);
        if let Some(rate) = link.spec.bytes_per_second {
            pipeline.pacer.charge(context.host.uptime(), bytes, rate);
        }
        self.receive_all(link, pipeline, (asked, entries), response, (asked_ms, version))
            .await;
        let waited = wait.end - wait.start + proving;
        (pipeline.window).note(bytes, waited, (writing, self.piece_bytes() as u64));
    }

    /// Takes a response for the partitions of its fetch, and for those that it wakes.
    async fn receive_all(
        &self,
        link: &Link,
        pipeline: &mut Pipeline,
        (mut asked, mut entries): (Vec<Asked>, Vec<FetchedPartition>),
        response: FetchResponse,
        (asked_ms, version): (i64, i16),
    ) {
        let now = self.mirrors.context.host.uptime();
        // During a pause a resting partition would show a lag, and could not move to another lane.
        let may_rest =
            record_bytes(&response) > 0 && pipeline.quiet.may_rest(now) && pipeline.pause(link, now).is_none();
        let woken = match may_rest {
            true => pipeline.session.wake(&response),
            false => pipeline.session.wake_all(),
        };
        asked.extend(woken.iter().map(|entry| pipeline.quiet.wake(entry)));
        entries.extend(woken);
        let parts = pipeline.session.take(&entries, response);
        for ((asked, entry), part) in asked.into_iter().zip(&entries).zip(parts) {
            // The track may have changed during the fetch, or during a rest.
            let goes_on = self.update(&asked, |track| track.goes_on_at(self.broker)) == Some(true);
            match part {
                Some(Ok(data)) if goes_on && may_rest && is_at_end(entry, &data) && pipeline.session.rest(entry) => {
                    pipeline.quiet.rest(entry, asked.key, asked);
                }
                Some(Ok(data)) if goes_on => {
                    let fetched = self.receive(link, asked, data, (asked_ms, version)).await;
                    pipeline.fetched.extend(fetched);
                }
                Some(Err(error)) => self.finish(&asked, Err(error)),
                Some(Ok(_)) | None => self.finish(&asked, Ok(())),
            }
        }
    }

    /// The partition in the fetch that runs while its records are written, unless it needs [`Self::prepare`].
    fn go_ahead(&self, fetched: &mut Fetched) -> Option<Asked> {
        let end = fetched.pieces.last()?.end?;
        let source_epoch = self.update(&fetched.asked, |track| {
            track.goes_on_at(self.broker).then_some(track.source_epoch)
        })??;
        let mut position = Position::new(end.offset, None);
        (position.last_epoch, fetched.is_continued) = (end.epoch, true);
        Some(Asked {
            source_epoch,
            position,
            is_placed: false,
            is_ahead: true,
            is_retry: false,
            ..fetched.asked.clone()
        })
    }

    /// Takes a partition's part of a response at once, or returns it if it must be written or proven.
    async fn receive(
        &self,
        link: &Link,
        mut asked: Asked,
        data: PartitionData,
        (asked_ms, version): (i64, i16),
    ) -> Option<Fetched> {
        if asked.is_ahead {
            let place = |position: &Position| (position.is_checked(), position.fetch_offset(), position.last_epoch);
            let reached = self.update(&asked, |track| track.position).flatten();
            let Some(reached) = reached.filter(|reached| place(reached) == place(&asked.position)) else {
                self.finish(&asked, Ok(()));
                return None;
            };
            asked.position = reached;
        }
        let records = data.records.clone().filter(|records| !records.is_empty());
        let has_moved_up = asked.position.skips() || asked.is_placed && asked.position.end > Offset(0);
        let needs_proof = version < source::FETCH_BY_ID && (records.is_some() || has_moved_up);
        let pieces =
            (data.error_code == 0 && (needs_proof || records.is_some())).then(|| self.cut(records.unwrap_or_default()));
        let Some(pieces) = pieces.filter(|pieces| needs_proof || pieces.iter().any(|piece| piece.end.is_some())) else {
            let taken = self.take(link, &asked, &data, asked_ms).await;
            self.finish(&asked, taken.map(drop));
            return None;
        };
        self.update(&asked, |track| track.served_ms = asked_ms);
        Some(Fetched {
            asked,
            asked_ms,
            version,
            data,
            pieces,
            is_continued: false,
        })
    }

    /// Appends a response's records, and waits for their commit. Returns the times of the proof and of the write.
    async fn write(&self, link: &Link, source: &Source, fetched: Vec<Fetched>) -> (Duration, Duration) {
        let host = &self.mirrors.context.host;
        let began = host.uptime();
        let proofs = self.prove(link, source, &fetched).await;
        let (proven, mut uncommitted) = (host.uptime(), Uncommitted::default());
        for (mut one, proof) in fetched.into_iter().zip(proofs) {
            let outcome = match proof {
                Ok(()) => self.write_pieces(link, &mut one, &mut uncommitted).await,
                Err(error) => Err(error),
            };
            match one.is_continued {
                true => self.note(&one.asked, outcome),
                false => self.finish(&one.asked, outcome),
            }
        }
        self.commit(&mut uncommitted).await;
        (proven - began, host.uptime() - proven)
    }

    async fn write_pieces(
        &self,
        link: &Link,
        Fetched {
            asked,
            asked_ms,
            data,
            pieces,
            ..
        }: &mut Fetched,
        uncommitted: &mut Uncommitted,
    ) -> Result<(), MirrorError> {
        // A producer may have begun since the pieces were cut.
        let recut = (pieces.drain(..)).flat_map(|piece| self.cut(piece.records));
        for (index, Piece { records, end }) in recut.enumerate() {
            if index > 0 || uncommitted.bytes + records.len() > self.piece_bytes() {
                self.commit(uncommitted).await;
            }
            uncommitted.bytes += records.len();
            data.records = Some(records);
            (uncommitted.appends).extend(self.take(link, asked, data, *asked_ms).await?);
            self.mirrors.context.host.yield_now().await;
            let reached = self.update(asked, |track| track.position).flatten();
            match reached.filter(|reached| end.is_some_and(|end| reached.fetch_offset() >= end.offset)) {
                Some(reached) => asked.position = reached,
                None => break,
            }
        }
        Ok(())
    }

    async fn commit(&self, uncommitted: &mut Uncommitted) {
        let appends = std::mem::take(uncommitted).appends;
        let commit = concurrently(appends.len().max(1), appends.iter().map(Appended::committed));
        future::or(
            async { drop(commit.await) },
            self.mirrors.context.sleep(COMMIT_PATIENCE),
        )
        .await;
    }

    /// Those of these partitions that the next fetch lists, with their positions.
    async fn prepare(&self, link: &Link, source: &Source, keys: &BTreeSet<PartitionKey>) -> Vec<Asked> {
        let (now_ms, mut due) = (self.now_ms(), Vec::new());
        for key in keys {
            if let Some(track) = self.mirror.tracks.borrow_mut().get_mut(key)
                && track.is_due(self.broker, now_ms)
            {
                track.is_busy = true;
                let asked = Asked {
                    key: *key,
                    epoch: track.epoch,
                    topic: Arc::clone(&track.topic),
                    source_id: track.source_id,
                    source_epoch: track.source_epoch,
                    position: track.position.unwrap_or(Position::new(Offset(0), None)),
                    is_placed: false,
                    is_ahead: false,
                    is_retry: track.has_failed_last(),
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
                match self.load(link, &asked).await {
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
    pub(super) fn committed_slot(&self, asked: &Asked) -> Result<Rc<Slot>, MirrorError> {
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
            let (known, reversed, is_compact) = topics.entry(key.topic).or_insert_with(|| {
                let (image, topic) = (&view.image, view.image.topic_by_id(&key.topic));
                (
                    missing::of(image, key.topic),
                    image
                        .row(&rows::SWITCH_OFFSETS.of(key.topic))
                        .map_or(0, |ends| ends.len()),
                    topic.is_some_and(|topic| self.mirrors.context.is_compact(topic)),
                )
            });
            let due = match (key.partition as usize) < *reversed {
                true => missing::Due::All,
                false => missing::Due::of(known, key.partition),
            };
            // An old record of a compacted topic may be the current value of its key.
            let since = recent.get(&named).copied().filter(|_| !*is_compact);
            let (from, finding) = missing::place(asked.position.end.0, due, starts[&named]..ends[&named], since);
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
        if step.needs_lookback {
            Box::pin(self.look_back(link, asked, Offset(data.log_start_offset))).await?;
        }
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
        let last_batch = step.batches.iter().rev().find_map(LastBatch::of);
        let appended = self.append(asked, step).await;
        let appended = appended.inspect_err(|_| _ = self.update(asked, |track| track.position = None))?;
        self.update(asked, |track| track.reached(next, asked_ms));
        self.update(asked, |track| track.last_batch = last_batch.or(track.last_batch));
        if next.is_checked() {
            self.follow_start(link, (&slot, asked.epoch), Offset(data.log_start_offset))
                .await?;
        }
        Ok(appended)
    }

    async fn append(&self, asked: &Asked, step: NextAppend) -> Result<Option<Appended>, MirrorError> {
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
            let oldest_ms = self
                .mirrors
                .context
                .engine
                .expiry_time_ms(keep_ms)
                .saturating_sub(keep_ms);
            // A page counts as one part, so that copying never waits for the store.
            let uploaded = slot.catalog().and_then(|catalog| {
                let kept = catalog.parts.iter().find(|part| tiering::newest_ms(part) >= oldest_ms);
                kept.map(|part| part.base)
            });
            let local = slot.partition.with_state(|log| {
                let is_kept = |index: &usize| retention::newest(log, *index).is_none_or(|ms| ms >= oldest_ms);
                (0..log.segments().len())
                    .find(is_kept)
                    .map(|index| log.segments()[index].base)
            });
            start = uploaded.into_iter().chain(local).fold(start, Offset::min);
        }
        if start > slot.log_start() && self.is_copying(&slot.key) {
            tiering::delete_records(&self.mirrors.node, slot, epoch, start).await?;
        }
        Ok(())
    }

    /// Stops a partition until a resync, also under its next leaders.
    pub(super) async fn fail(&self, link: &Link, asked: &Asked, reason: String) -> MirrorError {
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
            tracing::error!(
                mirror = name,
                topic = &*asked.topic,
                partition = key.partition,
                %error,
                "a copy has failed"
            );
        }
        error
    }
}
