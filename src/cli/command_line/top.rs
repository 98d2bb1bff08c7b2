//! `millrace top`: the busiest topics, clients and groups, live in a terminal.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    io::{self, IsTerminal},
    sync::mpsc,
    thread,
    time::Duration,
};

use millrace_broker::kafka::common::{
    clients::{ClientRow, ClientsQuery, TopicRates},
    lag::{GroupSummary, LagQuery, LagReport},
};
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, terminal::escaped};
use millrace_cluster::lag::span;
use ratatui::{
    DefaultTerminal, Frame,
    crossterm::event::{self, KeyCode, KeyEvent, KeyModifiers},
    layout::{Constraint, Layout},
    style::Stylize,
    text::{Line, Text},
    widgets::{Paragraph, Wrap},
};
use serde::Serialize;

use super::{
    At,
    brokers::{command_all, complete},
    client,
};
use crate::output::{Output, or_dash, show, table};

const REFRESH: Duration = Duration::from_secs(2);
/// Longest time until a new sample is on the screen.
const DRAW_PAUSE: Duration = Duration::from_millis(100);
/// Clients that each broker names. More than are shown, since a client may be busiest only in the sum of brokers.
const ASKED_ROWS: usize = 1_000;
/// Rows of each list, which is more than a screen has room for.
const SCREEN_ROWS: usize = 100;
/// Rows of each list that is printed once.
const PRINTED_ROWS: usize = 10;

/// `millrace top`
#[derive(clap::Args)]
pub struct Top {
    /// Print the first ten of each list once. That is also done without a terminal, and for JSON.
    #[arg(long)]
    once: bool,
    /// Form of the output.
    #[arg(long, value_enum, default_value_t)]
    output: Output,
    /// The cluster.
    #[command(flatten)]
    at: At,
}

/// The first rows of each list at one moment.
#[derive(Serialize)]
struct Sample {
    topics: Vec<TopicRates>,
    clients: Vec<ClientRow>,
    /// Those with a cause of lag first, and then by their lag.
    groups: Vec<GroupSummary>,
    is_own_only: bool,
    /// Why some brokers are not included.
    #[serde(skip)]
    missing: Vec<String>,
}

impl Sample {
    fn take(cluster: &mut Cluster, rows: usize) -> Result<Self, ClientError> {
        cluster.metadata(Some(&[]))?;
        let query = ClientsQuery {
            limit: ASKED_ROWS,
            ..ClientsQuery::default()
        };
        let (mut list, mut missing) = client::ask(cluster, &query)?;
        list.topics.truncate(rows);
        list.clients.truncate(rows);
        let reports = command_all::<LagReport>(cluster, &LagQuery::default())?;
        missing.extend(reports.silent);
        missing.sort_unstable();
        missing.dedup();
        // With `core.endpoints` a node answers once for each core.
        let groups = reports.by_broker.into_values().flat_map(|report| report.groups);
        let by_name = BTreeMap::from_iter(groups.map(|summary| (summary.group.clone(), summary)));
        let mut groups = Vec::from_iter(by_name.into_values());
        groups.sort_by_key(|summary| Reverse((summary.cause.is_some(), summary.lag)));
        groups.truncate(rows);
        Ok(Self {
            topics: list.topics,
            clients: list.clients,
            groups,
            is_own_only: list.is_own_only,
            missing,
        })
    }

    /// Each list with its header.
    fn tables(&self) -> [String; 3] {
        let topics = self.topics.iter().map(|TopicRates { topic, rates }| {
            [
                topic.to_string(),
                client::byte_rate(rates.bytes_in),
                client::byte_rate(rates.bytes_out),
            ]
        });
        let groups = self.groups.iter().map(|summary| {
            let more = if summary.unknown_partitions > 0 { "+" } else { "" };
            [
                summary.group.clone(),
                or_dash(summary.members),
                format!("{}{more}", summary.lag),
                or_dash(summary.age_ms.map(span)),
                or_dash(summary.cause.as_ref().map(|cause| &cause.sentence)),
            ]
        });
        [
            table(["topic", "in/s", "out/s"], &Vec::from_iter(topics)),
            table(client::HEAD, &Vec::from_iter(self.clients.iter().map(client::cells))),
            table(["group", "members", "lag", "age", "cause"], &Vec::from_iter(groups)),
        ]
    }

