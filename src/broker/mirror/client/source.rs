//! Requests to a mirror's source: its topics, its offsets, and the commands of a Millrace cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Waker,
    time::Duration,
};

use millrace_client::{
    Config, Error, Lane, ResponseError, Route, Transport,
    network::{Expect, Network},
};
use millrace_engine::{pacer::SharedRate, sync::concurrently};
use millrace_net::kafka::messages::{
    ApiRequest, ApiVersionsRequest, ApiVersionsResponse, FetchRequest, FetchResponse, ListOffsetsRequest,
    MetadataRequest, MetadataResponse, OffsetFetchRequest,
    fetch::{FetchPartition, PartitionData},
    list_offsets::{ListOffsetsPartition, ListOffsetsTopic},
    metadata::{MetadataRequestTopic, MetadataResponsePartition, MetadataResponseTopic},
};
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::{
    relay::{Job, Relay},
    session::{self, FetchedPartition},
};
use crate::{
    commands::{self, Arguments, CommandFailure},
    mirror::model::{
        api::{Action, Command, MirrorRefusal, Spec},
        error::MirrorError,
        selection::Selection,
    },
    node::services::{NodePlatform, Surroundings},
};

/// Largest batch that is copied, with the rest of its response.
const RESPONSE_BYTES_MAX: usize = 128 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Version 7 has leader epochs, version 8 the user's rights, and version 10 topic ids.
const METADATA: RangeInclusive<i16> = 7..=12;
const METADATA_WITH_RIGHTS: i16 = 8;
const FETCH: RangeInclusive<i16> = 11..=FETCH_BY_ID;
/// The first version of Fetch that reports a divergence, and the first that names topics by their ids.
pub(in crate::mirror) const FETCH_WITH_DIVERGENCE: i16 = 12;
pub(in crate::mirror) const FETCH_BY_ID: i16 = 13;
/// Version 4 has leader epochs.
const LIST_OFFSETS: RangeInclusive<i16> = 4..=7;
/// Version 7 waits for open transactions.
pub(in crate::mirror) const OFFSET_FETCH: RangeInclusive<i16> = 7..=7;

/// A topic's name and a partition's index.
pub(in crate::mirror) type Named = (String, i32);

/// An offset that ListOffsets finds.
#[derive(Clone, Copy, Debug)]
pub(in crate::mirror) enum Wanted {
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
pub(in crate::mirror) struct Source {
    jobs: flume::Sender<Job>,
    step: Waker,
    /// The source has rejected this client, whose file may have been corrected since.
    is_rejected: Arc<AtomicBool>,
    /// When it was last asked, the source was a Millrace cluster.
    was_millrace: Arc<AtomicBool>,
    /// The addresses and the client file that it was started with.
    reach: Arc<(String, Option<String>)>,
    /// The lines of the client file that may not do what they should.
    pub warnings: Arc<[String]>,
    /// The bytes that the node's shards have fetched.
    pub rate: SharedRate,
}

pub(in crate::mirror) fn name_of(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_deref().unwrap_or_default()
}

pub(in crate::mirror) fn by_name(topics: &[MetadataResponseTopic]) -> BTreeMap<&str, &MetadataResponseTopic> {
    topics.iter().map(|topic| (name_of(topic), topic)).collect()
}

pub(in crate::mirror) fn is_missing(topic: Option<&MetadataResponseTopic>) -> bool {
    topic.is_none_or(|topic| topic.error_code == ResponseError::UnknownTopicOrPartition.code())
}

/// The own dead-letter topics of `topics` that the source has.
pub(in crate::mirror) fn letters_among<'a>(
    found: &BTreeMap<&'a str, &MetadataResponseTopic>,
    selection: &Selection,
    topics: &BTreeSet<&str>,
) -> Vec<&'a str> {
    let hidden = ResponseError::TopicAuthorizationFailed.code();
    let letters = topics
        .iter()
        .filter_map(|topic| found.get_key_value(&*selection.letters_of(topic)?));
    let existing = letters.filter(|(_, letters)| !is_missing(Some(letters)) && letters.error_code != hidden);
    existing.map(|(name, _)| *name).collect()
}

