//! Reads a closed segment from front to back for the cleaner, past the read cache.

use bytes::Bytes;

use crate::{
    compaction::{CleanError, plan::ClosedSegment},
    format::{
        batch::{Batch, HEADER_LEN},
        layout::BLOCK,
    },
    host::Host,
    segment::cursor::{Fault, FaultKind, SegmentCursor},
    shard::{partition::SegmentSnapshot, upkeep::rewrite::RewriteJob},
    types::align_up,
};

/// Bytes read and handed to a helper thread at once, unless one batch is larger.
const WINDOW: u64 = 1 << 20;

pub(super) struct Scan<'a, H: Host> {
    job: &'a RewriteJob<'a, H>,
    segment: SegmentSnapshot,
    cursor: SegmentCursor,
    /// The next window must reach this byte, so that it has the whole next batch.
    needs_until: u64,
    /// The end of the last window, from the cursor's block on.
    rest: Bytes,
}

impl<'a, H: Host> Scan<'a, H> {
    pub(super) fn new(job: &'a RewriteJob<'a, H>, segment: &ClosedSegment) -> Self {
        Self {
            job,
            segment: job.partition.snapshot(segment.meta),
            cursor: SegmentCursor::whole(job.partition.key, &segment.meta, segment.until),
            needs_until: BLOCK,
            rest: Bytes::new(),
        }
    }

    /// The next batches, with their checksums checked; `None` at the segment's end. Damage is handled
    /// as when a consumer finds it.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Batch>>, CleanError> {
        let (job, mut cursor) = (self.job, self.cursor);
        if cursor.is_complete() {
            return Ok(None);
        }
        let start = cursor.position() / BLOCK * BLOCK;
        let read_from = start + self.rest.len() as u64;
        let end = align_up(
            self.needs_until.max(read_from + WINDOW).min(self.segment.meta.end),
            BLOCK,
        );
        let window = self.read(start, end.max(read_from)).await?;
        let read_bytes = (window.len() - self.rest.len()) as u64;
        job.note(|report| report.read_bytes += read_bytes);
        job.throttle(read_bytes).await?;
        let whole = window.clone();
        let parse = move || (parse_window(&mut cursor, &whole, start), cursor);
        let (parsed, cursor) = job.host().spawn_blocking(parse).await;
        job.check()?;
        let (position, kind) = (cursor.position(), FaultKind::FileTooShort);
        let parsed = parsed.and_then(|parsed| match start + (window.len() as u64) < end {
            true => Err(Fault { position, kind }),
            false => Ok(parsed),
        });
        let (batches, needs_until) = parsed.map_err(|fault| job.shard.corrupt(job.partition, &self.segment, fault))?;
        self.rest = window.slice((position / BLOCK * BLOCK - start) as usize..);
        (self.cursor, self.needs_until) = (cursor, needs_until);
        Ok(Some(batches))
    }

    /// The file's bytes from `start` to `end`, of which [`rest`](Self::rest) has the first.
    async fn read(&self, start: u64, end: u64) -> Result<Bytes, CleanError> {
        let (job, len) = (self.job, (end - start) as usize);
        let name = job.partition.name_of(self.segment.meta.base);
        let read = job
            .shard
            .read_paced(job.partition.key, name, &self.rest, start, len)
            .await;
        job.check()?;
        Ok(read.inspect_err(|error| {
            if !error.is_shortage() {
                job.shard.damaged(job.partition, &self.segment, error);
            }
        })?)
    }
}

/// The whole batches of a window that begins at byte `start` of the file, and the byte that the
/// next window must reach.
fn parse_window(cursor: &mut SegmentCursor, window: &Bytes, start: u64) -> Result<(Vec<Batch>, u64), Fault> {
    let (mut batches, end) = (Vec::new(), start + window.len() as u64);
    while let Some(read) = cursor.next_read()?.filter(|read| read.end <= end) {
        let at = (read.start - start) as usize;
        let Some(header) = cursor.parse(&window[at..])? else {
            continue;
        };
        if header.segment_end() > end {
            return Ok((batches, header.segment_end()));
        }
        let payload = window.slice(at + HEADER_LEN..at + HEADER_LEN + header.payload_len as usize);
        cursor.check_payload(&header, &payload)?;
        batches.push(Batch { header, payload });
    }
    Ok((batches, end))
}
