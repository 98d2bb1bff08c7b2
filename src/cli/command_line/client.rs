//! `millrace client`: who uses the cluster, and how much.

use std::time::Duration;

use clap::Subcommand;
use indicatif::HumanBytes;
use millrace_broker::kafka::common::clients::{CLIENTS_MAX, ClientList, ClientRow, ClientsQuery};
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, tell};

use super::{
    At,
    brokers::{command_all, complete},
};
use crate::output::{Output, or_dash, show, table};

pub(super) const OWN_ONLY: &str = "only the clients of your own user are shown: others need Describe on the cluster";

/// `millrace client …`
#[derive(Subcommand)]
pub enum Client {
    /// Shows the clients of the last five minutes: throttled ones first, and then the busiest.
    ///
    /// A client is a user with a client id, a software and an address. Rates and latencies are of the last 5 to 10 s.
    /// Errors and throttled time count from when it was first seen.
    List {
        /// Only the clients of this user.
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        /// Only the clients with this client id.
        #[arg(long, value_name = "ID")]
        client_id: Option<String>,
        /// Only the clients that write or read this topic, with their bytes in it.
        #[arg(long, value_name = "TOPIC")]
        topic: Option<String>,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
}

impl Client {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self) -> Result<String, ClientError> {
        let Self::List {
            user,
            client_id,
            topic,
            output,
            at,
        } = self;
        let mut cluster = Cluster::connect(&at.target()?)?;
        match &topic {
            Some(topic) => _ = cluster.topic(&topic.as_str().into())?,
            None => _ = cluster.metadata(Some(&[]))?,
        }
        let query = ClientsQuery {
            user: user.map(|user| format!("User:{}", user_name(&user))),
            client_id,
            topic,
            text: None,
            limit: CLIENTS_MAX,
        };
        let (list, mut missing) = ask(&cluster, &query)?;
        if list.left_out > 0 {
            missing.push(format!(
                "a broker names only its {CLIENTS_MAX} busiest: use --user, --client-id or --topic"
            ));
        }
        if list.is_own_only {
            tell(format_args!("millrace: {OWN_ONLY}"));
        }
        let text = show(output, &list.clients, |all| {
            table(HEAD, &Vec::from_iter(all.iter().map(cells)))
        });
        complete(text, "clients", &missing)
    }
}

/// The clients of the brokers in the latest metadata, and why some brokers are missing.
pub(super) fn ask(cluster: &Cluster, query: &ClientsQuery) -> Result<(ClientList, Vec<String>), ClientError> {
    let answers = command_all(cluster, query)?;
    let list = ClientList::merge(answers.by_broker.into_values());
    let mut missing = answers.silent;
    missing.extend((list.cut_off.iter()).map(|node| {
        format!("node {node} cannot reach the quorum, and may not know of all nodes: see `millrace cluster status`")
    }));
    Ok((list, missing))
}

fn user_name(principal: &str) -> &str {
    principal.strip_prefix("User:").unwrap_or(principal)
}

pub(super) const HEAD: [&str; 13] = [
    "user",
    "client id",
    "in/s",
    "out/s",
    "requests/s",
    "latency",
    "throttled",
    "errors",
    "last error",
    "busiest partitions",
    "connections",
    "address",
    "software",
];

pub(super) fn cells(row: &ClientRow) -> [String; 13] {
    let text = |text: &str| or_dash(Some(text).filter(|text| !text.is_empty()));
    let partitions = (row.busiest_partitions.iter()).map(|busy| format!("{}-{}", busy.topic, busy.partition));
    let partitions = Vec::from_iter(partitions.chain(row.lacks_partitions.then(|| "?".to_owned())));
    let throttled = Duration::from_millis(row.throttled_ms);
    let throttled = match row.throttled_share > 0.0 {
        true => format!("{throttled:.1?},now"),
        false => format!("{throttled:.1?}"),
    };
    [
        user_name(&row.name.user).to_owned(),
        text(&row.name.client_id),
        byte_rate(row.rates.bytes_in),
        byte_rate(row.rates.bytes_out),
        format!("{:.1}", row.requests_per_s),
        or_dash((row.timed_requests > 0).then(|| format!("{:.1}ms", row.latency_mean_us as f64 / 1e3))),
        or_dash((row.throttled_ms > 0).then_some(throttled)),
        row.errors.to_string(),
        or_dash(row.last_error.as_ref().map(|error| &error.name)),
        text(&partitions.join(",")),
        row.connections.to_string(),
        row.name.address.to_string(),
        text(&row.name.software),
    ]
}

/// Bytes a second as one word.
pub(super) fn byte_rate(bytes: f64) -> String {
    HumanBytes(bytes as u64).to_string().replace(' ', "")
}
