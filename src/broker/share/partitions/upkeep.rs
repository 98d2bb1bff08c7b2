//! The task of one share partition. It loads the state, and then writes changes, expires locks, sends
//! dead letters and watches the log, until the leader epoch ends or the partition is idle.

use std::{future::poll_fn, rc::Rc, task::Poll, time::Duration};

use futures_lite::future;
use millrace_cluster::share::{
    dead_letters::{self, DeadLetterError},
    partition::{SharePartition, Write},
    state::{StateError, Update},
};
use millrace_engine::{Offset, host::Host};

use super::{
    ShareError, SharePartitions,
    instance::{End, Instance},
    jobs::warn_of_crowding,
    start, truncation,
};
use crate::replication::{calls, services::Platform};
use crate::share::dead_letters::AlreadyKept;

/// Pause after a failed read or write. The store has already retried unless it was refused.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A failed write is followed by another [`RETRY_PAUSE`] for each this number of runs, up to [`PAUSES_MAX`].
const RUNS_PER_PAUSE: u64 = 8_192;
const PAUSES_MAX: u32 = 40;
/// Pause before a stopped partition asks its coordinator for room again.
const ROOM_PAUSE: Duration = Duration::from_secs(5);
/// First pause while a new leader waits for its followers to respond.
const FOLLOWERS_PAUSE: Duration = Duration::from_millis(1);
/// Time for a worker that was called to come. It may not, because its fetch has ended or has got records elsewhere.
const CALL_PATIENCE: Duration = Duration::from_millis(5);
/// A share partition without fetches and locks is dropped after this time.
const IDLE_MS: i64 = 60_000;
/// Records whose dead letters are sent together.
const DEAD_LETTERS_MAX: usize = 10_000;
/// Pause after dead letters have met an obstacle. A change of the metadata ends it.
const OBSTACLE_PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn run<P: Platform>(shares: Rc<SharePartitions<P>>, instance: Rc<Instance<P>>) {
    let serve = async {
        // In a box, so that its memory is not kept for the instance's life.
        let state_epoch = match Box::pin(load(&shares, &instance)).await {
            Ok(state_epoch) => state_epoch,
            Err(end) => return end,
        };
        let writes = future::or(
            write_changes(&shares, &instance, state_epoch),
            ask_for_room(&shares, &instance, state_epoch),
        );
        let letters = send_dead_letters(&shares, &instance);
        let times = future::or(keep_time(&shares, &instance), repeat_calls(&shares, &instance));
        let warnings = warn_of_crowding(&shares, &instance);
        future::or(future::or(writes, warnings), future::or(letters, times)).await
    };
    let end = future::or(watch_log(&instance), serve).await;
    instance.end(end);
    shares.remove(&instance);
}

/// Wakes the first waiting fetch when the high watermark moves. Returns when the instance ends.
async fn watch_log<P: Platform>(instance: &Instance<P>) -> End {
    let partition = &instance.slot.partition;
    let (upkeep, log) = (
        instance.upkeep.registration(),
        partition.waits.readable_bytes.registration(),
    );
    let mut log_start = Offset::MIN;
    poll_fn(|cx| {
        if let Err(end) = instance.check_alive() {
            return Poll::Ready(end);
        }
        upkeep.register(cx);
        instance.is_watching_log.set(instance.is_awaited());
        // A threshold of 0 fires at every move of the high watermark. A new role or log start fires
        // any threshold.
        log.register(if instance.is_watching_log.get() { 0 } else { u64::MAX }, cx);
        let before = std::mem::replace(&mut log_start, instance.slot.log_start());
        if before != log_start {
            instance.refresh();
        }
        instance.wake_next();
        Poll::Pending
    })
    .await
}

/// Calls the next worker whenever one has not come in time.
async fn repeat_calls<P: Platform>(shares: &SharePartitions<P>, instance: &Instance<P>) -> End {
    loop {
        instance.upkeep.wait(|| instance.is_calling().then_some(())).await;
        shares.replication.context.sleep(CALL_PATIENCE).await;
        instance.call_another();
    }
}

