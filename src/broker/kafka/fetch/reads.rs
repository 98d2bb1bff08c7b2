//! The reads of one fetch: they run on all shards concerned at the same time, and wait there for
//! more data.

use std::{future::poll_fn, pin::Pin, rc::Rc, sync::Arc, task::Poll, time::Duration};

use millrace_engine::{shard::Served, sync::concurrently, watch::Mark};
use millrace_settings::ReplicaSelector;

use crate::{
    error::BrokerError,
    hangups::Hangup,
    kafka::service::{Service, sessions::Partitions},
    node::services::NodePlatform,
    partitions::{self, FetchWait, Given, Isolation, More, Read, Sharing, Together},
    replication::services::LinuxQuic,
    router::{Stopping, by_shard},
    shard::view::{View, check_epoch},
    tiering::reads::reader::StoreReader,
};

/// Pause before a partition that this node leads, but that its shard did not have, is read again.
pub(crate) const MOVING_PAUSE: Duration = Duration::from_millis(3);
/// Number of such attempts.
pub(crate) const MOVING_LOOKS: usize = 10;

/// Properties of a fetch that concern all its partitions.
#[derive(Clone, PartialEq, Eq)]
pub struct Asked {
    /// Topics are named by id.
    pub by_id: bool,
    /// The client may read from followers.
    pub followers: bool,
    /// Rack of the client, if replicas are selected by rack.
    pub rack: Option<Arc<str>>,
}

impl Asked {
    /// The client's rack, if it has named one and the replica selector uses racks.
    pub(crate) fn rack(service: &Service<impl NodePlatform>, rack_id: &str) -> Option<Arc<str>> {
        let by_rack = service.context.settings().replica_selector_class == ReplicaSelector::Rack;
        (by_rack && !rack_id.is_empty()).then(|| Arc::from(rack_id))
    }
}

/// Results in the order of the request.
pub type Outcomes = Vec<Result<Given, BrokerError>>;

/// The same, with batches in pieces.
pub(super) type Results = Vec<Result<Given<Served>, BrokerError>>;

/// Reads on one shard, with the positions of their partitions in the request.
struct ShardReads {
    shard: usize,
    places: Arc<[usize]>,
    reads: Arc<[Read]>,
}

/// The reads of a fetch under one version of the metadata.
pub struct Reads<'a, P: NodePlatform = LinuxQuic> {
    service: &'a Rc<Service<P>>,
    partitions: Partitions,
    asked: Asked,
    isolation: Isolation,
    reader: StoreReader,
    sharing: Sharing,
    view: Arc<View>,
    /// The first one is chosen at random, so that each has its turn.
    parts: Vec<ShardReads>,
    /// One for each of `partitions`, or none.
    marks: Arc<[Mark]>,
    /// The response has no records yet, so the first batch may exceed all limits (KIP-74).
    is_first: bool,
}

/// Ends the waits on all shards when it is dropped.
struct Cancelling(Vec<Arc<FetchWait>>);

impl Drop for Cancelling {
    fn drop(&mut self) {
        self.0.iter().for_each(|part| part.cancel());
    }
}

impl<'a, P: NodePlatform> Reads<'a, P> {
    /// Prepares the reads of `partitions`.
    #[must_use]
    pub fn new(service: &'a Rc<Service<P>>, partitions: Partitions, asked: Asked) -> Self {
        let mut reads = Self {
            service,
            partitions,
            asked,
            isolation: Isolation::Uncommitted,
            reader: StoreReader::Broker,
            sharing: Sharing::InOrder,
            view: service.context.view(),
            parts: Vec::new(),
            marks: Arc::default(),
            is_first: true,
        };
        reads.plan();
        reads
    }

    /// Reads and waits at this isolation level.
    #[must_use]
    pub fn at(self, isolation: Isolation) -> Self {
        Self { isolation, ..self }
    }

    /// Reads with this reader's share of the object store.
    pub(super) fn of(self, reader: StoreReader) -> Self {
        Self { reader, ..self }
    }

    pub(super) fn shared(self, sharing: Sharing) -> Self {
        Self { sharing, ..self }
    }

    /// Reads at most `room` bytes, and leaves a mark at each partition that the metadata has here.
    /// `is_first` if the response has no records yet.
    pub(super) async fn read_and_mark(self, marks: Arc<[Mark]>, room: usize, is_first: bool) -> Results {
        Self {
            marks,
            is_first,
            ..self
        }
        .read(room)
        .await
    }

    /// Whether the metadata lets all partitions be read here.
    pub(super) fn are_all_here(&self) -> bool {
        self.parts.iter().map(|part| part.places.len()).sum::<usize>() == self.partitions.len()
    }

