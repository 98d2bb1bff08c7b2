//! Calls between shards: two nodes with two shards each, on one simulated machine and its network.

use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_lite::future::{self, BoxedLocal};
use millrace_broker::{
    replication::{
        Replication,
        calls::{self, CallError, CallKind, CallRefusal, IncomingCall, PAYLOAD_MAX, Shards, TIMEOUT},
        node_calls::{NodeCallError, call_node},
        services::{Connector, Stream},
    },
    shard::{context::Context, install::Roles, view::View},
};
use millrace_cluster::metadata::{Delta, FEATURE_LEVELS, Image, MetadataRecord, NodeId, PartitionImage, Registration};
use millrace_engine::{
    LeaderEpoch, PartitionKey, ShardId,
    device::Device,
    disk::sim::{Process, SimHost},
    host::Host,
    recovery,
    shard::{Partition, Shard, ShardConfig},
    sync::concurrently,
};
use millrace_net::quic::LinkError;

use super::{
    network::{Network, Simulated},
    node::{Broker, TOPIC, key},
    plan::{self, Plan},
    startup::{self, Folder},
};

const SHARDS: usize = 2;
const MS: Duration = Duration::from_millis(1);

/// Shard `n` is shard `n % 2` of node `n / 2`, and leads partition `n` at first.
struct Bench {
    host: SimHost,
    network: Network,
    shards: RefCell<Vec<Broker>>,
    image: RefCell<Image>,
    /// The shard that each stream so far was opened to.
    opened: RefCell<Vec<usize>>,
    /// Handlers that have run to their end.
    handled: Cell<usize>,
}

/// One node's way to the shards of the bench.
#[derive(Clone)]
struct Wires(Weak<Bench>, usize);

impl Wires {
    fn bench(&self) -> Rc<Bench> {
        self.0.upgrade().expect("it outlives the test")
    }
}

impl Connector<Simulated> for Wires {
    fn open(&self, _: NodeId, _: ShardId) -> BoxedLocal<Result<Stream<Simulated>, LinkError>> {
        unreachable!("no partition has a role")
    }

    fn open_calls(&self, node: NodeId, shard: ShardId) -> BoxedLocal<Result<Stream<Simulated>, LinkError>> {
        let (bench, node) = (self.bench(), node.0 as usize);
        let to = node * SHARDS + shard.index();
        bench.opened.borrow_mut().push(to);
        let opened = bench.network.connect(self.1, node).map(|(connection, ours, theirs)| {
            let peer = bench.shard(to);
            (bench.host).spawn(async move { drop(calls::serve_stream(&peer, theirs.0, theirs.1).await) });
            Stream {
                connection,
                tx: ours.0,
                rx: ours.1,
            }
        });
        Box::pin(future::ready(opened))
    }
}

impl Shards for Wires {
    fn deliver(&self, shard: ShardId, request: IncomingCall) -> BoxedLocal<Result<Bytes, CallRefusal>> {
        let peer = self.bench().shard(self.1 * SHARDS + shard.index());
        Box::pin(async move { calls::handle(&peer, request).await })
    }
}

struct NoRoles;

impl Roles for NoRoles {
    fn assign(&self, _: &Rc<Partition>, _: &PartitionImage) {}
    fn remove(&self, _: &PartitionKey) {}
}

fn led(partition: u32, leader: Option<i32>, epoch: i32) -> MetadataRecord {
    MetadataRecord::Partition {
        topic: TOPIC.into_bytes(),
        partition,
        state: PartitionImage {
            leader: leader.map(NodeId),
            leader_epoch: LeaderEpoch(epoch),
            ..PartitionImage::new(vec![NodeId(0), NodeId(1)])
        },
    }
}

impl Bench {
    fn shard(&self, number: usize) -> Broker {
        Rc::clone(&self.shards.borrow()[number])
    }

    /// A request is the time in ms for which its handler waits, and the response names the shard.
    async fn add_shard(self: &Rc<Self>, number: usize) {
        let config = |incarnation| ShardConfig {
            dir: format!("/data-{number}").into(),
            incarnation,
            ..plan::storage(0)
        };
        let recovered = recovery::recover(&self.host, &config(0), 1).await.expect("empty");
        let engine = Shard::open(self.host.clone(), config(recovered.incarnation), Device::default()).await;
        let (engine, shared) = (
            engine.expect("opened"),
            Arc::new(startup::shared(number / SHARDS, &Plan::one_shard(), Folder::new(0))),
        );
        let shard = Replication::new(Context::new(number % SHARDS, shared, engine, self.host.clone(), 1));
        let wires = Wires(Rc::downgrade(self), number / SHARDS);
        shard.connect_by(wires.clone());
        calls::start(&shard, wires.clone());
        for kind in [CallKind::Enlist, CallKind::Marker, CallKind::Scrub] {
            let wires = wires.clone();
            shard.calls.serve(kind, move |_, request: Bytes| {
                let bench = wires.bench();
                async move {
                    let wait_ms = u32::from_le_bytes(*request.first_chunk().expect("a time"));
                    bench.host.sleep(wait_ms * MS).await;
                    bench.handled.set(bench.handled.get() + 1);
                    [&[number as u8], &request[4..]].concat().into()
                }
            });
        }
        self.shards.borrow_mut().push(shard);
    }

