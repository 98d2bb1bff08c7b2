//! Log-in of a connection by SASL. Until it is done, the client may only ask for the versions
//! served and log in. Afterwards it may log in again, as the same user (KIP-368).
//!
//! # Invariants
//!
//! - Before the log-in, no request but ApiVersions reaches a handler.
//! - No other request is passed on once the client's token or ticket has expired, or the shard knows that its password,
//!   delegation token or certificate is revoked.

use std::{
    fmt::{self, Display, Formatter},
    io,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{BufMut, Bytes, BytesMut};
use bytestring::ByteString;
use millrace_cluster::{
    access::{
        scram::{self, Exchange, ScramCredential, ScramError, ScramMechanism, readable},
        token::{self, TokenError},
    },
    controller::delegation::DelegationError,
    metadata::Image,
};
use millrace_engine::{host::Host, sync::Permit};
use millrace_gssapi::{Acceptance, GssError};
use millrace_net::{
    kafka::{
        apis::Api,
        envelope::{self, Decoded},
        errors::ResponseError,
        messages::{
            Body, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
        },
    },
    random,
};
use millrace_settings::{ListenerUsers, SaslMechanism};

use crate::{
    hangups::Hangup,
    kafka::{
        auth::{
            authorizer::Access,
            delegation::{self, ValidToken},
            kerberos::{Kerberos, KerberosError},
            password::UsedPassword,
            security::Security,
            token_keys::TokenKeys,
        },
        common::topics::require_latest,
        service::{Reply, Service},
    },
    node::services::NodePlatform,
};

/// Longest request before the log-in, bytes.
const REQUEST_MAX: usize = millrace_settings::restrictions::LOGIN_REQUEST_BYTES_MAX;
/// Longest user name in a message, characters.
const SHOWN_MAX: usize = 100;
/// Longest time of a token that counts, s: a year.
const TOKEN_S_MAX: i64 = 365 * 24 * 3_600;

enum LoginState {
    /// Nothing was agreed on since the last log-in.
    Begin,
    /// The client has chosen a mechanism.
    Chosen(SaslMechanism),
    /// The client is to prove that it knows the password.
    Proving(Exchange, UsedPassword),
    /// The client is to prove that it knows the password of a delegation token.
    ProvingToken(Exchange),
    /// The token was refused, and the client is to confirm that it knows that (RFC 7628, 3.2.3).
    TokenRefused(TokenError),
    /// The Kerberos ticket is valid, and the client is to prove that it has the ticket's key.
    TicketShown { acceptance: Acceptance, expires: Instant },
}

/// The log-in of one connection.
pub struct Login {
    /// Mechanisms that the listener offers; none if its clients do not log in.
    offered: Vec<SaslMechanism>,
    state: LoginState,
    /// Tokens come without headers, as after SaslHandshake 0.
    has_bare_tokens: bool,
    /// Checks tokens, if the listener offers that.
    token_keys: Option<Arc<TokenKeys>>,
    /// Checks Kerberos tickets, if the listener offers that.
    kerberos: Option<Arc<Kerberos>>,
    /// Who can log in with PLAIN, if not the cluster's users.
    users: Option<Arc<ListenerUsers>>,
    /// Time after which the client must log in again, by the mechanism that it chose; zero for
    /// never.
    max_reauth: Duration,
    /// That time for each of `offered`.
    max_reauth_of_offered: Vec<Duration>,
    /// Who has logged in.
    user: Option<String>,
    /// When the client must have logged in again.
    expires: Option<Instant>,
    /// Ends the wait for a check of the password or token.
    pub(super) hangup: Arc<Hangup>,
}

/// What becomes of a request.
pub enum LoginStep {
    /// It is handled as any other.
    PassOn,
    /// This is the response.
    Answer(Reply),
    /// The connection is closed after the response, if there is one.
    End(Reply, String),
}

/// Why a log-in failed.
struct Refused {
    reason: String,
    /// The client gets the reason, which otherwise only the log has.
    is_for_client: bool,
    /// Clients give up after SASL_AUTHENTICATION_FAILED, and connect again after other errors.
    error: ResponseError,
}

impl Refused {
    fn new(reason: impl Display) -> Self {
        Self {
            reason: reason.to_string(),
            is_for_client: true,
            error: ResponseError::SaslAuthenticationFailed,
        }
    }

    /// This node cannot tell whether the credential is valid.
    fn for_now(reason: impl Display) -> Self {
        Self {
            error: ResponseError::BrokerNotAvailable,
            ..Self::new(reason)
        }
    }

    fn for_client(&self) -> &str {
        if self.is_for_client {
            &self.reason
        } else {
            "the broker cannot check this login; its log says why"
        }
    }
}

impl Display for Refused {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "SASL authentication failed: {}", self.reason)
    }
}

