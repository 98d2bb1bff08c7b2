//! The producer that applications use: a machine, and the driver that does its I/O.

use std::{
    fmt,
    marker::PhantomData,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use super::{
    config::ProducerConfig,
    delivery::{Delivery, Receipt},
    descriptions::Descriptions,
    failures::Sender,
    machine::{ProducerMachine, Status},
    record::Record,
};
use crate::{
    config::{Config, Transport},
    consumer::{GroupMetadata, Offsets},
    driver::{AsyncRuntime, Blocking, Driver, Runtime},
    error::{Error, ProduceError},
    metrics::Metrics,
    network::{Machine, Route},
    typed::{Encode, Raw},
};

/// Writes records to any topics: values of the type `T`, or bytes if that is [`Raw`].
///
/// By default each record is written once, and those of a partition in the order of sending, whatever
/// fails in between. A record is sent at once if its connection has room, and is batched otherwise.
///
/// ```no_run
/// use millrace_client::{Config, Producer, ProducerConfig, producer::Record};
///
/// let producer: Producer = Producer::new(&Config::new("localhost:9092"), ProducerConfig::new())?;
/// let delivery = producer.send(Record::new("orders", "two pizzas").key("table 4"))?;
/// println!("written at {:?}", producer.wait(&delivery)?.offset);
/// producer.close(std::time::Duration::from_secs(10))?;
/// # Ok::<(), millrace_client::Error>(())
/// ```
///
/// Methods that wait block with the runtime [`Blocking`], and are `async` with the others. Their
/// futures may be dropped at any time: a record is either taken, with its [`Delivery`] returned, or
/// not at all, and a commit or abort continues and tells its result to the next call.
///
/// Give each task a clone: clones share one producer, and the `flush` of each reports the failures of
/// its own records.
///
/// When the last clone is dropped, its records are delivered for up to the request timeout. The drop of a
/// blocking producer waits for that. That of an async one returns at once, and the end of the process
/// waits instead. Only the log and the records' deliveries report a failure then, so prefer `close`.
pub struct Producer<T = Raw, R: Runtime = Blocking> {
    driver: Driver<ProducerMachine, R>,
    call_timeout: Duration,
    sender: Sender,
    descriptions: Option<Arc<Descriptions>>,
    /// Whether this handle has passed the description of `T` on.
    is_described: AtomicBool,
    values: PhantomData<fn(&T)>,
}

impl<T> Producer<T, Blocking> {
    /// A producer whose calls block. It connects in the background.
    ///
    /// # Errors
    /// A setting is wrong, or needs a feature of this crate.
    pub fn new(config: &Config, producer: ProducerConfig) -> Result<Self, Error> {
        Self::with_runtime(config, producer, Blocking)
    }
}

impl<T, R: Runtime> Producer<T, R> {
    /// A producer for a runtime, inside which this must be called. It connects in the background. To
    /// name `T`, write `Producer::<T, _>::with_runtime`.
    ///
    /// # Errors
    /// A setting is wrong, or needs a feature of this crate.
    pub fn with_runtime(config: &Config, producer: ProducerConfig, _runtime: R) -> Result<Self, Error> {
        let (call_timeout, publishes) = (producer.call_timeout, producer.publish_descriptions);
        let driver = Driver::start(config, |network| ProducerMachine::new(network, producer))?;
        Ok(Self {
            call_timeout,
            descriptions: publishes.then(|| Descriptions::new(driver.observer())),
            is_described: AtomicBool::new(false),
            driver,
            sender: Sender::default(),
            values: PhantomData,
        })
    }

    /// The same producer for values of another type, so that one transaction can have several.
    #[must_use]
    pub fn for_type<U>(&self) -> Producer<U, R> {
        Producer {
            driver: self.driver.clone(),
            call_timeout: self.call_timeout,
            descriptions: self.descriptions.clone(),
            is_described: AtomicBool::new(false),
            sender: Sender::default(),
            values: PhantomData,
        }
    }

    /// Takes a record if that is possible without waiting.
    ///
    /// # Errors
    /// The record was not taken. [`ProduceError::Full`] and [`ProduceError::TopicPending`] stand for
    /// what `send` would wait for.
    pub fn try_send<V: Encode<T> + ?Sized>(&self, record: Record<'_, V>) -> Result<Delivery, Error> {
        self.driver.check_runtime()?;
        let wall_ms = wall_ms(&record);
        match self.append(&record, wall_ms) {
            Err(error) if must_wait(&error) => {
                let again = self
                    .driver
                    .try_now(|machine, _| self.poll_append(machine, &record, wall_ms));
                again.unwrap_or(Err(error))
            }
            result => result,
        }
    }

    #[inline]
    fn append<V: Encode<T> + ?Sized>(&self, record: &Record<'_, V>, wall_ms: i64) -> Result<Delivery, Error> {
        if let (Some(description), Some(descriptions)) = (V::DESCRIPTION, &self.descriptions)
            && !self.is_described.load(Relaxed)
        {
            descriptions.publish(description());
            self.is_described.store(true, Relaxed);
        }
        let (result, needs_step) = (self.driver).access(|it| (self.append_to(it, record, wall_ms), it.needs_step()));
        if needs_step {
            self.driver.with(|_, _| ());
        }
        result
    }

    #[inline]
    fn append_to<V: Encode<T> + ?Sized>(
        &self,
        machine: &mut ProducerMachine,
        record: &Record<'_, V>,
        wall_ms: i64,
    ) -> Result<Delivery, Error> {
        let sender = machine.failures().bit_of(&self.sender);
        machine.append_as(sender, record, wall_ms)
    }

    fn poll_append<V: Encode<T> + ?Sized>(
        &self,
        machine: &mut ProducerMachine,
        record: &Record<'_, V>,
        wall_ms: i64,
    ) -> Option<Result<Delivery, Error>> {
        Some(self.append_to(machine, record, wall_ms)).filter(|result| !result.as_ref().is_err_and(must_wait))
    }

    /// Adds a consumer's offsets to the open transaction. They are committed with it, and only if
    /// `member` still belongs to its group's generation (KIP-447). It does not wait: `commit` does,
    /// and reports a failure.
    ///
    /// # Errors
    /// No transaction is open; [`Error::recovery`] says what to do.
    pub fn send_offsets(&self, member: &GroupMetadata, offsets: &Offsets) -> Result<(), Error> {
        self.driver.with(|machine, _| machine.send_offsets(member, offsets))
    }

    /// Takes in the responses that have come, without waiting. That also happens in the background; a
    /// thread that spins on [`Delivery::result`] calls this to spare the switch of threads.
    pub fn poll(&self) {
        self.driver.try_now(|_, _| None::<()>);
    }

    /// Its counts, and why records are delayed if they are.
    #[must_use]
    pub fn status(&self) -> Status {
        self.driver.access(|machine| machine.status())
    }

    /// A handle that reads the counts by name from any thread.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        Metrics::new(self.driver.observer(), |machine| {
            let status = machine.status();
            vec![
                ("millrace_producer_pending_records", status.pending_records),
                ("millrace_producer_buffered_bytes", status.buffered_bytes as u64),
                (
                    "millrace_producer_acknowledged_records_total",
                    status.acknowledged_records,
                ),
                ("millrace_producer_failed_records_total", status.failed_records),
                ("millrace_producer_requests_total", status.requests),
                ("millrace_producer_retries_total", status.retries),
            ]
        })
    }

    /// What each of its connections uses.
    #[must_use]
    pub fn transports(&self) -> Vec<(Route, Transport)> {
        self.driver.transports()
    }

    pub(crate) fn is_transactional(&self) -> bool {
        self.driver.access(|machine| machine.is_transactional())
    }

    /// [`ProduceError::MustAbort`] if the transaction has failed.
    pub(crate) fn abort_cause(&self) -> Option<Error> {
        self.driver.access(|machine| machine.abort_cause())
    }

    fn timed_out(&self, operation: &'static str) -> Error {
        self.driver.access(|machine| machine.timed_out(operation))
    }
}

