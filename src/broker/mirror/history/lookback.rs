//! Compares a copy with its source when compaction has removed or changed the batch at the copy's end.
//!
//! A source that has lost records writes others at their offsets. If its cleaner then removes the one at the copy's
//! end, a fetch from there shows no difference, and the copy would skip the records before it. So the copy must have
//! the last batch that the source has kept.

use std::ops::Range;

use bytes::Bytes;
use millrace_engine::Offset;

use super::{
    position::{self, Batch, Likeness},
    rewritten,
};
use crate::{
    mirror::model::error::MirrorError,
    shard::batch_pair::{Pair, PairVerdict},
};

/// Bytes of one read of either log.
pub(in crate::mirror) const READ_BYTES: usize = 64 << 10;
/// Offsets that a search goes back at first, and the factor by which that distance grows.
const STRIDE: i64 = 16;

/// Compares two logs that both span `offsets`. A reader returns batches from an offset on, as a fetch does.
/// They agree if the source has kept no batch there.
pub(in crate::mirror) async fn compare(
    offsets: Range<Offset>,
    own_aborts: &[Range<i64>],
    copy: impl AsyncFn(Offset) -> Result<Bytes, MirrorError>,
    source: impl AsyncFn(Offset) -> Result<Bytes, MirrorError>,
    by_records: impl AsyncFnOnce(Pair) -> Result<PairVerdict, MirrorError>,
) -> Result<PairVerdict, MirrorError> {
    for skips_markers in [false, true] {
        let Some(theirs) = last_batch(&source, offsets.clone(), skips_markers).await? else {
            break;
        };
        let at = theirs.fingerprint.base_offset.max(offsets.start);
        let ours = last_batch(&copy, at..at + 1, false).await?;
        match ours.map(|ours| (ours.fingerprint.among(own_aborts).compare(&theirs.fingerprint), ours)) {
            Some((Likeness::Different, _)) => return Ok(PairVerdict::Differs(at)),
            Some((Likeness::Equal, _)) => break,
            Some((Likeness::Compacted, ours)) => return by_records(rewritten::pair(&ours, &theirs)).await,
            // Each cluster removes markers by its own clock, and writes its own after a failover.
            _ if theirs.fingerprint.is_marker() => {}
            _ => return Ok(PairVerdict::Lacks(at)),
        }
    }
    Ok(PairVerdict::Agrees)
}

/// The last batch with records that overlaps `offsets`. The search strides back from the end, and then bisects.
async fn last_batch(
    read: impl AsyncFn(Offset) -> Result<Bytes, MirrorError>,
    mut offsets: Range<Offset>,
    skips_markers: bool,
) -> Result<Option<Batch>, MirrorError> {
    let (mut last, mut stride) = (None, STRIDE);
    while !offsets.is_empty() {
        let probe = offsets.end - stride.min((offsets.end.0 - offsets.start.0 + 1) / 2);
        stride = stride.saturating_mul(STRIDE);
        let (mut reached, mut found) = (probe, None);
        while found.is_none() && reached < offsets.end {
            let (batches, end) = position::batches(read(reached).await?).map_err(MirrorError::refused)?;
            if end <= reached {
                return Err(MirrorError::not_yet(format!(
                    "the batch at offset {reached} has not arrived, to compare the copy with its source"
                )));
            }
            found = batches.into_values().rfind(|Batch { fingerprint, .. }| {
                let overlaps = fingerprint.end_offset() > reached && fingerprint.base_offset < offsets.end;
                overlaps && !(skips_markers && fingerprint.is_marker())
            });
            reached = end;
        }
        match found {
            Some(_) => (last, offsets.start) = (found, reached),
            None => offsets.end = probe,
        }
    }
    Ok(last)
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, collections::BTreeMap, future::Ready};

    use futures_lite::future::block_on;
    use millrace_engine::kafka_batch::{self, Marker, NewRecord, Outcome};
    use proptest::{collection::btree_set, prelude::*};

    use super::*;

    const MARKER: &str = "a marker";

    fn no_pair(_: Pair) -> Ready<Result<PairVerdict, MirrorError>> {
        panic!("no batch of these tests is rewritten")
    }

    /// A log with batches of one record. A read returns two batches.
    fn reader(
        values: impl IntoIterator<Item = (i64, &'static str)>,
    ) -> impl AsyncFn(Offset) -> Result<Bytes, MirrorError> {
        let values = BTreeMap::from_iter(values);
        async move |from| {
            let batch = |(base, value): (&i64, &&'static str)| {
                let record = NewRecord {
                    value: Some((*value).into()),
                    ..NewRecord::default()
                };
                let marker = Marker {
                    producer_id: 1,
                    producer_epoch: 0,
                    coordinator_epoch: 0,
                    outcome: Outcome::Commit,
                    bumps_epoch: false,
                };
                let batch = match *value {
                    MARKER => marker.to_batch(1).to_vec(),
                    _ => kafka_batch::build(&[record], (-1, -1, -1)).to_vec(),
                };
                [&base.to_be_bytes(), &batch[8..]].concat()
            };
            Ok(values.range(from.0..).take(2).flat_map(batch).collect())
        }
    }

    #[test]
    fn the_copy_must_have_the_last_batch_that_the_source_has_kept() {
        for (kept, expected) in [
            (&[][..], PairVerdict::Agrees),
            (&[(0, "trimmed in the copy")], PairVerdict::Agrees),
            (&[(2, "a"), (3, "compacted in the copy"), (4, "b")], PairVerdict::Agrees),
            (&[(4, "b"), (5, MARKER), (6, MARKER)], PairVerdict::Agrees),
            (&[(4, MARKER)], PairVerdict::Differs(Offset(4))),
            (&[(4, "other"), (6, MARKER)], PairVerdict::Differs(Offset(4))),
            (&[(7, "c"), (8, "other")], PairVerdict::Lacks(Offset(8))),
            (&[(2, "a"), (4, "other")], PairVerdict::Differs(Offset(4))),
            (&[(4, "b"), (7, "other")], PairVerdict::Differs(Offset(7))),
            (&[(4, "b"), (5, "other")], PairVerdict::Lacks(Offset(5))),
        ] {
            let copy = reader([(2, "a"), (4, "b"), (7, "c"), (10, "beyond")]);
            let source = reader(kept.iter().copied().chain([(20, "beyond")]));
            let verdict = block_on(compare(Offset(1)..Offset(10), &[], copy, source, no_pair));
            assert_eq!(verdict.expect("both are read"), expected, "{kept:?}");
        }
    }

    #[test]
    fn a_source_that_sends_nothing_proves_nothing() {
        assert!(
            block_on(compare(
                Offset(0)..Offset(1),
                &[],
                reader([(0, "a")]),
                reader([]),
                no_pair
            ))
            .is_err()
        );
    }

    proptest! {
        #[test]
        fn the_last_batch_is_found_in_few_reads(
            bases in btree_set(0..1_000_i64, 0..500),
            start in 0..1_000_i64,
            end in prop_oneof![0..1_000_i64, 0..1_i64 << 40],
        ) {
            let (log, reads) = (reader(bases.iter().chain([&end]).map(|base| (*base, ""))), Cell::new(0));
            let read = async |from| {
                reads.set(reads.get() + 1);
                log(from).await
            };
            let found = block_on(last_batch(read, Offset(start)..Offset(end), false)).expect("it is read");
            let expected = bases.iter().copied().rfind(|base| (start..end).contains(base));
            prop_assert_eq!(found.map(|batch| batch.fingerprint.base_offset.0), expected);
            prop_assert!(reads.get() <= 50, "{} reads", reads.get());
        }
    }
}