    fn commit(&self, records: &[MetadataRecord]) {
        self.image.replace_with(|image| image.apply(records));
    }

    /// Gives shards the latest metadata.
    async fn install(&self, shards: impl IntoIterator<Item = usize>) {
        for number in shards {
            let mut view = View {
                me: NodeId((number / SHARDS) as i32),
                image: self.image.borrow().clone(),
                ..View::default()
            };
            for partition in 0..4 {
                view.placement.insert(key(partition), ShardId(partition % 2));
            }
            let (context, all) = (Rc::clone(&self.shard(number).context), Delta::everything());
            context.install(Arc::new(view), &all, HashMap::new(), &NoRoles).await;
        }
    }

    async fn call(&self, kind: CallKind, partition: u32, wait_ms: u32, rest: &[u8]) -> Result<Bytes, CallError> {
        let request = [&wait_ms.to_le_bytes(), rest].concat().into();
        calls::call(&self.shard(0), kind, key(partition), request).await
    }

    /// The shard that has responded to the first one, and how long that took.
    async fn ask(&self, partition: u32, wait_ms: u32) -> (Result<u8, CallError>, Duration) {
        let began = self.host.uptime();
        let response = self.call(CallKind::Enlist, partition, wait_ms, &[]).await;
        (response.map(|bytes| bytes[0]), self.host.uptime() - began)
    }

    /// Asks, with a handler that takes a second, and lets something happen after 50 ms.
    async fn ask_during(&self, partition: u32, event: impl Future<Output = ()>) -> (Result<u8, CallError>, Duration) {
        let later = async {
            self.host.sleep(50 * MS).await;
            event.await;
        };
        future::zip(self.ask(partition, 1_000), later).await.0
    }
}

fn check(test: impl AsyncFnOnce(&Bench) + 'static) {
    let host = SimHost::new();
    let bench = Rc::new(Bench {
        host: host.clone(),
        network: Network::new(1),
        shards: RefCell::default(),
        image: RefCell::default(),
        opened: RefCell::default(),
        handled: Cell::new(0),
    });
    let (mut process, network) = (Process::new(&host), bench.network.clone());
    let (done, is_done) = flume::bounded(1);
    host.spawn(async move {
        let level = FEATURE_LEVELS.1;
        bench.commit(&[MetadataRecord::FeatureLevel { level }]);
        bench.commit(&[MetadataRecord::Topic {
            id: TOPIC.into_bytes(),
            name: "called".into(),
        }]);
        for number in 0..4 {
            bench.add_shard(number).await;
            bench.commit(&[led(number as u32, Some((number / SHARDS) as i32), 0)]);
        }
        bench.install(0..4).await;
        test(&bench).await;
        done.send(bench).expect("it is waited for");
    });
    for now in 1..60_000 {
        network.advance(now);
        host.advance(MS);
        (0..8).for_each(|_| process.turn());
        if !is_done.is_empty() {
            return;
        }
    }
    panic!("the test does not end");
}

#[test]
fn a_call_reaches_the_shard_that_leads_and_streams_stay_open() {
    check(async |bench| {
        for _ in 0..2 {
            for partition in [0, 1, 3, 2] {
                assert_eq!(bench.ask(partition, 0).await.0, Ok(partition as u8));
            }
        }
        assert_eq!(*bench.opened.borrow(), [2, 3]);
        // The redirect is remembered: no call goes by the first shard, whose metadata says no.
        bench.commit(&[led(3, None, 1)]);
        bench.install([2]).await;
        assert_eq!(bench.ask(3, 0).await.0, Ok(3));
        assert_eq!(bench.ask(9, 0).await.0, Err(CallError::UnknownPartition));
        let unserved = bench.call(CallKind::Cleaned, 2, 0, &[]).await;
        assert_eq!(unserved, Err(CallError::NotServed));
    });
}

#[test]
fn a_handler_that_waits_delays_no_other_and_outlives_its_caller() {
    check(async |bench| {
        for partition in [0, 2] {
            let before = bench.handled.get();
            let (slow, fast) = future::zip(bench.ask(partition, 6_000), bench.ask(partition, 0)).await;
            assert_eq!(slow, (Err(CallError::TimedOut), TIMEOUT));
            assert!(fast.0.is_ok() && fast.1 < 20 * MS, "{fast:?}");
            // The late reply is not taken for that of the next call.
            let next = bench.call(CallKind::Enlist, partition, 2_000, b"next").await;
            assert_eq!(&next.expect("a response")[1..], b"next");
            assert_eq!(bench.handled.get(), before + 3);
        }
    });
}

