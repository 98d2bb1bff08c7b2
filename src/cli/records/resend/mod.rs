//! The records of `group resend`: reads dead letters, and writes their jobs again. `letter.rs` parses a letter.
//! `cursor.rs` reads letters, and the originals of those that have no copy. `kept.rs` stands in for deleted originals.

mod cursor;
mod kept;
mod letter;

use std::{collections::BTreeMap, ops::Range, rc::Rc};

use millrace_client::{
    Config, Delivery, Error, ProduceError, Producer, ProducerConfig, ResponseError,
    consumer::TopicPartition,
    producer::{Compression, Record},
    requests::{ClientError, Target, tell, terminal::escaped},
};
use serde::Serialize;

use self::{
    cursor::Cursor,
    kept::KeptJobs,
    letter::{Job, Letter},
};
use crate::client_errors::explained;

/// Letters of one round. The broker writes up to 10,000 together, and repeats as many after a failover.
const ROUND_LETTERS_MAX: usize = 20_000;
/// Memory of the copies of one round.
const ROUND_BYTES_MAX: usize = 16 << 20;
/// Letters that are named when their jobs cannot be sent. The others are only counted.
const NAMED_MAX: u64 = 20;
/// Above any `max.message.bytes` in use, so that the topic decides.
const RECORD_BYTES_MAX: usize = 16 << 20;
/// Below the default of `max.message.bytes`. Smaller jobs are not compressed, so that every client can read them.
const PLAIN_BYTES_MAX: usize = 1_000_000;
/// How far a timestamp may lie ahead, by the default of `message.timestamp.after.max.ms`.
const CLOCK_AHEAD_MAX_MS: i64 = 3_600_000;
/// Difference between synchronized clocks.
const CLOCK_SKEW_MS: i64 = 1_000;

/// Numbers of records of the dead-letter topic.
#[derive(Clone, Copy, Default, Serialize)]
pub struct Resent {
    /// Letters whose jobs were written again.
    pub resent: u64,
    /// Letters whose jobs cannot be written again.
    pub failed: u64,
    /// Further letters for a job that was written again.
    pub duplicates: u64,
    /// Letters of other groups, and records that are no letters.
    pub others: u64,
}

/// Sends the jobs of one group again.
pub struct Resender {
    group: String,
    /// The topics that the group reads, with their numbers of partitions. Whoever may write to the dead-letter topic can name any other in a letter.
    topics: BTreeMap<String, i32>,
    /// The topic that gets all jobs, in place of their own.
    destination: Option<String>,
    letters: Cursor,
    originals: Cursor,
    kept: KeptJobs,
    /// `None` in a dry run.
    producers: Option<Rc<Producers>>,
    counts: Resent,
}

struct Producers {
    plain: Producer,
    /// A topic may have accepted a large job only because it was compressed.
    compressing: Producer,
}

impl Producers {
    fn new(config: &Config) -> Result<Self, Error> {
        let settings = || {
            ProducerConfig::new()
                .create_topics(false)
                .record_bytes_max(RECORD_BYTES_MAX)
        };
        Ok(Self {
            plain: Producer::new(config, settings())?,
            compressing: Producer::new(config, settings().compression(Compression::Zstd))?,
        })
    }

    fn for_job(&self, job: &Job) -> &Producer {
        if job.bytes() > PLAIN_BYTES_MAX {
            &self.compressing
        } else {
            &self.plain
        }
    }
}

impl Resender {
    /// `letter_ends` has the end of the first partition of each dead-letter topic.
    ///
    /// # Errors
    /// A client cannot start.
    pub fn new(
        target: &Target,
        group: &str,
        topics: BTreeMap<String, i32>,
        letter_ends: BTreeMap<String, i64>,
        destination: Option<String>,
        is_dry_run: bool,
    ) -> Result<Self, ClientError> {
        let config = Config::from(target);
        let producers = (!is_dry_run).then(|| Producers::new(&config).map(Rc::new));
        Ok(Self {
            group: group.to_owned(),
            topics,
            destination,
            letters: Cursor::new(&config)?,
            originals: Cursor::new(&config)?,
            kept: KeptJobs::new(&config, letter_ends)?,
            producers: producers.transpose().map_err(explained)?,
            counts: Resent::default(),
        })
    }