impl From<ScramError> for Refused {
    fn from(error: ScramError) -> Self {
        Self::new(error)
    }
}

impl From<KerberosError> for Refused {
    fn from(error: KerberosError) -> Self {
        Self {
            is_for_client: error.is_for_client(),
            ..Self::new(&error)
        }
    }
}

impl Login {
    /// Before anything was received on the listener with this index.
    pub(super) fn at_listener(service: &Service<impl NodePlatform>, listener: usize) -> Self {
        let shared = &service.context.shared;
        let settings = shared.static_settings.kerberos(listener);
        let kerberos = settings.map(|settings| Kerberos::new(Arc::clone(settings), &shared.data_dir));
        Self {
            users: shared.static_settings.users(listener).cloned(),
            ..Self::offering(&service.clients.listeners[listener], kerberos)
        }
    }

    fn offering(security: &Security, kerberos: Option<Kerberos>) -> Self {
        let offered = security.mechanisms.clone();
        Self {
            kerberos: kerberos.map(Arc::new),
            users: None,
            token_keys: security.token_keys.clone(),
            max_reauth: security.max_reauth,
            max_reauth_of_offered: offered.iter().map(|m| security.max_reauth_of(*m)).collect(),
            offered,
            state: LoginState::Begin,
            has_bare_tokens: false,
            user: None,
            expires: None,
            hangup: Arc::default(),
        }
    }

    /// Whether the client has still to log in.
    #[must_use]
    pub(crate) fn is_awaited(&self) -> bool {
        self.user.is_none() && !self.offered.is_empty()
    }

    /// When the client must have logged in again, if ever.
    pub(super) fn expires(&self) -> Option<Instant> {
        self.expires
    }

    /// Fails if a request is longer than those that come before the log-in.
    ///
    /// # Errors
    /// [`io::ErrorKind::PermissionDenied`].
    pub(crate) fn check_length(&self, length: usize) -> io::Result<()> {
        if length <= REQUEST_MAX || !self.is_awaited() {
            return Ok(());
        }
        let reason = format!("a request of {length} bytes came before the log-in");
        Err(io::Error::new(io::ErrorKind::PermissionDenied, reason))
    }

