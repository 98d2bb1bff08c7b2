//! The share consumer that applications hold.

use std::time::Duration;

use bytestring::ByteString;

use super::{batch::ShareBatch, config::ShareConfig, lease::Lease, ledger::ShareStats, machine::ShareMachine};
use crate::{
    arguments::TopicName,
    config::Config,
    consumer::{handle::Limit, position::TopicPartition, record::Record},
    driver::{AsyncRuntime, Blocking, Driver, Runtime},
    error::Error,
    metrics::Metrics,
    typed::{Raw, Readable},
};

/// A worker of a share group. It takes records as bytes ([`Raw`]) or as archived values of type
/// `T`.
///
/// ```no_run
/// use millrace_client::{Config, Raw, ShareConfig, ShareConsumer};
///
/// # fn send_mail(_: Option<&[u8]>) -> std::io::Result<()> { Ok(()) }
/// let mut worker = ShareConsumer::<Raw>::new(&Config::new("localhost:9092"), ShareConfig::new("mailers"))?;
/// worker.subscribe(["mails"])?;
/// loop {
///     let (record, lease) = worker.recv()?;
///     match send_mail(record.value()) {
///         Ok(()) => lease.accept(),
///         Err(_) => lease.release(),
///     }
/// }
/// # Ok::<(), millrace_client::Error>(())
/// ```
///
/// Each record is delivered at least once, and in no promised order. With a runtime the methods
/// that wait are async, and dropping their futures loses no record. An error leaves the consumer
/// usable. A drop does not block: the consumer closes in the background.
///
/// # Records of another type
///
/// A record that states another type than `T` is for a worker of that type, such as a newer one. It
/// is an `OtherLayout` or a `WrongType` error, and is released. The consumer then stops, so that it
/// uses only one of the record's deliveries: it hands out what it has already acquired, fetches
/// nothing more, leaves its partitions to other members, and repeats the error about once a second.
/// [`subscribe`](Self::subscribe) starts it again.
///
/// A record that states no type, or is invalid, does not stop the consumer. It is an error and is
/// released each time, until it reaches the delivery limit.
pub struct ShareConsumer<T = Raw, R: Runtime = Blocking> {
    /// Its records are lent without the machine's lock. It is dropped first, so that they are
    /// released.
    batch: Option<ShareBatch<T>>,
    driver: Driver<ShareMachine, R>,
}

impl<T: Readable> ShareConsumer<T, Blocking> {
    /// A consumer whose calls block. It connects in the background.
    ///
    /// # Errors
    /// [`Error::Config`] if a setting is invalid; [`Error::MissingFeature`] if it needs a feature
    /// that this build lacks; [`Error::Runtime`] if the background work cannot start.
    pub fn new(config: &Config, share: ShareConfig) -> Result<Self, Error> {
        Self::with_runtime(config, share, Blocking)
    }
}

impl<T: Readable, R: Runtime> ShareConsumer<T, R> {
    /// A consumer for a runtime, inside which this must be called.
    ///
    /// # Errors
    /// As [`ShareConsumer::new`].
    pub fn with_runtime(config: &Config, share: ShareConfig, _: R) -> Result<Self, Error> {
        let driver = Driver::start(config, |network| ShareMachine::new(network, share))?;
        let waker = driver.waker();
        driver.access(|machine| machine.set_waker(waker));
        Ok(Self { batch: None, driver })
    }

    /// Takes records of these topics instead of the earlier ones. With no topics the member leaves
    /// its group. Leases stay valid. It also ends a stop at a
    /// [record of another type](Self#records-of-another-type).
    ///
    /// # Errors
    /// [`Error::Config`] for an impossible name.
    pub fn subscribe<Form>(&mut self, topics: impl IntoIterator<Item = impl TopicName<Form>>) -> Result<(), Error> {
        let topics: Vec<ByteString> = topics.into_iter().map(TopicName::into_name).collect();
        self.driver
            .with(|machine, _| machine.subscribe(topics.iter().cloned()))?;
        self.batch.take_if(|batch| !topics.contains(&batch.partition().topic));
        Ok(())
    }

    /// Changes [`ShareConfig::max_records`] for later fetches. A worker that will stop after a
    /// number of records keeps it at what is left, so that it counts no deliveries for records it
    /// never sees.
    ///
    /// # Errors
    /// [`Error::Config`] for 0.
    pub fn set_max_records(&mut self, max_records: usize) -> Result<(), Error> {
        self.driver.access(|machine| machine.set_max_records(max_records))
    }

