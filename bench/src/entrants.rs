//! The targets of a comparison, the settings they run with, and the pairs whose ratios are
//! reported.

use std::{
    path::{Path, PathBuf},
    thread,
};

use crate::{
    Outcome,
    memory::Memory,
    target::{self, Product, Target, kafka},
};

/// Options that name the builds of Millrace and Kafka, and their memory.
#[derive(clap::Args, Clone)]
pub(crate) struct Builds {
    /// Folder in which Kafka's jars are kept.
    #[arg(long, default_value = "target/bench-cache")]
    cache: PathBuf,
    /// The millrace binary [default: the one beside this program]
    #[arg(long, value_name = "BINARY")]
    millrace: Option<PathBuf>,
    /// Another millrace binary to compare with, such as the last release.
    #[arg(long, value_name = "BINARY")]
    pub baseline: Option<PathBuf>,
    /// Version of Apache Kafka.
    #[arg(long, default_value = "4.4.0")]
    pub kafka_version: String,
    /// Leave Apache Kafka out.
    #[arg(long)]
    pub no_kafka: bool,
    /// Kafka's heap and Millrace's `memory`, for each node, such as 256MiB or 2g.
    #[arg(long, default_value = "1g")]
    pub memory: Memory,
}

impl Builds {
    /// The millrace binary that is measured.
    pub(crate) fn binary(&self) -> Outcome<PathBuf> {
        target::millrace(self.millrace.as_deref())
    }

    /// The folder of Kafka's jars, which are fetched once.
    pub(crate) fn jars(&self) -> Outcome<PathBuf> {
        kafka::fetch(&self.cache, &self.kafka_version)
    }

    pub(crate) fn millrace(&self, binary: &Path, nodes: usize, settings: Vec<String>) -> Target {
        Target::Millrace {
            binary: binary.into(),
            memory: self.memory.to_string(),
            settings,
            nodes,
        }
    }

    pub(crate) fn kafka(&self, nodes: usize, settings: Vec<String>) -> Outcome<Target> {
        Ok(Target::Kafka {
            lib: self.jars()?,
            version: self.kafka_version.clone(),
            heap: self.memory.heap(),
            settings,
            nodes,
        })
    }
}

/// Options that choose the targets.
#[derive(clap::Args, Clone)]
pub(crate) struct Choice {
    #[command(flatten)]
    pub builds: Builds,
    /// Measure NATS JetStream, too, with this `nats-server` (2.10 or later).
    #[arg(long)]
    nats: Option<PathBuf>,
    /// Measure Redis streams, too, with this `redis-server`.
    #[arg(long)]
    redis: Option<PathBuf>,
    /// Another running broker to compare with, NAME=HOST:PORT. May be repeated.
    #[arg(long = "target")]
    targets: Vec<String>,
    /// Nodes of each side. With several, partitions have up to three replicas and
    /// min.insync.replicas is 2.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
}

/// Replicas of each partition on this number of `nodes`.
pub(crate) fn replicas_on<N: Ord + From<u8>>(nodes: N) -> N {
    nodes.min(3.into())
}

impl Choice {
    /// Replicas of each partition in a cluster; `None` leaves them to the workload.
    pub(crate) fn replicas(&self) -> Option<i16> {
        self.is_cluster().then(|| replicas_on(self.nodes).cast_signed())
    }

    /// Nodes of each side.
    pub(crate) fn nodes(&self) -> u16 {
        self.nodes
    }

    /// Bytes of records that fill the caches of all nodes. Millrace keeps up to 3/8 of `memory`.
    pub(crate) fn cached_bytes(&self) -> u64 {
        self.builds.memory.0 / 2 * u64::from(self.nodes) / u64::from(replicas_on(self.nodes))
    }

    fn is_cluster(&self) -> bool {
        self.nodes > 1
    }

    /// A variant with these topic settings, and with those that all variants have.
    fn variant(&self, name: &str, configs: &[(&str, &str)]) -> Variant {
        let shared = self.is_cluster().then_some(&("min.insync.replicas", "2"));
        let configs = shared.into_iter().chain(configs);
        Variant {
            name: name.into(),
            configs: configs.map(|(name, value)| ((*name).into(), (*value).into())).collect(),
        }
    }

