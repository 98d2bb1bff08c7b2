//! Verifies a leader's log before a failed follower is emptied.
//!
//! The follower may have the only sound copy of records whose damage no pass has found yet. So the
//! leader confirms that its log is sound only with a recent *proof*: it has read all of that log
//! from the disk. The first shard keeps the proofs of its node.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use millrace_engine::{LeaderEpoch, Offset, PartitionKey, host::Host, scrub::ScrubError};

use crate::{
    node::{Node, services::NodePlatform},
    shard::context::Context,
};

/// Logs that a node verifies at once. The followers of other logs ask again.
const RUNNING_MAX: usize = 4;
/// Least time for which a proof is valid. One that took longer to make is valid for that long. So a
/// follower that waits for another reason keeps the leader reading at most half of the time.
const VALID_MIN: Duration = Duration::from_secs(60);
/// Pause before rereading a segment that changed during the read.
const CHANGED_PAUSE: Duration = Duration::from_millis(20);
/// Pause before a segment is read again after an error.
const ERROR_PAUSE: Duration = Duration::from_secs(5);

/// What a follower needs verified.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scope {
    /// Each rebuild starts a new epoch, so the next one gets a proof of its own.
    pub epoch: LeaderEpoch,
    /// The follower's log end offset.
    pub until: Offset,
}

/// Times are [`Host::uptime`].
enum ProofTimes {
    Running { began: Duration },
    Proven { scope: Scope, expires: Duration },
}

/// The verifications that are in progress or have ended recently.
#[derive(Default)]
pub(super) struct Proofs(BTreeMap<PartitionKey, ProofTimes>);

impl Proofs {
    /// Whether the log was verified recently. Any damage that was found has a mark, or is repaired.
    pub(super) fn covers(&self, key: PartitionKey, wanted: Scope, now: Duration) -> bool {
        matches!(
            self.0.get(&key),
            Some(ProofTimes::Proven { scope, expires })
                if scope.epoch == wanted.epoch && scope.until >= wanted.until && now < *expires
        )
    }

    /// Whether a verification may begin. If so, it counts as running until [`end`](Self::end).
    fn begin(&mut self, key: PartitionKey, now: Duration) -> bool {
        (self.0).retain(|_, state| !matches!(state, ProofTimes::Proven { expires, .. } if *expires <= now));
        let is_running = |state: &&ProofTimes| matches!(state, ProofTimes::Running { .. });
        let may_begin =
            self.0.get(&key).filter(is_running).is_none() && self.0.values().filter(is_running).count() < RUNNING_MAX;
        if may_begin {
            self.0.insert(key, ProofTimes::Running { began: now });
        }
        may_begin
    }

    /// Ends a verification. `verified` is `None` if it was given up.
    fn end(&mut self, key: PartitionKey, verified: Option<Scope>, now: Duration) {
        if let (Some(ProofTimes::Running { began }), Some(scope)) = (self.0.remove(&key), verified) {
            let expires = now + VALID_MIN.max(now - began);
            self.0.insert(key, ProofTimes::Proven { scope, expires });
        }
    }
}

/// Starts to verify a log of `shard`, unless that is in progress or has to wait for other logs.
pub(super) fn request(
    node: &Rc<Node<impl NodePlatform>>,
    proofs: &Rc<RefCell<Proofs>>,
    shard: usize,
    key: PartitionKey,
    scope: Scope,
) {
    let host = node.context.host.clone();
    if !proofs.borrow_mut().begin(key, host.uptime()) {
        return;
    }
    let (node, proofs) = (Rc::clone(node), Rc::clone(proofs));
    host.spawn(async move {
        let verify = node.router.call(&node, shard, move |node| async move {
            let ((respond, response), context) = (flume::bounded(1), Rc::clone(&node.context));
            let task = async move { _ = respond.send(verify_log(&context, key, scope.until).await) };
            node.context.host.spawn_background(task);
            response.recv_async().await == Ok(true)
        });
        let verified = (verify.await == Ok(true)).then_some(scope);
        proofs.borrow_mut().end(key, verified, node.context.host.uptime());
    });
}

/// Verifies every segment below `until`, without a rate limit: the partition lacks a replica
/// meanwhile. False if the replica has left this shard, or the broker is stopping.
async fn verify_log(context: &Context<impl Host>, key: PartitionKey, until: Offset) -> bool {
    let Some(partition) = context.engine.partition(&key) else {
        return false;
    };
    tracing::info!(partition = %key, %until, "verifying the log, because a failed follower is to be copied from it");
    let (mut offset, mut is_logged) = (Offset(0), false);
    while offset < until {
        if partition.is_removed() || context.is_stopping() {
            return false;
        }
        let verify = (context.engine).verify(&partition, offset, async |_| !context.is_stopping());
        match verify.await {
            Ok(Some(verified)) => offset = verified.until,
            // Later records are still in the journal.
            Ok(None) => break,
            Err(ScrubError::Interrupted) => context.sleep(CHANGED_PAUSE).await,
            Err(error) => {
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!(
                        partition = %key, %offset, %error,
                        "cannot verify a segment, and a failed follower waits for that; trying again"
                    );
                }
                context.sleep(ERROR_PAUSE).await;
            }
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCOPE: Scope = scope(3, 100);

    const fn scope(epoch: i32, until: i64) -> Scope {
        Scope {
            epoch: LeaderEpoch(epoch),
            until: Offset(until),
        }
    }

    fn key(partition: u32) -> PartitionKey {
        PartitionKey {
            topic: uuid::Uuid::nil(),
            partition,
        }
    }

    #[test]
    fn a_proof_counts_only_for_its_epoch_its_offsets_and_a_short_time() {
        let (s, mut proofs) = (Duration::from_secs, Proofs::default());
        assert!(proofs.begin(key(0), s(0)));
        assert!(!proofs.covers(key(0), SCOPE, s(1)), "it is still running");
        proofs.end(key(0), Some(SCOPE), s(10));
        for (partition, wanted, now, is_covered) in [
            (0, SCOPE, 69, true),
            (0, scope(3, 50), 11, true),
            (0, SCOPE, 70, false),
            (0, scope(3, 101), 11, false),
            (0, scope(4, 100), 11, false),
            (1, SCOPE, 11, false),
        ] {
            let covers = proofs.covers(key(partition), wanted, s(now));
            assert_eq!(covers, is_covered, "{partition} {wanted:?} at {now}");
        }
        assert!(proofs.begin(key(0), s(100)));
        proofs.end(key(0), Some(SCOPE), s(400));
        assert!(
            proofs.covers(key(0), SCOPE, s(699)),
            "a slow one lasts as long as it took"
        );
    }

    #[test]
    fn few_logs_are_verified_at_once_and_one_that_is_given_up_proves_nothing() {
        let (now, mut proofs) = (Duration::ZERO, Proofs::default());
        let last = RUNNING_MAX as u32;
        for partition in 0..last {
            assert!(proofs.begin(key(partition), now));
            assert!(!proofs.begin(key(partition), now), "it is running");
        }
        assert!(!proofs.begin(key(last), now));
        proofs.end(key(0), None, now);
        assert!(!proofs.covers(key(0), SCOPE, now));
        assert!(proofs.begin(key(last), now));
    }
}
