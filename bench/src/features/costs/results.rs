//! The figures of `costs`, as tables and JSON.

use std::{collections::BTreeSet, fmt};

use serde::Serialize;

use super::{
    GROWTH,
    rows::Row,
    site::{Figures, Side},
};
use crate::report::{Spread, Table, ratio, shown, spread};

/// The figures that every row has.
pub(super) const CPU: &str = "CPU ms";
pub(super) const WALL: &str = "wall ms";

/// One size of a row. Each side has the figures of each round.
#[derive(Default, Serialize)]
struct SizedRow {
    row: &'static str,
    size: u32,
    peer_name: &'static str,
    ours: Vec<Figures>,
    baseline: Vec<Figures>,
    peer: Vec<Figures>,
}

fn figure(rounds: &[Figures], name: &str) -> Option<Spread> {
    spread(rounds.iter().filter_map(|figures| figures.get(name).copied()))
}

/// Taken within each round.
fn ratios(dividends: &[Figures], divisors: &[Figures], name: &str) -> Option<Spread> {
    spread((dividends.iter().zip(divisors)).filter_map(|(a, b)| ratio(*a.get(name)?, *b.get(name)?)))
}

/// All that a run has found so far.
#[derive(Default, Serialize)]
pub(super) struct Results {
    /// The command, the machine and the builds.
    pub circumstances: Vec<String>,
    rows: Vec<SizedRow>,
    pub failures: Vec<String>,
}

impl Results {
    pub(super) fn add(&mut self, row: &Row, size: u32, side: Side, figures: Figures) {
        if self.find(row.name, size).is_none() {
            self.rows.push(SizedRow {
                row: row.name,
                size,
                peer_name: row.peer.name(),
                ..SizedRow::default()
            });
        }
        let sized = self.rows.iter_mut().find(|r| r.row == row.name && r.size == size);
        let sized = sized.expect("it has been added");
        match side {
            Side::Ours => sized.ours.push(figures),
            Side::Baseline => sized.baseline.push(figures),
            Side::Peer => sized.peer.push(figures),
        }
    }

    fn find(&self, row: &str, size: u32) -> Option<&SizedRow> {
        self.rows.iter().find(|r| r.row == row && r.size == size)
    }

    /// Our figure with the large input, to that with the small one. `None` for the small input.
    fn growth(&self, large: &SizedRow, name: &str) -> Option<Spread> {
        ratios(&large.ours, &self.find(large.row, large.size / GROWTH)?.ours, name)
    }

    /// The rows that have this figure.
    fn table(&self, name: &str) -> Table {
        let mut head = vec!["row", "N", "Millrace", "growth", "peer", "the peer's", "to the peer"];
        if self.rows.iter().any(|sized| !sized.baseline.is_empty()) {
            head.extend(["baseline", "to the baseline"]);
        }
        let cells = |sized: &SizedRow| {
            let cells = [
                sized.row.to_owned(),
                sized.size.to_string(),
                shown(Some(figure(&sized.ours, name)?)),
                shown(self.growth(sized, name)),
                sized.peer_name.to_owned(),
                shown(figure(&sized.peer, name)),
                shown(ratios(&sized.ours, &sized.peer, name)),
                shown(figure(&sized.baseline, name)),
                shown(ratios(&sized.ours, &sized.baseline, name)),
            ];
            Some(cells[..head.len()].to_vec())
        };
        Table {
            title: name.to_owned(),
            rows: self.rows.iter().filter_map(cells).collect(),
            head: head.into_iter().map(String::from).collect(),
        }
    }

    fn write_summary(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let to_peer = |sized: &SizedRow| Some(ratios(&sized.ours, &sized.peer, CPU)?.median);
        let to_peers: Vec<f64> = self.rows.iter().filter_map(to_peer).collect();
        let above = |limit: f64| to_peers.iter().filter(|ratio| **ratio > limit).count();
        writeln!(
            f,
            "- Of {} comparisons, {} take more CPU time than the peer, and {} more than half of it.",
            to_peers.len(),
            above(1.0),
            above(0.5)
        )?;
        let growths = (self.rows.iter()).filter_map(|sized| Some((self.growth(sized, CPU)?.median, sized.row)));
        match growths.max_by(|a, b| a.0.total_cmp(&b.0)) {
            Some((growth, row)) => writeln!(f, "- The largest growth of CPU time is {growth:.1}, in {row}."),
            None => Ok(()),
        }
    }
}

/// As Markdown.
impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let figures = self.rows.iter().flat_map(|sized| &sized.ours);
        let mut others: BTreeSet<&str> = figures.flat_map(Figures::keys).copied().collect();
        others.retain(|name| ![CPU, WALL].contains(name));
        ([CPU, WALL].into_iter().chain(others)).try_for_each(|name| writeln!(f, "{}", self.table(name)))?;
        self.write_summary(f)?;
        (self.failures.iter()).try_for_each(|failure| writeln!(f, "- FAILED: {failure}"))?;
        self.circumstances.iter().try_for_each(|line| writeln!(f, "- {line}"))
    }
}

#[cfg(test)]
mod tests {
    use super::{super::rows::ROWS, *};

    #[test]
    fn ratios_and_growth_are_taken_within_a_round() {
        let row = &ROWS[0];
        let mut results = Results::default();
        for (size, side, rounds) in [
            (3, Side::Ours, [1.0, 2.0]),
            (3, Side::Peer, [4.0, 4.0]),
            (30, Side::Ours, [20.0, 80.0]),
            (30, Side::Peer, [10.0, 40.0]),
        ] {
            for cpu in rounds {
                results.add(row, size, side, Figures::from([(CPU, cpu)]));
            }
        }
        let text = results.to_string();
        for expected in [
            "| 3 | 1.50 (1.00–2.00) | – | Kafka | 4.00 | 0.38 (0.25–0.50) |\n",
            "| 30 | 50.0 (20.0–80.0) | 30.0 (20.0–40.0) | Kafka | 25.0 (10.0–40.0) | 2.00 |\n",
            "Of 2 comparisons, 1 take more CPU time than the peer, and 1 more than half",
            "growth of CPU time is 30.0,",
        ] {
            assert!(text.contains(expected), "{expected} in {text}");
        }
    }
}
