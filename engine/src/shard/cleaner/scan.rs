//! Reads a closed segment from front to back for the cleaner, past the read cache.

use bytes::{Bytes, BytesMut};

use crate::{
    compaction::{CleanError, plan::Closed},
    format::{
        batch::{Batch, BatchHeader, HEADER_LEN, HeaderError},
        layout::BLOCK,
    },
    host::{self, Host},
    shard::{cleaner::Run, partition::SegmentSnapshot},
    types::{Offset, PartitionKey, align_up},
};

/// Bytes read and handed to a helper thread at once, unless one batch is larger.
const WINDOW: u64 = 1 << 20;

pub(super) struct Scan<'a, H: Host> {
    run: &'a Run<'a, H>,
    segment: SegmentSnapshot,
    parser: Parser,
    /// The last window, from the block on in which the parser stands.
    rest: Bytes,
}

impl<'a, H: Host> Scan<'a, H> {
    pub(super) fn new(run: &'a Run<'a, H>, segment: &Closed) -> Self {
        Self {
            run,
            segment: run.partition.snapshot(segment.meta),
            parser: Parser {
                key: run.partition.key,
                segment: *segment,
                position: BLOCK,
                offset: segment.meta.base,
                needs_until: BLOCK,
            },
            rest: Bytes::new(),
        }
    }

    /// The next batches, with their checksums checked; `None` at the segment's end. Damage is handled
    /// as when a consumer finds it.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Batch>>, CleanError> {
        let (run, mut parser) = (self.run, self.parser);
        if parser.offset == parser.segment.until {
            return Ok(None);
        }
        let start = parser.position / BLOCK * BLOCK;
        let read_from = start + self.rest.len() as u64;
        let end = align_up(
            parser.needs_until.max(read_from + WINDOW).min(parser.segment.meta.end),
            BLOCK,
        );
        let window = self.read(start, end.max(read_from)).await?.freeze();
        let read_bytes = (window.len() - self.rest.len()) as u64;
        run.note(|report| report.read_bytes += read_bytes);
        run.throttle(read_bytes).await?;
        let whole = window.clone();
        let parse = move || (parser.parse(&whole, start), parser);
        let (batches, parser) = run.host().spawn_blocking(parse).await;
        run.check()?;
        let is_short = start + (window.len() as u64) < end;
        let batches = batches.and_then(|batches| match is_short {
            true => Err("the file ends before the log does"),
            false => Ok(batches),
        });
        let damaged = |reason| run.shard.corrupt(run.partition, &self.segment, parser.position, reason);
        let batches = batches.map_err(damaged)?;
        self.rest = window.slice((parser.position / BLOCK * BLOCK - start) as usize..);
        self.parser = parser;
        Ok(Some(batches))
    }

    /// The file's bytes from `start` to `end`, of which [`rest`](Self::rest) has the first.
    async fn read(&self, start: u64, end: u64) -> Result<BytesMut, CleanError> {
        let (run, len) = (self.run, (end - start) as usize);
        let mut memory = host::aligned(len);
        memory.extend_from_slice(&self.rest);
        let name = run.partition.name_of(self.segment.meta.base);
        let read = run.shard.read_paced(run.partition.key, name, memory, start, len).await;
        run.check()?;
        Ok(read.inspect_err(|error| {
            if !error.is_shortage() {
                run.shard.damaged(run.partition, &self.segment, error);
            }
        })?)
    }
}

/// Where a scan stands.
#[derive(Clone, Copy)]
struct Parser {
    key: PartitionKey,
    segment: Closed,
    /// Byte and first offset of the next batch.
    position: u64,
    offset: Offset,
    /// The next window must reach this byte.
    needs_until: u64,
}

impl Parser {
    /// The whole batches of a window that begins at byte `start` of the file, or the check that failed.
    fn parse(&mut self, window: &Bytes, start: u64) -> Result<Vec<Batch>, &'static str> {
        let mut batches = Vec::new();
        while self.offset < self.segment.until {
            if self.position + HEADER_LEN as u64 > self.segment.meta.end {
                return Err("the segment ends before its last offset");
            }
            let at = (self.position - start) as usize;
            let Some(head) = window.get(at..).and_then(<[u8]>::first_chunk) else {
                break;
            };
            let header = match BatchHeader::decode(head) {
                Ok(header) if self.is_next(&header) => header,
                Ok(_) => return Err("a batch of another partition, position or offset stands here"),
                Err(HeaderError::Damaged) => return Err("batch header checksum differs"),
                Err(HeaderError::Blank) => {
                    self.position = align_up(self.position + 1, BLOCK);
                    continue;
                }
            };
            self.needs_until = header.segment_end();
            if self.needs_until - start > window.len() as u64 {
                break;
            }
            let payload = window.slice(at + HEADER_LEN..at + HEADER_LEN + header.payload_len as usize);
            if crc32c::crc32c(&payload) != header.payload_crc {
                return Err("payload checksum differs");
            }
            (self.position, self.offset) = (header.segment_end(), header.last_offset + 1);
            batches.push(Batch { header, payload });
        }
        Ok(batches)
    }

    fn is_next(&self, header: &BatchHeader) -> bool {
        let meta = &self.segment.meta;
        (header.key, header.segment_base, header.segment_position) == (self.key, meta.base, self.position)
            && header.base_offset == self.offset
            && (self.offset..self.segment.until).contains(&header.last_offset)
            && header.segment_end() <= meta.end
    }
}
