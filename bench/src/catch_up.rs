//! Readers of a backlog: a topic is filled before the measured time and read from its first record
//! while producers continue. The operating system's page cache is dropped first, if this program
//! runs as root and the workload does not keep it; caches of the broker stay.

use std::{
    io::{self, Write},
    net::TcpStream,
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use bytes::Bytes;
use bytestring::ByteString;
use millrace_client::requests::wire;
use millrace_net::kafka::messages::{FetchRequest, ProduceRequest};
use millrace_records::fetched;

use crate::{
    Outcome,
    payload::{self, Codec, now_ns},
    target::Endpoint,
    tls,
};

/// Bytes of a batch of the backlog, and of its records.
const BATCH: usize = 128 << 10;
const RECORD: usize = 1000;
/// Requests in flight while filling.
const IN_FLIGHT: usize = 5;

/// Fills the partitions that a broker leads with so many bytes together; returns records written to
/// each.
///
/// # Errors
/// The broker refuses.
pub(crate) fn fill(address: &str, topic: &ByteString, partitions: &[i32], bytes: u64) -> Outcome<i64> {
    let mut stream = wire::connect(address)?;
    let per_batch = BATCH / RECORD;
    let batch = payload::batch(&vec![0; per_batch], RECORD, &vec![b'x'; RECORD], Codec::None)?;
    let requests: Vec<Bytes> = partitions
        .iter()
        .map(|p| wire::produce(topic, -1, vec![(*p, batch.clone())]))
        .collect::<Result<_, _>>()?;
    let rounds = bytes.div_ceil((batch.len() * partitions.len()) as u64);
    let total = rounds as usize * partitions.len();
    for n in 0..total + IN_FLIGHT {
        if n < total {
            stream.write_all(&requests[n % requests.len()])?;
        }
        if n >= IN_FLIGHT {
            acknowledged(&mut stream)?;
        }
    }
    Ok(rounds as i64 * per_batch as i64)
}

fn acknowledged(stream: &mut TcpStream) -> Outcome<()> {
    let mut buffer = Vec::new();
    wire::answer(stream, &mut buffer)?;
    let response = wire::response::<ProduceRequest>(Bytes::from(buffer), wire::PRODUCE)?;
    let codes = response.responses.iter().flat_map(|t| &t.partition_responses);
    match codes.map(|p| p.error_code).find(|code| *code != 0) {
        Some(code) => Err(format!("the broker refused the backlog with error {code}").into()),
        None => Ok(()),
    }
}

/// Waits until the backlog is on the disk. Then drops the clean pages of all files, unless it `keeps_page_cache`.
pub(crate) fn settle(keeps_page_cache: bool) {
    let _ = Command::new("sync").status();
    if !keeps_page_cache {
        let _ = std::fs::write("/proc/sys/vm/drop_caches", "1");
    }
}

/// What a reader read.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Read {
    /// Bytes of record batches.
    pub bytes: u64,
    /// Nanoseconds it took.
    pub nanoseconds: u64,
}

/// Reads the backlog of some partitions, `records` in each, until it has all or is told to stop.
///
/// # Errors
/// The broker refuses.
pub(crate) fn read(
    from: &Endpoint,
    topic: &ByteString,
    partitions: &[i32],
    records: i64,
    begin: u64,
    stop: &AtomicBool,
) -> Outcome<Read> {
    let stream = wire::connect(&from.address)?;
    match &from.trusted {
        Some(trusted) => read_from(tls::encrypt(stream, trusted)?, topic, partitions, records, begin, stop),
        None => read_from(stream, topic, partitions, records, begin, stop),
    }
}

fn read_from(
    mut stream: impl io::Read + Write,
    topic: &ByteString,
    partitions: &[i32],
    records: i64,
    begin: u64,
    stop: &AtomicBool,
) -> Outcome<Read> {
    let mut offsets: Vec<(i32, i64)> = partitions.iter().map(|p| (*p, 0)).collect();
    std::thread::sleep(Duration::from_nanos(begin.saturating_sub(now_ns())));
    let began = now_ns();
    let mut out = Read::default();
    let mut buffer = Vec::new();
    while !offsets.is_empty() && !stop.load(Ordering::Acquire) {
        stream.write_all(&wire::fetch(topic, &offsets, 500)?)?;
        wire::answer(&mut stream, &mut buffer)?;
        let response = wire::response::<FetchRequest>(std::mem::take(&mut buffer).into(), wire::FETCH)?;
        for partition in response.responses.iter().flat_map(|t| &t.partitions) {
            if partition.error_code != 0 {
                return Err(format!("a reader of the backlog got error {}", partition.error_code).into());
            }
            let Some(bytes) = &partition.records else { continue };
            out.bytes += bytes.len() as u64;
            if let Some(next) = fetched::next_offset(bytes)
                && let Some(offset) = offsets.iter_mut().find(|(p, _)| *p == partition.partition_index)
            {
                offset.1 = next;
            }
        }
        offsets.retain(|(_, offset)| *offset < records);
    }
    out.nanoseconds = now_ns() - began;
    Ok(out)
}
