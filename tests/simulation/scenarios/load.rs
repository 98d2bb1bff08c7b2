//! An idempotent producer and a consumer for each partition. A record's value is its sequence number, so any
//! loss, duplicate or reordering puts a value at another offset.

use std::{cell::Cell, rc::Rc};

use bytes::Bytes;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::errors::ResponseError;
use uuid::Uuid;

use super::{Scene, steps};
use crate::{
    logs,
    requests::{self, PRODUCE},
    wire::{PATIENCE_MS, To, Wire},
};

/// The pause between a client's requests, ms.
const PAUSE_MS: u64 = 20;

fn value(number: i64) -> Option<Bytes> {
    Some(number.to_string().into())
}

/// The partitions, each with its number of acknowledged records.
pub(super) struct Load(Vec<(PartitionKey, Rc<Cell<i64>>)>);

impl Load {
    pub(super) fn start(scene: &Scene, keys: &[PartitionKey]) -> Self {
        let start = |&key: &PartitionKey| {
            let acknowledged = Rc::new(Cell::new(0));
            let wire = &scene.wire;
            wire.spawn(produce(Rc::clone(wire), key, Rc::clone(&acknowledged)));
            wire.spawn(consume(Rc::clone(wire), key, steps::name_of(scene, key)));
            (key, acknowledged)
        };
        Self(keys.iter().map(start).collect())
    }

    /// Waits until each partition has acknowledged two more records.
    pub(super) fn progress(&self, scene: &mut Scene) {
        let goals: Vec<_> = self.0.iter().map(|(_, count)| (count, count.get() + 2)).collect();
        scene.until("the producers go on", |_| {
            goals.iter().all(|(count, goal)| count.get() >= *goal)
        });
    }

    /// Lets time pass, and returns the longest time in which some partition acknowledged nothing.
    pub(super) fn longest_wait(&self, scene: &mut Scene, ms: i64) -> i64 {
        let mut last = Vec::from_iter(self.0.iter().map(|(_, count)| (count, count.get(), scene.now)));
        let mut longest = 0;
        for _ in 0..ms {
            scene.wait(1);
            for (count, seen, at) in &mut last {
                longest = longest.max(scene.now - *at);
                if std::mem::replace(seen, count.get()) != count.get() {
                    *at = scene.now;
                }
            }
        }
        longest
    }

    /// Ends the clients, and checks that each partition has exactly the acknowledged records.
    pub(super) fn finish(self, scene: &mut Scene) {
        self.progress(scene);
        scene.wire.is_closing.set(true);
        scene.until("the clients end", |world| !world.wire.has_clients());
        for (key, count) in self.0 {
            let records = scene.read(key).records.into_iter();
            let found: Vec<_> = records.map(|(offset, record)| (offset.0, record.value)).collect();
            assert_eq!(found, Vec::from_iter((0..count.get()).map(|n| (n, value(n)))), "{key}");
        }
    }
}

async fn produce(wire: Rc<Wire>, key: PartitionKey, acknowledged: Rc<Cell<i64>>) {
    use ResponseError::{NotEnoughReplicas, NotEnoughReplicasAfterAppend, NotLeaderOrFollower, RequestTimedOut};
    while !wire.is_closing.get() {
        let number = acknowledged.get();
        let record = NewRecord {
            key: None,
            value: value(number),
            timestamp: wire.now(),
        };
        let batch = kafka_batch::build(&[record], (1, 0, number as i32));
        let request = requests::produce([(key, batch)], PATIENCE_MS as i32);
        while acknowledged.get() == number {
            let response = wire.request(To::Leader(key), PRODUCE, &request).await;
            match response.map(|response| requests::produced(&response, key)) {
                Some(Ok(offset)) if offset.0 == number => acknowledged.set(number + 1),
                Some(Err(NotLeaderOrFollower | RequestTimedOut | NotEnoughReplicas | NotEnoughReplicasAfterAppend))
                | None => {}
                Some(result) => {
                    return wire
                        .cluster
                        .violate(format!("record {number} of {key} gets {result:?}"));
                }
            }
            wire.sleep(PAUSE_MS).await;
        }
    }
}

async fn consume(wire: Rc<Wire>, key: PartitionKey, topic: String) {
    use ResponseError::{NotLeaderOrFollower, OffsetNotAvailable};
    let mut next = 0;
    while !wire.is_closing.get() {
        wire.sleep(2 * PAUSE_MS).await;
        // Version 10 reads from no follower.
        let mut fetch = requests::fetch(key, LeaderEpoch::NONE, Offset(next), 1 << 20);
        (fetch.topics[0].topic, fetch.topics[0].topic_id) = (topic.as_str().into(), Uuid::nil());
        let response = wire.request(To::Leader(key), 10, &fetch).await;
        let Some(data) = response.and_then(requests::fetched) else {
            continue;
        };
        match requests::result(data.error_code) {
            Ok(()) | Err(NotLeaderOrFollower | OffsetNotAvailable) => {}
            Err(error) => {
                return wire
                    .cluster
                    .violate(format!("a fetch of {key} at {next} gets {error:?}"));
            }
        }
        for (offset, record) in logs::records(data.records.unwrap_or_default()) {
            if (offset.0, &record.value) != (next, &value(next)) {
                return wire
                    .cluster
                    .violate(format!("{key} has {record:?} at {offset}, and {next} is due"));
            }
            next += 1;
        }
    }
}
