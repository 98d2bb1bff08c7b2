//! `/console/history`: the load of the last minutes. Each node records its own all the time, so a
//! chart is complete when its page opens.
//!
//! Nodes take their samples at whole steps of the wall clock, so that their points can be added.

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use millrace_broker::{host::clock::now_ms, replication::calls::Channel};
use serde::{Deserialize, Serialize};

use super::{
    buckets::Latency,
    context::Console,
    http::{
        query::Query,
        reply::{Reply, json},
    },
    load::{self, CoreLoad, Sample},
    nodes::Unanswered,
    questions::Question,
    viewer::Viewer,
};

const STEP_MS: i64 = 5_000;
/// Points of a chart: 10 minutes.
const POINTS_MAX: i64 = 120;
/// Shortest time that a load is computed over.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Interval between checks of whether the broker has started.
const START_POLL: Duration = Duration::from_millis(100);

/// The loads of a node by the step at which they ended, which counts from 1970.
type Points = BTreeMap<i64, CoreLoad>;

/// What this node has recorded.
#[derive(Default)]
pub(super) struct RecordedHistory {
    points: RefCell<Points>,
    /// The last two samples, the older first.
    samples: RefCell<VecDeque<(Instant, Rc<Sample>)>>,
}

/// A node's response to [`Question::History`].
#[derive(Serialize, Deserialize)]
pub(super) struct NodeHistory {
    /// Its wall clock.
    now_ms: i64,
    points: Points,
}

/// The whole step that is nearest to a time.
fn nearest_step(ms: i64) -> i64 {
    ms.saturating_add(STEP_MS / 2).div_euclid(STEP_MS)
}

impl RecordedHistory {
    /// The latest sample that is old enough to compute rates from. It is empty after a start.
    pub(super) fn baseline(&self) -> Rc<Sample> {
        let samples = self.samples.borrow();
        let found = samples.iter().rfind(|(at, _)| at.elapsed() >= INTERVAL_MIN);
        found.map(|(_, sample)| Rc::clone(sample)).unwrap_or_default()
    }

    fn add(&self, step: i64, sample: Sample) {
        let mut points = self.points.borrow_mut();
        // Later steps exist if the clock was set back.
        points.retain(|known, _| (step - POINTS_MAX..step).contains(known));
        points.extend(CoreLoad::between(&self.baseline(), &sample).map(|load| (step, load)));
        let mut samples = self.samples.borrow_mut();
        samples.push_back((Instant::now(), Rc::new(sample)));
        if samples.len() > 2 {
            samples.pop_front();
        }
    }

    pub(super) fn answer(&self) -> Reply {
        json(&NodeHistory {
            now_ms: now_ms(),
            points: self.points.borrow().clone(),
        })
    }
}

/// Takes a sample at every step, as long as the process lives.
pub(super) async fn record(console: Rc<Console>) {
    while !console.monitor.shared.is_ready.load(Ordering::Acquire) {
        tokio::time::sleep(START_POLL).await;
    }
    let mut step = nearest_step(now_ms());
    loop {
        console.history.add(step, load::sample(&console).await);
        console.replicas.expire();
        // A timer that ends a little early must not repeat its step.
        let now = now_ms();
        step = (now + INTERVAL_MIN.as_millis() as i64).div_euclid(STEP_MS) + 1;
        tokio::time::sleep(Duration::from_millis((step * STEP_MS - now).unsigned_abs())).await;
    }
}

/// Each measure at each time of a chart.
type Series = BTreeMap<&'static str, Vec<Option<f64>>>;

fn series(loads: &[Option<CoreLoad>]) -> Series {
    let rate = |value: fn(&CoreLoad) -> f64| {
        let rounded = |load| (value(load) * 1e3).round() / 1e3;
        loads.iter().map(|load| load.as_ref().map(rounded)).collect()
    };
    let latency = |of: fn(&CoreLoad) -> Option<Latency>, percentile: fn(Latency) -> f64| {
        (loads.iter().map(|load| load.as_ref().and_then(of).map(percentile))).collect()
    };
    let (produce, fetch) = (
        |load: &CoreLoad| load.produce.latency(),
        |load: &CoreLoad| load.fetch.latency(),
    );
    Series::from([
        ("bytes_in", rate(|load| load.bytes_in)),
        ("records_in", rate(|load| load.records_in)),
        ("bytes_out", rate(|load| load.bytes_out)),
        ("requests", rate(|load| load.requests)),
        ("errors", rate(|load| load.errors)),
        ("busy", rate(CoreLoad::busy)),
        ("produce_p50", latency(produce, |latency| latency.p50)),
        ("produce_p99", latency(produce, |latency| latency.p99)),
        ("produce_p999", latency(produce, |latency| latency.p999)),
        ("fetch_p50", latency(fetch, |latency| latency.p50)),
        ("fetch_p99", latency(fetch, |latency| latency.p99)),
        ("fetch_p999", latency(fetch, |latency| latency.p999)),
    ])
}

