//! Batches as a log has them: markers, batches with holes, and batches without records.

use millrace_engine::{
    kafka_batch::{self, BATCH_HEADER_LEN, Marker, NewRecord, Outcome, stored},
    record_walk::RecordWalk,
};

pub(crate) const MARKER: Marker = Marker {
    producer_id: 9,
    producer_epoch: 2,
    coordinator_epoch: 4,
    outcome: Outcome::Abort,
    bumps_epoch: false,
};

pub(crate) fn run(data: &[u8]) {
    read(data);
    if let Some(sound) = super::sound_batch(data) {
        read(&sound);
    }
}

fn read(bytes: &[u8]) {
    let _ = Marker::from_batch(bytes);
    let Ok((info, len)) = stored::parse(bytes) else { return };
    let plain = &bytes[BATCH_HEADER_LEN..len];
    let records: Result<Vec<_>, _> = stored::records(plain, &info).collect();
    let mut walk = RecordWalk::stored(&info);
    let pushed = plain
        .chunks(7)
        .try_for_each(|piece| walk.push(piece, &mut |_, _, _| {}, &mut ()));
    assert_eq!(pushed.and_then(|()| walk.finish()).is_ok(), records.is_ok());
    if let Ok(records) = records {
        assert!(records.is_sorted_by(|a, b| a.offset_delta < b.offset_delta));
        assert!((records.iter()).all(|record| (0..=info.last_offset_delta).contains(&record.offset_delta)));
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let record = NewRecord {
        key: Some("key".into()),
        value: None,
        timestamp: 1_700_000_000_000,
    };
    let whole = kafka_batch::build_transactional(&[record.clone(), record], (9, 2, 0)).to_vec();
    // The last byte of the last offset delta, and that of the record count.
    let (mut with_hole, mut empty) = (whole.clone(), whole[..BATCH_HEADER_LEN].to_vec());
    with_hole[26] = 5;
    empty[BATCH_HEADER_LEN - 1] = 0;
    let seeds = [MARKER.to_batch(5).to_vec(), whole, with_hole, empty];
    seeds.iter().filter_map(|seed| super::sound_batch(seed)).collect()
}
