//! The group commit: writes the journal's groups, a few in flight, and completes them in order.
//! On a disk that does not keep up, each group first waits for its [turn](crate::device).
//!
//! Invariant: a failed write or flush of the journal is never retried. It takes the whole shard
//! offline.

use std::{collections::VecDeque, future::Future, ops::ControlFlow, pin::Pin, rc::Rc, time::Duration};

use futures_lite::future;

use crate::{
    error::StorageError,
    host::Host,
    journal::{WRITES_MAX, WriteGroup, WriteMode, WrittenGroup},
    shard::{Shard, partition::Partition, state::Completion, writing::groups::Groups},
};

type Outcome = (WriteGroup<Completion>, Result<WrittenGroup, StorageError>);

/// A group on its way to the disk. Only writes of the same [`WriteMode`] are in flight together.
struct Write<'a> {
    mode: WriteMode,
    /// [`Host::uptime`] when it was submitted.
    submitted: Duration,
    has_turn: bool,
    state: WriteState<'a>,
}

enum WriteState<'a> {
    InFlight(Pin<Box<dyn Future<Output = Outcome> + 'a>>),
    Ended(WriteGroup<Completion>, Result<WrittenGroup, StorageError>),
}

impl Write<'_> {
    /// Waits until the write has ended. May be dropped and called again.
    async fn wait_end(&mut self) {
        if let WriteState::InFlight(write) = &mut self.state {
            let (group, written) = write.await;
            self.state = WriteState::Ended(group, written);
        }
    }
}

impl<H: Host> Shard<H> {
    pub(in crate::shard) async fn commit_loop(&self) {
        let journal = &self.0.journal;
        let mut writes: VecDeque<Write<'_>> = VecDeque::with_capacity(WRITES_MAX);
        let mut groups = Groups::new(&self.0);
        loop {
            let group = if writes.len() < WRITES_MAX {
                let next = async { Some(groups.next().await) };
                match writes.front_mut() {
                    Some(oldest) => {
                        let ended = async {
                            oldest.wait_end().await;
                            None
                        };
                        future::or(ended, next).await
                    }
                    None => next.await,
                }
            } else {
                None
            };
            let Some((group, turn)) = group else {
                if self.finish_oldest(&mut writes).await.is_break() {
                    return;
                }
                continue;
            };
            while !writes.is_empty() {
                let mode = journal.write_mode(&group);
                if mode != WriteMode::Alone && writes.iter().all(|w| w.mode == mode) {
                    break;
                }
                if self.finish_oldest(&mut writes).await.is_break() {
                    return;
                }
            }
            let mode = journal.write_mode(&group);
            let mut write = Write {
                mode,
                submitted: self.0.host.turn_uptime(),
                has_turn: turn.is_some(),
                // Two futures, so that the one without a turn stays small.
                state: match turn {
                    Some(turn) => WriteState::InFlight(Box::pin(async move {
                        let written = turn.run(group.bytes(), journal.write(&group)).await;
                        (group, written)
                    })),
                    None => WriteState::InFlight(Box::pin(async move {
                        let written = journal.write(&group).await;
                        (group, written)
                    })),
                },
            };
            // The write begins now, whatever the loop waits for next.
            future::poll_once(write.wait_end()).await;
            self.0.disk.note_use(journal.used_ms());
            writes.push_back(write);
            self.0.oldest_write.set(writes.front().map(|oldest| oldest.submitted));
        }
    }

    /// Says whether this shard's journal writes begin at once, while those of other shards wait for
    /// their turns on the disk.
    pub fn set_urgent(&self, is_urgent: bool) {
        self.0.disk.is_urgent.set(is_urgent);
    }

    /// Time that the journal has waited for turns on the disk since the shard was opened.
    #[must_use]
    pub fn journal_wait(&self) -> Duration {
        self.0.disk.waited.get()
    }

    /// Whether the node's writes wait for a disk that completes many.
    #[must_use]
    pub fn is_disk_saturated(&self) -> bool {
        self.0.disk.device.is_saturated(&self.0.host)
    }

    /// A count of the bytes that all shards write to the journal's disk. It lacks fast journal writes.
    #[must_use]
    pub fn disk_written_bytes(&self) -> u64 {
        self.0.disk.device.written_bytes()
    }

