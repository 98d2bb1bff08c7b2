//! The client's side of the SASL mechanisms: PLAIN (RFC 4616), SCRAM (RFC 5802), OAUTHBEARER
//! (RFC 7628) and GSSAPI (RFC 4752).

use std::sync::Arc;

use bytes::Bytes;
#[cfg(feature = "scram")]
use millrace_scram::{ClientExchange, ScramMechanism};

use crate::error::Error;

/// A mechanism with its credentials.
#[derive(Clone)]
pub(crate) enum Login {
    Plain {
        user: String,
        password: String,
    },
    #[cfg(feature = "scram")]
    Scram {
        hash: ScramMechanism,
        user: String,
        password: String,
    },
    OAuthBearer(Arc<dyn Fn() -> Result<String, String> + Send + Sync>),
    #[cfg(feature = "gssapi")]
    Kerberos(super::Kerberos),
}

/// The first message of a login, and what must follow it.
pub(crate) struct Opening {
    pub(crate) exchange: Exchange,
    pub(crate) message: Bytes,
}

/// What the broker's next message must be.
pub(crate) enum Exchange {
    /// Any message: the response's error code decides.
    Acceptance,
    /// An empty message. Any other describes why the token was rejected.
    Silence,
    #[cfg(feature = "scram")]
    Challenge(ClientExchange, String),
    /// This signature, which proves that the broker knows the user.
    #[cfg(feature = "scram")]
    Signature(Vec<u8>),
    /// An offer of security layers, signed with the key of the Kerberos ticket.
    #[cfg(feature = "gssapi")]
    Offer(millrace_gssapi::Initiation),
}

impl Login {
    /// The mechanism's name in SASL.
    pub(crate) fn mechanism(&self) -> &'static str {
        match self {
            Self::Plain { .. } => "PLAIN",
            #[cfg(feature = "scram")]
            Self::Scram { hash, .. } => hash.name(),
            Self::OAuthBearer(_) => "OAUTHBEARER",
            #[cfg(feature = "gssapi")]
            Self::Kerberos(_) => millrace_gssapi::MECHANISM,
        }
    }

    pub(super) fn user(&self) -> Option<&str> {
        match self {
            Self::Plain { user, .. } => Some(user),
            #[cfg(feature = "scram")]
            Self::Scram { user, .. } => Some(user),
            Self::OAuthBearer(_) => None,
            #[cfg(feature = "gssapi")]
            Self::Kerberos(login) => login.initiator.principal(),
        }
    }

    /// Begins an exchange with the broker at `HOST:PORT`. This is done outside a state machine,
    /// because it takes a random nonce, or blocks for the application's token or for the KDC.
    #[cfg_attr(
        not(feature = "gssapi"),
        allow(unused_variables, reason = "only tickets name a broker")
    )]
    pub(crate) fn open(&self, address: &str) -> Result<Opening, Error> {
        match self {
            #[cfg(feature = "gssapi")]
            Self::Kerberos(login) => {
                let (initiation, first) = login.begin(address)?;
                Ok(Opening::new(Exchange::Offer(initiation), first))
            }
            Self::OAuthBearer(token) => {
                let token = token().and_then(check_token);
                self.open_with(&token.map_err(|reason| Error::Token { reason })?)
            }
            _ => self.open_with(&uuid::Uuid::new_v4().simple().to_string()),
        }
    }

    /// Begins an exchange with a token or a nonce.
    pub(crate) fn open_with(&self, secret: &str) -> Result<Opening, Error> {
        Ok(match self {
            Self::Plain { user, password } => Opening::new(Exchange::Acceptance, format!("\0{user}\0{password}")),
            #[cfg(feature = "scram")]
            Self::Scram { hash, user, password } => {
                let (exchange, first) = ClientExchange::begin(*hash, user, secret);
                Opening::new(Exchange::Challenge(exchange, password.clone()), first)
            }
            Self::OAuthBearer(_) => Opening::new(Exchange::Silence, format!("n,,\x01auth=Bearer {secret}\x01\x01")),
            #[cfg(feature = "gssapi")]
            Self::Kerberos(_) => {
                return Err(Error::Kerberos {
                    reason: "only this crate's own drivers get tickets".to_owned(),
                    is_temporary: false,
                });
            }
        })
    }

    /// The error if [`Self::open`] has not returned in time.
    pub(crate) fn timeout_error(&self) -> Error {
        #[cfg(feature = "gssapi")]
        if matches!(self, Self::Kerberos(_)) {
            return Error::Kerberos {
                reason: "no KDC has responded within the connect timeout: check that krb5.conf names one".to_owned(),
                is_temporary: true,
            };
        }
        let reason = "the callback did not return within the connect timeout".to_owned();
        Error::Token { reason }
    }
}

fn check_token(token: String) -> Result<String, String> {
    // A control character would end the token's field in the message.
    if token.is_empty() || token.contains(|c: char| !c.is_ascii_graphic()) {
        return Err("the token is empty, or has a space, a line break or a character outside ASCII".to_owned());
    }
    Ok(token)
}

impl Opening {
    fn new(exchange: Exchange, message: impl Into<Bytes>) -> Self {
        let message = message.into();
        Self { exchange, message }
    }
}

impl Exchange {
    /// Takes the broker's message. Returns the client's next one, or `None` after success.
    pub(crate) fn answer(self, message: &[u8]) -> Result<Option<(Self, Bytes)>, String> {
        match self {
            Self::Acceptance => Ok(None),
            Self::Silence if message.is_empty() => Ok(None),
            Self::Silence => Err(format!("the token was rejected: {}", String::from_utf8_lossy(message))),
            #[cfg(feature = "scram")]
            Self::Challenge(exchange, password) => {
                let (proof, signature) = exchange.prove(message, &password).map_err(|e| e.to_string())?;
                Ok(Some((Self::Signature(signature), proof.into())))
            }
            #[cfg(feature = "scram")]
            Self::Signature(expected) if message == expected => Ok(None),
            #[cfg(feature = "scram")]
            Self::Signature(_) => Err("the broker does not know this user's password itself".to_owned()),
            #[cfg(feature = "gssapi")]
            Self::Offer(initiation) => {
                let choice = initiation.finish(message).map_err(|e| e.to_string())?;
                Ok(Some((Self::Acceptance, choice.into())))
            }
        }
    }
}
