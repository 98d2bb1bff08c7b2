//! The figures of `scale`, as tables, bars and JSON.

use std::{collections::BTreeSet, fmt};

use serde::Serialize;

use super::cases::Case;
use crate::report::{Table, median, shown, spread};

/// Characters of the longest bar.
const BAR_WIDTH: f64 = 40.0;

/// What was measured, and with what.
#[derive(Clone, Copy, PartialEq, Serialize)]
pub(super) struct Place {
    pub case: Case,
    /// Empty where no client matters.
    pub client: &'static str,
    pub build: &'static str,
    pub shards: usize,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = [&self.case.name(), self.client, self.build, &shards(self.shards)];
        f.write_str(&Vec::from_iter(words.into_iter().filter(|word| !word.is_empty())).join(", "))
    }
}

fn shards(count: usize) -> String {
    format!("{count} shard{}", if count == 1 { "" } else { "s" })
}

#[derive(Serialize)]
struct Figure {
    #[serde(flatten)]
    place: Place,
    name: &'static str,
    /// One for each round. What the host cannot count is NaN, and null in JSON.
    values: Vec<f64>,
}

/// How the broker's CPU time was divided in one round. The rest went to threads that are no shards.
#[derive(Serialize)]
struct CpuShares {
    #[serde(flatten)]
    place: Place,
    percent_by_shard: Vec<f64>,
}

/// All that a run has found so far.
#[derive(Default, Serialize)]
pub(super) struct Results {
    /// The command, the machine and the builds.
    pub circumstances: Vec<String>,
    figures: Vec<Figure>,
    cpu_shares: Vec<CpuShares>,
    /// What was left out, or qualifies a figure.
    pub notes: BTreeSet<String>,
    pub failures: Vec<String>,
}

impl Results {
    pub(super) fn add(&mut self, place: Place, name: &'static str, value: f64) {
        match self.figures.iter_mut().find(|f| f.place == place && f.name == name) {
            Some(figure) => figure.values.push(value),
            None => self.figures.push(Figure {
                place,
                name,
                values: vec![value],
            }),
        }
    }

    pub(super) fn add_cpu_shares(&mut self, place: Place, percent_by_shard: Vec<f64>) {
        self.cpu_shares.push(CpuShares {
            place,
            percent_by_shard,
        });
    }

    /// A figure's value in the latest round that has it.
    pub(super) fn latest(&self, place: Place, name: &str) -> Option<f64> {
        let figure = self.figures.iter().find(|f| f.place == place && f.name == name)?;
        figure.values.last().copied()
    }

    /// A row for each figure, client and build, and a column for each number of shards.
    fn table(case: Case, figures: &[&Figure]) -> Table {
        let counts: BTreeSet<usize> = figures.iter().map(|f| f.place.shards).collect();
        let mut rows = Vec::new();
        for name in distinct(figures.iter().map(|f| f.name)) {
            let named = || figures.iter().filter(|f| f.name == name);
            for client in distinct(named().map(|f| f.place.client)) {
                for build in distinct(named().map(|f| f.place.build)) {
                    let cell = |shards: &usize| {
                        let place = (client, build, *shards);
                        match named().find(|f| (f.place.client, f.place.build, f.place.shards) == place) {
                            Some(figure) if figure.values.iter().all(|v| v.is_nan()) => "not counted".into(),
                            figure => shown(figure.and_then(|f| spread(f.values.iter().copied()))),
                        }
                    };
                    let labels = [name, client, build].map(String::from);
                    rows.push(labels.into_iter().chain(counts.iter().map(cell)).collect());
                }
            }
        }
        let labels = ["figure", "client", "build"].map(String::from);
        Table {
            title: format!("{}: {}", case.name(), case.description()),
            head: labels.into_iter().chain(counts.into_iter().map(shards)).collect(),
            rows,
        }
    }

    /// The medians of each figure as bars, by the number of shards.
    fn write_bars(f: &mut fmt::Formatter<'_>, figures: &[&Figure]) -> fmt::Result {
        writeln!(f, "```text")?;
        for name in distinct(figures.iter().map(|figure| figure.name)) {
            let medians: Vec<(Place, f64)> = (figures.iter().filter(|figure| figure.name == name))
                .filter_map(|figure| Some((figure.place, median(figure.values.iter().copied())?)))
                .collect();
            let longest = medians.iter().map(|(_, value)| *value).fold(0.0, f64::max);
            writeln!(f, "{name}")?;
            for (Place { shards, build, .. }, value) in medians {
                let bar = "█".repeat((BAR_WIDTH * value / longest).round() as usize);
                writeln!(f, "{shards:5} {build:8} {bar} {}", shown(spread([value])))?;
            }
        }
        writeln!(f, "```\n")
    }

    /// The first round only: a mean would hide that the connections' shards differ from round to round.
    fn write_cpu_shares(&self, f: &mut fmt::Formatter<'_>, case: Case) -> fmt::Result {
        let all = || self.cpu_shares.iter().filter(|shares| shares.place.case == case);
        let places = distinct(all().map(|shares| shares.place));
        if places.is_empty() {
            return Ok(());
        }
        writeln!(f, "Percent of the broker's CPU time by shard, in the first round:\n")?;
        for shares in places.iter().filter_map(|place| all().find(|s| s.place == *place)) {
            let percents: Vec<String> = shares.percent_by_shard.iter().map(|p| format!("{p:.0}")).collect();
            let rest = (100.0 - shares.percent_by_shard.iter().sum::<f64>()).max(0.0);
            writeln!(f, "- {}: {}; other threads {rest:.0}", shares.place, percents.join(" "))?;
        }
        writeln!(f)
    }
}

/// Each item once, in the order of first appearance.
fn distinct<T: PartialEq>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut found = Vec::new();
    for item in items {
        if !found.contains(&item) {
            found.push(item);
        }
    }
    found
}

/// As Markdown.
impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for case in distinct(self.figures.iter().map(|figure| figure.place.case)) {
            let figures: Vec<&Figure> = self.figures.iter().filter(|f| f.place.case == case).collect();
            writeln!(f, "{}", Self::table(case, &figures))?;
            self.write_cpu_shares(f, case)?;
            if case == Case::Speed {
                Self::write_bars(f, &figures)?;
            }
        }
        writeln!(f, "**Notes**\n")?;
        (self.failures.iter()).try_for_each(|failure| writeln!(f, "- FAILED: {failure}"))?;
        (self.notes.iter().chain(&self.circumstances)).try_for_each(|line| writeln!(f, "- {line}"))
    }
}
