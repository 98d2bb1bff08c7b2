//! Keeps the node's copy of the registry up to date, and serves one job after the other.
//!
//! All jobs that are waiting share one read of the topic's end, which begins after they have arrived.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_lite::future;
use millrace_broker::{kafka::schemas::mailbox::Counters, registry_topic::client::Position};
use millrace_schemas::{Access, Call, Lookups, Operation, Replica, Response, Store, limits::STORED_BYTES_MAX};
use millrace_values::SchemaId;

use crate::topic::{Broker, SchemasTopic};

/// Jobs that wait. Further ones are refused.
const JOBS_MAX: usize = 1024;
/// Time between two reads of the topic without a job. A node serves a removed schema for this long.
const FOLLOW_PAUSE: Duration = Duration::from_secs(1);
/// Time for which the topic cannot be read before that is logged. An election takes less.
const SILENCE_LOGGED: Duration = Duration::from_secs(5);
/// Time after which no further attempt at a call begins. Confluent's clients wait for 30 or 60 s.
const CALL_PATIENCE: Duration = Duration::from_secs(8);
/// The same for ids in a batch, whose producer's connection waits meanwhile.
const IDS_PATIENCE: Duration = Duration::from_secs(2);
/// The stored bytes from which the log has a warning.
const WARNING_BYTES: usize = STORED_BYTES_MAX / 5 * 4;

struct Job {
    /// `None` to only catch up.
    work: Option<Work>,
    /// An uptime.
    deadline: Duration,
    /// Gets the work's response, or why the topic cannot be read.
    reply: flume::Sender<Option<Response>>,
}

struct Work {
    call: Call,
    access: Box<dyn Access + Send>,
}

/// How other tasks and threads use the keeper.
#[derive(Clone)]
pub struct Handle<B> {
    broker: B,
    jobs: flume::Sender<Job>,
    lookups: Lookups,
    pub(crate) counters: Arc<Counters>,
}

impl<B: Broker> Handle<B> {
    /// Serves a call. A lookup of a known id does not wait for the keeper.
    pub async fn call(&self, call: Call, access: impl Access + Send + 'static) -> Response {
        if let Some(response) = self.lookups.serve(&call, &access) {
            return response;
        }
        let access = Box::new(access);
        let response = self.queue(Some(Work { call, access }), CALL_PATIENCE).await;
        response.expect("work has a response")
    }

    /// Those of `ids` that are no versions of `subject`.
    ///
    /// # Errors
    /// Why the topic cannot be read.
    pub async fn unknown(&self, subject: &str, mut ids: Vec<SchemaId>) -> Result<Vec<SchemaId>, Response> {
        let is_unknown = |id: &SchemaId| !self.lookups.has_version(subject, *id);
        ids.retain(is_unknown);
        if !ids.is_empty() {
            self.queue(None, IDS_PATIENCE).await.map_or(Ok(()), Err)?;
            let knows_all = self.lookups.knows_all();
            ids.retain(is_unknown);
            if !ids.is_empty() && !knows_all {
                return Err(Response::error(
                    503,
                    "the registry's topic is still being copied or read",
                ));
            }
        }
        Ok(ids)
    }

    async fn queue(&self, work: Option<Work>, patience: Duration) -> Option<Response> {
        let (reply, replied) = flume::bounded(1);
        let deadline = self.broker.uptime() + patience;
        if self.jobs.try_send(Job { work, deadline, reply }).is_err() {
            return Some(busy());
        }
        // The keeper may be busy with an earlier job, or with its last attempt at this one.
        let late = async {
            self.broker.sleep(2 * patience).await;
            Some(Response::error(
                503,
                "the registry has not finished in time; a change may still be made",
            ))
        };
        future::or(
            async { replied.recv_async().await.unwrap_or_else(|_| Some(busy())) },
            late,
        )
        .await
    }
}

fn busy() -> Response {
    Response::error(
        503,
        "the registry is busy, or waits for replicas of its topic; try again, and see `millrace cluster status`",
    )
}

