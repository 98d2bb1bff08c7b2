//! Runs leaderships: begins them, tells the state machine what happens to the log and what
//! followers respond, and proposes ISRs. [`link`] sends to the followers.

use std::{rc::Rc, time::Duration};

use millrace_cluster::{
    controller::brokers::{self, IsrChange},
    lease::Lease,
    metadata::{Image, NodeId},
    replica::{Leader, follower::FollowerLog, message::FollowerStatus},
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, host::Host};
use millrace_load::WatchLimits;
use millrace_settings::ReplicaSelector;

use super::{
    Replication, after, backpressure, comparing::Verdicts, deletions, link, remote_log, removals, services::Platform,
    slot::Slot, stragglers,
};
use crate::{
    shard::{context::Context, view::registered_anew},
    tiering::reads::names,
};

/// How often leaderships that are not settled are looked at: for followers that lag, and for high
/// watermarks that no batch has carried to them.
const TICK: Duration = Duration::from_millis(WatchLimits::follower(0).look_ms.unsigned_abs());
/// Shortest time between two looks for stragglers.
const TICK_MIN: Duration = Duration::from_millis(10);

/// Pause after the controller did not respond to a request for other leaders.
const GIVE_UP_AGAIN: Duration = Duration::from_secs(1);

/// Begins the leadership under `epoch` once nothing else changes the log and all of it is durable,
/// and runs it until it ends.
pub(super) async fn lead<P: Platform>(replication: &Rc<Replication<P>>, slot: Rc<Slot>, epoch: LeaderEpoch) {
    let context = &replication.context;
    let turn = slot.turn.acquire(1).await;
    let is_due = || slot.replica().is_elected(epoch) && !slot.partition.is_removed() && !context.is_stopping();
    if !is_due() {
        return;
    }
    if let Err(error) = context.engine.wait_purged(&slot.key).await {
        tracing::error!(
            partition = %slot.key, %error,
            "this broker was elected leader of a partition and cannot lead it"
        );
        // Others may be able to, now or later.
        return replication.watch(&slot);
    }
    if waits_for_store(replication, &slot) {
        replication.watch(&slot);
    }
    remote_log::meet_catalog(replication, &slot, epoch, is_due).await;
    let has_failed = (slot.partition.wait_durable(slot.partition.status().log_end).await).is_err();
    deletions::meet(replication, &slot).await;
    // A failed log can be read, and followers can copy it.
    if is_unfit(replication, &slot) || has_failed && others_can_lead(context, &slot) {
        if has_failed && !others_can_lead(context, &slot) && !slot.is_wait_logged.replace(true) {
            tracing::error!(
                partition = %slot.key,
                "this broker cannot lead, because its log has failed before it could follow a deletion or the object \
                 store: start another replica, or restart this broker"
            );
        }
        // `run` asks for another leader.
        return replication.watch(&slot);
    }
    if !is_due() {
        return;
    }
    if context.view().image.last_unclean_election(&slot.key) == Some(epoch) {
        tracing::error!(
            partition = %slot.key, log_end = %slot.partition.status().log_end,
            "this broker leads by an unclean election: committed records that its log lacks are lost"
        );
    }
    remote_log::forget_restored_producers(replication, &slot);
    let checkpoint = replication.checkpoints.recall(&slot).unwrap_or_default();
    let high_watermark = slot.partition.status().high_watermark.max(checkpoint);
    slot.shards.borrow_mut().clear();
    slot.led_since_ms.set(context.monotonic_ms());
    slot.update(replication, |replica, log| {
        let log_start = slot.start_for_followers(log.log_start);
        let epochs = &slot.epochs(log.epochs);
        let log = FollowerLog {
            log_start,
            epochs,
            ..log
        };
        replica.begin_leading(epoch, log, high_watermark, context.monotonic_ms())
    });
    let is_sole = slot.replica().is_sole();
    if is_sole {
        context.engine.set_replicated(&slot.partition, false);
    }
    drop(turn);
    slot.partition.waits.wake_all();
    match slot.replica().is_comparing() {
        true => replication.look_at_isrs(),
        false => slot.checked_in.set(epoch),
    }
    if context.view().image.facts(&slot.key).waiting == Some(epoch) {
        replication.watch(&slot);
    }
    if !is_sole {
        notify_links(replication, &slot);
        follow_log(replication, &slot, epoch).await;
    }
}

fn waits_for_store<P: Platform>(replication: &Replication<P>, slot: &Slot) -> bool {
    remote_log::unmet_catalog(replication, slot).is_some()
}

/// Whether a log must change before its replica can lead.
pub(super) fn is_unfit<P: Platform>(replication: &Replication<P>, slot: &Slot) -> bool {
    waits_for_store(replication, slot) || deletions::unmet(replication, slot).is_some()
}

