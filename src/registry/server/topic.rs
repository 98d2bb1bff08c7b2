//! The topic `_schemas` as the [`SchemaLog`] of a replica.

use std::time::Duration;

use bytes::Bytes;
use millrace_broker::registry_topic::client::{BATCH_BYTES_MAX, Position, ReadRecords, TopicError};
use millrace_schemas::{AppendError, Fetched, Record, Response, SchemaLog, SkippedRecord, Standing, Unavailable};

use crate::batches;

/// The longest first pause between two attempts, and the longest of all. Each is random, because the registries of
/// several nodes may compete.
const PAUSE_FIRST: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// The feature level from which all nodes derive the GUIDs of schemas with metadata or rules as Confluent's do.
const GUIDS_LEVEL: u16 = 25;
/// Skipped records that are logged one by one.
const SKIPS_LOGGED_MAX: u64 = 10;
/// Confluent's codes for a change that the registry's mode forbids, and for a schema that is too large.
const NOT_PERMITTED: u32 = 42205;
const TOO_LARGE: u32 = 42209;

/// What the registry needs of its node. The simulation has one too.
pub trait Broker {
    /// As [`millrace_broker::registry_topic::client::read`].
    fn read(&self, from: Position) -> impl Future<Output = Result<ReadRecords, TopicError>>;

    /// As [`millrace_broker::registry_topic::client::append`].
    fn append(&self, after: Position, batch: Bytes) -> impl Future<Output = Result<Position, TopicError>>;

    /// Waits for `time`.
    fn sleep(&self, time: Duration) -> impl Future<Output = ()>;

    /// A time that only grows.
    fn uptime(&self) -> Duration;

    /// Milliseconds since 1970.
    fn now_ms(&self) -> i64;
}

pub(crate) struct SchemasTopic<B> {
    pub(crate) broker: B,
    pub(crate) position: Position,
    /// Since the topic was last read from its start.
    pub(crate) skipped_records: u64,
    /// The uptime after which no attempt begins.
    deadline: Duration,
    pause_max: Duration,
    random: fastrand::Rng,
}

impl<B: Broker> SchemasTopic<B> {
    pub(crate) fn new(broker: B) -> Self {
        Self {
            random: fastrand::Rng::with_seed(broker.now_ms().cast_unsigned()),
            broker,
            position: Position::default(),
            skipped_records: 0,
            deadline: Duration::ZERO,
            pause_max: PAUSE_FIRST,
        }
    }

    /// Begins a series of attempts.
    pub(crate) fn try_until(&mut self, deadline: Duration) {
        self.deadline = deadline;
        self.pause_max = PAUSE_FIRST;
    }

    fn give_up(&mut self, cause: impl ToString) -> Unavailable {
        self.deadline = Duration::ZERO;
        Unavailable::because(cause)
    }
}

impl<B: Broker> SchemaLog for SchemasTopic<B> {
    async fn read(&mut self, offset: i64) -> Result<Fetched, Unavailable> {
        assert_eq!(offset, self.position.offset(), "the replica has all that was read");
        match self.broker.read(self.position).await {
            Ok(ReadRecords::Batches { bytes, next, is_last }) => {
                let unreadable = |error| format!("a batch after offset {offset} cannot be read: {error}");
                let records = batches::decode(bytes).map_err(|error| self.give_up(unreadable(error)))?;
                self.position = next;
                let standing = Standing {
                    id_min: next.id_min,
                    is_copy: next.is_copy,
                    has_early_guids: next.feature_level < GUIDS_LEVEL,
                };
                Ok(Fetched::Records {
                    records,
                    end: next.offset(),
                    is_complete: is_last,
                    standing,
                })
            }
            Ok(ReadRecords::Replaced) => {
                tracing::warn!(
                    offset,
                    "the topic _schemas was cut or deleted; the registry reads it again"
                );
                self.position = Position::default();
                self.skipped_records = 0;
                Ok(Fetched::Replaced)
            }
            Err(error @ (TopicError::Passing { .. } | TopicError::Unconfirmed { .. })) => {
                Err(Unavailable::because(error))
            }
            Err(error) => Err(self.give_up(error)),
        }
    }

    async fn append(&mut self, offset: i64, records: &[Record]) -> Result<usize, AppendError> {
        assert_eq!(offset, self.position.offset(), "the replica has all that was read");
        let Some(encoded) = batches::encode(records, self.broker.now_ms()) else {
            let message = format!("the schema's record would have more than {BATCH_BYTES_MAX} bytes; use references");
            return Err(AppendError::Refused(Response::error(TOO_LARGE, &message)));
        };
        match self.broker.append(self.position, encoded.batch).await {
            Ok(position) => {
                self.position = position;
                Ok(encoded.count)
            }
            Err(error @ (TopicError::Foreign | TopicError::Copy { .. })) => {
                Err(AppendError::Refused(Response::error(NOT_PERMITTED, &error.to_string())))
            }
            Err(error @ TopicError::Unconfirmed { .. }) => Err(AppendError::Uncertain(Unavailable::because(error))),
            Err(error @ TopicError::Passing { .. }) => Err(AppendError::NotNow(Unavailable::because(error))),
            Err(error) => Err(AppendError::NotNow(self.give_up(error))),
        }
    }

    async fn pause(&mut self) -> bool {
        if self.broker.uptime() >= self.deadline {
            return false;
        }
        self.broker.sleep(self.pause_max.mul_f32(self.random.f32())).await;
        self.pause_max = PAUSE_MAX.min(self.pause_max * 5 / 4);
        true
    }

    fn note_skipped(&mut self, offset: i64, cause: &SkippedRecord) {
        self.skipped_records += 1;
        if self.skipped_records <= SKIPS_LOGGED_MAX {
            tracing::warn!(
                offset,
                cause = cause.to_string(),
                "the registry skips a record of _schemas; millrace_registry_skipped_records counts all"
            );
        }
    }
}