    fn remark(&self) -> Option<&'static str> {
        self.is_own_only.then_some(client::OWN_ONLY)
    }
}

impl Top {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self) -> Result<String, ClientError> {
        let target = self.at.target()?;
        let mut cluster = Cluster::connect(&target)?;
        if self.once || self.output == Output::Json || !io::stdout().is_terminal() {
            let sample = Sample::take(&mut cluster, PRINTED_ROWS)?;
            let text = show(self.output, &sample, |sample| {
                let remark = sample.remark().map(|remark| format!("{remark}\n"));
                Vec::from_iter(sample.tables().into_iter().chain(remark)).join("\n")
            });
            return complete(text, "rows", &sample.missing);
        }
        let screen = Screen {
            title: format!("millrace top of {}; q quits", escaped(&target.bootstrap)),
            sample: Sample::take(&mut cluster, SCREEN_ROWS)?,
            failure: None,
        };
        // A broker that hangs must not keep the keys from being read.
        let (sender, samples) = mpsc::sync_channel(1);
        thread::spawn(move || {
            thread::sleep(REFRESH);
            while sender.send(Sample::take(&mut cluster, SCREEN_ROWS)).is_ok() {
                thread::sleep(REFRESH);
            }
        });
        let shown = ratatui::try_init().and_then(|mut terminal| screen.show(&mut terminal, &samples));
        ratatui::restore();
        shown.map_err(|error| ClientError::Refused(format!("cannot use the terminal: {error}; try --once")))?;
        Ok(String::new())
    }
}

struct Screen {
    title: String,
    sample: Sample,
    /// Why there is no newer sample.
    failure: Option<ClientError>,
}

impl Screen {
    /// Runs until the user quits.
    fn show(
        mut self,
        terminal: &mut DefaultTerminal,
        samples: &mpsc::Receiver<Result<Sample, ClientError>>,
    ) -> io::Result<()> {
        loop {
            terminal.draw(|frame| self.draw(frame))?;
            if event::poll(DRAW_PAUSE)? && event::read()?.as_key_press_event().is_some_and(is_quit) {
                return Ok(());
            }
            match samples.try_recv() {
                Ok(Ok(sample)) => {
                    self.sample = sample;
                    self.failure = None;
                }
                Ok(Err(failure)) => self.failure = Some(failure),
                Err(_) => {}
            }
        }
    }

    fn draw(&self, frame: &mut Frame<'_>) {
        let stale = (self.failure.iter()).map(|failure| format!("these figures are old: {failure}"));
        let missing = (self.sample.missing.iter()).map(|reason| format!("not included: {reason}"));
        let remarks = stale.chain(missing).chain(self.sample.remark().map(str::to_owned));
        let remarks = remarks.map(|remark| Line::from(escaped(&remark).into_owned()).yellow());
        let head = Text::from_iter([Line::from(self.title.as_str())].into_iter().chain(remarks));
        let width = usize::from(frame.area().width.max(1));
        let head_height: usize = head.iter().map(|line| line.width().div_ceil(width)).sum();
        let [above, below] = Layout::vertical([Constraint::Length(head_height as u16), Constraint::Fill(1)])
            .spacing(1)
            .areas(frame.area());
        frame.render_widget(Paragraph::new(head).wrap(Wrap { trim: false }), above);

        // Short lists leave their room to the others.
        let tables = self.sample.tables();
        let heights = tables.iter().map(|table| Constraint::Max(table.lines().count() as u16));
        let areas = Layout::vertical(heights).spacing(1).split(below);
        for (table, area) in tables.iter().zip(areas.iter()) {
            for (index, (line, row)) in table.lines().map(Line::raw).zip(area.rows()).enumerate() {
                let is_cut = line.width() > width;
                frame.render_widget(if index == 0 { line.reversed() } else { line }, row);
                if is_cut {
                    frame.render_widget(Line::raw("…").right_aligned(), row);
                }
            }
        }
    }
}

fn is_quit(key: KeyEvent) -> bool {
    let is_interrupt = key.code == KeyCode::Char('c') && key.modifiers == KeyModifiers::CONTROL;
    is_interrupt || matches!(key.code, KeyCode::Char('q') | KeyCode::Esc)
}
