//! The table of rows.

use super::{
    clients, cluster, connections, copies, groups, logins, members, records, registry, rules, site::Site, streams,
};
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

/// The row that needs `--s3`.
pub(super) const S3_ROW: &str = "tier-s3";

pub(super) const ROWS: &[Row] = &[
    Row {
        name: "backlog",
        work: "Read N batches of one record that have left the broker's memory",
        size: 30_000,
        peer: Peer::Kafka,
        run: records::backlog,
    },
    Row {
        name: "backlog-after-start",
        work: "The same right after a start, when the broker has yet to map its memory",
        size: 30_000,
        peer: Peer::Kafka,
        run: records::backlog_after_start,
    },
    Row {
        name: "mixed-backlog",
        work: "Read N MB that have left the broker's memory, a fifth of them in batches of one record",
        size: 20,
        peer: Peer::Kafka,
        run: records::mixed_backlog,
    },
    Row {
        name: "wide-backlog",
        work: "Read 200 KB of each of N partitions that have left the broker's memory",
        size: 100,
        peer: Peer::Kafka,
        run: records::wide_backlog,
    },
    Row {
        name: "wide-produce",
        work: "Write 100 batches of one record to each of N partitions",
        size: 300,
        peer: Peer::Kafka,
        run: records::wide_produce,
    },
    Row {
        name: "recent",
        work: "20 consumers read N recent batches of one record",
        size: 10_000,
        peer: Peer::Kafka,
        run: records::recent,
    },
    Row {
        name: "librdkafka",
        work: "librdkafka writes N MB to 8 partitions, and reads them",
        size: 20,
        peer: Peer::Kafka,
        run: clients::librdkafka,
    },
    Row {
        name: "java",
        work: "The same with Kafka's Java client",
        size: 20,
        peer: Peer::Kafka,
        run: clients::java,
    },
    Row {
        name: "rust",
        work: "The same with millrace-client",
        size: 20,
        peer: Peer::Kafka,
        run: clients::rust,
    },
    Row {
        name: "consume",
        work: "`consume` prints a topic of N partitions",
        size: 300,
        peer: Peer::Tool("kcat"),
        run: records::consume,
    },
    Row {
        name: "consume-key",
        work: "`consume --key --partitioner` finds a key among N MB in 100 partitions",
        size: 50,
        peer: Peer::Tool("kcat and grep"),
        run: records::consume_key,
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
        name: "search",
        work: "The console searches N MB",
        size: 20,
        peer: Peer::Tool("kcat and grep"),
        run: records::search,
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
        name: S3_ROW,
        work: "Upload N MB to the bucket of `--s3`",
        size: 20,
        peer: Peer::Tool("curl and cksum"),
        run: copies::tier_s3,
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
        name: "patterns",
        work: "20 groups follow five new topics by a pattern, beside N",
        size: 1_000,
        peer: Peer::Kafka,
        run: cluster::follow_patterns,
    },
    Row {
        name: "outage",
        work: "millrace-client writes 2,000 lone records while those of N partitions wait for a killed node",
        size: 200,
        peer: Peer::None,
        run: cluster::produce_in_outage,
    },
    Row {
        name: "metadata",
        work: "5,000 requests for the metadata of one topic, beside N",
        size: 300,
        peer: Peer::Kafka,
        run: cluster::describe_one,
    },
    Row {
        name: "list-topics",
        work: "`topic list` prints N topics, ten times",
        size: 300,
        peer: Peer::Tool("kcat"),
        run: cluster::list_topics,
    },
    Row {
        name: "commit-groups",
        work: "1,000 commits of one group, beside N",
        size: 1_000,
        peer: Peer::Kafka,
        run: groups::commit_beside_groups,
    },
    Row {
        name: "commit-partitions",
        work: "1,000 commits of one partition, by a group that has N",
        size: 300,
        peer: Peer::Kafka,
        run: groups::commit_beside_partitions,
    },
    Row {
        name: "fetch-offsets",
        work: "Fetch a group's N offsets 100 times",
        size: 300,
        peer: Peer::Kafka,
        run: groups::fetch_offsets,
    },
    Row {
        name: "list-groups",
        work: "List N groups 100 times",
        size: 1_000,
        peer: Peer::Kafka,
        run: groups::list,
    },
    Row {
        name: "group-lags",
        work: "`top` finds the lag, its age and its cause for N groups",
        size: 1_000,
        peer: Peer::None,
        run: groups::lags,
    },
    Row {
        name: "console-pages",
        work: "The console shows the overview, topics, groups, clients, a topic and a group, beside N groups",
        size: 1_000,
        peer: Peer::None,
        run: groups::console_pages,
    },
    Row {
        name: "rebalance",
        work: "Three rebalances of a classic group of N members",
        size: 300,
        peer: Peer::Kafka,
        run: members::rebalance,
    },
    Row {
        name: "lone-jobs",
        work: "500 lone jobs reach a share group's worker that has N partitions",
        size: 100,
        peer: Peer::Kafka,
        run: members::lone_jobs,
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
        name: "connections",
        work: "N connections, each with one request",
        size: 500,
        peer: Peer::Kafka,
        run: connections::plain,
    },
    Row {
        name: "list-clients",
        work: "`client list` prints N connected clients",
        // A broker takes fewer than 10,000 connections if it may open 20,000 files.
        size: 900,
        peer: Peer::None,
        run: connections::list_clients,
    },
    Row {
        name: "tls-connections",
        work: "N connections with TLS, each with one request",
        size: 100,
        peer: Peer::Kafka,
        run: connections::encrypted,
    },
    Row {
        name: "tls-read",
        work: "Read N recent MB with TLS",
        size: 20,
        peer: Peer::Kafka,
        run: connections::encrypted_read,
    },
    Row {
        name: "plain-logins",
        work: "N logins with PLAIN",
        size: 100,
        peer: Peer::Kafka,
        run: logins::plain,
    },
    Row {
        name: "oauth-logins",
        work: "N logins with an OAuth token",
        size: 100,
        peer: Peer::None,
        run: logins::oauth,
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
    Row {
        name: "add-acls",
        work: "Add 100 ACLs, one by one, beside N",
        size: 2_000,
        peer: Peer::Kafka,
        run: rules::add_acls,
    },
    Row {
        name: "producer-ids",
        work: "1,000 producers get their ids, beside N ACLs",
        size: 2_000,
        peer: Peer::Kafka,
        run: rules::producer_ids,
    },
    Row {
        name: "add-quotas",
        work: "Add 100 quotas, one by one, beside N",
        size: 2_000,
        peer: Peer::Kafka,
        run: rules::add_quotas,
    },
];
