//! The checks that each connection and each request passes before a route sees it.

use std::{cell::RefCell, io, net::IpAddr, sync::Arc};

use hyper::{
    Method,
    header::{HOST, ORIGIN},
    http::request::Parts,
};
use millrace_broker::kafka::auth::{
    authorizer::{ANONYMOUS, Access},
    certificate::UsedCertificate,
    password::UsedPassword,
    security::Security,
};
use millrace_cluster::access::principal::MappingRules;
use millrace_net::tls::TlsAcceptor;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use crate::{first_shard::FirstShard, host_names::HostNames, logins::Logins, refusal::GateRefusal};

/// The first byte of a TLS handshake (RFC 8446, 5.1), with which no method of HTTP begins.
const HANDSHAKE: u8 = 22;

/// A connection, encrypted or not.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin {}
impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

/// What the start of a connection says about its client.
pub(crate) struct Stranger {
    /// Who the client is without a login.
    access: Access,
    certificate: Option<RefCell<UsedCertificate>>,
    has_tls: bool,
}

pub(crate) struct Gate {
    tls: Option<Arc<TlsAcceptor>>,
    mapping: MappingRules,
    host_names: HostNames,
    /// `None` if clients do not log in.
    pub(crate) logins: Option<Logins>,
}

impl Gate {
    pub(crate) fn new(security: Security, host_names: HostNames, shard: FirstShard) -> Self {
        Self {
            logins: Logins::of(&security, shard),
            tls: security.tls,
            mapping: security.mapping,
            host_names,
        }
    }

    /// Makes the TLS handshake, if the port has TLS and the client begins one. Health checks need none, so that they
    /// also work where clients must show certificates.
    pub(crate) async fn accept(&self, stream: TcpStream, host: IpAddr) -> io::Result<(Box<dyn Stream>, Stranger)> {
        let mut stranger = Stranger {
            access: Access::new(ANONYMOUS, host),
            certificate: None,
            has_tls: false,
        };
        let Some(tls) = &self.tls else {
            return Ok((Box::new(stream), stranger));
        };
        let mut first = [0];
        stream.peek(&mut first).await?;
        if first != [HANDSHAKE] {
            return Ok((Box::new(stream), stranger));
        }
        let stream = tokio_rustls::TlsAcceptor::from(tls.config()).accept(stream).await?;
        stranger.has_tls = true;
        let (_, session) = stream.get_ref();
        if let Some(chain @ [certificate, ..]) = session.peer_certificates() {
            let user = self.mapping.user(certificate).map_err(io::Error::other)?;
            stranger.access = Access::of_certificate(user, host);
            stranger.certificate = UsedCertificate::of(chain).map(RefCell::new);
        }
        Ok((Box::new(stream), stranger))
    }

    /// Checks a request, and returns who has sent it.
    pub(crate) async fn admit(&self, head: &Parts, stranger: &Stranger) -> Result<Access, GateRefusal> {
        if self.tls.is_some() && !stranger.has_tls {
            return Err(GateRefusal::NoTls);
        }
        // Any web page can make a browser send this, with the browser's address and remembered password.
        if head.headers.contains_key(ORIGIN) && head.method != Method::GET {
            return Err(GateRefusal::FromWebPage);
        }
        self.check_certificate(stranger)?;
        let access = stranger.access.copy();
        // For a stranger's name a browser has no password, and accepts no certificate of the broker.
        match &self.logins {
            Some(logins) => logins.log_in(&head.headers, &access).await?,
            None if !stranger.has_tls && !self.has_own_name(head) => return Err(GateRefusal::ForeignHost),
            None => {}
        }
        Ok(access)
    }

    /// Fails if the certificate or the password of a request that was admitted no longer counts.
    pub(crate) fn confirm(&self, stranger: &Stranger, password: Option<&UsedPassword>) -> Result<(), GateRefusal> {
        assert_eq!(
            stranger.has_tls,
            self.tls.is_some(),
            "a request has not passed the gate"
        );
        self.check_certificate(stranger)?;
        match (&self.logins, password) {
            (Some(logins), Some(password)) => logins.confirm(password),
            _ => Ok(()),
        }
    }

    fn check_certificate(&self, stranger: &Stranger) -> Result<(), GateRefusal> {
        let (Some(tls), Some(certificate)) = (&self.tls, &stranger.certificate) else {
            return Ok(());
        };
        let checked = certificate.borrow_mut().check(tls.client_verifier());
        checked.map_err(|error| GateRefusal::WrongLogin {
            reason: error.to_string(),
        })
    }

    /// A request without the header is from no browser.
    fn has_own_name(&self, head: &Parts) -> bool {
        let mut hosts = head.headers.get_all(HOST).iter();
        hosts.all(|host| host.to_str().is_ok_and(|host| self.host_names.contain(host)))
    }
}
