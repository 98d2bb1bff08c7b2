//! The subscription of a connection: Subscribe starts it, and GrantCredit lets it continue.
//!
//! It is a future that the connection's sending task polls, so records of this shard go from the
//! move of the high watermark to the socket with one wake-up. A push is read only when all earlier
//! responses are written. So a subscription holds one push at most, whatever its credit, and
//! records that arrive meanwhile leave together.

use std::{
    cell::{Cell, RefCell},
    pin::{Pin, pin},
    rc::Rc,
    task::Context,
    time::Instant,
};

use bytestring::ByteString;
use futures_lite::future;
use millrace_cluster::access::acl::Operation;
use millrace_engine::sync::concurrently;
use millrace_load::FairLock;
use millrace_net::kafka::{
    apis::Api,
    envelope::{self, Decoded},
    errors::ResponseError,
    messages::{Body, FetchResponse, GrantCreditRequest, GrantCreditResponse, SubscribeRequest},
};

use super::responses::Responses;
use crate::{
    kafka::{
        access::Ask,
        fetch::feed::{Due, Feed},
        handlers::subscribe,
        limits::{request_memory::RequestPermit, response_memory},
        service::{Peer, Reply, Service},
    },
    node::services::NodePlatform,
};

/// What a connection may push, and the subscription that does it.
#[derive(Default)]
pub(super) struct Pushes {
    /// The subscription's future. It refers to the connection, which is therefore freed only after
    /// [`Responses::end_subscription`].
    running: RefCell<Option<Pin<Box<dyn Future<Output = ()>>>>>,
    /// Bytes of records that may be pushed. The first batch of a push may overdraw it (KIP-74).
    credit_bytes: Cell<i32>,
    queued_bytes: Cell<usize>,
    /// A push is being read.
    is_reading: Cell<bool>,
    /// Number of GrantCredit requests. After each, all partitions are read: only a read detects
    /// that a leader is cut off.
    grants: Cell<u64>,
    /// When the client's login expires. Pushes wait from then on, until the client logs in again or
    /// its next request closes the connection.
    allowed_until: Cell<Option<Instant>>,
    /// When a quota's throttling ends. It outlasts the subscription.
    paused_until: Cell<Option<Instant>>,
}

impl Pushes {
    /// Polls the subscription, if there is one.
    pub(super) fn poll(&self, cx: &mut Context<'_>) {
        let mut running = self.running.borrow_mut();
        if running.as_mut().is_some_and(|it| it.as_mut().poll(cx).is_ready()) {
            *running = None;
        }
    }

    /// Size of the last push, until all responses are written. It does not stop the reading of
    /// requests, because a backlog would then delay the client's heartbeats and seeks.
    pub(super) fn queued_bytes(&self) -> usize {
        self.queued_bytes.get()
    }

    /// Notes that all responses are written. Returns whether there is a subscription, which may be
    /// waiting for this.
    pub(super) fn note_all_sent(&self) -> bool {
        self.queued_bytes.set(0);
        self.running.borrow().is_some()
    }

    /// Notes when the client's login expires, if ever.
    pub(super) fn allow_until(&self, expires: Option<Instant>) {
        self.allowed_until.set(expires);
    }

    fn is_allowed(&self, now: impl FnOnce() -> Instant) -> bool {
        self.credit_bytes.get() > 0 && self.allowed_until.get().is_none_or(|end| now() <= end)
    }

    fn grant(&self, bytes: i32) -> GrantCreditResponse {
        let error = (bytes < 0).then_some(ResponseError::InvalidRequest);
        if error.is_none() {
            self.credit_bytes.set(self.credit_bytes.get().saturating_add(bytes));
            self.grants.set(self.grants.get() + 1);
        }
        GrantCreditResponse {
            error_code: error.map_or(0, ResponseError::code),
            credit_bytes: self.credit_bytes.get(),
        }
    }
}

