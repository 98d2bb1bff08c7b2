//! Who has sent a request: by the client's certificate, a password (RFC 7617) or a token (RFC 6750).
//!
//! Invariant: a remembered password counts only while its user's credentials are those that it was checked against.

use std::{cell::RefCell, collections::HashMap, hash::Hash, io, net::IpAddr, time::Duration};

use hyper::{HeaderMap, header::AUTHORIZATION};
use millrace_broker::{
    config::SaslMechanism,
    kafka::{
        auth::{
            authorizer::{ANONYMOUS, Access as Client},
            basic,
            security::Security,
        },
        limits::connection_counts::RefusalReason,
        linux_calls,
    },
    random,
    shard::view::View,
};
use millrace_cluster::access::{
    scram::{ScramCredential, ScramMechanism},
    token::TokenError,
};
use millrace_schemas::Response;
use siphasher::sip128::{Hasher128, SipHasher};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use crate::{front::starting, shards::Shards, topic::Broker};

/// Users whose passwords are remembered. With more, all are forgotten.
const REMEMBERED_MAX: usize = 10_000;

/// A connection, encrypted or not.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin {}
impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

/// A connection after its handshake.
pub(crate) struct Accepted {
    pub(crate) stream: Box<dyn Stream>,
    /// Who the client is without a login.
    pub(crate) client: Client,
}

/// A password that was right.
#[derive(PartialEq)]
struct Verified {
    digest: u128,
    credentials: Vec<Option<ScramCredential>>,
}

/// One for each mechanism.
fn credentials_of(view: &View, user: &str) -> Vec<Option<ScramCredential>> {
    let credential = |mechanism| view.image.credential(user, mechanism).cloned();
    ScramMechanism::ALL.into_iter().map(credential).collect()
}

pub(crate) struct Logins {
    shards: Shards,
    security: Security,
    /// By user. A check takes milliseconds, and each request has the password.
    verified: RefCell<HashMap<String, Verified>>,
    /// Has a random key.
    hasher: SipHasher,
}

impl Logins {
    pub(crate) fn new(shards: Shards, security: Security) -> Self {
        let key: [u8; 16] = *random::bytes().first_chunk().expect("there are enough random bytes");
        Self {
            shards,
            security,
            verified: RefCell::default(),
            hasher: SipHasher::new_with_key(&key),
        }
    }

    /// Makes the TLS handshake, if there is one.
    pub(crate) async fn accept(&self, stream: TcpStream, host: IpAddr) -> io::Result<Accepted> {
        let mut client = Client::new(ANONYMOUS, host);
        let Some(tls) = &self.security.tls else {
            let stream = Box::new(stream);
            return Ok(Accepted { stream, client });
        };
        let stream = Box::new(tokio_rustls::TlsAcceptor::from(tls.config()).accept(stream).await?);
        let (_, session) = stream.get_ref();
        if let Some([certificate, ..]) = session.peer_certificates() {
            let user = self.security.mapping.user(certificate).map_err(io::Error::other)?;
            client = Client::of_certificate(user, host);
        }
        Ok(Accepted { stream, client })
    }

    /// The sender of a request on a connection of `stranger`.
    pub(crate) async fn identify(&self, headers: &HeaderMap, stranger: &Client) -> Result<Client, Response> {
        let client = stranger.copy();
        if self.security.mechanisms.is_empty() {
            return Ok(client);
        }
        let view = self.shards.view().ok_or_else(starting)?;
        let Some(header) = headers.get(AUTHORIZATION) else {
            return Err(Response::error(401, &format!("the registry needs {}", self.offered())));
        };
        let header = header.to_str().unwrap_or_default();
        let token = header
            .split_once(' ')
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        let checked = match (basic::credentials(header), token) {
            (Some((user, password)), _) if self.takes_passwords() => self.check_password(&view, user, password).await?,
            (_, Some((_, token))) => self.check_token(token.trim()).await,
            _ => Err(self.other_login()),
        };
        match checked {
            Ok(user) => {
                client.log_in(&format!("User:{user}"));
                Ok(client)
            }
            Err(reason) => {
                let reason = format!("HTTP authentication failed: {reason}");
                self.shards.clients.connections.note_refused(RefusalReason::Login);
                client.note_refused_login(&reason);
                // Slows down whoever tries passwords, and nobody else.
                tokio::time::sleep(self.failure_delay().await).await;
                Err(Response::error(401, &reason))
            }
        }
    }

    pub(crate) fn takes_passwords(&self) -> bool {
        self.security
            .mechanisms
            .iter()
            .any(|mechanism| *mechanism != SaslMechanism::OauthBearer)
    }

    fn offered(&self) -> &'static str {
        match (self.takes_passwords(), self.security.token_keys.is_some()) {
            (true, true) => "a user's password (HTTP Basic) or a bearer token",
            (true, false) => "a user's password (HTTP Basic)",
            (false, _) => "a bearer token",
        }
    }

    fn other_login(&self) -> String {
        format!("the registry takes only {}", self.offered())
    }

    async fn failure_delay(&self) -> Duration {
        let delay = self
            .shards
            .ask(async |service| service.context.settings().connection_failed_authentication_delay);
        delay.await.unwrap_or_default()
    }

    /// The outer error says that no shard could check the password.
    async fn check_password(
        &self,
        view: &View,
        user: String,
        password: String,
    ) -> Result<Result<String, String>, Response> {
        let mut hasher = self.hasher;
        password.hash(&mut hasher);
        let given = Verified {
            digest: hasher.finish128().as_u128(),
            credentials: credentials_of(view, &user),
        };
        if self.verified.borrow().get(&user) == Some(&given) {
            return Ok(Ok(user));
        }
        let name = user.clone();
        let check = self
            .shards
            .ask(async move |service| linux_calls::is_password(&service, &name, &password).await);
        let busy = || Response::error(503, "the broker cannot check passwords now; try again");
        if !check.await.ok_or_else(busy)? {
            return Ok(Err("the user or the password is wrong".into()));
        }
        // The shard may have used newer credentials, and the old ones, or none, may come back.
        let latest = self.shards.view().ok_or_else(starting)?;
        if credentials_of(&latest, &user) == given.credentials && given.credentials.iter().any(Option::is_some) {
            let mut verified = self.verified.borrow_mut();
            if verified.len() >= REMEMBERED_MAX {
                verified.clear();
            }
            verified.insert(user.clone(), given);
        }
        Ok(Ok(user))
    }

    async fn check_token(&self, token: &str) -> Result<String, String> {
        let keys = self.security.token_keys.as_ref().ok_or_else(|| self.other_login())?;
        let check = || keys.check(token, self.shards.now_ms() / 1_000);
        let checked = match check() {
            Err(TokenError::UnknownKey(_)) if keys.fetch_again().await => check(),
            checked => checked,
        };
        checked.map(|bearer| bearer.user).map_err(|error| error.to_string())
    }
}
