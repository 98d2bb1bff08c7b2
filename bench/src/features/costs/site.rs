//! Where one side of a row runs: its brokers, its programs and its stopwatch.

use std::{
    collections::BTreeMap,
    fs, mem,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_client::requests::wire;
use serde::Serialize;

use super::{
    Options,
    requests::{delete_topics, wait_until_served},
    results::{CPU, WALL},
    rows::{Peer, Row},
};
use crate::{
    Outcome, compare,
    features::{ms, unique_name},
    process,
    protocol::Protocol,
    target::{Running, Target},
    tls,
};

/// The end of the names of a JVM's compiler threads, as the kernel shortens them. A broker that has run for
/// long compiles nothing, so they do not count.
const COMPILER_THREAD: &str = "CompilerThre";

#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Side {
    Ours,
    Baseline,
    Peer,
}

/// The figures of one trial, by their names.
pub(super) type Figures = BTreeMap<&'static str, f64>;

pub(super) struct Site<'a> {
    pub options: &'a Options,
    pub side: Side,
    /// [`Peer::None`], unless this is the peer's side.
    pub peer: Peer,
    /// For the brokers' data and the row's files.
    pub folder: PathBuf,
    /// Of the first node.
    pub address: String,
    binary: PathBuf,
    brokers: Option<Running>,
    /// Those of the current trial, which are deleted after it.
    topics: Vec<ByteString>,
    figures: Figures,
}

impl<'a> Site<'a> {
    pub(super) fn new(options: &'a Options, side: Side, peer: Peer, row_folder: &Path) -> Outcome<Self> {
        let folder = row_folder.join(format!("{side:?}").to_lowercase());
        fs::create_dir_all(&folder)?;
        let binary = match &options.builds.baseline {
            Some(baseline) if side == Side::Baseline => baseline.clone(),
            _ => options.builds.binary()?,
        };
        Ok(Self {
            options,
            side,
            peer: if side == Side::Peer { peer } else { Peer::None },
            folder,
            address: String::new(),
            binary,
            brokers: None,
            topics: Vec::new(),
            figures: Figures::new(),
        })
    }

    /// Runs a row for one size.
    pub(super) fn trial(&mut self, row: &Row, size: u32) -> Outcome<Figures> {
        (row.run)(self, size)?;
        if !self.topics.is_empty() {
            delete_topics(&self.address, &mem::take(&mut self.topics))?;
        }
        compare::settle(&self.folder.join("files"))?;
        Ok(mem::take(&mut self.figures))
    }

    pub(super) fn is_kafka(&self) -> bool {
        self.peer == Peer::Kafka
    }

    /// What this side starts.
    pub(super) fn target(&self, nodes: usize, settings: &[&str]) -> Outcome<Target> {
        let mut settings: Vec<String> = settings.iter().map(|setting| (*setting).to_owned()).collect();
        if self.is_kafka() {
            return self.options.builds.kafka(nodes, settings);
        }
        settings.push("admin.listen=127.0.0.1:0".into());
        settings.extend_from_slice(&self.options.settings);
        Ok(self.options.builds.millrace(&self.binary, nodes, settings))
    }

    /// Starts brokers on empty folders, unless those of an earlier trial still run.
    pub(super) fn start(&mut self, nodes: usize, settings: &[&str]) -> Outcome<()> {
        if self.brokers.is_none() {
            let running = self.target(nodes, settings)?.start(&self.folder.join("nodes"))?;
            self.adopt(running);
        }
        Ok(())
    }

    /// As [`Self::start`], for one broker that also has a listener with TLS.
    pub(super) fn start_with_tls(&mut self) -> Outcome<()> {
        if self.brokers.is_none() {
            let keystore = tls::create_keystore(&self.folder)?;
            let running = (self.target(1, &[])?).start_with(&self.folder.join("nodes"), Some(&keystore))?;
            self.adopt(running);
        }
        Ok(())
    }

    pub(super) fn stop(&mut self) {
        self.brokers = None;
    }

    /// Stops a lone broker if it runs, and starts it on its data.
    pub(super) fn restart(&mut self, settings: &[&str]) -> Outcome<()> {
        self.stop();
        let running = self.target(1, settings)?.start_again(&self.folder.join("nodes"))?;
        self.adopt(running);
        Ok(())
    }

    fn adopt(&mut self, running: Running) {
        self.address = running.broker(Protocol::Kafka).address;
        self.brokers = Some(running);
    }

    /// Ends the brokers, so that the next trial begins with new ones.
    pub(super) fn discard_brokers(&mut self) {
        self.topics.clear();
        // Kafka's orderly shutdown takes long once the quorum is gone.
        if let Some(mut brokers) = self.brokers.take().filter(|_| self.is_kafka()) {
            brokers.kill_all();
        }
    }

