//! Writes `report.md`, and `report.html` with curves. Ratios are taken within a round and shown
//! with their spread over the rounds. Invalid runs are listed and left out.

pub(crate) mod chart;
mod html;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{self, Write},
    fs, iter,
    path::Path,
};

use crate::{
    Outcome,
    result::{Circumstances, Latency, RunResult},
};

/// One line for the terminal.
pub(crate) fn line(r: &RunResult) -> String {
    let latency = |name: &str, l: &Option<Latency>| match l {
        Some(l) => format!(
            "  {name} p50 {:.0} p99 {:.0} p99.9 {:.0} max {:.0} us",
            l.p50, l.p99, l.p999, l.max
        ),
        None => String::new(),
    };
    let broker = if r.broker.resident > 0 {
        format!(
            "  broker {:.2} CPU, {} MiB",
            r.broker.cpu_s / r.workload.seconds as f64,
            r.broker.resident >> 20
        )
    } else {
        String::new()
    };
    let invalid = r
        .invalid
        .as_ref()
        .map_or(String::new(), |why| format!("  INVALID: {why}"));
    let catch_up = r
        .catch_up_mb_per_s
        .map_or(String::new(), |mb| format!("  catch-up {mb:.0} MB/s"));
    let tail = r.tail.as_ref().map_or(String::new(), |t| {
        format!(
            "  host paused {:.1} %; slowest 1 %: {:.0} % in pauses, {:.0} % in writes, {:.0} % in page faults; \
             p99 outside pauses {:.0} us",
            t.paused, t.in_pauses, t.in_writes, t.in_faults, t.unpaused_p99
        )
    });
    format!(
        "{} | {} | round {}:  {:.0} records/s, {:.1} MB/s{}{}{catch_up}{broker}{tail}{invalid}",
        r.workload.name,
        r.variant,
        r.round,
        r.records_per_s,
        r.mb_per_s,
        latency("produce", &r.produce),
        latency("end to end", &r.end_to_end),
    )
}

/// Percentage of stolen CPU time above which the host counts as busy.
const BUSY_STEAL: f64 = 3.0;

/// The median of finite values.
pub(crate) fn median(values: impl IntoIterator<Item = f64>) -> Option<f64> {
    spread(values).map(|s| s.median)
}

/// The least divisor of a ratio. Tables show a smaller figure as 0.00.
const DIVISOR_MIN: f64 = 0.005;
/// The least CPU time that is reported. The machine's is counted in ticks of 10 ms, so less is mostly rounding.
const CPU_S_MIN: f64 = 0.05;

/// The ratio of two figures, unless one is negative or not finite, or the divisor is near zero.
pub(crate) fn ratio(dividend: f64, divisor: f64) -> Option<f64> {
    let is_sound = (0.0..f64::INFINITY).contains(&dividend) && (DIVISOR_MIN..f64::INFINITY).contains(&divisor);
    is_sound.then(|| dividend / divisor)
}

/// Median, lowest and highest value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Spread {
    pub median: f64,
    low: f64,
    high: f64,
}

/// Of the finite values, if there are any.
pub(crate) fn spread(values: impl IntoIterator<Item = f64>) -> Option<Spread> {
    let mut values: Vec<f64> = values.into_iter().filter(|v| v.is_finite()).collect();
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    let median = match values.len() {
        0 => return None,
        n if n % 2 == 1 => values[middle],
        _ => f64::midpoint(values[middle - 1], values[middle]),
    };
    Some(Spread {
        median,
        low: values[0],
        high: values[values.len() - 1],
    })
}

/// A value that is reported for each run.
struct Metric {
    name: &'static str,
    /// Whether more is better.
    more: bool,
    of: fn(&RunResult) -> Option<f64>,
}

impl Metric {
    /// Its name above ratios, which have no unit.
    fn of_ratios(&self) -> String {
        self.name.trim_end_matches(" µs").to_owned()
    }
}

