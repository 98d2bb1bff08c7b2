//! Holds back the end of a reassignment that would delete the last local copy of uploaded records.
//!
//! The end comes with the leader's confirmation. That waits until each unreleased record is on a replica that stays,
//! or its object has been [read back](read_back). A removed replica that does not respond may have any record.

use std::{cell::Cell, ops::Range, rc::Rc};

use millrace_cluster::metadata::{NodeId, PartitionImage};
use millrace_engine::{LeaderEpoch, Offset, host::Host};

use super::{Replication, read_back, services::Platform, slot::Slot};

/// A leader's check of one reassignment.
pub(super) struct Removal {
    of: (LeaderEpoch, Vec<NodeId>, Vec<NodeId>),
    /// The offsets that may be only on replicas that are removed, and whose objects are not read back.
    unchecked: Cell<(Offset, Offset)>,
    /// A follower that stays, and has the unchecked records.
    covered_by: Cell<Option<NodeId>>,
    /// Counts the followers' reports of their logs. A follower can be emptied and skip records with each.
    reports: Cell<u64>,
    is_running: Cell<bool>,
}

impl Removal {
    pub(super) fn is_of(&self, partition: &PartitionImage) -> bool {
        let (epoch, replicas, removing) = &self.of;
        (*epoch, replicas, removing) == (partition.leader_epoch, &partition.replicas, &partition.removing)
    }

    fn unchecked(&self) -> Range<Offset> {
        let (from, until) = self.unchecked.get();
        from..until
    }

    fn note_checked(&self, below: Offset) {
        self.unchecked.update(|(_, until)| (below, until));
    }
}

/// Notes that a follower has reported its log, as it does after it is emptied.
pub(super) fn note_log(slot: &Slot) {
    if let Some(removal) = &*slot.removal.borrow() {
        removal.covered_by.take();
        removal.reports.update(|count| count + 1);
    }
}

/// Whether the reassignment of a partition that this replica leads must not end yet. Starts the check if so.
pub(super) fn is_held<P: Platform>(replication: &Rc<Replication<P>>, slot: &Rc<Slot>) -> bool {
    let view = replication.context.view();
    let removes = |p: &&PartitionImage| p.leader == Some(view.me) && !p.removing.is_empty();
    let Some(partition) = (view.image.partition(&slot.key.topic, slot.key.partition)).filter(removes) else {
        return false;
    };
    let removal = Rc::clone(slot.removal.borrow_mut().get_or_insert_with(|| {
        let until = match partition.removing.contains(&view.me) {
            true => Offset::MAX,
            false => slot.partition.status().log_start,
        };
        Rc::new(Removal {
            of: (
                partition.leader_epoch,
                partition.replicas.clone(),
                partition.removing.clone(),
            ),
            unchecked: Cell::new((Offset(0), until)),
            covered_by: Cell::new(None),
            reports: Cell::new(0),
            is_running: Cell::new(false),
        })
    }));
    let is_covered = (removal.covered_by.get()).is_some_and(|node| will_be_in_sync(partition, node));
    let is_held = !is_covered && read_back::unreleased(replication, slot, removal.unchecked()).is_some();
    if is_held && !removal.is_running.replace(true) {
        let (host, replication, slot) = (&replication.context.host, Rc::clone(replication), Rc::clone(slot));
        host.spawn(async move {
            check(&replication, &slot, &removal).await;
            removal.is_running.set(false);
            replication.look_at_isrs();
        });
    }
    is_held
}

/// Reads objects back up to the first record that a remaining replica has. Waits for the repair of a damaged one.
async fn check<P: Platform>(replication: &Rc<Replication<P>>, slot: &Slot, removal: &Rc<Removal>) {
    let (context, mut logged, mut is_first) = (&replication.context, None, true);
    let is_wanted = || {
        let is_current = (slot.removal.borrow().as_ref()).is_some_and(|current| Rc::ptr_eq(current, removal));
        is_current && !slot.partition.is_removed() && !context.is_stopping()
    };
    while let Some((catalog, from)) = read_back::unreleased(replication, slot, removal.unchecked())
        && is_wanted()
    {
        let (staying, leaving) = replicas(replication, slot);
        let reports = removal.reports.get();
        for node in staying {
            let first = read_back::first_on(replication, slot, node, from..from + 1).await;
            if first.is_some() && removal.reports.get() == reports {
                return removal.covered_by.set(Some(node));
            }
        }
        if std::mem::take(&mut is_first) {
            removal.note_checked(lowest_start(replication, slot, leaving, from).await);
            continue;
        }
        match read_back::verify_object(replication, slot, &catalog, from).await {
            Ok(end) => removal.note_checked(end),
            Err(error) => {
                if logged.replace(from) != Some(from) {
                    tracing::warn!(
                        partition = %slot.key, %from, %error,
                        "a reassignment waits until an object can be read back, because only the replicas that it \
                         removes may have its records"
                    );
                }
                context.sleep(read_back::RETRY_PAUSE).await;
            }
        }
    }
}

/// Whether a replica stays, and must be in sync for the reassignment to end, or is in sync now.
fn will_be_in_sync(p: &PartitionImage, node: NodeId) -> bool {
    !p.removing.contains(&node) && (p.isr.contains(&node) || p.adding.contains(&node))
}

/// The followers that stay and will be in sync when the reassignment ends, and the replicas that it removes.
fn replicas<P: Platform>(replication: &Replication<P>, slot: &Slot) -> (Vec<NodeId>, Vec<NodeId>) {
    let view = replication.context.view();
    let Some(p) = view.image.partition(&slot.key.topic, slot.key.partition) else {
        return Default::default();
    };
    let staying = (p.replicas.iter().copied()).filter(|node| *node != view.me && will_be_in_sync(p, *node));
    (staying.collect(), p.removing.clone())
}

/// The first offset from `from` on that one of these replicas may have. They may have skipped earlier ones.
async fn lowest_start<P: Platform>(
    replication: &Rc<Replication<P>>,
    slot: &Slot,
    nodes: Vec<NodeId>,
    from: Offset,
) -> Offset {
    let mut starts = Vec::new();
    for node in nodes {
        starts.push(match node == replication.context.shared.node_id {
            true => Some(slot.partition.status().log_start.max(from)),
            false => read_back::first_on(replication, slot, node, from..Offset::MAX).await,
        });
    }
    starts.into_iter().min().flatten().unwrap_or(from)
}
