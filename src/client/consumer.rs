//! Reads partitions of one topic, each from its leader.

use std::{
    collections::BTreeMap,
    os::fd::{AsFd, BorrowedFd},
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use bytestring::ByteString;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        FetchRequest, FetchResponse,
        fetch::{FetchPartition, FetchTopic},
    },
};
use rustix::{
    event::{self, PollFd, PollFlags, Timespec},
    io::Errno,
};
use uuid::Uuid;

use super::{
    attempts::PAUSE,
    cluster::{Cluster, PATIENCE},
    connection::{Connection, Sent},
    error::{ClientError, explain, is_passing},
    offsets::{self, Place},
    tell,
};

/// How long a broker waits for records, and this client for a broker, ms.
const WAIT_MS: i32 = 500;
/// Time after which a broker that does not answer a fetch is given up. It may pause for 10 s
/// because of a quota.
const SILENCE: Duration = Duration::from_secs(12);
/// Time after which a topic that is not found counts as deleted; before, a broker may not have
/// learnt of it.
const DELETED: Duration = Duration::from_secs(2);
/// Maximum size of a response, and of one partition's records in it, bytes. A larger batch comes
/// alone.
const BYTES_MAX: (i32, i32) = (16 << 20, 1 << 20);

/// Reads partitions of one topic.
pub struct Consumer {
    /// For other requests.
    pub cluster: Cluster,
    topic: ByteString,
    /// Id of the topic, by which it is fetched: another one may get its name.
    topic_id: Uuid,
    /// Whether to wait without end for partitions that are offline.
    is_patient: bool,
    reads: BTreeMap<i32, Read>,
    /// Leader and leader epoch of each partition. Without the epoch, a broker that leads no more would
    /// go on to answer, as any replica does.
    leaders: BTreeMap<i32, (i32, i32)>,
    fetches: BTreeMap<i32, Fetch>,
    /// Time in polls since failures began. The time between polls is that of the output, and says
    /// nothing about the brokers.
    failing_for: Option<Duration>,
    /// Since when the topic is not found.
    missing_since: Option<Instant>,
    /// Whether it was told that something fails for long.
    is_told: bool,
    /// Turns, so that each partition is asked for first once in a while.
    turn: usize,
}

/// Where a partition is read.
struct Read {
    next: i64,
    until: Option<i64>,
}

impl Read {
    fn is_done(&self) -> bool {
        self.until.is_some_and(|until| self.next >= until)
    }
}

/// A connection for fetches only, since each of them waits for records.
struct Fetch {
    connection: Connection,
    sent: Option<(Sent<FetchRequest>, Instant)>,
}

impl Consumer {
    /// A consumer without partitions.
    #[must_use]
    pub fn new(cluster: Cluster, topic: ByteString, is_patient: bool) -> Self {
        Self {
            cluster,
            topic,
            topic_id: Uuid::nil(),
            is_patient,
            reads: BTreeMap::new(),
            leaders: BTreeMap::new(),
            fetches: BTreeMap::new(),
            failing_for: None,
            missing_since: None,
            is_told: false,
            turn: 0,
        }
    }

