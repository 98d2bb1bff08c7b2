//! Carries out what leaders send to the followers on this shard. Each request gets a response; an
//! append once it is durable.

use std::{cell::RefCell, rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_cluster::{
    controller::leadership,
    metadata::{NodeId, record},
    replica::{
        Request,
        follower::{self, Decision},
        frames::{self, Shipment},
        message::{FollowerStatus, Order},
        repair_call::{self, RepairRequest},
    },
};
use millrace_engine::{
    AppendError, Offset, PartitionKey, StorageError,
    format::batch::Batch,
    host::Host,
    sync::{Permit, WaitList, concurrently},
};
use millrace_net::quic::LinkError;

use super::{
    Replication,
    calls::Channel,
    cuts, kept_frames,
    node_calls::{NodeCallError, call_node},
    outbox::{Outbox, Owed},
    read_back,
    services::{Platform, ReceiveFrames},
    slot::Slot,
    streak::Streak,
};
use crate::shard::context::Context;

/// How long a leader's request waits while its partition is transferred to another core. If that
/// takes longer, the leader tries again, because its other partitions wait behind the request.
const TRANSFER: Duration = Duration::from_millis(50);

/// How long a failed follower waits to be emptied before it logs why.
const SILENT_WAIT: Duration = Duration::from_secs(3);

/// Serves the stream of node `from`, which leads partitions, until it ends.
///
/// # Errors
/// Why it ended.
pub async fn serve<P: Platform>(
    replication: &Rc<Replication<P>>,
    from: NodeId,
    tx: P::Sender,
    mut rx: P::Receiver,
) -> Result<(), LinkError> {
    let outbox = Rc::new(Outbox::default());
    let handling = async {
        let mut streak = Streak::default();
        loop {
            let next = streak.next(replication, rx.next()).await;
            outbox.tell_if_busy(replication);
            let frame = next?.ok_or_else(|| LinkError::Lost("the leader has closed it".into()))?;
            let mut shipments = frames::decode_requests(&frame).map_err(|e| LinkError::Garbage(e.to_string()))?;
            copy_out_of_shipments(&replication.context.host, frame.len(), &mut shipments);
            streak.count(shipments.len());
            for Shipment { request, batches, .. } in shipments {
                match request.order {
                    // These can take as long as a pass of write-back, and other partitions wait
                    // behind them. Their leader sends nothing more for this one meanwhile.
                    Order::Truncate { .. } | Order::Restart { .. } => {
                        let replication = Rc::clone(replication);
                        let outbox = Rc::clone(&outbox);
                        (replication.context.host.clone())
                            .spawn(async move { handle(&replication, &outbox, from, request, batches).await });
                    }
                    _ => handle(replication, &outbox, from, request, batches).await,
                }
            }
        }
    };
    futures_lite::future::or(handling, async { Err(outbox.send(tx).await) }).await
}

/// Copies the large batches of a frame, unless they [may stay](kept_frames) in it.
fn copy_out_of_shipments(host: &impl Host, frame_len: usize, shipments: &mut [Shipment]) {
    fn kept(shipments: &mut [Shipment]) -> impl Iterator<Item = &mut Bytes> {
        let batches = shipments.iter_mut().flat_map(|shipment| &mut shipment.batches);
        (batches.map(|batch| &mut batch.payload)).filter(|payload| kept_frames::is_kept(payload))
    }
    if !kept_frames::may_stay(kept(shipments).map(|payload| payload.len()).sum(), frame_len) {
        kept(shipments).for_each(|payload| *payload = host.copy_payload(payload));
    }
}

async fn handle<P: Platform>(
    replication: &Rc<Replication<P>>,
    outbox: &Rc<Outbox>,
    from: NodeId,
    request: Request,
    batches: Vec<Batch>,
) {
    let context = &replication.context;
    let key = PartitionKey::from(request.key);
    let Some(slot) = replication.slot(&key) else {
        let status = match context.view().placement.get(&key) {
            Some(shard) if shard.index() != context.shard => FollowerStatus::Elsewhere { shard: *shard },
            _ => FollowerStatus::NotYet,
        };
        return outbox.push(&request, status);
    };
    slot.last_request.note(outbox, &request);
    let turn = async { Some(slot.turn.acquire(1).await) };
    let is_in_transfer = slot.transfer.borrow().is_some();
    let patience = async {
        if !is_in_transfer {
            std::future::pending::<()>().await;
        }
        context.sleep(TRANSFER).await;
        None
    };
    let turn = futures_lite::future::or(turn, patience).await;
    let Some(mut turn) = turn.filter(|_| !slot.partition.is_removed()) else {
        return outbox.push(&request, FollowerStatus::NotYet);
    };
    if slot.partition.check_healthy().is_err() {
        rebuild(replication, &slot, from);
        return outbox.push(&request, FollowerStatus::Failed);
    }
    if context.engine.is_purging(&key) {
        return outbox.push(&request, FollowerStatus::NotYet);
    }
    if request.order == Order::Probe && stays_out(context, &slot, &request) {
        // There may be room then.
        follow_log_start(replication, &slot, &request, None);
        return outbox.push(&request, FollowerStatus::Failed);
    }
    match carry_out(replication, outbox, &slot, &mut turn, from, &request, batches).await {
        Ok(Some(status)) => {
            slot.update(replication, |replica, _| replica.answered(&request, status));
            outbox.push(&request, status);
            if let FollowerStatus::Log(ends) = status
                && !ends.is_durable()
            {
                answer_when_durable(replication, outbox, &slot, &request, ends.log_end);
            }
        }
        Ok(None) => slot.failed.set(false),
        Err(error) => {
            // Logged once: the leader sends the request again and again.
            if !slot.failed.replace(true) {
                tracing::error!(partition = %key, error, leader = %from, "a follower cannot do what its leader asks");
            }
            outbox.push(&request, FollowerStatus::Failed);
        }
    }
}

/// Whether this replica is not to join the ISR, because there is no room for more records.
/// Otherwise leaders without room would find it in sync and give up, one after the other, for ever.
/// An eligible one joins as long as its leader may learn the high watermark from it, and one that
/// cannot tell by itself that it may delete what its leader has deleted.
fn stays_out(context: &Context<impl Host>, slot: &Slot, request: &Request) -> bool {
    let status = slot.partition.status();
    if !context.engine.lacks_room(&slot.partition) || request.log_start > status.high_watermark {
        return false;
    }
    let view = context.view();
    let is_news = request.high_watermark < status.log_end;
    (view.image.partition(&slot.key.topic, slot.key.partition)).is_some_and(|p| {
        let is_needed = p.isr.contains(&view.me) || p.elr.contains(&view.me) && is_news;
        p.leader_epoch == request.epoch && !is_needed
    })
}

/// Returns the response, or `None` if that is sent later.
async fn carry_out<P: Platform>(
    replication: &Rc<Replication<P>>,
    outbox: &Rc<Outbox>,
    slot: &Rc<Slot>,
    turn: &mut Permit,
    from: NodeId,
    request: &Request,
    batches: Vec<Batch>,
) -> Result<Option<FollowerStatus>, String> {
    let (partition, engine) = (Rc::clone(&slot.partition), replication.context.engine.clone());
    let first = batches.first().map(|b| (b.header.base_offset, b.header.last_offset));
    let log_ends = || slot.update(replication, |_, log| FollowerStatus::Log(log.ends()));
    let decision = slot.update(replication, |replica, log| replica.follow(request, from, first, log));
    if let Decision::Restart { at } = decision {
        let Some(verdict) = read_back::poll(replication, slot, from, at) else {
            // The leader then goes on without this replica, and asks again after a pause.
            return Ok(Some(FollowerStatus::Failed));
        };
        (cuts::after_read_back(replication, slot, from, verdict).await).map_err(|e| e.to_string())?;
    }
    (cuts::before_order(replication, slot, (from, request), decision).await).map_err(|e| e.to_string())?;
    match decision {
        Decision::Answer(status) => Ok(Some(status)),
        Decision::Note => {
            follow_log_start(replication, slot, request, Some(outbox));
            Ok(None)
        }
        Decision::Truncate { to } => {
            let log_end = partition.status().log_end;
            if to < log_end {
                tracing::info!(
                    partition = %slot.key, %log_end, %to, leader = %from,
                    "the log differs from its leader's and is truncated"
                );
            }
            let truncating = async move { engine.truncate(&partition, to).await };
            (to_its_end(&replication.context, slot, turn, truncating).await).map_err(|e| e.to_string())?;
            Ok(Some(log_ends()))
        }
        Decision::Restart { at } => {
            tracing::info!(
                partition = %slot.key, %at, leader = %from,
                "the log ends before its leader's starts, or before records that the leader has compacted: it is \
                 emptied and copied again"
            );
            let restarting = async move {
                engine.restart_at(&partition, at).await?;
                engine.adopt_producers(&partition, &batches).await
            };
            (to_its_end(&replication.context, slot, turn, restarting).await).map_err(|e| e.to_string())?;
            Ok(Some(log_ends()))
        }
        Decision::Append => {
            let appended = append(replication, slot, request, batches).await;
            let Some(end) = appended.map_err(|e| e.to_string())? else {
                return Ok(Some(FollowerStatus::Stale));
            };
            answer_when_durable(replication, outbox, slot, request, end);
            Ok(None)
        }
        Decision::RestartAndAppend { at } => {
            let mut rest = batches;
            let batches = engine.take_fitting(&mut rest);
            let bytes = batches.iter().map(|b| b.payload.len()).sum();
            let permit = engine.admit_for(slot.key.topic, bytes).await;
            let key = slot.key;
            let beginning = async move {
                // The leader has handed these producers over with its order to restart.
                let retriable = partition.retriable_below(at);
                engine.restart_at(&partition, at).await?;
                engine.adopt_producers(&partition, &retriable).await?;
                engine.append_replicated(key, batches, permit)
            };
            (to_its_end(&replication.context, slot, turn, beginning).await).map_err(|e| e.to_string())?;
            if !rest.is_empty()
                && (append(replication, slot, request, rest).await)
                    .map_err(|e| e.to_string())?
                    .is_none()
            {
                return Ok(Some(FollowerStatus::Stale));
            }
            Ok(Some(log_ends()))
        }
    }
}

/// Does work on the log that must not stop halfway, also if the leader's stream ends meanwhile.
/// Nobody else has the turn before it is done.
async fn to_its_end<T: 'static>(
    context: &Context<impl Host>,
    slot: &Rc<Slot>,
    turn: &mut Permit,
    work: impl Future<Output = T> + 'static,
) -> T {
    let taken = std::mem::replace(turn, slot.turn.nothing());
    let ours = Rc::new((RefCell::new(None), WaitList::default()));
    let theirs = Rc::clone(&ours);
    context.host.spawn(async move {
        let made = work.await;
        theirs.0.replace(Some((made, taken)));
        theirs.1.wake_all();
    });
    let (result, done) = &*ours;
    let made;
    (made, *turn) = done.wait(|| result.take()).await;
    made
}

