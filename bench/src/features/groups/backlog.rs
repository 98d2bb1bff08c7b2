//! Fills a partition with jobs that wait for a retry, before good jobs are measured behind them.

use millrace_client::{Config, ShareConfig, ShareConsumer};

use super::library::Subscription;
use crate::{
    Outcome,
    features::client::{self, GROUP, PATIENCE, Producer},
};

/// Outlasts every run.
const BACKOFF_MS: &str = "86400000";

/// Writes two jobs for each that is to wait, and releases every second one. That is the costliest pattern, since no
/// neighbours share a run. Returns the number of records.
pub(super) fn fill(
    subscription: Subscription<'_>,
    producer: &mut Producer<'_>,
    value: &[u8],
    waiting: usize,
) -> Outcome<usize> {
    client::set(
        subscription.address,
        GROUP,
        subscription.group,
        "share.retry.backoff.ms",
        BACKOFF_MS,
    )?;
    let records = 2 * waiting;
    (0..records).try_for_each(|_| producer.send_value(value))?;
    producer.flush()?;
    let mut consumer: ShareConsumer =
        ShareConsumer::new(&Config::new(subscription.address), ShareConfig::new(subscription.group))?;
    consumer.subscribe([subscription.topic])?;
    let mut answered = 0;
    while answered < records {
        let stalled = || format!("the partition delivers no job after {answered}, half of which wait");
        let mut batch = consumer.recv_batch(PATIENCE)?.ok_or_else(stalled)?;
        while let Some((record, lease)) = batch.next_record().transpose()? {
            match record.offset() % 2 {
                0 => lease.release(),
                _ => lease.accept(),
            }
            answered += 1;
        }
    }
    // What the closing request releases does not wait.
    consumer.flush()?;
    consumer.close(PATIENCE)?;
    Ok(records)
}
