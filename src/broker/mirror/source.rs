//! Requests to a mirror's source: its topics, its offsets, and the commands of a Millrace cluster.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Waker,
    time::Duration,
};

use millrace_client::{Config, Error, Lane, ResponseError, Route, Transport, network::Network};
use millrace_engine::{pacer::SharedRate, sync::concurrently};
use millrace_net::kafka::messages::{
    ApiRequest, ApiVersionsRequest, FetchRequest, ListOffsetsRequest, MetadataRequest, MetadataResponse,
    fetch::{FetchPartition, FetchTopic, PartitionData},
    list_offsets::{ListOffsetsPartition, ListOffsetsTopic},
    metadata::{MetadataRequestTopic, MetadataResponsePartition, MetadataResponseTopic},
};
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::{
    api::{Action, Command, Refusal, Spec},
    error::MirrorError,
    relay::{Job, Relay},
};
use crate::{
    commands::{self, Arguments, CommandFailure, released},
    node::services::{NodePlatform, Surroundings},
};

/// Largest batch that is copied, with the rest of its response.
const RESPONSE_BYTES_MAX: usize = 128 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A topic's name and a partition's index.
pub(super) type Named = (String, i32);

/// An offset that ListOffsets finds.
#[derive(Clone, Copy, Debug)]
pub(super) enum Wanted {
    LogStart,
    LastStable,
    HighWatermark,
    /// Kafka tells it to a debugging consumer. Millrace responds with the high watermark.
    LogEnd,
    /// The first record from this time on, or -1.
    Time(i64),
}

/// A handle to a node's connections to one source, for any shard.
#[derive(Clone)]
pub(super) struct Source {
    jobs: flume::Sender<Job>,
    step: Waker,
    /// The source has rejected this client, whose file may have been corrected since.
    is_rejected: Arc<AtomicBool>,
    /// The addresses and the client file that it was started with.
    reach: Arc<(String, Option<String>)>,
    /// The bytes that the node's shards have fetched.
    pub rate: SharedRate,
}

pub(super) fn name_of(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_deref().unwrap_or_default()
}

pub(super) fn by_name(topics: &[MetadataResponseTopic]) -> BTreeMap<&str, &MetadataResponseTopic> {
    topics.iter().map(|topic| (name_of(topic), topic)).collect()
}

fn is_missing(topic: Option<&MetadataResponseTopic>) -> bool {
    topic.is_none_or(|topic| topic.error_code == ResponseError::UnknownTopicOrPartition.code())
}

/// A topic of the source's metadata, unless it is missing or has an error.
pub(super) fn check_exists<'a>(
    name: &str,
    topic: Option<&'a MetadataResponseTopic>,
) -> Result<&'a MetadataResponseTopic, MirrorError> {
    let topic = topic.filter(|_| !is_missing(topic)).ok_or_else(|| {
        MirrorError::refused(format!(
            "the source has no topic {name} that the mirror's user may see: check the name and the user's rights"
        ))
    })?;
    MirrorError::check(topic.error_code, || name.into()).map(|()| topic)
}

/// As [`check_exists`], for the original of a copy, which has the id `id`.
pub(super) fn check_same<'a>(
    mirror: &str,
    name: &str,
    id: Uuid,
    topic: Option<&'a MetadataResponseTopic>,
) -> Result<&'a MetadataResponseTopic, MirrorError> {
    let (fate, next) = match check_exists(name, topic) {
        Err(_) if is_missing(topic) => ("deleted", "delete it here and leave it out of the mirror"),
        Ok(found) if found.topic_id != id => ("deleted and created again", "replace it with `millrace mirror resync`"),
        same => return same,
    };
    let (mirror, topic) = (mirror.into(), name.into());
    Err(MirrorError::Orphan {
        mirror,
        topic,
        fate,
        next,
    })
}

