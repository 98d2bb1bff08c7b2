//! Takes the journal's groups, each when the [disk](crate::device) has room for it.

use futures_lite::future;
use uuid::Uuid;

use crate::{
    device::{DiskTurn, Flow, Lane},
    host::Host,
    journal::WriteGroup,
    shard::state::{Completion, Inner},
};

/// The journal's places in the queue for the disk. The backlog has its own, so that quiet topics do not wait for it.
pub(super) struct Groups<'a, H: Host> {
    shard: &'a Inner<H>,
    quiet: Option<DiskTurn<'a, H>>,
    bulk: Option<DiskTurn<'a, H>>,
    /// The topic whose share of the disk pays for `bulk`.
    bulk_topic: Option<Uuid>,
}

enum Event {
    QuietTurn,
    BulkTurn,
    /// Entries have come that lack a place.
    Entries,
}

async fn granted<'t, 'a, H: Host>(turn: Option<&'t DiskTurn<'a, H>>) -> &'t DiskTurn<'a, H> {
    let Some(turn) = turn else {
        return future::pending().await;
    };
    turn.wait().await;
    turn
}

impl<'a, H: Host> Groups<'a, H> {
    pub(super) fn new(shard: &'a Inner<H>) -> Self {
        Self {
            shard,
            quiet: None,
            bulk: None,
            bulk_topic: None,
        }
    }

    /// Waits for entries and for the disk, and takes the entries that have gathered by then. May be dropped and called
    /// again.
    pub(super) async fn next(&mut self) -> (WriteGroup<Completion>, Option<DiskTurn<'a, H>>) {
        let Inner {
            host, journal, disk, ..
        } = self.shard;
        loop {
            if self.quiet.is_none() && self.bulk.is_none() {
                journal.wait_queued(|| self.lacks_place()).await;
                if disk.device.is_open() {
                    journal.release_backlog(None, u64::MAX);
                    let last = journal.due().expect("entries were due, or have been released");
                    return (journal.take_group(last), None);
                }
            }
            self.ask();
            let since = disk.waits_since.get().unwrap_or_else(|| host.turn_uptime());
            disk.waits_since.set(Some(since));
            let turn = match self.wait().await {
                Event::Entries => continue,
                Event::QuietTurn => self.quiet.take(),
                Event::BulkTurn => {
                    // The group has the entries of quiet topics, too.
                    self.quiet = None;
                    let paid = self.bulk_topic.take();
                    self.bulk
                        .take()
                        .inspect(|turn| journal.release_backlog(paid, turn.piece()))
                }
            };
            disk.waits_since.set(None);
            disk.waited.update(|sum| sum + host.turn_uptime().saturating_sub(since));
            // The entries may have been given up meanwhile.
            if let Some(last) = journal.due() {
                return (journal.take_group(last), turn);
            }
        }
    }

    fn lacks_place(&self) -> bool {
        let journal = &self.shard.journal;
        self.quiet.is_none() && journal.due().is_some() || self.bulk.is_none() && journal.due_in_backlog().is_some()
    }

    fn ask(&mut self) {
        let Inner {
            host, journal, disk, ..
        } = self.shard;
        if self.quiet.is_none() && journal.due().is_some() {
            let lane = if disk.is_urgent.get() {
                Lane::Urgent
            } else {
                Lane::Quiet
            };
            self.quiet = Some(disk.ask_for_journal(host, lane, Flow::Other, 0));
        }
        if self.bulk.is_none()
            && let Some(topic) = journal.due_in_backlog()
        {
            self.bulk_topic = Some(topic);
            self.bulk = Some(disk.ask_for_journal(host, Lane::Bulk, disk.flow_of(topic), journal.queue_bytes()));
        }
    }

    async fn wait(&self) -> Event {
        let journal = &self.shard.journal;
        let queued = async {
            journal
                .wait_queued(|| self.lacks_place() || journal.has_metadata())
                .await;
            // Elections wait for the metadata log, so its batches wait for no turn.
            if self.lacks_place() {
                Event::Entries
            } else {
                Event::QuietTurn
            }
        };
        let bulk = async {
            let turn = granted(self.bulk.as_ref()).await;
            // A run grows until its own turn, and each later batch would take another write of the journal.
            if journal.is_backlog_early() && self.shard.disk.wants_runs() {
                turn.postpone();
                journal.wait_queued(|| !journal.is_backlog_early()).await;
            }
            Event::BulkTurn
        };
        let quiet = async {
            granted(self.quiet.as_ref()).await;
            Event::QuietTurn
        };
        future::or(bulk, future::or(quiet, queued)).await
    }
}

impl<H: Host> Drop for Groups<'_, H> {
    fn drop(&mut self) {
        // A journal that has failed must not look like one that waits for a hanging disk.
        self.shard.disk.waits_since.set(None);
    }
}