/// The owner of the node's [`Replica`].
pub struct Keeper<B> {
    replica: Replica,
    topic: SchemasTopic<B>,
    jobs: flume::Receiver<Job>,
    counters: Arc<Counters>,
    /// The position for which `counters` hold.
    published: Position,
    /// The uptime at which the topic was last read to its end, or at which the keeper began.
    current_at: Duration,
    is_silence_logged: bool,
}

impl<B: Broker + Clone> Keeper<B> {
    /// A keeper that has read nothing.
    pub fn new(broker: B) -> (Self, Handle<B>) {
        let (sender, jobs) = flume::bounded(JOBS_MAX);
        let keeper = Self {
            replica: Replica::default(),
            topic: SchemasTopic::new(broker.clone()),
            jobs,
            counters: Arc::default(),
            published: Position::default(),
            current_at: Duration::ZERO,
            is_silence_logged: false,
        };
        let handle = Handle {
            broker,
            jobs: sender,
            lookups: keeper.replica.lookups(),
            counters: Arc::clone(&keeper.counters),
        };
        (keeper, handle)
    }

    /// Runs until no handle is left.
    pub async fn run(mut self) {
        self.current_at = self.topic.broker.uptime();
        let mut jobs = Vec::new();
        while !self.jobs.is_disconnected() {
            jobs.extend(self.jobs.drain());
            self.serve(jobs).await;
            let idle = async {
                self.topic.broker.sleep(FOLLOW_PAUSE).await;
                None
            };
            jobs = Vec::from_iter(future::or(async { self.jobs.recv_async().await.ok() }, idle).await);
        }
    }

    async fn serve(&mut self, mut jobs: Vec<Job>) {
        self.topic
            .try_until(jobs.iter().map(|job| job.deadline).min().unwrap_or_default());
        let caught_up = self.replica.catch_up(&mut self.topic).await;
        self.publish();
        self.note_reach(caught_up.as_ref().err());
        // Changes wait for disks and followers, so they go last.
        jobs.sort_by_key(|job| {
            job.work
                .as_ref()
                .map(|work| work.call.operation() != Operation::Describe)
        });
        for job in jobs {
            let response = match (&caught_up, job.work) {
                (Err(response), _) => Some(response.clone()),
                (Ok(()), None) => None,
                (Ok(()), Some(_)) if self.topic.broker.uptime() >= job.deadline => Some(busy()),
                (Ok(()), Some(work)) => {
                    self.topic.try_until(job.deadline);
                    Some(self.replica.serve(&mut self.topic, &work.call, &*work.access).await)
                }
            };
            self.publish();
            // The client may have gone.
            _ = job.reply.send(response);
        }
    }

    fn publish(&mut self) {
        if std::mem::replace(&mut self.published, self.topic.position) == self.topic.position {
            return;
        }
        let counters = &self.counters;
        let versions = self.replica.with_store(Store::version_count);
        let stored_bytes = self.replica.with_store(Store::stored_bytes);
        counters.versions.store(versions as u64, Ordering::Relaxed);
        counters
            .skipped_records
            .store(self.topic.skipped_records, Ordering::Relaxed);
        let bytes_before = counters.stored_bytes.swap(stored_bytes as u64, Ordering::Relaxed);
        counters.generation.fetch_add(1, Ordering::Release);
        if stored_bytes >= WARNING_BYTES && bytes_before < WARNING_BYTES as u64 {
            tracing::warn!(
                "the schema registry holds {} of at most {} MiB: delete unused subjects permanently",
                stored_bytes >> 20,
                STORED_BYTES_MAX >> 20
            );
        }
    }

    fn note_reach(&mut self, failure: Option<&Response>) {
        let now = self.topic.broker.uptime();
        self.counters.is_current.store(failure.is_none(), Ordering::Relaxed);
        match failure {
            None => {
                self.current_at = now;
                if std::mem::take(&mut self.is_silence_logged) {
                    tracing::info!("the schema registry reads its topic again");
                }
            }
            Some(failure) if !self.is_silence_logged && now - self.current_at >= SILENCE_LOGGED => {
                self.is_silence_logged = true;
                tracing::warn!(
                    cause = failure.message(),
                    "the schema registry serves only the ids that it knows"
                );
            }
            Some(_) => {}
        }
    }
}
