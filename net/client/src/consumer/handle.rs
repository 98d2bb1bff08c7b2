//! The consumer that applications hold.

use std::{
    fmt,
    time::{Duration, Instant},
};

use bytestring::ByteString;

use super::{
    batch::Batch,
    config::ConsumerConfig,
    descriptions::{Searches, explain},
    event::Event,
    group::{CommitId, GroupMetadata},
    lender::{Exchanged, Lender, REFUSAL_PAUSE, Unit},
    machine::{ConsumerMachine, Stats},
    position::{Offsets, Position, Seek, TopicPartition},
    record::Record,
    stream::PendingPoll,
};
use crate::{
    arguments::TopicName,
    config::{Config, Transport},
    driver::{AsyncRuntime, Blocking, Driver, Runtime},
    error::{ConsumeError, Error, RefusedRecord},
    metrics::Metrics,
    network::Route,
    typed::{Raw, Readable},
};

/// Reads records as bytes ([`Raw`]) or as archived values of type `T`.
///
/// ```no_run
/// use millrace_client::{Config, Consumer, ConsumerConfig, Raw};
///
/// let settings = ConsumerConfig::new().group("billing").auto_commit(std::time::Duration::from_secs(1));
/// let mut consumer = Consumer::<Raw>::new(&Config::new("localhost:9092"), settings)?;
/// consumer.subscribe(["orders"])?;
/// loop {
///     let record = consumer.recv()?;
///     println!("{}: {:?}", record.offset(), record.value());
/// }
/// # Ok::<(), millrace_client::Error>(())
/// ```
///
/// This is the usual way to consume, and is at least once: a record counts as processed when the
/// next one is asked for. For commits by hand, use `poll`, which also reports rebalances. An async
/// consumer is also a `Stream` of [owned records](super::OwnedRecord).
///
/// With a runtime the methods that wait are async, and dropping their futures loses no record or
/// event. Heartbeats, commits and prefetching continue between calls. An error leaves the consumer
/// usable. A drop does not block: the member leaves its group in the background.
pub struct Consumer<T = Raw, R: Runtime = Blocking> {
    pub(super) driver: Driver<ConsumerMachine, R>,
    config: ConsumerConfig,
    pub(super) request_timeout: Duration,
    pub(super) lender: Lender<T>,
    pub(super) searches: Searches,
    pub(super) waiting: PendingPoll,
}

impl<T: Readable> Consumer<T, Blocking> {
    /// A consumer whose calls block. It connects in the background.
    ///
    /// # Errors
    /// [`Error::Config`] if a setting is invalid; [`Error::MissingFeature`] if it needs a feature
    /// that this build lacks; [`Error::Runtime`] if the background work cannot start.
    pub fn new(config: &Config, consumer: ConsumerConfig) -> Result<Self, Error> {
        Self::with_runtime(config, consumer, Blocking)
    }
}

impl<T: Readable, R: Runtime> Consumer<T, R> {
    /// A consumer for a runtime, inside which this must be called. To name `T`, write
    /// `Consumer::<T, _>::with_runtime`.
    ///
    /// # Errors
    /// As [`Consumer::new`].
    pub fn with_runtime(config: &Config, consumer: ConsumerConfig, _: R) -> Result<Self, Error> {
        let driver = Driver::start(config, |network| ConsumerMachine::new(network, consumer.clone()))?;
        let lender = Lender::new(driver.access(|machine| machine.shared()));
        Ok(Self {
            searches: Searches::new(driver.observer()),
            driver,
            config: consumer,
            request_timeout: config.request_timeout,
            lender,
            waiting: PendingPoll::default(),
        })
    }

    /// Reads these topics instead of the earlier ones: in a group the member's share of their partitions,
    /// and otherwise all of them. With no topics the member leaves its group.
    ///
    /// # Errors
    /// [`Error::Config`] for an impossible name, or if [`Self::assign`] was used.
    pub fn subscribe<Form>(&mut self, topics: impl IntoIterator<Item = impl TopicName<Form>>) -> Result<(), Error> {
        let topics: Vec<ByteString> = topics.into_iter().map(TopicName::into_name).collect();
        self.driver.with(|machine, _| machine.subscribe(topics))
    }

    /// As [`Self::subscribe`], with all topics whose whole name matches a regular expression.
    ///
    /// With [`GroupProtocol::Consumer`](super::GroupProtocol) the coordinator resolves it, in RE2's
    /// syntax, and a poll reports an invalid one. `start_at` also applies to topics that are created
    /// later.
    ///
    /// Otherwise the consumer resolves it, in the syntax of `regex-lite`, and leaves out internal
    /// topics. It finds a new topic within [`Config::metadata_max_age`], and reads it from its start.
    ///
    /// # Errors
    /// [`Error::Config`] for an invalid pattern, or if [`Self::assign`] was used.
    pub fn subscribe_pattern(&mut self, pattern: &str) -> Result<(), Error> {
        self.driver.with(|machine, _| machine.subscribe_pattern(pattern))
    }

