//! Scripts of one feature under one fault. They send Kafka requests to whole brokers, in virtual time.

mod acks_one;
mod clocks;
mod core_moves;
mod core_pins;
mod days;
mod dead_letters;
mod deleted_groups;
mod deleted_topics;
mod elections;
mod fetches;
mod founding;
mod full_memory;
mod growth;
mod handovers;
mod held_joins;
mod idle_work;
mod large_cluster;
mod leases;
mod load;
mod majority;
mod member;
mod metadata_changes;
mod overload;
mod producers;
mod quotas;
mod repairs;
mod retries;
mod share_fetches;
mod share_waits;
mod slow_links;
mod slow_nodes;
mod steps;
mod timeouts;
mod transactions;
mod upkeep;
mod without_quorum;
mod worker;
mod writer;

use std::{
    io,
    ops::{Deref, DerefMut},
    rc::Rc,
    sync::{Arc, LazyLock, Mutex},
};

use bytes::Bytes;
use millrace_engine::{
    Offset, PartitionKey,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::{errors::ResponseError, messages::ApiRequest};
use tracing::{
    Dispatch, Level,
    subscriber::{DefaultGuard, NoSubscriber},
};

use crate::{
    log_prefix::{self, LogPrefix},
    logs,
    plan::Plan,
    requests::{self, PRODUCE},
    stage::Stage,
    wire::Wire,
    world::{RECOVERY_MS, World},
};

/// The log lines of all three brokers. Each names its node.
#[derive(Clone, Default)]
struct LogLines(Arc<Mutex<Vec<u8>>>);

impl io::Write for LogLines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // The test harness shows the lines of a test that fails.
        print!("{}", String::from_utf8_lossy(line));
        self.0.lock().expect("no panic").write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Three brokers that have started. Its methods panic at a violation, and at a wait that does not end.
struct Scene {
    stage: Stage,
    log: LogLines,
    _logging: DefaultGuard,
}

impl Deref for Scene {
    type Target = World;

    fn deref(&self) -> &World {
        &self.stage.world
    }
}

impl DerefMut for Scene {
    fn deref_mut(&mut self) -> &mut World {
        &mut self.stage.world
    }
}

impl Scene {
    fn new(plan: Plan) -> Self {
        let mut scene = Self::starting(plan);
        scene.until("the brokers start", |world| world.cluster.is_healthy());
        scene.wait(100);
        scene
    }

    /// The brokers before their first step.
    fn starting(plan: Plan) -> Self {
        // While only one subscriber exists, `tracing` asks the current thread whether an event is wanted, and keeps
        // the result. A history on another thread would then hide the scene's log lines.
        static SECOND: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(NoSubscriber::new()));
        LazyLock::force(&SECOND);
        let log = LogLines::default();
        let writer = log.clone();
        let logging = tracing_subscriber::fmt().with_ansi(false).with_timer(LogPrefix);
        // Scripts look for lines of the level `info`.
        let logging = logging.with_max_level(log_prefix::level().max(Level::INFO));
        Self {
            _logging: tracing::subscriber::set_default(logging.with_writer(move || writer.clone()).finish()),
            stage: Stage::new(plan),
            log,
        }
    }

    fn wait(&mut self, ms: i64) {
        self.step_for(ms).unwrap_or_else(|found| panic!("{found}"));
    }

    fn until(&mut self, what: &str, is_reached: impl Fn(&World) -> bool) {
        (self.step_until(what, RECOVERY_MS, is_reached)).unwrap_or_else(|found| panic!("{found}"));
    }

    /// Runs a client to its end.
    fn run<T: 'static>(&mut self, client: impl AsyncFnOnce(&Wire) -> T + 'static) -> T {
        let wire = Rc::clone(&self.wire);
        let running = self.stage.finish("a client ends", async move { client(&wire).await });
        running.unwrap_or_else(|found| panic!("{found}"))
    }

    /// The response of a node that runs.
    fn request<Q: ApiRequest<Response: 'static> + 'static>(
        &mut self,
        node: usize,
        version: i16,
        request: Q,
    ) -> Q::Response {
        let response = self.run(async move |wire| wire.exchange(node, version, &request).await);
        response.expect("the node responds")
    }

    /// Appends one record with acks=all.
    fn produce(&mut self, node: usize, key: PartitionKey, value: impl Into<Bytes>) -> Result<Offset, ResponseError> {
        let record = NewRecord {
            key: None,
            value: Some(value.into()),
            timestamp: self.wire.now(),
        };
        let request = requests::produce([(key, kafka_batch::build(&[record], (-1, -1, -1)))], 1_000);
        requests::produced(&self.request(node, PRODUCE, request), key)
    }

    /// Reads a partition from its leader, and retries until it has all committed records.
    fn read(&mut self, key: PartitionKey) -> logs::CommittedLog {
        self.run(async move |wire| logs::read(wire, key).await)
    }

    /// The lines of a node's log that contain `text`.
    fn logged(&self, node: usize, text: &str) -> Vec<String> {
        let (log, name) = (self.log.0.lock().expect("no panic"), format!(" node={node}}}"));
        let lines = str::from_utf8(&log).expect("text").lines();
        (lines
            .filter(|line| line.contains(&name) && line.contains(text))
            .map(String::from))
        .collect()
    }
}
