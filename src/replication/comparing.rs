//! Carries out the comparison of logs that follows an unclean stop
//! (`cluster/src/replica/comparison.rs`): begins the leadership, hands it over, or reports the wait.
//!
//! An orderly stop before the comparison has ended leaves the data folder marked as unclean.

use std::{rc::Rc, time::Duration};

use millrace_cluster::{
    controller::{leadership, yielding::Yield},
    metadata::{NodeId, TopicImage},
    replica::{Verdict, Wait},
};
use millrace_engine::{PartitionKey, host::Host};

use super::{Replication, services::Platform, slot::Slot};
use crate::shard::{context::Context, durability::Level};

/// Time between two warnings about partitions that wait for other replicas.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

impl<P: Platform> Replication<P> {
    /// Says whether the logs of the replicas that this shard opens from now on are complete. Set it
    /// to false after an unclean stop, until the first metadata is installed.
    pub fn set_logs_trusted(&self, are_trusted: bool) {
        self.trusts_logs.set(are_trusted);
    }

    /// Notes that recovery dropped a write that may have been acknowledged.
    pub(crate) fn note_dropped_write(&self) {
        self.has_dropped_write.set(true);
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

/// The verdicts of one check of a shard's leaderships.
#[derive(Default)]
pub(super) struct Verdicts {
    yields: Vec<Yield>,
    /// Partitions that wait, with the replicas that they wait for.
    waiting: Vec<(PartitionKey, Vec<NodeId>)>,
}

impl Verdicts {
    /// Adds the verdict of a leader that is comparing logs. Returns true if its leadership begins.
    pub(super) fn add<P: Platform>(&mut self, replication: &Replication<P>, slot: &Rc<Slot>) -> bool {
        let context = &replication.context;
        let view = context.view();
        let found = view.image.find(&slot.key.topic, slot.key.partition);
        let Some((topic, image)) = found.filter(|_| slot.replica().is_comparing()) else {
            return false;
        };
        let wait = match replication.has_dropped_write.get() {
            _ if may_lose(context, topic) => Wait::Never,
            true => Wait::Always,
            false => Wait::Briefly,
        };
        let verdict = slot.update(replication, |replica, _| {
            replica.compare(image, |node| view.image.is_active(node), wait, context.monotonic_ms())
        });
        match verdict {
            Verdict::Lead => return true,
            Verdict::LeadWithout(nodes) => {
                tracing::warn!(
                    partition = %slot.key, absent = ?nodes,
                    "this broker leads after an unclean stop, although the replicas that could confirm its log are down"
                );
                return true;
            }
            Verdict::YieldTo(successor) => self.yields.push(Yield::new(slot.key, image.leader_epoch, successor)),
            Verdict::WaitFor(nodes) => self.waiting.push((slot.key, nodes)),
            _ => {}
        }
        false
    }

    /// Logs the partitions that wait, and asks the controller for the other leaders.
    pub(super) async fn carry_out<P: Platform>(self, replication: &Replication<P>) {
        let now = replication.context.host.uptime();
        if let Some((key, nodes)) = self.waiting.first()
            && (replication.warned_of_waits.get()).is_none_or(|last| now - last >= WARNING_INTERVAL)
        {
            replication.warned_of_waits.set(Some(now));
            tracing::warn!(
                partitions = self.waiting.len(), partition = %key, waits_for = ?nodes,
                "after an unclean stop this broker takes a partition's appends only once it has compared its log with \
                 another replica's. Start the nodes that it waits for. If they are gone, \
                 unclean.leader.election.enable=true ends the wait, and loses records if this disk has lost any"
            );
        }
        if self.yields.is_empty() {
            return;
        }
        for Yield { key, successor, .. } in &self.yields {
            tracing::warn!(
                partition = %key, %successor,
                "after an unclean stop another replica has records that this one lacks, and leads in its place"
            );
        }
        if let Err(error) = replication.controller().yield_leaderships(self.yields).await {
            tracing::warn!(%error, "the controller did not elect the replicas with more records; asking again");
        }
    }
}
