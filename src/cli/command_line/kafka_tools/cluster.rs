//! `kafka-cluster`: the id and the brokers of a cluster.

use std::path::PathBuf;

use clap::{ArgMatches, CommandFactory, Parser};
use millrace_client::requests::{ClientError, terminal::escaped};
use millrace_net::kafka::messages::{DescribeClusterRequest, DescribeClusterResponse};

use super::{
    connect::{CHECK_WAIT, IN_ERRORS, ToolClient},
    flags,
    tool::Tool,
};

pub(super) const TOOL: Tool = Tool {
    name: "kafka-cluster",
    command: ClusterTool::command,
    unsupported: &[
        ("-C", "Millrace has no separate controllers: use -b HOST:PORT"),
        ("unregister", "Use `millrace cluster remove-node`"),
    ],
    usage_code: 1,
    run,
};

/// Shows the id or the brokers of a cluster.
#[derive(Parser)]
enum ClusterTool {
    /// Prints the id of the cluster.
    ClusterId(BootstrapOptions),
    /// Lists the brokers with their addresses.
    ListEndpoints {
        #[command(flatten)]
        connection: BootstrapOptions,
        /// Also list the brokers that are down.
        #[arg(long)]
        include_fenced_brokers: bool,
    },
}

#[derive(clap::Args)]
struct BootstrapOptions {
    /// Brokers of the cluster, separated by commas.
    #[arg(long, short, alias = IN_ERRORS, value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// File with client properties, such as those for TLS and SASL.
    #[arg(long, short, visible_alias = "config", value_name = "FILE")]
    command_config: Option<PathBuf>,
}

impl BootstrapOptions {
    fn describe(&self, include_fenced_brokers: bool) -> Result<DescribeClusterResponse, ClientError> {
        let client = ToolClient::new(&self.bootstrap_server, self.command_config.as_deref(), &[])?;
        let request = DescribeClusterRequest {
            include_fenced_brokers,
            ..Default::default()
        };
        let response = client.connect(CHECK_WAIT)?.any().call(2, &request)?;
        ClientError::check(response.error_code, response.error_message.as_ref())?;
        Ok(response)
    }
}

fn run(matches: &ArgMatches) -> Result<String, ClientError> {
    match flags::options(matches) {
        ClusterTool::ClusterId(connection) => {
            let id = connection.describe(false)?.cluster_id;
            Ok(format!("Cluster ID: {}\n", escaped(&id)))
        }
        ClusterTool::ListEndpoints {
            connection,
            include_fenced_brokers,
        } => Ok(endpoints(connection.describe(include_fenced_brokers)?)),
    }
}

fn endpoints(mut cluster: DescribeClusterResponse) -> String {
    cluster.brokers.sort_by_key(|broker| broker.broker_id);
    let brokers = &cluster.brokers;
    let host_width = brokers.iter().map(|broker| broker.host.len()).max().unwrap_or(0);
    let racks = brokers.iter().filter_map(|broker| broker.rack.as_ref());
    let rack_width = racks.map(|rack| rack.len()).max().unwrap_or(10);
    let line = |[id, host, port, rack, state, kind]: [&str; 6]| {
        format!("{id:10} {host:host_width$} {port:10} {rack:rack_width$} {state:10} {kind:15}\n")
    };
    let mut text = line(["ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE"]);
    for broker in brokers {
        text += &line([
            &broker.broker_id.to_string(),
            &escaped(&broker.host),
            &broker.port.to_string(),
            &escaped(broker.rack.as_deref().unwrap_or("null")),
            if broker.is_fenced { "fenced" } else { "unfenced" },
            "broker",
        ]);
    }
    text
}
