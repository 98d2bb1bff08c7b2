//! Counts the requests of one connection for its client, and names that client in log lines.

use std::{
    cell::{Cell, RefCell},
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use millrace_cluster::access::quota::QuotaKey;
use millrace_engine::PartitionKey;
use millrace_net::kafka::messages::ApiVersionsRequest;
use uuid::Uuid;

use super::{
    Service,
    activity::{ClientName, ClientRecord, Direction},
};
use crate::{
    kafka::auth::authorizer::{Access, cut_name},
    node::services::NodePlatform,
};

/// It counts nothing before the client has logged in, so strangers take no room.
#[derive(Debug)]
pub struct Meter {
    pub(crate) address: SocketAddr,
    pub(crate) access: Rc<Access>,
    software: RefCell<Arc<str>>,
    record: RefCell<Option<Rc<ClientRecord>>>,
    /// The topic of the last batch that was produced or fetched.
    last_topic: Cell<Uuid>,
}

impl Meter {
    pub(crate) fn new(address: SocketAddr, access: Rc<Access>) -> Self {
        Self {
            address,
            access,
            software: RefCell::default(),
            record: RefCell::default(),
            last_topic: Cell::default(),
        }
    }

    pub(crate) fn name_software(&self, request: &ApiVersionsRequest) {
        if request.client_software_name.is_empty() {
            return;
        }
        let name = cut_name(&request.client_software_name);
        let version = cut_name(&request.client_software_version);
        self.software.replace(cut_name(&format!("{name} {version}")).into());
        self.leave();
    }

    /// Finds the client's record, unless its names are those of the last request.
    pub(crate) fn identify(&self, service: &Service<impl NodePlatform>) {
        let is_same = |record: &Rc<ClientRecord>| self.access.is_named(&record.name.user, &record.name.client_id);
        if self.record.borrow().as_ref().is_some_and(is_same) {
            return;
        }
        self.leave();
        let name = ClientName {
            user: self.access.principal(),
            client_id: self.access.client_id(),
            software: Arc::clone(&self.software.borrow()),
            address: self.address.ip().to_canonical(),
        };
        let record = service
            .activity
            .connect(name, &service.clients.users, service.context.now());
        self.record.replace(Some(record));
    }

    fn leave(&self) {
        if let Some(record) = self.record.take() {
            record.disconnect();
        }
    }

    /// Counts an answered request. One that waits on purpose has no `latency`.
    pub(crate) fn count_request(&self, latency: Option<Duration>) {
        if let Some(record) = &*self.record.borrow() {
            record.count_request(latency);
        }
    }

    /// Counts the errors of a response: their codes, and how often each is there.
    pub(crate) fn count_errors(&self, service: &Service<impl NodePlatform>, errors: &[(i16, u32)]) {
        for (code, count) in errors {
            if let Some(record) = &*self.record.borrow() {
                record.count_errors(*code, *count, service.context.now());
            }
        }
    }

    pub(crate) fn count_bytes(&self, direction: Direction, key: PartitionKey, bytes: usize) {
        if let Some(record) = self.record.borrow().as_ref().filter(|_| bytes > 0) {
            record.count_bytes(direction, key, bytes as u64);
            self.last_topic.set(key.topic);
        }
    }

    /// The topic whose bytes a quota has last counted.
    pub(crate) fn throttled_topic(&self, service: &Service<impl NodePlatform>, quota: QuotaKey) -> Option<String> {
        let view = service.context.view();
        let topic = view.image.topic_by_id(&self.last_topic.get())?;
        matches!(quota, QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate).then(|| topic.name.clone())
    }

    /// Notes that `quota` holds back the connection for `pause`, and logs that now and then.
    pub(crate) fn count_pause(&self, service: &Service<impl NodePlatform>, quota: QuotaKey, pause: Duration) {
        let Some(record) = &*self.record.borrow() else { return };
        record.count_pause(pause, quota == QuotaKey::ConsumerByteRate, service.context.now());
        if record.is_throttle_line_due() && service.activity.throttle_lines.note().is_some() {
            record.note_throttle_line();
            tracing::info!(
                user = &*record.name.user,
                client_id = &*record.name.client_id,
                peer = %self.address,
                topic = self.throttled_topic(service, quota),
                quota = quota.name(),
                wait_ms = pause.as_millis(),
                "a quota delays a client: `millrace client list` shows all such clients"
            );
        }
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.leave();
    }
}
