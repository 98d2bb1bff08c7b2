//! The Kerberos settings of one listener, from Kafka's JAAS line or from plain settings.

use std::path::PathBuf;

use millrace_cluster::access::principal::KerberosRules;
use millrace_net::settings::jaas::{self, LoginModule};

use super::entries::BrokerSettings;

const KEYTAB: &str = "sasl.kerberos.keytab";
const PRINCIPAL: &str = "sasl.kerberos.principal";
const RULES: &str = "sasl.kerberos.principal.to.local.rules";

/// Whether a setting counts only for a listener that offers GSSAPI.
pub(super) fn is_setting(name: &str) -> bool {
    [KEYTAB, PRINCIPAL, RULES].contains(&name)
}

/// What a listener with GSSAPI needs.
#[derive(Debug)]
pub struct KerberosSettings {
    pub keytab: PathBuf,
    pub principal: String,
    pub rules: KerberosRules,
}

impl KerberosSettings {
    /// Checks the settings of `listener`. The error is for users.
    pub(super) fn new(listener: &str, settings: BrokerSettings) -> Result<Self, String> {
        let (Some(keytab), Some(principal)) = (settings.kerberos_keytab, settings.kerberos_principal) else {
            return Err(format!(
                "GSSAPI needs the broker's keytab and principal: set {KEYTAB} and {PRINCIPAL}, or keyTab and \
                 principal in listener.name.{}.gssapi.sasl.jaas.config. Only the container image reads a JAAS file",
                listener.to_ascii_lowercase()
            ));
        };
        let rules = KerberosRules::parse(settings.kerberos_rules.iter().map(String::as_str));
        Ok(Self {
            keytab,
            principal,
            rules: rules.map_err(|reason| format!("{RULES}: {reason}"))?,
        })
    }
}

/// The settings that a JAAS line stands for. Its other options are about getting tickets, which a
/// broker does not do.
pub(super) fn settings_in_jaas(line: &str) -> Vec<(&'static str, String)> {
    settings_in_modules(&jaas::read(line).unwrap_or_default())
}

/// As [`settings_in_jaas`].
pub(super) fn settings_in_modules(modules: &[LoginModule]) -> Vec<(&'static str, String)> {
    let setting = |(name, option)| {
        Some((
            name,
            modules.iter().find_map(|module| module.option(option))?.to_owned(),
        ))
    };
    Vec::from_iter(
        [(KEYTAB, "keyTab"), (PRINCIPAL, "principal")]
            .into_iter()
            .filter_map(setting),
    )
}
