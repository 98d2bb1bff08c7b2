//! Avoids three bugs of librdkafka (kernel-notes.md#librdkafkas-coordinators), and one of Kafka Streams.
//! Clients that name other software in ApiVersions are not affected.
//!
//! **Heartbeats.** librdkafka takes a response's interval as the timeout of its next heartbeat.
//! After an interval below the round trip it sees no response again, and so no longer interval. The
//! round trip is therefore measured before the first heartbeat, from ApiVersions to the next
//! request.
//!
//! **Offsets in a transaction.** After AddOffsetsToTxn, librdkafka waits for a connection to the
//! group's cached coordinator, even if it has dropped that broker because Metadata left it out. It
//! looks for another coordinator only when one of its connections opens or closes. So the
//! transaction coordinator closes the connection of a producer that seems to wait.
//!
//! **Aborts.** When librdkafka aborts, it drops the requests that wait for a retry. It then ends a
//! transaction that the coordinator has not begun, or reuses sequence numbers that the log has, and
//! takes Kafka's error for either as fatal. It gets errors instead after which it asks for a new
//! epoch.
//!
//! **Late commits.** Under version 2 of the protocol, the commit of a transaction that has timed out
//! gets INVALID_TXN_STATE, after which the Rust client goes on with a new epoch. Kafka Streams shuts
//! down instead. So Java's client gets PRODUCER_FENCED, as under version 1, and Streams rebalances.

use std::{
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use millrace_net::kafka::{
    errors::ResponseError,
    messages::{Body, EndTxnResponse},
};

use crate::{
    coordinator::groups::partition_of,
    kafka::service::{Peer, Service},
    node::services::NodePlatform,
    shard::topics::OFFSETS_TOPIC,
};

/// Silence after which a producer seems to wait. The group must have had a coordinator for as long,
/// because librdkafka ignores a closed connection within a second of its last FindCoordinator.
const STALL: Duration = Duration::from_millis(1500);
/// Time for which librdkafka caches a coordinator that it does not use: its default
/// `metadata.max.age.ms`.
const COORDINATOR_CACHED: Duration = Duration::from_secs(15 * 60);
/// Shorter round trips fit in any interval that a coordinator shortens, and are not stored.
const ROUND_TRIP_MIN: Duration = Duration::from_millis(100);

/// The library that a client has named in ApiVersions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientLibrary {
    /// Also through one of its bindings.
    Librdkafka,
    Java,
    Other,
}

impl ClientLibrary {
    fn named(software: &str) -> Self {
        match software {
            "apache-kafka-java" => Self::Java,
            _ if software.contains("rdkafka") || software.starts_with("confluent-kafka") => Self::Librdkafka,
            _ => Self::Other,
        }
    }

    /// Changes the response to librdkafka's abort of a transaction that has not begun, and to Java's late commit.
    pub(super) fn forgive_end(self, is_commit: bool, response: &mut EndTxnResponse) {
        if response.error_code == ResponseError::InvalidTxnState.code() {
            let error = match (self, is_commit) {
                (Self::Librdkafka, false) => ResponseError::InvalidProducerIdMapping,
                (Self::Java, true) => ResponseError::ProducerFenced,
                _ => return,
            };
            response.error_code = error.code();
        }
    }
}

/// An AddOffsetsToTxn request whose transaction has not ended.
#[derive(Clone)]
struct AddedOffsets {
    user: Arc<str>,
    transactional_id: Arc<str>,
    group: Arc<str>,
    at: Instant,
}

/// The workarounds of one connection.
pub(super) struct Workarounds<'a, P: NodePlatform> {
    service: &'a Rc<Service<P>>,
    address: SocketAddr,
    library: ClientLibrary,
    /// When ApiVersions arrived. The next request clears it.
    greeted: Option<Instant>,
    added: Option<AddedOffsets>,
}

impl<'a, P: NodePlatform> Workarounds<'a, P> {
    pub(super) fn new(service: &'a Rc<Service<P>>, address: SocketAddr) -> Self {
        Self {
            service,
            address,
            library: ClientLibrary::Other,
            greeted: None,
            added: None,
        }
    }

