//! The console's cursors, and the records that it shows and searches.

use millrace_engine::kafka_batch::{self, BATCH_HEADER_LEN};
use millrace_monitoring::browse::{
    Start,
    batches::{Batches, DECOMPRESSED_USUAL},
    cursor::Cursor,
    merge::{Direction, Merge},
    sinks::{Matches, Newest},
};
use uuid::Uuid;

const TOPIC: Uuid = Uuid::from_u128(5);
const PARTITIONS: usize = 4;

pub(crate) fn run(data: &[u8]) {
    let _ = Cursor::decode(&String::from_utf8_lossy(data), TOPIC, 0, PARTITIONS);
    if let Some(cursor) = Cursor::from_body(data, TOPIC, 0, PARTITIONS) {
        assert_eq!(Cursor::decode(&cursor.encode(), TOPIC, 0, PARTITIONS), Ok(cursor));
    }
    // With its length and checksum put right.
    let Some((header, records)) = data.split_at_checked(BATCH_HEADER_LEN) else {
        return;
    };
    let Ok(bytes) = kafka_batch::with_records(header, (header[22] & 7).into(), records) else {
        return;
    };
    let batches = Batches {
        partition: 0,
        bytes,
        aborted: Vec::new(),
    };
    let mut page = Merge::new(Direction::Backward, 2);
    let mut newest = Newest::new(&page);
    let _ = batches.clone().walk(0..i64::MAX, DECOMPRESSED_USUAL, &mut newest);
    newest.offer_to(&mut page);
    assert!(page.into_entries().len() <= 2);
    let _ = batches.walk(0..i64::MAX, DECOMPRESSED_USUAL, &mut Matches::new("a", 10));
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let record = millrace_records::Record {
        timestamp: 5,
        key: Some("key".into()),
        value: None,
        headers: vec![("name".into(), Some("value".into()))],
    };
    vec![
        Cursor::new(TOPIC, 0, PARTITIONS, Start::Time(9)).encode().into(),
        vec![1, 2, 0, 1, 2, 3, 4, 5, 6, 7, 8, 0, 200, 1],
        millrace_records::writer::encode(&vec![record; 4], (-1, -1), -1).to_vec(),
    ]
}
