//! `millrace quota`: how fast clients may be.

use bytestring::ByteString;
use clap::Subcommand;
use millrace_broker::kafka::common::quota_entities::{CLIENT_ID, IP, USER};
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::ClientError;
use millrace_cluster::access::{acl::canonical_host, quota::QuotaKey};
use millrace_net::kafka::messages::{
    AlterClientQuotasRequest, DescribeClientQuotasRequest,
    alter_client_quotas::{EntityData, EntryData, OpData},
};
use millrace_settings::{ByteSize, units::parse_rate};
use serde::{Serialize, Serializer};

use super::{
    At,
    arguments::user_name,
    names::{warn_of_id, warn_of_user},
};
use crate::output::{Output, or_dash, report, show, table};

/// `millrace quota …`
#[derive(Subcommand)]
pub enum Quota {
    /// Limits the rates of a user, client id or address. What is not named keeps its limit.
    Set {
        /// Whom it is for.
        #[command(flatten)]
        entity: Entity,
        /// The limits.
        #[command(flatten)]
        limits: RateLimits,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Lists all quotas.
    List {
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Deletes the quotas of a user, client id or address.
    Delete {
        /// Whom they are for.
        #[command(flatten)]
        entity: Entity,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
}

/// Whom a quota is for.
#[derive(clap::Args)]
#[group(required = true, multiple = true)]
pub struct Entity {
    /// Name of the user, or * for every user without a quota of its own.
    #[arg(long, value_name = "NAME", value_parser = user_name)]
    user: Option<String>,
    /// Client id, or * for every one without a quota of its own.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Address that clients connect from, or * for every one without a quota of its own.
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["user", "client_id"])]
    ip: Option<String>,
}

/// What a client may do a second.
#[derive(clap::Args)]
#[group(required = true, multiple = true)]
pub struct RateLimits {
    /// What it may produce a second, for example 10MiB.
    #[arg(long, value_name = "SIZE", value_parser = parse_rate)]
    produce: Option<ByteSize>,
    /// What it may consume a second.
    #[arg(long, value_name = "SIZE", value_parser = parse_rate)]
    consume: Option<ByteSize>,
    /// How much time its requests may take, in percent of one core, for example 0.5.
    #[arg(long, value_name = "PERCENT")]
    requests: Option<f64>,
    /// Partitions that it may create and delete a second.
    #[arg(long, value_name = "NUMBER")]
    changes: Option<u64>,
    /// Connections that an address may open a second.
    #[arg(long, value_name = "NUMBER", requires = "ip")]
    connections: Option<u64>,
}

impl RateLimits {
    fn by_key(&self) -> [(QuotaKey, Option<f64>); QuotaKey::ALL.len()] {
        [
            (QuotaKey::ProducerByteRate, self.produce.map(|size| size.0 as f64)),
            (QuotaKey::ConsumerByteRate, self.consume.map(|size| size.0 as f64)),
            (QuotaKey::RequestPercentage, self.requests),
            (QuotaKey::ControllerMutationRate, self.changes.map(|rate| rate as f64)),
            (
                QuotaKey::ConnectionCreationRate,
                self.connections.map(|rate| rate as f64),
            ),
        ]
    }
}

impl Entity {
    fn is_of(&self, quota: &Known) -> bool {
        let ip = self.ip.as_deref().map(canonical_host);
        (&self.user, &self.client_id, &ip) == (&quota.user, &quota.client_id, &quota.ip)
    }