    pub(super) fn library(&self) -> ClientLibrary {
        self.library
    }

    /// Records what the workarounds need to know about a request.
    pub(super) fn note(&mut self, request: &Body, peer: &Peer) {
        if let Some(round_trip) = self.greeted.take().map(|greeted| self.service.context.now() - greeted)
            && round_trip >= ROUND_TRIP_MIN
        {
            (self.service.connections.round_trips.borrow_mut()).insert(self.address, round_trip);
        }
        match request {
            // Old versions of the request name none.
            Body::ApiVersions(request) if !request.client_software_name.is_empty() => {
                self.library = ClientLibrary::named(&request.client_software_name);
                self.greeted = (self.library == ClientLibrary::Librdkafka).then(|| self.service.context.now());
            }
            Body::AddOffsetsToTxn(request) if self.library == ClientLibrary::Librdkafka => {
                self.added = Some(AddedOffsets {
                    user: peer.access.principal(),
                    transactional_id: Arc::from(&*request.transactional_id),
                    group: Arc::from(&*request.group_id),
                    at: self.service.context.now(),
                });
            }
            // AddPartitionsToTxn may still follow while the producer waits.
            Body::EndTxn(_) | Body::InitProducerId(_) => self.added = None,
            _ => {}
        }
    }

    /// If the client may stall, returns a future that completes when the connection should be
    /// closed. Drop it when a request arrives.
    pub(super) fn watch_for_stall(&self) -> Option<impl Future<Output = ()>> {
        // In a box, so that the task of a connection stays small.
        (self.added.as_ref()).map(|added| Box::pin(wait_stalled(self.service, self.address, added)))
    }
}

impl<P: NodePlatform> Drop for Workarounds<'_, P> {
    fn drop(&mut self) {
        self.service.connections.round_trips.borrow_mut().remove(&self.address);
    }
}

async fn wait_stalled(service: &Rc<Service<impl NodePlatform>>, peer: SocketAddr, added: &AddedOffsets) {
    loop {
        let had_coordinator = has_coordinator(service, &added.group);
        service.context.sleep(STALL).await;
        let may_be_freed =
            had_coordinator && has_coordinator(service, &added.group) && recent_departure(service).is_some();
        if may_be_freed && claim_disconnection(service, added.clone()).await {
            break;
        }
    }
    if let Some(before) = service.connections.stalled.log_limiter.note() {
        tracing::info!(
            %peer, transactional_id = ?added.transactional_id, before,
            "closed the connection of a librdkafka producer that may be waiting for a group coordinator that has \
             left: it reconnects and continues its transaction"
        );
    }
}

/// Whether to disconnect the producer. The first shard decides, because the producer's next
/// connection may go to any shard.
async fn claim_disconnection(service: &Rc<Service<impl NodePlatform>>, added: AddedOffsets) -> bool {
    let claimed = service.router.call(service, 0, move |service| async move {
        let producer = (added.user, added.transactional_id, added.group);
        recent_departure(&service)
            .is_some_and(|departed| service.connections.stalled.claim(producer, added.at, departed))
    });
    claimed.await.unwrap_or(false)
}

/// When a broker last left, if clients may still have it cached. A single node is always listed.
fn recent_departure(service: &Service<impl NodePlatform>) -> Option<Instant> {
    let is_cluster = service.context.view().image.brokers().nth(1).is_some();
    let latest = service.departures.borrow().latest();
    latest.filter(|departed| is_cluster && service.context.now() - *departed < COORDINATOR_CACHED)
}

/// Whether FindCoordinator would succeed for a group.
fn has_coordinator(service: &Service<impl NodePlatform>, group: &str) -> bool {
    let view = service.context.view();
    let leader = (view.image.topic(OFFSETS_TOPIC))
        .and_then(|topic| topic.partitions[partition_of(group, topic.partitions.len()) as usize].leader);
    leader.is_some_and(|node| view.image.is_active(node) && !service.node.suspects.borrow().contains(&node))
}
