//! The command `clients`, which the console asks too: who uses a node, and how much.
//!
//! Invariant: a viewer who may not describe the cluster gets only the clients of their own user. No row names a topic
//! that the viewer may not describe.

use std::{
    collections::{BTreeMap, HashMap},
    rc::Rc,
    sync::Arc,
};

use bytes::Bytes;
use millrace_cluster::{
    access::acl::{Acls, Operation, ResourceType},
    metadata::Image,
};
use millrace_engine::{host::Host, sync::concurrently};
use millrace_net::kafka::errors::ResponseError;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{health::Sight, topics::require_recent};
use crate::{
    commands::{Arguments, CommandError, json},
    kafka::{
        auth::authorizer::{Access, Authorizer},
        service::{
            Peer, Service,
            activity::{ClientName, ClientSample, Direction},
        },
    },
    node::services::NodePlatform,
    shard::view::View,
};

/// Clients in one node's response.
pub const CLIENTS_MAX: usize = 50_000;
/// Partitions in a client's row.
const BUSIEST_MAX: usize = 3;

/// Which clients are wanted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClientsQuery {
    /// `User:NAME`.
    pub user: Option<String>,
    pub client_id: Option<String>,
    /// Only clients that have lately written or read this topic. Their bytes are then those of the topic.
    pub topic: Option<String>,
    /// A part of any of the client's names, in lower case.
    pub text: Option<String>,
    /// The most clients, and the most topics, in the list. It is capped at [`CLIENTS_MAX`].
    pub limit: usize,
}

impl Arguments for ClientsQuery {
    const NAME: &'static str = "clients";
}

/// The clients of one node or several, the busiest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClientList {
    pub nodes: Vec<i32>,
    pub clients: Vec<ClientRow>,
    /// Sums of all clients that match, the busiest first.
    pub topics: Vec<TopicRates>,
    /// Clients beyond the limit, counted once on each node.
    pub left_out: usize,
    /// The viewer may see only the clients of their own user.
    pub is_own_only: bool,
    /// Those of `nodes` that cannot reach the quorum, and so may not know of all other nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_off: Vec<i32>,
}

/// Bytes a second, of the last 5 to 10 s.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rates {
    pub bytes_in: f64,
    pub bytes_out: f64,
}

impl Rates {
    fn add(&mut self, other: Self) {
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
    }

