//! Batches that brokers write into users' topics.

use millrace_cluster::share::{
    dead_letters::{Cause, Letters, Undelivered},
    kept_jobs::{Piece, Pieces},
};
use millrace_engine::kafka_batch::{Marker, Outcome};

use super::{check, stored};

const NOW_MS: i64 = 1_700_000_000_000;

#[test]
fn marker_batches_3() {
    let marker = |outcome| Marker {
        producer_id: 4_000,
        producer_epoch: 3,
        coordinator_epoch: 11,
        outcome,
        bumps_epoch: false,
    };
    check(
        "marker-batch-3",
        &[("commit", marker(Outcome::Commit)), ("abort", marker(Outcome::Abort))],
        |marker| marker.to_batch(NOW_MS).to_vec(),
        |bytes| Ok(Marker::from_batch(bytes).expect("a batch").expect("a marker")),
    );
}

/// The batch is also the request of a call of the kind `DeadLetters`.
#[test]
fn dead_letter_batch_7() {
    let run = |cause, delivery_count| Undelivered {
        first_offset: 100,
        last_offset: 101,
        delivery_count,
        cause,
    };
    let mut letters = Letters::new("workers", ("jobs", 3), NOW_MS, 1 << 20);
    assert!(letters.push(100, &run(Cause::Rejected, 1), (Some(b"key"), Some(b"value"))));
    assert!(letters.push(101, &run(Cause::DeliveryLimit, 5), (None, None)));
    let written = vec![("both causes".to_owned(), letters.finish().to_vec())];
    assert_eq!(written, stored("dead-letter-batch-7", || written.clone()));
}

#[test]
fn kept_job_batch_25() {
    let mut pieces = Pieces::new(NOW_MS);
    for (piece, bytes) in Piece::all_of(3, 100, b"an encoded record") {
        assert_eq!(Piece::from_header(b"3 100 0 1"), Some(piece));
        pieces.push(piece, bytes);
    }
    let written = vec![("one piece".to_owned(), pieces.take().expect("a batch").to_vec())];
    assert_eq!(written, stored("kept-job-batch-25", || written.clone()));
}
