//! The targets: how each is started on an empty folder, and stopped.

pub(crate) mod kafka;
mod peers;

use std::{
    fs,
    io::{BufRead, BufReader},
    net::{TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};

use crate::{
    Outcome,
    payload::Codec,
    protocol::Protocol,
    workload::{Client, Workload},
};

/// Longest start of a program that does not say when it is ready.
const START: Duration = Duration::from_secs(90);
/// How long a stop may take before the process is killed.
const STOP: Duration = Duration::from_secs(60);

/// A broker to measure, and how it is started.
#[derive(Clone, Debug)]
pub(crate) enum Target {
    /// A binary of this project.
    Millrace {
        /// The program.
        binary: PathBuf,
        /// Memory given to it, as `--memory` takes it.
        memory: String,
        /// Its other settings, NAME=VALUE.
        settings: Vec<String>,
        /// Nodes of the cluster; 1 for a broker alone.
        nodes: usize,
    },
    /// Apache Kafka from a folder of jars.
    Kafka {
        /// The jars.
        lib: PathBuf,
        /// Its version.
        version: String,
        /// Heap, as `-Xmx` takes it.
        heap: String,
        /// Its other settings, NAME=VALUE.
        settings: Vec<String>,
        /// Nodes of the cluster; 1 for a broker alone.
        nodes: usize,
    },
    /// The floor server of this program.
    Floor {
        /// The leader and its followers.
        nodes: usize,
    },
    /// The relay of this program, for one producer and one consumer.
    Relay {
        /// Whether it listens on a Unix socket instead of TCP.
        is_unix: bool,
        /// The core on which it polls, unless it sleeps.
        spin_on: Option<usize>,
    },
    /// NATS with JetStream.
    Nats {
        /// `nats-server`, version 2.10 or later.
        binary: PathBuf,
        /// Whether it flushes before it acknowledges.
        is_flushing: bool,
    },
    /// Redis with an append-only file.
    Redis {
        /// `redis-server`.
        binary: PathBuf,
        /// Whether it flushes before it acknowledges.
        is_flushing: bool,
    },
    /// A broker that runs already.
    External {
        /// HOST:PORT.
        address: String,
        /// What it is, if the user has said so.
        product: Option<Product>,
    },
}

/// The targets that may run elsewhere.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Product {
    Millrace,
    Kafka,
    Floor,
}

impl Product {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Millrace => "Millrace",
            Self::Kafka => "Kafka",
            Self::Floor => "the floor",
        }
    }
}

/// A listener of a target.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    /// HOST:PORT.
    pub address: String,
    /// If it uses TLS, a PEM file with the certificate to trust.
    pub trusted: Option<PathBuf>,
}

impl Endpoint {
    pub(crate) fn plain(address: String) -> Self {
        Self { address, trusted: None }
    }
}

/// A running target as a load sees it.
pub(crate) struct Broker {
    /// HOST:PORT; in a cluster that of the first node.
    pub address: String,
    /// Its second listener, with TLS.
    pub encrypted: Option<Endpoint>,
    /// What it speaks.
    pub protocol: Protocol,
    /// Its processes, if they can be measured.
    pub pids: Vec<u32>,
    /// Milliseconds from the start of the processes until all accept connections.
    pub start_ms: f64,
}

/// The processes of a broker or cluster.
pub(crate) struct Running {
    address: String,
    encrypted: Option<Endpoint>,
    start: Duration,
    nodes: Vec<Child>,
}

impl Running {
    /// What a load needs to know.
    pub(crate) fn broker(&self, protocol: Protocol) -> Broker {
        Broker {
            address: self.address.clone(),
            encrypted: self.encrypted.clone(),
            protocol,
            // None for a broker that was running already.
            pids: self.nodes.iter().map(Child::id).collect(),
            start_ms: self.start.as_secs_f64() * 1000.0,
        }
    }

    /// Kills one node with SIGKILL; ids begin at 1.
    pub(crate) fn kill(&mut self, id: i32) -> Outcome<()> {
        Ok(self.node(id)?.kill()?)
    }

    /// Waits until a killed node has ended.
    pub(crate) fn wait(&mut self, id: i32) -> Outcome<()> {
        self.node(id)?.wait()?;
        Ok(())
    }

    /// Kills all nodes with SIGKILL, and waits until they have ended.
    pub(crate) fn kill_all(&mut self) {
        for mut node in self.nodes.drain(..) {
            let _ = node.kill();
            let _ = node.wait();
        }
    }