const METRICS: &[Metric] = &[
    Metric {
        name: "produce p50 µs",
        more: false,
        of: |r| open_loop(r).map(|l| l.p50),
    },
    Metric {
        name: "produce p99 µs",
        more: false,
        of: |r| open_loop(r).map(|l| l.p99),
    },
    Metric {
        name: "produce p99.9 µs",
        more: false,
        of: |r| open_loop(r).map(|l| l.p999),
    },
    Metric {
        name: "p99 outside pauses µs",
        more: false,
        of: |r| r.tail.as_ref().map(|t| t.unpaused_p99),
    },
    Metric {
        name: "host paused %",
        more: false,
        of: |r| r.tail.as_ref().map(|t| t.paused),
    },
    Metric {
        name: "slowest in pauses %",
        more: false,
        of: |r| r.tail.as_ref().map(|t| t.in_pauses),
    },
    Metric {
        name: "slowest in writes %",
        more: false,
        of: |r| r.tail.as_ref().map(|t| t.in_writes),
    },
    Metric {
        name: "slowest in page faults %",
        more: false,
        of: |r| r.tail.as_ref().map(|t| t.in_faults),
    },
    Metric {
        name: "end-to-end p50 µs",
        more: false,
        of: |r| r.end_to_end.as_ref().map(|l| l.p50),
    },
    Metric {
        name: "end-to-end p99 µs",
        more: false,
        of: |r| r.end_to_end.as_ref().map(|l| l.p99),
    },
    Metric {
        name: "end-to-end p99.9 µs",
        more: false,
        of: |r| r.end_to_end.as_ref().map(|l| l.p999),
    },
    Metric {
        name: "MB/s",
        more: true,
        of: |r| (r.workload.rate == 0).then_some(r.mb_per_s),
    },
    Metric {
        name: "catch-up MB/s",
        more: true,
        of: |r| r.catch_up_mb_per_s,
    },
    Metric {
        name: "broker CPU s/GB",
        more: false,
        of: |r| busy(r, r.broker.cpu_s).map(RunResult::cpu_per_gb),
    },
    Metric {
        name: "broker CPU s/GB read",
        more: false,
        of: |r| busy(r, r.broker.cpu_s).and_then(|r| ratio(r.broker.cpu_s, r.read_bytes as f64 / 1e9)),
    },
    Metric {
        name: "broker CPU s/million records",
        more: false,
        of: |r| busy(r, r.broker.cpu_s).map(RunResult::cpu_per_million),
    },
    Metric {
        name: "machine CPU s/GB, generator apart",
        more: false,
        of: |r| busy(r, r.machine_cpu_s()).map(RunResult::machine_cpu_per_gb),
    },
    Metric {
        name: "resident MiB",
        more: false,
        of: |r| own(r).map(|r| r.broker.resident as f64 / 1048576.0),
    },
    Metric {
        name: "bytes written per byte",
        more: false,
        of: |r| own(r).map(RunResult::write_amplification),
    },
    Metric {
        name: "switches/s",
        more: false,
        of: |r| own(r).map(|r| r.broker.switches as f64 / r.workload.seconds as f64),
    },
    Metric {
        name: "steal %",
        more: false,
        of: |r| own(r).map(RunResult::steal),
    },
    Metric {
        name: "start ms",
        more: false,
        of: |r| own(r).map(|r| r.start_ms),
    },
];

/// Latency of an open loop. That of a closed loop depends on the generator alone.
fn open_loop(r: &RunResult) -> Option<&Latency> {
    r.produce.as_ref().filter(|_| r.workload.rate > 0)
}

/// The run, if the broker's processes were measured.
fn own(r: &RunResult) -> Option<&RunResult> {
    (r.broker.resident > 0).then_some(r)
}

/// The run, if the broker's processes were measured and `cpu_s` is enough to be reported.
fn busy(r: &RunResult, cpu_s: f64) -> Option<&RunResult> {
    own(r).filter(|_| cpu_s >= CPU_S_MIN)
}

/// The content of a report.
struct Results {
    circumstances: Circumstances,
    /// Valid runs.
    runs: Vec<RunResult>,
    invalid: Vec<RunResult>,
    /// Messages of runs that ended with an error.
    failed: Vec<String>,
}

