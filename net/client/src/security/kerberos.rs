//! Who a client is in Kerberos, and how a properties file says so.

use std::{path::Path, sync::Arc};

use millrace_gssapi::{GssError, Initiation, Initiator};
use millrace_wire::{address, settings::jaas::LoginModule};

use super::file::{ClientFile, FileError};
use crate::error::Error;

/// The first part of the brokers' principals, unless another is named.
const SERVICE_NAME: &str = "kafka";

/// A Kerberos login, for [`Security::with_kerberos`](super::Security::with_kerberos).
///
/// ```
/// # use millrace_client::{Security, security::Kerberos};
/// let login = Kerberos::from_keytab("/etc/billing.keytab", "billing@EXAMPLE.COM");
/// let security = Security::default().with_kerberos(login);
/// ```
#[derive(Clone, Debug)]
pub struct Kerberos {
    pub(super) initiator: Arc<Initiator>,
    service_name: String,
}

impl Kerberos {
    /// Gets tickets from the KDC with a principal's keys, and replaces them before they expire.
    #[must_use]
    pub fn from_keytab(keytab: impl AsRef<Path>, principal: &str) -> Self {
        Self::of(Initiator::with_keytab(keytab.as_ref(), principal))
    }

    /// Uses the ticket that `kinit` has put into the user's cache, which `KRB5CCNAME` can name.
    #[must_use]
    pub fn from_ticket_cache() -> Self {
        Self::of(Initiator::with_ticket_cache(None, None))
    }

    /// Sets the first part of the brokers' principals, `NAME/HOST`. The default is `kafka`.
    #[must_use]
    pub fn service_name(mut self, name: impl Into<String>) -> Self {
        self.service_name = name.into();
        self
    }

    fn of(initiator: Initiator) -> Self {
        Self {
            initiator: Arc::new(initiator),
            service_name: SERVICE_NAME.to_owned(),
        }
    }

    /// librdkafka's names count before the options of `module`. A keytab counts before a cache.
    pub(super) fn read(file: &ClientFile, module: Option<&LoginModule>) -> Result<Self, FileError> {
        let option = |name| module?.option(name);
        let is_on = |name| option(name).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let principal = file.get(&["sasl.kerberos.principal"]).or(option("principal"));
        let keytab = (file.get(&["sasl.kerberos.keytab"])).or(option("keyTab").filter(|_| is_on("useKeyTab")));
        let initiator = match (keytab, principal) {
            (Some(keytab), Some(principal)) => Initiator::with_keytab(Path::new(keytab), principal),
            (Some(_), None) => return Err(FileError::NoPrincipal),
            (None, _) if module.is_some() && !is_on("useTicketCache") => return Err(FileError::NoTickets),
            (None, _) => Initiator::with_ticket_cache(option("ticketCache"), principal),
        };
        let service_name = file.get(&["sasl.kerberos.service.name"]).or(option("serviceName"));
        Ok(Self::of(initiator).service_name(service_name.unwrap_or(SERVICE_NAME)))
    }

    /// Makes the first message for the broker at `HOST:PORT`. This blocks.
    pub(super) fn begin(&self, address: &str) -> Result<(Initiation, Vec<u8>), Error> {
        let host = address::split(address).map_or(address, |(host, _)| host);
        let failed = |error: GssError| Error::Kerberos {
            reason: error.to_string(),
            is_temporary: error.is_temporary(),
        };
        self.initiator.begin(&self.service_name, host).map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::sasl::Login, *};

    const MODULE: &str = "sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required";

    /// The service, the principal, and whether the default cache is used.
    fn read(lines: &str) -> Result<String, FileError> {
        let pairs = lines.lines().filter_map(|line| line.split_once('='));
        let file = ClientFile(pairs.map(|(name, value)| (name.into(), value.into())).collect());
        let Login::Kerberos(login) = file.login()? else {
            return Ok("another mechanism".into());
        };
        let principal = login.initiator.principal().unwrap_or("-");
        let is_default = login.initiator.uses_default_cache();
        Ok(format!("{} {principal} {is_default}", login.service_name))
    }

    #[test]
    fn the_names_of_java_and_of_librdkafka_are_read() {
        for (lines, expected) in [
            ("sasl.mechanism=GSSAPI", "kafka - true"),
            ("sasl.kerberos.service.name=queue", "queue - true"),
            ("sasl.kerberos.keytab=/k\nsasl.kerberos.principal=a", "kafka a false"),
            (
                &format!("{MODULE} useKeyTab=true keyTab=\"/k\" principal=\"a/b\" serviceName=q;"),
                "q a/b false",
            ),
            (
                &format!("{MODULE} useTicketCache=true keyTab=\"/k\" principal=a;"),
                "kafka a true",
            ),
            (
                &format!("{MODULE} useTicketCache=true ticketCache=\"/c\";"),
                "kafka - false",
            ),
            (
                "sasl.mechanism=PLAIN\nsasl.username=a\nsasl.password=b\nsasl.kerberos.service.name=kafka",
                "another mechanism",
            ),
        ] {
            assert_eq!(read(lines).expect(lines), expected, "{lines}");
        }
    }

    #[test]
    fn a_file_that_does_not_say_who_logs_in_is_refused() {
        for (lines, expected) in [
            ("sasl.kerberos.keytab=/k", "sasl.kerberos.principal"),
            (&format!("{MODULE} keyTab=\"/k\" principal=a;"), "useKeyTab=true"),
            (&format!("{MODULE} useKeyTab=true principal=a;"), "useKeyTab=true"),
            (
                "sasl.mechanism=GSSAPI\nsasl.jaas.config=PlainLoginModule required;",
                "Krb5LoginModule",
            ),
        ] {
            let refused = read(lines).expect_err(lines).to_string();
            assert!(refused.contains(expected), "{lines}: {refused}");
        }
    }
}
