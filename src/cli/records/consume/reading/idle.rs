//! Ends the reading once no record has come for a time.

use std::time::Instant;

use millrace_cli_common::requests::offsets::{self, Place};
use millrace_client::requests::ClientError;

use super::Reading;
use crate::consume::plan::Partitions;

/// The start of a time without records.
pub(super) struct Activity {
    /// The records that were printed before.
    count: u64,
    since: Instant,
}

impl Activity {
    pub(super) fn new(count: u64) -> Self {
        Self {
            count,
            since: Instant::now(),
        }
    }
}

impl Reading<'_> {
    /// Whether the idle timeout is over, and the leaders confirm that all is printed. Silence alone
    /// may also be a slow join, or a cluster that is down.
    pub(super) fn is_idle(&mut self) -> Result<bool, ClientError> {
        let Some(timeout) = self.plan.idle_timeout else {
            return Ok(false);
        };
        if self.activity.count != self.printer.count {
            self.activity = Activity::new(self.printer.count);
            return Ok(false);
        }
        if !self.is_assigned || !self.unsettled.is_empty() || self.activity.since.elapsed() < timeout {
            return Ok(false);
        }
        self.activity.since = Instant::now();
        let mut partitions = Partitions::new();
        for key in self.printed.keys() {
            partitions.entry(key.topic.clone()).or_default().insert(key.partition);
        }
        for (topic, indexes) in &partitions {
            let ends = offsets::resolve_isolated(self.cluster, topic, indexes, Place::End, self.plan.isolation)?;
            let mut of_topic = self.printed.iter().filter(|(key, _)| key.topic == *topic);
            if of_topic.any(|(key, printed)| printed.offset < ends[&key.partition]) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
