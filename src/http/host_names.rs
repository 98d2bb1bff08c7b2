//! The names under which a port answers without TLS or a login.
//!
//! A stranger's web site can give its own name the address of a broker, and then read responses in the browsers of its
//! visitors. Such a request has the stranger's name in its header `Host`.

use std::net::IpAddr;

use millrace_net::address;
use millrace_settings::StaticSettings;

/// In lower case. One that begins with `*.` stands for all names below the rest.
pub(crate) struct HostNames(Vec<String>);

impl HostNames {
    /// The names that the settings give this host, and its own. `listen` is the port's address as it was given.
    pub(crate) fn of(given: &StaticSettings, listen: &str) -> Self {
        let settings = given.broker(|_| None);
        let mut addresses = vec![listen.to_owned()];
        for (_, listener) in given.listeners() {
            addresses.push(listener.kafka_listen);
            addresses.extend(listener.advertise);
        }
        addresses.extend(settings.cluster_listen);
        addresses.extend((settings.peers.iter()).filter_map(|peer| Some(peer.split_once('@')?.1.to_owned())));
        let mut names = given.broker(|_| None).http_host_names;
        names.extend(addresses.iter().map(|address| without_port(address).to_owned()));
        names.push(rustix::system::uname().nodename().to_string_lossy().into_owned());
        names.push("localhost".to_owned());
        Self(names.iter().map(|name| normal(name)).collect())
    }

    /// Whether the value of a header `Host` is an IP address or one of the names.
    pub(crate) fn contain(&self, header: &str) -> bool {
        let host = normal(without_port(header));
        let matches = |name: &String| match name.strip_prefix('*') {
            Some(domain) => domain.starts_with('.') && host.ends_with(domain),
            None => *name == host,
        };
        host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() || self.0.iter().any(matches)
    }
}

fn without_port(text: &str) -> &str {
    address::split(text).map_or(text, |(host, _)| host)
}

fn normal(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}