    fn node(&mut self, id: i32) -> Outcome<&mut Child> {
        let node = usize::try_from(id - 1).ok().and_then(|n| self.nodes.get_mut(n));
        Ok(node.ok_or_else(|| format!("node {id} was not started here"))?)
    }

    /// Stops it with SIGTERM.
    pub(crate) fn stop(mut self) {
        self.end();
    }

    fn end(&mut self) {
        for node in &mut self.nodes {
            // The id of a process that has been waited for may belong to another one.
            if matches!(node.try_wait(), Ok(None)) {
                let _ = kill_process(Pid::from_child(node), Signal::TERM);
            }
        }
        let began = Instant::now();
        for mut node in self.nodes.drain(..) {
            while matches!(node.try_wait(), Ok(None)) {
                if began.elapsed() > STOP {
                    let _ = node.kill();
                    let _ = node.wait();
                    break;
                }
                thread::sleep(Duration::from_millis(20));
            }
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.end();
    }
}

pub(crate) fn free_port() -> Outcome<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

/// A broker's shards take the ports behind its own.
pub(crate) const PORTS_OF_NODE: u16 = 100;

/// Ports with room behind each.
fn free_ports(count: usize) -> Outcome<Vec<u16>> {
    let mut ports: Vec<u16> = Vec::new();
    while ports.len() < count {
        let port = free_port()?;
        if port < u16::MAX - PORTS_OF_NODE && ports.iter().all(|p| p.abs_diff(port) >= PORTS_OF_NODE) {
            ports.push(port);
        }
    }
    Ok(ports)
}

impl Target {
    /// Starts it on an empty folder.
    ///
    /// # Errors
    /// It does not start. The error names its `broker.log` below `dir`, and quotes the end.
    pub(crate) fn start(&self, dir: &Path) -> Outcome<Running> {
        self.start_with(dir, None)
    }

    /// As [`start`](Self::start). With a `keystore`, Millrace and Kafka also get a listener with TLS.
    pub(crate) fn start_with(&self, dir: &Path, keystore: Option<&Path>) -> Outcome<Running> {
        if dir.exists() {
            fs::remove_dir_all(dir)?;
        }
        fs::create_dir_all(dir)?;
        self.launch(dir, keystore)
    }

    /// Starts it on what the folder holds. A lone broker then serves its earlier data.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub(crate) fn start_again(&self, dir: &Path) -> Outcome<Running> {
        self.launch(dir, None)
    }

    fn launch(&self, dir: &Path, keystore: Option<&Path>) -> Outcome<Running> {
        match self {
            Self::External { address, .. } => Ok(Running {
                address: address.clone(),
                encrypted: None,
                start: Duration::ZERO,
                nodes: Vec::new(),
            }),
            Self::Floor { nodes } => start_floor(*nodes, dir),
            Self::Relay { is_unix, spin_on } => {
                let mut args = vec!["relay-server".to_owned()];
                args.extend(is_unix.then(|| "--unix".to_owned()));
                args.extend(spin_on.map(|core| format!("--spin-on={core}")));
                start_and_listen(&[Program::new(&std::env::current_exe()?, &args, dir)], None)
            }
            Self::Millrace { binary, nodes, .. } => {
                let ports = free_ports(*nodes)?;
                let programs: Vec<Program> = (0..*nodes)
                    .map(|number| {
                        let dir = dir.join((number + 1).to_string());
                        Program::new(binary, &self.millrace_args(number, &ports, &dir, keystore), &dir)
                    })
                    .collect();
                start_and_listen(&programs, keystore)
            }
            Self::Kafka {
                lib,
                heap,
                settings,
                nodes,
                ..
            } => kafka::start(lib, heap, settings, *nodes, dir, keystore),
            Self::Nats { binary, is_flushing } => peers::start_nats(binary, *is_flushing, dir),
            Self::Redis { binary, is_flushing } => peers::start_redis(binary, *is_flushing, dir),
        }
    }

    /// What it speaks.
    pub(crate) fn protocol(&self) -> Protocol {
        match self {
            Self::Nats { .. } => Protocol::Nats,
            Self::Redis { .. } => Protocol::Redis,
            _ => Protocol::Kafka,
        }
    }

    pub(crate) fn product(&self) -> Option<Product> {
        match self {
            Self::Millrace { .. } => Some(Product::Millrace),
            Self::Kafka { .. } => Some(Product::Kafka),
            Self::Floor { .. } => Some(Product::Floor),
            Self::External { product, .. } => *product,
            Self::Relay { .. } | Self::Nats { .. } | Self::Redis { .. } => None,
        }
    }

