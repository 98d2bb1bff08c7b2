//! Revokes the access of connections whose client's certificate has expired, or has left the trust store. One task of
//! the shard looks while there are connections with certificates, so that a request only reads a flag.

use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

use millrace_engine::host::Host;
use rustls::{pki_types::UnixTime, server::danger::ClientCertVerifier};

use super::{Peer, Service};
use crate::kafka::auth::{
    authorizer::Access,
    certificate::{CertificateError, UsedCertificate},
    security::Security,
};

/// Time between two looks at the clock and the trust stores.
const LOOK: Duration = Duration::from_secs(1);

/// The certificates of a shard's connections.
#[derive(Default)]
pub(super) struct Certificates {
    watched: RefCell<Vec<WatchedCertificate>>,
    has_task: Cell<bool>,
}

struct WatchedCertificate {
    certificate: UsedCertificate,
    listener: usize,
    access: Weak<Access>,
}

impl Service {
    /// Checks the certificate of a new connection, and from then on until the connection ends.
    pub(in crate::kafka) async fn watch_certificate(
        self: &Rc<Self>,
        peer: &Peer,
        mut certificate: UsedCertificate,
    ) -> Result<(), CertificateError> {
        let acceptor = self.clients.listeners[peer.listener].tls.clone();
        let acceptor = acceptor.expect("a certificate comes by TLS");
        let check = move || certificate.check(acceptor.client_verifier()).map(|()| certificate);
        let _turn = self.handshakes.acquire(1).await;
        let certificate = self.context.host.spawn_blocking(check).await?;
        self.certificates.watched.borrow_mut().push(WatchedCertificate {
            certificate,
            listener: peer.listener,
            access: Rc::downgrade(&peer.access),
        });
        if !self.certificates.has_task.replace(true) {
            self.context.host.spawn(Rc::clone(self).follow_certificates());
        }
        Ok(())
    }

    async fn follow_certificates(self: Rc<Self>) {
        while !self.certificates.watched.borrow().is_empty() && !self.context.is_stopping() {
            self.context.sleep(LOOK).await;
            let clients = Arc::clone(&self.clients);
            let load = move || Vec::from_iter(clients.listeners.iter().map(verifier_of));
            let verifiers = self.context.host.spawn_blocking(load).await;
            let verifier =
                |one: &WatchedCertificate| verifiers[one.listener].as_ref().expect("a certificate comes by TLS");
            let now = UnixTime::now();
            let is_due = |one: &mut WatchedCertificate| {
                one.access.strong_count() == 0 || one.certificate.is_due(verifier(one), now)
            };
            let due = Vec::from_iter(self.certificates.watched.borrow_mut().extract_if(.., is_due));
            // One at a time and without a turn, so that new handshakes cannot put a revocation off.
            for one in due {
                let verifier = Arc::clone(verifier(&one));
                self.check_again(one, verifier).await;
            }
        }
        self.certificates.has_task.set(false);
    }

    /// Revokes a connection's access, or watches it further. One that has ended is forgotten.
    async fn check_again(&self, one: WatchedCertificate, verifier: Arc<dyn ClientCertVerifier>) {
        let Some(access) = one.access.upgrade() else {
            return;
        };
        let mut certificate = one.certificate;
        let check = move || certificate.check(verifier).map(|()| certificate);
        match self.context.host.spawn_blocking(check).await {
            Ok(certificate) => (self.certificates.watched.borrow_mut()).push(WatchedCertificate { certificate, ..one }),
            Err(_) => access.revoke_certificate(),
        }
    }
}

fn verifier_of(listener: &Security) -> Option<Arc<dyn ClientCertVerifier>> {
    Some(listener.tls.as_ref()?.client_verifier())
}
