//! Addresses that clients connect to. By default each node has one, served by all cores. With
//! `core.endpoints` every core is presented as a broker with its own port, so that clients connect
//! to the core that owns a partition and no request changes cores.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use millrace_cluster::{
    cores::pins::Reserved,
    metadata::{Address, Broker, Image, NodeId},
};
use millrace_engine::PartitionKey;
use uuid::Uuid;

use crate::shard::view::View;

/// Difference between the broker ids of a node's cores. Node ids are smaller.
pub const ID_STEP: i32 = 100_000;

/// The node that a broker id stands for, which may be the id of one of its cores. Unknown ids are
/// returned unchanged.
#[must_use]
pub fn node_of(id: i32, is_node: impl Fn(NodeId) -> bool) -> NodeId {
    let (given, node) = (NodeId(id), NodeId(id % ID_STEP));
    if !is_node(given) && is_node(node) { node } else { given }
}

/// The nodes that a request names by broker ids.
#[must_use]
pub(crate) fn nodes_of(image: &Image, ids: &[i32]) -> Vec<NodeId> {
    let one = |id: &i32| node_of(*id, |n| image.broker(n).is_some());
    ids.iter().map(one).collect()
}

/// A broker as clients see it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint {
    /// Broker id.
    pub id: i32,
    /// Host name or address.
    pub host: String,
    /// Port.
    pub port: u16,
}

/// The endpoints of one listener: those of this node, and how to find those of others.
#[derive(Clone, Default, Debug)]
pub struct Endpoints {
    node_id: NodeId,
    /// Name of the listener.
    listener: String,
    /// One, or one for each core.
    list: Vec<Endpoint>,
}

impl Endpoints {
    /// One endpoint for all cores.
    #[must_use]
    pub fn one(listener: &str, node_id: NodeId, host: String, port: u16) -> Self {
        let id = node_id.0;
        Self {
            node_id,
            listener: listener.to_owned(),
            list: vec![Endpoint { id, host, port }],
        }
    }

    /// An endpoint for each core. The first core, which runs the coordinator, has the node's id.
    #[must_use]
    pub(crate) fn per_core(listener: &str, node_id: NodeId, host: &str, ports: &[u16]) -> Self {
        let endpoint = |(core, port): (usize, &u16)| Endpoint {
            id: node_id.0 + ID_STEP * core as i32,
            host: host.to_owned(),
            port: *port,
        };
        Self {
            node_id,
            listener: listener.to_owned(),
            list: ports.iter().enumerate().map(endpoint).collect(),
        }
    }

    /// Why this node's cores cannot have broker ids, if that is so.
    #[must_use]
    pub(crate) fn refuse_ids(node_id: NodeId, cores: usize) -> Option<String> {
        let last = i64::from(node_id.0) + i64::from(ID_STEP) * cores as i64;
        (node_id.0 >= ID_STEP || last > i64::from(i32::MAX)).then(|| {
            format!(
                "core.endpoints gives core c the broker id node.id + {ID_STEP} * c: node.id must be below {ID_STEP}, \
                 it is {node_id}"
            )
        })
    }

    /// Name of the listener.
    #[must_use]
    pub fn listener(&self) -> &str {
        &self.listener
    }

    /// All endpoints.
    #[must_use]
    pub fn all(&self) -> &[Endpoint] {
        &self.list
    }

    /// The addresses that this node registers in the cluster.
    #[must_use]
    pub fn addresses(&self) -> Vec<Address> {
        let address = |e: &Endpoint| Address {
            host: e.host.clone(),
            port: e.port,
        };
        self.list.iter().map(address).collect()
    }

    /// Endpoints and racks of this node, and of the other brokers that `tell` selects.
    #[must_use]
    pub(crate) fn of_cluster(&self, image: &Image, tell: impl Fn(&Broker) -> bool) -> Vec<(Endpoint, Option<String>)> {
        let mut all = Vec::new();
        for broker in image.brokers() {
            let registration = &broker.registration;
            if registration.node == self.node_id {
                let rack = &registration.rack;
                all.extend(self.list.iter().map(|e| (e.clone(), rack.clone())));
            } else if tell(broker) {
                all.extend(self.registered(broker).map(|e| (e, registration.rack.clone())));
            }
        }
        all
    }