    /// Reads these partitions instead of the earlier ones, each from the given place. The consumer can
    /// commit offsets for its group, but does not join it.
    ///
    /// # Errors
    /// [`Error::Config`] for an impossible name or number, or if [`Self::subscribe`] was used.
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = (TopicPartition, Seek)>) -> Result<(), Error> {
        let partitions: Vec<_> = partitions.into_iter().collect();
        self.driver.with(|machine, _| machine.assign(partitions))
    }

    /// Continues reading at another position. No record from before the seek is handed out after
    /// it.
    ///
    /// # Errors
    /// `NotAssigned`, or [`Error::Config`] for a negative offset.
    pub fn seek(&mut self, partition: &TopicPartition, to: Seek) -> Result<(), Error> {
        self.driver.soon(|machine| machine.seek(partition, to))
    }

    /// Continues after a record that was refused for its layout, which then counts as processed. It
    /// does nothing if the partition no longer stands at that record.
    ///
    /// # Errors
    /// `NotAssigned` if the consumer does not have the partition.
    pub fn skip_record(&mut self, record: &RefusedRecord) -> Result<(), Error> {
        if self.lender.skip(record) {
            return Ok(());
        }
        let partition = TopicPartition::new(&*record.topic, record.partition);
        self.driver.with(|machine, _| {
            self.lender.report_refusal(machine);
            match machine.position(&partition)? == Some(record.offset) {
                true => machine.seek(&partition, Seek::Offset(record.offset + 1)),
                false => Ok(()),
            }
        })
    }

    /// Seeks all partitions to [`Seek::Committed`], as after an aborted transaction.
    pub fn rewind(&mut self) {
        self.driver.with(|machine, _| machine.rewind());
    }

    /// Hands out no records of a partition until it is resumed, or the group assigns it again.
    ///
    /// # Errors
    /// `NotAssigned` if the consumer does not have the partition.
    pub fn pause(&mut self, partition: &TopicPartition) -> Result<(), Error> {
        self.driver.soon(|machine| machine.pause(partition))
    }

    /// Resumes a paused partition.
    ///
    /// # Errors
    /// `NotAssigned` if the consumer does not have the partition.
    pub fn resume(&mut self, partition: &TopicPartition) -> Result<(), Error> {
        self.driver.soon(|machine| machine.resume(partition))
    }

    /// The next record if it has arrived. This reads the sockets, but does not wait.
    ///
    /// # Errors
    /// As `recv`.
    #[inline]
    pub fn try_recv(&mut self) -> Result<Option<Record<'_, T>>, Error> {
        self.driver.check_runtime()?;
        while !self.lender.has_record() {
            let exchanged = self
                .driver
                .try_now(|machine, _| self.lender.exchange(machine, Unit::Record));
            if exchanged.transpose()?.is_none() {
                return Ok(None);
            }
        }
        self.lender.take().map(Some).map_err(|mut error| {
            if let Error::Consume(ConsumeError::OtherLayout(record)) = &mut error
                && let Some(search) = self.searches.start(record)
            {
                explain(record, &search, &T::descriptions());
            }
            error
        })
    }

    /// The partitions that this consumer has, in order.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.driver.access(|machine| machine.assignment())
    }

    /// The positions after all that was handed out. Partitions whose position is still looked up are
    /// left out. Revoked and lost partitions stay until the application has been told.
    #[must_use]
    pub fn positions(&self) -> Offsets {
        self.driver.access(ConsumerMachine::positions)
    }

    /// One of the [`positions`](Self::positions), at a cost that does not grow with their number.
    #[must_use]
    pub fn known_position(&self, partition: &TopicPartition) -> Option<Position> {
        self.driver.access(|machine| machine.known_position(partition))
    }

    /// A partition's high watermark in the last response for it.
    #[must_use]
    pub fn high_watermark(&self, partition: &TopicPartition) -> Option<i64> {
        self.driver.access(|machine| machine.high_watermark(partition))
    }

    /// The member as of the last rebalance, for commits in a transaction. `None` without a group, and
    /// before the first rebalance has ended.
    #[must_use]
    pub fn group_metadata(&self) -> Option<GroupMetadata> {
        self.driver.access(|machine| machine.group_metadata())
    }

    /// Starts a commit without waiting for it. Commits are stored in the order in which they start, and
    /// are retried, also across a rebalance, for `request_timeout`.
    ///
    /// # Errors
    /// `NotAssigned`, `MembershipLost`, `TooManyCommits`; [`Error::Config`] without a group.
    pub fn start_commit(&mut self, offsets: Offsets) -> Result<CommitId, Error> {
        self.driver.with(|machine, _| machine.start_commit(offsets))
    }

    /// The outcome of a commit, once it has finished. It is given once; the latest 1,024 are kept.
    pub fn commit_result(&mut self, id: CommitId) -> Option<Result<(), Error>> {
        self.driver.try_now(|machine, _| machine.commit_result(id))
    }

    /// The counters.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.driver.access(|machine| machine.stats())
    }

    /// A handle that reads the counters by name, and the lag by the last responses, from any thread.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        Metrics::new(self.driver.observer(), ConsumerMachine::metrics)
    }

    /// The transport of each connection that is ready.
    #[must_use]
    pub fn transports(&self) -> Vec<(Route, Transport)> {
        self.driver.transports()
    }

    /// The settings.
    pub fn config(&self) -> &ConsumerConfig {
        &self.config
    }

    /// Lends values that carry `T`'s fingerprint without validating them. Values without a fingerprint
    /// are still validated.
    ///
    /// # Safety
    /// Every such value in the topics must be a valid archive of `T`, so the brokers and all who may write
    /// to the topics must be trusted. No part of an archive may need more alignment than both its root
    /// and 16 bytes, and if the root needs none, no part may need any.
    pub unsafe fn skip_validation(&mut self) {
        self.lender.skips_validation = true;
    }
}

