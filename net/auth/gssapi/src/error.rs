//! Why a Kerberos login fails, and what to do about it.

use std::{io, path::PathBuf};

use thiserror::Error;

/// Why a Kerberos login fails. A `detail` is the library's own text, on one line.
#[derive(Debug, Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum GssError {
    #[error(
        "Kerberos needs the library of MIT Kerberos 1.18 or later: install the package libgssapi-krb5-2 (Debian, \
         Ubuntu) or krb5-libs (Red Hat) ({detail})"
    )]
    Library { detail: String },
    #[error("the keytab {path:?} cannot be read: {source}; check its path, and let this program's user read it")]
    Keytab { path: PathBuf, source: io::Error },
    #[error("the keytab {path:?} has no key for {principal:?}: name a principal that `klist -k` lists in it")]
    NoKey { path: PathBuf, principal: String },
    #[error("Kerberos has no default realm: set default_realm in krb5.conf, or end the principal with @REALM")]
    NoRealm,
    #[error("the first message is no Kerberos ticket: use the mechanism GSSAPI with Kerberos 5, and without SPNEGO")]
    NotKerberos,
    #[error(
        "the clocks of the client, the broker and the KDC differ by more than Kerberos allows (clockskew in \
         krb5.conf, 5 minutes by default): synchronise them"
    )]
    ClockSkew,
    #[error("the Kerberos ticket has expired: get a new one with kinit, or log in with a keytab")]
    Expired,
    #[error("this Kerberos message is a replay of an earlier login: a client must make a new one for each login")]
    Replayed,
    #[error(
        "the ticket is not for this broker, which is {principal:?}: connect to the host name in that principal, and \
         set the client's sasl.kerberos.service.name to its first part ({detail})"
    )]
    OtherService { principal: String, detail: String },
    #[error(
        "no key in the broker's keytab decrypts the ticket: get a new ticket with kinit, or else add the current key \
         to that keytab ({detail})"
    )]
    OtherKey { detail: String },
    #[error(
        "there is no Kerberos ticket: run kinit, or set sasl.kerberos.keytab and sasl.kerberos.principal ({detail})"
    )]
    NoTicket { detail: String },
    #[error("the KDC does not know the client's principal: check its spelling and its realm ({detail})")]
    UnknownClient { detail: String },
    #[error(
        "the KDC does not know the broker's principal: check sasl.kerberos.service.name, and connect to the host \
         name in that principal ({detail})"
    )]
    UnknownService { detail: String },
    #[error("the KDC does not accept the key in the keytab: export the current one with ktadd ({detail})")]
    RejectedKey { detail: String },
    #[error("no KDC responds: check that it runs, and that krb5.conf names it ({detail})")]
    NoKdc { detail: String },
    #[error("the other side requires a SASL security layer, which Kafka's protocol lacks: use SASL_SSL to encrypt")]
    SecurityLayer,
    #[error("a message of the Kerberos login is malformed, out of order, or not signed with the ticket's key")]
    Malformed,
    #[error("Kerberos has failed in {call}: {detail}")]
    Failed { call: &'static str, detail: String },
}

impl GssError {
    /// Whether the same login may succeed later, without a change of settings, keys or tickets.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::NoKdc { .. })
    }

    /// Whether an acceptor may tell this to a stranger. Other errors can name the broker's files.
    #[must_use]
    pub fn is_for_client(&self) -> bool {
        matches!(
            self,
            Self::NotKerberos
                | Self::ClockSkew
                | Self::Expired
                | Self::Replayed
                | Self::OtherService { .. }
                | Self::OtherKey { .. }
                | Self::SecurityLayer
                | Self::Malformed
        )
    }
}

/// The library's error codes, as positions in its table `krb5_err.et`. Those below 128 are the codes
/// of RFC 4120, section 7.5.9.
pub(crate) mod code {
    pub(crate) const CLIENT_UNKNOWN: u32 = 6;
    pub(crate) const SERVICE_UNKNOWN: u32 = 7;
    pub(crate) const PREAUTH_FAILED: u32 = 24;
    pub(crate) const SERVICE_UNAVAILABLE: u32 = 29;
    pub(crate) const BAD_INTEGRITY: u32 = 31;
    pub(crate) const EXPIRED: u32 = 32;
    pub(crate) const NOT_YET_VALID: u32 = 33;
    pub(crate) const REPEAT: u32 = 34;
    pub(crate) const NOT_US: u32 = 35;
    pub(crate) const SKEW: u32 = 37;
    pub(crate) const BAD_KEY_VERSION: u32 = 44;
    pub(crate) const NO_KEY: u32 = 45;
    pub(crate) const SKEW_IN_REPLY: u32 = 148;
    pub(crate) const REALM_UNKNOWN: u32 = 154;
    pub(crate) const KDC_UNREACHABLE: u32 = 156;
    pub(crate) const NO_CACHE: u32 = 195;
    pub(crate) const NO_DEFAULT_REALM: u32 = 224;
}

/// A call of the library that has failed.
#[derive(Debug)]
pub(crate) struct CallFailure {
    pub(crate) call: &'static str,
    /// One of [`code`], or any other number.
    pub(crate) code: u32,
    /// The library has found no key or no ticket.
    pub(crate) lacks_credentials: bool,
    pub(crate) detail: String,
}

/// The errors that mean the same for both sides.
impl From<CallFailure> for GssError {
    fn from(failure: CallFailure) -> Self {
        match failure.code {
            code::SKEW | code::SKEW_IN_REPLY | code::NOT_YET_VALID => Self::ClockSkew,
            code::EXPIRED => Self::Expired,
            code::NO_DEFAULT_REALM => Self::NoRealm,
            _ => Self::Failed {
                call: failure.call,
                detail: failure.detail,
            },
        }
    }
}
