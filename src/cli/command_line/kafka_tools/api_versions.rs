//! `kafka-broker-api-versions`: the versions that each broker serves.
//!
//! As with Kafka's tool, success means that a broker of `--bootstrap-server` has answered. A health
//! check often runs where the advertised addresses cannot be reached.

use std::{collections::BTreeMap, time::Duration};

use clap::{ArgMatches, CommandFactory, Parser};
use millrace_client::requests::{ClientError, Connection, terminal::escaped};
use millrace_net::kafka::{
    apis::{self, SERVED},
    messages::{ApiVersionsRequest, api_versions::ApiVersion},
};

use super::{connect::Server, flags, tool::Tool};
use crate::command_line::brokers::ask_each;

pub(super) const TOOL: Tool = Tool {
    name: "kafka-broker-api-versions",
    command: ApiVersionsTool::command,
    unsupported: &[],
    usage_code: 1,
    run,
};

/// The APIs that Kafka's tool lists and that Millrace does not serve.
const OTHER_APIS: [(i16, &str); 7] = [
    (71, "GetTelemetrySubscriptions"),
    (72, "PushTelemetry"),
    (83, "InitializeShareGroupState"),
    (84, "ReadShareGroupState"),
    (85, "WriteShareGroupState"),
    (86, "DeleteShareGroupState"),
    (87, "ReadShareGroupStateSummary"),
];

/// Shows the versions of the APIs that each broker serves.
#[derive(Parser)]
struct ApiVersionsTool {
    #[command(flatten)]
    server: Server,
}

fn run(matches: &ArgMatches) -> Result<String, ClientError> {
    let options: ApiVersionsTool = flags::options(matches);
    let mut cluster = options.server.client()?.connect(Duration::ZERO)?;
    let brokers = cluster.metadata(Some(&[]))?.brokers;
    let answers = ask_each(&cluster, |_, connection| versions(connection));
    let mut text = String::new();
    for broker in brokers {
        let host = escaped(&broker.host);
        let rack = escaped(broker.rack.as_deref().unwrap_or("null"));
        let outcome = match &answers[&broker.node_id] {
            Ok(versions) => versions_text(versions),
            Err(error) => format!("ERROR: {error}"),
        };
        text += &format!(
            "{host}:{} (id: {} rack: {rack} isFenced: false) -> {outcome}\n",
            broker.port, broker.node_id
        );
    }
    Ok(text)
}

fn versions(connection: &mut Connection) -> Result<Vec<ApiVersion>, ClientError> {
    let request = ApiVersionsRequest {
        client_software_name: TOOL.name.into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    };
    let response = connection.call(3, &request)?;
    ClientError::check(response.error_code, None)?;
    Ok(response.api_keys)
}

fn versions_text(versions: &[ApiVersion]) -> String {
    let served = SERVED.iter().map(|it| (it.api as i16, format!("{:?}", it.api)));
    let others = OTHER_APIS.map(|(key, name)| (key, name.to_owned()));
    let names: BTreeMap<i16, String> = served.chain(others).collect();
    let mut states: BTreeMap<i16, String> = names.keys().map(|key| (*key, "UNSUPPORTED".to_owned())).collect();
    states.extend(versions.iter().map(|offered| (offered.api_key, range_text(offered))));
    let line = |(key, state): (&i16, &String)| {
        let name = names.get(key).map_or("UNKNOWN", String::as_str);
        format!("\t{name}({key}): {state}")
    };
    format!("(\n{}\n)", states.iter().map(line).collect::<Vec<_>>().join(",\n"))
}

fn range_text(offered: &ApiVersion) -> String {
    let range = if offered.min_version == offered.max_version {
        offered.min_version.to_string()
    } else {
        format!("{} to {}", offered.min_version, offered.max_version)
    };
    match apis::find(offered.api_key) {
        None => range,
        Some(known) if known.max < offered.min_version => format!("{range} [unusable: node too new]"),
        Some(known) if known.min > offered.max_version => format!("{range} [unusable: node too old]"),
        Some(known) => format!("{range} [usable: {}]", known.max.min(offered.max_version)),
    }
}