    /// Whether a workload can be run against it: the floor stores nothing that could be read, and
    /// from others than Kafka's protocol nothing is read. Only Millrace and Kafka are started with TLS.
    pub(crate) fn takes(&self, w: &Workload) -> bool {
        let only_produces = w.consumers + w.backlog_readers == 0;
        match (self, self.protocol()) {
            (Self::Millrace { .. } | Self::Kafka { .. }, _) => true,
            _ if w.tls => false,
            _ if self.product() == Some(Product::Floor) => only_produces && w.client != Client::Java,
            (_, Protocol::Kafka) => true,
            _ => only_produces && w.client == Client::Own && w.compression == Codec::None,
        }
    }

    /// The command of a Millrace broker, the `number`th of those whose nodes hear each other on
    /// `ports`.
    fn millrace_args(&self, number: usize, ports: &[u16], dir: &Path, keystore: Option<&Path>) -> Vec<String> {
        let Self::Millrace { memory, settings, .. } = self else {
            return Vec::new();
        };
        let data = dir.join("data").display().to_string();
        let mut args = ["serve", "--memory", memory, "--data-dir", &data]
            .map(str::to_owned)
            .to_vec();
        match keystore {
            None => args.push("--kafka-listen=127.0.0.1:0".into()),
            Some(keystore) => args.extend([
                "--set=listeners=SSL://127.0.0.1:0,PLAINTEXT://127.0.0.1:0".into(),
                format!("--set=ssl.keystore.location={}", keystore.display()),
            ]),
        }
        args.extend(settings.iter().flat_map(|s| ["--set".to_owned(), s.clone()]));
        if ports.len() > 1 {
            let at: Vec<String> = ports.iter().map(|p| format!("127.0.0.1:{p}")).collect();
            let peers: Vec<String> = at.iter().enumerate().map(|(n, at)| format!("{}@{at}", n + 1)).collect();
            args.extend(["--node-id".into(), (number + 1).to_string()]);
            args.extend(["--cluster-listen".into(), at[number].clone()]);
            args.extend(["--peers".into(), peers.join(",")]);
        }
        args
    }

    /// Name and settings for reports.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Millrace { binary, nodes, .. } => {
                let version = version(binary);
                let count = if *nodes == 1 {
                    String::new()
                } else {
                    format!(", {nodes} nodes, the first")
                };
                let ports: Vec<u16> = (9192..).step_by(PORTS_OF_NODE.into()).take(*nodes).collect();
                format!(
                    "{version}{count}: `millrace {}`",
                    self.millrace_args(0, &ports, Path::new("DIR"), None).join(" ")
                )
            }
            Self::Kafka {
                version, heap, nodes, ..
            } => kafka::describe(version, heap, *nodes),
            Self::Floor { nodes } => {
                let followers = match nodes - 1 {
                    0 => String::new(),
                    count => format!("; it first forwards the requests to {count} such servers, and waits for them"),
                };
                format!(
                    "the floor: `millrace-bench floor-server`; one thread for each connection writes what has arrived \
                     with one RWF_DSYNC write and answers{followers}; nothing can be read"
                )
            }
            Self::Relay { .. } => "the relay: `millrace-bench relay-server`".into(),
            Self::Nats { binary, is_flushing } => {
                let (version, sync) = (version(binary), peers::nats_sync(*is_flushing));
                format!("{version}: a JetStream stream in files, `sync_interval: {sync}`")
            }
            Self::Redis { binary, is_flushing } => {
                let (version, sync) = (version(binary), peers::redis_sync(*is_flushing));
                format!("{version}: streams, `appendonly yes`, `appendfsync {sync}`")
            }
            Self::External { address, product } => {
                format!("{} at {address}", product.map_or("the broker", Product::name))
            }
        }
    }
}

/// Starts the followers of a floor, and then their leader.
fn start_floor(nodes: usize, dir: &Path) -> Outcome<Running> {
    let start = |number: usize, followers: &[Running]| {
        let dir = dir.join(number.to_string());
        let mut args = vec![
            "floor-server".to_owned(),
            format!("--dir={}", dir.join("data").display()),
        ];
        args.extend(
            followers
                .iter()
                .map(|running| format!("--follower={}", running.address)),
        );
        start_and_listen(&[Program::new(&std::env::current_exe()?, &args, &dir)], None)
    };
    let mut followers: Vec<Running> = (2..=nodes).map(|number| start(number, &[])).collect::<Outcome<_>>()?;
    let mut leader = start(1, &followers)?;
    for follower in &mut followers {
        leader.nodes.append(&mut follower.nodes);
    }
    Ok(leader)
}

/// A program that says where it listens as the last word of its first line.
struct Program {
    binary: PathBuf,
    args: Vec<String>,
    /// Where its log goes.
    dir: PathBuf,
}