    /// The outcomes so far.
    #[must_use]
    pub fn counts(&self) -> Resent {
        self.counts
    }

    /// Handles the first letters among `offsets` of a dead-letter partition. Returns the offset at which to go on, once
    /// their jobs are stored.
    ///
    /// # Errors
    /// A failure that another attempt may not have. Some jobs of the round may be stored.
    pub fn round(&mut self, partition: &TopicPartition, mut offsets: Range<i64>) -> Result<i64, ClientError> {
        let mut letters = self.read_letters(partition, &mut offsets)?;
        letters.sort_by(|a, b| a.origin.cmp(&b.origin).then(a.origin_offset.cmp(&b.origin_offset)));
        let producers = self.producers.clone();
        let mut pending = Vec::new();
        let count = letters.len();
        letters.dedup_by(|next, kept| next.copy.is_some() && next.repeats(kept));
        self.counts.duplicates += (count - letters.len()) as u64;
        // Without a copy, a letter that fails may be of an earlier topic than the next one for its offset.
        let mut last_found: Option<Letter> = None;
        for mut letter in letters {
            if last_found.as_ref().is_some_and(|last| letter.repeats(last)) {
                self.counts.duplicates += 1;
                continue;
            }
            let has_copy = letter.copy.is_some();
            match self.job_of(&mut letter)? {
                Err(reason) => self.give_up(partition, letter.offset, &reason),
                Ok(job) => {
                    match producers.as_ref().map(|all| all.for_job(&job)) {
                        Some(producer) => pending.push((letter.offset, producer, self.send(producer, &letter, &job))),
                        None => self.counts.resent += 1,
                    }
                    last_found = (!has_copy).then_some(letter);
                }
            }
        }
        for (offset, producer, sent) in pending {
            match sent.and_then(|delivery| producer.wait(&delivery)) {
                Ok(_) => self.counts.resent += 1,
                Err(error) if is_about_the_job(&error) => self.give_up(partition, offset, &error.to_string()),
                Err(error) => return Err(explained(error)),
            }
        }
        Ok(offsets.start)
    }

    /// Reads the group's letters for one round, and moves the start of `offsets` past them.
    fn read_letters(
        &mut self,
        partition: &TopicPartition,
        offsets: &mut Range<i64>,
    ) -> Result<Vec<Letter>, ClientError> {
        let mut letters = Vec::new();
        let mut bytes = 0;
        while letters.len() < ROUND_LETTERS_MAX && bytes < ROUND_BYTES_MAX {
            let Some(record) = self.letters.read(partition, offsets.start, offsets.end)? else {
                offsets.start = offsets.end;
                break;
            };
            offsets.start = record.offset() + 1;
            match Letter::of(&record).filter(|letter| letter.group == self.group) {
                Some(letter) if self.destination.is_none() && !self.topics.contains_key(&*letter.origin.topic) => {
                    // A missing right or a re-created topic is the likely cause, so the letter must not be passed.
                    offsets.start = letter.offset;
                    return match letters.is_empty() {
                        true => Err(unread_topic(partition, &letter)),
                        false => Ok(letters),
                    };
                }
                Some(letter) => {
                    bytes += letter.copy.as_ref().map_or(0, Job::bytes);
                    letters.push(letter);
                }
                None if kept::piece_of(&record).is_some() => {}
                None => self.counts.others += 1,
            }
        }
        Ok(letters)
    }

