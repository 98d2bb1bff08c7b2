//! How the nodes of a file for Kafka authenticate each other without certificates of their own.
//!
//! Invariant: joining the nodes takes no less than acting as one of Kafka's brokers would.

use millrace_net::text::Secret;

use super::{nodes::KafkaNodes, refusal};
use crate::{
    choices::{AuthorizerClass, SecurityProtocol, SslClientAuth},
    container_tasks::{DISCOVERED, Directory, SharedSecret, Standing},
    entries::BrokerSettings,
    errors::ConfigError,
    sources::ANONYMOUS,
    static_settings::StaticSettings,
};

enum Trust {
    Anyone,
    Secret(SharedSecret),
}

/// `password` is the one with which Kafka's brokers log in to each other, and `cluster_id` the id of Kafka's
/// cluster.
pub(super) fn choose(
    nodes: &KafkaNodes,
    password: Option<Secret>,
    cluster_id: Option<String>,
    settings: &mut StaticSettings,
) -> Result<(), ConfigError> {
    if settings.given().any(|(name, _)| name.starts_with("cluster.tls.")) {
        return Ok(());
    }
    match of_kafka(nodes, password, cluster_id, settings) {
        Some(Trust::Anyone) => settings.set_host_default(ANONYMOUS, "true"),
        Some(Trust::Secret(secret)) => settings.container_tasks.shared_secret = Some(secret),
        None => {
            let has_cluster = settings.broker(|_| None).data_dir.join(DISCOVERED).exists();
            if let Some(discovery) = &mut settings.container_tasks.discovery
                && discovery.standing == Standing::MayBeAlone
                // Few voters are ever joined. One that was waits for the others to confirm its clock, and serves nobody.
                && (!has_cluster || matches!(discovery.directory, Directory::Controllers { .. }))
            {
                discovery.standing = Standing::Alone;
                return Ok(());
            }
            let reason = "with TLS, SASL or ACLs the nodes need certificates, or anyone could join them: see \"Three \
                          nodes\" in docs/guides/containers.md. If only the nodes reach their port, set \
                          MILLRACE_CLUSTER_TLS_ANONYMOUS=true";
            return Err(refusal(&nodes.origin, reason));
        }
    }
    Ok(())
}

fn of_kafka(
    nodes: &KafkaNodes,
    password: Option<Secret>,
    cluster_id: Option<String>,
    settings: &StaticSettings,
) -> Option<Trust> {
    if !nodes.has_open_metadata {
        return None;
    }
    // Whoever reaches the nodes' port can test guesses of the password offline. That is no loss only at a voter's
    // port, where Kafka would let the same person change the metadata.
    let password = password.filter(|_| settings.container_tasks.discovery.is_none());
    let by_password = password.map(|password| SharedSecret::Password {
        password,
        cluster: cluster_id.unwrap_or_else(|| first_voter(settings)),
    });
    let listeners = settings.listeners();
    let is_open = |listener: &BrokerSettings| {
        listener.security_protocol == SecurityProtocol::Plaintext && admits_anonymous(listener)
    };
    if listeners.iter().all(|(_, listener)| is_open(listener)) {
        return Some(Trust::Anyone);
    }
    let (_, listener) = listeners.iter().find(|(name, _)| *name == nodes.listener)?;
    let secret = match listener.security_protocol {
        SecurityProtocol::Plaintext => {
            return (is_open(listener) && nodes.is_within_listener).then_some(Trust::Anyone);
        }
        SecurityProtocol::Ssl => SharedSecret::KeyStore(listener.key_store().ok()??),
        SecurityProtocol::SaslPlaintext => by_password?,
        // Kafka's brokers would need a certificate in addition to the password.
        SecurityProtocol::SaslSsl if listener.ssl_client_auth == SslClientAuth::Required => return None,
        SecurityProtocol::SaslSsl => by_password?,
    };
    Some(Trust::Secret(secret))
}

/// `ID@HOST:PORT` of the voter with the lowest id, which stays the same when nodes are added.
fn first_voter(settings: &StaticSettings) -> String {
    let id = |peer: &String| peer.split_once('@').and_then(|(id, _)| id.parse::<i32>().ok());
    let peers = settings.broker(|_| None).peers;
    peers.into_iter().min_by_key(id).unwrap_or_default()
}

/// Whether Kafka would let a client without a name act as a broker, which can read everything. With
/// `allow.everyone.if.no.acl.found` it would only until the cluster has an ACL.
fn admits_anonymous(listener: &BrokerSettings) -> bool {
    listener.authorizer_class_name != AuthorizerClass::Standard
        || listener
            .super_users
            .split(';')
            .any(|user| user.trim() == "User:ANONYMOUS")
}
