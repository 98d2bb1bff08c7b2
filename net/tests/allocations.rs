//! Produce and Fetch requests are decoded with an allocation for each array, and none for a field.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
};

use bytes::Bytes;
use millrace_net::kafka::{
    envelope,
    messages::{
        ApiRequest, FetchRequest, ProduceRequest,
        fetch::{FetchPartition, FetchTopic},
        produce::{PartitionProduceData, TopicProduceData},
    },
};

struct Counting;

thread_local! {
    static ALLOCATIONS: Cell<usize> = const { Cell::new(0) };
}

// SAFETY: everything is the system allocator's.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        // SAFETY: as the caller's.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: as the caller's.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Allocations that decoding a request takes.
fn allocations<Q: ApiRequest>(request: &Q, version: i16) -> usize {
    let frame = envelope::encode_request(request, version, 7, "client")
        .expect("encodes")
        .freeze();
    let before = ALLOCATIONS.get();
    let decoded = envelope::check(frame.slice(4..)).and_then(envelope::Checked::decode);
    let after = ALLOCATIONS.get();
    decoded.expect("decodes");
    after - before
}

#[test]
fn only_arrays_are_allocated() {
    const TOPICS: usize = 10;
    let produce = ProduceRequest {
        transactional_id: Some("transaction".into()),
        topic_data: vec![
            TopicProduceData {
                name: "topic".into(),
                partition_data: vec![
                    PartitionProduceData {
                        index: 3,
                        records: Some(Bytes::from(vec![7; 100])),
                    };
                    5
                ],
                ..Default::default()
            };
            TOPICS
        ],
        ..Default::default()
    };
    let fetch = FetchRequest {
        topics: vec![
            FetchTopic {
                topic: "topic".into(),
                partitions: vec![FetchPartition::default(); 5],
                ..Default::default()
            };
            TOPICS
        ],
        rack_id: "rack".into(),
        ..Default::default()
    };
    // One more array holds the topics, and one count of references is shared by all slices of the
    // frame.
    for version in 3..=13 {
        assert!(allocations(&produce, version) <= TOPICS + 2, "Produce {version}");
    }
    for version in 4..=18 {
        assert!(allocations(&fetch, version) <= TOPICS + 2, "Fetch {version}");
    }
}
