//! A client's counters by name, for any metrics library.

use std::{fmt, sync::Arc};

use crate::{driver::Observer, network::Machine};

/// Reads a client's counters from any thread. It does not keep the client running.
///
/// ```no_run
/// # use millrace_client::{Config, Consumer, ConsumerConfig};
/// # let consumer: Consumer = Consumer::new(&Config::new("localhost:9092"), ConsumerConfig::new())?;
/// let metrics = consumer.metrics();
/// std::thread::spawn(move || {
///     for (name, value) in metrics.read() {
///         println!("{name} {value}");
///     }
/// });
/// # Ok::<(), millrace_client::Error>(())
/// ```
#[derive(Clone)]
pub struct Metrics(Arc<dyn Fn() -> Option<Samples> + Send + Sync>);

type Samples = Vec<(&'static str, u64)>;

impl Metrics {
    pub(crate) fn new<M: Machine>(observer: Observer<M>, read: fn(&mut M) -> Samples) -> Self {
        Self(Arc::new(move || observer.access(read)))
    }

    /// The names and current values; none once the client has ended. As in Prometheus, a name that
    /// ends in `_total` is a counter, and the others are gauges.
    #[must_use]
    pub fn read(&self) -> Vec<(&'static str, u64)> {
        self.0().unwrap_or_default()
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.read()).finish()
    }
}