    /// The first endpoint of a node, unless it is fenced.
    #[must_use]
    pub(crate) fn of_node(&self, image: &Image, node: NodeId) -> Option<Endpoint> {
        if node == self.node_id {
            return self.list.first().cloned();
        }
        let broker = image.broker(node).filter(|b| !b.fenced)?;
        self.registered(broker).next()
    }

    /// Addresses of another node for clients of this listener. A node without a listener of this
    /// name has none.
    fn addresses_of<'a>(&self, broker: &'a Broker) -> &'a [Address] {
        match broker.listeners.iter().find(|l| l.name == self.listener) {
            Some(listener) => &listener.addresses,
            // It has one listener, whose name it does not say.
            None if broker.listeners.is_empty() => &broker.registration.clients,
            None => &[],
        }
    }

    /// The endpoints at those addresses.
    fn registered(&self, broker: &Broker) -> impl Iterator<Item = Endpoint> {
        let addresses = self.addresses_of(broker).iter().enumerate();
        addresses.map(|(core, address)| Endpoint {
            id: broker.registration.node.0 + ID_STEP * core as i32,
            host: address.host.clone(),
            port: address.port,
        })
    }

    /// The endpoint of the controller and the group coordinator.
    ///
    /// # Panics
    /// Before the node listens for clients.
    #[must_use]
    pub fn coordinator(&self) -> &Endpoint {
        self.list.first().expect("clients come when the node listens")
    }

    /// Whether a broker id stands for this node or one of its cores.
    #[must_use]
    pub(crate) fn is_ours(&self, id: i32) -> bool {
        self.list.iter().any(|e| e.id == id)
    }

    /// Maps node ids to the broker ids that clients see for the leader and the replicas of a
    /// partition that `leader` leads. This node has the id of the partition's core if it leads. As
    /// a follower it has its own id, by which leaders name it to consumers in its rack (KIP-392).
    /// Another leader has its own id too, unless the topic is pinned.
    pub(crate) fn naming<'a>(
        &'a self,
        view: &View,
        topic: Uuid,
        partition: u32,
        leader: Option<NodeId>,
    ) -> impl Fn(&NodeId) -> i32 + use<'a> {
        let key = PartitionKey { topic, partition };
        let core = || view.placement.get(&key).and_then(|shard| self.list.get(shard.index()));
        let ours = (self.list.len() > 1 && leader == Some(self.node_id))
            .then(core)
            .flatten()
            .map_or(self.node_id.0, |e| e.id);
        let other = leader.filter(|leader| *leader != self.node_id && view.image.is_pinned(&topic));
        let pinned = other.and_then(|leader| Some((leader, self.reserved_for(&view.image, leader, key)?)));
        move |node| match pinned {
            Some((leader, id)) if leader == *node => id,
            _ if *node == self.node_id => ours,
            _ => node.0,
        }
    }

    /// The broker id of a core that another node reserves for a partition's topic. Only that node knows which of
    /// several has the partition, but each keeps the client away from other topics' load.
    fn reserved_for(&self, image: &Image, node: NodeId, key: PartitionKey) -> Option<i32> {
        let cores = Some(self.addresses_of(image.broker(node)?).len()).filter(|cores| *cores > 1)?;
        let reserved = Reserved::of(image, node, cores);
        let cores = &reserved.grant(&key.topic)?.cores;
        let core = cores[(key.partition as usize).checked_rem(cores.len())?];
        Some(node.0 + ID_STEP * core as i32)
    }
}

/// The brokers that are down: fenced, or with a process that seems to have died.
#[must_use]
pub fn down(image: &Image, suspects: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let fenced = image.brokers().filter(|b| b.fenced).map(|b| b.registration.node);
    fenced.chain(suspects.iter().copied()).collect()
}

