//! Proposes a setup in which shards and clients on one host poll instead of sleeping.

use std::fmt;

use millrace_broker::host::cpus;
use serde::Serialize;

/// Longer than the pauses of a stream of 1,000 records a second, so that nothing sleeps while it
/// flows, and short enough that an idle host rests.
const SPIN_US: u32 = 2_000;
/// Where systemd's `RuntimeDirectory=millrace` puts a service's sockets.
const SOCKET_DIR: &str = "/run/millrace";

/// What decides whether a client should spin on a core.
pub(super) struct Candidate {
    pub(super) core: usize,
    /// Hardware threads of the same physical core.
    pub(super) siblings: Vec<usize>,
    pub(super) takes_interrupts: bool,
}

/// Settings and cores for the lowest latency on this host.
#[derive(PartialEq, Debug, Serialize)]
pub(super) struct Spinning {
    /// Arguments of `--set`.
    set: Vec<String>,
    /// A core for each client thread that spins.
    client_cores: Vec<usize>,
    /// The value for `Config::spin`.
    client_spin_us: u32,
}

/// Cores of `usable` that are meant for clients. The broker and the kernel get the rest.
pub(super) fn cores_for_clients(usable: usize) -> usize {
    usable / 2
}

impl Spinning {
    /// The setup beside these shards. None if the host cannot give each spinning thread a whole
    /// core: it has only one, or a CPU quota would pause the threads.
    pub(super) fn propose(cores: &[Candidate], usable: usize, shards: &[usize]) -> Option<Self> {
        let mut free: Vec<&Candidate> = cores.iter().filter(|c| !shards.contains(&c.core)).collect();
        if usable < cores.len() || free.is_empty() {
            return None;
        }
        let is_beside_shard = |c: &Candidate| c.siblings.iter().any(|sibling| shards.contains(sibling));
        free.sort_by_key(|c| (is_beside_shard(c), c.takes_interrupts, std::cmp::Reverse(c.core)));
        let mut client_cores: Vec<usize> = free.iter().take(cores_for_clients(usable)).map(|c| c.core).collect();
        client_cores.sort_unstable();
        Some(Self {
            set: vec![
                format!("cores={}", shards.len()),
                format!("shard.cpus={}", cpus::format_list(shards)),
                "shard.placement=pinned".into(),
                format!("spin.us={SPIN_US}"),
                format!("local.socket.dir={SOCKET_DIR}"),
                "local.rings=true".into(),
            ],
            client_cores,
            client_spin_us: SPIN_US,
        })
    }
}

impl fmt::Display for Spinning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "For the lowest latency to clients on this host, at the cost of busy cores \
             (docs/guides/local-clients.md):\n\
             millrace serve --set {}\n\
             taskset -c {} YOUR-CLIENT, with Config::spin of {} µs and at most one spinning thread a core",
            self.set.join(" --set "),
            cpus::format_list(&self.client_cores),
            self.client_spin_us
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_the_quietest_cores_without_a_shard() {
        let proposed = |count: usize, usable, shards: &[usize]| {
            let candidate = |core| Candidate {
                core,
                siblings: vec![core % 6, core % 6 + 6],
                takes_interrupts: core == 11,
            };
            let cores: Vec<Candidate> = (0..count).map(candidate).collect();
            Spinning::propose(&cores, usable, shards).map(|spinning| spinning.client_cores)
        };
        assert_eq!(proposed(2, 2, &[0]), Some(vec![1]));
        assert_eq!(proposed(12, 12, &[0, 1]), Some(vec![3, 4, 5, 8, 9, 10]));
        assert_eq!(proposed(1, 1, &[0]), None);
        assert_eq!(proposed(12, 4, &[0]), None, "there is a CPU quota");
    }
}