    pub(super) fn brokers(&mut self) -> Outcome<&mut Running> {
        Ok(self.brokers.as_mut().ok_or("the row has started no broker")?)
    }

    /// The processes whose CPU time counts.
    fn pids(&self) -> Vec<u32> {
        match &self.brokers {
            Some(brokers) => brokers.broker(Protocol::Kafka).pids,
            None if self.peer == Peer::Registry => self.options.peer_registry_pid.clone(),
            None => Vec::new(),
        }
    }

    pub(super) fn resident_mib(&self) -> f64 {
        process::usage_of_all(&self.pids()).resident as f64 / f64::from(1 << 20)
    }

    /// A name for a topic that is deleted after the trial.
    pub(super) fn topic_name(&mut self) -> ByteString {
        let name = unique_name();
        self.topics.push(name.clone());
        name
    }

    /// Creates a topic that is deleted after the trial.
    pub(super) fn topic(&mut self, partitions: u32, replicas: i16, configs: &[(&str, &str)]) -> Outcome<ByteString> {
        let name = self.topic_name();
        let configs: Vec<(String, String)> = configs
            .iter()
            .map(|&(name, value)| (name.into(), value.into()))
            .collect();
        wire::create_topic(&self.address, &name, partitions.try_into()?, replicas, &configs)?;
        wait_until_served(&self.address, &name)?;
        Ok(name)
    }

    /// The path of a file that is deleted after the trial.
    pub(super) fn file(&self, name: &str) -> Outcome<PathBuf> {
        let files = self.folder.join("files");
        fs::create_dir_all(&files)?;
        Ok(files.join(name))
    }

    /// A command of this side's build, for its brokers.
    pub(super) fn millrace(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(arguments).args(["--bootstrap", &self.address]);
        command
    }

    pub(super) fn kcat(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("kcat");
        command.args(["-q", "-b", &self.address]).args(arguments);
        command
    }

    /// Adds a figure of the row's own.
    pub(super) fn note(&mut self, name: &'static str, value: f64) {
        self.figures.insert(name, value);
    }

    /// Times the row's work. The CPU time is that of the brokers.
    pub(super) fn time<T>(&mut self, work: impl FnOnce(&mut Self) -> Outcome<T>) -> Outcome<T> {
        self.wait_until_calm();
        let before = self.cpu_readings();
        let began = Instant::now();
        let result = work(self)?;
        self.note(WALL, ms(began.elapsed()));
        let seconds = self.cpu_seconds_since(&before);
        // A registry without known processes has no figure.
        if self.peer != Peer::Registry || !before.is_empty() {
            self.note(CPU, seconds * 1e3);
        }
        Ok(result)
    }

    /// As [`Self::time`], and adds the CPU time of the programs that `work` runs to their end.
    pub(super) fn time_with_programs<T>(&mut self, work: impl FnOnce(&mut Self) -> Outcome<T>) -> Outcome<T> {
        let before = process::children_cpu_seconds();
        let result = self.time(work)?;
        *self.figures.entry(CPU).or_default() += (process::children_cpu_seconds() - before) * 1e3;
        Ok(result)
    }

    /// Lets the brokers finish what the preparation has left them. Brokers that are never calm delay it by 3 s.
    fn wait_until_calm(&self) {
        const LOOK: Duration = Duration::from_millis(100);
        const LOOKS_MAX: usize = 30;
        const CALM_CPU_SHARE: f64 = 0.05;
        for _ in 0..LOOKS_MAX {
            let before = self.cpu_readings();
            thread::sleep(LOOK);
            if self.cpu_seconds_since(&before) < CALM_CPU_SHARE * LOOK.as_secs_f64() {
                return;
            }
        }
    }

    fn cpu_seconds_since(&self, before: &BTreeMap<PathBuf, f64>) -> f64 {
        let since = |(path, now): (PathBuf, f64)| now - before.get(&path).unwrap_or(&0.0);
        self.cpu_readings().into_iter().map(since).sum()
    }

    /// CPU seconds by folders in `/proc`: of each process, and negative ones of its compiler threads.
    fn cpu_readings(&self) -> BTreeMap<PathBuf, f64> {
        let mut readings = BTreeMap::new();
        for pid in self.pids() {
            let folder = PathBuf::from(format!("/proc/{pid}"));
            for task in fs::read_dir(folder.join("task")).into_iter().flatten().flatten() {
                let task = task.path();
                let name = fs::read_to_string(task.join("comm")).unwrap_or_default();
                if name.contains(COMPILER_THREAD)
                    && let Some(seconds) = process::thread_cpu_seconds(&task)
                {
                    readings.insert(task, -seconds);
                }
            }
            readings.insert(folder, process::cpu_seconds(pid));
        }
        readings
    }
}

impl Drop for Site<'_> {
    fn drop(&mut self) {
        self.discard_brokers();
    }
}