impl Results {
    fn read(dir: &Path) -> Outcome<Self> {
        let path = dir.join("circumstances.json");
        let text =
            fs::read(&path).map_err(|e| format!("{}: {e}; is this a folder that compare wrote?", path.display()))?;
        let circumstances = serde_json::from_slice(&text)?;
        let mut runs = Vec::new();
        let mut failed = Vec::new();
        for entry in fs::read_dir(dir.join("runs")).into_iter().flatten() {
            let path = entry?.path();
            if path.extension().is_some_and(|e| e == "json") {
                runs.push(serde_json::from_slice::<RunResult>(&fs::read(&path)?)?);
            } else if path.extension().is_some_and(|e| e == "failed") {
                failed.push(fs::read_to_string(&path)?);
            }
        }
        runs.sort_by(|a, b| (a.round, &a.variant).cmp(&(b.round, &b.variant)));
        let (invalid, runs) = runs.into_iter().partition(|r| r.invalid.is_some());
        Ok(Self {
            circumstances,
            runs,
            invalid,
            failed,
        })
    }

    /// The machine, the targets, and the rounds in which the host was busy with others.
    fn surroundings(&self) -> Vec<String> {
        let Circumstances { machine, targets, .. } = &self.circumstances;
        let mut lines: Vec<String> = machine.iter().chain(targets).cloned().collect();
        let busy = self.runs.iter().filter(|r| r.steal() > BUSY_STEAL);
        let busy: BTreeSet<usize> = busy.map(|r| r.round).collect();
        if !busy.is_empty() {
            let rounds: Vec<String> = busy.iter().map(usize::to_string).collect();
            lines.push(format!(
                "in rounds {} the host gave more than {BUSY_STEAL} % of the CPU time of a run to others, which \
                 lengthens every latency, and most that of a target that wakes up more often",
                rounds.join(", ")
            ));
        }
        lines
    }

    /// A line for each invalid or failed run.
    fn not_counted(&self) -> Vec<String> {
        let mut lines: Vec<String> = self
            .invalid
            .iter()
            .map(line)
            .chain(self.failed.iter().cloned())
            .collect();
        lines.sort();
        lines
    }

    /// Names of workloads with their titles, slow schedules first and closed loops last.
    fn workloads(&self) -> Vec<(String, String)> {
        let mut seen = BTreeMap::new();
        for r in self.runs.iter().chain(&self.invalid) {
            let w = &r.workload;
            let order = (
                w.rate == 0,
                w.consumers,
                w.rate,
                w.partitions,
                w.record_bytes,
                w.batch_bytes,
            );
            seen.insert((order, w.name.clone()), w.title.clone());
        }
        seen.into_iter().map(|((_, name), title)| (name, title)).collect()
    }

    fn of<'a>(&'a self, workload: &'a str, variant: &'a str) -> impl Iterator<Item = &'a RunResult> {
        self.runs
            .iter()
            .filter(move |r| r.workload.name == workload && r.variant == variant)
    }

    fn metric(&self, workload: &str, variant: &str, metric: &Metric) -> Option<Spread> {
        spread(self.of(workload, variant).filter_map(metric.of))
    }

    /// Ratio of ours to theirs within each round.
    fn ratio(&self, workload: &str, ours: &str, theirs: &str, metric: &Metric) -> Option<Spread> {
        let theirs: BTreeMap<usize, f64> = self
            .of(workload, theirs)
            .filter_map(|r| Some((r.round, (metric.of)(r)?)))
            .collect();
        spread(
            self.of(workload, ours)
                .filter_map(|r| ratio((metric.of)(r)?, *theirs.get(&r.round)?)),
        )
    }
}