impl Program {
    fn new(binary: &Path, args: &[String], dir: &Path) -> Self {
        Self {
            binary: binary.into(),
            args: args.to_vec(),
            dir: dir.into(),
        }
    }

    fn log(&self) -> PathBuf {
        self.dir.join("broker.log")
    }

    fn spawn(&self) -> Outcome<Child> {
        fs::create_dir_all(&self.dir)?;
        let child = Command::new(&self.binary)
            .args(&self.args)
            .stdout(Stdio::piped())
            .stderr(fs::File::create(self.log())?)
            .spawn();
        child.map_err(|e| {
            let binary = self.binary.display();
            format!("{binary}: {e}; build it with `cargo build --release`").into()
        })
    }
}

/// The millrace binary: the given one, or the one beside this program.
pub(crate) fn millrace(given: Option<&Path>) -> Outcome<PathBuf> {
    match given {
        Some(path) => Ok(path.into()),
        None => Ok(std::env::current_exe()?.with_file_name("millrace")),
    }
}

/// What a program says of its version.
pub(crate) fn version(binary: &Path) -> String {
    let output = Command::new(binary).arg("--version").output();
    output.map_or(String::new(), |o| String::from_utf8_lossy(&o.stdout).trim().to_owned())
}

/// The version of a millrace binary.
///
/// # Errors
/// It does not run.
pub(crate) fn checked_version(binary: &Path) -> Outcome<String> {
    let version = version(binary);
    if version.is_empty() {
        let binary = binary.display();
        return Err(
            format!("{binary} does not run; build it with `cargo build --release`, or give another path").into(),
        );
    }
    Ok(version)
}

/// The path and the last lines of a log, for an error. The next start replaces the file.
pub(crate) fn end_of_log(log: &Path) -> String {
    const QUOTED_LINES: usize = 5;
    let bytes = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    match &lines[lines.len().saturating_sub(QUOTED_LINES)..] {
        [] => format!("{} is empty", log.display()),
        last => format!("{} ends with:\n  {}", log.display(), last.join("\n  ")),
    }
}

/// Starts a program that serves one address, with its log in `dir`.
fn start_and_connect(command: &mut Command, address: String, dir: &Path) -> Outcome<Running> {
    let began = Instant::now();
    let log_path = dir.join("broker.log");
    let log = fs::File::create(&log_path)?;
    let name = command.get_program().display().to_string();
    let node = command.stdout(log.try_clone()?).stderr(log).spawn();
    let mut running = Running {
        address,
        encrypted: None,
        start: Duration::ZERO,
        nodes: vec![node.map_err(|e| format!("{name}: {e}"))?],
    };
    let address = running.address.clone();
    wait_ready(&mut running.nodes[0], &name, &log_path, || {
        TcpStream::connect(&address).is_ok()
    })?;
    running.start = began.elapsed();
    Ok(running)
}

/// Waits until a program is ready.
fn wait_ready(node: &mut Child, name: &str, log: &Path, ready: impl Fn() -> bool) -> Outcome<()> {
    let began = Instant::now();
    while !ready() {
        if began.elapsed() > START || !matches!(node.try_wait(), Ok(None)) {
            return Err(format!("{name} did not start; {}", end_of_log(log)).into());
        }
        thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

/// Starts programs together, and waits until all listen. With a `keystore`, each names its address
/// with TLS before the other one.
fn start_and_listen(programs: &[Program], keystore: Option<&Path>) -> Outcome<Running> {
    let began = Instant::now();
    let mut running = Running {
        address: String::new(),
        encrypted: None,
        start: Duration::ZERO,
        nodes: Vec::new(),
    };
    for program in programs {
        running.nodes.push(program.spawn()?);
    }
    for (node, program) in running.nodes.iter_mut().zip(programs) {
        let mut line = String::new();
        let output = node.stdout.take().ok_or("no output")?;
        BufReader::new(output).read_line(&mut line)?;
        if !line.contains("ready") {
            let (binary, log) = (program.binary.display(), program.log());
            return Err(format!("{binary} did not start; {}", end_of_log(&log)).into());
        }
        if running.address.is_empty() {
            let mut words = line
                .split_whitespace()
                .rev()
                .map(|word| word.trim_end_matches(',').to_owned());
            running.address = words.next().unwrap_or_default();
            running.encrypted = words.next().zip(keystore).map(|(address, keystore)| Endpoint {
                address,
                trusted: Some(keystore.into()),
            });
        }
    }
    running.start = began.elapsed();
    Ok(running)
}
