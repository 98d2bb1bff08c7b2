//! The client's side of a login.
//!
//! It asks for no proof of the broker, like Kafka's Java client. The broker's offer is one all the
//! same, because only the owner of the service's key can sign it.

use std::{
    ffi::CString,
    path::Path,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use crate::{
    error::{CallFailure, GssError, code},
    keytab::Keytab,
    library::{Context, Credentials, HOST_SERVICE, Library, PRINCIPAL, Usage, c_string},
    messages::{self, MESSAGE_BYTES_MAX, NO_LAYER},
};

/// An empty keytab. It keeps the library from filling a named cache from the user's default keytab.
const NO_KEYS: &str = "MEMORY:millrace-no-keys";

/// A principal that logs in, and the source of its tickets.
#[derive(Debug)]
pub struct Initiator {
    source: TicketSource,
    /// Logins take turns, so that they share the tickets that the first one gets from the KDC.
    turn: Mutex<()>,
}

#[derive(Debug)]
enum TicketSource {
    /// The library gets tickets, keeps them in a cache in memory, and replaces them after half of
    /// their lifetime.
    Keytab { keytab: Keytab, cache: CString },
    /// Another program, such as kinit, keeps a ticket there. `None` is the user's default.
    Cache {
        name: Option<String>,
        principal: Option<String>,
    },
}

/// A login whose first message is made.
pub struct Initiation(Context);

impl Initiator {
    /// Logs in as `principal` with its keys in `keytab`. Tickets stay in this process's memory.
    #[must_use]
    pub fn with_keytab(keytab: &Path, principal: &str) -> Self {
        static CACHES: AtomicU64 = AtomicU64::new(0);
        let cache = format!("MEMORY:millrace-{}", CACHES.fetch_add(1, Ordering::Relaxed));
        Self::of(TicketSource::Keytab {
            keytab: Keytab::new(keytab, principal),
            cache: CString::new(cache).expect("letters and digits"),
        })
    }

    /// Logs in with the ticket that kinit has put into a cache. Without `name` that is the user's
    /// default cache, and without `principal` the cache's own.
    #[must_use]
    pub fn with_ticket_cache(name: Option<&str>, principal: Option<&str>) -> Self {
        Self::of(TicketSource::Cache {
            name: name.map(str::to_owned),
            principal: principal.map(str::to_owned),
        })
    }

    fn of(source: TicketSource) -> Self {
        let turn = Mutex::new(());
        Self { source, turn }
    }

    /// The principal, if one was named.
    #[must_use]
    pub fn principal(&self) -> Option<&str> {
        match &self.source {
            TicketSource::Keytab { keytab, .. } => Some(&keytab.principal),
            TicketSource::Cache { principal, .. } => principal.as_deref(),
        }
    }

    /// Whether it takes whatever ticket the process's user has.
    #[must_use]
    pub fn uses_default_cache(&self) -> bool {
        matches!(self.source, TicketSource::Cache { name: None, .. })
    }

    /// Makes the first message for the principal `service/host`. This reads files and may ask the
    /// KDC, and so blocks.
    ///
    /// # Errors
    /// There is no ticket for that principal, and none can be had.
    pub fn begin(&self, service: &str, host: &str) -> Result<(Initiation, Vec<u8>), GssError> {
        let library = Library::get()?;
        let _turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        let credentials = self.credentials(library)?;
        let service = library.name(&format!("{service}@{host}"), &HOST_SERVICE)?;
        let initiated = library.initiate(&credentials, &service);
        let (context, message) = initiated.map_err(|failure| self.explain(failure))?;
        Ok((Initiation(context), message))
    }

    fn credentials(&self, library: &Library) -> Result<Credentials, GssError> {
        let places = match &self.source {
            TicketSource::Keytab { keytab, cache } => {
                vec![
                    (c"client_keytab", c_string(keytab.checked_name()?)?),
                    (c"ccache", cache.clone()),
                ]
            }
            TicketSource::Cache { name: Some(name), .. } => {
                vec![(c"client_keytab", c_string(NO_KEYS)?), (c"ccache", c_string(&**name)?)]
            }
            TicketSource::Cache { name: None, .. } => Vec::new(),
        };
        let name = self.principal().map(|principal| library.name(principal, &PRINCIPAL));
        let found = library.credentials(name.transpose()?.as_ref(), Usage::Initiate, &places);
        found.map_err(|failure| self.explain(failure))
    }

    fn explain(&self, failure: CallFailure) -> GssError {
        let detail = failure.detail.clone();
        match (failure.code, &self.source) {
            (code::CLIENT_UNKNOWN, _) => GssError::UnknownClient { detail },
            (code::SERVICE_UNKNOWN, _) => GssError::UnknownService { detail },
            (code::KDC_UNREACHABLE | code::REALM_UNKNOWN | code::SERVICE_UNAVAILABLE, _) => GssError::NoKdc { detail },
            (code::PREAUTH_FAILED | code::BAD_INTEGRITY, TicketSource::Keytab { .. }) => {
                GssError::RejectedKey { detail }
            }
            // The library asks the KDC only if the keytab has a key, and otherwise reports the empty cache.
            (code::NO_CACHE, TicketSource::Keytab { keytab, .. }) => keytab.lacks_key(),
            // The library hides why it could not replace the ticket, and tries again at the next login.
            (code::EXPIRED, TicketSource::Keytab { .. }) => GssError::NoKdc { detail },
            (code::EXPIRED, TicketSource::Cache { .. }) => GssError::Expired,
            (_, TicketSource::Cache { .. }) if failure.lacks_credentials => GssError::NoTicket { detail },
            _ => failure.into(),
        }
    }
}

impl Drop for Initiator {
    fn drop(&mut self) {
        if let TicketSource::Keytab { cache, .. } = &self.source
            && let Some(library) = Library::loaded()
        {
            library.destroy_cache(cache);
        }
    }
}

impl Initiation {
    /// Takes the broker's offer, and returns the last message. This does not block.
    ///
    /// # Errors
    /// [`GssError::Malformed`] if the broker lacks the service's key; [`GssError::SecurityLayer`].
    pub fn finish(mut self, offer: &[u8]) -> Result<Vec<u8>, GssError> {
        if offer.len() > MESSAGE_BYTES_MAX {
            return Err(GssError::Malformed);
        }
        messages::check_offer(&self.0.unwrap(offer).map_err(|_| GssError::Malformed)?)?;
        Ok(self.0.wrap(&NO_LAYER)?)
    }
}
