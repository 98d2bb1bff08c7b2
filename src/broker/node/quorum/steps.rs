//! The tasks of a quorum member: its clock, and the steps that persist and apply its log.

use std::time::Duration;

use bytes::Bytes;
use millrace_cluster::raft::{Finished, Outgoing};
use millrace_engine::{host::Host, shard::Shard};

use super::{
    QuorumDriver, TICK,
    log::{delete_before, persist},
};
use crate::{error::MetadataError, shard::topics::METADATA_KEY};

/// Time after which a snapshot that has found no room on the disk is tried again.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(10);
/// Free space that a snapshot needs beside twice its size, for its segment's header and the checkpoint after it.
const SNAPSHOT_MARGIN_BYTES: u64 = 64 << 10;

impl QuorumDriver {
    /// Advances the Raft clock, unless this node is the only member and idle. Ends when the member
    /// has failed: its heartbeats would keep the others from replacing it.
    pub(crate) async fn run_clock<H: Host>(&self, host: &H, stopping: impl Fn() -> bool) {
        while !stopping() && self.failed.borrow().is_none() {
            if self.with(|q| q.is_alone() && q.is_leader() && !q.is_turn_taken()) {
                host.sleep(Duration::from_millis(500)).await;
                continue;
            }
            host.sleep(TICK).await;
            let urgent = self.quorum.borrow_mut().tick();
            self.send(urgent);
            let leaderless = self.with(|q| q.leader().is_none());
            self.leaderless
                .set(leaderless.then(|| self.leaderless.get().unwrap_or_else(|| self.now())));
            self.wake();
        }
    }

    /// Runs the member until its log fails.
    pub async fn run<H: Host>(&self, host: &H, engine: &Shard<H>) {
        loop {
            self.work.wait(|| self.has_work.replace(false).then_some(())).await;
            if self.failed.borrow().is_some() {
                return;
            }
            if let Err(error) = self.steps(host, engine).await {
                return self.fail(error.to_string());
            }
        }
    }

    async fn steps<H: Host>(&self, host: &H, engine: &Shard<H>) -> Result<(), MetadataError> {
        loop {
            let Some(begun) = self.quorum.borrow_mut().begin() else {
                return self.compact(host, engine).await;
            };
            self.send(begun.send);
            let is_snapshot = self.quorum.borrow().is_persisting_snapshot();
            let mut start = None;
            if let Some(bytes) = begun.persist {
                start = Some(self.advance_during(persist(engine, bytes.into())).await?);
            }
            self.finish()?;
            if let (true, Some(start)) = (is_snapshot, start) {
                // The leader's snapshot replaces all that was here.
                self.advance_during(delete_before(engine, start)).await?;
            }
            self.compact(host, engine).await?;
        }
    }

    /// Requests a snapshot, which replaces the metadata log by this member's state in memory. That
    /// deletes damaged segments.
    pub(crate) fn rewrite_log(&self) {
        self.quorum.borrow_mut().request_snapshot();
        self.wake();
    }

    /// Replaces the log by a snapshot, if one is due.
    async fn compact<H: Host>(&self, host: &H, engine: &Shard<H>) -> Result<(), MetadataError> {
        if self.now() < self.snapshot_retry.get() {
            return Ok(());
        }
        let Some(due) = self.quorum.borrow_mut().snapshot_due(!engine.is_disk_full()) else {
            return Ok(());
        };
        let snapshot = host.spawn_blocking(move || due.write()).await;
        // A write that fails would stop the broker, and the log still has all that the snapshot has.
        if engine.free_bytes() < 2 * snapshot.bytes() + SNAPSHOT_MARGIN_BYTES {
            tracing::error!(
                bytes = snapshot.bytes(),
                "the disk has no room for a snapshot of the metadata: free some space"
            );
            self.snapshot_retry.set(self.now() + SNAPSHOT_RETRY);
            self.rewrite_log();
            // A new member needs a snapshot that names it.
            self.hand_over();
            return Ok(());
        }
        let bytes = self.quorum.borrow_mut().compact(snapshot);
        if let Some(log) = engine.partition(&METADATA_KEY) {
            engine.close_damaged_segment(&log);
        }
        let start = self.advance_during(persist(engine, bytes.into())).await?;
        self.advance_during(delete_before(engine, start)).await
    }

    /// Waits for the disk, and meanwhile does all that needs no disk.
    async fn advance_during<T>(
        &self,
        write: impl Future<Output = Result<T, MetadataError>>,
    ) -> Result<T, MetadataError> {
        let advancing = async {
            loop {
                self.work.wait(|| self.has_work.replace(false).then_some(())).await;
                if self.failed.borrow().is_none() {
                    let advanced = self.quorum.borrow_mut().advance();
                    match advanced {
                        Ok(advanced) => self.announce(advanced),
                        Err(error) => return Err(error.into()),
                    }
                }
            }
        };
        let written = futures_lite::future::or(write, advancing).await;
        // What has arrived meanwhile may need a step.
        self.has_work.set(true);
        written
    }

    /// Ends a step whose entries are durable, and announces what came of it.
    pub(super) fn finish(&self) -> Result<(), MetadataError> {
        let finished = self.quorum.borrow_mut().finish()?;
        self.announce(finished);
        Ok(())
    }

    fn announce(&self, finished: Finished) {
        self.send(finished.send);
        // A skip changes the image without a proposal.
        let version = self.with(|q| q.image().version);
        let mut news = finished.restored || self.announced.replace(version) != version;
        for applied in finished.applied {
            news = true;
            if applied.by == self.node_id {
                self.outcomes.borrow_mut().insert(applied.id, applied.counts);
            }
        }
        news |= !finished.indexes.is_empty();
        self.queries.borrow_mut().note_responses(finished.indexes, self.now());
        news |= self.note_leader();
        if news {
            self.changed.wake_all();
            // Results that nobody waits for any more.
            let next = self.next_id.get();
            self.outcomes.borrow_mut().retain(|id, _| id + 2_000 > next);
        }
    }

    fn note_leader(&self) -> bool {
        let (leader, term, leads) = {
            let quorum = self.quorum.borrow();
            (quorum.leader(), quorum.term(), quorum.is_leader())
        };
        if leads && self.leads.get().is_none() {
            self.leads.set(Some(self.now()));
            tracing::info!(term, "this node leads the metadata quorum");
        } else if !leads && self.leads.take().is_some() {
            tracing::info!(term, "this node no longer leads the metadata quorum");
        }
        if leader.is_none() || leader == self.leader.get() {
            return false;
        }
        self.elections.set(self.elections.get() + 1);
        let before = self.leader.replace(leader);
        self.led_before.set(before.filter(|n| *n != self.node_id));
        if let Some(leader) = leader.filter(|n| *n != self.node_id) {
            tracing::info!(%leader, term, "the metadata quorum has a leader");
        }
        true
    }

    fn send(&self, messages: Vec<Outgoing>) {
        if messages.is_empty() {
            return;
        }
        let (links, stamp) = (self.links.borrow(), self.stamp());
        for mut message in messages {
            if let Some(link) = links.get(&message.node) {
                message.bytes.extend_from_slice(&stamp);
                link.send(Bytes::from(message.bytes));
            }
        }
    }
}
