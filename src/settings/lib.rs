//! Settings of brokers, topics and groups.
//!
//! The tables in `entries.rs` and `topic_entries.rs` make the registry that text is checked against,
//! the typed structs that the broker's code reads, and the reference for users. `choices.rs` has
//! their enums. [`Sources`] collects what file, environment and command line say;
//! [`StaticSettings`] is what counts of it. Names are Kafka's where Kafka has the setting; its other
//! names are in `kafka_names.rs`. `group_entries.rs` is the table of group settings, and
//! [`GroupSources`] combines them with the broker's.
//!
//! `sources.rs` reads `files.rs` (TOML, and Java's properties), `value.rs` parses and
//! `suggestions.rs` finds the name that was meant. `listeners.rs` understands Kafka's `listeners`,
//! `listener_settings.rs` what is set for one of them, and [`Alterable`] are the settings that can
//! change while the broker runs. `dynamic.rs` applies those changes. `restrictions.rs` has the values
//! that must not be ignored, and `tls.rs` makes stores of the `ssl.…` settings. [`units`] reads and
//! prints times and sizes, and `cpu_list.rs` reads lists of CPUs. What clients need too is in
//! [`millrace_net::settings`]. `container/` has what only the container image reads, and `container_tasks.rs`
//! what follows from that for the start. `kerberos.rs` has what a listener with GSSAPI needs, and
//! `users.rs` a listener's own users. `retired.rs` has the names of settings that no longer exist.
//!
//! Tiered storage has `object_store.rs` for the store's place and credentials, `tiering.rs` for its other
//! settings, and `tiering_rules.rs` for what a tiered topic's settings must keep together.

mod alterable;
mod choices;
mod container;
pub mod container_tasks;
mod cpu_list;
mod dynamic;
mod entries;
mod errors;
mod files;
mod group_entries;
mod groups;
mod kafka_names;
mod kerberos;
mod listener_settings;
mod listeners;
pub mod object_store;
mod reference;
pub mod restrictions;
mod retired;
mod sources;
mod static_settings;
mod suggestions;
pub mod tables;
mod tiering;
mod tiering_rules;
mod tls;
mod topic_entries;
pub mod units;
mod users;
mod value;

pub use alterable::Alterable;
pub use alterable::{AlterableWith, BACKUP_RETENTION, check_defaults};
pub use choices::HugePages;
pub use choices::{
    AdminProtocol, AuthorizerClass, CleanupPolicy, CompressionType, Durability, GroupAssignor, GroupMigration,
    LocalSocketUsers, LogFormat, ReplicaSelector, Runtime, SaslMechanism, SecurityProtocol, ShardPlacement,
    SslClientAuth, TimestampType, TlsVersion,
};
pub use container::Surroundings;
pub use cpu_list::SHARD_CPUS;
pub use dynamic::dynamic_value;
pub use entries::{BrokerSettings, MEMORY_MIN};
pub use errors::{ConfigError, Origin};
pub use group_entries::{DEAD_LETTER_COPY, DEAD_LETTER_SOURCES, DEAD_LETTER_TOPIC};
pub use groups::GroupSources;
pub use kerberos::KerberosSettings;
pub use millrace_net::settings::stores::StoreError;
pub use reference::{as_json, as_toml, for_terminal};
pub use sources::Sources;
pub use static_settings::ImageUse;
pub use static_settings::StaticSettings;
pub use tiering::BACKUP;
pub use tiering::backs_up;
pub use tiering::{TopicTiering, is_tiered};
pub use tiering_rules::{check_mirrored, check_topic};
pub use topic_entries::TopicSettings;
pub use users::{ListenerUsers, ScramUsers, new_credential};
pub use value::{ByteSize, Decimal, ValueKind};
