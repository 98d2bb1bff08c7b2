//! `kafka-configs` for users, client ids and addresses: their quotas, and the credentials of users.

use millrace_broker::kafka::common::quota_entities::{CLIENT_ID, IP, USER};
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::ClientError;
use millrace_cluster::access::scram::{ITERATIONS, ScramMechanism};
use millrace_net::kafka::messages::{
    AlterUserScramCredentialsRequest, DescribeClientQuotasRequest,
    alter_client_quotas::{EntityData, EntryData, OpData},
    alter_user_scram_credentials::{ScramCredentialDeletion, ScramCredentialUpsertion},
    describe_client_quotas::{self, ComponentData},
};

use super::{
    changes::Changes,
    entities::{Entity, EntityType, Name},
};
use crate::command_line::{kafka_tools::tool::refused, quota, user};

fn quota_type(entity: &Entity) -> &'static str {
    match entity.kind {
        EntityType::User => USER,
        EntityType::Client => CLIENT_ID,
        EntityType::Ip => IP,
        EntityType::Topic | EntityType::Broker | EntityType::Group => unreachable!("these have settings"),
    }
}

fn mechanism(name: &str) -> Option<ScramMechanism> {
    ScramMechanism::ALL.into_iter().find(|known| known.name() == name)
}

pub(super) fn alter(cluster: &mut Cluster, entities: &[Entity], changes: &Changes) -> Result<(), ClientError> {
    if changes.names().all(|name| mechanism(name).is_none()) {
        return alter_quotas(cluster, entities, changes);
    }
    match entities {
        [
            Entity {
                kind: EntityType::User,
                name: Name::Exact(name),
            },
        ] => alter_credentials(cluster, name, changes),
        _ => Err(refused(
            "SCRAM credentials are for one user: name only that, with --user NAME",
        )),
    }
}

fn alter_quotas(cluster: &mut Cluster, entities: &[Entity], changes: &Changes) -> Result<(), ClientError> {
    let current = quotas(cluster, entities)?;
    let mut ops = Vec::new();
    for name in &changes.deleted {
        if !current
            .iter()
            .flat_map(|it| &it.values)
            .any(|it| it.key == name.as_str())
        {
            return Err(refused(format!("{name} is not set, so it cannot be deleted")));
        }
        ops.push(OpData {
            key: name.as_str().into(),
            remove: true,
            ..Default::default()
        });
    }
    for (name, value) in &changes.added {
        // The value may be the password of a misspelled mechanism.
        let no_number = |_| {
            refused(format!(
                "{name} is neither SCRAM-SHA-256, SCRAM-SHA-512 nor a quota with a number"
            ))
        };
        ops.push(OpData {
            key: name.as_str().into(),
            value: value.parse().map_err(no_number)?,
            remove: false,
        });
    }
    let part = |entity: &Entity| EntityData {
        entity_type: quota_type(entity).into(),
        entity_name: entity.name.exact().map(Into::into),
    };
    let entity = entities.iter().map(part).collect();
    quota::alter_entry(cluster, EntryData { entity, ops })
}

fn alter_credentials(cluster: &mut Cluster, name: &str, changes: &Changes) -> Result<(), ClientError> {
    let known = |key: &str| {
        mechanism(key).ok_or_else(|| refused(format!("{key} cannot change with SCRAM credentials: use two commands")))
    };
    let mut request = AlterUserScramCredentialsRequest::default();
    for key in &changes.deleted {
        request.deletions.push(ScramCredentialDeletion {
            name: name.into(),
            mechanism: known(key)?.code(),
        });
    }
    for (key, value) in &changes.added {
        request.upsertions.push(upsertion(name, known(key)?, value)?);
    }
    user::alter(cluster, &request)
}

