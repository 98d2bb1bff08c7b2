//! Real brokers for the tests: `$MILLRACE_TEST_BINARY`, or the workspace's debug build.
//!
//! If `$MILLRACE_TEST_BOOTSTRAP` is set, [`Cluster::shared`] is that cluster, which may be Apache Kafka.

use std::{
    env,
    fs::{self, File},
    io::{BufRead, BufReader},
    net::{TcpListener, UdpSocket},
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixListener},
    },
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex, PoisonError, Weak},
    thread,
    time::{Duration, Instant},
};

use millrace_client::{Admin, Config, admin::NewTopic};
use tempfile::TempDir;

/// How long a test waits for something that must happen.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
/// Ports of a node: for clients and for peers, each followed by those of further cores.
const PORTS_OF_NODE: u16 = 8;

/// Lets members of the newer groups learn of changes soon, and allows short locks.
pub(crate) const QUICK_GROUPS: &[(&str, &str)] = &[
    ("group.consumer.heartbeat.interval.ms", "200"),
    ("group.consumer.assignment.interval.ms", "0"),
    ("group.share.heartbeat.interval.ms", "200"),
    ("group.share.assignment.interval.ms", "0"),
    ("group.share.min.record.lock.duration.ms", "1000"),
];

/// A name that no other test uses.
pub(crate) fn unique(prefix: &str) -> String {
    format!("{prefix}-{:016x}", fastrand::u64(..))
}

/// Waits until `holds`, and panics if that takes longer than [`PATIENCE`].
pub(crate) fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "waited in vain for: {what}");
        thread::sleep(Duration::from_millis(10));
    }
}

/// The broker's program.
pub(crate) fn binary() -> PathBuf {
    let built = || {
        let test = env::current_exe().expect("the test's path");
        let build = test.ancestors().find(|folder| folder.ends_with("build"));
        build.expect("it is below debug/build").with_file_name("millrace")
    };
    let path = env::var_os("MILLRACE_TEST_BINARY").map_or_else(built, PathBuf::from);
    assert!(path.exists(), "{} is missing: run `cargo build`", path.display());
    path
}

struct Node {
    id: i32,
    port: u16,
    /// Keeps other tests, also of other processes, from choosing the ports while the node is down.
    _claim: UnixListener,
    process: Option<Child>,
}

impl Node {
    /// Chooses ports below the ephemeral range, so that no outgoing connection takes them, and above
    /// those of the Python tests.
    fn new(id: i32) -> Self {
        let is_free =
            |port| TcpListener::bind(("127.0.0.1", port)).is_ok() && UdpSocket::bind(("127.0.0.1", port)).is_ok();
        loop {
            let port = 30_000 + PORTS_OF_NODE * fastrand::u16(..2_700 / PORTS_OF_NODE);
            let name = SocketAddr::from_abstract_name(format!("millrace-client-test-{port}")).expect("a short name");
            if let Ok(_claim) = UnixListener::bind_addr(&name)
                && (port..port + PORTS_OF_NODE).all(is_free)
            {
                let process = None;
                return Self {
                    id,
                    port,
                    _claim,
                    process,
                };
            }
        }
    }