    pub(crate) fn variants_of(&self, product: Product) -> Vec<Variant> {
        let never = i64::MAX.to_string();
        let unflushed = [("flush.messages", never.as_str())];
        match product {
            Product::Millrace => {
                let mut variants = vec![
                    self.variant("Millrace", &[]),
                    self.variant("Millrace, relaxed flush", &unflushed),
                    self.variant(MEMORY, &IN_MEMORY),
                ];
                variants.extend((self.is_cluster()).then(|| self.variant(MAJORITY, &[("commit.quorum", "majority")])));
                variants
            }
            Product::Kafka => vec![
                self.variant("Kafka", &[]),
                self.variant("Kafka, flushing", &[("flush.messages", "1")]),
            ],
            Product::Floor => vec![self.variant(FLOOR, &[]), self.variant(FLOOR_WRITTEN, &unflushed)],
        }
    }
}

const IN_MEMORY: [(&str, &str); 1] = [("durability", "memory")];

/// Name in reports of Millrace with a shard on each core and `core.endpoints`.
const CORES: &str = "Millrace, core endpoints";
/// Name in reports of Millrace with `durability=memory`.
const MEMORY: &str = "Millrace, memory";
/// Name in reports of Millrace with `commit.quorum=majority`.
const MAJORITY: &str = "Millrace, majority";
/// Name in reports of the binary that `--baseline` gives.
const BASELINE: &str = "Millrace, baseline";
/// The same with `durability=memory`.
const BASELINE_MEMORY: &str = "Millrace, baseline, memory";
/// Name of NATS in reports.
const NATS: &str = "NATS";
/// Name of Redis in reports.
const REDIS: &str = "Redis";
/// End of their names if they flush before they acknowledge.
const FLUSHING: &str = ", flushing";
/// Name of the floor in reports.
const FLOOR: &str = "Floor";
/// Name of the floor without flushes.
const FLOOR_WRITTEN: &str = "Floor, written";

/// A target with certain topic settings.
pub(crate) struct Variant {
    /// Name in reports.
    pub name: String,
    /// Topic settings, name and value.
    pub configs: Vec<(String, String)>,
}

/// A target with its variants.
pub(crate) struct Entrant {
    /// Name of its folder.
    pub name: String,
    /// How it is started.
    pub target: Target,
    /// Measured one after the other.
    pub variants: Vec<Variant>,
}

/// Millrace alone, with these settings.
pub(crate) fn millrace(choice: &Choice, with: &[&str]) -> Outcome<Entrant> {
    let mut choice = choice.clone();
    choice.builds.no_kafka = true;
    let mut entrant = all(&choice)?.swap_remove(0);
    if let Target::Millrace { settings, .. } = &mut entrant.target {
        settings.extend(with.iter().map(|setting| (*setting).to_owned()));
    }
    Ok(entrant)
}

/// All targets, in the order of a round.
///
/// # Errors
/// Kafka cannot be downloaded, or a `--target` is malformed.
pub(crate) fn all(choice: &Choice) -> Outcome<Vec<Entrant>> {
    let entrant = |name: &str, target, variants| Entrant {
        name: name.into(),
        target,
        variants,
    };
    let variant = |name: &str| choice.variant(name, &[]);
    let nodes = usize::from(choice.nodes);
    let binary = choice.builds.binary()?;
    let millrace = |binary: &Path, settings: &[String]| choice.builds.millrace(binary, nodes, settings.to_vec());
    let mut all = vec![entrant(
        "millrace",
        millrace(&binary, &[]),
        choice.variants_of(Product::Millrace),
    )];
    if let Some(binary) = &choice.builds.baseline {
        all.push(entrant(
            "baseline",
            millrace(binary, &[]),
            vec![variant(BASELINE), choice.variant(BASELINE_MEMORY, &IN_MEMORY)],
        ));
    }
    if !choice.is_cluster() {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let settings = [format!("cores={cores}"), "core.endpoints=true".into()];
        all.push(entrant(
            "millrace-cores",
            millrace(&binary, &settings),
            vec![variant(CORES)],
        ));
    }
    let floor = Target::Floor {
        nodes: replicas_on(nodes),
    };
    all.push(entrant("floor", floor, choice.variants_of(Product::Floor)));
    if !choice.builds.no_kafka {
        let target = choice.builds.kafka(nodes, Vec::new())?;
        all.push(entrant("kafka", target, choice.variants_of(Product::Kafka)));
    }
    // They are started alone, and not compared with a cluster.
    let flushing: &[bool] = if choice.is_cluster() { &[] } else { &[false, true] };
    for is_flushing in flushing.iter().copied() {
        let mut add = |name: &str, target| {
            let name = format!("{name}{}", if is_flushing { FLUSHING } else { "" });
            all.push(entrant(&name, target, vec![variant(&name)]));
        };
        if let Some(binary) = choice.nats.clone() {
            add(NATS, Target::Nats { binary, is_flushing });
        }
        if let Some(binary) = choice.redis.clone() {
            add(REDIS, Target::Redis { binary, is_flushing });
        }
    }
    for given in &choice.targets {
        let (name, address) = given.split_once('=').ok_or("--target takes NAME=HOST:PORT")?;
        let target = Target::External {
            address: address.into(),
            product: None,
        };
        all.push(entrant(name, target, vec![variant(name)]));
    }
    Ok(all)
}