fn number(value: f64) -> String {
    match value.abs() {
        v if v >= 100.0 => format!("{value:.0}"),
        v if v >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// The median, and the range in brackets.
pub(crate) fn shown(spread: Option<Spread>) -> String {
    spread.map_or("–".into(), |s| {
        if s.low == s.high {
            number(s.median)
        } else {
            format!("{} ({}–{})", number(s.median), number(s.low), number(s.high))
        }
    })
}

/// A table: its title, head and rows.
pub(crate) struct Table {
    pub title: String,
    pub head: Vec<String>,
    pub rows: Vec<Vec<String>>,
}

/// As Markdown.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "**{}**\n", self.title)?;
        writeln!(f, "| {} |\n|{}", self.head.join(" | "), "---|".repeat(self.head.len()))?;
        (self.rows.iter()).try_for_each(|row| writeln!(f, "| {} |", row.join(" | ")))
    }
}

fn metric_table(results: &Results, workload: &str, title: &str) -> Table {
    let used: Vec<&Metric> = METRICS
        .iter()
        .filter(|m| {
            results
                .circumstances
                .variants
                .iter()
                .any(|(v, _)| results.metric(workload, v, m).is_some())
        })
        .collect();
    let rows = results
        .circumstances
        .variants
        .iter()
        .map(|(v, _)| {
            let counted = results.of(workload, v).count();
            let mut row = vec![v.clone(), counted.to_string()];
            row.extend(used.iter().map(|m| shown(results.metric(workload, v, m))));
            row
        })
        .collect();
    let mut head = vec!["".to_owned(), "rounds".to_owned()];
    head.extend(used.iter().map(|m| m.name.to_owned()));
    Table {
        title: format!("{title} (`{workload}`)"),
        head,
        rows,
    }
}

/// Metrics of which ratios are shown.
const SHOWN: &[&str] = &[
    "produce p50 µs",
    "produce p99 µs",
    "produce p99.9 µs",
    "p99 outside pauses µs",
    "end-to-end p50 µs",
    "end-to-end p99 µs",
    "MB/s",
    "catch-up MB/s",
    "broker CPU s/GB",
    "broker CPU s/GB read",
    "machine CPU s/GB, generator apart",
    "resident MiB",
];

fn compared() -> impl Iterator<Item = &'static Metric> {
    METRICS.iter().filter(|m| SHOWN.contains(&m.name))
}

fn ratio_tables(results: &Results) -> Vec<Table> {
    results
        .circumstances
        .pairs
        .iter()
        .map(|(ours, theirs, why)| {
            let workloads = results.workloads();
            let column = |metric: &'static Metric| {
                let ratios = workloads.iter().map(|(w, _)| results.ratio(w, ours, theirs, metric));
                let ratios: Vec<Option<Spread>> = ratios.collect();
                (ratios.iter().any(Option::is_some)).then(|| (metric.of_ratios(), ratios))
            };
            let columns: Vec<(String, Vec<Option<Spread>>)> = compared().filter_map(column).collect();
            let row = |(n, (workload, _)): (usize, &(String, String))| {
                let ratios = columns.iter().map(|(_, ratios)| shown(ratios[n]));
                iter::once(workload.clone()).chain(ratios).collect()
            };
            let names = columns.iter().map(|(name, _)| name.clone());
            Table {
                title: format!("{ours} : {theirs} — {why}"),
                head: iter::once("workload".to_owned()).chain(names).collect(),
                rows: workloads.iter().enumerate().map(row).collect(),
            }
        })
        .collect()
}

/// Results relative to earlier ones. The other targets' rows show how far the machine has changed.
fn changes(now: &Results, before: &Results) -> Table {
    let metrics: Vec<&Metric> = compared().collect();
    let mut rows = Vec::new();
    for (workload, _) in now.workloads() {
        for (variant, _) in &now.circumstances.variants {
            let change = |metric: &&Metric| {
                let median = |results: &Results| results.metric(&workload, variant, metric).map(|s| s.median);
                ratio(median(now)?, median(before)?)
            };
            let ratios: Vec<Option<f64>> = metrics.iter().map(change).collect();
            if ratios.iter().any(Option::is_some) {
                let shown = ratios.into_iter().map(|r| r.map_or("–".to_owned(), number));
                rows.push([workload.clone(), variant.clone()].into_iter().chain(shown).collect());
            }
        }
    }
    let names = metrics.iter().map(|m| m.of_ratios());
    Table {
        title: format!("now : before — `{}`", before.circumstances.command),
        head: ["workload".to_owned(), "target".to_owned()]
            .into_iter()
            .chain(names)
            .collect(),
        rows,
    }
}

