//! The table of broker settings. It makes [`BrokerSettings`] and its part of
//! the registry, of `docs/reference/configuration.md` and of the answers of DescribeConfigs.
//!
//! Descriptions are for users who know Kafka: what the setting does, and what happens when its
//! limit is reached. Units, ranges, defaults and other names are added by `reference.rs`.

use std::{path::PathBuf, time::Duration};

use millrace_net::text::Secret;

use super::{
    choices::{
        AdminProtocol, AuthorizerClass, GroupAssignor, GroupMigration, HugePages, LocalSocketUsers, LogFormat,
        ReplicaSelector, Runtime, SaslMechanism, SecurityProtocol, ShardPlacement, SslClientAuth, TlsVersion,
    },
    cpu_list::CpuList,
    tables::{Scope, SettingRow, define_broker_settings, is_dynamic, settings_struct},
    value::{ByteSize, Decimal, ValueKind::*},
};

/// Smallest value of the setting `memory`, bytes: each part of it still gets a few MiB.
pub const MEMORY_MIN: u64 = 64 << 20;

/// No upper bound.
pub(super) const MAX: i64 = i64::MAX;
/// The largest 32-bit integer.
pub(super) const INT: i64 = i32::MAX as i64;

define_broker_settings! {
    /// Settings of this broker that its code reads, with the values in force.
    pub struct BrokerSettings {
        "Node" {
            /// Folder that holds all data of this node. It is created if it does not exist.
            data_dir: PathBuf = "data.dir", Text, "millrace-data";
            /// Id of this broker in the cluster. It is stored in the data folder and cannot change
            /// afterwards.
            node_id: i32 = "node.id", Int(0, INT), "0";
            /// Number of shards. Each is a thread with its own core, partitions and connections. 0
            /// uses all available cores except one, which is left for the kernel's disk and network
            /// work, but at most one shard per 64MiB of `memory`. `shard.cpus` chooses the CPUs too.
            /// The container image uses at most two, unless it has a CPU limit, `memory` is set, or its data folder
            /// has had more.
            cores: usize = "cores", Int(0, 1024), "0";
            /// Whether each shard is pinned to its core. With `auto`, a shard may move if other
            /// programs use its core while other cores are idle.
            shard_placement: ShardPlacement = "shard.placement", OneOf(ShardPlacement::WORDS), "auto";
            /// How shards do their I/O. `ring` uses io_uring, and needs Linux 6.1. `glommio` uses it on Linux 5.8
            /// or later, with more CPU time. `epoll` uses threads instead, and is the slowest. `auto` picks the
            /// first of these that the host allows. With another value, the start fails if the host refuses it.
            runtime: Runtime = "runtime", OneOf(&["auto", "ring", "glommio", "epoll"]), "auto";
            /// Total memory for recent batches, caches, requests and responses. With more than four
            /// shards, the default is 256MiB for each. The default is at most half of the host or
            /// cgroup limit. The broker does not start with a value above that limit.
            memory: ByteSize = "memory", Size(MEMORY_MIN), "1GiB";
            /// Time that an idle shard polls for work before it sleeps. A higher value saves
            /// wake-ups, and keeps the core busy. A shard that finds other threads on its core
            /// sleeps instead for a while.
            spin: Duration = "spin.us", Int(0, 1_000_000), "0";
        }
        "Logging" {
            /// Log level: error, warn, info, debug, trace or off. Levels can be set per module, as
            /// in `info,millrace_engine=debug`.
            logging_level: String = "logging.level", Levels, "info", dynamic;
            /// Log format. `json` writes one object per line.
            logging_format: LogFormat = "logging.format", OneOf(LogFormat::WORDS), "text";
            /// Requests that take longer are logged, with the time of each stage; 0 logs none.
            slow_request_log: Duration = "slow.request.log.ms", Long(0, MAX), "1000", dynamic;
            /// File for the audit log of changes and denials, with one JSON object per line. If
            /// empty, entries go to standard error. To rotate the file, copy and truncate it.
            audit_log_path: Option<PathBuf> = "audit.log.path", Text, "";
            /// Also audits logins, and reads and writes of topics and groups, once per connection.
            audit_log_data_access: bool = "audit.log.data.access", Bool, "false";
        }
        "Client connections" {
            /// HOST:PORT on which clients connect. Port 0 picks a free port and prints it.
            kafka_listen: String = "kafka.listen", Text, "127.0.0.1:9092";
            /// HOST:PORT that clients are told to connect to. Needed if it differs from
            /// `kafka.listen`: behind a NAT, or when the broker listens on 0.0.0.0.
            advertise: Option<String> = "advertise", Text, "";
            /// Lists each core as a broker in Metadata, so that clients connect to the core that
            /// owns a partition. Cores use consecutive ports from that of `kafka.listen`. A core's
            /// broker id is `node.id` plus 100000 times the core's number.
            core_endpoints: bool = "core.endpoints", Bool, "false";
            /// Folder for a Unix socket of each core; none if empty. `millrace-client` on this host
            /// finds the sockets by itself, over a listener without TLS, whose login, ACLs and
            /// limits still apply. The broker does not start if it cannot create them.
            local_socket_dir: Option<PathBuf> = "local.socket.dir", Text, "";
            /// Who may connect to the local sockets: the broker's user (mode 0600), also the files'
            /// group (0660), or all users (0666). Other clients stay on TCP. Do not add clients to
            /// the broker's own group, which can read all data: give the folder a group of its own,
            /// and the setgid bit.
            local_socket_users: LocalSocketUsers = "local.socket.users", OneOf(LocalSocketUsers::WORDS), "owner";
            /// Gives a local client that asks for it a ring in shared memory, of 516KiB per
            /// connection. Rings take at most 1/32 of `memory`; further connections use the socket.
            local_rings: bool = "local.rings", Bool, "false";
            /// Maximum number of client connections. Further ones are closed at once. The limit is
            /// lower if `ulimit -Hn` does not allow that many open files. If this is not set, the limit
            /// is also at most one connection for each 32KiB of `memory`.
            max_connections: usize = "max.connections", Int(1, INT), "10000";
            /// Maximum number of client connections from one IP address. Further ones are closed at
            /// once.
            max_connections_per_ip: usize = "max.connections.per.ip", Int(1, INT), "2147483647";
            /// Per-address overrides of `max.connections.per.ip`, for example
            /// `10.0.0.1:500,10.0.0.2:100`.
            max_connections_per_ip_overrides: Vec<String> = "max.connections.per.ip.overrides", List, "";
            /// Connections without traffic for this long are closed; -1 keeps them open. A
            /// connection that is stuck in the middle of a request or response is closed after 30
            /// seconds at the latest.
            connections_max_idle: Option<Duration> = "connections.max.idle.ms", Int(-1, MAX), "600000";
            /// Maximum size of a request. A connection that sends a larger one is closed.
            socket_request_max_bytes: ByteSize = "socket.request.max.bytes", Int(1024, INT), "104857600";
            /// Maximum number of concurrent Produce requests per connection. At the limit, the
            /// broker stops reading the connection until one completes.
            max_inflight_requests_per_connection: usize =
                "max.inflight.requests.per.connection", Int(1, 10_000), "100";
        }
        "Client security" {
            /// Whether clients use TLS (`SSL`) and log in (`SASL_…`). `listeners` sets it, too.
            security_protocol: SecurityProtocol =
                "security.protocol", OneOf(SecurityProtocol::WORDS), "PLAINTEXT";
            /// File with the broker's private key and certificate chain: PEM, PKCS#12 or JKS,
            /// whatever `ssl.keystore.type` says. It is reloaded when it changes.
            ssl_keystore_location: Option<PathBuf> = "ssl.keystore.location", Text, "";
            /// Password of a key store in PKCS#12 or JKS.
            ssl_keystore_password: Option<Secret> = "ssl.keystore.password", Password, "";
            /// Password of a PEM or JKS private key, if it differs from the key store's.
            ssl_key_password: Option<Secret> = "ssl.key.password", Password, "";
            /// The private key as PEM text, in place of `ssl.keystore.location`.
            ssl_keystore_key: Option<Secret> = "ssl.keystore.key", Password, "";
            /// The certificates of `ssl.keystore.key` as PEM text.
            ssl_keystore_certificate_chain: Option<Secret> = "ssl.keystore.certificate.chain", Password, "";
            /// File with the trusted CAs or client certificates: PEM, PKCS#12 or JKS. It is
            /// reloaded when it changes.
            ssl_truststore_location: Option<PathBuf> = "ssl.truststore.location", Text, "";
            /// Password of a trust store in PKCS#12 or JKS.
            ssl_truststore_password: Option<Secret> = "ssl.truststore.password", Password, "";
            /// The trusted certificates as PEM text, in place of `ssl.truststore.location`.
            ssl_truststore_certificates: Option<Secret> = "ssl.truststore.certificates", Password, "";
            /// Whether clients must present a certificate.
            ssl_client_auth: SslClientAuth = "ssl.client.auth", OneOf(SslClientAuth::WORDS), "none";
            /// Versions of TLS that clients can use. Those before 1.2 are never served.
            ssl_enabled_protocols: Vec<TlsVersion> =
                "ssl.enabled.protocols", ListOf(TlsVersion::WORDS), "TLSv1.2,TLSv1.3";
            /// Cipher suites that clients can use, by Java's names; empty for all. Only those with
            /// AES-GCM or ChaCha20 are supported, in TLS 1.2 with ECDHE.
            ssl_cipher_suites: Vec<String> = "ssl.cipher.suites", List, "";
            /// Rules that map a certificate's distinguished name to a user name (KIP-371).
            ssl_principal_mapping_rules: String = "ssl.principal.mapping.rules", Text, "DEFAULT";
            /// SASL mechanisms that clients can use. `millrace user` sets passwords. GSSAPI is
            /// Kerberos, and needs `sasl.kerberos.keytab` and `sasl.kerberos.principal`.
            sasl_enabled_mechanisms: Vec<SaslMechanism> =
                "sasl.enabled.mechanisms", ListOf(SaslMechanism::WORDS), "SCRAM-SHA-256,SCRAM-SHA-512,PLAIN";
            /// Allows PLAIN and OAUTHBEARER without TLS. Passwords and tokens are then sent in
            /// clear text.
            sasl_plain_without_tls: bool = "sasl.plain.without.tls", Bool, "false";
            /// Location of the keys (JWKS) that verify OAUTHBEARER tokens: the identity provider's
            /// `https://` address, or `file:///PATH`. A file is reloaded when it changes.
            sasl_oauthbearer_jwks_endpoint_url: String = "sasl.oauthbearer.jwks.endpoint.url", Text, "";
            /// How often the keys are fetched. A token with an unknown key triggers an earlier
            /// fetch.
            sasl_oauthbearer_jwks_endpoint_refresh: Duration =
                "sasl.oauthbearer.jwks.endpoint.refresh.ms", Long(1, MAX), "3600000";
            /// Required value of a token's `iss` claim.
            sasl_oauthbearer_expected_issuer: Option<String> = "sasl.oauthbearer.expected.issuer", Text, "";
            /// Accepted values of a token's `aud` claim.
            sasl_oauthbearer_expected_audience: Vec<String> = "sasl.oauthbearer.expected.audience", List, "";
            /// Accepts tokens of any issuer if `sasl.oauthbearer.expected.issuer` is empty.
            sasl_oauthbearer_allow_unverified_issuer: bool =
                "sasl.oauthbearer.allow.unverified.issuer", Bool, "false";
            /// Accepts tokens made for any application if `sasl.oauthbearer.expected.audience` is empty.
            sasl_oauthbearer_allow_unverified_audience: bool =
                "sasl.oauthbearer.allow.unverified.audience", Bool, "false";
            /// The claim that holds the user name.
            sasl_oauthbearer_sub_claim_name: String = "sasl.oauthbearer.sub.claim.name", Text, "sub";
            /// Allowed difference between the provider's and the broker's clocks.
            sasl_oauthbearer_clock_skew: Duration =
                "sasl.oauthbearer.clock.skew.seconds", Int(0, 3_600), "30";
            /// Time after which clients must log in again; 0 for never (KIP-368).
            connections_max_reauth: Duration = "connections.max.reauth.ms", Long(0, MAX), "0";
            /// Per-mechanism overrides of `connections.max.reauth.ms`, for example
            /// `OAUTHBEARER:3600000`. Kafka's
            /// `listener.name.LISTENER.MECHANISM.connections.max.reauth.ms` adds an entry.
            connections_max_reauth_overrides: Vec<String> = "connections.max.reauth.ms.overrides", List, "";
            /// Delay before the response to a failed login.
            connection_failed_authentication_delay: Duration =
                "connection.failed.authentication.delay.ms", Int(0, 10_000), "100";
            /// With Kafka's `StandardAuthorizer`, clients may only do what ACLs allow. Without it
            /// they may do everything.
            authorizer_class_name: AuthorizerClass =
                "authorizer.class.name", OneOf(AuthorizerClass::WORDS), "";
            /// Users that may do everything whatever ACLs say, as `User:NAME`, separated by
            /// semicolons.
            super_users: String = "super.users", Text, "";
            /// Allows anyone to use a resource that has no ACLs.
            allow_everyone_if_no_acl_found: bool = "allow.everyone.if.no.acl.found", Bool, "false";
        }
        "Metrics and health" {
            /// HTTP address for metrics (`/metrics`) and health checks (`/livez`, `/readyz`). Empty
            /// disables them. If the default address is in use, the broker starts without them.
            admin_listen: Option<String> = "admin.listen", Text, "127.0.0.1:9644";
            /// Protection of `admin.listen`. `SSL` uses HTTPS. `SASL_SSL` also requires a password
            /// (HTTP Basic) and, with ACLs, Describe on the cluster. Health checks need no
            /// password. The default asks as much as the strictest listener for clients. On a
            /// loopback address it uses HTTPS only if clients must show certificates.
            admin_security_protocol: AdminProtocol =
                "admin.security.protocol", OneOf(AdminProtocol::WORDS), "";
        }
        "Cluster" {
            /// HOST:PORT on which other nodes reach this one; empty for a single broker. Shards use
            /// consecutive UDP ports starting here. The same TCP port lets other nodes detect at
            /// once that the process has died.
            cluster_listen: Option<String> = "cluster.listen", Text, "";
            /// Nodes that found the cluster, including this one, as ID@HOST:PORT with their
            /// `cluster.listen`. To join an existing cluster, name one or more of its nodes and
            /// this one.
            peers: Vec<String> = "peers", List, "";
            /// File with the certificate of the cluster's CA (PEM), from `millrace cluster
            /// init-ca`. If no certificates are given and all peers are on this machine, a
            /// development CA is used.
            cluster_tls_ca: Option<PathBuf> = "cluster.tls.ca", Text, "";
            /// File with this node's certificate (PEM), from `millrace cluster issue`.
            cluster_tls_cert: Option<PathBuf> = "cluster.tls.cert", Text, "";
            /// File with the private key of this node's certificate (PEM).
            cluster_tls_key: Option<PathBuf> = "cluster.tls.key", Text, "";
            /// File with the CA's certificate revocation list (PEM), from `millrace cluster
            /// revoke`.
            cluster_tls_crl: Option<PathBuf> = "cluster.tls.crl", Text, "";
            /// Rack or availability zone of this broker. Replicas of a partition are spread over
            /// racks, and consumers can read from their own (`replica.selector.class`).
            broker_rack: Option<String> = "broker.rack", Text, "";
            /// Time without a message from the metadata quorum's leader after which a voter starts
            /// an election. Each voter draws a random time between this and twice this.
            controller_quorum_election_timeout: Duration =
                "controller.quorum.election.timeout.ms", Int(100, 60_000), "300";
            /// A broker that has been silent for this long is fenced, and other replicas lead its
            /// partitions. A broker whose process dies is fenced at once, and most others after
            /// `broker.failover.timeout.ms`.
            broker_session_timeout: Duration = "broker.session.timeout.ms", Int(100, 600_000), "3000";
        }
        "Replication" {
            /// A follower that has not caught up with the leader for this long is removed from the
            /// ISR.
            replica_lag_time_max: Duration = "replica.lag.time.max.ms", Int(100, 3_600_000), "10000";
            /// Moves leadership back to the preferred leader of a partition once it is in the ISR.
            auto_leader_rebalance_enable: bool = "auto.leader.rebalance.enable", Bool, "true";
            /// How often partitions are checked for `auto.leader.rebalance.enable`.
            leader_imbalance_check_interval: Duration =
                "leader.imbalance.check.interval.seconds", Int(1, 1_000_000), "300";
            /// Maximum rate, in bytes per second, at which this broker sends data to followers that
            /// are not in sync. It applies to the new replicas of every reassignment, and to the
            /// replicas that topics list in `leader.replication.throttled.replicas` or
            /// `follower.replication.throttled.replicas`. While no topic lists any, it applies to
            /// all.
            leader_replication_throttled_rate: u64 =
                "leader.replication.throttled.rate", Long(1, MAX), "9223372036854775807", dynamic;
            /// With the rack-aware selector, consumers that set `client.rack` read from an in-sync
            /// replica in that rack (KIP-392). Otherwise they read from the leader.
            replica_selector_class: ReplicaSelector =
                "replica.selector.class", OneOf(ReplicaSelector::WORDS), "";
        }
        "Storage" {
            /// Size of each shard's journal (write-ahead log), capped at a quarter of the shard's
            /// memory. Appends wait while it is full. A larger journal takes longer to replay after
            /// a crash. Unless this is set, the journals together take at most an eighth of the data folder's
            /// volume, or seven eighths of a volume of their own, but each has at least 2.5MiB.
            journal_bytes: ByteSize = "journal.bytes", Long(1 << 20, 1 << 40), "134217728";
            /// Folder on a tmpfs for the memory journals, which keep the records of topics with
            /// `durability=memory` until they are written. A shard with such a topic makes one file
            /// of 1/128 of its memory, at most 4MiB. If this setting is empty, or the file cannot be
            /// made, those topics wait for their writes.
            memory_journal_dir: Option<PathBuf> = "memory.journal.dir", Text, "/dev/shm";
            /// Free disk space below which Produce fails with KAFKA_STORAGE_ERROR. Offset commits
            /// fail below a quarter of it. On a volume of less than 2GiB, the default is an eighth of the volume.
            disk_free_bytes_min: ByteSize = "disk.free.bytes.min", Long(0, MAX), "268435456";
            /// How often segments are checked for retention. Rounded up to whole seconds.
            log_retention_check_interval: Duration =
                "log.retention.check.interval.ms", Long(1, MAX), "30000";
            /// State of an idempotent producer is removed when it has not written to a partition
            /// for this long.
            producer_id_expiration: Duration = "producer.id.expiration.ms", Int(1, INT), "86400000";
            /// Moves partitions to other cores of this broker when one core has had more work for
            /// some time, or leads more partitions. Pins are enforced without it, too.
            auto_core_rebalance_enable: bool = "auto.core.rebalance.enable", Bool, "true", dynamic;
            /// How often the cores are compared for `auto.core.rebalance.enable`. A core is relieved
            /// after two checks in a row have found it overloaded.
            core_imbalance_check_interval: Duration =
                "core.imbalance.check.interval.seconds", Int(1, 1_000_000), "30";
        }
        "Produce and Fetch" {
            /// Maximum size of a Fetch response, even if the consumer asks for more. A single batch
            /// that is larger is still returned. The default is lower than Kafka's, so that
            /// consumers that read a backlog do not delay producers on the same core. Unless this is set,
            /// a slow consumer that is behind in several partitions gets up to 16 MiB.
            fetch_max_bytes: ByteSize = "fetch.max.bytes", Int(1024, INT), "1048576";
            /// Maximum number of incremental fetch sessions (KIP-227). Further consumers send full
            /// Fetch requests.
            max_incremental_fetch_session_cache_slots: usize =
                "max.incremental.fetch.session.cache.slots", Int(0, INT), "1000";
            /// Maximum size of a batch after decompression. Larger ones are rejected with
            /// INVALID_RECORD.
            decompress_max_bytes: ByteSize = "decompress.max.bytes", Long(1 << 16, MAX), "134217728";
        }
        "Topics" {
            /// Creates a topic when a client asks for the metadata of one that does not exist.
            auto_create_topics_enable: bool = "auto.create.topics.enable", Bool, "true";
            /// Allows clients to delete topics.
            delete_topic_enable: bool = "delete.topic.enable", Bool, "true";
            /// Default number of partitions for new topics.
            num_partitions: i32 = "num.partitions", Int(1, INT), "1";
            /// Default replication factor for new topics. A new cluster of three or more nodes uses 3.
            default_replication_factor: i16 = "default.replication.factor", Int(1, 32767), "1";
        }
        "Consumer groups" {
            /// Minimum `session.timeout.ms` that a consumer can use. Lower ones are rejected with
            /// INVALID_SESSION_TIMEOUT.
            group_min_session_timeout: Duration = "group.min.session.timeout.ms", Int(1, INT), "6000";
            /// Maximum `session.timeout.ms` that a consumer can use. Higher ones are rejected with
            /// INVALID_SESSION_TIMEOUT.
            group_max_session_timeout: Duration = "group.max.session.timeout.ms", Int(1, INT), "1800000";
            /// Time that the first rebalance of an empty group waits for more members.
            group_initial_rebalance_delay: Duration =
                "group.initial.rebalance.delay.ms", Int(0, INT), "3000";
            /// Maximum number of members of a group. Further ones are rejected with
            /// GROUP_MAX_SIZE_REACHED.
            group_max_size: usize = "group.max.size", Int(1, INT), "2147483647";
            /// Maximum size of the metadata of an offset commit. Larger ones are rejected with
            /// OFFSET_METADATA_TOO_LARGE.
            offset_metadata_max_bytes: ByteSize = "offset.metadata.max.bytes", Int(0, INT), "4096";
            /// Committed offsets are deleted when their group has been empty for this long. With -1 they stay
            /// until the group or the topic is deleted. Kafka's default is 10080.
            offsets_retention: Option<Duration> = "offsets.retention.minutes", IntOr(-1, 1, INT), "-1";
            /// Number of partitions of `__consumer_offsets`. It cannot change once the topic
            /// exists.
            offsets_topic_num_partitions: i32 = "offsets.topic.num.partitions", Int(1, 10_000), "50";
            /// Replication factor of `__consumer_offsets`. In a smaller cluster every broker has a
            /// replica, and missing replicas are added when brokers join.
            offsets_topic_replication_factor: i16 =
                "offsets.topic.replication.factor", Int(1, 32767), "3";
            /// `segment.bytes` of `__consumer_offsets`, applied when the topic is created.
            offsets_topic_segment_bytes: ByteSize =
                "offsets.topic.segment.bytes", Int(1 << 14, INT), "104857600";
        }
        "Groups with the consumer protocol" {
            /// Assignors that members can name in `group.remote.assignor`. The first is the default.
            /// Others are rejected with UNSUPPORTED_ASSIGNOR.
            group_consumer_assignors: Vec<GroupAssignor> =
                "group.consumer.assignors", ListOf(GroupAssignor::WORDS), "uniform,range";
            /// Whether a group with members can change from the classic protocol to the consumer
            /// protocol (`upgrade`), and back (`downgrade`). An empty group always can.
            group_consumer_migration_policy: GroupMigration =
                "group.consumer.migration.policy", OneOf(GroupMigration::WORDS), "bidirectional";
            /// Maximum number of members of a group. Further ones are rejected with
            /// GROUP_MAX_SIZE_REACHED.
            group_consumer_max_size: usize = "group.consumer.max.size", Int(1, INT), "2147483647";
            /// How often regular expressions are matched again, even if no topic or ACL has changed.
            group_consumer_regex_refresh_interval_ms: i32 =
                "group.consumer.regex.refresh.interval.ms", Int(10_000, INT), "600000";
            /// Default of the group setting `consumer.session.timeout.ms`.
            group_consumer_session_timeout_ms: i32 = "group.consumer.session.timeout.ms", Int(1, INT), "45000";
            /// Minimum of the group setting `consumer.session.timeout.ms`.
            group_consumer_min_session_timeout_ms: i32 = "group.consumer.min.session.timeout.ms", Int(1, INT), "45000";
            /// Maximum of the group setting `consumer.session.timeout.ms`.
            group_consumer_max_session_timeout_ms: i32 = "group.consumer.max.session.timeout.ms", Int(1, INT), "60000";
            /// Default of the group setting `consumer.heartbeat.interval.ms`.
            group_consumer_heartbeat_interval_ms: i32 = "group.consumer.heartbeat.interval.ms", Int(1, INT), "5000";
            /// Minimum of the group setting `consumer.heartbeat.interval.ms`.
            group_consumer_min_heartbeat_interval_ms: i32 =
                "group.consumer.min.heartbeat.interval.ms", Int(1, INT), "5000";
            /// Maximum of the group setting `consumer.heartbeat.interval.ms`.
            group_consumer_max_heartbeat_interval_ms: i32 =
                "group.consumer.max.heartbeat.interval.ms", Int(1, INT), "15000";
            /// Default of the group setting `consumer.assignment.interval.ms`.
            group_consumer_assignment_interval_ms: i32 =
                "group.consumer.assignment.interval.ms", Int(0, INT), "1000", dynamic;
            /// Minimum of the group setting `consumer.assignment.interval.ms`.
            group_consumer_min_assignment_interval_ms: i32 =
                "group.consumer.min.assignment.interval.ms", Int(0, INT), "0";
            /// Maximum of the group setting `consumer.assignment.interval.ms`.
            group_consumer_max_assignment_interval_ms: i32 =
                "group.consumer.max.assignment.interval.ms", Int(0, INT), "15000";
        }
        "Share groups" {
            /// Maximum number of members of a share group. Further ones are rejected with
            /// GROUP_MAX_SIZE_REACHED.
            group_share_max_size: usize = "group.share.max.size", Int(1, 1_000), "200";
            /// Maximum number of share sessions on this broker. Further ones are rejected with
            /// SHARE_SESSION_LIMIT_REACHED.
            group_share_max_share_sessions: usize = "group.share.max.share.sessions", Int(1, INT), "2000";
            /// Default of the group setting `share.session.timeout.ms`.
            group_share_session_timeout_ms: i32 = "group.share.session.timeout.ms", Int(1, INT), "45000";
            /// Minimum of the group setting `share.session.timeout.ms`.
            group_share_min_session_timeout_ms: i32 = "group.share.min.session.timeout.ms", Int(1, INT), "45000";
            /// Maximum of the group setting `share.session.timeout.ms`.
            group_share_max_session_timeout_ms: i32 = "group.share.max.session.timeout.ms", Int(1, INT), "60000";
            /// Default of the group setting `share.heartbeat.interval.ms`.
            group_share_heartbeat_interval_ms: i32 = "group.share.heartbeat.interval.ms", Int(1, INT), "5000";
            /// Minimum of the group setting `share.heartbeat.interval.ms`.
            group_share_min_heartbeat_interval_ms: i32 = "group.share.min.heartbeat.interval.ms", Int(1, INT), "5000";
            /// Maximum of the group setting `share.heartbeat.interval.ms`.
            group_share_max_heartbeat_interval_ms: i32 = "group.share.max.heartbeat.interval.ms", Int(1, INT), "15000";
            /// Default of the group setting `share.assignment.interval.ms`.
            group_share_assignment_interval_ms: i32 =
                "group.share.assignment.interval.ms", Int(0, INT), "1000", dynamic;
            /// Minimum of the group setting `share.assignment.interval.ms`.
            group_share_min_assignment_interval_ms: i32 = "group.share.min.assignment.interval.ms", Int(0, INT), "0";
            /// Maximum of the group setting `share.assignment.interval.ms`.
            group_share_max_assignment_interval_ms: i32 =
                "group.share.max.assignment.interval.ms", Int(0, INT), "15000";
            /// Default of the group setting `share.record.lock.duration.ms`.
            group_share_record_lock_duration_ms: i32 =
                "group.share.record.lock.duration.ms", Int(1_000, 3_600_000), "30000";
            /// Minimum of the group setting `share.record.lock.duration.ms`.
            group_share_min_record_lock_duration_ms: i32 =
                "group.share.min.record.lock.duration.ms", Int(1_000, 30_000), "15000";
            /// Maximum of the group setting `share.record.lock.duration.ms`.
            group_share_max_record_lock_duration_ms: i32 =
                "group.share.max.record.lock.duration.ms", Int(30_000, 3_600_000), "60000";
            /// Default of the group setting `share.delivery.count.limit`.
            group_share_delivery_count_limit: i32 = "group.share.delivery.count.limit", Int(2, 10), "5";
            /// Minimum of the group setting `share.delivery.count.limit`.
            group_share_min_delivery_count_limit: i32 = "group.share.min.delivery.count.limit", Int(2, 5), "2";
            /// Maximum of the group setting `share.delivery.count.limit`.
            group_share_max_delivery_count_limit: i32 = "group.share.max.delivery.count.limit", Int(5, 25), "10";
            /// Default of the group setting `share.partition.max.record.locks`.
            group_share_partition_max_record_locks: i32 =
                "group.share.partition.max.record.locks", Int(100, 10_000), "2000";
            /// Minimum of the group setting `share.partition.max.record.locks`.
            group_share_min_partition_max_record_locks: i32 =
                "group.share.min.partition.max.record.locks", Int(100, 2_000), "100";
            /// Maximum of the group setting `share.partition.max.record.locks`.
            group_share_max_partition_max_record_locks: i32 =
                "group.share.max.partition.max.record.locks", Int(2_000, 10_000), "4000";
            /// Creates the dead-letter topic of a share group if it does not exist.
            errors_deadletterqueue_auto_create_topics_enable: bool =
                "errors.deadletterqueue.auto.create.topics.enable", Bool, "false";
            /// Prefix that the names of dead-letter topics must have. If empty, any name is allowed.
            /// Unless this is set, the default may also follow a dot, as in `fraud.dlq.jobs`.
            errors_deadletterqueue_topic_name_prefix: String =
                "errors.deadletterqueue.topic.name.prefix", Text, "dlq.";
            /// Number of partitions of `__share_group_state`. It cannot change once the topic
            /// exists.
            share_coordinator_state_topic_num_partitions: i32 =
                "share.coordinator.state.topic.num.partitions", Int(1, 10_000), "50";
            /// Replication factor of `__share_group_state`. In a smaller cluster every broker has a
            /// replica, and missing replicas are added when brokers join.
            share_coordinator_state_topic_replication_factor: i16 =
                "share.coordinator.state.topic.replication.factor", Int(1, 32767), "3";
            /// `min.insync.replicas` of `__share_group_state`, applied when the topic is created. A
            /// partition with fewer replicas needs all of them.
            share_coordinator_state_topic_min_isr: usize = "share.coordinator.state.topic.min.isr", Int(1, INT), "2";
            /// `segment.bytes` of `__share_group_state`, applied when the topic is created.
            share_coordinator_state_topic_segment_bytes: ByteSize =
                "share.coordinator.state.topic.segment.bytes", Int(1 << 14, INT), "104857600";
            /// Time for which a write of a share partition's state is tried before it fails.
            share_coordinator_write_timeout: Duration = "share.coordinator.write.timeout.ms", Int(1, INT), "5000";
        }
        "Transactions" {
            /// Maximum `transaction.timeout.ms` that a producer can use. Higher ones are rejected
            /// with INVALID_TRANSACTION_TIMEOUT.
            transaction_max_timeout: Duration = "transaction.max.timeout.ms", Int(1, INT), "900000";
            /// A transactional id is forgotten when it has had no transaction for this long.
            transactional_id_expiration: Duration = "transactional.id.expiration.ms", Int(1, INT), "604800000";
            /// Number of partitions of `__transaction_state`. It cannot change once the topic
            /// exists.
            transaction_state_log_num_partitions: i32 =
                "transaction.state.log.num.partitions", Int(1, 10_000), "50";
            /// Replication factor of `__transaction_state`. In a smaller cluster every broker has a
            /// replica, and missing replicas are added when brokers join.
            transaction_state_log_replication_factor: i16 =
                "transaction.state.log.replication.factor", Int(1, 32767), "3";
            /// `min.insync.replicas` of `__transaction_state`, applied when the topic is created. A
            /// partition with fewer replicas needs all of them.
            transaction_state_log_min_isr: usize = "transaction.state.log.min.isr", Int(1, INT), "2";
            /// `segment.bytes` of `__transaction_state`, applied when the topic is created.
            transaction_state_log_segment_bytes: ByteSize =
                "transaction.state.log.segment.bytes", Int(1 << 14, INT), "104857600";
        }
        "Compaction" {
            /// Cleans the logs of `compact` topics. While a broker does not, all replicas of its
            /// partitions keep their tombstones.
            log_cleaner_enable: bool = "log.cleaner.enable", Bool, "true", dynamic;
            /// 0 stops the cleaner, as `log.cleaner.enable=false` does. With any other value, each
            /// shard cleans one of its partitions at a time.
            log_cleaner_threads: usize = "log.cleaner.threads", Int(0, INT), "1", dynamic;
            /// Pause of the cleaner when no partition needs cleaning; at least 10 ms are used.
            log_cleaner_backoff: Duration = "log.cleaner.backoff.ms", Long(0, MAX), "15000", dynamic;
            /// Bytes for the keys of the partitions that are being cleaned, capped at an eighth of
            /// `memory`. A pass gets what the passes of other shards leave, and at least its
            /// shard's equal part. A log with more new keys than fit is cleaned in several passes.
            log_cleaner_dedupe_buffer_size: ByteSize =
                "log.cleaner.dedupe.buffer.size", Long(1, MAX), "134217728", dynamic;
            /// Maximum rate of the cleaner's reads and writes, on all shards together.
            log_cleaner_io_max_bytes_per_second: Decimal =
                "log.cleaner.io.max.bytes.per.second", Positive, "1.7976931348623157E308", dynamic;
        }
        "Scrubber" {
            /// Rate at which the scrubber reads segments to verify them, on all shards together. 0
            /// stops it. Damage that a reader finds is still repaired.
            log_scrubber_io_max_bytes_per_second: ByteSize =
                "log.scrubber.io.max.bytes.per.second", Long(0, MAX), "8388608", dynamic;
            /// Minimum time from the start of one pass of the scrubber to the start of the next.
            log_scrubber_interval: Duration = "log.scrubber.interval.ms", Long(100, MAX), "86400000", dynamic;
        }
        "Slow and silent nodes" {
            /// A broker that has been silent for this long is fenced, unless the cluster is busy with
            /// a large change or the host of the metadata quorum's leader is overloaded. Then
            /// `broker.session.timeout.ms` applies, which is also the upper bound, and the default if
            /// only that is set. Give all nodes the same value.
            broker_failover_timeout: Duration = "broker.failover.timeout.ms", Int(100, 600_000), "900";
            /// A follower that is behind the other replicas by this time, and by three times their
            /// recent latency, is removed from the ISR. A majority of the replicas and
            /// `min.insync.replicas` always stay.
            replica_straggler_time_min: Duration = "replica.straggler.time.min.ms", Int(10, 3_600_000), "150";
            /// A broker hands its partitions to others if a journal write takes this long, or if
            /// writes keep taking a quarter of it for five times as long.
            broker_slow_disk_timeout: Duration = "broker.slow.disk.timeout.ms", Int(400, 3_600_000), "1000";
        }
        "Voters and balancing" {
            /// Makes nodes voters until there are three, and moves votes to racks that lack one. Votes that you
            /// give or take stay as they are. A new cluster of three or more nodes uses true.
            auto_voters_enable: bool = "controller.quorum.auto.voters.enable", Bool, "false", dynamic;
            /// Lets the cluster move replicas by itself: off nodes that are drained or have been down for long, and
            /// as `millrace cluster rebalance` does.
            auto_replica_rebalance_enable: bool = "auto.replica.rebalance.enable", Bool, "false", dynamic;
            /// With `auto.replica.rebalance.enable`, other nodes take over the replicas of a node that has been down
            /// for this long, and with `controller.quorum.auto.voters.enable` also its vote, unless `cluster add-node`
            /// has given that vote.
            replacement_timeout: Duration = "broker.replacement.timeout.ms", Long(1_000, MAX), "900000", dynamic;
            /// How often the cluster compares the disks and the traffic of its nodes.
            replica_check_interval: Duration = "replica.imbalance.check.interval.ms", Int(1_000, 3_600_000), "30000";
        }
        "Proofs before deletions" {
            /// After a crash, a replica or a voter whose log nobody can confirm leads once it has waited a few
            /// seconds for the nodes that are down. With false it waits until an in-sync or eligible replica,
            /// or enough voters, return. Give all nodes the same value.
            unproven_leader_election_enable: bool = "unproven.leader.election.enable", Bool, "true";
            /// A broker whose clock differs from those of most running nodes by more than this does not
            /// start, and stops after 10 s. It warns from a tenth of this on. Retention can delete records
            /// this much too early. Give all nodes the same value.
            broker_clock_skew_max_ms: i64 = "broker.clock.skew.max.ms", Long(1_000, MAX), "900000";
            /// Lets a node of a cluster start after 10 s although no other nodes confirm its clock. Use it once,
            /// if the only voter has lost all other nodes. A wrong clock can then delete records.
            broker_clock_unconfirmed_start_enable: bool = "broker.clock.unconfirmed.start.enable", Bool, "false";
            /// Disk space for the records that replicas have set aside because their leader lacks them. At
            /// this limit a replica keeps such records in its log, and stays out of the ISR.
            set_aside_max_bytes: ByteSize = "set.aside.max.bytes", Long(0, MAX), "10737418240";
        }
        "Erasure" {
            /// Records that a deletion, retention or the cleaner has removed leave the journals and the backups within
            /// this time. A shorter time rewrites the backups of compacted topics more often.
            erasure_max: Duration = "log.erasure.max.ms", Long(1_000, MAX), "3600000";
        }
        "Nodes without certificates" {
            /// Lets nodes form a cluster without `cluster.tls.ca` and their certificates. Whoever reaches
            /// `cluster.listen` can then join, and read, change and delete everything. The container image turns it
            /// on where anyone could act as one of Kafka's brokers.
            cluster_tls_anonymous: bool = "cluster.tls.anonymous", Bool, "false";
        }
        "Kerberos" {
            /// File with the keys of `sasl.kerberos.principal`. It is read for each login. `keyTab`
            /// in `listener.name.NAME.gssapi.sasl.jaas.config` overrides it.
            kerberos_keytab: Option<PathBuf> = "sasl.kerberos.keytab", Text, "";
            /// The broker's principal, such as `kafka/broker-1.example.com@EXAMPLE.COM`, with the
            /// host name that clients connect to. `principal` in the same JAAS line overrides it.
            kerberos_principal: Option<String> = "sasl.kerberos.principal", Text, "";
            /// Rules that map a client's principal to a user name. The first that matches counts.
            /// `DEFAULT` takes the first part of a principal in the default realm.
            kerberos_rules: Vec<String> = "sasl.kerberos.principal.to.local.rules", List, "DEFAULT";
        }
        "CPUs of shards" {
            /// The CPUs that shards are pinned to, one shard each, as `taskset -c` takes them: `2-5,8`, or
            /// `0-14:2` for every second CPU. Shard 0 gets the first. They may be isolated, but must be
            /// online and in the cgroup's cpuset. `cores` must be 0 or their number, and `shard.placement`
            /// not `floating`. If empty, the broker chooses, and `millrace doctor` shows its choice.
            shard_cpus: CpuList = "shard.cpus", List, "";
        }
        "Huge pages" {
            /// The pages that hold records in memory. `auto` takes the host's reserved huge pages while any are free,
            /// then transparent ones, and then small pages. `transparent` leaves the reserved ones to other programs.
            memory_huge_pages: HugePages = "memory.huge.pages", OneOf(HugePages::WORDS), "auto";
        }
        "Journal disk" {
            /// Folder for the journals, best on a disk of its own. By default they are in the data folder. After a
            /// change, the next start moves them to this folder, which must exist and be empty. The broker does not
            /// start if the folder is missing, full, another broker's, or not from the same time as the data
            /// folder.
            journal_dir: Option<PathBuf> = "journal.dir", Text, "";
        }
        "Delegation tokens" {
            /// Turns delegation tokens on. Their passwords follow from this secret, so use the same long
            /// random text on all brokers. Another value changes the password of every token.
            token_secret: Option<Secret> = "delegation.token.secret.key", Password, "";
            /// A token cannot be renewed beyond this time after its creation.
            token_lifetime_max_ms: i64 = "delegation.token.max.lifetime.ms", Long(1, MAX), "604800000";
            /// A token expires this long after its creation or its last renewal.
            token_renewal_ms: i64 = "delegation.token.expiry.time.ms", Long(1, MAX), "86400000";
        }
        "Schema registry" {
            /// HTTP address of the built-in schema registry, such as `0.0.0.0:8081`. If empty, the
            /// registry is off. Set it on all nodes.
            registry_listen: Option<String> = "registry.listen", Text, "";
            /// Protection of `registry.listen`. `SSL` uses HTTPS. `SASL_SSL` also requires a password
            /// (HTTP Basic) or a token. The default is the protocol of the listener that asks most of
            /// its clients.
            registry_security_protocol: AdminProtocol =
                "registry.security.protocol", OneOf(AdminProtocol::WORDS), "";
            /// Further names under which `admin.listen` and `registry.listen` answer if they have
            /// neither TLS nor logins, such as `registry.example.org` or `*.example.org`. They always
            /// answer under IP addresses, `localhost`, the host's name, and the names in the
            /// listeners and `peers`.
            http_host_names: Vec<String> = "http.host.names", List, "";
            /// URL of another Confluent-compatible schema registry, with which the console shows and
            /// searches Avro, Protobuf and JSON Schema records. Several are separated by commas. If
            /// empty, the console uses the built-in registry. Give all nodes the same value.
            schema_registry_url: Option<String> = "schema.registry.url", Text, "";
            /// USER:PASSWORD for the schema registry (HTTP Basic).
            schema_registry_basic_auth_user_info: Option<Secret> = "schema.registry.basic.auth.user.info", Password, "";
            /// A bearer token for the schema registry, in place of a user and a password.
            schema_registry_bearer_auth_token: Option<Secret> = "schema.registry.bearer.auth.token", Password, "";
            /// File with such a token. It is read for each lookup, so another program can renew the token.
            schema_registry_bearer_auth_token_file: Option<PathBuf> = "schema.registry.bearer.auth.token.file", Text, "";
            /// The id of the registry in Confluent Cloud, which needs it beside a token.
            schema_registry_bearer_auth_logical_cluster: Option<String> = "schema.registry.bearer.auth.logical.cluster", Text, "";
            /// The id of the identity pool in Confluent Cloud, which needs it beside a token.
            schema_registry_bearer_auth_identity_pool_id: Option<String> = "schema.registry.bearer.auth.identity.pool.id", Text, "";
        }
        "Tiered storage" {
            /// The object store that holds old records and backups: `file:///PATH`, `s3://BUCKET/PREFIX`,
            /// `gs://BUCKET/PREFIX` or `az://CONTAINER/PREFIX`. If empty, topics cannot be tiered. Give all
            /// nodes the same store.
            remote_storage_url: Option<String> = "remote.storage.url", Text, "";
            /// File with the keys of the store: AWS's credentials file, the JSON key of a Google service
            /// account, or Azure's connection string. It is reloaded when it changes. A bucket needs this,
            /// `remote.storage.credentials.instance` or `remote.storage.credentials.workload`.
            remote_storage_credentials_file: Option<PathBuf> = "remote.storage.credentials.file", Text, "";
            /// Uses the role or identity of this machine, from the cloud's metadata service.
            remote_storage_credentials_instance: bool = "remote.storage.credentials.instance", Bool, "false";
            /// Uses the role of this pod or task on EKS or ECS, or its workload identity on Azure. The
            /// platform names it in environment variables.
            remote_storage_credentials_workload: bool = "remote.storage.credentials.workload", Bool, "false";
            /// URL of the store's server, if it is not the cloud's own: `https://HOST:PORT`. With `http://`,
            /// records are sent in clear text.
            remote_storage_endpoint: Option<String> = "remote.storage.endpoint", Text, "";
            /// Region of an `s3://` bucket.
            remote_storage_region: Option<String> = "remote.storage.region", Text, "us-east-1";
            /// Puts the name of an `s3://` bucket before the server's host name, instead of into the path.
            remote_storage_s3_virtual_hosted: bool = "remote.storage.s3.virtual.hosted", Bool, "false";
            /// The server-side encryption that each upload to an `s3://` bucket asks for. If empty, the
            /// bucket's default applies.
            remote_storage_s3_encryption: Option<String> =
                "remote.storage.s3.encryption", OneOf(&["", "AES256", "aws:kms", "aws:kms:dsse"]), "";
            /// Id or ARN of the KMS key for `remote.storage.s3.encryption`. If empty, S3 uses the key `aws/s3`.
            remote_storage_s3_kms_key_id: Option<String> = "remote.storage.s3.kms.key.id", Text, "";
            /// Deletes many objects with one request. Turn it off for a server of `s3://` or `gs://` that
            /// lacks this request.
            remote_storage_bulk_delete: bool = "remote.storage.bulk.delete", Bool, "true";
            /// Storage account of an `az://` container.
            remote_storage_azure_account: Option<String> = "remote.storage.azure.account", Text, "";
            /// Records of a tiered topic are uploaded after about this time, also from the active
            /// segment, unless `remote.copy.lag.ms` delays them. It is also the time between two restore points,
            /// and so bounds what a restore loses. A lower value makes more and smaller objects.
            upload_interval: Duration = "remote.storage.upload.interval.ms", Long(10, MAX), "300000";
            /// How often the cluster's metadata and the offsets of groups are backed up to the store.
            /// Deleted records leave the store after two or three such intervals.
            backup_interval: Duration = "remote.storage.backup.interval.ms", Long(10, MAX), "60000";
            /// Keeps restore points for this time, with the topics and records that are deleted meanwhile, so that
            /// `millrace topic restore` can undo a mistake. With 0, only the last two points stay, and they keep
            /// nothing that is deleted. Points that exist get a shorter time only from a dynamic value.
            backup_retention: Duration = "remote.storage.backup.retention.ms", Long(0, 7_776_000_000), "0", dynamic;
            /// Time in which all folders of the store are listed once, to find the objects of failed uploads and
            /// of expired restore points.
            sweep_interval: Duration = "remote.storage.sweep.interval.ms", Long(10, MAX), "86400000";
            /// Time in which leaders read all their objects back, at an even pace, to find and repair damage. 0 stops
            /// that. A damaged page that a reader finds is still rebuilt.
            scrub_interval: Duration = "remote.storage.scrub.interval.ms", Long(0, MAX), "604800000";
            /// How often leaders look for records to upload, and for local records to delete.
            tiering_task_interval: Duration = "remote.log.manager.task.interval.ms", Long(1, MAX), "1000";
            /// Maximum rate of this broker's uploads.
            upload_rate: u64 =
                "remote.log.manager.copy.max.bytes.per.second", Long(1, MAX), "9223372036854775807", dynamic;
            /// Maximum rate at which this broker reads from the store for consumers.
            download_rate: u64 =
                "remote.log.manager.fetch.max.bytes.per.second", Long(1, MAX), "9223372036854775807", dynamic;
        }
    }
    others {
        "Streams groups" {
            /// Maximum number of members of a streams group. Further ones are rejected with
            /// GROUP_MAX_SIZE_REACHED.
            "group.streams.max.size", Int(1, INT), "2147483647";
            /// Assignors of tasks. There is only one.
            "group.streams.assignors", ListOf(&["sticky"]), "sticky";
            /// Default of the group setting `streams.session.timeout.ms`.
            "group.streams.session.timeout.ms", Int(1, INT), "45000";
            /// Minimum of the group setting `streams.session.timeout.ms`.
            "group.streams.min.session.timeout.ms", Int(1, INT), "45000";
            /// Maximum of the group setting `streams.session.timeout.ms`.
            "group.streams.max.session.timeout.ms", Int(1, INT), "60000";
            /// Default of the group setting `streams.heartbeat.interval.ms`.
            "group.streams.heartbeat.interval.ms", Int(1, INT), "5000";
            /// Minimum of the group setting `streams.heartbeat.interval.ms`.
            "group.streams.min.heartbeat.interval.ms", Int(1, INT), "5000";
            /// Maximum of the group setting `streams.heartbeat.interval.ms`.
            "group.streams.max.heartbeat.interval.ms", Int(1, INT), "15000";
            /// Default of the group setting `streams.assignment.interval.ms`.
            "group.streams.assignment.interval.ms", Int(0, INT), "1000", dynamic;
            /// Minimum of the group setting `streams.assignment.interval.ms`.
            "group.streams.min.assignment.interval.ms", Int(0, INT), "0";
            /// Maximum of the group setting `streams.assignment.interval.ms`.
            "group.streams.max.assignment.interval.ms", Int(0, INT), "15000";
            /// Default of the group setting `streams.initial.rebalance.delay.ms`.
            "group.streams.initial.rebalance.delay.ms", Int(0, INT), "3000";
            /// Default of the group setting `streams.num.standby.replicas`.
            "group.streams.num.standby.replicas", Int(0, INT), "0";
            /// Maximum of the group setting `streams.num.standby.replicas`.
            "group.streams.max.standby.replicas", Int(0, INT), "2";
            /// Default of the group setting `streams.rack.aware.assignment.tags`.
            "group.streams.rack.aware.assignment.tags", List, "";
        }
        "States of one node" {
            /// The broker's disk hangs or crawls. The broker sets and clears this itself.
            "broker.slow.disk", Bool, "false", dynamic;
            /// No new replicas are placed on this broker. `millrace cluster drain` sets it.
            "broker.draining", Bool, "false", dynamic;
            /// A node with an empty data folder may take over the id of this broker, once.
            /// `millrace cluster replace-node` sets it.
            "broker.replaceable", Bool, "false", dynamic;
            /// The broker is not running, so it keeps no deleted topic's name from being used again. An orderly stop
            /// sets it, and the next start clears it. Set it yourself only for a fenced broker whose process has
            /// ended.
            "broker.stopped", Bool, "false", dynamic;
        }
        "Accepted without effect" {
            /// Accepted for reassignment tools. Only `leader.replication.throttled.rate` limits
            /// replication.
            "follower.replication.throttled.rate", Long(1, MAX), "9223372036854775807", dynamic;
            /// Accepted for reassignment tools. A partition that moves to another core is not
            /// copied.
            "replica.alter.log.dirs.io.max.bytes.per.second", Long(1, MAX), "9223372036854775807", dynamic;
        }
    }
}