/// A topic of the source's metadata, unless it is missing or has an error.
pub(in crate::mirror) fn check_exists<'a>(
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

/// Whether two ids may be those of one topic. A source without ids tells nil, and may get them in an upgrade.
pub(in crate::mirror) fn may_be_same(one: Uuid, other: Uuid) -> bool {
    one == other || one.is_nil() || other.is_nil()
}

/// As [`check_exists`], for the original of a copy, which has the id `id`.
pub(in crate::mirror) fn check_same<'a>(
    mirror: &str,
    name: &str,
    id: Uuid,
    topic: Option<&'a MetadataResponseTopic>,
) -> Result<&'a MetadataResponseTopic, MirrorError> {
    let (fate, next) = match check_exists(name, topic) {
        Err(_) if is_missing(topic) => ("deleted", "delete it here and leave it out of the mirror"),
        Ok(found) if !may_be_same(found.topic_id, id) => {
            ("deleted and created again", "replace it with `millrace mirror resync`")
        }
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
pub(in crate::mirror) fn leader_of(topic: &MetadataResponseTopic, index: u32) -> Result<(i32, i32), MirrorError> {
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
    /// The source of a promoted mirror `may_be_gone`, which is not logged.
    pub(in crate::mirror) async fn start<P: NodePlatform>(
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
        let step = (peers.run_client(config, file.clone(), |network| Relay::new(network, inbox))).await?;
        let warnings = match file {
            Some(file) => peers.client_file_warnings(file).await,
            None => Vec::new(),
        };
        Ok(Self {
            jobs,
            step,
            is_rejected: Arc::default(),
            was_millrace: Arc::default(),
            reach: Arc::new((spec.brokers.clone(), spec.client_file.clone())),
            warnings: warnings.into(),
            rate: SharedRate::default(),
        })
    }

    /// Whether a mirror with this spec can go on using it.
    pub(in crate::mirror) fn serves(&self, spec: &Spec) -> bool {
        self.reach.0 == spec.brokers && self.reach.1 == spec.client_file
    }

    pub(in crate::mirror) fn is_rejected(&self) -> bool {
        self.is_rejected.load(Ordering::Relaxed)
    }

    /// Makes a failure to connect final, for a command that was just given the address, and adds what may be wrong
    /// with the client file.
    pub(in crate::mirror) fn explain(&self, error: MirrorError) -> MirrorError {
        let is_unconnected = matches!(&error, MirrorError::Source(error) if error.code().is_none());
        let causes = self.warnings.iter().filter(|_| is_unconnected);
        causes.fold(error.unless_connected(), |error, cause| error.with_note(cause))
    }

    /// Sends a request once, in the highest common version of `versions`. No route means any broker.
    pub(in crate::mirror) async fn ask<Q: ApiRequest + Send + 'static>(
        &self,
        route: Option<Route>,
        versions: RangeInclusive<i16>,
        request: Q,
    ) -> Result<Q::Response, MirrorError> {
        Ok(self
            .ask_in_version(route, versions, Expect::Response, move |_| request)
            .await?
            .1)
    }

    /// As [`ask`](Self::ask), with a request that is made for the version, which is returned too.
    async fn ask_in_version<Q: ApiRequest>(
        &self,
        route: Option<Route>,
        versions: RangeInclusive<i16>,
        expect: Expect,
        request: impl FnOnce(i16) -> Q + Send + 'static,
    ) -> Result<(i16, Q::Response), MirrorError> {
        let send = Box::new(move |network: &mut Network, route| {
            if let Some(offered) = network.api_versions(route) {
                MirrorError::check_offered(offered, Q::KEY, versions.clone())?;
            }
            let version = network.version::<Q>(route, *versions.end())?;
            Ok(network.send_as(route, version, &request(version), expect)?)
        });
        let (reply, response) = flume::bounded(1);
        self.jobs.send(Job { route, send, reply }).map_err(|_| Error::Closed)?;
        self.step.wake_by_ref();
        let response = response.recv_async().await.map_err(|_| Error::Closed)?;
        if let Err(MirrorError::Source(
            Error::Authentication { .. } | Error::Tls { .. } | Error::Token { .. } | Error::Kerberos { .. },
        )) = response
        {
            self.is_rejected.store(true, Ordering::Relaxed);
        }
        let response = response?;
        Ok((response.version(), response.decode::<Q>()?))
    }

    /// The metadata of these topics, or of all. It fails unless the source is `cluster_id`, if that is known.
    pub(in crate::mirror) async fn metadata(
        &self,
        cluster_id: Option<&str>,
        topics: Option<Vec<&str>>,
    ) -> Result<MetadataResponse, MirrorError> {
        self.ask_metadata(None, cluster_id, topics, false).await
    }

    /// As [`metadata`](Self::metadata), with what the mirror's user may do to each topic, if the source tells.
    pub(in crate::mirror) async fn metadata_with_rights(
        &self,
        cluster_id: Option<&str>,
        topics: Option<Vec<&str>>,
    ) -> Result<MetadataResponse, MirrorError> {
        self.ask_metadata(None, cluster_id, topics, true).await
    }

    /// As [`metadata`](Self::metadata), from one broker.
    pub(in crate::mirror) async fn metadata_at(
        &self,
        route: Route,
        cluster_id: &str,
        topics: Vec<&str>,
    ) -> Result<MetadataResponse, MirrorError> {
        self.ask_metadata(Some(route), Some(cluster_id), Some(topics), false)
            .await
    }

    async fn ask_metadata(
        &self,
        route: Option<Route>,
        cluster_id: Option<&str>,
        topics: Option<Vec<&str>>,
        has_rights: bool,
    ) -> Result<MetadataResponse, MirrorError> {
        let by_name = |name: &str| MetadataRequestTopic {
            name: Some(name.into()),
            ..Default::default()
        };
        let topics = topics.map(|topics| topics.into_iter().map(by_name).collect());
        let request = move |version| MetadataRequest {
            topics,
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: has_rights && version >= METADATA_WITH_RIGHTS,
            ..Default::default()
        };
        let (_, response) = self.ask_in_version(route, METADATA, Expect::Response, request).await?;
        match (cluster_id, response.cluster_id.as_deref().unwrap_or_default()) {
            (Some(expected), found) if expected != found => Err(MirrorError::OtherCluster {
                expected: expected.into(),
                found: found.into(),
            }),
            _ => Ok(response),
        }
    }

    /// An offset of each partition, which is given with its leader and leader epoch.
    pub(in crate::mirror) async fn offsets(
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
            self.ask(Some(Route::new(leader, Lane::Main)), LIST_OFFSETS, request)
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
    pub(in crate::mirror) async fn offsets_of(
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

    /// Sends a fetch, which names its topics by their ids if it `has_ids` and the source can. `throttle` is that of the
    /// route's last response. Returns the version with the response.
    pub(in crate::mirror) async fn send_fetch(
        &self,
        (route, throttle): (Route, Duration),
        has_ids: bool,
        mut request: FetchRequest,
    ) -> Result<(i16, FetchResponse), MirrorError> {
        let highest = if has_ids { FETCH_BY_ID } else { FETCH_BY_ID - 1 };
        let in_version = move |version| {
            if version < FETCH_WITH_DIVERGENCE {
                let partitions = request.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
                partitions.for_each(|partition| partition.last_fetched_epoch = -1);
            }
            request
        };
        // Millrace may leave a connection unread for twice the time that it has told.
        let expect = Expect::ResponseAfter(2 * throttle);
        self.ask_in_version(Some(route), *FETCH.start()..=highest, expect, in_version)
            .await
    }

    /// Fetches partitions without a session, each given with the name and id of its topic, and returns their parts of
    /// the response in that order. A fetch that waits has the connection of its `shard`.
    pub(in crate::mirror) async fn fetch(
        &self,
        (broker, shard): (i32, Option<usize>),
        partitions: Vec<(&str, Uuid, FetchPartition)>,
        max_bytes: i32,
        max_wait: Duration,
    ) -> Vec<Result<PartitionData, MirrorError>> {
        let entry = |(topic, topic_id, partition): (&str, _, _)| FetchedPartition {
            topic: topic.into(),
            topic_id,
            partition,
        };
        let entries = Vec::from_iter(partitions.into_iter().map(entry));
        let request = FetchRequest {
            max_wait_ms: max_wait.as_millis() as i32,
            min_bytes: 1,
            max_bytes,
            ..session::request_for(&entries)
        };
        let mut route = Route::new(broker, shard.map_or(Lane::Main, |_| Lane::Fetch));
        route.core = shard.unwrap_or(0) as u16;
        let parts = async {
            let (_, response) = self
                .send_fetch((route, Duration::ZERO), session::have_ids(&entries), request)
                .await?;
            MirrorError::check(response.error_code, || "a fetch".into())?;
            Ok::<_, MirrorError>(session::parts_of(&entries, response))
        };
        // A broker that throttles a client responds without any partition.
        let held_back = || MirrorError::not_yet("the source holds fetches back: raise the quota of the mirror's user");
        match parts.await {
            Ok(parts) => parts.into_iter().map(|part| part.ok_or_else(held_back)).collect(),
            Err(error) => vec![Err(error); entries.len()],
        }
    }

    async fn versions(&self) -> Result<ApiVersionsResponse, MirrorError> {
        let request = ApiVersionsRequest {
            client_software_name: "millrace".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        self.ask(None, 0..=3, request).await
    }

    /// Fails if the source lacks an API that a mirror may need only after it is created.
    pub(in crate::mirror) async fn check_apis(&self) -> Result<(), MirrorError> {
        let offered = self.versions().await?;
        MirrorError::check_offered(&offered, FetchRequest::KEY, FETCH)?;
        MirrorError::check_offered(&offered, ListOffsetsRequest::KEY, LIST_OFFSETS)?;
        MirrorError::check_offered(&offered, OffsetFetchRequest::KEY, OFFSET_FETCH)
    }

    /// Whether the source is a Millrace cluster.
    pub(in crate::mirror) async fn is_millrace(&self) -> Result<bool, MirrorError> {
        let features = self.versions().await?.finalized_features;
        let is_millrace = features.iter().any(|feature| feature.name == "millrace.version");
        self.was_millrace.store(is_millrace, Ordering::Relaxed);
        Ok(is_millrace)
    }

    /// As [`is_millrace`](Self::is_millrace), without a round trip if the last answer was yes.
    pub(in crate::mirror) async fn may_be_millrace(&self) -> Result<bool, MirrorError> {
        Ok(self.was_millrace.load(Ordering::Relaxed) || self.is_millrace().await?)
    }

    /// Fails unless this Millrace cluster would accept a freeze from the mirror's user.
    pub(in crate::mirror) async fn check_freezes(&self, mirror: &str, in_stages: bool) -> Result<(), MirrorError> {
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
    pub(in crate::mirror) async fn command<T: DeserializeOwned>(&self, command: &Command) -> Result<T, MirrorError> {
        let refused = |CommandFailure { reason, is_passing, .. }| {
            MirrorError::from(MirrorRefusal { reason, is_passing }).about("the other cluster")
        };
        let request = command.request();
        let outcome = match self.ask(None, 0..=0, request.clone()).await {
            // Nothing was sent.
            Err(MirrorError::Lacks { .. }) => Err(CommandFailure::unserved(&request)),
            response => commands::outcome(response?),
        };
        commands::result(outcome).map_err(refused)
    }
}