    fn plan(&mut self) {
        let reads = (0..self.partitions.len()).filter_map(|place| {
            let (shard, read) = self.resolve(place).ok()?;
            Some((place, shard, read))
        });
        let parts = by_shard(reads).into_iter().map(|part| ShardReads {
            shard: part.shard,
            places: part.places.into(),
            reads: part.items.into(),
        });
        self.parts = parts.collect();
        if self.parts.len() > 1 {
            // The first shard may exceed its share, and is the first to get what others leave. A
            // partition without news stays in front in its session, and so would its shard.
            let first = fastrand::usize(..self.parts.len());
            self.parts.rotate_left(first);
        }
    }

    /// The shard of a partition, and its read.
    fn resolve(&self, place: usize) -> Result<(usize, Read), BrokerError> {
        let (partition, wanted) = &self.partitions[place];
        let (view, asked) = (&self.view, &self.asked);
        let topic = view.find(&partition.topic, partition.topic_id, asked.by_id)?;
        let resolved = if asked.followers {
            view.resolve_replica(topic, partition.partition)?
        } else {
            view.resolve_leader(topic, partition.partition)?
        };
        check_epoch(wanted.current_leader_epoch, resolved.leader_epoch)?;
        Ok((
            resolved.shard,
            Read {
                key: resolved.key,
                epoch: resolved.leader_epoch,
                followers: asked.followers,
                rack: asked.rack.clone(),
                offset: wanted.offset,
                max_bytes: usize::try_from(wanted.max_bytes).unwrap_or(0),
                last_fetched_epoch: wanted.last_fetched_epoch,
            },
        ))
    }

    /// Prepares the reads again if the metadata has changed.
    fn renew(&mut self) {
        let view = self.service.context.view();
        if !Arc::ptr_eq(&view, &self.view) {
            self.view = view;
            self.plan();
        }
    }

    /// Reads all partitions. Repeats that if this node leads a partition that its shard did not
    /// have: it is being transferred, or its leadership begins. Both take less time than a client's
    /// retry.
    async fn read(&mut self, max_bytes: usize) -> Results {
        self.renew();
        let mut outcomes = self.pass(max_bytes).await;
        for _ in 0..MOVING_LOOKS {
            self.renew();
            let not_there = |place: &usize| outcomes[*place].as_ref().is_err_and(BrokerError::is_elsewhere);
            if !self.parts.iter().any(|part| part.places.iter().any(not_there)) {
                break;
            }
            self.service.context.sleep(MOVING_PAUSE).await;
            self.renew();
            outcomes = self.pass(max_bytes).await;
        }
        outcomes
    }

    /// Reads all partitions once. The shards read at the same time, each an equal share of the
    /// bytes. What some leave goes to others that have more, one after the other.
    async fn pass(&self, max_bytes: usize) -> Results {
        let given = match &*self.parts {
            [part] => vec![self.ask(part, max_bytes, self.is_first).await],
            parts => self.ask_all(parts, max_bytes).await,
        };
        let mut outcomes: Vec<Option<Result<Given<Served>, BrokerError>>> = Vec::new();
        outcomes.resize_with(self.partitions.len(), || None);
        for (part, given) in self.parts.iter().zip(given) {
            for (place, given) in part.places.iter().zip(given) {
                outcomes[*place] = Some(given);
            }
        }
        outcomes
            .into_iter()
            .enumerate()
            .map(|(place, outcome)| outcome.unwrap_or_else(|| Err(self.refusal(place))))
            .collect()
    }

    /// Why a partition was not read.
    fn refusal(&self, place: usize) -> BrokerError {
        // If it can be resolved, its shard has left it out.
        self.resolve(place).err().unwrap_or(BrokerError::UnknownPartition)
    }

    async fn ask_all(&self, parts: &[ShardReads], max_bytes: usize) -> Vec<Results> {
        let share = max_bytes / parts.len().max(1);
        let asked = parts
            .iter()
            .enumerate()
            .map(|(n, part)| self.ask(part, share, self.is_first && n == 0));
        let mut given = concurrently(parts.len(), asked).await;
        let mut left = max_bytes.saturating_sub(given.iter().map(bytes_of).sum());
        for (n, part) in parts.iter().enumerate() {
            let has = |more| given[n].iter().flatten().any(|g| g.more == more);
            // The first batch is returned even if it exceeds all limits (KIP-74).
            let nothing_yet = self.is_first && given.iter().all(|g| bytes_of(g) == 0);
            let is_first = nothing_yet && (has(More::BesideOthers) || has(More::BeyondItsOwn));
            // For less than a share another read is not worthwhile.
            if is_first || left >= share && has(More::BesideOthers) {
                let room = bytes_of(&given[n]) + left;
                given[n] = self.ask(part, room, is_first).await;
                left = room.saturating_sub(bytes_of(&given[n]));
            }
        }
        keep_within(&mut given, max_bytes);
        given
    }