/// The broker ids of the replicas that are on brokers that are down.
pub fn offline(replicas: &[NodeId], down: &BTreeSet<NodeId>, broker: impl Fn(&NodeId) -> i32) -> Vec<i32> {
    replicas.iter().filter(|n| down.contains(n)).map(broker).collect()
}

/// Time during which clients still see a fenced broker: a little more than librdkafka needs to ask
/// again while a leader is missing (`topic.metadata.refresh.fast.interval.ms`, 100 ms).
const JUST_LEFT: Duration = Duration::from_millis(120);

/// Brokers that were fenced a moment ago, and when.
///
/// librdkafka 2.16 drops a broker at once when Metadata leaves it out. If the same response is the
/// first one with the new leader, a partition may then have none until the next refresh, up to a
/// second later. So clients see the new leader first, and the old broker disappears a moment later.
/// It must not stay longer: requests to the dead broker wait in the client until the broker is
/// dropped (kernel-notes.md#metadata-during-an-election).
#[derive(Clone, Default, Debug)]
pub struct Departures {
    fenced: BTreeMap<NodeId, Instant>,
    latest: Option<Instant>,
}

impl Departures {
    /// Follows a change of the metadata.
    pub(crate) fn note(&mut self, old: &Image, new: &Image, now: Instant) {
        self.fenced
            .retain(|id, since| !new.is_active(*id) && now - *since < JUST_LEFT);
        let left = old.active().filter(|id| !new.is_active(*id));
        self.fenced.extend(left.map(|id| (id, now)));
        let has_left = |before: &Broker| {
            let after = new.broker(before.registration.node).filter(|after| !after.fenced);
            after.is_none_or(|after| after.registration.incarnation != before.registration.incarnation)
        };
        if self.latest.is_none() || old.brokers().any(|before| !before.fenced && has_left(before)) {
            self.latest = Some(now);
        }
    }

    /// When a broker was last fenced or restarted. This node's own start counts, because it has not
    /// seen what came before.
    pub(crate) fn latest(&self) -> Option<Instant> {
        self.latest
    }