    #[must_use]
    pub fn sum(self) -> f64 {
        self.bytes_in + self.bytes_out
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TopicRates {
    pub topic: Arc<str>,
    #[serde(flatten)]
    pub rates: Rates,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartitionRates {
    pub topic: Arc<str>,
    pub partition: u32,
    #[serde(flatten)]
    pub rates: Rates,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LastError {
    /// Kafka's name.
    pub name: String,
    pub age_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClientRow {
    #[serde(flatten)]
    pub name: ClientName,
    /// 0 for a client that has left.
    pub connections: usize,
    #[serde(flatten)]
    pub rates: Rates,
    /// Whether it has written or read, in the last minutes, a topic that the viewer may see.
    pub is_producer: bool,
    pub is_consumer: bool,
    pub requests_per_s: f64,
    /// Since the client was first seen.
    pub errors: u64,
    pub last_error: Option<LastError>,
    /// Since the client was first seen, on the core that delayed it most.
    pub throttled_ms: u64,
    /// The part of the last seconds in which a quota delayed it, from 0 to 1.
    pub throttled_share: f64,
    /// Requests of the last seconds that do not wait on purpose, as a fetch does, and their latency.
    pub timed_requests: u64,
    pub latency_mean_us: u64,
    pub latency_max_us: u64,
    pub busiest_partitions: Vec<PartitionRates>,
    /// A core had no room to count all its partitions.
    pub lacks_partitions: bool,
}

impl ClientRow {
    /// A row without partitions.
    fn of(sample: &ClientSample) -> Self {
        let seconds = sample.window.as_secs_f64();
        let recent = &sample.recent;
        let last_error = sample.last_error.map(|(code, age)| LastError {
            name: ResponseError::from_code(code).map_or_else(|| code.to_string(), |error| format!("{error:?}")),
            age_ms: age.as_millis() as u64,
        });
        Self {
            name: ClientName::clone(&sample.name),
            connections: sample.connections,
            rates: Rates {
                bytes_in: recent.produced_bytes as f64 / seconds,
                bytes_out: recent.fetched_bytes as f64 / seconds,
            },
            is_producer: false,
            is_consumer: false,
            requests_per_s: recent.requests as f64 / seconds,
            errors: sample.total.errors,
            last_error,
            throttled_ms: sample.total.throttled.as_millis() as u64,
            throttled_share: (recent.throttled.as_secs_f64() / seconds).min(1.0),
            timed_requests: recent.timed_requests,
            latency_mean_us: recent.latency_sum.as_micros() as u64 / recent.timed_requests.max(1),
            latency_max_us: recent.latency_max.as_micros() as u64,
            busiest_partitions: Vec::new(),
            lacks_partitions: sample.lacks_partitions,
        }
    }

    /// Adds the same client on another core or node.
    fn add(&mut self, other: Self) {
        self.connections = self.connections.saturating_add(other.connections);
        self.rates.add(other.rates);
        self.is_producer |= other.is_producer;
        self.is_consumer |= other.is_consumer;
        self.requests_per_s += other.requests_per_s;
        self.errors = self.errors.saturating_add(other.errors);
        let errors = self.last_error.take().into_iter().chain(other.last_error);
        self.last_error = errors.min_by_key(|error| error.age_ms);
        self.throttled_ms = self.throttled_ms.max(other.throttled_ms);
        self.throttled_share = self.throttled_share.max(other.throttled_share);
        let latency_sum_us = self.latency_mean_us as f64 * self.timed_requests as f64
            + other.latency_mean_us as f64 * other.timed_requests as f64;
        self.timed_requests = self.timed_requests.saturating_add(other.timed_requests);
        self.latency_mean_us = (latency_sum_us / self.timed_requests.max(1) as f64) as u64;
        self.latency_max_us = self.latency_max_us.max(other.latency_max_us);
        self.busiest_partitions.extend(other.busiest_partitions);
        self.lacks_partitions |= other.lacks_partitions;
    }

    /// Adds up the entries of each partition, and keeps the busiest.
    fn keep_busiest_partitions(&mut self) {
        let all = &mut self.busiest_partitions;
        all.sort_unstable_by(|a, b| a.topic.cmp(&b.topic).then(a.partition.cmp(&b.partition)));
        all.dedup_by(|next, kept| {
            let is_same = next.topic == kept.topic && next.partition == kept.partition;
            if is_same {
                kept.rates.add(next.rates);
            }
            is_same
        });
        all.sort_by(|a, b| b.rates.sum().total_cmp(&a.rates.sum()));
        all.truncate(BUSIEST_MAX);
        all.shrink_to_fit();
    }
}

impl ClientList {
    /// Puts the lists of several nodes together. A node that has answered twice counts once.
    pub fn merge(lists: impl IntoIterator<Item = Self>) -> Self {
        let mut all = Self::default();
        for list in lists {
            if list.nodes.iter().any(|node| all.nodes.contains(node)) {
                continue;
            }
            all.nodes.extend(list.nodes);
            all.cut_off.extend(list.cut_off);
            all.clients.extend(list.clients);
            all.topics.extend(list.topics);
            all.left_out = all.left_out.saturating_add(list.left_out);
            all.is_own_only |= list.is_own_only;
        }
        all.add_up();
        all
    }

    /// Leaves one row for each client and topic, the busiest first.
    fn add_up(&mut self) {
        let mut rows = std::mem::take(&mut self.clients);
        rows.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        for row in rows {
            match self.clients.last_mut().filter(|last| last.name == row.name) {
                Some(last) => last.add(row),
                None => self.clients.push(row),
            }
        }
        self.clients.iter_mut().for_each(ClientRow::keep_busiest_partitions);
        // A throttled client may have sent nothing for many seconds, and is the one that is looked for.
        self.clients.sort_by(|a, b| {
            let is_throttled = |row: &ClientRow| row.throttled_share > 0.0;
            (is_throttled(b).cmp(&is_throttled(a)))
                .then(b.rates.sum().total_cmp(&a.rates.sum()))
                .then(b.requests_per_s.total_cmp(&a.requests_per_s))
        });
        let mut topics: BTreeMap<Arc<str>, Rates> = BTreeMap::new();
        for TopicRates { topic, rates } in self.topics.drain(..) {
            topics.entry(topic).or_default().add(rates);
        }
        (self.topics).extend(topics.into_iter().map(|(topic, rates)| TopicRates { topic, rates }));
        self.topics.sort_by(|a, b| b.rates.sum().total_cmp(&a.rates.sum()));
    }
}

/// What a client of Kafka's protocol may see, on any thread.
struct Rights<'a> {
    access: &'a Access,
    rules: &'a Authorizer,
    acls: &'a Acls,
}

impl Sight for Rights<'_> {
    fn allows(&self, wanted: Operation, resource: ResourceType, name: &str) -> bool {
        self.access.judge(self.rules, self.acls, wanted, resource, name)
    }
}

/// The topics that a query and its viewer select, each judged once.
struct Topics<'a, S> {
    image: &'a Image,
    sight: &'a S,
    wanted: Option<&'a str>,
    judged: HashMap<Uuid, Option<TopicRates>>,
}

impl<S: Sight> Topics<'_, S> {
    fn get(&mut self, id: Uuid) -> Option<&mut TopicRates> {
        let judge = || {
            let name = &self.image.topic_by_id(&id)?.name;
            let is_shown = self.wanted.is_none_or(|wanted| wanted == name) && self.sight.sees_topic(name);
            is_shown.then(|| TopicRates {
                topic: name.as_str().into(),
                rates: Rates::default(),
            })
        };
        self.judged.entry(id).or_insert_with(judge).as_mut()
    }
}

impl ClientsQuery {
    pub(crate) async fn run(
        self,
        service: &Rc<Service<impl NodePlatform>>,
        peer: &Peer,
    ) -> Result<Bytes, CommandError> {
        let is_cut_off = require_recent(service).await.is_err();
        // Each answer in progress has a copy of all clients.
        let _turn = service.listing.acquire(1).await;
        let shards = service.router.shards();
        let of_shard = |shard| service.router.call(service, shard, Service::sample_clients);
        let samples = concurrently(shards, (0..shards).map(of_shard)).await;
        let samples = samples.into_iter().collect::<Result<Vec<_>, _>>()?;
        let access = peer.access.copy();
        let clients = Arc::clone(&service.clients);
        let view = service.context.view();
        let answer = move || {
            let rights = Rights {
                access: &access,
                rules: &clients.authorizer,
                acls: view.image.acls(),
            };
            let mut list = self.select(samples.iter().flatten(), &view, &rights, &access.principal());
            list.cut_off.extend(is_cut_off.then_some(view.me.0));
            json(&list)
        };
        Ok(service.context.host.spawn_blocking(answer).await)
    }