    fn peer_address(&self) -> String {
        format!("127.0.0.1:{}", self.port + PORTS_OF_NODE / 2)
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            _ = process.kill();
            _ = process.wait();
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

struct Brokers {
    /// Empty for a foreign cluster. They are dropped before their folder.
    nodes: Vec<Node>,
    settings: Vec<String>,
    bootstrap: String,
    folder: TempDir,
}

impl Brokers {
    fn launch(&mut self, index: usize) {
        let node = &self.nodes[index];
        let log = File::options().create(true).append(true).open(self.log(node.id));
        let mut command = Command::new(binary());
        command.args(["serve", "--memory", "256MiB", "--admin-listen", "127.0.0.1:0"]);
        command
            .arg("--data-dir")
            .arg(self.folder.path().join(node.id.to_string()));
        command.args(["--node-id", &node.id.to_string()]);
        command.args(["--kafka-listen", &format!("127.0.0.1:{}", node.port)]);
        if !self.settings.iter().any(|setting| setting.starts_with("cores=")) {
            command.args(["--cores", "1"]);
        }
        if self.nodes.len() > 1 {
            let peers: Vec<_> = (self.nodes.iter())
                .map(|n| format!("{}@{}", n.id, n.peer_address()))
                .collect();
            command.args(["--cluster-listen", &node.peer_address(), "--peers", &peers.join(",")]);
        }
        // The nodes share a development CA, which they keep in the home folder.
        command.env_clear().env("HOME", self.folder.path());
        for setting in &self.settings {
            match setting
                .split_once('=')
                .filter(|(name, _)| name.starts_with("MILLRACE_"))
            {
                Some((variable, value)) => command.env(variable, value),
                None => command.args(["--set", &setting.replace("{node}", &node.id.to_string())]),
            };
        }
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        self.nodes[index].process = Some(command.stderr(log.expect("a log")).spawn().expect("the broker starts"));
    }

    fn wait_until_ready(&mut self, index: usize) {
        let log = self.log(self.nodes[index].id);
        let process = self.nodes[index].process.as_mut().expect("it was launched");
        let mut line = String::new();
        _ = BufReader::new(process.stdout.as_mut().expect("it is piped")).read_line(&mut line);
        assert!(
            line.contains("ready"),
            "{}",
            fs::read_to_string(log).unwrap_or_default()
        );
    }

    fn log(&self, node: i32) -> PathBuf {
        self.folder.path().join(format!("{node}.log"))
    }
}

/// Running brokers. The last handle kills them and removes their folder.
pub(crate) struct Cluster(Arc<Brokers>);

impl Cluster {
    /// One node, shared by the tests that run at the same time.
    pub(crate) fn shared() -> Self {
        static SHARED: Mutex<Weak<Brokers>> = Mutex::new(Weak::new());
        if let Ok(bootstrap) = env::var("MILLRACE_TEST_BOOTSTRAP") {
            return Self(Arc::new(Brokers {
                nodes: Vec::new(),
                settings: Vec::new(),
                bootstrap,
                folder: TempDir::new().expect("a temporary folder"),
            }));
        }
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        let cluster = shared.upgrade().map_or_else(|| Self::start(1, QUICK_GROUPS), Self);
        *shared = Arc::downgrade(&cluster.0);
        cluster
    }

    /// Millrace nodes with ids from 1, for this test alone. A setting that begins with `MILLRACE_` is
    /// an environment variable. In others, `{node}` stands for the node's id.
    pub(crate) fn start(count: usize, settings: &[(&str, &str)]) -> Self {
        let nodes: Vec<Node> = (1..).take(count).map(Node::new).collect();
        let addresses: Vec<_> = nodes.iter().map(|node| format!("127.0.0.1:{}", node.port)).collect();
        let mut brokers = Brokers {
            nodes,
            settings: settings.iter().map(|(name, value)| format!("{name}={value}")).collect(),
            bootstrap: addresses.join(","),
            folder: TempDir::new().expect("a temporary folder"),
        };
        (0..count).for_each(|index| brokers.launch(index));
        (0..count).for_each(|index| brokers.wait_until_ready(index));
        Self(Arc::new(brokers))
    }

    pub(crate) fn bootstrap(&self) -> String {
        self.0.bootstrap.clone()
    }

    pub(crate) fn config(&self) -> Config {
        Config::new(self.bootstrap())
    }

    pub(crate) fn is_millrace(&self) -> bool {
        !self.0.nodes.is_empty()
    }

    /// Has each node's data in `ID/` and its log in `ID.log`.
    pub(crate) fn folder(&self) -> &Path {
        self.0.folder.path()
    }

    pub(crate) fn admin(&self) -> Admin {
        let config = self.config().request_timeout(PATIENCE);
        Admin::new(&config.retry_backoff(Duration::from_millis(10), Duration::from_millis(200)))
            .expect("valid settings")
    }

    /// Creates a topic with a unique name and up to three replicas.
    pub(crate) fn topic(&self, partitions: i32) -> String {
        self.topic_with(partitions, &[])
    }

    pub(crate) fn topic_with(&self, partitions: i32, settings: &[(&str, &str)]) -> String {
        let (name, admin) = (unique("topic"), self.admin());
        let topic = NewTopic::new(&name, partitions).replicas(self.0.nodes.len().clamp(1, 3) as i16);
        let topic = settings
            .iter()
            .fold(topic, |topic, (name, value)| topic.setting(name, value));
        // A node is ready before the others have registered.
        eventually("all nodes take replicas", || match admin.create_topic(&topic) {
            Err(error) if error.code() == Some(millrace_client::ResponseError::InvalidReplicationFactor) => false,
            created => created.map(|()| true).expect("the topic is created"),
        });
        name
    }

    /// The node that leads a partition, once one does.
    pub(crate) fn leader(&self, topic: &str, partition: i32) -> i32 {
        let (admin, mut leader) = (self.admin(), None);
        eventually("a leader", || {
            leader = (admin.describe_topic(topic).ok()).and_then(|topic| topic.partitions[partition as usize].leader);
            leader.is_some()
        });
        leader.expect("it was just found")
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, node: i32) {
        self.own().nodes[node as usize - 1].kill();
    }

    /// Starts a node again with its data and ports, after killing it if it runs.
    pub(crate) fn restart(&mut self, node: i32) {
        self.kill(node);
        self.own().launch(node as usize - 1);
        self.own().wait_until_ready(node as usize - 1);
    }

    fn own(&mut self) -> &mut Brokers {
        Arc::get_mut(&mut self.0).expect("a shared cluster must not be killed")
    }
}
