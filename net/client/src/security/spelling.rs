//! Finds misspelled client properties.
//!
//! Files are shared with other clients, so unknown names are allowed. But a misspelled name must not
//! turn TLS or the login off in silence. No message quotes a value, which may be a password.

use std::collections::BTreeMap;

const PROTOCOL: &str = "security.protocol";
const KINIT: &str = "sasl.kerberos.kinit.cmd";
/// The other names that `Security` reads, and `ssl.crl.location`, which resembles one of them.
const KNOWN: [&str; 30] = [
    "bootstrap.servers",
    "client.id",
    "metadata.broker.list",
    "sasl.jaas.config",
    "sasl.kerberos.keytab",
    "sasl.kerberos.principal",
    "sasl.kerberos.service.name",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.password",
    "sasl.username",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.cipher.suites",
    "ssl.crl.location",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.key.location",
    "ssl.key.password",
    "ssl.key.pem",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.protocol",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
];
/// Most letters by which a misspelled name differs from the right one.
const EDITS_MAX: usize = 2;

/// Returns warnings, or why the properties must not be used.
///
/// # Errors
/// If the only setting that asks for TLS or a login has a misspelled name.
pub fn check_spelling(all: &BTreeMap<String, String>) -> Result<Vec<String>, String> {
    let has_protocol = all.get(PROTOCOL).is_some_and(|value| !value.is_empty());
    let mut warnings = Vec::new();
    for (name, value) in all {
        let Some(meant) = misspelling_of(name) else { continue };
        if meant == PROTOCOL && !has_protocol && !value.eq_ignore_ascii_case("PLAINTEXT") {
            return Err(format!(
                "{name:?} is unknown, so the connection would have no TLS and no login: write {PROTOCOL}"
            ));
        }
        warnings.push(format!("{name:?} is unknown and has no effect. Did you mean {meant}?"));
    }
    if all.get(KINIT).is_some_and(|command| !command.is_empty()) {
        warnings.push(format!(
            "{KINIT:?} has no effect, because no command is run: set sasl.kerberos.keytab, or run kinit yourself"
        ));
    }
    let is_about_security = |(name, value): (&String, &String)| {
        let is_protocol = ["SSL", "SASL_SSL", "SASL_PLAINTEXT"].contains(&value.to_ascii_uppercase().as_str());
        is_protocol || !value.is_empty() && (name.starts_with("ssl.") || name.starts_with("sasl."))
    };
    if !has_protocol && all.iter().any(is_about_security) {
        warnings.push(format!(
            "it has settings for TLS or SASL but no {PROTOCOL}, so the connection has no TLS and no login"
        ));
    }
    Ok(warnings)
}

/// The known name that an unknown one resembles most, if any.
fn misspelling_of(name: &str) -> Option<&'static str> {
    let plain = name.trim().to_lowercase().replace(['_', '-'], ".");
    let distances = (KNOWN.into_iter().chain([PROTOCOL])).map(|known| (strsim::osa_distance(&plain, known), known));
    let (edits, nearest) = distances.min()?;
    (edits <= EDITS_MAX && nearest != name).then_some(nearest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(lines: &str) -> Result<usize, String> {
        let pairs = lines.split(' ').filter_map(|line| line.split_once('='));
        let all = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        check_spelling(&all.collect()).map(|warnings| warnings.len())
    }

    #[test]
    fn a_misspelled_protocol_is_refused_unless_it_changes_nothing() {
        for name in [
            "security.protocl",
            "secuirty.protocol",
            "SECURITY_PROTOCOL",
            "securityProtocol",
        ] {
            assert!(checked(&format!("{name}=SSL")).is_err(), "{name}");
            assert_eq!(checked(&format!("{name}=plaintext")), Ok(1), "{name}");
            assert_eq!(checked(&format!("{name}=SSL security.protocol=SSL")), Ok(1), "{name}");
        }
    }

    #[test]
    fn settings_without_effect_get_a_warning() {
        for lines in [
            "ssl.ca.location=ca.pem",
            "security.protocol= sasl.username=alice",
            "protocol=ssl",
            "security.protocol=SSL ssl.ca.locaton=ca.pem",
            "bootstrap.server=a:1",
            "security.protocol=SASL_SSL sasl.kerberos.kinit.cmd=kinit",
        ] {
            assert_eq!(checked(lines), Ok(1), "{lines}");
        }
    }

    #[test]
    fn settings_of_other_clients_get_no_warning() {
        for lines in [
            "acks=all client.rack=a group.id=g ssl.endpoint.identification.algorithm=",
            "security.protocol=PLAINTEXT ssl.ca.location=ca.pem",
            "security.protocol=SSL ssl.keystore.type=JKS ssl.truststore.type=JKS ssl.provider=SunJSSE",
        ] {
            assert_eq!(checked(lines), Ok(0), "{lines}");
        }
    }
}
