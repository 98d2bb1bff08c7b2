//! Consume, transform and produce, so that each input record has its effect exactly once.
//!
//! A [`Pipeline`] commits the records that it writes and the offsets of those that it has read in one
//! transaction. If that fails, neither counts, and the same input comes again.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use millrace_client::{
//!     Config, Consumer, ConsumerConfig, Producer, ProducerConfig, consumer::Isolation, exactly_once::Pipeline,
//!     producer::Record,
//! };
//!
//! let config = Config::new("localhost:9092");
//! let reading = ConsumerConfig::new().group("shouters").isolation(Isolation::ReadCommitted);
//! let mut consumer: Consumer = Consumer::new(&config, reading)?;
//! consumer.subscribe(["words"])?;
//! let producer: Producer = Producer::new(&config, ProducerConfig::new().transactional_id("shouter-1"))?;
//!
//! let mut pipeline = Pipeline::new(consumer, producer)?;
//! loop {
//!     pipeline.process(Duration::from_secs(1), |input, output| {
//!         while let Some(record) = input.next_record() {
//!             let loud = record?.value().unwrap_or_default().to_ascii_uppercase();
//!             output.send(Record::new("shouts", &loud))?;
//!         }
//!         Ok(())
//!     })?;
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Only what goes through the producer is covered. Other effects of the transformation, and state that
//! it keeps from one transaction to the next, must be undone unless the outcome is
//! [`Outcome::Committed`].

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use crate::{
    ResponseError,
    consumer::{Batch, Consumer, Event, GroupMetadata, Isolation, Offsets, Position, Record},
    driver::{AsyncRuntime, Blocking, Runtime},
    error::{Error, ProduceError, Recovery},
    producer::Producer,
    typed::{Raw, Readable},
};

/// What a transformation fails with. `?` converts any error to it.
pub type TransformError = Box<dyn std::error::Error + Send + Sync>;

/// What a call of [`Pipeline::process`] has done.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Outcome {
    /// No input has come in time.
    Idle,
    /// A transaction was committed.
    Committed {
        /// Input records that it has taken.
        records: u64,
    },
    /// A transaction was aborted for a temporary reason, such as a rebalance. Its input comes
    /// again, here or at another member of the group.
    Aborted {
        /// Why. `None` if an earlier call was cancelled, panicked or failed during the transaction.
        cause: Option<Error>,
    },
}

/// Why [`Pipeline::process`] has failed. Nothing is skipped: a further call gets the same input.
#[derive(Debug, thiserror::Error)]
pub enum PipelineError {
    /// The consumer or the producer has failed. A further call is of no use if [`Error::recovery`]
    /// is [`Recovery::Fatal`]. After a timeout it finishes what was in progress.
    #[error(transparent)]
    Client(#[from] Error),
    /// The transformation has failed, and its transaction was aborted.
    #[error("the transformation has failed: {0}")]
    Transform(#[source] TransformError),
}

/// The input of one transaction. Records that the transformation does not take come again.
pub struct Input<T = Raw> {
    batches: VecDeque<Batch<T>>,
    /// After the batches that were taken whole.
    offsets: Offsets,
    /// After the last record that was taken from the first batch.
    within_first: Option<Position>,
    records: u64,
}

impl<T: Readable> Input<T> {
    /// The next record, in order within each partition.
    ///
    /// # Errors
    /// A record that is not a valid `T`. To skip it for good, continue without returning the error.
    pub fn next_record(&mut self) -> Option<Result<Record<'_, T>, Error>> {
        self.retire_finished();
        let record = self.batches.front_mut()?.next_record()?;
        if let Ok(record) = &record {
            (self.within_first, self.records) = (Some(record.position()), self.records + 1);
        }
        Some(record)
    }

    fn retire_finished(&mut self) {
        while let Some(finished) = self.batches.pop_front_if(|first| !first.has_next()) {
            self.offsets.insert(finished.partition().clone(), finished.end());
            self.within_first = None;
        }
    }

    /// The offsets after all that was taken.
    fn taken(&mut self) -> &Offsets {
        self.retire_finished();
        if let (Some(first), Some(position)) = (self.batches.front(), self.within_first) {
            self.offsets.insert(first.partition().clone(), position);
        }
        &self.offsets
    }

    fn clear(&mut self) {
        self.batches.clear();
        self.offsets.clear();
        (self.within_first, self.records) = (None, 0);
    }
}

/// Where a call has stopped, so that the next one continues there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Gathering,
    /// The consumer must not be polled before the commit, which would give up revoked partitions.
    Gathered,
    /// A transaction is open. Any call but the one that has opened it aborts it.
    Transforming,
    Committing,
}

/// Runs transactions from a consumer's records to a producer's. See the [module](self).
///
/// Several pipelines share their input through the consumer's group. Each needs a transactional id of
/// its own that stays the same across restarts. `process` blocks with the runtime [`Blocking`], and is
/// `async` with the others, where its future may be dropped at any time.
pub struct Pipeline<In = Raw, Out = Raw, R: Runtime = Blocking> {
    consumer: Consumer<In, R>,
    producer: Producer<Out, R>,
    /// For a consumer that was assigned its partitions, and so is not a member.
    outsider: GroupMetadata,
    window: Duration,
    batches_max: usize,
    input: Input<In>,
    stage: Stage,
}