/// A partition's leader, and its leader epoch.
pub(super) fn leader_of(topic: &MetadataResponseTopic, index: u32) -> Result<(i32, i32), MirrorError> {
    let is_it = |p: &&MetadataResponsePartition| p.partition_index == index as i32;
    // Brokers mostly list the partitions in order.
    let found = (topic.partitions.get(index as usize).filter(is_it)).or_else(|| topic.partitions.iter().find(is_it));
    (found
        .filter(|p| p.leader_id >= 0)
        .map(|p| (p.leader_id, p.leader_epoch)))
    .ok_or_else(|| MirrorError::not_yet("it has no leader at the source"))
}

impl Source {
    /// Reads the client file. The first request connects.
    pub(super) async fn start<P: NodePlatform>(peers: &P::Peers, spec: &Spec) -> Result<Self, MirrorError> {
        Self::start_with::<P>(peers, spec, false).await
    }

    /// As [`start`](Self::start). The source of a promoted mirror `may_be_gone`, which is not logged.
    pub(super) async fn start_with<P: NodePlatform>(
        peers: &P::Peers,
        spec: &Spec,
        may_be_gone: bool,
    ) -> Result<Self, MirrorError> {
        let config = Config::new(&spec.brokers)
            .expects_outage(may_be_gone)
            .client_id("millrace-mirror")
            .transport(Transport::Tcp)
            .request_timeout(REQUEST_TIMEOUT)
            .response_bytes_max(RESPONSE_BYTES_MAX);
        let ((jobs, inbox), file) = (flume::unbounded(), spec.client_file.as_ref().map(PathBuf::from));
        let step = (peers.run_client(config, file, |network| Relay::new(network, inbox))).await?;
        Ok(Self {
            jobs,
            step,
            is_rejected: Arc::default(),
            reach: Arc::new((spec.brokers.clone(), spec.client_file.clone())),
            rate: SharedRate::default(),
        })
    }

    /// Whether a mirror with this spec can go on using it.
    pub(super) fn serves(&self, spec: &Spec) -> bool {
        self.reach.0 == spec.brokers && self.reach.1 == spec.client_file
    }

    pub(super) fn is_rejected(&self) -> bool {
        self.is_rejected.load(Ordering::Relaxed)
    }