/// The methods that wait, once blocking and once `async`.
macro_rules! waiting_methods {
    ($($async:ident)? ; $($await:tt)*) => {
        /// Takes a record. It waits for room and for the topic's partitions, but not for the
        /// acknowledgement: the [`Delivery`], `flush` and `close` report that.
        ///
        /// # Errors
        /// The record was not taken. [`Error::TimedOut`] after `call_timeout`.
        pub $($async)? fn send<V: Encode<T> + ?Sized>(&self, record: Record<'_, V>) -> Result<Delivery, Error> {
            self.driver.enter()$($await)*?;
            let wall_ms = wall_ms(&record);
            match self.append(&record, wall_ms) {
                Err(error) if must_wait(&error) => {}
                result => return result,
            }
            self.call("send", |machine| self.poll_append(machine, &record, wall_ms))$($await)*
        }

        /// The number of a topic's partitions. After this, `try_send` need not wait for them.
        ///
        /// # Errors
        /// [`Error::UnknownTopic`] after `unknown_topic_timeout`, [`Error::TimedOut`] after
        /// `call_timeout`, or the broker's refusal.
        pub $($async)? fn partitions(&self, topic: &str) -> Result<usize, Error> {
            self.call("partitions", |machine| machine.poll_partitions(topic))$($await)*
        }

        /// Waits until a record of this producer is acknowledged, which `delivery_timeout` limits.
        ///
        /// # Errors
        /// [`ProduceError::NotDelivered`].
        pub $($async)? fn wait(&self, delivery: &Delivery) -> Result<Receipt, Error> {
            let result = self.driver.wait(None, |_, _| delivery.result())$($await)*;
            result.expect("it has no deadline")
        }

        /// Sends the records so far without lingering, and waits until each is acknowledged or has
        /// failed, which `delivery_timeout` limits.
        ///
        /// # Errors
        /// [`ProduceError::Incomplete`] if a record of this clone has failed since its last flush, or
        /// a record of another clone that no flush has reported yet.
        pub $($async)? fn flush(&self) -> Result<(), Error> {
            self.flush_timeout(Duration::MAX)$($await)*
        }

        /// As [`flush`](Self::flush), for at most `timeout`.
        ///
        /// # Errors
        /// That of `flush`, or [`Error::TimedOut`], after which the records are still being delivered.
        pub $($async)? fn flush_timeout(&self, timeout: Duration) -> Result<(), Error> {
            let deadline = Instant::now().checked_add(timeout);
            let (mark, seen) = self.driver.with(|machine, _| (machine.start_flush(), self.sender.seen()));
            self.wait_for_descriptions(deadline)$($await)*;
            let flushed = |machine: &mut ProducerMachine, _| {
                let of_all = machine.poll_flush(mark)?;
                Some(of_all.and(machine.failures().report_to(&self.sender, seen)))
            };
            let result = self.driver.wait(deadline, flushed)$($await)*;
            result.unwrap_or_else(|| Err(self.timed_out("flush")))
        }

        /// Flushes for at most `timeout`, and fails the records that are left then. An open
        /// transaction is aborted. Clones of the producer take no more records either.
        ///
        /// # Errors
        /// [`ProduceError::WrongState`] if an open transaction had records or offsets, that of
        /// `flush` or of the last transaction, or [`Error::TimedOut`] if that has not ended.
        pub $($async)? fn close(self, timeout: Duration) -> Result<(), Error> {
            let started = self.driver.with(|machine, _| machine.start_close());
            let deadline = Instant::now().checked_add(timeout);
            self.wait_for_descriptions(deadline)$($await)*;
            let is_finished = |machine: &mut ProducerMachine, _| machine.is_finished().then_some(());
            let finished = self.driver.wait(deadline, is_finished)$($await)*;
            self.driver.with(|machine, _| {
                let timed_out = machine.timed_out("close");
                let of_all = started.and(machine.finish_close(&timed_out));
                let own = machine.failures().report_to(&self.sender, self.sender.seen());
                of_all.and(own).and(finished.ok_or(timed_out))
            })
        }

        /// Begins a transaction, which has all records and offsets until `commit` or `abort`. The first
        /// call waits until earlier producers with the same `transactional_id` are fenced.
        ///
        /// # Errors
        /// [`Error::recovery`] says what to do.
        pub $($async)? fn begin(&self) -> Result<(), Error> {
            self.call("begin", ProducerMachine::poll_begin)$($await)*
        }

        /// Flushes the transaction and commits it.
        ///
        /// # Errors
        /// [`Error::recovery`] says what to do. After [`Error::TimedOut`] the commit continues, and
        /// the next call has its result.
        pub $($async)? fn commit(&self) -> Result<(), Error> {
            self.call("commit", ProducerMachine::poll_commit)$($await)*
        }

        /// Aborts the transaction. Its records that were not sent yet fail.
        ///
        /// # Errors
        /// [`Error::recovery`] says what to do.
        pub $($async)? fn abort(&self) -> Result<(), Error> {
            self.call("abort", ProducerMachine::poll_abort)$($await)*
        }

        $($async)? fn wait_for_descriptions(&self, deadline: Option<Instant>) {
            let pending_until = || self.descriptions.as_ref()?.pending_until();
            if let Some(until) = pending_until().filter(|until| Instant::now() < *until) {
                let deadline = deadline.map_or(until, |deadline| deadline.min(until));
                self.driver.wait(Some(deadline), |_, _| pending_until().is_none().then_some(()))$($await)*;
            }
        }

        $($async)? fn call<U>(
            &self,
            operation: &'static str,
            mut poll: impl FnMut(&mut ProducerMachine) -> Option<Result<U, Error>>,
        ) -> Result<U, Error> {
            let deadline = Instant::now() + self.call_timeout;
            let result = self.driver.wait(Some(deadline), |machine, _| poll(machine))$($await)*;
            result.unwrap_or_else(|| Err(self.timed_out(operation)))
        }
    };
}

impl<T> Producer<T, Blocking> {
    waiting_methods!(;);
}

impl<T, R: AsyncRuntime> Producer<T, R> {
    waiting_methods!(async; .await);
}

impl<T, R: Runtime> Clone for Producer<T, R> {
    fn clone(&self) -> Self {
        self.for_type()
    }
}

impl<T, R: Runtime> fmt::Debug for Producer<T, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer").finish_non_exhaustive()
    }
}

/// The clock is read only for a record that has no timestamp.
#[inline]
fn wall_ms<V: ?Sized>(record: &Record<'_, V>) -> i64 {
    let now = || {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_millis() as i64
    };
    record.timestamp_ms.unwrap_or_else(now)
}

#[inline]
fn must_wait(error: &Error) -> bool {
    matches!(error, Error::Produce(ProduceError::Full | ProduceError::TopicPending))
}