    /// Whether clients see a broker: it is alive and not fenced, or was fenced a moment ago.
    #[must_use]
    pub(crate) fn tell_of(&self, broker: &Broker, suspects: &BTreeSet<NodeId>, now: Instant) -> bool {
        let id = broker.registration.node;
        match self.fenced.get(&id) {
            Some(since) if broker.fenced => now - *since < JUST_LEFT,
            _ => !broker.fenced && !suspects.contains(&id),
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::{ClientListener, MetadataRecord, Registration};

    use super::*;

    fn broker(node: i32, start: u64) -> MetadataRecord {
        MetadataRecord::Broker(Registration {
            node: NodeId(node),
            incarnation: [start as u8; 16],
            directory: [node as u8; 16],
            clients: vec![Address {
                host: "h".into(),
                port: 9092,
            }],
            peers: Vec::new(),
            rack: None,
            min_insync: 1,
            start,
            levels: (0, 1),
        })
    }

    #[test]
    fn a_broker_that_has_left_is_told_of_for_a_moment_longer() {
        let both = Image::default().apply(&[broker(1, 1), broker(2, 1)]);
        let one = both.apply(&[MetadataRecord::Fence { node: NodeId(2) }]);
        let back = one.apply(&[broker(2, 2)]);
        let us = Endpoints::one("PLAINTEXT", NodeId(1), "h".into(), 9091);
        let mut departures = Departures::default();
        let told = |image: &Image, departures: &Departures, suspects: &[i32], now| -> Vec<i32> {
            let suspects = suspects.iter().copied().map(NodeId).collect();
            let all = us.of_cluster(image, |broker| departures.tell_of(broker, &suspects, now));
            all.into_iter().map(|(e, _)| e.id).collect()
        };
        let now = Instant::now();
        assert_eq!(told(&both, &departures, &[], now), [1, 2]);
        assert_eq!(told(&both, &departures, &[2], now), [1], "it seems to have died");
        departures.note(&both, &one, now);
        assert_eq!(told(&one, &departures, &[2], now), [1, 2], "another leads now");
        // An unrelated change has no effect.
        departures.note(&one, &one, now + JUST_LEFT / 2);
        assert_eq!(told(&one, &departures, &[2], now + JUST_LEFT / 2), [1, 2]);
        assert_eq!(told(&one, &departures, &[2], now + JUST_LEFT), [1]);
        departures.note(&one, &back, now + JUST_LEFT);
        assert_eq!(told(&back, &departures, &[], now + JUST_LEFT), [1, 2]);
        departures.note(&back, &one, now + JUST_LEFT);
        assert_eq!(told(&one, &departures, &[], now + JUST_LEFT), [1, 2]);
    }

    #[test]
    fn the_latest_departure_is_a_start_a_fencing_or_a_restart() {
        let up = Image::default().apply(&[broker(2, 1)]);
        let fenced = up.apply(&[MetadataRecord::Fence { node: NodeId(2) }]);
        let has_left = |old: &Image, new: &Image| {
            let (mut departures, start) = (Departures::default(), Instant::now());
            departures.note(&Image::default(), old, start);
            assert_eq!(departures.latest(), Some(start));
            departures.note(old, new, start + JUST_LEFT);
            departures.latest() > Some(start)
        };
        assert!(has_left(&up, &fenced));
        assert!(has_left(&up, &up.apply(&[broker(2, 2)])));
        assert!(!has_left(&up, &up));
        assert!(!has_left(&fenced, &fenced));
        assert!(!has_left(&fenced, &fenced.apply(&[broker(2, 2)])));
    }

    #[test]
    fn one_address_keeps_the_nodes_id_and_cores_have_their_own() {
        let key = PartitionKey {
            topic: uuid::Uuid::nil(),
            partition: 7,
        };
        let mut view = View::default();
        view.placement.insert(key, millrace_engine::ShardId(1));
        let one = Endpoints::one("PLAINTEXT", NodeId(3), "h".into(), 9092);
        let named = |endpoints: &Endpoints, leader, node| {
            endpoints.naming(&view, key.topic, 7, Some(NodeId(leader)))(&NodeId(node))
        };
        assert_eq!(named(&one, 3, 3), 3);
        let cores = Endpoints::per_core("PLAINTEXT", NodeId(3), "h", &[9093, 9094]);
        assert_eq!(cores.coordinator().id, 3);
        assert_eq!(named(&cores, 3, 3), 100_003);
        assert_eq!(named(&cores, 3, 4), 4, "another node's core is not known here");
        assert_eq!(named(&cores, 4, 3), 3, "the leader names its followers by their nodes");
        assert!(cores.is_ours(100_003) && !cores.is_ours(100_004));
        assert_eq!(Endpoints::refuse_ids(NodeId(3), 2), None);
        assert!(Endpoints::refuse_ids(NodeId(100_000), 2).is_some());
    }

    #[test]
    fn clients_of_a_listener_are_told_its_addresses() {
        let address = |port| Address { host: "h".into(), port };
        let broker = |node: i32| {
            MetadataRecord::Broker(Registration {
                node: NodeId(node),
                incarnation: [1; 16],
                directory: [node as u8; 16],
                clients: vec![address(9092)],
                peers: Vec::new(),
                rack: None,
                min_insync: 1,
                start: 1,
                levels: (0, 2),
            })
        };
        let listener = |name: &str, port| ClientListener {
            name: name.into(),
            addresses: vec![address(port)],
        };
        let image = Image::default().apply(&[
            broker(1),
            broker(2),
            broker(3),
            MetadataRecord::Listeners {
                node: NodeId(2),
                listeners: vec![listener("PLAINTEXT", 9092), listener("OUTSIDE", 9093)],
            },
        ]);
        let told = |name: &str, port| -> Vec<u16> {
            let ours = Endpoints::one(name, NodeId(1), "h".into(), port);
            ours.of_cluster(&image, |_| true)
                .into_iter()
                .map(|(e, _)| e.port)
                .collect()
        };
        assert_eq!(told("OUTSIDE", 1), [1, 9093, 9092], "the third has one listener");
        assert_eq!(told("OTHER", 1), [1, 9092]);
    }
}
