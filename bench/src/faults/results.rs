//! The results: `faults.json`, `faults.md`, and a chart for each case.

use std::{fmt::Write, fs, path::Path};

use serde::Serialize;

use super::{FaultOptions, cases::Case, cluster::Broker, trial::Measured};
use crate::{
    Outcome, compare,
    report::{
        Table,
        chart::{self, Series},
    },
};

const HEAD: [&str; 10] = [
    "case",
    "broker",
    "victim led the quorum",
    "p50 ms",
    "p99 ms",
    "longest wait ms",
    "longest pause ms",
    "failed",
    "never acknowledged",
    "bulk MB/s",
];
const LEGEND: &str = "\
Percentiles are of the records that were due during the fault. The other figures include the
recovery. A pause is a time without acknowledgements, and is the figure to compare for
`leader-paused`. ≥ marks a wait that only the end of the fault ended.";

#[derive(Serialize)]
struct Row {
    case: Case,
    broker: &'static str,
    #[serde(skip)]
    colour: usize,
    #[serde(flatten)]
    measured: Measured,
}

impl Row {
    fn cells(&self) -> Vec<String> {
        let Measured { victim, summary, .. } = &self.measured;
        let at_least = if summary.blocked_to_end { "≥ " } else { "" };
        vec![
            self.case.to_string(),
            self.broker.to_owned(),
            (victim.map_or("–", |victim| if victim.led_quorum { "yes" } else { "no" })).to_owned(),
            format!("{:.1}", summary.p50_ms),
            format!("{:.1}", summary.p99_ms),
            format!("{at_least}{:.0}", summary.longest_wait_ms),
            format!("{at_least}{:.0}", summary.longest_pause_ms),
            summary.failed.to_string(),
            summary.never_acknowledged.to_string(),
            (self.measured.bulk_mb_per_s).map_or("–".into(), |rate| format!("{rate:.1}")),
        ]
    }
}

#[derive(Serialize)]
pub(super) struct Results {
    rate: u64,
    warm_up_s: u64,
    fault_s: u64,
    machine: Vec<String>,
    brokers: Vec<String>,
    /// The rows of a case are adjacent.
    runs: Vec<Row>,
    failures: Vec<String>,
}

impl Results {
    pub(super) fn new(options: &FaultOptions, brokers: &[Broker]) -> Self {
        Self {
            rate: options.rate,
            warm_up_s: options.warm_up,
            fault_s: options.seconds,
            machine: compare::machine(&options.dir),
            brokers: brokers.iter().map(|broker| broker.describe(options)).collect(),
            runs: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// Notes a trial, and prints a line of progress.
    pub(super) fn add(&mut self, case: Case, broker: &Broker, measured: Outcome<Measured>) {
        let (colour, broker) = (broker.colour(), broker.name());
        match measured {
            Ok(measured) => {
                eprintln!(
                    "{case} | {broker}: longest wait {:.0} ms",
                    measured.summary.longest_wait_ms
                );
                self.runs.push(Row {
                    case,
                    broker,
                    colour,
                    measured,
                });
            }
            Err(error) => {
                let text = format!("{case} | {broker}: FAILED: {error}");
                eprintln!("{text}");
                self.failures.push(text);
            }
        }
    }

    pub(super) fn failure_count(&self) -> usize {
        self.failures.len()
    }

    pub(super) fn table(&self) -> Table {
        Table {
            title: format!(
                "Faults of {} s: three replicas, min.insync.replicas=2, acks=all, librdkafka, {} records/s",
                self.fault_s, self.rate
            ),
            head: HEAD.map(String::from).into(),
            rows: self.runs.iter().map(Row::cells).collect(),
        }
    }

    pub(super) fn store(&self, dir: &Path) -> Outcome<()> {
        fs::write(dir.join("faults.json"), serde_json::to_vec(self)?)?;
        let mut page = format!("{}\n{LEGEND}\n\n", self.table());
        for line in self.failures.iter().chain(&self.machine).chain(&self.brokers) {
            writeln!(page, "- {line}")?;
        }
        for rows in self.runs.chunk_by(|a, b| a.case == b.case) {
            let case = rows[0].case;
            fs::write(dir.join(format!("{case}.svg")), self.chart(case, rows)?)?;
            writeln!(page, "\n![{}]({case}.svg)", case.title())?;
        }
        Ok(fs::write(dir.join("faults.md"), page)?)
    }

    fn chart(&self, case: Case, rows: &[Row]) -> Outcome<String> {
        let line = |row: &Row| Series {
            name: row.broker.to_owned(),
            variant: row.colour,
            points: row.measured.curve.clone(),
        };
        let series: Vec<Series> = rows.iter().map(line).collect();
        let x_name = "when the record was due, in seconds since the start of the fault (grey)";
        chart::over_time(&case.title(), x_name, 0.0..self.fault_s as f64, &series)
    }
}
