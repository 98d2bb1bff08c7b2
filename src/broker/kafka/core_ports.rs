//! Checks that the client ports of `core.endpoints` do not overlap the node's other TCP ports.
//! Binding would not show an overlap early enough: client ports are opened only once the node has
//! joined its cluster.

use std::net::{SocketAddr, ToSocketAddrs};

use millrace_settings::StaticSettings;

use super::listen::ListenError;

/// Fails if the client port of one of `shards` shards is the port of another setting.
pub fn check(given: &StaticSettings, shards: usize) -> Result<(), ListenError> {
    let (settings, listeners) = (given.broker(|_| None), given.listeners());
    let own = [
        ("cluster.listen".to_owned(), settings.cluster_listen.as_deref()),
        ("admin.listen".to_owned(), settings.admin_listen.as_deref()),
    ];
    let of_clients = (listeners.iter()).map(|(name, s)| (format!("listener {name}"), Some(s.kafka_listen.as_str())));
    let others: Vec<(String, Option<&str>)> = own.into_iter().chain(of_clients).collect();
    for (_, listener) in listeners.iter().filter(|(_, listener)| listener.core_endpoints) {
        // With port 0 the kernel chooses the shards' ports.
        let Some(address) = resolve(&listener.kafka_listen).filter(|address| address.port() != 0) else {
            continue;
        };
        let (first, last) = (usize::from(address.port()) + 1, usize::from(address.port()) + shards);
        for (name, other) in &others {
            if let Some(other) = other.and_then(resolve)
                && (first..=last).contains(&usize::from(other.port()))
                && (covers(other, address) || covers(address, other))
            {
                let reason = format!(
                    "with core.endpoints, the shards take the ports {first} to {last} for clients, but {name} is \
                     {other}: move one of them, or run fewer shards with --cores"
                );
                return Err(ListenError::new(address, reason));
            }
        }
    }
    Ok(())
}

/// An address that does not resolve is reported where it is bound.
fn resolve(address: &str) -> Option<SocketAddr> {
    address.to_socket_addrs().ok()?.next()
}

/// Whether a socket bound to the IP address of `bound` also occupies its port at the IP address of
/// `other`. A socket on `[::]` covers all IPv4 addresses, too.
fn covers(bound: SocketAddr, other: SocketAddr) -> bool {
    bound.ip() == other.ip() || bound.ip().is_unspecified() && (bound.is_ipv6() || other.is_ipv4())
}

#[cfg(test)]
mod tests {
    use millrace_settings::Sources;

    use super::*;

    #[test]
    fn the_ports_of_cores_must_stop_short_of_other_ports_on_their_address() {
        for (shards, core_endpoints, name, address, is_refused) in [
            (99, "true", "cluster.listen", "127.0.0.1:9192", false),
            (100, "true", "cluster.listen", "127.0.0.1:9192", true),
            (100, "true", "cluster.listen", "0.0.0.0:9192", true),
            (100, "true", "cluster.listen", "127.0.0.2:9192", false),
            (100, "false", "cluster.listen", "127.0.0.1:9192", false),
            (1, "true", "admin.listen", "127.0.0.1:9093", true),
        ] {
            let mut sources = Sources::default();
            let listen = ("kafka.listen", "127.0.0.1:9092");
            for (name, value) in [listen, ("core.endpoints", core_endpoints), (name, address)] {
                sources.set("--set", name, value).expect("valid");
            }
            let refusal = check(&sources.finish().expect("valid"), shards).err();
            assert_eq!(refusal.is_some(), is_refused, "{shards} {address}");
            assert!(refusal.is_none_or(|error| error.reason.contains(name)));
        }
    }
}