    /// Reads these partitions from now on, from the given offsets and to those in `ends`.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn assign(&mut self, starts: BTreeMap<i32, i64>, ends: Option<&BTreeMap<i32, i64>>) -> Result<(), ClientError> {
        self.fetches.clear();
        let read = |(partition, next)| {
            let until = ends.map(|ends| ends.get(&partition).copied().unwrap_or(next));
            (partition, Read { next, until })
        };
        self.reads = starts.into_iter().map(read).collect();
        self.find_leaders().map(|_| ())
    }

    /// The next offset to read of each partition.
    #[must_use]
    pub fn positions(&self) -> BTreeMap<i32, i64> {
        self.reads
            .iter()
            .map(|(partition, read)| (*partition, read.next))
            .collect()
    }

    /// Id of the topic when its leaders were last found; nil if the brokers say none.
    #[must_use]
    pub fn topic_id(&self) -> Uuid {
        self.topic_id
    }

    /// All partitions of the topic when its leaders were last found.
    pub fn partitions(&self) -> impl Iterator<Item = i32> {
        self.leaders.keys().copied()
    }

    /// Whether all partitions were read to their ends.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.reads.values().all(Read::is_done)
    }

    /// Whether an offset is still to be read: a batch may begin before it, or reach beyond the end.
    #[must_use]
    pub fn wants(&self, partition: i32, offset: i64) -> bool {
        (self.reads.get(&partition)).is_some_and(|r| offset >= r.next && r.until.is_none_or(|until| offset < until))
    }

    /// Notes that everything before `next` was read.
    pub fn advance(&mut self, partition: i32, next: i64) {
        if let Some(read) = self.reads.get_mut(&partition) {
            read.next = read.next.max(read.until.map_or(next, |until| next.min(until)));
        }
    }

    /// Fetched batches by partition, after at most about half a second; none if a signal came.
    /// `None` if the reader of `output` is gone.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn poll(&mut self, output: BorrowedFd<'_>) -> Result<Option<Vec<(i32, Bytes)>>, ClientError> {
        let began = Instant::now();
        let mut failed = self.send_fetches()?;
        let waiting: Vec<(i32, &Connection)> = (self.fetches.iter())
            .filter(|(_, f)| f.sent.is_some())
            .map(|(id, f)| (*id, &f.connection))
            .collect();
        let mut polled = vec![PollFd::from_borrowed_fd(output, PollFlags::empty())];
        polled.extend(
            waiting
                .iter()
                .map(|(_, c)| PollFd::from_borrowed_fd(c.as_fd(), PollFlags::IN)),
        );
        let timeout = Timespec::try_from(Duration::from_millis(WAIT_MS as u64)).expect("a short time");
        match event::poll(&mut polled, Some(&timeout)) {
            Ok(_) => {}
            Err(Errno::INTR) => return Ok(Some(Vec::new())),
            Err(error) => {
                return Err(ClientError::Stream {
                    stream: "waiting for records",
                    source: error.into(),
                });
            }
        }
        if polled[0].revents().intersects(PollFlags::ERR | PollFlags::HUP) {
            return Ok(None);
        }
        let ready: Vec<i32> = (polled[1..].iter().zip(&waiting))
            .filter(|(fd, _)| !fd.revents().is_empty())
            .map(|(_, (id, _))| *id)
            .collect();
        let (mut found, mut has_answer) = (Vec::new(), false);
        for broker in ready {
            let fetch = self.fetches.get_mut(&broker).expect("it was waited for");
            let (sent, _) = fetch.sent.take().expect("it was waited for");
            match fetch.connection.receive(sent) {
                Ok(response) => {
                    has_answer = true;
                    failed = self.take(response, &mut found)?.or(failed);
                }
                Err(error) => failed = Some(self.lost(broker, error)?),
            }
        }
        let is_silent = |f: &Fetch| f.sent.as_ref().is_some_and(|(_, since)| since.elapsed() > SILENCE);
        for (broker, _) in self.fetches.extract_if(.., |_, fetch| is_silent(fetch)) {
            failed = Some(ClientError::Refused(format!("broker {broker} does not answer fetches")));
        }
        if let Some(failing) = &mut self.failing_for {
            *failing += began.elapsed();
        }
        if let Some(error) = failed {
            if self.recover(error)? {
                found.clear();
            }
        } else if has_answer {
            (self.failing_for, self.is_told) = (None, false);
        }
        Ok(Some(found))
    }

    /// Sends a fetch to each leader that has none to answer. Returns a failure that may pass.
    fn send_fetches(&mut self) -> Result<Option<ClientError>, ClientError> {
        let mut failed = None;
        let mut by_leader: BTreeMap<i32, Vec<FetchPartition>> = BTreeMap::new();
        for (partition, read) in self.reads.iter().filter(|(_, read)| !read.is_done()) {
            let (leader, epoch) = self.leaders.get(partition).copied().unwrap_or((-1, -1));
            if leader < 0 {
                failed = Some(ClientError::NoLeader {
                    topic: self.topic.clone(),
                    partition: *partition,
                });
            } else if self.fetches.get(&leader).is_none_or(|f| f.sent.is_none()) {
                by_leader.entry(leader).or_default().push(FetchPartition {
                    partition: *partition,
                    current_leader_epoch: epoch,
                    fetch_offset: read.next,
                    partition_max_bytes: BYTES_MAX.1,
                    ..Default::default()
                });
            }
        }
        self.turn = self.turn.wrapping_add(1);
        for (leader, mut partitions) in by_leader {
            let first = self.turn % partitions.len();
            partitions.rotate_left(first);
            let request = FetchRequest {
                replica_id: -1,
                max_wait_ms: WAIT_MS,
                min_bytes: 1,
                max_bytes: BYTES_MAX.0,
                // No fetch session.
                session_id: 0,
                session_epoch: -1,
                topics: vec![FetchTopic {
                    topic: self.topic.clone(),
                    topic_id: self.topic_id,
                    partitions,
                }],
                ..Default::default()
            };
            if let Err(error) = self.send_fetch(leader, &request) {
                failed = Some(self.lost(leader, error)?);
            }
        }
        Ok(failed)
    }

    fn send_fetch(&mut self, leader: i32, request: &FetchRequest) -> Result<(), ClientError> {
        if !self.fetches.contains_key(&leader) {
            let connection = self.cluster.open(leader)?;
            self.fetches.insert(leader, Fetch { connection, sent: None });
        }
        // Brokers of older versions do not say ids of topics.
        let highest = if self.topic_id.is_nil() { 12 } else { 13 };
        let fetch = self.fetches.get_mut(&leader).expect("it was just inserted");
        fetch.sent = Some((fetch.connection.send(highest, request)?, Instant::now()));
        Ok(())
    }

    /// Takes the records of a response. Returns a failure that may pass.
    fn take(
        &mut self,
        response: FetchResponse,
        found: &mut Vec<(i32, Bytes)>,
    ) -> Result<Option<ClientError>, ClientError> {
        ClientError::check(response.error_code, None)?;
        let mut failed = None;
        for partition in response.responses.into_iter().flat_map(|t| t.partitions) {
            let (index, code) = (partition.partition_index, partition.error_code);
            if code == 0 {
                match partition.records.filter(|r| !r.is_empty()) {
                    Some(records) => found.push((index, records)),
                    None => self.end_with_log(index, partition.high_watermark)?,
                }
                continue;
            }
            let text = format!("partition {index} of topic {}: {}", self.topic, explain(code, None));
            let error = ClientError::Refused(text);
            if code == ResponseError::OffsetOutOfRange.code() {
                self.return_to_log(index)?;
            } else if !is_passing(code) {
                return Err(error);
            }
            failed = Some(error);
        }
        Ok(failed)
    }

    /// Reads a partition only to its end if it has become shorter, as after an unclean election: the
    /// records that are waited for may never come.
    fn end_with_log(&mut self, partition: i32, high_watermark: i64) -> Result<(), ClientError> {
        let until = self.reads.get(&partition).and_then(|read| read.until);
        let Some(until) = until.filter(|until| high_watermark < *until) else {
            return Ok(());
        };
        // A new leader's high watermark may be behind; ListOffsets waits for it (KIP-207).
        if let Some(end) = self.look_up(partition, Place::End)?.filter(|end| *end < until) {
            tell(format_args!(
                "millrace: partition {partition} has lost records: it ends at offset {end} instead of {until}"
            ));
            self.reads.entry(partition).and_modify(|read| read.until = Some(end));
        }
        Ok(())
    }

    /// Goes on at the nearest offset that a partition still has.
    fn return_to_log(&mut self, partition: i32) -> Result<(), ClientError> {
        let Some(next) = self.reads.get(&partition).map(|read| read.next) else {
            return Ok(());
        };
        if let Some(found) = self
            .look_up(partition, Place::Offset(next))?
            .filter(|found| *found != next)
        {
            tell(format_args!(
                "millrace: partition {partition} does not have offset {next} any more and is read from {found} on"
            ));
            self.reads.entry(partition).and_modify(|read| read.next = found);
        }
        Ok(())
    }

    /// The offset of a place in a partition; `None` after a failure that the next fetch meets, too.
    fn look_up(&mut self, partition: i32, place: Place) -> Result<Option<i64>, ClientError> {
        match offsets::resolve(&mut self.cluster, &self.topic, &[partition].into(), place) {
            Err(error) if error.passes() || matches!(error, ClientError::UnknownTopic(_)) => Ok(None),
            found => Ok(Some(found?[&partition])),
        }
    }

    /// Closes the connection to a broker, and fails if another attempt would fail, too.
    fn lost(&mut self, broker: i32, error: ClientError) -> Result<ClientError, ClientError> {
        self.fetches.remove(&broker);
        if error.passes() { Ok(error) } else { Err(error) }
    }

    /// Finds the leaders of all partitions. Returns whether the topic was deleted and made again since
    /// the last time: all partitions are read from their beginnings then.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn find_leaders(&mut self) -> Result<bool, ClientError> {
        let topic = self.cluster.topic(&self.topic)?;
        let leaders = (topic.partitions.iter()).map(|p| (p.partition_index, (p.leader_id, p.leader_epoch)));
        self.leaders = leaders.collect();
        if self.missing_since.take().is_some() {
            (self.failing_for, self.is_told) = (None, false);
        }
        let before = std::mem::replace(&mut self.topic_id, topic.topic_id);
        let is_another = !before.is_nil() && before != topic.topic_id;
        if is_another {
            tell(format_args!(
                "millrace: topic {} was deleted and made again",
                self.topic
            ));
            // What was there at the start is gone, and answers that are under way are about it.
            self.fetches.clear();
            self.reads
                .retain(|partition, read| read.until.is_none() && self.leaders.contains_key(partition));
            self.reads.values_mut().for_each(|read| read.next = 0);
        }
        Ok(is_another)
    }

    /// Whether to look again for the topic, which was just not found. A patient consumer waits some
    /// time for another one of its name.
    pub fn awaits_topic(&mut self) -> bool {
        let missing = self.missing_since.get_or_insert_with(Instant::now).elapsed();
        if self.is_patient && missing > DELETED && !std::mem::replace(&mut self.is_told, true) {
            tell(format_args!(
                "millrace: topic {} was deleted; waiting {} s for it to be created again",
                self.topic,
                PATIENCE.as_secs()
            ));
        }
        missing <= if self.is_patient { PATIENCE } else { DELETED }
    }

    /// After a failure: waits a moment, and [finds the leaders](Self::find_leaders) again.
    fn recover(&mut self, error: ClientError) -> Result<bool, ClientError> {
        let (failing, began) = (self.failing_for.unwrap_or_default(), Instant::now());
        if failing > PATIENCE {
            if !self.is_patient {
                return Err(error);
            }
            if !std::mem::replace(&mut self.is_told, true) {
                tell(format_args!("millrace: {error}; trying again until it succeeds"));
            }
        }
        thread::sleep(PAUSE);
        self.failing_for = Some(failing);
        let found = self.find_leaders();
        if let Some(failing) = &mut self.failing_for {
            *failing += began.elapsed();
        }
        match found {
            Err(error @ ClientError::UnknownTopic(_)) if !self.awaits_topic() => Err(error),
            // If no broker answers, the next attempt fails, too.
            found => Ok(found.unwrap_or(false)),
        }
    }
}