impl Responses {
    /// Ends the subscription, if there is one. A push that is being read is finished and queued
    /// first: a read on another shard would go on anyway, outside the response memory and the
    /// quota.
    pub(super) async fn end_subscription(&self) {
        let pushes = &self.pushes;
        pushes.credit_bytes.set(0);
        self.changed.wait(|| (!pushes.is_reading.get()).then_some(())).await;
        pushes.running.take();
        pushes.credit_bytes.set(0);
    }

    /// Queues a push ahead of all responses. Behind a pending response, such as a Fetch's, the push
    /// would hold its memory for as long as the client likes. The response to its Subscribe has
    /// already been sent.
    fn queue_push(&self, reply: Reply) {
        let slot = Rc::default();
        self.slots.borrow_mut().push_front(Rc::clone(&slot));
        self.pushes.queued_bytes.set(reply.size());
        self.fill(&slot, reply);
    }
}

/// Handles a Subscribe or GrantCredit request. Queueing the response wakes the subscription.
pub(super) fn handle<'a>(
    service: &'a Rc<Service<impl NodePlatform>>,
    responses: &'a Rc<Responses>,
    request: Decoded,
    held: RequestPermit,
    peer: &'a Peer,
) -> Pin<Box<dyn Future<Output = Reply> + 'a>> {
    Box::pin(async move {
        let _held = held;
        let (version, correlation_id) = (request.version, request.correlation_id);
        let encoded = match request.body {
            Body::GrantCredit(asked) => {
                let response = responses.pushes.grant(asked.credit_bytes);
                envelope::encode::<GrantCreditRequest>(&response, version, correlation_id)
            }
            Body::Subscribe(asked) => {
                let (response, accepted) = subscribe::handle(service, version, peer, asked).await;
                if let Some(subscription) = accepted {
                    let pusher = Pusher {
                        service: Rc::clone(service),
                        responses: Rc::clone(responses),
                        peer: peer.clone(),
                        // Its own text: the client id of the request keeps the memory of all of it.
                        client_id: request.client_id.map(|id| ByteString::from(id.to_string())),
                        version,
                        correlation_id,
                        max_bytes: subscription.max_bytes,
                        turn: FairLock::default(),
                    };
                    responses.pushes.credit_bytes.set(subscription.credit_bytes);
                    responses.pushes.running.replace(Some(Box::pin(async move {
                        let _admitted = subscription.admitted;
                        let feeds = subscription.feeds.into_iter().map(|feed| pusher.run(feed));
                        concurrently(usize::MAX, feeds).await;
                    })));
                }
                envelope::encode::<SubscribeRequest>(&response, version, correlation_id)
            }
            _ => unreachable!("{:?} is dispatched", request.api),
        };
        Reply::encoded(service, Some(&peer.meter), request.api, encoded, Reply::Bytes)
    })
}

/// What the feeds of a subscription share.
struct Pusher<P: NodePlatform> {
    service: Rc<Service<P>>,
    responses: Rc<Responses>,
    peer: Peer,
    client_id: Option<ByteString>,
    version: i16,
    correlation_id: i32,
    max_bytes: usize,
    /// Held by the feed that is reading, so that feeds use the credit one at a time. Their shards share it by bytes.
    turn: FairLock<usize>,
}

impl<P: NodePlatform> Pusher<P> {
    /// Pushes the records of one shard until no partition is left.
    async fn run(&self, mut feed: Feed) {
        let responses = &*self.responses;
        let mut due = Due::All;
        // The count of grants before the last read of all partitions.
        let mut seen = 0;
        loop {
            let expected_bytes = feed.expected_bytes(&due).min(self.max_bytes as u64);
            let turn = self.turn.lock(feed.shard(), expected_bytes).await;
            self.wait_until_allowed().await;
            if matches!(due, Due::All) {
                seen = responses.pushes.grants.get();
            }
            responses.pushes.is_reading.set(true);
            let bytes = self.push(&mut feed, due).await;
            turn.charge(bytes as i64 - expected_bytes.cast_signed());
            responses.pushes.is_reading.set(false);
            responses.changed.wake_all();
            // Let the sending task write this push before the feed prepares the next one.
            responses
                .changed
                .wait(|| (responses.unsent.get() == 0).then_some(()))
                .await;
            drop(turn);
            if feed.is_empty() {
                return;
            }
            let granted = (responses.changed).wait(|| (responses.pushes.grants.get() != seen).then_some(Due::All));
            due = future::or(granted, feed.wait(&self.service)).await;
        }
    }

