//! Dead letters (KIP-1191): records in another topic that report what a share group has given up
//! on.
//!
//! They go to the topic that the group names, or else to the source topic's *own* dead-letter topic, which all its
//! groups share. Those letters have copies of their records, so whoever may read the source may read them, nobody
//! else may, and they are deleted with it. That topic also has the [jobs](super::kept_jobs) of letters without a copy.

use bytes::Bytes;
use millrace_engine::kafka_batch::{BATCH_HEADER_LEN, BatchWriter};
use rkyv::{Archive, Deserialize, Serialize};
use thiserror::Error;

/// The topic setting by which a topic accepts dead letters.
pub const ACCEPTS: &str = "errors.deadletterqueue.group.enable";

/// Bytes of a record without its key, value and headers, at most.
const RECORD_BYTES: usize = 32;
/// Bytes of a header without its name and value, at most, in a batch of up to 1 MiB.
const HEADER_BYTES: usize = 6;

/// How the names of the broker's headers begin.
pub const HEADER_PREFIX: &str = "__dlq.errors.";

/// Why a group has given up on a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// A worker has rejected it.
    Rejected,
    /// It was delivered as often as the group allows.
    DeliveryLimit,
}

/// Consecutive records that each get a dead letter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Undelivered {
    /// First offset.
    pub first_offset: i64,
    /// Last offset, inclusive.
    pub last_offset: i64,
    /// The delivery count of each record.
    pub delivery_count: i16,
    /// Why the records are not delivered again.
    pub cause: Cause,
}

/// The first `count` records of `runs`.
pub fn first_of(runs: impl IntoIterator<Item = Undelivered>, count: usize) -> Vec<Undelivered> {
    let mut left = i64::try_from(count).unwrap_or(i64::MAX);
    let shortened = runs.into_iter().map_while(|run| {
        let taken = left.min(run.last_offset - run.first_offset + 1);
        left -= taken;
        (taken > 0).then(|| Undelivered {
            last_offset: run.first_offset + taken - 1,
            ..run
        })
    });
    shortened.collect()
}

/// Why dead letters were not written. It is sent between nodes, so new variants go last.
#[derive(Archive, Serialize, Deserialize, Error, Clone, PartialEq, Eq, Debug)]
pub enum DeadLetterError {
    /// Never returned. It keeps the numbers of the later variants.
    #[error("the group has no errors.deadletterqueue.topic.name")]
    NoTopic,
    /// The topic's name is not allowed.
    #[error(
        "the dead-letter topic {topic} must begin with {prefix:?} (errors.deadletterqueue.topic.name.prefix), and not with \"__\""
    )]
    Name { topic: String, prefix: String },
    /// The topic is the one that the records come from.
    #[error("the dead-letter topic {topic} is the one that the records come from: choose another")]
    Source { topic: String },
    /// The topic does not exist.
    #[error(
        "the dead-letter topic {topic} does not exist: create it with {ACCEPTS}=true, or set errors.deadletterqueue.auto.create.topics.enable"
    )]
    Missing { topic: String },
    /// The topic has not opted in.
    #[error("the topic {topic} takes no dead letters: set its {ACCEPTS} to true")]
    NotAccepted { topic: String },
    /// The topic would refuse these records from a producer, too.
    #[error("the dead-letter topic refuses the records: {reason}")]
    Refused { reason: String },
    /// This shard no longer leads the partition that the records come from. Its next leader writes
    /// the letters.
    #[error("the partition has a new leader")]
    NotLeader,
    /// The topic takes no records for now, for example because its disk is full, or the records to
    /// copy cannot be read yet.
    #[error("dead letters cannot be written now: {reason}")]
    Unavailable { reason: String },
}

/// The response to a call whose request is a batch of dead letters.
pub type Appended = Result<(), DeadLetterError>;

/// Checks the name of the topic that gets the dead letters of the topic `source`.
///
/// # Errors
/// The topic is internal, lacks the broker's `prefix`, or is the source. Each dead letter in the
/// source would be delivered to the group, and could cause another.
pub fn check_name(topic: &str, prefix: &str, source: &str) -> Result<(), DeadLetterError> {
    if topic.starts_with("__") || !topic.starts_with(prefix) {
        let (topic, prefix) = (topic.to_owned(), prefix.to_owned());
        return Err(DeadLetterError::Name { topic, prefix });
    }
    match topic == source {
        true => Err(DeadLetterError::Source { topic: topic.into() }),
        false => Ok(()),
    }
}