#[test]
fn a_call_fails_at_once_when_its_leader_changes_or_dies() {
    check(async |bench| {
        let elect = async {
            bench.commit(&[led(2, Some(0), 1)]);
            bench.install([0]).await;
        };
        assert_eq!(bench.ask_during(2, elect).await, (Err(CallError::NotLeader), 50 * MS));
        let die = async { bench.shard(0).reconnect(NodeId(1)) };
        let (result, took) = bench.ask_during(3, die).await;
        assert!(matches!(result, Err(CallError::Unreachable { .. })) && took == 50 * MS);
        let cut = async { bench.network.cut_for(0, 1, 500) };
        let (result, took) = bench.ask_during(3, cut).await;
        assert!(matches!(result, Err(CallError::Unreachable { .. })) && took < 300 * MS);
        assert!(matches!(bench.ask(3, 0).await.0, Err(CallError::Unreachable { .. })));
        bench.network.heal();
        assert_eq!(bench.ask(3, 0).await.0, Ok(3));
    });
}

#[test]
fn a_new_leader_waits_for_its_metadata_and_an_old_one_refuses() {
    check(async |bench| {
        bench.commit(&[led(0, Some(1), 1)]);
        bench.install([0]).await;
        assert_eq!(bench.ask_during(0, bench.install([2])).await.0, Ok(2));
        bench.commit(&[led(0, Some(0), 2)]);
        bench.install([2]).await;
        assert_eq!(bench.ask(0, 0).await.0, Err(CallError::NotLeader));
        assert_eq!(bench.handled.get(), 1);
    });
}

#[test]
fn calls_are_bounded_for_each_kind() {
    check(async |bench| {
        let large = vec![0; PAYLOAD_MAX - 4];
        let too_large = bench.call(CallKind::Enlist, 2, 0, &vec![0; PAYLOAD_MAX]).await;
        assert_eq!(too_large, Err(CallError::TooLarge { bytes: PAYLOAD_MAX + 4 }));
        // The 17th is refused by this shard, and waits for its turn on a stream.
        for (partition, refused) in [(0, 1), (2, 0)] {
            let many = concurrently(
                17,
                (0..17).map(|_| bench.call(CallKind::Enlist, partition, 100, &large)),
            );
            let other_kind = async {
                bench.host.sleep(20 * MS).await;
                let before = bench.handled.get();
                assert!(bench.call(CallKind::Marker, partition, 0, &[]).await.is_ok());
                assert_eq!(bench.handled.get(), before + 1);
            };
            let errors: Vec<_> = (future::zip(many, other_kind).await.0.into_iter())
                .filter_map(Result::err)
                .collect();
            assert_eq!(errors, vec![CallError::Busy; refused]);
        }
        let oversized = |_, _| future::ready(Bytes::from(vec![0; PAYLOAD_MAX + 1]));
        bench.shard(2).calls.serve(CallKind::Cleaned, oversized);
        let response = bench.call(CallKind::Cleaned, 2, 0, &[]).await;
        assert_eq!(response, Err(CallError::TooLarge { bytes: PAYLOAD_MAX + 1 }));
    });
}

#[test]
fn a_call_to_a_node_needs_it_up() {
    check(async |bench| {
        let register = async || {
            bench.commit(&[MetadataRecord::Broker(Registration {
                node: NodeId(1),
                incarnation: [1; 16],
                directory: [2; 16],
                clients: Vec::new(),
                peers: Vec::new(),
                rack: None,
                min_insync: 1,
                start: 1,
                levels: FEATURE_LEVELS,
            })]);
            bench.install(0..4).await;
        };
        let ask = async |node, wait_ms: u32| {
            let request = wait_ms.to_le_bytes().to_vec().into();
            let response = call_node(&bench.shard(1), CallKind::Scrub, NodeId(node), request).await;
            response.map(|bytes| bytes[0])
        };
        assert_eq!(ask(0, 0).await, Ok(0));
        assert_eq!(ask(1, 0).await, Err(NodeCallError::Down));
        assert!(bench.opened.borrow().is_empty());
        register().await;
        assert_eq!(ask(1, 0).await, Ok(2));
        assert_eq!(ask(1, 6_000).await, Err(NodeCallError::TimedOut));
        let fence = async {
            bench.host.sleep(50 * MS).await;
            bench.commit(&[MetadataRecord::Fence { node: NodeId(1) }]);
            bench.install([1]).await;
        };
        assert_eq!(future::zip(ask(1, 1_000), fence).await.0, Err(NodeCallError::Down));
    });
}
