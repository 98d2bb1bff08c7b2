//! `cub kafka-ready`, from Confluent's images.

use std::{path::PathBuf, time::Duration};

use clap::{ArgMatches, CommandFactory, Parser};
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::ClientError;
use millrace_net::kafka::messages::DescribeClusterRequest;

use super::{
    connect::{IN_ERRORS, ToolClient, missing_brokers},
    flags,
    tool::Tool,
};

const USE_BROKER: &str = "The brokers keep the metadata: use `cub kafka-ready -b HOST:PORT BROKERS SECONDS`";
const USE_NC: &str = "Wait for the port with `until nc -z HOST PORT; do sleep 1; done`";

pub(super) const TOOL: Tool = Tool {
    name: "cub",
    command: Cub::command,
    unsupported: &[
        ("-z", USE_BROKER),
        ("--zookeeper_connect", USE_BROKER),
        ("-s", "Set security.protocol in the file of -c"),
        ("--security-protocol", "Set security.protocol in the file of -c"),
        ("zk-ready", USE_BROKER),
        ("sr-ready", USE_NC),
        ("kr-ready", USE_NC),
        ("connect-ready", USE_NC),
        ("ensure-topic", "Use `kafka-topics --create --if-not-exists`"),
        ("listeners", "Leave it out: the broker derives its listeners"),
    ],
    usage_code: 2,
    run,
};

/// Waits for a cluster.
#[derive(Parser)]
enum Cub {
    /// Waits until enough brokers are up.
    KafkaReady {
        /// How many brokers must be up.
        expected_brokers: usize,
        /// How long to wait, seconds.
        timeout: u32,
        /// Brokers of the cluster, separated by commas.
        #[arg(short, long = "bootstrap_broker_list", alias = IN_ERRORS, value_name = "HOST:PORT")]
        bootstrap: String,
        /// File with client properties, such as those for TLS and SASL.
        #[arg(short, long, alias = "command-config", value_name = "FILE")]
        config: Option<PathBuf>,
    },
}

fn run(matches: &ArgMatches) -> Result<String, ClientError> {
    let Cub::KafkaReady {
        expected_brokers,
        timeout,
        bootstrap,
        config,
    } = flags::options(matches);
    let client = ToolClient::new(&bootstrap, config.as_deref(), &[])?;
    client.connect_when(Duration::from_secs(timeout.into()), |cluster| {
        Ok(missing_brokers(count_brokers(cluster)?, expected_brokers))
    })?;
    Ok(String::new())
}

/// Metadata keeps a fenced broker for a moment, so that clients change leaders without a backoff.
/// DescribeCluster does not, but it knows only what a quorum has recorded.
fn count_brokers(cluster: &mut Cluster) -> Result<usize, ClientError> {
    let mut brokers = cluster.metadata(Some(&[]))?.brokers;
    let described = cluster.any().call(0, &DescribeClusterRequest::default())?;
    ClientError::check(described.error_code, described.error_message.as_ref())?;
    brokers.retain(|broker| described.brokers.iter().any(|it| it.broker_id == broker.node_id));
    Ok(brokers.len())
}