    /// Waits for credit, a valid login, the end of earlier writes and the quota.
    async fn wait_until_allowed(&self) {
        let (service, responses, quotas) = (&self.service, &*self.responses, &self.peer.quotas);
        let now = || service.context.now();
        let is_allowed = || responses.pushes.is_allowed(now) && !self.is_revoked();
        let is_open = || is_allowed() && responses.unsent.get() == 0 && !responses.closed.get();
        loop {
            if let Some(until) = responses.pushes.paused_until.get() {
                service.context.sleep_until(until).await;
                responses.pushes.paused_until.set(None);
            }
            responses.changed.wait(|| is_open().then_some(())).await;
            quotas.update(service, &self.peer, self.client_id.as_ref()).await;
            if quotas.defer_fetch(service).is_none() {
                return;
            }
            self.take_pause();
        }
    }

    fn is_revoked(&self) -> bool {
        self.peer.access.revocation(&self.service.context).is_some()
    }

    /// Applies a quota's throttling to the pushes only. The connection is still read meanwhile, so
    /// that the client's heartbeats get responses.
    fn take_pause(&self) {
        if let Some(until) = self.peer.quotas.take_pause_end() {
            self.responses.pushes.paused_until.set(Some(until));
        }
    }

    /// Reads the partitions that are due, and queues a response if any has records, new offsets or
    /// an error. Returns the bytes of records.
    async fn push(&self, feed: &mut Feed, due: Due) -> usize {
        let (service, pushes, quotas) = (&self.service, &self.responses.pushes, &self.peer.quotas);
        service.context.wait_for_lease().await;
        let wanted = (self.max_bytes)
            .min(usize::try_from(pushes.credit_bytes.get()).unwrap_or(0))
            .min(service.context.settings().fetch_max_bytes.as_usize())
            .min(quotas.fetch_bytes_max());
        let mut permit = response_memory::take(&service.answers, wanted, |time| service.context.sleep(time)).await;
        // The subscription was audited when it began. Without an authorizer nothing can change
        // that.
        let may_read = |topic_id| {
            !service.clients.authorizer.is_on
                || Ask::new(service, &self.peer).topic_or_id(Operation::Read, "", topic_id)
        };
        let reading = pin!(feed.read(service, &self.peer.meter, due, permit.bytes() as usize, may_read));
        let push = quotas.timed(service, reading).await;
        if self.is_revoked() {
            // That has happened during the waits above. The feed is past these records, so it cannot go on.
            self.responses.queue_push(Reply::Close);
        } else if !push.topics.is_empty() {
            permit.resize(push.memory_bytes as u64);
            let used = i32::try_from(push.record_bytes).unwrap_or(i32::MAX);
            pushes.credit_bytes.set(pushes.credit_bytes.get().saturating_sub(used));
            service.subscriptions.note_push(push.record_bytes);
            let response = FetchResponse {
                throttle_time_ms: quotas.fetched(service, push.memory_bytes),
                responses: push.topics,
                ..Default::default()
            };
            let pieces = envelope::encode_pieces::<SubscribeRequest>(
                &response,
                push.continuations,
                self.version,
                self.correlation_id,
            );
            let reply = Reply::encoded(service, Some(&self.peer.meter), Api::Subscribe, pieces, |pieces| {
                Reply::Pieces(pieces, permit)
            });
            self.responses.queue_push(reply);
        }
        self.take_pause();
        push.record_bytes
    }
}
