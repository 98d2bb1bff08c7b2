//! What `latency` prints and stores: a table of the cases, a table of ratios, JSON and a chart.

use std::{collections::BTreeMap, fs, path::Path};

use serde::Serialize;

use super::cases::{LEVELS, PAIRS};
use crate::{
    Outcome,
    report::{self, Spread, Table, chart},
    result::Latency,
};

type Percentile = fn(&Latency) -> f64;
const PERCENTILES: [Percentile; 3] = [|l| l.p50, |l| l.p99, |l| l.p999];

/// The valid rounds of each case, by its name and the round's number.
#[derive(Default, Serialize)]
pub(super) struct Results(BTreeMap<String, BTreeMap<u32, Latency>>);

impl Results {
    pub(super) fn add(&mut self, case: String, round: u32, latency: Latency) {
        self.0.entry(case).or_default().insert(round, latency);
    }

    fn spread(&self, case: &str, of: Percentile) -> Option<Spread> {
        report::spread(self.0.get(case)?.values().map(of))
    }

    /// Taken within each round that both cases have.
    fn ratio(&self, ours: &str, theirs: &str, of: Percentile) -> Option<Spread> {
        let (ours, theirs) = (self.0.get(ours)?, self.0.get(theirs)?);
        report::spread((ours.iter()).filter_map(|(round, latency)| report::ratio(of(latency), of(theirs.get(round)?))))
    }

    /// The names of the cases, fastest first.
    fn by_median(&self) -> Vec<&str> {
        let mut cases: Vec<&str> = self.0.keys().map(String::as_str).collect();
        let median = |case| self.spread(case, PERCENTILES[0]).map_or(0.0, |spread| spread.median);
        cases.sort_by(|a, b| median(a).total_cmp(&median(b)));
        cases
    }

    /// Markdown, with medians and ranges over the rounds.
    pub(super) fn tables(&self, title: &str) -> String {
        let row = |case: &str| {
            let figures = PERCENTILES.map(|of| report::shown(self.spread(case, of)));
            [&[case.to_owned(), self.0[case].len().to_string()], &figures[..]].concat()
        };
        let cases = Table {
            title: title.to_owned(),
            head: (["case", "rounds", "p50 µs", "p99 µs", "p99.9 µs"].map(String::from)).into(),
            rows: self.by_median().into_iter().map(row).collect(),
        };
        let row = |(ours, theirs, why): (&str, &str, &str)| {
            let [p50, p99, _] = PERCENTILES.map(|of| self.ratio(ours, theirs, of));
            p50.map(|_| {
                vec![
                    format!("{ours} : {theirs}"),
                    report::shown(p50),
                    report::shown(p99),
                    why.into(),
                ]
            })
        };
        let ratios = Table {
            title: "Ratios".into(),
            head: ["cases", "p50", "p99", "shows"].map(String::from).into(),
            rows: PAIRS.into_iter().filter_map(row).collect(),
        };
        match ratios.rows.is_empty() {
            true => cases.to_string(),
            false => format!("{cases}\n{ratios}"),
        }
    }

    /// Writes `latency.md`, `latency.json` and `latency.svg`.
    pub(super) fn store(&self, title: &str, dir: &Path) -> Outcome<()> {
        let bar = |case: &str| {
            let [p50, p99, _] = PERCENTILES.map(|of| self.spread(case, of));
            Some(chart::Bar {
                name: case.to_owned(),
                // A colour for each level, and grey for the others.
                variant: LEVELS.iter().position(|l| case.starts_with(l)).unwrap_or(LEVELS.len()) * 2,
                from: p50?.median,
                to: p99?.median,
            })
        };
        let bars: Vec<_> = self.by_median().into_iter().filter_map(bar).collect();
        let svg = chart::bars(title, "µs, from p50 (dot) to p99", &bars)?;
        fs::write(dir.join("latency.svg"), svg)?;
        fs::write(dir.join("latency.md"), self.tables(title))?;
        Ok(fs::write(dir.join("latency.json"), serde_json::to_vec(self)?)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_taken_within_a_round() {
        let (ours, theirs, _) = PAIRS[0];
        let mut results = Results::default();
        for (case, round, us) in [
            (ours, 1, 20.0),
            (ours, 2, 90.0),
            (ours, 3, 60.0),
            (theirs, 1, 10.0),
            (theirs, 3, 20.0),
        ] {
            let latency = Latency {
                count: 1,
                p50: us,
                p90: us,
                p99: us + 10.0,
                p999: us + 20.0,
                max: us + 20.0,
                curve: Vec::new(),
            };
            results.add(case.into(), round, latency);
        }
        let text = results.tables("t");
        assert!(text.contains(&format!("| {ours} | 3 | 60.0 (20.0–90.0) |")), "{text}");
        let ratios = format!("| {ours} : {theirs} | 2.50 (2.00–3.00) | 1.92 (1.50–2.33) |");
        assert!(text.contains(&ratios), "{text}");
    }
}