impl NodeHistory {
    /// Its points of the last minutes, by the steps of a clock that showed `asked_ms` at the question.
    fn aligned(&self, asked_ms: i64) -> BTreeMap<i64, &CoreLoad> {
        let (now, shift) = (
            nearest_step(asked_ms),
            nearest_step(asked_ms.saturating_sub(self.now_ms)),
        );
        let shifted = (self.points.iter()).map(|(step, load)| (step.saturating_add(shift), load));
        shifted
            .filter(|(step, _)| (now - POINTS_MAX..=now + 1).contains(step))
            .collect()
    }
}

/// The steps of a chart. It ends before a point that only some nodes have taken so far, because the
/// sum would seem to drop there.
fn steps(nodes: &[BTreeMap<i64, &CoreLoad>]) -> Vec<i64> {
    let ends = || nodes.iter().filter_map(|points| points.keys().next_back().copied());
    let starts = nodes.iter().filter_map(|points| points.keys().next().copied());
    let (Some(first), Some(newest)) = (starts.min(), ends().max()) else {
        return Vec::new();
    };
    let last = newest - i64::from(ends().any(|end| end == newest - 1));
    (first.max(last - POINTS_MAX + 1)..=last).collect()
}

#[derive(Serialize)]
struct Charts<'a> {
    at_ms: i64,
    unanswered: &'a [Unanswered],
    step_ms: i64,
    times: Vec<i64>,
    cluster: Series,
    nodes: Vec<NodeSeries>,
}

#[derive(Serialize)]
struct NodeSeries {
    node: i32,
    #[serde(flatten)]
    series: Series,
}

pub(super) async fn of_cluster(console: &Rc<Console>, viewer: &Viewer, query: Query) -> Reply {
    query.finish()?;
    viewer.require_nodes()?;
    let ask = async || {
        console
            .ask_all(&viewer.view, Channel::ConsoleState, &Question::History)
            .await
    };
    let gathered = console.histories.get((), ask).await;
    let nodes: Vec<_> = (gathered.answers.iter())
        .map(|(_, history)| history.aligned(gathered.at_ms))
        .collect();
    let steps = steps(&nodes);
    let summed = |nodes: &[BTreeMap<i64, &CoreLoad>]| {
        let sum = |step| CoreLoad::sum(nodes.iter().filter_map(|points| points.get(step).copied()));
        series(&steps.iter().map(sum).collect::<Vec<_>>())
    };
    let each = (gathered.answers.iter().zip(nodes.chunks(1))).map(|((node, _), points)| NodeSeries {
        node: node.0,
        series: summed(points),
    });
    json(&Charts {
        at_ms: gathered.at_ms,
        unanswered: &gathered.unanswered,
        step_ms: STEP_MS,
        times: steps.iter().map(|step| step * STEP_MS).collect(),
        cluster: summed(&nodes),
        nodes: each.collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(now_ms: i64, steps: impl Iterator<Item = i64>) -> NodeHistory {
        let points = steps.map(|step| (step, CoreLoad::default())).collect();
        NodeHistory { now_ms, points }
    }

    #[test]
    fn charts_line_up_across_clocks_and_end_where_all_nodes_have_a_point() {
        let now = 1_000 * STEP_MS + 10;
        let chart = |nodes: &[NodeHistory]| {
            let steps = steps(&nodes.iter().map(|node| node.aligned(now)).collect::<Vec<_>>());
            steps.first().copied().zip(steps.last().copied())
        };
        let an_hour_ahead = || history(now + 3_600_000, 1_715..=1_720);
        assert_eq!(chart(&[an_hour_ahead()]), Some((995, 1_000)));
        assert_eq!(chart(&[an_hour_ahead(), history(now, 990..=999)]), Some((990, 999)));
        // A node whose samples have stopped does not hold the chart back.
        assert_eq!(chart(&[an_hour_ahead(), history(now, 0..=900)]), Some((881, 1_000)));
        assert_eq!(chart(&[history(i64::MIN, [i64::MIN, i64::MAX].into_iter())]), None);
    }
}