impl<In: Readable, Out, R: Runtime> Pipeline<In, Out, R> {
    /// Joins a consumer that has subscribed, or was assigned partitions at
    /// [`Seek::Committed`](crate::consumer::Seek), with a producer that has no open transaction.
    ///
    /// # Errors
    /// [`Error::Config`] unless the consumer has a group, reads committed records and makes no automatic
    /// commits, and the producer has a transactional id.
    pub fn new(consumer: Consumer<In, R>, producer: Producer<Out, R>) -> Result<Self, Error> {
        let refuse = |setting, reason: &str| {
            let reason = format!("a pipeline needs {reason}");
            Err(Error::Config { setting, reason })
        };
        let config = consumer.config();
        let Some(group) = config.group.clone() else {
            return refuse("group", "a consumer with a group, which keeps its offsets");
        };
        if config.isolation != Isolation::ReadCommitted {
            return refuse("isolation", "a consumer with Isolation::ReadCommitted");
        }
        if config.auto_commit.is_some() {
            return refuse("auto_commit", "a consumer without automatic commits");
        }
        if !producer.is_transactional() {
            return refuse("transactional_id", "a producer with a transactional id");
        }
        Ok(Self {
            consumer,
            producer,
            outsider: GroupMetadata::new(group, -1, "", None),
            window: Duration::ZERO,
            batches_max: 64,
            input: Input {
                batches: VecDeque::new(),
                offsets: Offsets::new(),
                within_first: None,
                records: 0,
            },
            stage: Stage::Gathering,
        })
    }

    /// How long input is gathered after its first record, for fewer and larger transactions. Default:
    /// 0, with which a transaction takes what has arrived during the one before.
    #[must_use]
    pub fn window(self, window: Duration) -> Self {
        Self { window, ..self }
    }

    /// The most fetched batches in a transaction, each of about the consumer's `partition_max_bytes` at
    /// most. A transaction has at least one. Default: 64.
    #[must_use]
    pub fn batches_max(self, batches_max: usize) -> Self {
        Self { batches_max, ..self }
    }

    /// The consumer, for its assignment and counts.
    pub fn consumer(&self) -> &Consumer<In, R> {
        &self.consumer
    }

    /// The producer, for its counts.
    pub fn producer(&self) -> &Producer<Out, R> {
        &self.producer
    }

    /// As [`Consumer::skip_record`]. The next transaction with input of that partition commits the skip.
    ///
    /// # Errors
    /// `NotAssigned` if the consumer does not have the partition.
    pub fn skip_record(&mut self, record: &crate::error::RefusedRecord) -> Result<(), Error> {
        self.consumer.skip_record(record)
    }

    /// Takes in what a poll has returned. False if the input is complete.
    fn gather(&mut self, event: Option<Event<Batch<In>>>) -> bool {
        let batches = &mut self.input.batches;
        match event {
            None => return false,
            Some(Event::Data(batch)) => batches.push_back(batch),
            Some(Event::Revoked(_)) => return batches.is_empty(),
            Some(Event::Lost(lost)) => batches.retain(|batch| !lost.contains(batch.partition())),
            // Its offsets mean nothing in the new topic.
            Some(Event::TopicRecreated(topic)) => batches.retain(|batch| batch.partition().topic != topic),
            Some(Event::Assigned(_) | Event::Moved { .. }) => {}
        }
        batches.len() < self.batches_max.max(1)
    }

    fn send_offsets(&mut self) -> Result<(), Error> {
        let member = self.consumer.group_metadata();
        (self.producer).send_offsets(member.as_ref().unwrap_or(&self.outsider), self.input.taken())
    }

    /// Ends a transaction. Unless all its input is committed, the consumer reads the rest again.
    fn finish(&mut self, is_committed: bool) {
        if !is_committed || !self.input.batches.is_empty() {
            self.consumer.rewind();
        }
        self.input.clear();
        self.stage = Stage::Gathering;
    }
}