/// Key and value of the source record of a dead letter.
pub type Content<'a> = (Option<&'a [u8]>, Option<&'a [u8]>);

/// A batch of dead letters from one share partition.
pub struct Letters {
    batch: BatchWriter,
    /// The values of the headers that all letters share: topic, partition and group.
    origin: [Bytes; 3],
    /// Headers of the next source record.
    copied_headers: Vec<(Bytes, Option<Bytes>)>,
    now_ms: i64,
    bytes_max: usize,
}

/// Most bytes of a batch whose only letter has these headers, and no key or value.
fn bytes_without_content(headers: &[(Bytes, Option<Bytes>)]) -> usize {
    BATCH_HEADER_LEN + RECORD_BYTES + header_bytes(headers)
}

fn header_bytes(headers: &[(Bytes, Option<Bytes>)]) -> usize {
    let of_header =
        |(name, value): &(Bytes, Option<Bytes>)| HEADER_BYTES + name.len() + value.as_ref().map_or(0, Bytes::len);
    headers.iter().map(of_header).sum()
}

impl Letters {
    /// Begins a batch of at most `bytes_max`, whose records have the timestamp `now_ms`.
    #[must_use]
    pub fn new(group: &str, (topic, partition): (&str, u32), now_ms: i64, bytes_max: usize) -> Self {
        Self {
            batch: BatchWriter::new(now_ms, 0),
            origin: [topic.to_owned(), partition.to_string(), group.to_owned()].map(Bytes::from),
            copied_headers: Vec::new(),
            now_ms,
            bytes_max,
        }
    }

    /// Sets the headers of the next letter's source record. They are copied with its key and value.
    pub fn set_copied_headers(&mut self, headers: Vec<(Bytes, Option<Bytes>)>) {
        self.copied_headers = headers;
    }

    /// Adds the dead letter for one offset of a run. Returns false if it must go into the next
    /// batch. A copy that no batch can hold is left out; the broker's headers still locate the
    /// record.
    #[must_use]
    pub fn push(&mut self, offset: i64, run: &Undelivered, content: Content<'_>) -> bool {
        let mut headers = self.headers(offset, run).to_vec();
        let (alone, content_bytes) = (bytes_without_content(&headers), self.bytes_of(content));
        let is_copied = self.fits(alone, content_bytes);
        let ((key, value), bytes) = match is_copied {
            true => (content, alone + content_bytes),
            false => ((None, None), alone),
        };
        if !self.is_empty() && self.batch.records().len() + bytes > self.bytes_max {
            return false;
        }
        let mut copied = std::mem::take(&mut self.copied_headers);
        if is_copied {
            // Clients take the last header of a name, which must be the broker's.
            let namesakes = copied.extract_if(.., |(name, _)| name.starts_with(HEADER_PREFIX.as_bytes()));
            headers.splice(..0, namesakes);
            headers.append(&mut copied);
        }
        self.batch.push(self.now_ms, key, value.map(|value| [value]), &headers);
        true
    }

    /// Whether [`push`](Self::push) would keep this content.
    #[must_use]
    pub fn copies(&self, offset: i64, run: &Undelivered, content: Content<'_>) -> bool {
        self.fits(
            bytes_without_content(&self.headers(offset, run)),
            self.bytes_of(content),
        )
    }

    fn bytes_of(&self, (key, value): Content<'_>) -> usize {
        key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len) + header_bytes(&self.copied_headers)
    }

    /// Whether a batch has room for the content of a letter that takes `alone` bytes without it.
    fn fits(&self, alone: usize, content_bytes: usize) -> bool {
        content_bytes == 0 || alone + content_bytes <= self.bytes_max
    }

    /// Names and values are those of Kafka 4.4.
    fn headers(&self, offset: i64, run: &Undelivered) -> [(Bytes, Option<Bytes>); 6] {
        let [topic, partition, group] = self.origin.clone();
        let message = match run.cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
        };
        let headers = [
            ("__dlq.errors.topic", topic),
            ("__dlq.errors.partition", partition),
            ("__dlq.errors.offset", offset.to_string().into()),
            ("__dlq.errors.group", group),
            ("__dlq.errors.delivery.count", run.delivery_count.to_string().into()),
            ("__dlq.errors.message", message.into()),
        ];
        headers.map(|(name, value)| (name.into(), Some(value)))
    }

    fn is_empty(&self) -> bool {
        self.batch.records().is_empty()
    }

    /// The batch, as a producer would send it. At least one dead letter must have been added.
    #[must_use]
    pub fn finish(self) -> Bytes {
        self.batch.finish((-1, -1, -1))
    }
}
