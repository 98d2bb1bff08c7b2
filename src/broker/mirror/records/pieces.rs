//! Cuts the records of a response into pieces that are checked and appended one after the other, so that other
//! topics wait for no more than a piece. Only the batches' headers are read. Does no I/O.

use bytes::Bytes;
use millrace_engine::{Offset, kafka_batch, shard::FetchedBatch};

/// Bytes of a batch before those that its length counts, and where its leader epoch and its magic are.
const PREFIX_BYTES: usize = 12;
const EPOCH_AT: usize = 12;
const MAGIC_AT: usize = 16;

/// Where a run of batches claims to end. No CRC has been checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct End {
    pub offset: Offset,
    /// The source's leader epoch of the last batch, or -1 if that is empty.
    pub epoch: i32,
}

pub(super) struct Piece {
    pub records: Bytes,
    /// `None` if it has no whole batch. A copy that has not reached it must not take the next piece: the offsets of
    /// a damaged batch would seem to be compacted.
    pub end: Option<End>,
}

/// The length and the end of the first batch, if it is whole and its offsets begin at `from` or later.
fn first_batch(bytes: &[u8], from: Offset) -> Option<(usize, End)> {
    let number = |at: usize| Some(i32::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
    let len = PREFIX_BYTES + usize::try_from(number(PREFIX_BYTES - 4)?).ok()?;
    let batch = bytes.get(..len)?;
    let (info, base) = (kafka_batch::header(batch).ok()?, kafka_batch::base_offset(batch).ok()?);
    let is_sound = batch.get(MAGIC_AT) == Some(&2) && base >= from && info.last_offset_delta >= 0;
    let offset = Offset(base.0.checked_add(i64::from(info.last_offset_delta) + 1)?);
    let epoch = if info.record_count > 0 { number(EPOCH_AT)? } else { -1 };
    is_sound.then_some((len, End { offset, epoch }))
}

/// At least one piece. Each has at most `bytes_max` and takes at most `memory_max` once it is appended, or is one
/// batch. The last one also has what follows the last whole batch.
pub(super) fn cut(mut records: Bytes, bytes_max: usize, memory_max: usize) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let mut end = None::<End>;
    let mut len = 0;
    let mut memory = 0;
    while let Some((batch_len, batch_end)) = first_batch(&records[len..], end.map_or(Offset(0), |end| end.offset)) {
        let batch_memory = FetchedBatch::memory_for(batch_len);
        if len > 0 && (len + batch_len > bytes_max || memory + batch_memory > memory_max) {
            let records = records.split_to(len);
            pieces.push(Piece { records, end });
            len = 0;
            memory = 0;
        }
        len += batch_len;
        memory += batch_memory;
        end = Some(batch_end);
    }
    pieces.push(Piece { records, end });
    pieces
}

#[cfg(test)]
mod tests {
    use millrace_engine::kafka_batch::NewRecord;

    use super::*;

    /// Batches of one record at these offsets, and the length of one.
    fn batches(bases: &[i64]) -> (Vec<u8>, usize) {
        let batch = kafka_batch::build(&[NewRecord::default()], (-1, -1, -1));
        let placed = |base: &i64| [&base.to_be_bytes()[..], &batch[8..]].concat();
        (bases.iter().flat_map(placed).collect(), batch.len())
    }

    fn lengths_and_ends(bytes: &[u8], bytes_max: usize) -> Vec<(usize, Option<i64>)> {
        let pieces = cut(Bytes::copy_from_slice(bytes), bytes_max, usize::MAX);
        Vec::from_iter(pieces.iter().map(|p| (p.records.len(), p.end.map(|end| end.offset.0))))
    }

    #[test]
    fn pieces_have_whole_batches_and_the_last_has_the_rest() {
        let (bytes, len) = batches(&[0, 1, 5, 6]);
        let torn = &bytes[..4 * len - 1];
        assert_eq!(
            lengths_and_ends(torn, 2 * len),
            [(2 * len, Some(2)), (2 * len - 1, Some(6))]
        );
        assert_eq!(lengths_and_ends(&bytes[..2 * len], 1), [(len, Some(1)), (len, Some(2))]);
        assert_eq!(lengths_and_ends(&bytes[..9], 1), [(9, None)]);
        assert_eq!(lengths_and_ends(&[], 1), [(0, None)]);
    }

    #[test]
    fn a_piece_ends_where_its_memory_would_pass_the_limit() {
        let (bytes, len) = batches(&[0, 1, 2, 3, 4]);
        let pieces = cut(bytes.into(), usize::MAX, 3 * FetchedBatch::memory_for(len) - 1);
        let batches = Vec::from_iter(pieces.iter().map(|piece| piece.records.len() / len));
        assert_eq!(batches, [2, 2, 1]);
    }

    #[test]
    fn nothing_is_cut_behind_a_batch_that_is_out_of_order() {
        let (bytes, len) = batches(&[4, 2, 5]);
        assert_eq!(lengths_and_ends(&bytes, 1), [(3 * len, Some(5))]);
    }
}