/// Whether a replica leads followers in `epoch`, even if it is still comparing logs.
pub(super) fn is_leader_in(slot: &Slot, epoch: LeaderEpoch) -> bool {
    slot.replica().leader().is_some_and(|leader| leader.epoch() == epoch)
}

/// Whether another broker that takes part has a replica in sync, or an eligible one.
fn others_can_lead(context: &Context<impl Host>, slot: &Slot) -> bool {
    let view = context.view();
    let is_other = |node: &NodeId| *node != view.me && view.image.is_active(*node);
    (view.image.partition(&slot.key.topic, slot.key.partition))
        .is_some_and(|p| p.isr.iter().chain(&p.elr).any(is_other))
}

/// What a leadership goes by of its log.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Seen {
    log_start: Offset,
    log_end: Offset,
    durable_end: Offset,
    is_healthy: bool,
}

/// Tells the state machine what happens to the log, until the leadership ends.
async fn follow_log<P: Platform>(replication: &Rc<Replication<P>>, slot: &Rc<Slot>, epoch: LeaderEpoch) {
    let mut seen = None;
    loop {
        let change = || {
            if !is_leader_in(slot, epoch) || slot.partition.is_removed() {
                return Some(None);
            }
            let status = slot.partition.status();
            let now = Some(Seen {
                log_start: slot.start_for_followers(status.log_start),
                log_end: status.log_end,
                durable_end: status.durable_end,
                is_healthy: slot.partition.check_healthy().is_ok(),
            });
            (now != seen).then_some(now)
        };
        let Some(now) = slot.partition.waits.log_ends.wait(change).await else {
            return;
        };
        let is_for_followers = seen.is_none_or(|s: Seen| (s.log_start, s.log_end) != (now.log_start, now.log_end));
        seen = Some(now);
        slot.update_leader(replication, |leader| {
            leader.local(now.log_start, now.log_end, now.durable_end);
            leader.note_time(replication.context.monotonic_ms());
        });
        if !now.is_healthy {
            replication.watch(slot);
        }
        if schedule_high_watermark(replication, slot) || is_for_followers {
            notify_links(replication, slot);
        }
    }
}

/// Whether followers are to be told the high watermark now. That costs a packet, and matters only to their consumers.
fn schedule_high_watermark<P: Platform>(replication: &Replication<P>, slot: &Rc<Slot>) -> bool {
    replication.context.settings().replica_selector_class == ReplicaSelector::Rack
        && slot.update_leader(replication, Leader::schedule_high_watermark) == Some(true)
}

/// Has the links to all followers look whether something of the partition is to be sent.
pub(super) fn notify_links<P: Platform>(replication: &Rc<Replication<P>>, slot: &Rc<Slot>) {
    let followers: Vec<NodeId> = match slot.replica().leader() {
        Some(leader) => leader.followers().collect(),
        None => return,
    };
    for follower in followers {
        link::to(replication, slot, follower).push_batches(slot);
    }
}

/// Has followers probed again whose broker has registered again: its log may hold less than the one
/// before, even nothing. The streams do not tell in time: one to the process that died can stay
/// open for seconds while another one reaches its successor.
pub(super) fn probe_restarted<P: Platform>(replication: &Rc<Replication<P>>, before: &Image, after: &Image) {
    let restarted = registered_anew(before, after);
    if restarted.is_empty() {
        return;
    }
    for follower in &restarted {
        replication.reconnect(*follower);
        replication.stragglers.borrow_mut().forget(*follower);
    }
    for slot in replication.all() {
        for follower in &restarted {
            // It may run with fewer shards.
            slot.shards.borrow_mut().remove(follower);
            let is_follower = slot.update_leader(replication, |leader| {
                leader.restarted(*follower);
                leader.followers().any(|node| node == *follower)
            });
            if is_follower == Some(true) {
                link::to(replication, &slot, *follower).push(slot.key);
            }
        }
    }
}

