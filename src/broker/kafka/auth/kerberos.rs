//! The Kerberos logins of a listener: the library checks tickets, and the rules name their users.
//!
//! Everything here reads files, and so runs on helper threads or before the shards start.

use std::{path::Path, sync::Arc};

use millrace_cluster::access::principal::KerberosNameError;
use millrace_gssapi::{Acceptance, Acceptor, GssError};
use millrace_settings::KerberosSettings;
use thiserror::Error;

/// The library's record of recent logins, in the data folder. All listeners share it.
const REPLAY_CACHE: &str = "kerberos.replays";

/// Why a client has not logged in.
#[derive(Debug, Error)]
pub(crate) enum KerberosError {
    #[error(transparent)]
    Ticket(#[from] GssError),
    #[error(transparent)]
    Name(#[from] KerberosNameError),
}

impl KerberosError {
    /// Whether the client may be told the reason. The others can name the broker's files.
    pub(crate) fn is_for_client(&self) -> bool {
        match self {
            Self::Ticket(error) => error.is_for_client(),
            Self::Name(_) => true,
        }
    }
}

pub(crate) struct Kerberos {
    acceptor: Acceptor,
    settings: Arc<KerberosSettings>,
}

impl Kerberos {
    pub(crate) fn new(settings: Arc<KerberosSettings>, data_dir: &Path) -> Self {
        let acceptor = Acceptor::new(&settings.keytab, &settings.principal, data_dir.join(REPLAY_CACHE));
        Self { acceptor, settings }
    }

    /// Checks the library, the keytab and the principal.
    pub(super) fn check(&self) -> Result<(), GssError> {
        self.acceptor.check()
    }

    /// Checks the ticket in a client's first message, and returns the response.
    pub(crate) fn begin(&self, message: &[u8]) -> Result<(Acceptance, Vec<u8>), KerberosError> {
        Ok(self.acceptor.begin(message)?)
    }

    /// Checks a client's last message, and returns its user.
    pub(crate) fn finish(&self, acceptance: Acceptance, message: &[u8]) -> Result<String, KerberosError> {
        let principal = acceptance.finish(message)?;
        Ok(self.settings.rules.user(&principal, &self.acceptor.default_realm()?)?)
    }
}