    /// Sends a request once, in the highest common version of `versions`. No route means any broker.
    pub(super) async fn ask<Q: ApiRequest + Send + 'static>(
        &self,
        route: Option<Route>,
        versions: std::ops::RangeInclusive<i16>,
        request: Q,
    ) -> Result<Q::Response, MirrorError> {
        let send =
            Box::new(
                move |network: &mut Network, route| match network.version::<Q>(route, *versions.end())? {
                    version if versions.contains(&version) => network.send(route, version, &request),
                    _ => Err(Error::unsupported(Q::KEY)),
                },
            );
        let (reply, response) = flume::bounded(1);
        self.jobs.send(Job { route, send, reply }).map_err(|_| Error::Closed)?;
        self.step.wake_by_ref();
        let response = response.recv_async().await.map_err(|_| Error::Closed)?;
        if let Err(Error::Authentication { .. } | Error::Tls { .. }) = response {
            self.is_rejected.store(true, Ordering::Relaxed);
        }
        Ok(response?.decode::<Q>()?)
    }

    /// The metadata of these topics, or of all. It fails unless the source is `cluster_id`, if that is known.
    pub(super) async fn metadata(
        &self,
        cluster_id: Option<&str>,
        topics: Option<Vec<&str>>,
    ) -> Result<MetadataResponse, MirrorError> {
        self.ask_metadata(cluster_id, topics, false).await
    }

    /// As [`metadata`](Self::metadata), with what the mirror's user may do to each topic.
    pub(super) async fn metadata_with_rights(
        &self,
        cluster_id: Option<&str>,
        topics: Option<Vec<&str>>,
    ) -> Result<MetadataResponse, MirrorError> {
        self.ask_metadata(cluster_id, topics, true).await
    }

    async fn ask_metadata(
        &self,
        cluster_id: Option<&str>,
        topics: Option<Vec<&str>>,
        include_topic_authorized_operations: bool,
    ) -> Result<MetadataResponse, MirrorError> {
        let by_name = |name: &str| MetadataRequestTopic {
            name: Some(name.into()),
            ..Default::default()
        };
        let request = MetadataRequest {
            topics: topics.map(|topics| topics.into_iter().map(by_name).collect()),
            allow_auto_topic_creation: false,
            include_topic_authorized_operations,
            ..Default::default()
        };
        // Version 10 has topic ids.
        let response = self.ask(None, 10..=12, request).await?;
        match (cluster_id, response.cluster_id.as_deref().unwrap_or_default()) {
            (Some(expected), found) if expected != found => Err(MirrorError::OtherCluster {
                expected: expected.into(),
                found: found.into(),
            }),
            _ => Ok(response),
        }
    }

    /// An offset of each partition, which is given with its leader and leader epoch.
    pub(super) async fn offsets(
        &self,
        partitions: impl Iterator<Item = (Named, (i32, i32))>,
        wanted: Wanted,
    ) -> Result<BTreeMap<Named, i64>, MirrorError> {
        let (replica_id, isolation_level, timestamp) = match wanted {
            Wanted::LogStart => (-1, 0, -2),
            Wanted::LastStable => (-1, 1, -1),
            Wanted::HighWatermark => (-1, 0, -1),
            Wanted::LogEnd => (-2, 0, -1),
            Wanted::Time(ms) => (-1, 0, ms),
        };
        let mut by_leader = BTreeMap::<i32, BTreeMap<String, Vec<ListOffsetsPartition>>>::new();
        let mut asked = Vec::new();
        for ((topic, partition_index), (leader, current_leader_epoch)) in partitions {
            if leader < 0 {
                return Err(MirrorError::not_yet(format!(
                    "{topic}-{partition_index} has no leader at the source"
                )));
            }
            asked.push((topic.clone(), partition_index));
            by_leader
                .entry(leader)
                .or_default()
                .entry(topic)
                .or_default()
                .push(ListOffsetsPartition {
                    partition_index,
                    current_leader_epoch,
                    timestamp,
                });
        }
        let ask = |(leader, topics): (i32, BTreeMap<String, _>)| {
            let topic = |(name, partitions): (String, _)| ListOffsetsTopic {
                name: name.into(),
                partitions,
            };
            let request = ListOffsetsRequest {
                replica_id,
                isolation_level,
                topics: topics.into_iter().map(topic).collect(),
                ..Default::default()
            };
            self.ask(Some(Route::new(leader, Lane::Main)), 5..=7, request)
        };
        let mut offsets = BTreeMap::new();
        for response in concurrently(by_leader.len().max(1), by_leader.into_iter().map(ask)).await {
            for topic in response?.topics {
                for found in topic.partitions {
                    MirrorError::check(found.error_code, || format!("{}-{}", topic.name, found.partition_index))?;
                    offsets.insert((topic.name.to_string(), found.partition_index), found.offset);
                }
            }
        }
        match asked.iter().find(|named| !offsets.contains_key(*named)) {
            Some((topic, index)) => Err(MirrorError::not_yet(format!(
                "the source tells no offset of {topic}-{index}"
            ))),
            None => Ok(offsets),
        }
    }

    /// That offset for all partitions of these topics.
    pub(super) async fn offsets_of(
        &self,
        topics: impl Iterator<Item = &MetadataResponseTopic>,
        wanted: Wanted,
    ) -> Result<BTreeMap<Named, i64>, MirrorError> {
        let partitions = topics.flat_map(|topic| {
            let named = |index| (name_of(topic).to_owned(), index);
            (topic.partitions.iter()).map(move |p| (named(p.partition_index), (p.leader_id, p.leader_epoch)))
        });
        self.offsets(partitions, wanted).await
    }

    /// Fetches partitions, each given with the name and id of its topic, and returns their parts of the
    /// response in that order. A fetch that waits has the connection of its `shard`.
    pub(super) async fn fetch(
        &self,
        (broker, shard): (i32, Option<usize>),
        partitions: Vec<(&str, Uuid, FetchPartition)>,
        max_bytes: i32,
        max_wait: Duration,
    ) -> Vec<Result<PartitionData, MirrorError>> {
        let topics = partitions.chunk_by(|a, b| a.1 == b.1).map(|run| FetchTopic {
            topic: run[0].0.into(),
            topic_id: run[0].1,
            partitions: run.iter().map(|(.., partition)| partition.clone()).collect(),
        });
        let request = FetchRequest {
            max_wait_ms: max_wait.as_millis() as i32,
            min_bytes: 1,
            max_bytes,
            topics: topics.collect(),
            ..Default::default()
        };
        let mut route = Route::new(broker, shard.map_or(Lane::Main, |_| Lane::Fetch));
        route.core = shard.unwrap_or(0) as u16;
        // Version 12 reports a divergence, and version 13 names topics by their ids.
        let response = self.ask(Some(route), 12..=13, request).await;
        let mut found = response.and_then(|response| {
            MirrorError::check(response.error_code, || "a fetch".into())?;
            let mut found = BTreeMap::new();
            for topic in response.responses {
                let named = || {
                    partitions
                        .iter()
                        .find(|(name, ..)| topic.topic == *name)
                        .map(|(_, id, _)| *id)
                };
                let id = Some(topic.topic_id).filter(|id| !id.is_nil()).or_else(named);
                found.extend(
                    topic
                        .partitions
                        .into_iter()
                        .map(|data| ((id, data.partition_index), data)),
                );
            }
            Ok(found)
        });
        let part = |(_, id, asked): &(&str, Uuid, FetchPartition)| {
            let data = found
                .as_mut()
                .map_err(|error| error.clone())?
                .remove(&(Some(*id), asked.partition));
            // A broker that throttles a client responds without any partition.
            data.ok_or_else(|| {
                MirrorError::not_yet("the source holds fetches back: raise the quota of the mirror's user")
            })
        };
        partitions.iter().map(part).collect()
    }

    /// Whether the source is a Millrace cluster.
    pub(super) async fn is_millrace(&self) -> Result<bool, MirrorError> {
        let request = ApiVersionsRequest {
            client_software_name: "millrace".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        let features = self.ask(None, 3..=3, request).await?.finalized_features;
        Ok(features.iter().any(|feature| feature.name == "millrace.version"))
    }

    /// Fails unless this Millrace cluster would accept a freeze from the mirror's user.
    pub(super) async fn check_freezes(&self, mirror: &str, in_stages: bool) -> Result<(), MirrorError> {
        let what = match in_stages {
            true => "a stage must freeze its topics at the source, which needs Millrace 0.3 or later there",
            false => "a promotion must freeze the source",
        };
        // No cluster has the empty id, so nothing changes.
        let (name, cluster_id, version) = (mirror.into(), String::new(), None);
        let action = match in_stages {
            true => Action::FreezeStage {
                cluster_id,
                topics: Vec::new(),
                version,
            },
            false => Action::Thaw {
                cluster_id,
                kept: [].into(),
                version,
            },
        };
        let tried = self.command::<serde::de::IgnoredAny>(&Command { name, action }).await;
        tried.map(drop).map_err(|error| error.about(what))
    }

    /// Runs a command in the source, which must be a Millrace cluster.
    pub(super) async fn command<T: DeserializeOwned>(&self, command: &Command) -> Result<T, MirrorError> {
        let refused = |CommandFailure { reason, is_passing, .. }| {
            MirrorError::from(Refusal { reason, is_passing }).about("the other cluster")
        };
        let request = command.request();
        let outcome = match self.ask(None, 0..=0, request.clone()).await {
            // Nothing was sent.
            Err(MirrorError::Source(Error::ApiUnsupported { .. })) => {
                let old = released::request(&request, None).map_err(refused)?;
                released::outcome(
                    &request,
                    &self.ask(None, released::VERSION..=released::VERSION, old).await?,
                )
            }
            response => commands::outcome(response?),
        };
        commands::result(outcome).map_err(refused)
    }
}
