//! The table of rows.

use super::{cluster, copies, logins, records, registry, site::Site, streams};
use crate::Outcome;

/// What a row is compared with.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Peer {
    None,
    /// Apache Kafka gets the same requests.
    Kafka,
    /// This does the same work, with a Millrace broker where it needs one.
    Tool(&'static str),
    /// The registry of `--peer-registry` gets the same requests.
    Registry,
}

impl Peer {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::None => "–",
            Self::Kafka => "Kafka",
            Self::Tool(name) => name,
            Self::Registry => "another registry",
        }
    }
}

/// A feature whose cost is measured.
pub(super) struct Row {
    pub name: &'static str,
    /// What is timed. N is the size.
    pub work: &'static str,
    /// Of the small input.
    pub size: u32,
    pub peer: Peer,
    /// Does the work for one size.
    pub run: fn(&mut Site, u32) -> Outcome<()>,
}

pub(super) const ROWS: &[Row] = &[
    Row {
        name: "backlog",
        work: "Read N batches of one record that have left the broker's memory",
        size: 30_000,
        peer: Peer::Kafka,
        run: records::backlog,
    },
    Row {
        name: "recent",
        work: "20 consumers read N recent batches of one record",
        size: 10_000,
        peer: Peer::Kafka,
        run: records::recent,
    },
    Row {
        name: "consume",
        work: "`consume` prints a topic of N partitions",
        size: 300,
        peer: Peer::Tool("kcat"),
        run: records::consume,
    },
    Row {
        name: "push",
        work: "500 lone records reach a consumer of N partitions",
        size: 200,
        peer: Peer::Tool("a fetch session"),
        run: records::push,
    },
    Row {
        name: "produce-gzip",
        work: "`produce` compresses N lines of JSON with gzip",
        size: 30_000,
        peer: Peer::Tool("kcat"),
        run: records::produce_gzip,
    },
    Row {
        name: "decode-avro",
        work: "`consume` prints N Avro records as JSON",
        size: 50_000,
        peer: Peer::None,
        run: registry::decode_avro,
    },
    Row {
        name: "registry-lookups",
        work: "N lookups by id, on 8 connections, among 1,000 schemas",
        size: 5_000,
        peer: Peer::Registry,
        run: registry::lookups,
    },
    Row {
        name: "registry-known",
        work: "Register a known schema N times",
        size: 100,
        peer: Peer::Registry,
        run: registry::register_known,
    },
    Row {
        name: "registry-start",
        work: "Start with N versions, until the first lookup",
        size: 10_000,
        peer: Peer::None,
        run: registry::start,
    },
    Row {
        name: "mirror",
        work: "Mirror N MB of another cluster",
        size: 20,
        peer: Peer::Tool("two kcats"),
        run: copies::mirror,
    },
    Row {
        name: "mirror-topics",
        work: "A mirror of N topics copies 100 lone records",
        size: 500,
        peer: Peer::None,
        run: copies::mirror_topics,
    },
    Row {
        name: "tier",
        work: "Upload N MB to a folder",
        size: 20,
        peer: Peer::Tool("cp, sync and cksum"),
        run: copies::tier,
    },
    Row {
        name: "tiered-read",
        work: "Read N MB that only a folder has",
        size: 20,
        peer: Peer::None,
        run: copies::tiered_read,
    },
    Row {
        name: "restore",
        work: "`topic restore` of N tiered MB",
        size: 20,
        peer: Peer::None,
        run: copies::restore,
    },
    Row {
        name: "new-replica",
        work: "Copy N MB to a new replica",
        size: 20,
        peer: Peer::Kafka,
        run: cluster::new_replica,
    },
    Row {
        name: "create-topics",
        work: "Create N topics",
        size: 300,
        peer: Peer::Kafka,
        run: cluster::create_many_topics,
    },
    Row {
        name: "add-topics",
        work: "Create 20 topics, one by one, beside N",
        size: 300,
        peer: Peer::Kafka,
        run: cluster::add_topics,
    },
    Row {
        name: "start",
        work: "Start after a kill, until N partitions are served",
        size: 300,
        peer: Peer::Kafka,
        run: cluster::start,
    },
    Row {
        name: "idle",
        work: "Three nodes with N quiet partitions idle for 5 s",
        size: 200,
        peer: Peer::Kafka,
        run: cluster::idle,
    },
    Row {
        name: "quiet-write",
        work: "Write to 12 quiet topics of three nodes, beside N idle partitions",
        size: 2_000,
        peer: Peer::None,
        run: cluster::quiet_write,
    },
    Row {
        name: "streams-failover",
        work: "Kafka Streams counts N words after its coordinator is killed",
        size: 200,
        peer: Peer::Kafka,
        run: streams::failover,
    },
    Row {
        name: "plain-logins",
        work: "N logins with PLAIN",
        size: 100,
        peer: Peer::Kafka,
        run: logins::plain,
    },
    Row {
        name: "kerberos-logins",
        work: "N logins with Kerberos",
        size: 20,
        peer: Peer::None,
        run: logins::kerberos,
    },
    Row {
        name: "add-users",
        work: "Add 100 users, one by one, beside N",
        size: 2_000,
        peer: Peer::Kafka,
        run: logins::add_users,
    },
];
