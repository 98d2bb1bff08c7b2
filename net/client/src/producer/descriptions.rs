//! Publishes the description of each derived type that a producer sends, once.
//!
//! Publishing uses its own thread and clients, so it is outside any transaction, and its failure
//! fails no record. Consumers need no description to read values: it serves people.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use millrace_layout::{DESCRIPTION_BYTES_MAX, Description, LayoutId, TOPIC};

use super::{config::ProducerConfig, handle::Producer, machine::ProducerMachine, record::Record};
use crate::{
    admin::{Admin, NewTopic},
    config::Config,
    driver::Observer,
    error::Error,
};

/// How long after its start a flush still waits for a publication, so that a program which sends
/// one record and exits has published.
const FLUSH_WAIT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(30);

pub(super) struct Descriptions {
    producer: Observer<ProducerMachine>,
    /// Until when a flush waits for each; `None` after its first attempt.
    started: Mutex<HashMap<LayoutId, Option<Instant>>>,
}

impl Descriptions {
    pub(super) fn new(producer: Observer<ProducerMachine>) -> Arc<Self> {
        let started = Mutex::default();
        Arc::new(Self { producer, started })
    }

    /// Starts to publish a description, unless this producer has done so.
    #[cold]
    pub(super) fn publish(self: &Arc<Self>, description: &'static Description) {
        let mut started = self.started();
        started.entry(*description.id()).or_insert_with(|| {
            let (this, thread) = (Arc::clone(self), thread::Builder::new().name("millrace-layout".into()));
            let spawned = thread.spawn(move || this.keep_trying(description));
            let spawned = spawned.inspect_err(|error| warn(description, error));
            spawned.ok().map(|_| Instant::now() + FLUSH_WAIT)
        });
    }

    /// Until when a flush should wait, if a publication is in progress.
    pub(super) fn pending_until(&self) -> Option<Instant> {
        self.started().values().flatten().max().copied()
    }

    fn keep_trying(&self, description: &Description) {
        while let Some(config) = self.producer.config() {
            let result = write(&config.for_side_task(), description).inspect_err(|error| warn(description, error));
            self.started().insert(*description.id(), None);
            self.producer.wake_callers();
            if !result.is_err_and(|error| error.is_retriable()) {
                return;
            }
            thread::sleep(RETRY_PAUSE);
        }
    }

    fn started(&self) -> MutexGuard<'_, HashMap<LayoutId, Option<Instant>>> {
        self.started.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn write(config: &Config, description: &Description) -> Result<(), Error> {
    let admin = Admin::new(config)?;
    if let Err(Error::UnknownTopic { .. }) = admin.describe_topic(TOPIC) {
        // Every producer appends its descriptions, and only closed segments are compacted.
        let topic = NewTopic::new(TOPIC, 1).setting("cleanup.policy", "compact");
        let topic = topic.setting("segment.bytes", "1048576");
        match admin.create_topic(&topic.setting("compression.type", "uncompressed")) {
            Err(error) if error.code() != Some(crate::ResponseError::TopicAlreadyExists) => return Err(error),
            _ => {}
        }
    }
    // A topic that the broker creates by itself would delete old descriptions.
    let settings = ProducerConfig::new().idempotence(false).create_topics(false);
    let producer: Producer = Producer::new(config, settings.record_bytes_max(DESCRIPTION_BYTES_MAX))?;
    let key = description.id().to_string();
    let delivery = producer.send(Record::new(TOPIC, description.text()).key(&key).partition(0))?;
    // A second copy is harmless, so only the cause decides whether to try again.
    producer.wait(&delivery).map(drop).map_err(|error| match error {
        Error::Produce(crate::ProduceError::NotDelivered { cause, .. }) => *cause,
        other => other,
    })
}

fn warn(description: &Description, error: &dyn std::error::Error) {
    tracing::warn!(
        value = description.name(),
        %error,
        "cannot write a type's description to {TOPIC}, so tools show its values as bytes"
    );
}