/// Empties a replica whose log has failed, so that its leader sends it everything, once the
/// controller has made sure that `leader` leads and that this replica is neither in sync nor
/// eligible, and will not be before its leader has asked it again. It waits until the leader
/// says that it knows of no damage, because this replica may have the only sound copy.
fn rebuild<P: Platform>(replication: &Rc<Replication<P>>, slot: &Rc<Slot>, leader: NodeId) {
    let key = slot.key;
    // If the whole shard has failed, so has the disk. After a failed core transfer two checkpoints
    // may speak of the partition.
    if replication.context.engine.offline_cause().is_some()
        || slot.partition.is_held()
        || !replication
            .rebuilds
            .borrow_mut()
            .begin(key, replication.context.monotonic_ms())
    {
        return;
    }
    let host = replication.context.host.clone();
    let (replication, slot) = (Rc::clone(replication), Rc::clone(slot));
    host.spawn(async move {
        if !may_be_emptied(&replication, &slot, leader).await {
            replication.rebuilds.borrow_mut().cancel(&key);
            return;
        }
        let _turn = slot.turn.acquire(1).await;
        // It may have been removed, or elected because nobody else is left.
        let has_changed = slot.partition.is_removed() || slot.replica().following() != Some(leader);
        if has_changed || cuts::is_unchecked(&replication, &slot) {
            replication.rebuilds.borrow_mut().cancel(&key);
            return;
        }
        tracing::warn!(
            partition = %key, %leader,
            "the log of a follower has failed: it is emptied, and its leader sends everything"
        );
        replication.context.begin_anew(key, &replication);
    });
}

