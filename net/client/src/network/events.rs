//! The network's side towards a driver: time, bytes, and the fate of connections. A call with the id
//! of a closed connection is ignored.

use std::{
    io::{self, IoSlice},
    sync::Arc,
    time::Instant,
};

use bytes::BytesMut;
use uuid::Uuid;

use super::{
    Network,
    connection::{BrokerConnection, Owner, Phase},
    handshake::{Admission, Handshake},
    route::{Action, ConnectionId, Response},
};
use crate::{config::Transport, error::Error, security::Opening};

impl Network {
    /// Sets the time, and handles the timers that are due.
    pub fn advance(&mut self, now: Instant) {
        self.set_time(now);
        if self.next_timer.take_if(|next| *next <= now).is_none() {
            return;
        }
        for index in 0..self.slots.len() {
            self.expire(index);
            let slot = &self.slots[index];
            if let Some(next) = slot
                .connection
                .as_ref()
                .map_or(slot.retry_at, BrokerConnection::deadline)
            {
                self.wake_at(next);
            }
        }
        if let Some(next) = self.expire_lookups() {
            self.wake_at(next);
        }
    }

    /// Sets the time without handling timers. Call it before reporting events, so that a response
    /// that has waited in the socket does not count as late.
    pub fn set_time(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }

    fn expire(&mut self, index: usize) {
        let (now, slot) = (self.now, &mut self.slots[index]);
        slot.retry_at.take_if(|time| *time <= now);
        let Some(connection) = &mut slot.connection else { return };
        connection.throttled_until.take_if(|time| *time <= now);
        if let Some(error) = connection.overdue(now) {
            return self.fail(index, error);
        }
        if connection.phase_deadline.is_none_or(|time| time > now) {
            return;
        }
        match connection.phase {
            Phase::Ready => self.shake_hands(index, |handshake| handshake.log_in()),
            Phase::GoingLocal => {
                let connection = connection.id;
                self.actions.push_back(Action::StayOnTcp { connection });
                self.went_local(connection, Transport::Tcp);
            }
            Phase::Secret => {
                let login = self.config.security.login().expect("only a log-in asks for a secret");
                self.fail(index, login.timeout_error());
            }
            _ => {
                let id = connection.id;
                self.failed(id, io::ErrorKind::TimedOut.into());
            }
        }
    }

