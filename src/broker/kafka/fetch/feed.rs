//! The partitions of a subscription that one shard owns, and how far each has been pushed.
//!
//! A partition stays in the leader epoch in which it was subscribed, so the records that were
//! pushed are never truncated under it. It leaves the feed with its first error.
//!
//! Access to a subscription's topics is checked again whenever the metadata changes, before the
//! next read.

use std::{
    rc::Rc,
    sync::{Arc, Mutex, Weak},
};

use futures_lite::future;
use millrace_engine::{LeaderEpoch, Offset, shard::Served};
use millrace_net::kafka::{errors::ResponseError, messages::fetch::FetchableTopicResponse, wire::Continuations};
use uuid::Uuid;

use super::{
    read_order::{Candidate, ReadOrder},
    reads::{MOVING_LOOKS, MOVING_PAUSE, Results},
    response,
};
use crate::{
    error::BrokerError,
    kafka::{
        errors::Failure,
        service::{Service, activity::Direction, meter::Meter},
    },
    node::services::NodePlatform,
    partitions::{self, Given, Isolation, More, NewsMarks, Read, Sharing},
    router::Stopping,
    shard::view::{View, check_epoch},
    tiering::reads::reader::Presence,
};

/// Which partitions of a feed to read.
pub(crate) enum Due {
    /// All of them.
    All,
    /// Those with new records or offsets, by their ascending positions.
    News(Vec<usize>),
}

/// What is sent in one response.
#[derive(Default)]
pub(crate) struct Push {
    /// Partitions with records, other offsets or an error.
    pub topics: Vec<FetchableTopicResponse>,
    pub continuations: Continuations,
    /// Bytes of records, which use up credit.
    pub record_bytes: usize,
    /// Bytes of records and of aborted transactions.
    pub memory_bytes: usize,
    /// The offsets that the records span.
    offsets: u64,
}

impl Push {
    /// Estimates the bytes of another partition's `offsets` from the records of this push.
    fn estimate_bytes(&self, offsets: u64) -> u64 {
        let per_offset = (self.record_bytes as u64).checked_div(self.offsets);
        offsets.saturating_mul(per_offset.unwrap_or(1))
    }
}

/// What a feed knows of a partition besides its next read.
#[derive(Clone, Copy, Default)]
struct PartitionProgress {
    /// High watermark and log start offset in the partition's last push. The last stable offset
    /// moves only with one of them.
    told: Option<(Offset, Offset)>,
    /// The partition has had its last push.
    has_ended: bool,
    /// While pushes leave records of the partition behind: an estimate of its next read, at least 1. Otherwise 0.
    expected_bytes: u64,
}

/// Subscribed partitions of one shard.
pub(crate) struct Feed {
    shard: usize,
    isolation: Isolation,
    /// Shared by the feeds of a subscription.
    presence: Rc<Presence>,
    /// Shared with a wait on another shard.
    reads: Arc<Vec<Read>>,
    marks: Arc<Mutex<NewsMarks>>,
    /// One for each of `reads`.
    progress: Vec<PartitionProgress>,
    order: ReadOrder,
    /// The metadata under which all partitions were last found readable.
    checked: Weak<View>,
    /// Reads in a row in which the shard lacked a partition that the metadata assigns to it.
    misses: usize,
    /// Some partition has had its last push, and is still in `reads`.
    has_ended: bool,
    /// The last read should have returned more, and is repeated after a pause.
    is_stalled: bool,
}

impl Feed {
    pub(crate) fn new(shard: usize, reads: Vec<Read>, isolation: Isolation, presence: Rc<Presence>) -> Self {
        Self {
            shard,
            isolation,
            presence,
            progress: vec![PartitionProgress::default(); reads.len()],
            marks: Arc::new(Mutex::new(NewsMarks::new(reads.len()))),
            reads: Arc::new(reads),
            order: ReadOrder::default(),
            checked: Weak::new(),
            misses: 0,
            has_ended: false,
            is_stalled: false,
        }
    }

    /// Whether all partitions have left.
    pub(crate) fn is_empty(&self) -> bool {
        self.reads.is_empty()
    }

    pub(crate) fn shard(&self) -> usize {
        self.shard
    }

