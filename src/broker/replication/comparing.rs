//! Carries out the comparison of logs that follows an unclean stop, or an election with slack
//! (`cluster/src/replica/comparison.rs`): begins the leadership, hands it over, or reports the wait.
//!
//! An orderly stop before the comparison has ended leaves the data folder marked as unclean.

use std::{cell::Cell, rc::Rc, time::Duration};

use millrace_cluster::{
    controller::{leadership, unproven::Report, yielding::Yield},
    metadata::{Image, NodeId, TopicImage, record},
    replica::{
        Verdict, Wait,
        repair_call::{self, Assembly, RepairRequest},
    },
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, host::Host, sync::concurrently};

use super::{
    Replication,
    calls::Channel,
    node_calls::{NodeCallError, call_node},
    services::Platform,
    slot::Slot,
};
use crate::shard::{context::Context, durability::Level};

/// Time between two warnings about partitions that wait for other replicas.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// Successors' logs that a shard checks at once. With slack, one failover can have thousands.
const CHECKS_AT_ONCE: usize = 16;

impl<P: Platform> Replication<P> {
    /// Says whether the logs of the replicas that this shard opens from now on are complete. Set it
    /// to false after an unclean stop, until the first metadata is installed.
    pub(crate) fn set_logs_trusted(&self, are_trusted: bool) {
        self.trusts_logs.set(are_trusted);
    }

    /// Whether a log from before an unclean stop has yet to be compared with another replica's.
    pub(crate) fn has_unchecked_logs(&self) -> bool {
        !self.trusts_logs.get() || self.all().iter().any(|slot| !slot.replica().is_log_trusted())
    }
}

/// Whether a topic's settings accept that the cluster goes on without committed records.
pub(super) fn may_lose(context: &Context<impl Host>, topic: &TopicImage) -> bool {
    leadership::unclean_allowed(&context.view().image, topic)
        || Level::of(&topic.name, &context.topic_settings(topic)) != Level::Flushed
}

/// How long the leader of a partition in `epoch` waits for proof.
fn wait_of(
    context: &Context<impl Host>,
    image: &Image,
    topic: &TopicImage,
    key: &PartitionKey,
    epoch: LeaderEpoch,
) -> Wait {
    if image.facts(key).unproven == Some(epoch) || leadership::unclean_allowed(image, topic) {
        return Wait::Never;
    }
    match may_lose(context, topic) {
        // With slack a replica lacks records although nothing has failed.
        true if image.slack(key) > 0 => Wait::ForMajority,
        true => Wait::Never,
        false if context.settings().unproven_leader_election_enable => Wait::Briefly,
        false => Wait::Always,
    }
}

/// Why a leader compares logs, for its log lines.
fn occasion<P: Platform>(replication: &Replication<P>, key: &PartitionKey) -> &'static str {
    match replication.context.view().image.slack(key) {
        0 => "after an unclean stop",
        _ => "under commit.quorum=majority",
    }
}

/// The verdicts of one check of a shard's leaderships.
#[derive(Default)]
pub(super) struct Verdicts {
    yields: Vec<Yield>,
    reports: Vec<(PartitionKey, LeaderEpoch, Report)>,
    /// Partitions that wait, with the replicas that they wait for.
    waiting: Vec<(PartitionKey, Vec<NodeId>)>,
}

impl Verdicts {
    /// Adds the verdict of a leader that is comparing logs. Returns true if its leadership begins.
    pub(super) fn add<P: Platform>(&mut self, replication: &Replication<P>, slot: &Rc<Slot>) -> bool {
        let context = &replication.context;
        let view = context.view();
        let found = view.image.find(&slot.key.topic, slot.key.partition);
        let Some((topic, image)) = found else { return false };
        let (key, epoch, now_ms) = (slot.key, image.leader_epoch, context.monotonic_ms());
        let (is_active, is_comparing) = (|node| view.image.is_active(node), slot.replica().is_comparing());
        if !is_comparing && view.image.facts(&key).waiting != Some(epoch) {
            return false;
        }
        let wait = wait_of(context, &view.image, topic, &key, epoch);
        let verdict = match slot.replica().is_sole() {
            true => Verdict::Lead,
            false => slot.replica().verdict(image, is_active, wait, now_ms),
        };
        let report = Report::due(&view.image, &key, epoch, &verdict);
        if let Some(report) = report {
            self.reports.push((key, epoch, report));
            // The controller may not respond.
            replication.watch(slot);
        }
        if !is_comparing || report.is_some_and(Report::needs_mark) {
            return false;
        }
        match slot.update(replication, |replica, _| {
            replica.compare(image, is_active, wait, now_ms)
        }) {
            Verdict::Lead | Verdict::Presume => return true,
            Verdict::LeadWithout(nodes) => {
                tracing::warn!(
                    partition = %key, absent = ?nodes,
                    "this broker leads {}, although the replicas that could confirm its log have not done so",
                    occasion(replication, &key)
                );
                return true;
            }
            Verdict::YieldTo(successor) => self.yields.push(Yield::new(slot.key, image.leader_epoch, successor)),
            Verdict::WaitFor(nodes) => self.waiting.push((slot.key, nodes)),
            _ => {}
        }
        false
    }