/// The methods that wait, written once for the blocking consumer and the async ones.
macro_rules! waiting_methods {
    ($runtime:ty; $($async:ident)?; $($await:tt)*) => {
        /// Waits for the next record. Other events are skipped, so a revocation is accepted at once: use
        /// automatic commits with it, or else [`poll`](Self::poll).
        ///
        /// # Errors
        /// A [`ConsumeError`], such as `MembershipLost` or `PollIntervalExceeded` in place of
        /// [`Event::Lost`], or why a broker refuses. [`Error::handling`] says whether to call again.
        #[inline]
        pub $($async)? fn recv(&mut self) -> Result<Record<'_, T>, Error> {
            self.driver.enter()$($await)*?;
            while !self.lender.has_record() {
                self.exchange(None, Unit::Record)$($await)*.transpose()?;
            }
            let error = match self.lender.take() {
                Ok(record) => return Ok(record),
                Err(error) => error,
            };
            Err(Self::explained(&self.driver, &mut self.searches, error, None)$($await)*)
        }

        /// As [`recv`](Self::recv); `None` if no record comes in time.
        ///
        /// # Errors
        /// As [`recv`](Self::recv).
        #[inline]
        pub $($async)? fn recv_timeout(&mut self, timeout: Duration) -> Result<Option<Record<'_, T>>, Error> {
            self.driver.enter()$($await)*?;
            let mut limit = Limit::new(timeout);
            while !self.lender.has_record() {
                if self.exchange(Some(&mut limit), Unit::Record)$($await)*.transpose()?.is_none() {
                    return Ok(None);
                }
            }
            let error = match self.lender.take() {
                Ok(record) => return Ok(Some(record)),
                Err(error) => error,
            };
            Err(Self::explained(&self.driver, &mut self.searches, error, Some(limit))$($await)*)
        }

        /// Waits for the next record or other event; `None` if nothing comes in time.
        ///
        /// # Errors
        /// As [`recv`](Self::recv).
        #[inline]
        pub $($async)? fn poll(&mut self, timeout: Duration) -> Result<Option<Event<Record<'_, T>>>, Error> {
            self.driver.enter()$($await)*?;
            let mut limit = Limit::new(timeout);
            while !self.lender.has_record() {
                match self.exchange(Some(&mut limit), Unit::RecordOrEvent)$($await)*.transpose()? {
                    None => return Ok(None),
                    Some(Some(event)) => return Ok(event.into_data().err()),
                    Some(None) => {}
                }
            }
            let error = match self.lender.take() {
                Ok(record) => return Ok(Some(Event::Data(record))),
                Err(error) => error,
            };
            Err(Self::explained(&self.driver, &mut self.searches, error, Some(limit))$($await)*)
        }

        /// As [`poll`](Self::poll), with all fetched records of one partition at once. They count as handed
        /// out now, and for automatic commits as processed at the next poll. A batch ends before a record of
        /// another layout, whose error follows.
        ///
        /// # Errors
        /// As [`recv`](Self::recv).
        pub $($async)? fn poll_batch(&mut self, timeout: Duration) -> Result<Option<Event<Batch<T>>>, Error> {
            self.driver.enter()$($await)*?;
            let mut limit = Limit::new(timeout);
            let mut batch = match self.exchange(Some(&mut limit), Unit::BatchOrEvent)$($await)*.transpose()? {
                None => return Ok(None),
                Some(Some(event)) => return Ok(event.into_data().err()),
                Some(None) => self.lender.batch.take().expect("the exchange has left one"),
            };
            if T::STOPS_AT_OTHERS && let Some((offset, first)) = batch.cut_before_other_layout() {
                let pause = if first.is_ok() { Duration::ZERO } else { REFUSAL_PAUSE };
                self.driver.with(|machine, _| machine.cut_loan_at(offset, pause));
                if let Err(error) = first {
                    return Err(Self::explained(&self.driver, &mut self.searches, error, Some(limit))$($await)*);
                }
            }
            Ok(Some(Event::Data(batch)))
        }

        /// Adds to the error of a refused record how its layout differs, if that is found in time.
        #[cold]
        $($async)? fn explained(
            driver: &Driver<ConsumerMachine, $runtime>,
            searches: &mut Searches,
            mut error: Error,
            mut limit: Option<Limit>,
        ) -> Error {
            if let Error::Consume(ConsumeError::OtherLayout(record)) = &mut error
                && let Some(search) = searches.start(record)
            {
                driver.wait(limit.as_mut().and_then(Limit::deadline), |_, _| search.get().map(drop))$($await)*;
                explain(record, &search, &T::descriptions());
            }
            error
        }

        $($async)? fn exchange(&mut self, limit: Option<&mut Limit>, unit: Unit) -> Option<Exchanged> {
            let exchange = |machine: &mut ConsumerMachine, _| self.lender.exchange(machine, unit);
            match limit {
                Some(limit) if limit.timeout.is_zero() => self.driver.try_now(exchange),
                _ => self.driver.wait(limit.and_then(Limit::deadline), exchange)$($await)*,
            }
        }

        /// The offset after what was handed out of a partition. After a seek this waits until the place
        /// is found.
        ///
        /// # Errors
        /// `NotAssigned`, or [`Error::TimedOut`] after `request_timeout`.
        pub $($async)? fn position(&mut self, partition: &TopicPartition) -> Result<i64, Error> {
            let deadline = Limit::new(self.request_timeout).deadline();
            let found = self.driver.wait(deadline, |machine, _| machine.position(partition).transpose())$($await)*;
            found.unwrap_or_else(|| Err(self.driver.timed_out("looking up the position")))
        }

        /// Commits the positions after all that was handed out.
        ///
        /// # Errors
        /// As [`commit_offsets`](Self::commit_offsets).
        pub $($async)? fn commit(&mut self) -> Result<(), Error> {
            let offsets = self.positions();
            self.commit_offsets(offsets)$($await)*
        }

        /// Commits these positions. The commit continues if this call is cancelled.
        ///
        /// # Errors
        /// As [`start_commit`](Self::start_commit); `TopicDeleted`, [`Error::TimedOut`], or why the
        /// coordinator refuses.
        pub $($async)? fn commit_offsets(&mut self, offsets: Offsets) -> Result<(), Error> {
            let id = self.start_commit(offsets)?;
            let result = self.driver.wait(None, |machine, _| machine.commit_result(id))$($await)*;
            result.unwrap_or(Err(Error::Closed))
        }

        /// Finishes the pending commits, makes the last automatic one, and leaves the group. That commit
        /// covers the record in hand, so if its work has failed or was cancelled, drop the consumer instead.
        ///
        /// # Errors
        /// Why the automatic commit failed, or [`Error::TimedOut`]. What is left then continues in
        /// the background, as after a drop.
        pub $($async)? fn close(self, timeout: Duration) -> Result<(), Error> {
            let deadline = Limit::new(timeout).deadline();
            self.driver.with(|machine, _| machine.close());
            let result = self.driver.wait(deadline, |machine, _| machine.close_result())$($await)*;
            result.unwrap_or_else(|| Err(self.driver.timed_out("closing the consumer")))
        }
    };
}

impl<T: Readable> Consumer<T, Blocking> {
    waiting_methods!(Blocking;;);
}

impl<T: Readable, R: AsyncRuntime> Consumer<T, R> {
    waiting_methods!(R; async; .await);
}

impl<T, R: Runtime> fmt::Debug for Consumer<T, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let group = &self.config.group;
        f.debug_struct("Consumer").field("group", group).finish_non_exhaustive()
    }
}

/// A timeout that starts when it is first needed, so that a record at hand needs no clock read.
pub(super) struct Limit {
    pub(super) timeout: Duration,
    start: Option<Instant>,
}

impl Limit {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { timeout, start: None }
    }

    /// `None` if it is too far away to express.
    pub(super) fn deadline(&mut self) -> Option<Instant> {
        self.start.get_or_insert_with(Instant::now).checked_add(self.timeout)
    }
}