    /// An estimate of the next push's size, if it had no limit. New records count only once they are pushed.
    pub(crate) fn expected_bytes(&self, due: &Due) -> u64 {
        match due {
            Due::All => self.progress.iter().map(|progress| progress.expected_bytes).sum(),
            Due::News(places) => places.iter().map(|place| self.progress[*place].expected_bytes).sum(),
        }
    }

    /// Waits until there is something to read. Dropping the future ends the wait on the other
    /// shard, too.
    pub(crate) async fn wait(&self, service: &Rc<Service<impl NodePlatform>>) -> Due {
        let (isolation, reader) = (self.isolation, self.presence.reader());
        if self.is_stalled {
            service.context.sleep(MOVING_PAUSE).await;
            return Due::All;
        }
        if self.shard == service.context.shard {
            let news = partitions::wait_for_news(&service.replication, &reader, &self.reads, isolation, &self.marks);
            return Due::News(news.await);
        }
        let (_wanted, given_up) = flume::bounded::<()>(0);
        let reads = Arc::clone(&self.reads);
        let marks = Arc::clone(&self.marks);
        let wait_there = move |service: Rc<Service<_>>| async move {
            let news = partitions::wait_for_news(&service.replication, &reader, &reads, isolation, &marks);
            let given_up = async {
                let _disconnected = given_up.recv_async().await;
                Vec::new()
            };
            // In this order, a wait that was given up never takes the wake-up of the next one.
            future::or(given_up, news).await
        };
        let news = service.router.call(service, self.shard, wait_there).await;
        news.map_or(Due::All, Due::News)
    }

    /// Reads at most `room` bytes, but at least one batch, and moves the positions past them.
    /// `may_read` authorizes a topic. It is called again whenever the metadata, which holds the
    /// ACLs, has changed.
    pub(crate) async fn read(
        &mut self,
        service: &Rc<Service<impl NodePlatform>>,
        meter: &Meter,
        due: Due,
        room: usize,
        may_read: impl Fn(Uuid) -> bool,
    ) -> Push {
        let mut push = Push::default();
        self.check(&service.context.view(), may_read, &mut push);
        let expects_news = matches!(due, Due::News(_));
        let mut places = match due {
            Due::All => (0..self.reads.len()).collect(),
            Due::News(places) => places,
        };
        places.retain(|place| !self.progress[*place].has_ended);
        // Most pushes have room for all partitions.
        if places.iter().any(|place| self.progress[*place].expected_bytes > 0) {
            places = self.order.begin(places.iter().map(|place| Candidate {
                key: self.reads[*place].key,
                position: *place,
                expected_bytes: self.progress[*place].expected_bytes,
            }));
        }
        let outcomes = self.ask(service, &places, room).await;

        let mut has_missed = false;
        for (place, outcome) in places.into_iter().zip(outcomes) {
            let error = match outcome {
                Ok(given) => {
                    meter.count_bytes(Direction::Fetched, self.reads[place].key, given.bytes.len());
                    self.note_turn(place, &given, room, &push);
                    self.take(place, given, &mut push);
                    continue;
                }
                Err(error) => error,
            };
            // The metadata names the cause more exactly than a shard that has lost the partition.
            match self.resolve(&service.context.view(), place) {
                Err(cause) => self.end(place, Failure::from(cause).code(), &mut push),
                // As for a Fetch: a transfer or a new leadership takes less time than a client's
                // retry.
                Ok(()) if error.is_elsewhere() && self.misses < MOVING_LOOKS => has_missed = true,
                Ok(()) => self.end(place, Failure::from(error).code(), &mut push),
            }
        }
        self.order.end();
        self.misses = if has_missed { self.misses + 1 } else { 0 };
        self.is_stalled = has_missed || expects_news && push.topics.is_empty();
        self.remove_ended();
        push
    }

    /// Ends the partitions that the client may no longer read, or that have moved, according to new
    /// metadata.
    fn check(&mut self, view: &Arc<View>, may_read: impl Fn(Uuid) -> bool, push: &mut Push) {
        if std::ptr::eq(self.checked.as_ptr(), Arc::as_ptr(view)) {
            return;
        }
        self.checked = Arc::downgrade(view);
        for place in 0..self.reads.len() {
            if !may_read(self.reads[place].key.topic) {
                self.end(place, ResponseError::TopicAuthorizationFailed.code(), push);
            } else if let Err(cause) = self.resolve(view, place) {
                self.end(place, Failure::from(cause).code(), push);
            }
        }
    }