/// What the comparison with Kafka came to: a sentence for the defaults of both, and two for equal
/// durability.
fn verdict(results: &Results) -> Vec<String> {
    const PARTS: [(&str, &str); 3] = [
        ("produce p99 µs", "p99 latency"),
        ("MB/s", "MB/s"),
        ("broker CPU s/GB", "CPU a GB"),
    ];
    let with_kafka = results
        .circumstances
        .pairs
        .iter()
        .filter(|(ours, theirs, _)| ours.starts_with("Millrace") && theirs.starts_with("Kafka"));
    let sentence = |(ours, theirs, why): &(String, String, String)| {
        let parts = PARTS.iter().filter_map(|(name, what)| {
            let metric = METRICS.iter().find(|m| m.name == *name)?;
            let of = |(workload, _): (String, String)| {
                let ratio = results.ratio(&workload, ours, theirs, metric)?;
                Some(format!("{} (`{workload}`)", number(ratio.median)))
            };
            let all: Vec<String> = results.workloads().into_iter().filter_map(of).collect();
            (!all.is_empty()).then(|| format!("{what} {}", all.join(", ")))
        });
        let parts: Vec<String> = parts.collect();
        (!parts.is_empty()).then(|| format!("{ours} : {theirs} ({why}): {}.", parts.join("; ")))
    };
    with_kafka.filter_map(sentence).take(3).collect()
}

/// Sentences for every value in which the other side is ahead.
fn where_they_win(results: &Results) -> Vec<String> {
    let mut lines = Vec::new();
    let is_ours = |name: &str| name.starts_with("Millrace");
    let others = results
        .circumstances
        .pairs
        .iter()
        .filter(|(_, theirs, _)| !is_ours(theirs));
    for (ours, theirs, _) in others {
        for (workload, _) in results.workloads() {
            // Percentages explain a run, and are no results.
            for metric in METRICS.iter().filter(|m| !m.name.ends_with('%')) {
                if let Some(ratio) = results.ratio(&workload, ours, theirs, metric)
                    && (ratio.median > 1.0) != metric.more
                    && (ratio.median - 1.0).abs() > 0.005
                {
                    lines.push(format!(
                        "{theirs} is ahead of {ours} in {} of `{workload}`: ratio {}",
                        metric.name,
                        shown(Some(ratio))
                    ));
                }
            }
        }
    }
    lines
}

fn markdown(results: &Results, changes: Option<&Table>) -> Result<String, std::fmt::Error> {
    let c = &results.circumstances;
    let mut out = String::from("# Millrace compared\n\n");
    for line in verdict(results) {
        writeln!(out, "{line}\n")?;
    }
    let table = |out: &mut String, table: &Table| writeln!(out, "{table}");
    if let Some(changes) = changes {
        writeln!(out, "## Changes\n")?;
        table(&mut out, changes)?;
    }
    writeln!(out, "## Ratios\n")?;
    for t in ratio_tables(results) {
        table(&mut out, &t)?;
    }
    let wins = where_they_win(results);
    if !wins.is_empty() {
        writeln!(out, "## Where the other side is ahead\n")?;
        for line in wins {
            writeln!(out, "- {line}")?;
        }
        writeln!(out)?;
    }
    writeln!(out, "## Workloads\n")?;
    for (name, title) in results.workloads() {
        table(&mut out, &metric_table(results, &name, &title))?;
    }
    let not_counted = results.not_counted();
    if !not_counted.is_empty() {
        writeln!(out, "## Invalid runs\n")?;
        for line in not_counted {
            writeln!(out, "- {line}")?;
        }
    }
    writeln!(out, "\n## How it was measured\n")?;
    writeln!(
        out,
        "`{}`: {} rounds, {}. Values are medians over the rounds (lowest–highest); \
         ratios are taken within a round.\n",
        c.command,
        c.rounds,
        c.warm_up_text()
    )?;
    for line in results.surroundings() {
        writeln!(out, "- {line}")?;
    }
    for (name, configs) in c.variants.iter().filter(|(_, c)| !c.is_empty()) {
        writeln!(out, "- {name}: topics with `{configs}`")?;
    }
    writeln!(out, "\nDisk and network without a broker, before the first round:\n")?;
    for line in &c.floor {
        writeln!(out, "- {line}")?;
    }
    Ok(out)
}