    /// Adds an elected replica whose log must change before it can lead. Its partition is offline meanwhile.
    pub(super) fn add_unfit<P: Platform>(&mut self, replication: &Replication<P>, slot: &Rc<Slot>) {
        let (image, epoch) = (&replication.context.view().image, slot.replica().epoch());
        if let Some(report) = Report::due(image, &slot.key, epoch, &Verdict::WaitFor(Vec::new())) {
            self.reports.push((slot.key, epoch, report));
            // The controller may not respond.
            replication.watch(slot);
        }
    }

    /// Logs the partitions that wait, and tells the controller all that it has to change.
    pub(super) async fn carry_out<P: Platform>(self, replication: &Rc<Replication<P>>) {
        let now = replication.context.host.uptime();
        if let Some((key, nodes)) = self.waiting.first()
            && (replication.warned_of_waits.get()).is_none_or(|last| now - last >= WARNING_INTERVAL)
        {
            replication.warned_of_waits.set(Some(now));
            tracing::warn!(
                partitions = self.waiting.len(), partition = %key, waits_for = ?nodes,
                "{} this broker takes a partition's appends only once it has compared its log with another \
                 replica's. Start the nodes that it waits for. If they are gone, unclean.leader.election.enable=true \
                 ends the wait, and loses the records that this log lacks",
                occasion(replication, key)
            );
        }
        if !self.reports.is_empty()
            && let Err(error) = replication.controller().report(self.reports).await
        {
            tracing::warn!(%error, "the controller did not store the results of comparisons of logs; asking again");
        }
        let yields = without_unreadable(replication, self.yields).await;
        if yields.is_empty() {
            return;
        }
        // With slack that happens in many elections, and is no sign of a bad disk.
        let view = replication.context.view();
        for Yield { key, successor, .. } in yields.iter().filter(|one| view.image.slack(&one.key) == 0) {
            tracing::warn!(
                partition = %key, %successor,
                "after an unclean stop another replica has records that this one lacks, and leads in its place"
            );
        }
        if let Err(error) = replication.controller().yield_leaderships(yields).await {
            tracing::warn!(%error, "the controller did not elect the replicas with more records; asking again");
        }
    }
}

/// Removes the yields to successors that could not fill the other replicas. After one failed call the rest
/// stay, so that a node that hangs costs one timeout.
async fn without_unreadable<P: Platform>(replication: &Rc<Replication<P>>, yields: Vec<Yield>) -> Vec<Yield> {
    let has_failed = &Cell::new(false);
    let check = |one: Yield| async move {
        let Yield {
            key, epoch, successor, ..
        } = one;
        let Some(slot) = replication.slot(&key).filter(|_| !has_failed.get()) else {
            return Some(one);
        };
        let offset = slot.partition.status().log_end;
        let unreadable = is_unreadable(replication, key, successor, offset).await;
        has_failed.set(has_failed.get() || unreadable.is_err());
        if matches!(unreadable, Ok(true))
            && slot.update(replication, |replica, _| replica.note_unreadable(epoch, successor))
        {
            tracing::warn!(
                partition = %key, replica = %successor, %offset,
                "another replica's log is longer, but damaged where this one ends: its further records are not used"
            );
            return None;
        }
        Some(one)
    };
    let checked = concurrently(CHECKS_AT_ONCE, yields.into_iter().map(check)).await;
    checked.into_iter().flatten().collect()
}

/// Whether another replica returns no batch for `offset`, and says that it is damaged.
async fn is_unreadable<P: Platform>(
    replication: &Rc<Replication<P>>,
    key: PartitionKey,
    node: NodeId,
    offset: Offset,
) -> Result<bool, NodeCallError> {
    let ask = |request: RepairRequest| call_node(replication, Channel::Scrub, node, record::encode(&request).into());
    let (key, from, until) = (key.into(), offset, offset + 1);
    let batches = ask(RepairRequest::Batches {
        key,
        from,
        until,
        skip: 0,
    })
    .await?;
    let is_empty = matches!(Assembly::default().add(&batches), Ok(Some(sound)) if sound.batches.is_empty());
    Ok(is_empty && ask(RepairRequest::Damage { key, until }).await? == repair_call::DAMAGED)
}
