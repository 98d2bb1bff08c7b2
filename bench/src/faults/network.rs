//! A network namespace for each node, and one for the bridge and the client. The host's own
//! interfaces and nftables rules are never touched.

use std::{fs::File, net::Ipv4Addr, os::fd::AsFd, process::Command, thread};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::{Outcome, machine::host};

/// The ids of the nodes.
pub(super) const NODES: [u8; 3] = [1, 2, 3];
/// The last byte of the client's address.
const CLIENT: u8 = 254;
/// Without the limit on segments, a veth passes up to 64 KB as one packet, whatever its MTU.
const LINK: &str = "mtu 1500 gso_max_segs 1";

/// A saturated interface: 20 MB/s for two followers, and a queue as long as a switch's.
const CAPPED: &str = "tbf rate 160mbit burst 64k latency 20ms";

/// The address of a node, from a range that is reserved for benchmarks (RFC 2544).
pub(super) fn address(node: u8) -> Ipv4Addr {
    Ipv4Addr::new(198, 18, 0, node)
}

/// A network namespace. Its interfaces and rules are deleted with it.
pub(super) struct Namespace {
    name: String,
}

impl Namespace {
    fn new(id: u8) -> Outcome<Self> {
        let name = format!("millrace-faults-{}-{id}", std::process::id());
        host::run(Command::new("ip").args(["netns", "add", &name]))?;
        let namespace = Self { name };
        namespace.ip("link set lo up")?;
        Ok(namespace)
    }

    fn ip(&self, arguments: &str) -> Outcome<()> {
        host::run(Command::new("ip").args(["-n", &self.name]).args(arguments.split(' ')))
    }

    fn tc(&self, arguments: &str) -> Outcome<()> {
        host::run(Command::new("tc").args(["-n", &self.name]).args(arguments.split(' ')))
    }

    fn nft(&self, commands: &str) -> Outcome<()> {
        self.within(|| host::run(Command::new("nft").arg(commands)))
    }

    /// Runs `work` on a thread in this namespace. Threads and processes that it starts stay there.
    pub(super) fn within<T: Send>(&self, work: impl FnOnce() -> Outcome<T> + Send) -> Outcome<T> {
        let file = File::open(format!("/var/run/netns/{}", self.name))?;
        let enter = || {
            move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))?;
            work()
        };
        thread::scope(|scope| scope.spawn(enter).join().map_err(|_| "a thread panicked")?)
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        host::warn(host::run(Command::new("ip").args(["netns", "delete", &self.name])));
    }
}

/// The nodes' namespaces, joined by a bridge in the client's.
pub(super) struct Network {
    pub client: Namespace,
    nodes: Vec<Namespace>,
}

impl Network {
    pub(super) fn new() -> Outcome<Self> {
        let client = Namespace::new(CLIENT)?;
        client.ip(&format!("link add switch {LINK} up type bridge"))?;
        client.ip(&format!("address add {}/24 dev switch", address(CLIENT)))?;
        let mut nodes = Vec::new();
        for id in NODES {
            let node = Namespace::new(id)?;
            let peer = format!("name eth0 {LINK} netns {}", node.name);
            client.ip(&format!("link add node{id} {LINK} type veth peer {peer}"))?;
            client.ip(&format!("link set node{id} master switch up"))?;
            node.ip(&format!("address add {}/24 dev eth0", address(id)))?;
            node.ip("link set eth0 up")?;
            // A packet that is dropped on output would fail the sender's system call.
            node.nft("add table ip faults; add chain ip faults input { type filter hook input priority 0; }")?;
            nodes.push(node);
        }
        Ok(Self { client, nodes })
    }

    pub(super) fn node(&self, id: u8) -> &Namespace {
        &self.nodes[usize::from(id - 1)]
    }

    /// Drops all packets between one node and the others. The client still reaches every node.
    pub(super) fn cut_off(&self, victim: u8) -> Outcome<()> {
        self.drop_from_nodes(victim, "")?;
        let rule = format!("add rule ip faults input ip saddr {} drop", address(victim));
        (NODES.into_iter().filter(|id| *id != victim)).try_for_each(|id| self.node(id).nft(&rule))
    }

    /// Drops 1 % of the packets between nodes, at random.
    pub(super) fn lose_packets(&self) -> Outcome<()> {
        (NODES.into_iter()).try_for_each(|id| self.drop_from_nodes(id, "numgen random mod 100 == 0"))
    }

    fn drop_from_nodes(&self, id: u8, condition: &str) -> Outcome<()> {
        let from_nodes = format!("iifname eth0 ip saddr != {}", address(CLIENT));
        (self.node(id)).nft(&format!("add rule ip faults input {from_nodes} {condition} drop"))
    }

    /// Caps what each node sends, while `work` runs.
    pub(super) fn with_caps<T>(&self, work: impl FnOnce() -> Outcome<T>) -> Outcome<T> {
        (self.nodes.iter()).try_for_each(|node| node.tc(&format!("qdisc add dev eth0 root {CAPPED}")))?;
        let result = work()?;
        (self.nodes.iter()).try_for_each(|node| node.tc("qdisc delete dev eth0 root"))?;
        Ok(result)
    }

    pub(super) fn heal(&self) -> Outcome<()> {
        (self.nodes.iter()).try_for_each(|node| node.nft("flush chain ip faults input"))
    }
}