/// Begins the rebuild of a failed follower, whose leader may have nothing to send it.
pub(crate) fn rebuild_if_failed<P: Platform>(replication: &Rc<Replication<P>>, key: PartitionKey) {
    let Some(slot) = replication.slot(&key) else { return };
    let leader = slot.replica().following();
    if let Some(leader) = leader.filter(|_| slot.partition.check_healthy().is_err()) {
        rebuild(replication, &slot, leader);
    }
}

/// Asks `leader` whether its log is damaged below the end of this one.
async fn ask_for_damage<P: Platform>(
    replication: &Rc<Replication<P>>,
    slot: &Slot,
    leader: NodeId,
) -> Result<Bytes, NodeCallError> {
    let request = record::encode(&RepairRequest::Damage {
        key: slot.key.into(),
        until: slot.partition.status().log_end,
    });
    call_node(replication, Channel::Scrub, leader, request.into()).await
}

/// Whether this replica follows a leader that has verified its own log, and that takes appends without it.
pub(crate) async fn may_be_copied_again<P: Platform>(replication: &Rc<Replication<P>>, key: PartitionKey) -> bool {
    let Some(slot) = replication.slot(&key) else {
        return false;
    };
    let Some(leader) = slot.replica().following() else {
        return false;
    };
    let response = ask_for_damage(replication, &slot, leader).await;
    let view = replication.context.view();
    let is_needed = view.image.find(&key.topic, key.partition).is_none_or(|(topic, p)| {
        p.isr.contains(&view.me) && p.isr.len() <= leadership::min_insync(&view.image, topic, p)
    });
    matches!(response.as_deref(), Ok(repair_call::SOUND)) && !is_needed && slot.replica().following() == Some(leader)
}

