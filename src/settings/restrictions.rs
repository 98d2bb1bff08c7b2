//! Kafka settings that have no effect here. Values that would restrict or identify clients, or
//! change what is retained, are refused.

use millrace_net::settings::{
    jaas::{self, LoginModule},
    restrictions::{NO_LOGIN, OF_BOTH, Restriction, check},
};

const NO_POLICY: &str = "Java classes cannot be loaded, so the policy would not be enforced";
const USE_RULES: &str = "Java classes cannot be loaded, so the policy would not be enforced: remove it, and limit the \
                         partitions, replicas, durability and bytes of topics with `millrace rule set`";
const OF_BROKERS: &[Restriction] = &[
    ("alter.config.policy.class.name", &[], USE_RULES),
    ("client.quota.callback.class", &[], NO_POLICY),
    (
        "cordoned.log.dirs",
        &[],
        "use `millrace cluster drain` to keep new replicas away from a node",
    ),
    ("create.topic.policy.class.name", &[], USE_RULES),
    (
        "max.connection.creation.rate",
        &["2147483647"],
        "new connections are limited by address only: remove it, and see --ip and --connections of `millrace quota set`",
    ),
    (
        "principal.builder.class",
        &["org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"],
        "Java classes cannot be loaded, so ACLs would meet other names than it makes: use ssl.principal.mapping.rules",
    ),
    (
        "sasl.oauthbearer.jwt.validator.class",
        &[
            "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
            "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
        ],
        NO_LOGIN,
    ),
    (
        "sasl.server.callback.handler.class",
        &[
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
            "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
            "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler",
            "org.apache.kafka.common.security.scram.internals.ScramServerCallbackHandler",
        ],
        NO_LOGIN,
    ),
    (
        "security.inter.broker.protocol",
        &["PLAINTEXT"],
        "nodes use QUIC with TLS between each other: set cluster.tls.ca, cluster.tls.cert and cluster.tls.key",
    ),
    (
        "unclean.leader.election.enable",
        &["false"],
        "set it on the topics for which availability matters more than acknowledged records, or for all with \
         `millrace config set broker default`",
    ),
];

/// Longest request that a broker accepts before login.
pub const LOGIN_REQUEST_BYTES_MAX: usize = 64 << 10;

/// Whether [`check_broker`] knows a name.
pub(super) fn is_of_broker(name: &str) -> bool {
    OF_BROKERS.iter().chain(OF_BOTH).any(|(known, ..)| *known == name)
}

/// Fails with the reason if a broker must not ignore this value.
pub(super) fn check_broker(name: &str, value: &str) -> Result<(), String> {
    check(OF_BROKERS, name, value)
}

/// Fails for a `sasl.server.max.receive.size` below the fixed limit.
pub(super) fn check_receive_size(_: &str, value: &str) -> Result<(), String> {
    match value.parse::<usize>() {
        Ok(bytes) if bytes < LOGIN_REQUEST_BYTES_MAX => Err(format!(
            "requests before the log-in may always have {LOGIN_REQUEST_BYTES_MAX} bytes: remove it"
        )),
        _ => Ok(()),
    }
}

/// Fails for a JAAS configuration that says who may log in, in a place where Kafka does not look for users.
pub(super) fn check_jaas(_: &str, value: &str) -> Result<(), String> {
    let modules = jaas::read(value).map_err(|error| error.to_string())?;
    if modules.iter().any(|module| module.has_option_with_prefix("user_")) {
        let reason = "as in Kafka, users count only in the PlainLoginModule of \
                      listener.name.LISTENER.plain.sasl.jaas.config. Add others with `millrace user add`";
        return Err(reason.into());
    }
    check_modules(&modules)
}

/// Fails for login modules whose rules would not be enforced.
pub(super) fn check_modules(modules: &[LoginModule]) -> Result<(), String> {
    for module in modules {
        if module.has_option_with_prefix("unsecuredValidator") {
            return Err("its rules are for tokens without a signature, which are not accepted: remove them".into());
        }
        if !module.is_of_kafka() {
            return Err(NO_LOGIN.into());
        }
    }
    Ok(())
}
