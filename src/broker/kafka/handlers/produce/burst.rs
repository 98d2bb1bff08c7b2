//! Appends the batches of checked Produce requests, several requests at a time.

use std::{pin::pin, rc::Rc, sync::Arc, time::Duration};

use futures_lite::future;
use millrace_cluster::replica::sequence_gap_grace;
use millrace_engine::PartitionKey;

use super::{Appended, BurstProgress, Prepared, ProduceOutcome};
use crate::{
    error::BrokerError,
    kafka::{limits::request_memory::RequestPermit, service::Service},
    node::services::NodePlatform,
    partitions::{
        Append, Wait,
        append::{AppendRequest, Origin, append_each},
    },
};

/// Time in which most requests are answered: until then they keep their memory, and are spared a
/// wake-up from another core.
const MOSTLY_ANSWERED: Duration = Duration::from_millis(20);
/// Partitions in a response that takes little memory.
const FEW_PARTITIONS: usize = 128;

/// Appends the batches, and waits until they are acknowledged. A slow replica must not keep the
/// memory of the request, `held`, from the requests of others.
pub(crate) async fn append(
    service: &Rc<Service<impl NodePlatform>>,
    mut prepared: Prepared,
    held: RequestPermit,
) -> ProduceOutcome {
    let mut held = Some(held);
    let results = Burst::of([&mut prepared]).append(service, || drop(held.take())).await;
    prepared.finish(&mut results.into_iter())
}

/// What decides which requests of a connection are appended together.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BurstKind {
    /// `None` unless one shard has all its partitions.
    pub shard: Option<usize>,
    pub wait: Wait,
    pub awaited: Awaited,
}

/// What can delay the response to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// Only the disk.
    Disk,
    /// The followers of its only partition.
    Followers(PartitionKey),
    /// A transaction's coordinator, or the followers of several partitions.
    Other,
}

impl BurstKind {
    /// The responses of a burst are ready together, so its requests must wait for the same things.
    pub(crate) fn shares_burst_with(&self, other: &Self) -> bool {
        (self.shard, self.wait, self.awaited) == (other.shard, other.wait, other.awaited)
            && self.awaited != Awaited::Other
    }

    pub(crate) fn may_share_partitions_with(&self, other: &Self) -> bool {
        match (self.awaited, other.awaited) {
            (Awaited::Followers(own), Awaited::Followers(other)) => own == other,
            _ => self.shard.zip(other.shard).is_none_or(|(own, other)| own == other),
        }
    }
}

/// The appends of requests that [share a burst](BurstKind::shares_burst_with). They have one user, since a login waits
/// for all earlier responses.
pub(crate) struct Burst {
    appends: Vec<(usize, Append)>,
    wait: Wait,
    /// The partitions of a transactional batch are added to its transaction (KIP-890).
    adds_partitions: bool,
    /// Other nodes may be slow, and the responses take little memory.
    gives_back: bool,
    progress: Arc<BurstProgress>,
}

impl Burst {
    /// Takes the batches out of at least one request.
    pub(crate) fn of<'a>(requests: impl IntoIterator<Item = &'a mut Prepared>) -> Self {
        let mut requests = requests.into_iter();
        let first = requests.next().expect("a burst has a request");
        let (mut appends, mut is_replicated) = (std::mem::take(&mut first.appends), first.is_replicated);
        let mut are_small = first.has_few_partitions();
        appends.reserve(requests.size_hint().0);
        for request in requests {
            appends.append(&mut request.appends);
            is_replicated |= request.is_replicated;
            are_small &= request.has_few_partitions();
        }
        let progress = first.progress.take().expect("a request is in one burst");
        progress.unappended.add(appends.len());
        Self {
            appends,
            wait: first.wait,
            adds_partitions: first.version >= 12,
            gives_back: is_replicated && are_small,
            progress: Arc::new(progress),
        }
    }

    /// Appends the batches, and waits until they are acknowledged. If that takes long, it calls `give_back` to free the
    /// requests' memory.
    pub(crate) async fn append(
        self,
        service: &Rc<Service<impl NodePlatform>>,
        give_back: impl FnOnce(),
    ) -> Vec<Appended> {
        let (wait, adds_partitions, shared) = (self.wait, self.adds_partitions, Arc::clone(&self.progress));
        let appending = pin!(service.router.scatter(service, self.appends, move |service, list| {
            let (progress, count) = (Arc::clone(&shared), list.len());
            async move {
                let (replication, client) = (&service.replication, &*progress);
                let appended = || progress.unappended.note_appended(count);
                let Some(id) = &progress.transactional_id else {
                    let request = |append| AppendRequest::batches(append, Origin::Client).client(client);
                    let one = |append| request(append).submit(replication);
                    return append_each(replication, list, wait, appended, one).await;
                };
                let one = |append| (service.node.transactions).append(client, (id, adds_partitions), append);
                // In a box, so that the task of a plain request stays small.
                Box::pin(append_each(replication, list, wait, appended, one)).await
            }
        }));
        let giving_back = async {
            if self.gives_back {
                service.context.sleep(MOSTLY_ANSWERED).await;
                self.progress.unappended.wait_none().await;
                give_back();
            }
            future::pending().await
        };
        let results = future::or(appending, giving_back).await;
        if (results.iter()).any(|result| matches!(result, Ok(Err(BrokerError::SequenceGap)))) {
            service.context.sleep(sequence_gap_grace::RESPONSE_DELAY).await;
        }
        results
    }
}

impl Prepared {
    pub(crate) fn kind(&self) -> BurstKind {
        let first = self.appends.first().map(|(shard, _)| *shard);
        BurstKind {
            shard: first.filter(|first| self.appends.iter().all(|(shard, _)| shard == first)),
            wait: self.wait,
            awaited: match &self.appends[..] {
                _ if (self.progress.as_ref()).is_some_and(|progress| progress.transactional_id.is_some()) => {
                    Awaited::Other
                }
                _ if !self.is_replicated => Awaited::Disk,
                [(_, only)] => Awaited::Followers(only.key),
                _ => Awaited::Other,
            },
        }
    }

    fn has_few_partitions(&self) -> bool {
        let counts = self.responses.iter().map(|topic| topic.partition_responses.len());
        counts.sum::<usize>() <= FEW_PARTITIONS
    }
}