/// Reads the stored state, for as long as fetches ask for it. Returns its state epoch.
async fn load<P: Platform>(shares: &SharePartitions<P>, instance: &Instance<P>) -> Result<i32, End> {
    let (context, group, key) = (&shares.replication.context, &instance.group, instance.slot.key);
    // After a planned change the previous leader still has its lease. Until it knows of the change, it
    // would deliver records again that were acknowledged here.
    let mut pause = FOLLOWERS_PAUSE;
    while !instance.slot.is_followed() {
        context.sleep(pause).await;
        pause = RETRY_PAUSE.min(2 * pause);
    }
    let mut first_end = None;
    loop {
        let failure = match truncation::read_checked(shares, instance).await {
            Ok(stored) => {
                let counts = Rc::clone(&shares.counts);
                let state = match stored.start_offset.map(Offset) {
                    Some(start) => Ok(SharePartition::load(
                        start,
                        &stored.batches,
                        instance.refresh_limits(),
                        counts,
                    )),
                    None => (start::find(shares, instance, &mut first_end).await)
                        .map(|start| SharePartition::begin(start, instance.refresh_limits(), counts)),
                };
                match state {
                    Ok(state) => {
                        warn_if_beyond_log(instance, state.start_offset());
                        instance.activate(state);
                        return Ok(stored.state_epoch);
                    }
                    Err(error) => error.to_string(),
                }
            }
            Err(StateError::NotInitialized) => {
                if let Some(before) = shares.no_state.note() {
                    let error = ShareError::NotInitialized;
                    tracing::warn!(?group, partition = %key, before, "refused a share fetch: {error}");
                }
                return Err(End::NotInitialized);
            }
            Err(error) => end_after(&error).map_or_else(|| Ok(error.to_string()), Err)?,
        };
        if let Some(before) = shares.store_failures.note() {
            tracing::warn!(?group, partition = %key, before, "cannot load a share partition yet: {failure}");
        }
        context.sleep(RETRY_PAUSE).await;
        // A worker pauses after a failed fetch, and the log end that the fetch found must be kept
        // through that pause.
        let is_idle = first_end.is_none() || instance.used_ms.get() + IDLE_MS <= context.monotonic_ms();
        if instance.queue_len() == 0 && is_idle {
            return Err(End::Superseded);
        }
    }
}

fn warn_if_beyond_log<P: Platform>(instance: &Instance<P>, start: Offset) {
    let log_end = instance.slot.partition.status().log_end;
    if start > log_end {
        tracing::warn!(
            group = ?instance.group, partition = %instance.slot.key, %start, %log_end,
            "a share group starts beyond the end of the log, and gets no records below its start offset: move \
             the group back with `millrace group seek`"
        );
    }
}

/// What an error of the store means for the instance; `None` if another attempt may succeed.
fn end_after(error: &StateError) -> Option<End> {
    match error {
        StateError::NotEnabled | StateError::NotInitialized | StateError::UnknownPartition => Some(End::NotInitialized),
        StateError::FencedStateEpoch | StateError::FencedLeaderEpoch | StateError::Invalid { .. } => {
            Some(End::Superseded)
        }
        StateError::NoRoom | StateError::Unavailable { .. } => None,
    }
}

/// Writes the state's changes. Runs after the tasks that were ready at the first change, so that
/// one write has all their changes.
async fn write_changes<P: Platform>(
    shares: &Rc<SharePartitions<P>>,
    instance: &Rc<Instance<P>>,
    state_epoch: i32,
) -> End {
    loop {
        let is_due = || instance.with_state(SharePartition::has_write)?.then_some(());
        instance.upkeep.wait(is_due).await;
        if let Some(next) = instance.change(SharePartition::take_write).flatten() {
            let writing = write(Rc::clone(shares), Rc::clone(instance), state_epoch, next);
            shares.replication.context.host.spawn(writing);
        }
    }
}

async fn write<P: Platform>(shares: Rc<SharePartitions<P>>, instance: Rc<Instance<P>>, state_epoch: i32, write: Write) {
    let (group, key, version) = (&instance.group, instance.slot.key, write.version);
    let update = Update {
        state_epoch,
        leader_epoch: instance.epoch.0,
        start_offset: write.start_offset.0,
        batches: write.batches,
    };
    shares.totals.borrow_mut().writes += 1;
    let error = match shares.store.write_in_parts(group, key, update).await {
        Ok(store_percent) => {
            instance.room.borrow_mut().store_percent = store_percent;
            // After a core transfer the successor may have loaded the state before this write.
            if instance.check_alive().is_ok() {
                instance.change(|state| state.written(version));
            }
            return;
        }
        Err(error) => error,
    };
    shares.totals.borrow_mut().failed_writes += 1;
    let end = end_after(&error);
    if (end.is_none() || matches!(error, StateError::Invalid { .. }))
        && let Some(before) = shares.store_failures.note()
    {
        tracing::warn!(
            ?group, partition = %key, before,
            "cannot store the state of a share partition, and its workers get no new records meanwhile: {error}"
        );
    }
    if let Some(end) = end {
        return instance.end(end);
    }
    // The next write has the whole state, so a large one is repeated less often.
    let runs = instance.with_state(|state| state.run_usage().used).unwrap_or(0);
    let pauses = u32::try_from(1 + runs / RUNS_PER_PAUSE).unwrap_or(u32::MAX);
    shares
        .replication
        .context
        .sleep(RETRY_PAUSE * pauses.min(PAUSES_MAX))
        .await;
    instance.change(|state| state.write_failed(version));
}