    /// When [`Self::advance`] is due. Nothing may turn out to be due then.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.next_timer
    }

    /// The next thing that the driver must do.
    pub fn next_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// Reports the outcome of [`Action::Connect`].
    pub fn connected(&mut self, connection: ConnectionId) {
        if let Some(index) = self.index_of(connection) {
            self.shake_hands(index, |handshake| handshake.connected());
        }
    }

    /// Lets connections move to the local sockets of brokers that run under the kernel with this boot
    /// id, unless the settings ask for TCP or TLS.
    pub fn set_boot_id(&mut self, boot_id: Option<u128>) {
        let is_allowed = self.config.transport != Transport::Tcp && !self.config.security.has_tls();
        self.boot_id = boot_id.filter(|_| is_allowed).map(Uuid::from_u128);
    }

    /// Reports the outcome of [`Action::GoLocal`]: the connection's transport from now on.
    pub fn went_local(&mut self, connection: ConnectionId, transport: Transport) {
        if let Some(index) = self.index_of(connection) {
            self.shake_hands(index, |handshake| handshake.went_local(transport));
            if !self.awaits_metadata() {
                self.ask_for_cores();
            }
        }
    }

    /// Supplies the secret that [`Action::Secret`] asked for.
    pub fn secret(&mut self, connection: ConnectionId, secret: Result<String, Error>) {
        if let Some(login) = self.config.security.login() {
            let opening = secret.and_then(|secret| login.open_with(&secret));
            self.open_login(connection, opening);
        }
    }

    /// As [`Self::secret`], with the whole first message, which a Kerberos login needs.
    pub(crate) fn open_login(&mut self, connection: ConnectionId, opening: Result<Opening, Error>) {
        if let Some(index) = self.index_of(connection) {
            self.shake_hands(index, |handshake| handshake.take_opening(opening?));
        }
    }

    /// `HOST:PORT` of a connection, unless it is closed.
    pub(crate) fn address_of(&self, connection: ConnectionId) -> Option<Arc<str>> {
        Some(Arc::clone(&self.by_id(connection)?.address))
    }

    /// Reports that a connection failed or that the broker closed it. With TLS,
    /// [`io::ErrorKind::InvalidData`] means that the session was rejected.
    pub fn failed(&mut self, connection: ConnectionId, error: io::Error) {
        let (Some(index), Some(open)) = (self.index_of(connection), self.by_id(connection)) else {
            return;
        };
        let (address, source) = (open.address.to_string(), Arc::new(error));
        let is_idle = open.in_flight() == 0 && !open.expects_bytes() && open.outbox.len() == 0;
        if open.is_established {
            let error = Error::Disconnected { address, source };
            // Brokers close idle connections, which is no reason to back off.
            if is_idle && self.slots[index].failures == 0 {
                self.close(index, &error);
                return self.refresh_metadata();
            }
            if self.admission == Admission::Unknown {
                self.admission = Admission::Doubtful;
            }
            self.fail(index, error);
        } else if self.config.security.has_tls() && source.kind() == io::ErrorKind::InvalidData {
            let reason = source.to_string();
            self.fail(index, Error::Tls { address, reason });
        } else {
            self.fail(index, Error::Connect { address, source });
        }
    }

    /// Closes a slot's connection after a failure, and backs off.
    fn fail(&mut self, index: usize, error: Error) {
        self.close(index, &error);
        let failures = self.slots[index].failures.saturating_add(1);
        // An outage is logged at growing intervals.
        match failures.is_power_of_two() && !self.config.expects_outage {
            true => tracing::warn!(%error, failures, "a connection has failed"),
            false => tracing::debug!(%error, failures, "a connection has failed"),
        }
        let retry_at = self.now + self.backoff(failures);
        let slot = &mut self.slots[index];
        (slot.failures, slot.retry_at, slot.failure) = (failures, Some(retry_at), Some(error.clone()));
        self.last_failure = Some(error);
        self.wake_at(retry_at);
        self.refresh_metadata();
    }

    /// Runs one event of a slot's handshake.
    fn shake_hands(&mut self, index: usize, event: impl FnOnce(&mut Handshake<'_>) -> Result<(), Error>) {
        let slot = &mut self.slots[index];
        let Some(connection) = &mut slot.connection else { return };
        let outcome = event(&mut Handshake {
            connection,
            config: &self.config,
            actions: &mut self.actions,
            now: self.now,
            boot_id: self.boot_id,
            record_lanes: self.record_lanes,
            admission: self.admission,
        });
        if let Err(error) = outcome {
            return self.fail(index, error);
        }
        if connection.is_authenticated() {
            (slot.failure, self.last_failure) = (None, None);
        }
        if let Some(deadline) = connection.deadline() {
            self.wake_at(deadline);
        }
    }

    /// Whether a connection has bytes to write.
    #[must_use]
    pub fn has_unsent(&self, connection: ConnectionId) -> bool {
        self.by_id(connection).is_some_and(|open| open.outbox.len() > 0)
    }

    /// Fills `slices` with the next bytes to write, and returns how many slices it filled.
    pub fn unsent<'a>(&'a self, connection: ConnectionId, slices: &mut [IoSlice<'a>]) -> usize {
        self.by_id(connection).map_or(0, |open| open.outbox.peek(slices))
    }

    /// Reports that the first `bytes` of [`Self::unsent`] were written.
    pub fn sent(&mut self, connection: ConnectionId, bytes: usize) {
        let Some(index) = self.index_of(connection) else { return };
        if let Some(open) = &mut self.slots[index].connection {
            open.outbox.advance(bytes);
        }
        while let Some((owner, response)) = self.slots[index]
            .connection
            .as_mut()
            .and_then(BrokerConnection::next_written)
        {
            self.deliver(index, owner, response);
        }
    }

    /// Whether a response is due on a connection.
    #[must_use]
    pub fn expects_bytes(&self, connection: ConnectionId) -> bool {
        self.by_id(connection).is_some_and(BrokerConnection::expects_bytes)
    }

    /// Takes received bytes by copying them.
    pub fn receive(&mut self, connection: ConnectionId, bytes: &[u8]) {
        if let Some(buffer) = self.receive_buffer(connection) {
            buffer.extend_from_slice(bytes);
            self.received(connection);
        }
    }

    /// The buffer to read into. Append within its spare capacity, then call [`Self::received`].
    pub fn receive_buffer(&mut self, connection: ConnectionId) -> Option<&mut BytesMut> {
        let index = self.index_of(connection)?;
        Some(self.slots[index].connection.as_mut()?.inbox.buffer())
    }

    /// Takes the complete responses out of [`Self::receive_buffer`].
    pub fn received(&mut self, connection: ConnectionId) {
        let Some(index) = self.index_of(connection) else { return };
        while let Some(open) = &mut self.slots[index].connection {
            match open.next_response(&self.config, self.now) {
                Ok(Some((owner, response))) => self.deliver(index, owner, response),
                Ok(None) => {
                    // A stream's first response starts a timer.
                    if let Some(deadline) = open.deadline() {
                        self.wake_at(deadline);
                    }
                    return;
                }
                Err(error) => return self.fail(index, error),
            }
        }
    }

    fn deliver(&mut self, index: usize, owner: Owner, response: Response) {
        match owner {
            Owner::Handshake => return self.shake_hands(index, |handshake| handshake.respond(&response)),
            Owner::Lookup(id) => self.looked_up(id, Ok(response)),
            Owner::Machine(id) => self.responses.push_back((id, Ok(response))),
        }
        (self.slots[index].failures, self.admission) = (0, Admission::Proven);
    }

    fn index_of(&self, id: ConnectionId) -> Option<usize> {
        (self.slots.iter()).position(|slot| slot.connection.as_ref().is_some_and(|open| open.id == id))
    }

    fn by_id(&self, id: ConnectionId) -> Option<&BrokerConnection> {
        self.slots[self.index_of(id)?].connection.as_ref()
    }
}
