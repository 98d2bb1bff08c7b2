//! Addresses of other nodes. A node may change its address while it is down, and the metadata has
//! the old one until the node registers again. So there are several sources, and an address that
//! fails is followed by the next one.

use std::{collections::BTreeMap, net::IpAddr};

use millrace_cluster::metadata::NodeId;
use millrace_net::address;

/// Addresses of other nodes' first shards from sources other than the metadata.
#[derive(Default)]
pub struct Contacts {
    /// From `--peers`.
    configured: BTreeMap<NodeId, String>,
    /// From the node that admitted this one to the cluster.
    told: BTreeMap<NodeId, String>,
    /// From the handshakes of the nodes themselves, which have proved who they are.
    heard: BTreeMap<NodeId, String>,
    /// The IP addresses that those handshakes came from, with the port that the node states. A name
    /// may still resolve to the host that the node has left: in Kubernetes for some 30 s.
    callers: BTreeMap<NodeId, String>,
    /// Failed attempts for each node: they decide which of its addresses is next.
    turns: BTreeMap<NodeId, usize>,
}

impl Contacts {
    /// With the addresses of `--peers`.
    #[must_use]
    pub fn new(configured: BTreeMap<NodeId, String>) -> Self {
        Self {
            configured,
            ..Self::default()
        }
    }

    /// Notes addresses that another node of the cluster knows.
    pub(crate) fn tell(&mut self, members: Vec<(NodeId, String)>) {
        self.told.extend(members);
    }

    /// Notes the address that a node states itself, if it is one, and the IP address that it calls
    /// from. A new one that it states is tried first.
    pub(crate) fn hear(&mut self, node: NodeId, address: &str, caller: IpAddr) {
        let Ok((_, port)) = address::split_told(address) else {
            return;
        };
        let caller = address::join(&caller.to_canonical().to_string(), port);
        self.callers.insert(node, caller);
        if self.heard.get(&node).is_none_or(|known| known != address) {
            self.heard.insert(node, address.to_owned());
            self.turns.remove(&node);
        }
    }

    /// All nodes with a known address.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        let told = self.told.keys().filter(|n| !self.configured.contains_key(n));
        self.configured.keys().chain(told).copied()
    }

    /// The address to try next; `registered` is the one in the metadata.
    #[must_use]
    pub fn address(&self, node: NodeId, registered: Option<&str>) -> Option<String> {
        let all = self.all(node, registered);
        let turn = self.turns.get(&node).copied().unwrap_or(0);
        (!all.is_empty()).then(|| all[turn % all.len()].to_owned())
    }

    /// Notes that an address has failed. Several attempts at the same address count once.
    pub fn failed(&mut self, node: NodeId, address: &str, registered: Option<&str>) {
        if self.address(node, registered).is_some_and(|a| a == address) {
            *self.turns.entry(node).or_default() += 1;
        }
    }

    /// The IP address that a node calls from, if that is where its first shard is tried next: the
    /// names of its other shards are as outdated then.
    #[must_use]
    pub(crate) fn moved_to(&self, node: NodeId, registered: Option<&str>) -> Option<&str> {
        let caller = self.callers.get(&node)?;
        let (host, _) = address::split(caller).ok()?;
        (self.address(node, registered)? == *caller).then_some(host)
    }

    fn all<'a>(&'a self, node: NodeId, registered: Option<&'a str>) -> Vec<&'a str> {
        let of = |known: &'a BTreeMap<NodeId, String>| known.get(&node).map(String::as_str);
        let (heard, caller) = (of(&self.heard), of(&self.callers));
        let sources = [heard, of(&self.configured), registered, of(&self.told), caller];
        let mut all = Vec::with_capacity(sources.len());
        for address in sources.into_iter().flatten().filter(|a| !a.is_empty()) {
            if !all.contains(&address) {
                all.push(address);
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_source_has_its_turn_and_what_a_node_says_of_itself_comes_first() {
        let mut contacts = Contacts::new(BTreeMap::from([(NodeId(2), "peers:1".to_owned())]));
        contacts.tell(vec![(NodeId(2), "told:1".into()), (NodeId(3), "told:3".into())]);
        assert_eq!(contacts.nodes().collect::<Vec<_>>(), [2, 3].map(NodeId));
        let at = |c: &Contacts| c.address(NodeId(2), Some("metadata:1")).expect("several");
        for expected in ["peers:1", "metadata:1", "told:1", "peers:1"] {
            assert_eq!(at(&contacts), expected);
            contacts.failed(NodeId(2), expected, Some("metadata:1"));
            // Two attempts at the same address at once count as one.
            contacts.failed(NodeId(2), expected, Some("metadata:1"));
        }
        let caller = IpAddr::from([10, 0, 0, 2]);
        contacts.hear(NodeId(2), "itself:1", caller);
        assert_eq!(at(&contacts), "itself:1");
        contacts.failed(NodeId(2), "itself:1", Some("metadata:1"));
        assert_eq!(at(&contacts), "peers:1", "it may have moved again");
        contacts.hear(NodeId(2), "itself:1", caller);
        assert_eq!(at(&contacts), "peers:1", "what is known already changes nothing");
        for failed in ["peers:1", "metadata:1", "told:1"] {
            assert_eq!(contacts.moved_to(NodeId(2), Some("metadata:1")), None);
            contacts.failed(NodeId(2), failed, Some("metadata:1"));
        }
        assert_eq!(at(&contacts), "10.0.0.2:1", "its names may be outdated");
        assert_eq!(contacts.moved_to(NodeId(2), Some("metadata:1")), Some("10.0.0.2"));
        assert_eq!(contacts.address(NodeId(9), None), None);
        assert_eq!(
            contacts.address(NodeId(9), Some("metadata:9")).as_deref(),
            Some("metadata:9")
        );
    }
}