    /// The letter's copy, its original or the kept job, or why the job cannot be had.
    fn job_of(&mut self, letter: &mut Letter) -> Result<Result<Job, String>, ClientError> {
        let topic = &letter.origin.topic;
        let is_read = self
            .topics
            .get(&**topic)
            .is_some_and(|count| letter.origin.partition < *count);
        match letter.copy.take() {
            Some(copy) if is_read || self.destination.is_some() => return Ok(Ok(copy)),
            _ if !is_read => {
                return Ok(Err(format!(
                    "the group reads no partition {} of {topic}",
                    letter.origin.partition
                )));
            }
            _ => {}
        }
        let offset = letter.origin_offset;
        let original = self.originals.read(&letter.origin, offset, offset.saturating_add(1))?;
        let reason = match original {
            None => format!("it has no copy, and {topic} no longer has the job"),
            Some(record) if self.may_be_of_new_topic(letter, record.timestamp())? => format!(
                "it has no copy, and offset {offset} of {topic} is younger than the letter, so it may be another job"
            ),
            Some(record) => return Ok(Ok(Job::of(&record))),
        };
        Ok(self.kept.job_of(letter)?.ok_or(reason))
    }

    /// Whether the topic may have been created again since the letter, given the timestamp of the record at the
    /// letter's offset. A producer's clock may be ahead, so an older record in the partition clears the doubt.
    fn may_be_of_new_topic(&mut self, letter: &Letter, timestamp: i64) -> Result<bool, ClientError> {
        let is_later = |timestamp: i64, by_ms: i64| timestamp > letter.written_ms.saturating_add(by_ms);
        if is_later(timestamp, CLOCK_AHEAD_MAX_MS) {
            return Ok(true);
        }
        if !is_later(timestamp, CLOCK_SKEW_MS) {
            return Ok(false);
        }
        let oldest = self.originals.read(&letter.origin, 0, letter.origin_offset)?;
        Ok(oldest.is_none_or(|oldest| is_later(oldest.timestamp(), CLOCK_SKEW_MS)))
    }

    fn send(&self, producer: &Producer, letter: &Letter, job: &Job) -> Result<Delivery, Error> {
        let headers = Vec::from_iter(job.headers.iter().map(|(name, value)| (&name[..], value.as_deref())));
        let topic = self.destination.as_deref().unwrap_or(&letter.origin.topic);
        let record = Record::nullable(topic, job.value.as_deref())
            .key(&job.key)
            .binary_headers(&headers);
        let record = match self.destination {
            Some(_) => record,
            None => record.partition(letter.origin.partition),
        };
        producer.send(record)
    }

    fn give_up(&mut self, partition: &TopicPartition, offset: i64, reason: &str) {
        self.counts.failed += 1;
        if self.counts.failed <= NAMED_MAX {
            tell(format_args!(
                "millrace: the job of the letter at offset {offset} of {}-{} cannot be sent: {}",
                partition.topic,
                partition.partition,
                escaped(reason)
            ));
        }
    }
}

fn unread_topic(partition: &TopicPartition, letter: &Letter) -> ClientError {
    ClientError::Refused(format!(
        "the letter at offset {} of {}-{} is for topic {}, which the group does not read or this user may not \
         describe. Grant that right, start the workers if the topic is new, or send the copies elsewhere with --to. \
         `millrace group seek {}.resend --topic {} --partition {} --to {}` skips the letter",
        letter.offset,
        partition.topic,
        partition.partition,
        escaped(&letter.origin.topic),
        escaped(&letter.group),
        partition.topic,
        partition.partition,
        letter.offset + 1
    ))
}

/// Whether a topic will never take this job, so that waiting for it would hold up the later letters for good.
fn is_about_the_job(error: &Error) -> bool {
    match error {
        Error::Produce(ProduceError::NotDelivered { cause, .. }) => is_about_the_job(cause),
        Error::Produce(ProduceError::RecordTooLarge { .. } | ProduceError::UnknownPartition { .. }) => true,
        _ => matches!(
            error.code(),
            Some(ResponseError::MessageTooLarge | ResponseError::InvalidRecord)
        ),
    }
}