/// A follower has responded to a request of `round`.
pub(super) fn handle_response<P: Platform>(
    replication: &Rc<Replication<P>>,
    slot: &Rc<Slot>,
    from: NodeId,
    round: u32,
    status: FollowerStatus,
) {
    let now = replication.context.monotonic_ms();
    if let FollowerStatus::Log(_) = status {
        removals::note_log(slot);
        let compacted_below = slot.partition.with_state(|log| log.cleaning.replaced_below());
        let cleaned = replication.context.view().image.facts(&slot.key).cleaned;
        slot.update(replication, |replica, _| {
            replica.note_cleaned_by_all(cleaned);
            replica.note_compacted(compacted_below);
        });
        // A follower that cannot read the store skips only what this log lacks. It needs those producers all the same.
        let skipped_max = match names::shares_store(&replication.context.view().image, from) {
            true => Offset::MAX,
            false => slot.partition.status().log_start,
        };
        let uploaded = slot.catalog().map(|catalog| catalog.end.min(skipped_max));
        let has_producers = slot.partition.with_state(|log| !log.producers.is_empty());
        slot.update_leader(replication, |leader| {
            leader.note_uploaded(uploaded.unwrap_or_default());
            leader.note_producers(has_producers);
        });
    }
    let has_news = slot.update(replication, |replica, log| {
        let leader = replica.leader_mut()?;
        // A leader that has not copied uploaded records must still recognize them in a follower's log.
        let epochs = match status {
            FollowerStatus::Log(_) => &slot.epochs(log.epochs),
            _ => log.epochs,
        };
        let has_moved = leader.answered(from, round, status, epochs, log.log_start, now);
        let mut stragglers = replication.stragglers.borrow_mut();
        stragglers.note_acknowledged(from, leader.take_acknowledged_bytes(), now);
        let may_join = leader.may_join(from) && !stragglers.is_suspect(from, now);
        Some(has_moved && (may_join || leader.owes_slack() || replica.is_comparing()))
    });
    backpressure::recount(replication, slot);
    if schedule_high_watermark(replication, slot) {
        notify_links(replication, slot);
    }
    if has_news == Some(true) {
        replication.look_at_isrs();
    }
}

/// Proposes ISRs where followers lag or have caught up, and has idle followers told the high
/// watermark. Runs until the broker stops.
pub async fn run<P: Platform>(replication: Rc<Replication<P>>) {
    let (host, mut pause) = (&replication.context.host, TICK);
    while !replication.context.is_stopping() {
        let (is_wanted, due) = (|| replication.isrs_may_change.get(), host.uptime() + pause);
        after(&replication.context, pause, &replication.isr_news, is_wanted).await;
        replication.isrs_may_change.set(false);
        let (slots, mut verdicts) = (replication.take_unsettled(), Verdicts::default());
        replication.context.note_delay(host.uptime().saturating_sub(due));
        pause = stragglers::find(&replication, &slots).map_or(TICK, |next| next.clamp(TICK_MIN, TICK));
        let (proposals, failed) = look_at_leaderships(&replication, slots, &mut verdicts);
        if !failed.is_empty() {
            tracing::error!(
                partitions = failed.len(),
                "logs of partitions that this broker leads have failed or have no disk space, or this core reaches none of \
                 their followers: it asks for other leaders"
            );
            let partitions = failed.iter().map(|slot| (slot.key.topic, slot.key.partition)).collect();
            if let Err(error) = hand_over(&replication, &failed, replication.controller().give_up(partitions)).await {
                tracing::warn!(
                    %error,
                    "the controller elected no other leaders for partitions with failed logs; it will be asked again"
                );
                replication.context.sleep(GIVE_UP_AGAIN).await;
            }
        }
        if !proposals.is_empty() {
            propose(&replication, proposals).await;
        }
        verdicts.carry_out(&replication).await;
    }
}

/// Hands a partition that this replica leads to another replica, if one can lead. This replica
/// leaves the ISR, keeps its log, and rejoins as a follower. Returns whether the controller has
/// agreed.
pub(crate) async fn step_down<P: Platform>(replication: &Replication<P>, key: PartitionKey) -> bool {
    let can = |slot: &Rc<Slot>| slot.has_followers() && others_can_lead(&replication.context, slot);
    let Some(slot) = replication.slot(&key).filter(can) else {
        return false;
    };
    tracing::warn!(partition = %key, "this broker cannot serve all records of a partition: it asks for another leader");
    let change = replication.controller().give_up(vec![(key.topic, key.partition)]);
    if let Err(error) = hand_over(replication, &[slot], change).await {
        tracing::warn!(partition = %key, %error, "the controller elected no other leader");
        return false;
    }
    true
}

/// Waits for a metadata change that may end these leaderships. Other nodes may learn of the change
/// first.
async fn hand_over<P: Platform, E>(
    replication: &Replication<P>,
    slots: &[Rc<Slot>],
    change: impl Future<Output = Result<(), E>>,
) -> Result<(), E> {
    for slot in slots {
        slot.is_handing_over.set(true);
        // Fetches must not go on reporting the offsets that they know.
        slot.partition.waits.wake_all();
    }
    let result = change.await;
    if result.is_err() && !slots.is_empty() {
        // The change may be committed all the same. The next renewal of the lease will show that.
        replication.context.set_lease(Lease::Until(Duration::ZERO));
    }
    slots.iter().for_each(|slot| slot.is_handing_over.set(false));
    result
}