/// Writes `report.md` and `report.html` beside the results, compared with earlier ones if they are
/// given.
///
/// # Errors
/// A folder holds no results, or cannot be written.
pub(crate) fn write(dir: &Path, before: Option<&Path>) -> Outcome<()> {
    let results = Results::read(dir)?;
    let changes = before
        .map(Results::read)
        .transpose()?
        .map(|before| changes(&results, &before));
    fs::write(dir.join("report.md"), markdown(&results, changes.as_ref())?)?;
    fs::write(dir.join("report.html"), html::page(&results, changes.as_ref())?)?;
    eprintln!("{}", dir.join("report.html").display());
    Ok(())
}

/// The tables of ratios that have figures, as Markdown.
///
/// # Errors
/// The folder holds no results.
pub(crate) fn ratios(dir: &Path) -> Outcome<String> {
    let tables = ratio_tables(&Results::read(dir)?);
    let filled = tables.iter().filter(|table| table.head.len() > 1);
    Ok(filled.map(|table| format!("\n{table}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{process::Usage, workload::Workload};

    #[test]
    fn medians() {
        assert_eq!(
            spread([3.0, 1.0, 2.0]).map(|s| (s.median, s.low, s.high)),
            Some((2.0, 1.0, 3.0))
        );
        assert_eq!(spread([4.0, 1.0]).map(|s| s.median), Some(2.5));
        assert_eq!(spread([f64::NAN]), None);
    }

    #[test]
    fn a_ratio_needs_a_divisor_that_is_not_near_zero() {
        assert_eq!(ratio(3.0, 2.0), Some(1.5));
        assert_eq!(ratio(0.0, 0.01), Some(0.0));
        for divisor in [0.0, 1e-13, -1e-13, 0.004, -2.0, f64::NAN, f64::INFINITY] {
            assert_eq!(ratio(3.0, divisor), None, "{divisor}");
        }
        assert_eq!(ratio(-3.0, 2.0), None);
    }

    #[test]
    fn a_round_whose_cpu_time_is_rounding_has_no_ratio() {
        let run = |variant: &str, machine_cpu_s| RunResult {
            workload: Workload::default(),
            variant: variant.into(),
            round: 1,
            invalid: None,
            produce: None,
            end_to_end: None,
            tail: None,
            records_per_s: 1000.0,
            mb_per_s: 1.0,
            catch_up_mb_per_s: None,
            read_bytes: 0,
            broker: Usage {
                machine_cpu_s,
                resident: 1,
                ..Usage::default()
            },
            generator_cpu_s: 0.25,
            generator_lag_us: 0.0,
            start_ms: 0.0,
        };
        let check = |their_cpu_s, expected: &str| {
            let results = Results {
                circumstances: Circumstances::default(),
                runs: vec![run("ours", 1.25), run("theirs", their_cpu_s)],
                invalid: Vec::new(),
                failed: Vec::new(),
            };
            let metric = METRICS.iter().find(|m| m.name.starts_with("machine CPU"));
            let ratio = results.ratio(&Workload::default().name, "ours", "theirs", metric.expect("a metric"));
            assert_eq!(shown(ratio), expected, "{their_cpu_s}");
        };
        check(0.75, "2.00");
        check(0.25 - 1e-13, "–");
        check(0.26, "–");
    }
}