    /// The wanted clients among those of a node's shards, as far as the viewer with this `principal` may see them.
    pub fn select<'a>(
        &self,
        samples: impl IntoIterator<Item = &'a ClientSample>,
        view: &View,
        sight: &impl Sight,
        principal: &str,
    ) -> ClientList {
        let is_own_only = !sight.sees_cluster(Operation::Describe);
        let mut topics = Topics {
            image: &view.image,
            sight,
            wanted: self.topic.as_deref(),
            judged: HashMap::new(),
        };
        let visible = (samples.into_iter()).filter(|sample| !is_own_only || *sample.name.user == *principal);
        let named = visible.filter(|sample| self.matches(&sample.name));
        let mut list = ClientList {
            nodes: vec![view.me.0],
            clients: named.filter_map(|sample| self.row(sample, &mut topics)).collect(),
            topics: topics.judged.into_values().flatten().collect(),
            left_out: 0,
            is_own_only,
            cut_off: Vec::new(),
        };
        list.add_up();
        let limit = self.limit.min(CLIENTS_MAX);
        list.left_out = list.clients.len().saturating_sub(limit);
        list.clients.truncate(limit);
        list.topics.truncate(limit);
        let is_allowed = |row: &ClientRow| !is_own_only || *row.name.user == *principal;
        assert!(
            list.clients.iter().all(is_allowed),
            "the list has another user's client"
        );
        let mut named = list.clients.iter().flat_map(|row| &row.busiest_partitions);
        debug_assert!(
            named.all(|busy| sight.sees_topic(&busy.topic)),
            "the list names a hidden topic"
        );
        list
    }

    fn matches(&self, name: &ClientName) -> bool {
        let has_text = |text: &String| {
            let names = [&*name.user, &name.client_id, &name.software, &name.address.to_string()];
            names.iter().any(|name| name.to_lowercase().contains(text))
        };
        self.user.as_ref().is_none_or(|user| **user == *name.user)
            && self.client_id.as_ref().is_none_or(|id| **id == *name.client_id)
            && self.text.as_ref().is_none_or(has_text)
    }

    /// `None` if the client does not use the wanted topic.
    fn row(&self, sample: &ClientSample, topics: &mut Topics<'_, impl Sight>) -> Option<ClientRow> {
        let mut row = ClientRow::of(sample);
        let mut visible = Rates::default();
        for partition in &sample.partitions {
            let Some(topic) = topics.get(partition.key.topic) else {
                continue;
            };
            let rate = partition.recent_bytes as f64 / sample.window.as_secs_f64();
            let mut rates = Rates::default();
            match partition.direction {
                Direction::Produced => {
                    rates.bytes_in = rate;
                    row.is_producer = true;
                }
                Direction::Fetched => {
                    rates.bytes_out = rate;
                    row.is_consumer = true;
                }
            }
            topic.rates.add(rates);
            visible.add(rates);
            row.busiest_partitions.push(PartitionRates {
                topic: Arc::clone(&topic.topic),
                partition: partition.key.partition,
                rates,
            });
        }
        if self.topic.is_some() {
            row.rates = visible;
        }
        (self.topic.is_none() || row.is_producer || row.is_consumer).then_some(row)
    }
}
