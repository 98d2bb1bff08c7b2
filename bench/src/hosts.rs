//! Clusters that run already, usually on other hosts. With any of them `compare` starts no target, because one on
//! loopback would be no fair match.

use millrace_client::requests::wire;
use millrace_net::kafka::messages::{ApiVersionsRequest, MetadataRequest};

use crate::{
    Outcome,
    entrants::{Choice, Entrant, replicas_on},
    floor_server,
    target::{Product, Target},
};

/// The options of [`Choice`] that add targets.
const STARTED: [&str; 4] = ["baseline", "nats", "redis", "targets"];
/// The start of the name of a feature that only Millrace has.
const OWN_FEATURE: &str = "millrace.";

/// Options that name running targets.
#[derive(clap::Args)]
pub(crate) struct Hosts {
    /// Measure the running Millrace at this address, and start no target. Give its number of nodes as --nodes.
    #[arg(long, value_name = "HOST:PORT", conflicts_with_all = STARTED, conflicts_with = "millrace")]
    millrace_at: Option<String>,
    /// The same for a running Kafka.
    #[arg(long, value_name = "HOST:PORT", conflicts_with_all = STARTED, conflicts_with = "no_kafka")]
    kafka_at: Option<String>,
    /// The same for the leader of a running `floor-server`.
    #[arg(long, value_name = "HOST:PORT", conflicts_with_all = STARTED)]
    floor_at: Option<String>,
}

impl Hosts {
    pub(crate) fn is_empty(&self) -> bool {
        self.millrace_at.is_none() && self.kafka_at.is_none() && self.floor_at.is_none()
    }

    /// The named targets.
    ///
    /// # Errors
    /// One does not respond, or is not what the options say.
    pub(crate) fn entrants(&self, choice: &Choice) -> Outcome<Vec<Entrant>> {
        let mut entrants = Vec::new();
        for (name, product, address) in [
            ("millrace", Product::Millrace, &self.millrace_at),
            ("floor", Product::Floor, &self.floor_at),
            ("kafka", Product::Kafka, &self.kafka_at),
        ] {
            let Some(address) = address else { continue };
            check(address, product, choice.nodes().into()).map_err(|error| format!("--{name}-at: {error}"))?;
            entrants.push(Entrant {
                name: name.into(),
                target: Target::External {
                    address: address.clone(),
                    product: Some(product),
                },
                variants: choice.variants_of(product),
            });
        }
        Ok(entrants)
    }
}

/// Checks that a report would name the target and its replicas correctly.
fn check(address: &str, product: Product, nodes: usize) -> Outcome<()> {
    let mut stream = wire::connect(address)?;
    let no_topics = MetadataRequest {
        topics: Some(Vec::new()),
        ..Default::default()
    };
    let metadata = wire::call(&mut stream, 5, &no_topics)?;
    let versions = ApiVersionsRequest {
        client_software_name: "millrace-bench".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    };
    let features = wire::call(&mut stream, 3, &versions)?.supported_features;
    let floor_nodes = metadata.cluster_id.as_deref().and_then(floor_server::nodes_in);
    let found = match floor_nodes {
        Some(_) => Product::Floor,
        None if features.iter().any(|feature| feature.name.starts_with(OWN_FEATURE)) => Product::Millrace,
        None => Product::Kafka,
    };
    if found != product {
        return Err(format!("{address} is {}, not {}", found.name(), product.name()).into());
    }
    // With `core.endpoints` each core is a broker, so only the replicas are compared.
    let possible = replicas_on(metadata.brokers.len());
    let replicas = replicas_on(nodes);
    match floor_nodes {
        Some(count) if count != replicas => Err(format!(
            "{address} has {} followers, and --nodes {nodes} needs {}: name the leader, and start it with --follower",
            count - 1,
            replicas - 1
        )
        .into()),
        None if possible != replicas => {
            Err(format!("--nodes is {nodes}, but the cluster at {address} needs --nodes {possible}").into())
        }
        _ => Ok(()),
    }
}
