//! Proposes changes of the metadata, and repeats a proposal until its result is known.

use std::time::Duration;

use millrace_cluster::{
    controller::size,
    metadata::{Image, MetadataRecord},
    raft::{Quorum, QuorumError, quorum::Urgency},
};
use millrace_engine::{StorageError, host::Host};
use millrace_net::backoff::Backoff;

use super::{QuorumDriver, TICK};
use crate::error::MetadataError;

/// Time for a change while the quorum has a leader, after which the caller gets an error. Shorter
/// than the request timeout of clients (30 s).
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);
/// Time without a leader after which a change fails. Callers that try again at once rely on this
/// wait.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which a proposal without a result is repeated, as it may be lost. If both are there,
/// only the first takes effect. Doubled with each repetition: a large proposal may take longer on a
/// busy machine, and copies of it would slow the quorum down further.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Computes a change and its result. As a trait object, it spares each caller a copy of the code that proposes.
pub(crate) type Decide<'a, T> = &'a dyn Fn(&Image) -> (Vec<MetadataRecord>, T);

/// The proposals of a change that have the turn or wait for it. They are withdrawn however the change ends, or the
/// leader would hold up other changes for a turn that nobody uses.
struct PendingProposals<'a> {
    driver: &'a QuorumDriver,
    urgency: Urgency,
    ids: Vec<u64>,
}

impl Drop for PendingProposals<'_> {
    fn drop(&mut self) {
        for id in &self.ids {
            self.driver.quorum.borrow_mut().withdraw(self.urgency, *id);
            self.driver.wake();
        }
    }
}

impl QuorumDriver {
    /// Decides a change on the latest image and proposes it. `decide` returns records and a result;
    /// it is called again if the change must wait for its turn. Returns the result, and the
    /// version of the image that contains it.
    ///
    /// # Errors
    /// [`MetadataError`]; the change may still be committed later.
    pub async fn change<H: Host, T>(
        &self,
        host: &H,
        decide: impl Fn(&Image) -> (Vec<MetadataRecord>, T),
    ) -> Result<(T, u64), MetadataError> {
        self.change_as(host, Urgency::Cluster, &decide).await
    }

    pub(crate) async fn change_as<H: Host, T>(
        &self,
        host: &H,
        urgency: Urgency,
        decide: Decide<'_, T>,
    ) -> Result<(T, u64), MetadataError> {
        let mut pending = PendingProposals {
            driver: self,
            urgency,
            ids: Vec::new(),
        };
        let begun = self.now();
        // Proposals without a known result, with their answers: each may still take effect.
        let mut proposed = Vec::new();
        let mut patience = Backoff::new(PROPOSAL_TIMEOUT, LEADER_TIMEOUT);
        loop {
            if let Some(answer) = self.take_results(&mut proposed) {
                pending.ids = Vec::from_iter(proposed.iter().map(|(id, _)| *id));
                return Ok((answer, self.quorum.borrow().image().version));
            }
            let waited = self.since(begun);
            if waited >= CHANGE_TIMEOUT || waited.min(self.leaderless_for()) >= LEADER_TIMEOUT {
                return Err(MetadataError::NoQuorum);
            }
            self.check()?;
            let image = self.image();
            let (records, answer) = decide(&image);
            if records.is_empty() {
                return Ok((answer, image.version));
            }
            let id = self.next_id.replace(self.next_id.get() + 1);
            let is_proposed = (self.quorum.borrow_mut()).propose(urgency, id, image.version, records);
            match is_proposed {
                Ok(()) => self.wake(),
                // There is no leader now, but there may be one soon.
                Err(QuorumError::Raft(_)) => {
                    host.sleep(TICK).await;
                    continue;
                }
                Err(error) => return Err(error.into()),
            }
            proposed.push((id, answer));
            pending.ids = Vec::from_iter(proposed.iter().map(|(id, _)| *id));
            let term = self.with(Quorum::term);
            let ended = self.changed.wait(|| {
                let outcomes = self.outcomes.borrow();
                let is_known = proposed.iter().any(|(id, _)| outcomes.contains_key(id));
                // A new leader may not have received the proposal.
                let is_over = is_known || self.with(Quorum::term) != term || self.failed.borrow().is_some();
                is_over.then_some(())
            });
            futures_lite::future::or(ended, host.sleep(patience.next_pause())).await;
        }
    }

    /// Removes the proposals whose result is known; the answer of the one that took effect.
    fn take_results<T>(&self, proposed: &mut Vec<(u64, T)>) -> Option<T> {
        let mut outcomes = self.outcomes.borrow_mut();
        let mut effective = None;
        for (id, answer) in std::mem::take(proposed) {
            match outcomes.remove(&id) {
                Some(true) => effective = Some(answer),
                Some(false) => {}
                None => proposed.push((id, answer)),
            }
        }
        effective
    }

    /// Makes a change in as many parts as needed: `decide` is called again until nothing is left.
    ///
    /// # Errors
    /// [`MetadataError`]; some parts may be committed.
    pub(crate) async fn change_in_parts<H: Host>(
        &self,
        host: &H,
        decide: impl Fn(&Image) -> Vec<MetadataRecord>,
    ) -> Result<u64, MetadataError> {
        self.change_in_parts_as(host, Urgency::Cluster, decide).await
    }

    pub(in crate::node) async fn change_in_parts_as<H: Host>(
        &self,
        host: &H,
        urgency: Urgency,
        decide: impl Fn(&Image) -> Vec<MetadataRecord>,
    ) -> Result<u64, MetadataError> {
        let part = |image: &Image| {
            let mut records = decide(image);
            let is_part = size::take_part(&mut records);
            (records, is_part)
        };
        loop {
            let (is_part, version) = self.change_as(host, urgency, &part).await?;
            if !is_part {
                return Ok(version);
            }
        }
    }

    pub(super) fn check(&self) -> Result<(), MetadataError> {
        match &*self.failed.borrow() {
            Some(cause) => Err(StorageError::Offline { cause: cause.clone() }.into()),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use millrace_cluster::{
        metadata::{Member, NodeId},
        raft,
    };
    use millrace_engine::disk::linux::LinuxHost;

    use super::*;

    /// Decides as CreateTopics does: creates the topic, unless there is one.
    fn create(image: &Image) -> (Vec<MetadataRecord>, &'static str) {
        if image.topic_count() > 0 {
            return (Vec::new(), "it exists already");
        }
        let topic = MetadataRecord::Topic {
            id: [1; 16],
            name: "t".into(),
        };
        (vec![topic], "created")
    }

    #[test]
    fn a_change_on_a_slow_disk_is_made_once() {
        let founder = Member {
            node: NodeId(1),
            directory: [1; 16],
            generation: 0,
            address: String::new(),
            voter: true,
        };
        let log = [Bytes::from(raft::found("c", vec![founder], 1, Vec::new()))];
        let test = async move {
            let host = LinuxHost::new(std::path::Path::new(".")).expect("a folder");
            let driver = QuorumDriver::new(&host, &log, NodeId(1), 0, 1_000, 1).expect("a sound log");
            let step = || {
                while driver.quorum.borrow_mut().begin().is_some() {
                    driver.finish().expect("sound entries");
                }
            };
            step();
            let slow_disk = async {
                host.sleep(PROPOSAL_TIMEOUT * 5 / 4).await;
                step();
            };
            let (changed, ()) = futures_lite::future::zip(driver.change(&host, create), slow_disk).await;
            assert_eq!(changed.expect("there is a quorum").0, "created");
        };
        millrace_runtime::block_on(test).expect("an io_uring");
    }
}
