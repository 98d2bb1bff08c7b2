//! Who may read metrics over the network: TLS and passwords, as for clients of Kafka's protocol.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use hyper::{Request, header::AUTHORIZATION};
use millrace_broker::{
    config::{AdminProtocol, BrokerSettings, SecurityProtocol},
    kafka::{
        access,
        auth::{
            authorizer::{ANONYMOUS, Access},
            basic,
            security::{Security, SecurityError},
        },
        limits::connection_counts::RefusalReason,
        linux_calls,
    },
};
use millrace_cluster::access::acl::{CLUSTER, Operation, ResourceType};
use millrace_net::tls::TlsAcceptor;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use super::monitor::{Monitor, Unavailable};

/// A connection, encrypted or not.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin {}
impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

/// Why the sender of a request gets no answer.
#[derive(Debug)]
pub(super) enum Refused {
    /// It is no user who may read metrics, or did not say so.
    NotAllowed,
    /// Nobody can check passwords now.
    Unavailable(Unavailable),
}

/// How metrics are protected.
#[derive(Debug)]
pub(super) struct Protection {
    tls: Option<Arc<TlsAcceptor>>,
    has_users: bool,
}

impl Protection {
    /// Of metrics at `address`.
    ///
    /// # Errors
    /// [`SecurityError`].
    pub(super) fn load(settings: &BrokerSettings, address: SocketAddr) -> Result<Self, SecurityError> {
        let protocol = match settings.admin_security_protocol {
            AdminProtocol::Plaintext => SecurityProtocol::Plaintext,
            AdminProtocol::Ssl => SecurityProtocol::Ssl,
            AdminProtocol::SaslSsl => SecurityProtocol::SaslSsl,
            AdminProtocol::AsClients if address.ip().is_loopback() => SecurityProtocol::Plaintext,
            AdminProtocol::AsClients => settings.security_protocol,
        };
        let has_users = match protocol {
            // HTTP has no log-in that hides the password.
            SecurityProtocol::SaslPlaintext => return Err(SecurityError::ReadablePasswords),
            SecurityProtocol::SaslSsl => true,
            SecurityProtocol::Plaintext | SecurityProtocol::Ssl => false,
        };
        // What remains of SASL_SSL is TLS: its mechanisms are of Kafka's protocol.
        let of_connection = BrokerSettings {
            security_protocol: if has_users { SecurityProtocol::Ssl } else { protocol },
            ..settings.clone()
        };
        Ok(Self {
            tls: Security::load(&of_connection)?.tls,
            has_users,
        })
    }

    /// Of the addresses.
    pub(super) fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }

    /// Makes the TLS handshake, if there is one.
    pub(super) async fn accept(&self, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        let Some(tls) = &self.tls else {
            return Ok(Box::new(stream));
        };
        let acceptor = tokio_rustls::TlsAcceptor::from(tls.config());
        Ok(Box::new(acceptor.accept(stream).await?))
    }

    /// Who has sent a request, if they may read metrics: with the password of a user who may describe
    /// the cluster, if passwords are asked for. A wrong password is a failed log-in, as by SASL.
    pub(super) async fn reader<B>(
        &self,
        monitor: &Monitor,
        request: &Request<B>,
        from: SocketAddr,
    ) -> Result<Option<String>, Refused> {
        if !self.has_users {
            return Ok(None);
        }
        let header = request
            .headers()
            .get(AUTHORIZATION)
            .and_then(|header| header.to_str().ok());
        let (user, password) = header.and_then(basic::credentials).ok_or(Refused::NotAllowed)?;
        let name = user.clone();
        // If they may not, it says for how long to wait before the answer.
        let checked = monitor.ask(move |service| async move {
            if !linux_calls::is_password(&service, &user, &password).await {
                service.clients.connections.note_refused(RefusalReason::Login);
                Access::new(ANONYMOUS, from.ip())
                    .note_refused_login("HTTP authentication failed: the user or the password is wrong");
                return Err(service.context.settings().connection_failed_authentication_delay);
            }
            let (described, cluster) = (Operation::Describe, ResourceType::Cluster);
            match access::may(&service, (Some(&user), from.ip()), described, cluster, CLUSTER) {
                true => Ok(()),
                false => Err(Duration::ZERO),
            }
        });
        match checked.await.map_err(Refused::Unavailable)? {
            Ok(()) => Ok(Some(name)),
            Err(delay) => {
                // Slows down whoever tries passwords, and nobody else.
                tokio::time::sleep(delay).await;
                Err(Refused::NotAllowed)
            }
        }
    }
}