    /// Reads at most `room` bytes on one shard.
    async fn ask(&self, part: &ShardReads, room: usize, at_least_one: bool) -> Results {
        let (reads, isolation, reader) = (Arc::clone(&part.reads), self.isolation, self.reader.clone());
        let (places, marks) = (Arc::clone(&part.places), Arc::clone(&self.marks));
        let sharing = self.sharing;
        let read_there = move |service: Rc<Service<P>>| async move {
            for (read, mark) in reads.iter().zip(places.iter().filter_map(|place| marks.get(*place))) {
                partitions::leave_mark(&service.replication, &read.key, mark.clone());
            }
            partitions::read(
                &service.replication,
                &reader,
                &reads,
                isolation,
                sharing,
                room,
                at_least_one,
            )
            .await
        };
        match self.service.router.call(self.service, part.shard, read_there).await {
            Ok(given) => given,
            Err(Stopping) => part.places.iter().map(|_| Err(BrokerError::Stopping)).collect(),
        }
    }

    /// Waits until the partitions together have `min_bytes`, until `time` is over, or until the
    /// client hangs up. Dropping the future ends the wait on the other shards too.
    pub(crate) async fn wait_for_more(&mut self, min_bytes: u64, time: Duration, hangup: &Hangup) {
        self.renew();
        if self.parts.is_empty() {
            // None of them can be read here any more.
            return;
        }
        let together = Together::new(min_bytes, self.parts.len()).at(self.isolation);
        let together = Arc::new(together.of(self.reader.clone()));
        let (waiting, mut waits): (Vec<_>, Vec<_>) = self
            .parts
            .iter()
            .map(|part| {
                let waiting = Arc::new(FetchWait::new(Arc::clone(&together)));
                let (reads, there) = (Arc::clone(&part.reads), Arc::clone(&waiting));
                let wait_there = move |service: Rc<Service<P>>| async move {
                    partitions::wait_for_bytes(&service.replication, &reads, time, there).await
                };
                (
                    waiting,
                    Box::pin(self.service.router.call(self.service, part.shard, wait_there)),
                )
            })
            .unzip();
        let _cancelling = Cancelling(waiting);
        poll_fn(|cx| {
            let over = waits.iter_mut().any(|wait| Pin::new(wait).poll(cx).is_ready());
            if over || hangup.poll(cx).is_ready() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }
}

/// Removes batches until the response is within `max_bytes`, or has only those of one partition.
/// The first batch may be larger than its shard's share, and then there may be no room for what
/// other shards have read meanwhile: only the first batch may exceed the limit (KIP-74).
fn keep_within(given: &mut [Results], max_bytes: usize) {
    let mut total: usize = given.iter().map(bytes_of).sum();
    let with_batches = given.iter_mut().flatten().flatten().filter(|g| !g.bytes.is_empty());
    for removed in with_batches.skip(1) {
        if total <= max_bytes {
            return;
        }
        total -= std::mem::take(&mut removed.bytes).len();
        removed.aborted = Vec::new();
        removed.more = More::BesideOthers;
    }
}

fn bytes_of(outcomes: &Results) -> usize {
    outcomes.iter().flatten().map(|g| g.bytes.len()).sum()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use millrace_engine::Offset;

    use super::*;

    #[test]
    fn only_the_first_batch_exceeds_the_limit_of_a_response() {
        let read = |len| {
            Ok(Given {
                bytes: Bytes::from(vec![0; len]).into(),
                more: More::None,
                high_watermark: Offset(1),
                last_stable: Offset(1),
                aborted: Vec::new(),
                log_start: Offset(0),
                preferred: None,
                diverging: None,
            })
        };
        let kept = |lens: [usize; 4], max_bytes| {
            let mut given = [vec![read(lens[0]), read(lens[1])], vec![read(lens[2]), read(lens[3])]];
            keep_within(&mut given, max_bytes);
            given.map(|outcomes| bytes_of(&outcomes))
        };
        assert_eq!(kept([0, 50, 20, 30], 100), [50, 50]);
        assert_eq!(kept([0, 90, 20, 30], 120), [90, 30]);
        assert_eq!(kept([0, 200, 20, 30], 100), [200, 0]);
    }
}