/// Whether `leader` and the controller confirm that this replica is not needed. If not, logs the
/// reason once.
async fn may_be_emptied<P: Platform>(replication: &Rc<Replication<P>>, slot: &Rc<Slot>, leader: NodeId) -> bool {
    let Some(verdict) = read_back::poll(replication, slot, leader, Offset::MAX) else {
        return false;
    };
    let prepare = async {
        cuts::after_read_back(replication, slot, leader, verdict).await?;
        cuts::before_rebuild(replication, slot, leader).await
    };
    if let Err(error) = prepare.await {
        if !slot.failed.replace(true) {
            tracing::error!(partition = %slot.key, %error, %leader, "the log of a follower has failed, and is kept");
        }
        return false;
    }
    let asked = replication.context.host.uptime();
    let response = ask_for_damage(replication, slot, leader).await;
    let reason = match response.as_deref() {
        Ok(repair_call::DAMAGED) => {
            slot.waits_since.set(None);
            if !slot.is_kept_for_repair.replace(true) {
                tracing::error!(
                    partition = %slot.key, %leader,
                    "the log of a follower has failed, and is kept until its leader's damaged records are repaired. If \
                     that lasts, the leader's log says why; `millrace topic trim` past the damage ends the wait"
                );
            }
            return false;
        }
        Ok(repair_call::SOUND) => {
            if replication.controller().is_spare(slot.key, leader).await {
                return true;
            }
            "the controller has not confirmed that the partition can do without it".to_owned()
        }
        Ok(_) => "its leader cannot tell yet whether it has damaged records".to_owned(),
        Err(error) => format!("its leader, which must confirm that it has no damaged records, {error}"),
    };
    let since = slot.waits_since.get().unwrap_or(asked);
    slot.waits_since.set(Some(since));
    if replication.context.host.uptime() - since >= SILENT_WAIT && !slot.is_wait_logged.replace(true) {
        tracing::warn!(
            partition = %slot.key, %leader,
            "the log of a follower has failed, and cannot be emptied yet: {reason}. It stays offline and asks again"
        );
    }
    false
}

