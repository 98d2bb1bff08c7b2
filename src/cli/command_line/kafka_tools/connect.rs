//! The cluster of a tool, and how long the tool waits for it. Profiles and variables play no part.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use millrace_cli_common::{
    properties,
    requests::{Cluster, attempts::Attempts},
};
use millrace_client::requests::{ClientError, Target};
use millrace_net::address;

use super::tool::refused;

/// The wait of a tool that only looks, as health checks do. It ends within their usual timeout of 5 s.
pub(super) const CHECK_WAIT: Duration = Duration::from_secs(3);
/// The wait of other tools, which an init container may start before the broker. It is Kafka's
/// default for `default.api.timeout.ms` and `max.block.ms`.
pub(super) const WORK_WAIT: Duration = Duration::from_secs(60);
/// The client property that replaces both waits.
pub(super) const WAIT_PROPERTY: &str = "default.api.timeout.ms";

/// The name that the client's errors give the flag for brokers. Every tool takes it, so that their advice works.
pub(super) const IN_ERRORS: &str = "bootstrap";

/// Names and values, as in a file of Java's.
pub(super) type Properties = BTreeMap<String, String>;

/// The flags by which administrative tools name their cluster.
#[derive(clap::Args)]
pub(super) struct Server {
    /// Brokers of the cluster, separated by commas.
    #[arg(long, alias = IN_ERRORS, value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// File with client properties, such as those for TLS and SASL.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
}

impl Server {
    pub(super) fn client(&self) -> Result<ToolClient, ClientError> {
        ToolClient::new(&self.bootstrap_server, self.command_config.as_deref(), &[])
    }
}

/// A cluster with the client properties for it.
pub(super) struct ToolClient {
    pub(super) target: Target,
    properties: Properties,
}

impl ToolClient {
    /// The properties in `overrides` replace those of the `file`.
    pub(super) fn new(brokers: &str, file: Option<&Path>, overrides: &[(String, String)]) -> Result<Self, ClientError> {
        let mut all = file.map(properties::read_client_file).transpose()?.unwrap_or_default();
        all.extend(overrides.iter().cloned());
        let origin = file.map_or_else(|| "client properties".to_owned(), |file| file.display().to_string());
        Ok(Self {
            target: Target {
                bootstrap: with_hosts(brokers),
                security: Arc::new(properties::security(&origin, &all)?),
            },
            properties: all,
        })
    }

    /// The value of a property, unless it is empty.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.properties
            .get(name)
            .map(|value| value.trim())
            .filter(|value| !value.is_empty())
    }

    /// The time in a property, if it is set.
    pub(super) fn duration(&self, name: &str) -> Result<Option<Duration>, ClientError> {
        let parse = |value: &str| match value.parse() {
            Ok(ms) => Ok(Duration::from_millis(ms)),
            Err(_) => Err(refused(format!("{name}={value}: write a number of milliseconds"))),
        };
        self.get(name).map(parse).transpose()
    }

    /// The time of [`WAIT_PROPERTY`], or else `default`.
    pub(super) fn wait_or(&self, default: Duration) -> Result<Duration, ClientError> {
        Ok(self.duration(WAIT_PROPERTY)?.unwrap_or(default))
    }

    /// Connects once the cluster has a broker. `wait` applies without [`WAIT_PROPERTY`].
    pub(super) fn connect(&self, wait: Duration) -> Result<Cluster, ClientError> {
        self.connect_when(self.wait_or(wait)?, |cluster| {
            Ok(missing_brokers(cluster.metadata(Some(&[]))?.brokers.len(), 1))
        })
    }

    /// Connects once `missing` names nothing that the cluster lacks. A refusal ends the wait at once.
    pub(super) fn connect_when(
        &self,
        wait: Duration,
        mut missing: impl FnMut(&mut Cluster) -> Result<Option<ClientError>, ClientError>,
    ) -> Result<Cluster, ClientError> {
        let start = Instant::now();
        let mut attempts = Attempts::new(wait);
        loop {
            let attempt = Cluster::connect(&self.target).and_then(|mut cluster| Ok((missing(&mut cluster)?, cluster)));
            let failure = match attempt {
                Ok((None, cluster)) => return Ok(cluster),
                Ok((Some(lack), _)) => lack,
                Err(error) if error.passes() => error,
                Err(error) => return Err(error),
            };
            // `Attempts` alone would try a silent broker twice, and so outlast a health check.
            if start.elapsed() >= wait || !attempts.wait_next_after(&failure) {
                return Err(failure);
            }
        }
    }
}

/// The failure if the `count` of brokers that are up is below `expected`.
pub(super) fn missing_brokers(count: usize, expected: usize) -> Option<ClientError> {
    (count < expected).then(|| refused(format!("only {count} of {expected} expected brokers are up")))
}

/// The properties of a `file`, and then those of `overrides`.
pub(super) fn read_properties(file: Option<&Path>, overrides: &[(String, String)]) -> Result<Properties, ClientError> {
    let mut all = file.map(properties::read).transpose()?.unwrap_or_default();
    all.extend(overrides.iter().cloned());
    Ok(all)
}

/// Java's clients take an address without a host, such as `:9092`, for this machine.
fn with_hosts(brokers: &str) -> String {
    let completed = address::of_brokers(brokers).into_iter().map(|(protocol, address)| {
        let protocol = protocol.map(|protocol| format!("{protocol}://")).unwrap_or_default();
        let host = if address.starts_with(':') { "localhost" } else { "" };
        format!("{protocol}{host}{address}")
    });
    completed.collect::<Vec<_>>().join(",")
}