/// Each with its ISR, and the slack that goes with that.
type Proposals = Vec<(Rc<Slot>, (IsrChange, Option<usize>))>;

/// ISRs to propose, and partitions that another replica should lead because the
/// log here takes no appends or no follower can be reached. Leaders that are comparing logs add to `verdicts`.
fn look_at_leaderships<P: Platform>(
    replication: &Rc<Replication<P>>,
    slots: Vec<Rc<Slot>>,
    verdicts: &mut Verdicts,
) -> (Proposals, Vec<Rc<Slot>>) {
    let (now, view) = (replication.context.monotonic_ms(), replication.context.view());
    let (mut proposals, mut failed, blocked) = (Vec::new(), Vec::new(), link::blocked(replication));
    for slot in slots {
        backpressure::recount(replication, &slot);
        let has_failed = slot.partition.check_healthy().is_err();
        let takes_no_appends = has_failed || replication.context.engine.lacks_room(&slot.partition);
        let others_can = has_failed && others_can_lead(&replication.context, &slot);
        let is_elected = slot.is_elected();
        if is_elected && (waits_for_store(replication, &slot) || has_failed && is_unfit(replication, &slot)) {
            verdicts.add_unfit(replication, &slot);
        }
        if is_elected && has_failed {
            if others_can {
                failed.push(Rc::clone(&slot));
            }
            // While an earlier replica is still being purged, nothing can be led here.
            if others_can || replication.context.engine.is_purging(&slot.key) {
                replication.watch(&slot);
            } else {
                let (r, epoch) = (Rc::clone(replication), slot.replica().epoch());
                replication
                    .context
                    .host
                    .spawn(async move { lead(&r, slot, epoch).await });
            }
            continue;
        }
        if verdicts.add(replication, &slot) {
            slot.checked_in.set(slot.replica().epoch());
            notify_links(replication, &slot);
            slot.partition.waits.wake_all();
        }
        let unreachable = link::unreachable(&replication.context, &slot, &blocked);
        let is_removal_held = removals::is_held(replication, &slot);
        let found = slot.update_leader(replication, |leader| {
            leader.hold_removal(is_removal_held);
            // Others may lack room, too. With fewer than `min.insync.replicas` of them the next leader
            // could not even learn the high watermark.
            let lacks_room = takes_no_appends && !has_failed;
            if others_can || lacks_room && leader.others_are_enough(now) || leader.is_cut_off(&unreachable, now) {
                return None;
            }
            let incarnation = |node| brokers::incarnation(&view.image, node);
            let proposal = leader.isr_proposal(&replication.stragglers.borrow(), now, incarnation);
            let change = proposal.map(|proposal| {
                let (to, slack) = (proposal.nodes(), leader.proposed_slack());
                if to != leader.isr() || slack.is_none() {
                    tracing::info!(partition = %slot.key, from = ?leader.isr(), ?to, "proposes another ISR");
                }
                (
                    IsrChange::new((slot.key.topic, slot.key.partition), leader.epoch(), proposal),
                    slack,
                )
            });
            let mut idle: Vec<NodeId> = leader.followers().collect();
            idle.retain(|follower| leader.schedule_note(*follower));
            Some((change, idle))
        });
        if takes_no_appends && found.is_some() {
            replication.watch(&slot);
        }
        match found {
            Some(Some((change, idle))) => {
                proposals.extend(change.map(|change| (Rc::clone(&slot), change)));
                for follower in idle {
                    link::to(replication, &slot, follower).push(slot.key);
                }
            }
            Some(None) => failed.push(Rc::clone(&slot)),
            None => {}
        }
    }
    (proposals, failed)
}

async fn propose<P: Platform>(replication: &Rc<Replication<P>>, proposals: Proposals) {
    let (slots, changes): (Vec<_>, Vec<_>) = proposals.into_iter().unzip();
    // A proposal may end a reassignment.
    let view = replication.context.view();
    let is_removed = |slot: &&Rc<Slot>| {
        let partition = view.image.partition(&slot.key.topic, slot.key.partition);
        partition.is_some_and(|p| p.removing.contains(&view.me))
    };
    let leaving: Vec<Rc<Slot>> = slots.iter().filter(is_removed).cloned().collect();
    let result = hand_over(replication, &leaving, replication.controller().alter_isr(changes)).await;
    if let Err(error) = &result {
        tracing::warn!(
            %error,
            "the controller did not answer a proposal of ISRs; it is sent again"
        );
    }
    for slot in slots {
        slot.update_leader(replication, |leader| match result {
            // If it was committed, the metadata has come before the response.
            Ok(()) => leader.proposal_settled(),
            Err(_) => leader.proposal_unanswered(),
        });
    }
}