    /// Handles requests that log in, and refuses others before that.
    pub(crate) async fn screen(
        &mut self,
        service: &Rc<Service<impl NodePlatform>>,
        request: &Decoded,
        access: &Access,
    ) -> LoginStep {
        let is_offered = !self.offered.is_empty();
        let (version, id) = (request.version, request.correlation_id);
        match &request.body {
            Body::SaslHandshake(asked) => {
                let response = self.choose(&asked.mechanism);
                let is_refused = response.error_code != 0;
                self.has_bare_tokens = version == 0;
                let encoded = envelope::encode::<SaslHandshakeRequest>(&response, version, id);
                let reply = Reply::encoded(service, None, Api::SaslHandshake, encoded, Reply::Bytes);
                if is_refused && is_offered {
                    let name: String = asked.mechanism.chars().take(SHOWN_MAX).collect();
                    return LoginStep::End(reply, format!("SASL mechanism {name:?} is not enabled"));
                }
                LoginStep::Answer(reply)
            }
            Body::SaslAuthenticate(asked) => {
                let result = self.authenticate(service, asked.auth_bytes.clone(), access).await;
                let response = match &result {
                    Ok(bytes) => SaslAuthenticateResponse {
                        error_message: None,
                        auth_bytes: bytes.clone(),
                        session_lifetime_ms: if version >= 1 {
                            self.lifetime_ms(service.context.now())
                        } else {
                            0
                        },
                        ..Default::default()
                    },
                    Err(refused) => SaslAuthenticateResponse {
                        error_code: refused.error.code(),
                        error_message: Some(ByteString::from(format!(
                            "Authentication failed: {}",
                            refused.for_client()
                        ))),
                        ..Default::default()
                    },
                };
                let encoded = envelope::encode::<SaslAuthenticateRequest>(&response, version, id);
                let reply = Reply::encoded(service, None, Api::SaslAuthenticate, encoded, Reply::Bytes);
                match result {
                    Ok(_) => LoginStep::Answer(reply),
                    Err(refused) => LoginStep::End(reply, refused.to_string()),
                }
            }
            Body::ApiVersions(_) => LoginStep::PassOn,
            _ if self.is_awaited() => LoginStep::End(
                Reply::Nothing,
                format!(
                    "a {:?} request came before the log-in: set the client's security.protocol and sasl.mechanism",
                    request.api
                ),
            ),
            _ if self.expires.is_some_and(|at| service.context.now() > at) => {
                let reason = "the client's token or ticket has expired, or connections.max.reauth.ms is over, and it \
                              did not log in again";
                LoginStep::End(Reply::Nothing, reason.into())
            }
            _ => match access.revocation(&service.context) {
                Some(reason) => LoginStep::End(Reply::Nothing, reason.into()),
                None => LoginStep::PassOn,
            },
        }
    }

    /// Whether the next frame is a token without a header.
    #[must_use]
    pub(crate) fn awaits_bare_token(&self) -> bool {
        self.has_bare_tokens && !matches!(self.state, LoginState::Begin)
    }

    /// Handles such a token. Returns the response frame, or nothing at the end of a Kerberos login:
    /// Kafka sends none there, and clients would take it for the response to their next request.
    ///
    /// # Errors
    /// Why the log-in failed. The client can only be told by closing the connection.
    pub(crate) async fn take_bare_token(
        &mut self,
        service: &Rc<Service<impl NodePlatform>>,
        token: Bytes,
        access: &Access,
    ) -> Result<BytesMut, String> {
        let is_kerberos = matches!(self.state, LoginState::TicketShown { .. });
        let answer = self
            .authenticate(service, token, access)
            .await
            .map_err(|r| r.to_string())?;
        if is_kerberos && matches!(self.state, LoginState::Begin) {
            return Ok(BytesMut::new());
        }
        let mut frame = BytesMut::with_capacity(4 + answer.len());
        frame.put_u32(answer.len() as u32);
        frame.put(answer);
        Ok(frame)
    }

    fn lifetime_ms(&self, now: Instant) -> i64 {
        let left = self.expires.map(|at| at.saturating_duration_since(now));
        left.map_or(0, |left| left.as_millis() as i64)
    }

    fn choose(&mut self, name: &str) -> SaslHandshakeResponse {
        let offered = &self.offered;
        let chosen = offered.iter().position(|m| m.name() == name);
        let error = match (chosen, offered.is_empty()) {
            (Some(index), _) => {
                self.state = LoginState::Chosen(offered[index]);
                self.max_reauth = self.max_reauth_of_offered[index];
                None
            }
            (None, true) => Some(ResponseError::IllegalSaslState),
            (None, false) => Some(ResponseError::UnsupportedSaslMechanism),
        };
        SaslHandshakeResponse {
            error_code: error.map_or(0, |e| e.code()),
            mechanisms: offered.iter().map(|m| ByteString::from_static(m.name())).collect(),
        }
    }

