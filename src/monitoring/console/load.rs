//! The load of a node: the difference between two samples of its shards' counters. The cost of a
//! sample does not depend on the number of partitions.

use std::{
    collections::BTreeMap,
    rc::Rc,
    time::{Duration, Instant},
};

use millrace_broker::kafka::service::{Service, api_stats::ApiReport};
use millrace_net::kafka::{apis::Api, errors::ResponseError};
use serde::{Deserialize, Serialize};

use super::{buckets::Buckets, context::Console};

/// The error codes in an API's responses with their counts, without those that only tell a client
/// the next step of a join, a handshake or a command.
pub(super) fn errors(report: &ApiReport) -> impl Iterator<Item = (i16, u64)> {
    use ResponseError::{
        CoordinatorLoadInProgress, MemberIdRequired, OperationNotAttempted, RebalanceInProgress, UnsupportedVersion,
    };
    let is_normal = |code: i16| match ResponseError::from_code(code) {
        Some(MemberIdRequired | RebalanceInProgress | CoordinatorLoadInProgress) => true,
        Some(UnsupportedVersion) => report.api == Api::ApiVersions,
        Some(OperationNotAttempted) => report.api == Api::AdminCommand,
        _ => false,
    };
    let all = report.errors.iter().map(|(code, count)| (*code, *count));
    all.filter(move |(code, _)| !is_normal(*code))
}

/// The requests of one API.
pub(super) struct Requests {
    pub api: Api,
    pub latencies: Buckets,
    pub errors: BTreeMap<i16, u64>,
}

/// The counters of a shard since it started.
pub(super) struct Counters {
    at: Instant,
    busy: Duration,
    produced_bytes: u64,
    produced_records: u64,
    appended_bytes: u64,
    read_bytes: u64,
    flushes: Buckets,
    pub requests: Vec<Requests>,
}

/// The counters of each shard, or none if it has not responded.
pub(super) type Sample = Vec<Option<Counters>>;

pub(super) async fn sample(console: &Console) -> Sample {
    let copy = |service: Rc<Service>| async move {
        let counters = service.context.engine.counters();
        let numbers = Counters {
            at: Instant::now(),
            busy: millrace_runtime::busy(),
            produced_bytes: counters.produced_bytes.get(),
            produced_records: counters.produced_records.get(),
            appended_bytes: counters.bytes_in.get(),
            read_bytes: counters.read_bytes.get(),
            flushes: Buckets::default(),
            requests: Vec::new(),
        };
        (numbers, counters.journal_writes.snapshot(), service.stats.by_api())
    };
    let requests = |report: &ApiReport| Requests {
        api: report.api,
        latencies: Buckets::of(&report.latencies),
        errors: errors(report).collect(),
    };
    let condensed = console.on_shards(copy).await.into_iter().map(|copied| {
        let (numbers, flushes, reports) = copied?;
        Some(Counters {
            flushes: Buckets::of(&flushes),
            requests: reports.iter().map(requests).collect(),
            ..numbers
        })
    });
    condensed.collect()
}

/// What a shard did between two samples.
#[derive(Clone, Copy)]
pub(super) struct Interval<'a> {
    earlier: &'a Counters,
    later: &'a Counters,
}

impl<'a> Interval<'a> {
    /// The interval of one shard, if it is in both samples.
    pub(super) fn of(earlier: &'a Sample, later: &'a Sample, shard: usize) -> Option<Self> {
        let (earlier, later) = (earlier.get(shard)?.as_ref()?, later.get(shard)?.as_ref()?);
        (later.at > earlier.at).then_some(Self { earlier, later })
    }

    pub(super) fn per_second(&self, count: f64) -> f64 {
        count / (self.later.at - self.earlier.at).as_secs_f64()
    }

    fn rate(&self, count: impl Fn(&Counters) -> u64) -> f64 {
        self.per_second(count(self.later).saturating_sub(count(self.earlier)) as f64)
    }

    /// From 0 to 1.
    pub(super) fn busy(&self) -> f64 {
        (self.per_second(self.later.busy.saturating_sub(self.earlier.busy).as_secs_f64())).min(1.0)
    }

    /// Bytes per second from producers and from leaders.
    pub(super) fn bytes_appended(&self) -> f64 {
        self.rate(|counters| counters.appended_bytes)
    }

    pub(super) fn bytes_out(&self) -> f64 {
        self.rate(|counters| counters.read_bytes)
    }

    pub(super) fn flushes(&self) -> Buckets {
        self.later.flushes.since(&self.earlier.flushes)
    }

    pub(super) fn latencies(&self, api: Api) -> Buckets {
        let find = |counters: &'a Counters| counters.requests.iter().find(|requests| requests.api == api);
        match (find(self.earlier), find(self.later)) {
            (Some(earlier), Some(later)) => later.latencies.since(&earlier.latencies),
            (None, Some(later)) => later.latencies.clone(),
            (_, None) => Buckets::default(),
        }
    }

    fn load(&self) -> CoreLoad {
        CoreLoad {
            cores: 1.0,
            busy_cores: self.busy(),
            bytes_in: self.rate(|counters| counters.produced_bytes),
            records_in: self.rate(|counters| counters.produced_records),
            bytes_out: self.bytes_out(),
            requests: self.rate(|counters| counters.requests.iter().map(|api| api.latencies.count() as u64).sum()),
            errors: self.rate(|counters| counters.requests.iter().flat_map(|api| api.errors.values()).sum()),
            produce: self.latencies(Api::Produce),
            fetch: self.latencies(Api::Fetch),
        }
    }
}

/// What some cores did in some seconds. Rates are per second.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct CoreLoad {
    cores: f64,
    busy_cores: f64,
    /// From producers.
    pub bytes_in: f64,
    pub records_in: f64,
    /// To consumers.
    pub bytes_out: f64,
    pub requests: f64,
    pub errors: f64,
    pub produce: Buckets,
    pub fetch: Buckets,
}

impl CoreLoad {
    /// The load of a node, unless a shard is missing from one of the samples.
    pub(super) fn between(earlier: &Sample, later: &Sample) -> Option<Self> {
        let shards = (0..later.len()).map(|shard| Some(Interval::of(earlier, later, shard)?.load()));
        Self::sum(&shards.collect::<Option<Vec<_>>>()?)
    }

    /// None if there are no loads.
    pub(super) fn sum<'a>(loads: impl IntoIterator<Item = &'a Self>) -> Option<Self> {
        let mut loads = loads.into_iter();
        let mut sum = loads.next()?.clone();
        for load in loads {
            sum.cores += load.cores;
            sum.busy_cores += load.busy_cores;
            sum.bytes_in += load.bytes_in;
            sum.records_in += load.records_in;
            sum.bytes_out += load.bytes_out;
            sum.requests += load.requests;
            sum.errors += load.errors;
            sum.produce.add(&load.produce);
            sum.fetch.add(&load.fetch);
        }
        Some(sum)
    }

    /// The mean of the cores, from 0 to 1.
    pub(super) fn busy(&self) -> f64 {
        self.busy_cores / self.cores
    }
}
