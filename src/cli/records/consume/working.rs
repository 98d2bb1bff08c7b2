//! A running `consume --share`: a worker that accepts each record once it is written to the output.

use std::{
    collections::VecDeque,
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_cli_common::requests::{Cluster, offsets::Place};
use millrace_client::{
    Admin, Config, Error, ResponseError, ShareConsumer,
    consumer::ConsumeError,
    requests::{ClientError, tell},
    share::{Lease, ShareBatch},
};
use millrace_net::kafka::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};

use super::{
    printer::{OUTPUT_BYTES, Printer, output_failed},
    reading::PIECE_BYTES,
    waits::{LEAVING, TICK},
};
use crate::client_errors::explained;

/// Most records that are acquired at once.
const RECORDS_MAX: u64 = 500;
/// How long a worker finds nothing before it ends, unless it follows the topic.
const IDLE: Duration = Duration::from_secs(1);
const RESET: &str = "share.auto.offset.reset";

/// Makes a group start at the beginning or at the end, unless it exists or has a start of its own. Kafka's default is
/// the end, and Millrace's the beginning.
pub(super) fn start_new_group(
    cluster: &mut Cluster,
    config: &Config,
    group: &str,
    from: Place,
) -> Result<(), ClientError> {
    let id = ByteString::from(group);
    let request = ShareGroupDescribeRequest {
        group_ids: vec![id.clone()],
        ..Default::default()
    };
    let code = |answer: &ShareGroupDescribeResponse| answer.groups.first().map_or(0, |group| group.error_code);
    // The consumer gets any other refusal too, and reports it.
    if code(&cluster.ask_coordinator(&id, 1, &request, code)?) != ResponseError::GroupIdNotFound.code() {
        return Ok(());
    }
    let wanted = if from == Place::End { "latest" } else { "earliest" };
    let changed = Admin::new(config).and_then(|admin| match admin.group_settings(group)?.get(RESET) {
        Some(setting) if !setting.is_default || setting.value.as_deref() == Some(wanted) => Ok(()),
        _ => admin.set_group_settings(group, &[(RESET, Some(wanted))]),
    });
    match changed {
        Err(error) if error.code() == Some(ResponseError::GroupAuthorizationFailed) => {
            let denial = format!("group {group} is new, and this user may not check or change its {RESET}");
            if from == Place::End {
                return Err(ClientError::Refused(format!("{denial}: leave out --from end")));
            }
            tell(format_args!("millrace: {denial}, so it starts where that setting says"));
            Ok(())
        }
        other => other.map_err(explained),
    }
}

pub(super) struct Working {
    consumer: ShareConsumer,
    printer: Printer,
    /// The leases of the records in the printer's buffer, each with the end of its bytes there.
    unwritten: VecDeque<(usize, Lease)>,
    /// The number of partitions in the topics.
    partitions: usize,
    follows: bool,
    /// Whether the user was told that reading fails, and no record has come since.
    is_told: bool,
    stop: Arc<AtomicBool>,
}

impl Working {
    pub(super) fn new(
        consumer: ShareConsumer,
        printer: Printer,
        partitions: usize,
        follows: bool,
        stop: Arc<AtomicBool>,
    ) -> Self {
        Self {
            consumer,
            printer,
            unwritten: VecDeque::new(),
            partitions,
            follows,
            is_told: false,
            stop,
        }
    }

    /// Returns the number of printed records.
    pub(super) fn run(mut self) -> Result<u64, ClientError> {
        let ended = match self.work() {
            Err(ClientError::Stream { source, .. }) if source.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            ended => ended,
        };
        self.unwritten.clear();
        let confirmed = self.consumer.flush().map_err(explained);
        // If it fails, the brokers notice that the connections close and the heartbeats end.
        _ = self.consumer.close(LEAVING);
        ended.and(confirmed).map(|()| self.printer.count)
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    fn work(&mut self) -> Result<(), ClientError> {
        let (mut busy_at, mut meter) = (Instant::now(), self.printer.meter(None));
        while self.printer.left > 0 && !self.is_stopped() {
            meter.update(|| (self.printer.count, 0));
            // A record that is acquired and not printed uses up one of its deliveries.
            (self
                .consumer
                .set_max_records(self.printer.left.min(RECORDS_MAX) as usize))
            .map_err(explained)?;
            match self.consumer.recv_batch(TICK) {
                Ok(Some(batch)) => self.print(batch)?,
                Ok(None) if self.printer.is_closed().map_err(output_failed)? => break,
                Ok(None) if !self.follows && self.consumer.is_drained() => match busy_at.elapsed() < IDLE {
                    true => continue,
                    false => {
                        self.tell_of_other_partitions();
                        break;
                    }
                },
                Ok(None) => {}
                Err(error) => self.bear(error)?,
            }
            busy_at = Instant::now();
        }
        Ok(())
    }

    /// Finding nothing does not mean that the queue is empty while others have partitions.
    fn tell_of_other_partitions(&self) {
        let (all, own) = (self.partitions, self.consumer.assignment().len());
        if own < all {
            tell(format_args!(
                "millrace: read {own} of {all} partitions; other members have the rest, and one that was killed keeps \
                 its own until its session ends: add --follow to wait for them"
            ));
        }
    }

    fn print(&mut self, mut batch: ShareBatch) -> Result<(), ClientError> {
        self.is_told = false;
        while self.printer.left > 0
            && let Some(next) = batch.next_record()
        {
            let (record, lease) = match next {
                Ok(next) => next,
                Err(error) => return self.write().and(Err(explained(error))),
            };
            self.printer.print(&record).map_err(output_failed)?;
            self.unwritten.push_back((self.printer.out.len(), lease));
            if self.printer.out.len() >= OUTPUT_BYTES {
                self.write()?;
            }
        }
        self.write()
    }

    /// Returns a consumer error, unless the error only causes redeliveries, or the topic is
    /// followed and the cause may be temporary.
    fn bear(&mut self, error: Error) -> Result<(), ClientError> {
        if let Error::Consume(ConsumeError::NotAcknowledged { .. }) = error {
            // The flush at the end is then only about later records.
            let first = self.consumer.flush().err().unwrap_or(error);
            tell(format_args!("millrace: {first}"));
        } else if !self.follows || !error.is_retriable() || matches!(error, Error::UnknownTopic { .. }) {
            return Err(explained(error));
        } else if !std::mem::replace(&mut self.is_told, true) {
            let error = explained(error);
            tell(format_args!("millrace: {error}; trying again until it succeeds"));
        }
        Ok(())
    }

    /// Writes out what was printed, and accepts each record whose last byte is written. However
    /// slowly a pipe is read, the others stay locked.
    fn write(&mut self) -> Result<(), ClientError> {
        let (mut written, mut renewed_at) = (0, Instant::now());
        loop {
            while let Some((_, lease)) = self.unwritten.pop_front_if(|(end, _)| *end <= written) {
                lease.accept();
            }
            let Some((_, first)) = self.unwritten.front() else {
                self.printer.out.clear();
                return Ok(());
            };
            if renewed_at.elapsed() >= first.lock_duration() / 4 {
                self.unwritten.iter().for_each(|(_, lease)| lease.renew());
                renewed_at = Instant::now();
            }
            if self.printer.is_ready(TICK).map_err(output_failed)? {
                let end = self.printer.out.len().min(written + PIECE_BYTES);
                (self.printer.stdout.write_all(&self.printer.out[written..end])).map_err(output_failed)?;
                written = end;
            } else if self.is_stopped() {
                // Nobody reads the rest.
                return Err(output_failed(io::ErrorKind::BrokenPipe.into()));
            }
        }
    }
}
