//! The broker's side of a login. It never talks to the KDC.

use std::{
    ffi::{CStr, CString},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{
    error::{CallFailure, GssError, code},
    keytab::Keytab,
    library::{Accepted, Context, Credentials, Library, PRINCIPAL, Usage, c_string},
    messages::{self, MESSAGE_BYTES_MAX, NO_LAYER},
};

/// A service that clients log in to. Its methods read files, and so block.
#[derive(Clone, Debug)]
pub struct Acceptor {
    keytab: Keytab,
    replay_cache: PathBuf,
}

/// A login whose ticket is valid. Call [`Self::pending_offer`] with the client's next message, and
/// [`Self::finish`] once that has nothing to send.
pub struct Acceptance {
    context: Context,
    client: Vec<u8>,
    /// The signed offer, while the client has still to confirm the broker's proof.
    offer: Option<Vec<u8>>,
    lifetime: Duration,
}

impl Acceptor {
    /// Accepts tickets for `principal`, whose keys are in `keytab`. The first login creates the file
    /// `replay_cache`, which has 16 bytes for each recent one.
    #[must_use]
    pub fn new(keytab: &Path, principal: &str, replay_cache: PathBuf) -> Self {
        let keytab = Keytab::new(keytab, principal);
        Self { keytab, replay_cache }
    }

    /// Checks all that does not depend on a client, and writes nothing.
    ///
    /// # Errors
    /// The library, the keytab, the principal's key or the realm is missing.
    pub fn check(&self) -> Result<(), GssError> {
        self.default_realm()?;
        self.credentials(Library::get()?).map(drop)
    }

    /// `default_realm` of krb5.conf, or else the realm of the service's principal.
    ///
    /// # Errors
    /// [`GssError::Library`], [`GssError::NoRealm`].
    pub fn default_realm(&self) -> Result<String, GssError> {
        let of_principal = || Some(self.keytab.principal.rsplit_once('@')?.1.to_owned());
        let realm = Library::get()?.default_realm().or_else(of_principal);
        realm.filter(|realm| !realm.is_empty()).ok_or(GssError::NoRealm)
    }

    fn places(&self, keytab: CString) -> Result<[(&'static CStr, CString); 2], GssError> {
        let replay_cache = [b"file2:", self.replay_cache.as_os_str().as_bytes()].concat();
        Ok([(c"keytab", keytab), (c"rcache", c_string(replay_cache)?)])
    }

    /// For tickets of a version that the keytab lacks. Keytabs for Active Directory are often made from a password, with
    /// a guessed version, and Java accepts those.
    fn credentials_of_any_version(&self, library: &Library) -> Result<Credentials, GssError> {
        let principal = c_string(self.keytab.principal.as_str())?;
        let keytab = c_string(self.keytab.checked_name()?)?;
        let acquire = |own_keys: &CStr| Ok(library.credentials(None, Usage::Accept, &self.places(own_keys.into())?)?);
        (library.with_keys_of(&principal, &keytab, acquire)).unwrap_or_else(|| Err(self.keytab.lacks_key()))
    }

    fn credentials(&self, library: &Library) -> Result<Credentials, GssError> {
        let places = self.places(c_string(self.keytab.checked_name()?)?)?;
        let name = library.name(&self.keytab.principal, &PRINCIPAL)?;
        match library.credentials(Some(&name), Usage::Accept, &places) {
            Err(failure) if failure.lacks_credentials => Err(self.keytab.lacks_key()),
            found => Ok(found?),
        }
    }

    /// Takes a client's first message, and returns the response.
    ///
    /// # Errors
    /// The ticket is not valid, or the broker cannot check it ([`GssError::is_for_client`]).
    pub fn begin(&self, message: &[u8]) -> Result<(Acceptance, Vec<u8>), GssError> {
        messages::check_first(message)?;
        let library = Library::get()?;
        let accepted = match library.accept(&self.credentials(library)?, message) {
            Err(failure) if failure.code == code::BAD_KEY_VERSION => {
                library.accept(&self.credentials_of_any_version(library)?, message)
            }
            accepted => accepted,
        };
        let Accepted {
            mut context,
            client,
            proof,
            lifetime,
        } = accepted.map_err(|failure| self.explain(failure))?;
        let offer = context.wrap(&NO_LAYER)?;
        let mut acceptance = Acceptance {
            context,
            client,
            offer: None,
            lifetime,
        };
        if proof.is_empty() {
            return Ok((acceptance, offer));
        }
        acceptance.offer = Some(offer);
        Ok((acceptance, proof))
    }

    fn explain(&self, failure: CallFailure) -> GssError {
        match failure.code {
            code::REPEAT => GssError::Replayed,
            code::NOT_US => GssError::OtherService {
                principal: self.keytab.principal.clone(),
                detail: failure.detail,
            },
            code::BAD_KEY_VERSION | code::BAD_INTEGRITY => GssError::OtherKey { detail: failure.detail },
            // The library's text names the keytab if that was removed meanwhile.
            code::NO_KEY => GssError::OtherKey {
                detail: "it has no key of the ticket's encryption type".into(),
            },
            _ => failure.into(),
        }
    }
}

impl Acceptance {
    /// For how long after [`Acceptor::begin`] the library accepts the ticket: until its end, and then for the
    /// `clockskew` of krb5.conf.
    #[must_use]
    pub fn lifetime(&self) -> Duration {
        self.lifetime
    }

    /// The response to `message` if that confirms the broker's proof, or `None` if it is the last
    /// one. This does not block.
    ///
    /// # Errors
    /// [`GssError::Malformed`] for a confirmation that is not empty.
    pub fn pending_offer(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, GssError> {
        match self.offer.take() {
            Some(_) if !message.is_empty() => Err(GssError::Malformed),
            offer => Ok(offer),
        }
    }

    /// Takes the client's last message. Returns its principal, such as `etl/host@EXAMPLE.COM`.
    ///
    /// # Errors
    /// [`GssError::Malformed`], [`GssError::SecurityLayer`].
    pub fn finish(mut self, message: &[u8]) -> Result<String, GssError> {
        if message.len() > MESSAGE_BYTES_MAX {
            return Err(GssError::Malformed);
        }
        let choice = self.context.unwrap(message).map_err(|_| GssError::Malformed)?;
        messages::check_choice(&choice)?;
        // A lossy conversion would give two principals the same name.
        String::from_utf8(self.client).map_err(|_| GssError::Malformed)
    }
}
