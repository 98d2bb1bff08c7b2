//! The client's side of the SASL mechanisms: PLAIN (RFC 4616), SCRAM (RFC 5802) and OAUTHBEARER
//! (RFC 7628).

use std::sync::Arc;

use bytes::Bytes;
#[cfg(feature = "scram")]
use millrace_scram::{ClientExchange, ScramMechanism};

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
}

impl Login {
    /// The mechanism's name in SASL.
    pub(crate) fn mechanism(&self) -> &'static str {
        match self {
            Self::Plain { .. } => "PLAIN",
            #[cfg(feature = "scram")]
            Self::Scram { hash, .. } => hash.name(),
            Self::OAuthBearer(_) => "OAUTHBEARER",
        }
    }

    pub(super) fn user(&self) -> Option<&str> {
        match self {
            Self::Plain { user, .. } => Some(user),
            #[cfg(feature = "scram")]
            Self::Scram { user, .. } => Some(user),
            Self::OAuthBearer(_) => None,
        }
    }

    /// What [`Self::begin`] needs from outside a state machine: the application's token, which may
    /// block, or a random nonce.
    pub(crate) fn secret(&self) -> Result<String, String> {
        let Self::OAuthBearer(token) = self else {
            return Ok(uuid::Uuid::new_v4().simple().to_string());
        };
        let token = token()?;
        // A control character would end the token's field in the message.
        if token.is_empty() || token.contains(|c: char| !c.is_ascii_graphic()) {
            return Err("the token is empty, or has a space, a line break or a character outside ASCII".to_owned());
        }
        Ok(token)
    }

    /// Begins an exchange, and returns the first message.
    pub(crate) fn begin(&self, secret: &str) -> (Exchange, Bytes) {
        match self {
            Self::Plain { user, password } => (Exchange::Acceptance, format!("\0{user}\0{password}").into()),
            #[cfg(feature = "scram")]
            Self::Scram { hash, user, password } => {
                let (exchange, first) = ClientExchange::begin(*hash, user, secret);
                (Exchange::Challenge(exchange, password.clone()), first.into())
            }
            Self::OAuthBearer(_) => (Exchange::Silence, format!("n,,\x01auth=Bearer {secret}\x01\x01").into()),
        }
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
        }
    }
}