/// Deletes the records that the leader has deleted, once the high watermark is there. `outbox`: the
/// leader is told where the log starts then, durably.
fn follow_log_start<P: Platform>(
    replication: &Rc<Replication<P>>,
    slot: &Rc<Slot>,
    request: &Request,
    outbox: Option<&Rc<Outbox>>,
) {
    let outbox = outbox.filter(|_| request.log_start > Offset(0)).map(Rc::clone);
    let status = slot.partition.status();
    let Some(to) = follower::new_log_start(request.log_start, status.log_start, status.high_watermark) else {
        if let Some(outbox) = outbox {
            outbox.push(request, FollowerStatus::LogStart(status.log_start));
        }
        return;
    };
    let host = replication.context.host.clone();
    let (replication, slot, request) = (Rc::clone(replication), Rc::clone(slot), request.clone());
    host.spawn(async move {
        match replication.context.engine.delete_records(&slot.partition, to).await {
            Ok(log_start) => {
                if let Some(outbox) = outbox {
                    outbox.push(&request, FollowerStatus::LogStart(log_start));
                }
            }
            Err(StorageError::InTransfer | StorageError::Removed) => {}
            Err(error) => {
                tracing::warn!(
                    partition = %slot.key, %error,
                    "a follower cannot delete the records that its leader has deleted"
                );
            }
        }
    });
}

/// Returns the new log end, or `None` if another leader was elected while the batches waited for room.
async fn append<P: Platform>(
    replication: &Rc<Replication<P>>,
    slot: &Rc<Slot>,
    request: &Request,
    mut batches: Vec<Batch>,
) -> Result<Option<Offset>, AppendError> {
    let engine = &replication.context.engine;
    loop {
        let part = engine.take_fitting(&mut batches);
        let bytes = part.iter().map(|b| b.payload.len()).sum();
        let permit = engine.admit_for(slot.key.topic, bytes).await;
        if slot.replica().epoch() != request.epoch {
            return Ok(None);
        }
        // First, because the disk may be full.
        follow_log_start(replication, slot, request, None);
        let end = engine.append_replicated(slot.key, part, permit)?;
        if replication.context.write_guard(&slot.key.topic).is_none() {
            replication.followed_bytes.update(|sum| sum + bytes as u64);
        }
        if batches.is_empty() {
            return Ok(Some(end));
        }
    }
}

/// Responds to a request once everything below `end` is durable. Requests that arrive together share a task.
fn answer_when_durable<P: Platform>(
    replication: &Rc<Replication<P>>,
    outbox: &Rc<Outbox>,
    slot: &Rc<Slot>,
    request: &Request,
    end: Offset,
) {
    let slot = Rc::clone(slot);
    let request = request.clone();
    if outbox.owe(Owed { slot, request, end }) {
        let replication = Rc::clone(replication);
        let outbox = Rc::clone(outbox);
        replication.context.host.clone().spawn(async move {
            let owed = outbox.take_owed();
            concurrently(usize::MAX, owed.iter().map(|owed| respond(&replication, &outbox, owed))).await;
        });
    }
}

async fn respond<P: Platform>(replication: &Rc<Replication<P>>, outbox: &Outbox, owed: &Owed) {
    let Owed { slot, request, end } = owed;
    let status = match slot.partition.wait_durable(*end).await {
        Ok(()) => FollowerStatus::Durable(*end),
        // The leader that ordered it has its response.
        Err(StorageError::Truncated) => return,
        Err(_) => FollowerStatus::Failed,
    };
    // More of the log is durable, so the high watermark may move further.
    slot.update(replication, |_, _| ());
    if slot.replica().epoch() == request.epoch {
        follow_log_start(replication, slot, request, None);
    }
    // A leader whose producers wait for this disk sends no further request.
    outbox.tell_if_busy(replication);
    outbox.push(request, status);
}