    /// Time for which the oldest write of the journal has been in flight; zero if there is none. The
    /// wait for a turn counts only since the disk last completed a write.
    #[must_use]
    pub fn oldest_write_age(&self) -> Duration {
        let host = &self.0.host;
        let disk = &self.0.disk;
        let age = |since: Duration| host.uptime().saturating_sub(since);
        let waiting = (disk.waits_since.get()).map(|since| age(since).min(disk.device.silence(host)));
        self.0.oldest_write.get().map(age).max(waiting).unwrap_or_default()
    }

    /// Waits for the oldest write and completes its group. Breaks once the journal has failed.
    async fn finish_oldest(&self, writes: &mut VecDeque<Write<'_>>) -> ControlFlow<()> {
        let Some(mut oldest) = writes.pop_front() else {
            return ControlFlow::Continue(());
        };
        oldest.wait_end().await;
        let WriteState::Ended(group, written) = oldest.state else {
            return ControlFlow::Continue(());
        };
        let inner = &self.0;
        let next = writes.front().filter(|_| written.is_ok());
        inner.oldest_write.set(next.map(|next| next.submitted));
        match written {
            Ok(written) => {
                let now = inner.host.turn_uptime();
                let took = now.saturating_sub(oldest.submitted);
                if !oldest.has_turn {
                    inner.disk.note_write(&inner.host, took, group.bytes());
                }
                inner.counters.journal_writes.note(took);
                inner.counters.journal_delays.note(now, took);
                inner.journal.finish(written);
                self.complete(group);
            }
            Err(error) => {
                self.take_offline(&error);
                return ControlFlow::Break(());
            }
        }
        inner.pace.set_behind(inner.journal.is_behind());
        if inner.journal.wants_write_back(inner.write_back.len()) {
            inner.write_back.want();
        }
        ControlFlow::Continue(())
    }

    fn complete(&self, group: WriteGroup<Completion>) {
        let counters = &self.0.counters;
        counters.groups.set(counters.groups.get() + 1);
        let mut appended: Vec<Rc<Partition>> = Vec::with_capacity(group.entries.len().min(64));
        let mut released = None;
        for entry in group.entries {
            match entry.context {
                Completion::Batch {
                    partition,
                    end_offset,
                    staged,
                } => {
                    let end = partition.direct_writes.borrow_mut().journaled(end_offset);
                    if staged.is_some() {
                        released = staged;
                        partition.advance_and_announce(end);
                        continue;
                    }
                    partition.advance_durable_end(end);
                    if appended.last().is_none_or(|last| !Rc::ptr_eq(last, &partition)) {
                        appended.push(partition);
                    }
                }
                Completion::Redirected { partition, end_offset } => {
                    let end = partition.direct_writes.borrow_mut().redirected(end_offset);
                    partition.advance_durable_end(end);
                    partition.announce_durable_end();
                }
                // The files may be those of the next replica by now.
                Completion::LogStart { partition, .. } | Completion::Truncation { partition, .. }
                    if partition.is_removed() =>
                {
                    partition.waits.wake_all();
                }
                Completion::LogStart { partition, to } => {
                    partition.unpersisted.borrow_mut().add_marker(entry.batch.header);
                    let removed = partition.state.borrow_mut().advance_log_start(to);
                    if !removed.is_empty() {
                        self.remove_segments(&partition, removed);
                    }
                    self.0.write_back.add(&partition);
                    partition.waits.wake_all();
                }
                Completion::Truncation {
                    partition,
                    truncation,
                    removed,
                } => {
                    // At once, so that whatever looks at the log from here on, a checkpoint above
                    // all, sees it truncated.
                    partition.unpersisted.borrow_mut().add_marker(entry.batch.header);
                    removed.replace(Some(self.apply_truncation(&partition, &truncation)));
                    partition.waits.wake_all();
                }
                Completion::Barrier { partition, is_through } => {
                    is_through.set(true);
                    partition.waits.events.wake_all();
                }
                Completion::CarryForward(partition) => {
                    self.carry_batches(&partition);
                    self.0.write_back.carried.complete_one();
                }
                Completion::Carried => self.0.write_back.carried.complete_one(),
                Completion::Purged(count, position) => {
                    // Staged batches of other topics may have passed this entry, so `released` may be further on.
                    self.release_staged(position);
                    count.set(count.get() + 1);
                    self.0.replica_removal.wake();
                }
            }
        }
        if let Some(position) = released {
            self.release_staged(position);
        }
        for partition in appended {
            partition.announce_durable_end();
        }
    }
}
