//! Producers that do not wait for replication: one that sends much at once, and one with `acks=1`.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use bytes::Bytes;
use millrace_engine::{
    Offset, PartitionKey,
    host::Host,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::{errors::ResponseError, messages::ProduceRequest};

use super::{Scene, steps::leader};
use crate::{
    connection::{self, CLIENT_IP, Connection},
    plan::Plan,
    requests::{self, PRODUCE},
};

pub(super) const BULK_BATCHES: usize = 100;
pub(super) const BULK_BATCH_BYTES: usize = 200_000;

/// Gives the nodes room for the batches of [`send_bulk`].
pub(super) fn with_room_for_bulk(mut plan: Plan) -> Plan {
    plan.buffers.requests = 64 << 20;
    plan.storage.journal_slot_bytes = 2 << 20;
    plan.storage.queue_bytes = 4 << 20;
    plan.storage.recent_bytes = 32 << 20;
    plan
}

/// Sends all batches to a partition's leader at once, as librdkafka does. The result has the responses so far.
pub(super) fn send_bulk(
    scene: &Scene,
    key: PartitionKey,
    acks: i16,
) -> Rc<RefCell<Vec<Result<Offset, ResponseError>>>> {
    let record = NewRecord {
        value: Some(vec![0; BULK_BATCH_BYTES].into()),
        timestamp: scene.wire.now(),
        ..NewRecord::default()
    };
    let produce = requests::produce([(key, kafka_batch::build(&[record], (-1, -1, -1)))], 30_000);
    let request = connection::encode(PRODUCE, &ProduceRequest { acks, ..produce });
    let connection = Connection::open(&scene.cluster, leader(scene, key), CLIENT_IP).expect("it runs");
    connection.write(&request.repeat(BULK_BATCHES));
    let responses = Rc::new(RefCell::new(Vec::new()));
    let received = Rc::clone(&responses);
    scene.wire.host.spawn(async move {
        while let Some(frame) = connection.next_frame().await {
            let response = connection::decode::<ProduceRequest>(PRODUCE, &frame);
            received.borrow_mut().push(requests::produced(&response, key));
        }
    });
    responses
}

/// The responses of [`send_bulk`] to a log that ends at `first`.
pub(super) fn bulk_acknowledged(first: Offset) -> Vec<Result<Offset, ResponseError>> {
    (0..BULK_BATCHES as i64).map(|index| Ok(first + index)).collect()
}

/// A producer with `acks=1` that learns of no new leader.
pub(super) struct HastyProducer {
    key: PartitionKey,
    acknowledged: Rc<RefCell<BTreeMap<Offset, Bytes>>>,
}

impl HastyProducer {
    /// Sends a record to the present leader every 2 ms, for `ms`.
    pub(super) fn start(scene: &Scene, key: PartitionKey, ms: u64) -> Self {
        let node = leader(scene, key);
        let acknowledged = Rc::new(RefCell::new(BTreeMap::new()));
        for delay_ms in (0..ms).step_by(2) {
            let wire = Rc::clone(&scene.wire);
            let acknowledged = Rc::clone(&acknowledged);
            scene.wire.host.spawn(async move {
                wire.sleep(delay_ms).await;
                let value = Bytes::from(format!("<{}>", wire.now()));
                let record = NewRecord {
                    key: None,
                    value: Some(value.clone()),
                    timestamp: wire.now(),
                };
                let mut request = requests::produce([(key, kafka_batch::build(&[record], (-1, -1, -1)))], 1_000);
                request.acks = 1;
                let response = wire.exchange(node, PRODUCE, &request).await;
                if let Some(offset) = response.and_then(|response| requests::produced(&response, key).ok()) {
                    acknowledged.borrow_mut().insert(offset, value);
                }
            });
        }
        Self { key, acknowledged }
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.acknowledged.borrow().len()
    }

    /// The values that were acknowledged, and that the partition lacks.
    pub(super) fn missing(&self, scene: &mut Scene) -> Vec<Bytes> {
        let records = scene.read(self.key).records.into_iter();
        let stored = BTreeMap::from_iter(records.filter_map(|(offset, record)| Some((offset, record.value?))));
        let acknowledged = self.acknowledged.borrow();
        let lost = acknowledged
            .iter()
            .filter(|(offset, value)| stored.get(offset) != Some(value));
        lost.map(|(_, value)| value.clone()).collect()
    }

    #[track_caller]
    pub(super) fn assert_nothing_is_lost(&self, scene: &mut Scene) {
        assert_eq!(self.missing(scene), [""; 0]);
    }
}