/// Keeps the variants with these names, or all if there is none.
///
/// # Errors
/// A name is unknown.
pub(crate) fn select(mut entrants: Vec<Entrant>, names: &[String]) -> Outcome<Vec<Entrant>> {
    let known: Vec<&String> = entrants.iter().flat_map(|e| &e.variants).map(|v| &v.name).collect();
    if let Some(unknown) = names.iter().find(|name| !known.contains(name)) {
        return Err(format!("no variant is called {unknown:?}; there are {known:?}").into());
    }
    entrants.retain_mut(|entrant| {
        entrant.variants.retain(|v| names.is_empty() || names.contains(&v.name));
        !entrant.variants.is_empty()
    });
    Ok(entrants)
}

/// The pairs of variants to compare, and what each comparison shows.
pub(crate) fn pairs(choice: &Choice) -> Vec<(String, String, String)> {
    let pair = |a: &str, b: &str, c: &str| (a.to_owned(), b.to_owned(), c.to_owned());
    let alone = !choice.is_cluster();
    let kafka = !choice.builds.no_kafka;
    let mut pairs = Vec::new();
    if kafka {
        pairs.extend([
            pair(
                "Millrace",
                "Kafka",
                "defaults: Millrace flushes before it acknowledges, Kafka does not",
            ),
            pair(
                "Millrace",
                "Kafka, flushing",
                "equal durability: both flush before they acknowledge",
            ),
            pair(MEMORY, "Kafka", "equal durability: neither waits for the disk"),
            pair(
                "Millrace, relaxed flush",
                "Kafka",
                "equal durability: neither flushes before it acknowledges",
            ),
        ]);
    }
    if !alone {
        pairs.push(pair(
            MAJORITY,
            "Millrace",
            "a record waits for two of three replicas, or for all",
        ));
    }
    if kafka && alone {
        pairs.push(pair(
            CORES,
            "Kafka",
            "defaults, but with one shard on each core, to which clients connect directly",
        ));
    }
    if kafka {
        pairs.extend([
            pair(
                FLOOR,
                "Kafka",
                "what a server that flushes can reach on this machine, relative to Kafka, which does not flush",
            ),
            pair(
                FLOOR_WRITTEN,
                "Kafka",
                "what a server can reach on this machine if neither side flushes",
            ),
        ]);
    }
    let others = [choice.nats.as_ref().map(|_| NATS), choice.redis.as_ref().map(|_| REDIS)];
    for other in others.into_iter().flatten().filter(|_| alone) {
        let flushing = format!("{other}{FLUSHING}");
        pairs.push(pair(
            "Millrace",
            &flushing,
            "equal durability: both flush before they acknowledge",
        ));
        pairs.push(pair(
            "Millrace, relaxed flush",
            other,
            "neither flushes before it acknowledges",
        ));
        pairs.push(pair(MEMORY, other, "neither waits for the disk"));
    }
    if choice.builds.baseline.is_some() {
        pairs.push(pair("Millrace", BASELINE, "two builds, each with its defaults"));
        pairs.push(pair(MEMORY, BASELINE_MEMORY, "two builds, each with durability=memory"));
    }
    for given in &choice.targets {
        if let Some((name, _)) = given.split_once('=') {
            pairs.push(pair("Millrace", name, "each with its defaults"));
        }
    }
    let distance = "distance to the floor at equal durability";
    pairs.push(pair("Millrace", FLOOR, distance));
    pairs.push(pair("Millrace, relaxed flush", FLOOR_WRITTEN, distance));
    if alone {
        pairs.extend([
            pair(CORES, FLOOR, distance),
            pair(
                CORES,
                "Millrace",
                "one shard on each core, to which clients connect directly, relative to the default",
            ),
        ]);
    }
    pairs
}