/// A partition that its coordinator's scarce memory has stopped has nothing to write, so it would never learn that
/// there is room again. It therefore writes updates that change nothing.
async fn ask_for_room<P: Platform>(shares: &SharePartitions<P>, instance: &Instance<P>, state_epoch: i32) -> End {
    let is_stopped = || {
        let runs = instance.with_state(SharePartition::run_usage)?;
        (instance.room.borrow().is_store_scarce() && runs.used >= runs.limit).then_some(())
    };
    loop {
        instance.upkeep.wait(is_stopped).await;
        shares.replication.context.sleep(ROOM_PAUSE).await;
        let nothing = Update {
            state_epoch,
            leader_epoch: instance.epoch.0,
            start_offset: 0,
            batches: Vec::new(),
        };
        let written = Box::pin(shares.store.write_in_parts(&instance.group, instance.slot.key, nothing)).await;
        if let Ok(store_percent) = written {
            instance.room.borrow_mut().store_percent = store_percent;
            instance.refresh();
        }
    }
}

/// Sends dead letters, and archives the records whose letters are stored. The others keep their places among the
/// locks, so a lasting obstacle stops the partition.
async fn send_dead_letters<P: Platform>(shares: &SharePartitions<P>, instance: &Instance<P>) -> End {
    let kept = AlreadyKept::default();
    loop {
        let due = |state: &SharePartition| (state.dead_letters(DEAD_LETTERS_MAX), state.version());
        let (due, version) = (instance.upkeep)
            .wait(|| instance.with_state(due).filter(|(due, _)| !due.is_empty()))
            .await;
        // Until then the next leader would deliver the records again.
        let is_committed = || (instance.committed.get() >= version).then_some(());
        instance.upkeep.wait(is_committed).await;
        let sent = Box::pin(
            shares
                .dead_letters
                .send(&instance.group, instance.slot.key, &due, &kept),
        )
        .await;
        if let Err(end) = instance.check_alive() {
            return end;
        }
        shares.totals.borrow_mut().dead_letters += sent.written as u64;
        instance.change(|state| state.archive(&dead_letters::first_of(due, sent.written)));
        match sent.obstacle {
            None => drop(instance.letters_obstacle.take()),
            // The lease has lapsed, or the partition is about to leave this shard.
            Some(DeadLetterError::NotLeader) => shares.replication.context.sleep(RETRY_PAUSE).await,
            Some(obstacle) => {
                if let Some(before) = shares.overdue_letters.note() {
                    tracing::error!(
                        group = ?instance.group, partition = %instance.slot.key, before,
                        "failed jobs wait for their dead letters, and will stop their partition: {obstacle}"
                    );
                }
                instance.letters_obstacle.replace(Some(obstacle));
                calls::pause(&shares.replication, OBSTACLE_PAUSE).await;
            }
        }
    }
}

/// Ends locks and waits with one timer, and returns when the instance is idle.
async fn keep_time<P: Platform>(shares: &SharePartitions<P>, instance: &Instance<P>) -> End {
    let context = &shares.replication.context;
    let next_expiry_ms = || instance.with_state(SharePartition::next_expiry_ms).flatten();
    loop {
        let now_ms = context.monotonic_ms();
        if next_expiry_ms().is_some_and(|due_ms| due_ms <= now_ms) {
            instance.change(|state| state.expire(now_ms));
        }
        let mut idle_ms = instance.used_ms.get() + IDLE_MS;
        if idle_ms <= now_ms {
            if instance.is_at_rest(now_ms) {
                return End::Superseded;
            }
            idle_ms = now_ms + IDLE_MS;
        }
        let due_ms = next_expiry_ms().map_or(idle_ms, |expiry_ms| expiry_ms.min(idle_ms));
        let is_sooner = || next_expiry_ms().filter(|next_ms| *next_ms < due_ms).map(drop);
        let time = Duration::from_millis((due_ms - now_ms).max(1) as u64);
        future::or(instance.upkeep.wait(is_sooner), context.sleep(time)).await;
    }
}
