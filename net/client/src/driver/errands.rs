//! Work that may block: resolving a host name, calling the application for a token, and asking the
//! KDC for a ticket. Each such task, an errand, runs on a short-lived thread, which wakes the driver
//! through its bell when it is done.

use std::{
    io,
    net::{SocketAddr, ToSocketAddrs},
    sync::{Arc, mpsc},
    thread,
};

use super::poller::Bell;
use crate::{
    error::Error,
    network::ConnectionId,
    security::{Opening, Security},
};

/// Maximum number of errands at a time. Further ones fail their connections, so that a callback
/// that hangs cannot pile up threads.
const ERRANDS_MAX: usize = 256;

pub(super) enum ErrandResult {
    Addresses(io::Result<Vec<SocketAddr>>),
    Login(Result<Opening, Error>),
}

pub(super) struct Errands {
    /// Each running errand holds a clone.
    sender: Arc<mpsc::Sender<(ConnectionId, ErrandResult)>>,
    receiver: mpsc::Receiver<(ConnectionId, ErrandResult)>,
    bell: Arc<Bell>,
}

impl Errands {
    pub(super) fn new(bell: Arc<Bell>) -> Self {
        let (sender, receiver) = mpsc::channel();
        let sender = Arc::new(sender);
        Self { sender, receiver, bell }
    }

    pub(super) fn resolve(&self, connection: ConnectionId, address: String) -> io::Result<()> {
        self.start(connection, move || {
            ErrandResult::Addresses(address.to_socket_addrs().map(Iterator::collect))
        })
    }

    pub(super) fn open_login(
        &self,
        connection: ConnectionId,
        security: Arc<Security>,
        address: Arc<str>,
    ) -> io::Result<()> {
        self.start(connection, move || {
            let login = security.login().expect("only a log-in asks for a secret");
            ErrandResult::Login(login.open(&address))
        })
    }

    fn start(&self, connection: ConnectionId, work: impl FnOnce() -> ErrandResult + Send + 'static) -> io::Result<()> {
        if Arc::strong_count(&self.sender) > ERRANDS_MAX {
            return Err(io::Error::other(format!(
                "{ERRANDS_MAX} name look-ups, token callbacks or requests to a KDC have not returned"
            )));
        }
        let (sender, bell) = (Arc::clone(&self.sender), Arc::clone(&self.bell));
        let errand = move || {
            // The driver may be gone by now.
            _ = sender.send((connection, work()));
            bell.ring();
        };
        thread::Builder::new()
            .name("millrace-errand".into())
            .spawn(errand)
            .map(drop)
    }

    pub(super) fn next_outcome(&self) -> Option<(ConnectionId, ErrandResult)> {
        self.receiver.try_recv().ok()
    }
}