    /// The partitions that the group has assigned, in order. Other members may have them, too.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.driver.access(|machine| machine.assignment())
    }

    /// Whether it has partitions, and the last fetch from each of their leaders has found nothing.
    /// Other members may still hold records.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.driver.access(|machine| machine.is_drained())
    }

    /// The counters.
    #[must_use]
    pub fn stats(&self) -> ShareStats {
        self.driver.access(|machine| machine.stats())
    }

    /// A handle that reads the counters by name from any thread.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        Metrics::new(self.driver.observer(), |machine| {
            let stats = machine.stats();
            vec![
                ("millrace_share_consumer_fetches_total", stats.fetches),
                ("millrace_share_consumer_acquired_records_total", stats.acquired),
                ("millrace_share_consumer_accepted_records_total", stats.accepted),
                ("millrace_share_consumer_released_records_total", stats.released),
                ("millrace_share_consumer_rejected_records_total", stats.rejected),
                ("millrace_share_consumer_lapsed_records_total", stats.lapsed),
                ("millrace_share_consumer_failed_acknowledgements_total", stats.failed),
                ("millrace_share_consumer_copied_values_total", stats.copied_values),
            ]
        })
    }

    #[inline]
    fn has_record(&mut self) -> bool {
        self.batch.take_if(|batch| !batch.has_next());
        self.batch.is_some()
    }

    #[inline]
    fn take(&mut self) -> Result<(Record<'_, T>, Lease), Error> {
        self.batch.as_mut().expect("has_record has found one").take()
    }
}

/// The methods that wait, written once for the blocking consumer and the async ones.
macro_rules! waiting_methods {
    ($($async:ident)?; $($await:tt)*) => {
        /// Waits for the next record.
        ///
        /// # Errors
        /// A [`ConsumeError`](crate::consumer::ConsumeError), such as `NotAcknowledged` for an
        /// earlier verdict, or why a broker refuses. The next call continues.
        #[inline]
        pub $($async)? fn recv(&mut self) -> Result<(Record<'_, T>, Lease), Error> {
            self.fill(None)$($await)*?;
            self.take()
        }

        /// As [`recv`](Self::recv); `None` if no record comes in time.
        ///
        /// # Errors
        /// As [`recv`](Self::recv).
        #[inline]
        pub $($async)? fn recv_timeout(&mut self, timeout: Duration) -> Result<Option<(Record<'_, T>, Lease)>, Error> {
            let has_record = self.fill(Some(Limit::new(timeout)))$($await)*?;
            has_record.then(|| self.take()).transpose()
        }

        /// As [`recv_timeout`](Self::recv_timeout), with all acquired records of one partition at
        /// once.
        ///
        /// # Errors
        /// As [`recv`](Self::recv).
        pub $($async)? fn recv_batch(&mut self, timeout: Duration) -> Result<Option<ShareBatch<T>>, Error> {
            self.fill(Some(Limit::new(timeout)))$($await)*?;
            Ok(self.batch.take())
        }

        /// Waits until a record is at hand. False at the limit.
        #[inline]
        $($async)? fn fill(&mut self, mut limit: Option<Limit>) -> Result<bool, Error> {
            self.driver.enter()$($await)*?;
            while !self.has_record() {
                let poll = |machine: &mut ShareMachine, _| machine.poll();
                let polled = match &mut limit {
                    Some(limit) if limit.timeout.is_zero() => self.driver.try_now(poll),
                    limit => self.driver.wait(limit.as_mut().and_then(Limit::deadline), poll)$($await)*,
                };
                let Some(batch) = polled else { return Ok(false) };
                self.batch = Some(batch?.typed());
            }
            Ok(true)
        }

        /// Waits until the brokers have responded to all verdicts and renewals so far. After `Ok`,
        /// all those since the last flush are durable.
        ///
        /// # Errors
        /// `NotAcknowledged` for the first that has failed since then, even if it has been
        /// reported.
        pub $($async)? fn flush(&mut self) -> Result<(), Error> {
            let mut id = None;
            let flush = |machine: &mut ShareMachine, _| {
                let id = *id.get_or_insert_with(|| machine.start_flush());
                machine.flush_result(id)
            };
            self.driver.wait(None, flush)$($await)*.unwrap_or(Err(Error::Closed))
        }

        /// Flushes, releases all records without a verdict, and leaves the group. Leases that are
        /// still held are lost.
        ///
        /// # Errors
        /// As [`flush`](Self::flush), or [`Error::TimedOut`]. What is left then continues in the
        /// background, as after a drop.
        pub $($async)? fn close(mut self, timeout: Duration) -> Result<(), Error> {
            let deadline = Limit::new(timeout).deadline();
            self.batch = None;
            self.driver.with(|machine, _| machine.close());
            let result = self.driver.wait(deadline, |machine, _| machine.close_result())$($await)*;
            result.unwrap_or_else(|| Err(self.driver.timed_out("closing the share consumer")))
        }
    };
}

impl<T: Readable> ShareConsumer<T, Blocking> {
    waiting_methods!(;);
}

impl<T: Readable, R: AsyncRuntime> ShareConsumer<T, R> {
    waiting_methods!(async; .await);
}

impl<T, R: Runtime> std::fmt::Debug for ShareConsumer<T, R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ShareConsumer").finish_non_exhaustive()
    }
}
