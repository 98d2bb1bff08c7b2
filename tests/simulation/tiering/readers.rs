//! Readers of uploaded records that share a small cache and the requests to the store.

use std::{collections::BTreeSet, ops::Range, rc::Rc};

use millrace_cluster::{
    group::modern::Heartbeat,
    share::partition::{Holder, Verdict},
};
use millrace_engine::Offset;
use millrace_net::kafka::messages::SubscribeRequest;

use super::{
    archive::{Archive, CHUNK, Consumer, GROUP, MIB, NAME, Outcome, RECORD_BYTES, key},
    history::first_partition,
};
use crate::{
    connection,
    coordinator_faults::OFFSETS,
    heartbeats,
    share_groups::session::{self, Session},
    wire::{To, Wire},
};

/// The limits of a response and of a partition in it: those of Kafka's clients, and far less than a chunk.
const USUAL: (i32, i32) = (50 * MIB, MIB);
const SMALL: (i32, i32) = (450_000, 250_000);
const SUBSCRIBE: i16 = 18;

impl Archive {
    /// The ms for which a new client waits for the first records of these partitions, one after the other.
    fn first_records(&mut self, partitions: Range<u32>, limits: (i32, i32)) -> Outcome<i64> {
        let mut consumer = self.consumer(0..0, limits);
        let read = async move {
            for partition in partitions {
                consumer.positions = [(partition, 0)].into();
                while consumer.fetch(500).await == 0 {}
            }
        };
        Ok(self.timed(read)?.1)
    }

    /// Runs a client that reads all records of so many partitions, none of which is in a cache. It must download
    /// each about once. Returns its time in ms.
    fn read_once(&mut self, partitions: usize, client: impl Future<Output = ()> + 'static) -> Outcome<i64> {
        let (before, all) = (self.downloaded(), partitions * self.records as usize * RECORD_BYTES);
        let ((), ms) = self.timed(client)?;
        let downloaded = self.downloaded() - before;
        assert!(
            (all..all + all / 32).contains(&downloaded),
            "{downloaded} bytes for {all}"
        );
        Ok(ms)
    }

    /// Fetches, subscribes and works through the partitions that `next` returns for each.
    fn read_in_all_ways(&mut self, mut next: impl FnMut(&mut Self) -> Outcome<Range<u32>>) -> Outcome {
        let (end, wire) = (self.records, Rc::clone(&self.stage.wire));
        for limits in [USUAL, SMALL] {
            let partitions = next(self)?;
            let fetched = self.read_once(partitions.len(), fetch_in_turns(self.consumer(partitions, limits), end))?;
            let partitions = next(self)?;
            let pushed = self.read_once(partitions.len(), subscribe(self.consumer(partitions, limits), end))?;
            // Neither waits for a hold to end.
            assert!(fetched.max(pushed) < 1_000, "{fetched} and {pushed} ms");
        }
        let partitions = next(self)?;
        self.stage.finish("a worker is assigned", join(Rc::clone(&wire)))?;
        let session = Session::open(&wire, 0, GROUP, Holder(1)).expect("the node serves");
        self.read_once(partitions.len(), work(wire, session, partitions, end))
            .map(drop)
    }
}

#[test]
fn a_wide_reader_that_has_left_has_paused_or_is_slow_delays_no_other() -> Outcome {
    let mut archive = Archive::uploaded(1, 12, CHUNK)?;
    let alone = archive.first_records(8..12, USUAL)?;
    for (limits, has_left, chunks_max) in [((MIB, MIB), true, 1), (USUAL, true, 2), (USUAL, false, 2)] {
        archive.empty_caches()?;
        let (mut wide, before) = (archive.consumer(0..8, limits), archive.downloaded());
        let (wide, _) = archive.timed(async move {
            assert_eq!(wide.fetch(0).await, 0);
            (!has_left).then_some(wide)
        })?;
        archive.stage.step_for(20)?;
        let beside = archive.first_records(8..12, USUAL)?;
        assert!(2 * beside <= 3 * alone, "{beside} ms, and {alone} ms alone");
        archive.stage.step_for(2_500)?;
        let chunks = (archive.downloaded() - before) / (CHUNK as usize * RECORD_BYTES);
        assert!(chunks <= 4 + chunks_max, "{chunks} chunks for {limits:?}");
        drop(wide);
    }

    archive.empty_caches()?;
    let (mut slow, wire) = (archive.consumer(0..8, (50 * MIB, 1)), Rc::clone(&archive.stage.wire));
    archive.stage.wire.spawn(async move {
        while !wire.is_closing.get() {
            slow.fetch(500).await;
            wire.sleep(300).await;
        }
    });
    archive.stage.step_for(1_000)?;
    // This client leaves each chunk after one record, so its own holds must give way too.
    let beside = archive.first_records(8..12, (MIB, 1))?;
    assert!(2 * beside <= 3 * alone, "{beside} ms, and {alone} ms alone");
    archive.stage.close()
}

