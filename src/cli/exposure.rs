//! What of a broker is open to whom, by its settings: a part of `millrace doctor`.

use std::{
    net::{SocketAddr, ToSocketAddrs},
    path::Path,
};

use millrace_broker::{
    host::{
        cgroup,
        doctor::{Finding, Level, finding},
        sizing::Sizing,
    },
    kafka::{auth::security::Security, core_ports, listen},
};
use millrace_settings::{
    AdminProtocol, AuthorizerClass, BrokerSettings, SecurityProtocol, SslClientAuth, StaticSettings,
};

/// Says for each address who can connect, and what they may do.
#[must_use]
pub fn examine(settings: &StaticSettings) -> Vec<Finding> {
    let listeners = settings.listeners();
    let mut findings: Vec<Finding> = listeners.iter().map(|(name, s)| of_clients(name, s)).collect();
    findings.extend(of_metrics(&settings.of_admin()));
    if settings.broker(|_| None).cluster_tls_anonymous {
        let text = "whoever reaches cluster.listen can join, and read, change and delete all topics: give the \
                    nodes certificates";
        findings.push(finding("nodes", Level::Warning, text));
    }
    findings
}

/// Says which listeners keep a broker with these settings from starting.
#[must_use]
pub fn find_unusable(settings: &StaticSettings) -> Vec<Finding> {
    let listeners = settings.listeners();
    let unusable = listeners.iter().enumerate().filter_map(|(index, (name, own))| {
        let address = listen::resolve(own).map_err(|e| e.to_string());
        let usable = address.and_then(|_| Security::of_listener(settings, index, own).map_err(|e| e.to_string()));
        let reason = usable.err()?;
        Some(finding("clients", Level::Fatal, format!("{name}: {reason}")))
    });
    let shards = Sizing::of(settings, cgroup::memory(Path::new("/")).as_ref()).shards;
    let overlap = core_ports::check(settings, shards).err();
    (unusable.chain(overlap.map(|error| finding("clients", Level::Fatal, error.to_string())))).collect()
}

/// Whether other hosts can connect. A name without an address counts as reachable.
fn is_reachable(address: &str) -> bool {
    let mut all = address.to_socket_addrs().into_iter().flatten().peekable();
    all.peek().is_none() || all.any(|a: SocketAddr| !a.ip().is_loopback())
}

fn of_clients(name: &str, settings: &BrokerSettings) -> Finding {
    let address = &settings.kafka_listen;
    let protocol = settings.security_protocol;
    let shows_certificate = settings.ssl_client_auth == SslClientAuth::Required;
    let who = match protocol {
        SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl => Some("users who log in"),
        SecurityProtocol::Ssl if shows_certificate => Some("clients with a certificate"),
        SecurityProtocol::Ssl | SecurityProtocol::Plaintext => None,
    };
    let has_acls = settings.authorizer_class_name == AuthorizerClass::Standard;
    let is_readable = matches!(protocol, SecurityProtocol::Plaintext | SecurityProtocol::SaslPlaintext);
    let what = if has_acls { "what ACLs allow" } else { "everything" };
    if !is_reachable(address) {
        let who = who.map_or_else(|| "programs".to_owned(), |who| format!("{who}, in programs"));
        let text = format!("{name} at {address}: {who} on this host may do {what}");
        return finding("clients", Level::Good, text);
    }
    let mut text = format!(
        "{name} at {address}: {} may do {what}",
        who.unwrap_or("anybody who can connect")
    );
    let mut advice = Vec::new();
    if who.is_none() {
        advice.push("have clients log in (security.protocol=SASL_SSL) or show certificates (ssl.client.auth=required)");
    }
    if !has_acls {
        advice.push("set authorizer.class.name, and add ACLs");
    }
    if is_readable {
        text += "; the network can read along";
        advice.push("use TLS (SSL or SASL_SSL)");
    }
    if advice.is_empty() {
        return finding("clients", Level::Good, text);
    }
    text += &format!(
        ". If you do not trust the network: {}. See docs/start/security.md",
        advice.join("; ")
    );
    finding("clients", Level::Warning, text)
}

fn of_metrics(settings: &BrokerSettings) -> Option<Finding> {
    let address = settings.admin_listen.as_deref()?;
    let is_open = match settings.admin_security_protocol {
        AdminProtocol::Plaintext => true,
        AdminProtocol::AsClients if settings.security_protocol == SecurityProtocol::Plaintext => true,
        AdminProtocol::AsClients if settings.security_protocol != SecurityProtocol::Ssl => false,
        AdminProtocol::AsClients | AdminProtocol::Ssl => settings.ssl_client_auth != SslClientAuth::Required,
        AdminProtocol::SaslSsl => false,
    };
    let (level, who) = match (is_reachable(address), is_open) {
        (false, true) => (Level::Good, "programs on this host"),
        (false, false) => (Level::Good, "users, or clients with a certificate, on this host"),
        (true, false) => (Level::Good, "users, or clients with a certificate"),
        (true, true) => (
            Level::Warning,
            "anybody who can connect; set admin.security.protocol=SASL_SSL if the names of topics and groups are secret",
        ),
    };
    Some(finding("metrics", level, format!("at {address}: {who}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_settings::Sources;

    fn examined(given: &[(&str, &str)]) -> Vec<(Level, String)> {
        let mut sources = Sources::default();
        for (name, value) in given {
            sources.set("--set", name, value).expect("valid");
        }
        let settings = sources.finish().expect("valid");
        examine(&settings).into_iter().map(|f| (f.level, f.text)).collect()
    }

    #[test]
    fn the_defaults_are_for_this_host_only() {
        for (level, text) in examined(&[]) {
            assert_eq!(level, Level::Good, "{text}");
            assert!(text.contains("this host"), "{text}");
        }
    }

    #[test]
    fn what_is_open_to_a_network_is_said() {
        let open = examined(&[
            ("kafka.listen", "0.0.0.0:9092"),
            ("advertise", "a:9092"),
            ("admin.listen", "0.0.0.0:9644"),
        ]);
        assert!(open.iter().all(|(level, _)| *level == Level::Warning), "{open:?}");
        assert!(
            open[0].1.contains("anybody who can connect may do everything"),
            "{open:?}"
        );
        let closed = examined(&[
            ("kafka.listen", "0.0.0.0:9092"),
            ("advertise", "a:9092"),
            ("security.protocol", "SASL_SSL"),
            (
                "authorizer.class.name",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            ),
        ]);
        assert_eq!(closed[0].0, Level::Good, "{closed:?}");
        assert!(
            closed[0].1.ends_with("users who log in may do what ACLs allow"),
            "{closed:?}"
        );
    }
}