    /// Fails unless a partition is still on this shard, in the same leader epoch.
    fn resolve(&self, view: &View, place: usize) -> Result<(), BrokerError> {
        let read = &self.reads[place];
        let topic = view.find("", read.key.topic, true)?;
        let resolved = view.resolve_replica(topic, read.key.partition.cast_signed())?;
        check_epoch(read.epoch, resolved.leader_epoch)?;
        (resolved.shard == self.shard)
            .then_some(())
            .ok_or(BrokerError::NotLeader)
    }

    async fn ask(&self, service: &Rc<Service<impl NodePlatform>>, places: &[usize], room: usize) -> Results {
        let reads: Vec<Read> = places.iter().map(|place| self.reads[*place].clone()).collect();
        let (isolation, reader) = (self.isolation, self.presence.reader());
        let read_there = move |service: Rc<Service<_>>| async move {
            partitions::read(
                &service.replication,
                &reader,
                &reads,
                isolation,
                Sharing::InOrder,
                room,
                true,
            )
            .await
        };
        match service.router.call(service, self.shard, read_there).await {
            Ok(outcomes) => outcomes,
            Err(Stopping) => places.iter().map(|_| Err(BrokerError::Stopping)).collect(),
        }
    }

    /// Charges a partition for its read, unless `push` had no room for it, and estimates its next read.
    fn note_turn(&mut self, place: usize, given: &Given<Served>, room: usize, push: &Push) {
        let read = &self.reads[place];
        let expected_bytes = &mut self.progress[place].expected_bytes;
        let bytes = given.bytes.len();
        if given.more == More::None || bytes > 0 {
            self.order.note_read(read.key, bytes);
            *expected_bytes = if given.more == More::None { 0 } else { bytes as u64 };
        } else if *expected_bytes == 0 {
            let lacked_bytes = push.estimate_bytes(given.high_watermark.0.abs_diff(read.offset.0));
            let read_max = room.min(read.max_bytes).max(push.record_bytes);
            *expected_bytes = lacked_bytes.min(read_max as u64).max(1);
        }
    }

    /// Adds a partition's read to the push, unless it has nothing new for the client.
    fn take(&mut self, place: usize, given: Given<Served>, push: &mut Push) {
        let progress = &mut self.progress[place];
        let offsets = Some((given.high_watermark, given.log_start));
        let is_known = std::mem::replace(&mut progress.told, offsets) == offsets;
        progress.has_ended = given.diverging.is_some() || given.preferred.is_some();
        self.has_ended |= progress.has_ended;
        if let Some(next_offset) = given.bytes.next_offset() {
            let read = &mut Arc::make_mut(&mut self.reads)[place];
            push.offsets += next_offset.0.abs_diff(read.offset.0);
            read.offset = next_offset;
            // The client's log was found to be a prefix of this one, and now grows with it.
            read.last_fetched_epoch = LeaderEpoch::NONE;
        } else if is_known && !progress.has_ended {
            return;
        }
        push.record_bytes += given.bytes.len();
        push.memory_bytes += given.size();
        let key = self.reads[place].key;
        let data = response::of_served(key.partition.cast_signed(), given, &mut push.continuations);
        response::append(&mut push.topics, key.topic, data);
    }

    fn end(&mut self, place: usize, error_code: i16, push: &mut Push) {
        self.progress[place].has_ended = true;
        self.has_ended = true;
        let key = self.reads[place].key;
        let data = response::of_error(key.partition.cast_signed(), error_code);
        response::append(&mut push.topics, key.topic, data);
    }

    fn remove_ended(&mut self) {
        if std::mem::take(&mut self.has_ended) {
            let mut progress = self.progress.iter();
            Arc::make_mut(&mut self.reads).retain(|_| progress.next().is_some_and(|p| !p.has_ended));
            self.progress.retain(|progress| !progress.has_ended);
            self.marks = Arc::new(Mutex::new(NewsMarks::new(self.reads.len())));
        }
    }
}
