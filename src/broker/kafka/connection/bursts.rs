//! Appends the Produce requests that a connection has read in one turn, with one task and one message for each shard.
//!
//! Nothing waits for a burst to fill: a request joins those whose task has not started yet.
//!
//! Invariant: each partition gets its batches in the order of the requests. Bursts start in their order, and a request
//! joins a burst only if no later burst may concern its partitions.

use std::rc::Rc;

use millrace_engine::host::Host;
use millrace_net::kafka::apis::Api;

use super::{
    dispatch,
    request_topics::RequestTopics,
    responses::{ReplySlot, Responses},
    slow_requests::Stages,
};
use crate::{
    kafka::{
        handlers::produce::{
            Prepared,
            burst::{Burst, BurstKind},
        },
        limits::request_memory::RequestPermit,
        service::{Service, admission::Admitted},
    },
    node::services::NodePlatform,
};

/// A Produce request whose batches are checked.
pub(super) struct Checked {
    pub prepared: Prepared,
    /// Its correlation id.
    pub id: i32,
    pub held: Option<RequestPermit>,
    pub admitted: Admitted,
    pub stages: Stages,
    pub slot: Rc<ReplySlot>,
}

/// Has a request appended and its response queued, after the caller's next pause.
pub(super) fn submit(service: &Rc<Service<impl NodePlatform>>, responses: &Rc<Responses>, request: Checked) {
    responses.in_flight.update(|count| count + 1);
    service.in_flight.update(|count| count + 1);
    let mut checked = responses.checked.borrow_mut();
    checked.push(request);
    if checked.len() > 1 {
        return;
    }
    let (own, responses) = (Rc::clone(service), Rc::clone(responses));
    service.context.host.spawn(async move {
        let mut first = responses.checked.take();
        for burst in split_off(&mut first, |request| request.prepared.kind()) {
            let (service, responses) = (Rc::clone(&own), Rc::clone(&responses));
            (own.context.host).spawn(async move { run(&service, &responses, burst).await });
        }
        run(&own, &responses, first).await;
    });
}

/// Leaves the first burst in `requests`, and returns the others.
fn split_off<T>(requests: &mut Vec<T>, kind_of: impl Fn(&T) -> BurstKind) -> Vec<Vec<T>> {
    if (requests.windows(2)).all(|pair| kind_of(&pair[0]).shares_burst_with(&kind_of(&pair[1]))) {
        return Vec::new();
    }
    let mut bursts: Vec<(BurstKind, Vec<T>)> = Vec::new();
    for request in std::mem::take(requests) {
        let kind = kind_of(&request);
        let latest = (bursts.iter_mut().rev()).find(|(other, _)| other.may_share_partitions_with(&kind));
        match latest.filter(|(other, _)| other.shares_burst_with(&kind)) {
            Some((_, burst)) => burst.push(request),
            None => bursts.push((kind, vec![request])),
        }
    }
    let mut bursts = bursts.into_iter().map(|(_, burst)| burst);
    *requests = bursts.next().unwrap_or_default();
    bursts.collect()
}

async fn run(service: &Rc<Service<impl NodePlatform>>, responses: &Responses, mut requests: Vec<Checked>) {
    let burst = Burst::of(requests.iter_mut().map(|request| &mut request.prepared));
    let give_back = || requests.iter_mut().for_each(|request| request.held = None);
    let mut results = burst.append(service, give_back).await.into_iter();
    responses.in_flight.update(|count| count - requests.len());
    service.in_flight.update(|count| count - requests.len());
    let now = service.context.now();
    for request in requests {
        let topics = || RequestTopics::of(request.prepared.topics(), |topic| (Some(&topic.name), topic.topic_id));
        request
            .stages
            .finish(now, service, Api::Produce, &responses.meter, topics);
        let reply = dispatch::produced(
            service,
            &responses.meter,
            request.prepared.version(),
            request.id,
            request.prepared.finish(&mut results),
        );
        responses.fill(&request.slot, reply);
        service.admission.complete(request.admitted);
    }
}

#[cfg(test)]
mod tests {
    use millrace_engine::PartitionKey;
    use proptest::prelude::*;

    use super::*;
    use crate::{kafka::handlers::produce::burst::Awaited, partitions::Wait};

    fn bursts(kinds: &[BurstKind]) -> Vec<Vec<usize>> {
        let mut first = Vec::from_iter(0..kinds.len());
        let others = split_off(&mut first, |index| kinds[*index]);
        [vec![first], others].concat()
    }

    fn plain(shard: Option<usize>) -> BurstKind {
        BurstKind {
            shard,
            wait: Wait::Durable,
            awaited: Awaited::Disk,
        }
    }

    #[test]
    fn each_shard_gets_one_burst_between_two_requests_for_several() {
        let shards = [Some(0), Some(1), Some(0), None, None, Some(1), Some(0), Some(1)];
        assert_eq!(bursts(&shards.map(plain)), [&[0, 2][..], &[1], &[3, 4], &[5, 7], &[6]]);
    }

    /// Partition `n` is on shard `n % 3`.
    fn replicated(partition: usize) -> BurstKind {
        let (topic, shard, partition) = (uuid::Uuid::nil(), Some(partition % 3), partition as u32);
        let awaited = Awaited::Followers(PartitionKey { topic, partition });
        BurstKind {
            awaited,
            ..plain(shard)
        }
    }

    #[test]
    fn no_request_waits_for_the_followers_of_another_partition() {
        assert_eq!(bursts(&[0, 3, 0, 3].map(replicated)), [[0, 2], [1, 3]]);
    }

    fn any_kind() -> impl Strategy<Value = BurstKind> {
        let plain = || prop::option::of(0_usize..3).prop_map(plain);
        prop_oneof![
            3 => plain(),
            3 => (0_usize..6).prop_map(replicated),
            1 => plain().prop_map(|kind| BurstKind { wait: Wait::No, ..kind }),
            1 => plain().prop_map(|kind| BurstKind { awaited: Awaited::Other, ..kind }),
        ]
    }

    proptest! {
        #[test]
        fn no_request_passes_an_earlier_one_for_its_partition(kinds in prop::collection::vec(any_kind(), 1..12)) {
            let bursts = bursts(&kinds);
            for burst in bursts.iter().filter(|burst| burst.len() > 1) {
                let first = kinds[burst[0]];
                prop_assert!(first.awaited != Awaited::Other && burst.iter().all(|i| kinds[*i].wait == first.wait));
            }
            for partition in 0..6 {
                let concerns = |index: &usize| match kinds[*index] {
                    BurstKind { awaited: Awaited::Followers(key), .. } => key.partition as usize == partition,
                    BurstKind { shard, .. } => shard.is_none_or(|own| own == partition % 3),
                };
                let order = bursts.concat().into_iter().filter(concerns);
                prop_assert!(order.eq((0..kinds.len()).filter(concerns)));
            }
        }
    }
}