/// `credential` is `password=TEXT`, after an optional `iterations=N,`.
fn upsertion(name: &str, mechanism: ScramMechanism, credential: &str) -> Result<ScramCredentialUpsertion, ClientError> {
    let with_count = credential
        .strip_prefix("iterations=")
        .and_then(|rest| rest.split_once(','));
    // For Kafka's tool, -1 is the default.
    let (count, rest) = with_count.unwrap_or(("-1", credential));
    let iterations = if count == "-1" {
        Some(*ITERATIONS.start())
    } else {
        count.parse().ok().filter(|count| ITERATIONS.contains(count))
    };
    let password = rest.strip_prefix("password=").filter(|password| !password.is_empty());
    match iterations.zip(password) {
        Some((iterations, password)) => Ok(user::upsertion(name, mechanism, password, iterations)),
        None => Err(refused(format!(
            "write {0}=[password=TEXT], or {0}=[iterations=N,password=TEXT] with N from {1} to {2}",
            mechanism.name(),
            ITERATIONS.start(),
            ITERATIONS.end()
        ))),
    }
}

pub(super) fn describe(cluster: &mut Cluster, entities: &[Entity]) -> Result<Vec<String>, ClientError> {
    let mut lines: Vec<_> = quotas(cluster, entities)?.into_iter().map(quota_line).collect();
    lines.sort();
    if let [entity] = entities
        && entity.kind == EntityType::User
        && entity.name != Name::Default
    {
        for found in user::credentials(cluster, entity.name.exact())? {
            let text = |mechanism: ScramMechanism| {
                let info = found
                    .credential_infos
                    .iter()
                    .find(|it| it.mechanism == mechanism.code())?;
                Some(format!("{}=iterations={}", mechanism.name(), info.iterations))
            };
            let all: Vec<_> = ScramMechanism::ALL.into_iter().filter_map(text).collect();
            lines.push(format!(
                "SCRAM credential configs for user-principal '{}' are {}",
                found.user,
                all.join(", ")
            ));
        }
    }
    Ok(lines)
}

fn quotas(cluster: &mut Cluster, entities: &[Entity]) -> Result<Vec<describe_client_quotas::EntryData>, ClientError> {
    let component = |entity: &Entity| ComponentData {
        entity_type: quota_type(entity).into(),
        // The numbers of DescribeClientQuotas.
        match_type: match entity.name {
            Name::Exact(_) => 0,
            Name::Default => 1,
            Name::Any => 2,
        },
        r#match: entity.name.exact().map(Into::into),
    };
    let request = DescribeClientQuotasRequest {
        components: entities.iter().map(component).collect(),
        strict: true,
    };
    let response = cluster.any().call(1, &request)?;
    ClientError::check(response.error_code, response.error_message.as_ref())?;
    Ok(response.entries.unwrap_or_default())
}

fn quota_line(mut entry: describe_client_quotas::EntryData) -> String {
    let part = |(kind, label): (&str, &str)| {
        let found = entry.entity.iter().find(|part| part.entity_type == kind)?;
        Some(match &found.entity_name {
            Some(name) => format!("{label} '{name}'"),
            None => format!("the default {label}"),
        })
    };
    let labels = [(USER, "user-principal"), (CLIENT_ID, "client-id"), (IP, "ip")];
    let parts: Vec<_> = labels.into_iter().filter_map(part).collect();
    entry.values.sort_by(|a, b| a.key.cmp(&b.key));
    let values: Vec<_> = (entry.values.iter())
        .map(|it| format!("{}={}", it.key, as_java_prints(it.value)))
        .collect();
    format!("Quota configs for {} are {}", parts.join(", "), values.join(", "))
}

/// `Double.toString` has at least one decimal, and an exponent outside this range.
fn as_java_prints(number: f64) -> String {
    if number == 0.0 || (1e-3..1e7).contains(&number) {
        return format!("{number:?}");
    }
    let text = format!("{number:E}");
    if text.contains('.') {
        text
    } else {
        text.replace('E', ".0E")
    }
}
