//! The cases that `latency` measures, their names, and the pairs whose ratios it prints.

use std::fmt;

use millrace_client::Transport;

use crate::Outcome;

/// The values of the topic setting `durability`.
pub(super) const LEVELS: [&str; 3] = ["flushed", "written", "memory"];

/// The process between producer and consumer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Server {
    /// Copies bytes from one socket to another.
    Relay,
    /// NATS JetStream with its defaults.
    Nats,
    Millrace {
        /// One of [`LEVELS`].
        level: &'static str,
        client: ClientPair,
    },
}

/// Who produces to Millrace, and how the consumer gets its records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ClientPair {
    Pushed,
    Fetched,
    /// It always sleeps, also where the broker spins.
    Librdkafka,
}

/// One path from a producer to a consumer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Case {
    pub server: Server,
    pub transport: Transport,
    /// Whether server and client poll instead of sleeping.
    pub spins: bool,
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (server, client) = match self.server {
            Server::Relay => ("relay", ""),
            Server::Nats => ("nats", ""),
            Server::Millrace { level, client } => match client {
                ClientPair::Pushed => (level, "/pushed"),
                ClientPair::Fetched => (level, "/fetched"),
                ClientPair::Librdkafka => (level, "/librdkafka"),
            },
        };
        let transport = match self.transport {
            Transport::UnixSocket => "unix",
            Transport::SharedMemory => "ring",
            _ => "tcp",
        };
        let waiting = if self.spins { "spinning" } else { "sleeping" };
        write!(f, "{server}/{transport}/{waiting}{client}")
    }
}

impl Case {
    /// Whether producer and consumer share one thread that never sleeps.
    pub(super) fn has_spinning_client(self) -> bool {
        self.spins && !self.uses_librdkafka()
    }

    /// Whether both cases can be measured on one start of their server.
    pub(super) fn shares_server(self, other: Self) -> bool {
        let is_millrace = |case: Self| matches!(case.server, Server::Millrace { .. });
        is_millrace(self) && is_millrace(other) && self.spins == other.spins
    }

    fn uses_librdkafka(self) -> bool {
        matches!(self.server, Server::Millrace { client, .. } if client == ClientPair::Librdkafka)
    }

    /// Whether its name has all the words of `filter`, which `/` separates.
    fn matches(self, filter: &str) -> bool {
        let name = self.to_string();
        filter.split('/').all(|word| name.split('/').any(|own| own == word))
    }
}

/// All cases that this build can run. Those that share a server are adjacent.
fn all(has_nats: bool) -> Vec<Case> {
    let mut cases = Vec::new();
    for spins in [false, true] {
        let mut add = |server, transport| {
            cases.push(Case {
                server,
                transport,
                spins,
            });
        };
        for level in LEVELS {
            let millrace = |client| Server::Millrace { level, client };
            if cfg!(feature = "rdkafka") {
                add(millrace(ClientPair::Librdkafka), Transport::Tcp);
            }
            for transport in [Transport::Tcp, Transport::UnixSocket, Transport::SharedMemory] {
                add(millrace(ClientPair::Fetched), transport);
                add(millrace(ClientPair::Pushed), transport);
            }
        }
        if has_nats && !spins {
            add(Server::Nats, Transport::Tcp);
        }
        add(Server::Relay, Transport::Tcp);
        add(Server::Relay, Transport::UnixSocket);
    }
    cases
}

/// The cases that match any of `filters`, or all if there is none.
///
/// # Errors
/// A filter matches no case.
pub(super) fn select(filters: &[String], has_nats: bool) -> Outcome<Vec<Case>> {
    let mut cases = all(has_nats);
    if let Some(filter) = filters.iter().find(|f| !cases.iter().any(|case| case.matches(f))) {
        return Err(format!(
            "no case matches {filter}; `latency --help` lists the words. The word nats needs --nats, and librdkafka a \
             build with the feature rdkafka"
        )
        .into());
    }
    cases.retain(|case| filters.is_empty() || filters.iter().any(|f| case.matches(f)));
    Ok(cases)
}

/// Pairs of cases to compare, and what each ratio shows.
pub(super) const PAIRS: [(&str, &str, &str); 6] = [
    (
        "memory/ring/spinning/pushed",
        "relay/unix/spinning",
        "distance to the local floor",
    ),
    (
        "memory/unix/spinning/pushed",
        "relay/unix/spinning",
        "the same without the ring",
    ),
    (
        "memory/ring/spinning/pushed",
        "memory/unix/spinning/pushed",
        "gain of the ring",
    ),
    (
        "memory/tcp/sleeping/pushed",
        "nats/tcp/sleeping",
        "neither waits for the disk",
    ),
    (
        "flushed/unix/spinning/pushed",
        "flushed/tcp/spinning/librdkafka",
        "two clients of one broker",
    ),
    (
        "flushed/unix/spinning/pushed",
        "flushed/tcp/sleeping/librdkafka",
        "against a broker with its defaults",
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    fn names(filters: &[&str]) -> Vec<String> {
        let filters: Vec<String> = filters.iter().map(|f| (*f).to_owned()).collect();
        let cases = select(&filters, true).expect("each filter matches");
        cases.iter().map(Case::to_string).collect()
    }

    #[test]
    fn a_filter_needs_all_of_its_words_and_a_case_any_filter() {
        assert_eq!(
            names(&["spinning/memory/unix", "nats"]),
            [
                "nats/tcp/sleeping",
                "memory/unix/spinning/fetched",
                "memory/unix/spinning/pushed"
            ]
        );
        assert!(select(&["nats".into()], false).is_err());
        assert!(select(&["mem".into()], true).is_err());
    }

    #[cfg(feature = "rdkafka")]
    #[test]
    fn pairs_name_cases() {
        for (ours, theirs, _) in PAIRS {
            assert_eq!(names(&[ours]), [ours]);
            assert_eq!(names(&[theirs]), [theirs]);
        }
    }
}
