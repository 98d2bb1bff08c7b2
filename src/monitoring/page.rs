//! Metrics as text in the OpenMetrics format, which Prometheus reads.

use std::fmt;

use hdrhistogram::Histogram;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, text},
    metrics::MetricType,
    registry::{Registry, Unit},
};

/// Content type of the text.
pub(super) const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Upper bounds of the buckets that latencies are put in, µs: 50 µs to 10 s.
pub(super) const BUCKETS_US: [u64; 17] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    5_000_000, 10_000_000,
];

/// Names and values that tell the samples of a metric apart.
pub(super) type Labels = Vec<(&'static str, String)>;

/// Clients choose the names of groups. A NUL has no escape, and Prometheus refuses a text that has one.
fn without_nul(mut labels: Labels) -> Labels {
    for (_, value) in labels.iter_mut().filter(|(_, value)| value.contains('\0')) {
        *value = value.replace('\0', "\u{fffd}");
    }
    labels
}

#[derive(Debug)]
enum Value {
    Counter(f64),
    Gauge(f64),
    Histogram {
        sum: f64,
        count: u64,
        buckets: Vec<(f64, u64)>,
    },
}

impl Value {
    fn encode(&self, encoder: &mut MetricEncoder<'_>) -> Result<(), fmt::Error> {
        match self {
            Self::Counter(value) => encoder.encode_counter::<NoLabelSet, _, f64>(value, None),
            Self::Gauge(value) => encoder.encode_gauge(value),
            Self::Histogram { sum, count, buckets } => {
                encoder.encode_histogram::<NoLabelSet>(*sum, *count, buckets, None)
            }
        }
    }
}

#[derive(Debug)]
struct Family {
    name: &'static str,
    help: &'static str,
    unit: Option<Unit>,
    samples: Vec<(Labels, Value)>,
}

/// Metrics that are to be written.
#[derive(Debug, Default)]
pub(super) struct Page(Vec<Family>);

impl Page {
    fn add(
        &mut self,
        name: &'static str,
        help: &'static str,
        unit: Option<Unit>,
        samples: impl Iterator<Item = (Labels, Value)>,
    ) {
        let samples: Vec<_> = samples.map(|(labels, value)| (without_nul(labels), value)).collect();
        if !samples.is_empty() {
            self.0.push(Family {
                name,
                help,
                unit,
                samples,
            });
        }
    }

    /// Numbers that only grow. The name gets the unit and `_total` at its end.
    pub(super) fn counters(
        &mut self,
        name: &'static str,
        help: &'static str,
        unit: Option<Unit>,
        samples: impl IntoIterator<Item = (Labels, f64)>,
    ) {
        let samples = samples
            .into_iter()
            .map(|(labels, value)| (labels, Value::Counter(value)));
        self.add(name, help, unit, samples);
    }

    /// Numbers of this moment. The name gets the unit at its end.
    pub(super) fn gauges(
        &mut self,
        name: &'static str,
        help: &'static str,
        unit: Option<Unit>,
        samples: impl IntoIterator<Item = (Labels, f64)>,
    ) {
        let samples = samples.into_iter().map(|(labels, value)| (labels, Value::Gauge(value)));
        self.add(name, help, unit, samples);
    }

    /// Latencies, noted in µs and shown in seconds.
    pub(super) fn latencies<'a>(
        &mut self,
        name: &'static str,
        help: &'static str,
        samples: impl IntoIterator<Item = (Labels, &'a Histogram<u64>)>,
    ) {
        let samples = samples.into_iter().map(|(labels, all)| (labels, in_buckets(all)));
        self.add(name, help, Some(Unit::Seconds), samples);
    }

    /// The text.
    ///
    /// # Errors
    /// None that could happen: the text is in memory.
    pub(super) fn write(self) -> Result<String, fmt::Error> {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(self));
        let mut text = String::new();
        text::encode(&mut text, &registry)?;
        Ok(text)
    }
}

/// Latencies in each bucket, and at last those beyond all.
pub(super) fn counts(latencies: &Histogram<u64>) -> [u64; BUCKETS_US.len() + 1] {
    let mut counts = [0; BUCKETS_US.len() + 1];
    for recorded in latencies.iter_recorded() {
        let bucket = BUCKETS_US.partition_point(|bound| *bound < recorded.value_iterated_to());
        counts[bucket] += recorded.count_at_value();
    }
    counts
}

fn in_buckets(latencies: &Histogram<u64>) -> Value {
    let sums = latencies.iter_recorded();
    let sum_us: f64 = (sums.map(|r| r.value_iterated_to() as f64 * r.count_at_value() as f64)).sum();
    let bounds = BUCKETS_US.iter().map(|us| *us as f64 / 1e6).chain([f64::INFINITY]);
    Value::Histogram {
        sum: sum_us / 1e6,
        count: latencies.len(),
        buckets: bounds.zip(counts(latencies)).collect(),
    }
}

impl Collector for Page {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        for family in &self.0 {
            let kind = match family.samples.first() {
                Some((_, Value::Counter(_))) => MetricType::Counter,
                Some((_, Value::Histogram { .. })) => MetricType::Histogram,
                _ => MetricType::Gauge,
            };
            let mut metric = encoder.encode_descriptor(family.name, family.help, family.unit.as_ref(), kind)?;
            for (labels, value) in &family.samples {
                match &labels[..] {
                    [] => value.encode(&mut metric)?,
                    _ => value.encode(&mut metric.encode_family(labels)?)?,
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_are_put_in_cumulative_buckets() {
        let mut latencies = Histogram::new(2).expect("valid");
        for us in [40, 60, 60, 20_000_000] {
            latencies.record(us).expect("within bounds");
        }
        let mut page = Page::default();
        page.latencies(
            "request_duration",
            "Time.",
            [(vec![("api", "Produce".to_owned())], &latencies)],
        );
        let text = page.write().expect("written");
        for line in [
            "# TYPE request_duration_seconds histogram",
            "request_duration_seconds_bucket{le=\"0.00005\",api=\"Produce\"} 1",
            "request_duration_seconds_bucket{le=\"0.0001\",api=\"Produce\"} 3",
            "request_duration_seconds_bucket{le=\"10.0\",api=\"Produce\"} 3",
            "request_duration_seconds_bucket{le=\"+Inf\",api=\"Produce\"} 4",
            "request_duration_seconds_count{api=\"Produce\"} 4",
        ] {
            assert!(text.lines().any(|l| l == line), "{line}\n{text}");
        }
    }

    #[test]
    fn names_that_clients_choose_stay_within_their_label() {
        let mut page = Page::default();
        let labels = vec![("group", "a\"b\\c\nd\0".to_owned())];
        page.gauges("lag", "Records.", None, [(labels, 1.0)]);
        let text = page.write().expect("written");
        let line = "lag{group=\"a\\\"b\\\\c\\nd\u{fffd}\"} 1.0";
        assert!(text.lines().any(|l| l == line), "{line}\n{text}");
    }
}