/// The methods that wait, once blocking and once `async`.
macro_rules! waiting_methods {
    ($runtime:ty, $transform:ident; $($async:ident)?; $($await:tt)*) => {
        /// Waits up to `max_wait` for input, and runs one transaction: `transform` takes the records and
        /// sends its results. It must not end the transaction itself.
        ///
        /// Call it in a loop. The group's `max_poll_interval` and the producer's `transaction_timeout`
        /// limit how long `transform` may take.
        ///
        /// # Errors
        /// [`PipelineError`] if the consumer, the producer or the transformation fails.
        pub $($async)? fn process(
            &mut self,
            max_wait: Duration,
            transform: impl $transform(&mut Input<In>, &Producer<Out, $runtime>) -> Result<(), TransformError>,
        ) -> Result<Outcome, PipelineError> {
            let mut clock = Clock::new(max_wait, self.window);
            while self.stage == Stage::Gathering {
                let event = self.consumer.poll_batch(clock.left(&self.input))$($await)*?;
                match (self.gather(event), self.input.batches.is_empty()) {
                    (true, _) => {}
                    (false, true) => return Ok(Outcome::Idle),
                    (false, false) => self.stage = Stage::Gathered,
                }
            }
            if self.stage == Stage::Gathered {
                self.producer.begin()$($await)*?;
                self.stage = Stage::Transforming;
                let transformed = transform(&mut self.input, &self.producer)$($await)*;
                if let Err(error) = transformed.and_then(|()| Ok(self.send_offsets()?)) {
                    // A send fails once the transaction has, whatever the transformation makes of that.
                    let error = self.producer.abort_cause().map_or_else(|| unboxed(error), PipelineError::Client);
                    return self.abort(Some(error))$($await)*;
                }
                self.stage = Stage::Committing;
            }
            self.end_transaction()$($await)*
        }

        $($async)? fn end_transaction(&mut self) -> Result<Outcome, PipelineError> {
            if self.stage == Stage::Transforming {
                return self.abort(None)$($await)*;
            }
            match self.producer.commit()$($await)* {
                Ok(()) => {
                    let records = self.input.records;
                    self.finish(true);
                    Ok(Outcome::Committed { records })
                }
                Err(error) if error.recovery() == Recovery::Abort => self.abort(Some(error.into()))$($await)*,
                Err(error) => Err(error.into()),
            }
        }

        $($async)? fn abort(&mut self, error: Option<PipelineError>) -> Result<Outcome, PipelineError> {
            self.stage = Stage::Transforming;
            self.producer.abort()$($await)*?;
            self.finish(false);
            match error {
                None => Ok(Outcome::Aborted { cause: None }),
                Some(PipelineError::Client(cause)) if passes(&cause) => Ok(Outcome::Aborted { cause: Some(cause) }),
                Some(error) => Err(error),
            }
        }

        /// Ends a transaction that an earlier call has left, closes the producer and leaves the group.
        /// Each of the last two may take `timeout`.
        ///
        /// # Errors
        /// The first failure of these steps.
        pub $($async)? fn close(mut self, timeout: Duration) -> Result<(), PipelineError> {
            let ended = match self.stage {
                Stage::Gathering | Stage::Gathered => Ok(()),
                Stage::Transforming | Stage::Committing => self.end_transaction()$($await)*.map(drop),
            };
            let closed = self.producer.close(timeout)$($await)*;
            let left = self.consumer.close(timeout)$($await)*;
            ended.and(closed.and(left).map_err(PipelineError::Client))
        }
    };
}

impl<In: Readable, Out> Pipeline<In, Out, Blocking> {
    waiting_methods!(Blocking, FnOnce;;);
}

impl<In: Readable, Out, R: AsyncRuntime> Pipeline<In, Out, R> {
    waiting_methods!(R, AsyncFnOnce; async; .await);
}

/// How long the next poll may wait: for the first input, and then for the rest of the window.
struct Clock {
    start: Instant,
    max_wait: Duration,
    first_input: Option<Instant>,
    window: Duration,
}

impl Clock {
    fn new(max_wait: Duration, window: Duration) -> Self {
        Self {
            start: Instant::now(),
            max_wait,
            first_input: None,
            window,
        }
    }

    fn left<T>(&mut self, input: &Input<T>) -> Duration {
        match input.batches.is_empty() {
            true => self.max_wait.saturating_sub(self.start.elapsed()),
            false => (self.window).saturating_sub(self.first_input.get_or_insert_with(Instant::now).elapsed()),
        }
    }
}

fn unboxed(error: TransformError) -> PipelineError {
    error
        .downcast()
        .map_or_else(PipelineError::Transform, |error| PipelineError::Client(*error))
}

/// Whether a transaction has failed for a reason that the next one is unlikely to meet.
fn passes(error: &Error) -> bool {
    use ResponseError as E;
    let Error::Produce(ProduceError::MustAbort { cause }) = error else {
        return false;
    };
    let cause = match &**cause {
        Error::Produce(ProduceError::NotDelivered { cause, .. }) => cause,
        _ => cause,
    };
    let is_rebalance = matches!(
        cause.code(),
        Some(
            E::IllegalGeneration
                | E::UnknownMemberId
                | E::RebalanceInProgress
                | E::StaleMemberEpoch
                | E::FencedMemberEpoch
        )
    );
    // The producer is not fenced, since its abort has succeeded. So the transaction has timed out.
    let is_over = matches!(
        cause.code(),
        Some(E::InvalidProducerEpoch | E::ProducerFenced | E::InvalidTxnState | E::TransactionAbortable)
    );
    let has_lost_state = matches!(cause.code(), Some(E::OutOfOrderSequenceNumber | E::UnknownProducerId));
    cause.is_retriable() || is_rebalance || is_over || has_lost_state
}

impl<In, Out, R: Runtime> std::fmt::Debug for Pipeline<In, Out, R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut fields = f.debug_struct("Pipeline");
        fields.field("consumer", &self.consumer).finish_non_exhaustive()
    }
}