#[test]
fn a_client_takes_half_of_a_nodes_requests_however_many_shards_it_reads() -> Outcome {
    let mut archive = Archive::uploaded(16, 5 * 16, 1)?;
    archive.stage.wire.cluster.bucket.latency_ms.set(500);
    let (mut wide, before) = (archive.consumer(0..5 * 16, USUAL), archive.count("reads of objects"));
    archive.timed(async move { wide.fetch(0).await })?;
    archive.stage.step_for(1_100)?;
    assert_eq!(archive.count("reads of objects") - before, 16);

    archive.stage.wire.cluster.bucket.latency_ms.set(1);
    let mut ranges = (0..5).map(|n| 16 * n..16 * (n + 1));
    archive.read_in_all_ways(|_| Ok(ranges.next().expect("one for each way")))
}

#[test]
fn many_partitions_pass_once_through_a_small_cache() -> Outcome {
    Archive::uploaded(1, 8, 2 * CHUNK)?.read_in_all_ways(|archive| archive.empty_caches().map(|()| 0..8))
}

async fn fetch_in_turns(mut consumer: Consumer, end: i64) {
    let mut empty = 0;
    while !consumer.is_at(end) {
        empty += usize::from(consumer.fetch(500).await == 0);
    }
    assert_eq!(empty, 0, "a fetch waits for its downloads");
}

async fn subscribe(mut consumer: Consumer, end: i64) {
    let (fetch, mut request) = (consumer.request(0), SubscribeRequest::default());
    (request.max_bytes, request.credit_bytes, request.topics) = (fetch.max_bytes, i32::MAX, fetch.topics);
    consumer.connection.write(&connection::encode(SUBSCRIBE, &request));
    while !consumer.is_at(end) {
        let frame = consumer.connection.next_frame().await.expect("the node serves");
        consumer.take(connection::decode::<SubscribeRequest>(SUBSCRIBE, &frame));
    }
}

/// The first assignment gives the group's partitions their state.
async fn join(wire: Rc<Wire>) {
    let mut heartbeat = Heartbeat {
        is_share: true,
        group: GROUP.into(),
        member_id: "1".into(),
        topics: Some(vec![NAME.into()]),
        ..Heartbeat::default()
    };
    let coordinator = To::Leader(first_partition(OFFSETS.as_u128()));
    loop {
        if let Some(Ok(response)) = heartbeats::send(&wire, coordinator, heartbeat.clone()).await {
            if response.assignment.is_some_and(|assignment| !assignment.is_empty()) {
                return;
            }
            heartbeat.member_epoch = response.member_epoch;
        }
        wire.sleep(20).await;
    }
}

async fn work(wire: Rc<Wire>, mut session: Session, partitions: Range<u32>, end: i64) {
    let (keys, mut done) = (BTreeSet::from_iter(partitions.map(key)), BTreeSet::new());
    while done.len() < keys.len() * end as usize {
        let began = wire.now();
        let response = session.fetch(&keys, 6, 500).await.expect("the session lasts");
        // The first fetches wait for the state of the partitions.
        let ms = wire.now() - began;
        assert!(ms < 100 || done.is_empty(), "a share fetch takes {ms} ms");
        for (key, data) in session::partitions(response) {
            assert_eq!(data.error_code, 0, "{key}");
            let offsets = data
                .acquired_records
                .iter()
                .flat_map(|run| run.first_offset..=run.last_offset);
            let verdicts = Vec::from_iter(offsets.map(|offset| (Offset(offset), Verdict::Accept)));
            if !verdicts.is_empty() {
                assert_eq!(session.acknowledge(key, &verdicts).await, Some(Ok(())));
                done.extend(verdicts.iter().map(|(offset, _)| (key, *offset)));
            }
        }
    }
}