    async fn authenticate(
        &mut self,
        service: &Rc<Service<impl NodePlatform>>,
        token: Bytes,
        access: &Access,
    ) -> Result<Bytes, Refused> {
        let result = self.check(service, token, access).await;
        if result.is_err() {
            // Slows down clients that guess passwords.
            service
                .context
                .host
                .sleep(service.context.settings().connection_failed_authentication_delay)
                .await;
        }
        result
    }

    async fn check(
        &mut self,
        service: &Rc<Service<impl NodePlatform>>,
        token: Bytes,
        access: &Access,
    ) -> Result<Bytes, Refused> {
        let mut lifetime = Some(self.max_reauth).filter(|max| !max.is_zero());
        let mut delegated = None;
        let mut password = None;
        let (user, answer) = match std::mem::replace(&mut self.state, LoginState::Begin) {
            LoginState::Begin => return Err(Refused::new("SaslHandshake must come first")),
            LoginState::Chosen(SaslMechanism::Plain) => {
                let turn = self.turn(service).await?;
                let (user, used) = check_plain(service, self.users.as_deref(), &token, turn).await?;
                password = used;
                (user, Bytes::new())
            }
            LoginState::Chosen(SaslMechanism::OauthBearer) => {
                match self.check_token(service, &token, self.turn(service).await?).await {
                    Ok((user, left)) => {
                        lifetime = Some(lifetime.map_or(left, |max| max.min(left)));
                        (user, Bytes::new())
                    }
                    Err(error) => {
                        self.state = LoginState::TokenRefused(error);
                        return Ok(Bytes::from_static(br#"{"status":"invalid_token"}"#));
                    }
                }
            }
            LoginState::TokenRefused(error) => return Err(Refused::new(error)),
            LoginState::Chosen(SaslMechanism::Gssapi) => {
                let begin = move |kerberos: &Kerberos| kerberos.begin(&token);
                let (acceptance, answer) = self.ask_kerberos(service, begin).await?;
                let expires = service.context.now() + acceptance.lifetime();
                self.state = LoginState::TicketShown { acceptance, expires };
                return Ok(answer.into());
            }
            LoginState::TicketShown {
                mut acceptance,
                expires,
            } => {
                if let Some(offer) = acceptance.pending_offer(&token).map_err(KerberosError::from)? {
                    self.state = LoginState::TicketShown { acceptance, expires };
                    return Ok(offer.into());
                }
                let finish = move |kerberos: &Kerberos| kerberos.finish(acceptance, &token);
                let user = self.ask_kerberos(service, finish).await?;
                let left = expires.checked_duration_since(service.context.now());
                let left = left.ok_or(KerberosError::Ticket(GssError::Expired))?;
                // Where it is set, `connections.max.reauth.ms` alone counts, as in Kafka. The ticket gives at least a
                // second, because 0 ms would mean for ever.
                lifetime = lifetime.or(Some(left.max(Duration::from_secs(1))));
                (user, Bytes::new())
            }
            LoginState::Chosen(mechanism @ (SaslMechanism::ScramSha256 | SaslMechanism::ScramSha512)) => {
                let mechanism = match mechanism {
                    SaslMechanism::ScramSha512 => ScramMechanism::Sha512,
                    _ => ScramMechanism::Sha256,
                };
                return self.begin_scram(service, mechanism, &token).await;
            }
            LoginState::Proving(exchange, used) => {
                let (user, answer) = exchange.finish(&token)?;
                if !used.is_in(&service.context.image()) {
                    return Err(ScramError::Denied.into());
                }
                password = Some(used);
                (user, answer.into())
            }
            LoginState::ProvingToken(exchange) => {
                let (id, answer) = exchange.finish(&token)?;
                let valid = find_token(service, &id).await?;
                lifetime = Some(lifetime.map_or(valid.left, |max| max.min(valid.left)));
                let owner = valid.token.owner.clone();
                delegated = Some(valid);
                (owner, answer.into())
            }
        };
        if self.user.as_ref().is_some_and(|before| *before != user) {
            return Err(Refused::new("another user has logged in on this connection before"));
        }
        let principal = format!("User:{user}");
        match (delegated, password) {
            (Some(valid), _) => access.log_in_by_token(&principal, valid.used, valid.token.alias),
            (None, Some(password)) => access.log_in_by_password(&principal, password),
            (None, None) => access.log_in(&principal),
        }
        self.expires = lifetime.map(|left| service.context.now() + left);
        self.user = Some(user);
        Ok(answer)
    }

    /// Responds to the first message of SCRAM, which names a user or a delegation token.
    async fn begin_scram(
        &mut self,
        service: &Service<impl NodePlatform>,
        mechanism: ScramMechanism,
        message: &[u8],
    ) -> Result<Bytes, Refused> {
        let nonce = String::from_utf8(readable(&random::bytes())).expect("letters and digits");
        let view = service.context.view();
        let Some(id) = scram::token_id(message) else {
            let own_users = &service.context.shared.static_settings.container_tasks.users;
            let mut used = None;
            let find = |user: &str| {
                used = Some(UsedPassword::of(&view.image, user, mechanism));
                match own_users.credential(user, mechanism) {
                    Some(own) if view.image.credential(user, mechanism).is_none() => own.clone(),
                    _ => credential(&view.image, user, mechanism),
                }
            };
            let (exchange, answer) = Exchange::begin(mechanism, message, &nonce, find)?;
            self.state = LoginState::Proving(exchange, used.expect("an exchange begins with its user's credential"));
            return Ok(answer.into());
        };
        let secret = delegation::secret(&service.context).ok_or_else(|| Refused::new(DelegationError::Disabled))?;
        // Any id has a password, so only a client that proves it learns whether the token is valid.
        let _turn = self.turn(service).await?;
        let derive = move || delegation::credential(&secret, &id, mechanism);
        let credential = service.context.host.spawn_blocking(derive).await;
        let (exchange, answer) = Exchange::begin(mechanism, message, &nonce, |_| credential)?;
        self.state = LoginState::ProvingToken(exchange);
        Ok(answer.into())
    }

    /// Waits until a password, a token or a ticket may be checked.
    async fn turn(&self, service: &Service<impl NodePlatform>) -> Result<Permit, Refused> {
        let turn = service.handshake_turn(&self.hangup).await;
        turn.ok_or_else(|| Refused::new("the client hung up while other logins were checked"))
    }

    /// Runs a step of a Kerberos login on a helper thread.
    async fn ask_kerberos<T: Send + 'static>(
        &self,
        service: &Service<impl NodePlatform>,
        step: impl FnOnce(&Kerberos) -> Result<T, KerberosError> + Send + 'static,
    ) -> Result<T, Refused> {
        let kerberos = self.kerberos.clone().expect("GSSAPI is offered only with its settings");
        let _turn = self.turn(service).await?;
        Ok(service.context.host.spawn_blocking(move || step(&kerberos)).await?)
    }

    /// Checks the token in a message of OAUTHBEARER. Returns the user, and for how long the token
    /// is valid.
    async fn check_token(
        &self,
        service: &Rc<Service<impl NodePlatform>>,
        message: &[u8],
        turn: Permit,
    ) -> Result<(String, Duration), TokenError> {
        let (token, acts_for) = token::read_message(message)?;
        let keys = self
            .token_keys
            .clone()
            .expect("a listener that offers tokens can check them");
        let token: Arc<str> = token.into();
        let check = async |_turn: Permit| {
            let (token, keys, now_s) = (Arc::clone(&token), Arc::clone(&keys), service.context.wall_ms() / 1_000);
            let checked = service.context.host.spawn_blocking(move || keys.check(&token, now_s));
            checked.await
        };
        let bearer = match check(turn).await {
            Err(TokenError::UnknownKey(_)) if keys.fetch_again().await => {
                check(service.handshakes.acquire(1).await).await?
            }
            checked => checked?,
        };
        if acts_for.is_some_and(|user| user != bearer.user) {
            return Err(TokenError::Malformed("a user can only act as itself"));
        }
        // At least a second, if it is valid only because clocks may differ: 0 would mean for ever.
        let left_s = (bearer.expires_s - service.context.wall_ms() / 1_000).clamp(1, TOKEN_S_MAX);
        Ok((bearer.user, Duration::from_secs(left_s.unsigned_abs())))
    }
}

/// The delegation token whose password a client has proved.
async fn find_token(service: &Rc<Service<impl NodePlatform>>, id: &str) -> Result<ValidToken, Refused> {
    // Another node may have just created, renewed or removed it.
    let unknown = |error| Refused::for_now(format!("this broker cannot tell whether the token is valid: {error}"));
    require_latest(service).await.map_err(unknown)?;
    ValidToken::find(&service.context, id).ok_or_else(|| Refused::new(DelegationError::Expired))
}

/// A user's stored credential, or one that no password fits.
fn credential(image: &Image, user: &str, mechanism: ScramMechanism) -> ScramCredential {
    let known = image.credential(user, mechanism).cloned();
    known.unwrap_or_else(|| {
        let secret = image.decoy_secret().map_or(&[][..], |s| &s[..]);
        ScramCredential::decoy(mechanism, user, secret)
    })
}

/// Checks the name and the password in a message of PLAIN (RFC 4616). Returns the name, and the
/// stored password unless the listener has its own users.
async fn check_plain(
    service: &Rc<Service<impl NodePlatform>>,
    users: Option<&ListenerUsers>,
    token: &[u8],
    _turn: Permit,
) -> Result<(String, Option<UsedPassword>), Refused> {
    let malformed = || Refused::new("the PLAIN message is malformed");
    let text = std::str::from_utf8(token).map_err(|_| malformed())?;
    // A fourth part is malformed, and there may be millions.
    let parts: Vec<&str> = text.splitn(4, '\0').collect();
    let &[acts_for, user, password] = parts.as_slice() else {
        return Err(malformed());
    };
    if user.is_empty() || password.is_empty() {
        return Err(malformed());
    }
    if !acts_for.is_empty() && acts_for != user {
        return Err(Refused::new("a user can only act as itself"));
    }
    let used = match users {
        Some(users) if users.accepts(user, password) => None,
        Some(_) => return Err(ScramError::Denied.into()),
        None => Some(
            verify_password(service, user, password)
                .await
                .ok_or(ScramError::Denied)?,
        ),
    };
    Ok((user.to_owned(), used))
}

/// Checks the password of one of the cluster's users. `None` if it is wrong.
pub(crate) async fn check_password(
    service: &Rc<Service<impl NodePlatform>>,
    user: &str,
    password: &str,
) -> Option<UsedPassword> {
    let _turn = service.handshakes.acquire(1).await;
    verify_password(service, user, password).await
}

/// The hash takes milliseconds, so the caller must have a turn among the handshakes.
async fn verify_password(service: &Service<impl NodePlatform>, user: &str, password: &str) -> Option<UsedPassword> {
    let view = service.context.view();
    if let Some(used) = service.passwords.find(&view.image, user, password) {
        return Some(used);
    }
    let mechanism = UsedPassword::mechanism_for_plain(&view.image, user);
    let credential = credential(&view.image, user, mechanism);
    let used = UsedPassword::of(&view.image, user, mechanism);
    let given = password.to_owned();
    let hash = move || credential.is_of(mechanism, &given);
    let is_right = service.context.host.spawn_blocking(hash).await;
    (is_right && used.is_in(&service.context.image())).then(|| {
        service.passwords.remember(password, &used);
        used
    })
}