    fn parts(&self) -> Vec<EntityData> {
        let part = |kind, name: &Option<String>| {
            name.as_ref().map(|name| EntityData {
                entity_type: ByteString::from_static(kind),
                entity_name: (name != "*").then(|| ByteString::from(name.as_str())),
            })
        };
        let parts = [
            part(USER, &self.user),
            part(CLIENT_ID, &self.client_id),
            part(IP, &self.ip),
        ];
        parts.into_iter().flatten().collect()
    }
}

/// A quota as `list` shows it.
#[derive(Serialize)]
struct Known {
    /// `*` for the default of all.
    user: Option<String>,
    client_id: Option<String>,
    ip: Option<String>,
    /// Bytes a second.
    produce: Option<u64>,
    consume: Option<u64>,
    /// Percent of one core.
    #[serde(serialize_with = "serialize_percent")]
    requests: Option<f64>,
    /// Partitions a second.
    changes: Option<u64>,
    /// Connections a second.
    connections: Option<u64>,
}

/// Writes a whole percentage without `.0`, because programs may read it as an integer.
#[allow(clippy::ref_option, reason = "serde passes a reference to the field")]
fn serialize_percent<S: Serializer>(percent: &Option<f64>, serializer: S) -> Result<S::Ok, S::Error> {
    match percent {
        Some(whole) if whole.fract() == 0.0 => serializer.serialize_u64(*whole as u64),
        other => other.serialize(serializer),
    }
}

impl Quota {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self) -> Result<String, ClientError> {
        match self {
            Self::Set {
                entity,
                limits,
                output,
                at,
            } => {
                let ops = limits.by_key().into_iter().filter_map(|(key, limit)| {
                    Some(OpData {
                        key: ByteString::from_static(key.name()),
                        value: limit?,
                        remove: false,
                    })
                });
                alter(&at, &entity, ops.collect())?;
                if let Some(user) = &entity.user {
                    warn_of_user(user);
                }
                if let Some(id) = &entity.client_id {
                    warn_of_id("client id", id);
                }
                let set = Known {
                    user: entity.user,
                    client_id: entity.client_id,
                    ip: entity.ip,
                    produce: limits.produce.map(|size| size.0),
                    consume: limits.consume.map(|size| size.0),
                    requests: limits.requests,
                    changes: limits.changes,
                    connections: limits.connections,
                };
                let text = "the quota is set; clients keep to it from their next request on\n";
                Ok(report(output, &set, text.into()))
            }
            Self::List { output, at } => {
                let all = list(&at)?;
                Ok(show(output, &all, |all| {
                    let bytes = |limit: Option<u64>| or_dash(limit.map(|l| format!("{}/s", ByteSize(l))));
                    let number = |limit: Option<u64>| or_dash(limit.map(|l| format!("{l}/s")));
                    let row = |q: &Known| {
                        let [user, client_id, ip] = [&q.user, &q.client_id, &q.ip].map(|name| or_dash(name.as_ref()));
                        let requests = or_dash(q.requests.map(|percent| format!("{percent} %")));
                        let [changes, connections] = [q.changes, q.connections].map(number);
                        let [produce, consume] = [q.produce, q.consume].map(bytes);
                        [user, client_id, ip, produce, consume, requests, changes, connections]
                    };
                    let head = [
                        "user",
                        "client id",
                        "address",
                        "produce",
                        "consume",
                        "requests",
                        "changes",
                        "connections",
                    ];
                    table(head, &all.iter().map(row).collect::<Vec<_>>())
                }))
            }
            Self::Delete { entity, output, at } => {
                let Some(deleted) = list(&at)?.into_iter().find(|known| entity.is_of(known)) else {
                    let none = "there are no such quotas; `millrace quota list` shows all";
                    return Err(ClientError::Refused(none.into()));
                };
                let all = QuotaKey::ALL.into_iter();
                let its = all.filter(|key| key.is_of_address() == entity.ip.is_some());
                let remove = |key: QuotaKey| OpData {
                    key: ByteString::from_static(key.name()),
                    remove: true,
                    ..Default::default()
                };
                alter(&at, &entity, its.map(remove).collect())?;
                Ok(report(output, &deleted, "the quotas are deleted\n".into()))
            }
        }
    }
}

fn alter(at: &At, entity: &Entity, ops: Vec<OpData>) -> Result<(), ClientError> {
    let entry = EntryData {
        entity: entity.parts(),
        ops,
    };
    alter_entry(&mut Cluster::connect(&at.target()?)?, entry)
}

pub(super) fn alter_entry(cluster: &mut Cluster, entry: EntryData) -> Result<(), ClientError> {
    let request = AlterClientQuotasRequest {
        entries: vec![entry],
        ..Default::default()
    };
    for entry in cluster.any().call(1, &request)?.entries {
        ClientError::check(entry.error_code, entry.error_message.as_ref())?;
    }
    Ok(())
}

fn list(at: &At) -> Result<Vec<Known>, ClientError> {
    let answer = Cluster::connect(&at.target()?)?
        .any()
        .call(1, &DescribeClientQuotasRequest::default())?;
    ClientError::check(answer.error_code, answer.error_message.as_ref())?;
    let known = answer.entries.unwrap_or_default().into_iter().map(|entry| {
        let name = |kind: &str| {
            let part = entry.entity.iter().find(|e| e.entity_type.as_str() == kind);
            part.map(|e| {
                e.entity_name
                    .as_ref()
                    .map_or_else(|| "*".to_owned(), ToString::to_string)
            })
        };
        let exact = |key: QuotaKey| {
            let value = entry.values.iter().find(|v| v.key.as_str() == key.name());
            value.map(|v| v.value)
        };
        let limit = |key| exact(key).map(|value| value as u64);
        Known {
            user: name(USER),
            client_id: name(CLIENT_ID),
            ip: name(IP),
            produce: limit(QuotaKey::ProducerByteRate),
            consume: limit(QuotaKey::ConsumerByteRate),
            requests: exact(QuotaKey::RequestPercentage),
            changes: limit(QuotaKey::ControllerMutationRate),
            connections: limit(QuotaKey::ConnectionCreationRate),
        }
    });
    Ok(known.collect())
}
