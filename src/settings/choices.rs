//! The enums for settings that take one of several words.

use super::value::words;

words! {
    /// The replica that consumers read from (KIP-392).
    pub enum ReplicaSelector {
        /// From the leader.
        Leader = "",
        /// From a replica in sync in their rack, if there is one (KIP-392).
        Rack = "org.apache.kafka.common.replica.RackAwareReplicaSelector",
    }
}

words! {
    /// Where shards run.
    pub enum ShardPlacement {
        /// Each stays on its core.
        Pinned = "pinned",
        /// Each may run on any core.
        Floating = "floating",
        /// Each stays on its core until other programs use that while other cores are idle.
        Auto = "auto",
    }
}

words! {
    /// The huge pages that shards may use.
    pub enum HugePages {
        /// Reserved ones while the host has any, and then transparent ones.
        Auto = "auto",
        /// Only transparent ones.
        Transparent = "transparent",
        /// None.
        Never = "never",
    }
}

words! {
    /// The kind of io_uring that the setting `runtime` demands.
    /// [`StaticSettings::io_driver`](super::StaticSettings::io_driver) has all values of that setting.
    pub enum Runtime {
        /// No kind is demanded.
        Auto = "auto" | "epoll",
        /// An io_uring of each thread.
        Ring = "ring",
        /// glommio's io_urings.
        Glommio = "glommio",
    }
}

words! {
    /// The users of the host who may connect to the local sockets.
    pub enum LocalSocketUsers {
        /// The broker's user.
        Owner = "owner",
        /// That user and the files' group.
        Group = "group",
        /// Everyone.
        All = "all",
    }
}

words! {
    /// How the broker writes its messages.
    pub enum LogFormat {
        /// For people.
        Text = "text",
        /// For programs.
        Json = "json",
    }
}

words! {
    /// How metrics are protected.
    pub enum AdminProtocol {
        /// On other addresses than this machine's own as connections of clients are.
        AsClients = "",
        /// Whoever can connect may read them.
        Plaintext = "PLAINTEXT",
        /// HTTPS, with client certificates if clients show them.
        Ssl = "SSL",
        /// HTTPS, for users with their passwords.
        SaslSsl = "SASL_SSL",
    }
}

words! {
    /// How connections of clients are secured.
    pub enum SecurityProtocol {
        /// Neither encryption nor log-in.
        Plaintext = "PLAINTEXT",
        /// TLS.
        Ssl = "SSL",
        /// Log-in by SASL, without encryption.
        SaslPlaintext = "SASL_PLAINTEXT",
        /// Log-in by SASL over TLS.
        SaslSsl = "SASL_SSL",
    }
}

impl SecurityProtocol {
    /// Whether clients log in.
    pub fn is_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

words! {
    /// Whether clients show certificates.
    pub enum SslClientAuth {
        /// They are not asked for one.
        None = "none",
        /// They may.
        Requested = "requested",
        /// They must.
        Required = "required",
    }
}

words! {
    /// A version of TLS.
    pub enum TlsVersion {
        /// TLS 1.2
        Tls12 = "TLSv1.2",
        /// TLS 1.3
        Tls13 = "TLSv1.3",
        /// TLS 1.1, which older files name and which is never served.
        Tls11 = "TLSv1.1",
        /// TLS 1.0, which older files name and which is never served.
        Tls10 = "TLSv1",
    }
}

words! {
    /// How clients log in.
    pub enum SaslMechanism {
        /// SCRAM with SHA-256.
        ScramSha256 = "SCRAM-SHA-256",
        /// SCRAM with SHA-512.
        ScramSha512 = "SCRAM-SHA-512",
        /// Name and password as they are.
        Plain = "PLAIN",
        /// A token of an identity provider.
        OauthBearer = "OAUTHBEARER",
        /// A Kerberos ticket.
        Gssapi = "GSSAPI",
    }
}

words! {
    /// What decides about access.
    pub enum AuthorizerClass {
        /// Nothing: everybody may do everything.
        None = "",
        /// Access control lists.
        Standard = "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    }
}

words! {
    /// Codec that a topic's batches are stored with.
    pub enum CompressionType {
        /// The codec that the producer has used.
        Producer = "producer",
        /// No compression.
        Uncompressed = "uncompressed",
        /// gzip
        Gzip = "gzip",
        /// Snappy
        Snappy = "snappy",
        /// LZ4
        Lz4 = "lz4",
        /// Zstandard
        Zstd = "zstd",
    }
}

words! {
    /// What happens to old records.
    pub enum CleanupPolicy {
        /// Only the latest of each key is kept.
        Compact = "compact",
        /// Retention deletes them.
        Delete = "delete",
    }
}

words! {
    /// When a topic's records are acknowledged.
    pub enum Durability {
        /// As `flush.messages` says.
        ByFlushMessages = "",
        /// After the flush.
        Flushed = "flushed",
        /// After the write.
        Written = "written",
        /// After the append, with a copy in the memory journal.
        Memory = "memory",
    }
}

words! {
    /// A server-side assignor of consumer groups.
    pub enum GroupAssignor {
        /// Equal numbers of partitions.
        Uniform = "uniform",
        /// A range of each topic.
        Range = "range",
    }
}

words! {
    /// The directions in which a group with members may change its protocol.
    pub enum GroupMigration {
        /// Both.
        Bidirectional = "bidirectional",
        /// From classic to consumer.
        Upgrade = "upgrade",
        /// From consumer to classic.
        Downgrade = "downgrade",
        /// Neither.
        Disabled = "disabled",
    }
}

words! {
    /// Whose clock timestamps of records come from.
    pub enum TimestampType {
        /// The producer sets the timestamp.
        CreateTime = "CreateTime",
        /// The broker sets the timestamp when it appends the batch.
        LogAppendTime = "LogAppendTime",
    }
}

words! {
    /// The replicas that a record waits for.
    pub enum CommitQuorum {
        /// All that are in sync.
        Isr = "isr",
        /// A majority.
        Majority = "majority",
    }
}
