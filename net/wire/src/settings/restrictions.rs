//! Kafka settings that have no effect here. Values that would restrict or identify clients are
//! refused. Settings that only brokers have are not listed here.

/// A setting, the values that can be ignored besides the empty one, and why others cannot.
pub type Restriction = (&'static str, &'static [&'static str], &'static str);

/// Why a class that takes part in logins is refused.
pub const NO_LOGIN: &str = "Java classes cannot be loaded, so log-ins would not work as this class has them: remove the \
                        setting to use Kafka's own mechanisms";
const NO_TLS: &str = "Java classes and providers cannot be loaded, so their rules for TLS would not be enforced: \
                      remove the setting to use rustls";

/// For brokers and clients.
pub const OF_BOTH: &[Restriction] = &[
    (
        "config.providers",
        &[],
        "references in values are not resolved: write the values themselves",
    ),
    ("security.providers", &[], NO_TLS),
    (
        "ssl.engine.factory.class",
        &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"],
        NO_TLS,
    ),
    ("ssl.keymanager.algorithm", &["SunX509", "NewSunX509", "PKIX"], NO_TLS),
    ("ssl.provider", &["SunJSSE"], NO_TLS),
    (
        "ssl.trustmanager.algorithm",
        &["PKIX", "SunPKIX", "SunX509", "X509", "X.509"],
        NO_TLS,
    ),
];

const NOT_ENFORCED: &str = "it would not be enforced: remove it from the file for this program";

/// Names of Kafka's clients, and of librdkafka.
const OF_CLIENTS: &[Restriction] = &[
    ("sasl.client.callback.handler.class", &[], NO_LOGIN),
    ("sasl.login.callback.handler.class", &[], NO_LOGIN),
    ("sasl.login.class", &[], NO_LOGIN),
    ("ssl.crl.location", &[], NOT_ENFORCED),
    ("ssl.curves.list", &[], NOT_ENFORCED),
    ("ssl.engine.location", &[], NOT_ENFORCED),
    ("ssl.providers", &["default"], NOT_ENFORCED),
    ("ssl.sigalgs.list", &[], NOT_ENFORCED),
];

/// Fails with the reason if a client must not ignore this value.
///
/// # Errors
/// The reason why the value must not be ignored.
pub fn check_client(name: &str, value: &str) -> Result<(), String> {
    check(OF_CLIENTS, name, value)
}

/// Checks a value against `own` and [`OF_BOTH`].
///
/// # Errors
/// The reason why it must not be ignored.
pub fn check(own: &[Restriction], name: &str, value: &str) -> Result<(), String> {
    let allows = |allowed: &[&str]| value.is_empty() || allowed.iter().any(|a| value.eq_ignore_ascii_case(a));
    match own.iter().chain(OF_BOTH).find(|(known, ..)| *known == name) {
        Some((_, allowed, reason)) if !allows(allowed) => Err((*reason).into()),
        _ => Ok(()),
    }
}
