//! Downloads, formats and starts Apache Kafka.

use std::{
    fmt::Write,
    fs,
    net::{Ipv4Addr, TcpStream},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use super::{Endpoint, Running, end_of_log, free_port, wait_ready};
use crate::Outcome;

/// JVM options as Kafka's own start script has them.
const JVM: &[&str] = &[
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-Djava.awt.headless=true",
];
/// What a node says once it serves.
const STARTED: &str = "Kafka Server started";

/// Fetches Kafka's jars once.
///
/// # Errors
/// Maven is not there, or fails.
pub(crate) fn fetch(cache: &Path, version: &str) -> Outcome<PathBuf> {
    let lib = cache.join(format!("kafka-{version}"));
    if lib.join(".complete").exists() {
        return Ok(lib);
    }
    fs::create_dir_all(&lib)?;
    let lib = lib.canonicalize()?;
    let pom = lib.join("pom.xml");
    fs::write(&pom, include_str!("../../kafka/pom.xml"))?;
    fs::write(
        lib.join("log4j2.properties"),
        include_str!("../../kafka/log4j2.properties"),
    )?;
    eprintln!("fetching Apache Kafka {version} with Maven");
    let status = Command::new("mvn")
        .args(["-q", "-B", "-f"])
        .arg(&pom)
        .args(["dependency:copy-dependencies", "-DincludeScope=runtime"])
        .arg(format!("-Dkafka.version={version}"))
        .arg(format!("-DoutputDirectory={}", lib.display()))
        .stdout(Stdio::null())
        .status()
        .map_err(|e| format!("mvn: {e}; install Maven and a JDK of version 25 or later"))?;
    if !status.success() {
        return Err("Maven could not fetch Kafka".into());
    }
    fs::write(lib.join(".complete"), "")?;
    Ok(lib)
}

/// Name and settings for reports.
pub(crate) fn describe(version: &str, heap: &str, nodes: usize) -> String {
    let (count, replicas) = if nodes == 1 {
        ("one node".to_owned(), ", one replica of internal topics")
    } else {
        (format!("{nodes} nodes, each broker and controller"), "")
    };
    format!(
        "Apache Kafka {version}, KRaft, {count}: `java -Xms{heap} -Xmx{heap} {} kafka.Kafka` with Kafka's defaults, \
         one log folder{replicas}",
        JVM.join(" ")
    )
}

/// Where a node listens.
pub(crate) struct Ports {
    pub host: Ipv4Addr,
    pub clients: u16,
    pub controller: u16,
}

/// A node's settings: Kafka's defaults, but for what a lone node cannot have, and for files that
/// would fill the disk.
fn properties(number: usize, ports: &[Ports], data: &Path) -> Result<String, std::fmt::Error> {
    let own = &ports[number];
    let voters: Vec<String> = ports
        .iter()
        .enumerate()
        .map(|(n, p)| format!("{}@{}:{}", n + 1, p.host, p.controller))
        .collect();
    let mut text = format!(
        "process.roles=broker,controller\nnode.id={}\ncontroller.quorum.voters={}\n\
         listeners=PLAINTEXT://{host}:{clients},CONTROLLER://{host}:{}\n\
         advertised.listeners=PLAINTEXT://{host}:{clients}\ncontroller.listener.names=CONTROLLER\n\
         inter.broker.listener.name=PLAINTEXT\nlog.dirs={}\n\
         # Deleted topics give their bytes back at once, so that rounds do not fill the disk.\n\
         log.segment.delete.delay.ms=0\n",
        number + 1,
        voters.join(","),
        own.controller,
        data.display(),
        host = own.host,
        clients = own.clients,
    );
    if ports.len() == 1 {
        for (setting, value) in [
            ("offsets.topic.replication.factor", 1),
            ("transaction.state.log.replication.factor", 1),
            ("transaction.state.log.min.isr", 1),
            ("share.coordinator.state.topic.replication.factor", 1),
            ("share.coordinator.state.topic.min.isr", 1),
            // It matters only for the broker of `add_absent_broker`.
            ("broker.session.timeout.ms", 3_600_000),
        ] {
            writeln!(text, "{setting}={value}")?;
        }
    }
    Ok(text)
}

/// Formats `data` for the node at index `number` of `ports`, and returns the command that starts
/// the node. Its settings and its log are in `dir`.
pub(crate) fn node(
    lib: &Path,
    heap: &str,
    settings: &[String],
    number: usize,
    ports: &[Ports],
    dir: &Path,
    data: &Path,
) -> Outcome<Command> {
    fs::create_dir_all(dir)?;
    let mut text = properties(number, ports, data)?;
    // A later line replaces an earlier one.
    settings.iter().try_for_each(|setting| writeln!(text, "{setting}"))?;
    fs::write(dir.join("server.properties"), text)?;
    prepare(lib, heap, dir)
}

/// Starts as many nodes, each on a folder of its own in `dir`.
pub(super) fn start(
    lib: &Path,
    heap: &str,
    settings: &[String],
    nodes: usize,
    dir: &Path,
    keystore: Option<&Path>,
) -> Outcome<Running> {
    let ports = (0..nodes)
        .map(|_| {
            Ok(Ports {
                host: Ipv4Addr::LOCALHOST,
                clients: free_port()?,
                controller: free_port()?,
            })
        })
        .collect::<Outcome<Vec<_>>>()?;
    let mut commands = Vec::with_capacity(nodes);
    let mut encrypted = None;
    for (number, own) in ports.iter().enumerate() {
        let dir = dir.join((number + 1).to_string());
        commands.push(node(lib, heap, settings, number, &ports, &dir, &dir.join("data"))?);
        if let Some(keystore) = keystore {
            encrypted = Some(add_tls_listener(&dir.join("server.properties"), own, keystore)?);
        }
    }
    let mut running = Running {
        address: format!("127.0.0.1:{}", ports[0].clients),
        encrypted,
        start: Duration::ZERO,
        nodes: Vec::new(),
    };
    let began = Instant::now();
    for command in &mut commands {
        running.nodes.push(command.spawn()?);
    }
    for (number, own) in ports.iter().enumerate() {
        let log = dir.join((number + 1).to_string()).join("broker.log");
        let ready = || has_started(&log) && TcpStream::connect(("127.0.0.1", own.clients)).is_ok();
        wait_ready(&mut running.nodes[number], "Kafka", &log, ready)?;
    }
    running.start = began.elapsed();
    Ok(running)
}

/// Adds a listener with TLS to a node's settings, in which a later line replaces an earlier one.
fn add_tls_listener(properties: &Path, own: &Ports, keystore: &Path) -> Outcome<Endpoint> {
    let (host, mut text) = (own.host, fs::read_to_string(properties)?);
    let address = format!("{host}:{}", free_port()?);
    let both = format!("PLAINTEXT://{host}:{},SSL://{address}", own.clients);
    writeln!(
        text,
        "listeners={both},CONTROLLER://{host}:{}\nadvertised.listeners={both}",
        own.controller
    )?;
    writeln!(
        text,
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT"
    )?;
    writeln!(
        text,
        "ssl.keystore.type=PEM\nssl.keystore.location={}",
        keystore.display()
    )?;
    // Millrace always encrypts its replication.
    writeln!(
        text,
        "inter.broker.listener.name=SSL\nssl.truststore.type=PEM\nssl.truststore.location={}",
        keystore.display()
    )?;
    fs::write(properties, text)?;
    let trusted = Some(keystore.into());
    Ok(Endpoint { address, trusted })
}

/// Lets a second broker register with the lone node that was started in `dir`, kills it, and returns its
/// id. Partitions that are placed on it exist only in the metadata. Kafka keeps a file open and maps two
/// more for each log, so a host's usual limits do not allow 100,000.
pub(crate) fn add_absent_broker(lib: &Path, dir: &Path) -> Outcome<i32> {
    const ID: i32 = 2;
    let first = fs::read_to_string(dir.join("1").join("server.properties"))?;
    let (dir, port) = (dir.join(ID.to_string()), free_port()?);
    fs::create_dir_all(&dir)?;
    // A later line replaces an earlier one.
    let properties = format!(
        "{first}process.roles=broker\nnode.id={ID}\nlisteners=PLAINTEXT://127.0.0.1:{port}\n\
         advertised.listeners=PLAINTEXT://127.0.0.1:{port}\nlog.dirs={}\n",
        dir.join("data").display()
    );
    fs::write(dir.join("server.properties"), properties)?;
    let (mut node, log) = (prepare(lib, "512m", &dir)?.spawn()?, dir.join("broker.log"));
    let started = wait_ready(&mut node, "Kafka", &log, || has_started(&log));
    node.kill()?;
    node.wait()?;
    started.map(|()| ID)
}

fn has_started(log: &Path) -> bool {
    fs::read_to_string(log).unwrap_or_default().contains(STARTED)
}

/// Formats a node's folder; what starts it afterwards.
fn prepare(lib: &Path, heap: &str, dir: &Path) -> Outcome<Command> {
    let properties = dir.join("server.properties");
    let class_path = format!("{}/*", lib.display());
    let log4j = format!("-Dlog4j2.configurationFile={}", lib.join("log4j2.properties").display());
    let log_path = dir.join("broker.log");
    let log = fs::File::create(&log_path)?;
    let formatted = Command::new("java")
        .args([
            "-Xmx256m",
            &log4j,
            "-cp",
            &class_path,
            "kafka.tools.StorageTool",
            "format",
            "--ignore-formatted",
            "-t",
            "bWlsbHJhY2UtYmVuY2gwMQ",
            "-c",
        ])
        .arg(&properties)
        .stdout(log.try_clone()?)
        .stderr(log.try_clone()?)
        .status()
        .map_err(|e| format!("java: {e}; install a JDK of version 25 or later"))?;
    if !formatted.success() {
        return Err(format!("Kafka's folder cannot be formatted; {}", end_of_log(&log_path)).into());
    }
    let mut command = Command::new("java");
    command
        .args([format!("-Xms{heap}"), format!("-Xmx{heap}")])
        .args(JVM)
        .args([&log4j, "-cp", &class_path, "kafka.Kafka"])
        .arg(&properties)
        .stdout(log.try_clone()?)
        .stderr(log);
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_know_each_other_and_a_lone_one_needs_no_others() {
        let ports = |n: u16| -> Vec<Ports> {
            (0..n)
                .map(|n| Ports {
                    host: Ipv4Addr::LOCALHOST,
                    clients: 10 + n,
                    controller: 20 + n,
                })
                .collect()
        };
        let second = properties(1, &ports(3), Path::new("data")).expect("a text");
        assert!(second.contains("node.id=2\n") && second.contains("PLAINTEXT://127.0.0.1:11,"));
        assert!(second.contains("voters=1@127.0.0.1:20,2@127.0.0.1:21,3@127.0.0.1:22\n"));
        assert!(!second.contains("replication.factor"), "Kafka's defaults: {second}");
        let lone = properties(0, &ports(1), Path::new("data")).expect("a text");
        assert!(lone.contains("offsets.topic.replication.factor=1\n"));
    }
}
